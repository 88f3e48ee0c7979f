//! The counters of `INFO`. Each thread has its own, so that connections on different cores share no cache line.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, ThreadId};
use std::time::Duration;

use quorate_core::{SortedMap, lock};

use super::call::{Call, Known};
use super::histogram::{Buckets, Histogram};
use crate::resp::value::Value;

/// The most codes of errors that a thread tells apart, and the longest. A script can return any text as an error.
const CODES_MAX: usize = 128;
const CODE_BYTES_MAX: usize = 32;

/// A counter that is not one of a command.
#[derive(Clone, Copy)]
pub(crate) enum Total {
    Connections,
    RejectedConnections,
    Commands,
    InputBytes,
    OutputBytes,
    Hits,
    Misses,
    Errors,
}

const TOTALS: usize = Total::Errors as usize + 1;

/// The counters of all threads.
#[derive(Default)]
pub(crate) struct Counters(Mutex<Vec<(ThreadId, Arc<ThreadCounters>)>>);

/// The counters of one thread.
#[repr(align(128))]
pub(crate) struct ThreadCounters {
    totals: [AtomicU64; TOTALS],
    /// By [`Known::place`]. Each is made at its command's first call.
    commands: Box<[OnceLock<Box<CommandCounters>>]>,
    errors: [OnceLock<(Box<str>, AtomicU64)>; CODES_MAX],
}

struct CommandCounters {
    name: &'static str,
    durations: Buckets,
    nanos: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
}

/// What all threads have counted of one command.
#[derive(Default)]
pub(crate) struct CommandTotals {
    /// One for each call that was executed.
    pub(crate) durations: Histogram,
    pub(crate) nanos: u64,
    pub(crate) rejected: u64,
    pub(crate) failed: u64,
}

impl Counters {
    pub(crate) fn of_this_thread(&self) -> Arc<ThreadCounters> {
        let (mut threads, id) = (lock(&self.0), thread::current().id());
        if let Some((_, counters)) = threads.iter().find(|(known, _)| *known == id) {
            return counters.clone();
        }
        let counters = Arc::new(ThreadCounters {
            totals: Default::default(),
            commands: (0..Known::count()).map(|_| OnceLock::new()).collect(),
            errors: [const { OnceLock::new() }; CODES_MAX],
        });
        threads.push((id, counters.clone()));
        counters
    }

    pub(crate) fn total(&self, total: Total) -> u64 {
        lock(&self.0).iter().map(|(_, it)| it.totals[total as usize].load(Relaxed)).sum()
    }

    /// The commands that were called, by their names.
    pub(crate) fn commands(&self) -> SortedMap<&'static str, CommandTotals> {
        let mut commands = SortedMap::<_, CommandTotals>::new();
        for counters in self.threads().iter().flat_map(|thread| thread.commands()) {
            let totals = commands.entry(counters.name).or_default();
            totals.durations.add(&counters.durations);
            totals.nanos += counters.nanos.load(Relaxed);
            totals.rejected += counters.rejected.load(Relaxed);
            totals.failed += counters.failed.load(Relaxed);
        }
        commands.retain(|_, totals| totals.durations.count() + totals.rejected + totals.failed > 0);
        commands
    }

    /// How many errors had each code.
    pub(crate) fn errors(&self) -> SortedMap<Box<str>, u64> {
        let mut errors = SortedMap::<_, u64>::new();
        for (code, count) in self.threads().iter().flat_map(|thread| thread.errors()) {
            *errors.entry(code.clone()).or_default() += count.load(Relaxed);
        }
        errors.retain(|_, count| *count > 0);
        errors
    }

    pub(crate) fn reset(&self) {
        for thread in self.threads() {
            thread.commands().for_each(|command| command.durations.reset());
            let of_commands =
                thread.commands().flat_map(|it| [&it.nanos, &it.rejected, &it.failed]);
            let all = of_commands.chain(&thread.totals).chain(thread.errors().map(|it| &it.1));
            all.for_each(|count| count.store(0, Relaxed));
        }
    }

    fn threads(&self) -> Vec<Arc<ThreadCounters>> {
        lock(&self.0).iter().map(|(_, counters)| counters.clone()).collect()
    }
}

impl ThreadCounters {
    pub(crate) fn add(&self, total: Total, count: u64) {
        if count > 0 {
            self.totals[total as usize].fetch_add(count, Relaxed);
        }
    }

    /// Counts what a reply says of a call. Returns whether the command was executed.
    pub(crate) fn count_reply(&self, call: &Call, reply: &Value) -> bool {
        let (error, is_rejected) = (error_in(reply), call.is_rejected(reply));
        if let Some(text) = error {
            self.count_error(text);
        }
        let Some(command) = call.command else { return false };
        if is_rejected {
            self.of(command).rejected.fetch_add(1, Relaxed);
            return false;
        }
        if error.is_some() {
            self.of(command).failed.fetch_add(1, Relaxed);
        }
        if let Some(lookup) = command.lookup {
            let (hits, misses) = lookup.count(&call.words, reply);
            self.add(Total::Hits, hits);
            self.add(Total::Misses, misses);
        }
        true
    }

    /// Counts calls that were executed. Each `took` so long.
    pub(crate) fn count_calls(&self, command: &Known, count: u64, took: Duration) {
        let (counters, nanos) = (self.of(command), took.as_nanos() as u64);
        counters.durations.add(nanos.div_ceil(1000), count);
        counters.nanos.fetch_add(nanos * count, Relaxed);
        self.add(Total::Commands, count);
    }

    /// Counts an error by its first word. Once there are too many such words, a new one is only in the total.
    pub(crate) fn count_error(&self, text: &[u8]) {
        self.add(Total::Errors, 1);
        let word = text.split(u8::is_ascii_whitespace).next().unwrap_or_default();
        let is_code = |word: &&str| {
            (1..=CODE_BYTES_MAX).contains(&word.len())
                && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let code = str::from_utf8(word).ok().filter(is_code).unwrap_or("ERR");
        let mut known =
            self.errors.iter().map(|it| it.get_or_init(|| (code.into(), AtomicU64::new(0))));
        if let Some((_, count)) = known.find(|(known, _)| **known == *code) {
            count.fetch_add(1, Relaxed);
        }
    }

    fn of(&self, command: &Known) -> &CommandCounters {
        self.commands[command.place].get_or_init(|| {
            let [nanos, rejected, failed] = [0; 3].map(AtomicU64::new);
            let (name, durations) = (command.spec.name, Buckets::new());
            Box::new(CommandCounters { name, durations, nanos, rejected, failed })
        })
    }

    fn commands(&self) -> impl Iterator<Item = &CommandCounters> {
        self.commands.iter().filter_map(|counters| Some(&**counters.get()?))
    }

    fn errors(&self) -> impl Iterator<Item = &(Box<str>, AtomicU64)> {
        self.errors.iter().filter_map(OnceLock::get)
    }
}

/// The text of a reply that is an error.
fn error_in(reply: &Value) -> Option<&[u8]> {
    match reply {
        Value::Error(text) => Some(text.as_bytes()),
        Value::Encoded(bytes) | Value::Raw(bytes) => bytes.strip_prefix(b"-"),
        _ => None,
    }
}
