//! Runs the programs that the host's files name: script checks, and the handlers of watches.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use quorate_registry::records::Status;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;
use tokio::time::timeout;

use crate::reports::OUTPUT_BYTES_MAX;

/// How long output may follow a program's exit. A daemon that it has started may keep the pipe open.
const OUTPUT_WITHIN: Duration = Duration::from_millis(100);
/// The agent's own login. Readers of the catalog see a script's output.
const SECRET_VARIABLES: [&str; 2] = ["QUORATE_USER", "QUORATE_PASSWORD"];

/// Kills a program with its children, unless the program has exited.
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
pub(crate) async fn check(args: &[String], limit: Duration) -> (Status, String) {
    match timeout(limit, run(args, &[], None)).await {
        Ok(Ok((exit, output))) => match exit.code() {
            Some(0) => (Status::Passing, output),
            Some(1) => (Status::Warning, output),
            _ => (Status::Critical, output),
        },
        Ok(Err(error)) => (Status::Critical, format!("the script does not start: {error}")),
        Err(_) => (Status::Critical, format!("the script was killed after {limit:?}")),
    }
}

/// Runs a program without a shell. Returns how it has ended, and the beginning of its output and errors.
pub(crate) async fn run(
    args: &[String],
    input: &[u8],
    index: Option<u64>,
) -> io::Result<(ExitStatus, String)> {
    let (program, args) = args.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let (reader, writer) = io::pipe()?;
    let mut command = Command::new(program);
    command
        .args(args)
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(writer.try_clone()?)
        .stderr(writer);
    command.envs(index.map(|it| ("CONSUL_INDEX", it.to_string())));
    for name in SECRET_VARIABLES {
        command.env_remove(name);
    }
    let mut child = command.spawn()?;
    // The command holds the pipe open.
    drop(command);
    let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let (mut reader, mut output, stdin) =
        (Receiver::from_owned_fd(reader.into())?, Vec::new(), child.stdin.take());
    let feeding = async {
        if let Some(mut stdin) = stdin {
            // A program need not read its input.
            let _ = stdin.write_all(input).await;
        }
    };
    let exit = tokio::select! {
        exit = child.wait() => exit?,
        _ = async { tokio::join!(feeding, collect(&mut reader, &mut output)) } => child.wait().await?,
    };
    group.0.take();
    drop(timeout(OUTPUT_WITHIN, collect(&mut reader, &mut output)).await);
    Ok((exit, String::from_utf8_lossy(&output).into()))
}

async fn collect(reader: &mut Receiver, output: &mut Vec<u8>) {
    let mut piece = vec![0; OUTPUT_BYTES_MAX];
    while let Ok(length @ 1..) = reader.read(&mut piece).await {
        output.extend_from_slice(&piece[..length.min(OUTPUT_BYTES_MAX - output.len())]);
    }
}
