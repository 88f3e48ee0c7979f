//! Warnings for the faults of a setup that are outside a protocol's model. There, a broken claim is no bug of the protocol.

use std::time::Duration;

use quorate_core::{NodeId, SortedSet};
use quorate_sim::Fault;

use crate::drawn::{Allowed, Crashes, DELAY_MAX_MS};
use crate::setup::Setup;

impl Allowed {
    /// One clause for each kind of fault that a setup has and this model excludes.
    pub(crate) fn excluded(&self, setup: &Setup) -> Vec<String> {
        let faults = setup.all_faults();
        let has = |is_such: fn(&Fault) -> bool| faults.iter().any(|(_, fault)| is_such(fault));
        let loses =
            setup.loss > 0 || !setup.drops.is_empty() || has(|it| matches!(it, Fault::Loss { .. }));
        let cuts = has(|it| {
            matches!(it, Fault::Partition { .. } | Fault::OneWay { .. } | Fault::Flap { .. })
        });
        // To its node, a timer that fires early is a clock that jumps.
        let drifts = setup.clocks > 0
            || !setup.fires.is_empty()
            || has(|it| matches!(it, Fault::ClockJump { .. }));
        let kinds = [
            (loses && !self.losses, "messages are lost"),
            (cuts && !self.cuts, "a link is cut"),
            (setup.duplicates > 0 && !self.duplicates, "messages arrive twice"),
            (has(|it| matches!(it, Fault::Pause { .. })) && !self.pauses, "a node pauses"),
            (drifts && !self.clocks, "a clock drifts or jumps"),
        ];
        let kinds = kinds.into_iter().filter(|(is_excluded, _)| *is_excluded);
        let kinds = kinds.map(|(_, what)| what.to_owned());
        kinds.chain(self.slowness(setup, &faults)).chain(self.crashes(setup, &faults)).collect()
    }

    fn slowness(&self, setup: &Setup, faults: &[(Duration, Fault)]) -> Option<String> {
        let extra = faults.iter().filter_map(|(_, fault)| match fault {
            Fault::Clog { extra, .. } | Fault::SlowLink { by: extra, .. } => Some(*extra),
            _ => None,
        });
        let late_ms = if setup.late > 0 { setup.lasts_ms } else { 0 };
        let extra_ms = extra.max().unwrap_or_default().as_millis() as u64;
        // A message waits for the disk of its sender.
        let slowest = setup.delay_ms.1 + late_ms + extra_ms + setup.sync_ms;
        let bound = self.delay_max_ms;
        (bound < DELAY_MAX_MS && slowest > bound)
            .then(|| format!("a message may take {slowest} ms, and the bound is {bound} ms"))
    }

    fn crashes(&self, setup: &Setup, faults: &[(Duration, Fault)]) -> Option<String> {
        let outages = faults.iter().filter_map(|(at, fault)| match fault {
            Fault::Crash { node, down, .. } => Some((*node, *at..=*at + *down)),
            _ => None,
        });
        let outages: Vec<_> = outages.collect();
        let crashed: SortedSet<NodeId> = outages.iter().map(|(node, _)| *node).collect();
        let (first, nodes) = (crashed.first()?, setup.nodes);
        match self.crashes {
            Crashes::All => None,
            Crashes::None => Some(format!("{first} crashes")),
            Crashes::Last(count) => (first.0 + count <= nodes).then(|| format!("{first} crashes")),
            Crashes::AllButOne => {
                (crashed.len() as u64 == nodes).then(|| "every node crashes".to_owned())
            }
            Crashes::Minority => {
                let down_at = |at: &Duration| {
                    let down = outages.iter().filter(|(_, outage)| outage.contains(at));
                    down.map(|(node, _)| node).collect::<SortedSet<_>>().len() as u64
                };
                let most = outages.iter().map(|(_, outage)| down_at(outage.start())).max()?;
                (2 * most >= nodes).then(|| format!("{most} of {nodes} nodes are down together"))
            }
        }
    }
}
