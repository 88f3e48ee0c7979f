//! The hash keyspace on trial: it is made, its shards are split and their replicas moved, while faults strike and clients use
//! it through any node.
//!
//! Each key holds a text that clients append to. What they were told must be linearizable for each key. Once all is well, every
//! node answers for every key, replicas are equal, and each slot has exactly one shard. One key is a set that members are
//! drawn from by chance: all replicas must have drawn the same. The balancer runs, and must leave replicas and leaders spread.

mod broken_snapshots;
mod cache;
mod clocks;
mod growth;
mod pubsub;
mod queues;
mod replica_counts;
mod reshaping;
mod scripts;
pub mod services;
mod stops;
mod texts;
mod timed;
pub mod transactions;
mod workers;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_check::history::{ClientId, History, OpId};
use quorate_check::register::PerKey;
use quorate_check::{Verdict, check_within};
use quorate_core::{GroupId, Mutants, NodeId, Protocol, RequestId, SortedMap, SortedSet};
use quorate_duties::root_calls::{MoveReplica, Tick};
use quorate_node::directory::ShardEntry;
use quorate_node::error::Error;
use quorate_node::levels::LEVEL;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{self as node, DEFAULT_GROUP, Node};
use quorate_raft::Term;
use quorate_raft::properties::Properties;
use quorate_redis::collection::{self, Collection, End, ListAction, Named};
use quorate_redis::command::{Expiry, Kind, Set, SetCondition, UnixMillis};
use quorate_redis::{Command, Reply, Slot, Store};
use quorate_redis_duties::CreateSlots;
use quorate_redis_duties::SlotCommand;
use quorate_redis_duties::SplitSlots;
use quorate_redis_duties::hosting::SlotSettings;
use quorate_sim::{Bounds, Clients, Cluster, Machines, Outcome, Plan, Workload};

use crate::ensemble::{Ensemble, Part, Tallies};
use crate::replicas::Replicas;
use crate::testbed::Testbed;
use crate::{members, outages};
pub use broken_snapshots::judge_broken_snapshots;
pub use cache::judge_cache;
pub use clocks::judge_clocks;
pub use pubsub::failovers::judge_failovers;
pub use pubsub::slow_link::judge_slow_link;
pub use queues::judge_queues;
use replica_counts::ReplicaCounts;
pub use stops::judge_stops;
use texts::{Text, TextInput, TextOutput};
pub use timed::judge_timed;
pub use workers::judge_workers;
pub(crate) use {
    clocks::{EPOCH_MS, WrongClocks},
    growth::{Growth, unbalanced},
    pubsub::PubSub,
    queues::Queues,
    reshaping::Reshaping,
    services::Services,
    stops::PlannedStops,
    timed::Timed,
    transactions::Transactions,
};

/// The name under which histories are tallied that were too hard to search.
pub const UNDECIDED: &str = "undecided";

const CLIENTS: u64 = 5;
/// Who makes the keyspace, has shards split and replicas moved.
const OPERATOR: u64 = CLIENTS;
/// So few that clients meet, in as many slots.
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// Those of them that hold lists.
const LISTS: [&str; 3] = ["b", "d", "f"];
/// The set that members are drawn from.
const POT: &str = "pot";
/// How many shards the keyspace begins with.
const SHARDS: u32 = 3;
const CHECK_STEPS_MAX: u64 = 300_000;

/// How many event loops each machine has in a run. The seed's remainders by smaller numbers choose other things.
fn event_loops(seed: u64) -> usize {
    if seed % 17 < 5 { 2 } else { 1 }
}

fn machines(plan: &Plan) -> Machines {
    let loops = event_loops(plan.replay.seed);
    Machines::alike(plan.bounds.nodes / loops, loops)
}

/// The frame of a seed's plan.
pub fn bounds(seed: u64, command: &str) -> Bounds {
    Bounds {
        nodes: event_loops(seed) * if seed.is_multiple_of(3) { 5 } else { 3 },
        safety: Duration::from_secs(10),
        liveness: Duration::from_secs(30),
        operations: 200,
        command: command.to_owned(),
        ..Bounds::default()
    }
}

