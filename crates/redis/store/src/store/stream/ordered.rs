//! Ordered groups of an event log. Such a group has at most one event of each stream pending, so that claims keep the order too.
//!
//! The first unacknowledged event of a stream has the *turn*. The group passes over the later ones, which are then *held*. An
//! acknowledgement gives the turn to the next held event, which is *ready* until a consumer reads it. So a stream that is stuck
//! holds up no other.

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_engine::EngineError;

use super::delivery::{Reader, gather, if_it_fits};
use super::events::Recorded;
use super::groups::OpenGroup;
use super::records::{GroupRecord, PendingRecord, State, encode_id, id_in};
use super::{Budget, at_most};
use crate::reply::Reply;
use crate::store::Store;
use crate::store::layout::damaged;
use crate::stream::{GroupAction, Id};

/// How many new events one read looks at. The next read goes on behind them.
const LOOKS_MAX: usize = 10_000;

impl GroupAction {
    /// Whether it would deliver or skip events out of their turn.
    pub(super) fn breaks_order(&self) -> bool {
        match self {
            GroupAction::Claim { options, .. } => options.is_forced || options.last_id > Id::ZERO,
            GroupAction::GiveBack { is_forced, .. } => *is_forced,
            action => matches!(action, GroupAction::Move(_)),
        }
    }
}

impl Store {
    /// Delivers the ready events, and then new ones of streams without a turn. Returns them, and whether the reply is full.
    pub(super) fn deliver_in_order(
        &mut self,
        log: &State,
        group: &mut OpenGroup,
        reader: &Reader<'_>,
        key: &Bytes,
        budget: &mut Budget,
    ) -> Result<(Vec<Reply>, bool), EngineError> {
        if budget.spend(key.len()).is_err() {
            return Ok((Vec::new(), true));
        }
        let order = group.record.order.unwrap_or_default();
        let [first, last] = [order.ready_from, Id::MAX].map(|id| log.ready_key(&group.record, id));
        let ready = self.records_by_id(first, last, false).map(|ready| {
            let (id, _) = ready?;
            let record = self.load_entry(log, id)?;
            Ok((id, record.ok_or_else(|| damaged("an ordered group", "a ready event is gone"))?))
        });
        let count = reader.count.min(order.ready);
        let (mut entries, mut is_full) =
            gather(Box::new(ready), count, 0, reader.consumer.len(), budget)?;
        for (id, _) in &entries {
            self.remove_ready(log, &mut group.record, *id);
            group.record.order.get_or_insert_default().ready_from = *id;
        }
        if !is_full {
            is_full = self.take_turns(log, &mut group.record, reader, budget, &mut entries)?;
        }
        let consumer = reader.consumer.clone();
        let pending = PendingRecord { delivered_at: self.meta.now, deliveries: 1, consumer };
        for (id, _) in &entries {
            self.hand_over(log, group, *id, &pending)?;
        }
        Ok((entries.into_iter().map(|(_, entry)| entry).collect(), is_full))
    }

    /// Moves a group on until `entries` has enough. Returns whether the reply is full.
    fn take_turns(
        &mut self,
        log: &State,
        group: &mut GroupRecord,
        reader: &Reader<'_>,
        budget: &mut Budget,
        entries: &mut Vec<(Id, Reply)>,
    ) -> Result<bool, EngineError> {
        let (mut taken, mut turns, mut read, mut is_full) =
            (SortedSet::new(), Vec::new(), 0, false);
        for entry in self.entries_after(log, group.last_id).take(LOOKS_MAX) {
            let (id, record) = entry?;
            if entries.len() >= at_most(reader.count)
                || self.spend_bytes(&mut read, record.len()).is_err()
            {
                break;
            }
            let turn_key = log.turn_key(group, &Recorded::decode(id, record.clone())?.stream);
            if !taken.insert(turn_key.clone()) || self.get(&turn_key)?.is_some() {
                group.order.get_or_insert_default().held += 1;
            } else if budget.spend(reader.consumer.len()).is_ok()
                && let Some(reply) = if_it_fits(budget.entry(id, record))?
            {
                entries.push((id, reply));
                turns.push((turn_key, id));
            } else {
                is_full = true;
                break;
            }
            log.advance(group, id);
        }
        for (turn_key, id) in turns {
            self.pending.set(turn_key, Some(encode_id(id)));
        }
        Ok(is_full)
    }

