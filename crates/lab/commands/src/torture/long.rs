//! `quorate torture --long`: judges each epoch as it arrives, and keeps the files and the report current.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use quorate_check::file::{Ending, Timing};
use quorate_check::judge::Findings;
use quorate_core::lock;
use quorate_quoting as quoting;
use quorate_terminal::{CommandError, Stop, waiting_runtime};
use quorate_torture::TortureError;
use quorate_torture::run::long::{self, Audit, Epoch, Gauge, Reading};
use quorate_torture::run::{Api, Options};
use quorate_trace::diagram::escape;
use tokio::sync::Notify;

use super::curves::Curves;
use super::{judge, note, tell, title, trend};
use crate::grouped;
use crate::history::combined::{Combined, Part};
use crate::history::{Verdict, page};

const LEDGER_HEADER: &str =
    "epoch,fault,api,ok,failed,unknown,unmatched,longest outage (s),history\n";
/// How often the checker looks for a new epoch.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CURVES_HEADER: &str = "seconds,gauge,subject,value\n";

/// What is kept of the epochs so far.
struct Summary<'a> {
    options: &'a Options,
    command: &'a str,
    folder: &'a Path,
    version: Option<String>,
    epochs: u64,
    faults: u64,
    /// The operations that were ok, failed, unknown and unmatched.
    operations: [u64; 4],
    longest_outage: Duration,
    /// How many entries of the ledger were compared in the cluster, and in the standby.
    compared: [u64; 2],
    /// All findings but those of the curves, which change with each epoch.
    findings: Findings,
    curves: Curves,
}

