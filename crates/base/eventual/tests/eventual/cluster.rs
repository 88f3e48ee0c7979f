//! A cluster whose messages arrive immediately, unless a test holds them. Messages and records pass through their formats.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Host, Input, Mutants, NodeId, RequestId, UnixMillis, Visible, World};
use quorate_engine::{MemoryDisk, MemoryEngine};
use quorate_eventual::{
    Body, Command, Config, Durable, Element, Eventual, Log, Member, Message, Prefix, PrefixId,
    Quorums, Record, Reply, Request, Response, Stats, Timer, Topology, export,
};

/// Keys that begin with `q:` have N, R and W of 3, 2 and 2. Those with `o:` have 3, 1 and 1.
const PREFIXES: [(&str, u8); 2] = [("q:", 2), ("o:", 1)];
/// The prefix `q:`.
pub(crate) const QUORUM: PrefixId = PrefixId(0);

type Filter = Box<dyn Fn(NodeId, NodeId, &Body) -> bool>;

pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) topology: Topology,
    /// Says which messages are held.
    holds: Filter,
    held: Vec<(NodeId, NodeId, Message)>,
    replies: BTreeMap<RequestId, Response>,
    requests: u64,
    now_ms: u64,
    /// The bytes of all messages but heartbeats.
    pub(crate) bytes_sent: u64,
    /// The messages that have arrived, if a test wants them.
    pub(crate) messages: Option<Vec<Message>>,
}

pub(crate) struct Node {
    config: Config,
    host: Option<Host<Eventual>>,
    outside: Outside,
    pub(crate) disk: Disk,
    pub(crate) is_stalled: bool,
    /// Whether its long work goes on only with each tick.
    pub(crate) is_slow: bool,
    pub(crate) clock_ahead_ms: u64,
}

#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) engine: MemoryDisk,
    pub(crate) log: VecDeque<(u64, Bytes)>,
    pub(crate) last: u64,
}

#[derive(Default)]
struct Outside {
    unsynced: Vec<Bytes>,
    visible: Vec<Visible<Eventual>>,
    has_work: bool,
    released: u64,
    choices: u64,
}

impl World<Eventual> for Outside {
    fn persist(&mut self, record: Record) {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        self.unsynced.push(bytes.into());
    }

    fn emit(&mut self, visible: Visible<Eventual>) {
        self.visible.push(visible);
    }

    fn arm(&mut self, timer: Timer, _: Range<Duration>) {
        self.has_work |= timer == Timer::Work;
    }

    fn disarm(&mut self, _: Timer) {}

    fn choose(&mut self, bound: u32) -> u32 {
        self.choices += 1;
        (self.choices % u64::from(bound)) as u32
    }

    fn release(&mut self, before: u64) {
        self.released = before;
    }
}

impl Disk {
    pub(crate) fn copy(&self) -> Disk {
        Disk { engine: self.engine.copy(), log: self.log.clone(), last: self.last }
    }
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) fn all<const N: usize>(texts: [&str; N]) -> Vec<Bytes> {
    texts.map(bytes).to_vec()
}

impl Cluster {
    /// Five members that have met.
    pub(crate) fn new(mutants: Mutants) -> Self {
        Cluster::with(5, |config| config.mutants = mutants)
    }

    pub(crate) fn with(count: u64, adjust: impl Fn(&mut Config)) -> Self {
        Cluster::starting(count, true, adjust).completed()
    }

    /// Members that are still in epoch 0. Without the names of disks, they are those of feature level 12.
    pub(crate) fn starting(count: u64, names_disks: bool, adjust: impl Fn(&mut Config)) -> Self {
        let prefix = |((text, quorum), id): ((&str, u8), u32)| Prefix {
            id: PrefixId(id),
            bytes: bytes(text),
            quorums: Quorums { n: 3, r: quorum, w: quorum },
        };
        let node = |me| {
            let mut config = Config::new(me);
            (config.repair_interval, config.flush_interval) =
                (Duration::from_millis(200), Duration::from_secs(1));
            adjust(&mut config);
            let (outside, disk) = Default::default();
            (
                me,
                Node {
                    config,
                    host: None,
                    outside,
                    disk,
                    is_stalled: false,
                    is_slow: false,
                    clock_ahead_ms: 0,
                },
            )
        };
        let prefixes = PREFIXES.into_iter().zip(0..).map(prefix).collect();
        let mut cluster = Cluster {
            nodes: (1..=count).map(NodeId).map(node).collect(),
            topology: Topology { prefixes, names_disks, ..Topology::default() },
            holds: Box::new(|_, _, _| false),
            held: Vec::new(),
            replies: BTreeMap::new(),
            requests: 0,
            now_ms: 1_000_000_000,
            bytes_sent: 0,
            messages: None,
        };
        cluster.ids().into_iter().for_each(|node| cluster.boot(node));
        let members = cluster.ids().into_iter().map(|node| Member { node, is_on_ring: true });
        cluster.reconfigure(|topology| topology.members = members.collect());
        cluster
    }

