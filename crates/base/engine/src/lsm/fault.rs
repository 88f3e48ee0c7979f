//! Converts the errors of the disk and of the library into those of the engine.

use std::any::Any;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use crate::{EngineError, Result};

/// The length of a table's trailer in the library's layout. It ends with the offset and the length of the table of contents.
const TRAILER_BYTES: u64 = 38;

/// An error of the system.
pub(super) fn of_system(error: &io::Error, action: &'static str, what: &Path) -> EngineError {
    let what = what.display().to_string();
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            EngineError::Full { what }
        }
        // A file that ends early, or is not there though another one names it, is damage and not a passing trouble.
        io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound => {
            EngineError::Corrupt { what, why: error.to_string() }
        }
        _ => EngineError::Io { action, what, why: error.to_string() },
    }
}

/// An error of the library of tables: of the system, or else damage.
pub(super) fn of_tables(error: &lsm_tree::Error, action: &'static str, what: &Path) -> EngineError {
    match error {
        lsm_tree::Error::Io(error) => of_system(error, action, what),
        damage => {
            EngineError::Corrupt { what: what.display().to_string(), why: format!("{damage:?}") }
        }
    }
}

/// Explains why a tree with this directory of tables did not open. The library seeks by a table's trailer without checking it,
/// so a damaged one looks like an invalid argument. That error has other causes too, which are no damage.
pub(super) fn of_opening(error: lsm_tree::Error, tables: &Path) -> lsm_tree::Error {
    if !matches!(&error, lsm_tree::Error::Io(it) if it.kind() == io::ErrorKind::InvalidInput) {
        return error;
    }
    let mut paths = fs::read_dir(tables).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.find(|path| points_outside(path).unwrap_or(false)).map_or(error, |path| {
        let why = format!("the trailer of {} points outside the file", path.display());
        lsm_tree::Error::Io(io::Error::new(io::ErrorKind::UnexpectedEof, why))
    })
}

fn points_outside(table: &Path) -> io::Result<bool> {
    let mut file = File::open(table)?;
    let bytes = file.metadata()?.len();
    if bytes < TRAILER_BYTES {
        return Ok(true);
    }
    let mut offset = [0; 8];
    file.seek(SeekFrom::End(-16))?;
    file.read_exact(&mut offset)?;
    Ok(u64::from_le_bytes(offset) > bytes)
}

/// Asks something of the library of tables. Where it panics, what it read contradicts itself.
pub(super) fn guarded<T>(
    action: &'static str,
    what: &Path,
    ask: impl FnOnce() -> lsm_tree::Result<T>,
) -> Result<T> {
    // What a panic leaves half done is a file being written or an iterator, and neither is used again.
    match catch_unwind(AssertUnwindSafe(ask)) {
        Ok(answer) => answer.map_err(|error| of_tables(&error, action, what)),
        Err(panic) => Err(EngineError::Corrupt {
            what: what.display().to_string(),
            why: format!("while trying to {action} it: {}", words(panic.as_ref())),
        }),
    }
}

fn words(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no reason given")
}
