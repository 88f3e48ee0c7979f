//! The settings that can change while a node runs, and the forms of values. The errors have the texts of Redis.

use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_redis::eviction::Policy;
use quorate_redis::large::LARGE_VALUE_BYTES_MAX;
use quorate_redis::notification::Classes;
use quorate_redis::number::parse_integer;

use super::SaveRules;
use super::file::Directive;
use super::output_limits::OutputLimits;
use super::tuning::Tuning;
use crate::monitoring::command_log::{self, LogKind};
use crate::scripting::registry::TIME_LIMIT_MS;

const POLICIES: [(&str, Policy); 8] = [
    ("volatile-lru", Policy::VolatileLru),
    ("volatile-lfu", Policy::VolatileLfu),
    ("volatile-random", Policy::VolatileRandom),
    ("volatile-ttl", Policy::VolatileTtl),
    ("allkeys-lru", Policy::AllKeysLru),
    ("allkeys-lfu", Policy::AllKeysLfu),
    ("allkeys-random", Policy::AllKeysRandom),
    ("noeviction", Policy::NoEviction),
];

const CHANNELS: [&str; 2] = ["allchannels", "resetchannels"];
/// The default of `repl-timeout`.
pub(super) const REPLICA_TIMEOUT_S: u64 = 60;

/// A setting with its value. The first three are stored in the cluster, and the others hold on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// `maxmemory`, in bytes.
    MemoryLimit(u64),
    /// `maxmemory-policy`
    Policy(Policy),
    /// `notify-keyspace-events`
    Notifications(Classes),
    /// `save`
    Save(SaveRules),
    /// `timeout`, in seconds.
    IdleTimeout(u64),
    /// `repl-timeout`, in seconds.
    ReplicaTimeout(u64),
    /// `protected-mode`
    ProtectedMode(bool),
    /// `slowlog-log-slower-than`, or the like for another log.
    LogThreshold(LogKind, i64),
    /// `slowlog-max-len`, or the like.
    LogLength(LogKind, u64),
    /// `slowlog-entry-max-argc`
    LoggedWords(u64),
    /// `slowlog-entry-max-string-len`
    LoggedWordBytes(u64),
    /// `client-output-buffer-limit`
    OutputLimits(OutputLimits),
    /// A setting that has no effect, and promises none.
    Tuning(Tuning),
    /// `latency-monitor-threshold`, in milliseconds.
    LatencyThreshold(u64),
    /// `lua-time-limit`, in milliseconds.
    ScriptTimeLimit(u64),
    /// `proto-max-bulk-len`, in bytes.
    BulkLength(u64),
    /// `acllog-max-len`
    AclLogLength(u64),
    /// Whether `acl-pubsub-default` is `allchannels`.
    AllChannels(bool),
}

impl Setting {
    /// Each setting with the value that it has in Redis unless it is given another.
    pub fn defaults() -> Vec<Setting> {
        let mut all = vec![
            Setting::MemoryLimit(0),
            Setting::Policy(Policy::NoEviction),
            Setting::Notifications(Classes::default()),
            // Every write is on disk without an RDB file, so a node saves only if it is told to.
            Setting::Save(SaveRules::default()),
            Setting::IdleTimeout(0),
            Setting::ReplicaTimeout(REPLICA_TIMEOUT_S),
            Setting::ProtectedMode(true),
            Setting::LoggedWords(command_log::SHOWN_WORDS),
            Setting::LoggedWordBytes(command_log::SHOWN_WORD_BYTES),
            Setting::OutputLimits(OutputLimits::DEFAULT),
            Setting::LatencyThreshold(0),
            Setting::ScriptTimeLimit(TIME_LIMIT_MS),
            Setting::BulkLength(LARGE_VALUE_BYTES_MAX as u64),
            Setting::AclLogLength(128),
            Setting::AllChannels(false),
        ];
        all.extend(LogKind::ALL.map(|log| Setting::LogThreshold(log, log.default_threshold())));
        all.extend(LogKind::ALL.map(|log| Setting::LogLength(log, command_log::ENTRIES)));
        all.extend(Tuning::defaults().map(Setting::Tuning));
        all
    }

    /// The setting of a name in lower case, with its default value.
    pub fn named(name: &str) -> Option<Setting> {
        Self::defaults().into_iter().find(|setting| setting.names().contains(&name))
    }

