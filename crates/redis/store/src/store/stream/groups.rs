//! Keeps the groups of a stream, their consumers, and the entries that are pending at each.

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::notes::NOTES;
use super::records::{ConsumerRecord, GroupRecord, Order, PendingRecord, Role, State};
use super::{ById, first_id, no_group, number_reply};
use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::store::forms::Walk;
use crate::store::layout::{Bounds, ELEMENT_PREFIX_BYTES, damaged};
use crate::store::names::{Name, is_long, record_with_name, record_without_name};
use crate::stream::{GroupAction, GroupPosition, Id, StreamRefusal};

/// A group that a command is changing.
pub(super) struct OpenGroup {
    pub(super) name: Bytes,
    pub(super) record: GroupRecord,
    /// The consumers that have changed. Each is written once, with the group.
    consumers: SortedMap<Bytes, ConsumerRecord>,
}

impl OpenGroup {
    pub(super) fn new(name: Bytes, record: GroupRecord) -> Self {
        OpenGroup { name, record, consumers: SortedMap::new() }
    }

    /// A group that the stream does not have yet.
    pub(super) fn create(stream: &mut State, name: &Bytes, position: GroupPosition) -> Self {
        stream.head.groups += 1;
        let record = GroupRecord {
            number: stream.head.next_number(),
            last_id: position.id.unwrap_or(stream.head.last_id),
            entries_read: position.entries_read,
            consumers: 0,
            pending: 0,
            pending_from: Id::MAX,
            order: None,
        };
        OpenGroup::new(name.clone(), record)
    }

    /// Adds a consumer that the group does not have yet.
    pub(super) fn add_consumer(&mut self, stream: &mut State, name: &Bytes, seen_at: UnixMillis) {
        let number = stream.head.next_number();
        let consumer = ConsumerRecord { number, seen_at, active_at: None, pending: 0 };
        self.consumers.insert(name.clone(), consumer);
        self.record.consumers += 1;
    }
}

impl Store {
    pub(super) fn change_group(
        &mut self,
        key: &Bytes,
        name: &Bytes,
        action: &GroupAction,
    ) -> Outcome {
        let creates = matches!(
            action,
            GroupAction::Create { creates_stream: true, .. }
                | GroupAction::CreateOrdered { creates_stream: true, .. }
        );
        let Some((open, mut stream)) = self.open_stream(key, creates)? else {
            return match action {
                GroupAction::Acknowledge(_) => Ok(Reply::Integer(0)),
                GroupAction::Claim { .. }
                | GroupAction::AutoClaim { .. }
                | GroupAction::GiveBack { .. } => Ok(no_group(key, name)),
                _ => Err(StreamRefusal::NoStream.into()),
            };
        };
        let is_reserved = name == NOTES && self.rules() >= StoreLevel::Unbounded;
        let mut group = match (self.open_group(&stream, name)?, action) {
            (None, GroupAction::Create { position, .. }) if !is_reserved => {
                OpenGroup::create(&mut stream, name, *position)
            }
            (None, GroupAction::CreateOrdered { position, .. }) if !is_reserved => {
                if stream.head.role != Role::Log && !stream.head.is_blank() {
                    return Err(StreamRefusal::NotALog.into());
                }
                stream.head.role = Role::Log;
                let mut group = OpenGroup::create(&mut stream, name, *position);
                group.record.order = Some(Order::default());
                group
            }
            (_, GroupAction::Create { .. } | GroupAction::CreateOrdered { .. }) => {
                return Err(StreamRefusal::GroupExists.into());
            }
            (Some(group), action) if group.record.order.is_some() && action.breaks_order() => {
                return Err(StreamRefusal::OrderedGroup.into());
            }
            (None, GroupAction::Destroy | GroupAction::Acknowledge(_)) => {
                return Ok(Reply::Integer(0));
            }
            (None, _) => return Ok(no_group(key, name)),
            (Some(group), _) => group,
        };
        let counts = |group: &OpenGroup| (group.record.consumers, group.record.pending);
        let before = counts(&group);
        let reply = self.act_on_group(&mut stream, &mut group, action)?;
        if let GroupAction::AddConsumer(_)
        | GroupAction::RemoveConsumer(_)
        | GroupAction::Acknowledge(_) = action
            && counts(&group) == before
        {
            return Ok(reply);
        }
        if *action == GroupAction::Destroy {
            let (first, last) = stream.members(&group.record);
            self.drop_range(stream.elements.slot, &first, &last);
            self.pending.set(stream.group_key(name), None);
            stream.head.groups = stream.head.groups.saturating_sub(1);
        } else {
            self.close_group(&stream, group)?;
        }
        self.close_stream(open, stream)?;
        Ok(reply)
    }

