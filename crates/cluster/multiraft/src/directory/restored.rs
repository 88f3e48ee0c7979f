//! The directory of a cluster that begins with a backup.
//!
//! The states of a backup may be older or newer than its directory, and a state knows best which slots it has. So a new shard
//! begins wherever the directory or a state has a boundary. It gets the state that covers it and was split off last.
//!
//! Ranges have no states: a backup has their keys in one piece. They keep the boundaries that the directory has.

use std::ops::RangeInclusive;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_raft::{Membership, Standing};

use super::{
    ArchiveOmissions, Directory, Keyspace, Kind, Placement, RANGE_GROUPS, SLOT_KEYSPACE, SLOTS,
    ShardEntry,
};
use crate::backup::StateInfo;

/// A shard of a restored cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredShard {
    /// Its data model.
    pub kind: Kind,
    /// Its entry in the new directory.
    pub entry: ShardEntry,
    /// The place of its state among those of the backup; none if it is lost.
    pub state: Option<usize>,
}

impl Directory {
    /// The first directory of a cluster with these members, and its shards other than the [ranges](Directory::ranges). It has
    /// the keyspaces and the settings of this one.
    pub fn restored(
        &self,
        states: &[StateInfo],
        root: &Membership,
    ) -> (Directory, Vec<RestoredShard>) {
        self.restored_with(states, root, &|_| false)
    }

    /// As [`Directory::restored`], for states of the same moment as this directory. A keyspace that `fits_source` goes on being
    /// filled from its source. All members must be voters or data nodes.
    pub fn restored_from_point(
        &self,
        states: &[StateInfo],
        root: &Membership,
        fits_source: &dyn Fn(&Keyspace) -> bool,
    ) -> (Directory, Vec<RestoredShard>) {
        let (mut old, mut holders) = (self.clone(), root.clone());
        // No state has made a planned split. Two copies of one state would each deliver its changes.
        old.shards.iter_mut().for_each(|shard| shard.plan = None);
        // New shards start on voters, but restored data nodes have their replicas from the start too.
        holders.members.values_mut().for_each(|member| member.standing = Standing::Voter);
        old.restored_with(states, &holders, fits_source)
    }

    fn restored_with(
        &self,
        states: &[StateInfo],
        root: &Membership,
        fits_source: &dyn Fn(&Keyspace) -> bool,
    ) -> (Directory, Vec<RestoredShard>) {
        let mut next = Directory {
            version: 1,
            event_loops: self.event_loops,
            placement: self.placement.clone().map(|it| Placement { draining: Vec::new(), ..it }),
            slot_replicas: self.slot_replicas,
            range_replicas: self.range_replicas,
            ..Directory::default()
        };
        next.catalog = self.catalog.as_ref().map(|it| it.restored(next.data_holders(root)));
        // Ranges are placed first, so that each member gets the same share of them.
        next.ranges = next.new_ranges(&self.ranges, root);
        let mut restored = Vec::new();
        let pieces = self.pieces(states);
        let replicas = self.replicas_or_default(self.slot_replicas);
        let entries = next.new_shards(Kind::SLOTS, pieces.len() as u32, replicas, root);
        for (entry, (slots, state)) in entries.into_iter().zip(pieces) {
            let (first_slot, last_slot) = slots.into_inner();
            let old = self.shard_of(first_slot as u16).filter(|it| it.first_slot == first_slot);
            let is_split_off_automatically = old.is_some_and(|it| it.is_split_off_automatically);
            let entry = ShardEntry {
                first_slot,
                last_slot,
                bootstrap: None,
                is_split_off_automatically,
                ..entry
            };
            next.shards.push(entry.clone());
            restored.push(RestoredShard { kind: Kind::SLOTS, entry, state });
        }
        let places = places_by_group(states);
        for old in self.partitioned() {
            let kind = old.kind();
            let mut shards =
                next.new_partitions(kind, old.shards.len() as u32, self.wanted_replicas(old), root);
            for (entry, before) in shards.iter_mut().zip(&old.shards) {
                entry.bootstrap = None;
                let state = places.get(&before.group).copied();
                entry.epoch_base =
                    before.next_epoch_base(kind, state.map_or(0, |at| states[at].term));
                restored.push(RestoredShard { kind, entry: entry.clone(), state });
            }
            let mut keyspace = Keyspace { shards, ..old.clone() };
            if let (Some(catalog), Some(record)) = (&mut next.catalog, &mut keyspace.record)
                && !fits_source(old)
            {
                catalog.note_restore(record);
            }
            next.put_keyspace(keyspace);
        }
        (next, restored)
    }

