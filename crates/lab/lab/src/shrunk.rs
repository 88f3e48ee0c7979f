//! Shrinking: turns a setup that breaks a claim into a small one that breaks the same claim.
//!
//! A setup has a few numbers and a list of faults, so each is made smaller by itself for as long as the claim still breaks.
//! A smaller run makes other random choices than the first, so a few seeds are tried for each.

use std::time::Duration;

use crate::harness::Broken;
use crate::refusal::Refusal;
use crate::row::{GoOn, Row};
use crate::setup::Setup;

/// How many other seeds each smaller setup is tried with.
const SEEDS: u64 = 8;

/// A setup that breaks a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shrunk {
    /// The smallest that was found.
    pub setup: Setup,
    /// What it breaks.
    pub broken: Broken,
    /// How many runs that took.
    pub runs: usize,
}

impl dyn Row + '_ {
    /// Makes a setup small that breaks a claim, in no more than so many runs. One that `go_on` ends breaks nothing.
    pub fn shrink(
        &self,
        setup: Setup,
        broken: Broken,
        runs_max: usize,
        go_on: GoOn<'_>,
    ) -> Result<Shrunk, Refusal> {
        let mut shrunk = Shrunk { setup, broken, runs: 0 };
        loop {
            let before = shrunk.setup.clone();
            for smaller in SMALLER {
                // Each step is made from the smallest so far, not from where this round began.
                while let Some(setup) = smaller(&shrunk.setup) {
                    if !self.still_breaks(&mut shrunk, setup, runs_max, go_on)? {
                        break;
                    }
                }
            }
            let mut at = 0;
            while at < shrunk.setup.faults.len() {
                let mut setup = shrunk.setup.clone();
                setup.faults.remove(at);
                if !self.still_breaks(&mut shrunk, setup, runs_max, go_on)? {
                    at += 1;
                }
            }
            if shrunk.setup == before || shrunk.runs >= runs_max {
                return Ok(shrunk);
            }
        }
    }

    fn still_breaks(
        &self,
        shrunk: &mut Shrunk,
        setup: Setup,
        runs_max: usize,
        go_on: GoOn<'_>,
    ) -> Result<bool, Refusal> {
        for seed in std::iter::once(setup.seed).chain(0..SEEDS) {
            if shrunk.runs >= runs_max {
                break;
            }
            shrunk.runs += 1;
            let claim = shrunk.broken.claim.clone();
            let seeds = seed..seed.saturating_add(1);
            match self.first_broken(&setup, seeds, Some(&claim), go_on) {
                Ok(Some((seed, broken))) => {
                    shrunk.setup = Setup { seed, ..setup };
                    shrunk.broken = broken;
                    return Ok(true);
                }
                Ok(None) | Err(Refusal::TooLong { .. } | Refusal::TooLarge(_)) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(false)
    }
}

/// Ways to make a setup smaller; none where there is nothing left to take.
type Smaller = fn(&Setup) -> Option<Setup>;

const SMALLER: [Smaller; 10] = [
    |it| (it.sync_ms > 0).then(|| Setup { sync_ms: 0, ..it.clone() }),
    |it| (it.late > 0).then(|| Setup { late: 0, ..it.clone() }),
    |it| (it.clocks > 0).then(|| Setup { clocks: 0, ..it.clone() }),
    |it| (it.duplicates > 0).then(|| Setup { duplicates: 0, ..it.clone() }),
    |it| (it.loss > 0).then(|| Setup { loss: 0, ..it.clone() }),
    // Half of the faults in one step.
    |it| {
        let half = it.faults.len() / 2;
        (half > 0).then(|| Setup { faults: it.faults[half..].to_vec(), ..it.clone() })
    },
    |it| {
        let half = it.faults.len() / 2;
        (half > 0).then(|| Setup { faults: it.faults[..half].to_vec(), ..it.clone() })
    },
    |it| {
        let (least, most) = it.delay_ms;
        let delay_ms = (least, (most / 2).max(least));
        (most > 10 && delay_ms.1 < most).then(|| Setup { delay_ms, ..it.clone() })
    },
    |it| {
        let requests = it.requests / 2;
        (it.asks.is_empty() && requests > 0).then(|| Setup { requests, ..it.clone() })
    },
    |it| {
        let lasts_ms = it.lasts_ms / 2;
        let end = Duration::from_millis(lasts_ms);
        let is_after_all = it.faults.iter().all(|(at, _)| *at < end);
        (lasts_ms > 0 && is_after_all).then(|| Setup { lasts_ms, ..it.clone() })
    },
];
