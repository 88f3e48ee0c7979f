//! Writes all that a new layout needs beside the old one, and plans the renames. No write here harms the old layout.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_loops::engines::{self, DIRECTORY, EngineResources, NewEngines, PARTITIONS};
use quorate_loops::recovery::{log_options, visit_log};
use quorate_node::{GUEST, Record, RecordBody, VolumeFactory, wire};
use quorate_raft::Record::{Booted, Compacted, Reborn};
use quorate_storage::data_dir::{DataDir, LOG_NAME, PlannedMove};
use quorate_storage::log::{Log, is_log_file};
use quorate_storage::vfs::{DiskVfs, Vfs};

use super::choice::Homes;
use super::inventory::{DiskInventory, names_in};
use super::moves::{REPLACED, STAGED};
use super::{Postponed, loop_dir};
use crate::files::sync_dir;

/// How many bytes a new log gathers for one sync.
const BATCH_BYTES: usize = 1 << 20;

/// The directories of a layout's loops, in their order.
type LoopDirs<'a> = &'a [&'a DataDir<DiskVfs>];

/// Returns the plan. Everything that it renames is durable.
pub(super) fn stage(
    sources: LoopDirs<'_>,
    targets: LoopDirs<'_>,
    inventory: &DiskInventory,
    homes: &Homes,
    resources: &EngineResources,
) -> Result<Vec<PlannedMove>, Postponed> {
    copy_notes(sources, targets, inventory, homes, resources)?;
    let (data_dir, mut moves) = (sources[0].path(), Vec::new());
    for (target, number) in targets.iter().zip(0..) {
        let arriving = inventory.volumes.iter().filter(|it| homes[&it.group] == number);
        for volume in arriving.filter(|it| it.event_loop != number) {
            let (from, folder) =
                (volume.path_in(volume.event_loop), target.path().join(volume.folder));
            if fs::symlink_metadata(data_dir.join(&from))?.dev() != fs::metadata(folder)?.dev() {
                return Err(Postponed::OtherDisk(from));
            }
            moves.push(PlannedMove { from, to: volume.path_in(number) });
        }
    }
    copy_records(sources, targets, inventory, homes)?;
    for number in 0..targets.len() as u32 {
        // The files move, and not their folder, which may be a link or a mount point.
        let log = loop_dir(Path::new(""), number).join(LOG_NAME);
        DiskVfs.create_dir_all(&data_dir.join(&log).join(REPLACED))?;
        for (from, to) in [(&log, &log.join(REPLACED)), (&log.join(STAGED), &log)] {
            for name in names_in(&data_dir.join(from))?.iter().filter(|it| is_log_file(it)) {
                moves.push(PlannedMove { from: from.join(name), to: to.join(name) });
            }
            sync_dir(&data_dir.join(from))?;
        }
    }
    Ok(moves)
}

/// Gives the data loops the kinds of their engines, all tombstones, and the newest directory version that any loop has followed.
///
/// A tombstone has no effect outside its group's loop, and the directory may not tell that loop.
fn copy_notes(
    sources: LoopDirs<'_>,
    targets: LoopDirs<'_>,
    inventory: &DiskInventory,
    homes: &Homes,
    resources: &EngineResources,
) -> Result<(), Postponed> {
    let mut followed = 0;
    for source in sources {
        followed = followed.max(NewEngines::new(source.path(), resources)?.followed());
        followed = followed.max(engines::open_partitions(source.path())?.0.followed());
    }
    for (target, number) in targets.iter().zip(0..).skip(1) {
        let dir = target.path();
        fs::create_dir_all(dir.join(DIRECTORY))?;
        let mut factory = NewEngines::new(dir, resources)?;
        factory.follow(followed)?;
        for volume in inventory.volumes.iter().filter(|it| homes[&it.group] == number) {
            if let Some(kind) = volume.kind {
                factory.note_kind(volume.group, kind);
            }
        }
        let (mut folders, _) = engines::open_partitions(dir)?;
        folders.follow(followed)?;
        folders.make_root()?;
        for (_, tombstone) in &inventory.tombstones {
            fs::create_dir_all(dir.join(tombstone))?;
        }
        for made in [&*dir.join(DIRECTORY), &*dir.join(PARTITIONS), dir] {
            sync_dir(made)?;
        }
    }
    Ok(sync_dir(sources[0].path())?)
}

/// Copies each group's records to the new log of its home, in their order. They get new numbers, which no engine stores.
///
/// A replica's records count only in the loop that has its volume. A start ignores the other records too.
fn copy_records(
    sources: LoopDirs<'_>,
    targets: LoopDirs<'_>,
    inventory: &DiskInventory,
    homes: &Homes,
) -> Result<(), Postponed> {
    let mut logs = Vec::new();
    for (target, number) in targets.iter().zip(0..) {
        let (dir, options) = (target.log_dir().join(STAGED), log_options(target.log_id(), number));
        logs.push(visit_log(dir, options, &mut |_| ())?);
    }
    let old_homes =
        inventory.volumes.iter().map(|it| (it.group, it.event_loop)).collect::<SortedMap<_, _>>();
    let mut booted = SortedSet::new();
    for (source, number) in sources.iter().zip(0..) {
        let mut copy = |bytes: Bytes| -> Result<(), Postponed> {
            let Record { group, record } = wire::decode_record(bytes.clone())?;
            if old_homes.get(&group).map_or(group != GUEST, |home| *home != number) {
                return Ok(());
            }
            if matches!(record, RecordBody::Raft(Booted { .. } | Reborn { .. } | Compacted { .. }))
            {
                booted.insert(group);
            }
            let log = &mut logs[homes[&group] as usize];
            log.append(&bytes)?;
            if log.buffered_bytes() >= BATCH_BYTES {
                log.sync()?;
            }
            Ok(())
        };
        let mut copied = Ok(());
        visit_log(source.log_dir(), log_options(source.log_id(), number), &mut |bytes| {
            if copied.is_ok() {
                copied = copy(bytes);
            }
        })?;
        copied?;
    }
    // The mark of a lost log stays in its loop. It concerns only the replicas that have not started since.
    if sources.iter().any(|it| it.memory_lost().is_some())
        && let Some(group) = old_homes.keys().find(|it| **it != GUEST && !booted.contains(*it))
    {
        return Err(Postponed::LostLog(*group));
    }
    Ok(logs.into_iter().try_for_each(Log::close)?)
}
