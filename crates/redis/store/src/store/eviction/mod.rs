//! Keeps the keyspace within its memory limit.
//!
//! Each shard has a copy of the settings. Several shards divide the limit by a [`Census`]. A single shard needs none, and below
//! feature level 9 there is none: then a shard has a fixed *share*, the same part of the limit as it has of the slots.
//!
//! *The leader decides.* Reads are not in the log, so only the leader knows which keys are used. And replicas remove expired keys
//! at different times, so their used bytes may differ for a while. Therefore no entry's effect depends on either: the leader's
//! [`Evictor`] chooses victims and refuses writes, and the log holds what it has decided.
//!
//! | file | what it does |
//! |---|---|
//! | `meter.rs` | counts the bytes, on every replica |
//! | `evictor.rs` | decides which writes are let in, and when to evict |
//! | `growth.rs` | estimates what a command adds |
//! | `census.rs`, `account.rs` | divide the limit among shards; track one leader's part |
//! | `victims.rs` | samples keys, and chooses the coldest |
//! | `accesses.rs` | remembers when and how often keys were used |
//! | `uses.rs` | says which keys a command uses |
//! | `sweep.rs` | forgets the keys that do not exist |

mod accesses;
mod account;
mod census;
mod evictor;
mod growth;
mod meter;
mod sweep;
mod uses;
mod victims;

use bytes::{Buf, BufMut, Bytes};
use quorate_engine::EngineError;

use super::elements::Outcome;
use super::value::Value;
use super::{Store, layout};
use crate::command::{Kind, UnixMillis};
use crate::eviction::{Eviction, NOT_TRACKED, OTHER_MEASURE, Policy, Settings, Usage};
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::slot::{SLOTS, Slot, SlotRange};
pub use account::Urgency;
pub use census::{Census, Report};
pub use evictor::{Admission, Evictor, Step};
pub(super) use growth::may_expand;
pub(super) use meter::translate_size;
pub use uses::UsedKeys;

/// What a store keeps of the limit, in its record about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Limit {
    settings: Settings,
    pub(super) evicted_keys: u64,
    /// The key of the map from which on no record is counted yet; none if all are.
    uncounted: Option<Bytes>,
    /// What the leader's last census says to scripts. It is not stored, and no entry's effect depends on it.
    pub(super) is_keyspace_full: Option<bool>,
}

impl Limit {
    /// Whether the settings were ever set. Until then the store writes nothing about them.
    pub(super) fn is_configured(&self) -> bool {
        self.settings.version > 0
    }

    /// Whether the bytes of all records are counted, or need not be.
    pub(super) fn is_counted(&self) -> bool {
        self.uncounted.is_none()
    }

    pub(super) fn has_settings_of(&self, other: &Limit) -> bool {
        self.settings == other.settings
    }

    /// The same for a new shard, which has evicted nothing yet.
    pub(super) fn of_new_shard(&self) -> Limit {
        Limit { evicted_keys: 0, ..self.clone() }
    }

    pub(super) fn encode(&self, record: &mut Vec<u8>) {
        record.put_u64_le(self.settings.version);
        record.put_u64_le(self.settings.bytes_max);
        record.put_u8(self.settings.policy.number());
        record.put_u64_le(self.evicted_keys);
        let uncounted = self.uncounted.as_deref().unwrap_or_default();
        record.put_u32_le(uncounted.len() as u32);
        record.put_slice(uncounted);
    }

    /// Takes it off the front of a record.
    pub(super) fn decode(rest: &mut Bytes) -> Option<Limit> {
        let (version, bytes_max) = (rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?);
        let policy = Policy::from_number(rest.try_get_u8().ok()?.into())?;
        let evicted_keys = rest.try_get_u64_le().ok()?;
        let length = rest.try_get_u32_le().ok()? as usize;
        let uncounted = (length <= rest.len()).then(|| rest.split_to(length))?;
        Some(Limit {
            settings: Settings { version, bytes_max, policy },
            evicted_keys,
            uncounted: Some(uncounted).filter(|key| !key.is_empty()),
            is_keyspace_full: None,
        })
    }
}

impl Store {
    /// Whether there is a limit. Without one, nothing is counted and nothing is evicted.
    pub fn is_limited(&self) -> bool {
        self.meta.limit.settings.bytes_max > 0
    }

    /// Whether a pipeline that has written so many bytes must be admitted again before it goes on. The leader cannot foresee
    /// what some commands add. The answer is the same on all replicas.
    pub(super) fn needs_admission(&self, written_bytes: u64) -> bool {
        self.is_limited()
            && self.rules() >= StoreLevel::Unbounded
            && written_bytes > self.usage().share_bytes / census::SLACK_DIVISOR
    }

