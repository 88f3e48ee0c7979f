//! Runs the program of a worker for one try of a task.
//!
//! The program leads a process group of its own. So Ctrl-C at a terminal reaches only the worker, and a program is stopped
//! together with the processes that it has started. A guard in that group kills it if the worker dies.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::Once;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::tasks::Claim;
use quorate_command::complain;
use quorate_command::error::CliError;
use quorate_quoting as quoting;
use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::NamedTempFile;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{DATA_BYTES_MAX, show};

/// The exit code of a failure that no further try would fix: `EX_DATAERR` of `sysexits.h`.
const FINAL_CODE: i32 = 65;
/// The exit codes of a shell, and of `env`, that could not start a program.
const NOT_STARTED_CODES: [i32; 2] = [126, 127];
/// How much of the end of the standard error is kept.
const REASON_BYTES_MAX: usize = 2000;
/// How long the processes that a program has left behind may keep its output open.
const OUTPUT_GRACE: Duration = Duration::from_secs(1);
/// A line of the standard error is shown without waiting for its end once it is longer.
const LINE_BYTES_MAX: usize = 16 << 10;
/// The guard's script. Only the worker has the other end of its input, so `read` returns when the worker has died.
///
/// The kernel's signal for a parent's death would need unsafe code, and would not reach the processes that a program has started.
const GUARD: &str = r#"trap '' HUP INT TERM; read -r line; rm -f -- "$1"; kill -s KILL 0"#;

/// How a try has ended.
pub(super) enum AttemptResult {
    /// With this result.
    Done(Vec<u8>),
    /// For this reason.
    Failed(Vec<u8>),
    /// The same, and no further try would do better.
    Final(Vec<u8>),
    /// The same, and the cause is probably not in the task.
    NotStarted(Vec<u8>),
}

/// A program that was started.
pub(super) struct Program {
    child: Child,
    group: ProcessGroup,
    guard: Option<Child>,
    /// Names the try in front of each line of the standard error.
    label: String,
    payload: Bytes,
    /// Deleted when it is dropped.
    _file: NamedTempFile,
}

/// The processes of a program.
#[derive(Clone, Copy)]
pub(super) struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    pub(super) fn send(self, signal: Signal) {
        if let Some(leader) = self.0 {
            // The only error is that all have ended.
            let _ = kill_process_group(leader, signal);
        }
    }

    /// Starts a process in the group that deletes `file` and kills the group when this process dies, even by SIGKILL.
    fn guard(self, file: &Path) -> Option<Child> {
        static WARNING: Once = Once::new();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", GUARD, "task-guard"]).arg(file).process_group(self.0?.as_raw_pid());
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let warn = |error: &io::Error| {
            let why = format!("cannot run /bin/sh, so programs may outlive this worker: {error}");
            WARNING.call_once(|| drop(spawn_blocking(move || complain(&why))));
        };
        command.spawn().inspect_err(warn).ok()
    }
}

impl Program {
    /// Starts a command line, which is not empty.
    pub(super) fn start(words: &[OsString], queue: &[u8], claim: &Claim) -> io::Result<Self> {
        let mut file = NamedTempFile::with_prefix("quorate-task-")?;
        file.write_all(&serde_json::to_vec(&show::claim_fields(queue, claim))?)?;
        let (mut command, work) = (Command::new(&words[0]), &claim.work);
        command.args(&words[1..]).process_group(0).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.envs([
            ("QUORATE_TASK_QUEUE", variable(queue)),
            ("QUORATE_TASK_ID", variable(&work.id)),
            ("QUORATE_TASK_STEP", variable(&work.step)),
            ("QUORATE_TASK_ACTION", work.action.name().into()),
            ("QUORATE_TASK_TOKEN", claim.token.to_string().into()),
            ("QUORATE_TASK_TRY", work.attempt.to_string().into()),
            ("QUORATE_TASK_DUE", work.due_ms.to_string().into()),
            ("QUORATE_TASK_FILE", file.path().into()),
        ]);
        let child = command.spawn()?;
        let group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
        let (guard, label) = (group.guard(file.path()), show::label(work));
        Ok(Program { child, group, guard, label, payload: work.payload.clone(), _file: file })
    }

    pub(super) fn group(&self) -> ProcessGroup {
        self.group
    }

