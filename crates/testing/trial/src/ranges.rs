//! Etcd's keyspace in shards on trial. A cluster begins without shards and at feature level 0. While faults strike and clients
//! use it through any node, its level is raised, its keys go into shards, and these are split and moved.
//!
//! Clients send transactions of every kind, move money between accounts, take leases and compact. Two watchers read all changes.
//! Everything that they were told must be what one store without shards would have said (`judge.rs`).

pub mod cancelled_split;
pub mod contention;
pub mod costs;
pub mod dead_shard;
pub mod detours;
pub mod half_split;
mod judge;
pub mod late_compaction;
pub mod lateness;
pub mod mass_expiry;
mod operator;
mod requests;
pub mod slow_copy;
pub mod wiped_leader;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_etcd_keyspace::client::ReadChanges;
use quorate_kv::request::{KeyRange, Level, Revision};
use quorate_kv::reserved::PrefixCompaction;
use quorate_kv::store::{DELETED_AT_ONCE, Detail, Portion};
use quorate_node::error::Error;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{self as node, DEFAULT_GROUP, Node, PlacementConfig};
use quorate_raft::Term;
use quorate_raft::properties::Properties;
use quorate_sim::{Bounds, Clients, Cluster, Machines, Outcome, Plan, Workload};

use crate::administrator::Administrator;
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::replicas::Replicas;
use crate::testbed::Testbed;
use crate::users::{Users, ruling_of};
use crate::{members, outages};
use judge::Judge;
use operator::Operator;
use requests::Requests;

const CLIENTS: u64 = 5;
/// The tokens of the watchers, the operator and the users.
const WATCHERS: [u64; 2] = [CLIENTS, CLIENTS + 1];
const OPERATOR: u64 = CLIENTS + 2;
const USERS: u64 = CLIENTS + 3;

/// In a contended run all clients begin their bursts of requests at the multiples of this.
const BEAT: Duration = Duration::from_millis(600);

/// The frame of a seed's plan.
pub fn bounds(seed: u64, command: &str) -> Bounds {
    Bounds {
        nodes: if seed.is_multiple_of(3) { 5 } else { 3 },
        safety: Duration::from_secs(10),
        liveness: Duration::from_secs(60),
        operations: 250,
        command: command.to_owned(),
        ..Bounds::default()
    }
}

/// Runs one plan, and judges it.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let testbed = Testbed::new(plan, 1, Level(0));
    let trial = RangeTrial::new(plan, [0, 3, 2, 1][(seed / 31 % 4) as usize]);
    let trial = RangeTrial { is_contended: seed % 5 == 4, ..trial };
    let parts = Ensemble::of(trial).with_if(outages::are_drawn(seed), testbed.outages());
    testbed.run(parts, &|config| configure(seed, mutants, config))
}

/// The frame of a plan for [`judge_large`].
pub fn large_bounds(seed: u64, command: &str) -> Bounds {
    let bounds = bounds(seed, command);
    Bounds { nodes: bounds.nodes * event_loops(seed), ..bounds }
}

fn event_loops(seed: u64) -> usize {
    1 + (seed / 2 % 3) as usize
}

/// As [`judge`], for what large keyspaces use: each shard is copied before it splits, and most runs have several event loops.
pub fn judge_large(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let mut testbed = Testbed::new(plan, event_loops(seed), node::levels::LEVEL);
    testbed.loses_parcels = true;
    let trial = RangeTrial::new(plan, [0, 3, 2, 1][(seed / 5 % 4) as usize]);
    let parts = Ensemble::of(trial).with_if(outages::are_drawn(seed), testbed.outages());
    testbed.run(parts, &|config| {
        configure(seed, mutants, config);
        config.placement.split_directly_bytes = 0;
        if event_loops(seed) == 3 && seed % 4 == 3 {
            config.layout = Some(node::event_loops::LoopLayout::Own {
                range_loops: 1,
                first_slots: vec![0].into(),
            });
        }
    })
}

