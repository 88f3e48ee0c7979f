//! The commands that make all users, roles and grants equal to a list, and that give such a list.
//!
//! The planner makes its changes in a copy of the users, and compares the two. So the difference that the operator sees is what
//! the changes do. Root applies them as one batch, so no client ever sees a part of them.

mod lines;
mod planner;

use std::sync::Arc;

use quorate_access::UsersBarrier;
use quorate_access::changes::{ATTEMPTS_MAX, commit, newest_users};
use quorate_access::logins::NodeLogins;
use quorate_admin::command::{CommandCall, CommandError};
use quorate_admin::wire;
use quorate_root::error::Error;
use tokio::task::spawn_blocking;

use super::roles::{batch, overtaken};
use lines::Languages;

pub(crate) async fn apply(
    call: &CommandCall<'_>,
    barrier: Option<&UsersBarrier>,
    request: wire::ApplyAccessRequest,
) -> Result<wire::ApplyAccessResponse, CommandError> {
    let holders = Arc::new(request.holders);
    for _ in 0..ATTEMPTS_MAX {
        let table = newest_users(call.node, None).await?;
        let (languages, caller) = (Languages::of(call), call.node.user().cloned());
        let (before, holders) = (table.clone(), holders.clone());
        let logins = call.node.state::<NodeLogins>();
        // A plan for thousands of users takes too long for an event loop.
        let planning =
            spawn_blocking(move || planner::plan(&languages, &logins, &before, &holders, caller));
        let (commands, response) = planning.await.map_err(|_| Error::Stopped)??;
        if request.digest == 0 {
            return Ok(response);
        }
        if !commands.is_empty() && request.digest != response.digest {
            return Err(CommandError::Refused(
                "nothing was changed: the users have changed since the difference was shown; try again".into(),
            ));
        }
        if commands.is_empty()
            || commit(call.node, &table, batch(call.node, &table, commands).await?).await?
        {
            // Also without a difference: an earlier attempt may have timed out after its commit.
            if let Some(barrier) = barrier {
                barrier.pass_for_names().await?;
            }
            return Ok(response);
        }
    }
    Err(overtaken())
}

pub(crate) async fn export(
    call: &CommandCall<'_>,
    _: wire::ExportAccessRequest,
) -> Result<wire::ExportAccessResponse, CommandError> {
    let (table, languages) = (newest_users(call.node, None).await?, Languages::of(call));
    Ok(spawn_blocking(move || languages.export(&table)).await.map_err(|_| Error::Stopped)?)
}

/// The subject of a change in the audit log; none for a request that only asks for the difference.
pub(crate) fn subject(request: &wire::ApplyAccessRequest) -> Option<String> {
    let roles = request.holders.iter().filter(|it| it.is_role).count();
    let users = request.holders.len() - roles;
    (request.digest != 0)
        .then(|| format!("{users} users, {roles} roles, difference {:016x}", request.digest))
}