    /// Feeds the program, collects its output, and waits for its end.
    pub(super) async fn finish(mut self) -> AttemptResult {
        let Program { child, group, guard, label, payload, .. } = &mut self;
        let (input, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (mut result, mut errors) = (Vec::new(), Vec::new());
        let status = {
            let feed = async {
                // A program need not read its input.
                if let Some(mut input) = input {
                    let _ = input.write_all(payload).await;
                }
                std::future::pending().await
            };
            let keep_result = drain(stdout, |chunk| match result.len() {
                0..=DATA_BYTES_MAX => result.extend_from_slice(chunk),
                _ => group.send(Signal::KILL),
            });
            let keep_errors = relay(stderr, label, &mut errors);
            let output = async { tokio::join!(keep_result, keep_errors) };
            let mut output = std::pin::pin!(futures_util::future::maybe_done(output));
            let feed_and_read = async { tokio::join!(feed, &mut output).0 };
            let status = tokio::select! {
                status = child.wait() => status,
                status = feed_and_read => status,
            };
            if timeout(OUTPUT_GRACE, output).await.is_err() {
                group.send(Signal::KILL);
            }
            status
        };
        if let Some(guard) = guard {
            // The only error is that it has ended with its group.
            let _ = guard.kill().await;
        }
        match status {
            _ if result.len() > DATA_BYTES_MAX => {
                AttemptResult::Final("the program's output has more than 1 MiB".into())
            }
            Ok(status) => verdict(status, result, &errors),
            Err(error) => {
                AttemptResult::Failed(format!("cannot wait for the program: {error}").into())
            }
        }
    }
}

/// Refuses a program that does not exist or may not be executed, before any task is claimed for it.
pub(super) fn check(name: &OsStr) -> Result<(), CliError> {
    let is_program = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    let is_found = match std::env::var_os("PATH") {
        _ if name.as_bytes().contains(&b'/') => is_program(Path::new(name)),
        Some(paths) => std::env::split_paths(&paths).any(|path| is_program(&path.join(name))),
        // The system has a default then.
        None => true,
    };
    is_found.then_some(()).ok_or_else(|| {
        CliError::NotDone(format!(
            "cannot run {}: no executable file has this name",
            quoting::path(name)
        ))
    })
}

async fn drain(pipe: Option<impl AsyncRead + Unpin>, mut take: impl FnMut(&[u8])) {
    let (Some(mut pipe), mut chunk) = (pipe, vec![0; 16 << 10]) else { return };
    while let Ok(length @ 1..) = pipe.read(&mut chunk).await {
        take(&chunk[..length]);
    }
}

/// Copies a program's standard error to the worker's, as text behind a label, and keeps its end in `tail`.
///
/// A slow reader holds up the program, and not the thread that extends the leases.
async fn relay(pipe: Option<impl AsyncRead + Unpin>, label: &str, tail: &mut Vec<u8>) {
    let (Some(mut pipe), mut chunk) = (pipe, vec![0; 16 << 10]) else { return };
    let mut unshown = Vec::new();
    loop {
        let length = pipe.read(&mut chunk).await.unwrap_or(0);
        tail.extend_from_slice(&chunk[..length]);
        tail.drain(..tail.len().saturating_sub(REASON_BYTES_MAX));
        unshown.extend_from_slice(&chunk[..length]);
        let end = match unshown.iter().rposition(|byte| *byte == b'\n') {
            Some(last) => last + 1,
            None if length == 0 || unshown.len() > LINE_BYTES_MAX => unshown.len(),
            None => 0,
        };
        let lines = unshown[..end].split_inclusive(|byte| *byte == b'\n');
        let lines =
            lines.map(|line| format!("{label}: {}\n", quoting::bytes(line.trim_ascii_end())));
        let text = lines.collect::<Vec<_>>().concat();
        unshown.drain(..end);
        if !text.is_empty() {
            // A closed output is no reason to fail the try.
            let _ = spawn_blocking(move || io::stderr().write_all(text.as_bytes())).await;
        }
        if length == 0 {
            return;
        }
    }
}

fn verdict(status: ExitStatus, result: Vec<u8>, errors: &[u8]) -> AttemptResult {
    let reason = match errors.trim_ascii() {
        [] => status.to_string().into_bytes(),
        errors => [status.to_string().as_bytes(), b": ", errors].concat(),
    };
    match status.code() {
        Some(0) => AttemptResult::Done(result),
        Some(FINAL_CODE) => AttemptResult::Final(reason),
        Some(code) if NOT_STARTED_CODES.contains(&code) => AttemptResult::NotStarted(reason),
        _ => AttemptResult::Failed(reason),
    }
}

/// A variable cannot hold a zero byte, so a name with one is escaped. The file has it exactly.
fn variable(name: &[u8]) -> OsString {
    if name.contains(&0) { quoting::bytes(name).into() } else { OsStr::from_bytes(name).into() }
}
