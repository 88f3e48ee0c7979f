//! Gives entries to readers and to the consumers of groups.
//!
//! A read may answer fewer entries than it was asked for, since its client goes on behind the last one. So a read that would be
//! too long ends early, and only what it answers counts as delivered.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::groups::OpenGroup;
use super::records::{ConsumerRecord, PendingRecord, State};
use super::{Budget, ById, at_most, first_id, id_reply, no_group};
use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::reply::Reply;
use crate::store::Store;
use crate::store::elements::{ExecuteError, Outcome};
use crate::store::names::check_names;
use crate::stream::{Claim, ClaimOptions, Id, Start, StreamRefusal};

/// How many pending entries a search for idle ones looks at for each that it may claim.
const LOOKS_PER_CLAIM: u64 = 10;
/// The highest count of such a search that is used. Its client goes on at the id that it is told.
const CLAIMS_MAX: u64 = 100_000;
/// The time of an entry that was given back, and of the consumer that has it meanwhile.
const NEVER_SEEN: UnixMillis = UnixMillis(0);

/// A consumer that reads, and how.
pub(super) struct Reader<'a> {
    pub(super) group: &'a Bytes,
    pub(super) consumer: &'a Bytes,
    pub(super) count: u64,
    pub(super) needs_ack: bool,
}

impl Store {
    pub(super) fn read_streams(
        &self,
        now: UnixMillis,
        streams: &[(Bytes, Start)],
        count: u64,
    ) -> Outcome {
        let (mut found, mut starts) = (Vec::new(), Vec::new());
        let mut budget = Budget::of_reply(self);
        let mut is_full = false;
        for (key, start) in streams {
            let stream = self.look_stream(now, key)?;
            let last = stream.as_ref().map_or(Id::ZERO, |stream| stream.head.last_id);
            let after = match start {
                Start::End => last,
                Start::Last => last.previous().unwrap_or(Id::ZERO),
                Start::After(id) => *id,
            };
            starts.push(after);
            let Some(stream) = stream.filter(|_| !is_full) else { continue };
            let entries;
            (entries, is_full) =
                gather(self.entries_after(&stream, after), count, key.len(), 0, &mut budget)?;
            if !entries.is_empty() {
                found.push(of_key(key, entries.into_iter().map(|(_, entry)| entry).collect()));
            }
        }
        let starts = starts.into_iter().filter(|_| found.is_empty()).map(id_reply).collect();
        Ok(Reply::List(vec![Reply::List(found), Reply::List(starts)]))
    }

    pub(super) fn await_entry(
        &self,
        now: UnixMillis,
        group: Option<&Bytes>,
        streams: &[(Bytes, Id)],
    ) -> Outcome {
        check_names(self.rules(), group)?;
        for (key, after) in streams {
            let stream = match self.look_stream(now, key) {
                // A value of another type may make room for a stream.
                Err(ExecuteError::Refused(_)) => None,
                stream => stream?,
            };
            let has_entry = |stream, after| first_id(self.entries_after(stream, after));
            match (&stream, group) {
                (None, None) => {}
                (Some(stream), None) if has_entry(stream, *after)?.is_none() => {}
                (Some(stream), Some(name)) => match self.load_group(stream, name)? {
                    Some(group) => {
                        let order = group.order.unwrap_or_default();
                        if order.ready == 0 && has_entry(stream, group.last_id)?.is_none() {
                            continue;
                        }
                        let out_of_turn = order.held.saturating_sub(order.ready).cast_signed();
                        let count =
                            stream.lag(&group).unwrap_or(1).saturating_sub(out_of_turn).max(1);
                        return Ok(Reply::List(vec![
                            Reply::Value(key.clone()),
                            Reply::Integer(count),
                        ]));
                    }
                    None => return Ok(Reply::Done),
                },
                // There is an entry for all readers, or the consumers must learn that their group is gone.
                _ => return Ok(Reply::Done),
            }
        }
        Ok(Reply::Missing)
    }

