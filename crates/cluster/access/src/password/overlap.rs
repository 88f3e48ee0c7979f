//! Makes and checks the passwords of a user that has two during a change.

use quorate_duties::BoxFuture;
use quorate_kv::auth::PasswordHash;
use quorate_kv::auth::roles::PasswordOverlap;
use quorate_kv::store::AuthTable;

use super::{BCRYPT_COST, LONG, PasswordError, Passwords};
use crate::scram::{ScramKeys, Verifier};

impl Passwords {
    /// The revision of a login, if this is the user's [old password](AuthTable::old_password).
    pub fn check_old<'a>(
        &'a self,
        table: &AuthTable,
        user: &str,
        password: String,
        source: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, PasswordError>> {
        let old = table.old_password(user).map(|(old, at)| (PasswordHash(old.hash.clone()), at));
        Box::pin(async move {
            let Some((hash, revision)) = old else { return Ok(None) };
            Ok(self.check(password, Some(hash), source).await?.then_some(revision))
        })
    }

    /// The change that gives a user a new password beside its present one; none if the two are equal.
    ///
    /// The new hash has the cost of the present hash, and the new verifiers have the salts of the present verifiers.
    pub fn overlap(
        table: &AuthTable,
        user: &str,
        password: String,
    ) -> BoxFuture<'static, Result<Option<PasswordOverlap>, PasswordError>> {
        let (present, user) = (table.password(user).cloned(), user.to_owned());
        let verifiers = table.verifiers(&user).unwrap_or_default().to_vec();
        let passwords = Passwords::new(present.as_ref().and_then(cost_of).unwrap_or(BCRYPT_COST));
        Box::pin(async move {
            if passwords.check(password.clone(), present, "").await? {
                return Ok(None);
            }
            let hash = Some(passwords.hash(password.clone()).await?.0);
            let like = move |it: &Verifier| {
                ScramKeys::of_password(it.mechanism(), &password, &it.salt, it.iterations)
                    .verifier(&it.salt, it.iterations)
            };
            let verifiers =
                passwords.on_thread(move || verifiers.iter().map(like).collect()).await?;
            Ok(Some(PasswordOverlap { user, hash, verifiers }))
        })
    }
}

/// bcrypt's hashes begin like `$2b$10$`.
fn cost_of(PasswordHash(hash): &PasswordHash) -> Option<u32> {
    hash.strip_prefix(LONG).unwrap_or(hash).split('$').nth(2)?.parse().ok()
}
