//! Lists the volumes and tombstones of all event loops, without opening them.

use std::io;
use std::path::{Path, PathBuf};

use quorate_core::{GroupId, SortedSet};
use quorate_loops::engines::{self, DIRECTORY, PARTITIONS, REMOVED};
use quorate_node::DEFAULT_GROUP;
use quorate_node::directory::{Kind, RANGE_GROUPS};
use quorate_node::event_loops::EVENT_LOOPS_MAX;
use quorate_storage::vfs::{DiskVfs, Vfs};

use super::loop_dir;

#[derive(Default)]
pub(super) struct DiskInventory {
    /// In the order of their loops.
    pub(super) volumes: Vec<FoundVolume>,
    /// The group of each tombstone, and its path within a loop's directory.
    pub(super) tombstones: SortedSet<(GroupId, PathBuf)>,
}

pub(super) struct FoundVolume {
    pub(super) group: GroupId,
    pub(super) event_loop: u32,
    /// [`DIRECTORY`] or [`PARTITIONS`].
    pub(super) folder: &'static str,
    /// The kind that is noted beside an engine.
    pub(super) kind: Option<Kind>,
}

impl DiskInventory {
    pub(super) fn read(data_dir: &Path) -> io::Result<Self> {
        let mut inventory = DiskInventory::default();
        for event_loop in 0..=EVENT_LOOPS_MAX {
            let dir = loop_dir(data_dir, event_loop);
            for folder in [DIRECTORY, PARTITIONS] {
                for name in names_in(&dir.join(folder))? {
                    if let Ok(group) = name.parse().map(GroupId) {
                        let kind = (folder == DIRECTORY)
                            .then(|| engines::noted_kind(&dir, group))
                            .flatten();
                        inventory.volumes.push(FoundVolume { group, event_loop, folder, kind });
                    } else if let Some(Ok(group)) = name.split_once(REMOVED).map(|it| it.0.parse())
                    {
                        inventory.tombstones.insert((GroupId(group), Path::new(folder).join(name)));
                    }
                }
            }
        }
        Ok(inventory)
    }

    /// Whether a range has its volume in another loop than root's.
    pub(super) fn has_ranges_apart_from_root(&self) -> bool {
        self.volumes.iter().any(|it| it.event_loop > 0 && RANGE_GROUPS.contains(&it.group.0))
    }

    /// Whether the node has had a volume whose loop depends on the layout.
    pub(super) fn needs_layout(&self) -> bool {
        let removed = self.tombstones.iter().map(|(group, _)| *group);
        !self.volumes.iter().map(|it| it.group).chain(removed).all(may_be_beside_root)
    }
}

impl FoundVolume {
    /// The volume's path if a loop hosts it, relative to the data directory.
    pub(super) fn path_in(&self, event_loop: u32) -> PathBuf {
        loop_dir(Path::new(""), event_loop).join(self.folder).join(self.group.0.to_string())
    }
}

pub(super) fn may_be_beside_root(group: GroupId) -> bool {
    group == DEFAULT_GROUP || RANGE_GROUPS.contains(&group.0)
}

/// The names in a folder, which need not exist.
pub(super) fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    match DiskVfs.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}