    pub(super) fn read_as_group(
        &mut self,
        reader: &Reader<'_>,
        streams: &[(Bytes, Option<Id>)],
    ) -> Outcome {
        let mut budget = Budget::of_reply(self);
        for (key, _) in streams {
            // The records of the group and the consumer are written for each key.
            budget.spend(key.len() + reader.group.len() + reader.consumer.len())?;
            let stream = self.look_stream(self.meta.now, key)?;
            let group = stream.map(|stream| self.load_group(&stream, reader.group)).transpose()?;
            match group.flatten() {
                None => return Ok(no_group(key, reader.group)),
                Some(group) if group.order.is_some() && !reader.needs_ack => {
                    return Err(StreamRefusal::OrderedGroup.into());
                }
                Some(_) => {}
            }
        }
        let mut budget = Budget::of_reply(self);
        let mut found = Vec::new();
        for (key, after) in streams {
            let Some((open, mut stream)) = self.open_stream(key, false)? else { continue };
            let Some(mut group) = self.open_group(&stream, reader.group)? else { continue };
            self.see_consumer(&mut stream, &mut group, reader.consumer)?;
            let (entries, is_full) = match after {
                Some(after) => {
                    self.deliver_again(&stream, &mut group, reader, (key, *after), &mut budget)?
                }
                None if group.record.order.is_some() => {
                    self.deliver_in_order(&stream, &mut group, reader, key, &mut budget)?
                }
                None => self.deliver_new(&stream, &mut group, reader, key, &mut budget)?,
            };
            self.close_group(&stream, group)?;
            self.close_stream(open, stream)?;
            // An empty list tells the consumer that nothing more is pending.
            if !entries.is_empty() || (after.is_some() && !is_full) {
                found.push(of_key(key, entries));
            }
            if is_full {
                break;
            }
        }
        Ok(Reply::List(vec![Reply::List(found), Reply::List(Vec::new())]))
    }

    /// Delivers entries that are new to the group. Returns them, and whether the reply is full.
    fn deliver_new(
        &mut self,
        stream: &State,
        group: &mut OpenGroup,
        reader: &Reader<'_>,
        key: &Bytes,
        budget: &mut Budget,
    ) -> Result<(Vec<Reply>, bool), EngineError> {
        let (now, consumer) = (self.meta.now, reader.consumer.clone());
        let new = self.entries_after(stream, group.record.last_id);
        let (entries, is_full) = gather(new, reader.count, key.len(), consumer.len(), budget)?;
        let pending = PendingRecord { delivered_at: now, deliveries: 1, consumer };
        for (id, _) in &entries {
            stream.advance(&mut group.record, *id);
            if reader.needs_ack {
                self.hand_over(stream, group, *id, &pending)?;
            }
        }
        Ok((entries.into_iter().map(|(_, entry)| entry).collect(), is_full))
    }

    /// Delivers the consumer's pending entries behind an id. A deleted one has `Missing` for its fields. Returns them, and
    /// whether the reply is full.
    fn deliver_again(
        &mut self,
        stream: &State,
        group: &mut OpenGroup,
        reader: &Reader<'_>,
        (key, after): (&Bytes, Id),
        budget: &mut Budget,
    ) -> Result<(Vec<Reply>, bool), EngineError> {
        let consumer = self.load_consumer(stream, &group.record, reader.consumer)?;
        let Some((consumer, from)) = consumer.zip(after.next()) else {
            return Ok((Vec::new(), false));
        };
        let (mut entries, mut delivered) = (Vec::new(), Vec::new());
        let mut is_full = budget.spend(key.len()).is_err();
        let owned = self.pending_of(stream, &group.record, &consumer, from, Id::MAX);
        for record in owned.take(at_most(reader.count)) {
            let (id, _) = record?;
            let record = self.load_entry(stream, id)?;
            let exists = record.is_some();
            let entry = match record {
                Some(record) => if_it_fits(budget.entry(id, record))?,
                None => Some(Reply::List(vec![id_reply(id), Reply::Missing])),
            };
            is_full |= entry.is_none() || budget.spend(reader.consumer.len()).is_err();
            if is_full {
                break;
            }
            entries.extend(entry);
            delivered.extend(exists.then_some(id));
        }
        for id in delivered {
            let mut pending = self.known_pending(stream, &group.record, id)?;
            pending.delivered_at = self.meta.now;
            pending.deliveries = pending.deliveries.saturating_add(1);
            self.pending.set(stream.pending_key(&group.record, id), Some(pending.encode()));
        }
        Ok((entries, is_full))
    }

