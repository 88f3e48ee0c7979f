//! An operator's consent to what a client without a login may not do: a fresh file in the node's data directory.
//!
//! An [authorizer](quorate_kv::auth::authorizer) enforces ACLs while no client of the client port can log in. If such a client
//! could change the users, it could give itself any right. The operator must still be able to enable authentication.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_duties::LocalNode;
use quorate_kv::store::AuthTable;

use crate::command::CommandError;

const FOR_USERS: &str = "allow-user-changes";
/// How long a file counts after it was touched, so that a forgotten file opens nothing.
const COUNTS_FOR: Duration = Duration::from_secs(3600);

/// What one node knows about consent. [`LocalNode::state`] holds it.
#[derive(Debug, Default)]
pub struct NodeConsent {
    /// The folder of the files.
    pub data_dir: OnceLock<PathBuf>,
    /// Whether the node's own authorizer restricts clients without a login. A new cluster has not stored it yet.
    pub restricts_anonymous: AtomicBool,
}

/// Whether a file of consent counts now.
pub fn is_given(file: &Path) -> bool {
    let touched = std::fs::metadata(file).and_then(|it| it.modified());
    touched.is_ok_and(|at| at.elapsed().unwrap_or_else(|ahead| ahead.duration()) < COUNTS_FOR)
}

/// Checks a change of users, roles, grants, quotas or revoked certificates that a client of the client port asks for.
///
/// # Errors
/// If an authorizer restricts that client, and the operator has not consented.
pub fn check_change_of_users(node: &LocalNode, users: &AuthTable) -> Result<(), CommandError> {
    let own = node.state::<NodeConsent>();
    let is_restricted = users.restricts_anonymous()
        || (!users.is_enabled() && own.restricts_anonymous.load(Ordering::Relaxed));
    if !is_restricted || own.data_dir.get().is_some_and(|it| is_given(&it.join(FOR_USERS))) {
        return Ok(());
    }
    Err(CommandError::Denied(format!(
        "an authorizer guards the topics, so a client without a login may not change users or rights; run \
         `touch {FOR_USERS}` in this node's data directory and try again within an hour"
    )))
}
