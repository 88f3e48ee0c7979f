//! The records of outboxes, and the commands on them.
//!
//! They are elements of the shard's first slot under the id 0, as those of the journal are. So a split leaves them where they
//! are. The key has the family `O`, the feed's id, the number of the change, and the number of a chunk of it.

use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;

use crate::capture::{Capture, Captures, Change, Effect, Origin, Outbox, Page, Wanted};
use crate::replication::Item;
use crate::reply::{Refusal, Reply};
use crate::slot::{Slot, SlotRange};
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::store::layout::{self, Bounds};
use crate::wire::Stored;

const CHANGES: u8 = b'O';
/// No record of a store is longer than the longest string, and a change may be.
const CHUNK_BYTES: usize = 4 << 20;
/// The most bytes and changes of a page, beside its last change.
const PAGE_BYTES_MAX: u64 = 4 << 20;
const PAGE_CHANGES_MAX: usize = 8_192;

impl Store {
    /// Whether the store owns a slot, and has an [idle](Outbox::is_idle) outbox for a feed.
    pub fn has_idle_outbox(&self, shard: Slot, feed: u64) -> bool {
        self.meta.owns(shard)
            && self.meta.captures.outboxes.iter().any(|it| it.id == feed && it.is_idle())
    }

    pub(in crate::store) fn read_capture(&self, command: &Capture) -> Outcome {
        let Capture::Read { shard, feed, bytes_max } = *command else {
            return Err(Refusal::Unsupported.into());
        };
        let Some(slots) = self.slots_of(command) else { return Ok(Reply::Moved(shard)) };
        let outbox = self.meta.captures.outboxes.iter().find(|it| it.id == feed);
        let (mut changes, mut bytes) = (Vec::<Vec<u8>>::new(), 0);
        let wanted = outbox.filter(|it| it.first < it.next && bytes_max > 0);
        for record in wanted.iter().flat_map(|it| self.records(self.changes_below(it, it.next))) {
            let (key, chunk) = record?;
            let is_full =
                bytes >= bytes_max.min(PAGE_BYTES_MAX) || changes.len() >= PAGE_CHANGES_MAX;
            bytes += chunk.len() as u64;
            match changes.last_mut() {
                Some(last) if key.last() != Some(&0) => last.extend_from_slice(&chunk),
                _ if is_full => break,
                _ => changes.push(chunk.to_vec()),
            }
        }
        let changes = changes.into_iter().map(Bytes::from).collect();
        let has_expired_keys = self.may_have_expired_records();
        Ok(Reply::Value(
            Page { slots, has_expired_keys, outbox: outbox.cloned(), changes }.encode(),
        ))
    }

