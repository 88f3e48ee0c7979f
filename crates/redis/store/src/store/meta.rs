//! What the store knows of itself, in one record.

use bytes::{Buf, BufMut, Bytes};
use quorate_engine::EngineError;

use super::databases::Databases;
use super::eviction::Limit;
use super::expirations::Expirations;
use super::layout::damaged;
use super::lineage::Lineage;
use crate::capture::Captures;
use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::message::Audience;
use crate::notification::{Classes, Setting};
use crate::reserved::Reserved;
use crate::slot::{Slot, SlotRange};

/// The version of everything that the store writes to its engine: 1 before it first held a value with elements, 2 since then,
/// 3 once the memory limit or its policy was set, 4 once keyspace notifications were, 5 once its level was raised,
/// 6 once it may have other databases, 7 once it may have packed collections, tasks and event logs, 8 once it counts
/// the keys that expire, 9 once it knows special prefixes, 10 once it follows the rules of level 19, 11 with those
/// of level 21, and 12 once it has taken part in a split or a merge at that level.
const FORMAT: u16 = 12;
const FORMAT_OF_AUDIENCE: u16 = 11;
const FORMAT_OF_LARGE_VALUES: u16 = 10;
const FORMAT_OF_PREFIXES: u16 = 9;
const FORMAT_OF_EXPIRATIONS: u16 = 8;
const FORMAT_OF_PACKS: u16 = 7;
const FORMAT_OF_DATABASES: u16 = 6;
const FORMAT_OF_LEVEL: u16 = 5;
const FORMAT_OF_NOTIFICATIONS: u16 = 4;
const FORMAT_OF_LIMIT: u16 = 3;
const FORMAT_OF_ELEMENTS: u16 = 2;
const FORMAT_OF_STRINGS: u16 = 1;

/// What a store knows of itself, but for what its caller gave it to keep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Meta {
    /// The latest time that a command has brought.
    pub(super) now: UnixMillis,
    /// The slots that it owns: in order, and none next to another or twice.
    pub(super) slots: Vec<SlotRange>,
    /// How many numbers it has given to values with elements and to their changes.
    pub(super) numbers: u64,
    /// The memory limit.
    pub(super) limit: Limit,
    /// Which keyspace notifications it sends.
    pub(super) notifications: Setting,
    /// The level whose rules it follows.
    pub(super) level: StoreLevel,
    /// Where the keys of each database are.
    pub(super) databases: Databases,
    /// How many keys have expired, and how far those that will are counted.
    pub(super) expirations: Expirations,
    /// The prefixes of eventual keys.
    pub(super) reserved: Reserved,
    /// The outboxes of change feeds.
    pub(super) captures: Captures,
    /// The nodes that listen for messages and changes.
    pub(super) audience: Audience,
    /// Its splits and merges.
    pub(super) lineage: Lineage,
}

impl Meta {
    /// The record, with what the caller gave to keep at its end.
    pub(super) fn encode(&self, applied: &[u8]) -> Bytes {
        let mut record = Vec::with_capacity(200 + 4 * self.slots.len() + applied.len());
        let format = match self.numbers {
            _ if self.lineage != Lineage::default() => FORMAT,
            _ if self.level >= StoreLevel::Unbounded => FORMAT_OF_AUDIENCE,
            _ if self.level >= StoreLevel::Managed => FORMAT_OF_LARGE_VALUES,
            _ if self.level >= StoreLevel::Prefixes || self.reserved.version > 0 => {
                FORMAT_OF_PREFIXES
            }
            _ if self.captures.version > 0 => FORMAT_OF_PREFIXES,
            _ if self.level >= StoreLevel::Counted => FORMAT_OF_EXPIRATIONS,
            _ if self.level >= StoreLevel::Packed => FORMAT_OF_PACKS,
            _ if self.level >= StoreLevel::CrossShard || self.databases != Databases::default() => {
                FORMAT_OF_DATABASES
            }
            _ if self.level > StoreLevel::default() => FORMAT_OF_LEVEL,
            _ if self.notifications.version > 0 => FORMAT_OF_NOTIFICATIONS,
            _ if self.limit.is_configured() => FORMAT_OF_LIMIT,
            0 => FORMAT_OF_STRINGS,
            _ => FORMAT_OF_ELEMENTS,
        };
        record.put_u16_le(format);
        record.put_u64_le(self.now.0);
        record.put_u16_le(self.slots.len() as u16);
        for SlotRange { first, last } in &self.slots {
            record.put_u16_le(first.number());
            record.put_u16_le(last.number());
        }
        if format >= FORMAT_OF_ELEMENTS {
            record.put_u64_le(self.numbers);
        }
        if format >= FORMAT_OF_LIMIT {
            self.limit.encode(&mut record);
        }
        if format >= FORMAT_OF_NOTIFICATIONS {
            record.put_u64_le(self.notifications.version);
            record.put_u32_le(self.notifications.classes.0);
        }
        if format >= FORMAT_OF_LEVEL {
            record.put_u8(self.level as u8);
        }
        if format >= FORMAT_OF_DATABASES {
            self.databases.encode(&mut record);
        }
        if format >= FORMAT_OF_EXPIRATIONS {
            self.expirations.encode(&mut record);
        }
        if format >= FORMAT_OF_PREFIXES {
            self.reserved.encode(&mut record);
            self.captures.put_into(&mut record);
        }
        if format >= FORMAT_OF_LARGE_VALUES {
            self.databases.encode_further(&mut record);
        }
        if format >= FORMAT_OF_AUDIENCE {
            record.put_u32_le(self.audience.members.len() as u32);
            for (node, tracks) in &self.audience.members {
                record.put_u64_le(*node);
                record.put_u8((*tracks).into());
            }
        }
        if format >= FORMAT {
            self.lineage.encode(&mut record);
        }
        record.extend_from_slice(applied);
        record.into()
    }

