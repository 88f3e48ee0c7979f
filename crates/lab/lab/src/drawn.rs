//! Drawn settings: for each seed another setup, with anything that the model of a protocol allows.
//!
//! The usual setup of a row is gentle: a message takes 1 to 10 ms, and every timeout is longer. So no message is ever older
//! than a round, and it is old messages that break consensus. A drawn setup has messages that arrive long after their timeout,
//! nodes that crash between a write and its sync, links that fail one way, and clocks that are wrong.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::{Fault, Ppm, Rng};

use crate::setup::Setup;

/// The stream of chance from which settings are drawn.
const SETTINGS: u64 = 0x7365_7474;
/// The same of the settings that a row has of its own.
const OWN_SETTINGS: u64 = 0x6f77_6e73;
/// The same of the choice of a harsh setup.
const HARSH: u64 = 0x6861_7273;
/// The same of the nodes that crash for good.
const OUTAGE: u64 = 0x6f75_7467;

/// How long a message takes at the most where there is no bound.
pub(crate) const DELAY_MAX_MS: u64 = 60_000;

/// How many requests are many, for a row that has fewer.
const REQUESTS_MANY: u32 = 50;

/// Which nodes may crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crashes {
    /// No node.
    None,
    /// Any minority, the same throughout a run.
    Minority,
    /// So many, the last by name.
    Last(u64),
    /// Any but one, which lives throughout a run.
    AllButOne,
    /// Any node, also all of them at the same time.
    All,
}

/// What may go wrong in the model of a protocol. By default all that may in an asynchronous one with crashes and recovery. What
/// a row leaves out is left out by its paper, and its header says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowed {
    /// How long a message may take at the most, in milliseconds.
    pub delay_max_ms: u64,
    /// Whether messages are lost, any by itself.
    pub losses: bool,
    /// Whether links and nodes are cut off for a time.
    pub cuts: bool,
    /// Whether messages arrive twice.
    pub duplicates: bool,
    /// Which nodes crash.
    pub crashes: Crashes,
    /// Whether nodes stand still.
    pub pauses: bool,
    /// Whether clocks run fast or slow, and jump.
    pub clocks: bool,
    /// Settings of the row's own that go with it, as [`Setup::read`] takes them. Each seed draws one of these.
    pub settings: &'static [&'static str],
    /// Whole setups whose faults come in an order that chance hardly ever draws, and that has broken such a protocol. One seed
    /// in eight takes one of them, and draws only the delays.
    pub harsh: &'static [&'static str],
}

impl Default for Allowed {
    fn default() -> Self {
        Allowed {
            delay_max_ms: DELAY_MAX_MS,
            losses: true,
            cuts: true,
            duplicates: true,
            crashes: Crashes::All,
            pauses: true,
            clocks: true,
            settings: &[""],
            harsh: &[],
        }
    }
}

impl Allowed {
    /// A synchronous model: every message arrives within 10 ms, nodes do not pause, and clocks are right.
    pub fn synchronous() -> Self {
        Allowed {
            delay_max_ms: 10,
            losses: false,
            cuts: false,
            pauses: false,
            clocks: false,
            ..Allowed::default()
        }
    }

    /// A model without failures: every message arrives once, after any delay, and no node crashes.
    pub fn reliable() -> Self {
        Allowed {
            losses: false,
            cuts: false,
            duplicates: false,
            crashes: Crashes::None,
            ..Allowed::default()
        }
    }
}

/// The kinds of fault that are drawn.
#[derive(Clone, Copy)]
enum Kind {
    Crash,
    CrashMidWrite,
    Partition,
    OneWay,
    Flap,
    Pause,
    Clock,
}