/// The frame of a seed's plan in which members come and go.
pub fn growth_bounds(seed: u64, command: &str) -> Bounds {
    let nodes = event_loops(seed) * (5 + usize::from(seed % 4 == 1));
    Bounds { nodes, liveness: Duration::from_secs(120), ..bounds(seed, command) }
}

/// Runs one plan, and judges it.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, None, |_| (), Ensemble::of)
}

/// Runs one plan in which members come and go, and judges it.
pub fn judge_growth(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let growth = Growth::new(plan.replay.seed, machines(plan));
    run(mutants, plan, Some(growth), Growth::configure, Ensemble::of)
}

/// Runs one plan in which shards merge, split and change their loops, and judges it. It has subscribers, and by turns
/// transactions, blocked clients, or locks.
pub fn judge_reshaping(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let parts = |trial| {
        let parts = with_other_clients(Ensemble::of(trial), mutants, plan, machines(plan))
            .with_if(plan.replay.seed % 4 == 3, Timed::new());
        Reshaping::install(parts, mutants, false)
    };
    run(mutants, plan, None, |_| (), parts)
}

/// Adds subscribers, and by turns transactions, blocked clients, or neither.
pub(crate) fn with_other_clients(
    parts: Ensemble,
    mutants: Mutants,
    plan: &Plan,
    machines: Machines,
) -> Ensemble {
    let (seed, profile) = (plan.replay.seed, transactions::Profile::of(plan));
    parts
        .with(PubSub::new(plan.bounds.operations, machines, false))
        .with_if(seed % 4 < 2, Transactions::new(profile, mutants))
        .with_if(seed % 4 == 2, Queues::new())
}

/// The frame of a seed's plan for [`judge_replica_counts`].
pub fn five_machines(seed: u64, command: &str) -> Bounds {
    Bounds { nodes: event_loops(seed) * 5, ..growth_bounds(seed, command) }
}

/// Runs one plan in which shards gain and lose two replicas at a time, and judges it.
pub fn judge_replica_counts(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, None, Growth::configure, |trial| {
        Ensemble::of(SlotTrial { replicas: 3, ..trial }).with(ReplicaCounts::default())
    })
}

/// Runs the trial and another part.
fn run_beside(
    mutants: Mutants,
    plan: &Plan,
    adjust: fn(&mut node::Config),
    part: impl Part + 'static,
) -> Outcome<Tallies> {
    run(mutants, plan, None, adjust, |trial| Ensemble::of(trial).with(part))
}

fn run(
    mutants: Mutants,
    plan: &Plan,
    growth: Option<Growth>,
    adjust: fn(&mut node::Config),
    parts: impl FnOnce(SlotTrial) -> Ensemble,
) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let mut testbed = Testbed::new(plan, event_loops(seed), LEVEL);
    let machines = testbed.machines;
    testbed.initial_members = growth.as_ref().map_or(machines.count, |growth| growth.founders);
    testbed.segment_bytes = 16 << 10;
    // In some runs each shard is on three of five nodes, so that the others have to ask.
    let replicas = if machines.count > 3 && seed.is_multiple_of(2) { 3 } else { 0 };
    let trial = SlotTrial::new(plan.bounds.operations, replicas, growth, machines);
    testbed.run(parts(trial).with_if(outages::are_drawn(seed), testbed.outages()), &|config| {
        configure(seed, mutants, config);
        adjust(config);
    })
}

pub(crate) fn election_timeout(seed: u64) -> Duration {
    Duration::from_millis([500, 150, 60][(seed / 2 % 3) as usize])
}

/// Applies a seed's settings to a node.
pub(crate) fn configure(seed: u64, mutants: Mutants, config: &mut node::Config) {
    let raft = &mut config.raft;
    raft.election_timeout = election_timeout(seed);
    raft.heartbeat_interval = raft.election_timeout / 10;
    raft.entries_kept = [0, 3, 30][(seed / 7 % 3) as usize];
    raft.mutants = mutants;
    // Never 0: such a leader sleeps before its look at the members, without which it promotes no learner.
    config.shards_sleep_after = [None, Some(1), Some(1), Some(3)][(seed / 11 % 4) as usize];
    config.settings.change(|it: &mut SlotSettings| it.evaluator = Some(&scripts::Interpreter));
    config.flush_entries = [5, 20, 1_000_000][(seed / 5 % 3) as usize];
    limit_memory(seed, config);
}

