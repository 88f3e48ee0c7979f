//! Makes room for memory that no share counts, such as the blocks of a merge of long values.
//!
//! The [caches of keys](super::key_caches) give way first, so the table leaves out what they hold beyond their assured size.
//!
//! | resident memory | effect |
//! |---|---|
//! | above 3/4 of the budget in the last minute | Large requests and replies get half of their pools, and no cache grows back. |
//! | above 3/4 now | They get a quarter. The largest ones wait, for a few seconds at a time. |
//! | above 7/8 now | The caches of keys shrink below their assured or fixed size. |

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_engine::Resources;
use quorate_frontend::process_stats;
use quorate_runtime::beat;
use quorate_runtime::memory::NodeMemory;

use super::key_caches::KeyCaches;

const MEASURE_EVERY: Duration = Duration::from_secs(2);
const CHECK_EVERY: Duration = Duration::from_millis(250);
const CHECK_TIGHT_EVERY: Duration = Duration::from_millis(50);
/// For how many checks memory counts as tight. Peaks recur, and rise faster than clients release their replies.
const TIGHT_CHECKS: u32 = 1200;
/// After so many checks the largest claims get a turn, because the process may stay at its size.
const WITHHELD_CHECKS_MAX: u32 = 100;
/// The caches of keys are halved at most so often.
const CACHE_HALVINGS_MAX: u32 = 6;

#[derive(Clone, Copy, Default)]
struct Pressure {
    tight_checks_left: u32,
    /// For how many checks a part of the pools has been withheld; 0 if it is not.
    withheld_checks: u32,
    cache_halvings: u32,
}

impl Pressure {
    /// The state after a check that found so many eighths of the budget in use.
    fn next(self, eighths: usize) -> Self {
        if eighths >= 6 {
            return Pressure {
                tight_checks_left: TIGHT_CHECKS,
                withheld_checks: (self.withheld_checks + 1) % WITHHELD_CHECKS_MAX,
                cache_halvings: (self.cache_halvings + u32::from(eighths >= 7))
                    .min(CACHE_HALVINGS_MAX),
            };
        }
        Pressure {
            tight_checks_left: self.tight_checks_left.saturating_sub(1),
            withheld_checks: 0,
            cache_halvings: self.cache_halvings.saturating_sub(u32::from(!self.is_tight())),
        }
    }

    fn is_tight(self) -> bool {
        self.tight_checks_left > 0
    }
}

/// Notes the memory of the engines for the metrics, until the process ends.
pub async fn measure(engines: [Resources; 2], memory: NodeMemory) {
    loop {
        memory.cached_bytes.store(engines.iter().map(Resources::cached_bytes).sum(), Relaxed);
        memory.buffered_bytes.store(engines.iter().map(Resources::memtables_bytes).sum(), Relaxed);
        beat::next_round(MEASURE_EVERY).await;
    }
}

/// Runs until the process ends.
pub async fn relieve(mut caches: KeyCaches, memory: NodeMemory) {
    let mut withheld = [&memory.requests, &memory.replies].map(|pool| pool.reservation());
    let mut pressure = Pressure::default();
    loop {
        beat::next_round(if pressure.is_tight() { CHECK_TIGHT_EVERY } else { CHECK_EVERY }).await;
        caches.release().await;
        let resident = process_stats::resident_bytes().map(|bytes| bytes as u64);
        let needed = resident.unwrap_or(0).saturating_sub(caches.surplus_bytes()) as usize;
        pressure = pressure.next(needed / memory.bytes().div_ceil(8));
        for part in &mut withheld {
            part.pool().set_halved(pressure.is_tight());
            // An overdrawn pool would refuse small claims too.
            let (size, others) = (part.pool().bytes(), part.pool().reserved_bytes() - part.bytes());
            let quarter = (size / 4).min((size + size / 6).saturating_sub(others));
            part.force(if pressure.withheld_checks > 0 { quarter } else { 0 });
        }
        // If the system does not tell the resident size, the caches keep their first sizes.
        if let Some(resident) = resident {
            caches.resize(resident, !pressure.is_tight(), pressure.cache_halvings);
            caches.release().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(pressure: Pressure, eighths: usize, checks: u32) -> Pressure {
        (0..checks).fold(pressure, |it, _| it.next(eighths))
    }

    #[test]
    fn the_cache_stays_small_between_peaks_and_grows_back_later() {
        let between = after(after(Pressure::default(), 7, 3), 2, 10);
        assert_eq!(
            (between.cache_halvings, between.withheld_checks, between.is_tight()),
            (3, 0, true)
        );
        let later = after(between, 2, TIGHT_CHECKS);
        assert_eq!((later.cache_halvings, later.is_tight()), (0, false));
    }

    #[test]
    fn a_process_that_stays_large_still_gives_the_largest_claims_a_turn() {
        assert_eq!(after(Pressure::default(), 6, 1).withheld_checks, 1);
        assert_eq!(after(Pressure::default(), 6, WITHHELD_CHECKS_MAX).withheld_checks, 0);
    }
}
