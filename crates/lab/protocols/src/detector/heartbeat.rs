//! Heartbeat failure detector: a node that has been silent for longer than a timeout is suspected.
//!
//! Source: Chandra and Toueg, "Unreliable failure detectors for reliable distributed systems", 1996, figure 10, for the
//! growing timeout; the fixed one is folklore.
//! Model: crash and recovery; partially synchronous: there is a bound on delays. It is known if the timeout is fixed, and
//! unknown otherwise.
//! Safety: completeness, a node that is down for long is suspected by all running nodes; accuracy, with a fixed timeout that
//! is longer than an interval plus the greatest delay, no running node is suspected.
//! Liveness: eventual accuracy, mistakes come to an end. Needs: such a fixed timeout, or one that grows with each mistake.
//! The exploration checks that a node that is heard again is trusted again. That mistakes end is checked by random
//! simulation, since an exploration has no bound on delays.
//! Departures: a node's clock is a timer that ticks; a crashed node may restart, which figure 10 leaves out.
//! Omitted: telling others of a suspicion, as SWIM does.
//! Cost: n(n − 1) messages per interval.
//! Boundary: a shorter timeout detects crashes faster, but causes more mistakes (the curves). If it is too short, mistakes
//! never end (the trace `short_timeout`), and it is too short as soon as the network is slower than expected
//! (`delay_spike`). Without a bound on delays, any timeout causes mistakes: the exploration, in which messages take any
//! time, finds one.
//! Read next: `Heartbeat::on_tick`, then the trace `delay_spike`.

use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap};

/// What a node knows before it starts. Times are in ticks.
#[derive(Clone, Debug)]
pub struct Config {
    /// All nodes but this one.
    pub peers: Vec<NodeId>,
    /// How long a tick is.
    pub tick: Duration,
    /// The time between two heartbeats.
    pub interval: u64,
    /// How long a silence is borne at first.
    pub timeout: u64,
    /// By how much longer it is borne after each mistake; with 0 the timeout is fixed.
    pub growth: u64,
    /// Whether it counts for how long it has run, which judges alone ask.
    pub is_timed: bool,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// I am alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Beat;

/// The clock of a node ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tick;

/// What a node knows of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Peer {
    /// Since it was last heard of; before the first time, since we started. A suspect's is not counted on.
    silence: u64,
    was_heard: bool,
    timeout: u64,
    is_suspected: bool,
}

/// A node that beats and listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Heartbeat {
    /// For the judges: ticks since the start.
    now: u64,
    /// Ticks until the next heartbeat.
    until_beat: u64,
    peers: SortedMap<NodeId, Peer>,
}

impl Heartbeat {
    /// Ticks since this node started, if they are counted.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Whom it believes to be down.
    pub fn suspected(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.is_suspected).map(|(node, _)| *node)
    }

    /// For how many ticks it bears the silence of a node.
    pub fn timeout(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.timeout)
    }

    /// Figure 10, tasks 1 and 2: send heartbeats, and suspect nodes whose heartbeats are missing for too long.
    fn on_tick(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if self.until_beat == 0 {
            config.peers.iter().for_each(|peer| out.send(*peer, Beat));
            self.until_beat = config.interval;
        }
        self.until_beat -= 1;
        self.now += u64::from(config.is_timed);
        out.arm(Tick, config.tick..config.tick);
        for peer in self.peers.values_mut().filter(|peer| !peer.is_suspected) {
            if peer.was_heard || !config.mutants.has("waits_for_the_first_heartbeat") {
                peer.silence += 1;
                peer.is_suspected = peer.silence > peer.timeout;
            }
        }
    }

    /// Figure 10, task 3: a suspect that beats was suspected too soon.
    fn on_beat(&mut self, config: &Config, from: NodeId) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.silence = 0;
        peer.was_heard = true;
        if peer.is_suspected && !config.mutants.has("never_forgives") {
            peer.is_suspected = false;
            peer.timeout += config.growth;
        }
    }
}

impl Protocol for Heartbeat {
    type Config = Config;
    type Message = Beat;
    type Timer = Tick;
    type Record = ();
    type Durable = ();
    type Request = ();
    type Response = ();

    fn fold((): &mut (), _: u64, (): ()) {}

    fn recover(config: &Config, (): (), out: &mut Out<'_, Self>) -> Self {
        let peer =
            Peer { silence: 0, was_heard: false, timeout: config.timeout, is_suspected: false };
        out.arm(Tick, config.tick..config.tick);
        let peers = config.peers.iter().map(|node| (*node, peer)).collect();
        Heartbeat { now: 0, until_beat: 0, peers }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Fire(Tick) => self.on_tick(config, out),
            Input::Deliver { from, message: Beat } => self.on_beat(config, from),
            Input::Ask { .. } | Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let suspects: Vec<String> = self.suspected().map(|node| node.to_string()).collect();
        match &suspects[..] {
            [] => "content".to_owned(),
            suspects => format!("suspecting {}", suspects.join(" ")),
        }
    }
}
