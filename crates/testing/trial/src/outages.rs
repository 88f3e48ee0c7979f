//! Engines that fail for a while and lose nothing, as when a process has no file left to open.
//!
//! An outage begins after a few more uses of an engine, so that it also strikes in the middle of a step. It ends with the run of
//! the node, since a node does not start while it can't read an engine.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_engine::MemoryDisk;
use quorate_node::Node;
use quorate_node::service::NodeResponse;
use quorate_sim::{Clients, Cluster, Rng, Time, Workload};

use crate::engine_disks::Disks;
use crate::ensemble::Part;

/// Sets what is drawn here apart from all else that the seed decides.
const PURPOSE: u64 = 0x6f75_7461_6765;
/// An outage begins at one of so many steps.
const STEPS_PER_OUTAGE: u64 = 300;
const LASTS: Range<Duration> = Duration::from_micros(500)..Duration::from_millis(500);

/// Whether the run of a seed has outages.
pub(crate) fn are_drawn(seed: u64) -> bool {
    Rng::for_purpose(seed, PURPOSE + 1).below(4) == 0
}

/// See the module.
pub(crate) struct Outages {
    /// The nodes whose engines may fail.
    disks: SortedMap<NodeId, Disks>,
    /// Those that fail now, and until when.
    failing: SortedMap<NodeId, (Vec<MemoryDisk>, Time)>,
    rng: Rng,
    begun: u64,
}

impl Outages {
    pub(crate) fn new(seed: u64, disks: SortedMap<NodeId, Disks>) -> Self {
        Outages { disks, failing: SortedMap::new(), rng: Rng::for_purpose(seed, PURPOSE), begun: 0 }
    }

    /// One engine of the node fails, or all do.
    fn begin(&mut self, node: NodeId, now: Time) {
        let mut disks = self.disks.get(&node).map(Disks::all).unwrap_or_default();
        if !disks.is_empty() && self.rng.below(2) == 0 {
            disks = vec![self.rng.pick(&disks).clone()];
        }
        for disk in &disks {
            disk.fail_after(self.rng.below(8));
        }
        self.begun += 1;
        self.failing.insert(node, (disks, now + self.rng.duration_by_magnitude(&LASTS)));
    }

    fn end(&mut self, node: NodeId) {
        for disk in self.failing.remove(&node).into_iter().flat_map(|(disks, _)| disks) {
            disk.set_failing(false);
        }
    }
}

impl Part for Outages {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        vec![("engine outages", self.begun)]
    }
}

impl Workload<Node> for Outages {
    fn start(&mut self, _: &mut Clients<'_, Node>) {}

    fn wake(&mut self, _: u64, _: &mut Clients<'_, Node>) {}

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, node: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        self.end(node);
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        // A further event loop reads its engines when it first hears from root. That is a part of the node's start.
        let has_started =
            clients.cluster().state(node).is_some_and(|it| it.directory().version > 0);
        let may_fail = has_started && self.disks.contains_key(&node);
        match self.failing.get(&node) {
            Some((_, until)) if *until <= clients.now() => self.end(node),
            None if may_fail && self.rng.below(STEPS_PER_OUTAGE) == 0 => {
                self.begin(node, clients.now());
            }
            _ => {}
        }
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        for node in std::mem::take(&mut self.disks).into_keys() {
            self.end(node);
        }
    }

    fn is_done(&self) -> bool {
        true
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}
