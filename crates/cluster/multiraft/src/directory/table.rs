//! The keyspaces of partitions, with their indexes and sums. Versions of the directory share their unchanged keyspaces.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType, message};
use prost::{DecodeError, Message as _};
use quorate_core::{GroupId, SortedMap};
use quorate_placement::balancer::NodeLoads;

use super::{Directory, Keyspace, Kind, ShardEntry, SharedMap};

/// The field of the keyspaces in an encoded [`Directory`].
pub(super) const TAG: u32 = 7;

/// The [key](Keyspace::key) of a keyspace, and the number of one of its partitions.
type Place = (u32, u32);

#[derive(Clone, Default)]
pub(super) struct KeyspaceTable {
    pub(super) by_key: SharedMap<u32, Arc<Keyspace>>,
    by_name: SharedMap<Bytes, u32>,
    by_id: SharedMap<Bytes, u32>,
    by_group: SharedMap<u32, Place>,
    /// The partitions that are not idle, by group.
    changing: SharedMap<u32, Place>,
    /// The partitions that are being recovered, by each former group that they keep.
    by_kept_group: SharedMap<u32, Place>,
    /// The first partitions of the keyspaces that have a source.
    with_source: SharedMap<u32, Place>,
    counts: SortedMap<Kind, usize>,
    loads: NodeLoads,
    encoded_bytes: usize,
    /// The decoded records that are no whole keyspaces, until they are [joined](Directory::join_records).
    pub(super) parts: Vec<Keyspace>,
}

impl Keyspace {
    /// The group of the first partition. It orders the keyspaces, and names their records.
    pub(super) fn key(&self) -> u32 {
        self.shards.first().map_or(0, |shard| shard.group)
    }
}

impl Directory {
    /// The keyspaces of partitions, in the order of their first groups.
    pub fn partitioned(&self) -> impl Iterator<Item = &Keyspace> {
        self.table().by_key.values().map(|it| &**it)
    }

