//! `quorate lab hunt`: tries new random runs until time is up. Each has any fault that the protocol's model allows.

use std::fmt::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_core::{SortedSet, lock};
use quorate_lab::{Broken, Refusal, Row, Setup, Shrunk, catalogue};
use quorate_sim::Counters;
use quorate_terminal::{CommandError, print, units};
use serde_json::json;

use crate::simulate::{drawn_seed, say, stop_at_interrupt};

/// Look for runs that break a claim, under everything that the protocol's model allows
#[derive(Debug, Args)]
#[command(
    after_help = "Each seed draws a setup of its own: delays beyond every timeout, repeated messages, crashes, links that fail one way, \
wrong clocks.\nThe first run that breaks a claim is made small, and printed with the command that shows it again.\n\
Exit codes: 0 no claim was broken, 1 one was broken, 2 usage error.\n\n\
Examples:\n  quorate lab hunt --minutes 60\n  quorate lab hunt multi_paxos zab --minutes 5 --seed 0"
)]
pub(crate) struct HuntArgs {
    /// Only these protocols
    #[arg(value_name = "PROTOCOL")]
    protocols: Vec<String>,

    /// Switch on this deliberate bug of the one protocol that is named
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,

    /// Begin no new runs after this long
    #[arg(long, value_name = "MINUTES", default_value = "3", value_parser = some_minutes)]
    minutes: f64,

    /// Begin no more than so many
    #[arg(long, value_name = "N")]
    runs: Option<u64>,

