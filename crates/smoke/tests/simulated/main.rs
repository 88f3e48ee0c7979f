//! Tests of other crates that need no mutants, compiled from their own files against the libraries of `cargo up`.
//!
//! | modules | what they test |
//! |---|---|
//! | `scenarios`, `nonsense` | Raft, against golden traces and invalid messages |
//! | `crashes`, `blobs` | the log, under power cuts |
//! | `seeds`, `suites` | the whole database in the simulator |

#[allow(dead_code, reason = "other tests of Raft use the rest")]
#[path = "../../../base/raft/tests/raft/dice.rs"]
mod dice;
#[allow(dead_code, reason = "other tests of Raft use the rest")]
#[path = "../../../base/raft/tests/raft/member.rs"]
mod member;
#[path = "../../../base/raft/tests/raft/nonsense.rs"]
mod nonsense;
#[path = "../../../base/raft/tests/raft/render.rs"]
mod render;
#[allow(dead_code, reason = "other tests of Raft use the rest")]
#[path = "../../../base/raft/tests/raft/replica.rs"]
mod replica;
#[path = "../../../base/raft/tests/raft/scenarios.rs"]
mod scenarios;
#[allow(dead_code, reason = "other tests of Raft use the rest")]
#[path = "../../../base/raft/tests/raft/script.rs"]
mod script;

#[path = "../../../base/storage/tests/log/blobs.rs"]
mod blobs;
#[path = "../../../base/storage/tests/log/crashes.rs"]
mod crashes;

#[path = "../../../testing/trial/tests/trial/seeds.rs"]
mod seeds;
mod suites;

use quorate_allocator as _;

const GOLDEN_FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../base/raft/tests/raft/golden");

fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn runs_all_seeds() -> bool {
    false
}

/// How many of the seeds of a search are run.
fn sample_of(seeds: u64) -> u64 {
    (seeds / 25).max(2)
}