impl Allowed {
    /// The settings of the row's own that a seed draws.
    pub(crate) fn draw_settings(&self, seed: u64) -> &'static str {
        Rng::for_purpose(seed, OWN_SETTINGS).pick::<&str>(self.settings)
    }

    /// The harsh setup that a seed draws, if it draws one.
    pub(crate) fn draw_harsh(&self, seed: u64) -> Option<&'static str> {
        let mut rng = Rng::for_purpose(seed, HARSH);
        (!self.harsh.is_empty() && rng.below(8) == 0).then(|| *rng.pick(self.harsh))
    }

    /// The setup that a seed draws, from the usual one of a row. If the row `tolerates` nodes that stay down, one seed in four
    /// has such nodes.
    pub(crate) fn draw(&self, usual: Setup, seed: u64, tolerates: bool) -> Setup {
        let mut rng = Rng::for_purpose(seed, SETTINGS);
        let mut setup = Setup { seed, ..usual.calm() };
        let tenths = *rng.pick(&[1, 10, 10, 40]);
        // Where nothing ever gets well, what is due is due while the run lasts.
        let tenths = if setup.patience_ms == 0 { 10 } else { tenths };
        setup.lasts_ms = (setup.lasts_ms * tenths).div_ceil(10);
        if setup.asks.is_empty() && setup.requests > 0 {
            let usual = setup.requests;
            setup.requests = *rng.pick(&[1, usual, 2 * usual, usual.max(REQUESTS_MANY)]);
        }
        // In some runs there is only one kind of fault at a time, so that others cannot hide its effect; in other runs there
        // are all of them.
        let share = Ppm::percent(*rng.pick(&[15, 50, 100]));
        let mut draw = |is_allowed: bool, values: &[u64]| {
            let (is_on, value) = (rng.happens(share), *rng.pick(values));
            if is_on && is_allowed { value } else { 0 }
        };
        let is_asynchronous = self.delay_max_ms == DELAY_MAX_MS;
        let slowest = draw(true, &[50, 300, 300, 1_000, 5_000]).min(self.delay_max_ms);
        setup.delay_ms.1 = slowest.max(setup.delay_ms.1);
        setup.late = draw(is_asynchronous, &[2, 20, 50]) as u32;
        setup.sync_ms = draw(is_asynchronous, &[5, 50]);
        setup.loss = draw(self.losses, &[5, 20]) as u32;
        setup.duplicates = draw(self.duplicates, &[10, 50, 100]) as u32;
        setup.clocks = draw(self.clocks, &[1, 20]) as u32;
        let kinds = self.kinds();
        let count = draw(!kinds.is_empty(), &[1, 3, 6, 12, 24]);
        let crashing = self.crashing(setup.nodes, &mut rng);
        for _ in 0..count {
            let at = Duration::from_millis(rng.below(setup.lasts_ms.max(1)));
            let fault = self.fault(*rng.pick(&kinds), &setup, &crashing, &mut rng);
            setup.faults.push((at, fault));
        }
        let mut rng = Rng::for_purpose(seed, OUTAGE);
        if tolerates && !crashing.is_empty() && rng.below(4) == 0 {
            let down = Duration::from_millis(setup.lasts_ms);
            for _ in 0..(setup.nodes.saturating_sub(1) / 2).clamp(1, 2) {
                let at = Duration::from_millis(rng.below(setup.lasts_ms / 2 + 1));
                setup.faults.push((
                    at,
                    Fault::Crash { node: *rng.pick(&crashing), down, mid_write: false },
                ));
            }
        }
        setup.faults.sort_by_key(|(at, _)| *at);
        setup
    }

    fn kinds(&self) -> Vec<Kind> {
        let mut kinds = Vec::new();
        if self.crashes != Crashes::None {
            kinds.extend([Kind::Crash, Kind::CrashMidWrite]);
        }
        if self.cuts {
            kinds.extend([Kind::Partition, Kind::OneWay, Kind::Flap]);
        }
        if self.pauses {
            kinds.push(Kind::Pause);
        }
        if self.clocks {
            kinds.push(Kind::Clock);
        }
        kinds
    }

    /// The nodes that may crash in a run.
    fn crashing(&self, nodes: u64, rng: &mut Rng) -> Vec<NodeId> {
        let mut all: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        match self.crashes {
            Crashes::None => Vec::new(),
            Crashes::Last(count) => all.split_off(nodes.saturating_sub(count) as usize),
            Crashes::All => all,
            Crashes::AllButOne => all.split_off(1),
            Crashes::Minority => {
                while all.len() as u64 > nodes.saturating_sub(1) / 2 {
                    all.swap_remove(rng.below(all.len() as u64) as usize);
                }
                all
            }
        }
    }

    fn fault(&self, kind: Kind, setup: &Setup, crashing: &[NodeId], rng: &mut Rng) -> Fault {
        let node = NodeId(rng.below(setup.nodes) + 1);
        let next = NodeId(node.0 % setup.nodes + 1);
        let longest = Duration::from_millis(setup.lasts_ms.max(4) / 2);
        let lasts = rng.duration_by_magnitude(&(Duration::from_millis(1)..longest));
        // Whole milliseconds, which is what a setup can say.
        let lasts = Duration::from_millis(lasts.as_millis() as u64);
        match kind {
            Kind::Crash | Kind::CrashMidWrite if !crashing.is_empty() => Fault::Crash {
                node: *rng.pick(crashing),
                down: lasts,
                mid_write: matches!(kind, Kind::CrashMidWrite),
            },
            Kind::Partition => Fault::Partition { side: vec![node], lasts },
            Kind::OneWay => Fault::OneWay { unheard: vec![node], lasts },
            Kind::Flap if node != next => Fault::Flap { ends: (node, next), period: lasts, lasts },
            Kind::Clock => {
                Fault::ClockJump { node, is_ahead: rng.happens(Ppm::percent(50)), by: lasts }
            }
            Kind::Pause | Kind::Crash | Kind::CrashMidWrite | Kind::Flap => {
                Fault::Pause { node, lasts }
            }
        }
    }
}