    /// Its name in Redis, and then any other that Valkey has for it.
    pub(crate) fn names(self) -> &'static [&'static str] {
        match self {
            Setting::MemoryLimit(_) => &["maxmemory"],
            Setting::Policy(_) => &["maxmemory-policy"],
            Setting::Notifications(_) => &["notify-keyspace-events"],
            Setting::Save(_) => &["save"],
            Setting::IdleTimeout(_) => &["timeout"],
            Setting::ReplicaTimeout(_) => &["repl-timeout"],
            Setting::ProtectedMode(_) => &["protected-mode"],
            Setting::LogThreshold(LogKind::Slow, _) => {
                &["slowlog-log-slower-than", "commandlog-execution-slower-than"]
            }
            Setting::LogThreshold(LogKind::LargeRequest, _) => &["commandlog-request-larger-than"],
            Setting::LogThreshold(LogKind::LargeReply, _) => &["commandlog-reply-larger-than"],
            Setting::LogLength(LogKind::Slow, _) => {
                &["slowlog-max-len", "commandlog-slow-execution-max-len"]
            }
            Setting::LogLength(LogKind::LargeRequest, _) => &["commandlog-large-request-max-len"],
            Setting::LogLength(LogKind::LargeReply, _) => &["commandlog-large-reply-max-len"],
            Setting::LoggedWords(_) => &["slowlog-entry-max-argc"],
            Setting::LoggedWordBytes(_) => &["slowlog-entry-max-string-len"],
            Setting::OutputLimits(_) => &["client-output-buffer-limit"],
            Setting::Tuning(tuning) => tuning.names(),
            Setting::LatencyThreshold(_) => &["latency-monitor-threshold"],
            Setting::ScriptTimeLimit(_) => &["busy-reply-threshold", "lua-time-limit"],
            Setting::BulkLength(_) => &["proto-max-bulk-len"],
            Setting::AclLogLength(_) => &["acllog-max-len"],
            Setting::AllChannels(_) => &["acl-pubsub-default"],
        }
    }

    /// Its name in Redis.
    pub fn name(self) -> &'static str {
        self.names()[0]
    }

    /// Whether it holds for all nodes, and outlasts a restart.
    pub fn is_stored(self) -> bool {
        matches!(self, Setting::MemoryLimit(_) | Setting::Policy(_) | Setting::Notifications(_))
    }

    /// The same setting with another value.
    ///
    /// # Errors
    /// What is wrong with the value.
    pub fn with_value(self, text: &[u8]) -> Result<Setting, String> {
        let count = |most: i64| integer_in(text, 0..=most).map(i64::unsigned_abs);
        Ok(match self {
            Setting::MemoryLimit(_) => {
                Setting::MemoryLimit(bytes(text).ok_or("argument must be a memory value")?)
            }
            Setting::Policy(_) => Setting::Policy(policy(text)?),
            Setting::Notifications(_) => Setting::Notifications(classes(text)?),
            Setting::Save(_) => Setting::Save(SaveRules::default().followed_by(text)?),
            Setting::IdleTimeout(_) => Setting::IdleTimeout(count(i32::MAX.into())?),
            Setting::ReplicaTimeout(_) => {
                Setting::ReplicaTimeout(integer_in(text, 1..=i32::MAX.into())?.unsigned_abs())
            }
            Setting::ProtectedMode(_) => Setting::ProtectedMode(switch(text)?),
            Setting::LogThreshold(log, _) => {
                Setting::LogThreshold(log, integer_in(text, -1..=i64::MAX)?)
            }
            Setting::LogLength(log, _) => Setting::LogLength(log, count(i64::MAX)?),
            Setting::LoggedWords(_) => {
                Setting::LoggedWords(integer_in(text, 2..=i32::MAX.into())?.unsigned_abs())
            }
            Setting::LoggedWordBytes(_) => {
                Setting::LoggedWordBytes(integer_in(text, 1..=i64::MAX)?.unsigned_abs())
            }
            Setting::OutputLimits(_) => Setting::OutputLimits(OutputLimits::parse(text)?),
            Setting::Tuning(tuning) => Setting::Tuning(tuning.with_value(text)?),
            Setting::LatencyThreshold(_) => Setting::LatencyThreshold(count(i64::MAX)?),
            Setting::ScriptTimeLimit(_) => Setting::ScriptTimeLimit(count(i64::MAX)?),
            Setting::BulkLength(_) => Setting::BulkLength(bulk_length(text)?),
            Setting::AclLogLength(_) => Setting::AclLogLength(count(i64::MAX)?),
            Setting::AllChannels(_) => {
                Setting::AllChannels(one_of(text, &CHANNELS)? == CHANNELS[0])
            }
        })
    }

    /// The setting after a line of a file. A line of `client-output-buffer-limit` changes only the classes that it names.
    ///
    /// # Errors
    /// What is wrong with the line.
    pub fn after_line(self, line: &Directive) -> Result<Setting, String> {
        let text = line.values.join(&b' ');
        match self {
            Setting::OutputLimits(earlier) => {
                Ok(Setting::OutputLimits(OutputLimits::parse(&text)?.after(earlier)))
            }
            Setting::Save(earlier) => Ok(Setting::Save(earlier.followed_by(&text)?)),
            _ => self.with_value(line.value()?),
        }
    }

    /// Its value, as `CONFIG GET` tells it.
    pub(crate) fn value(self) -> Bytes {
        let text = match self {
            Setting::MemoryLimit(number)
            | Setting::IdleTimeout(number)
            | Setting::ReplicaTimeout(number)
            | Setting::LogLength(_, number)
            | Setting::LoggedWords(number)
            | Setting::LoggedWordBytes(number)
            | Setting::LatencyThreshold(number)
            | Setting::ScriptTimeLimit(number)
            | Setting::BulkLength(number)
            | Setting::AclLogLength(number) => number.to_string(),
            Setting::LogThreshold(_, number) => number.to_string(),
            Setting::OutputLimits(limits) => limits.to_string(),
            Setting::Tuning(tuning) => tuning.text(),
            Setting::AllChannels(is_all) => CHANNELS[usize::from(!is_all)].into(),
            Setting::Save(rules) => rules.words().join(" "),
            Setting::Policy(policy) => policy_name(policy).into(),
            Setting::Notifications(classes) => classes.to_string(),
            Setting::ProtectedMode(is_on) => if is_on { "yes" } else { "no" }.into(),
        };
        text.into()
    }
}

