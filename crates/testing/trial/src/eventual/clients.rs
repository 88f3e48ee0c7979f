//! The clients of eventual keys, and what must hold of the replicas.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_duties::root_calls::Tick;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis_eventual::machine::{
    Command, Element, Error, Eventual, Reply, Request, Response, export,
};
use quorate_redis_eventual::{AskMachine, DeclarationStep};
use quorate_redis_eventual::{EventualPrefix, PrefixDirectory};
use quorate_sim::{Clients, Cluster, Loss, Plan, Rng, Workload};

use super::history::{DIGITS, Effect, Found, History, Outcome};
use crate::ensemble::{Part, Tallies};
use crate::loops::guest_of;
use crate::members;
use crate::replicas::Replicas;

/// The prefixes, with N, R and W.
const PREFIXES: [(&str, [u32; 3]); 3] = [("q", [3, 2, 2]), ("o", [3, 1, 1]), ("w", [2, 1, 2])];
/// The tokens of wake-ups.
const CLIENT: u64 = 0;
const OPERATOR: u64 = 1;
/// After so many requests, clients go on to the next keys. So most keys are left alone while their tombstones go.
const REQUESTS_PER_GENERATION: u32 = 60;
const DAY_MS: u64 = 86_400_000;
/// Which actions of the clients write keys that an early copy of a disk has, and how many actions later each is deleted.
const EARLY_WRITES: Range<u32> = 10..30;
const EARLY_LIFE: u32 = 80;

/// How many disks, engines and members were lost so far, and how many copies of single keys. Clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct Losses(Rc<RefCell<SortedMap<Option<Bytes>, u32>>>);

impl Losses {
    /// Counts losses of one key, or of all.
    pub(super) fn add(&self, key: Option<Bytes>, count: u32) {
        *self.0.borrow_mut().entry(key).or_default() += count;
    }

    pub(super) fn of(&self, key: &Bytes) -> u32 {
        [None, Some(key.clone())].iter().filter_map(|it| self.0.borrow().get(it).copied()).sum()
    }
}

/// See the module.
pub(crate) struct EventualClients {
    history: History,
    /// The key of each request in flight, and what it is for.
    open: SortedMap<(NodeId, RequestId), (Bytes, Purpose)>,
    asked: u32,
    requests: u32,
    pause_max: Duration,
    has_wrong_clock: bool,
    awaits_shards: bool,
    /// How often the clients have acted, if they write keys for an early copy.
    actions: Option<u32>,
    losses: Losses,
    /// The machines that were in the cluster when it was last looked at.
    machines: Vec<NodeId>,
    /// The keys that have their final read.
    checked: SortedSet<Bytes>,
    /// The keys whose final read a stand-in may have answered, each with the home that repeats the read.
    reread_at: SortedMap<Bytes, NodeId>,
    /// What the run waits for.
    unsettled: Option<String>,
    violation: Option<String>,
    tallies: Tallies,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// With its place in the history.
    Write(usize),
    Read,
    FinalRead,
}

/// Sends a request about eventual keys to a node, unless that is down.
pub(super) fn submit(
    node: NodeId,
    request: impl quorate_duties::Call,
    clients: &mut Clients<'_, Node>,
) -> Option<RequestId> {
    clients.ask(node, NodeRequest::new(DEFAULT_GROUP, request.into()))
}

pub(super) fn ask(
    node: NodeId,
    key: Bytes,
    command: Command,
    ahead_ms: u64,
    clients: &mut Clients<'_, Node>,
) -> Option<RequestId> {
    let now = UnixMillis(clients.now().0 / 1_000_000 + ahead_ms);
    submit(node, AskMachine(Request::Key { key, command, now }), clients)
}

pub(super) fn clock_ahead_ms(has_wrong_clock: bool, node: NodeId) -> u64 {
    if has_wrong_clock && node == NodeId(2) { DAY_MS } else { 0 }
}

pub(super) fn response_in(response: NodeResponse) -> Option<Response> {
    response.reply::<AskMachine>().cloned()
}

/// Root's leader, as far as the running nodes know.
pub(super) fn leader(cluster: &Cluster<'_, Node>) -> Option<NodeId> {
    let leaders =
        members::rafts(DEFAULT_GROUP, cluster).into_iter().filter(|(_, it)| it.is_leader());
    leaders.max_by_key(|(_, raft)| raft.term()).map(|(node, _)| node)
}

