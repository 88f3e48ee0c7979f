//! The operator of a cluster without shards: it adds the last node, and removes any member.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_duties::root_calls::ChangeMembers;
use quorate_node::service::{MemberChange, NodeRequest, NodeResponse};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Clients, Cluster, Workload};

use super::NODES;
use super::clients::leader;
use crate::ensemble::Part;
use crate::members;

const PAUSE: Duration = Duration::from_millis(100);
/// A step is taken after about so many pauses.
const PAUSES_PER_STEP: u64 = 15;

/// See the module.
pub(super) struct Operator {
    changes_members: bool,
    leaver: Option<NodeId>,
    has_left: bool,
}

impl Operator {
    pub(super) fn new(changes_members: bool) -> Self {
        Operator { changes_members, leaver: None, has_left: false }
    }

    fn next_change(&mut self, clients: &mut Clients<'_, Node>) -> Option<MemberChange> {
        let root = members::committed(DEFAULT_GROUP, &clients.cluster())?.clone();
        let is_time = clients.rng().below(PAUSES_PER_STEP) == 0;
        let node = NodeId(NODES as u64);
        match self.leaver {
            Some(node) if root.get(node).is_some() => return Some(MemberChange::Remove { node }),
            // After crashes, the running nodes may not know yet that the leaver has ever joined.
            Some(leaver)
                if root.members.len() == NODES - 1 && (leaver != node || clients.is_calm()) =>
            {
                clients.retire(leaver);
                self.has_left = true;
            }
            Some(_) => {}
            None if root.is_voter(node) => self.leaver = is_time.then(|| clients.any_node()),
            None if root.get(node).is_some() => return Some(MemberChange::Promote { node }),
            None => {
                let peer_urls = vec![format!("http://{node}")];
                return is_time.then_some(MemberChange::Add { node, peer_urls, is_learner: true });
            }
        }
        None
    }
}

impl Part for Operator {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        vec![("members replaced under eventual keys", self.has_left.into())]
    }
}

impl Workload<Node> for Operator {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(PAUSE, 0);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        clients.wake_after(PAUSE, token);
        if !self.is_done()
            && let Some(change) = self.next_change(clients)
            && let Some(leader) = leader(&clients.cluster())
        {
            clients.ask(leader, NodeRequest::new(DEFAULT_GROUP, ChangeMembers(change).into()));
        }
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.has_left || !self.changes_members
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if self.is_done() {
            Ok(())
        } else {
            Err(members::stalled("a member has yet to join or to leave", cluster))
        }
    }
}