    /// What it tells of its memory.
    pub fn usage(&self) -> Usage {
        let limit = &self.meta.limit;
        let length = |range: &SlotRange| range.last.number() - range.first.number() + 1;
        let slots: u128 = self.meta.slots.iter().map(|range| u128::from(length(range))).sum();
        let share = u128::from(limit.settings.bytes_max) * slots / u128::from(SLOTS);
        Usage {
            settings: limit.settings,
            share_bytes: u64::try_from(share).unwrap_or(u64::MAX),
            used_bytes: self.used_bytes(),
            is_counting: limit.uncounted.is_some(),
            evicted_keys: limit.evicted_keys,
            last: self.meta.slots.last().map_or(Slot::FIRST, |range| range.last),
        }
    }

    /// The counted bytes of all databases. Flushed keys do not count.
    fn used_bytes(&self) -> u64 {
        self.ids_in_use().map(|id| self.counts.bytes(id)).fold(0, u64::saturating_add)
    }

    pub(super) fn read_eviction(&self, now: UnixMillis, command: &Eviction) -> Outcome {
        match command {
            Eviction::Usage { slot } => Ok(self.tell_usage(*slot)),
            Eviction::Refuse { .. } => Err(Refusal::OutOfMemory.into()),
            Eviction::Access { key, measure, known } => Ok(match self.live(now, key)? {
                None => Reply::Missing,
                Some(_) if *measure != self.meta.limit.settings.policy.measure() => {
                    Reply::Integer(OTHER_MEASURE)
                }
                Some(_) => Reply::Integer(known.map_or(NOT_TRACKED, u64::cast_signed)),
            }),
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_eviction(&mut self, command: &Eviction) -> Outcome {
        match command {
            Eviction::Configure { bytes_max, policy } => {
                let before = self.meta.limit.settings;
                let settings = Settings {
                    version: before.version.saturating_add(1),
                    bytes_max: bytes_max.unwrap_or(before.bytes_max),
                    policy: policy.unwrap_or(before.policy),
                };
                Ok(self.adopt_settings(Slot::FIRST, settings))
            }
            Eviction::Adopt { slot, settings } => Ok(self.adopt_settings(*slot, *settings)),
            Eviction::Evict { victims } => self.evict_unchanged(victims),
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    fn tell_usage(&self, slot: Slot) -> Reply {
        match self.meta.slots.iter().find(|range| range.contains(slot)) {
            Some(range) => Usage { last: range.last, ..self.usage() }.to_reply(),
            None => Reply::Moved(slot),
        }
    }

    fn adopt_settings(&mut self, slot: Slot, settings: Settings) -> Reply {
        if self.meta.owns(slot) && settings.version > self.meta.limit.settings.version {
            let was_limited = self.is_limited();
            self.meta.limit.settings = settings;
            self.is_meta_stale = true;
            if was_limited != self.is_limited() {
                self.counts.clear_bytes();
                self.meta.limit.uncounted = self.is_limited().then(layout::before_slots);
            }
        }
        self.tell_usage(slot)
    }

    /// The settings may have changed since the leader chose the victims, so the policy is asked again.
    fn evict_unchanged(&mut self, victims: &[(Bytes, Option<Bytes>)]) -> Outcome {
        let mut evicted = 0;
        for (key, version) in victims {
            let Some(value) = self.load_value(key)? else { continue };
            if !self.may_evict(key, &value)? {
                continue;
            }
            if !value.is_live(self.meta.now) {
                self.write(key, Some(&value), None)?;
                continue;
            }
            self.charge_reload(key, &value)?;
            if self.version_of(self.meta.now, key, &value)? == *version {
                self.evict(key, &value)?;
                evicted += 1;
            }
        }
        Ok(Reply::Integer(evicted))
    }

    /// Whether the value of a key may be evicted. A lock or a lease never is: a second client would get it.
    /// Nor is a queue of tasks, or an event log, whose versions would begin again.
    fn may_evict(&self, key: &Bytes, value: &Value) -> Result<bool, EngineError> {
        let policy = self.meta.limit.settings.policy;
        let is_allowed = self.is_limited()
            && policy != Policy::NoEviction
            && (value.deadline.is_some() || !policy.is_volatile());
        if !is_allowed
            || value.lease().is_some()
            || value.kind == Kind::Tasks
            || self.is_event_log(key, value)?
        {
            return Ok(false);
        }
        self.charge_reload(key, value)?;
        Ok(!value.is_held_lock(self.meta.now))
    }

    /// Charges as much as loading a value again would. Replicas of earlier versions load it, and all must stop at the same point.
    fn charge_reload(&self, key: &[u8], value: &Value) -> Result<(), EngineError> {
        self.pending.budget.check()?;
        if value.is_live(self.meta.now) {
            self.pending.budget.charge_work(value.cost(key));
        }
        Ok(())
    }

    /// Deletes a key to make room. Every eviction goes through here.
    fn evict(&mut self, key: &Bytes, value: &Value) -> Result<(), EngineError> {
        self.write(key, Some(value), None)?;
        self.meta.limit.evicted_keys = self.meta.limit.evicted_keys.saturating_add(1);
        self.is_meta_stale = true;
        Ok(())
    }
}