    /// The slots and partitions that are neither among the states nor left out, in words.
    pub fn lost(&self, states: &[StateInfo], left_out: &ArchiveOmissions) -> Vec<String> {
        let wants_slots = !left_out.contains(Kind::SLOTS, SLOT_KEYSPACE);
        let slots =
            self.pieces(states).into_iter().filter(|(_, state)| wants_slots && state.is_none());
        let slots = slots.map(|(slots, _)| in_words(&slots));
        let places = places_by_group(states);
        let wanted = self.partitioned().filter(|it| !left_out.contains(it.kind(), &it.name));
        let partitions = wanted.flat_map(|keyspace| {
            let shards = keyspace.shards.iter().enumerate();
            let lost = shards.filter(|(_, shard)| !places.contains_key(&shard.group));
            lost.map(|(number, _)| format!("partition {number} of {:?}", keyspace.name))
        });
        slots.chain(partitions).collect()
    }

    /// The slots for which the states have only a group that a recovery has replaced, in words.
    pub fn replaced(&self, states: &[StateInfo]) -> Vec<String> {
        let is_replaced = |at: usize| self.was_dropped(GroupId(states[at].group));
        let slots =
            self.pieces(states).into_iter().filter(|(_, state)| state.is_some_and(is_replaced));
        slots.map(|(slots, _)| in_words(&slots)).collect()
    }

    /// The places of the states that a restore takes slots from, and whether it takes only a part of one.
    pub fn used_for_slots(&self, states: &[StateInfo]) -> (SortedSet<usize>, bool) {
        let pieces = self.pieces(states);
        let used: SortedSet<usize> = pieces.iter().filter_map(|(_, state)| *state).collect();
        let is_overridden = |at: &usize| {
            let owned = states[*at].description.first_slot..=states[*at].description.last_slot;
            pieces.iter().any(|(slots, state)| owned.contains(slots.start()) && *state != Some(*at))
        };
        let is_overlapping = used.iter().any(is_overridden);
        (used, is_overlapping)
    }

    /// The fencing token above which the last recovery of a shard has begun; 0 if there was none.
    pub fn last_raised_token(&self) -> u64 {
        self.recovered.map_or(0, |floor| floor.last_token)
    }

    /// Ranges with the same keys as some old ones, and with new groups and nodes.
    fn new_ranges(&self, old: &[ShardEntry], root: &Membership) -> Vec<ShardEntry> {
        let placed = self.place_new(
            Kind::RANGES,
            old.len(),
            self.replicas_or_default(self.range_replicas),
            root,
        );
        let entry = |((old, nodes), group): ((&ShardEntry, Vec<NodeId>), u32)| {
            let mut nodes: Vec<u64> = nodes.iter().map(|node| node.0).collect();
            nodes.sort_unstable();
            let (start, first_slot, last_slot) = (old.start.clone(), old.first_slot, old.last_slot);
            let is_split_off_automatically = old.is_split_off_automatically;
            ShardEntry {
                group,
                start,
                nodes,
                first_slot,
                last_slot,
                is_split_off_automatically,
                ..ShardEntry::default()
            }
        };
        old.iter().zip(placed).zip(RANGE_GROUPS).map(entry).collect()
    }

