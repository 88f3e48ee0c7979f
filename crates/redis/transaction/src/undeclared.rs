//! The keys that a script uses without declaring them. A node learns them, so that its next call locks them from the start.

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_redis::script::Call;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Slot};

/// The most undeclared keys of one call that are reported.
const KEYS_MAX: usize = 32;

/// What a call will probably use beyond its declared keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExpectedKeys {
    /// These keys are locked with the declared ones.
    pub keys: Vec<Position>,
    /// Whether it also uses keys that only its run shows. Then all shards take part.
    pub needs_all_shards: bool,
}

/// What a call has used.
#[derive(Debug, Default)]
pub struct FoundKeys {
    /// The first of its undeclared keys.
    pub keys: Vec<Bytes>,
    /// Whether it had more.
    pub is_partial: bool,
    /// Whether its keys, with the declared ones, were in several shards.
    pub spans_shards: bool,
}

/// Collects the keys of a running script.
pub(crate) struct KeyLog {
    known: SortedSet<Position>,
    found: FoundKeys,
}

impl KeyLog {
    pub(crate) fn new(call: &Call) -> Self {
        let known = call.keys.iter().map(|key| Position::before_key(key)).collect();
        KeyLog { known, found: FoundKeys::default() }
    }

    pub(crate) fn add(&mut self, command: &Command) {
        if self.found.is_partial {
            return;
        }
        command.for_each_key(&mut |key| {
            if !self.found.is_partial && self.known.insert(Position::before_key(key)) {
                self.found.is_partial = self.found.keys.len() == KEYS_MAX;
                self.found.keys.extend((!self.found.is_partial).then(|| key.clone()));
            }
        });
    }

    /// `place_of` tells the participant of a slot.
    pub(crate) fn finish(self, place_of: &dyn Fn(Slot) -> Option<usize>) -> FoundKeys {
        let ends = [self.known.first(), self.known.last()];
        let [first, last] = ends.map(|key| place_of(key?.slot()));
        FoundKeys { spans_shards: first != last, ..self.found }
    }
}
