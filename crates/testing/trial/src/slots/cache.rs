//! A cache on trial: clients write more than the memory limit allows, while keys expire, the settings change, shards are split
//! and faults strike.
//!
//! The history of each key must be linearizable, where a key may vanish at any moment if it expires or the policy may evict it.
//! So a read gives the last value or nothing, a key that was seen missing does not come back, and under volatile policies a key
//! without expiry is never lost. Once all is well, replicas are equal and the keyspace is within its limit.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_check::history::{ClientId, History, OpId};
use quorate_check::model::{Model, Transition};
use quorate_check::register::PerKey;
use quorate_check::{Verdict, check_within};
use quorate_core::{GroupId, Mutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_node::Node;
use quorate_node::error::Error;
use quorate_node::service::NodeResponse;
use quorate_redis::collection::{Collection, End, ListAction};
use quorate_redis::command::{Expiry, UnixMillis};
use quorate_redis::eviction::{Eviction, Policy, Settings};
use quorate_redis::{Command, Refusal, Reply, Slot, Store};
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Clients, Cluster, Outcome, Plan, Workload};

use super::{CHECK_STEPS_MAX, SlotTrial, ask, has_moved, run};
use crate::duties::Duties;
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::replicas::Replicas;

/// The tokens of the wake-ups of these clients, and of their operator. The trial's own are lower.
const CLIENTS: std::ops::Range<u64> = 100..108;
const OPERATOR: u64 = 108;
const OPERATIONS: u32 = 600;
/// So many keys, in the slots at which the trial splits shards. The last ones hold lists.
const KEYS: u64 = 24;
const LISTS: u64 = 6;
/// The limits that are set. The keys need about 3,000 bytes. The last one holds in the end.
const LIMITS: [u64; 4] = [0, 1_000, 2_500, 1_400];
const VOLATILE: [Policy; 5] = [
    Policy::NoEviction,
    Policy::VolatileLru,
    Policy::VolatileLfu,
    Policy::VolatileRandom,
    Policy::VolatileTtl,
];
const ALL_KEYS: [Policy; 3] = [Policy::AllKeysLru, Policy::AllKeysLfu, Policy::AllKeysRandom];

/// Runs one plan with a memory limit, and judges it.
pub fn judge_cache(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let cache = |trial| Cache {
        // It only makes the keyspace, splits shards and moves replicas.
        trial: SlotTrial { operations_left: 0, ..trial },
        policies: if plan.replay.seed % 4 < 2 { &VOLATILE } else { &ALL_KEYS },
        settings: Settings::default(),
        history: History::new(),
        open: SortedMap::new(),
        operations_left: OPERATIONS,
        unread: (0..KEYS).collect(),
        is_ending: false,
        is_settled: false,
        is_done: false,
        tally: SortedMap::new(),
    };
    run(
        mutants,
        plan,
        None,
        |_| (),
        |trial| {
            Ensemble::of(cache(trial)).with(Duties::new(Mutants::NONE, |node, _| {
                quorate_redis_duties::key_counts::start(node)
            }))
        },
    )
}

/// The workload of one run.
struct Cache {
    trial: SlotTrial,
    policies: &'static [Policy],
    /// The newest ones.
    settings: Settings,
    history: History<(u64, Input), Option<Bytes>>,
    /// With the client that has asked.
    open: SortedMap<(NodeId, RequestId), (u64, OpId)>,
    operations_left: u32,
    /// The keys that are yet to be read in the end.
    unread: SortedSet<u64>,
    /// Whether the last settings are made, and all writes are over.
    is_ending: bool,
    is_settled: bool,
    /// Whether the run is over. That is decided at a look, since a shard may get a leader without the settings between two.
    is_done: bool,
    /// How often each thing has happened.
    tally: Tallies,
}

/// What a client asks of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Input {
    Read,
    Write(Entry),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Entry {
    value: Bytes,
    may_vanish: bool,
}

/// The model of one key.
struct CachedKey;

impl Model for CachedKey {
    type Input = Input;
    type Output = Option<Bytes>;
    type State = Option<Entry>;
    type Key = ();

    fn initial(&self) -> Option<Entry> {
        None
    }

    fn step(
        &self,
        held: &Option<Entry>,
        input: &Input,
        output: Option<&Option<Bytes>>,
    ) -> Transition<Option<Entry>> {
        match (input, held, output) {
            (Input::Write(entry), _, _) => Transition::To(Some(entry.clone())),
            (Input::Read, _, None) | (Input::Read, None, Some(None)) => Transition::Unchanged,
            (Input::Read, Some(held), Some(None)) if held.may_vanish => Transition::To(None),
            (Input::Read, Some(held), Some(Some(value))) if held.value == *value => {
                Transition::Unchanged
            }
            _ => Transition::Impossible,
        }
    }
}

