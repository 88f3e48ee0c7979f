//! The folder `standby` in a data directory.
//!
//! | name | content |
//! |---|---|
//! | `record` | the member's [`StandbyRecord`]; after the promotion it only shows where the data has come from |
//! | `members` | the number of the standby's members, for a command that reads the folder |
//! | `promotion` | the [`Promotion`], once the member knows it |
//! | `succession` | the [`Succession`], in a member that was one of the source |
//! | `begin-again` | the timeline that the member goes on with, once it has moved its mirrors aside |
//! | `node` | the data directory of the member's node, with the mirrors |
//! | `guests` | the [merged states of the guests](super::guests) |
//! | `downloads` | the objects of the point that is being applied |
//! | `earlier` | the `record`, mirrors and downloads from before `begin-again`, until the member has a whole point again |
//! | `former` | the member's data as one of the source, until it has a whole point |
//! | `inherited` | the mirrors that were made from that data, until the node starts |

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_archive::{PointHead, Promotion, StandbyRecord, Succession};
use quorate_loops::engines::{DIRECTORY, PARTITIONS};
use quorate_node::event_loops::EVENT_LOOPS_MAX;
use quorate_storage::data_dir;
use quorate_storage::vfs::DiskVfs;

use super::StandbyError;
use crate::files::{replace_file, sync_dir};
use crate::layout::loop_dir;
use crate::restore::clear;

