//! Runs coordinators and recovery as the server does: as tasks of a node's process, which die with it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_multiraft::tasks::{CallId, Polled, Tasks};
use quorate_node::error::Error;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis::cross_shard::Orphan;
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_duties::orphans::GetOrphans;
use quorate_redis_duties::{ClientCommand, SlotCommand, SlotSeries};
use quorate_redis_transaction::{Unavailable, recover};
use quorate_sim::{Clients, Cluster, Fault, Workload};

use super::Profile;
use super::client::{Answer, Call, Client, Mishap, Phase, Process};
use super::history::Recorder;
use super::model::{LISTS, OneServer};
use super::requests::Request;
use super::scenarios::{self, Event};
use crate::ensemble::Part;
use crate::members;
use crate::replicas::Replicas;
use crate::slots::{ask, has_keyspace};

const TICK: Duration = Duration::from_millis(250);
const PAUSES: Range<Duration> = Duration::from_millis(1)..Duration::from_secs(1);
/// How long a request on a hot key may take. The load lasts longer, so a request that starves is late.
const HOT_LATENCY_MAX: Duration = Duration::from_secs(10);

/// The workload of one run.
pub(crate) struct Transactions {
    pub(in crate::slots) profile: Profile,
    process: Rc<Process>,
    hosts: SortedMap<NodeId, Host>,
    timers: SortedMap<u64, Timer>,
    last_timer: u64,
    /// Each request has a client of its own, whose number is its token.
    last_client: u64,
    schedule: Vec<(Duration, Event)>,
    recorder: Recorder,
    /// The clients that have left.
    departed: SortedSet<u64>,
    violation: Option<String>,
    recoveries: u64,
    is_over: bool,
}

/// The tasks on one node.
#[derive(Default)]
struct Host {
    tasks: Tasks<Call, Answer, Option<Orphan>>,
    asked: SortedMap<RequestId, CallId>,
    /// Since when each client waits.
    clients: SortedMap<u64, Duration>,
    recovering: SortedSet<Orphan>,
}

enum Timer {
    Tick,
    NextRequest,
    Sleep(NodeId, CallId),
    Repeat(NodeId, Slot, Command),
    Leave(u64, Cancellation),
    Scheduled(Event),
}

impl Transactions {
    pub(crate) fn new(profile: Profile, mutants: Mutants) -> Self {
        Transactions {
            profile,
            process: Rc::new(Process { mutants, ..Process::default() }),
            hosts: SortedMap::new(),
            timers: SortedMap::new(),
            last_timer: 0,
            last_client: 0,
            schedule: Vec::new(),
            recorder: Recorder::default(),
            departed: SortedSet::new(),
            violation: None,
            recoveries: 0,
            is_over: false,
        }
    }

    pub(super) fn with_schedule(self, schedule: Vec<(Duration, Event)>) -> Self {
        Transactions { schedule, ..self }
    }

    pub(super) fn send(
        &mut self,
        node: NodeId,
        request: Request,
        mishap: Option<(Phase, Mishap)>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.last_client += 1;
        let (number, host) = (self.last_client, self.hosts.entry(node).or_default());
        host.clients.insert(number, clients.now().since_start());
        host.tasks.start(|mailbox| {
            let client = Client::new(mailbox, self.process.clone(), mishap);
            Box::pin(async move {
                client.run(number, request).await;
                None
            })
        });
        self.poll(node, clients);
    }