    fn act_on_group(
        &mut self,
        stream: &mut State,
        group: &mut OpenGroup,
        action: &GroupAction,
    ) -> Outcome {
        match action {
            GroupAction::Create { .. } | GroupAction::CreateOrdered { .. } => Ok(Reply::Done),
            GroupAction::Destroy => Ok(Reply::Integer(1)),
            GroupAction::Move(position) => {
                group.record.last_id = position.id.unwrap_or(stream.head.last_id);
                group.record.entries_read = position.entries_read;
                Ok(Reply::Done)
            }
            GroupAction::AddConsumer(name) => {
                let is_new = self.load_consumer(stream, &group.record, name)?.is_none();
                if is_new {
                    group.add_consumer(stream, name, self.meta.now);
                }
                Ok(Reply::Integer(is_new.into()))
            }
            GroupAction::RemoveConsumer(name) => self.remove_consumer(stream, group, name),
            GroupAction::Acknowledge(ids) => {
                let before = group.record.pending;
                for id in ids {
                    let pending = group.record.pending;
                    self.remove_pending(stream, group, *id)?;
                    if group.record.order.is_some() && group.record.pending < pending {
                        self.end_turn(stream, &mut group.record, *id)?;
                    }
                }
                Ok(number_reply(before - group.record.pending))
            }
            GroupAction::Claim { claim, ids, options } => {
                self.claim_named(stream, group, claim, ids, options)
            }
            GroupAction::AutoClaim { claim, from, count } => {
                self.claim_idle(stream, group, claim, *from, *count)
            }
            GroupAction::GiveBack { ids, deliveries, undoes_delivery, is_forced } => {
                let count = |before: u64| {
                    deliveries.unwrap_or(before.saturating_sub((*undoes_delivery).into()))
                };
                self.give_back(stream, group, ids, *is_forced, count)
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    fn remove_consumer(&mut self, stream: &State, group: &mut OpenGroup, name: &Bytes) -> Outcome {
        let Some(consumer) = self.visible_consumer(stream, &group.record, name)? else {
            return Ok(Reply::Integer(0));
        };
        self.check_writes(consumer.pending)?;
        let owned = self.pending_of(stream, &group.record, &consumer, Id::ZERO, Id::MAX);
        for id in owned.map(|record| record.map(|(id, _)| id)).collect::<Result<Vec<_>, _>>()? {
            self.remove_pending(stream, group, id)?;
            if group.record.order.is_some() {
                self.repeat_turn(stream, &mut group.record, id)?;
            }
        }
        group.consumers.remove(name);
        group.record.consumers = group.record.consumers.saturating_sub(1);
        self.pending.set(stream.consumer_key(&group.record, name), None);
        Ok(number_reply(consumer.pending))
    }

    pub(super) fn load_group(
        &self,
        stream: &State,
        name: &[u8],
    ) -> Result<Option<GroupRecord>, EngineError> {
        let record = self.get(&stream.group_key(name))?;
        record.map(|it| GroupRecord::decode(record_without_name(name, it)?)).transpose()
    }

    pub(super) fn open_group(
        &self,
        stream: &State,
        name: &Bytes,
    ) -> Result<Option<OpenGroup>, EngineError> {
        Ok(self.load_group(stream, name)?.map(|record| OpenGroup::new(name.clone(), record)))
    }

    /// Writes a group and its consumers that have changed.
    pub(super) fn close_group(
        &mut self,
        stream: &State,
        group: OpenGroup,
    ) -> Result<(), EngineError> {
        let OpenGroup { name, mut record, consumers } = group;
        let lowest = first_id(self.pending_between(stream, &record, Id::ZERO, Id::MAX, false))?;
        record.pending_from = lowest.unwrap_or(Id::MAX);
        for (name, consumer) in consumers {
            self.pending.set(
                stream.consumer_key(&record, &name),
                Some(record_with_name(&name, consumer.encode())),
            );
        }
        self.pending.set(stream.group_key(&name), Some(record_with_name(&name, record.encode())));
        Ok(())
    }

    /// The groups in the order of their names.
    pub(super) fn groups_of(
        &self,
        stream: &State,
    ) -> impl Iterator<Item = Result<(Bytes, GroupRecord), EngineError>> + use<'_> {
        self.records_by_name(stream.groups(), ELEMENT_PREFIX_BYTES).map(|record| {
            let (name, record) = record?;
            Ok((name, GroupRecord::decode(record)?))
        })
    }

    /// The consumers of a group in the order of their names.
    pub(super) fn consumers_of(
        &self,
        stream: &State,
        group: &GroupRecord,
    ) -> impl Iterator<Item = Result<(Bytes, ConsumerRecord), EngineError>> + use<'_> {
        let name_at = stream.consumer_key(group, &[]).len();
        self.records_by_name(stream.consumers(group), name_at).map(|record| {
            let (name, record) = record?;
            Ok((name, ConsumerRecord::decode(record)?))
        })
    }

    /// The whole names and the records of groups or consumers, in order. A scan meets all long names before any short one
    /// that is higher, because they are padded with zeros.
    fn records_by_name(&self, bounds: Bounds, name_at: usize) -> Walk<'_, (Bytes, Bytes)> {
        let mut records = self.records(bounds).fuse();
        let (mut long, mut short) = (SortedMap::new(), None);
        let mut next = move || {
            while short.is_none()
                && let Some(record) = records.next()
            {
                let (key, record) = record?;
                let (name, record) =
                    Name::from_padded(key.slice(name_at..)).split_record(record)?;
                if is_long(&name) {
                    long.insert(name, record);
                } else {
                    short = Some((name, record));
                }
            }
            let is_first = |(name, _): &mut (Bytes, Bytes)| {
                long.first_key_value().is_none_or(|(other, _)| *name < *other)
            };
            Ok(short.take_if(is_first).or_else(|| long.pop_first()))
        };
        Box::new(std::iter::from_fn(move || next().transpose()))
    }

