//! The database in the simulator. `QUORATE_SEEDS=all` runs the long searches whole, instead of a fixed sample.

mod access;
mod full_disk;
mod guarantees;
mod mutants;
mod seeds;
mod slots;
mod versions;

use quorate_allocator as _;

fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Whether the long searches run whole.
fn runs_all_seeds() -> bool {
    std::env::var_os("QUORATE_SEEDS").is_some_and(|seeds| seeds == "all")
}

/// How many of a few runs are made, of which each takes seconds. The sample is the first.
fn long_runs(runs: usize) -> usize {
    if runs_all_seeds() { runs } else { 1 }
}

/// How many of the seeds of a search are run. The sample is their first tenth, and at least four.
fn sample_of(seeds: u64) -> u64 {
    if runs_all_seeds() { seeds } else { (seeds / 10).max(4).min(seeds) }
}
