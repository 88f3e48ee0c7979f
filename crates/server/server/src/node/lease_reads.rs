//! Keeps the promises of `--lease-reads` across a restart with other flags.
//!
//! A leader's [lease](quorate_raft::lease) rests on its followers not voting for a while. So a file in the data directory says
//! how long the promises of a run last, and the next run begins by waiting so long.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use quorate_raft::Lease;

use super::ServerError;
use crate::config::Config;

/// How far the rate of a clock may be off. All versions must assume the same.
pub(super) const LEASE: Lease = Lease { drift_ppm: 50_000 };
const FILE_NAME: &str = "lease-promise-ms";

/// Waits until the promises of the last run have ended, and notes the length of this run's.
pub(super) async fn keep_promises(config: &Config) -> Result<(), ServerError> {
    let path = config.data_dir.join(FILE_NAME);
    let failed = |error| ServerError::LeaseFile(path.display().to_string(), error);
    let own = config.reads_by_lease.then_some(config.election_timeout);
    let earlier = read(&path).map_err(failed)?;
    // The own length stands in for the file of a disk that was replaced.
    let Some(longest) = earlier.max(own) else { return Ok(()) };
    tokio::time::sleep(longest).await;
    // A node with a full disk must still start.
    if earlier == own { Ok(()) } else { write(&config.data_dir, own).map_err(failed) }
}

/// A torn file is from a run that had waited, and had promised nothing yet.
fn read(path: &Path) -> io::Result<Option<Duration>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(Duration::from_millis(
            String::from_utf8_lossy(&bytes).trim().parse().unwrap_or(0),
        ))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn write(dir: &Path, length: Option<Duration>) -> io::Result<()> {
    let path = dir.join(FILE_NAME);
    let Some(length) = length else { return fs::remove_file(path) };
    fs::write(&path, format!("{}\n", length.as_millis()))?;
    File::open(path)?.sync_all()?;
    File::open(dir)?.sync_all()
}
