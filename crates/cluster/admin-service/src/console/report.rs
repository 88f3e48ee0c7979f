//! What one node knows about the cluster, from its own state alone.
//!
//! Ids are decimal strings, because JavaScript's numbers have too few bits. A figure that the node does not have is null.

use std::time::Instant;

use quorate_admin::console::millis;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::{archive, private_names, wire};
use quorate_core::{NodeId, SortedMap, StableSort, lock};
use quorate_duties::service::{Member, Status};
use quorate_frontend::access::OpenTo;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::process_stats::ProcessStats;
use quorate_frontend::version::BuildVersion;
use quorate_frontend::vitals::ReplicaSurvey;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::health::{KeyspaceHealth, ShardHealth};
use quorate_root::error::Error;
use serde_json::{Value, json};

use super::{Console, events};
use crate::checkup::hot;
use crate::checkup::progress::own_causes;

pub(super) async fn of(
    console: &Console,
    node: &NodeClient,
    events_after: u64,
) -> Result<Value, Error> {
    let endpoints = &console.endpoints;
    let (status, members) = (node.status().await?, node.members(false).await?.members);
    let directory = node.cluster(false).await?.directory;
    let is_root = OpenTo::Root.check(node).await.is_ok();
    let ReplicaSurvey { is_pending, mut health, .. } = endpoints.vitals.survey.borrow().clone();
    private_names::hide(endpoints, node, &mut health.keyspaces, |it| &mut it.name).await;
    let openings = endpoints.security.openings(&endpoints.node, true).await.unwrap_or_default();
    let archive = archive::state(&endpoints.node, is_root).await.unwrap_or_default();
    let mut troubles = troubles(console, &status);
    troubles.extend(hot::findings(endpoints, node).await.into_iter().flat_map(|it| it.details));
    let now = Instant::now();
    let hidden =
        if private_names::may_see(node).await { Vec::new() } else { private_names::of(endpoints) };
    let events = lock(&console.observer).events(events_after, &hidden, now);
    let requests_per_second = lock(&console.history).newest_rate();
    Ok(json!({
        "id": id(endpoints.member),
        "run": console.run.to_string(),
        "version": version(endpoints.vitals.version),
        "uptime_ms": millis(now - console.started),
        "user": node.user().map(|it| &it.user),
        "views": Vec::from_iter(console.views.iter().filter(|view| !view.is_built_in()).map(|view| view.name())),
        "leader": status.leader.map(id),
        "term": status.term,
        "applied_index": status.applied_index,
        "used_bytes": status.occupied_bytes,
        "quota_bytes": status.quota_bytes,
        "memory_bytes": ProcessStats::read().resident_bytes,
        "requests_per_second": requests_per_second,
        "troubles": troubles,
        "open": Vec::from_iter(openings.iter().map(opening)),
        "backup": archive.is_on.then(|| backup(&archive)),
        "standby": archive.standby.as_ref().map(standby),
        "members": Vec::from_iter(members.iter().map(|it| member(console, it, now))),
        "keyspaces": (!is_pending).then(|| Vec::from_iter(health.keyspaces.iter().map(|it| keyspace(endpoints, it)))),
        "replica_sets": replica_sets(&directory),
        "events": events,
    }))
}

fn version(own: BuildVersion) -> Value {
    json!({
        "number": own.number,
        "commit": own.commit,
        "feature_level_known": own.feature_level_known,
        "has_lab": own.has_lab,
    })
}

fn backup(it: &wire::ArchiveResponse) -> Value {
    json!({
        "url": it.url,
        "has_point": it.newest > 0,
        "age_ms": it.age_ms,
        "is_late": it.is_late,
        "has_diverged": it.has_diverged,
        "oldest_ms": it.oldest_ms,
        "is_encrypted": it.is_encrypted,
        "error": it.error,
        "warnings": it.warnings,
    })
}

