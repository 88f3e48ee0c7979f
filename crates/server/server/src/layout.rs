//! A node's [`LoopLayout`] on its disk, and the migration to another layout at a start.
//!
//! The first loop uses the data directory, and loop N uses its folder `loop-N`, which is laid out as a data directory itself.
//! A loop whose folder was removed would begin its shards again, and vote as if it had never voted. So folders are made before
//! the layout is stored, and a node that lacks one of them does not run.
//!
//! A migration has four steps:
//!
//! 1. `choice.rs` chooses the layout, and the loop of each volume.
//! 2. `staging.rs` writes the new logs beside the old ones, and plans the renames. The old layout is still whole.
//! 3. One atomic write commits the layout with that plan.
//! 4. `moves.rs` makes the renames. After a crash, the next start continues them.

mod choice;
mod inventory;
mod moves;
mod staging;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use quorate_core::GroupId;
use quorate_engine::{DiskSpace, EngineError};
use quorate_loops::engines::{EngineResources, EnginesError};
use quorate_loops::recovery::{DATA_SEGMENT_BYTES, draw_log_id};
use quorate_node::event_loops::{ClusterView, LoopLayout};
use quorate_node::{self as node, LAYOUT_LEVEL, wire};
use quorate_storage::data_dir::{self, DataDir, PlannedMove};
use quorate_storage::log::LogError;
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;
use tracing::{info, warn};

use crate::event_loops::EventLoopError;
use crate::files::sync_dir;
use crate::node::ServerError;
use crate::rebuild::{self, RebuildError};
use crate::{Config, wal_dir};
use inventory::DiskInventory;
pub(crate) use moves::finish_migration;

/// An empty file, which says that the folders of a uniform layout were made.
const UNIFORM_MARK: &str = "event-loops";