const NAME: &str = "standby";
const RECORD: &str = "record";
const MEMBERS: &str = "members";
const PROMOTION: &str = "promotion";
const SUCCESSION: &str = "succession";
const BEGIN_AGAIN: &str = "begin-again";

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
    /// While it loads another timeline, that is the last point of the one before.
    ///
    /// Returns the timeline and the head of the member's present point.
    ///
    /// # Errors
    /// If the directory is not that of a standby with a point, or other members could take another point.
    pub fn detach(
        &self,
        point: Option<u64>,
        raised_by: Option<u64>,
    ) -> Result<(u64, PointHead), StandbyError> {
        let refused = |why: String| Err(StandbyError::Refused(why));
        let path = self.data_dir.display();
        if matches!(data_dir::identity_at(&DiskVfs, &self.data_dir), Ok(Some(_))) {
            return refused(format!(
                "{path} has the data of a cluster, so there is nothing to promote"
            ));
        }
        let Some(StandbyRecord { standby_id, timeline, point: Some(present), .. }) =
            self.earlier().record()?.or(self.record()?)
        else {
            return refused(format!(
                "{path} is not the data directory of a standby that has a restore point"
            ));
        };
        let is_alone = self.read(MEMBERS)?.is_some_and(|it| it == b"1\n");
        let Some(point) = point.or(is_alone.then_some(present.head.number)) else {
            return refused(format!(
                "all members must take the same restore point, and this one has point {} of timeline {timeline}; give each the same --point",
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
        Ok((timeline, present.head))
    }

    /// Whether the node is a member of a standby, becomes one, or was one.
    pub(crate) fn exists(&self) -> bool {
        self.has_record() || self.path.join(SUCCESSION).exists()
    }

    pub(super) fn has_record(&self) -> bool {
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

    pub(super) fn succession(&self) -> Result<Option<Succession>, StandbyError> {
        let damaged = || {
            let path = self.path.join(SUCCESSION).display().to_string();
            StandbyError::Refused(format!(
                "{path} is damaged; empty the data directory, and start the node with --standby-of"
            ))
        };
        self.read(SUCCESSION)?.map(|it| Succession::from_bytes(&it).ok_or_else(damaged)).transpose()
    }

    /// Decides that the node becomes a member of a standby. That counts once the files of an earlier standby are gone.
    pub(super) fn begin_succession(&self, succession: &Succession) -> io::Result<()> {
        fs::create_dir_all(&self.path)?;
        sync_dir(&self.data_dir)?;
        replace_file(&self.path, SUCCESSION, succession.to_bytes())?;
        [PROMOTION, BEGIN_AGAIN, RECORD].into_iter().try_for_each(|name| self.remove(name))
    }

    /// Decides that the member gives up its mirrors at its next start, and then follows a timeline.
    pub(super) fn begin_again(&self, timeline: u64) -> Result<(), StandbyError> {
        let earlier = self.earlier();
        if !earlier.has_record() {
            clear(&earlier.path)?;
        }
        Ok(replace_file(&self.path, BEGIN_AGAIN, timeline.to_string())?)
    }

    /// Does what [`Self::begin_again`] has decided, if it has. Returns the member's record.
    pub(super) fn finish_beginning_again(
        &self,
        record: StandbyRecord,
    ) -> Result<StandbyRecord, StandbyError> {
        let Some(text) = self.read(BEGIN_AGAIN)? else { return Ok(record) };
        let earlier = self.earlier();
        // If there is an earlier copy still, the present one has never been whole.
        if record.point.is_some() && !earlier.has_record() {
            fs::create_dir_all(earlier.node())?;
            for (from, to) in self.copy().iter().zip(earlier.copy()).filter(|it| it.0.exists()) {
                fs::rename(from, to)?;
            }
            [&earlier.node(), &earlier.path, &self.path]
                .into_iter()
                .try_for_each(|it| sync_dir(it))?;
            earlier.set_record(&record)?;
        }
        let record =
            record.in_timeline(String::from_utf8_lossy(&text).parse().unwrap_or(record.timeline));
        self.copy().iter().chain([&self.inherited()]).try_for_each(|it| clear(it))?;
        sync_dir(&self.node())?;
        self.set_record(&record)?;
        self.remove(BEGIN_AGAIN)?;
        Ok(record)
    }

    /// The folders from which the record's point can be promoted.
    fn copy(&self) -> [PathBuf; 4] {
        [self.node().join(DIRECTORY), self.node().join(PARTITIONS), self.guests(), self.downloads()]
    }

    /// The copy that the member has given up last. It counts only while it has a record.
    pub(super) fn earlier(&self) -> Self {
        StandbyFolder { data_dir: self.data_dir.clone(), path: self.path.join("earlier") }
    }

    pub(crate) fn node(&self) -> PathBuf {
        self.path.join("node")
    }

    pub(super) fn guests(&self) -> PathBuf {
        self.path.join("guests")
    }

    pub(super) fn downloads(&self) -> PathBuf {
        self.path.join("downloads")
    }

    pub(super) fn former(&self) -> PathBuf {
        self.path.join("former")
    }

    pub(super) fn inherited(&self) -> PathBuf {
        self.path.join("inherited")
    }

    /// Moves the inherited mirrors into the node's data directory, which must not have run yet.
    pub(super) fn take_inherited(&self) -> io::Result<()> {
        for name in
            [DIRECTORY, PARTITIONS].into_iter().filter(|it| self.inherited().join(it).exists())
        {
            fs::rename(self.inherited().join(name), self.node().join(name))?;
            sync_dir(&self.node())?;
        }
        Ok(())
    }

    /// Deletes the earlier copy, and the data that the node had as a member of the source, with its logs on another disk.
    pub(super) fn delete_replaced(&self) -> Result<(), StandbyError> {
        let earlier = self.earlier();
        earlier.remove(RECORD)?;
        clear(&earlier.path)?;
        let logs = (0..=EVENT_LOOPS_MAX).map(|number| loop_dir(&self.former(), number).join("log"));
        logs.filter_map(|it| fs::read_link(it).ok()).try_for_each(|it| clear(&it))?;
        Ok(clear(&self.former())?)
    }

    /// Deletes what a promoted node no longer needs.
    pub(super) fn delete_copies(&self) -> Result<(), StandbyError> {
        for folder in [self.node(), self.guests(), self.downloads(), self.inherited()] {
            clear(&folder)?;
        }
        self.delete_replaced()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_dir(&self.path)),
        }
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }
}
