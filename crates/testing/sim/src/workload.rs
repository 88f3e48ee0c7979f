//! Workloads: the clients of a simulated cluster, and the judges of what they saw.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Host, NodeId, Protocol, RequestId};

use crate::counters::Counters;
use crate::disk::Loss;
use crate::faults::{FAULTS_MAX, Fault, Scheduled};
use crate::node::{Event, Process, Shared, Waiting};
use crate::rng::Rng;
use crate::time::Time;

/// What clients do, and what must hold.
///
/// All that a workload does, it does from its callbacks, at the virtual time of the call. What it draws, it draws
/// from [`Clients::rng`].
pub trait Workload<P: Protocol> {
    /// The run begins. Every node has booted.
    fn start(&mut self, clients: &mut Clients<'_, P>);

    /// The time has come that was asked for with [`Clients::wake_after`].
    fn wake(&mut self, token: u64, clients: &mut Clients<'_, P>);

    /// A node has answered.
    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: P::Response,
        clients: &mut Clients<'_, P>,
    );

    /// A node has crashed, and takes with it the requests that it had not answered. Each *may have* happened, and
    /// will not be answered.
    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, P>,
    );

    /// A node has booted again.
    fn booted(&mut self, _node: NodeId, _clients: &mut Clients<'_, P>) {}

    /// A node has booted and has lost its memory: what it held durably is gone. The workload tells the node, or lets it find
    /// out, and also says when the node is [whole again](Clients::mark_whole).
    fn lost_memory(&mut self, _node: NodeId, _loss: Loss, _clients: &mut Clients<'_, P>) {}

    /// Some node is about to take a message.
    fn delivers(&mut self, _message: &P::Message) {}

    /// The [damaged](Clients::damaged) node is about to take a message.
    fn reaches_damaged(&mut self, _from: NodeId, _message: &P::Message, _cluster: &Cluster<'_, P>) {
    }

    /// A node has taken a step, and all its answers were handed out. The moment for a workload that strikes where it
    /// hurts; see [`Clients::inflict`].
    fn stepped(&mut self, _node: NodeId, _clients: &mut Clients<'_, P>) {}

    /// Everything is well from here on: progress may be demanded.
    fn healed(&mut self, _clients: &mut Clients<'_, P>) {}

    /// Whether a node that is down stays down although everything has healed, so that the others must make progress without it.
    /// It boots as soon as this is false.
    fn keeps_down(&self, _node: NodeId) -> bool {
        false
    }

    /// Looks at all live nodes after a step of one of them. An error ends the run as a failure.
    fn invariant(&mut self, _stepped: NodeId, _cluster: &Cluster<'_, P>) -> Result<(), String> {
        Ok(())
    }

    /// Whether there is nothing left to wait for. Ends the run once everything has healed.
    fn is_done(&self) -> bool {
        false
    }

    /// The verdict on the whole run.
    fn verdict(&mut self, cluster: &Cluster<'_, P>) -> Result<(), String>;
}

/// With a borrowed workload, the simulator is compiled once for a protocol, and not once for each type of workload.
impl<P: Protocol> Workload<P> for &mut (dyn Workload<P> + '_) {
    fn start(&mut self, clients: &mut Clients<'_, P>) {
        (**self).start(clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, P>) {
        (**self).wake(token, clients);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: P::Response,
        clients: &mut Clients<'_, P>,
    ) {
        (**self).reply(node, id, response, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, P>,
    ) {
        (**self).crashed(node, orphans, clients);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, P>) {
        (**self).booted(node, clients);
    }

    fn lost_memory(&mut self, node: NodeId, loss: Loss, clients: &mut Clients<'_, P>) {
        (**self).lost_memory(node, loss, clients);
    }

    fn delivers(&mut self, message: &P::Message) {
        (**self).delivers(message);
    }

    fn reaches_damaged(&mut self, from: NodeId, message: &P::Message, cluster: &Cluster<'_, P>) {
        (**self).reaches_damaged(from, message, cluster);
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, P>) {
        (**self).stepped(node, clients);
    }

    fn healed(&mut self, clients: &mut Clients<'_, P>) {
        (**self).healed(clients);
    }

    fn keeps_down(&self, node: NodeId) -> bool {
        (**self).keeps_down(node)
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, P>) -> Result<(), String> {
        (**self).invariant(stepped, cluster)
    }

    fn is_done(&self) -> bool {
        (**self).is_done()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, P>) -> Result<(), String> {
        (**self).verdict(cluster)
    }
}

/// The nodes, to look at.
pub struct Cluster<'a, P: Protocol> {
    pub(crate) now: Time,
    pub(crate) machines: crate::Machines,
    pub(crate) hosts: &'a [Option<Host<P>>],
}

impl<'a, P: Protocol> Cluster<'a, P> {
    /// The virtual time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// How the nodes form machines.
    pub fn layout(&self) -> crate::Machines {
        self.machines
    }

    /// The names of all nodes, live or not.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<P> {
        (1..=self.hosts.len() as u64).map(NodeId)
    }

    /// The state of a node, unless it is down.
    pub fn state(&self, node: NodeId) -> Option<&'a P> {
        self.host(node).map(Host::state)
    }

    /// The host of a node, unless it is down.
    pub fn host(&self, node: NodeId) -> Option<&'a Host<P>> {
        let place = node.0.checked_sub(1)?;
        self.hosts.get(usize::try_from(place).ok()?)?.as_ref()
    }

    /// The nodes that are not down, with their states.
    pub fn live(&self) -> impl Iterator<Item = (NodeId, &'a P)> + use<'a, P> {
        let numbered = self.hosts.iter().zip(1..);
        numbered.filter_map(|(host, id)| Some((NodeId(id), host.as_ref()?.state())))
    }
}

/// The hands of a workload.
pub struct Clients<'a, P: Protocol> {
    pub(crate) hosts: &'a [Option<Host<P>>],
    pub(crate) processes: &'a mut [Process<P>],
    pub(crate) shared: &'a mut Shared<P>,
    /// Is added to the tokens of wake-ups.
    pub(crate) first_token: u64,
}

impl<P: Protocol> Clients<'_, P> {
    /// The virtual time.
    pub fn now(&self) -> Time {
        self.shared.now
    }

    /// The seed of the run.
    pub fn seed(&self) -> u64 {
        self.shared.seed
    }

    /// The workload's own source of chance, which nothing else draws from.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.shared.workload_rng
    }

    /// The nodes, to look at.
    pub fn cluster(&self) -> Cluster<'_, P> {
        Cluster { now: self.shared.now, machines: self.shared.machines, hosts: self.hosts }
    }

