//! The part of etcd's shards in backups. A cut reads their keys at root's revision, so only a salvage needs a step.

use futures_util::future::join_all;
use quorate_backup::{BackupPart, BackupStep, directory_of, text};
use quorate_duties::{LocalNode, calls};
use quorate_kv::store::PageRequest;
use quorate_root::backup::Backup;
use quorate_root::error::Error;

use crate::KeyMap;
use crate::client::RangesClient;
use crate::client::ReadPage;
use crate::salvage::Source;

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
    fn salvage<'a>(&self, node: &'a LocalNode, root: &'a mut Backup) -> BackupStep<'a> {
        Box::pin(async move {
            let sources = sources(node, root).await?;
            *root = node.call(Salvage(sources)).await.flatten().map_err(text)?;
            Ok(())
        })
    }
}

/// This node's sound replicas of etcd's shards, and the other shards that some member answers for.
async fn sources(node: &LocalNode, before: &Backup) -> Result<Vec<Source>, String> {
    let mut sources = Vec::new();
    for event_loop in node.loops() {
        sources.extend(node.call_loop(event_loop, GetSources).await.unwrap_or_default());
    }
    let check = move || {
        sources.retain(|source| source.check().is_ok());
        sources
    };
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
