//! Which seeds confirm reads in which way, which spare the disk, and which defer entries.

use quorate_node::DeferralLimits;
use quorate_raft::{Config, Lease};
use quorate_sim::{Fault, Plan, Rng};

/// From this seed on, a thrifty node is thrifty with reads too, and all duties rest.
/// Earlier seeds that tests name stay the same runs.
pub const THRIFTY_READS_FROM: u64 = 2_000_000_000_000;
/// Separates these draws from all others of the seed.
const PURPOSE: u64 = 0x72_6561_6473;

/// Whether most nodes run as with `--lease-reads`.
pub fn has_leases(seed: u64) -> bool {
    seed >= THRIFTY_READS_FROM && Rng::for_purpose(seed, PURPOSE).below(4) == 0
}

/// Whether logs begin with short segments, and thrifty leaders spare followers for single entries too.
pub fn is_sparing(seed: u64) -> bool {
    seed >= THRIFTY_READS_FROM && Rng::for_purpose(seed, PURPOSE + 1).below(3) == 0
}

/// When the followers of a node defer their entries. Simulated clients write little, so any number of entries will do.
pub(crate) fn deferral(seed: u64, raft: &Config) -> Option<DeferralLimits> {
    let bytes_max = 1 << (9 + Rng::for_purpose(seed, PURPOSE + 2).below(9));
    let limits = DeferralLimits { bytes_max, entries_per_tick_min: 0, ..DeferralLimits::USUAL };
    (raft.is_thrifty_with_reads && seed % 13 < 9).then_some(limits)
}

/// Removes the faults that a lease assumes not to happen. Clocks still drift, and processes still pause.
pub(crate) fn restrict(plan: &mut Plan) {
    if has_leases(plan.replay.seed) {
        plan.faults.retain(|scheduled| !matches!(scheduled.fault, Fault::ClockJump { .. }));
    }
}

pub(crate) fn configure(plan: &Plan, raft: &mut Config) {
    let seed = plan.replay.seed;
    raft.early_bytes_max = if seed >= THRIFTY_READS_FROM { quorate_raft::EARLY_BYTES } else { 0 };
    raft.is_thrifty_with_reads = raft.is_thrifty && seed >= THRIFTY_READS_FROM;
    raft.bears_slow_votes = seed >= THRIFTY_READS_FROM && matches!(seed % 5, 1 | 2);
    raft.stream_batches = is_sparing(seed).then_some(1);
    if has_leases(seed) {
        let has_flag = !(seed + raft.me.0).is_multiple_of(5);
        raft.lease = has_flag.then_some(Lease { drift_ppm: plan.mix.drift.0 });
        raft.states_promises = true;
    }
}