/// With some seeds, gives a node so little memory that its writes wait for flushes, or its snapshots for each other.
pub(crate) fn limit_memory(seed: u64, config: &mut node::Config) {
    if seed % 13 == 12 {
        let memory = || node::ReplicaMemory::new(8 << 10, 16 << 10, usize::MAX);
        (config.root_memory, config.key_shard_memory) = (memory(), memory());
        config.shard_memory = memory();
    }
    if seed >= crate::reads::THRIFTY_READS_FROM && seed % 5 == 1 {
        config.root_memory = config.root_memory.clone().with_snapshot_bytes(0);
    }
}

/// Sends a command through a node, unless that is down.
pub(crate) fn ask(
    node: NodeId,
    slot: Slot,
    command: Command,
    clients: &mut Clients<'_, Node>,
) -> Option<RequestId> {
    let at = UnixMillis(clients.now().0 / 1_000_000);
    clients.ask(node, NodeRequest::new(DEFAULT_GROUP, SlotCommand { slot, command, at }.into()))
}

/// Whether a running node knows of the keyspace.
fn has_keyspace(clients: &Clients<'_, Node>) -> bool {
    clients.cluster().live().any(|(_, node)| !node.directory().shards().is_empty())
}

type Texts = History<(&'static str, TextInput), TextOutput>;

/// The workload of one run.
pub(crate) struct SlotTrial {
    machines: Machines,
    history: Texts,
    open: SortedMap<(NodeId, RequestId), Purpose>,
    operations_left: u32,
    written: u32,
    properties: SortedMap<GroupId, Properties>,
    /// The reads that every node has answered for every key, once all was well.
    final_reads: SortedSet<(NodeId, &'static str)>,
    is_made: bool,
    /// The operator of the members, if they come and go.
    growth: Option<Growth>,
    changes_left: u32,
    /// How many replicas each shard has; 0 for the usual number.
    replicas: u32,
    is_over: bool,
    /// Where the replicas of each shard were last.
    places: SortedMap<GroupId, Vec<NodeId>>,
    /// The shards that two members have joined together, and those that two have left.
    double_moves: [SortedSet<GroupId>; 2],
    /// The replicas that have installed a snapshot which went on from an earlier one.
    resumed: SortedSet<(NodeId, GroupId)>,
    /// What the run came to.
    tally: SlotTally,
}

/// What a run came to; the tests demand that all of it is there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SlotTally {
    /// Operations that were answered.
    answered: u32,
    /// Operations that certainly did not happen.
    refused: u32,
    /// Operations of unknown outcome.
    unknown: u32,
    /// Shards that were split off.
    splits: u32,
    /// Replicas that have moved.
    moves: u32,
    /// Histories that were too hard to search.
    undecided: u32,
}

#[derive(Clone, Copy)]
enum Purpose {
    Operation {
        client: u64,
        operation: OpId,
    },
    FinalRead {
        client: u64,
        operation: OpId,
        key: &'static str,
    },
    /// It is not judged.
    Chore,
}

impl SlotTrial {
    pub(crate) fn new(
        operations: u32,
        replicas: u32,
        growth: Option<Growth>,
        machines: Machines,
    ) -> Self {
        SlotTrial {
            machines,
            history: History::new(),
            open: SortedMap::new(),
            operations_left: operations,
            written: 0,
            properties: SortedMap::new(),
            final_reads: SortedSet::new(),
            is_made: false,
            changes_left: growth.as_ref().map_or(8, |it| if it.has_small_shards { 0 } else { 3 }),
            replicas: growth.as_ref().map_or(replicas, |growth| growth.replicas),
            growth,
            is_over: false,
            places: SortedMap::new(),
            double_moves: Default::default(),
            resumed: SortedSet::new(),
            tally: SlotTally::default(),
        }
    }

    /// Whether its operator leaves splits and moves to the cluster.
    pub(crate) fn with_idle_operator(self, is_idle: bool) -> Self {
        SlotTrial { changes_left: if is_idle { 0 } else { self.changes_left }, ..self }
    }

    fn think(client: u64, clients: &mut Clients<'_, Node>) {
        let range = Duration::from_micros(100)..Duration::from_millis(300);
        let after = clients.rng().duration_by_magnitude(&range);
        clients.wake_after(after, client);
    }

    /// Asks for the keyspace until it is there, and then for splits. Each node is told regularly that time has passed, as in
    /// production.
    fn operate(&mut self, clients: &mut Clients<'_, Node>) {
        let node = clients.any_machine();
        let directory = members::directory(&clients.cluster());
        self.is_made = !directory.is_empty();
        self.note_places(directory.shards());
        let body = if !self.is_made {
            CreateSlots { shards: SHARDS, replicas: self.replicas }.into()
        } else if self.changes_left > 0 && !clients.is_healed() && clients.rng().below(8) == 0 {
            self.changes_left -= 1;
            let shard = clients.rng().pick(directory.shards()).clone();
            self.draw_change(&shard, clients)
        } else {
            Tick.into()
        };
        let mut bodies = vec![body];
        if self.is_made && self.operations_left > 0 {
            let now = clients.now().0;
            let command = draw(clients.rng().below(100), clients.rng().below(u64::MAX));
            let slot = Slot::of(POT.as_bytes());
            bodies.push(SlotCommand { slot, command, at: UnixMillis(now / 1_000_000) }.into());
        }
        let mut requests: Vec<_> = bodies.into_iter().map(|body| (node, body)).collect();
        if let Some((leader, bodies)) =
            self.growth.as_mut().and_then(|it| it.act(&directory, clients))
        {
            requests.extend(bodies.into_iter().map(|body| (leader, body)));
        }
        for (node, body) in requests {
            if let Some(id) = clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body)) {
                self.open.insert((node, id), Purpose::Chore);
            }
        }
        clients.wake_after(Duration::from_millis(60), OPERATOR);
    }

    /// Counts new shards, and replicas that are elsewhere than before.
    fn note_places(&mut self, shards: &[ShardEntry]) {
        for shard in shards {
            let counts = [shard.joining().count(), shard.leaving().len()];
            for (seen, _) in self.double_moves.iter_mut().zip(counts).filter(|it| it.1 == 2) {
                seen.insert(shard.group());
            }
        }
        for shard in shards.iter().filter(|shard| !shard.is_moving()) {
            let nodes: Vec<NodeId> = shard.nodes().collect();
            match self.places.insert(shard.group(), nodes.clone()) {
                None => self.tally.splits += u32::from(shard.bootstrap().is_none()),
                Some(before) => self.tally.moves += u32::from(before != nodes),
            }
        }
    }

    /// A replica moves if there is a node without one, or the shard is split.
    fn draw_change(&self, shard: &ShardEntry, clients: &mut Clients<'_, Node>) -> RequestBody {
        let group = shard.group();
        let has = |node: &NodeId| shard.nodes().any(|other| other == *node);
        let (with, without): (Vec<NodeId>, Vec<NodeId>) =
            clients.cluster().nodes().take(self.machines.count).partition(has);
        if !without.is_empty() && clients.rng().below(2) == 0 {
            let (from, to) = (*clients.rng().pick(&with), *clients.rng().pick(&without));
            return MoveReplica { group, from, to }.into();
        }
        // Between two keys, or anywhere.
        let key = *clients.rng().pick(&KEYS);
        let at = Some(Slot::of(key.as_bytes())).filter(|at| shard.slots().contains(&at.number()));
        SplitSlots { group, at }.into()
    }

    fn act(&mut self, client: u64, clients: &mut Clients<'_, Node>) {
        let is_open = |purpose: &Purpose| matches!(purpose, Purpose::Operation { .. });
        if self.operations_left > 0 {
            let node = clients.any_node();
            let key = *clients.rng().pick(&KEYS);
            let token = format!("{}.", self.written).into_bytes();
            let input = match clients.rng().below(10) {
                0..4 => TextInput::Read,
                4..9 if LISTS.contains(&key) => TextInput::Push(token),
                4..9 => TextInput::Append(token),
                _ => TextInput::Set(token),
            };
            self.ask(node, client, key, input, None, clients);
        } else if !clients.is_healed() || self.open.values().any(is_open) {
            clients.wake_after(Duration::from_millis(100), client);
        } else {
            let nodes: Vec<NodeId> =
                clients.cluster().nodes().filter(|it| !clients.is_retired(*it)).collect();
            let reads = nodes.into_iter().flat_map(|node| KEYS.map(|key| (node, key)));
            let missing: Vec<_> = reads.filter(|read| !self.final_reads.contains(read)).collect();
            self.is_over = missing.is_empty() && self.unsettled(&clients.cluster()).is_none();
            let mine = missing.into_iter().find(|(node, _)| node.0 % CLIENTS == client);
            match mine {
                Some((node, key)) => {
                    self.ask(node, client, key, TextInput::Read, Some(key), clients);
                }
                None => clients.wake_after(Duration::from_millis(100), client),
            }
        }
    }

    fn ask(
        &mut self,
        node: NodeId,
        client: u64,
        key: &'static str,
        input: TextInput,
        is_final: Option<&'static str>,
        clients: &mut Clients<'_, Node>,
    ) {
        let now = clients.now().0;
        let body = SlotCommand {
            slot: Slot::of(key.as_bytes()),
            command: scripts::sometimes(self.written, key, &input)
                .unwrap_or_else(|| command(key, &input)),
            at: UnixMillis(now / 1_000_000),
        }
        .into();
        let Some(id) = clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body)) else {
            clients.wake_after(Duration::from_millis(20), client);
            return;
        };
        let operation = self.history.invoke(ClientId(client), (key, input), now);
        self.written += 1;
        let purpose = match is_final {
            Some(key) => Purpose::FinalRead { client, operation, key },
            None => {
                self.operations_left -= 1;
                Purpose::Operation { client, operation }
            }
        };
        self.open.insert((node, id), purpose);
    }

    /// What is yet to happen to members and replicas.
    fn unsettled(&self, cluster: &Cluster<'_, Node>) -> Option<String> {
        let is_changing = self.growth.as_ref().is_some_and(|growth| !growth.is_done(cluster));
        unbalanced(cluster, self.machines, self.replicas)
            .or_else(|| is_changing.then(|| "a member has yet to join or to leave".into()))
    }

    /// Takes note of an answer. Returns whether there was one.
    fn settle(&mut self, operation: OpId, response: &NodeResponse, now: u64) -> bool {
        match response.reply::<SlotCommand>() {
            Some(Ok(reply)) if !has_moved(reply) => {
                self.tally.answered += 1;
                let output = output(&self.history[operation].input.1, reply);
                self.history.complete(operation, output, now);
                return true;
            }
            Some(Err(Error::TimedOut)) => {
                self.tally.unknown += 1;
                self.history.unknown(operation);
            }
            _ => {
                self.tally.refused += 1;
                self.history.refused(operation);
            }
        }
        false
    }

    /// Every slot has one shard, and the replicas of a shard that have applied the same hold the same.
    fn check_shards(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let mut owners: SortedMap<u16, GroupId> = SortedMap::new();
        let (mut states, mut counts) = (SortedMap::new(), SortedMap::new());
        for (id, node) in cluster.live() {
            for (group, shard) in node.slot_shards() {
                let store = &shard.state.store;
                let digest = store.prepare_digest()().map_err(|error| error.to_string())?;
                let state = (store.slots().to_vec(), contents(store)?, digest);
                let (first, known) =
                    states.entry((group, shard.applied())).or_insert_with(|| (id, state.clone()));
                if *known != state {
                    return Err(format!(
                        "{first} and {id} differ in {group}: {known:?}, {state:?}"
                    ));
                }
                // A replica whose engine has failed removes expired keys later than the others, and counts them until then.
                let keys = store.keys();
                if store.next_removal().is_none_or(|due| due > store.now())
                    && *counts.entry((group, shard.applied())).or_insert(keys) != keys
                {
                    return Err(format!(
                        "{id} counts {keys} keys in {group}, and another replica does not"
                    ));
                }
                if !shard.raft().is_leader() {
                    continue;
                }
                for slot in store.slots().iter().flat_map(|range| range.iter()) {
                    if let Some(other) = owners.insert(slot.number(), group)
                        && other != group
                    {
                        return Err(format!("slot {slot} is in {other} and in {group}"));
                    }
                }
            }
        }
        match owners.len() {
            16_384 => Ok(()),
            count => Err(format!("only {count} slots have a shard with a leader")),
        }
    }
}

