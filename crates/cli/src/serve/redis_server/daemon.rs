//! `daemonize` and `pidfile`.
//!
//! The server in the background is a second process with the same command line. The first one waits until it serves, or has
//! failed, so an init script sees the true outcome. The two share a socket, which is the second one's standard input.

use std::cell::Cell;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::rc::Rc;

use crate::error::CliError;

/// Set for the process in the background.
const IN_BACKGROUND: &str = "_QUORATE_IN_BACKGROUND";

/// The process that waits for this one to start.
#[derive(Clone, Debug)]
pub(super) struct Parent(Rc<UnixStream>);

/// The file with the id of this process. All clones share one state.
#[derive(Clone, Debug)]
pub(super) struct PidFile {
    path: Option<PathBuf>,
    is_written: Rc<Cell<bool>>,
}

/// Starts the server in the background, and returns when it serves.
pub(super) fn spawn(name: &str, words: &[OsString]) -> Result<ExitCode, CliError> {
    let start = || -> io::Result<_> {
        let (mut ours, theirs) = UnixStream::pair()?;
        let mut child = Command::new(std::env::current_exe()?)
            .arg0(name)
            .args(words)
            .env(IN_BACKGROUND, "1")
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let mut told = Vec::new();
        ours.read_to_end(&mut told)?;
        if told.first() != Some(&0) {
            child.wait()?;
        }
        Ok(told)
    };
    let failed = |error| CliError::NotDone(format!("cannot start in the background: {error}"));
    match start().map_err(failed)?.split_first() {
        Some((0, _)) => Ok(ExitCode::SUCCESS),
        Some((2, why)) => Err(CliError::Misuse(String::from_utf8_lossy(why).into())),
        Some((_, why)) => Err(CliError::NotDone(String::from_utf8_lossy(why).into())),
        None => Err(CliError::NotDone("the server ended before it served; see its logfile".into())),
    }
}

impl Parent {
    /// Leaves the terminal's session, if this process was started by [`spawn`].
    pub(super) fn of_this_process() -> Option<Parent> {
        std::env::var_os(IN_BACKGROUND)?;
        // It fails only for a process that leads a group, and a new child does not.
        let _ = rustix::process::setsid();
        let socket = io::stdin().as_fd().try_clone_to_owned().ok()?;
        Some(Parent(Rc::new(socket.into())))
    }

    /// Gives the parent its exit code and its message. Only the first call counts, and the parent may be gone.
    pub(super) fn tell(&self, exit_code: u8, message: &str) {
        let _ = (&*self.0).write_all(&[&[exit_code][..], message.as_bytes()].concat());
        let _ = self.0.shutdown(Shutdown::Write);
    }
}

impl PidFile {
    pub(super) fn new(path: Option<PathBuf>) -> Self {
        PidFile { path, is_written: Rc::default() }
    }

    /// As in Redis, the server goes on if this fails.
    pub(super) fn write(&self) {
        let Some(path) = &self.path else { return };
        match fs::write(path, format!("{}\n", std::process::id())) {
            Ok(()) => self.is_written.set(true),
            Err(error) => tracing::warn!(?path, %error, "cannot write the pidfile"),
        }
    }

    /// A server that has not started leaves the file alone: it may be that of another.
    pub(super) fn remove(&self) {
        if let Some(path) = self.path.as_ref().filter(|_| self.is_written.get())
            && let Err(error) = fs::remove_file(path)
        {
            tracing::warn!(?path, %error, "cannot remove the pidfile");
        }
    }
}