impl Cache {
    fn count(&mut self, what: &'static str, times: u64) {
        *self.tally.entry(what).or_default() += times;
    }

    /// Changes the settings now and then, and gives them to the shards that lack them.
    fn operate(&mut self, clients: &mut Clients<'_, Node>) {
        let is_over = clients.is_healed() && self.operations_left == 0 && self.open.is_empty();
        if !self.is_ending
            && (is_over || self.settings.version == 0 || clients.rng().below(20) == 0)
        {
            self.is_ending = is_over;
            let limits = if is_over { &LIMITS[LIMITS.len() - 1..] } else { &LIMITS };
            let (bytes_max, policy) =
                (*clients.rng().pick(limits), *clients.rng().pick(self.policies));
            self.settings = Settings { version: self.settings.version + 1, bytes_max, policy };
        }
        let mut commands = Vec::new();
        for (_, node) in clients.cluster().live() {
            for (_, shard) in node.slot_shards().filter(|(_, shard)| shard.raft().is_leader()) {
                let (usage, settings) = (shard.state.store.usage(), self.settings);
                if usage.settings != settings {
                    let adopt = Eviction::Adopt { slot: usage.last, settings };
                    commands.push((usage.last, adopt.into()));
                } else if self.is_ending && !self.is_settled {
                    // After a tick, no replica has expired keys left.
                    commands.push((usage.last, Command::Tick));
                }
            }
        }
        for (slot, command) in commands {
            ask(clients.any_node(), slot, command, clients);
        }
        self.is_settled = self.is_ending && self.check_shards(&clients.cluster()).is_ok();
        self.is_done = self.trial.is_done() && self.is_settled && self.unread.is_empty();
        clients.wake_after(Duration::from_millis(100), OPERATOR);
    }

    fn act(&mut self, client: u64, clients: &mut Clients<'_, Node>) {
        let number = clients.rng().below(KEYS);
        let (number, input, command) = match self.unread.first() {
            _ if self.trial.is_made && self.operations_left > 0 => {
                self.operations_left -= 1;
                match clients.rng().below(2) {
                    0 => (number, Input::Read, read(number)),
                    _ => self.draw_write(number, clients),
                }
            }
            Some(&number) if self.is_settled => (number, Input::Read, read(number)),
            _ => return clients.wake_after(Duration::from_millis(50), client),
        };
        let node = clients.any_node();
        let Some(id) = ask(node, Slot::of(&key(number)), command, clients) else {
            return SlotTrial::think(client, clients);
        };
        let operation = self.history.invoke(ClientId(client), (number, input), clients.now().0);
        self.open.insert((node, id), (client, operation));
    }

    fn draw_write(&self, number: u64, clients: &mut Clients<'_, Node>) -> (u64, Input, Command) {
        let expiries = [Expiry::Never, Expiry::Never, Expiry::In(300), Expiry::In(3_600_000)];
        let expiry = *clients.rng().pick(&expiries);
        // The elements of the longest list are removed in the background.
        let length = *clients.rng().pick(&[2, 2, 3, 70]);
        let value = Bytes::from(format!("{:070}", self.operations_left)).slice(70 - length..);
        let value = if is_list(number) { value } else { [&value[..], &[b'.'; 80]].concat().into() };
        let key = key(number);
        let fill = match is_list(number) {
            true => {
                let values = value.chunks(1).map(Bytes::copy_from_slice).collect();
                let action = ListAction::Push { values, to: End::Last, only_if_exists: false };
                Command::Collection(Collection::List { key: key.clone(), action })
            }
            false => Command::Append { key: key.clone(), value: value.clone() },
        };
        let delete = Command::Delete { keys: vec![key.clone()] };
        let expire = Command::Expire { key, expiry, condition: Default::default() };
        let may_vanish = expiry != Expiry::Never || self.policies == ALL_KEYS;
        let command = Command::Transaction(vec![delete, fill, expire]);
        (number, Input::Write(Entry { value, may_vanish }), command)
    }

