//! Lets one thread see that the event loop of another thread is busy with a long turn, or hangs.
//!
//! A loop that waits for its disk is just as silent, also in the middle of a step. Only the system can tell the two apart, so
//! it is asked whether the thread uses a core. On systems without Linux's `/proc`, no loop counts as busy.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use quorate_core::lock;

/// A loop that has neither ended a turn nor computed for so long has stalled. An idle loop has turns for its ticks.
const STALLED_AFTER: Duration = Duration::from_millis(500);

/// An idle loop has a turn at each tick, and samples fall on the same beats. So a loop that has waited for its inputs for a
/// shorter time than this is only about to tick, if its thread is runnable.
const TICKS_WITHIN: Duration = Duration::from_millis(150);

/// A thread that uses so many ticks of CPU time makes progress, although each sample may find it waiting for the disk.
const PROGRESS_TICKS: u64 = 3;

/// The progress of all event loops of a process, for one observer.
#[derive(Debug, Default)]
pub struct LoopPulses(Mutex<Vec<LoopPulse>>);

/// What a loop tells one observer.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    has_turned: AtomicBool,
    is_between: AtomicBool,
}

#[derive(Debug)]
struct LoopPulse {
    turns: Arc<Turns>,
    thread: ThreadId,
    stat_file: PathBuf,
    /// The last sample that found a new turn.
    turned_at: Instant,
    /// The last sample that found a new turn or a computing thread.
    worked_at: Instant,
    /// The thread's CPU time at the last sample of the present turn.
    cpu_ticks: Option<u64>,
    /// For how long the thread has waited without progress, and its CPU time when that began.
    blocked: Option<(Duration, u64)>,
}

impl Turns {
    pub(crate) fn begin_turn(&self) {
        self.has_turned.store(true, Relaxed);
        self.is_between.store(false, Release);
    }

    pub(crate) fn end_turn(&self) {
        self.is_between.store(true, Relaxed);
    }
}

impl LoopPulses {
    /// Adds the loop of the calling thread. The loop must report each turn.
    pub(crate) fn register(&self) -> Arc<Turns> {
        let (turns, now) = (Arc::<Turns>::default(), Instant::now());
        turns.begin_turn();
        if let Ok(task) = fs::read_link("/proc/thread-self") {
            lock(&self.0).push(LoopPulse {
                turns: turns.clone(),
                thread: thread::current().id(),
                stat_file: Path::new("/proc").join(task).join("stat"),
                turned_at: now,
                worked_at: now,
                cpu_ticks: None,
                blocked: None,
            });
        }
        turns
    }

    /// Whether another thread's loop computes, and has had no turn since the last call. The answer is no while any loop has
    /// stalled, or has been in one turn for `turn_max`.
    pub fn sample_busy(&self, turn_max: Duration) -> bool {
        let (now, me) = (Instant::now(), thread::current().id());
        let mut pulses = lock(&self.0);
        pulses.retain(|it| it.thread != me && Arc::strong_count(&it.turns) > 1);
        let mut is_busy = false;
        pulses.iter_mut().for_each(|it| is_busy |= it.sample_busy(now));
        is_busy
            && pulses
                .iter()
                .all(|it| now < it.worked_at + STALLED_AFTER && now < it.turned_at + turn_max)
    }

    /// The longest time for which a loop has waited in one turn without progress. Each call adds `step`, so a pause of the whole
    /// process does not count. Neither does the wait for a core.
    pub fn sample_blocked(&self, step: Duration) -> Duration {
        let mut pulses = lock(&self.0);
        pulses.retain(|it| Arc::strong_count(&it.turns) > 1);
        pulses.iter_mut().filter_map(|it| it.sample_blocked(step)).max().unwrap_or_default()
    }
}

impl LoopPulse {
    fn sample_blocked(&mut self, step: Duration) -> Option<Duration> {
        let before = self.blocked.take();
        if self.turns.has_turned.swap(false, Relaxed) {
            return None;
        }
        let (is_runnable, ticks) = parse_stat(&fs::read_to_string(&self.stat_file).ok()?)?;
        let (time, since) = match before {
            Some((time, since)) if ticks < since + PROGRESS_TICKS => (time, since),
            _ => (Duration::ZERO, ticks),
        };
        Some(self.blocked.insert((if is_runnable { time } else { time + step }, since)).0)
    }

    fn sample_busy(&mut self, now: Instant) -> bool {
        // In this order, a turn that begins between the two reads does not pass for a long one.
        let is_between = self.turns.is_between.load(Acquire);
        if self.turns.has_turned.swap(false, Relaxed) {
            (self.turned_at, self.worked_at, self.cpu_ticks) = (now, now, None);
            return false;
        }
        if is_between && now < self.turned_at + TICKS_WITHIN {
            return false;
        }
        let stat = fs::read_to_string(&self.stat_file).unwrap_or_default();
        let Some((is_runnable, ticks)) = parse_stat(&stat) else { return false };
        let is_busy =
            self.cpu_ticks.replace(ticks).is_some_and(|before| before < ticks) || is_runnable;
        if is_busy {
            self.worked_at = now;
        }
        is_busy
    }
}

/// Whether a thread has a core or waits for one, and its CPU time: fields 3, 14 and 15 of proc_pid_stat(5).
fn parse_stat(stat: &str) -> Option<(bool, u64)> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let is_runnable = fields.next()? == "R";
    Some((is_runnable, fields.skip(10).take(2).filter_map(|it| it.parse::<u64>().ok()).sum()))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_loop_is_busy_while_it_computes_and_not_while_it_waits() {
        let (pulses, computes) = (LoopPulses::default(), AtomicBool::new(true));
        let (end, long) = (std::sync::Barrier::new(2), Duration::from_secs(3600));
        let is_excused_beyond_the_bound = thread::scope(|scope| {
            scope.spawn(|| {
                let _turns = pulses.register();
                while computes.load(Relaxed) {
                    std::hint::spin_loop();
                }
                end.wait();
            });
            while !pulses.sample_busy(long) {}
            let is_excused = pulses.sample_busy(Duration::ZERO);
            computes.store(false, Relaxed);
            while pulses.sample_busy(long) {}
            end.wait();
            is_excused
        });
        assert!(!is_excused_beyond_the_bound);
    }

    #[test]
    fn a_runnable_loop_that_is_about_to_tick_is_not_busy() {
        let pulses = LoopPulses::default();
        let (turns, began) = (pulses.register(), Instant::now());
        let pulse = &mut lock(&pulses.0)[0];
        turns.end_turn();
        let times = [Duration::ZERO, Duration::from_millis(100), TICKS_WITHIN];
        assert_eq!(times.map(|it| pulse.sample_busy(began + it)), [false, false, true]);
        turns.begin_turn();
        assert_eq!([times[0], times[1]].map(|it| pulse.sample_busy(began + it)), [false, true]);
    }

    #[test]
    fn a_loop_is_blocked_from_its_last_turn_on_until_it_ends() {
        let (pulses, step) = (LoopPulses::default(), Duration::from_secs(1));
        let (flags, flag) = std::sync::mpsc::channel();
        let end = std::sync::Barrier::new(2);
        let after_a_turn = thread::scope(|scope| {
            scope.spawn(|| {
                flags.send(pulses.register()).unwrap();
                end.wait();
            });
            let turns = flag.recv().unwrap();
            while pulses.sample_blocked(step) < 5 * step {}
            turns.begin_turn();
            let after_a_turn = pulses.sample_blocked(step);
            end.wait();
            after_a_turn
        });
        assert_eq!([after_a_turn, pulses.sample_blocked(step)], [Duration::ZERO; 2]);
    }
}
