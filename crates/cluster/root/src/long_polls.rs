//! Requests that wait until a replica's store has a newer revision.

use quorate_core::{RequestId, SortedSet};
use quorate_kv::request::Revision;
use quorate_kv::watch::Known;

/// The keys whose changes a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HistoryOf {
    /// All keys.
    AllKeys,
    /// The reserved keys. The answer may have the others too.
    ReservedKeys,
}

/// The revision that a request knows, the request, and its keys.
type Poll = (Revision, RequestId, HistoryOf);

/// The requests that wait for a newer revision than they know.
#[derive(Debug, Default)]
pub(crate) struct LongPolls {
    waiting: SortedSet<Poll>,
    /// The version of the users and roles that all of them know.
    auth: u64,
}

impl LongPolls {
    /// Adds a request that knows the newest revision.
    pub(crate) fn add(&mut self, known: Known, id: RequestId, of: HistoryOf) {
        self.waiting.insert((known.revision, id, of));
    }

    /// Whether a request waits for a change of keys. The others wait only for a change of users.
    pub(crate) fn awaits_keys(&self) -> bool {
        self.waiting.first().is_some_and(|(known, ..)| *known < Revision::LAST)
    }

    /// Takes the requests for which `now` is newer than what they know.
    pub(crate) fn take(&mut self, now: Known) -> Vec<Poll> {
        let is_changed = std::mem::replace(&mut self.auth, now.auth) < now.auth;
        if !self.waiting.first().is_some_and(|(known, ..)| *known < now.revision || is_changed) {
            return Vec::new();
        }
        let patient = match is_changed {
            true => SortedSet::new(),
            false => self.waiting.split_off(&(now.revision, RequestId(0), HistoryOf::AllKeys)),
        };
        std::mem::replace(&mut self.waiting, patient).into_iter().collect()
    }
}