/// Whether a transaction did not happen, since its slot is another shard's.
fn has_moved(reply: &Reply) -> bool {
    matches!(reply, Reply::List(replies) if matches!(replies.first(), Some(Reply::Moved(_))))
}

/// Adds members to the set, or draws some.
fn draw(choice: u64, seed: u64) -> Command {
    let key = Bytes::from_static(POT.as_bytes());
    Command::Collection(match choice {
        0..30 => Collection::Draw { key, count: choice / 5, seed },
        _ => {
            let members = (choice..choice + 5).map(|member| member.to_string().into()).collect();
            Collection::Add { key, members }
        }
    })
}

/// What a replica would answer for each key that it has.
fn contents(store: &Store) -> Result<Vec<Reply>, String> {
    let pot = Collection::Named {
        kind: Kind::Set,
        key: Bytes::from_static(POT.as_bytes()),
        action: Named::All { part: collection::Part::Names },
    };
    let texts = KEYS.iter().map(|key| command(key, &TextInput::Read));
    let replies = texts.chain([Command::Collection(pot)]);
    replies
        .map(|command| store.read(UnixMillis(0), &command).map_err(|it| it.to_string()))
        .collect()
}

fn list(key: &'static str, action: ListAction) -> Command {
    Command::Collection(Collection::List { key: key.into(), action })
}