/// Parses `yes` or `no`.
///
/// # Errors
/// If it is neither.
pub fn switch(text: &[u8]) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_slice() {
        b"yes" => Ok(true),
        b"no" => Ok(false),
        _ => Err("argument must be 'yes' or 'no'".into()),
    }
}

/// Finds a word among some, in any case.
///
/// # Errors
/// If it is none of them.
pub fn one_of(value: &[u8], choices: &[&'static str]) -> Result<&'static str, String> {
    let chosen = choices.iter().find(|choice| value.eq_ignore_ascii_case(choice.as_bytes()));
    let wrong = || format!("argument(s) must be one of the following: {}", choices.join(", "));
    chosen.copied().ok_or_else(wrong)
}

/// Parses a decimal number.
///
/// # Errors
/// If it is none, or outside the range.
pub fn integer_in(text: &[u8], range: RangeInclusive<i64>) -> Result<i64, String> {
    match parse_integer(text) {
        Some(number) if range.contains(&number) => Ok(number),
        Some(_) => {
            Err(format!("argument must be between {} and {} inclusive", range.start(), range.end()))
        }
        None => Err("argument couldn't be parsed into an integer".into()),
    }
}

/// A number of bytes with a unit: `k`, `m` and `g` are powers of 1000, and `kb`, `mb` and `gb` of 1024.
pub fn bytes(text: &[u8]) -> Option<u64> {
    let (digits, unit) = text.split_at(text.iter().take_while(|it| it.is_ascii_digit()).count());
    let factor = match unit.to_ascii_lowercase().as_slice() {
        b"" | b"b" => 1,
        b"k" => 1_000,
        b"m" => 1_000_000,
        b"g" => 1_000_000_000,
        b"kb" => 1 << 10,
        b"mb" => 1 << 20,
        b"gb" => 1 << 30,
        _ => return None,
    };
    let add = |number: u64, digit: &u8| number.checked_mul(10)?.checked_add((digit - b'0').into());
    digits.iter().try_fold(0, add)?.checked_mul(factor)
}

fn bulk_length(text: &[u8]) -> Result<u64, String> {
    let length = bytes(text).ok_or("argument must be a memory value")?.to_string();
    integer_in(length.as_bytes(), (1 << 20)..=LARGE_VALUE_BYTES_MAX as i64).map(i64::unsigned_abs)
}

pub(crate) fn policy_name(policy: Policy) -> &'static str {
    POLICIES.iter().find(|(_, known)| *known == policy).map_or("", |(name, _)| name)
}

fn policy(text: &[u8]) -> Result<Policy, String> {
    let name = one_of(text, &POLICIES.map(|(name, _)| name))?;
    Ok(POLICIES.iter().find(|(known, _)| *known == name).map(|it| it.1).unwrap_or_default())
}

fn classes(letters: &[u8]) -> Result<Classes, &'static str> {
    Classes::parse(letters).ok_or(match letters.contains(&b'm') {
        true => "misses of keys (m) are not notified here",
        false => "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.",
    })
}
