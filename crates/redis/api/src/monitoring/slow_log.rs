//! `SLOWLOG`: the latest commands that took long.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;

use super::shown::{Bounds, shown};
use super::system_time;
use crate::clients::Client;
use crate::commands::table::wrong_subcommand;
use crate::mutex::lock;
use crate::parse::words::integer;
use crate::resp::value::Value;

/// As in Redis.
const SHOWN: Bounds = Bounds { words: 32, word_bytes: 128, bytes: usize::MAX };
/// The most memory of all entries, whatever their number may be.
const BYTES_MAX: usize = 32 << 20;

/// See the module.
pub(crate) struct SlowLog {
    /// `slowlog-log-slower-than`. Nothing is logged if it is negative.
    pub(crate) slower_than_us: AtomicI64,
    /// `slowlog-max-len`
    entries_max: AtomicU64,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    /// The newest first.
    entries: VecDeque<Entry>,
    bytes: usize,
    next_id: u64,
}

struct Entry {
    id: u64,
    unix_seconds: u64,
    micros: u64,
    words: Vec<Bytes>,
    address: Bytes,
    name: Bytes,
}

impl SlowLog {
    pub(super) fn new() -> Self {
        SlowLog { slower_than_us: 10_000.into(), entries_max: 128.into(), log: Mutex::default() }
    }

    pub(crate) fn entries_max(&self) -> u64 {
        self.entries_max.load(Relaxed)
    }

    pub(crate) fn set_entries_max(&self, entries: u64) {
        self.entries_max.store(entries, Relaxed);
        lock(&self.log).trim(entries);
    }

    pub(crate) fn is_slow(&self, took: Duration) -> bool {
        u64::try_from(self.slower_than_us.load(Relaxed))
            .is_ok_and(|micros| took >= Duration::from_micros(micros))
    }

    /// Adds a request, which took so long together with `others` commands.
    pub(crate) fn add(&self, client: &Client, words: &[Bytes], took: Duration, others: usize) {
        let mut words = shown(words, &SHOWN);
        words.extend((others > 0).then(|| format!("... (with {others} more commands)").into()));
        let name = client.about().name.bytes().take(SHOWN.word_bytes).collect();
        let address = Bytes::copy_from_slice(client.address().as_bytes());
        let (unix_seconds, micros) = (system_time().as_secs(), took.as_micros() as u64);
        let mut log = lock(&self.log);
        let entry = Entry { id: log.next_id, unix_seconds, micros, words, address, name };
        log.next_id += 1;
        log.bytes += entry.bytes();
        log.entries.push_front(entry);
        log.trim(self.entries_max());
    }

    /// Answers `SLOWLOG`.
    pub(crate) fn respond(&self, request: &[Bytes]) -> Value {
        let newest = |count| {
            Value::Array(lock(&self.log).entries.iter().take(count).map(Entry::reply).collect())
        };
        match (request[1].to_ascii_lowercase().as_slice(), &request[2..]) {
            (b"get", []) => newest(10),
            (b"get", [count]) => match integer(count) {
                Ok(count @ -1..) => newest(usize::try_from(count).unwrap_or(usize::MAX)),
                _ => Value::error("ERR count should be greater than or equal to -1"),
            },
            (b"len", []) => super::integer(lock(&self.log).entries.len() as u64),
            (b"reset", []) => {
                lock(&self.log).trim(0);
                Value::OK
            }
            _ => Value::Error(wrong_subcommand(request)),
        }
    }
}

impl Log {
    fn trim(&mut self, entries_max: u64) {
        while (self.entries.len() as u64 > entries_max || self.bytes > BYTES_MAX)
            && let Some(oldest) = self.entries.pop_back()
        {
            self.bytes -= oldest.bytes();
        }
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        let texts = self.words.iter().chain([&self.address, &self.name]);
        size_of::<Entry>() + texts.map(|text| size_of::<Bytes>() + text.len()).sum::<usize>()
    }

    fn reply(&self) -> Value {
        let numbers = [self.id, self.unix_seconds, self.micros].map(super::integer);
        let words = Value::Array(self.words.iter().cloned().map(Value::Bulk).collect());
        let client = [self.address.clone(), self.name.clone()].map(Value::Bulk);
        Value::Array(numbers.into_iter().chain([words]).chain(client).collect())
    }
}