    pub(crate) fn completed(mut self) -> Self {
        self.until("the members are complete", |it| it.stats().all(|stats| stats.is_complete));
        self
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.get_mut(&node).expect("the node exists")
    }

    pub(crate) fn machine(&self, node: NodeId) -> &Eventual {
        self.nodes[&node].host.as_ref().expect("the node is up").state()
    }

    fn live(&self) -> impl Iterator<Item = (NodeId, &Eventual)> {
        self.nodes.iter().filter_map(|(id, node)| Some((*id, node.host.as_ref()?.state())))
    }

    pub(crate) fn stats(&self) -> impl Iterator<Item = Stats> {
        self.live().map(|(_, machine)| machine.stats())
    }

    /// The three homes of a key, and then the two other nodes.
    pub(crate) fn order(&self, key: &str) -> [NodeId; 5] {
        let homes = self.machine(NodeId(1)).homes(key.as_bytes());
        let others = self.ids().into_iter().filter(|node| !homes.contains(node));
        Vec::from_iter(homes.iter().copied().chain(others)).try_into().expect("five nodes")
    }

    /// Gives the running nodes the next topology.
    pub(crate) fn reconfigure(&mut self, change: impl FnOnce(&mut Topology)) {
        change(&mut self.topology);
        self.topology.version += 1;
        self.ids().into_iter().for_each(|node| self.configure(node));
        self.run();
    }

    pub(crate) fn configure(&mut self, node: NodeId) {
        self.submit(node, Request::Configure(self.topology.clone()));
    }

    pub(crate) fn crash(&mut self, node: NodeId) {
        let node = self.node(node);
        node.host = None;
        node.outside = Outside { choices: node.outside.choices, ..Outside::default() };
    }

    /// Starts a node again from its disk.
    pub(crate) fn boot(&mut self, id: NodeId) {
        self.crash(id);
        let Node { config, host, outside, disk, .. } = self.node(id);
        let mut log = Log::default();
        for (number, record) in &disk.log {
            log.fold(*number, Record::decode(record.clone()).expect("a record can be read"));
        }
        let durable = Durable { engine: MemoryEngine::open(disk.engine.clone()).into(), log };
        *host = Some(Host::boot(config, durable, disk.last, outside));
    }

    /// Starts a node from another disk.
    pub(crate) fn replace_disk(&mut self, node: NodeId, disk: Disk) {
        self.node(node).disk = disk;
        self.boot(node);
        self.configure(node);
    }

    /// Holds these messages from now on. Those that were held before are lost.
    pub(crate) fn hold(&mut self, holds: impl Fn(NodeId, NodeId, &Body) -> bool + 'static) {
        (self.holds, self.held) = (Box::new(holds), Vec::new());
    }

    /// Cuts some nodes off, and waits until all have noticed.
    pub(crate) fn split(&mut self, side: &[NodeId]) {
        let side = side.to_vec();
        self.hold(move |from, to, _| side.contains(&from) != side.contains(&to));
        self.tick(12);
    }

    pub(crate) fn heal(&mut self) {
        self.hold(|_, _, _| false);
    }

    /// Heals, and delivers the messages that were held.
    pub(crate) fn release(&mut self) {
        let held = std::mem::take(&mut self.held);
        self.heal();
        held.into_iter()
            .for_each(|(from, to, message)| self.step(to, Input::Deliver { from, message }));
        self.run();
    }

    fn step(&mut self, node: NodeId, input: Input<Eventual>) {
        if let Some(Node { config, host: Some(host), outside, .. }) = self.nodes.get_mut(&node) {
            host.step(config, input, outside);
        }
    }

    /// Syncs, delivers and works, until nothing is left to do at this time.
    pub(crate) fn run(&mut self) {
        while self.ids().into_iter().filter(|node| self.turn(*node)).count() > 0 {}
    }