/// Why a node starts with its old layout.
#[derive(Debug, Error)]
enum Postponed {
    #[error("the disk has too little room for the new logs")]
    NoRoom,
    #[error("this node's replica of root is behind or damaged")]
    RootIsBehind,
    #[error("the replica of shard {0} has yet to store a split")]
    Splitting(GroupId),
    #[error("the replica of shard {0} has yet to note that its log was lost")]
    LostLog(GroupId),
    #[error("{} is a second copy of a replica, or is in no event loop", .0.display())]
    Stray(PathBuf),
    #[error("{} would have to move to another file system", .0.display())]
    OtherDisk(PathBuf),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Replay(#[from] RebuildError),
    #[error(transparent)]
    Engines(#[from] EnginesError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Record(#[from] wire::WireError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The layout that a data directory has. There is none while it has only data that all layouts keep beside root.
pub(crate) fn stored(data_dir: &DataDir<DiskVfs>) -> Result<Option<LoopLayout>, EventLoopError> {
    if let Some(numbers) = data_dir.layout() {
        return Ok(Some(LoopLayout::from_numbers(numbers)));
    }
    let is_uniform =
        has_loop_dirs(data_dir)? || DiskInventory::read(data_dir.path())?.needs_layout();
    Ok(is_uniform.then_some(LoopLayout::Uniform))
}

/// The directory of a loop.
pub(crate) fn loop_dir(data_dir: &Path, number: u32) -> PathBuf {
    if number == 0 { data_dir.to_owned() } else { data_dir.join(format!("loop-{number}")) }
}

/// Locks the folders of all loops but the first. The first call for a data directory makes them, and stores the layout.
pub(crate) fn open(
    data_dir: &mut DataDir<DiskVfs>,
    wal_dir: Option<&Path>,
    layout: &LoopLayout,
    loops: u32,
) -> Result<Vec<DataDir<DiskVfs>>, ServerError> {
    let were_made = has_loop_dirs(data_dir).map_err(EventLoopError::Io)?;
    let opened = open_loop_dirs(data_dir, wal_dir, 1..loops, were_made)?;
    if !were_made && loops > 1 {
        sync_dir(data_dir.path()).map_err(EventLoopError::Io)?;
        match layout.numbers() {
            Some(numbers) => data_dir.set_layout(&DiskVfs, &numbers)?,
            None => write_uniform_mark(data_dir.path()).map_err(EventLoopError::Io)?,
        }
    }
    Ok(opened)
}

/// Notes durably that the folders of a uniform layout exist. Those must be durable already.
pub(crate) fn write_uniform_mark(data_dir: &Path) -> io::Result<()> {
    File::create(data_dir.join(UNIFORM_MARK))?.sync_all()?;
    sync_dir(data_dir)
}

/// Moves the data of a node that does not run yet into the layout that it should have, if that is possible now.
pub(crate) fn migrate(
    data_dir: &mut DataDir<DiskVfs>,
    config: &Config,
    node: &node::Config,
    resources: &EngineResources,
) -> Result<(), ServerError> {
    finish_migration(data_dir)?;
    let Some(old) = stored(data_dir)? else { return Ok(()) };
    match prepare(data_dir, &old, config, node, resources) {
        Ok(None) => return Ok(()),
        Ok(Some((new, moves))) => {
            let numbers = new.numbers().expect("no node migrates to the uniform layout");
            data_dir.commit_moves(&DiskVfs, &numbers, &moves)?;
        }
        Err(why) => {
            warn!(%why, "this node keeps its event loops as they are; its next start tries to change them again")
        }
    }
    finish_migration(data_dir)
}

/// The steps before the commit. Returns the new layout and its plan; none if the old layout is right.
fn prepare(
    data_dir: &DataDir<DiskVfs>,
    old: &LoopLayout,
    config: &Config,
    node: &node::Config,
    resources: &EngineResources,
) -> Result<Option<(LoopLayout, Vec<PlannedMove>)>, Postponed> {
    let (path, data_loops) = (data_dir.path(), config.data_loops);
    let inventory = DiskInventory::read(path)?;
    let keeps_count = old.numbers().is_some_and(|it| it.len() == data_loops as usize);
    // Only the directory tells the right number of range loops.
    let may_need_range_loops = old.range_loops() > 0 || inventory.has_ranges_apart_from_root();
    if keeps_count && !may_need_range_loops && !choice::is_unbalanced(&inventory, data_loops) {
        return Ok(None);
    }
    let has_less =
        |bytes| DiskSpace::at(path).is_some_and(|it| it.free_bytes < it.reserve_bytes() + bytes);
    if has_less(2 * DATA_SEGMENT_BYTES * u64::from(data_loops)) {
        return Err(Postponed::NoRoom);
    }
    let ClusterView { directory, level, .. } =
        rebuild::replay_root(data_dir, node.clone(), resources)?;
    let is_current =
        |new: &LoopLayout| level >= LAYOUT_LEVEL && new.range_loops() >= old.range_loops();
    let Some(new) = LoopLayout::choose(level, &directory, data_loops).filter(is_current) else {
        return if *old == LoopLayout::Uniform { Ok(None) } else { Err(Postponed::RootIsBehind) };
    };
    let (old_loops, new_loops) = (old.loops(&directory), new.loops(&directory));
    let homes = choice::homes(&inventory, &directory, &new, old_loops)?;
    let keeps_loops = *old != LoopLayout::Uniform
        && (old_loops, old.range_loops()) == (new_loops, new.range_loops());
    if keeps_loops && !choice::is_better(&inventory, &homes) {
        return Ok(None);
    }
    choice::check_splits(path, &inventory, &directory, &new, resources)?;

    info!(data_loops, "moving this node's replicas to their new event loops");
    let wal_dir = config.wal_dir.as_deref();
    let kept = open_loop_dirs(data_dir, wal_dir, 1..old_loops, has_loop_dirs(data_dir)?)?;
    let added = open_loop_dirs(data_dir, wal_dir, old_loops..new_loops, false)?;
    let all: Vec<_> = [data_dir].into_iter().chain(&kept).chain(&added).collect();
    let (sources, targets) = (&all[..old_loops as usize], &all[..new_loops as usize]);
    let moves = staging::stage(sources, targets, &inventory, &homes, resources)?;
    // There is no way back after the commit, and the plan and the renames need some room too.
    if DiskSpace::at(path).is_some_and(|it| it.free_bytes < DATA_SEGMENT_BYTES) {
        return Err(Postponed::NoRoom);
    }
    Ok(Some((new, moves)))
}

fn has_loop_dirs(data_dir: &DataDir<DiskVfs>) -> io::Result<bool> {
    Ok(data_dir.layout().is_some() || data_dir.path().join(UNIFORM_MARK).try_exists()?)
}

fn open_loop_dirs(
    data_dir: &DataDir<DiskVfs>,
    wal_dir: Option<&Path>,
    numbers: Range<u32>,
    must_exist: bool,
) -> Result<Vec<DataDir<DiskVfs>>, ServerError> {
    let mut opened = Vec::new();
    for number in numbers {
        let path = loop_dir(data_dir.path(), number);
        if must_exist && data_dir::identity_at(&DiskVfs, &path)?.is_none() {
            return Err(EventLoopError::Missing(path).into());
        }
        let directory = DataDir::open(&DiskVfs, &path, data_dir.identity(), draw_log_id())?;
        wal_dir::prepare(&directory, wal_dir)?;
        opened.push(directory);
    }
    Ok(opened)
}
