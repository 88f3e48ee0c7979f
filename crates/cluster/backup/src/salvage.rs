//! Takes a backup without locks and without a majority, from the newest replicas that can be read.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_etcd_keyspace::client::RangesClient;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::store::PageRequest;
use quorate_node::backup::Backup;
use quorate_node::exports::{GetSources, Salvage, Selection};
use quorate_node::ranges::salvage::Source;
use quorate_node::ranges::{KeyMap, RangesRequest};
use tokio::task::{JoinSet, spawn_blocking};

use super::session::{Session, View};
use super::{Manifest, Taken, directory_of, states_of, text};

/// Why a backup is salvaged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Asked,
    /// This node may only be cut off. So it gives no backup that lacks a shard, which could replace a whole one.
    NoLeader,
    /// Some member does not know the locks yet.
    Upgrade,
}

/// `before` is root as it was when the session began.
pub(super) async fn take(
    node: &NodeClient,
    session: Session,
    before: &Backup,
    reason: Reason,
) -> Result<Taken, String> {
    let (mut views, mut exports) = (Vec::new(), session.export(Selection::All));
    while let Some(more) = exports.next().await {
        views.extend(more);
    }
    let sources = sources(node, before).await?;
    let root = node.call(Salvage(sources)).await.flatten().map_err(text)?;
    let views = newest_readable(&session, views).await;
    let mut manifest = Manifest::salvaged(&root, &states_of(&views));
    let missing = manifest.missing().next();
    match (missing, reason) {
        (Some(what), Reason::NoLeader) => {
            return Err(format!(
                "this node finds no leader, and no replica of {what}; ask another node, or save what is left with --salvage"
            ));
        }
        (Some(_), Reason::Upgrade) => manifest
            .notes
            .push("members that run an earlier version give no Redis keys; save them with `redis-cli --rdb FILE`".into()),
        _ => {}
    }
    Ok(Taken { root, manifest: Some(manifest), views, session: Some(session) })
}

/// This node's sound replicas of etcd's shards, and the other shards that some member answers for.
async fn sources(node: &NodeClient, before: &Backup) -> Result<Vec<Source>, String> {
    let mut sources = Vec::new();
    for event_loop in node.loops() {
        sources.extend(node.call_loop(event_loop, GetSources).await.unwrap_or_default());
    }
    let check = move || {
        sources.retain(|source| source.check().is_ok());
        sources
    };
    let mut sources = spawn_blocking(check).await.map_err(|error| error.to_string())?;
    let (directory, mut probes) = (directory_of(before)?, JoinSet::new());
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
        let read = RangesRequest::Page(read);
        let (node, source) =
            (node.clone(), Source::remote(group, before, RangesClient(node).fetch()));
        probes.spawn(async move { matches!(node.call(read).await, Ok(Ok(_))).then_some(source) });
    }
    sources.extend(probes.join_all().await.into_iter().flatten());
    Ok(sources)
}

/// One view of each shard: the one that has applied most, of those that can be read to their end.
async fn newest_readable(session: &Session, mut views: Vec<View>) -> Vec<View> {
    views.sort_by_key(|view| Reverse(view.info.recency()));
    let mut by_group = BTreeMap::new();
    for view in views {
        if !by_group.contains_key(&view.info.group) && is_readable(session, &view).await {
            by_group.insert(view.info.group, view);
        }
    }
    by_group.into_values().collect()
}

async fn is_readable(session: &Session, view: &View) -> bool {
    let mut number = 0;
    loop {
        match session.read(view, number).await {
            Ok(Some(_)) => number += 1,
            end => return end.is_ok(),
        }
    }
}
