//! How a standby's thread reads the archive, and how it waits after a failure.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use quorate_archive::{
    ArchiveError, Identity, ObjectStore, PointReader, PointSource, ReplayWaits, StandbyRecord,
    StoreError, keeping_downloads,
};
use tokio::runtime::{Builder, Runtime};
use tracing::warn;

use super::{StandbyError, StandbyFolder};
use crate::config::Config;
use crate::restore::pause;

/// The pause after a failure doubles up to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(4);

/// One thread's way to the archive.
pub(super) struct ArchiveAccess<'a> {
    config: &'a Config,
    downloads: PathBuf,
    pub(super) runtime: Runtime,
    pub(super) store: Arc<dyn ObjectStore>,
}

/// The failures since the last success.
#[derive(Default)]
pub(super) struct Failures {
    count: u32,
    pub(super) last: Option<String>,
}

impl<'a> ArchiveAccess<'a> {
    /// It fails if the URL or the file of the private key is wrong.
    pub(super) fn open(config: &'a Config, folder: &StandbyFolder) -> Result<Self, StandbyError> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (downloads, store) = (folder.downloads(), open_store(config, &config.standby.url)?);
        let access = ArchiveAccess { config, downloads, runtime, store };
        access.identities().map(|_| access)
    }

    /// Lets some work read the record's point.
    pub(super) fn with_source(
        &self,
        record: &StandbyRecord,
        work: &mut dyn FnMut(&PointSource<'_>) -> Result<(), StandbyError>,
    ) -> Result<(), StandbyError> {
        let waits = ReplayWaits {
            block_on: &|request| self.runtime.block_on(request),
            pause: &pause,
            on_read: &|_| {},
        };
        let point = record.point.as_ref().ok_or(ArchiveError::NoPoint)?;
        work(&PointSource::new(point, self.reader(record)?, waits))
    }

    /// Reads the record's point. Only a member that has had a point keeps downloads, so a first copy needs no second space.
    pub(super) fn reader(&self, record: &StandbyRecord) -> Result<PointReader, StandbyError> {
        let store = match self.downloads.exists() {
            true => self.downloading_store()?,
            false => self.store.clone(),
        };
        let head = &record.point.as_ref().ok_or(ArchiveError::NoPoint)?.head;
        PointReader::new(&record.archive_in(&store), head, &self.identities()?).map_err(|error| {
            match error {
                ArchiveError::NeedsKey(_) => StandbyError::Refused(format!(
                    "{error}; name the file of its private key with --standby-identity"
                )),
                error => error.into(),
            }
        })
    }

    /// The store, which keeps each object that it gives among the folder's downloads.
    pub(super) fn downloading_store(&self) -> Result<Arc<dyn ObjectStore>, StandbyError> {
        let folder = std::path::absolute(&self.downloads)?;
        Ok(keeping_downloads(
            self.store.clone(),
            open_store(self.config, &folder.to_string_lossy())?,
        ))
    }

    /// The file is read for each point, so that a new key needs no restart.
    fn identities(&self) -> Result<Vec<Identity>, StandbyError> {
        let Some(path) = &self.config.standby.identity else { return Ok(Vec::new()) };
        let text = fs::read_to_string(path).map_err(|it| it.to_string());
        let keys = text.and_then(|it| Identity::parse_file(&it).map_err(|it| it.to_string()));
        keys.map_err(|why| {
            StandbyError::Refused(format!("--standby-identity {}: {why}", path.display()))
        })
    }
}

impl Failures {
    /// Logs a failure unless it is the last one again.
    pub(super) fn note(&mut self, error: &StandbyError) {
        let why = error.to_string();
        if self.last.as_ref() != Some(&why) {
            warn!(why, "the standby cannot go on, and tries again");
        }
        self.last = Some(why);
    }

    pub(super) fn pause(&mut self) {
        thread::sleep(RETRY_AFTER_MAX.min(Duration::from_millis(250 << self.count.min(5))));
        self.count = self.count.saturating_add(1);
    }
}

/// Each thread opens a store of its own, because the connections of a store belong to one runtime.
pub(super) fn open_store(config: &Config, url: &str) -> Result<Arc<dyn ObjectStore>, ArchiveError> {
    let opener = config.stores.as_ref();
    Ok(opener.ok_or_else(|| StoreError::Invalid("this program has no stores".into()))?.open(url)?)
}