    pub(super) fn claim_named(
        &mut self,
        stream: &mut State,
        group: &mut OpenGroup,
        claim: &Claim,
        ids: &[Id],
        options: &ClaimOptions,
    ) -> Outcome {
        // A shorter reply would say that the other entries can't be claimed, so the whole claim is refused.
        let mut budget = Budget::of_reply(self);
        let (mut entries, mut read) = (Vec::with_capacity(ids.len()), 0);
        for id in ids {
            let record = self.load_entry(stream, *id)?;
            self.spend_bytes(&mut read, record.as_ref().map_or(0, Bytes::len))?;
            let entry = record.map(|record| claimed(claim, *id, record, &mut budget));
            entries.push(entry.transpose()?);
        }
        let now = self.meta.now;
        let at = options.delivered_at.or(now.0.checked_sub(options.idle_ms));
        let delivered_at = at.map_or(now, UnixMillis).min(now);
        group.record.last_id = group.record.last_id.max(options.last_id);
        self.see_consumer(stream, group, &claim.consumer)?;
        let mut replies = Vec::new();
        for (id, entry) in ids.iter().zip(entries) {
            let Some(entry) = entry else {
                self.remove_pending(stream, group, *id)?;
                continue;
            };
            let before = match self.load_pending(stream, &group.record, *id)? {
                Some(pending) if self.is_idle(&pending, now, claim.idle_ms_min) => {
                    pending.deliveries
                }
                None if options.is_forced => 1,
                _ => continue,
            };
            let deliveries = options.deliveries.unwrap_or(deliveries_after(claim, before));
            let consumer = claim.consumer.clone();
            let pending = PendingRecord { delivered_at, deliveries, consumer };
            self.hand_over(stream, group, *id, &pending)?;
            replies.push(entry);
        }
        Ok(Reply::List(replies))
    }

