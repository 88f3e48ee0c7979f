//! What the commands that call a cluster share: their error, endpoints, TLS flags, passwords and output.
//!
//! The commands themselves are in `cli` and in the folders of the APIs.
//!
//! What must never live here: a command, or a dependency on the server.
//!
//! Open first: [`endpoints`], [`error`], [`output`].

pub mod addresses;
pub mod advice;
pub mod api_ports;
pub mod diagnosis;
pub mod endpoints;
pub mod error;
pub mod numbers;
pub mod output;
pub mod password;
pub mod survey;
pub mod token;

use std::ffi::OsStr;
use std::io::IsTerminal;
use std::path::Path;
use std::pin::{Pin, pin};

pub use quorate_terminal::{Progress, ProgressTimer, complain, units};

use crate::error::CliError;

/// Whether this program was started through a link named `etcdctl`. It then has etcdctl's defaults.
pub fn is_etcdctl() -> bool {
    is_called("etcdctl")
}

/// Whether this program was started under a name.
pub fn is_called(name: &str) -> bool {
    let program = std::env::args_os().next();
    program.is_some_and(|program| Path::new(&program).file_name() == Some(OsStr::new(name)))
}

/// A runtime of one thread, for commands that mostly wait.
pub fn waiting_runtime() -> Result<tokio::runtime::Runtime, CliError> {
    Ok(quorate_terminal::waiting_runtime()?)
}

/// Runs a command that mostly waits.
pub fn wait_for<T>(command: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let command: Pin<Box<dyn Future<Output = _> + '_>> = Box::pin(command);
    let mut outcome = None;
    run_to_end(pin!(async { outcome = Some(command.await) }))?;
    outcome.expect("the command has run to its end")
}

/// This function is not generic, so that the runtime is compiled once for all commands.
fn run_to_end(command: Pin<&mut dyn Future<Output = ()>>) -> Result<(), CliError> {
    waiting_runtime()?.block_on(command);
    Ok(())
}

/// A number with a noun in the singular or the plural.
pub fn counted(count: u64, what: &str) -> String {
    match count {
        1 => format!("1 {what}"),
        several => format!("{several} {what}s"),
    }
}

/// Writes text to the standard output, with control characters quoted.
pub fn print(text: &str) -> Result<(), CliError> {
    Ok(quorate_terminal::print(text)?)
}

/// Writes keys and values as they are, unless a terminal would take them for more than text.
pub fn print_bytes(bytes: &[u8]) -> Result<(), CliError> {
    if std::io::stdout().is_terminal() {
        return print(&String::from_utf8_lossy(bytes));
    }
    write(bytes)
}

/// Writes bytes to the standard output without quoting.
pub fn write(bytes: &[u8]) -> Result<(), CliError> {
    Ok(quorate_terminal::write(bytes)?)
}