fn standby(it: &wire::StandbyState) -> Value {
    json!({
        "url": it.url,
        "timeline": it.timeline,
        "point": it.point,
        "lag_ms": it.lag_ms,
        "delay_ms": it.delay_ms,
        "is_late": it.is_late,
        "error": it.error,
    })
}

fn opening(it: &wire::Opening) -> Value {
    json!({ "kind": it.kind, "risk": it.risk, "fix": it.fix, "is_local": it.is_local })
}

fn troubles(console: &Console, status: &Status) -> Vec<String> {
    let vitals = &console.endpoints.vitals;
    let lacks_vote = !status.is_learner && !status.is_counted;
    let known = [
        (status.is_receiving_snapshot, "it is behind, and receives a snapshot"),
        (lacks_vote, "its vote does not count yet"),
        (!status.awaited.is_empty(), "it waits for the other initial members"),
        (console.endpoints.node.is_disk_full(), "its disk is full"),
        (vitals.integrity.borrow().damaged() > 0, "one of its replicas is damaged"),
    ];
    let known = known.into_iter().filter(|(is_so, _)| *is_so).map(|(_, text)| text.to_owned());
    let causes = Vec::from_iter(own_causes(&vitals.progress.lock()).map(|it| it.text().to_owned()));
    known.chain(status.store_trouble.clone()).chain(causes).collect()
}

fn member(console: &Console, member: &Member, now: Instant) -> Value {
    let heard_ago = lock(&console.observer).heard_ago(member.node, now);
    let clocks = console.endpoints.vitals.clocks.borrow();
    let offset = clocks.offsets.iter().find(|(node, _)| *node == member.node).map(|(_, it)| *it);
    json!({
        "id": id(member.node),
        "name": events::name(member),
        "has_started": !member.info.name.is_empty(),
        "zone": member.info.zone,
        "client_urls": member.info.client_urls,
        "is_learner": member.is_learner,
        "is_data_node": member.info.is_data_node,
        "alarms": Vec::from_iter(member.info.alarms().map(events::alarm_text)),
        "impaired": console.endpoints.vitals.progress.lock().cause_of(member.node).map(|it| it.text()),
        "heard_ms_ago": heard_ago.map(millis),
        "wrong_clock_ms": offset.filter(|it| it.exceeds_tolerance()).map(|it| it.ms),
    })
}

fn keyspace(endpoints: &Endpoints, keyspace: &KeyspaceHealth) -> Value {
    let ids = |nodes: &[u64]| Vec::from_iter(nodes.iter().map(u64::to_string));
    let shard = |shard: &ShardHealth| {
        let mut report = json!({
            "id": shard.group.to_string(),
            "working": shard.working,
            "wanted": shard.wanted,
            "missing": ids(&shard.missing),
        });
        endpoints.keyspaces.iter().for_each(|it| it.report_health(shard, &mut report));
        report
    };
    json!({
        "name": keyspace.name,
        "shards": keyspace.shards,
        "unavailable": Vec::from_iter(keyspace.unavailable.iter().map(shard)),
        "under_replicated": Vec::from_iter(keyspace.under_replicated.iter().map(shard)),
    })
}

/// The sets of members that hold a shard together. They decide how many members may fail.
fn replica_sets(directory: &Directory) -> Vec<Value> {
    let mut sets = SortedMap::<(Vec<NodeId>, Vec<NodeId>), u32>::new();
    for shard in directory.keyspaces().flat_map(|keyspace| keyspace.shards) {
        let mut nodes: Vec<NodeId> = shard.nodes().collect();
        nodes.stable_sort();
        *sets.entry((nodes, shard.leaving().collect())).or_default() += 1;
    }
    let ids = |nodes: Vec<NodeId>| Vec::from_iter(nodes.into_iter().map(id));
    let to_json = |((nodes, leaving), shards): ((Vec<NodeId>, Vec<NodeId>), u32)| json!({ "members": ids(nodes), "leaving": ids(leaving), "shards": shards });
    sets.into_iter().map(to_json).collect()
}

fn id(node: NodeId) -> String {
    node.0.to_string()
}
