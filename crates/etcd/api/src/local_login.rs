//! Logins at a node without a leader, so that an operator can see its state and save a backup.
//!
//! Such a node checks the password against its own copy of the users. The majority may have changed that password since. So the
//! token of a *local login* is weaker than others:
//!
//! - Only a client that asks for it gets one ([`Metadata::accepts_local_login`]). Stock clients wait for a leader.
//! - It is signed with a key that only this process has. No other node accepts it, and no verifier of the operator's JWTs.
//! - It holds only while the node has no leader. After that the client logs in again.
//! - It opens only [a few methods](Method::needs_no_majority), none of which changes anything.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use quorate_access::signing;
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_root::error::Error as NodeError;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::face::EtcdService;
use crate::metadata::Metadata;
use crate::method::Method;

/// No other token begins with this.
const PREFIX: &str = "local.";
/// A token is for one run of a command.
const TTL: Duration = Duration::from_secs(60);

/// Gives the tokens of local logins, and finds out whose they are.
pub(crate) struct LocalTokens {
    /// Drawn at the first local login.
    key: OnceLock<[u8; 32]>,
    started: Instant,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    /// The revision of the users at which the password was checked.
    revision: u64,
    /// In seconds since [`LocalTokens::started`].
    exp: u64,
}

impl LocalTokens {
    pub(crate) fn new() -> Self {
        signing::install();
        LocalTokens { key: OnceLock::new(), started: Instant::now() }
    }

    /// None if the system gives no random numbers.
    pub(crate) fn give(&self, user: &str, revision: u64) -> Option<String> {
        let mut drawn = [0; 32];
        getrandom::fill(&mut drawn).ok()?;
        let key = EncodingKey::from_secret(self.key.get_or_init(|| drawn));
        let exp = (self.started.elapsed() + TTL).as_secs();
        let claims = Claims { username: user.to_owned(), revision, exp };
        let token = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).ok()?;
        Some(format!("{PREFIX}{token}"))
    }

    fn owner(&self, token: &str) -> Option<Principal> {
        let key = DecodingKey::from_secret(self.key.get()?);
        let mut validation = Validation::new(Algorithm::HS256);
        validation.validate_exp = false;
        let Claims { username: user, revision, exp } =
            jsonwebtoken::decode(token, &key, &validation).ok()?.claims;
        (self.started.elapsed().as_secs() < exp).then_some(Principal::new(user, Some(revision)))
    }
}

impl std::fmt::Debug for LocalTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalTokens").finish_non_exhaustive()
    }
}

impl Metadata {
    /// The call's token without its prefix, if it is that of a local login.
    pub(crate) fn local_token(&self) -> Option<&str> {
        let token =
            self.token.as_ref().filter(|it| it.as_bytes().starts_with(PREFIX.as_bytes()))?;
        token.to_str().ok()?.strip_prefix(PREFIX)
    }
}

impl EtcdService {
    /// The face for a call with the token of a local login.
    pub(crate) async fn for_local_login(
        &self,
        method: Method,
        token: &str,
    ) -> Result<Arc<EtcdService>, Error> {
        let has_leader = self.node.status().await?.leader.is_some();
        match self.local_tokens.owner(token).filter(|_| !has_leader) {
            None => Err(StoreError::InvalidAuthToken.into()),
            Some(principal) if method.needs_no_majority() => Ok(self.asked_by(principal)),
            Some(_) => Err(NodeError::NoLeader.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_token_holds_only_in_its_process_and_for_a_short_time() {
        let (mut own, other) = (LocalTokens::new(), LocalTokens::new());
        let token = own.give("root", 7).unwrap().split_off(PREFIX.len());
        assert_eq!(own.owner(&token), Some(Principal::new("root".into(), Some(7))));
        assert_eq!(other.owner(&token), None, "it has no key");
        other.give("root", 7).unwrap();
        assert_eq!(other.owner(&token), None, "it has another key");
        own.started -= TTL;
        assert_eq!(own.owner(&token), None);
    }

    #[test]
    fn a_local_login_changes_nothing() {
        let changes = Method::all().filter(|it| it.needs_no_majority() && it.is_change());
        assert_eq!(changes.collect::<Vec<_>>(), [Method::BackupSave], "the audit log has backups");
    }
}
