//! The part of etcd's shards in backups. A cut reads their keys at root's revision, so only a salvage needs a step.

use std::sync::Arc;

use futures_util::future::join_all;
use quorate_backup::{Assessment, BackupPart, BackupStep, Concern, directory_of, text};
use quorate_duties::{LocalNode, calls};
use quorate_engine::{AnyEngine, EngineError};
use quorate_kv::ledger::Advance;
use quorate_kv::store::{PageRequest, Store};
use quorate_multiraft::Model;
use quorate_multiraft::directory::ShardEntry;
use quorate_multiraft::replay::GroupHistory;
use quorate_root::Config;
use quorate_root::backup::Backup;
use quorate_root::error::Error;

use crate::client::RangesClient;
use crate::client::ReadPage;
use crate::salvage::Source;
use crate::{KeyMap, RangeState};

/// How many changes one step of a replay's garbage collection looks at.
const COLLECTED_AT_ONCE: usize = 4096;

// Neither call causes a message or a log entry.
calls! {
    /// Takes views of a loop's replicas of etcd's shards.
    GetSources -> Vec<Source>;
    /// Asks the first loop for root, with etcd's keys from these sources.
    Salvage(Vec<Source>) -> Result<Backup, Error>;
}

/// Salvages etcd's keys from the surviving replicas.
#[derive(Debug)]
pub struct EtcdBackup;

impl BackupPart for EtcdBackup {
    fn concerns(&self, assessment: &Assessment, report: &mut dyn FnMut(Concern)) {
        crate::concerns::find(assessment, report);
    }

    fn salvage<'a>(&self, node: &'a LocalNode, root: &'a mut Backup) -> BackupStep<'a> {
        Box::pin(async move {
            let sources = sources(node, root).await?;
            *root = node.call(Salvage(sources)).await.flatten().map_err(text)?;
            Ok(())
        })
    }
}

/// Replays a shard's log. It then applies the commits of `root` that the shard has only staged, and drops what was staged
/// below `floor`.
///
/// # Errors
/// As [`GroupHistory::replay`], or if the shard is not of the same moment as root.
pub fn replay_range(
    engine: AnyEngine,
    config: &Arc<Config>,
    history: GroupHistory<'_>,
    shard: &ShardEntry,
    root: &Store,
    floor: i64,
) -> Result<Store, EngineError> {
    let state = RangeState::open(engine, config).into_usable()?;
    let collect = |it: &mut RangeState| it.store.collect_garbage(COLLECTED_AT_ONCE);
    let (mut store, group) = (history.replay_shard(state, shard, collect)?.store, shard.group().0);
    let Some(ledger) = root.ledger().filter(|_| store.revision() <= root.revision()) else {
        return Err(EngineError::Corrupt {
            what: "the restore point".into(),
            why: format!("shard {group} is ahead of root"),
        });
    };
    let commits = ledger.due(group, store.revision()).collect();
    let (upto, compacted) = (root.revision().0, root.compact_revision().0);
    store.advance(&Advance { commits, upto, floor, compacted, ..Advance::default() })?;
    store.commit();
    Ok(store)
}

/// This node's sound replicas of etcd's shards, and the other shards that some member answers for.
async fn sources(node: &LocalNode, before: &Backup) -> Result<Vec<Source>, String> {
    let mut sources = Vec::new();
    for event_loop in node.loops() {
        sources.extend(node.call_loop(event_loop, GetSources).await.unwrap_or_default());
    }
    let check = move || Vec::from_iter(sources.into_iter().filter_map(Source::or_what_is_left));
    let mut sources = node.run_blocking(check).await.map_err(text)?;
    let (directory, mut probes) = (directory_of(before)?, Vec::new());
    for group in directory.ranges().iter().map(|shard| shard.group()) {
        let keys = directory.keys_of(group).filter(|_| sources.iter().all(|it| it.group != group));
        let Some(keys) = keys else { continue };
        let read = PageRequest {
            range: keys,
            at: before.revision(),
            prefix_compaction: before.prefix_compaction(),
            take: usize::MAX,
            keys_only: false,
        };
        let read = ReadPage(read);
        let source = Source::remote(group, before, RangesClient(node).fetch());
        probes.push(async move { matches!(node.call(read).await, Ok(Ok(_))).then_some(source) });
    }
    sources.extend(join_all(probes).await.into_iter().flatten());
    Ok(sources)
}
