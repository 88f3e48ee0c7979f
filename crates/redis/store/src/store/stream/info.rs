//! Describes streams, groups, consumers and pending entries. [`Action`] and [`GroupAction`] say what each reply holds.

use bytes::Bytes;

use super::records::{GroupRecord, PendingRecord, State};
use super::{Budget, at_most, entries_reply, first_id, id_reply, number_reply};
use crate::command::UnixMillis;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::stream::{Action, GroupAction, Id};

/// Stands for a time that a consumer or an entry does not have.
const NEVER: Reply = Reply::Integer(-1);

impl Store {
    pub(super) fn stream_info(&self, stream: &State, action: &Action) -> Outcome {
        let head = &stream.head;
        let mut budget = Budget::of_reply(self);
        let all = |reversed| self.entries_between(stream, Id::ZERO, Id::MAX, reversed);
        let mut told = vec![
            number_reply(stream.elements.length),
            id_reply(head.last_id),
            id_reply(head.max_deleted_id),
            number_reply(head.entries_added),
            id_reply(head.first_id),
        ];
        match action {
            Action::Info => {
                told.push(number_reply(head.groups));
                for reversed in [false, true] {
                    told.push(match all(reversed).next().transpose()? {
                        Some((id, record)) => budget.entry(id, record)?,
                        None => Reply::Missing,
                    });
                }
            }
            Action::FullInfo { count } => {
                told.push(entries_reply(all(false), *count, &mut budget)?);
                told.push(list(self.groups_of(stream), |(name, group)| {
                    self.full_group_info(stream, name, &group, *count, &mut budget)
                })?);
            }
            Action::Groups => {
                return list(self.groups_of(stream), |(name, group)| {
                    budget.spend(name.len())?;
                    let mut told = vec![Reply::Value(name)];
                    let consumers = self.count_visible_consumers(stream, &group)?;
                    told.extend([consumers, group.pending].map(number_reply));
                    told.extend(progress(stream, &group));
                    Ok(Reply::List(told))
                });
            }
            _ => return Err(Refusal::Unsupported.into()),
        }
        Ok(Reply::List(told))
    }

    /// The name, the progress, the number and the list of pending entries, and the consumers.
    fn full_group_info(
        &self,
        stream: &State,
        name: Bytes,
        group: &GroupRecord,
        count: u64,
        budget: &mut Budget,
    ) -> Outcome {
        budget.spend(name.len())?;
        let mut told = vec![Reply::Value(name)];
        told.extend(progress(stream, group));
        told.push(number_reply(group.pending));
        let pending = self.pending_between(stream, group, Id::ZERO, Id::MAX, false);
        told.push(list(pending.take(at_most(count)), |(id, record)| {
            let pending = PendingRecord::decode(record)?;
            pending_reply(id, number_reply(pending.delivered_at.0), pending, budget)
        })?);
        told.push(list(self.visible_consumers(stream, group), |(name, consumer)| {
            budget.spend(name.len())?;
            let owned = self.pending_of(stream, group, &consumer, Id::ZERO, Id::MAX);
            let owned = list(owned.take(at_most(count)), |(id, _)| {
                budget.spend(0)?;
                let pending = self.known_pending(stream, group, id)?;
                let [at, deliveries] =
                    [pending.delivered_at.0, pending.deliveries].map(number_reply);
                Ok(Reply::List(vec![id_reply(id), at, deliveries]))
            })?;
            Ok(Reply::List(vec![
                Reply::Value(name),
                number_reply(consumer.seen_at.0),
                consumer.active_at.map_or(NEVER, |at| number_reply(at.0)),
                number_reply(consumer.pending),
                owned,
            ]))
        })?);
        Ok(Reply::List(told))
    }

    pub(super) fn group_info(
        &self,
        now: UnixMillis,
        stream: &State,
        group: &GroupRecord,
        action: &GroupAction,
    ) -> Outcome {
        let mut budget = Budget::of_reply(self);
        let since = |at: UnixMillis| number_reply(now.0.saturating_sub(at.0));
        match action {
            GroupAction::Consumers => {
                list(self.visible_consumers(stream, group), |(name, consumer)| {
                    budget.spend(name.len())?;
                    let (seen, active) =
                        (since(consumer.seen_at), consumer.active_at.map_or(NEVER, since));
                    let pending = number_reply(consumer.pending);
                    Ok(Reply::List(vec![Reply::Value(name), pending, seen, active]))
                })
            }
            GroupAction::PendingSummary => self.pending_summary(stream, group),
            GroupAction::Pending { from, to, count, idle_ms_min, consumer } => {
                let records = match consumer {
                    None => self.pending_between(stream, group, *from, *to, false),
                    Some(name) => match self.visible_consumer(stream, group, name)? {
                        Some(consumer) => self.pending_of(stream, group, &consumer, *from, *to),
                        None => return Ok(Reply::List(Vec::new())),
                    },
                };
                let mut told = Vec::new();
                for (looks, record) in (0..).zip(records) {
                    if told.len() == at_most(*count) {
                        break;
                    }
                    self.check_visits(looks + 1)?;
                    let (id, record) = record?;
                    let pending = match consumer {
                        Some(_) => self.known_pending(stream, group, id)?,
                        None => PendingRecord::decode(record)?,
                    };
                    if self.is_idle(&pending, now, *idle_ms_min) {
                        let idle = if self.is_given_back(&pending) {
                            NEVER
                        } else {
                            since(pending.delivered_at)
                        };
                        told.push(pending_reply(id, idle, pending, &mut budget)?);
                    }
                }
                Ok(Reply::List(told))
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    fn pending_summary(&self, stream: &State, group: &GroupRecord) -> Outcome {
        let mut told = vec![number_reply(group.pending)];
        for reversed in [false, true] {
            let end = first_id(self.pending_between(stream, group, Id::ZERO, Id::MAX, reversed))?;
            told.push(end.map_or(Reply::Missing, id_reply));
        }
        let (mut owners, mut budget) = (Vec::new(), Budget::of_reply(self));
        for consumer in self.visible_consumers(stream, group) {
            let (name, consumer) = consumer?;
            budget.spend(name.len())?;
            if consumer.pending > 0 {
                let pending = Reply::Value(consumer.pending.to_string().into());
                owners.push(Reply::List(vec![Reply::Value(name), pending]));
            }
        }
        told.push(Reply::List(owners));
        Ok(Reply::List(told))
    }
}

/// The last delivered id of a group, how many entries it has read, and its lag.
fn progress(stream: &State, group: &GroupRecord) -> [Reply; 3] {
    let read = group.entries_read.map_or(Reply::Missing, number_reply);
    [id_reply(group.last_id), read, stream.lag(group).map_or(Reply::Missing, Reply::Integer)]
}

/// The id of a pending entry, its consumer, a time, and its deliveries.
fn pending_reply(id: Id, ms: Reply, pending: PendingRecord, budget: &mut Budget) -> Outcome {
    budget.spend(pending.consumer.len())?;
    let deliveries = number_reply(pending.deliveries);
    Ok(Reply::List(vec![id_reply(id), Reply::Value(pending.consumer), ms, deliveries]))
}

/// A reply for each of some records.
fn list<T>(
    records: impl Iterator<Item = Result<T, quorate_engine::EngineError>>,
    mut reply: impl FnMut(T) -> Outcome,
) -> Outcome {
    records.map(|record| reply(record?)).collect::<Outcome<_>>().map(Reply::List)
}
