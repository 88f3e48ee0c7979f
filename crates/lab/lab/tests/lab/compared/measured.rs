//! The one load and the faults of all comparisons. Waits and messages are read from the trace, so no row measures itself.

use std::ops::Range;
use std::time::Duration;

use quorate_core::SortedMap;
use quorate_lab::{Crashes, Row, TO_THE_END, catalogue};
use quorate_trace::log::{StepLog, What};

use super::Entry;

/// How long every message takes.
pub(super) const HOP_MS: u64 = 10;
/// When a first request comes, which is not measured: it pays for an election, or for a first phase.
const WARM_UP_MS: u64 = 1_000;
/// When requests come and messages are counted.
const WINDOW_MS: Range<u64> = 2_000..6_000;
const INTERVAL_MS: u64 = 200;
const REQUESTS: u64 = (WINDOW_MS.end - WINDOW_MS.start) / INTERVAL_MS;
/// When a fault lasts. It begins and ends between two requests.
const FAULT_MS: Range<u64> = 2_900..4_900;
const LOSS_PERCENT: u32 = 20;
const SEEDS: u64 = 5;

/// What goes wrong. A number says which of an entry's victims it strikes.
#[derive(Clone, Copy)]
pub(super) enum Fault {
    Loss,
    Crash(usize),
    Cut(usize),
}

/// What the runs of all seeds came to.
#[derive(Default)]
pub(super) struct Measured {
    /// The wait of each request that succeeded.
    waits: Vec<Duration>,
    messages: u64,
}

impl Measured {
    pub(super) fn is_all_done(&self) -> bool {
        self.percent_done() == 100
    }

    /// Rounded down, so that 100 means all.
    pub(super) fn percent_done(&self) -> u64 {
        self.waits.len() as u64 * 100 / (SEEDS * REQUESTS)
    }

    /// The mean wait and the longest. None if no request succeeded.
    pub(super) fn waits_ms(&self) -> Option<(f64, f64)> {
        let longest = self.waits.iter().max()?;
        let mean = self.waits.iter().sum::<Duration>() / self.waits.len() as u32;
        Some((mean.as_secs_f64() * 1e3, longest.as_secs_f64() * 1e3))
    }

    pub(super) fn messages_a_request(&self) -> f64 {
        self.messages as f64 / (SEEDS * REQUESTS) as f64
    }

    pub(super) fn messages_a_second(&self) -> f64 {
        self.messages_a_request() * 1e3 / INTERVAL_MS as f64
    }

    fn add(&mut self, log: &StepLog, done: &str) {
        let window = Duration::from_millis(WINDOW_MS.start)..Duration::from_millis(WINDOW_MS.end);
        let mut asked = SortedMap::new();
        for event in log.events() {
            match &event.what {
                What::Send { .. } if window.contains(&event.at) => self.messages += 1,
                What::Ask { node, id, .. } if window.contains(&event.at) => {
                    asked.insert((*node, *id), event.at);
                }
                What::Reply { node, id, response } => {
                    let at = asked.remove(&(*node, *id)).filter(|_| response.text.contains(done));
                    self.waits.extend(at.map(|at| event.at - at));
                }
                _ => {}
            }
        }
    }
}

impl Fault {
    /// The fault as a setup names it. None if the model of the row excludes it.
    fn word(self, entry: &Entry, row: &dyn Row, nodes: u64) -> Option<String> {
        let allowed = row.allowed();
        let (is_allowed, what) = match self {
            Fault::Loss => (allowed.losses, format!("loss:{LOSS_PERCENT}")),
            Fault::Cut(victim) => (allowed.cuts, format!("cut:{}", entry.victims[victim])),
            Fault::Crash(victim) => {
                let victim = entry.victims[victim];
                let may_crash = match allowed.crashes {
                    Crashes::None => false,
                    Crashes::Last(count) => {
                        (0..count).any(|back| victim == format!("n{}", nodes.saturating_sub(back)))
                    }
                    Crashes::Minority | Crashes::AllButOne | Crashes::All => true,
                };
                (may_crash, format!("crash:{victim}"))
            }
        };
        is_allowed.then(|| format!("{what}@{}+{}", FAULT_MS.start, FAULT_MS.end - FAULT_MS.start))
    }
}

/// Runs an entry with one kind of request, or idle. None if its model excludes the fault. No claim may break in any run.
pub(super) fn measure(entry: &Entry, ask: Option<&str>, fault: Option<Fault>) -> Option<Measured> {
    let row = catalogue::row(entry.row).expect("it is in the catalogue");
    let sound = |words: &str| {
        row.calm_setup_with(words).unwrap_or_else(|why| panic!("{}: {why}", entry.label))
    };
    let faults = match fault {
        Some(fault) => fault.word(entry, row, sound(entry.settings).nodes)?,
        None => String::new(),
    };
    let mut asks = format!("{}@{WARM_UP_MS}", entry.asks[0]);
    if let Some(ask) = ask {
        asks.extend(WINDOW_MS.step_by(INTERVAL_MS as usize).map(|at| format!(",{ask}@{at}")));
    }
    let (settings, lasts) = (entry.settings, WINDOW_MS.end);
    let mut measured = Measured::default();
    for seed in 0..SEEDS {
        let setup = sound(&format!(
            "{settings}&seed={seed}&delay={HOP_MS}&lasts={lasts}&faults={faults}&asks={asks}"
        ));
        let ran = row
            .run(&setup, true, TO_THE_END)
            .unwrap_or_else(|why| panic!("{}: {why}", entry.label));
        if let Err(broken) = ran.result {
            panic!("{broken}\nsee it again: quorate lab run {} '{setup}'", entry.row);
        }
        measured.add(&ran.log.expect("it was traced"), entry.done);
    }
    Some(measured)
}

/// The load and the faults, for the book.
pub(super) fn load_in_words() -> String {
    let (window, fault) = (WINDOW_MS, FAULT_MS);
    format!(
        "- Every message takes {HOP_MS} ms: that is one *delay*. Disks and processors take almost no time.\n\
         - A first request at {WARM_UP_MS} ms is not measured. From {} ms to {} ms a request comes every {INTERVAL_MS} ms, \
         whether the last was answered or not. Messages are counted in that time.\n\
         - A fault lasts from {} ms to {} ms. A lossy network loses {LOSS_PERCENT} % of the messages.\n\
         - Each line is from {SEEDS} seeds, of {REQUESTS} requests each.\n",
        window.start, window.end, fault.start, fault.end
    )
}
