//! Divides the memory limit among shards, by what their leaders report.
//!
//! A leader may add only a small *credit* before it needs the next census, so the total stays near the limit. Keys are evicted
//! only to pay a *debt*: a part of the excess that a census has found. The shards with the coldest keys get the debts.

use std::cmp::Reverse;

use quorate_core::{SortedMap, StableSort};

use crate::reply::Reply;
use crate::slot::{Slot, SlotRange};

/// The credits of all shards are this part of the limit. Writes wait for evictions at an excess of as much.
pub(super) const SLACK_DIVISOR: u64 = 32;
/// One debt is at most this part of a shard, because a report tells only of its coldest key.
const DEBT_DIVISOR: u64 = 8;

/// What a shard's leader tells the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// The slots of the shard.
    pub slots: SlotRange,
    /// Its counted bytes.
    pub used_bytes: u64,
    /// The part of them that evictions in flight will free.
    pub freed_bytes: u64,
    /// Higher the sooner the policy would evict the shard's best victim; 0 if there is none.
    pub coldness: u64,
}

/// The latest report of each shard. A shard that has never reported counts as empty.
#[derive(Debug, Default)]
pub struct Census {
    /// By first slot. No two overlap.
    reports: SortedMap<Slot, Report>,
}

/// How the keyspace stands to its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pressure {
    Within,
    /// It is a little beyond, and keys are evicted.
    Evicting,
    /// It is far beyond, and writes may take only a part of what evictions free.
    Behind,
    /// It is beyond, and no shard can evict.
    Full,
}

/// What a leader may and must do until the next census.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    pub(super) pressure: Pressure,
    pub(super) total_bytes: u64,
    pub(super) credit_bytes: u64,
    /// The credit for a shard that grows fast, if that is more. It holds for one tick, since others may take the room.
    pub(super) burst_bytes: u64,
    pub(super) debt_bytes: u64,
    /// The coldness from which on a key counts among the coldest of the keyspace.
    pub(super) coldness_min: u64,
}

impl Report {
    /// The report in a reply, if that is one.
    pub fn from_reply(reply: &Reply) -> Option<Report> {
        let Reply::List(replies) = reply else { return None };
        let number = |place: usize| match replies.get(place)? {
            Reply::Integer(number) => Some(number.cast_unsigned()),
            _ => None,
        };
        let slot = |place| Slot::new(u16::try_from(number(place)?).ok()?);
        let slots = SlotRange::new(slot(0)?, slot(1)?)?;
        Some(Report {
            slots,
            used_bytes: number(2)?,
            freed_bytes: number(3)?,
            coldness: number(4)?,
        })
    }

    /// The reply to [`Eviction::Report`](crate::eviction::Eviction::Report).
    pub fn to_reply(self) -> Reply {
        let [first, last] = [self.slots.first, self.slots.last].map(|slot| slot.number().into());
        let numbers = [first, last, self.used_bytes, self.freed_bytes, self.coldness];
        Reply::List(numbers.map(|number| Reply::Integer(number.cast_signed())).into())
    }

    fn kept_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.freed_bytes)
    }
}

impl Census {
    /// Takes a report. If it shows a split, the other half keeps the rest of the bytes until it reports too.
    pub fn add(&mut self, report: Report) {
        let SlotRange { first, last } = report.slots;
        let overlapping = self.reports.range(..=last).next_back().map(|(_, known)| *known);
        if let Some(known) = overlapping.filter(|known| known.slots.last >= first) {
            // This report is from before a split, or its merge is not [joined](Census::join) yet.
            if known.slots.first > first || known.slots.last < last {
                return;
            }
            let below = first.number().checked_sub(1).and_then(Slot::new);
            let lower = below.and_then(|below| SlotRange::new(known.slots.first, below));
            let upper = last.next().and_then(|above| SlotRange::new(above, known.slots.last));
            if let Some(slots) = lower.or(upper) {
                let used_bytes = known.kept_bytes().saturating_sub(report.used_bytes);
                self.reports
                    .insert(slots.first, Report { slots, used_bytes, freed_bytes: 0, coldness: 0 });
            }
        }
        self.reports.insert(first, report);
    }

