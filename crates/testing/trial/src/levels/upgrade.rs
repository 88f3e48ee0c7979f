//! A rolling upgrade, beside the plan's random changes of version. The cluster must reach the new feature level.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_kv::request::Level;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Clients, Cluster, Fault, Version, Workload};

use super::{Levels, UPGRADE_TAKES};
use crate::ensemble::Part;
use crate::members;
use crate::versions::Versions;

/// The tokens of the wake-ups.
const ANNOUNCE: u64 = 0;
const UPGRADE: u64 = 1;

const BEGINS_AFTER: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(8);
const BETWEEN_NODES: Duration = Duration::from_millis(300);

/// See the module.
pub(crate) struct RollingUpgrade {
    levels: Levels,
    /// Whether the duties ask for the level, and announce it.
    has_all_duties: bool,
    violation: Option<String>,
    /// Whether the level rose while both keyspaces had shards and faults struck.
    rose_under_load: bool,
    is_done: bool,
}

impl RollingUpgrade {
    pub(crate) fn new(to: Level, versions: Versions, has_all_duties: bool) -> Self {
        let levels = Levels::new(ANNOUNCE, vec![DEFAULT_GROUP], to, versions);
        RollingUpgrade {
            levels,
            has_all_duties,
            violation: None,
            rose_under_load: false,
            is_done: false,
        }
    }
}

impl Part for RollingUpgrade {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let is_to_this_level = self.levels.next == LEVEL;
        vec![
            ("levels raised", self.levels.tally.raised),
            (
                "rises to this version's level under load",
                (self.rose_under_load && is_to_this_level).into(),
            ),
            ("messages of an unknown kind beside others", self.levels.versions.tally().skipped),
        ]
    }
}

impl Workload<Node> for RollingUpgrade {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.levels.pause(clients);
        let after = clients.rng().duration(&BEGINS_AFTER);
        clients.wake_after(after, UPGRADE);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == ANNOUNCE {
            self.is_done =
                self.levels.tally.raised > 0 && self.levels.unsettled(&clients.cluster()).is_none();
            if self.has_all_duties { self.levels.pause(clients) } else { self.levels.act(clients) }
        } else if !clients.is_healed() {
            let is_old = |node: &NodeId| self.levels.versions.of(*node) == Version::This;
            if let Some(node) = clients.machines().into_iter().find(is_old) {
                upgrade(node, clients);
            }
            clients.wake_after(BETWEEN_NODES, UPGRADE);
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.levels.reply(node, id, &response, clients);
    }

    fn crashed(&mut self, node: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        self.levels.crashed(node);
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let before = self.levels.tally.raised;
        self.violation = self.levels.stepped(node, clients);
        if self.levels.tally.raised > before && !clients.is_healed() {
            let directory = members::directory(&clients.cluster());
            self.rose_under_load = !directory.shards().is_empty() && !directory.ranges().is_empty();
        }
    }

    fn healed(&mut self, clients: &mut Clients<'_, Node>) {
        // All of them: a node that is down may be about to start as the old version.
        clients.machines().into_iter().for_each(|node| upgrade(node, clients));
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.levels.unsettled(cluster).map_or(Ok(()), Err)
    }
}

/// Does nothing to a node of the next version.
fn upgrade(node: NodeId, clients: &mut Clients<'_, Node>) {
    clients.inflict(Fault::ChangeVersion { node, to: Version::Next, down: UPGRADE_TAKES });
}
