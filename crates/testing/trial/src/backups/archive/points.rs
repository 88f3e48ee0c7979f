//! No object changes, all objects of a point exist, and a point has what the cluster had committed at one moment.

use std::sync::Arc;

use quorate_archive::{Archive, Piece, RestorePoint, Timelines};
use quorate_backup::text;
use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_node::Node;
use quorate_raft::Raft;
use quorate_sim::Time;

use super::retention::{RetentionJudge, date_truly};
use super::store::{MANIFESTS, ObjectChange, StoredObjects, immediately};
use crate::duties::lock;
use crate::replicas::Replicas;

const NANOS_PER_MS: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct PointJudge {
    pub(super) newest: RestorePoint,
    /// The timeline of that point, and the folder of its objects.
    pub(super) timeline: u64,
    folder: String,
    /// The objects that the store has lost by a fault.
    pub(super) lost: SortedSet<String>,
    pub(super) new_bases: u64,
    pub(super) pruned: u64,
    pub(super) retention: RetentionJudge,
    /// For each group, the time in nanoseconds at which some replica first had each index committed.
    committed_at: SortedMap<u32, Vec<u64>>,
    /// The data objects of each point that is not pruned, by the name of its manifest.
    named: SortedMap<String, SortedSet<String>>,
}

impl PointJudge {
    /// To be called after each step of a node.
    pub(super) fn note_commits(&mut self, node: &Node, now: Time) {
        self.retention.now_ms = now.0 / NANOS_PER_MS;
        let mut note = |group: GroupId, raft: &Raft| {
            let times = self.committed_at.entry(group.0).or_default();
            times.resize(times.len().max(raft.commit().0 as usize + 1), now.0);
        };
        node.shards().for_each(|(group, it)| note(group, it.raft()));
        node.slot_shards().for_each(|(group, it)| note(group, it.raft()));
        node.range_shards().for_each(|(group, it)| note(group, it.raft()));
        node.partitions().for_each(|(group, it)| note(group, it.raft()));
        node.coordinators().for_each(|(group, it)| note(group, it.raft()));
    }

    /// To be called when disks change places. Indexes are then committed a second time.
    pub(super) fn forget_commits(&mut self) {
        self.committed_at.clear();
    }

    /// The names of the newest point's data objects.
    pub(super) fn newest_objects(&self) -> Vec<String> {
        self.newest.pieces().map(|it| format!("{}{}", self.folder, it.object())).collect()
    }

    /// Whether the newest point names no lost object.
    pub(super) fn is_whole(&self) -> bool {
        self.lost.is_empty() || !self.newest_objects().iter().any(|it| self.lost.contains(it))
    }

    /// Whether a restore of the newest point would read a lost object. A point may also name entries after its end.
    pub(super) fn needs_lost_object(&self) -> bool {
        let mut pieces = self.newest.chains.values().flat_map(|it| it.replayed_pieces());
        !self.lost.is_empty()
            && pieces.any(|it| self.lost.contains(&format!("{}{}", self.folder, it.object())))
    }

    /// Checks the last change of the store. Returns the archive if it has a new point.
    pub(super) fn check_change(
        &mut self,
        objects: &Arc<StoredObjects>,
    ) -> Result<Option<Archive>, String> {
        let change = lock(&objects.change).take();
        match change {
            None => Ok(None),
            Some(ObjectChange::Created(name)) => self.check_created(name, objects),
            Some(ObjectChange::Altered(name)) => Err(format!("the object {name} was overwritten")),
            Some(ObjectChange::Deleted(name)) => {
                self.pruned += 1;
                self.retention.check_deletion(&name, objects)?;
                self.named.remove(&name);
                match self.named.iter().find(|(_, data)| data.contains(&name)) {
                    Some((manifest, _)) => Err(format!("{manifest} has lost an object: {name}")),
                    None => Ok(None),
                }
            }
        }
    }

    fn check_created(
        &mut self,
        name: String,
        objects: &Arc<StoredObjects>,
    ) -> Result<Option<Archive>, String> {
        if let Some(data) = self.retention.note_copy(&name).and_then(|it| self.named.get(&it)) {
            self.named.insert(name.clone(), data.clone());
        }
        // A late write may bring a pruned manifest back. That point is outside the retention.
        self.lost.remove(&name);
        let Some((folder, number)) = name.split_once(MANIFESTS) else { return Ok(None) };
        let timeline = folder.split('/').nth(1).map_or(Ok(1), str::parse).map_err(text)?;
        let number = number.parse().map_err(text)?;
        if (timeline, number) <= (self.timeline, self.newest.head.number) {
            return Ok(None);
        }
        (self.timeline, self.folder) = (timeline, folder.into());
        let timelines = immediately(Timelines::list(objects.clone())).map_err(text)?;
        let archive = immediately(timelines.open(timeline)).map_err(text)?;
        let mut point = immediately(archive.point(number))
            .map_err(|why| format!("{name} cannot be read: {why}"))?;
        let mut data = SortedSet::new();
        data.extend(point.pieces().map(Piece::object).map(|it| format!("{folder}{it}")));
        data.retain(|it| !self.lost.contains(it));
        if let Some(object) = data.iter().find(|it| !lock(&objects.by_name).contains_key(*it)) {
            return Err(format!("{name} names a missing object: {object}"));
        }
        date_truly(&mut point.head);
        self.retention.note_point(name.clone(), &self.newest, &point);
        self.check_moment(&point)?;
        for (id, chain) in &point.chains {
            self.new_bases += u64::from(
                self.newest.chains.get(id).is_some_and(|it| it.base_index != chain.base_index),
            );
        }
        self.named.insert(name, data);
        self.newest = point;
        Ok(Some(archive))
    }

    /// Each position holds from its commit to the next one. All those periods must overlap between the point's start and end.
    fn check_moment(&self, point: &RestorePoint) -> Result<(), String> {
        let head = &point.head;
        let (mut from, mut until) = (head.start_ms * NANOS_PER_MS, head.end_ms * NANOS_PER_MS);
        for chain in
            point.chains.values().filter(|it| it.member == 0 && !is_lacking(point, it.state.group))
        {
            let (group, index) = (chain.state.group, chain.state.applied as usize);
            let [began, ended] = [index, index + 1].map(|index| {
                self.committed_at
                    .get(&group)
                    .and_then(|it| it.get(index).copied())
                    .unwrap_or(u64::MAX)
            });
            if began > until || ended < from {
                return Err(format!(
                    "restore point {} is of no moment: group {group} was at {index} from {began} to {ended} ns, but its \
                     times and the lower groups allow only {from} to {until} ns",
                    head.number
                ));
            }
            (from, until) = (from.max(began), until.min(ended));
        }
        Ok(())
    }
}

/// Whether a point warns that a group is not of its moment.
pub(super) fn is_lacking(point: &RestorePoint, group: u32) -> bool {
    point.head.lacking.iter().any(|it| it.groups.contains(&group))
}
