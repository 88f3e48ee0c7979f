//! What a process does for the memory limit: it carries the questions of its event loops to the shards, and the replies back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_node::event_loops::LoopRequest;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis::Slot;
use quorate_sim::{Clients, Cluster, Workload};

use crate::ensemble::Part;

const POLL_EVERY: Duration = Duration::from_millis(10);

/// The requests in flight.
#[derive(Default)]
pub(super) struct CensusCarrier {
    polls: BTreeMap<NodeId, RequestId>,
    questions: BTreeMap<(NodeId, RequestId), Slot>,
}

impl Part for CensusCarrier {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

impl Workload<Node> for CensusCarrier {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(POLL_EVERY, 0);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        for node in clients.cluster().nodes() {
            if !self.polls.contains_key(&node) {
                self.polls.extend(tell(node, LoopRequest::Census, clients).map(|id| (node, id)));
            }
        }
        clients.wake_after(POLL_EVERY, token);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        match (response, self.questions.remove(&(node, id))) {
            (NodeResponse::Census(questions), _) if self.polls.get(&node) == Some(&id) => {
                self.polls.remove(&node);
                for (slot, command) in questions {
                    self.questions.extend(
                        super::ask(node, slot, command, clients).map(|id| ((node, id), slot)),
                    );
                }
            }
            (NodeResponse::Slot(result), Some(slot)) => {
                tell(node, LoopRequest::Report { slot, reply: result.ok() }, clients);
            }
            _ => {}
        }
    }

    fn crashed(&mut self, node: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        self.polls.remove(&node);
        self.questions.retain(|(asked, _), _| *asked != node);
    }

    fn is_done(&self) -> bool {
        true
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}

fn tell(node: NodeId, request: LoopRequest, clients: &mut Clients<'_, Node>) -> Option<RequestId> {
    clients.ask(node, NodeRequest::new(DEFAULT_GROUP, RequestBody::Loops(request)))
}