    fn turn(&mut self, from: NodeId) -> bool {
        let Node { config, host: Some(host), outside, disk, is_stalled, is_slow, .. } =
            self.node(from)
        else {
            return false;
        };
        let has_work = std::mem::take(&mut outside.has_work) && !*is_slow;
        if has_work {
            host.step(config, Input::Fire(Timer::Work), outside);
        }
        let syncs = !*is_stalled && !outside.unsynced.is_empty();
        if syncs {
            disk.log.extend((disk.last + 1..).zip(outside.unsynced.drain(..)));
            disk.last = host.persisted();
            host.synced(config, disk.last, outside);
        }
        while disk.log.pop_front_if(|(number, _)| *number < outside.released).is_some() {}
        let visible = std::mem::take(&mut outside.visible);
        let has_acted = has_work || syncs || !visible.is_empty();
        for visible in visible {
            match visible {
                Visible::Reply { id, response } => drop(self.replies.insert(id, response)),
                Visible::Send { to, message } => self.carry(from, to, message),
            }
        }
        has_acted
    }

    fn carry(&mut self, from: NodeId, to: NodeId, message: Message) {
        if (self.holds)(from, to, &message.body) {
            return self.held.push((from, to, message));
        }
        self.messages.iter_mut().for_each(|messages| messages.push(message.clone()));
        if !matches!(message.body, Body::Heartbeat(_)) {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            self.bytes_sent += bytes.len() as u64;
            assert_eq!(Message::decode(bytes.into()).as_ref(), Ok(&message));
        }
        self.step(to, Input::Deliver { from, message });
    }

    pub(crate) fn tick(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now_ms += 100;
            self.ids().into_iter().for_each(|node| self.step(node, Input::Fire(Timer::Tick)));
            self.run();
        }
    }

    pub(crate) fn until(&mut self, what: &str, is_so: impl Fn(&Cluster) -> bool) {
        for _ in 0..150 {
            if is_so(self) {
                return;
            }
            self.tick(1);
        }
        let states = Vec::from_iter(self.stats());
        panic!("it never happens that {what}: {states:?}");
    }

    /// Heals, and waits until the homes are equal, and hints and tombstones are gone.
    pub(crate) fn converge(&mut self) {
        self.heal();
        self.until("hints are delivered", |it| it.stats().all(|stats| stats.hints == 0));
        self.until("the homes are equal", Cluster::are_homes_equal);
        self.until("tombstones go", |it| it.stats().all(|stats| stats.tombstones == 0));
        self.until("the homes are equal", Cluster::are_homes_equal);
    }

    pub(crate) fn elements(&self, node: NodeId) -> Vec<Element> {
        export(self.machine(node).engine(), None).map(|it| it.expect("it can be read")).collect()
    }

    fn are_homes_equal(&self) -> bool {
        let stored = BTreeMap::from_iter(self.live().map(|(node, _)| (node, self.elements(node))));
        let has = |home: &NodeId, element: &Element| {
            let at = stored[home].binary_search_by_key(&element.position(), Element::position);
            at.is_ok_and(|at| stored[home][at] == *element)
        };
        stored.iter().all(|(node, elements)| {
            let machine = self.machine(*node);
            elements.iter().all(|it| machine.homes(&it.key()).iter().all(|home| has(home, it)))
        })
    }

    pub(crate) fn submit(&mut self, node: NodeId, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.step(node, Input::Ask { id, request });
        id
    }

    pub(crate) fn begin(&mut self, node: NodeId, key: &str, command: Command) -> RequestId {
        let now = UnixMillis(self.now_ms + self.nodes[&node].clock_ahead_ms);
        self.submit(node, Request::Key { key: bytes(key), command, now })
    }

    pub(crate) fn wait(&mut self, id: RequestId) -> Response {
        self.run();
        self.until("a request is answered", |it| it.replies.contains_key(&id));
        self.replies.remove(&id).expect("it is answered")
    }

    pub(crate) fn ask(&mut self, node: NodeId, key: &str, command: Command) -> Response {
        let id = self.begin(node, key, command);
        self.wait(id)
    }

    /// Executes a command that must succeed.
    pub(crate) fn execute(&mut self, node: NodeId, key: &str, command: Command) -> Reply {
        self.ask(node, key, command)
            .unwrap_or_else(|error| panic!("{node} is unavailable: {error}"))
    }

    pub(crate) fn set(&mut self, node: NodeId, key: &str, value: &str) {
        self.execute(node, key, Command::Set(bytes(value)));
    }

    pub(crate) fn get(&mut self, node: NodeId, key: &str) -> Option<String> {
        let Reply::Value(value) = self.execute(node, key, Command::Get) else { panic!("no value") };
        value.map(|value| String::from_utf8_lossy(&value).into_owned())
    }

    /// Converges, and demands that every running node reads this.
    pub(crate) fn ends_with(&mut self, key: &str, value: Option<&str>, otherwise: &str) {
        self.converge();
        for node in Vec::from_iter(self.live().map(|(node, _)| node)) {
            assert_eq!(self.get(node, key).as_deref(), value, "{otherwise}");
        }
    }
}
