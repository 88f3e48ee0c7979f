//! Several workloads in one cluster. Each gets its own wake-ups and replies, and need not know of the others.

use std::collections::BTreeSet;

use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_duties::Call;
use quorate_node::error::Error;
use quorate_node::service::NodeResponse;
use quorate_node::{Envelope, Node};
use quorate_redis::{Refusal, Reply};
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Clients, Cluster, Loss, Workload};

/// The tokens of a part's wake-ups are below this.
const TOKENS_PER_PART: u64 = 1 << 32;

/// How often runs saw something, by its name.
pub type Tallies = SortedMap<&'static str, u64>;

/// Clients with their checks, or a hazard.
pub(crate) trait Part: Workload<Node> {
    /// How often it saw each thing that the tests demand to happen.
    fn tally(&self) -> Vec<(&'static str, u64)>;

    /// Whether an unanswered request of this part is an etcd client's, and not an operator's.
    fn is_etcd_client(&self, _node: NodeId, _id: RequestId) -> bool {
        false
    }

    /// Whether it repeats a Redis command that has met a lock, as the API does. Other parts are told that theirs did not happen.
    fn handles_locks(&self) -> bool {
        false
    }

    /// Sees each reply to any part, before its owner does.
    fn observe(&mut self, _node: NodeId, _response: &NodeResponse, _is_etcd_client: bool) {}
}

/// The parts of a run. It ends when all are done.
#[derive(Default)]
pub(crate) struct Ensemble {
    parts: Vec<Box<dyn Part>>,
    /// The part that has sent each request, by the request's id.
    owners: Vec<usize>,
}

impl Ensemble {
    pub(crate) fn of(part: impl Part + 'static) -> Self {
        Ensemble::default().with(part)
    }

    pub(crate) fn with(mut self, part: impl Part + 'static) -> Self {
        self.parts.push(Box::new(part));
        self
    }

    pub(crate) fn with_if(self, is_wanted: bool, part: impl Part + 'static) -> Self {
        if is_wanted { self.with(part) } else { self }
    }

    pub(crate) fn tallies(&self) -> Tallies {
        let mut tallies = Tallies::new();
        for (name, count) in self.parts.iter().flat_map(|part| part.tally()) {
            *tallies.entry(name).or_default() += count;
        }
        tallies
    }

    fn call(
        &mut self,
        index: usize,
        clients: &mut Clients<'_, Node>,
        act: impl FnOnce(&mut dyn Part, &mut Clients<'_, Node>),
    ) {
        act(&mut *self.parts[index], &mut clients.with_tokens_from(index as u64 * TOKENS_PER_PART));
        self.owners.resize(clients.last_request().0 as usize + 1, index);
    }

    fn call_all(
        &mut self,
        clients: &mut Clients<'_, Node>,
        act: impl Fn(&mut dyn Part, &mut Clients<'_, Node>),
    ) {
        (0..self.parts.len()).for_each(|index| self.call(index, clients, &act));
    }
}

impl Workload<Node> for Ensemble {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.call_all(clients, |part, clients| part.start(clients));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let index = (token / TOKENS_PER_PART) as usize;
        self.call(index, clients, |part, clients| part.wake(token % TOKENS_PER_PART, clients));
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let owner = self.owners[id.0 as usize];
        let is_etcd_client = self.parts[owner].is_etcd_client(node, id);
        self.parts.iter_mut().for_each(|part| part.observe(node, &response, is_etcd_client));
        let response = match response.reply::<SlotCommand>() {
            Some(Ok(Reply::Refused(Refusal::Locked | Refusal::OtherShard)))
                if !self.parts[owner].handles_locks() =>
            {
                SlotCommand::answer(Err(Error::NoLeader))
            }
            _ => response,
        };
        self.call(owner, clients, |part, clients| part.reply(node, id, response, clients));
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.call_all(clients, |part, clients| part.crashed(node, orphans, clients));
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.call_all(clients, |part, clients| part.booted(node, clients));
    }

    fn lost_memory(&mut self, node: NodeId, loss: Loss, clients: &mut Clients<'_, Node>) {
        self.call_all(clients, |part, clients| part.lost_memory(node, loss, clients));
    }

    fn delivers(&mut self, message: &Envelope) {
        self.parts.iter_mut().for_each(|part| part.delivers(message));
    }

    fn reaches_damaged(&mut self, from: NodeId, message: &Envelope, cluster: &Cluster<'_, Node>) {
        self.parts.iter_mut().for_each(|part| part.reaches_damaged(from, message, cluster));
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.call_all(clients, |part, clients| part.stepped(node, clients));
    }

    fn healed(&mut self, clients: &mut Clients<'_, Node>) {
        self.call_all(clients, |part, clients| part.healed(clients));
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.parts.iter_mut().try_for_each(|part| part.invariant(stepped, cluster))
    }

    fn is_done(&self) -> bool {
        self.parts.iter().all(|part| part.is_done())
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.parts.iter_mut().try_for_each(|part| part.verdict(cluster))
    }
}