    /// Takes the shards within some slots for one, because they may have merged.
    pub fn join(&mut self, slots: SlotRange) {
        let is_inside = |it: &Report| it.slots.last <= slots.last;
        let parts = self.reports.range(slots.first..=slots.last).map(|(_, it)| *it);
        let parts = Vec::from_iter(parts.filter(is_inside));
        if parts.iter().any(|it| it.slots != slots) {
            self.reports.retain(|first, it| !(slots.contains(*first) && is_inside(it)));
            let used_bytes = sum(parts.iter().map(Report::kept_bytes));
            self.add(Report { slots, used_bytes, freed_bytes: 0, coldness: 0 });
        }
    }

    /// The shard with this first slot does not answer. Its bytes still count, but it is not expected to evict.
    pub fn mark_silent(&mut self, first: Slot) {
        if let Some(report) = self.reports.get_mut(&first) {
            *report =
                Report { used_bytes: report.kept_bytes(), freed_bytes: 0, coldness: 0, ..*report };
        }
    }

    /// The first slot of each shard that is known.
    pub fn first_slots(&self) -> impl Iterator<Item = Slot> {
        self.reports.keys().copied()
    }

    /// The grant for the shard with a first slot. `total_before` is the total at its last grant.
    pub(super) fn grant(&self, first: Slot, bytes_max: u64, total_before: u64) -> Grant {
        let total_bytes = sum(self.reports.values().map(|it| it.used_bytes));
        let kept_bytes = sum(self.reports.values().map(Report::kept_bytes));
        let coldest = self.reports.values().map(|it| it.coldness).max().unwrap_or(0);
        let shards = self.reports.len().max(1) as u64;
        let slack = (bytes_max / SLACK_DIVISOR / shards).max(1);
        let (pressure, credit_bytes) = match total_bytes.saturating_sub(bytes_max) {
            // As in Redis, the write that passes the limit is the last one.
            0 if coldest == 0 => (Pressure::Within, (bytes_max - total_bytes).clamp(1, slack)),
            0 => (Pressure::Within, slack),
            _ if coldest == 0 && kept_bytes > bytes_max => (Pressure::Full, 0),
            excess if excess <= bytes_max / SLACK_DIVISOR => (Pressure::Evicting, slack),
            _ => {
                (Pressure::Behind, slack.min(total_before.saturating_sub(total_bytes) / shards / 2))
            }
        };
        let coldness_min = coldest.div_ceil(2).max(1);
        let debt_bytes =
            self.debt(first, kept_bytes.saturating_sub(bytes_max), coldness_min, slack);
        let burst_bytes = bytes_max.saturating_sub(total_bytes) / shards / 2;
        Grant { pressure, total_bytes, credit_bytes, burst_bytes, debt_bytes, coldness_min }
    }

    /// A shard's part of an excess, by its size among those with cold keys. Each debt costs a whole key, so a small excess goes
    /// to the largest shards only, in parts of `part_min`.
    fn debt(&self, first: Slot, excess: u64, coldness_min: u64, part_min: u64) -> u64 {
        let mut debtors: Vec<_> =
            self.reports.values().filter(|it| it.coldness >= coldness_min).collect();
        debtors.stable_sort_by_key(|it| Reverse(it.kept_bytes()));
        let all = u128::from(sum(debtors.iter().map(|it| it.kept_bytes())).max(1));
        let mut left = excess;
        for debtor in debtors {
            let part = (u128::from(excess) * u128::from(debtor.kept_bytes())).div_ceil(all) as u64;
            let part = part.max(part_min).min(left);
            if debtor.slots.first == first {
                return part.min(debtor.kept_bytes().div_ceil(DEBT_DIVISOR));
            }
            left -= part;
        }
        0
    }
}

fn sum(bytes: impl Iterator<Item = u64>) -> u64 {
    bytes.fold(0, u64::saturating_add)
}
