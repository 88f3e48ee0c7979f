//! `notify-keyspace-events` in `CONFIG`.
//!
//! The shards are given a setting one after the other, beginning with that of the first slot. If that is cut short, the next
//! `CONFIG GET` or `CONFIG SET` completes it. So a setting that a client was told holds on all shards.

use bytes::Bytes;
use quorate_redis::message::Message;
use quorate_redis::notification::{Classes, Setting};
use quorate_redis::{Slot, pattern};

use super::memory_limit;
use super::state::Session;
use crate::answer;
use crate::keyspace::{Keyspace, Unavailable};
use crate::parse::words::{SYNTAX, wrong_arity};
use crate::resp::value::Value;

const NAME: &str = "notify-keyspace-events";

/// `CONFIG`. What concerns other settings is passed on.
pub(crate) async fn config(session: &mut Session, request: &[Bytes]) -> Value {
    let keyspace = session.access.clone();
    let is = |word: &Bytes, name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let names = |word: &Bytes| pattern::matches(&word.to_ascii_lowercase(), NAME.as_bytes());
    let outcome = match request {
        [_, which, pairs @ ..]
            if is(which, "set") && pairs.iter().step_by(2).any(|it| is(it, NAME)) =>
        {
            match parse(pairs) {
                Ok(classes) => set(&*keyspace, classes).await.map(|()| Value::OK),
                Err(error) => Ok(error),
            }
        }
        _ => match memory_limit::config(session, request).await {
            Value::Map(mut found) if request[2..].iter().any(names) => {
                get(&*keyspace).await.map(|classes| {
                    found.push((Value::bulk(NAME), Value::bulk(classes.to_string())));
                    Value::Map(found)
                })
            }
            value => Ok(value),
        },
    };
    outcome.unwrap_or_else(|error| answer::unavailable(&error))
}

/// The names and values of `CONFIG SET`.
fn parse(pairs: &[Bytes]) -> Result<Classes, Value> {
    let why = match pairs {
        [_] => return Err(Value::Error(wrong_arity("config|set"))),
        [_, letters] => match Classes::parse(letters) {
            Some(classes) => return Ok(classes),
            None if letters.contains(&b'm') => "misses of keys (m) are not notified here",
            None => "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.",
        },
        _ if !pairs.len().is_multiple_of(2) => return Err(Value::Error(SYNTAX)),
        _ => "it can't be set together with other settings",
    };
    Err(Value::error(format!(
        "ERR CONFIG SET failed (possibly related to argument '{NAME}') - {why}"
    )))
}

async fn get(keyspace: &dyn Keyspace) -> Result<Classes, Unavailable> {
    let (setting, _) = match ask(keyspace, Slot::FIRST, None).await {
        Err(error) if error.is_before_upgrade() => return Ok(Classes::default()),
        answer => answer?,
    };
    if setting.version > 0 {
        spread(keyspace, setting).await?;
    }
    Ok(setting.classes)
}

async fn set(keyspace: &dyn Keyspace, classes: Classes) -> Result<(), Unavailable> {
    let (before, _) = ask(keyspace, Slot::FIRST, None).await?;
    let setting = Setting { version: before.version.saturating_add(1), classes };
    spread(keyspace, setting).await.map_err(|error| Unavailable::Unknown(error.to_string()))
}

/// Gives a setting to each shard that has an older one. If a shard has a newer one, that goes to those behind it.
async fn spread(keyspace: &dyn Keyspace, mut setting: Setting) -> Result<(), Unavailable> {
    let mut next = Some(Slot::FIRST);
    while let Some(slot) = next {
        let (mut found, mut last) = ask(keyspace, slot, None).await?;
        if found < setting {
            (found, last) = ask(keyspace, slot, Some(setting)).await?;
        }
        (setting, next) = (found, last.next());
    }
    Ok(())
}

/// The setting of a slot's shard after it was offered one, and the shard's last slot.
async fn ask(
    keyspace: &dyn Keyspace,
    slot: Slot,
    offer: Option<Setting>,
) -> Result<(Setting, Slot), Unavailable> {
    let reply = keyspace.ask(slot, Message::Notify { slot, offer }.into()).await?;
    let told = Setting::from_reply(&reply).filter(|(_, last)| *last >= slot);
    told.ok_or_else(|| Unavailable::NotDone(format!("no shard takes slot {slot}")))
}
