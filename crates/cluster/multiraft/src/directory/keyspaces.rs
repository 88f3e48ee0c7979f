//! Named keyspaces. Each has a kind, which says which data model hosts its shards, and a replica count.

use quorate_catalog::{KeyspaceRecord, Kind, RANGE_KEYSPACE, SLOT_KEYSPACE};
use quorate_core::GroupId;
use quorate_placement::balancer::NodeLoads;
use quorate_raft::Membership;

use super::placement::checked_replicas;
use super::{Directory, KEYSPACE_PARTITIONS_MAX, REPLICAS, ShardEntry};

const NAME_BYTES_MAX: usize = 255;
/// By how much a restore or a recovery raises the leader epochs of a partition. The lost group may have had later terms than any
/// that is known.
const EPOCH_MARGIN: u64 = 1 << 20;

/// A keyspace of numbered partitions. It dereferences to the record of its data model.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Keyspace {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint32, tag = "2")]
    pub(super) kind: u32,
    /// The replica count that it was given. Its shards may have more: see [`Directory::wanted_replicas`].
    #[prost(uint32, tag = "3")]
    pub replicas: u32,
    /// The shards, by their partition numbers.
    #[prost(message, repeated, tag = "4")]
    pub shards: Vec<ShardEntry>,
    /// These fields belong to the data model.
    #[prost(oneof = "KeyspaceRecord", tags = "5, 6, 7, 8, 9, 24, 44")]
    pub(super) record: Option<KeyspaceRecord>,
    /// Whether a user has chosen the replica count, where the cluster would otherwise choose it. Since level 15.
    #[prost(bool, tag = "25")]
    pub(super) is_count_chosen: bool,
}

/// Any keyspace: of slots, of ranges or of partitions.
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceRef<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its data model.
    pub kind: Kind,
    /// How many replicas each shard has, if there are so many members.
    pub replicas: u32,
    /// Whether the cluster has [raised](Directory::wanted_replicas) that count above the one that the keyspace was given.
    pub is_count_raised: bool,
    /// Its live shards.
    pub shards: &'a [ShardEntry],
}

impl Keyspace {
    /// The keyspace's data model.
    pub fn kind(&self) -> Kind {
        Kind(self.kind as u8)
    }
}

impl ShardEntry {
    /// A partition's leader epoch is this plus Raft's term. Terms begin again after a restore or a recovery, and epochs must not.
    pub fn epoch_base(&self) -> u64 {
        self.epoch_base
    }

    /// Sets the [base](ShardEntry::epoch_base) of a new partition.
    pub fn set_epoch_base(&mut self, base: u64) {
        self.epoch_base = base;
    }

    /// The base for the group that succeeds this one, which is known to have reached a term.
    pub(super) fn next_epoch_base(&self, kind: Kind, term: u64) -> u64 {
        match kind.has_leader_epochs() {
            true => self.epoch_base.saturating_add(term).saturating_add(EPOCH_MARGIN),
            false => 0,
        }
    }
}

impl Directory {
    /// A group as an operator knows it.
    pub fn name_of(&self, group: GroupId) -> String {
        let named = self.keyspaces().find_map(|keyspace| {
            let number = keyspace.shards.iter().position(|it| it.group() == group)?;
            Some(match keyspace.kind {
                Kind::SLOTS | Kind::RANGES => format!("shard {} of {}", group.0, keyspace.name),
                _ => format!("partition {number} of {:?}", keyspace.name),
            })
        });
        named.unwrap_or_else(|| match group {
            crate::ROOT => "root".into(),
            _ => format!("shard {}", group.0),
        })
    }

