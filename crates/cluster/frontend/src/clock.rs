//! Reads this process's clocks. [`quorate_multiraft::clock`] says how they become cluster time.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_core::UnixMillis;
use quorate_multiraft::clock::Reading;
use rustix::time::{ClockId, clock_gettime};

/// A monotonic clock that also runs while the machine is suspended.
#[cfg(target_os = "linux")]
const MONOTONIC: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const MONOTONIC: ClockId = ClockId::Monotonic;

/// The system clock and the monotonic clock at their first use.
static START: LazyLock<(Duration, Duration)> = LazyLock::new(|| (system(), monotonic()));
/// Cluster time minus steady time.
static CORRECTION_MS: AtomicI64 = AtomicI64::new(0);
static HELD_MS: AtomicU64 = AtomicU64::new(NOT_HELD);
const NOT_HELD: u64 = u64::MAX;

/// The system time at the start of the process, plus the monotonic time since.
pub fn steady() -> UnixMillis {
    let (system_then, monotonic_then) = *START;
    millis(system_then + monotonic().saturating_sub(monotonic_then))
}

/// Steady time and the system clock, at the same moment.
pub fn read() -> Reading {
    loop {
        let reading = Reading { steady: steady(), system: millis(system()) };
        // A pause between the two would look like a jump.
        if steady() <= reading.steady.after(1) {
            return reading;
        }
    }
}

/// Cluster time, for replies that no shard takes part in.
pub fn now() -> UnixMillis {
    UnixMillis(steady().0.saturating_add_signed(CORRECTION_MS.load(Ordering::Relaxed)))
}

/// Sets how far [`now`] is ahead of [`steady`].
pub fn correct(correction_ms: i64) {
    CORRECTION_MS.store(correction_ms, Ordering::Relaxed);
}

/// The [held time](quorate_multiraft::Host::held_time), for code outside the event loops.
pub fn held() -> Option<UnixMillis> {
    Some(HELD_MS.load(Ordering::Relaxed)).filter(|ms| *ms != NOT_HELD).map(UnixMillis)
}

/// Sets [`held`].
pub fn hold(at: Option<UnixMillis>) {
    HELD_MS.store(at.map_or(NOT_HELD, |it| it.0), Ordering::Relaxed);
}

fn system() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn monotonic() -> Duration {
    clock_gettime(MONOTONIC).try_into().unwrap_or_default()
}

fn millis(since_epoch: Duration) -> UnixMillis {
    UnixMillis(since_epoch.as_millis() as u64)
}
