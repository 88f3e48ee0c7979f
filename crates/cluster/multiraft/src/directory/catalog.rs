//! The records of the data models in the directory. This crate reads none of their fields: it asks `quorate-catalog`.

use std::ops::Deref;

use bytes::Bytes;
use quorate_catalog::{ClusterRecord, KeyspaceRecord};
use quorate_core::{GroupId, NodeId};
use quorate_raft::Membership;

use super::{Directory, Keyspace, Kind, REPLICAS};
use crate::member::holders;

impl Keyspace {
    /// The keyspace's record, for the rules of its data model.
    pub fn record_mut(&mut self) -> &mut KeyspaceRecord {
        self.record.get_or_insert_default()
    }
}

impl Deref for Keyspace {
    type Target = KeyspaceRecord;

    fn deref(&self) -> &KeyspaceRecord {
        self.record.as_ref().unwrap_or_else(|| KeyspaceRecord::empty())
    }
}

impl Directory {
    /// What the data models keep about the whole cluster.
    pub fn catalog(&self) -> &ClusterRecord {
        self.catalog.as_ref().unwrap_or_else(|| ClusterRecord::empty())
    }

    /// That record, for the rules of the data models.
    pub fn catalog_mut(&mut self) -> &mut ClusterRecord {
        self.catalog.get_or_insert_default()
    }

    /// The key prefixes whose history some keyspace needs, each with the revision up to which it may be compacted.
    pub fn history_holds(&self) -> impl Iterator<Item = (&Bytes, i64)> {
        self.keyspaces_with_source().filter_map(|it| it.record.as_ref()?.history_hold())
    }

    /// The lowest revision of the [holds](Directory::history_holds).
    pub fn history_hold(&self) -> Option<i64> {
        self.history_holds().map(|(_, revision)| revision).min()
    }

    /// The highest revision of a compaction that a hold has put off.
    pub fn deferred_compaction(&self) -> i64 {
        self.catalog().deferred_compaction()
    }

    /// The next directory, which remembers a compaction. None if it has a later one, or there was never a hold.
    pub fn defer_compaction(&self, revision: i64) -> Option<Directory> {
        (self.catalog().may_defer_compactions() && self.deferred_compaction() < revision).then(
            || {
                let mut next = self.successor();
                next.catalog_mut().set_deferred_compaction(revision);
                next
            },
        )
    }

    /// The members that hold data and are not draining, and the other members.
    pub fn data_holders(&self, root: &Membership) -> (Vec<u64>, Vec<u64>) {
        let holders = holders(root);
        root.nodes().into_iter().map(|node| node.0).partition(|node| {
            holders.iter().any(|it| it.node.0 == *node)
                && !self.placement().is_some_and(|it| it.draining.contains(node))
        })
    }

    /// The replica count of what the cluster creates for itself: five once root has had five voters, and three before.
    pub fn own_replicas(&self) -> u32 {
        self.catalog().own_replicas()
    }

    /// This directory, with [`Directory::own_replicas`] for these members. The version stays. It needs level 15.
    ///
    /// The count never falls. Otherwise the replacement of one voter of five would drop replicas and copy them again.
    pub fn with_own_replicas(mut self, root: &Membership) -> Directory {
        let has_five = root.voters().len() >= REPLICAS as usize;
        let count = if has_five { REPLICAS } else { self.own_replicas() };
        self.catalog_mut().set_own_replicas(count);
        self
    }

    /// This directory, in which a keyspace keeps the replica count that it was given. The version stays.
    pub fn with_chosen_count(mut self, name: &str) -> Directory {
        let has_level = self.catalog().chooses_replicas();
        if let Some(keyspace) = self.keyspace(name).cloned() {
            self.put_keyspace(Keyspace { is_count_chosen: has_level, ..keyspace });
        }
        self
    }

    /// How many replicas each shard of a keyspace is to have, if there are so many members.
    pub fn wanted_replicas(&self, keyspace: &Keyspace) -> u32 {
        self.catalog().wanted_replicas(
            keyspace.kind(),
            keyspace,
            keyspace.replicas,
            keyspace.is_count_chosen,
        )
    }

    /// Whether clients reach a shard of a kind that a node leads. No member registers before there is an internal keyspace.
    pub(crate) fn is_reachable_at(&self, kind: Kind, node: NodeId) -> bool {
        self.catalog().is_reachable_at(kind, node) || !self.has_internal_keyspace()
    }

    /// Tells the records that a group is recovered, and may lose data.
    pub(super) fn note_recovery(&mut self, group: GroupId, kind: Kind) {
        let earlier = self.clone();
        for keyspace in earlier.keyspaces_with_source() {
            let (Some(catalog), Some(mut record)) = (&mut self.catalog, keyspace.record.clone())
            else {
                continue;
            };
            catalog.note_recovery(
                &mut record,
                kind,
                keyspace.shards.iter().position(|it| it.group() == group),
            );
            if record != **keyspace {
                self.put_keyspace(Keyspace { record: Some(record), ..keyspace.clone() });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use quorate_catalog::feeds::FeedEntry;

    use super::*;

    #[test]
    fn the_fields_of_a_record_are_encoded_among_those_of_its_owner() {
        // Fields 1, 7 with its fields 1, 8 and 25, then 16 and 38.
        let bytes =
            b"\x08\x01\x3a\x08\x0a\x01a\x40\x02\xc8\x01\x01\x82\x01\x00\xb2\x02\x02\x08\x03";
        let directory = Directory::decode(&bytes[..]).unwrap();
        assert_eq!(directory.encode_to_vec(), bytes);
    }

    #[test]
    fn a_recovery_stops_the_feeds_that_it_touches() {
        let root = Membership::of_voters((1..=3).map(NodeId));
        let mut directory = Directory::default().create_slots(1, 3, &root);
        for (place, name) in ["of slots", "of ranges"].into_iter().enumerate() {
            directory = directory.create_keyspace((name, Kind(1)), 2, 3, &root).unwrap();
            let id = directory.catalog_mut().raise_feeds_version();
            let feed =
                FeedEntry { id, is_redis: place == 0, partitions: 1, ..FeedEntry::default() };
            let mut keyspace = directory.keyspace(name).unwrap().clone();
            keyspace.record_mut().feed = Some(Box::new(feed));
            directory.put_keyspace(keyspace);
        }
        for (group, live) in [(1024, [false, true]), (1027, [true, false]), (1028, [true, true])] {
            let mut next = directory.before_recoveries(0).unwrap();
            next.begin_recovery(GroupId(group), Default::default(), None).unwrap();
            assert!(next.partitioned().map(|it| it.live_feed().is_some()).eq(live), "{group}");
        }
    }
}
