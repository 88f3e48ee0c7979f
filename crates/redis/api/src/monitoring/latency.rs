//! `LATENCY`: the slowest command of each second that had a slow one, and the durations of all calls.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet, lock};

use super::counters::{CommandTotals, Counters};
use super::{integer, system_time};
use crate::commands::table::{self, wrong_subcommand};
use crate::resp::value::Value;

/// How many seconds an event keeps, as in Redis.
const SAMPLES_MAX: usize = 160;

/// See the module.
#[derive(Default)]
pub(crate) struct Latency {
    /// `latency-monitor-threshold`. Nothing is kept if it is 0.
    pub(crate) threshold_ms: AtomicU64,
    events: Mutex<SortedMap<&'static str, Event>>,
}

#[derive(Default)]
struct Event {
    /// Seconds since 1970, each with its longest time. The oldest comes first.
    samples: VecDeque<(u64, u64)>,
    max_ms: u64,
    sum_ms: u64,
    count: u64,
}

impl Latency {
    /// Keeps the time of a command if it reaches the threshold. `is_fast` is asked only then.
    pub(crate) fn add(&self, took: Duration, is_fast: impl FnOnce() -> bool) {
        let threshold_ms = self.threshold_ms.load(Relaxed);
        if threshold_ms == 0 || took < Duration::from_millis(threshold_ms) {
            return;
        }
        let (second, ms) = (system_time().as_secs(), took.as_millis() as u64);
        let mut events = lock(&self.events);
        let event = events.entry(if is_fast() { "fast-command" } else { "command" }).or_default();
        (event.max_ms, event.sum_ms) = (event.max_ms.max(ms), event.sum_ms + ms);
        event.count += 1;
        match event.samples.back_mut() {
            Some((last, longest)) if *last == second => *longest = ms.max(*longest),
            _ => event.samples.push_back((second, ms)),
        }
        if event.samples.len() > SAMPLES_MAX {
            event.samples.pop_front();
        }
    }

    /// Answers `LATENCY`.
    pub(crate) fn respond(&self, counters: &Counters, request: &[Bytes]) -> Value {
        match (request[1].to_ascii_lowercase().as_slice(), &request[2..]) {
            (b"latest", []) => Value::Array(lock(&self.events).iter().map(latest).collect()),
            (b"history", [name]) => {
                let events = lock(&self.events);
                let event = str::from_utf8(name).ok().and_then(|name| events.get(name));
                let samples = event.into_iter().flat_map(|event| &event.samples);
                let reply = |(at, ms): &(u64, u64)| Value::Array(vec![integer(*at), integer(*ms)]);
                Value::Array(samples.map(reply).collect())
            }
            (b"reset", names) => {
                let mut events = lock(&self.events);
                let before = events.len();
                events.retain(|event, _| !names.is_empty() && names.iter().all(|it| it != *event));
                integer((before - events.len()) as u64)
            }
            (b"histogram", names) => histograms(counters, names),
            (b"doctor" | b"graph", _) => Value::error(
                "ERR LATENCY DOCTOR and GRAPH are not covered; use LATEST, HISTORY and HISTOGRAM",
            ),
            _ => Value::Error(wrong_subcommand(request)),
        }
    }
}

fn latest((name, event): (&&'static str, &Event)) -> Value {
    let (at, ms) = event.samples.back().copied().unwrap_or_default();
    let numbers = [at, ms, event.max_ms, event.sum_ms, event.count].map(integer);
    Value::Array([Value::bulk(*name)].into_iter().chain(numbers).collect())
}

/// The durations of some commands with their subcommands, or of all.
fn histograms(counters: &Counters, names: &[Bytes]) -> Value {
    let named = names.iter().filter_map(|name| table::find_full(name));
    let named: SortedSet<&str> = named.map(|spec| spec.name).collect();
    let is_wanted = |(name, totals): &(&str, CommandTotals)| {
        let container = name.split('|').next().unwrap_or_default();
        totals.durations.count() > 0
            && (names.is_empty() || named.contains(name) || named.contains(container))
    };
    let reply = |(name, CommandTotals { durations, .. }): (&str, CommandTotals)| {
        let buckets = durations.by_powers_of_two().into_iter();
        let buckets = buckets.map(|(micros, calls)| (integer(micros), integer(calls)));
        let fields = vec![
            (Value::bulk("calls"), integer(durations.count())),
            (Value::bulk("histogram_usec"), Value::Map(buckets.collect())),
        ];
        (Value::bulk(name), Value::Map(fields))
    };
    Value::Map(counters.commands().into_iter().filter(is_wanted).map(reply).collect())
}
