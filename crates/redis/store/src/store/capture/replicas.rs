//! The outboxes of [Redis replicas](crate::replication): their leases, and their items other than the changes of keys.

use quorate_engine::EngineError;

use crate::all_keys::AllKeys;
use crate::capture::{Origin, Outbox};
use crate::command::UnixMillis;
use crate::database::Database;
use crate::level::StoreLevel;
use crate::replication::{DatabaseChange, Item, LEASE_MS, REPLICAS_MAX};
use crate::reply::{Refusal, Reply};
use crate::slot::SlotRange;
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::wire::Stored;

impl Store {
    /// The id of each replica's outbox, and the bytes of its changes.
    pub fn replica_backlogs(&self) -> Vec<(u64, u64)> {
        let captures = &self.meta.captures;
        let outboxes = captures.outboxes.iter().filter(|it| captures.is_replica(it));
        outboxes.map(|it| (it.id, it.bytes)).collect()
    }

    /// Whether some replica takes the store's changes.
    pub(in crate::store) fn has_replicas(&self) -> bool {
        !self.meta.captures.leases.is_empty()
            && !self.capturing.is_off
            && !self.replica_places().is_empty()
    }

    /// When the first lease ends.
    pub(in crate::store) fn next_lease_end(&self) -> Option<UnixMillis> {
        self.meta.captures.leases.iter().map(|(_, until)| *until).min()
    }

    /// Drops the outboxes whose leases have ended. It must come first in its entry, and draws numbers. So it
    /// has no place in a round of scripts, whose writes must get the tokens that they got when they were evaluated.
    pub(in crate::store) fn end_leases(&mut self) -> Result<(), EngineError> {
        let now = self.meta.now;
        match self.next_lease_end() {
            Some(until) if until <= now => self.drop_replicas(|_, until| until <= now),
            _ => Ok(()),
        }
    }

    /// Takes back the time that a wrong clock has added to the leases.
    pub(in crate::store) fn rewind_leases(&mut self) {
        let latest = self.meta.now.after(LEASE_MS);
        self.meta.captures.leases.iter_mut().for_each(|(_, until)| *until = latest.min(*until));
    }

    /// Adds an item to the outbox of each replica.
    pub(in crate::store) fn tell_replicas(&mut self, item: &dyn Fn(Origin) -> Item) {
        if !self.has_replicas() {
            return;
        }
        for place in self.replica_places() {
            if let Some(origin) = self.origin_in(place) {
                self.append_encoded(place, &item(origin).encode());
            }
        }
    }

    /// Ends the outboxes of all replicas, because a change can't be expressed. The replicas begin again with a whole file.
    pub(super) fn cut_off_replicas(&mut self) {
        for place in self.replica_places() {
            self.outbox_mut(place).has_overflowed = true;
        }
    }

    /// Adds a command on all keys that was executed in a database. After a flush, the selected id is no longer that database's.
    pub(in crate::store) fn replicate_all_keys(
        &mut self,
        command: &AllKeys,
        database: Option<Database>,
    ) {
        let Some(slots) = self.meta.slots.first().copied().filter(|_| self.has_replicas()) else {
            return;
        };
        let change = match *command {
            _ if !self.meta.reserved.prefixes.is_empty() => return self.cut_off_replicas(),
            AllKeys::Clear | AllKeys::ClearUnreserved { in_all_databases: false } => {
                DatabaseChange::Flush { database: Some(database.unwrap_or_default()) }
            }
            AllKeys::ClearAll | AllKeys::ClearUnreserved { in_all_databases: true } => {
                DatabaseChange::Flush { database: None }
            }
            AllKeys::Swap { a, b } => DatabaseChange::Swap { databases: (a, b) },
            _ => return,
        };
        self.tell_replicas(&|origin| Item::Databases { origin, slots, change });
    }

    /// See [`Capture::Attach`](crate::capture::Capture::Attach).
    pub(super) fn attach_replica(&mut self, id: u64, bytes_max: u64, slots: SlotRange) -> Outcome {
        if self.rules() < StoreLevel::Unbounded {
            return Err(Refusal::Unsupported.into());
        }
        if !self.meta.reserved.prefixes.is_empty() {
            return Err(Refusal::Eventual.into());
        }
        let mut captures = self.meta.captures.clone();
        if captures.outboxes.iter().all(|it| it.id != id) {
            if captures.leases.len() >= REPLICAS_MAX {
                return Ok(Reply::Missing);
            }
            captures.outboxes.push(Outbox { id, bytes_max, ..Outbox::default() });
            captures.leases.push((id, self.meta.now.after(LEASE_MS)));
            if !self.uncharged(|store| store.replace_captures(captures))? {
                return Ok(Reply::Done);
            }
        }
        Ok(self.renew_lease(id, slots))
    }

    /// See [`Capture::Renew`](crate::capture::Capture::Renew).
    pub(super) fn renew_lease(&mut self, id: u64, slots: SlotRange) -> Reply {
        let captures = &mut self.meta.captures;
        let is_whole = captures.outboxes.iter().any(|it| it.id == id && !it.has_overflowed);
        let Some(lease) = captures.leases.iter_mut().find(|it| it.0 == id && is_whole) else {
            return Reply::Missing;
        };
        lease.1 = self.meta.now.after(LEASE_MS);
        self.is_meta_stale = true;
        Reply::Integer(slots.last.number().into())
    }

    /// Drops the outboxes of some replicas, which are chosen by their ids and the ends of their leases.
    pub(super) fn drop_replicas(
        &mut self,
        is_gone: impl Fn(u64, UnixMillis) -> bool,
    ) -> Result<(), EngineError> {
        let mut captures = self.meta.captures.clone();
        for (id, _) in captures.leases.extract_if(.., |(id, until)| is_gone(*id, *until)) {
            captures.outboxes.retain(|it| it.id != id);
        }
        self.uncharged(|store| store.replace_captures(captures)).map(drop)
    }

    /// The places of the outboxes that take changes for replicas.
    fn replica_places(&self) -> Vec<usize> {
        let captures = &self.meta.captures;
        let takes = |(_, it): &(usize, &Outbox)| captures.is_replica(it) && !it.has_overflowed;
        captures.outboxes.iter().enumerate().filter(takes).map(|(place, _)| place).collect()
    }
}
