//! Keeps a node that starts with an old ACL file from restoring the logins that were taken away.
//!
//! Files have no order, so the cluster remembers a fingerprint of each name and password that stopped working. A start leaves
//! those out. `ACL SETUSER` and `ACL LOAD` restore them. `default` is exempt, because a start is the way to reset its password.

use quorate_kv::auth::redis::{REVOKED_MAX, RedisChange};
use quorate_kv::store::AuthTable;

use super::DEFAULT;
use super::user::{User, sha256};

/// Adds to a change the logins that it takes from a user, and the revoked logins that it gives back.
pub(super) fn note(
    change: &mut RedisChange,
    table: &AuthTable,
    name: &str,
    before: Option<&User>,
    after: Option<&User>,
) {
    let [before, after] =
        [before, after].map(|user| user.map(|it| logins(name, it)).unwrap_or_default());
    change.revoked.extend(before.iter().filter(|login| !after.contains(login)));
    change.revoked.truncate(REVOKED_MAX);
    change.restored.extend(after.iter().filter(|login| table.redis().revoked.contains(login)));
}

/// Removes the revoked passwords from the user of a line. Returns whether the line had only revoked logins.
pub(super) fn strip(table: &AuthTable, name: &str, user: &mut User) -> bool {
    let (revoked, logins) = (&table.redis().revoked, logins(name, user));
    if !logins.iter().any(|login| revoked.contains(login)) {
        return false;
    }
    user.is_nopass = false;
    user.passwords.retain(|digest| !revoked.contains(&fingerprint(name, digest)));
    user.passwords.is_empty()
}

/// A fingerprint for each way in which a user logs in.
fn logins(name: &str, user: &User) -> Vec<u64> {
    match &user.passwords[..] {
        _ if !user.is_on || name == DEFAULT => Vec::new(),
        [] => vec![fingerprint(name, &[u8::from(user.is_nopass)])],
        passwords => passwords.iter().map(|digest| fingerprint(name, digest)).collect(),
    }
}

/// The result is stored, so this function must not change.
fn fingerprint(name: &str, credential: &[u8]) -> u64 {
    let digest = sha256(&[name.as_bytes(), b" ", credential].concat());
    u64::from_be_bytes(std::array::from_fn(|at| digest[at]))
}