    /// All keyspaces, in the order of [`Directory::placed`].
    pub fn keyspaces(&self) -> impl Iterator<Item = KeyspaceRef<'_>> {
        self.built_in_and(self.partitioned())
    }

    /// The keyspaces that another directory may lack, or have in another form. Those of slots and ranges are always among them.
    pub fn keyspaces_unlike<'a>(&'a self, other: &Directory) -> Vec<KeyspaceRef<'a>> {
        self.built_in_and(self.partitioned_unlike(other).into_iter()).collect()
    }

    /// The groups about which this directory and another may differ, with their kinds. A group may come twice.
    pub(crate) fn changed_groups(&self, other: &Directory) -> Vec<(Kind, GroupId)> {
        let mut groups = Vec::new();
        for (one, other) in [(self, other), (other, self)] {
            let live = one.keyspaces_unlike(other).into_iter().map(|it| (it.kind, it.shards));
            for (kind, shards) in live.chain([(Kind::RANGES, one.retired())]) {
                groups.extend(shards.iter().flat_map(ShardEntry::all_groups).map(|it| (kind, it)));
            }
        }
        groups
    }

    fn built_in_and<'a>(
        &'a self,
        named: impl Iterator<Item = &'a Keyspace>,
    ) -> impl Iterator<Item = KeyspaceRef<'a>> {
        let built_in = [
            (
                SLOT_KEYSPACE,
                Kind::SLOTS,
                self.replicas_or_default(self.slot_replicas),
                &self.shards,
            ),
            (
                RANGE_KEYSPACE,
                Kind::RANGES,
                self.replicas_or_default(self.range_replicas),
                &self.ranges,
            ),
        ];
        let built_in = built_in.map(|(name, kind, replicas, shards)| KeyspaceRef {
            name,
            kind,
            replicas,
            is_count_raised: false,
            shards,
        });
        let named = named.map(|it| {
            let (kind, replicas) = (it.kind(), self.wanted_replicas(it));
            let is_count_raised = replicas > it.replicas;
            KeyspaceRef { name: &it.name, kind, replicas, is_count_raised, shards: &it.shards }
        });
        built_in.into_iter().chain(named).filter(|it| !it.shards.is_empty())
    }

    /// The shards of all keyspaces of a kind, the retired ones too.
    pub fn shards_of(&self, kind: Kind) -> impl Iterator<Item = &ShardEntry> {
        let built_in = [
            (Kind::SLOTS, &self.shards),
            (Kind::RANGES, &self.ranges),
            (Kind::RANGES, &self.retired),
        ];
        let named =
            self.partitioned().filter(move |it| it.kind() == kind).flat_map(|it| &it.shards);
        let built_in = built_in.into_iter().filter(move |it| it.0 == kind).flat_map(|it| it.1);
        // The count ends the search after the last keyspace of the kind.
        built_in.chain(named.take(self.partition_count(kind)))
    }

    /// This directory with the settings that the first keyspace of a cluster fixes: the event loops and the placement.
    pub fn with_first_settings(self, event_loops: u32) -> Directory {
        let next = if self.is_empty() { self.with_event_loops(event_loops) } else { self };
        if next.is_unused() { next.with_placement(REPLICAS) } else { next }
    }

    /// The next directory, with a new keyspace of empty partitions. The error completes the words "not supported:".
    pub fn create_keyspace(
        &self,
        (name, kind): (&str, Kind),
        partitions: u32,
        replicas: u32,
        root: &Membership,
    ) -> Result<Directory, &'static str> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err("such a name; that of a keyspace has 1 to 255 bytes");
        }
        if [Kind::SLOTS, Kind::RANGES].contains(&kind) {
            return Err("partitions of a kind that is divided by slots or ranges");
        }
        if self.keyspace(name).is_some() || [SLOT_KEYSPACE, RANGE_KEYSPACE].contains(&name) {
            return Err("a second keyspace of that name");
        }
        if !(1..=KEYSPACE_PARTITIONS_MAX).contains(&partitions) {
            return Err("so many shards; a keyspace begins with 1 to 10,000");
        }
        let mut next = self.clone();
        let (name, replicas) = (name.into(), checked_replicas(replicas)?);
        let keyspace = Keyspace { name, kind: kind.0.into(), replicas, ..Keyspace::default() };
        let shards = next.new_partitions(kind, partitions, self.wanted_replicas(&keyspace), root);
        if shards.iter().any(|shard| shard.nodes.is_empty()) {
            return Err("a new shard while no member can have it");
        }
        next.put_keyspace(Keyspace { shards, ..keyspace });
        next.version += 1;
        Ok(next)
    }

    /// The next directory, without a keyspace; none if there is no such keyspace. Each node then deletes its replicas.
    pub fn drop_keyspace(&self, name: &str) -> Option<Directory> {
        let mut next = self.successor();
        next.remove_keyspace(self.keyspace(name)?.key());
        Some(next)
    }

    /// The next directory, in which a keyspace has another replica count and no assignments.
    /// The error completes the words "refused:".
    pub fn set_replicas(&self, name: &str, replicas: u32) -> Result<Directory, &'static str> {
        let mut next = self.clone();
        let mut named = self.keyspace(name).cloned();
        let count = match name {
            SLOT_KEYSPACE if !self.shards.is_empty() => Some(next.slot_replicas.insert(0)),
            RANGE_KEYSPACE if !self.ranges.is_empty() => Some(next.range_replicas.insert(0)),
            _ => named.as_mut().map(|it| &mut it.replicas),
        };
        let count = count.ok_or("a keyspace that does not exist; see quorate shards topology")?;
        *count = checked_replicas(replicas)?;
        named.iter_mut().flat_map(|it| &mut it.shards).for_each(|shard| shard.assignment = None);
        named.into_iter().for_each(|keyspace| next.put_keyspace(keyspace));
        next.version += 1;
        Ok(next.with_chosen_count(name))
    }

    /// Empty partitions with new groups. The caller adds them to a keyspace.
    pub fn new_partitions(
        &mut self,
        kind: Kind,
        count: u32,
        replicas: u32,
        root: &Membership,
    ) -> Vec<ShardEntry> {
        let (mut shards, loops) =
            (self.new_shards(kind, count, replicas, root), self.event_loops());
        shards.iter_mut().for_each(|shard| shard.place_in_loops(loops));
        shards
    }

    /// Gives the partitions that `earlier` lacks preferred leaders, which campaign without waiting for a timeout.
    ///
    /// A keyspace's own leaders are spread first, because its load comes to all its partitions together. Only the proposer of the
    /// change runs this, and the entry carries the result. So versions may differ in the rule.
    pub fn prefer_leaders(&mut self, earlier: &Directory) {
        let (unled, mut in_cluster) = (self.clone(), self.loads());
        for keyspace in unled.partitioned_unlike(earlier) {
            let mut in_keyspace = NodeLoads::default();
            // New partitions come last.
            for shard in &keyspace.shards {
                let mut leader = shard.preferred_leader();
                if shard.group >= earlier.next_group {
                    leader = shard.nodes().min_by_key(|it| {
                        (
                            unled.is_unavailable(*it),
                            !earlier.catalog().may_lead(keyspace.kind(), *it),
                            in_keyspace.at(*it).led,
                            in_cluster.at(*it).led,
                        )
                    });
                    in_cluster.count_leader(leader, 1);
                    self.change_shard(shard.group(), &mut |new| new.leader = leader.map(|it| it.0));
                }
                in_keyspace.count_leader(leader, 1);
            }
        }
    }

    pub(super) fn replicas_or_default(&self, own: Option<u32>) -> u32 {
        own.or(self.placement().map(|placement| placement.replicas)).unwrap_or(REPLICAS)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;
    use quorate_raft::Standing;

    use super::*;
    use crate::directory::PlacementChange;
    use crate::member::MemberInfo;

    const LOG: (&str, Kind) = ("log", Kind(1));

    #[test]
    fn the_leaders_of_a_keyspace_do_not_crowd_on_the_node_that_leads_least()
    -> Result<(), &'static str> {
        let [two, three] = [2, 3].map(|nodes| Membership::of_voters((1..=nodes).map(NodeId)));
        let mut earlier = Directory::default().create_keyspace(("old", Kind(1)), 8, 2, &two)?;
        earlier.prefer_leaders(&Directory::default());
        let mut next = earlier.create_keyspace(LOG, 4, 3, &three)?;
        next.prefer_leaders(&earlier);
        let shards = &next.keyspace("log").ok_or("it exists")?.shards;
        assert!(
            shards.iter().filter_map(ShardEntry::preferred_leader).eq([3, 1, 2, 3].map(NodeId))
        );
        Ok(())
    }

    #[test]
    fn each_keyspace_has_its_own_replica_count() -> Result<(), &'static str> {
        let root = Membership::of_voters((1..=5).map(NodeId));
        let counts = |directory: &Directory| -> Vec<usize> {
            directory.for_balancer().iter().map(|shard| shard.replicas).collect()
        };
        let directory =
            Directory::default().create_slots(1, 5, &root).first_ranges(&[], 0, &root)?;
        let directory = directory.create_keyspace(LOG, 1, 3, &root)?;
        assert_eq!(counts(&directory), [5, 5, 3]);
        let directory = directory.set_replicas(RANGE_KEYSPACE, 1)?.set_replicas("log", 2)?;
        assert_eq!(counts(&directory), [5, 1, 2]);
        assert_eq!(
            counts(&directory.change_placement(PlacementChange::Replicas(4), &root)?),
            [4, 4, 2]
        );
        for (name, replicas) in [("other", 3), ("log", 0), (SLOT_KEYSPACE, 16)] {
            assert!(directory.set_replicas(name, replicas).is_err(), "{name}");
        }
        for refused in [LOG, ("", Kind(1)), (SLOT_KEYSPACE, Kind(1)), ("other", Kind::SLOTS)] {
            assert!(directory.create_keyspace(refused, 1, 3, &root).is_err(), "{refused:?}");
        }
        Ok(())
    }

    #[test]
    fn without_the_balancer_new_shards_begin_in_all_zones_on_voters_and_on_data_nodes_that_have_started()
     {
        let mut root = Membership::of_voters((0..8).map(NodeId));
        for (NodeId(node), member) in &mut root.members {
            let name = if *node == 7 { String::new() } else { format!("n{node}") };
            let (zone, is_data_node) = (format!("z{}", node / 2), node % 2 == 1);
            member.context =
                MemberInfo { name, zone, is_data_node, ..MemberInfo::default() }.encode_to_bytes();
            if is_data_node || *node == 6 {
                member.standing = Standing::Learner;
            }
        }
        let off = crate::directory::PlacementChange::Balancing(false);
        let directory = Directory::default().with_placement(3).change_placement(off, &root);
        let directory =
            directory.and_then(|it| it.create_keyspace(LOG, 2, 3, &root)).expect("it is new");
        let nodes: Vec<_> = directory.placed().map(|shard| shard.nodes.clone()).collect();
        assert_eq!(nodes, [[0, 2, 4], [1, 3, 5]]);
    }
}
