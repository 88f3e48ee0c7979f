//! Output, tables, units, signals and errors for the commands of `quorate`, which live in several crates.
//!
//! What must never live here: a command, or a dependency on the database or the lab.
//!
//! Open first: [`CommandError`], [`table`], [`units`].

mod progress;
mod stop;
pub mod table;
pub mod units;

use std::io::Write;

use quorate_quoting as quoting;
use thiserror::Error;

pub use progress::{Progress, ProgressTimer};
pub use stop::Stop;
pub use units::positive_seconds;

/// The failures that any command can have.
#[derive(Debug, Error)]
pub enum CommandError {
    /// The command line is wrong.
    #[error("{0}")]
    Misuse(String),
    /// The command failed, or its check found a violation.
    #[error("{0}")]
    NotDone(String),
    /// The system gave no threads or no event queue.
    #[error("cannot start the runtime: {0}")]
    Runtime(std::io::Error),
    /// The standard output cannot be written.
    #[error("cannot write the standard output: {0}")]
    Output(std::io::Error),
}

/// A runtime of one thread, for commands that mostly wait.
pub fn waiting_runtime() -> Result<tokio::runtime::Runtime, CommandError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(CommandError::Runtime)
}

/// Writes text to the standard output and flushes it. A reader that went away is an error like any other.
pub fn print(text: &str) -> Result<(), CommandError> {
    write(quoting::lines(text).as_bytes())
}

/// Writes bytes to the standard output without quoting, and flushes it.
pub fn write(bytes: &[u8]) -> Result<(), CommandError> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(CommandError::Output)
}

/// Writes an error or a warning to the standard error, without the passwords of URLs. A closed standard error is ignored.
pub fn complain(what: &str) {
    let what = quoting::lines(&quoting::without_passwords(what));
    let _ = writeln!(std::io::stderr(), "quorate: {what}");
}
