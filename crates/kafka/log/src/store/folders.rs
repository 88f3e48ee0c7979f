//! The folders of all partitions of an event loop. The folder `N` is the replica of shard N, and `N.removed` is its tombstone.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use bytes::Buf;
use quorate_core::GroupId;
use quorate_engine::{DiskSpace, EngineError};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::{Fill, VolumeFactory};
use quorate_storage::vfs::{DiskVfs, Vfs};
use tracing::warn;

use super::Volume;
use super::folder::Folder;
use super::pool::{Job, Pool, Spawn};

/// How many partitions are written at a time. Their syncs compete with those of the log.
const WRITERS_MAX: usize = 4;
/// The file with the version of the directory that replicas have last come and gone by.
const FOLLOWED: &str = "directory-version";
/// An empty file in the folder of a replica that has run. The copy of a recovery has none until it is whole.
const STARTED: &str = "started";
const REMOVED: &str = ".removed";

/// Creates and removes the volumes of partitions. Dropping it waits for the writes in flight.
pub struct Folders {
    root: Folder,
    /// A node that never had a partition has no folder for them.
    has_root: bool,
    /// Compacts one partition at a time, which bounds the memory for keys.
    cleaner: Pool,
    creations: BTreeMap<GroupId, Job<Volume>>,
    started: BTreeSet<GroupId>,
    /// How many replicas of each shard were removed here.
    tombstones: BTreeMap<GroupId, u32>,
    followed: u64,
    /// Whether the last creation has failed, and was logged.
    is_failing: bool,
}

impl Folders {
    /// Finds the volumes in a folder, which need not exist.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub fn open(
        vfs: impl Vfs<File: Send + Sync + 'static> + Send + Sync + 'static,
        dir: &Path,
        spawn: Spawn,
    ) -> Result<(Self, BTreeMap<GroupId, Volume>), EngineError> {
        let pool = Pool::new(spawn, WRITERS_MAX);
        Folders::find(Folder::new(Arc::new(vfs), |_| None, dir.to_owned(), pool), spawn)
    }

    /// As [`Folders::open`] on the real file system, where compactions keep away from the disk's reserve.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub fn open_on_disk(
        dir: &Path,
        spawn: Spawn,
    ) -> Result<(Self, BTreeMap<GroupId, Volume>), EngineError> {
        let pool = Pool::new(spawn, WRITERS_MAX);
        Folders::find(Folder::new(Arc::new(DiskVfs), DiskSpace::at, dir.to_owned(), pool), spawn)
    }

    fn find(root: Folder, spawn: Spawn) -> Result<(Self, BTreeMap<GroupId, Volume>), EngineError> {
        let names = root.list_if_there()?;
        let mut folders = Folders {
            root,
            has_root: names.is_some(),
            cleaner: Pool::new(spawn, 1),
            creations: BTreeMap::new(),
            started: BTreeSet::new(),
            tombstones: BTreeMap::new(),
            followed: 0,
            is_failing: false,
        };
        if folders.has_root {
            // A process that was killed may have left names that are not durable.
            folders.root.sync()?;
        }
        let mut volumes = BTreeMap::new();
        for name in names.into_iter().flatten() {
            if let Ok(group) = name.parse().map(GroupId) {
                if folders.root.child(&name).list()?.iter().any(|it| it == STARTED) {
                    folders.started.insert(group);
                }
                volumes.insert(group, folders.volume(group));
            } else if let Some(Ok(group)) = name.split_once(REMOVED).map(|it| it.0.parse()) {
                *folders.tombstones.entry(GroupId(group)).or_default() += 1;
                folders.purge(&name);
            } else if name == FOLLOWED {
                let version = folders.root.read(FOLLOWED)?.and_then(|mut it| it.try_get_u64().ok());
                let unknown = || folders.root.damage(FOLLOWED, "its format is unknown");
                folders.followed = version.ok_or_else(unknown)?;
            }
        }
        Ok((folders, volumes))
    }

    /// Creates an empty volume on this thread, for a restore.
    ///
    /// # Errors
    /// If its folder cannot be created.
    pub fn create_now(&mut self, group: GroupId) -> Result<Volume, EngineError> {
        self.make_root()?;
        let volume = self.volume(group);
        volume.folder.make()?;
        Ok(volume)
    }

    fn volume(&self, group: GroupId) -> Volume {
        Volume::new(self.root.child(&group.0.to_string()), self.cleaner.clone())
    }

    fn make_root(&mut self) -> Result<(), EngineError> {
        if !self.has_root {
            self.root.make()?;
            self.root.replace(FOLLOWED, &self.followed.to_be_bytes())?;
            self.has_root = true;
        }
        Ok(())
    }

    fn begin_creation(&mut self, group: GroupId, fill: Fill<Volume>) -> Result<(), EngineError> {
        self.make_root()?;
        let (volume, root) = (self.volume(group), self.root.child(""));
        let job = self.root.pool.start(move || {
            volume.folder.make()?;
            // An earlier attempt may have made the folder, and failed to sync its name.
            root.sync()?;
            fill(volume)
        });
        self.creations.insert(group, job);
        Ok(())
    }

    /// Empties a tombstone in the background. What is left is tried again at the next start.
    fn purge(&self, name: &str) {
        let folder = self.root.child(name);
        self.root.pool.submit(move || {
            let names = folder.list();
            if let Err(error) = names.and_then(|all| all.iter().try_for_each(|it| folder.remove(it))) {
                warn!(%error, "the data of a partition that has left this node could not be deleted");
            }
        });
    }
}

