//! What happens to the disks of eventual keys: damage, a copy from the first epoch, and a lack of room.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_node::Node;
use quorate_node::service::NodeResponse;
use quorate_redis_eventual::machine::{Element, Request, Space, export};
use quorate_redis_eventual::{AskMachine, EVENTUAL};
use quorate_sim::{Clients, Cluster, Fault, Ruin, Workload};

use super::clients::{Losses, submit};
use crate::engine_disks::Disks;
use crate::ensemble::{Part, Tallies};
use crate::replicas::Replicas;

const PAUSE: Duration = Duration::from_millis(100);
/// A fault strikes after about so many pauses.
const PAUSES_PER_FAULT: u64 = 20;
/// One member pauses for so long after the first declaration, which keeps the others in epoch 0.
const EPOCH_0_LASTS: Duration = Duration::from_millis(1400);
/// The copy is made near the end of that pause, and put back shortly before faults end.
const COPIED_AFTER: Duration = Duration::from_millis(900);
const PUT_BACK_AT: Duration = Duration::from_millis(7700);

/// What a run does to disks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    /// One engine becomes unreadable as a whole.
    RottenEngine,
    /// Single keys become unreadable: on two nodes at a time, and while another node is being filled.
    RottenKeys,
    EarlyCopy,
    FullDisks,
}

/// See the module.
pub(super) struct DiskTroubles {
    /// None once it has struck for the last time.
    trouble: Option<Trouble>,
    disks: SortedMap<NodeId, Disks>,
    /// When the first prefix was declared.
    declared_at: Option<Duration>,
    losses: Losses,
    tallies: Tallies,
}

impl DiskTroubles {
    pub(super) fn new(
        trouble: Option<Trouble>,
        disks: SortedMap<NodeId, Disks>,
        losses: Losses,
    ) -> Self {
        DiskTroubles { trouble, disks, declared_at: None, losses, tallies: Tallies::new() }
    }

    fn count(&mut self, name: &'static str, is_so: bool) {
        *self.tallies.entry(name).or_default() += u64::from(is_so);
    }

    fn rot_engine(&mut self, node: NodeId) {
        let Some(disk) = self.disks[&node].of(EVENTUAL) else { return };
        disk.rot();
        self.trouble = None;
        self.losses.add(None, 1);
        self.count("engines of eventual keys damaged", true);
    }

    /// Damages one key of a node, and sometimes its trees and its index. Returns whether it has.
    fn rot_key(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) -> bool {
        let cluster = clients.cluster();
        let machine = cluster.state(node).and_then(Node::eventual);
        let (Some(machine), Some(disk)) = (machine, self.disks[&node].of(EVENTUAL)) else {
            return false;
        };
        let elements = Vec::from_iter(export(machine.engine(), None).flatten());
        let is_refill = cluster.live().any(|(other, it)| {
            other != node && it.eventual().is_some_and(|it| !it.stats().is_complete)
        });
        if elements.is_empty() {
            return false;
        }
        let key = clients.rng().pick(&elements).key();
        let hit =
            Vec::from_iter(elements.iter().filter(|it| it.key() == key).map(Element::position));
        let hits_trees = clients.rng().below(3) == 0;
        let is_hit = |at: &[u8]| {
            hit.iter().any(|it| it[..] == *at) || (hits_trees && matches!(at[0], b'g' | b't'))
        };
        let is_damaged = disk.rot_keys(is_hit) > 0;
        self.losses.add(Some(key), is_damaged.into());
        self.count("eventual keys damaged during a refill", is_damaged && is_refill);
        is_damaged
    }

    fn copy_early(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let now = clients.now().since_start();
        let Some(declared_at) = self.declared_at else {
            if clients.cluster().live().any(|(_, it)| it.eventual().is_some()) {
                self.declared_at = Some(now);
                clients.inflict(Fault::Pause { node, lasts: EPOCH_0_LASTS });
            }
            return;
        };
        let stats = clients.cluster().state(node).and_then(|it| Some(it.eventual()?.stats()));
        if now >= declared_at + COPIED_AFTER
            && stats.is_some_and(|it| it.epoch == 0 && it.elements > 0)
        {
            let (ruin, after) = (Ruin::OldCopy, PUT_BACK_AT.saturating_sub(now));
            clients.inflict(Fault::Ruin { node, ruin, after, down: PAUSE });
            self.trouble = None;
            self.count("disks of eventual keys copied in epoch 0", true);
        }
    }

    fn strike(&mut self, trouble: Trouble, clients: &mut Clients<'_, Node>) {
        let (node, other) = (clients.any_node(), clients.any_node());
        let is_time = clients.rng().below(PAUSES_PER_FAULT) == 0;
        match trouble {
            Trouble::RottenEngine if is_time => self.rot_engine(node),
            Trouble::RottenKeys if is_time => {
                let are_both = [node, other].map(|it| self.rot_key(it, clients)) == [true, true];
                self.count(
                    "eventual keys damaged on two nodes at a time",
                    are_both && node != other,
                );
            }
            Trouble::EarlyCopy => self.copy_early(node, clients),
            Trouble::FullDisks if is_time => {
                set_space(other, Space::Free, clients);
                set_space(node, Space::DiskFull, clients);
                self.count("disks of eventual keys full", true);
            }
            _ => {}
        }
    }
}

fn set_space(node: NodeId, space: Space, clients: &mut Clients<'_, Node>) {
    submit(node, AskMachine(Request::SetSpace(space)), clients);
}

impl Part for DiskTroubles {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        self.tallies.clone().into_iter().collect()
    }
}

impl Workload<Node> for DiskTroubles {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(PAUSE, 0);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let Some(trouble) = self.trouble else { return };
        clients.wake_after(PAUSE, token);
        if !clients.is_healed() {
            self.strike(trouble, clients);
        } else if trouble == Trouble::FullDisks {
            clients.machines().into_iter().for_each(|node| set_space(node, Space::Free, clients));
        }
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        true
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}
