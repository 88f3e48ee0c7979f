//! Clocks that are wrong by no more than an epsilon, which the nodes know.

use quorate_core::NodeId;
use quorate_protocols::clock::truetime::{Interval, Moment};
use quorate_sim::Rng;
use quorate_trace::Shape;

use crate::about::{About, Parameter};
use crate::setup::Setup;

/// The true time at the start.
pub(crate) const MORNING_MS: u64 = 1_000;
/// The stream of chance from which the errors of clocks are drawn.
const CLOCKS: u64 = 0x636c_6f63;

pub(crate) const EPSILON: Parameter =
    Parameter::new("epsilon", 1..=1_000, 5, "how wrong a clock may be, in ms; at least a tick");

pub(crate) const FAST: Parameter = Parameter::new(
    "fast",
    0..=400,
    0,
    "how many of a hundred ticks n1's oscillator is fast, which the model does not allow",
);

pub(crate) const WORST: Parameter = Parameter::new(
    "worst",
    0..=1,
    0,
    "1 if clocks have the largest allowed error, n1's ahead and the others behind; 0 if the seed chooses the errors",
);

pub(crate) const WITHIN: Parameter = Parameter::new(
    "within",
    0..=1,
    0,
    "1 if a run is no longer checked once clocks are further apart than 2 epsilon, since the model excludes that: for explorations, in which oscillators tick at any time",
);

/// What each node's clock shows at the start. The row must have [`EPSILON`] and [`WORST`].
pub(crate) fn starts(setup: &Setup, about: &About) -> Vec<u64> {
    let parameter = |of: Parameter| setup.parameter(about, of.name).unsigned_abs();
    let epsilon_ms = parameter(EPSILON);
    let mut rng = Rng::for_purpose(setup.seed, CLOCKS);
    // What a clock shows is up to a tick old, so the error at the start lies above −ε by one.
    let least = MORNING_MS + 1 - epsilon_ms;
    let start = |node: NodeId, rng: &mut Rng| match (parameter(WORST) == 1, node) {
        (true, NodeId(1)) => MORNING_MS + epsilon_ms,
        (true, _) => least,
        (false, _) => least + rng.below(MORNING_MS + epsilon_ms - least + 1),
    };
    setup.ids().map(|node| start(node, &mut rng)).collect()
}

/// Whether clocks that show this are further apart than the model allows. Some true time is within ε of every clock as long as
/// no two are further apart than 2ε.
pub(crate) fn are_too_far_apart(clocks: impl Iterator<Item = u64>, epsilon_ms: u64) -> bool {
    let widen = |(least, most): (u64, u64), clock: u64| (least.min(clock), most.max(clock));
    let (least, most) = clocks.fold((u64::MAX, 0), widen);
    most.saturating_sub(least) > 2 * epsilon_ms
}

/// What a node knows of the true time when its clock shows this, for the picture.
pub(crate) fn interval(clock: Moment, epsilon_ms: u64) -> Shape {
    let Interval { earliest, latest } = Interval::around(clock, epsilon_ms);
    Shape::Interval { earliest: earliest.0, latest: latest.0, origin: MORNING_MS }
}

/// Why claims are not checked once clocks [are too far apart](are_too_far_apart).
pub(crate) const TOO_FAR_APART: &str =
    "With within=1 the checks stop when clocks are further apart than the model allows.";

/// The clause of a warning, if a clock is set to run fast. The row must have [`FAST`].
pub(crate) fn too_fast(setup: &Setup, about: &About) -> Option<String> {
    let fast = setup.parameter(about, FAST.name);
    (fast > 0).then(|| format!("the clock of n1 runs {fast} % fast, and so leaves its bound"))
}
