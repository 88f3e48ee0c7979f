//! Opens an archive's store for a command, which waits while that store is busy.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_archive::{ObjectStore, StoreError};
use quorate_bucket::Patience;
use quorate_core::lock;
use quorate_terminal::units::positive_time;

use crate::quoting::printable;

const WARN_EVERY: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// For how long a request is repeated while the bucket is busy or has gone away
    #[arg(long, value_name = "TIME", value_parser = positive_time, default_value = "5m")]
    store_wait: Duration,
}

impl WaitArgs {
    /// Opens a store with the credentials of this process.
    pub(crate) fn open(&self, url: &str) -> Result<Arc<dyn ObjectStore>, StoreError> {
        quorate_bucket::open(url, Patience { limit: self.store_wait, on_wait: warn })
    }
}

fn warn(error: &StoreError, left: Duration) {
    static WARNED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    let mut warned_at = lock(&WARNED_AT);
    if warned_at.is_none_or(|it| it.elapsed() >= WARN_EVERY) {
        *warned_at = Some(Instant::now());
        let (why, seconds) = (error.to_string(), left.as_secs());
        eprintln!("warning: {}; waiting for up to {seconds} s", printable(&why));
    }
}