    /// Any node, live or not.
    pub fn any_node(&mut self) -> NodeId {
        NodeId(self.shared.workload_rng.below(self.hosts.len() as u64) + 1)
    }

    /// The first event loop of any machine, live or not.
    pub fn any_machine(&mut self) -> NodeId {
        let node = self.any_node();
        self.shared.machines.machine_of(node)
    }

    /// The first event loops of all machines that have not [stopped for good](Clients::retire).
    pub fn machines(&self) -> Vec<NodeId> {
        self.cluster()
            .nodes()
            .take(self.shared.machines.count)
            .filter(|node| !self.is_retired(*node))
            .collect()
    }

    /// How the nodes form machines.
    pub fn layout(&self) -> crate::Machines {
        self.shared.machines
    }

    /// How much longer a node is paused; none if it is not.
    pub fn paused_for(&self, node: NodeId) -> Option<Duration> {
        let until = self.processes[node.0 as usize - 1].paused_until;
        (until > self.shared.now).then(|| until - self.shared.now)
    }

    /// The delay of a message that a workload sends between two nodes; none if the network loses it.
    pub fn carry(&mut self, from: NodeId, to: NodeId) -> Option<Duration> {
        if from == to {
            return Some(Duration::ZERO);
        }
        let Shared { network, now, workload_rng, .. } = &mut *self.shared;
        let link = (from.0 as usize - 1, to.0 as usize - 1);
        Some(network.carry(link, *now, workload_rng, &mut Counters::default()).ok()?.at - *now)
    }

    /// What has happened so far.
    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// How many messages a node has sent since its boot.
    pub fn sent_by(&self, node: NodeId) -> u64 {
        self.processes[node.0 as usize - 1].sent
    }

