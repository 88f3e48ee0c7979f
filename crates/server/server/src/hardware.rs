//! The real clocks, threads and disk, as a member's duties see them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_core::{Mutants, UnixMillis};
use quorate_duties::busy_loops::EXCUSED_MAX;
use quorate_engine::DiskSpace;
use quorate_frontend::clock;
use quorate_members::Hardware;
use quorate_node::clock::Reading;
use quorate_runtime::Metrics;

use crate::mutant::CLOCK_PANICS;

pub(crate) struct ThisHardware {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) data_dir: PathBuf,
    pub(crate) mutants: Mutants,
}

impl Hardware for ThisHardware {
    fn read_clocks(&self) -> Reading {
        assert!(!self.mutants.has(CLOCK_PANICS), "the mutant {CLOCK_PANICS} is on");
        clock::read()
    }

    fn correct_clock(&self, correction_ms: i64) {
        clock::correct(correction_ms);
    }

    fn hold_time(&self, held_time: Option<UnixMillis>) {
        clock::hold(held_time);
    }

    fn sample_busy(&self) -> bool {
        self.metrics.pulses.sample_busy(EXCUSED_MAX)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        DiskSpace::at(&self.data_dir)
    }

    fn note_disk_full(&self, is_full: bool) {
        self.metrics.note_disk_full(is_full);
    }

    fn is_first_log_full(&self) -> bool {
        self.metrics.is_first_log_full.load(Relaxed)
    }
}
