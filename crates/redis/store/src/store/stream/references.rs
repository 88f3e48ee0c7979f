//! Removes entries with regard to the consumer groups that still refer to them. See [`References`].

use bytes::Bytes;
use quorate_core::StableSort;
use quorate_engine::EngineError;

use super::Budget;
use super::groups::OpenGroup;
use super::records::State;
use crate::reply::{ANSWER_BYTES_MAX, Refusal, Reply};
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::stream::{Id, References, Trim};

/// What [`Action::Remove`](crate::stream::Action::Remove) answers for an id.
pub(super) const NOT_FOUND: Reply = Reply::Integer(-1);
const DELETED: Reply = Reply::Integer(1);
const STILL_REFERENCED: Reply = Reply::Integer(2);

/// How many ids a trim holds in memory.
const STEP_IDS: usize = 1024;

/// What the groups of a stream refer to.
pub(super) struct Referrers {
    references: References,
    /// The groups with pending entries, by the lowest of these, each with their number before the command.
    groups: Vec<(OpenGroup, u64)>,
    /// Some group has not read the entries behind this id.
    read_upto: Id,
}

impl Referrers {
    /// An id below which entries can go without a look at the groups. None if all can.
    fn first_referenced(&self) -> Option<Id> {
        let pending = self.groups.first().map(|(group, _)| group.record.pending_from);
        pending.into_iter().chain(self.read_upto.next()).min()
    }
}

impl Store {
    /// Loads the groups that a removal must consider, and the one that acknowledges.
    pub(super) fn referrers(
        &self,
        stream: &State,
        references: References,
        acknowledging: Option<&Bytes>,
    ) -> Outcome<Referrers> {
        let (mut groups, mut read_upto) = (Vec::new(), Id::MAX);
        if references == References::Keep {
            groups.extend(
                acknowledging.map(|name| self.open_group(stream, name)).transpose()?.flatten(),
            );
        } else {
            let (left, refusal) = match self.visits_any_number() {
                true => self.copy_limit(),
                false => (ANSWER_BYTES_MAX, Refusal::TooManyElements),
            };
            let mut budget = Budget { left, refusal };
            for group in self.groups_of(stream) {
                let (name, record) = group?;
                budget.spend(name.len())?;
                if references == References::Respect {
                    read_upto = read_upto.min(record.last_id);
                }
                groups.extend((record.pending > 0).then(|| OpenGroup::new(name, record)));
            }
        }
        groups.stable_sort_by_key(|group| group.record.pending_from);
        let counted = |group: OpenGroup| {
            let pending = group.record.pending;
            (group, pending)
        };
        Ok(Referrers { references, groups: groups.into_iter().map(counted).collect(), read_upto })
    }

    /// `XDELEX`, and `XACKDEL` with a group. Returns the reply, and whether the stream has changed.
    pub(super) fn remove_by_id(
        &mut self,
        stream: &mut State,
        ids: &[Id],
        references: References,
        group: Option<&Bytes>,
    ) -> Outcome<(Reply, bool)> {
        let mut referrers = self.referrers(stream, references, group)?;
        let own = referrers.groups.iter().position(|(it, _)| Some(&it.name) == group);
        let (mut replies, length) = (Vec::with_capacity(ids.len()), stream.elements.length);
        for id in ids {
            let is_acknowledged = match own.map(|place| &mut referrers.groups[place].0) {
                Some(own) if self.load_pending(stream, &own.record, *id)?.is_some() => {
                    self.remove_pending(stream, own, *id).map(|()| true)?
                }
                _ => false,
            };
            replies.push(if group.is_some() && !is_acknowledged {
                NOT_FOUND
            } else if !self.release(stream, &mut referrers, *id)? {
                STILL_REFERENCED
            } else if self.delete_entries(stream, &[*id])? > 0 || is_acknowledged {
                DELETED
            } else {
                NOT_FOUND
            });
        }
        let has_changed =
            self.close_referrers(stream, referrers)? || stream.elements.length < length;
        Ok((Reply::List(replies), has_changed))
    }

    /// Removes the oldest entries that may go, and returns how many.
    pub(super) fn trim_referenced(
        &mut self,
        stream: &mut State,
        trim: &Trim,
        mut referrers: Referrers,
    ) -> Result<u64, EngineError> {
        let before = stream.elements.length;
        let min_id = trim.min_id.into_iter().chain(referrers.first_referenced()).min();
        self.trim_entries(stream, &Trim { min_id, ..*trim })?;
        let kept = trim.length.max(before.saturating_sub(trim.limit));
        let upto =
            trim.min_id.map_or(Some(Id::MAX), Id::previous).map(|id| id.min(referrers.read_upto));
        let mut from = Some(Id::ZERO);
        while let Some((first, last)) = from.zip(upto).filter(|_| stream.elements.length > kept) {
            let step = super::at_most(stream.elements.length - kept).min(STEP_IDS);
            let entries = self.entries_between(stream, first, last, false).take(step);
            let ids =
                entries.map(|entry| entry.map(|(id, _)| id)).collect::<Result<Vec<_>, _>>()?;
            from = ids.last().and_then(|id| id.next());
            for id in ids {
                if self.release(stream, &mut referrers, id)? {
                    self.remove_entries(stream, &[id])?;
                }
            }
        }
        self.find_first_entry(stream)?;
        self.close_referrers(stream, referrers)?;
        Ok(before - stream.elements.length)
    }

    /// Whether an entry may go. If its references go with it, this removes them.
    fn release(
        &mut self,
        stream: &State,
        referrers: &mut Referrers,
        id: Id,
    ) -> Result<bool, EngineError> {
        if id > referrers.read_upto {
            return Ok(false);
        }
        let groups = referrers.groups.iter_mut().map(|(group, _)| group);
        for group in groups.take_while(|group| group.record.pending_from <= id) {
            // The budget of the command bounds the work, so each group costs a read.
            if self.get(&stream.pending_key(&group.record, id))?.is_some() {
                match referrers.references {
                    References::Keep => {}
                    References::Delete => self.remove_pending(stream, group, id)?,
                    References::Respect => return Ok(false),
                }
            }
        }
        Ok(true)
    }

    /// Writes the groups that have changed, and returns whether there are any.
    fn close_referrers(
        &mut self,
        stream: &State,
        referrers: Referrers,
    ) -> Result<bool, EngineError> {
        let mut has_changed = false;
        for (group, pending) in referrers.groups {
            if group.record.pending != pending {
                self.close_group(stream, group)?;
                has_changed = true;
            }
        }
        Ok(has_changed)
    }
}
