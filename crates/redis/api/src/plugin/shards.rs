//! The cluster's shards and members, as the API's [`Keyspace`].
//!
//! The directory of shards and the members are read again every second, and when a command has met a shard that has moved or
//! was redirected. They are only hints: a shard itself knows which slots it owns. If there is no Redis keyspace yet, it is
//! created then.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedSet, lock};
use quorate_duties::rest::Changing;
use quorate_duties::service::Alarm;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::Vitals;
use quorate_multiraft::directory::Kind;
use quorate_plugin::PluginHost;
use quorate_redis::command::UnixMillis;
use quorate_redis::script::Cancellation;
use quorate_redis::store::Fork;
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_duties::ShardStatus;
use quorate_redis_duties::SlotsClient;
use quorate_redis_eventual::EventualClient;
use quorate_redis_transaction::ABANDONED;
use quorate_root::error::Error;
use tokio::sync::{Notify, watch};

use super::RedisConfig;
use super::fence;
use super::leaderships::Leaderships;
use super::outages::Outages;
use super::shard_log::ShardLog;
use crate::Service;
use crate::acl::{Acl, cluster_store};
use crate::keyspace::{
    Asking, DISK_FULL, Keyspace, Member, MemberId, OVER_QUOTA, Shard, ShardHealth, Topology,
    Unavailable,
};

/// How often the directory and the members are read.
const REFRESH_EVERY: Duration = Duration::from_secs(1);
/// How often at most they are read because a client was redirected.
const REFRESH_AFTER_REDIRECT: Duration = Duration::from_millis(20);

/// Keeps the topology current until the node stops. `refreshed` changes after each round in which clients can be admitted.
pub(super) async fn maintain(
    keyspace: Arc<NodeKeyspace>,
    service: Arc<Service>,
    acl: Arc<Acl>,
    me: NodeId,
    is_restart: bool,
    refreshed: watch::Sender<()>,
) {
    let (mut log, mut surveys) = (ShardLog::default(), keyspace.vitals.survey.subscribe());
    let mut leaderships = Leaderships::new(me, is_restart);
    keyspace.vitals.await_survey(|survey| !survey.is_pending).await;
    loop {
        if let Err(Error::Stopped) = keyspace.refresh(me, &mut log, &mut leaderships).await {
            return;
        }
        service.announce_primary();
        // The ports open once the users are known too, and those of the configuration are among them.
        cluster_store::await_ready(&acl, &keyspace.eventual).await;
        refreshed.send_replace(());
        // A new leader that does not know it yet sends clients back to the old one. They give up after a few such rounds.
        let redirected = async {
            tokio::time::sleep(REFRESH_AFTER_REDIRECT).await;
            service.redirected().await;
        };
        let has_shards = keyspace.topology().shard_of(Slot::FIRST).is_some();
        tokio::select! {
            () = keyspace.client.rest_if(has_shards, REFRESH_EVERY, Changing::SHARDS) => {}
            () = keyspace.is_old.notified() => {}
            _ = surveys.changed() => {}
            () = redirected => {}
            () = keyspace.client.write_gate().closing() => service.clients.interrupt_waiting(),
        }
    }
}

/// The shards of the Redis keyspace.
pub(super) struct NodeKeyspace {
    client: NodeClient,
    topology: Mutex<Arc<Topology>>,
    /// Told when a shard was not where the topology says.
    is_old: Notify,
    outages: Outages,
    vitals: Vitals,
    eventual: Arc<EventualClient>,
    ports: RedisConfig,
    /// With how many shards the Redis keyspace begins.
    first_shards: u32,
    has_zone: bool,
}

impl NodeKeyspace {
    pub(super) fn new(
        node: &PluginHost,
        eventual: Arc<EventualClient>,
        ports: RedisConfig,
        first_shards: u32,
    ) -> Arc<Self> {
        let me = MemberId(node.client.me().0);
        Arc::new(NodeKeyspace {
            client: node.client.clone(),
            topology: Mutex::new(Arc::new(Topology::new(me, Vec::new(), Vec::new()))),
            is_old: Notify::new(),
            outages: Outages::default(),
            vitals: node.member.vitals.clone(),
            eventual,
            ports,
            first_shards,
            has_zone: node.has_zone,
        })
    }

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

    /// Whether the shard of a slot has long been unavailable. A replica on this node learns of a leader before the survey does.
    async fn is_lost(&self, slot: Slot) -> bool {
        let is_lost = self.topology().shard_of(slot).is_some_and(|it| self.outages.is_lost(it.id));
        if !is_lost || self.eventual.active_count() == 0 {
            return false;
        }
        let shards = SlotsClient(&self.client).shards().await.unwrap_or_default();
        let me = self.client.me();
        !shards
            .iter()
            .any(|it| it.slots.contains(slot) && it.leader.is_some() && it.nodes.contains(&me))
    }