fn push(key: &'static str, piece: &[u8]) -> Command {
    let values = vec![Bytes::copy_from_slice(piece)];
    list(key, ListAction::Push { values, to: End::Last, only_if_exists: false })
}

fn command(key: &'static str, input: &TextInput) -> Command {
    if LISTS.contains(&key) {
        return match input {
            TextInput::Read => list(key, ListAction::Range { start: 0, end: -1 }),
            TextInput::Append(piece) | TextInput::Push(piece) => push(key, piece),
            TextInput::Set(piece) => {
                let delete = Command::Delete { keys: vec![key.into()] };
                Command::Transaction(vec![delete, push(key, piece)])
            }
        };
    }
    let key = Bytes::from_static(key.as_bytes());
    match input {
        TextInput::Read => Command::Get { key },
        TextInput::Append(more) | TextInput::Push(more) => {
            Command::Append { key, value: more.clone().into() }
        }
        TextInput::Set(text) => Command::Set(Set {
            key,
            value: text.clone().into(),
            expiry: Expiry::Never,
            condition: SetCondition::Always,
            gives_old: false,
        }),
    }
}

fn output(input: &TextInput, reply: &Reply) -> TextOutput {
    match (input, reply) {
        (TextInput::Read, Reply::Value(text)) => TextOutput::Text(text.to_vec()),
        (TextInput::Read, Reply::Missing) => TextOutput::Text(Vec::new()),
        (TextInput::Read, Reply::List(pieces)) => {
            let piece = |reply: &Reply| match reply {
                Reply::Value(piece) => piece.to_vec(),
                other => panic!("a piece of a list is {other:?}"),
            };
            TextOutput::Text(pieces.iter().flat_map(piece).collect())
        }
        (TextInput::Append(_) | TextInput::Push(_), Reply::Integer(length)) => {
            TextOutput::Length(*length as usize)
        }
        (TextInput::Set(_), Reply::Done | Reply::List(_)) => TextOutput::Set,
        (input, reply) => panic!("{input:?} was answered {reply:?}"),
    }
}

