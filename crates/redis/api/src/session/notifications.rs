//! `notify-keyspace-events` in `CONFIG`.
//!
//! The shards are given a setting one after the other, beginning with that of the first slot. If that is cut short, the next
//! `CONFIG GET` or `CONFIG SET` completes it. So a setting that a client was told holds on all shards.

use quorate_redis::Slot;
use quorate_redis::message::Message;
use quorate_redis::notification::{Classes, Setting};

use crate::keyspace::{Keyspace, Unavailable};

pub(super) async fn get(keyspace: &dyn Keyspace) -> Result<Classes, Unavailable> {
    let (setting, _) = match ask(keyspace, Slot::FIRST, None).await {
        Err(error) if error.is_before_upgrade() => return Ok(Classes::default()),
        answer => answer?,
    };
    if setting.version > 0 {
        spread(keyspace, setting).await?;
    }
    Ok(setting.classes)
}

pub(super) async fn set(keyspace: &dyn Keyspace, classes: Classes) -> Result<(), Unavailable> {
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
