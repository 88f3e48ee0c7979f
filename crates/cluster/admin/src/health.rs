//! The health of shards, from the node's last survey. Nothing here waits for a shard that is known to be unavailable.

use quorate_etcd_keyspace::RangeStatus;
use quorate_etcd_keyspace::client::RangesClient;
use quorate_etcd_proto::shards as wire;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::Vitals;
use quorate_multiraft::health::{KeyspaceHealth, ShardHealth};
use quorate_root::error::Error;

use crate::topic_names;

pub(crate) async fn health(
    node: &NodeClient,
    vitals: &Vitals,
    _: wire::HealthRequest,
) -> Result<wire::HealthResponse, Error> {
    vitals.await_survey(|survey| !survey.is_pending).await;
    let mut keyspaces: Vec<_> =
        vitals.survey.borrow().health.keyspaces.iter().map(keyspace).collect();
    topic_names::hide(node, &mut keyspaces, |it| &mut it.name).await;
    Ok(wire::HealthResponse { keyspaces })
}

/// The shards of etcd's keyspace. The request begins again if a shard turns out to be unavailable meanwhile.
pub(crate) async fn ranges(node: &NodeClient, vitals: &Vitals) -> Result<Vec<RangeStatus>, Error> {
    loop {
        let skipped = vitals.unavailable_shards();
        tokio::select! {
            shards = RangesClient(node).list(skipped.clone()) => return shards,
            () = vitals.await_survey(|it| !it.health.unavailable().is_subset(&skipped)) => {}
        }
    }
}

fn keyspace(keyspace: &KeyspaceHealth) -> wire::KeyspaceHealth {
    wire::KeyspaceHealth {
        name: keyspace.name.clone(),
        shards: keyspace.shards,
        unavailable: keyspace.unavailable.iter().map(shard).collect(),
        under_replicated: keyspace.under_replicated.iter().map(shard).collect(),
        emptied: keyspace.emptied.clone(),
    }
}

fn shard(shard: &ShardHealth) -> wire::ShardHealth {
    wire::ShardHealth {
        id: shard.group,
        working_replicas: shard.working,
        wanted_replicas: shard.wanted,
        missing: shard.missing.clone(),
        without_kafka: shard.without_api.clone(),
    }
}