    /// Passes the turn on, after its event was acknowledged.
    pub(super) fn end_turn(
        &mut self,
        log: &State,
        group: &mut GroupRecord,
        id: Id,
    ) -> Result<(), EngineError> {
        let Some(Recorded { stream, version, .. }) = self.pending_turn(log, group, id)? else {
            return Ok(());
        };
        let key = |version| log.version_key(&stream, version);
        let next =
            self.records((Bound::Excluded(key(version)), Bound::Included(key(u64::MAX)))).next();
        let next =
            next.map(|record| id_in(&record?.1)).transpose()?.filter(|next| *next <= group.last_id);
        self.pending.set(log.turn_key(group, &stream), next.map(encode_id));
        next.map_or(Ok(()), |next| self.add_ready(log, group, next))
    }

    /// Has an event delivered again whose consumer was deleted.
    pub(super) fn repeat_turn(
        &mut self,
        log: &State,
        group: &mut GroupRecord,
        id: Id,
    ) -> Result<(), EngineError> {
        if self.pending_turn(log, group, id)?.is_some() {
            group.order.get_or_insert_default().held += 1;
            self.add_ready(log, group, id)?;
        }
        Ok(())
    }

    /// An event that was pending, if it has had the turn. One that was erased has not, and one from a copy may not.
    fn pending_turn(
        &self,
        log: &State,
        group: &GroupRecord,
        id: Id,
    ) -> Result<Option<Recorded>, EngineError> {
        let Some(record) = self.load_entry(log, id)? else { return Ok(None) };
        let event = Recorded::decode(id, record)?;
        let has_turn = self.get(&log.turn_key(group, &event.stream))? == Some(encode_id(id));
        Ok((has_turn && !self.is_ready(log, group, id)?).then_some(event))
    }

    /// Takes the newest events of a stream out of all ordered groups.
    pub(super) fn erase_turns(
        &mut self,
        log: &State,
        stream: &[u8],
        erased: &[Id],
    ) -> Result<(), EngineError> {
        for (name, mut group) in self.groups_of(log).collect::<Result<Vec<_>, _>>()? {
            let turn_key = log.turn_key(&group, stream);
            let Some(turn) = self.get(&turn_key)?.as_deref().map(id_in).transpose()? else {
                continue;
            };
            let held = erased.iter().filter(|id| turn < **id && **id <= group.last_id).count();
            let order = group.order.get_or_insert_default();
            order.held = order.held.saturating_sub(held as u64);
            if erased.contains(&turn) {
                self.pending.set(turn_key, None);
                if self.is_ready(log, &group, turn)? {
                    self.remove_ready(log, &mut group, turn);
                }
            }
            self.close_group(log, OpenGroup::new(name, group))?;
        }
        Ok(())
    }

    pub(super) fn is_ready(
        &self,
        log: &State,
        group: &GroupRecord,
        id: Id,
    ) -> Result<bool, EngineError> {
        Ok(self.get(&log.ready_key(group, id))?.is_some())
    }

    pub(super) fn add_ready(
        &mut self,
        log: &State,
        group: &mut GroupRecord,
        id: Id,
    ) -> Result<(), EngineError> {
        if !self.is_ready(log, group, id)? {
            self.pending.set(log.ready_key(group, id), Some(Bytes::new()));
            let order = group.order.get_or_insert_default();
            order.ready_from = if order.ready == 0 { id } else { order.ready_from.min(id) };
            order.ready += 1;
        }
        Ok(())
    }

    fn remove_ready(&mut self, log: &State, group: &mut GroupRecord, id: Id) {
        self.pending.set(log.ready_key(group, id), None);
        let order = group.order.get_or_insert_default();
        (order.held, order.ready) = (order.held.saturating_sub(1), order.ready.saturating_sub(1));
    }
}
