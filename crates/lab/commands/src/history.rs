//! `quorate check history`: judges a history from a file. `quorate torture` ends with it.

pub(crate) mod combined;
pub(crate) mod page;
pub(crate) mod plot;

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorate_check::Limits;
use quorate_check::file::{self, Checked, Ending, Kind, Level};
use quorate_quoting as quoting;
use quorate_terminal::{CommandError, ProgressTimer, positive_seconds, print};
use serde_json::json;

use crate::grouped;

/// How many positions the search for a linearization may remember. Each takes some hundred bytes.
pub const POSITIONS_MAX: u64 = 8_000_000;
/// How long that search may take, unless a flag says otherwise.
pub const SEARCH_SECONDS: f64 = 120.0;

/// Check a recorded history against a consistency model, such as linearizability
#[derive(Debug, Args)]
#[command(after_help = "\
The file has Jepsen's events, as EDN or as JSON, for example:
  {\"type\": \"invoke\", \"process\": 0, \"f\": \"write\", \"value\": 1}
  {\"type\": \"ok\", \"process\": 0, \"f\": \"write\", \"value\": 1}

Exit codes: 0 valid, 1 invalid, 2 the file is no history, 3 undecided.\n\n\
Example:\n  quorate check history history.edn --html report.html")]
pub struct HistoryArgs {
    /// The history; - for the standard input
    file: PathBuf,

    /// What the history is about [default: what its operations tell]
    #[arg(long, value_parser = PossibleValuesParser::new(Kind::ALL.map(Kind::name)).try_map(kind))]
    model: Option<Kind>,

    /// For registers: causal, causal-memory, causal-convergence, sequential or linearizable. For transactions:
    /// read-uncommitted, read-committed, snapshot-isolation, serializable or strict-serializable [default: the last of each]
    #[arg(long, value_name = "LEVEL")]
    consistency: Option<Level>,

    /// After so many seconds, the search for an order ends as undecided
    #[arg(long, default_value_t = SEARCH_SECONDS, value_parser = positive_seconds)]
    seconds: f64,

    /// Write a report, as a page that any browser shows
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,

    /// Print the verdict as JSON
    #[arg(long)]
    json: bool,
}

/// The answer of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Valid,
    Invalid,
    Undecided,
}

/// A history with its verdict.
pub(crate) struct Judged {
    /// What was checked, for people.
    pub(crate) title: String,
    /// The command that repeats it.
    pub(crate) command: String,
    pub(crate) consistency: Level,
    pub(crate) checked: Checked,
}

/// Runs `quorate check history`.
pub fn run(args: HistoryArgs) -> Result<ExitCode, CommandError> {
    if let Some(page) = args.html.as_deref().filter(|page| is_the_history(page, &args.file)) {
        return Err(CommandError::Misuse(format!(
            "the report would replace the history {}; name another file with --html",
            quoting::path(page)
        )));
    }
    let consistency = args.consistency.unwrap_or_default();
    let checked = check(&args.file, args.model, consistency, args.seconds)?;
    let kind = checked.kind;
    let mut command = format!(
        "quorate check history {} --model {kind}",
        quoting::shell_word(&args.file.to_string_lossy())
    );
    if consistency.fits(kind) {
        command += &format!(" --consistency {consistency}");
    } else if args.consistency.is_some() {
        let models = if consistency.fits(Kind::Register) {
            "register"
        } else {
            "list-append or rw-register"
        };
        return Err(CommandError::Misuse(format!(
            "--consistency {consistency} is for the model {models}, and this is a history of the model {kind}"
        )));
    }
    let judged = Judged { title: quoting::path(&args.file), command, consistency, checked };
    print(&if args.json { judged.json() } else { judged.text() })?;
    args.html.map_or(Ok(()), |file| page::write(&file, &page::render(&judged)))?;
    Ok(judged.exit_code())
}

/// Whether `page` is the file that the history is read from, under any name.
fn is_the_history(page: &Path, history: &Path) -> bool {
    let history = if history == Path::new("-") { Path::new("/dev/stdin") } else { history };
    let identity =
        |path: &Path| path.metadata().ok().filter(|it| it.is_file()).map(|it| (it.dev(), it.ino()));
    identity(page).is_some_and(|page| Some(page) == identity(history))
}

/// Reads and judges a file.
pub(crate) fn check(
    path: &Path,
    kind: Option<Kind>,
    consistency: Level,
    seconds: f64,
) -> Result<Checked, CommandError> {
    let misuse = |what: String| CommandError::Misuse(format!("{}: {what}", quoting::path(path)));
    let input: Box<dyn BufRead> = match path == Path::new("-") {
        true => Box::new(std::io::stdin().lock()),
        false => Box::new(
            File::open(path).map(BufReader::new).map_err(|error| misuse(error.to_string()))?,
        ),
    };
    let _timer = ProgressTimer::begin("checking the history");
    // The time begins with the search.
    let began = std::cell::OnceCell::new();
    let go_on = || began.get_or_init(Instant::now).elapsed() < Duration::from_secs_f64(seconds);
    let limits = Limits { steps_max: u64::MAX, positions_max: POSITIONS_MAX, go_on: &go_on };
    // The reader takes one byte at a time, which is slow through a box.
    let checked = file::check(
        BufReader::with_capacity(1 << 16, input),
        &file::Options { kind, consistency, limits },
    );
    checked.map_err(|malformed| misuse(malformed.to_string()))
}

impl Judged {
    pub(crate) fn exit_code(&self) -> ExitCode {
        self.verdict().exit_code()
    }

    /// The verdict, and one example of each anomaly.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("{}\n", self.summary());
        for (finding, count) in self.checked.findings.examples() {
            let more = if count > 1 {
                format!(" (the first of {})", grouped(count as u64))
            } else {
                String::new()
            };
            text += &format!("\n{}{more}: {}\n", finding.anomaly, finding.what.trim_end());
        }
        format!("{text}\n{}: {}\n", self.verdict().name(), self.reason())
    }

    fn json(&self) -> String {
        let Checked { kind, findings, .. } = &self.checked;
        let anomalies = findings
            .examples()
            .map(|(it, count)| json!({ "name": it.anomaly, "count": count, "example": it.what }));
        let [ok, failed, unknown] = self.endings();
        let verdict = json!({
            "verdict": self.verdict().name(),
            "reason": self.reason(),
            "model": kind.name(),
            "operations": { "ok": ok, "failed": failed, "unknown": unknown },
            "unmatched": self.unmatched(),
            "anomalies": Vec::from_iter(anomalies),
        });
        format!("{verdict}\n")
    }

    pub(crate) fn verdict(&self) -> Verdict {
        match &self.checked.findings {
            findings if !findings.wrong.is_empty() => Verdict::Invalid,
            findings if findings.undecided.is_some() => Verdict::Undecided,
            _ => Verdict::Valid,
        }
    }

    fn reason(&self) -> String {
        let findings = &self.checked.findings;
        match (self.verdict(), &findings.undecided) {
            (Verdict::Invalid, _) => findings.anomalies().join(", "),
            (_, Some(why)) => why.clone(),
            _ => self.promise(),
        }
    }

    /// What a valid history has shown.
    fn promise(&self) -> String {
        match self.checked.kind {
            Kind::Register => match self.consistency {
                Level::Sequential => "the registers are sequentially consistent".into(),
                Level::Causal(_) => format!("the registers keep the level {}", self.consistency),
                Level::Linearizable | Level::Transactions(_) => {
                    "every register is linearizable".into()
                }
            },
            Kind::Set => "the final read has each element that was acknowledged before it".into(),
            Kind::Counter => "every read is within the bounds that the adds allow".into(),
            Kind::LongFork => "no reads were found that see writes in opposite orders".into(),
            Kind::ListAppend | Kind::RwRegister => {
                format!("no anomaly that {} rules out was found", self.consistency.isolation())
            }
            Kind::Bank => "every read has the same total, and no account is overdrawn".into(),
            Kind::Lock => "no lock had two holders, and fencing tokens rise".into(),
            Kind::Queue => "no element is lost, duplicated or invented".into(),
            Kind::Log => {
                "each acknowledged message stays at its offset, and no poll skips one".into()
            }
            Kind::Watch => {
                "no write is lost, and each watch got the changes once, in order and without a gap"
                    .into()
            }
        }
    }

    /// How many operations ended with `ok`, with `fail`, and with an unknown outcome.
    pub(crate) fn endings(&self) -> [usize; 3] {
        let count = |ending| self.checked.timings.iter().filter(|it| it.ending == ending).count();
        [Ending::Ok, Ending::Failed, Ending::Unknown].map(count)
    }

    /// How many operations ended with `fail` only because their condition did not hold.
    pub(crate) fn unmatched(&self) -> usize {
        self.checked.timings.iter().filter(|it| it.is_unmatched).count()
    }

    fn summary(&self) -> String {
        let ([ok, failed, unknown], unmatched) = (self.endings(), self.unmatched());
        let [ok, failed, unknown] =
            [ok, failed - unmatched, unknown].map(|count| grouped(count as u64));
        let unmatched = match unmatched {
            0 => String::new(),
            count => {
                format!(", {} unmatched (their condition did not hold)", grouped(count as u64))
            }
        };
        let (kind, all) = (self.checked.kind, grouped(self.checked.timings.len() as u64));
        let noun = if self.checked.timings.len() == 1 { "operation" } else { "operations" };
        format!(
            "{kind}: {all} {noun}, of which {ok} ok, {failed} failed, {unknown} unknown{unmatched}"
        )
    }
}

impl Verdict {
    pub(crate) fn exit_code(self) -> ExitCode {
        ExitCode::from(match self {
            Verdict::Valid => 0,
            Verdict::Invalid => 1,
            Verdict::Undecided => 3,
        })
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Verdict::Valid => "valid",
            Verdict::Invalid => "invalid",
            Verdict::Undecided => "undecided",
        }
    }
}

fn kind(name: String) -> Result<Kind, &'static str> {
    Kind::ALL.into_iter().find(|kind| kind.name() == name).ok_or("there is no such model")
}
