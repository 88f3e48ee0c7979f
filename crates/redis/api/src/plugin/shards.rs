//! The Redis API of a node: its shards, members and users, as `quorate-api-redis` asks for them.
//!
//! The directory of shards and the members are read again every second, and when a command has met a shard that has moved or
//! was redirected. They are only hints: a shard itself knows which slots it owns. If there is no hash keyspace yet, it is created
//! then.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_admin::console::DataView;
use quorate_admin::metrics::ApiMetrics;
use quorate_admin::metrics::requests::RequestMetrics;
use quorate_api_redis::acl::{Acl, cluster_store};
use quorate_api_redis::admin::RedisView;
use quorate_api_redis::keyspace::{
    Asking, DISK_FULL, Keyspace, Member, MemberId, OVER_QUOTA, Shard, ShardHealth, Topology,
    Unavailable,
};
use quorate_api_redis::{Config as ApiConfig, Port, Service};
use quorate_core::{GroupId, NodeId};
use quorate_frontend::listener::{ClientListener, KeepAlive};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::Vitals;
use quorate_node::directory::Kind;
use quorate_node::error::Error;
use quorate_node::service::Alarm;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_duties::ShardStatus;
use quorate_redis_duties::SlotsClient;
use quorate_redis_eventual::EventualClient;
use quorate_runtime::tasks;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::config::{Config, RedisConfig};
use crate::redis_leaderships::Leaderships;
use crate::shard_log::ShardLog;
use crate::standalone::Standalone;
use crate::{redis_audit, redis_start};

/// How often the directory and the members are read.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How often at most they are read because a client was redirected.
const LOOK_AFTER_REDIRECT: Duration = Duration::from_millis(20);

/// Serves the Redis API at its listeners until `stopped` changes or its sender is gone. Returns its metrics and its view for the
/// console, if it has listeners.
pub(crate) fn serve(
    (listeners, standalone): (Vec<(Port, ClientListener)>, Option<Standalone>),
    config: &Config,
    connections_max: usize,
    (client, me, is_restart, acl, vitals, eventual): (
        NodeClient,
        NodeId,
        bool,
        Arc<Acl>,
        Vitals,
        Arc<EventualClient>,
    ),
    stopped: &watch::Receiver<()>,
    serving: &mut JoinSet<Result<(), quorate_api_etcd::Error>>,
) -> Option<(Arc<dyn ApiMetrics>, Arc<dyn DataView>)> {
    let redis = config.redis.as_ref()?;
    let standalone = standalone.map(Arc::new);
    let clients_max = standalone.as_ref().and_then(|it| it.clients_max);
    let connections_max = connections_max.min(clients_max.unwrap_or(usize::MAX));
    let keep_alive = standalone.as_ref().map_or(config.keep_alive_interval, |it| it.keep_alive);
    let keep_alive =
        keep_alive.map(|interval| KeepAlive { interval, timeout: config.keep_alive_timeout });
    let limits = ApiConfig { connections_max, keep_alive, ..ApiConfig::default() };
    let keyspace = Arc::new(NodeKeyspace {
        client: client.clone(),
        topology: Mutex::new(Arc::new(Topology::new(MemberId(me.0), Vec::new(), Vec::new()))),
        is_old: Notify::new(),
        vitals,
        eventual: eventual.clone(),
        ports: redis.clone(),
        first_shards: config.redis_shards,
        has_zone: !config.zone.is_empty(),
    });
    let loops = client.event_loops().clone();
    let (looks, looked) = watch::channel(());
    let service =
        Service::new(keyspace.clone(), None, limits).with_acl(acl.clone()).with_event_loops(loops);
    let service = service.with_spans(client.spans().cloned()).with_eventual(eventual);
    let service = service.with_startup(redis_start::startup(config, redis, standalone.as_deref()));
    let service = Arc::new(service.with_audit(config.audit.then_some(redis_audit::log)));
    tasks::spawn("prefix declarations", service.clone().complete_declarations());
    let admits = keyspace.vitals.admits_redis_clients.clone();
    tasks::spawn(
        "Redis maintenance",
        keep_up(keyspace, service.clone(), acl, me, is_restart, looks),
    );
    let looked = redis_start::open_after(looked, service.clone(), config, redis, standalone);
    let mut opened = looked.clone();
    tasks::spawn(
        "Redis admission",
        async move { admits.send_replace(opened.changed().await.is_ok()) },
    );
    for (port, listener) in listeners {
        let (mut stopped, mut looked, service) = (stopped.clone(), looked.clone(), service.clone());
        serving.spawn(async move {
            // Clients wait in the backlog until it is known whether they must log in: they take NOAUTH for final.
            tokio::select! {
                _ = looked.changed() => {}
                _ = stopped.changed() => return Ok(()),
            }
            let stop = async move {
                let _ = stopped.changed().await;
            };
            let served = quorate_api_redis::serve(listener, port, service, stop);
            served.await.map_err(quorate_api_etcd::Error::Accept)
        });
    }
    let metrics = RequestMetrics { api: "redis", stats: service.stats().clone() };
    Some((Arc::new(metrics), Arc::new(RedisView { service, opened: looked })))
}