impl VolumeFactory<Volume> for Folders {
    fn create(&mut self, group: GroupId, fill: Fill<Volume>) -> Poll<Result<Volume, EngineError>> {
        let result = match self.creations.entry(group) {
            Entry::Occupied(creation) => {
                let result = std::task::ready!(creation.get().poll());
                creation.remove();
                result
            }
            Entry::Vacant(_) => match self.begin_creation(group, fill) {
                Ok(()) => return Poll::Pending,
                Err(error) => Err(error),
            },
        };
        if let (false, Err(error)) = (self.is_failing, &result) {
            warn!(shard = group.0, %error, "cannot make a replica of a partition; this node goes on trying");
        }
        self.is_failing = result.is_err();
        Poll::Ready(result)
    }

    fn remove(&mut self, group: GroupId, volume: Volume) {
        drop(volume);
        self.started.remove(&group);
        // A folder cannot replace another, so the tombstones of one shard are numbered.
        let count = self.tombstones.entry(group).or_default();
        let tombstone = match *count {
            0 => format!("{}{REMOVED}", group.0),
            count => format!("{}{REMOVED}.{count}", group.0),
        };
        let renamed = self.root.rename(&group.0.to_string(), &tombstone);
        *count += u32::from(renamed.is_ok());
        match renamed.and_then(|()| self.root.sync()) {
            Ok(()) => self.purge(&tombstone),
            Err(error) => {
                warn!(shard = group.0, %error, "the data of a partition that has left this node could not be deleted")
            }
        }
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        self.tombstones.contains_key(&group)
    }

    fn kind(&self, group: GroupId) -> Option<Kind> {
        self.started.contains(&group).then_some(Kind::TOPIC)
    }

    fn note_kind(&mut self, group: GroupId, _: Kind) {
        if self.started.insert(group) {
            // Without the file, the replica starts when the directory names it.
            self.root.child(&group.0.to_string()).create(STARTED).ok();
        }
    }

    fn followed(&self) -> u64 {
        self.followed
    }

    fn follow(&mut self, version: u64) -> Result<(), EngineError> {
        if version > self.followed {
            if self.has_root {
                self.root.replace(FOLLOWED, &version.to_be_bytes())?;
            }
            self.followed = version;
        }
        Ok(())
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        // No thread may write to the data directory once the node has given it up. A compaction ends when its volume is dropped.
        self.root.pool.stop();
    }
}