/// Applies a seed's settings to a node.
pub(crate) fn configure(seed: u64, mutants: Mutants, config: &mut node::Config) {
    let choose = |divisor: u64, of: usize| (seed / divisor) as usize % of;
    let raft = &mut config.raft;
    raft.election_timeout = Duration::from_millis([500, 150, 60][choose(2, 3)]);
    raft.heartbeat_interval = raft.election_timeout / 10;
    raft.entries_kept = [0, 3, 30][choose(7, 3)];
    raft.mutants = mutants;
    config.shards_sleep_after = [None, Some(1), Some(3)][choose(11, 3)];
    config.flush_entries = [5, 20, 1_000_000][choose(5, 3)];
    crate::slots::limit_memory(seed, config);
    config.upkeep_interval = Duration::from_millis([100, 30][choose(13, 2)]);
    config.deleted_at_once = [0, 1, DELETED_AT_ONCE][choose(17, 3)];
    config.collected_at_once = [3, 1000][choose(19, 2)];
    config.lease_ttl_seconds_min = 0;
    config.placement = PlacementConfig {
        interval: Duration::from_millis(100),
        split_after: Duration::from_millis(200),
        // The shorter time has moves cancelled.
        down_after: Duration::from_millis([10_000, 300][choose(37, 2)]),
        shards_max: 6,
        split_writes_per_second: [5_000, 10][choose(29, 2)],
        commit_within: Duration::from_millis([1_000, 200][choose(3, 2)]),
        split_directly_bytes: u64::MAX,
        ..PlacementConfig::default()
    };
}

fn ask(clients: &mut Clients<'_, Node>, node: NodeId, body: RequestBody) -> Option<RequestId> {
    clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body))
}

/// The workload of one run.
pub(crate) struct RangeTrial {
    users: Option<Users>,
    /// What the judge of the users has found.
    violation: Option<String>,
    judge: Judge,
    requests: Requests,
    operator: Operator,
    open: SortedMap<(NodeId, RequestId), Purpose>,
    operations_left: u32,
    /// Up to which revision each watcher has all changes.
    watched: [Revision; 2],
    /// The nodes that have answered a read of all keys, once all was well.
    final_reads: SortedSet<NodeId>,
    properties: SortedMap<GroupId, Properties>,
    machines: Machines,
    /// Whether the clients ask at the same moments, and whether one of them has needed a reservation.
    is_contended: bool,
    has_reserved: bool,
    is_over: bool,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// A client's, by its number at the judge.
    Operation {
        client: u64,
        number: usize,
        is_final: bool,
    },
    /// A user's, by its number at the judge.
    User(usize),
    Watch(usize),
}

impl RangeTrial {
    pub(crate) fn new(plan: &Plan, replicas: u32) -> Self {
        RangeTrial {
            users: None,
            violation: None,
            judge: Judge::default(),
            requests: Requests::default(),
            operator: Operator::new([1, 2, 4][(plan.replay.seed / 23 % 3) as usize], replicas),
            open: SortedMap::new(),
            operations_left: plan.bounds.operations,
            watched: [Revision(1); 2],
            final_reads: SortedSet::new(),
            properties: SortedMap::new(),
            machines: Machines::alike(plan.bounds.nodes, 1),
            is_contended: false,
            has_reserved: false,
            is_over: false,
        }
    }

    /// Enables authentication, and adds users whose permissions change. The other clients act as the administrator.
    pub(crate) fn with_users(self, mutants: Mutants) -> Self {
        RangeTrial { users: Some(Users::of_shards(USERS, mutants)), ..self }
    }

    /// Keeps the operator from slowing links down.
    pub(crate) fn without_faults(mut self) -> Self {
        self.operator.disturbs_moves = false;
        self
    }

    fn let_users_act(&mut self, clients: &mut Clients<'_, Node>) {
        let Some(users) = &mut self.users else { return };
        users.act(clients);
        for (node, id, body) in users.take_sent() {
            self.open.insert((node, id), Purpose::User(self.judge.invoke(body)));
            self.judge.note_faults();
        }
    }

