//! What a process does between its event loops, around a workload that knows nothing of them.
//!
//! Each loop is told the state of root regularly, root is given the directories that the loop has come to, and a command that
//! reaches the wrong loop goes on to the right one. The parcels of etcd's shards are carried between the loops.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_node::error::Error;
use quorate_node::event_loops::{EventLoop, LoopRequest};
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{DEFAULT_GROUP, Envelope, Node};
use quorate_sim::{Clients, Cluster, Loss, Machines, Workload};

use crate::members;

/// If parcels are lost, it is one in so many.
const PARCELS_PER_LOSS: u64 = 200;
/// The token of the wake-ups at which loops are told of root. No client has it.
const TELL: u64 = u64::MAX;
/// Sometimes far longer than in production, so that loops act on old states.
const TELL_AFTER: std::ops::Range<Duration> = Duration::from_millis(5)..Duration::from_millis(900);

/// A workload on machines with several event loops.
pub(crate) struct InLoops<W> {
    pub(crate) workload: W,
    machines: Machines,
    /// Whether some parcels are lost while faults strike.
    pub(crate) loses_parcels: bool,
    /// The requests that the process has made itself.
    own: BTreeMap<(NodeId, RequestId), Purpose>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// To tell this loop of root, or root of this loop.
    Tell(NodeId),
    /// A request of the workload that was passed on.
    PassedOn(NodeId, RequestId),
    /// To wait for a parcel to this loop.
    Carry(NodeId),
}

impl<W: Workload<Node>> InLoops<W> {
    pub(crate) fn new(workload: W, machines: Machines) -> Self {
        InLoops { workload, machines, loses_parcels: false, own: BTreeMap::new() }
    }

    /// Returns whether the node is up.
    fn ask(
        &mut self,
        node: NodeId,
        body: RequestBody,
        purpose: Purpose,
        clients: &mut Clients<'_, Node>,
    ) -> bool {
        let id = clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body));
        self.own.extend(id.map(|id| ((node, id), purpose)));
        id.is_some()
    }

    fn tell_all(&mut self, clients: &mut Clients<'_, Node>) {
        for other in clients.cluster().nodes().skip(self.machines.count) {
            let body = RequestBody::Loops(LoopRequest::Root);
            self.ask(self.machines.machine_of(other), body, Purpose::Tell(other), clients);
        }
        if !members::directory(&clients.cluster()).ranges().is_empty() {
            for other in clients.cluster().nodes().skip(self.machines.count) {
                let first = self.machines.machine_of(other);
                self.await_parcel(first, other, clients);
                self.await_parcel(other, first, clients);
            }
        }
        let after = clients.rng().duration_by_magnitude(&TELL_AFTER);
        clients.wake_after(after, TELL);
    }

    /// Does nothing if the process waits for that parcel already.
    fn await_parcel(&mut self, from: NodeId, to: NodeId, clients: &mut Clients<'_, Node>) {
        if !self
            .own
            .iter()
            .any(|((node, _), purpose)| (*node, *purpose) == (from, Purpose::Carry(to)))
        {
            let request =
                LoopRequest::AwaitParcel { to: EventLoop(self.machines.loop_of(to) as u32) };
            self.ask(from, RequestBody::Loops(request), Purpose::Carry(to), clients);
        }
    }

    fn carry(
        &mut self,
        (from, to): (NodeId, NodeId),
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        if let NodeResponse::Parcel(Some(parcel)) = response
            && (!self.loses_parcels
                || clients.is_calm()
                || clients.rng().below(PARCELS_PER_LOSS) > 0)
        {
            self.ask(
                to,
                RequestBody::Loops(LoopRequest::Parcel(parcel)),
                Purpose::Tell(to),
                clients,
            );
        }
        self.await_parcel(from, to, clients);
    }

    fn go_on_telling(
        &mut self,
        other: NodeId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let (node, request) = match response {
            NodeResponse::Root(root) => (other, LoopRequest::Follow(root)),
            NodeResponse::DueDirectory(Some(directory)) => {
                (self.machines.machine_of(other), LoopRequest::Propose(directory))
            }
            _ => return,
        };
        self.ask(node, RequestBody::Loops(request), Purpose::Tell(other), clients);
    }

    /// Gives the workload its answer, or passes its request on.
    fn answer(
        &mut self,
        (node, id): (NodeId, RequestId),
        mut response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        if let NodeResponse::OtherLoop(body) = response {
            let RequestBody::Slot { slot, .. } = *body else { panic!("{body:?} was given back") };
            let EventLoop(number) = EventLoop::of(slot.number(), self.machines.loops as u32);
            let right = self.machines.node(self.machines.machine_of(node), number as usize);
            if self.ask(right, *body, Purpose::PassedOn(node, id), clients) {
                return;
            }
            response = NodeResponse::Slot(Err(Error::NoLeader));
        }
        self.workload.reply(node, id, response, clients);
    }
}

impl<W: Workload<Node>> Workload<Node> for InLoops<W> {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.workload.start(clients);
        if self.machines.loops > 1 {
            self.tell_all(clients);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            TELL => self.tell_all(clients),
            token => self.workload.wake(token, clients),
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        match self.own.remove(&(node, id)) {
            Some(Purpose::Tell(other)) => self.go_on_telling(other, response, clients),
            Some(Purpose::Carry(to)) => self.carry((node, to), response, clients),
            Some(Purpose::PassedOn(node, id)) => self.answer((node, id), response, clients),
            None => self.answer((node, id), response, clients),
        }
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for orphan in orphans {
            if let Some(Purpose::PassedOn(asked, id)) = self.own.remove(&(node, *orphan)) {
                self.workload.reply(asked, id, NodeResponse::Slot(Err(Error::TimedOut)), clients);
            }
        }
        self.workload.crashed(node, orphans, clients);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.workload.booted(node, clients);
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
                if ends.any(|slot| EventLoop::of(slot.number(), self.machines.loops as u32) != here)
                {
                    return Err(format!("{id} has {group}, whose slots are in another event loop"));
                }
            }
        }
        self.workload.verdict(cluster)
    }
}