    /// Replicas that have applied the same hold and count the same, and each shard keeps to the last settings.
    fn check_shards(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let shards = cluster.live().flat_map(|(_, node)| node.slot_shards());
        let leaders = shards.filter(|(_, shard)| shard.raft().is_leader());
        let used_bytes = leaders.map(|(_, shard)| shard.state.store.usage().used_bytes).sum();
        let mut states = SortedMap::new();
        for (id, node) in cluster.live() {
            for (group, shard) in node.slot_shards() {
                let state = (shard.state.store.usage(), contents(&shard.state.store)?);
                if shard.raft().is_leader() {
                    self.check_limit(group, &shard.state.store, used_bytes)?;
                }
                let (first, known) =
                    states.entry((group, shard.applied())).or_insert_with(|| (id, state.clone()));
                if *known != state {
                    return Err(format!(
                        "{first} and {id} differ in {group}: {known:?}, {state:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    fn check_limit(&self, group: GroupId, store: &Store, total_bytes: u64) -> Result<(), String> {
        let (usage, contents) = (store.usage(), contents(store)?);
        let policy = self.settings.policy;
        let can_evict = policy != Policy::NoEviction
            && contents.iter().any(|(_, expires)| *expires || !policy.is_volatile());
        let bytes: usize = contents.iter().map(|(value, _)| value.len()).sum();
        let why = if usage.settings != self.settings || usage.is_counting {
            "has yet to follow the settings"
        } else if usage.used_bytes < bytes as u64 || (bytes == 0 && usage.used_bytes > 0) {
            "has miscounted its bytes"
        } else if total_bytes > self.settings.bytes_max && can_evict {
            "does not evict, though the keyspace is beyond its limit"
        } else {
            return Ok(());
        };
        Err(format!("{group} {why}: {usage:?}"))
    }
}

fn key(number: u64) -> Bytes {
    format!("{{{}}}{number}", super::KEYS[number as usize % super::KEYS.len()]).into()
}

fn is_list(number: u64) -> bool {
    number >= KEYS - LISTS
}

fn read(number: u64) -> Command {
    let (key, action) = (key(number), ListAction::Range { start: 0, end: -1 });
    match is_list(number) {
        true => Command::Collection(Collection::List { key, action }),
        false => Command::Get { key },
    }
}

/// The string in the reply to a read, or the elements of the list in a row.
fn value_in(reply: &Reply) -> Option<Bytes> {
    match reply {
        Reply::Value(value) => Some(value.clone()),
        Reply::List(elements) if !elements.is_empty() => {
            Some(elements.iter().filter_map(value_in).flatten().collect())
        }
        _ => None,
    }
}

/// Each value that a replica has, and whether it expires.
fn contents(store: &Store) -> Result<Vec<(Bytes, bool)>, String> {
    let ask = |command| store.read(UnixMillis(0), &command).map_err(|error| error.to_string());
    let mut contents = Vec::new();
    for number in 0..KEYS {
        let expires = ask(Command::TimeLeft { key: key(number) })? != Reply::Integer(-1);
        contents.extend(value_in(&ask(read(number))?).map(|value| (value, expires)));
    }
    Ok(contents)
}

impl Part for Cache {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        self.tally.clone().into_iter().collect()
    }
}

impl Workload<Node> for Cache {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.trial.start(clients);
        CLIENTS.chain([OPERATOR]).for_each(|client| SlotTrial::think(client, clients));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            OPERATOR => self.operate(clients),
            client if CLIENTS.contains(&client) => self.act(client, clients),
            _ => self.trial.wake(token, clients),
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some((client, operation)) = self.open.remove(&(node, id)) else {
            return self.trial.reply(node, id, response, clients);
        };
        let (number, input) = self.history[operation].input.clone();
        match response.into_reply::<SlotCommand>().ok() {
            Some(Ok(Reply::Refused(Refusal::OutOfMemory))) => {
                self.count("writes without room", 1);
                self.history.refused(operation);
            }
            Some(Ok(reply)) if !has_moved(&reply) => {
                let value = value_in(&reply).filter(|_| input == Input::Read);
                self.count("hits", value.is_some().into());
                self.history.complete(operation, value, clients.now().0);
                if self.is_ending {
                    self.unread.remove(&number);
                }
            }
            Some(Err(Error::TimedOut)) => self.history.unknown(operation),
            _ => self.history.refused(operation),
        }
        SlotTrial::think(client, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for (client, operation) in orphans.iter().filter_map(|id| self.open.remove(&(node, *id))) {
            self.history.unknown(operation);
            SlotTrial::think(client, clients);
        }
        self.trial.crashed(node, orphans, clients);
    }

    fn healed(&mut self, clients: &mut Clients<'_, Node>) {
        self.operations_left = self.operations_left.min(20);
        self.trial.healed(clients);
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.trial.invariant(stepped, cluster)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        match check_within(&PerKey::new(CachedKey), &self.history, CHECK_STEPS_MAX) {
            Verdict::Linearizable { .. } => {}
            Verdict::Violation(counterexample) => {
                return Err(format!("the cache is not linearizable:\n{counterexample}"));
            }
            Verdict::Undecided { .. } => return Err("the history is too hard to search".into()),
        }
        self.check_shards(cluster)?;
        if !self.unread.is_empty() {
            return Err(format!("all has been well for long, yet {:?} are unread", self.unread));
        }
        let shards = cluster.live().flat_map(|(_, node)| node.slot_shards());
        let leaders = shards.filter(|(_, shard)| shard.raft().is_leader());
        self.count("evictions", leaders.map(|(_, it)| it.state.store.usage().evicted_keys).sum());
        self.count("splits", self.trial.tally.splits.into());
        self.trial.verdict(cluster)
    }
}