    pub(super) fn load_consumer(
        &self,
        stream: &State,
        group: &GroupRecord,
        name: &[u8],
    ) -> Result<Option<ConsumerRecord>, EngineError> {
        let record = self.get(&stream.consumer_key(group, name))?;
        record.map(|it| ConsumerRecord::decode(record_without_name(name, it)?)).transpose()
    }

    /// A consumer, unless it is [hidden](Store::is_hidden).
    pub(super) fn visible_consumer(
        &self,
        stream: &State,
        group: &GroupRecord,
        name: &[u8],
    ) -> Result<Option<ConsumerRecord>, EngineError> {
        Ok(self.load_consumer(stream, group, name)?.filter(|it| !self.is_hidden(name, it)))
    }

    /// The consumers of a group without the hidden one.
    pub(super) fn visible_consumers(
        &self,
        stream: &State,
        group: &GroupRecord,
    ) -> impl Iterator<Item = Result<(Bytes, ConsumerRecord), EngineError>> + use<'_> {
        let consumers = self.consumers_of(stream, group);
        consumers.filter(move |it| !it.as_ref().is_ok_and(|(name, it)| self.is_hidden(name, it)))
    }

    /// Their number.
    pub(super) fn count_visible_consumers(
        &self,
        stream: &State,
        group: &GroupRecord,
    ) -> Result<u64, EngineError> {
        // Replicas of an earlier version must charge the same reads.
        let has_hidden = self.rules() >= StoreLevel::Counted
            && self.load_consumer(stream, group, &[])?.is_some_and(|it| self.is_hidden(&[], &it));
        Ok(group.consumers.saturating_sub(has_hidden.into()))
    }

    /// Notes that a consumer is here now, and creates it if it is new. A command does this before it changes a consumer.
    pub(super) fn see_consumer(
        &self,
        stream: &mut State,
        group: &mut OpenGroup,
        name: &Bytes,
    ) -> Result<(), EngineError> {
        let seen_at = self.meta.now;
        match self.load_consumer(stream, &group.record, name)? {
            Some(known) => {
                group.consumers.insert(name.clone(), ConsumerRecord { seen_at, ..known });
            }
            None => group.add_consumer(stream, name, seen_at),
        }
        Ok(())
    }

    /// A consumer that exists, to be changed.
    pub(super) fn open_consumer<'a>(
        &self,
        stream: &State,
        group: &'a mut OpenGroup,
        name: &Bytes,
    ) -> Result<&'a mut ConsumerRecord, EngineError> {
        if !group.consumers.contains_key(name) {
            let known = self.load_consumer(stream, &group.record, name)?;
            group.consumers.extend(known.map(|known| (name.clone(), known)));
        }
        let consumer = group.consumers.get_mut(name);
        consumer.ok_or_else(|| damaged("a pending entry", "its consumer does not exist"))
    }

    pub(super) fn load_pending(
        &self,
        stream: &State,
        group: &GroupRecord,
        id: Id,
    ) -> Result<Option<PendingRecord>, EngineError> {
        if group.pending == 0 || id < group.pending_from {
            return Ok(None);
        }
        self.get(&stream.pending_key(group, id))?.map(PendingRecord::decode).transpose()
    }

    /// The record of an entry that is known to be pending.
    pub(super) fn known_pending(
        &self,
        stream: &State,
        group: &GroupRecord,
        id: Id,
    ) -> Result<PendingRecord, EngineError> {
        let pending = self.load_pending(stream, group, id)?;
        pending.ok_or_else(|| damaged("a consumer", "its group does not know its pending entry"))
    }

    /// The records of a group's pending entries from one id to another.
    pub(super) fn pending_between(
        &self,
        stream: &State,
        group: &GroupRecord,
        from: Id,
        to: Id,
        reversed: bool,
    ) -> ById<'_> {
        if group.pending == 0 {
            return Box::new(std::iter::empty());
        }
        let key = |id| stream.pending_key(group, id);
        self.records_by_id(key(from.max(group.pending_from)), key(to), reversed)
    }

    /// The ids of a consumer's pending entries from one id to another.
    pub(super) fn pending_of(
        &self,
        stream: &State,
        group: &GroupRecord,
        consumer: &ConsumerRecord,
        from: Id,
        to: Id,
    ) -> ById<'_> {
        let key = |id| stream.owned_key(group, consumer.number, id);
        let owned = self.records_by_id(key(from.max(group.pending_from)), key(to), false);
        Box::new(owned.take(super::at_most(consumer.pending)))
    }

    /// Makes an entry pending at a consumer that exists, and at no other.
    pub(super) fn set_pending(
        &mut self,
        stream: &State,
        group: &mut OpenGroup,
        id: Id,
        pending: &PendingRecord,
    ) -> Result<(), EngineError> {
        self.remove_pending(stream, group, id)?;
        let consumer = self.open_consumer(stream, group, &pending.consumer)?;
        consumer.pending += 1;
        let number = consumer.number;
        let record = &mut group.record;
        (record.pending, record.pending_from) = (record.pending + 1, record.pending_from.min(id));
        self.pending.set(stream.owned_key(record, number, id), Some(Bytes::new()));
        self.pending.set(stream.pending_key(record, id), Some(pending.encode()));
        Ok(())
    }

    /// Makes an entry pending at no consumer.
    pub(super) fn remove_pending(
        &mut self,
        stream: &State,
        group: &mut OpenGroup,
        id: Id,
    ) -> Result<(), EngineError> {
        let Some(pending) = self.load_pending(stream, &group.record, id)? else { return Ok(()) };
        let consumer = self.open_consumer(stream, group, &pending.consumer)?;
        consumer.pending = consumer.pending.saturating_sub(1);
        let number = consumer.number;
        group.record.pending -= 1;
        self.pending.set(stream.owned_key(&group.record, number, id), None);
        self.pending.set(stream.pending_key(&group.record, id), None);
        Ok(())
    }
}
