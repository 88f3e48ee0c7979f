//! `maxmemory` and `maxmemory-policy` in `CONFIG` and `INFO`.
//!
//! The shard of the first slot makes each version of the settings, and then every shard is given it. If that is cut short, the
//! next `CONFIG GET` or `CONFIG SET` completes it. So settings that a client was told hold on all shards.

use std::time::Duration;

use quorate_redis::eviction::{Eviction, Settings, Usage};
use quorate_redis::{Reply, Slot, SlotRange};

use crate::keyspace::{Keyspace, Unavailable};

/// How often a slot that moves is asked for, and the pause between two tries.
const MOVED_MAX: usize = 1000;
const PAUSE: Duration = Duration::from_millis(5);

/// The settings, once all shards have them.
pub(super) async fn get(keyspace: &dyn Keyspace) -> Result<Settings, Unavailable> {
    let shards = survey(keyspace, &[SlotRange::ALL]).await?;
    let settings = newest(&shards);
    if shards.iter().any(|shard| shard.settings != settings) {
        spread(keyspace, settings).await?;
    }
    Ok(settings)
}

pub(super) async fn set(keyspace: &dyn Keyspace, change: Eviction) -> Result<(), Unavailable> {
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
pub(super) async fn survey(
    keyspace: &dyn Keyspace,
    slots: &[SlotRange],
) -> Result<Vec<Usage>, Unavailable> {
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

pub(super) fn newest(shards: &[Usage]) -> Settings {
    shards.iter().map(|shard| shard.settings).max_by_key(|it| it.version).unwrap_or_default()
}
