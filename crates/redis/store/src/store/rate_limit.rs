//! Carries out commands on rate limits. All arithmetic is on integers, so nothing is lost to rounding.
//!
//! | algorithm | state | cost of a command |
//! |---|---|---|
//! | token bucket | a string `bucket:TIME:MISSING:PERIOD`: at `TIME`, the bucket lacked `MISSING / PERIOD` tokens | constant |
//! | sliding window | a list of `window:TIME:BEFORE:AFTER`: at `TIME`, the total rose from `BEFORE` to `AFTER` | logarithmic |
//!
//! A request that is denied changes nothing.

use bytes::Bytes;

use super::Store;
use super::elements::{Elements, Outcome};
use super::field_deadlines::LAST_TIME;
use super::strings::string;
use super::value::Value;
use crate::collection::End;
use crate::command::{Kind, UnixMillis};
use crate::rate_limit::{Algorithm, RateLimit};
use crate::reply::{Refusal, Reply};

const BUCKET: &str = "bucket";
const WINDOW: &str = "window";
/// How many entries that have left a window one request removes. It adds at most one.
const TRIMMED_MAX: u64 = 16;

/// What is answered.
struct Decision {
    remaining: u64,
    /// 0 if the request is allowed.
    retry_after_ms: u64,
}

impl Decision {
    fn reply(&self) -> Reply {
        let numbers = [u64::from(self.retry_after_ms == 0), self.remaining, self.retry_after_ms];
        Reply::List(numbers.map(|it| Reply::Integer(it.try_into().unwrap_or(i64::MAX))).into())
    }
}

/// The requests that were allowed in one millisecond.
#[derive(Clone, Copy)]
struct Entry {
    time: u64,
    before: u64,
    after: u64,
}

impl Store {
    pub(super) fn read_rate_limit(&self, now: UnixMillis, request: &RateLimit) -> Outcome {
        let decision = match request.algorithm {
            Algorithm::Bucket { refill, period_ms } => {
                self.ask_bucket(now, request, refill.get().into(), period_ms.get().into())?.0
            }
            Algorithm::Window { window_ms } => {
                self.ask_window(now, request, window_ms.get().into())?.0
            }
        };
        Ok(decision.reply())
    }

    pub(super) fn change_rate_limit(&mut self, request: &RateLimit) -> Outcome {
        if request.cost > request.limit {
            return Err(Refusal::Unsupported.into());
        }
        let now = self.meta.now;
        match request.algorithm {
            Algorithm::Bucket { refill, period_ms } => {
                let (refill, period) = (refill.get().into(), period_ms.get().into());
                let (decision, missing) = self.ask_bucket(now, request, refill, period)?;
                if decision.retry_after_ms == 0 {
                    let full_at = now.after(missing.div_ceil(refill)).min(LAST_TIME);
                    let value =
                        Value::string(encode(BUCKET, [now.0, missing, period]), Some(full_at));
                    let stored = self.load_value(&request.key)?;
                    self.write(&request.key, stored.as_ref(), Some(value))?;
                }
                Ok(decision.reply())
            }
            Algorithm::Window { window_ms } => {
                let window_ms = window_ms.get().into();
                let (decision, outside) = self.ask_window(now, request, window_ms)?;
                if decision.retry_after_ms == 0 {
                    self.add_to_window(request, window_ms, outside)?;
                }
                Ok(decision.reply())
            }
        }
    }

    /// Decides by a token bucket. Also returns what the bucket lacks if the request is counted, in tokens times `period`.
    fn ask_bucket(
        &self,
        now: UnixMillis,
        request: &RateLimit,
        refill: u64,
        period: u64,
    ) -> Outcome<(Decision, u64)> {
        // Products of two numbers of 32 bits.
        let (full, cost) = (u64::from(request.limit) * period, u64::from(request.cost) * period);
        let missing = match string(self.live(now, &request.key)?)? {
            None => 0,
            Some(value) => {
                let [then, missing, old_period] = decode(BUCKET, &value.data)?;
                let scaled = u128::from(missing) * u128::from(period);
                let missing = scaled.div_ceil(old_period.max(1).into());
                let refilled = u128::from(now.0.saturating_sub(then)) * u128::from(refill);
                missing.min(full.into()).saturating_sub(refilled) as u64
            }
        };
        let level = full - missing;
        let retry_after_ms = cost.saturating_sub(level).div_ceil(refill);
        let level = level.checked_sub(cost).unwrap_or(level);
        Ok((Decision { remaining: level / period, retry_after_ms }, full - level))
    }

