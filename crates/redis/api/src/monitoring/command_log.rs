//! `COMMANDLOG` and `SLOWLOG`: the latest commands that took long, or had a large request or reply.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use quorate_core::lock;

use super::shown::{Bounds, shown};
use super::system_time;
use crate::clients::Client;
use crate::commands::table::wrong_subcommand;
use crate::parse::words::{Parsed, integer};
use crate::resp::value::{Resp, Value};

/// How many words an entry shows, and how many bytes of each, unless the settings say otherwise.
pub(crate) const SHOWN_WORDS: u64 = 32;
pub(crate) const SHOWN_WORD_BYTES: u64 = 128;
pub(crate) const ENTRIES: u64 = 128;
/// With any settings, an entry shows no more of a word, and no further word after so many bytes.
const SHOWN_BYTES_MAX: usize = 1 << 20;
/// The most memory of the entries of one log, whatever their number may be.
const BYTES_MAX: usize = 32 << 20;

/// One of the three logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    /// It measures microseconds.
    Slow,
    /// It measures the bytes of a request.
    LargeRequest,
    /// It measures the bytes of a reply.
    LargeReply,
}

/// See the module.
pub(crate) struct CommandLogs {
    logs: [CommandLog; 3],
    /// `slowlog-entry-max-argc` and `slowlog-entry-max-string-len`
    pub(crate) shown_words: AtomicU64,
    pub(crate) shown_word_bytes: AtomicU64,
}

pub(crate) struct CommandLog {
    /// From this measure on, a command is logged. None is if this is negative.
    pub(crate) threshold: AtomicI64,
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
    measure: u64,
    words: Vec<Bytes>,
    address: Bytes,
    name: Bytes,
}

impl LogKind {
    pub(crate) const ALL: [LogKind; 3] =
        [LogKind::Slow, LogKind::LargeRequest, LogKind::LargeReply];

    pub(crate) fn default_threshold(self) -> i64 {
        if self == LogKind::Slow { 10_000 } else { 1 << 20 }
    }

    fn parse(name: &[u8]) -> Parsed<Self> {
        match name.to_ascii_lowercase().as_slice() {
            b"slow" => Ok(LogKind::Slow),
            b"large-request" => Ok(LogKind::LargeRequest),
            b"large-reply" => Ok(LogKind::LargeReply),
            _ => {
                Err("ERR type should be one of the following: slow, large-request, large-reply"
                    .into())
            }
        }
    }
}

impl CommandLogs {
    pub(super) fn new() -> Self {
        let log = |kind: LogKind| CommandLog {
            threshold: kind.default_threshold().into(),
            entries_max: ENTRIES.into(),
            log: Mutex::default(),
        };
        CommandLogs {
            logs: LogKind::ALL.map(log),
            shown_words: SHOWN_WORDS.into(),
            shown_word_bytes: SHOWN_WORD_BYTES.into(),
        }
    }

    pub(crate) fn of(&self, kind: LogKind) -> &CommandLog {
        &self.logs[kind as usize]
    }

    /// Adds a request, which had its measure together with `others` commands.
    pub(crate) fn add(
        &self,
        kind: LogKind,
        client: &Client,
        words: &[Bytes],
        measure: u64,
        others: usize,
    ) {
        let bounded = |bytes: &AtomicU64| bytes.load(Relaxed).min(SHOWN_BYTES_MAX as u64) as usize;
        let bounds = Bounds {
            words: bounded(&self.shown_words),
            word_bytes: bounded(&self.shown_word_bytes),
            bytes: SHOWN_BYTES_MAX,
        };
        let mut words = shown(words, &bounds);
        words.extend((others > 0).then(|| format!("... (with {others} more commands)").into()));
        let name = client.about().name.bytes().take(SHOWN_WORD_BYTES as usize).collect();
        let address = Bytes::copy_from_slice(client.address().as_bytes());
        let unix_seconds = system_time().as_secs();
        let mut log = lock(&self.of(kind).log);
        let entry = Entry { id: log.next_id, unix_seconds, measure, words, address, name };
        log.next_id += 1;
        log.bytes += entry.bytes();
        log.entries.push_front(entry);
        log.trim(self.of(kind).entries_max());
    }

    /// Adds a request if it or its reply is large. Only then are their exact sizes computed.
    pub(crate) fn add_if_large(&self, client: &Client, words: &[Bytes], reply: &Value, resp: Resp) {
        let add = |kind, at_most: usize, exactly: &dyn Fn() -> usize| {
            if self.of(kind).takes(at_most as u64)
                && let bytes = exactly() as u64
                && self.of(kind).takes(bytes)
            {
                self.add(kind, client, words, bytes, 0);
            }
        };
        let at_most = words.iter().map(|word| word.len() + 32).sum();
        add(LogKind::LargeRequest, at_most, &|| request_bytes(words));
        add(LogKind::LargeReply, reply.encoded_bytes_max(), &|| reply.encoded_bytes(resp));
    }

    /// Answers `SLOWLOG` or `COMMANDLOG`.
    pub(crate) fn respond(&self, command: &str, request: &[Bytes]) -> Parsed<Value> {
        let subcommand = request[1].to_ascii_lowercase();
        let (count, kind) = match (command, subcommand.as_slice(), &request[2..]) {
            ("slowlog", b"get" | b"len" | b"reset", []) => (None, None),
            ("slowlog", b"get", [count]) => (Some(count), None),
            ("commandlog", b"get", [count, kind]) => (Some(count), Some(kind)),
            ("commandlog", b"len" | b"reset", [kind]) => (None, Some(kind)),
            _ => return Err(wrong_subcommand(request)),
        };
        let count = match count.map_or(Ok(10), |count| integer(count)) {
            Ok(count @ -1..) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => return Err("ERR count should be greater than or equal to -1".into()),
        };
        let kind = kind.map_or(Ok(LogKind::Slow), |kind| LogKind::parse(kind))?;
        let mut log = lock(&self.of(kind).log);
        Ok(match subcommand.as_slice() {
            b"get" => Value::Array(log.entries.iter().take(count).map(Entry::reply).collect()),
            b"len" => super::integer(log.entries.len() as u64),
            _ => {
                log.trim(0);
                Value::OK
            }
        })
    }
}

impl CommandLog {
    pub(crate) fn entries_max(&self) -> u64 {
        self.entries_max.load(Relaxed)
    }

    pub(crate) fn set_entries_max(&self, entries: u64) {
        self.entries_max.store(entries, Relaxed);
        lock(&self.log).trim(entries);
    }

    /// Whether a command with this measure is logged.
    pub(crate) fn takes(&self, measure: u64) -> bool {
        u64::try_from(self.threshold.load(Relaxed)).is_ok_and(|threshold| measure >= threshold)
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
        let numbers = [self.id, self.unix_seconds, self.measure].map(super::integer);
        let words = Value::Array(self.words.iter().cloned().map(Value::Bulk).collect());
        let client = [self.address.clone(), self.name.clone()].map(Value::Bulk);
        Value::Array(numbers.into_iter().chain([words]).chain(client).collect())
    }
}

/// The length of a request in RESP.
fn request_bytes(words: &[Bytes]) -> usize {
    let line = |number: usize| itoa::Buffer::new().format(number).len() + 3;
    line(words.len()) + words.iter().map(|word| line(word.len()) + word.len() + 2).sum::<usize>()
}