/// Takes the next step of the declarations. Returns whether all prefixes are eventual.
pub(super) fn declare(prefixes: &[(&str, [u32; 3])], clients: &mut Clients<'_, Node>) -> bool {
    let directory = members::directory(&clients.cluster());
    let is_active = |it: &EventualPrefix| {
        directory.eventual().is_some_and(|keys| keys.active().any(|other| other == it))
    };
    let change = prefixes.iter().find_map(|(text, quorums)| {
        match directory.eventual_overlap(text.as_bytes()) {
            None => Some(DeclarationStep::Declare(EventualPrefix::new(
                text.to_string().into(),
                *quorums,
            ))),
            Some(known) => {
                (!is_active(known)).then(|| DeclarationStep::Decide(known.clone(), true))
            }
        }
    });
    let Some(change) = change else { return true };
    if let Some(leader) = leader(&clients.cluster()) {
        submit(leader, change, clients);
    }
    false
}

/// A key is its prefix, a letter for its type, and a number.
fn read_of(key: &[u8]) -> Command {
    match key[1] {
        b'h' => Command::HashGetAll,
        b'm' => Command::SetMembers,
        _ => Command::Get,
    }
}

fn w_of(key: &[u8]) -> u32 {
    PREFIXES.iter().find(|(text, _)| key.starts_with(text.as_bytes())).map_or(1, |(_, [.., w])| *w)
}

fn found_in(key: &[u8], reply: Reply) -> Result<Found, String> {
    Ok(match reply {
        Reply::Value(value) if key[1] == b'c' => {
            let text = value.map_or("0".into(), |it| String::from_utf8_lossy(&it).into_owned());
            Found::Number(text.parse().map_err(|_| format!("a counter is {text}"))?)
        }
        Reply::Value(value) => Found::Values(Vec::from_iter(value.map(|it| (Bytes::new(), it)))),
        Reply::Members(all) => {
            Found::Values(all.into_iter().map(|it| (it, Bytes::new())).collect())
        }
        Reply::Fields(fields) => Found::Values(fields),
        other => return Err(format!("a read is answered with {other:?}")),
    })
}

/// None if the node is down, or cannot read its engine.
fn elements(node: NodeId, cluster: &Cluster<'_, Node>) -> Option<Vec<Element>> {
    let machine = cluster.state(node)?.eventual().filter(|it| it.failure().is_none())?;
    export(machine.engine(), None).map(Result::ok).collect()
}

/// A home of the key, if stand-ins alone may have answered a final read through `node`.
///
/// A coordinator that does not hear the homes in time takes the answers of stand-ins, which have no hints left. So an empty
/// answer shows a loss only if the coordinator is a home, because a home always reads its own engine.
fn home_to_reread(
    node: NodeId,
    key: &[u8],
    found: &Found,
    cluster: &Cluster<'_, Node>,
) -> Option<NodeId> {
    let is_empty = match found {
        Found::Values(all) => all.is_empty(),
        Found::Number(number) => *number == 0,
    };
    let homes = cluster.state(node)?.eventual()?.homes(key);
    let is_home = homes.contains(&cluster.layout().machine_of(node));
    homes.first().copied().filter(|_| is_empty && !is_home)
}

impl EventualClients {
    pub(crate) fn new(plan: &Plan, losses: Losses, has_wrong_clock: bool) -> Self {
        let requests = plan.bounds.operations;
        EventualClients {
            history: History::default(),
            open: SortedMap::new(),
            asked: 0,
            requests,
            pause_max: plan.bounds.safety * 5 / 2 / requests.max(1) + Duration::from_millis(1),
            has_wrong_clock,
            awaits_shards: false,
            actions: None,
            losses,
            machines: Vec::new(),
            checked: SortedSet::new(),
            reread_at: SortedMap::new(),
            unsettled: Some("no prefix is declared".into()),
            violation: None,
            tallies: Tallies::new(),
        }
    }

    /// Has them declare their prefixes only once there is a Redis keyspace, as a client must.
    pub(crate) fn after_shards(self) -> Self {
        EventualClients { awaits_shards: true, ..self }
    }

