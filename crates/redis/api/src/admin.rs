//! The commands, metrics and probe of the Redis keyspace, and its view in the console.

mod console;
mod eventual;
mod metrics;
mod queue_metrics;

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use quorate_access::AuthCache;
use quorate_admin::command::{Command, CommandCall, Executing};
use quorate_admin::endpoints::Endpoints;
use quorate_admin::keyspace::{
    BackupPart, Collecting, KeyspaceAdmin, KeyspaceProbe, MetricsSection,
};
use quorate_admin::wire;
use quorate_core::GroupId;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::request::Level;
use quorate_multiraft::directory::Kind;
use quorate_redis::Slot;
use quorate_redis_duties::{RedisBackup, ShardStatus, SlotsClient};
use quorate_redis_eventual::EVENTUAL;
use quorate_root::error::Error;
use quorate_root::members::Member;

use crate::plugin::RedisConfig;
pub use console::RedisView;

/// The administration of the Redis keyspace and of eventual keys.
#[derive(Debug)]
pub struct RedisAdmin {
    /// The Redis API, if this node serves it.
    pub api: Option<RedisConfig>,
    /// `--redis-metrics-queues`
    pub metrics_queues: Option<usize>,
    /// The node's copy of the users.
    pub users: Arc<AuthCache>,
    /// Whether the node's configuration has Redis users or a password.
    pub has_own_users: bool,
}

impl KeyspaceAdmin for RedisAdmin {
    fn kind_name(&self, kind: Kind) -> Option<&'static str> {
        (kind == Kind::SLOTS).then_some("slots")
    }

    fn ports(&self, endpoints: &Endpoints, api: &str, member: &Member) -> Vec<wire::ApiPort> {
        let Some(config) = self.api.as_ref().filter(|it| api == "redis" && !it.listen.is_empty())
        else {
            return Vec::new();
        };
        let is_me = member.node == endpoints.member;
        let beside = |url: &String| {
            let (host, [port, _]) = config.address_of(is_me, std::slice::from_ref(url))?;
            // The port of a `redis-server` has TLS settings of its own.
            let own = config
                .listen
                .iter()
                .find(|it| is_me && config.announced.is_some() && it.at.address.port() == port);
            let has_tls = own.map_or(url.starts_with("https:"), |it| it.at.is_tls);
            Some(wire::ApiPort { host, port: port.into(), has_tls, ..wire::ApiPort::default() })
        };
        member.info.client_urls.iter().filter_map(beside).collect()
    }

    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        Some(&RedisBackup)
    }

    fn execute<'a>(&self, call: &'a CommandCall<'_>) -> Option<Executing<'a>> {
        Some(match call.command {
            Command::ShardList => call.run(|it| shard_list(call.node, it)),
            Command::KeyspaceCreate => call.run(|it| keyspace_create(call.node, it)),
            Command::ShardSplit => call.run(|it| shard_split(call.node, it)),
            _ => return None,
        })
    }

    fn shard_metrics<'a>(&self, endpoints: &'a Endpoints, level: Level) -> Option<Collecting<'a>> {
        if level == Level(0) {
            return None;
        }
        // The copy of the users lacks a password that a standby or a fenced cluster cannot store.
        let may_be_guarded = self.has_own_users && endpoints.node.write_gate().is_closed();
        let default = if may_be_guarded { 0 } else { queue_metrics::default_limit(&self.users) };
        let queues_max = self.metrics_queues.unwrap_or(default);
        Some(Box::pin(async move {
            let shards = SlotsClient(&endpoints.node).shards().await.unwrap_or_default();
            let queues = match shards.is_empty() {
                true => Vec::new(),
                false => SlotsClient(&endpoints.node).queues(queues_max.saturating_add(1)).await,
            };
            Box::new(metrics::SlotMetrics { member: endpoints.member, shards, queues, queues_max })
                as Box<dyn Collector>
        }))
    }

    fn encode_metrics(
        &self,
        endpoints: &Endpoints,
        section: MetricsSection,
        encoder: &mut DescriptorEncoder,
    ) -> fmt::Result {
        match section {
            MetricsSection::Readiness => eventual::encode(endpoints, encoder),
            MetricsSection::Apis => Ok(()),
        }
    }

    fn probe(&self) -> Option<KeyspaceProbe> {
        Some(KeyspaceProbe { name: "eventual_keys", failure: eventual::why_unserved })
    }

    fn why_not_ready(&self, group: GroupId) -> Option<&'static str> {
        let text = "this node has yet to be sent its eventual keys; that needs all members, so start or remove those that are down";
        (group == EVENTUAL).then_some(text)
    }
}

async fn shard_list(node: &NodeClient, _: wire::ListRequest) -> Result<wire::ListResponse, Error> {
    let shards = SlotsClient(node).shards().await?;
    Ok(wire::ListResponse { shards: shards.iter().map(shard).collect() })
}

async fn keyspace_create(
    node: &NodeClient,
    request: wire::CreateRequest,
) -> Result<wire::CreateResponse, Error> {
    SlotsClient(node).create(request.shards, request.replicas).await?;
    Ok(wire::CreateResponse {})
}

async fn shard_split(
    node: &NodeClient,
    request: wire::SplitRequest,
) -> Result<wire::SplitResponse, Error> {
    let slot = |at| u16::try_from(at).ok().and_then(Slot::new);
    let at = match request.at {
        0 => None,
        at => Some(slot(at).ok_or(Error::Refused("a slot above 16,383"))?),
    };
    SlotsClient(node).split(GroupId(request.id), at).await?;
    Ok(wire::SplitResponse {})
}

fn shard(status: &ShardStatus) -> wire::Shard {
    wire::Shard {
        id: status.group.0,
        first_slot: status.slots.first.number().into(),
        last_slot: status.slots.last.number().into(),
        leader: status.leader.map_or(0, |node| node.0),
        members: status.nodes.iter().map(|node| node.0).collect(),
        keys: status.keys,
        bytes: status.bytes,
        commands: status.commands,
        load: status.load,
        is_split_off_automatically: status.is_split_off_automatically,
        is_being_split: status.is_being_split,
        is_being_merged: status.is_being_merged,
        is_moving: status.is_moving,
        leaving: status.leaving.iter().map(|node| node.0).collect(),
        is_catching_up: status.is_catching_up,
        is_pinned: status.is_pinned,
        preferred_leader: status.preferred_leader.map_or(0, |node| node.0),
    }
}