    /// The slots of each new shard, and the place of its state.
    fn pieces(&self, states: &[StateInfo]) -> Vec<(RangeInclusive<u32>, Option<usize>)> {
        if self.shards.is_empty() {
            return Vec::new();
        }
        let of_slots =
            states.iter().enumerate().filter(|(_, it)| it.kind == u32::from(Kind::SLOTS.0));
        let owned =
            of_slots.map(|(at, it)| (it.description.first_slot, it.description.last_slot, at));
        // A transaction names its decider by the first slot, so each shard that may have existed must begin one again.
        let planned = self.shards.iter().filter_map(|shard| Some(shard.plan?.at));
        let starts: SortedSet<u32> = (self.shards.iter().map(|shard| shard.first_slot))
            .chain(planned)
            .chain(owned.clone().flat_map(|(first, last, _)| [first, last.saturating_add(1)]))
            .filter(|slot| *slot < u32::from(SLOTS))
            .collect();
        let ends = starts.iter().copied().skip(1).chain([SLOTS.into()]);
        let piece = |(start, end): (&u32, u32)| {
            let covering =
                owned.clone().filter(|(first, last, _)| (*first..=*last).contains(start));
            // A later group has come from an earlier one, by a split or a recovery.
            let newest = covering.max_by_key(|(first, _, at)| (states[*at].group, *first));
            (*start..=end - 1, newest.map(|(.., at)| at))
        };
        starts.iter().zip(ends).map(piece).collect()
    }
}

fn in_words(slots: &RangeInclusive<u32>) -> String {
    format!("slots {}-{} of {SLOT_KEYSPACE}", slots.start(), slots.end())
}