    pub(super) fn claim_idle(
        &mut self,
        stream: &mut State,
        group: &mut OpenGroup,
        claim: &Claim,
        from: Id,
        count: u64,
    ) -> Outcome {
        let (now, count) = (self.meta.now, count.min(CLAIMS_MAX));
        let mut budget = Budget::of_reply(self);
        let (mut taken, mut replies, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        let (mut next, mut read) = (Id::ZERO, 0);
        let records = self.pending_between(stream, &group.record, from, Id::MAX, false);
        for (looks, record) in (0..).zip(records) {
            let (id, record) = record?;
            if looks == count * LOOKS_PER_CLAIM || taken.len() + deleted.len() == at_most(count) {
                next = id;
                break;
            }
            let pending = PendingRecord::decode(record)?;
            let entry = self.load_entry(stream, id)?;
            if self.spend_bytes(&mut read, entry.as_ref().map_or(0, Bytes::len)).is_err() {
                next = id;
                break;
            }
            match entry {
                None => deleted.push(id),
                Some(_) if !self.is_idle(&pending, now, claim.idle_ms_min) => {}
                Some(record) => {
                    let Some(entry) = if_it_fits(claimed(claim, id, record, &mut budget))? else {
                        next = id;
                        break;
                    };
                    replies.push(entry);
                    taken.push((id, deliveries_after(claim, pending.deliveries)));
                }
            }
        }
        self.see_consumer(stream, group, &claim.consumer)?;
        for id in &deleted {
            self.remove_pending(stream, group, *id)?;
        }
        for (id, deliveries) in taken {
            let consumer = claim.consumer.clone();
            let pending = PendingRecord { delivered_at: now, deliveries, consumer };
            self.hand_over(stream, group, id, &pending)?;
        }
        let deleted = Reply::List(deleted.into_iter().map(id_reply).collect());
        Ok(Reply::List(vec![id_reply(next), Reply::List(replies), deleted]))
    }

    /// `XNACK`. `deliveries` turns the number of an entry's deliveries into the new one.
    pub(super) fn give_back(
        &mut self,
        stream: &mut State,
        group: &mut OpenGroup,
        ids: &[Id],
        is_forced: bool,
        deliveries: impl Fn(u64) -> u64,
    ) -> Outcome {
        let (unnamed, mut count) = (Bytes::new(), 0);
        for id in ids {
            let before = match self.load_pending(stream, &group.record, *id)? {
                Some(pending) => pending.deliveries,
                None if is_forced && self.load_entry(stream, *id)?.is_some() => 0,
                None => continue,
            };
            if count == 0 && self.load_consumer(stream, &group.record, &unnamed)?.is_none() {
                group.add_consumer(stream, &unnamed, NEVER_SEEN);
            }
            let pending = PendingRecord {
                delivered_at: NEVER_SEEN,
                deliveries: deliveries(before),
                consumer: unnamed.clone(),
            };
            self.set_pending(stream, group, *id, &pending)?;
            count += 1;
        }
        Ok(Reply::Integer(count))
    }

    /// Whether a consumer only holds the entries that were given back. Clients do not see it.
    pub(super) fn is_hidden(&self, name: &[u8], consumer: &ConsumerRecord) -> bool {
        name.is_empty() && consumer.seen_at == NEVER_SEEN && self.rules() >= StoreLevel::Counted
    }

    pub(super) fn is_given_back(&self, pending: &PendingRecord) -> bool {
        pending.consumer.is_empty()
            && pending.delivered_at == NEVER_SEEN
            && self.rules() >= StoreLevel::Counted
    }

    /// Whether an entry has been idle for so long. One that was given back always has.
    pub(super) fn is_idle(&self, pending: &PendingRecord, now: UnixMillis, idle_ms: u64) -> bool {
        pending.idle_ms(now) >= idle_ms || self.is_given_back(pending)
    }

    /// Makes an entry pending at a consumer, which has been active then.
    pub(super) fn hand_over(
        &mut self,
        stream: &State,
        group: &mut OpenGroup,
        id: Id,
        pending: &PendingRecord,
    ) -> Result<(), EngineError> {
        self.open_consumer(stream, group, &pending.consumer)?.active_at = Some(self.meta.now);
        self.set_pending(stream, group, id, pending)
    }
}

/// Up to `count` entries as replies, and whether the budget has ended them early. They cost so many more bytes together, and
/// so many more each.
pub(super) fn gather(
    entries: ById<'_>,
    count: u64,
    mut bytes_together: usize,
    bytes_each: usize,
    budget: &mut Budget,
) -> Result<(Vec<(Id, Reply)>, bool), EngineError> {
    let mut replies = Vec::new();
    for entry in entries.take(at_most(count)) {
        let (id, record) = entry?;
        let fits = budget.spend(std::mem::take(&mut bytes_together) + bytes_each).is_ok();
        match if_it_fits(budget.entry(id, record))? {
            Some(reply) if fits => replies.push((id, reply)),
            _ => return Ok((replies, true)),
        }
    }
    Ok((replies, false))
}

/// None if the budget has refused a reply.
pub(super) fn if_it_fits(outcome: Outcome) -> Result<Option<Reply>, EngineError> {
    match outcome {
        Ok(reply) => Ok(Some(reply)),
        Err(ExecuteError::Refused(_)) => Ok(None),
        Err(ExecuteError::Engine(error)) => Err(error),
    }
}

/// What a claim answers for an entry. The name that is written for it counts too.
fn claimed(claim: &Claim, id: Id, record: Bytes, budget: &mut Budget) -> Outcome {
    budget.spend(claim.consumer.len())?;
    if claim.only_ids { Ok(id_reply(id)) } else { budget.entry(id, record) }
}

fn deliveries_after(claim: &Claim, before: u64) -> u64 {
    before.saturating_add(u64::from(!claim.only_ids))
}

fn of_key(key: &Bytes, entries: Vec<Reply>) -> Reply {
    Reply::List(vec![Reply::Value(key.clone()), Reply::List(entries)])
}
