//! The health of shards, from the node's last survey. Nothing here waits for a shard that is known to be unavailable.

use quorate_admin::endpoints::Endpoints;
use quorate_admin::private_names;
use quorate_admin_proto::shards as wire;
use quorate_frontend::node_client::NodeClient;
use quorate_multiraft::health::{KeyspaceHealth, ShardHealth};
use quorate_root::error::Error;

pub(crate) async fn health(
    endpoints: &Endpoints,
    node: &NodeClient,
    request: wire::HealthRequest,
) -> Result<wire::HealthResponse, Error> {
    let vitals = &endpoints.vitals;
    vitals.await_survey(|survey| !survey.is_pending).await;
    let mut keyspaces: Vec<_> =
        vitals.survey.borrow().health.keyspaces.iter().map(|it| keyspace(endpoints, it)).collect();
    private_names::hide(endpoints, node, &mut keyspaces, |it| &mut it.name).await;
    let settling = match request.wants_settling {
        true => Some(crate::settling::find(endpoints).await?),
        false => None,
    };
    Ok(wire::HealthResponse { keyspaces, settling })
}

fn keyspace(endpoints: &Endpoints, keyspace: &KeyspaceHealth) -> wire::KeyspaceHealth {
    wire::KeyspaceHealth {
        name: keyspace.name.clone(),
        shards: keyspace.shards,
        unavailable: keyspace.unavailable.iter().map(|it| shard(endpoints, it)).collect(),
        under_replicated: keyspace.under_replicated.iter().map(|it| shard(endpoints, it)).collect(),
        emptied: keyspace.emptied.clone(),
    }
}

fn shard(endpoints: &Endpoints, shard: &ShardHealth) -> wire::ShardHealth {
    let mut message = wire::ShardHealth {
        id: shard.group,
        working_replicas: shard.working,
        wanted_replicas: shard.wanted,
        missing: shard.missing.clone(),
        ..wire::ShardHealth::default()
    };
    endpoints.keyspaces.iter().for_each(|it| it.describe_health(shard, &mut message));
    message
}
