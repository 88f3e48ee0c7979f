//! Keeps a node that starts with an old ACL file from restoring the logins and rights that were taken away.
//!
//! Files have no order, so the cluster remembers a fingerprint of each password that stopped working, and of each set of rules
//! that was replaced. A start leaves those out. `ACL SETUSER` and `ACL LOAD` restore them.

use quorate_kv::auth::redis::{REVOKED_MAX, RedisChange};
use quorate_kv::store::AuthTable;

use super::grant_rules::{is_granted, selectors};
use super::rights::are_reduced;
use super::user::{User, sha256};

/// Adds to a change the logins and rules that it takes from a user, and the revoked ones that it gives back.
pub(super) fn note(
    change: &mut RedisChange,
    table: &AuthTable,
    name: &str,
    before: Option<&User>,
    after: Option<&User>,
) {
    let fingerprints = |user: &User| [logins(name, user), vec![rules(name, user)]].concat();
    let [before, after] = [before, after].map(|user| user.map(fingerprints).unwrap_or_default());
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

/// Gives the user of a line the stored rules, if they have replaced the line's and refuse more. A new password makes a line new.
pub(super) fn keep_reduced_rules(table: &AuthTable, name: &str, line: &mut User, stored: &User) {
    let is_old = line.passwords.iter().all(|it| stored.passwords.contains(it))
        && table.redis().revoked.contains(&rules(name, line));
    if is_old && are_reduced(line.rights(name).as_deref(), stored.rights(name).as_deref()) {
        (line.root, line.selectors) = (stored.root.clone(), stored.selectors.clone());
    }
}

/// A fingerprint of a user's selectors, except those of its grants.
fn rules(name: &str, user: &User) -> u64 {
    let own = selectors(user).filter(|it| !is_granted(it));
    let texts: Vec<Vec<u8>> = own.map(|it| it.rules().join(&b' ')).collect();
    fingerprint(name, &texts.join(&b'\n'))
}

/// A fingerprint for each way in which a user logs in.
fn logins(name: &str, user: &User) -> Vec<u64> {
    match &user.passwords[..] {
        _ if !user.is_on => Vec::new(),
        [] => vec![fingerprint(name, &[u8::from(user.is_nopass)])],
        passwords => passwords.iter().map(|digest| fingerprint(name, digest)).collect(),
    }
}

/// The result is stored, so this function must not change.
fn fingerprint(name: &str, credential: &[u8]) -> u64 {
    let digest = sha256(&[name.as_bytes(), b" ", credential].concat());
    u64::from_be_bytes(std::array::from_fn(|at| digest[at]))
}