    /// Has them also write some keys once at the beginning, and delete them later.
    pub(super) fn with_early_keys(self, has_them: bool) -> Self {
        EventualClients { actions: has_them.then_some(0), ..self }
    }

    fn write_early_key(&mut self, action: u32, clients: &mut Clients<'_, Node>) {
        let value = Bytes::from("early");
        let (number, write) = match action.checked_sub(EARLY_LIFE) {
            None => (action, (Command::Set(value.clone()), Effect::Put(Bytes::new(), value))),
            Some(number) => (number, (Command::Delete, Effect::Remove(None))),
        };
        if EARLY_WRITES.contains(&number) {
            self.send(clients.any_machine(), format!("qs-{number}").into(), Some(write), clients);
        }
    }

    fn count(&mut self, name: &'static str, count: u64) {
        *self.tallies.entry(name).or_default() += count;
    }

    /// A write, or none for a read.
    fn draw(&self, key: &Bytes, rng: &mut Rng) -> Option<(Command, Effect)> {
        let name = Bytes::from(rng.below(3).to_string());
        let value = Bytes::from(format!("v{}", self.asked));
        let digit = self.history.of(key).len() as u32;
        Some(match (key[1], rng.below(10)) {
            (_, 0..2) => return None,
            (_, 2) | (b's' | b'c', 3..5) => (Command::Delete, Effect::Remove(None)),
            (b'm', 3..6) => (Command::SetRemove(vec![name.clone()]), Effect::Remove(Some(name))),
            (b'h', 3..6) => (Command::HashRemove(vec![name.clone()]), Effect::Remove(Some(name))),
            (b'm', _) => (Command::SetAdd(vec![name.clone()]), Effect::Put(name, Bytes::new())),
            (b'h', _) => {
                (Command::HashSet(vec![(name.clone(), value.clone())]), Effect::Put(name, value))
            }
            (b's', _) => (Command::Set(value.clone()), Effect::Put(Bytes::new(), value)),
            _ if digit < DIGITS => (Command::Increment(1 << (2 * digit)), Effect::Count(digit)),
            _ => return None,
        })
    }

    fn act(&mut self, clients: &mut Clients<'_, Node>) {
        if let Some(action) = self.actions {
            self.actions = Some(action + 1);
            self.write_early_key(action, clients);
        }
        let (node, rng) = (clients.any_machine(), clients.rng());
        let (prefix, of) = (rng.pick(&PREFIXES).0, rng.pick(&["s", "c", "m", "h"]));
        let key = Bytes::from(format!("{prefix}{of}{}", self.asked / REQUESTS_PER_GENERATION));
        // The requests of a burst meet at one node and key.
        for _ in 0..*rng.pick(&[1, 1, 1, 1, 1, 3]) {
            let write = self.draw(&key, clients.rng());
            self.send(node, key.clone(), write, clients);
        }
    }

    fn send(
        &mut self,
        node: NodeId,
        key: Bytes,
        write: Option<(Command, Effect)>,
        clients: &mut Clients<'_, Node>,
    ) {
        let (command, effect) = write.unzip();
        let command = command.unwrap_or_else(|| read_of(&key));
        let ahead_ms = clock_ahead_ms(self.has_wrong_clock, node);
        let node = guest_of(clients.layout(), node);
        self.asked += 1;
        if let Some(id) = ask(node, key.clone(), command, ahead_ms, clients) {
            let place = effect.map(|it| self.history.begin(key.clone(), it, self.losses.of(&key)));
            self.open.insert((node, id), (key, place.map_or(Purpose::Read, Purpose::Write)));
        }
    }

