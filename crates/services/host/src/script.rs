//! Runs the programs that the host's files name: script checks, and the handlers of watches.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use quorate_frontend::tasks;
use quorate_registry::records::Status;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::reports::OUTPUT_BYTES_MAX;

/// How long output may follow a handler's exit. A daemon that it has started may keep the pipe open.
const OUTPUT_WITHIN: Duration = Duration::from_millis(100);
/// The agent's own login. Readers of the catalog see a script's output.
const SECRET_VARIABLES: [&str; 2] = ["QUORATE_USER", "QUORATE_PASSWORD"];
const SHORTAGES: [Errno; 4] = [Errno::MFILE, Errno::NFILE, Errno::AGAIN, Errno::NOMEM];

/// Kills a program with its children, unless they have ended.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // The group may have ended just now.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Runs a script check. As in Consul and Nagios, the exit code 0 passes, and 1 is a warning.
/// None if the agent lacks the resources, which says nothing about the service.
pub(crate) async fn check(args: &[String], limit: Duration) -> Option<(Status, String)> {
    Some(match timeout(limit, run_to_end(args)).await {
        Ok(Ok((exit, output))) => match exit.code() {
            Some(0) => (Status::Passing, output),
            Some(1) => (Status::Warning, output),
            _ => (Status::Critical, output),
        },
        Ok(Err(error))
            if Errno::from_io_error(&error).is_some_and(|it| SHORTAGES.contains(&it)) =>
        {
            return None;
        }
        Ok(Err(error)) => (Status::Critical, format!("the script does not start: {error}")),
        Err(_) => (Status::Critical, format!("the script was killed after {limit:?}")),
    })
}

/// Runs the handler of a watch until it exits. Nothing kills it, or what it has started: it may be deploying something.
pub(crate) async fn handle(
    args: &[String],
    input: String,
    index: u64,
) -> io::Result<(ExitStatus, String)> {
    let (mut child, reader) =
        start(command(args)?.env("CONSUL_INDEX", index.to_string()).stdin(Stdio::piped()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program need not read its input.
        tasks::spawn(
            "input of a handler",
            async move { drop(stdin.write_all(input.as_bytes()).await) },
        );
    }
    // This task lasts while the pipe is open, so that a daemon's output does not end the daemon.
    let (done, output) = oneshot::channel();
    tasks::spawn("output of a handler", async move { drop(done.send(collect(reader).await)) });
    let exit = child.wait().await?;
    let output = timeout(OUTPUT_WITHIN, output).await.ok().and_then(Result::ok);
    Ok((exit, output.unwrap_or_default()))
}

/// A script has ended when its children have closed its output too. If it is cancelled before, all of them are killed.
async fn run_to_end(args: &[String]) -> io::Result<(ExitStatus, String)> {
    let (mut child, reader) = start(command(args)?.stdin(Stdio::null()))?;
    let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    // The output comes first, so that no other process gets the group's id meanwhile.
    let output = collect(reader).await;
    let exit = child.wait().await?;
    group.0.take();
    Ok((exit, output))
}

/// A program without a shell, in its own process group.
fn command(args: &[String]) -> io::Result<Command> {
    let (program, args) = args.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(args).process_group(0);
    for name in SECRET_VARIABLES {
        command.env_remove(name);
    }
    Ok(command)
}

/// Returns the process, and the pipe with its output and errors.
fn start(command: &mut Command) -> io::Result<(Child, Receiver)> {
    let (reader, writer) = io::pipe()?;
    let reader = Receiver::from_owned_fd(reader.into())?;
    let child = command.stdout(writer.try_clone()?).stderr(writer).spawn();
    // The command would hold the pipe open.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    Ok((child?, reader))
}

/// Reads a pipe to its end, and returns the beginning.
async fn collect(mut reader: Receiver) -> String {
    let (mut piece, mut output) = (vec![0; OUTPUT_BYTES_MAX], Vec::new());
    while let Ok(length @ 1..) = reader.read(&mut piece).await {
        output.extend_from_slice(&piece[..length.min(OUTPUT_BYTES_MAX - output.len())]);
    }
    String::from_utf8_lossy(&output).into()
}
