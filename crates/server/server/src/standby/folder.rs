//! The folder `standby` in a data directory.
//!
//! | name | content |
//! |---|---|
//! | `record` | the member's [`StandbyRecord`]; after the promotion it only shows where the data has come from |
//! | `members` | the number of the standby's members, for a command that reads the folder |
//! | `promotion` | the [`Promotion`], once the member knows it |
//! | `states` | the [states](crate::restore::StandbyStates) of the chains |
//! | `downloads` | the objects of the point that is being applied |

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_archive::{PointHead, Promotion, StandbyRecord};
use quorate_storage::data_dir;
use quorate_storage::vfs::DiskVfs;

use super::StandbyError;
use crate::files::{replace_file, sync_dir};
use crate::restore::clear;

const NAME: &str = "standby";
const RECORD: &str = "record";
const MEMBERS: &str = "members";
const PROMOTION: &str = "promotion";

/// See the module.
#[derive(Debug)]
pub struct StandbyFolder {
    data_dir: PathBuf,
    path: PathBuf,
}

impl StandbyFolder {
    /// The folder of a data directory, which need not have one.
    pub fn of(data_dir: &Path) -> Self {
        StandbyFolder { data_dir: data_dir.into(), path: data_dir.join(NAME) }
    }

    /// Has this member promote itself without the store. It takes the point with a number, or else its present one.
    ///
    /// Returns the head of the member's present point.
    ///
    /// # Errors
    /// If the directory is not that of a standby with a point, or other members could take another point.
    pub fn detach(
        &self,
        point: Option<u64>,
        raised_by: Option<u64>,
    ) -> Result<PointHead, StandbyError> {
        let refused = |why: String| Err(StandbyError::Refused(why));
        let path = self.data_dir.display();
        if matches!(data_dir::identity_at(&DiskVfs, &self.data_dir), Ok(Some(_))) {
            return refused(format!(
                "{path} has the data of a cluster, so there is nothing to promote"
            ));
        }
        let Some(StandbyRecord { standby_id, timeline, point: Some(present), .. }) =
            self.record()?
        else {
            return refused(format!(
                "{path} is not the data directory of a standby that has a restore point"
            ));
        };
        let is_alone = self.read(MEMBERS)?.is_some_and(|it| it == b"1\n");
        let Some(point) = point.or(is_alone.then_some(present.head.number)) else {
            return refused(format!(
                "all members must take the same restore point, and this one has point {}; give each the same --point",
                present.head.number
            ));
        };
        self.set_promotion(&Promotion {
            standby_id,
            timeline,
            point,
            raised_by,
            ..Promotion::default()
        })?;
        Ok(present.head)
    }

    pub(super) fn exists(&self) -> bool {
        self.path.join(RECORD).exists()
    }

    pub(super) fn create(&self, record: &StandbyRecord, members: usize) -> io::Result<()> {
        fs::create_dir_all(&self.path)?;
        sync_dir(&self.data_dir)?;
        replace_file(&self.path, MEMBERS, format!("{members}\n"))?;
        self.set_record(record)
    }

    pub(super) fn record(&self) -> Result<Option<StandbyRecord>, StandbyError> {
        let name = self.path.join(RECORD).display().to_string();
        let record = self.read(RECORD)?.map(|it| StandbyRecord::from_bytes(&name, &it)).transpose();
        record.map_err(|error| {
            StandbyError::Refused(format!("{error}; empty the data directory to begin again"))
        })
    }

    pub(super) fn set_record(&self, record: &StandbyRecord) -> io::Result<()> {
        replace_file(&self.path, RECORD, record.to_bytes())
    }

    /// A damaged promotion counts as none. The archive or the operator can give it again.
    pub(super) fn promotion(&self) -> io::Result<Option<Promotion>> {
        Ok(self.read(PROMOTION)?.and_then(|it| Promotion::from_bytes(&it)))
    }

    pub(super) fn set_promotion(&self, promotion: &Promotion) -> io::Result<()> {
        replace_file(&self.path, PROMOTION, promotion.to_bytes())
    }

    pub(super) fn states(&self) -> PathBuf {
        self.path.join("states")
    }

    pub(super) fn downloads(&self) -> PathBuf {
        self.path.join("downloads")
    }

    /// Deletes what a promoted node no longer needs.
    pub(super) fn delete_copies(&self) -> Result<(), StandbyError> {
        clear(&self.states())?;
        Ok(clear(&self.downloads())?)
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }
}