    /// Starts a client of another workload in some node's process. Returns false if that node cannot serve it.
    pub(in crate::slots) fn start_client<F: Future<Output = ()> + 'static>(
        &mut self,
        clients: &mut Clients<'_, Node>,
        act: impl FnOnce(Client) -> F,
    ) -> bool {
        let Some(node) = any_server(clients) else { return false };
        let mishap = self.strikes(3, clients).then(|| Mishap::draw(clients.rng()));
        self.hosts.entry(node).or_default().tasks.start(|mailbox| {
            let acting = act(Client::new(mailbox, self.process.clone(), mishap));
            Box::pin(async move {
                acting.await;
                None
            })
        });
        self.poll(node, clients);
        true
    }

    fn arm(&mut self, after: Duration, timer: Timer, clients: &mut Clients<'_, Node>) {
        self.last_timer += 1;
        self.timers.insert(self.last_timer, timer);
        clients.wake_after(after, self.last_timer);
    }

    fn next_request(&mut self, clients: &mut Clients<'_, Node>) {
        let is_early = self.profile.has_hot_key
            && clients.cluster().live().any(|(_, node)| node.directory().is_empty());
        let Some(node) = any_server(clients).filter(|_| !is_early) else {
            return self.arm(TICK, Timer::NextRequest, clients);
        };
        self.profile.requests -= 1;
        let (token, has_mishap) = (self.last_client as i64 + 1, self.strikes(12, clients));
        let is_large = self.profile.has_large_requests && token % 50 == 10;
        let request = match is_large {
            true => Request::draw_large(clients.rng(), token),
            false => Request::draw(
                clients.rng(),
                token,
                if self.profile.has_hot_key { 1..2 } else { LISTS },
            ),
        };
        let mishap = (has_mishap || is_large).then(|| Mishap::draw(clients.rng()));
        self.send(node, request, mishap, clients);
    }

    fn strikes(&self, one_in: u64, clients: &mut Clients<'_, Node>) -> bool {
        self.profile.has_mishaps && !clients.is_healed() && clients.rng().below(one_in) == 0
    }

    fn end_request(
        &mut self,
        client: u64,
        outcome: Result<Reply, Unavailable>,
        clients: &mut Clients<'_, Node>,
    ) {
        if self.profile.has_hot_key && matches!(outcome, Err(_) | Ok(Reply::Refused(_))) {
            self.violation = Some(format!("a transaction has failed without a fault: {outcome:?}"));
        }
        // In a scenario, a client leaves only while its request waits. After other faults, the request may be in a log.
        let is_abandoned = self.departed.remove(&client) && !self.profile.has_mishaps;
        if is_abandoned && !matches!(outcome, Err(Unavailable::NotDone(_))) {
            self.violation =
                Some(format!("a waiting request has outlived its client: {outcome:?}"));
        }
        let pause = match outcome {
            Err(_) => TICK,
            Ok(_) if self.profile.has_hot_key => Duration::ZERO,
            Ok(_) => clients.rng().duration_by_magnitude(&PAUSES),
        };
        if let Err(violation) = self.recorder.end(client, outcome, clients.now().0) {
            self.violation = Some(violation);
        }
        self.arm(pause, Timer::NextRequest, clients);
    }

    fn tick(&mut self, clients: &mut Clients<'_, Node>) {
        self.arm(TICK, Timer::Tick, clients);
        if !has_keyspace(clients) {
            return;
        }
        for node in clients.cluster().nodes() {
            clients.ask(node, NodeRequest::new(DEFAULT_GROUP, GetOrphans.into()));
        }
        let oldest = self.hosts.values().flat_map(|host| host.clients.values().copied()).min();
        if self.profile.has_hot_key
            && oldest.is_some_and(|since| since + HOT_LATENCY_MAX < clients.now().since_start())
        {
            self.violation = Some(format!("a transaction has not ended in {HOT_LATENCY_MAX:?}"));
        }
        if self.recorder.final_state.is_some() {
            self.is_over |= self.leftover(&clients.cluster()).is_none();
        } else if clients.is_calm()
            && self.profile.requests == 0
            && oldest.is_none()
            && let Some(node) = any_server(clients)
        {
            self.send(node, Request::read_all(), None, clients);
        }
    }

    fn poll(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.process.now.set(clients.now().since_start());
        self.process.shards.replace(shards_known_to(node, &clients.cluster()));
        while let Some(host) = self.hosts.get_mut(&node)
            && let Some(polled) = host.tasks.poll()
        {
            match polled {
                Polled::Calls(calls) => {
                    calls.into_iter().for_each(|(id, call)| self.execute(node, id, call, clients))
                }
                Polled::Done(orphan) => host.recovering.retain(|it| Some(it) != orphan.as_ref()),
            }
        }
    }

    fn execute(&mut self, node: NodeId, id: CallId, call: Call, clients: &mut Clients<'_, Node>) {
        let host = self.hosts.entry(node).or_default();
        if !matches!(call, Call::Ask(..) | Call::AskUnless(..) | Call::Series(_) | Call::Sleep(_)) {
            host.tasks.answer(id, Ok(Reply::Done));
        }
        match call {
            Call::Ask(slot, command) => {
                match ask(node, slot, command.clone(), clients) {
                    Some(request) => host.asked.extend([(request, id)]),
                    None => host.tasks.answer(id, Err(Error::NoLeader)),
                }
                if command.as_cross_shard().is_some() && self.strikes(60, clients) {
                    let after = clients.rng().duration_by_magnitude(&PAUSES);
                    self.arm(after, Timer::Repeat(node, slot, command), clients);
                }
            }
            Call::AskUnless(slot, command, departure) => {
                let request =
                    SlotCommand { slot, command, at: UnixMillis(clients.now().0 / 1_000_000) };
                let body = ClientCommand { request, departure }.into();
                match clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body)) {
                    Some(request) => host.asked.extend([(request, id)]),
                    None => host.tasks.answer(id, Err(Error::NoLeader)),
                }
            }
            Call::Series(steps) => {
                let writes = steps.iter().any(|(_, step)| !step.is_read());
                let body = SlotSeries { steps, at: UnixMillis(clients.now().0 / 1_000_000) }.into();
                match clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body)) {
                    Some(request) => host.asked.extend([(request, id)]),
                    None => host.tasks.answer(id, Err(Error::NoLeader)),
                }
                if writes && self.strikes(4, clients) {
                    clients.inflict(Fault::Crash { node, down: TICK, mid_write: true });
                }
            }
            Call::Leave(client, after, departure) => {
                self.arm(after, Timer::Leave(client, departure), clients)
            }
            Call::Sleep(time) => self.arm(time, Timer::Sleep(node, id), clients),
            Call::Crash(slot) => {
                if let Some(node) = leader_of(slot, &clients.cluster()) {
                    clients.inflict(Fault::Crash { node, down: TICK, mid_write: false });
                }
            }
            Call::Invoke(client, request) => self.recorder.invoke(client, request, clients.now().0),
            Call::Return(client, outcome) => {
                host.clients.remove(&client);
                self.end_request(client, outcome, clients);
            }
        }
    }

    /// Something that a replica still keeps for a transaction.
    fn leftover(&self, cluster: &Cluster<'_, Node>) -> Option<String> {
        cluster.live().find_map(|(id, node)| {
            node.slot_shards().find_map(|(group, shard)| {
                let journal = shard.state.store.journal();
                let kinds = [
                    (journal.prepared().next().is_some(), "prepared writes"),
                    (shard.state.has_locks(), "a lock"),
                    (self.profile.awaits_forgetting && !journal.is_empty(), "a decision"),
                ];
                let (_, what) = kinds.into_iter().find(|(is_left, _)| *is_left)?;
                Some(format!("{id} still has {what} in {group}"))
            })
        })
    }
}

