//! Machines with several event loops, around a workload that knows nothing of them.
//!
//! The server's duties connect the loops. A workload's Redis command that reaches the wrong loop goes on to the right one.
//!
//! With [`UNEQUAL`] layouts, each machine still has [`UNEQUAL_LOOPS`] simulated nodes. Those beyond its layout host nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::Call;
use quorate_etcd_keyspace::client::{DeliverParcel, connect_loops};
use quorate_node::directory::Directory;
use quorate_node::error::Error;
use quorate_node::event_loops::{self, EventLoop, LoopLayout};
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{DEFAULT_GROUP, Envelope, Node};
use quorate_redis_duties::{ClientCommand, SlotCommand};
use quorate_sim::{Clients, Cluster, Loss, Machines, Workload};

use crate::duties::Duties;
use crate::replicas::Replicas;

/// If parcels are lost, it is one in so many.
const PARCELS_PER_LOSS: u64 = 200;
/// The tokens of the duties' wake-ups are counted from here. No workload has such a token.
const DUTY_TOKENS: u64 = 1 << 62;
/// Sometimes far longer than in production, so that root learns late what the loops have changed.
const TELL_AFTER: std::ops::Range<Duration> = Duration::from_millis(5)..Duration::from_millis(900);

/// The loops of machines with 1, 2 and 4 data loops, and of a machine with the uniform layout. The list repeats.
pub(crate) const UNEQUAL: &[usize] = &[2, 3, UNEQUAL_LOOPS, UNEQUAL_LOOPS];
pub(crate) const UNEQUAL_LOOPS: usize = 5;

/// The layout of a machine.
pub(crate) fn layout_of(machines: Machines, machine: NodeId) -> LoopLayout {
    let place = (machine.0 as usize - 1) % UNEQUAL.len();
    match machines.readers.get(place).filter(|_| place + 1 < UNEQUAL.len()) {
        Some(loops) => LoopLayout::balanced(&Directory::default(), *loops as u32 - 1),
        None => LoopLayout::Uniform,
    }
}

/// The loop of a machine that has its eventual keys.
pub(crate) fn guest_of(machines: Machines, machine: NodeId) -> NodeId {
    machines.node(machine, layout_of(machines, machine).of_guest().0 as usize)
}

/// A workload on machines with several event loops.
pub(crate) struct InLoops<W> {
    pub(crate) workload: W,
    machines: Machines,
    /// None with one loop.
    duties: Option<Duties>,
    /// The workload's request behind each request that was passed on.
    passed_on: SortedMap<RequestId, (NodeId, RequestId)>,
}

impl<W: Workload<Node>> InLoops<W> {
    pub(crate) fn new(workload: W, machines: Machines, loses_parcels: bool) -> Self {
        let mut duties = Duties::new(Mutants::NONE, |node, _| {
            event_loops::start(node);
            connect_loops(node);
        });
        duties.sleeps = Some(TELL_AFTER);
        if loses_parcels {
            duties.requests_per_failure =
                |it| it.call::<DeliverParcel>().map(|_| PARCELS_PER_LOSS / 2);
        }
        let duties = (machines.loops > 1).then_some(duties);
        InLoops { workload, machines, duties, passed_on: SortedMap::new() }
    }

    fn in_duties(
        &mut self,
        clients: &mut Clients<'_, Node>,
        act: impl FnOnce(&mut Duties, &mut Clients<'_, Node>),
    ) {
        if let Some(duties) = &mut self.duties {
            act(duties, &mut clients.with_tokens_from(DUTY_TOKENS));
        }
    }

    /// Gives the workload its answer, or passes its request on.
    fn answer(
        &mut self,
        (node, id): (NodeId, RequestId),
        from: NodeId,
        mut response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        if let NodeResponse::OtherLoop(body) = response {
            let of_client = body.call::<ClientCommand>().map(|it| &it.request);
            let slot =
                of_client.or_else(|| body.call()).expect("only Redis commands are given back").slot;
            let machine = self.machines.machine_of(node);
            let mut loops = (0..self.machines.loops).map(|it| self.machines.node(machine, it));
            let home = loops.find_map(|it| {
                let state = clients.cluster().state(it).filter(|it| !it.directory().is_empty());
                state?.host().loop_of_slot(slot.number())
            });
            // A loop that lags behind root may not know yet that it has got the slot.
            let right =
                home.map(|it| self.machines.node(machine, it.0 as usize)).filter(|it| *it != from);
            if let Some(next) =
                right.and_then(|it| clients.ask(it, NodeRequest::new(DEFAULT_GROUP, body)))
            {
                self.passed_on.insert(next, (node, id));
                return;
            }
            response = SlotCommand::answer(Err(Error::NoLeader));
        }
        self.workload.reply(node, id, response, clients);
    }
}

impl<W: Workload<Node>> Workload<Node> for InLoops<W> {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.workload.start(clients);
        self.in_duties(clients, Duties::start);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token.checked_sub(DUTY_TOKENS) {
            Some(token) => self.in_duties(clients, |it, clients| it.wake(token, clients)),
            None => self.workload.wake(token, clients),
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        if self.duties.as_ref().is_some_and(|it| it.has_sent(id)) {
            return self.in_duties(clients, |it, clients| it.reply(node, id, response, clients));
        }
        let asked = self.passed_on.remove(&id).unwrap_or((node, id));
        self.answer(asked, node, response, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.in_duties(clients, |it, clients| it.crashed(node, orphans, clients));
        for orphan in orphans {
            if let Some((asked, id)) = self.passed_on.remove(orphan) {
                self.workload.reply(asked, id, SlotCommand::answer(Err(Error::TimedOut)), clients);
            }
        }
        self.workload.crashed(node, orphans, clients);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.workload.booted(node, clients);
        self.in_duties(clients, |it, clients| it.booted(node, clients));
    }

    fn lost_memory(&mut self, node: NodeId, loss: Loss, clients: &mut Clients<'_, Node>) {
        self.workload.lost_memory(node, loss, clients);
    }

    fn delivers(&mut self, message: &Envelope) {
        self.workload.delivers(message);
    }

    fn reaches_damaged(&mut self, from: NodeId, message: &Envelope, cluster: &Cluster<'_, Node>) {
        self.workload.reaches_damaged(from, message, cluster);
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.workload.stepped(node, clients);
    }

    fn healed(&mut self, clients: &mut Clients<'_, Node>) {
        self.workload.healed(clients);
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.workload.invariant(stepped, cluster)
    }

    fn is_done(&self) -> bool {
        self.workload.is_done()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        for (id, node) in cluster.live() {
            let here = EventLoop(self.machines.loop_of(id) as u32);
            for (group, shard) in node.slot_shards() {
                let mut ends =
                    shard.state.store.slots().iter().flat_map(|own| [own.first, own.last]);
                if ends.any(|slot| node.host().loop_of_slot(slot.number()) != Some(here))
                    && !node.directory().is_empty()
                {
                    return Err(format!("{id} has {group}, whose slots are in another event loop"));
                }
            }
        }
        self.workload.verdict(cluster)
    }
}
