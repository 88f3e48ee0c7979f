//! `ACL LOG` and the counters of refusals. They belong to the process, because a script is refused where it runs: at a shard's
//! leader, which knows no connection.

use std::collections::VecDeque;
use std::sync::Mutex;

use quorate_core::lock;
use quorate_frontend::clock::now;
use quorate_frontend::denials::log_denial;
use quorate_frontend::origin::ClientOrigin;

use crate::resp::value::Value;

/// The most entries, whatever `acllog-max-len` says. Each has a few kilobytes at most.
const ENTRIES_MAX: usize = 10_000;
/// A refusal counts for an equal one among the newest entries, if that is not older than this.
const GROUPED_ENTRIES: usize = 10;
const GROUPED_MS: u64 = 60_000;

/// How the error of a refusal within a script begins.
pub(crate) const IN_SCRIPT: &str = "ERR ACL failure in script";

static LOG: Mutex<Log> =
    Mutex::new(Log { entries: VecDeque::new(), max_len: 128, next_id: 0, counts: [0; 5] });

struct Log {
    /// The newest first.
    entries: VecDeque<Entry>,
    max_len: u64,
    next_id: u64,
    /// By [`Reason`].
    counts: [u64; 5],
}

struct Entry {
    event: Event,
    client: String,
    id: u64,
    count: u64,
    created_ms: u64,
    updated_ms: u64,
}

/// A refusal.
#[derive(PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) reason: Reason,
    /// `toplevel`, `multi` or `lua`.
    pub(crate) context: &'static str,
    pub(crate) object: String,
    pub(crate) user: String,
}

/// What was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Auth,
    Command,
    Key,
    Channel,
    Database,
}

impl Reason {
    fn name(self) -> &'static str {
        ["auth", "command", "key", "channel", "database"][self as usize]
    }
}

/// Counts and logs a refusal. `client` is the connection's line of `CLIENT LIST`.
pub(crate) fn record(event: Event, client: &str, origin: &ClientOrigin) {
    log_denial("redis", &event.user, origin, event.reason.name(), &event.object);
    let (client, now_ms) = (super::rights::shown(client.trim_end().as_bytes()), now().0);
    let log = &mut *lock(&LOG);
    log.counts[event.reason as usize] += 1;
    let is_same = |it: &Entry| it.event == event && now_ms.abs_diff(it.updated_ms) <= GROUPED_MS;
    let place = log.entries.iter().take(GROUPED_ENTRIES).position(is_same);
    let entry = match place.and_then(|place| log.entries.remove(place)) {
        Some(known) => Entry { client, count: known.count + 1, updated_ms: now_ms, ..known },
        None => {
            log.next_id += 1;
            Entry {
                event,
                client,
                id: log.next_id - 1,
                count: 1,
                created_ms: now_ms,
                updated_ms: now_ms,
            }
        }
    };
    log.entries.push_front(entry);
    log.entries.truncate(log.max_len.min(ENTRIES_MAX as u64) as usize);
}

/// The reply to `ACL LOG count`.
pub(crate) fn newest(count: usize) -> Value {
    let now_ms = now().0;
    let describe = |entry: &Entry| {
        let age = now_ms.saturating_sub(entry.updated_ms) as f64 / 1000.0;
        let fields = [
            ("count", Value::Integer(entry.count as i64)),
            ("reason", Value::bulk(entry.event.reason.name())),
            ("context", Value::bulk(entry.event.context)),
            ("object", Value::bulk(&entry.event.object)),
            ("username", Value::bulk(&entry.event.user)),
            ("age-seconds", Value::Decimal(age.to_string())),
            ("client-info", Value::bulk(&entry.client)),
            ("entry-id", Value::Integer(entry.id as i64)),
            ("timestamp-created", Value::Integer(entry.created_ms as i64)),
            ("timestamp-last-updated", Value::Integer(entry.updated_ms as i64)),
        ];
        Value::Map(fields.into_iter().map(|(name, value)| (Value::bulk(name), value)).collect())
    };
    Value::Array(lock(&LOG).entries.iter().take(count).map(describe).collect())
}

/// `ACL LOG RESET`
pub(crate) fn clear() {
    lock(&LOG).entries.clear();
}

/// The setting `acllog-max-len`.
pub(crate) fn max_len() -> u64 {
    lock(&LOG).max_len
}

pub(crate) fn set_max_len(max_len: u64) {
    let mut log = lock(&LOG);
    log.max_len = max_len;
    log.entries.truncate(max_len.min(ENTRIES_MAX as u64) as usize);
}

/// The counters, by their names in `INFO`.
pub(crate) fn denials() -> [(&'static str, u64); 5] {
    let [auth, command, key, channel, database] = lock(&LOG).counts;
    [
        ("acl_access_denied_auth", auth),
        ("acl_access_denied_cmd", command),
        ("acl_access_denied_key", key),
        ("acl_access_denied_channel", channel),
        ("acl_access_denied_db", database),
    ]
}

pub(crate) fn reset_denials() {
    lock(&LOG).counts = [0; 5];
}