    fn think(token: u64, clients: &mut Clients<'_, Node>) {
        let range = Duration::from_micros(100)..Duration::from_millis(500);
        let after = clients.rng().duration_by_magnitude(&range);
        clients.wake_after(after, token);
    }

    fn pause(&self, client: u64, clients: &mut Clients<'_, Node>) {
        if !self.is_contended {
            return RangeTrial::think(client, clients);
        }
        let into_beat = Duration::from_nanos(clients.now().0 % BEAT.as_nanos() as u64);
        let after = if clients.rng().below(4) == 0 { BEAT - into_beat } else { Duration::ZERO };
        clients.wake_after(after, client);
    }

    fn act(&mut self, client: u64, clients: &mut Clients<'_, Node>) {
        let is_busy = self.open.values().any(|it| !matches!(it, Purpose::Watch(_)));
        let unread = clients.machines().into_iter().find(|node| !self.final_reads.contains(node));
        let (node, body, is_final) = match unread {
            _ if self.operations_left > 0 => {
                let watched = self.watched[0].min(self.watched[1]);
                let body =
                    self.requests.draw(client, (self.judge.newest(), watched), clients.rng());
                (clients.any_machine(), body, false)
            }
            Some(node) if clients.is_healed() && !is_busy && self.operator.is_at_rest() => {
                (node, requests::read_all(), true)
            }
            _ => {
                self.is_over = unread.is_none() && self.watched == [self.judge.newest(); 2];
                return clients.wake_after(Duration::from_millis(100), client);
            }
        };
        let user = self.users.as_ref().map(|_| Administrator::principal());
        let request = NodeRequest { user, ..NodeRequest::new(DEFAULT_GROUP, body.clone()) };
        let Some(id) = clients.ask(node, request) else {
            return clients.wake_after(Duration::from_millis(20), client);
        };
        self.operations_left = self.operations_left.saturating_sub(1);
        let number = self.judge.invoke(body);
        if !clients.is_calm() {
            self.judge.note_faults();
        }
        self.open.insert((node, id), Purpose::Operation { client, number, is_final });
    }

    fn watch(&mut self, watcher: usize, clients: &mut Clients<'_, Node>) {
        let portion = Portion { changes: *clients.rng().pick(&[1, 5, 1000]), bytes: usize::MAX };
        let (from, upto) = (self.watched[watcher].next(), Revision::LAST);
        let request = ReadChanges {
            prefix_compaction: PrefixCompaction::NONE,
            from,
            upto,
            portion,
            detail: if watcher == 0 { Detail::PreviousValues } else { Detail::Values },
            is_urgent: false,
            keys: vec![KeyRange::all()],
        };
        let node = clients.any_machine();
        match ask(clients, node, request.into()) {
            Some(id) => drop(self.open.insert((node, id), Purpose::Watch(watcher))),
            None => RangeTrial::think(WATCHERS[watcher], clients),
        }
    }

    /// Replicas of a shard that have applied the same hold the same.
    fn check_replicas(cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let mut states = SortedMap::new();
        for (id, node) in cluster.live() {
            if let Some(why) = node.why_halted() {
                return Err(format!("{id} must stop: {why}"));
            }
            for (group, shard) in node.range_shards() {
                let state = requests::contents(&shard.state.store);
                let (first, known) =
                    states.entry((group, shard.applied())).or_insert((id, state.clone()));
                if *known != state {
                    return Err(format!("{first} and {id} hold different states of {group}"));
                }
            }
        }
        Ok(())
    }
}

impl Part for RangeTrial {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let users = self.users.iter().map(Users::tally).flat_map(|users| {
            [
                ("requests permitted", users.permitted),
                ("requests denied", users.denied),
                ("requests after a change of the password", users.outdated),
            ]
        });
        let reserved =
            self.is_contended.then_some(("runs with reservations", self.has_reserved.into()));
        let own = self.judge.tally().into_iter().chain(self.operator.tally());
        own.chain(reserved).chain(users).collect()
    }

    fn is_etcd_client(&self, node: NodeId, id: RequestId) -> bool {
        self.open.contains_key(&(node, id))
    }
}