    /// Begin at this seed [default: a random one]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Run on so many threads [default: one for each processor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: Option<u16>,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

fn some_minutes(text: &str) -> Result<f64, String> {
    let with_unit = units::read_time(text).map(|time| time.as_secs_f64() / 60.0);
    let minutes =
        with_unit.or(text.parse().ok()).filter(|minutes| (0.01..=100_000.0).contains(minutes));
    minutes.ok_or_else(|| {
        "write a number of minutes from 0.01 to 100000, or a time such as 2h".to_owned()
    })
}

/// The runs that are spent on making one small.
const SHRINK_RUNS_MAX: usize = 2_000;
/// How long one run may take.
const RUN_MAX: Duration = Duration::from_secs(60);

/// A claim that was broken.
struct Found {
    row: &'static dyn Row,
    /// The setup that a seed drew.
    drawn: Setup,
    shrunk: Shrunk,
}

/// What all threads of a hunt share.
struct Hunt<'a> {
    args: &'a HuntArgs,
    rows: Vec<&'static dyn Row>,
    first_seed: u64,
    began: Instant,
    is_stopped: &'a AtomicBool,
    /// How many runs were begun.
    begun: AtomicU64,
    /// How many were ended because they took too long or grew too large, and so were not judged.
    unfinished: AtomicU64,
    /// The claims that are known to be broken, by protocol.
    known: Mutex<SortedSet<(&'static str, String)>>,
}

/// `quorate lab hunt`
pub(crate) fn run(args: &HuntArgs) -> Result<(), CommandError> {
    let rows: Vec<&'static dyn Row> = match &args.protocols[..] {
        [] => catalogue::rows().collect(),
        names => names.iter().map(|name| super::row(name)).collect::<Result<_, _>>()?,
    };
    if let Some(mutant) = &args.mutant {
        let [row] = rows[..] else {
            return Err(CommandError::Misuse(
                "--mutant needs one protocol, which has that bug".into(),
            ));
        };
        row.setup_with(&format!("mutant={mutant}")).map_err(super::refused)?;
    }
    let first_seed = args.seed.unwrap_or_else(drawn_seed);
    if args.seed.is_none() {
        // Before anything can go wrong: a hunt that is killed has said where it was.
        eprintln!("From seed {first_seed}, drawn at random.");
    }
    let hunt = Hunt {
        args,
        rows,
        first_seed,
        began: Instant::now(),
        is_stopped: stop_at_interrupt()?,
        begun: AtomicU64::new(0),
        unfinished: AtomicU64::new(0),
        known: Mutex::default(),
    };
    let threads = args.threads.map_or_else(super::threads, usize::from);
    let results: Vec<Result<Vec<Found>, CommandError>> = std::thread::scope(|scope| {
        let hunters: Vec<_> = (0..threads).map(|_| scope.spawn(|| hunt.go())).collect();
        hunters
            .into_iter()
            .map(|hunter| hunter.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    let mut found = Vec::new();
    for result in results {
        found.extend(result?);
    }
    print(&hunt.told(&found))?;
    match found.len() {
        0 => Ok(()),
        count => Err(crate::violation("lab", format!("{count} claims were broken"))),
    }
}

impl Hunt<'_> {
    /// Runs one after the other until time is up, and returns what was found.
    fn go(&self) -> Result<Vec<Found>, CommandError> {
        let mut found = Vec::new();
        let limit = Duration::from_secs_f64(self.args.minutes * 60.0);
        while self.began.elapsed() < limit && !self.is_stopped.load(Ordering::Relaxed) {
            let number = self.begun.fetch_add(1, Ordering::Relaxed);
            if self.args.runs.is_some_and(|runs| number >= runs) {
                break;
            }
            // Each seed is tried with every protocol before the next.
            let count = self.rows.len() as u64;
            let row = self.rows[(number % count) as usize];
            found.extend(self.try_seed(row, self.first_seed.wrapping_add(number / count))?);
        }
        Ok(found)
    }

    fn try_seed(&self, row: &'static dyn Row, seed: u64) -> Result<Option<Found>, CommandError> {
        let name = row.about().name;
        let drawn = Setup { mutant: self.args.mutant.clone(), ..row.drawn_setup(seed) };
        let broken = match self.broken(row, &drawn) {
            Ok(Some(broken)) => broken,
            Ok(None) => return Ok(None),
            Err(Refusal::TooLong { .. } | Refusal::TooLarge(_)) => {
                self.unfinished.fetch_add(1, Ordering::Relaxed);
                if !self.is_stopped.load(Ordering::Relaxed) {
                    eprintln!("Given up, too long or too large: quorate lab run {name} '{drawn}'");
                }
                return Ok(None);
            }
            Err(refusal) => return Err(super::refused(refusal)),
        };
        let claim = (name, broken.claim.clone());
        if !lock(&self.known).insert(claim) {
            return Ok(None);
        }
        say(&format!("{name}: {} was broken; shrinking the run…", broken.claim));
        let go_on = |_: &Counters| !self.is_stopped.load(Ordering::Relaxed);
        let shrunk = row.shrink(drawn.clone(), broken, SHRINK_RUNS_MAX, &go_on);
        let found = Found { row, drawn, shrunk: shrunk.map_err(super::refused)? };
        say("");
        if !self.args.json {
            // At once: a hunt may go on for hours.
            print(&as_text(&found))?;
        }
        Ok(Some(found))
    }

    fn broken(&self, row: &dyn Row, setup: &Setup) -> Result<Option<Broken>, Refusal> {
        let began = Instant::now();
        let go_on =
            |_: &Counters| began.elapsed() < RUN_MAX && !self.is_stopped.load(Ordering::Relaxed);
        let seeds = setup.seed..setup.seed.saturating_add(1);
        Ok(row.first_broken(setup, seeds, None, &go_on)?.map(|(_, broken)| broken))
    }

    /// What came of it all.
    fn told(&self, found: &[Found]) -> String {
        let runs = self.begun.load(Ordering::Relaxed).min(self.args.runs.unwrap_or(u64::MAX));
        let unfinished = self.unfinished.load(Ordering::Relaxed);
        let (first, seconds) = (self.first_seed, self.began.elapsed().as_secs_f64());
        if self.args.json {
            let object = json!({
                "first_seed": first,
                "runs": runs,
                "unfinished": unfinished,
                "seconds": seconds,
                "broken": found.iter().map(as_json).collect::<Vec<_>>(),
            });
            return format!("{object:#}\n");
        }
        let given_up = match unfinished {
            0 => String::new(),
            count => format!(", {count} runs given up"),
        };
        format!(
            "{runs} runs of {} protocols from seed {first}, in {seconds:.0} s: {} claims broken{given_up}.\n",
            self.rows.len(),
            found.len()
        )
    }
}

fn as_text(found: &Found) -> String {
    let Found { row, drawn, shrunk } = found;
    let mut text = String::new();
    let mut line = |words: String| writeln!(text, "{words}").expect("a string takes all");
    line(format!("{}: {}", row.about().name, shrunk.broken));
    line(format!("  See it: {}", super::run::command(*row, &shrunk.setup)));
    line(format!("  Found with: quorate lab run {} '{drawn}'", row.about().name));
    text
}

fn as_json(found: &Found) -> serde_json::Value {
    let Found { row, drawn, shrunk } = found;
    json!({
        "protocol": row.about().name,
        "claim": shrunk.broken.claim,
        "what": shrunk.broken.what,
        "setup": shrunk.setup.to_string(),
        "drawn": drawn.to_string(),
        "command": super::run::command(*row, &shrunk.setup),
    })
}
