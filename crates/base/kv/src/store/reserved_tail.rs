//! The latest changes of [reserved keys](crate::reserved), in memory.
//!
//! The service registry follows these changes all the time. The store's past has them too, but among all other changes, and
//! behind a view of the engine. A view makes the engine sort its new changes, and later writes must copy what the view shares.
//! So a busy store would pay for a quiet registry.

use bytes::Bytes;

use super::Store;
use super::changes::without_version;
use super::range_tombstones::Scope;
use super::version::Version;
use crate::request::{Event, Revision};
use crate::reserved;

/// The tail is dropped beyond so many changes, or so many bytes. Its reader then reads the past.
const CHANGES_MAX: usize = 1024;
const BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct ReservedTail {
    /// Each change of a reserved key after this revision is in `events`.
    after: Revision,
    events: Vec<Event>,
    bytes: usize,
}

impl ReservedTail {
    fn retain(&mut self, keeps: impl Fn(Revision) -> bool) {
        self.events.retain(|event| keeps(event.kv.mod_revision));
        self.bytes = self.events.iter().map(Event::bytes).sum();
    }
}

impl Store {
    /// All changes of reserved keys after a revision, without previous values; none unless they are in memory. From this call on
    /// the store keeps them there, and drops those up to `after`. So this serves one reader, which asks often.
    pub fn reserved_changes(&mut self, after: Revision) -> Option<Vec<Event>> {
        if self.ledger.is_some() {
            self.reserved_tail = None;
            return None;
        }
        let empty = ReservedTail { after: self.meta.revision, events: Vec::new(), bytes: 0 };
        let tail = self.reserved_tail.get_or_insert(empty);
        (tail.after <= after).then(|| {
            tail.after = after;
            tail.retain(|revision| revision > after);
            tail.events.clone()
        })
    }

    /// Notes the version that a put or a deletion has left.
    pub(super) fn note_if_reserved(&mut self, key: &[u8], version: &Version) {
        let Some(tail) = self.reserved_tail.as_mut().filter(|_| reserved::holds(key)) else {
            return;
        };
        // A long deletion is written later, at its own revision.
        if version.place.revision <= tail.after {
            return;
        }
        // Copies keep no request's buffer alive.
        let key = Bytes::copy_from_slice(key);
        let kv = match version.value.as_deref().map(Bytes::copy_from_slice) {
            None => without_version(key, version.place),
            value => Version { value, ..version.clone() }.into_key_value(key, false),
        };
        let event = Event { is_deletion: !version.is_live(), kv, prev_kv: None };
        tail.bytes += event.bytes();
        tail.events.push(event);
        self.reserved_tail
            .take_if(|tail| tail.events.len() > CHANGES_MAX || tail.bytes > BYTES_MAX);
    }

    /// Notes a deletion whose keys are not known yet.
    pub(super) fn note_long_deletion(&mut self, scope: &Scope) {
        if !matches!(scope, Scope::Range(range) if !reserved::meets(range)) {
            self.reserved_tail = None;
        }
    }

    /// Takes back what a command has noted, which would have made this revision.
    pub(super) fn roll_back_reserved(&mut self, revision: Revision) {
        if let Some(tail) = &mut self.reserved_tail {
            tail.retain(|noted| noted < revision);
        }
    }
}
