//! Single events that a person chooses: one message is lost, or one timer fires early. No seed draws them, and they also apply
//! after the faults have healed. The run is unchanged until they take effect.

use std::time::Duration;

use quorate_core::{NodeId, Protocol};

use crate::disk::SimDisk;
use crate::node::{Event, Shared};
use crate::simulation::Simulation;
use crate::time::Time;
use crate::workload::Workload;

/// Whether a timer is the one that was chosen.
pub(crate) type IsTimer<P> = dyn Fn(&<P as Protocol>::Timer) -> bool;

/// A message that is to be lost.
pub(crate) struct Doomed {
    from: NodeId,
    to: NodeId,
    /// Its number among the messages that are still to be sent that way, from 1.
    number: u64,
}

impl<P: Protocol> Shared<P> {
    /// Counts a message that is sent, and says whether it is to be lost.
    #[inline]
    pub(crate) fn is_doomed(&mut self, from: NodeId, to: NodeId) -> bool {
        let mut is_doomed = self.screen.as_ref().is_some_and(|passes| !passes(from, to));
        for doomed in self.drops.iter_mut().filter(|it| (it.from, it.to) == (from, to)) {
            is_doomed |= doomed.number == 1;
            doomed.number = doomed.number.saturating_sub(1);
        }
        is_doomed
    }
}

impl<P, D, W> Simulation<P, D, W>
where
    P: Protocol,
    P::Message: Clone,
    D: SimDisk<P>,
    W: Workload<P>,
{
    /// Loses one message: that of this number, from 1, among all that `from` sends to `to` in the run.
    pub fn dropping(mut self, from: NodeId, to: NodeId, number: u64) -> Self {
        self.shared.drops.push(Doomed { from, to, number });
        self
    }

    /// Has a timer of a node run out at that time, if it is set then. The trace calls it by `name`.
    pub fn firing(
        mut self,
        at: Duration,
        node: NodeId,
        name: &str,
        is_it: impl Fn(&P::Timer) -> bool + 'static,
    ) -> Self {
        assert!((1..=self.processes.len() as u64).contains(&node.0), "{node} is in the simulation");
        let (node, name) = (node.0 as u32 - 1, name.to_owned());
        let hasten = Event::Hasten { node, name, is_it: Box::new(is_it) };
        self.shared.queue.schedule(Time::from(at), hasten);
        self
    }

    pub(crate) fn hasten(&mut self, place: usize, name: &str, is_it: &IsTimer<P>) {
        let process = &mut self.processes[place];
        let (node, now) = (process.id(), self.shared.now);
        let Some(timer) = process.timers.keys().find(|&timer| is_it(timer)).cloned() else {
            self.note(format_args!("the timer {name} of {node} is not set, so it cannot fire"));
            return;
        };
        process.set(timer, now, &mut self.shared);
        process.rouse(&mut self.shared);
        self.note(format_args!("the timer {name} of {node} runs out early"));
    }
}
