//! The directory of a standby, and of the cluster that it becomes. Both keep the groups of their source.

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_raft::Membership;

use super::{Directory, Keyspace, Kind, Placement, RestoredShard, ShardEntry};
use crate::backup::StateInfo;

/// Gives the nodes for a group that asks for so many replicas; 0 asks for all.
pub type ChooseNodes<'a> = &'a dyn Fn(GroupId, u32) -> Vec<NodeId>;

impl Directory {
    /// The same shards at other members, without the splits, moves and recoveries that were in flight. The version stays.
    pub fn at_members(&self, members: &Membership, choose: ChooseNodes<'_>) -> Directory {
        let place = |shards: &[ShardEntry], replicas: u32| {
            Vec::from_iter(shards.iter().map(|it| it.settled_at(choose(it.group(), replicas))))
        };
        let mut next = Directory {
            shards: place(&self.shards, self.replicas_or_default(self.slot_replicas)),
            ranges: place(&self.ranges, self.replicas_or_default(self.range_replicas)),
            placement: self.placement.clone().map(|it| Placement { draining: Vec::new(), ..it }),
            retired: Vec::new(),
            former: Vec::new(),
            unavailable: Vec::new(),
            disks: Vec::new(),
            ..self.clone()
        };
        next.catalog = self.catalog.as_ref().map(|it| it.restored(next.data_holders(members)));
        for old in self.partitioned() {
            let shards = place(&old.shards, self.wanted_replicas(old));
            next.put_keyspace(Keyspace { shards, ..old.clone() });
        }
        next
    }

    /// This directory for a node that has all shards in its first event loop.
    #[must_use]
    pub fn in_one_loop(self) -> Directory {
        Directory { event_loops: 0, ..self }
    }

    /// Makes a directory [at a standby's members](Directory::at_members) the first one of the promoted cluster. Returns its
    /// shards other than the ranges. See [`Directory::restored_from_point`] for the arguments.
    pub fn promote(
        &mut self,
        states: &[StateInfo],
        fits_source: &dyn Fn(&Keyspace) -> bool,
    ) -> Vec<RestoredShard> {
        let places: SortedMap<u32, usize> = states.iter().map(|it| it.group).zip(0..).collect();
        let restored = |kind, entry: &ShardEntry| RestoredShard {
            kind,
            entry: entry.clone(),
            state: places.get(&entry.group).copied(),
        };
        let mut shards = Vec::from_iter(self.shards.iter().map(|it| restored(Kind::SLOTS, it)));
        for mut keyspace in Vec::from_iter(self.partitioned().cloned()) {
            let (kind, goes_on) = (keyspace.kind(), fits_source(&keyspace));
            for entry in &mut keyspace.shards {
                let term = places.get(&entry.group).map_or(0, |at| states[*at].term);
                entry.epoch_base = entry.next_epoch_base(kind, term);
                shards.push(restored(kind, entry));
            }
            if let (Some(catalog), Some(record)) = (&mut self.catalog, &mut keyspace.record)
                && !goes_on
            {
                catalog.note_restore(record);
            }
            self.put_keyspace(keyspace);
        }
        self.version += 1;
        shards
    }
}

impl ShardEntry {
    /// This shard at other nodes, with only what says which data it has.
    fn settled_at(&self, nodes: Vec<NodeId>) -> ShardEntry {
        let mut nodes = Vec::from_iter(nodes.iter().map(|it| it.0));
        nodes.sort_unstable();
        ShardEntry {
            group: self.group,
            first_slot: self.first_slot,
            last_slot: self.last_slot,
            start: self.start.clone(),
            epoch_base: self.epoch_base,
            first_group: self.first_group,
            is_split_off_automatically: self.is_split_off_automatically,
            data_loop: self.data_loop,
            // The leaders of the promoted cluster begin spread over its members.
            leader: nodes.get(self.group as usize % nodes.len().max(1)).copied(),
            nodes,
            ..ShardEntry::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_keeps_the_groups_and_drops_what_was_in_flight() -> Result<(), &'static str> {
        let (old, new) =
            (Membership::of_voters((1..=5).map(NodeId)), Membership::of_voters([NodeId(7)]));
        let source = Directory::default().with_placement(3).create_slots(2, 3, &old);
        let source = source.create_keyspace(("log", Kind::TOPIC), 1, 2, &old)?;
        let source = source.plan_split(GroupId(1025), Some(9000))?;
        let mut standby = source.at_members(&new, &|_, _| vec![NodeId(7)]);
        assert!(standby.placed().map(ShardEntry::group).eq(source.placed().map(ShardEntry::group)));
        assert!(standby.placed().all(|it| it.is_idle() && it.nodes().eq([NodeId(7)])));

        let states = [StateInfo { group: 1026, term: 9, ..StateInfo::default() }];
        let shards = standby.promote(&states, &|_| true);
        assert!(shards.iter().map(|it| it.state).eq([None, None, Some(0)]));
        assert!(standby.shard(GroupId(1026)).is_some_and(|it| it.epoch_base() > 9));
        assert_eq!(standby.version, source.version + 1);
        assert_eq!(Directory::read(standby.to_bytes()), Ok(standby));
        Ok(())
    }
}