impl Part for SlotTrial {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let SlotTally { answered, refused, unknown, splits, moves, undecided } = self.tally;
        let own = [
            ("Redis commands answered", answered),
            ("Redis commands refused", refused),
            ("Redis commands of unknown outcome", unknown),
            ("Redis shards split", splits),
            ("Redis replicas moved", moves),
            (UNDECIDED, undecided),
        ];
        // Only some kinds of runs have these, so they are left out where there are none.
        let rare = [
            ("Redis shards that two members joined", self.double_moves[0].len() as u32),
            ("Redis shards that two members left", self.double_moves[1].len() as u32),
            ("Redis replicas that resumed a snapshot", self.resumed.len() as u32),
        ];
        let all = own.into_iter().chain(rare.into_iter().filter(|it| it.1 > 0));
        let all = all.chain(self.growth.iter().flat_map(Growth::tally));
        all.map(|(name, count)| (name, count.into())).collect()
    }
}

impl Workload<Node> for SlotTrial {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        (0..=CLIENTS).for_each(|client| SlotTrial::think(client, clients));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            OPERATOR => self.operate(clients),
            client if self.is_made => self.act(client, clients),
            client => clients.wake_after(Duration::from_millis(50), client),
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let now = clients.now().0;
        match self.open.remove(&(node, id)) {
            Some(Purpose::Operation { client, operation }) => {
                self.settle(operation, &response, now);
                SlotTrial::think(client, clients);
            }
            Some(Purpose::FinalRead { client, operation, key }) => {
                if self.settle(operation, &response, now) {
                    self.final_reads.insert((node, key));
                }
                SlotTrial::think(client, clients);
            }
            Some(Purpose::Chore) | None => {}
        }
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for id in orphans {
            if let Some(
                Purpose::Operation { client, operation }
                | Purpose::FinalRead { client, operation, .. },
            ) = self.open.remove(&(node, *id))
            {
                self.tally.unknown += 1;
                self.history.unknown(operation);
                SlotTrial::think(client, clients);
            }
        }
        let machine = self.machines.machine_of(node);
        self.properties.values_mut().for_each(|properties| properties.forget(machine));
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        self.operations_left = self.operations_left.min(20);
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let Some(node) = cluster.state(stepped) else { return Ok(()) };
        for (group, shard) in node.slot_shards() {
            let begin = || Properties::beginning_with(Term(1));
            let properties = self.properties.entry(group).or_insert_with(begin);
            properties.observe_member(self.machines.machine_of(stepped), shard.raft())?;
            self.resumed.extend((shard.reused_snapshot_bytes() > 0).then_some((stepped, group)));
            // A replica that has applied nothing waits for a state anyway.
            let is_in_use = shard.failure().is_none() && shard.applied().0 > 0;
            if is_in_use && shard.state.store.is_unread() {
                return Err(format!("{stepped} uses a store of {group} that it could not read"));
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_over
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if let Some((id, why)) =
            cluster.live().find_map(|(id, node)| Some((id, node.why_halted()?)))
        {
            return Err(format!("{id} must stop: {why}"));
        }
        if !self.is_over {
            let states: Vec<String> =
                cluster.live().map(|(id, node)| format!("{id}: {}", node.view())).collect();
            return Err(format!(
                "all has been well for long, yet {}; {} requests are unanswered, and {} final reads were made; {}",
                self.unsettled(cluster).unwrap_or_else(|| "the run is not over".into()),
                self.open.len(),
                self.final_reads.len(),
                states.join("; ")
            ));
        }
        self.check_shards(cluster)?;
        match check_within(&PerKey::new(Text), &self.history, CHECK_STEPS_MAX) {
            Verdict::Linearizable { .. } => Ok(()),
            Verdict::Violation(counterexample) => {
                Err(format!("the Redis keyspace is not linearizable:\n{counterexample}"))
            }
            Verdict::Undecided { .. } => {
                self.tally.undecided += 1;
                Ok(())
            }
        }
    }
}