    /// The meta in a record, and what the caller gave to keep.
    pub(super) fn decode(record: &Bytes) -> Result<(Meta, Bytes), EngineError> {
        const WHAT: &str = "the store's record about itself";
        let mut rest = record.clone();
        let format = rest.try_get_u16_le().unwrap_or(FORMAT);
        if format > FORMAT {
            let why = format!(
                "its format {format} is newer than {FORMAT}, which this version reads; upgrade this node"
            );
            // Nothing is damaged: a replica that gave this state up would lose a good one.
            return Err(EngineError::Io { action: "read", what: WHAT.into(), why });
        }
        let mut read = || {
            let now = UnixMillis(rest.try_get_u64_le().ok()?);
            let count = rest.try_get_u16_le().ok()?;
            let mut slot = || Slot::new(rest.try_get_u16_le().ok()?);
            let slots = (0..count).map(|_| SlotRange::new(slot()?, slot()?));
            let slots = slots.collect::<Option<_>>()?;
            let numbers =
                if format == FORMAT_OF_STRINGS { 0 } else { rest.try_get_u64_le().ok()? };
            let limit =
                if format < FORMAT_OF_LIMIT { Limit::default() } else { Limit::decode(&mut rest)? };
            let mut notifications = Setting::default();
            if format >= FORMAT_OF_NOTIFICATIONS {
                notifications.version = rest.try_get_u64_le().ok()?;
                notifications.classes = Classes(rest.try_get_u32_le().ok()?);
            }
            let level = if format >= FORMAT_OF_LEVEL { rest.try_get_u8().ok()? } else { 0 };
            let level = StoreLevel::of_cluster(level.into());
            let mut databases = if format < FORMAT_OF_DATABASES {
                Databases::default()
            } else {
                Databases::decode(&mut rest)?
            };
            let expirations = if format < FORMAT_OF_EXPIRATIONS {
                Expirations::default()
            } else {
                Expirations::decode(&mut rest)?
            };
            let reserved = if format < FORMAT_OF_PREFIXES {
                Reserved::default()
            } else {
                Reserved::decode(&mut rest)?
            };
            let captures = if format < FORMAT_OF_PREFIXES {
                Captures::default()
            } else {
                Captures::take_from(&mut rest)?
            };
            if format >= FORMAT_OF_LARGE_VALUES {
                databases.decode_further(&mut rest)?;
            }
            let count = if format < FORMAT_OF_AUDIENCE { 0 } else { rest.try_get_u32_le().ok()? };
            let member = |_| Some((rest.try_get_u64_le().ok()?, rest.try_get_u8().ok()? != 0));
            let audience = Audience { members: (0..count).map(member).collect::<Option<_>>()? };
            let lineage =
                if format < FORMAT { Lineage::default() } else { Lineage::decode(&mut rest)? };
            Some(Meta {
                now,
                slots,
                numbers,
                limit,
                notifications,
                level,
                databases,
                expirations,
                reserved,
                captures,
                audience,
                lineage,
            })
        };
        let meta = read().ok_or_else(|| damaged(WHAT, "it is cut short"))?;
        Ok((meta, rest))
    }

    /// The slots that it owns, and those that it collects for a merge.
    pub(super) fn held_slots(&self) -> impl Iterator<Item = SlotRange> {
        self.slots.iter().copied().chain(self.lineage.collection().map(|it| it.slots))
    }

    /// Whether it owns a slot.
    pub(super) fn owns(&self, slot: Slot) -> bool {
        self.slots.iter().any(|range| range.contains(slot))
    }
}