    /// Whether everything has healed.
    pub fn is_healed(&self) -> bool {
        self.shared.is_healed
    }

    /// Whether everything has healed, and all messages from before have arrived. On a link that keeps order, a late one holds
    /// up those behind it.
    pub fn is_calm(&self) -> bool {
        self.shared.is_healed && self.shared.now >= self.shared.network.clear_at
    }

    /// Puts a request to a node. None if the node is down: then the request *did not* happen.
    pub fn ask(&mut self, node: NodeId, request: P::Request) -> Option<RequestId> {
        self.cluster().host(node)?;
        self.shared.requests += 1;
        self.shared.counters.asked += 1;
        let id = RequestId(self.shared.requests);
        let process = &mut self.processes[node.0 as usize - 1];
        process.outstanding.insert(id);
        process.inbox.push_back(Waiting::Ask { id, request });
        process.rouse(self.shared);
        Some(id)
    }

    /// Calls [`Workload::wake`] with that token, after that time.
    pub fn wake_after(&mut self, after: Duration, token: u64) {
        let at = self.shared.now + after;
        self.shared.queue.schedule(at, Event::Wake { token: self.first_token + token });
    }

    /// The same clients for one of several workloads in a run: the tokens of its wake-ups are counted from `first_token`.
    pub fn with_tokens_from(&mut self, first_token: u64) -> Clients<'_, P> {
        Clients { hosts: self.hosts, processes: self.processes, shared: self.shared, first_token }
    }

    /// The newest request to any node. Ids are counted from 1.
    pub fn last_request(&self) -> RequestId {
        RequestId(self.shared.requests)
    }

    /// Whether a node's machine has [stopped for good](Clients::retire).
    pub fn is_retired(&self, node: NodeId) -> bool {
        self.shared.retired.contains(&self.shared.machines.machine_of(node))
    }

    /// The node that has lost its memory and is not whole again, if there is one. While there is, no other disk is ruined.
    pub fn damaged(&self) -> Option<NodeId> {
        self.shared.ruined.now.filter(|_| self.shared.ruined.is_lost)
    }

    /// Says that the [damaged](Clients::damaged) node knows again what it has to know; it must be up. The mark that it has
    /// lost its memory goes, and another disk may be ruined.
    pub fn mark_whole(&mut self, node: NodeId) {
        if self.damaged() == Some(node) && self.cluster().host(node).is_some() {
            self.shared.ruined.is_to_mend = true;
        }
    }

    /// Says whether all disks are spared from ruin. A protocol may treat a node as [damaged](Clients::damaged) although its
    /// disk is whole. A loss of memory would then be one too many.
    pub fn spare_disks(&mut self, are_spared: bool) {
        self.shared.ruined.are_all_spared = are_spared;
    }

    /// From now on, a message is lost unless `passes` accepts its sender and its receiver, as a transport may refuse a peer.
    pub fn screen(&mut self, passes: impl Fn(NodeId, NodeId) -> bool + 'static) {
        self.shared.screen = Some(Box::new(passes));
    }

    /// Stops a node for good: it does not boot again, not even once everything has healed. This is allowed at any time.
    pub fn retire(&mut self, node: NodeId) {
        if self.shared.retired.insert(node) {
            self.inflict(Fault::Crash { node, down: Duration::ZERO, mid_write: false });
        }
    }

    /// Injects a fault now, beside those of the schedule. Once everything has healed, only one fault is allowed: the upgrade
    /// of a node to the next version, as an operator would do it. The fault is not part of the plan: when the plan is run
    /// again, the workload injects it again, and shrinking cannot remove it.
    pub fn inflict(&mut self, fault: Fault) {
        let shared = &mut *self.shared;
        // Those that a seed draws are named 0 to `FAULTS_MAX - 1`, however many are left.
        let index = FAULTS_MAX as u32 + shared.inflicted;
        shared.inflicted += 1;
        let place = shared.faults.len() as u32;
        shared.faults.push(Scheduled { index, at: shared.now, fault });
        shared.queue.schedule(shared.now, Event::Strike { fault: place });
    }
}
