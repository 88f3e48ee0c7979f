//! A simple token expires by the clock of the node that issued it.
//!
//! The system clocks of two nodes may differ by hours. Then a token would expire before its first use, or live for hours. So
//! each run of a node has a monotonic clock that starts at 0, and a token holds the reading at which it was issued. A node
//! that gets a token from another node asks that node once for its clock. From then on it knows the age of all tokens from
//! there.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorate_core::{NodeId, lock};
use serde::{Deserialize, Serialize};

/// The clock of one run of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunClock {
    run: u64,
    began: Instant,
}

/// A reading of such a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// A random number that identifies the run.
    pub run: u64,
    /// The time since the run began, in milliseconds.
    pub ms: u64,
}

impl RunClock {
    /// The clock of a run that begins now.
    pub fn start() -> Self {
        // If the system has no random numbers, the run is 0. Readings are still told apart by the id of their node.
        RunClock { run: getrandom::u64().unwrap_or_default(), began: Instant::now() }
    }

    /// Reads the clock.
    pub fn read(self) -> ClockReading {
        let ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        ClockReading { run: self.run, ms }
    }
}

/// The node that issued a token, and its clock at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Given {
    pub(super) node: u64,
    pub(super) run: u64,
    pub(super) at_ms: u64,
}

/// The clocks that a node knows.
#[derive(Debug)]
pub(super) struct Clocks {
    me: NodeId,
    own: RunClock,
    /// How far this node's clock is ahead of each other one, by node and run, in milliseconds.
    ahead_ms: Mutex<HashMap<(u64, u64), i128>>,
}

impl Clocks {
    pub(super) fn of(me: NodeId, own: RunClock) -> Self {
        Clocks { me, own, ahead_ms: Mutex::default() }
    }

    /// The origin of a token that this node issues now.
    pub(super) fn now(&self) -> Given {
        let ClockReading { run, ms } = self.own.read();
        Given { node: self.me.0, run, at_ms: ms }
    }

    /// The node that must be asked for its clock to know the age of a token, if there is one.
    pub(super) fn to_ask(&self, given: &Given) -> Option<NodeId> {
        let is_known = given.node == self.me.0 || self.age(given).is_some();
        (!is_known).then_some(NodeId(given.node))
    }

    /// Remembers what another node's clock shows now.
    pub(super) fn learn(&self, node: NodeId, reading: ClockReading) {
        let ahead = i128::from(self.own.read().ms) - i128::from(reading.ms);
        let mut known = lock(&self.ahead_ms);
        // Keep one run of each node. Tokens of earlier runs expire by the system clock.
        known.retain(|(other, _), _| *other != node.0);
        known.insert((node.0, reading.run), ahead);
    }

    /// The age of a token; none if the clock of its node is not known.
    pub(super) fn age(&self, given: &Given) -> Option<Duration> {
        let ClockReading { run, ms } = self.own.read();
        let ahead = if (given.node, given.run) == (self.me.0, run) {
            0
        } else {
            let known = lock(&self.ahead_ms);
            *known.get(&(given.node, given.run))?
        };
        let age_ms = i128::from(ms) - i128::from(given.at_ms) - ahead;
        Some(Duration::from_millis(u64::try_from(age_ms.max(0)).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_what_another_node_gave_is_told_by_its_clock() {
        let clocks = Clocks::of(NodeId(1), RunClock::start());
        let hour_ms = 3_600_000;
        let given = Given { node: 2, run: 7, at_ms: 50 * hour_ms };
        assert_eq!((clocks.age(&given), clocks.to_ask(&given)), (None, Some(NodeId(2))));
        // The other node may run for longer than this machine.
        clocks.learn(NodeId(2), ClockReading { run: 7, ms: 51 * hour_ms });
        let age = clocks.age(&given).expect("it is known");
        assert!(age >= Duration::from_secs(3600) && age < Duration::from_secs(7200), "{age:?}");
        assert_eq!(clocks.to_ask(&given), None);
        // It was started again.
        clocks.learn(NodeId(2), ClockReading { run: 8, ms: 0 });
        assert_eq!(clocks.age(&given), None);
        let own = clocks.now();
        assert!(clocks.age(&own).expect("it is its own") < Duration::from_secs(3600));
        assert_eq!(
            clocks.to_ask(&Given { run: own.run ^ 1, ..own }),
            None,
            "no other node would know"
        );
    }
}
