//! Runs a range of seeds as `quorate simulate` does, and goes on after a failure.
//!
//! This program holds the database and its judges, and nothing else. `tools/campaign` compiles it with
//! profile-guided optimisation.

use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use quorate_allocator as _;
use quorate_sim::{Until, run_seeds};
use quorate_trial::Suite;

const USAGE: &str =
    "usage: quorate-campaign FIRST_SEED COUNT [THREADS] [all|database|kafka|tasks|feeds|root]";

/// After so many seeds, a line says how the campaign stands.
const SEEDS_PER_LINE: u64 = 500;

fn main() -> ExitCode {
    let Some((seeds, threads, suite)) = arguments() else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let began = Instant::now();
    let (mut held, mut failed) = (0, 0);
    let audited = AtomicU64::new(0);
    let mut next = seeds.start;
    while next < seeds.end {
        let batch = next..next.saturating_add(SEEDS_PER_LINE).min(seeds.end);
        next = batch.end;
        let part = run_seeds(batch, threads, Until::AllSeeds, |seed| {
            let outcome = suite.run_seed(seed);
            audited.fetch_add(outcome.workload.undecided, Ordering::Relaxed);
            outcome.result.inspect_err(|failure| println!("{failure}"))
        });
        held += part.held;
        failed += part.failures.len();
        println!(
            "seeds {}..{next}: {held} held, {failed} failed, in {:.0} s; {} histories were too hard to search, and only audited",
            seeds.start,
            began.elapsed().as_secs_f64(),
            audited.load(Ordering::Relaxed),
        );
    }
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The seeds, the number of threads and the suite, if the command line names them.
fn arguments() -> Option<(Range<u64>, usize, Suite)> {
    let mut words: Vec<_> = std::env::args_os().skip(1).collect();
    let suite: Option<Suite> = words.last()?.to_str()?.parse().ok();
    words.pop_if(|_| suite.is_some());
    let numbers = words.iter().map(|word| word.to_str()?.parse().ok());
    let (first, count, threads) = match numbers.collect::<Option<Vec<u64>>>()?[..] {
        [first, count] => {
            (first, count, std::thread::available_parallelism().map_or(1, usize::from))
        }
        [first, count, threads @ 1..=1024] => (first, count, threads as usize),
        _ => return None,
    };
    (count > 0).then_some((first..first.checked_add(count)?, threads, suite.unwrap_or_default()))
}
