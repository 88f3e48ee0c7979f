//! `maxmemory` and `maxmemory-policy` in `CONFIG` and `INFO`.
//!
//! The shard of the first slot makes each version of the settings, and then every shard is given it. If that is cut short, the
//! next `CONFIG GET` or `CONFIG SET` completes it. So settings that a client was told hold on all shards.

use std::time::Duration;

use bytes::Bytes;
use quorate_redis::eviction::{Eviction, Policy, Settings, Usage};
use quorate_redis::{Reply, Slot, SlotRange, pattern};

use super::about_node;
use super::state::Session;
use crate::answer;
use crate::keyspace::{Keyspace, Unavailable};
use crate::parse::words::{SYNTAX, wrong_arity};
use crate::port::Port;
use crate::resp::value::{ErrorText, Value};

const LIMIT: &str = "maxmemory";
const POLICY: &str = "maxmemory-policy";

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

/// How often a slot that moves is asked for, and the pause between two tries.
const MOVED_MAX: usize = 1000;
const PAUSE: Duration = Duration::from_millis(5);

/// Lines for two sections of `INFO`.
pub(crate) struct Info {
    pub(crate) memory: String,
    pub(crate) stats: String,
}

/// `CONFIG`. What concerns other settings is passed on.
pub(crate) async fn config(session: &mut Session, request: &[Bytes]) -> Value {
    let keyspace = session.access.clone();
    let is = |word: &Bytes, name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let is_ours = |name: &Bytes| is(name, LIMIT) || is(name, POLICY);
    let outcome = match request {
        [_, set, pairs @ ..] if is(set, "set") && pairs.iter().step_by(2).any(is_ours) => {
            match parse_change(pairs) {
                Ok(change) => configure(&*keyspace, change).await.map(|()| Value::OK),
                Err(error) => Ok(Value::Error(error)),
            }
        }
        _ => match about_node::config(session, &request[1], &request[2..]) {
            Value::Map(others) => get(&*keyspace, &request[2..], others).await,
            value => Ok(value),
        },
    };
    outcome.unwrap_or_else(|error| answer::unavailable(&error))
}

/// What the shards of some slots tell together. Without slots or an answer, the lines that need them are left out.
pub(crate) async fn info(
    session: &Session,
    slots: Option<&[SlotRange]>,
    resident_bytes: i64,
) -> Info {
    let shards = match slots {
        Some(slots) => survey(&*session.access, slots).await.ok(),
        None => None,
    };
    let resident = format!("used_memory_rss:{resident_bytes}\r\n");
    let Some(shards) = shards else {
        let memory = format!("used_memory:{resident_bytes}\r\n{resident}");
        return Info { memory, stats: String::new() };
    };
    let sum = |of: fn(&Usage) -> u64| shards.iter().map(of).fold(0, u64::saturating_add);
    let settings = newest(&shards);
    let limit = match session.port {
        Port::Any => settings.bytes_max,
        Port::Cluster => sum(|shard| shard.share_bytes),
    };
    let used = match settings.bytes_max {
        0 => resident_bytes.unsigned_abs(),
        _ => sum(|shard| shard.used_bytes),
    };
    let memory = format!(
        "used_memory:{used}\r\n{resident}maxmemory:{limit}\r\nmaxmemory_policy:{}\r\nmaxmemory_counting_shards:{}\r\n",
        name_of(settings.policy),
        sum(|shard| shard.is_counting.into()),
    );
    Info { memory, stats: format!("evicted_keys:{}\r\n", sum(|shard| shard.evicted_keys)) }
}

/// Adds the settings that the patterns ask for to others.
async fn get(
    keyspace: &dyn Keyspace,
    patterns: &[Bytes],
    mut found: Vec<(Value, Value)>,
) -> Result<Value, Unavailable> {
    let is_asked_for = |name: &str| {
        patterns.iter().any(|it| pattern::matches(&it.to_ascii_lowercase(), name.as_bytes()))
    };
    if is_asked_for(LIMIT) || is_asked_for(POLICY) {
        let shards = survey(keyspace, &[SlotRange::ALL]).await?;
        let settings = newest(&shards);
        if shards.iter().any(|shard| shard.settings != settings) {
            spread(keyspace, settings).await?;
        }
        let ours =
            [(LIMIT, settings.bytes_max.to_string()), (POLICY, name_of(settings.policy).into())];
        let ours = ours.into_iter().filter(|(name, _)| is_asked_for(name));
        found.extend(ours.map(|(name, value)| (Value::bulk(name), Value::bulk(value))));
    }
    Ok(Value::Map(found))
}

