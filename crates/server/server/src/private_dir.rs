//! Directories that a node makes for its data are for its own user alone, as etcd's are: they hold all values, and the hashes
//! of passwords. A directory that the operator has made keeps its permissions.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tracing::warn;

/// Closes a new directory to other users. Some file systems have no permissions, so a failure does not stop the node.
pub(crate) fn restrict(dir: &Path) {
    if let Err(error) = fs::set_permissions(dir, Permissions::from_mode(0o700)) {
        warn!(?dir, %error, "other users of this machine may be able to read this directory");
    }
}