    /// Decides by a sliding window. Also returns how many entries have left the window.
    fn ask_window(
        &self,
        now: UnixMillis,
        request: &RateLimit,
        window_ms: u64,
    ) -> Outcome<(Decision, u64)> {
        let (limit, cost) = (u64::from(request.limit), u64::from(request.cost));
        let free = Decision { remaining: limit.saturating_sub(cost), retry_after_ms: 0 };
        let Some(log) = self.look(now, Kind::List, &request.key)? else { return Ok((free, 0)) };
        let end = |entry: Entry| entry.time.saturating_add(window_ms);
        let Some((outside, first)) = self.first_entry(&log, 0, |entry| end(entry) > now.0)? else {
            return Ok((free, log.length));
        };
        // The sums wrap around, and their differences are still right.
        let sum = self.entry(&log, log.length - 1)?.after;
        let remaining = limit.saturating_sub(sum.wrapping_sub(first.before));
        if cost <= remaining {
            return Ok((Decision { remaining: remaining - cost, retry_after_ms: 0 }, outside));
        }
        let makes_room = |entry: Entry| sum.wrapping_sub(entry.after) <= limit.saturating_sub(cost);
        let last_to_leave = self.first_entry(&log, outside, makes_room)?;
        let allowed_at = last_to_leave.map_or(0, |(_, entry)| end(entry));
        let retry_after_ms = allowed_at.saturating_sub(now.0).max(1);
        Ok((Decision { remaining, retry_after_ms }, outside))
    }

    fn add_to_window(&mut self, request: &RateLimit, window_ms: u64, outside: u64) -> Outcome<()> {
        let now = self.meta.now;
        let mut open = self.open_value(Kind::List, &request.key)?;
        let log = &mut open.elements;
        let last = log.length.checked_sub(1).map(|index| self.entry(log, index)).transpose()?;
        let sum = last.map_or(0, |last| last.after);
        let same_time = last.filter(|last| last.time == now.0);
        // The last entry stays: a list that is emptied leaves its records to the deletion of its key.
        let trimmed = outside.min(TRIMMED_MAX).min(log.length.saturating_sub(1));
        self.pop_items(log, End::First, trimmed)?;
        self.pop_items(log, End::Last, u64::from(same_time.is_some()))?;
        let before = same_time.map_or(sum, |last| last.before);
        let entry = encode(WINDOW, [now.0, before, sum.wrapping_add(request.cost.into())]);
        self.push_item(log, End::Last, &entry)?;
        let stored = self.load_value(&request.key)?;
        Ok(self.keep(&request.key, stored.as_ref(), Some(now.after(window_ms)), open.elements)?)
    }

    fn entry(&self, log: &Elements, index: u64) -> Outcome<Entry> {
        let [time, before, after] = decode(WINDOW, &self.item(log, index)?)?;
        Ok(Entry { time, before, after })
    }

    /// The first entry from an index on that passes a test, and its index. All later ones must pass too. It is usually near the
    /// beginning, so the steps double until one is found, and then halve.
    fn first_entry(
        &self,
        log: &Elements,
        from: u64,
        passes: impl Fn(Entry) -> bool,
    ) -> Outcome<Option<(u64, Entry)>> {
        let (mut low, mut high, mut found) = (from, log.length, None);
        while low < high {
            let index = low + (low - from).min((high - low) / 2);
            let entry = self.entry(log, index)?;
            match passes(entry) {
                true => (high, found) = (index, Some((index, entry))),
                false => low = index + 1,
            }
        }
        Ok(found)
    }
}

fn encode(name: &str, [first, second, third]: [u64; 3]) -> Bytes {
    format!("{name}:{first}:{second}:{third}").into()
}

/// The numbers in a state. Any other value is refused.
fn decode(name: &str, text: &[u8]) -> Result<[u64; 3], Refusal> {
    let read = || {
        let mut parts =
            str::from_utf8(text).ok()?.strip_prefix(name)?.strip_prefix(':')?.splitn(3, ':');
        let mut number = || parts.next()?.parse().ok();
        Some([number()?, number()?, number()?])
    };
    read().ok_or(Refusal::WrongType)
}