    fn operate(&mut self, clients: &mut Clients<'_, Node>) {
        let before = std::mem::replace(&mut self.machines, clients.machines());
        let left = before.len().saturating_sub(self.machines.len());
        self.losses.add(None, left as u32);
        let is_early = self.awaits_shards && members::directory(&clients.cluster()).is_empty();
        if is_early || !declare(&PREFIXES, clients) {
            return;
        }
        let cluster = clients.cluster();
        let (directory, root) =
            (members::directory(&cluster), members::committed(DEFAULT_GROUP, &cluster));
        let is_ring_due = root.is_none_or(|root| directory.due_ring(root, false).is_some());
        // In production, the members tell such a node that it was removed, and it stops.
        let is_removed = |(id, node): (NodeId, &Node)| {
            node.eventual().is_some()
                && root.is_some_and(|root| root.get(cluster.layout().machine_of(id)).is_none())
        };
        self.unsettled = match is_ring_due {
            false if cluster.live().any(is_removed) => Some("a removed member still runs".into()),
            true => Some("the ring does not follow the members".into()),
            false if self.asked < self.requests || !clients.is_calm() => {
                Some("clients are at work".into())
            }
            false if !self.open.is_empty() => Some("a request has no answer".into()),
            false => self.diverged(directory.eventual().map_or(0, |it| it.version), &cluster),
        };
        if let Some(leader) = leader(&cluster).filter(|_| is_ring_due) {
            clients.ask(leader, NodeRequest::new(DEFAULT_GROUP, Tick.into()));
        }
        if self.unsettled.is_none() {
            let keys = self.history.keys.keys().filter(|key| !self.checked.contains(*key));
            for key in Vec::from_iter(keys.cloned()) {
                let any = *clients.rng().pick(&self.machines);
                let node = guest_of(clients.layout(), self.reread_at.remove(&key).unwrap_or(any));
                let id = ask(node, key.clone(), read_of(&key), 0, clients);
                self.open.extend(id.map(|id| ((node, id), (key, Purpose::FinalRead))));
                self.unsettled = Some("a key cannot be read".into());
            }
        }
    }

    /// How the replicas differ from their final state.
    fn diverged(&self, version: u64, cluster: &Cluster<'_, Node>) -> Option<String> {
        let machine =
            |node: NodeId| cluster.state(guest_of(cluster.layout(), node)).and_then(Node::eventual);
        let is_current = |machine: &&Eventual| machine.topology().version == version;
        let Some(any) = self.machines.iter().filter_map(|node| machine(*node)).find(is_current)
        else {
            return Some("no node has the newest topology".into());
        };
        let mut stored = SortedMap::new();
        for node in any.topology().members.iter().map(|member| member.node) {
            let Some(stats) = machine(node).filter(is_current).map(Eventual::stats) else {
                return Some(format!("{node} lacks the newest topology"));
            };
            if stats.hints > 0 || stats.tombstones > 0 || !stats.is_complete {
                return Some(format!(
                    "{node} keeps hints or tombstones, or is incomplete: {stats:?}"
                ));
            }
            stored.insert(node, Vec::new());
        }
        for (node, all) in &mut stored {
            let Some(read) = elements(guest_of(cluster.layout(), *node), cluster) else {
                return Some(format!("{node} cannot read its engine"));
            };
            *all = read;
        }
        stored.values().flatten().find_map(|element| {
            let lacks =
                any.homes(&element.key()).iter().find(|home| !stored[*home].contains(element));
            lacks.map(|home| format!("the homes differ: {home} lacks {element:?}"))
        })
    }

    /// Checks that a write that was just acknowledged is on W disks, as far as they can be seen.
    fn check_disks(
        &mut self,
        key: &Bytes,
        place: usize,
        cluster: &Cluster<'_, Node>,
    ) -> Result<(), String> {
        let writes = self.history.of(key);
        // A removed element may be gone already.
        if writes.iter().any(|it| matches!(it.effect, Effect::Remove(_)))
            || writes[place].losses_before != self.losses.of(key)
        {
            return Ok(());
        }
        let name = if let Effect::Put(name, _) = &writes[place].effect {
            name.clone()
        } else {
            Bytes::new()
        };
        let has = |all: Vec<Element>| all.iter().any(|it| it.key() == key && it.member() == name);
        let disks = cluster.nodes().filter(|node| elements(*node, cluster).is_none_or(has)).count();
        self.count("eventual writes looked for on W disks", 1);
        match disks < w_of(key) as usize {
            true => {
                Err(format!("a write of {key:?} is acknowledged, and is on fewer than W disks"))
            }
            false => Ok(()),
        }
    }

