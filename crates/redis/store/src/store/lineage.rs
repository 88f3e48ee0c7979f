//! What a store remembers of splits and [merges](crate::merge), from feature level 21 on.

use bytes::{Buf, BufMut, Bytes};

use super::databases::Databases;
use super::{Store, layout};
use crate::command::{Command, UnixMillis};
use crate::level::StoreLevel;
use crate::message::Message;
use crate::reply::Reply;
use crate::slot::{Slot, SlotRange};

/// A part of the store's record about itself. An id is 0 if there was no such change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lineage {
    /// The split that has made the shard. It tells the shard from an earlier one with the same first slot.
    pub(super) origin: u32,
    /// The last merge that has given slots to this shard, or to the one that it was split off.
    pub(super) merged: u32,
    /// The last change that has ended here.
    pub(super) ended: u32,
    /// The number of the first change in the feeds of a shard that is split off. A topic keeps a cursor for each first slot, so
    /// this is above the numbers of all shards that were merged into this one.
    pub(super) first_change: u64,
    /// The latest time of a decision that a merged shard has dropped unacknowledged. Any shard that is split off later may be
    /// asked under that shard's name.
    pub(super) forgotten_upto: Option<UnixMillis>,
    pub(super) role: Role,
}

/// The store's part in a change that has not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    None,
    /// It is the lower shard of a merge.
    Collecting(Box<Collection>),
    /// It is the upper shard of this merge, and refuses commands.
    Frozen(u32),
    /// This split has given all its slots to a new shard. It refuses commands for good.
    Replaced(u32),
}

/// The slots whose records a store has, but does not own yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Collection {
    pub(super) id: u32,
    pub(super) slots: SlotRange,
    /// The databases of the upper shard and of this one at the beginning. The records are translated between them.
    pub(super) databases: [Databases; 2],
}

impl Lineage {
    /// That of the shard which a split makes.
    pub(super) fn of_new_shard(&self, split: u32) -> Lineage {
        Lineage { origin: split, ended: split, role: Role::None, ..*self }
    }

    pub(super) fn collection(&self) -> Option<&Collection> {
        if let Role::Collecting(collection) = &self.role { Some(collection) } else { None }
    }

    pub(super) fn encode(&self, record: &mut Vec<u8>) {
        let (role, id) = match &self.role {
            Role::None => (0, 0),
            Role::Collecting(collection) => (1, collection.id),
            Role::Frozen(id) => (2, *id),
            Role::Replaced(id) => (3, *id),
        };
        [self.origin, self.merged, self.ended, id].into_iter().for_each(|it| record.put_u32_le(it));
        record.put_u64_le(self.first_change);
        record.put_u64_le(self.forgotten_upto.map_or(0, |at| at.0.saturating_add(1)));
        record.put_u8(role);
        if let Some(Collection { slots, databases, .. }) = self.collection() {
            record.put_u16_le(slots.first.number());
            record.put_u16_le(slots.last.number());
            for databases in databases {
                databases.encode(record);
                databases.encode_further(record);
            }
        }
    }

    /// Takes it off the front of a record.
    pub(super) fn decode(rest: &mut Bytes) -> Option<Lineage> {
        let mut number = || rest.try_get_u32_le().ok();
        let (origin, merged, ended, id) = (number()?, number()?, number()?, number()?);
        let first_change = rest.try_get_u64_le().ok()?;
        let forgotten_upto = rest.try_get_u64_le().ok()?.checked_sub(1).map(UnixMillis);
        let role = match rest.try_get_u8().ok()? {
            0 => Role::None,
            1 => {
                let mut slot = || Slot::new(rest.try_get_u16_le().ok()?);
                let slots = SlotRange::new(slot()?, slot()?)?;
                let mut databases = || {
                    let mut databases = Databases::decode(rest)?;
                    databases.decode_further(rest).map(|()| databases)
                };
                let databases = [databases()?, databases()?];
                Role::Collecting(Box::new(Collection { id, slots, databases }))
            }
            2 => Role::Frozen(id),
            3 => Role::Replaced(id),
            _ => return None,
        };
        Some(Lineage { origin, merged, ended, first_change, forgotten_upto, role })
    }
}

impl Store {
    /// The last merge that has given it slots; 0 if there was none.
    pub fn last_merge(&self) -> u32 {
        self.meta.lineage.merged
    }

    /// Whether a split or a merge was decided or cancelled here, or a later one was.
    pub fn has_ended(&self, id: u32) -> bool {
        id <= self.meta.lineage.ended
    }

    /// The merge for which it collects records.
    pub fn collects_for(&self) -> Option<u32> {
        self.meta.lineage.collection().map(|it| it.id)
    }

    /// The change for which it refuses all commands, because another shard may own its slots.
    #[inline]
    pub fn frozen_for(&self) -> Option<u32> {
        match self.meta.lineage.role {
            Role::Frozen(id) | Role::Replaced(id) => Some(id),
            Role::None | Role::Collecting(_) => None,
        }
    }

    /// Whether a split has given all its slots to a new shard.
    pub fn is_replaced(&self) -> bool {
        matches!(self.meta.lineage.role, Role::Replaced(_))
    }

    /// Whether a deliberate bug lets a frozen store serve.
    pub fn ignores_freeze(&self) -> bool {
        self.mutants.has("serves_while_frozen")
            || (self.mutants.has("serves_after_a_loop_move") && self.is_replaced())
    }

    /// Notes the split that has [shared](Store::share) some slots. If it has taken all, the store is frozen for good.
    pub fn note_split_id(&mut self, id: u32, takes_all: bool) {
        if self.rules() >= StoreLevel::Unbounded {
            self.cancel_change(id);
            if takes_all {
                self.freeze(Role::Replaced(id));
            }
        }
    }

    /// Forgets an unfinished change, in a state that a restore or a recovery gives to another group. The ids of a restored
    /// cluster begin again.
    pub fn restart_lineage(&mut self, group: u32, is_same_cluster: bool) {
        if self.rules() < StoreLevel::Unbounded {
            return;
        }
        self.end_role();
        let lineage = &mut self.meta.lineage;
        lineage.ended = group;
        if !is_same_cluster {
            (lineage.origin, lineage.merged) = (0, 0);
        }
    }

    /// Ends all changes up to this one that are not decided.
    pub(super) fn cancel_change(&mut self, id: u32) {
        let open = self.collects_for().or(self.frozen_for());
        if open.is_some_and(|open| open <= id) && !self.is_replaced() {
            self.end_role();
        }
        self.meta.lineage.ended = self.meta.lineage.ended.max(id);
        self.is_meta_stale = true;
    }

    pub(super) fn freeze(&mut self, role: Role) {
        self.meta.lineage.role = role;
        self.feed.note_split();
        self.is_meta_stale = true;
    }

    /// The reply of a frozen store.
    #[cold]
    pub(super) fn refuse_frozen(&self, command: &Command) -> Option<Reply> {
        let is_served =
            matches!(command.as_message(), Some(Message::Enroll { .. })) || self.ignores_freeze();
        (!is_served).then(|| Reply::Moved(command.slot().unwrap_or(self.first_slot())))
    }

    fn end_role(&mut self) {
        if let Role::Collecting(collection) = std::mem::take(&mut self.meta.lineage.role) {
            self.ranges_to_drop.push(layout::slot_keys(collection.slots));
        }
        self.is_meta_stale = true;
    }
}