/// Runs until the time is over, a check fails, or a signal asks for the end. Each of these gives a verdict.
pub(super) fn run(
    options: &Options,
    command: &str,
    folder: &Path,
) -> Result<ExitCode, CommandError> {
    let mut summary = Summary::new(options, command, folder)?;
    let (enough, epochs) = (Notify::new(), Mutex::new(Vec::new()));
    // A check may take seconds, so the clients and the relays have another thread.
    let ended = std::thread::scope(|scope| {
        let cluster = scope.spawn(|| run_cluster(options, folder, &epochs, &enough));
        summary.follow(&epochs, &|| cluster.is_finished());
        enough.notify_one();
        cluster.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    match ended {
        Ok(()) => {}
        // The cluster has not come as far as its first epoch.
        Err(error) if summary.epochs == 0 && !folder.join("epoch-1").exists() => {
            let place = quoting::path(folder);
            return Err(CommandError::Misuse(format!("{error}\nThe logs are in {place}.")));
        }
        Err(trouble) => note(&trouble, &mut summary.findings),
    }
    let (verdict, text) = summary.report()?;
    tell(&format!("\n{text}report: {}", quoting::path(folder.join("report.html"))));
    Ok(verdict.exit_code())
}

fn run_cluster(
    options: &Options,
    folder: &Path,
    epochs: &Mutex<Vec<Epoch>>,
    enough: &Notify,
) -> Result<Result<(), TortureError>, CommandError> {
    let deliver = |epoch| lock(epochs).push(epoch);
    waiting_runtime()?.block_on(async {
        let mut stop = Stop::listen()?;
        tokio::select! {
            ended = long::run(options, folder, &tell, &deliver) => return Ok(ended),
            _ = stop.asked() => tell("interrupted: the verdict is on the epochs that were audited"),
            () = enough.notified() => {}
        }
        Ok(Ok(()))
    })
}

impl<'a> Summary<'a> {
    fn new(options: &'a Options, command: &'a str, folder: &'a Path) -> Result<Self, CommandError> {
        append(&folder.join("ledger.csv"), LEDGER_HEADER)?;
        append(&folder.join("curves.csv"), CURVES_HEADER)?;
        Ok(Summary {
            options,
            command,
            folder,
            version: None,
            epochs: 0,
            faults: 0,
            operations: [0; 4],
            longest_outage: Duration::ZERO,
            compared: [0; 2],
            findings: Findings::default(),
            curves: Curves::default(),
        })
    }

    /// Judges the epochs as they arrive, until the run has ended or should end.
    fn follow(&mut self, epochs: &Mutex<Vec<Epoch>>, has_ended: &dyn Fn() -> bool) {
        loop {
            let is_last = has_ended();
            let arrived = std::mem::take(&mut *lock(epochs));
            for epoch in arrived {
                if let Err(error) = self.add(epoch) {
                    self.findings.undecided = Some(format!("the run has ended early: {error}"));
                    return;
                }
            }
            if is_last || !self.findings.wrong.is_empty() {
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn add(&mut self, epoch: Epoch) -> Result<(), CommandError> {
        let Epoch { number, measured_at, folder, recording, calm_until, mut readings, audit } =
            epoch;
        self.epochs = number;
        let entries = self.add_audit(audit);
        self.version.clone_from(&recording.version);
        let combined = judge(self.options, self.command, &recording)?;
        self.add_verdict(&combined, &folder)?;
        let (ok_before, mut rows) = (self.operations[0], String::new());
        for (part, api) in combined.parts.iter().zip(&self.options.apis) {
            rows += &self.add_history(*api, part);
            readings.extend(latencies(*api, &part.judged.checked.timings, calm_until));
        }
        self.faults += u64::from(!combined.parts[0].judged.checked.faults.is_empty());
        append(&self.folder.join("ledger.csv"), &rows)?;
        let seconds = measured_at.as_secs_f64();
        let points = String::from_iter(readings.into_iter().map(|it| self.curves.add(seconds, it)));
        append(&self.folder.join("curves.csv"), &points)?;
        self.report()?;
        let (ok, verdict) = (grouped(self.operations[0] - ok_before), combined.verdict().name());
        tell(&format!("epoch {number}: {ok} ok, and the histories are {verdict}; {entries}"));
        Ok(())
    }

    /// Returns the audit's result in words.
    fn add_audit(&mut self, audit: Audit) -> &'static str {
        self.compared[0] += audit.in_cluster;
        self.compared[1] += audit.in_standby;
        for difference in &audit.differences {
            let anomaly =
                if difference.is_in_standby { "standby-differs" } else { "cluster-differs" };
            self.findings.wrong(anomaly, quoting::printable(&difference.what));
        }
        match audit.differences.is_empty() {
            true => "the cluster and the standby match the ledger",
            false => "a read contradicts the ledger",
        }
    }

    /// Removes an epoch's histories, unless they explain the verdict of the run.
    fn add_verdict(&mut self, combined: &Combined, folder: &Path) -> Result<(), CommandError> {
        let page = folder.join("report.html");
        let what = format!("{}; see {}", combined.reason(), quoting::path(&page));
        match combined.verdict() {
            Verdict::Invalid => self.findings.wrong("history", what),
            Verdict::Undecided if self.findings.undecided.is_none() => {
                self.findings.undecided = Some(what)
            }
            _ if !self.findings.wrong.is_empty() => {}
            _ => {
                return fs::remove_dir_all(folder)
                    .map_err(|error| file_error("remove", folder, &error));
            }
        }
        combined.write_page(&page)
    }

    /// Counts the operations of a history, and returns its line for `ledger.csv`.
    fn add_history(&mut self, api: Api, part: &Part) -> String {
        let Part { judged, outage } = part;
        let ([ok, failed, unknown], unmatched) = (judged.endings(), judged.unmatched());
        let fault = judged.checked.faults.first().map(|it| format!("{} {}", it.name, it.detail));
        let mut row =
            format!("{},{},{api}", self.epochs, fault.unwrap_or_default().replace(',', ""));
        for (sum, count) in
            self.operations.iter_mut().zip([ok, failed - unmatched, unknown, unmatched])
        {
            *sum += count as u64;
            row += &format!(",{count}");
        }
        self.longest_outage = self.longest_outage.max(outage.length);
        format!("{row},{:.1},{}\n", outage.length.as_secs_f64(), judged.verdict().name())
    }

    /// Writes the report on the epochs so far. Returns its verdict and its text.
    fn report(&self) -> Result<(Verdict, String), CommandError> {
        let mut findings = self.findings.clone();
        if self.epochs == 0 {
            findings.undecided.get_or_insert_with(|| "no epoch was audited".into());
        }
        let table = self.curves.judge(&mut findings);
        let [ok, failed, unknown, unmatched] = self.operations.map(grouped);
        let [in_cluster, in_standby] = self.compared.map(grouped);
        let mut text = format!(
            "epochs: {}; faults: {}; longest outage: {:.1} s\n\
             operations: {ok} ok, {failed} failed, {unknown} unknown, {unmatched} unmatched\n\
             compared with the ledger: {in_cluster} values and records in the cluster, {in_standby} in the standby\n\n{table}",
            grouped(self.epochs),
            grouped(self.faults),
            self.longest_outage.as_secs_f64()
        );
        for (finding, count) in findings.examples() {
            let more = if count > 1 { format!(" (the first of {count})") } else { String::new() };
            text += &format!("\n{}{more}: {}\n", finding.anomaly, finding.what.trim_end());
        }
        let (verdict, reason) = match &findings.undecided {
            _ if !findings.wrong.is_empty() => (Verdict::Invalid, findings.anomalies().join(", ")),
            Some(why) => (Verdict::Undecided, why.clone()),
            None => (Verdict::Valid, "no anomaly was found, and all curves level off".into()),
        };
        let title = title(self.options, self.version.as_deref());
        let body = format!("<pre>{}</pre>\n{}", escape(&text), self.curves.pictures());
        let html = page::frame(&title, verdict, &reason, self.command, &body);
        page::write(&self.folder.join("report.html"), &html)?;
        Ok((verdict, format!("{title}\n{text}\n{}: {reason}\n", verdict.name())))
    }
}

/// The latency of the operations that succeeded before an epoch's fault.
fn latencies(api: Api, timings: &[Timing], calm_until: Duration) -> Vec<Reading> {
    let calm = timings.iter().filter(|it| {
        it.ending == Ending::Ok && u128::from(it.completed_ns) < calm_until.as_nanos()
    });
    let all_ms = Vec::from_iter(calm.map(|it| (it.completed_ns - it.invoked_ns) as f64 / 1e6));
    let mean = all_ms.iter().sum::<f64>() / all_ms.len() as f64;
    let reading =
        |gauge, value| Reading { gauge, subject: api.to_string(), is_judged: true, value };
    trend::quantile(all_ms, 0.99).map_or_else(Vec::new, |tail| {
        vec![reading(Gauge::MeanLatency, mean), reading(Gauge::TailLatency, tail)]
    })
}

fn append(file: &Path, text: &str) -> Result<(), CommandError> {
    let opened = OpenOptions::new().create(true).append(true).open(file);
    opened
        .and_then(|mut it| it.write_all(text.as_bytes()))
        .map_err(|error| file_error("write", file, &error))
}

fn file_error(action: &str, path: &Path, error: &io::Error) -> CommandError {
    CommandError::Misuse(format!("cannot {action} {}: {error}", quoting::path(path)))
}
