//! The commands and metrics of etcd's shards.

use std::fmt;

use bytes::Bytes;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use quorate_admin::command::{Command, CommandCall, Executing};
use quorate_admin::endpoints::Endpoints;
use quorate_admin::keyspace::{BackupPart, Collecting, KeyspaceAdmin};
use quorate_admin::metrics::encode::{counter, gauge};
use quorate_admin::wire;
use quorate_core::GroupId;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_etcd_keyspace::backup::EtcdBackup;
use quorate_etcd_keyspace::client::RangesClient;
use quorate_etcd_keyspace::{Contention, KeyMap, RangeStatus};
use quorate_frontend::access::OpenTo;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::request::{KeyRange, Level, RangeEnd, Revision};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::recovery::Finding;
use quorate_root::error::Error;
use quorate_root::levels;

/// The administration of etcd's keyspace.
#[derive(Debug)]
pub struct EtcdAdmin;

impl KeyspaceAdmin for EtcdAdmin {
    fn kind_name(&self, kind: Kind) -> Option<&'static str> {
        (kind == Kind::RANGES).then_some("ranges")
    }

    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        Some(&EtcdBackup)
    }

    fn execute<'a>(&self, call: &'a CommandCall<'_>) -> Option<Executing<'a>> {
        Some(match call.command {
            Command::RangeList => call.run(|it| range_list(call.node, call.endpoints, it)),
            Command::RangeSplit => call.run(|it| range_split(call.node, it)),
            _ => return None,
        })
    }

    fn shard_metrics<'a>(&self, endpoints: &'a Endpoints, level: Level) -> Option<Collecting<'a>> {
        if level < levels::RANGES {
            return None;
        }
        Some(Box::pin(async move {
            let shards = ranges(&endpoints.node, endpoints).await.unwrap_or_default();
            let contention = RangesClient(&endpoints.node).contention().await.ok();
            Box::new(RangeMetrics(shards, contention)) as Box<dyn Collector>
        }))
    }

    fn describe_recovery<'a>(
        &self,
        node: &'a LocalNode,
        directory: &'a Directory,
        shards: &'a mut [(Finding, wire::ShardRecovery)],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let last_commits = RangesClient(node).last_commits().await?;
            for (finding, shard) in shards {
                let keys = directory.keys_of(finding.group);
                shard.range =
                    keys.map(|keys| recovery(keys, last_commits.get(&finding.group), finding));
            }
            Ok(())
        })
    }
}

/// The shards of etcd's keyspace.
#[derive(Debug)]
struct RangeMetrics(Vec<RangeStatus>, Option<Contention>);

impl Collector for RangeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        // A node that is overloaded cannot list its shards.
        if let Some(counts) = self.1.filter(|it| !self.0.is_empty() || it.conflicts > 0) {
            for (name, help, count) in [
                (
                    "quorate_etcd_write_conflicts",
                    "Attempts of writes to etcd shards that met a conflict",
                    counts.conflicts,
                ),
                (
                    "quorate_etcd_write_reservations",
                    "Writes to etcd shards that reserved their keys",
                    counts.reservations,
                ),
                (
                    "quorate_etcd_writes_given_up",
                    "Writes to etcd shards that were refused after conflicts",
                    counts.given_up,
                ),
            ] {
                counter(&mut encoder, name, help, count)?;
            }
        }
        if self.0.is_empty() {
            return Ok(());
        }
        let changing = self.0.iter().filter(|shard| shard.is_moving || shard.is_beginning);
        let leaderless = self.0.iter().filter(|shard| shard.leader.is_none());
        for (name, help, count) in [
            ("quorate_etcd_shards", "Shards of etcd's keyspace", self.0.len()),
            (
                "quorate_etcd_shards_changing",
                "etcd shards that begin, or change a replica",
                changing.count(),
            ),
            (
                "quorate_etcd_shards_leaderless",
                "etcd shards that are unavailable or name no leader",
                leaderless.count(),
            ),
        ] {
            gauge(&mut encoder, name, help, count as i64)?;
        }
        Ok(())
    }
}

/// Shard boundaries reveal keys, so only root sees them.
async fn range_list(
    node: &NodeClient,
    endpoints: &Endpoints,
    _: wire::RangesRequest,
) -> Result<wire::RangesResponse, Error> {
    let is_root = OpenTo::Root.check(node).await.is_ok();
    let shards = ranges(node, endpoints).await?;
    Ok(wire::RangesResponse { ranges: shards.into_iter().map(|it| range(it, is_root)).collect() })
}

async fn range_split(
    node: &NodeClient,
    wire::SplitRangeRequest { id, key }: wire::SplitRangeRequest,
) -> Result<wire::SplitRangeResponse, Error> {
    let at = Some(key).filter(|key| !key.is_empty());
    RangesClient(node).split((id != 0).then_some(GroupId(id)), at).await?;
    Ok(wire::SplitRangeResponse {})
}

/// The shards of etcd's keyspace. The request begins again if a shard turns out to be unavailable meanwhile.
async fn ranges(node: &NodeClient, endpoints: &Endpoints) -> Result<Vec<RangeStatus>, Error> {
    loop {
        let skipped = endpoints.vitals.unavailable_shards();
        tokio::select! {
            shards = RangesClient(node).list(skipped.clone()) => return shards,
            () = endpoints.vitals.await_survey(|it| !it.health.unavailable().is_subset(&skipped)) => {}
        }
    }
}

fn range(status: RangeStatus, shows_keys: bool) -> wire::Range {
    let end = if let RangeEnd::Before(end) = status.range.end { end } else { Default::default() };
    let (start, end) = if shows_keys { (status.range.start, end) } else { Default::default() };
    wire::Range {
        id: status.group.0,
        start,
        end,
        are_keys_hidden: !shows_keys,
        leader: status.leader.map_or(0, |node| node.0),
        members: status.nodes.iter().map(|node| node.0).collect(),
        leaving: status.leaving.iter().map(|node| node.0).collect(),
        keys: status.keys,
        bytes: status.bytes,
        is_beginning: status.is_beginning,
        is_moving: status.is_moving,
        is_pinned: status.is_pinned,
        is_split_off_automatically: status.is_split_off_automatically,
        load: status.load,
        preferred_leader: status.preferred_leader.map_or(0, |node| node.0),
    }
}

fn recovery(
    keys: KeyRange,
    last_commit: Option<&Revision>,
    finding: &Finding,
) -> wire::RangeRecovery {
    let remains = finding.outcome.as_ref().ok().and_then(|it| it.remains.as_ref());
    wire::RangeRecovery {
        start: keys.start,
        end: if let RangeEnd::Before(end) = keys.end { end } else { Bytes::new() },
        revision: remains.map_or(0, |it| it.description.revision),
        // It is unknown if the shard was split since the directory was read.
        last_commit: last_commit.unwrap_or(&Revision::LAST).0,
    }
}