    async fn refresh(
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
            self.client.await_own_layouts().await;
            // Another node may be faster, or the cluster may have no leader yet. It is tried again.
            if let Err(error) = SlotsClient(&self.client).create(self.first_shards, 0).await {
                tracing::debug!(%error, "the Redis keyspace was not created");
            }
            shards = SlotsClient(&self.client).shards().await?;
        }
        let members = self.client.members(false).await?;
        log.tell(&shards, &members.members);
        let (troubled, without_redis) = {
            let survey = self.vitals.survey.borrow();
            (survey.troubled.clone(), survey.without_redis.clone())
        };
        let id = |node: NodeId| MemberId(node.0);
        let member = |member: quorate_duties::service::Member| {
            let (host, [port, cluster_port]) =
                self.ports.address_of(member.node == me, &member.info.client_urls)?;
            Some(Member { id: id(member.node), host, port, cluster_port })
        };
        let is_open = |node: NodeId| node == me || !without_redis.contains(&node);
        let members: Vec<Member> =
            members.members.into_iter().filter(|it| is_open(it.node)).filter_map(member).collect();
        // Cluster clients must be sent to a node that they can reach, for the eventual keys in the shard's slots.
        let unavailable = troubled.unavailable();
        let groups = shards.iter().map(|it| it.group);
        self.outages.update(groups.filter(|it| unavailable.contains(it)));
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
        let numbers =
            |groups: SortedSet<GroupId>| groups.iter().map(|it| u64::from(it.0)).collect();
        let health = ShardHealth {
            unavailable: numbers(troubled.unavailable()),
            under_replicated: numbers(troubled.under_replicated()),
        };
        let is_alone = SlotsClient(&self.client).has_alone(&shards);
        let topology =
            Topology::new(id(me), members, shown).with_health(health).with_alone(is_alone);
        let lately_led =
            leaderships.update(topology.led_by(id(me)), &shards, self.eventual.active_count() > 0);
        let topology = Arc::new(topology.with_lately_led(lately_led));
        *lock(&self.topology) = topology;
        Ok(())
    }

    fn send(
        &self,
        slot: Slot,
        command: Command,
        departure: Option<Cancellation>,
    ) -> Asking<'_, Reply> {
        Box::pin(async move {
            if self.outages.has_any() {
                self.check_shard(slot).await?;
            }
            let (client, gate) = (SlotsClient(&self.client), self.client.write_gate());
            let is_write = fence::is_write(&command);
            // A standby has no log for messages, watches and scripts either.
            if gate.is_closed() && (is_write || (self.client.is_standby() && !command.is_read())) {
                return Err(Error::Fenced.into());
            }
            let may_acknowledge = is_write || fence::gives_verdict(&command);
            let reply = match client.command_unless(slot, command, departure.clone()).await {
                Err(Error::NoLeader) if departure.iter().any(Cancellation::is_cancelled) => {
                    return Err(Unavailable::NotDone(ABANDONED.into()));
                }
                // Boxed, so that the future of every other command stays small.
                Err(Error::NoSpace) => return Err(Box::pin(self.why_no_space()).await),
                outcome => gate.acknowledge(may_acknowledge, outcome).map_err(Unavailable::from)?,
            };
            if has_moved(&reply) {
                self.is_old.notify_one();
            }
            Ok(reply)
        })
    }
}

impl Keyspace for NodeKeyspace {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        self.send(slot, command, None)
    }

    fn ask_unless(
        &self,
        slot: Slot,
        command: Command,
        departure: Cancellation,
    ) -> Asking<'_, Reply> {
        self.send(slot, command, Some(departure))
    }

    fn ask_series(&self, steps: Vec<(SlotRange, Command)>) -> Asking<'_, Vec<Reply>> {
        Box::pin(async move {
            let gate = self.client.write_gate();
            // The coordinator then sends each step by itself.
            if gate.is_closed() {
                return Ok(Vec::new());
            }
            Ok(gate.acknowledge(true, SlotsClient(&self.client).series(steps).await)?)
        })
    }

    fn check_shard(&self, slot: Slot) -> Asking<'_, ()> {
        Box::pin(async move {
            if self.is_lost(slot).await { Err(Unavailable::from(Error::NoLeader)) } else { Ok(()) }
        })
    }

    fn is_standby(&self) -> bool {
        self.client.is_standby()
    }

    fn is_read_only(&self) -> bool {
        self.client.write_gate().is_closed()
    }

    fn copy_replica(&self, slot: Slot, at: UnixMillis) -> Asking<'_, Option<Fork>> {
        Box::pin(async move { Ok(SlotsClient(&self.client).copy_replica(slot, at).await) })
    }

    fn topology(&self) -> Arc<Topology> {
        lock(&self.topology).clone()
    }
}

/// Whether the slot of a command has moved, or that of one command of a batch.
fn has_moved(reply: &Reply) -> bool {
    match reply {
        Reply::List(replies) => replies.iter().any(|it| matches!(it, Reply::Moved(_))),
        reply => matches!(reply, Reply::Moved(_)),
    }
}

/// The member that cluster clients ask for a shard: its leader, or one that forwards to the leader. `open` are the members
/// that serve Redis clients. Nodes that know the same choose the same, so they do not redirect a client in a circle.
fn contact(shard: &ShardStatus, open: &[Member]) -> Option<MemberId> {
    let holders = shard.leader.iter().chain(&shard.preferred_leader).chain(&shard.nodes);
    let holder = holders.map(|node| MemberId(node.0)).find(|id| open.iter().any(|it| it.id == *id));
    holder.or_else(|| Some(open[(shard.group.0 as usize).checked_rem(open.len())?].id))
}