async fn keep_up(
    keyspace: Arc<NodeKeyspace>,
    service: Arc<Service>,
    acl: Arc<Acl>,
    me: NodeId,
    is_restart: bool,
    looks: watch::Sender<()>,
) {
    let (mut log, mut surveys) = (ShardLog::default(), keyspace.vitals.survey.subscribe());
    let mut leaderships = Leaderships::new(me, is_restart);
    keyspace.vitals.await_survey(|survey| !survey.is_pending).await;
    loop {
        if let Err(Error::Stopped) = keyspace.look(me, &mut log, &mut leaderships).await {
            return;
        }
        service.announce_primary();
        // The ports open once the users are known too, and those of the configuration are among them.
        cluster_store::await_ready(&acl, &keyspace.eventual).await;
        looks.send_replace(());
        // A new leader that does not know it yet sends clients back to the old one. They give up after a few such rounds.
        let redirected = async {
            tokio::time::sleep(LOOK_AFTER_REDIRECT).await;
            service.redirected().await;
        };
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = keyspace.is_old.notified() => {}
            _ = surveys.changed() => {}
            () = redirected => {}
        }
    }
}

/// The shards of the hash keyspace.
struct NodeKeyspace {
    client: NodeClient,
    topology: Mutex<Arc<Topology>>,
    /// Told when a shard was not where the topology says.
    is_old: Notify,
    vitals: Vitals,
    eventual: Arc<EventualClient>,
    ports: RedisConfig,
    /// With how many shards the hash keyspace begins.
    first_shards: u32,
    has_zone: bool,
}

impl NodeKeyspace {
    /// Whether the quota or a disk is used up. The leader that has refused may have known of the alarm before this node.
    async fn why_no_space(&self) -> Unavailable {
        let is_over_quota = async |is_linearizable| {
            let members = self.client.members(is_linearizable).await;
            let mut members = members.iter().flat_map(|it| &it.members);
            members.any(|member| member.info.alarms().any(|it| it == Alarm::OverQuota(Kind::SLOTS)))
        };
        let is_quota = !self.client.is_disk_full()
            && (is_over_quota(false).await || is_over_quota(true).await);
        let why = if is_quota { OVER_QUOTA } else { DISK_FULL };
        Unavailable::NotDone(format!("{why}, and only reads and deletions are accepted"))
    }

    async fn look(
        &self,
        me: NodeId,
        log: &mut ShardLog,
        leaderships: &mut Leaderships,
    ) -> Result<(), Error> {
        let mut shards = SlotsClient(&self.client).shards().await?;
        if shards.is_empty() {
            if self.has_zone {
                self.client.await_zones().await;
            }
            // Another node may be faster, or the cluster may have no leader yet. It is tried again.
            if let Err(error) = SlotsClient(&self.client).create(self.first_shards, 0).await {
                tracing::debug!(%error, "the hash keyspace was not created");
            }
            shards = SlotsClient(&self.client).shards().await?;
        }
        let members = self.client.members(false).await?;
        log.tell(&shards, &members.members);
        let survey = self.vitals.survey.borrow().clone();
        let id = |node: NodeId| MemberId(node.0);
        let member = |member: quorate_node::service::Member| {
            let (host, [port, cluster_port]) =
                self.ports.address_of(member.node == me, &member.info.client_urls)?;
            Some(Member { id: id(member.node), host, port, cluster_port })
        };
        let is_open = |node: NodeId| node == me || !survey.without_redis.contains(&node);
        let members: Vec<Member> =
            members.members.into_iter().filter(|it| is_open(it.node)).filter_map(member).collect();
        // Cluster clients must be sent to a node that they can reach, for the eventual keys in the shard's slots.
        let unavailable = survey.health.unavailable();
        let is_served_here = |status: &ShardStatus| {
            self.eventual.active_count() > 0
                && (status.leader.is_none() || unavailable.contains(&status.group))
        };
        let shard = |status: &ShardStatus| Shard {
            id: status.group.0.into(),
            slots: vec![status.slots],
            leader: if is_served_here(status) { Some(id(me)) } else { contact(status, &members) },
            replicas: status.nodes.iter().copied().map(id).collect(),
            is_moving: status.is_moving,
        };
        let shown = shards.iter().map(shard).collect();
        let numbers = |groups: BTreeSet<GroupId>| groups.iter().map(|it| u64::from(it.0)).collect();
        let health = ShardHealth {
            unavailable: numbers(survey.health.unavailable()),
            under_replicated: numbers(survey.health.under_replicated()),
        };
        let topology = Topology::new(id(me), members, shown).with_health(health);
        let lately_led =
            leaderships.update(topology.led_by(id(me)), &shards, self.eventual.active_count() > 0);
        let topology = Arc::new(topology.with_lately_led(lately_led));
        *self.topology.lock().unwrap_or_else(PoisonError::into_inner) = topology;
        Ok(())
    }
}

impl Keyspace for NodeKeyspace {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        Box::pin(async move {
            let reply = match SlotsClient(&self.client).command(slot, command).await {
                // Boxed, so that the future of every other command stays small.
                Err(Error::NoSpace) => return Err(Box::pin(self.why_no_space()).await),
                outcome => outcome.map_err(Unavailable::from)?,
            };
            if let Reply::Moved(_) = reply {
                self.is_old.notify_one();
            }
            Ok(reply)
        })
    }

    fn topology(&self) -> Arc<Topology> {
        self.topology.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The member that cluster clients ask for a shard: its leader, or one that forwards to the leader. `open` are the members
/// that serve Redis clients. Nodes that know the same choose the same, so they do not redirect a client in a circle.
fn contact(shard: &ShardStatus, open: &[Member]) -> Option<MemberId> {
    let holders = shard.leader.iter().chain(&shard.preferred_leader).chain(&shard.nodes);
    let holder = holders.map(|node| MemberId(node.0)).find(|id| open.iter().any(|it| it.id == *id));
    holder.or_else(|| Some(open[(shard.group.0 as usize).checked_rem(open.len())?].id))
}