impl Workload<Node> for RangeTrial {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        let count = clients.machines().len();
        self.machines = Machines::alike(count, clients.cluster().nodes().count() / count);
        (0..=OPERATOR).for_each(|token| RangeTrial::think(token, clients));
        self.let_users_act(clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            OPERATOR => {
                self.operator.act(clients);
                clients.wake_after(Duration::from_millis(60), OPERATOR);
            }
            USERS => self.let_users_act(clients),
            CLIENTS.. => self.watch((token - CLIENTS) as usize, clients),
            client => self.act(client, clients),
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let response = response.put_together();
        if let Some(users) = &mut self.users {
            users.reply(node, id, &response, &clients.cluster());
        }
        match self.open.remove(&(node, id)) {
            Some(Purpose::User(number)) => match whole(&response) {
                outcome @ Err(_) if ruling_of(outcome.as_ref()).is_some() => {
                    self.judge.deny(number)
                }
                outcome => self.judge.complete(number, outcome),
            },
            Some(Purpose::Operation { client, number, is_final }) => {
                let outcome = whole(&response);
                if is_final && outcome.is_ok() {
                    self.final_reads.insert(node);
                }
                self.requests.learn(client, outcome.as_ref().ok());
                self.judge.complete(number, outcome);
                self.pause(client, clients);
            }
            Some(Purpose::Watch(watcher)) => {
                if let Ok(Ok(changes)) = response.into_reply::<ReadChanges>() {
                    let before = self.watched[watcher];
                    self.watched[watcher] = before.max(changes.upto);
                    self.judge.watched(watcher, before, changes);
                }
                RangeTrial::think(WATCHERS[watcher], clients);
            }
            None => Operator::hear(&response, clients),
        }
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for id in orphans {
            let timed_out = NodeResponse::Failed(Error::TimedOut);
            self.reply(node, *id, timed_out, clients);
        }
        let machine = self.machines.machine_of(node);
        self.properties.values_mut().for_each(|properties| properties.forget(machine));
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.violation = self.users.as_mut().and_then(|users| users.stepped(node, clients));
        self.has_reserved |=
            clients.cluster().state(node).and_then(contention::holder_in).is_some();
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        self.operations_left = self.operations_left.min(30);
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)?;
        if let Some(root) = members::raft(DEFAULT_GROUP, stepped, cluster) {
            self.properties.entry(DEFAULT_GROUP).or_default().observe_member(stepped, root)?;
        }
        let machine = self.machines.machine_of(stepped);
        for (group, shard) in cluster.state(stepped).into_iter().flat_map(Node::range_shards) {
            if let Some(error) = shard.failure() {
                return Err(format!(
                    "{stepped} has given up its state of {group}, though no disk rots: {error}"
                ));
            }
            let begin = || Properties::beginning_with(Term(1));
            self.properties
                .entry(group)
                .or_insert_with(begin)
                .observe_member(machine, shard.raft())?;
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_over
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.judge.replay(self.watched[0])?;
        if !self.is_over {
            let why = operator::unsettled(cluster).unwrap_or_else(|| "the run is not over".into());
            let states = cluster
                .live()
                .map(|(id, node)| format!("{id}: {}", quorate_core::Protocol::view(node)));
            return Err(format!(
                "all has been well for long, yet {why}; {} final reads were made, and the watchers are at {:?} of {:?}; {}",
                self.final_reads.len(),
                self.watched,
                self.judge.newest(),
                states.collect::<Vec<_>>().join("; ")
            ));
        }
        RangeTrial::check_replicas(cluster)
    }
}

fn whole(response: &NodeResponse) -> Result<quorate_kv::request::Response, Error> {
    response
        .outcome()
        .expect("no answer is long enough to come in pieces")
        .cloned()
        .map_err(Error::clone)
}
