//! Root's record of the newest points, by which a cluster knows its own manifests.
//!
//! Each manifest has a random *stamp*, which root has committed after all of the point's entries and before the manifest. Disks
//! that were copied or rolled back lack the stamps of later points. Disks that have a stamp have root's log up to that point.

use prost::Message as _;
use quorate_duties::LocalNode;

use crate::calls::{GetRecordedPoints, RecordPoints};
use crate::format::digest_of;
use crate::{ArchiveError, ArchiveSettings, PointHead};

/// So many archives can be resumed.
const ARCHIVES_MAX: usize = 8;
/// Each leader that ends between a record and its manifest leaves one stamp.
const STAMPS_MAX: usize = 64;

/// The records of the archives that the cluster has written last, newest first.
#[derive(Clone, prost::Message)]
pub(crate) struct PointRecords {
    #[prost(message, repeated, tag = "1")]
    archives: Vec<PointRecord>,
}

#[derive(Clone, prost::Message)]
struct PointRecord {
    /// The SHA-256 of the archive's URL.
    #[prost(bytes = "vec", tag = "1")]
    url: Vec<u8>,
    #[prost(uint64, tag = "2")]
    timeline: u64,
    /// A point that the store has had.
    #[prost(uint64, tag = "3")]
    number: u64,
    /// The stamp of that point, and those of later points that may have been written.
    #[prost(fixed64, repeated, tag = "4")]
    stamps: Vec<u64>,
    /// Why the cluster must not continue the timeline, if the stamps do not show that.
    #[prost(string, optional, tag = "5")]
    divergence: Option<String>,
}

/// Who has written the newest point of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PointOrigin {
    /// This cluster, in its present history.
    Recorded,
    /// A cluster below level 21, which may be this one.
    Unrecorded,
    /// The store has lost later points of this cluster, and root no longer knows this one.
    Outdated,
    /// A copy of this cluster, or this cluster before its disks went back.
    Foreign,
}

impl PointRecords {
    /// Reads all that root has committed.
    pub(crate) async fn read(node: &LocalNode) -> Result<Self, ArchiveError> {
        node.cluster(true).await?;
        let unreadable =
            |_| ArchiveError::Refused("root's record of the restore points is unreadable".into());
        PointRecords::decode(node.call(GetRecordedPoints).await??).map_err(unreadable)
    }

    /// Fails unless this node leads root in that term. So no other leader changes the records after this one has read them.
    pub(crate) async fn write(&self, node: &LocalNode, term: u64) -> Result<(), ArchiveError> {
        Ok(node.call(RecordPoints { term, record: self.encode_to_vec().into() }).await?)
    }

    pub(crate) fn origin_of(&self, head: &PointHead, settings: &ArchiveSettings) -> PointOrigin {
        let record = self.of(settings);
        // The archive may have been copied to another URL.
        if head.stamp != 0 && self.archives.iter().any(|it| it.stamps.contains(&head.stamp)) {
            PointOrigin::Recorded
        } else if record.is_some_and(|it| head.number < it.number) {
            PointOrigin::Outdated
        } else if head.stamp == 0 && record.is_none_or(|it| it.stamps.contains(&0)) {
            PointOrigin::Unrecorded
        } else {
            PointOrigin::Foreign
        }
    }

    /// The timeline that the cluster has last written at a URL.
    pub(crate) fn timeline_at(&self, url: &str) -> Option<u64> {
        let url = digest_of(url.as_bytes());
        self.archives.iter().find(|it| it.url == url).map(|it| it.timeline)
    }

    pub(crate) fn divergence(&self, settings: &ArchiveSettings) -> Option<String> {
        self.of(settings)?.divergence.clone()
    }

    pub(crate) fn set_divergence(&mut self, settings: &ArchiveSettings, why: String) {
        self.entry(settings).divergence = Some(why);
    }

    /// Adds the stamp of the point that follows a stored one. An earlier leader's manifest may still take that place.
    pub(crate) fn add(&mut self, settings: &ArchiveSettings, stored: &PointHead, stamp: u64) {
        let PointRecord { number, stamps, .. } = self.entry(settings);
        match stamps.iter().position(|it| *it == stored.stamp) {
            Some(place) => drop(stamps.drain(..place)),
            None => *stamps = vec![stored.stamp],
        }
        if stamps.len() == STAMPS_MAX {
            stamps.remove(1);
        }
        stamps.push(stamp);
        *number = stored.number;
    }

    fn of(&self, settings: &ArchiveSettings) -> Option<&PointRecord> {
        let url = digest_of(settings.url.as_bytes());
        self.archives.iter().find(|it| it.url == url && it.timeline == settings.timeline())
    }

    fn entry(&mut self, settings: &ArchiveSettings) -> &mut PointRecord {
        let record = self.of(settings).cloned().unwrap_or_else(|| PointRecord {
            url: digest_of(settings.url.as_bytes()),
            timeline: settings.timeline(),
            ..PointRecord::default()
        });
        self.archives.retain(|it| it.url != record.url);
        self.archives.insert(0, record);
        self.archives.truncate(ARCHIVES_MAX);
        &mut self.archives[0]
    }
}

#[cfg(test)]
mod tests {
    use super::PointOrigin::{Foreign, Outdated, Recorded, Unrecorded};
    use super::*;

    fn head(number: u64, stamp: u64) -> PointHead {
        PointHead { number, stamp, ..PointHead::default() }
    }

    #[test]
    fn a_cluster_knows_each_point_that_can_be_its_newest() {
        let [here, there] =
            ["/a", "/b"].map(|it| ArchiveSettings { url: it.into(), ..ArchiveSettings::default() });
        let mut records = PointRecords::default();
        let origins = |records: &PointRecords, heads: [(u64, u64); 4]| {
            heads.map(|(number, stamp)| records.origin_of(&head(number, stamp), &here))
        };
        assert_eq!(records.origin_of(&head(4, 0), &here), Unrecorded);
        // Two leaders in turn record the first point after an upgrade.
        records.add(&here, &head(4, 0), 50);
        records.add(&here, &head(4, 0), 51);
        let expected = [Unrecorded, Recorded, Recorded, Foreign];
        assert_eq!(origins(&records, [(4, 0), (5, 50), (5, 51), (5, 52)]), expected);
        records.add(&here, &head(5, 51), 60);
        records.add(&there, &head(0, 0), 70);
        let expected = [Outdated, Recorded, Foreign, Foreign];
        assert_eq!(origins(&records, [(4, 0), (6, 60), (6, 0), (7, 71)]), expected);
    }
}