    /// The keyspaces of partitions that another directory lacks, or has in another form.
    pub fn partitioned_unlike<'a>(&'a self, other: &Directory) -> Vec<&'a Keyspace> {
        self.table().by_key.difference(&other.table().by_key).into_iter().map(|it| &**it).collect()
    }

    /// The keyspace of partitions with a name.
    pub fn keyspace(&self, name: &str) -> Option<&Keyspace> {
        self.table().get(*self.table().by_name.get(name.as_bytes())?)
    }

    /// The keyspace of partitions with an [id](quorate_catalog::KeyspaceRecord::unique_id).
    pub fn keyspace_with_id(&self, id: &[u8]) -> Option<&Keyspace> {
        self.table().get(*self.table().by_id.get(id)?)
    }

    /// The keyspaces that [have a source](quorate_catalog::KeyspaceRecord::has_source).
    pub fn keyspaces_with_source(&self) -> impl Iterator<Item = &Keyspace> {
        self.table().with_source.values().filter_map(|(key, _)| self.table().get(*key))
    }

    /// The keyspace of which a group is a partition, and the partition's number.
    pub fn partition_of(&self, group: GroupId) -> Option<(&Keyspace, u32)> {
        let (key, number) = *self.table().by_group.get(&group.0)?;
        Some((self.table().get(key)?, number))
    }

    /// The number of partitions in all keyspaces of a kind.
    pub fn partition_count(&self, kind: Kind) -> usize {
        self.table().counts.get(&kind).copied().unwrap_or(0)
    }

    /// The number of [placed](Directory::placed) shards.
    pub fn shard_count(&self) -> usize {
        self.shards.len() + self.ranges.len() + self.table().counts.values().sum::<usize>()
    }

    /// Whether the cluster has created a keyspace [for itself](Kind::is_internal).
    pub fn has_internal_keyspace(&self) -> bool {
        self.table().counts.iter().any(|(kind, count)| kind.is_internal() && *count > 0)
    }

    /// The encoded size of the keyspaces of partitions.
    pub fn partitioned_bytes(&self) -> usize {
        self.table().encoded_bytes
    }

    /// What the placed shards assign to each node.
    pub fn loads(&self) -> NodeLoads {
        let mut loads = self.table().loads.clone();
        self.shards.iter().chain(&self.ranges).for_each(|it| loads.count(&it.for_balancer(), 1));
        loads
    }

    /// The placed shards that are not [idle](ShardEntry::is_idle), with their kinds.
    pub fn changing(&self) -> impl Iterator<Item = (Kind, &ShardEntry)> {
        let partitions = self.table().changing.values().filter_map(|it| self.table().at(*it));
        self.unpartitioned().filter(|(_, it)| !it.is_idle()).chain(partitions)
    }

    /// Adds a keyspace of partitions, or replaces the keyspace of the same name. The version stays.
    pub fn put_keyspace(&mut self, keyspace: Keyspace) {
        self.keyspaces.get_or_insert_default().insert(Arc::new(keyspace));
    }

    /// The partitions from a group on, in the order of their groups.
    pub(crate) fn partitions_from(
        &self,
        group: GroupId,
    ) -> impl Iterator<Item = (Kind, &ShardEntry)> {
        self.table().by_group.values_from(&group.0).filter_map(|it| self.table().at(*it))
    }

    /// The shards that have a group among [all their groups](ShardEntry::all_groups).
    pub(crate) fn shards_with(&self, group: GroupId) -> impl Iterator<Item = (Kind, &ShardEntry)> {
        let retired = self.retired.iter().map(|it| (Kind::RANGES, it));
        let others = self.unpartitioned().chain(retired);
        let others = others.filter(move |(_, shard)| shard.all_groups().any(|it| it == group));
        let keeping = self.table().by_kept_group.get(&group.0).and_then(|it| self.table().at(*it));
        self.partition(group).or(keeping).into_iter().chain(others)
    }

    pub(super) fn partition(&self, group: GroupId) -> Option<(Kind, &ShardEntry)> {
        let table = self.keyspaces.as_ref()?;
        table.at(*table.by_group.get(&group.0)?)
    }

    /// Changes the placed shard that is a group, if there is one.
    pub(super) fn change_shard(&mut self, group: GroupId, change: &mut dyn FnMut(&mut ShardEntry)) {
        if self.keyspaces.as_mut().and_then(|it| it.change_partition(group, change)).is_none() {
            self.shards
                .iter_mut()
                .chain(&mut self.ranges)
                .filter(|it| it.group == group.0)
                .for_each(change);
        }
    }

    pub(super) fn remove_keyspace(&mut self, key: u32) {
        if let Some(table) = &mut self.keyspaces {
            table.remove(key);
        }
        // A directory without keyspaces must equal its decoded form.
        self.keyspaces.take_if(|table| table.by_key.values().next().is_none());
    }

    pub(super) fn table(&self) -> &KeyspaceTable {
        static EMPTY: LazyLock<KeyspaceTable> = LazyLock::new(KeyspaceTable::default);
        self.keyspaces.as_ref().unwrap_or(&EMPTY)
    }

    fn unpartitioned(&self) -> impl Iterator<Item = (Kind, &ShardEntry)> {
        let ranges = self.ranges.iter().map(|it| (Kind::RANGES, it));
        self.shards.iter().map(|it| (Kind::SLOTS, it)).chain(ranges)
    }
}

impl KeyspaceTable {
    pub(super) fn insert(&mut self, keyspace: Arc<Keyspace>) {
        let key = keyspace.key();
        let namesake = self.by_name.get(keyspace.name.as_bytes()).copied();
        for replaced in namesake.into_iter().chain([key]) {
            self.remove(replaced);
        }
        self.by_name.insert(keyspace.name.clone().into(), key);
        if let Some(id) = keyspace.unique_id() {
            self.by_id.insert(id.clone(), key);
        }
        if keyspace.has_source() {
            self.with_source.insert(key, (key, 0));
        }
        keyspace
            .shards
            .iter()
            .zip(0..)
            .for_each(|(shard, number)| self.index(shard, (key, number)));
        *self.counts.entry(keyspace.kind()).or_default() += keyspace.shards.len();
        self.encoded_bytes += Keyspace::encoded_len(&keyspace);
        self.by_key.insert(key, keyspace);
    }

    fn remove(&mut self, key: u32) -> Option<Arc<Keyspace>> {
        let keyspace = self.by_key.remove(&key)?;
        self.by_name.remove(keyspace.name.as_bytes());
        if let Some(id) = keyspace.unique_id() {
            self.by_id.remove(&id[..]);
        }
        self.with_source.remove(&key);
        keyspace.shards.iter().for_each(|shard| self.unindex(shard));
        *self.counts.entry(keyspace.kind()).or_default() -= keyspace.shards.len();
        self.encoded_bytes -= Keyspace::encoded_len(&keyspace);
        Some(keyspace)
    }