async fn configure(keyspace: &dyn Keyspace, change: Eviction) -> Result<(), Unavailable> {
    let first = ask(keyspace, Slot::FIRST, change).await?;
    // The first shard has the settings already, whatever becomes of the others.
    spread(keyspace, first.settings).await.map_err(|error| Unavailable::Unknown(error.to_string()))
}

/// Gives settings to every shard.
async fn spread(keyspace: &dyn Keyspace, settings: Settings) -> Result<(), Unavailable> {
    let mut next = Some(Slot::FIRST);
    while let Some(slot) = next {
        next = ask(keyspace, slot, Eviction::Adopt { slot, settings }).await?.last.next();
    }
    Ok(())
}

/// The usage of the shards that have some slots. If the first of them was never given settings, no other is asked.
async fn survey(keyspace: &dyn Keyspace, slots: &[SlotRange]) -> Result<Vec<Usage>, Unavailable> {
    let mut shards = Vec::new();
    for range in slots {
        let mut next = Some(range.first);
        while let Some(slot) = next.filter(|slot| *slot <= range.last) {
            let usage = match ask(keyspace, slot, Eviction::Usage { slot }).await {
                Err(error) if error.is_before_upgrade() => return Ok(shards),
                usage => usage?,
            };
            if usage.settings.version == 0 && shards.is_empty() {
                return Ok(shards);
            }
            next = usage.last.next();
            shards.push(usage);
        }
    }
    Ok(shards)
}

/// Asks the shard of a slot, and asks again while the slot moves.
async fn ask(keyspace: &dyn Keyspace, slot: Slot, command: Eviction) -> Result<Usage, Unavailable> {
    for _ in 0..MOVED_MAX {
        match keyspace.ask(slot, command.clone().into()).await? {
            Reply::Moved(_) => tokio::time::sleep(PAUSE).await,
            reply => {
                let usage = Usage::from_reply(&reply).filter(|usage| usage.last >= slot);
                let why = || format!("a shard answered {reply:?} about its memory");
                return usage.ok_or_else(|| Unavailable::Unknown(why()));
            }
        }
    }
    Err(Unavailable::NotDone(format!("no shard takes slot {slot}")))
}

fn newest(shards: &[Usage]) -> Settings {
    shards.iter().map(|shard| shard.settings).max_by_key(|it| it.version).unwrap_or_default()
}

fn name_of(policy: Policy) -> &'static str {
    POLICIES.iter().find(|(_, known)| *known == policy).map_or("", |(name, _)| name)
}

/// The names and values of `CONFIG SET`.
fn parse_change(pairs: &[Bytes]) -> Result<Eviction, ErrorText> {
    if pairs.len() == 1 {
        return Err(wrong_arity("config|set"));
    }
    let (pairs, []) = pairs.as_chunks() else { return Err(SYNTAX) };
    let failed = |name: &str, why: &str| -> ErrorText {
        format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}").into()
    };
    let (mut limit, mut policy) = (None, None);
    for [name, value] in pairs {
        let name = String::from_utf8_lossy(&name[..name.len().min(128)]);
        let place = match name.to_ascii_lowercase().as_str() {
            LIMIT => &mut limit,
            POLICY => &mut policy,
            _ => return Err(failed(&name, "it can't be set together with the memory limit")),
        };
        if place.replace(value).is_some() {
            return Err(failed(&name, "duplicate parameter"));
        }
    }
    let bytes_max = limit.map(|text| {
        parse_bytes(text).ok_or_else(|| failed(LIMIT, "argument must be a memory value"))
    });
    let policy = policy.map(|text| {
        let known = POLICIES.iter().find(|(name, _)| text.eq_ignore_ascii_case(name.as_bytes()));
        known.map(|(_, policy)| *policy).ok_or_else(|| {
            let names = POLICIES.map(|(name, _)| name).join(", ");
            failed(POLICY, &format!("argument(s) must be one of the following: {names}"))
        })
    });
    Ok(Eviction::Configure { bytes_max: bytes_max.transpose()?, policy: policy.transpose()? })
}

/// A number of bytes with a unit: `k`, `m` and `g` are powers of 1000, and `kb`, `mb` and `gb` of 1024.
fn parse_bytes(text: &[u8]) -> Option<u64> {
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
