//! `quorate redis follow`: three threads that receive, apply, and report.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use quorate_resp_client::{RespConnection, RespValue, no_resp, read_frame};
use quorate_terminal::{Stop, complain, print, waiting_runtime};
use tokio::runtime::Runtime;

use crate::backlog::Backlog;
use crate::changes::Changes;
use crate::error::MigrateError;
use crate::guard::DeadlineGuard;
use crate::server::Server;
use crate::snapshot::{self, Choice, Loader};
use crate::source::{Progress, Replica, offset_at};
use crate::target::Target;

/// How often the lag is measured.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

const INCOMPLETE: &str = "The cluster is no complete copy of the source. Don't switch to it. \
                          Delete its keys with FLUSHALL, and begin again.";

const UNGUARDED: &str =
    "if this process is killed, run `quorate redis release-deadlines`; its guard did not start";

/// Copies the snapshot of a running server, and then its changes until Ctrl-C. After an error, the copy is incomplete.
pub fn run(source: &Server, mut target: Target, choice: &Choice) -> Result<(), MigrateError> {
    let began = Instant::now();
    let lost = |error: io::Error| MigrateError::NotDone(format!("{}: {error}", source.address));
    source.connect().and_then(|mut link| offset_at(&mut link)).map_err(lost)?;
    target.learn_name_limit()?;
    print(&format!("receiving the snapshot of {}\n", source.address))?;
    let (mut replica, file) = Replica::begin(source).map_err(lost)?;
    let start = replica.offset;
    let (backlog, progress) = (Backlog::default(), Progress::default());
    let runtime = waiting_runtime()?;
    let mut stop = runtime.block_on(async { Stop::listen() })?;
    std::thread::scope(|threads| {
        threads.spawn(|| report(source, &progress, &runtime, &mut stop));
        let receiver = threads.spawn(|| {
            let received = replica.receive(&backlog, &progress);
            backlog.close();
            received
        });
        let checked = snapshot::check_within(&file, "the snapshot", choice, target.name_bytes_max)
            .and_then(|contents| contents.check_databases(&target).map(|()| contents));
        let copied = checked.map(|contents| {
            let unguarded = |error: &io::Error| complain(&format!("{UNGUARDED}: {error}"));
            target.guard = DeadlineGuard::start(target.password()).inspect_err(unguarded).ok();
            let _ = print(&contents.to_string());
            let mut changes = Changes::new(source, target, choice, began, contents);
            let applied = import(file, &mut changes, choice)
                .and_then(|()| apply(&backlog, start, &mut changes, &progress));
            (release(&mut changes, applied), changes.counts, changes.skipped)
        });
        progress.is_over.store(true, SeqCst);
        let received = receiver.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let (applied, counts, skipped) = copied?;
        let ended = applied.and_then(|()| received.map_err(lost));
        ended.map_err(|error| MigrateError::NotDone(format!("{error}\n{INCOMPLETE}")))?;
        skipped.lines().try_for_each(|line| print(&format!("missing: {line}\n")))?;
        Ok(print(&format!("finished at offset {}: {counts}\n", progress.applied.load(SeqCst)))?)
    })
}

fn import(file: File, changes: &mut Changes, choice: &Choice) -> Result<(), MigrateError> {
    let loaded = Loader::new(&mut changes.target, Some(&mut changes.held)).file(
        &file,
        choice,
        &changes.skipped,
    )?;
    // A reader of the output that has gone is no reason to give the copy up.
    let _ = print(&format!("{loaded}\n"));
    Ok(())
}

/// Applies the commands from an offset on, until the backlog ends. A command or transaction that is not whole there is left out.
fn apply(
    backlog: &Backlog,
    start: u64,
    changes: &mut Changes,
    progress: &Progress,
) -> Result<(), MigrateError> {
    // The limit is never reached. It counts the bytes.
    let mut input = BufReader::with_capacity(256 << 10, backlog).take(u64::MAX);
    let mut offset = start;
    let mut is_ended = false;
    loop {
        let is_idle = input.get_ref().buffer().is_empty() && backlog.is_empty();
        if is_ended || (!changes.is_in_transaction() && (is_idle || changes.target.is_full())) {
            changes.flush()?;
            progress.commands.store(changes.counts.applied, SeqCst);
            progress.applied.store(offset, SeqCst);
            progress.is_imported.store(true, SeqCst);
        }
        if is_ended {
            return Ok(());
        }
        match next_command(&mut input) {
            Ok(command) => changes.take(command)?,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => is_ended = true,
            Err(error) => return Err(MigrateError::NotDone(format!("the source: {error}"))),
        }
        if !is_ended && !changes.is_in_transaction() {
            offset = start.saturating_add(u64::MAX - input.limit());
        }
    }
}

fn next_command(input: &mut dyn BufRead) -> io::Result<quorate_resp_client::Words> {
    read_frame(input).map(RespValue::texts)?.filter(|words| !words.is_empty()).ok_or_else(no_resp)
}

/// Gives the keys their deadlines, also after a failure: else they would never expire.
fn release(changes: &mut Changes, applied: Result<(), MigrateError>) -> Result<(), MigrateError> {
    if applied.is_err() {
        changes.target.abandon();
    }
    let released = changes.held.release(&mut changes.target);
    if released.is_ok()
        && let Some(guard) = changes.target.guard.take()
    {
        guard.dismiss();
    }
    applied.and(released)
}

/// Prints the lag whenever it changes, and listens for the operator.
fn report(source: &Server, progress: &Progress, runtime: &Runtime, stop: &mut Stop) {
    let (mut link, mut printed) = (None, String::new());
    while !progress.is_over.load(SeqCst) {
        let line = if !progress.is_imported.load(SeqCst) {
            String::new()
        } else if progress.is_finishing.load(SeqCst) {
            printed.clone()
        } else {
            lag(source, &mut link, progress)
        };
        if line != printed {
            let _ = print(&line);
            printed = line;
        }
        let signal =
            runtime.block_on(async { tokio::time::timeout(REPORT_INTERVAL, stop.asked()).await });
        if signal.is_ok() {
            if progress.is_finishing.swap(true, SeqCst) {
                complain(&format!("interrupted\n{INCOMPLETE}"));
                std::process::exit(1);
            }
            let _ = print("finishing: the last commands are applied, and deadlines are set\n");
        }
    }
}

/// How far the cluster is behind what the source has carried out until now.
fn lag(source: &Server, link: &mut Option<RespConnection>, progress: &Progress) -> String {
    let connected = link.take().map_or_else(|| source.connect(), Ok);
    let asked = connected.and_then(|mut it| Ok((offset_at(&mut it)?, it)));
    let (applied, commands) = (progress.applied.load(SeqCst), progress.commands.load(SeqCst));
    match asked {
        Ok((offset, connected)) => {
            *link = Some(connected);
            format!("lag: {} bytes; {commands} commands applied\n", offset.saturating_sub(applied))
        }
        Err(error) => format!("lag: unknown ({error}); {commands} commands applied\n"),
    }
}
