//! The rights that the members have told the agent, for each token. This file does no I/O.
//!
//! Each heartbeat brings the version of the users. Rights of that version are *current*. While the members are away, the *last*
//! rights count, whatever their version is. An argument `day_ms` is the time of day, by which logins end.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_registry::records::{decode, encode};
use quorate_registry::rights::HostRights;
use serde_json::{Value, json};

const TOKENS_MAX: usize = 256;
const TOKEN_BYTES_MAX: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct KnownRights {
    /// Whether the last heartbeat has said that users are not enabled.
    is_open: bool,
    /// None unless the last answer to a heartbeat has named it. A member of an earlier release does not.
    version: Option<u64>,
    /// Each with the number of its last use.
    by_token: BTreeMap<String, (HostRights, u64)>,
    uses: u64,
}

impl KnownRights {
    /// The inverse of [`KnownRights::encode`]. It skips what it cannot read.
    pub(crate) fn decode(stored: &Value) -> Self {
        let mut known = KnownRights { is_open: stored["IsOpen"] == true, ..KnownRights::default() };
        for (token, text) in stored["Tokens"].as_object().into_iter().flatten() {
            let bytes = STANDARD.decode(text.as_str().unwrap_or_default()).unwrap_or_default();
            known.by_token.extend(decode::<HostRights>(&bytes).map(|it| (token.clone(), (it, 0))));
        }
        known
    }

    /// Only the rights of these tokens are stored. The host's disk has them already.
    pub(crate) fn encode(&self, tokens: &[String]) -> Value {
        let stored = self.by_token.iter().filter(|(token, _)| tokens.contains(token));
        let stored =
            stored.map(|(token, (rights, _))| (token.as_str(), STANDARD.encode(encode(rights))));
        json!({ "IsOpen": self.is_open, "Tokens": Value::from_iter(stored) })
    }

    /// Takes a member's answer to a heartbeat. A refusal has neither a version nor open users.
    pub(crate) fn note_users(&mut self, version: Option<u64>, is_open: bool) {
        (self.version, self.is_open) = (version, is_open);
    }

    /// Whether the members can be asked for rights.
    pub(crate) fn can_ask(&self) -> bool {
        self.version.is_some()
    }

    pub(crate) fn current(&mut self, token: &str, day_ms: u64) -> Option<HostRights> {
        let version = self.version?;
        let is_open = self.is_open;
        self.last(token, day_ms).filter(|it| is_open || it.version == version)
    }

    pub(crate) fn last(&mut self, token: &str, day_ms: u64) -> Option<HostRights> {
        if self.is_open {
            return Some(HostRights::unlimited());
        }
        let (rights, used) = self.by_token.get_mut(token)?;
        self.uses += 1;
        *used = self.uses;
        let has_ended = rights.expires_at_ms.is_some_and(|at_ms| at_ms <= day_ms);
        Some(if has_ended { HostRights::default() } else { rights.clone() })
    }

    /// Takes a member's answer about a token; none if the member has refused the token. Returns the token's rights.
    pub(crate) fn learn(&mut self, token: &str, rights: Option<HostRights>) -> HostRights {
        let version = self.version.unwrap_or_default();
        let rights = rights.unwrap_or(HostRights { version, ..HostRights::default() });
        if self.by_token.len() >= TOKENS_MAX && !self.by_token.contains_key(token) {
            // Wrong tokens go first, so that guessing does not push out those that an outage needs.
            let least = self.by_token.iter().min_by_key(|(_, (it, used))| (allows_any(it), *used));
            let least = least.map(|(token, _)| token.clone()).unwrap_or_default();
            self.by_token.remove(&least);
        }
        if token.len() <= TOKEN_BYTES_MAX {
            self.by_token.insert(token.into(), (rights.clone(), self.uses));
        }
        rights
    }

    /// The tokens to ask for before an outage: those of `wanted` that are unknown, and those whose rights may have shrunk.
    pub(crate) fn outdated(&self, wanted: &[String]) -> Vec<String> {
        let Some(version) = self.version.filter(|_| !self.is_open) else { return Vec::new() };
        let old =
            self.by_token.iter().filter(|(_, (it, _))| it.version != version && allows_any(it));
        let unknown = wanted.iter().filter(|it| !self.by_token.contains_key(*it));
        old.map(|(token, _)| token).chain(unknown).cloned().collect()
    }
}

fn allows_any(rights: &HostRights) -> bool {
    *rights != HostRights { version: rights.version, ..HostRights::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_of(version: u64) -> Option<HostRights> {
        Some(HostRights { version, expires_at_ms: Some(100), ..HostRights::unlimited() })
    }

    #[test]
    fn a_change_of_the_users_leaves_rights_only_for_an_outage_and_until_their_end() {
        let mut known = KnownRights::default();
        known.note_users(Some(3), false);
        known.learn("a", all_of(3));
        known.learn("wrong", None);
        assert_eq!((known.current("a", 0), known.outdated(&[])), (all_of(3), vec![]));
        known.note_users(Some(5), false);
        assert_eq!((known.current("a", 0), known.last("a", 0)), (None, all_of(3)));
        assert_eq!(known.outdated(&["b".into(), "wrong".into()]), ["a", "b"]);
        assert_eq!((known.last("a", 100), known.last("b", 0)), (Some(HostRights::default()), None));
    }

    #[test]
    fn open_users_end_with_a_refusal_and_outlast_a_restart() {
        let mut known = KnownRights::default();
        known.note_users(Some(0), true);
        assert!(KnownRights::decode(&known.encode(&[])).last("any", 0).is_some());
        known.note_users(None, false);
        assert_eq!(known.last("any", 0), None);
    }

    #[test]
    fn wrong_tokens_push_out_no_right_one_and_only_named_tokens_are_stored() {
        let mut known = KnownRights::default();
        for token in ["a", "b"] {
            known.learn(token, all_of(0));
        }
        for number in 0..2 * TOKENS_MAX {
            known.learn(&number.to_string(), None);
        }
        assert!(known.by_token.len() == TOKENS_MAX && known.last("b", 0).is_some());
        let mut stored = KnownRights::decode(&known.encode(&["a".into()]));
        assert_eq!((stored.last("a", 0), stored.last("b", 0)), (all_of(0), None));
    }
}
