//! Asks the shards for their part of `INFO`. All are asked at the same time, and a silent one is left out.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_core::SortedMap;
use quorate_redis::database::Database;
use quorate_redis::eviction::Usage;
use quorate_redis::statistics::{Figures, KeyCounts, Statistics};
use quorate_redis::{Reply, SlotRange};
use tokio::time::{Instant, sleep, timeout_at};

use super::memory_limit;
use super::state::Session;
use crate::keyspace::{Keyspace, Shard, Topology};
use crate::port::Port;
use crate::walk;

/// For how long `INFO` waits. Monitoring needs it most on a node that is cut off and does not know that yet.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// The same for a client that asks only for the numbers of keys. A part of the sum is of little use to it.
const COUNT_WITHIN: Duration = Duration::from_secs(10);
const IN_FLIGHT_MAX: usize = 128;
/// How long to wait before a slot that moves is asked for again.
const PAUSE: Duration = Duration::from_millis(5);

/// What is asked of the shards.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) keys: bool,
    pub(super) memory: bool,
    /// Whether to wait for slow shards, and for those that were unavailable at the last survey.
    pub(super) is_patient: bool,
}

/// What some shards have told.
#[derive(Default)]
pub(super) struct ShardFigures {
    pub(super) databases: SortedMap<Database, KeyCounts>,
    pub(super) expired_keys: u64,
    /// Whether the cluster is below the level at which shards count expiry.
    pub(super) lacks_expiry: bool,
    /// Of the shards that were ever given a memory limit or a policy.
    pub(super) usage: Vec<Usage>,
    /// How many shards are included, and how many are not.
    pub(super) answered: usize,
    pub(super) silent: usize,
}

impl ShardFigures {
    /// Those of the shards of a session's port.
    pub(super) async fn ask(session: &Session, topology: &Topology, wanted: Wanted) -> Self {
        let mut all = ShardFigures::default();
        if !wanted.keys && !wanted.memory {
            return all;
        }
        let is_on_port =
            |it: &&Shard| session.port == Port::Any || it.leader == Some(topology.me());
        let shards = || topology.shards().iter().filter(is_on_port);
        let unavailable = &topology.health().unavailable;
        // If the cluster has lost its majority too, each request would wait for the lease on the users.
        let may_ask = unavailable.is_empty() || session.access.is_confirmed();
        let asked =
            shards().filter(|it| wanted.is_patient || (may_ask && !unavailable.contains(&it.id)));
        let questions: Vec<_> =
            asked.map(|shard| ask_shard(&*session.access, &shard.slots, wanted)).collect();
        let mut answers = stream::iter(questions).buffer_unordered(IN_FLIGHT_MAX);
        let deadline =
            Instant::now() + if wanted.is_patient { COUNT_WITHIN } else { ANSWER_WITHIN };
        while let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await {
            let Some(shard) = answer else { continue };
            all.add_keys(shard.databases);
            all.expired_keys = all.expired_keys.saturating_add(shard.expired_keys);
            all.lacks_expiry |= shard.lacks_expiry;
            all.usage.extend(shard.usage);
            all.answered += 1;
        }
        all.silent = shards().count() - all.answered;
        all
    }

    fn add_keys(&mut self, databases: impl IntoIterator<Item = (Database, KeyCounts)>) {
        for (database, counts) in databases {
            self.databases.entry(database).and_modify(|it| *it = it.plus(counts)).or_insert(counts);
        }
    }

    /// Adds the keys of a range of slots, which may have been split meanwhile. None if a shard has not told them.
    async fn count(&mut self, keyspace: &dyn Keyspace, slots: SlotRange) -> Option<()> {
        let mut next = Some(slots.first);
        while let Some(from) = next.filter(|from| *from <= slots.last) {
            match keyspace.ask(from, Statistics::Slots { from, upto: slots.last }.into()).await {
                Ok(Reply::Moved(_)) => sleep(PAUSE).await,
                Ok(reply) => {
                    let figures = Figures::from_reply(&reply).filter(|it| it.last >= from)?;
                    self.add_keys(figures.databases);
                    self.expired_keys = self.expired_keys.saturating_add(figures.expired_keys);
                    next = figures.last.next();
                }
                Err(error) if error.is_before_upgrade() => {
                    let rest = [SlotRange { first: from, ..slots }];
                    let sizes = walk::database_sizes(keyspace, &rest).await.ok()?.into_iter();
                    self.add_keys(sizes.map(|(it, keys)| (it, KeyCounts { keys, expiring: None })));
                    self.lacks_expiry = true;
                    break;
                }
                Err(_) => return None,
            }
        }
        Some(())
    }
}

async fn ask_shard(
    keyspace: &dyn Keyspace,
    slots: &[SlotRange],
    wanted: Wanted,
) -> Option<ShardFigures> {
    let mut figures = ShardFigures::default();
    if wanted.keys {
        for range in slots {
            figures.count(keyspace, *range).await?;
        }
    }
    if wanted.memory {
        figures.usage = memory_limit::survey(keyspace, slots).await.ok()?;
    }
    Some(figures)
}