/// The place of each group's first state.
fn places_by_group(states: &[StateInfo]) -> SortedMap<u32, usize> {
    states
        .iter()
        .enumerate()
        .rev()
        .map(|(place, state)| (state.group, place))
        .collect::<SortedMap<_, _>>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::Description;

    fn members(nodes: RangeInclusive<u64>) -> Membership {
        Membership::of_voters(nodes.map(NodeId))
    }

    fn two_shards() -> Directory {
        Directory::default().with_placement(5).create_slots(2, 5, &members(1..=5))
    }

    fn state(first_slot: u32, last_slot: u32) -> StateInfo {
        let description = Description { first_slot, last_slot, ..Description::default() };
        StateInfo { description, ..StateInfo::default() }
    }

    #[test]
    fn a_state_that_was_split_off_replaces_the_slots_of_a_parent_that_is_behind() {
        let states = [state(0, 8191), state(100, 199), state(8192, 16383)];
        let expected = [
            (0..=99, Some(0)),
            (100..=199, Some(1)),
            (200..=8191, Some(0)),
            (8192..=16383, Some(2)),
        ];
        assert_eq!(two_shards().pieces(&states), expected);
    }

    #[test]
    fn a_group_that_was_recovered_counts_only_where_nothing_newer_is_left()
    -> Result<(), &'static str> {
        let mut directory = two_shards().before_recoveries(7)?;
        let (new, last_token) = directory
            .begin_recovery(GroupId(1024), Default::default(), None)
            .ok_or("there is a shard")?;
        let directory = directory.complete_recoveries(&[new].into());
        let states = [
            StateInfo { group: 1024, ..state(0, 8191) },
            StateInfo { group: new.0, ..state(0, 99) },
        ];
        assert_eq!(directory.pieces(&states)[..2], [(0..=99, Some(1)), (100..=8191, Some(0))]);
        assert_eq!(directory.replaced(&states), ["slots 100-8191 of redis"]);
        assert_eq!(directory.used_for_slots(&states), ([0, 1].into(), true));
        assert_eq!(directory.used_for_slots(&states[1..]), ([0].into(), false));
        assert_eq!(directory.last_raised_token(), last_token);
        Ok(())
    }

    #[test]
    fn only_the_boundary_of_an_automatic_split_is_marked_and_a_restore_keeps_that()
    -> Result<(), &'static str> {
        let [lower, upper] = [1024, 1026].map(GroupId);
        let old = two_shards().plan_automatic_split(lower, Some(100))?.complete_split(lower);
        let old = old.plan_split(upper, Some(200))?.complete_split(upper);
        for directory in [&old, &old.restored(&[], &members(7..=9)).0] {
            let marks = directory.shards().iter().map(ShardEntry::is_split_off_automatically);
            assert!(marks.eq([false, true, false, false]));
        }
        Ok(())
    }

    #[test]
    fn ranges_keep_that_mark_through_later_splits_and_a_restore() -> Result<(), &'static str> {
        let (root, [c, m, p]) = (members(1..=3), ["c", "m", "p"].map(Into::into));
        let settled = |it: Directory| it.drop_parents(|_| true).ok_or("there is a parent");
        let old = settled(two_shards().first_ranges(&[], 0, &root)?)?;
        let old = settled(old.split_range(None, &m, &root)?.with_automatic_range_split(&m))?;
        let old = settled(old.split_range(None, &p, &root)?)?;
        let old = old.plan_range_split(None, &c)?.with_automatic_range_split(&c);
        let old = old.complete_range_split(old.ranges()[0].group(), &root)?;
        for directory in [&old, &old.restored(&[], &members(7..=9)).0] {
            let marks = directory.ranges().iter().map(ShardEntry::is_split_off_automatically);
            assert!(marks.eq([false, true, true, false]));
        }
        Ok(())
    }

    #[test]
    fn lost_shards_keep_their_boundaries() -> Result<(), &'static str> {
        let directory = two_shards().plan_split(GroupId(1025), Some(9000))?;
        let lost = ["100-8191", "8192-8999", "9000-16383"].map(|it| format!("slots {it} of redis"));
        assert_eq!(directory.lost(&[state(0, 99)], &ArchiveOmissions::default()), lost);
        assert!(directory.lost(&[state(0, u32::MAX)], &ArchiveOmissions::default()).is_empty());
        Ok(())
    }

    #[test]
    fn a_point_drops_planned_splits_and_gives_data_nodes_their_share() -> Result<(), &'static str> {
        let old =
            two_shards().set_replicas(SLOT_KEYSPACE, 1)?.plan_split(GroupId(1025), Some(9000))?;
        let mut root = members(7..=8);
        root.members.get_mut(&NodeId(8)).ok_or("it is a member")?.standing = Standing::Learner;
        let (_, shards) =
            old.restored_from_point(&[state(0, 8191), state(8192, 16383)], &root, &|_| true);
        assert!(shards.iter().map(|it| it.state).eq([Some(0), Some(1)]));
        assert_eq!(shards.iter().filter(|it| it.entry.is_at(NodeId(8))).count(), 1);
        Ok(())
    }

    #[test]
    fn all_keyspaces_go_to_the_new_members_with_their_settings() -> Result<(), &'static str> {
        let old = two_shards().create_keyspace(("log", Kind(1)), 2, 2, &members(1..=5))?;
        let old = old.first_ranges(&["m".into()], 0, &members(1..=5))?;
        let states = [state(0, 16383), StateInfo { group: 1027, kind: 1, ..StateInfo::default() }];
        assert_eq!(old.lost(&states, &ArchiveOmissions::default()), ["partition 0 of \"log\""]);
        let (new, shards) = old.restored(&states, &members(7..=9));
        let found = shards.iter().map(|it| (it.kind.0, it.entry.nodes().len(), it.state));
        assert!(found.eq([(0, 3, Some(0)), (0, 3, Some(0)), (1, 2, None), (1, 2, Some(1))]));
        let others = new.placed().filter(|it| !new.ranges().contains(it));
        assert!(others.eq(shards.iter().map(|it| &it.entry)));
        assert!(new.all().all(|it| it.bootstrap().is_none() && it.nodes().all(|it| it.0 >= 7)));
        assert_eq!(new.placement(), old.placement());
        assert_eq!(Directory::read(new.to_bytes()), Ok(new));
        Ok(())
    }

    #[test]
    fn ranges_keep_their_keys_during_a_split_and_are_spread_evenly() -> Result<(), &'static str> {
        let root = members(1..=5);
        let old = two_shards().first_ranges(&["m".into()], 0, &root)?;
        let old = old.drop_parents(|_| true).ok_or("root is a parent")?;
        let old = old.split_range(None, &"c".into(), &root)?.set_replicas("etcd", 2)?;
        let (new, _) = old.set_replicas(SLOT_KEYSPACE, 1)?.restored(&[], &members(7..=9));
        assert!(new.ranges().iter().map(ShardEntry::start).eq(["", "c", "m"].iter()));
        assert!(new.retired().is_empty() && new.all().all(ShardEntry::is_idle));
        for node in (7..=9).map(NodeId) {
            assert_eq!(new.ranges().iter().filter(|it| it.is_at(node)).count(), 2);
        }
        Ok(())
    }
}