impl Part for Transactions {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        [&self.recorder.tally()[..], &[("recoveries of Redis transactions", self.recoveries)]]
            .concat()
    }

    fn handles_locks(&self) -> bool {
        true
    }
}

impl Workload<Node> for Transactions {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.arm(TICK, Timer::Tick, clients);
        (0..self.profile.clients).for_each(|_| self.arm(TICK, Timer::NextRequest, clients));
        for (at, event) in std::mem::take(&mut self.schedule) {
            self.arm(at, Timer::Scheduled(event), clients);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match self.timers.remove(&token) {
            Some(Timer::Tick) => self.tick(clients),
            Some(Timer::NextRequest) if self.profile.requests > 0 => self.next_request(clients),
            Some(Timer::Sleep(node, id)) => {
                self.hosts.entry(node).or_default().tasks.answer(id, Ok(Reply::Done));
                self.poll(node, clients);
            }
            Some(Timer::Repeat(node, slot, command)) => {
                ask(node, slot, command, clients);
            }
            Some(Timer::Leave(client, departure)) => {
                departure.cancel();
                self.departed.insert(client);
            }
            Some(Timer::Scheduled(event)) => scenarios::play(event, self, clients),
            Some(Timer::NextRequest) | None => {}
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let host = self.hosts.entry(node).or_default();
        match (host.asked.remove(&id), response.reply::<GetOrphans>().cloned()) {
            (Some(call), _) => {
                host.tasks.answer(call, response.into_reply::<SlotCommand>().flatten())
            }
            (None, Some(orphans)) => {
                for orphan in orphans.into_iter().filter(|it| host.recovering.insert(it.clone())) {
                    self.recoveries += 1;
                    host.tasks.start(|mailbox| {
                        let client = Client::new(mailbox, self.process.clone(), None);
                        Box::pin(async move {
                            recover(&client, orphan.clone()).await;
                            Some(orphan)
                        })
                    });
                }
            }
            (None, _) => return,
        }
        self.poll(node, clients);
    }

    fn crashed(&mut self, node: NodeId, _: &BTreeSet<RequestId>, clients: &mut Clients<'_, Node>) {
        self.timers.retain(|_, timer| !matches!(timer, Timer::Sleep(host, _) if *host == node));
        for client in self.hosts.remove(&node).unwrap_or_default().clients.into_keys() {
            self.end_request(
                client,
                Err(Unavailable::Unknown("its node has crashed".into())),
                clients,
            );
        }
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        self.profile.requests = self.profile.requests.min(20);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.is_over
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if !self.is_over {
            let why = self.leftover(cluster).unwrap_or_else(|| "a request has no reply".into());
            return Err(format!("Redis transactions have not ended: {why}"));
        }
        self.recorder.check(&OneServer { has_exact_clocks: self.profile.has_exact_clocks })
    }
}

/// A random machine, if it is up and knows the keyspace.
fn any_server(clients: &mut Clients<'_, Node>) -> Option<NodeId> {
    Some(clients.any_machine())
        .filter(|node| !shards_known_to(*node, &clients.cluster()).is_empty())
}

fn shards_known_to(node: NodeId, cluster: &Cluster<'_, Node>) -> Vec<SlotRange> {
    let shards = cluster.state(node).into_iter().flat_map(|node| node.directory().shards());
    let ends = shards.map(|shard| shard.slots().into_inner());
    ends.filter_map(|(first, last)| SlotRange::new(Slot::new(first)?, Slot::new(last)?)).collect()
}

/// Of the nodes that take themselves for the leader of a slot, the one with the oldest term.
pub(super) fn leader_of(slot: Slot, cluster: &Cluster<'_, Node>) -> Option<NodeId> {
    let group = members::directory(cluster).shard_of(slot.number())?.group();
    let leaders = members::rafts(group, cluster).into_iter().filter(|(_, raft)| raft.is_leader());
    leaders.min_by_key(|(_, raft)| raft.term()).map(|(node, _)| node)
}