    fn take(
        &mut self,
        node: NodeId,
        key: Bytes,
        purpose: Purpose,
        response: Response,
        cluster: &Cluster<'_, Node>,
    ) -> Result<(), String> {
        match (purpose, response) {
            (_, Err(error @ (Error::WrongType | Error::NotInteger | Error::Overflow))) => {
                return Err(format!("{key:?} is refused: {error}"));
            }
            (Purpose::Write(place), Ok(reply)) => {
                let has_seen = match self.history.of(&key)[place].effect {
                    Effect::Remove(_) => reply == Reply::Integer(1),
                    Effect::Put(..) => reply == Reply::Integer(0),
                    Effect::Count(_) => false,
                };
                self.history.end(&key, place, Outcome::Acknowledged(has_seen));
                self.count("eventual writes acknowledged", 1);
                self.check_disks(&key, place, cluster)?;
            }
            (Purpose::Write(place), Err(Error::Unknown { .. })) => {
                self.history.end(&key, place, Outcome::Unknown);
                self.count("eventual writes of unknown outcome", 1);
            }
            (Purpose::Write(place), Err(_)) => {
                self.history.end(&key, place, Outcome::Refused);
                self.count("eventual writes refused", 1);
            }
            (Purpose::Read, Ok(reply)) => self.history.check_read(&key, &found_in(&key, reply)?)?,
            (Purpose::FinalRead, Ok(reply)) => {
                let found = found_in(&key, reply)?;
                let end = self.history.check_end(&key, &found, w_of(&key), self.losses.of(&key));
                if let (Err(_), Some(home)) = (&end, home_to_reread(node, &key, &found, cluster)) {
                    self.reread_at.insert(key, home);
                    return Ok(());
                }
                let [kept, gone] = end?;
                self.count("eventual writes that had to be there", kept);
                self.count("eventual writes that had to be gone", gone);
                self.checked.insert(key);
            }
            (Purpose::Read | Purpose::FinalRead, Err(_)) => {}
        }
        Ok(())
    }

    /// Adds what the nodes have counted since their last start.
    fn count_nodes(&mut self, cluster: &Cluster<'_, Node>) {
        let names = [
            "hints delivered under faults",
            "read repairs under faults",
            "elements repaired under faults",
            "tombstones dropped under faults",
        ];
        for counters in
            cluster.live().filter_map(|(_, node)| Some(node.eventual()?.stats().counters))
        {
            let counts = [
                counters.hints_delivered,
                counters.read_repairs,
                counters.elements_repaired,
                counters.tombstones_dropped,
            ];
            names.into_iter().zip(counts).for_each(|(name, count)| self.count(name, count));
        }
    }
}

impl Part for EventualClients {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let losses = self.losses.0.borrow().get(&None).copied().unwrap_or(0);
        let losses = ("disks or members lost under eventual keys", losses.into());
        self.tallies.clone().into_iter().chain([losses]).collect()
    }
}

impl Workload<Node> for EventualClients {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.wake(OPERATOR, clients);
        self.wake(CLIENT, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == OPERATOR {
            self.operate(clients);
            return clients.wake_after(Duration::from_millis(50), OPERATOR);
        }
        if self.asked < self.requests {
            let pause = clients.rng().duration(&(Duration::ZERO..self.pause_max));
            clients.wake_after(pause, CLIENT);
            if clients.cluster().live().any(|(_, node)| node.eventual().is_some()) {
                self.act(clients);
            }
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some((key, purpose)) = self.open.remove(&(node, id)) else { return };
        let response =
            response_in(response).ok_or_else(|| "a request has a reply of another kind".to_owned());
        let taken = response.and_then(|it| self.take(node, key, purpose, it, &clients.cluster()));
        self.violation = self.violation.take().or(taken.err());
    }

    fn crashed(&mut self, node: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        for (_, (key, purpose)) in self.open.extract_if(.., |(at, _), _| *at == node) {
            if let Purpose::Write(place) = purpose {
                self.history.end(&key, place, Outcome::Unknown);
            }
        }
    }

    fn lost_memory(&mut self, _: NodeId, _: Loss, _: &mut Clients<'_, Node>) {
        self.losses.add(None, 1);
    }

    fn healed(&mut self, clients: &mut Clients<'_, Node>) {
        self.count_nodes(&clients.cluster());
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.unsettled.is_none()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.invariant(NodeId(1), cluster)?;
        self.unsettled.as_ref().map_or(Ok(()), |why| Err(members::stalled(why, cluster)))
    }
}
