//! The folders of all partitions of an event loop. The folder `N` is the replica of shard N, and `N.removed` is its tombstone.
//!
//! A removal only renames and deletes, so it works on a full disk.

use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use quorate_core::sorted::Entry;
use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_engine::{DiskSpace, EngineError};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::{Fill, VolumeFactory};
use quorate_storage::vfs::{DiskVfs, Vfs};
use tracing::warn;

use super::Volume;
use super::cleaner::Cleaners;
use super::folder::{Folder, Measure};
use super::pool::{Job, Pool, Spawn};

/// How many partitions are written at a time. Their syncs compete with those of the log.
const WRITERS_MAX: usize = 4;
/// An empty file, whose name ends with the version of the directory that replicas have last come and gone by.
const FOLLOWED: &str = "directory-version.";
/// An empty file in the folder of a replica that has run. The copy of a recovery has none until it is whole.
const STARTED: &str = "started";
const REMOVED: &str = ".removed";

/// Creates and removes the volumes of partitions. Dropping it waits for the writes in flight.
pub struct Folders {
    root: Folder,
    /// The version in the name of [`FOLLOWED`]. A node that never had a partition has no folder for them, and none.
    noted: Option<u64>,
    cleaners: Cleaners,
    creations: SortedMap<GroupId, Job<Volume>>,
    started: SortedSet<GroupId>,
    /// The names of each shard's tombstones.
    tombstones: SortedMap<GroupId, Vec<String>>,
    /// The folders that have no replica, and were not renamed to tombstones.
    unrenamed: SortedSet<GroupId>,
    followed: u64,
    /// Whether the last creation has failed, and was logged.
    is_failing: bool,
}

/// What a purge leaves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keep {
    Folder,
    Nothing,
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
    ) -> Result<(Self, SortedMap<GroupId, Volume>), EngineError> {
        Folders::find(vfs, |_| None, dir, spawn)
    }

    /// As [`Folders::open`] on the real file system, where compactions and imports keep away from the disk's reserve.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub fn open_on_disk(
        dir: &Path,
        spawn: Spawn,
    ) -> Result<(Self, SortedMap<GroupId, Volume>), EngineError> {
        Folders::find(DiskVfs, DiskSpace::at, dir, spawn)
    }

    /// As [`Folders::open`], on a disk whose space `measure` tells.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub fn find(
        vfs: impl Vfs<File: Send + Sync + 'static> + Send + Sync + 'static,
        measure: Measure,
        dir: &Path,
        spawn: Spawn,
    ) -> Result<(Self, SortedMap<GroupId, Volume>), EngineError> {
        let root =
            Folder::new(Arc::new(vfs), measure, dir.to_owned(), Pool::new(spawn, WRITERS_MAX));
        let names = root.list_if_there()?;
        let mut folders = Folders {
            root,
            noted: None,
            cleaners: Cleaners::new(spawn),
            creations: SortedMap::new(),
            started: SortedSet::new(),
            tombstones: SortedMap::new(),
            unrenamed: SortedSet::new(),
            followed: 0,
            is_failing: false,
        };
        if names.is_some() {
            // A process that was killed may have left names that are not durable.
            folders.root.sync()?;
        }
        let mut volumes = SortedMap::new();
        for name in names.into_iter().flatten() {
            if let Ok(group) = name.parse().map(GroupId) {
                if folders.root.child(&name).list()?.iter().any(|it| it == STARTED) {
                    folders.started.insert(group);
                }
                volumes.insert(group, folders.volume(group));
            } else if let Some(Ok(group)) = name.split_once(REMOVED).map(|it| it.0.parse()) {
                folders.purge(&name, Keep::Folder);
                folders.tombstones.entry(GroupId(group)).or_default().push(name);
            } else if let Some(Ok(version)) = name.strip_prefix(FOLLOWED).map(str::parse) {
                folders.followed = folders.followed.max(version);
                folders.noted = Some(folders.followed);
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
        Volume::new(self.root.child(&group.0.to_string()), self.cleaners.clone())
    }

    /// Creates the folder of all partitions if it is missing, and notes the followed version in it.
    ///
    /// # Errors
    /// If the folder cannot be written.
    pub fn make_root(&mut self) -> Result<(), EngineError> {
        if self.noted.is_none() {
            self.root.make()?;
            self.root.create(&followed_name(self.followed))?;
            self.root.sync()?;
            self.noted = Some(self.followed);
        }
        Ok(())
    }

    fn begin_creation(&mut self, group: GroupId, fill: Fill<Volume>) -> Result<(), EngineError> {
        self.make_root()?;
        self.unrenamed.remove(&group);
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
    fn purge(&self, name: &str, keep: Keep) {
        let folder = self.root.child(name);
        self.root.pool.submit(move || {
            let purge = || {
                folder.list_if_there()?.iter().flatten().try_for_each(|it| folder.remove(it))?;
                if keep == Keep::Nothing { folder.unmake() } else { Ok(()) }
            };
            if let Err(error) = purge() {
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
        let names = self.tombstones.entry(group).or_default();
        let tombstone = match names.len() {
            0 => format!("{}{REMOVED}", group.0),
            count => format!("{}{REMOVED}.{count}", group.0),
        };
        let renamed = self.root.rename(&group.0.to_string(), &tombstone);
        match renamed {
            Ok(()) => names.push(tombstone.clone()),
            Err(_) => _ = self.unrenamed.insert(group),
        }
        match renamed.and_then(|()| self.root.sync()) {
            Ok(()) => self.purge(&tombstone, Keep::Folder),
            Err(error) => {
                warn!(shard = group.0, %error, "the data of a partition that has left this node could not be deleted")
            }
        }
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        self.tombstones.contains_key(&group)
    }

    fn forget(&mut self, is_dropped: &dyn Fn(GroupId) -> bool) {
        let has_ended = |it: &GroupId, job: &mut Job<_>| is_dropped(*it) && job.poll().is_ready();
        self.unrenamed.extend(self.creations.extract_if(.., has_ended).map(|(group, _)| group));
        let tombstones = self.tombstones.extract_if(.., |it, _| is_dropped(*it));
        let unrenamed = self.unrenamed.extract_if(.., |it| is_dropped(*it));
        let names = tombstones.flat_map(|(_, names)| names);
        let names: Vec<String> = names.chain(unrenamed.map(|it| it.0.to_string())).collect();
        names.iter().for_each(|name| self.purge(name, Keep::Nothing));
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
            if let Some(noted) = self.noted {
                if noted < version {
                    self.root.rename(&followed_name(noted), &followed_name(version))?;
                    self.noted = Some(version);
                }
                self.root.sync()?;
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

fn followed_name(version: u64) -> String {
    format!("{FOLLOWED}{version}")
}
