//! Decides whether a new layout is worth a migration, and to which loop each volume goes.
//!
//! The directory may be old, because a log does not know that its last entries are committed. That is safe: a layout gives a
//! group the same loop in each later directory.

use std::path::Path;

use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_keyspaces::slots_in;
use quorate_loops::engines::{self, EngineResources};
use quorate_node::directory::{Directory, Kind, ShardEntry};
use quorate_node::event_loops::{EVENT_LOOPS_MAX, LoopLayout};
use quorate_node::{DEFAULT_GROUP, GUEST};

use super::inventory::{DiskInventory, FoundVolume, may_be_beside_root};
use super::{Postponed, loop_dir};

/// The new loop of each group that has a volume, of root, and of the guest machine.
pub(super) type Homes = SortedMap<GroupId, u32>;

/// Whether an even division of the Redis replicas would clearly relieve the busiest loop.
pub(super) fn is_unbalanced(inventory: &DiskInventory, data_loops: u32) -> bool {
    is_relief(inventory, redis_replicas(inventory).count().div_ceil(data_loops as usize))
}

/// Whether these homes clearly relieve the busiest loop.
pub(super) fn is_better(inventory: &DiskInventory, homes: &Homes) -> bool {
    is_relief(inventory, most_in_one_loop(inventory, &|volume| homes[&volume.group]))
}

pub(super) fn homes(
    inventory: &DiskInventory,
    directory: &Directory,
    layout: &LoopLayout,
    old_loops: u32,
) -> Result<Homes, Postponed> {
    let mut homes = Homes::new();
    let live = directory.keyspaces().map(|it| (it.kind, it.shards));
    for (kind, shards) in live.chain([(Kind::RANGES, directory.retired())]) {
        for shard in shards {
            // A split or a recovery copies from a replica in its own loop.
            let home = layout.of_shard(directory, kind, shard).0;
            homes.extend(shard.ancestry().map(|group| (group, home)));
        }
    }
    // The new shard of a split may begin in another loop, and a former shard stays a moment without slots.
    let planned = directory.shards().iter().filter_map(|it| Some(GroupId(it.plan()?.group)));
    for group in planned.chain(directory.former().iter().map(ShardEntry::group)) {
        homes.extend(layout.of_group(directory, group).map(|home| (group, home.0)));
    }
    homes.extend([(DEFAULT_GROUP, 0), (GUEST, layout.of_guest().0)]);
    let mut found = SortedSet::new();
    for volume in &inventory.volumes {
        let FoundVolume { group, event_loop, .. } = *volume;
        if event_loop >= old_loops || !found.insert(group) {
            return Err(Postponed::Stray(volume.path_in(event_loop)));
        }
        if !homes.contains_key(&group) && !directory.was_dropped(group) {
            return Err(Postponed::RootIsBehind);
        }
        // Any loop deletes the volume of a dropped group.
        homes.entry(group).or_insert(u32::from(!may_be_beside_root(group)));
    }
    homes.retain(|group, _| found.contains(group) || [DEFAULT_GROUP, GUEST].contains(group));
    Ok(homes)
}

/// Refuses a layout that divides the slots of an engine. That replica has yet to apply a split, and may have the only copy of
/// the upper half.
pub(super) fn check_splits(
    data_dir: &Path,
    inventory: &DiskInventory,
    directory: &Directory,
    layout: &LoopLayout,
    resources: &EngineResources,
) -> Result<(), Postponed> {
    let of_slots: Vec<_> = directory.shards().iter().flat_map(ShardEntry::ancestry).collect();
    for volume in inventory.volumes.iter().filter(|it| of_slots.contains(&it.group)) {
        let dir = loop_dir(data_dir, volume.event_loop);
        if let Some(slots) = slots_in(engines::open_one(&dir, volume.group, resources)?)?
            && layout.of_slot(directory, *slots.start()) != layout.of_slot(directory, *slots.end())
        {
            return Err(Postponed::Splitting(volume.group));
        }
    }
    Ok(())
}

/// Whether so many replicas are at least a third fewer than the busiest loop has.
fn is_relief(inventory: &DiskInventory, replicas: usize) -> bool {
    replicas > 0 && 3 * replicas <= 2 * most_in_one_loop(inventory, &|volume| volume.event_loop)
}

fn most_in_one_loop(inventory: &DiskInventory, loop_of: &dyn Fn(&FoundVolume) -> u32) -> usize {
    let count = |number| redis_replicas(inventory).filter(|it| loop_of(it) == number).count();
    (0..=EVENT_LOOPS_MAX).map(count).max().unwrap_or(0)
}

fn redis_replicas(inventory: &DiskInventory) -> impl Iterator<Item = &FoundVolume> {
    inventory.volumes.iter().filter(|it| it.kind == Some(Kind::SLOTS))
}