    pub(in crate::store) fn change_capture(&mut self, command: &Capture) -> Outcome {
        let Some(slots) = self.slots_of(command) else { return Ok(Reply::Moved(command.shard())) };
        match command {
            Capture::Configure { version, feeds, .. } => {
                let is_done = *version <= self.meta.captures.version
                    || self.uncharged(|store| store.configure(*version, feeds))?;
                Ok(if is_done { Reply::Integer(slots.last.number().into()) } else { Reply::Done })
            }
            // It counts the changes of a shard that was merged into this one.
            Capture::Advance { shard, .. } if self.last_merge() > 0 && *shard != slots.first => {
                Ok(Reply::Done)
            }
            Capture::Advance { feed, delivered, .. } => {
                let place = self.meta.captures.outboxes.iter().position(|it| it.id == *feed);
                let Some(place) = place else { return Ok(Reply::Missing) };
                self.uncharged(|store| {
                    store.drop_delivered(place, *delivered)?;
                    store.add_contents(place)
                })?;
                Ok(Reply::Done)
            }
            Capture::Attach { feed, bytes_max, .. } => {
                self.attach_replica(*feed, *bytes_max, slots)
            }
            Capture::Renew { feed, .. } => Ok(self.renew_lease(*feed, slots)),
            Capture::Detach { feed, .. } => {
                self.drop_replicas(|id, _| id == *feed)?;
                Ok(Reply::Integer(slots.last.number().into()))
            }
            Capture::Read { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    /// Notes that the changes so far may have keys of slots that the store gives up.
    pub(in crate::store) fn note_split(&mut self, kept: &[SlotRange]) {
        let behind = kept.first().and_then(|slots| slots.last.next());
        if let Some(shard) = behind.filter(|slot| self.meta.owns(*slot)) {
            // The split is no part of an entry's transaction, and the replicas of the shard remember different ones.
            self.capturing.begin_transaction();
            self.tell_replicas(&|_| Item::Split { shard });
        }
        self.meta.captures.outboxes.iter_mut().for_each(|it| it.split_at = it.next);
    }

    /// An outbox whose change can be rolled back.
    pub(super) fn outbox_mut(&mut self, place: usize) -> &mut Outbox {
        let outbox = &mut self.meta.captures.outboxes[place];
        self.capturing.undo.push((place, outbox.clone()));
        self.is_meta_stale = true;
        outbox
    }

    pub(super) fn append(&mut self, place: usize, origin: Origin, effect: Effect) {
        self.append_encoded(place, &Change { origin, at: self.meta.now, effect }.encode());
    }

    pub(super) fn append_encoded(&mut self, place: usize, change: &[u8]) {
        let outbox = self.outbox_mut(place);
        let (feed, number) = (outbox.id, outbox.next);
        (outbox.next, outbox.bytes) = (number + 1, outbox.bytes + change.len() as u64);
        for (chunk, bytes) in (0..=u8::MAX).zip(change.chunks(CHUNK_BYTES)) {
            let key = self.change_key_in(feed, number, chunk);
            self.pending.set_charging(key, Some(Bytes::copy_from_slice(bytes)), 0);
        }
        self.counts.pin(self.first_slot());
    }

    /// The store's slots, if the command is for this shard.
    fn slots_of(&self, command: &Capture) -> Option<SlotRange> {
        self.meta.slots.first().copied().filter(|slots| slots.contains(command.shard()))
    }

    /// Returns false if it cannot be done now.
    fn configure(&mut self, version: u64, feeds: &[Wanted]) -> Result<bool, EngineError> {
        let outbox = |feed: &Wanted| {
            let known = self.meta.captures.outboxes.iter().find(|it| it.id == feed.id);
            known.cloned().or_else(|| {
                feed.may_begin.then(|| Outbox {
                    id: feed.id,
                    prefix: Bytes::copy_from_slice(&feed.prefix),
                    bytes_max: feed.bytes_max,
                    scan: feed.has_contents.then_some((0, 0)),
                    ..Outbox::default()
                })
            })
        };
        let captures = &self.meta.captures;
        let of_replicas = captures.outboxes.iter().filter(|it| captures.is_replica(it)).cloned();
        let outboxes = feeds.iter().filter_map(outbox).chain(of_replicas).collect();
        self.replace_captures(Captures { version, outboxes, leases: captures.leases.clone() })
    }

    /// Begins and drops outboxes. Returns false if the first one cannot begin now.
    pub(super) fn replace_captures(&mut self, captures: Captures) -> Result<bool, EngineError> {
        if !self.has_feeds() && !captures.outboxes.is_empty() {
            // Each replica has removed other expired keys so far, perhaps up to the store's time.
            if self.capturing.horizon < self.meta.now {
                return Ok(false);
            }
            self.expire_in_order(u64::MAX)?;
        }
        for old in self.meta.captures.outboxes.clone() {
            if captures.outboxes.iter().all(|it| it.id != old.id) {
                self.drop_outbox(&old)?;
            }
        }
        let before = std::mem::replace(&mut self.meta.captures, captures);
        self.capturing.replaced.get_or_insert(before);
        // Both name outboxes by their places. The command is alone in its entry, so neither has anything to keep.
        self.capturing.undo.clear();
        self.capturing.begin_transaction();
        self.pending.log_writes(self.has_feeds());
        self.is_meta_stale = true;
        Ok(true)
    }

    fn drop_outbox(&mut self, outbox: &Outbox) -> Result<(), EngineError> {
        if outbox.first < outbox.next {
            let [first, last] =
                [outbox.first, outbox.next].map(|number| self.change_key_in(outbox.id, number, 0));
            self.drop_range(self.first_slot(), &first, &last);
        }
        self.drop_jobs(outbox)
    }

    fn drop_delivered(&mut self, place: usize, delivered: u64) -> Result<(), EngineError> {
        let outbox = &self.meta.captures.outboxes[place];
        let delivered = delivered.min(outbox.next).min(outbox.first + PAGE_CHANGES_MAX as u64);
        if delivered <= outbox.first {
            return Ok(());
        }
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for record in self.records(self.changes_below(outbox, delivered)) {
            let (key, chunk) = record?;
            keys.push(Bytes::copy_from_slice(&key));
            bytes += chunk.len() as u64;
        }
        keys.into_iter().for_each(|key| self.pending.set(key, None));
        let outbox = self.outbox_mut(place);
        (outbox.first, outbox.has_predecessor) = (delivered, false);
        outbox.bytes = outbox.bytes.saturating_sub(bytes);
        Ok(())
    }

    /// The records of an outbox below a number, which is above its first.
    pub(in crate::store) fn changes_below(&self, outbox: &Outbox, end: u64) -> Bounds {
        let key = |number| self.change_key_in(outbox.id, number, 0);
        (Bound::Included(key(outbox.first)), Bound::Excluded(key(end)))
    }

    fn change_key_in(&self, feed: u64, number: u64, chunk: u8) -> Bytes {
        let name: [&[u8]; 3] = [&feed.to_be_bytes(), &number.to_be_bytes(), &[chunk]];
        layout::element_key(self.first_slot(), 0, CHANGES, &name)
    }
}