    /// Returns none if the group is no partition.
    fn change_partition(
        &mut self,
        group: GroupId,
        change: &mut dyn FnMut(&mut ShardEntry),
    ) -> Option<()> {
        let (key, number) = *self.by_group.get(&group.0)?;
        let mut shard = self.at((key, number))?.1.clone();
        change(&mut shard);
        if number == 0 && shard.group != key {
            let mut keyspace = self.remove(key)?;
            Arc::make_mut(&mut keyspace).shards[0] = shard;
            self.insert(keyspace);
            return Some(());
        }
        let mut keyspace = self.by_key.remove(&key)?;
        let old = &mut Arc::make_mut(&mut keyspace).shards[number as usize];
        self.unindex(old);
        self.index(&shard, (key, number));
        self.encoded_bytes += message::encoded_len(TAG, &shard);
        self.encoded_bytes -= message::encoded_len(TAG, &*old);
        *old = shard;
        self.by_key.insert(key, keyspace);
        Some(())
    }

    fn index(&mut self, shard: &ShardEntry, place: Place) {
        self.by_group.insert(shard.group, place);
        if !shard.is_idle() {
            self.changing.insert(shard.group, place);
        }
        for kept in shard.all_groups().skip(1) {
            self.by_kept_group.insert(kept.0, place);
        }
        self.loads.count(&shard.for_balancer(), 1);
    }

    fn unindex(&mut self, shard: &ShardEntry) {
        self.by_group.remove(&shard.group);
        self.changing.remove(&shard.group);
        for kept in shard.all_groups().skip(1) {
            self.by_kept_group.remove(&kept.0);
        }
        self.loads.count(&shard.for_balancer(), -1);
    }

    fn get(&self, key: u32) -> Option<&Keyspace> {
        self.by_key.get(&key).map(|it| &**it)
    }

    fn at(&self, (key, number): Place) -> Option<(Kind, &ShardEntry)> {
        let keyspace = self.get(key)?;
        Some((keyspace.kind(), keyspace.shards.get(number as usize)?))
    }

    fn messages(&self) -> impl Iterator<Item = &Keyspace> {
        self.by_key.values().map(|it| &**it).chain(&self.parts)
    }
}

/// The table is encoded as a repeated field. Prost calls these functions, because the directory declares the field as a `oneof`.
impl KeyspaceTable {
    pub(super) fn encode(&self, buffer: &mut impl BufMut) {
        self.messages().for_each(|keyspace| message::encode(TAG, keyspace, buffer));
    }

    pub(super) fn encoded_len(&self) -> usize {
        self.messages().map(|keyspace| message::encoded_len(TAG, keyspace)).sum()
    }

    pub(super) fn merge(
        table: &mut Option<Self>,
        _tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        let (table, mut keyspace) = (table.get_or_insert_default(), Keyspace::default());
        message::merge(wire_type, &mut keyspace, buffer, context)?;
        keyspace.shards.shrink_to_fit();
        match keyspace.name.is_empty() || keyspace.shards.is_empty() {
            true => table.parts.push(keyspace),
            false => table.insert(Arc::new(keyspace)),
        }
        Ok(())
    }
}

impl PartialEq for KeyspaceTable {
    fn eq(&self, other: &Self) -> bool {
        self.by_key.difference(&other.by_key).is_empty()
            && other.by_key.difference(&self.by_key).is_empty()
            && self.parts == other.parts
    }
}

impl Eq for KeyspaceTable {}

impl Hash for KeyspaceTable {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.messages().for_each(|keyspace| keyspace.hash(state));
    }
}

impl fmt::Debug for KeyspaceTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.messages()).finish()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;
    use quorate_raft::Membership;

    use super::*;

    #[test]
    fn the_indexes_follow_moves_recoveries_and_drops() -> Result<(), &'static str> {
        let (root, mut directory) =
            (Membership::of_voters((1..=3).map(NodeId)), Directory::default());
        for name in ["a", "b", "c"] {
            directory = directory.create_keyspace((name, Kind(1)), 2, 3, &root)?;
        }
        directory =
            directory.plan_move(GroupId(1027), NodeId(1), NodeId(4))?.before_recoveries(0)?;
        directory.begin_recovery(GroupId(1024), Default::default(), None).ok_or("it exists")?;
        let directory = directory.drop_keyspace("c").ok_or("it exists")?;
        assert!(directory.changing().map(|(_, it)| it.group).eq([1027, 1030]));
        assert!((1024..1032).filter(|it| directory.was_dropped(GroupId(*it))).eq([1028, 1029]));
        assert_eq!(directory.partition_of(GroupId(1025)), directory.keyspace("a").zip(Some(1)));
        let read = Directory::read(directory.to_bytes()).expect("it is valid");
        let sums =
            |it: &Directory| (it.shard_count(), it.partitioned_bytes(), it.loads().at(NodeId(1)));
        assert_eq!((sums(&read), &read), (sums(&directory), &directory));
        Ok(())
    }
}
