//! The prefixes of Redis keys that are eventual, and the members of their ring. They belong to feature level 12, and the zones
//! to 13.
//!
//! A declaration takes several changes of the directory, so that no linearizable write can slip under its prefix:
//!
//! 1. The prefix is [pending](PrefixState::Pending). All Redis shards are then told to refuse its keys.
//! 2. If no shard has such a key after that, it becomes [active](PrefixState::Active), for good.
//! 3. Otherwise it is [withdrawn](PrefixState::Withdrawn), and dropped once the shards take its keys again.
//!
//! Any node may take the next step, also several nodes at a time.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_raft::{Member, Membership, Standing};
use thiserror::Error;

use super::Directory;
use crate::member::{MemberInfo, holders};

/// Every Redis shard writes the prefixes with each of its batches, so they are few and short.
const PREFIXES_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 128;
/// The most replicas of a key.
const N_MAX: u32 = 15;

/// See the module.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct EventualKeys {
    /// Counts the changes of this record. A restore does not set it back.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// In order. None begins with another.
    #[prost(message, repeated, tag = "2")]
    pub prefixes: Vec<EventualPrefix>,
    /// The nodes on the ring, in order.
    #[prost(uint64, repeated, tag = "3")]
    members: Vec<u64>,
    /// The other members of the cluster, in order. They serve clients, and hand their data to the ring.
    #[prost(uint64, repeated, tag = "4")]
    off_ring: Vec<u64>,
    /// [`Directory::last_raised_token`] when all Redis shards were last known to refuse the active prefixes. A shard that was
    /// recovered or restored since may have forgotten them.
    #[prost(uint64, optional, tag = "5")]
    confirmed_at: Option<u64>,
    /// The zone of each of `members`, or 0 for none. Empty below feature level 13.
    #[prost(uint32, repeated, tag = "6")]
    zones: Vec<u32>,
}

/// One prefix.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct EventualPrefix {
    /// What its keys begin with.
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: Bytes,
    /// How many nodes keep a key.
    #[prost(uint32, tag = "2")]
    pub n: u32,
    /// How many nodes a read waits for.
    #[prost(uint32, tag = "3")]
    pub r: u32,
    /// How many disks a write waits for.
    #[prost(uint32, tag = "4")]
    pub w: u32,
    #[prost(enumeration = "PrefixState", tag = "5")]
    state: i32,
    /// The version that has added it. It tells this declaration from an earlier one that was withdrawn.
    #[prost(uint64, tag = "6")]
    since: u64,
}

/// How far the declaration of a prefix is. See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum PrefixState {
    /// It is not known yet whether the prefix is empty.
    Pending = 0,
    /// Its keys are eventual.
    Active = 1,
    /// It was not empty.
    Withdrawn = 2,
}

/// Why a prefix is not declared.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EventualRefusal {
    /// It is empty or too long.
    #[error("a prefix has 1 to {PREFIX_BYTES_MAX} bytes")]
    Length,
    /// N, R or W is out of range.
    #[error("N must be 1 to {N_MAX}, and R and W must be 1 to N")]
    Quorums,
    /// No read or no write could succeed.
    #[error("R and W must not exceed the number of members that hold data, which is {0}")]
    TooFewMembers(usize),
    /// The limit of prefixes is reached.
    #[error("a cluster has at most {PREFIXES_MAX} eventual prefixes")]
    TooMany,
    /// It is declared with other numbers.
    #[error("the prefix is eventual already, with N {}, R {} and W {}; these cannot be changed", .0.n, .0.r, .0.w)]
    Declared(EventualPrefix),
    /// One of the two begins with the other.
    #[error("the prefix overlaps the eventual prefix \"{}\"", .0.escape_ascii())]
    Overlaps(Bytes),
    /// The change feed of this topic has some of its keys.
    #[error(
        "the prefix overlaps that of the change feed of the topic {0}, and eventual keys have no order of changes"
    )]
    Feed(String),
}

impl EventualPrefix {
    /// A prefix that is to be declared.
    pub fn new(prefix: Bytes, [n, r, w]: [u32; 3]) -> Self {
        EventualPrefix { prefix, n, r, w, ..EventualPrefix::default() }
    }

    /// Checks what does not depend on the cluster.
    ///
    /// # Errors
    /// If its length or one of its numbers is out of range.
    pub fn check(&self) -> Result<(), EventualRefusal> {
        if !(1..=PREFIX_BYTES_MAX).contains(&self.prefix.len()) {
            return Err(EventualRefusal::Length);
        }
        let is_valid =
            self.n <= N_MAX && [self.r, self.w].iter().all(|it| (1..=self.n).contains(it));
        is_valid.then_some(()).ok_or(EventualRefusal::Quorums)
    }

    /// A number that no other prefix has had.
    pub fn id(&self) -> u32 {
        self.since as u32
    }

    /// Whether both have the same prefix and the same numbers.
    pub fn is_like(&self, other: &EventualPrefix) -> bool {
        (&self.prefix, self.n, self.r, self.w) == (&other.prefix, other.n, other.r, other.w)
    }
}

impl EventualKeys {
    /// The nodes on the ring.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().copied().map(NodeId)
    }

    /// The other members of the cluster.
    pub fn off_ring(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.off_ring.iter().copied().map(NodeId)
    }

    /// The nodes on the ring that have a zone, each with its number. None below feature level 13.
    pub fn zones(&self) -> Option<Vec<(NodeId, u32)>> {
        let zones = self.members().zip(self.zones.iter().copied()).filter(|(_, zone)| *zone > 0);
        (!self.zones.is_empty()).then(|| zones.collect())
    }

    /// The prefixes whose keys are eventual.
    pub fn active(&self) -> impl Iterator<Item = &EventualPrefix> {
        self.prefixes.iter().filter(|it| it.state() == PrefixState::Active)
    }

    /// The prefixes whose keys the Redis shards must refuse.
    pub fn reserved(&self) -> Vec<Bytes> {
        let reserved = self.prefixes.iter().filter(|it| it.state() != PrefixState::Withdrawn);
        reserved.map(|it| it.prefix.clone()).collect()
    }

    pub(super) fn restored(&self, root: &Membership) -> Self {
        let (members, off_ring) = ring_members(root, &[]);
        EventualKeys {
            version: self.version + 1,
            prefixes: self.prefixes.clone(),
            members,
            off_ring,
            confirmed_at: None,
            // The new members tell their zones when they have started.
            zones: Vec::new(),
        }
    }

    fn set_ring(&mut self, ring: (Vec<u64>, Vec<u64>), root: &Membership, has_zones: bool) {
        (self.members, self.off_ring) = ring;
        if has_zones || !self.zones.is_empty() {
            self.zones = zones_of(&self.members, root);
        }
    }
}

impl Directory {
    /// None until a prefix was declared.
    pub fn eventual(&self) -> Option<&EventualKeys> {
        self.eventual.as_deref()
    }

    /// A prefix that is eventual or being declared, and shares keys with another.
    pub fn eventual_overlap(&self, prefix: &[u8]) -> Option<&EventualPrefix> {
        let overlaps =
            |it: &&EventualPrefix| it.prefix.starts_with(prefix) || prefix.starts_with(&it.prefix);
        self.eventual()?.prefixes.iter().find(overlaps)
    }

    /// The next directory, in which a prefix is pending. None if this one has the same declaration already.
    ///
    /// # Errors
    /// See [`EventualRefusal`].
    pub fn declare_eventual(
        &self,
        new: &EventualPrefix,
        root: &Membership,
    ) -> Result<Option<Directory>, EventualRefusal> {
        new.check()?;
        match self.eventual_overlap(&new.prefix) {
            Some(old) if old.is_like(new) => return Ok(None),
            Some(old) if old.prefix == new.prefix => {
                return Err(EventualRefusal::Declared(old.clone()));
            }
            Some(old) => return Err(EventualRefusal::Overlaps(old.prefix.clone())),
            None => {}
        }
        if let Some(topic) = self.feed_overlap(&new.prefix) {
            return Err(EventualRefusal::Feed(topic.into()));
        }
        let (members, off_ring) = self.due_ring_members(root);
        if new.r.max(new.w) as usize > members.len() {
            return Err(EventualRefusal::TooFewMembers(members.len()));
        }
        if self.eventual().is_some_and(|it| it.prefixes.len() >= PREFIXES_MAX) {
            return Err(EventualRefusal::TooMany);
        }
        Ok(Some(self.with_eventual(|keys| {
            keys.set_ring((members, off_ring), root, false);
            keys.prefixes.push(EventualPrefix {
                state: PrefixState::Pending.into(),
                since: keys.version,
                ..new.clone()
            });
            keys.prefixes.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        })))
    }

    /// The next directory, in which a pending prefix is active or withdrawn. None if it has changed meanwhile.
    pub fn decide_eventual(&self, pending: &EventualPrefix, is_empty: bool) -> Option<Directory> {
        let place = self.place_of_prefix(pending, PrefixState::Pending)?;
        let state = if is_empty { PrefixState::Active } else { PrefixState::Withdrawn };
        Some(self.with_eventual(|keys| {
            keys.prefixes[place].set_state(state);
            // One more entry follows then. Only with that does each log know that this one is committed, also after a crash.
            keys.confirmed_at = None;
        }))
    }

    /// The next directory, without a withdrawn prefix. None if it is gone already.
    pub fn drop_eventual(&self, withdrawn: &EventualPrefix) -> Option<Directory> {
        let place = self.place_of_prefix(withdrawn, PrefixState::Withdrawn)?;
        Some(self.with_eventual(|keys| drop(keys.prefixes.remove(place))))
    }

    /// The next directory, if the ring lacks a member that holds data, has one that is draining or gone, or has other zones
    /// than the members. `has_zones` says that the cluster has feature level 13. A ring that has zones keeps them.
    pub fn due_ring(&self, root: &Membership, has_zones: bool) -> Option<Directory> {
        let keys = self.eventual()?;
        let ring = self.due_ring_members(root);
        let is_due = (&ring.0, &ring.1) != (&keys.members, &keys.off_ring)
            || ((has_zones || !keys.zones.is_empty()) && zones_of(&ring.0, root) != keys.zones);
        (is_due && !ring.0.is_empty())
            .then(|| self.with_eventual(|keys| keys.set_ring(ring, root, has_zones)))
    }

    /// Whether a member is to be on the ring. A new one gets there only after it has introduced itself.
    pub fn belongs_on_ring(&self, node: NodeId, root: &Membership) -> bool {
        let holds_data = |it: &Member| {
            it.standing != Standing::Learner
                || MemberInfo::decode_or_default(&it.context).is_data_node
        };
        root.get(node).is_some_and(holds_data)
            && !self.placement().is_some_and(|it| it.is_draining(node))
    }

    /// The result of [`Self::declare_eventual`] in a cluster with feature level 13: the ring has zones before it has keys.
    pub fn with_ring_zones(mut self, root: &Membership) -> Directory {
        if let Some(keys) = &mut self.eventual {
            keys.zones = zones_of(&keys.members, root);
        }
        self
    }

    /// Whether the Redis shards are to be told the active prefixes again.
    pub fn is_eventual_unconfirmed(&self) -> bool {
        let is_unconfirmed = |it: &EventualKeys| {
            it.confirmed_at != Some(self.last_raised_token()) && it.active().next().is_some()
        };
        self.eventual().is_some_and(is_unconfirmed)
    }

    /// The next directory, after the shards of one with this [`Directory::last_raised_token`] were told. None if it is the same.
    pub fn confirm_eventual(&self, token: u64) -> Option<Directory> {
        let mut next = self.clone();
        let keys = next.eventual.as_mut().filter(|it| it.confirmed_at < Some(token))?;
        keys.confirmed_at = Some(token);
        next.version += 1;
        Some(next)
    }

    /// Refuses a drain after which fewer members are up on the ring than a prefix needs. The drain of a member that is down
    /// makes nothing worse.
    pub(super) fn check_eventual_drain(
        &self,
        node: NodeId,
        root: &Membership,
    ) -> Result<(), &'static str> {
        let Some(keys) = self.eventual() else { return Ok(()) };
        let (mut up, _) = self.due_ring_members(root);
        up.retain(|it| !self.unavailable.contains(it));
        let needs_all = |it: &EventualPrefix| {
            it.state() != PrefixState::Withdrawn && it.r.max(it.w) as usize >= up.len()
        };
        if up.contains(&node.0) && keys.prefixes.iter().any(needs_all) {
            return Err(
                "a drain that leaves fewer running members than R or W of an eventual prefix; see quorate eventual list, \
                 and add or start a member first",
            );
        }
        Ok(())
    }

    fn due_ring_members(&self, root: &Membership) -> (Vec<u64>, Vec<u64>) {
        ring_members(root, self.placement().map_or(&[][..], |it| &it.draining))
    }

    fn place_of_prefix(&self, prefix: &EventualPrefix, state: PrefixState) -> Option<usize> {
        self.eventual()?.prefixes.iter().position(|it| it == prefix && it.state() == state)
    }

    fn with_eventual(&self, change: impl FnOnce(&mut EventualKeys)) -> Directory {
        let mut next = self.clone();
        let keys = next.eventual.get_or_insert_default();
        keys.version += 1;
        change(keys);
        next.version += 1;
        next
    }
}

/// The members that are to be on the ring, and the others.
fn ring_members(root: &Membership, draining: &[u64]) -> (Vec<u64>, Vec<u64>) {
    let holders = holders(root);
    let is_on_ring =
        |node: &u64| holders.iter().any(|it| it.node.0 == *node) && !draining.contains(node);
    root.nodes().into_iter().map(|node| node.0).partition(is_on_ring)
}

fn zones_of(members: &[u64], root: &Membership) -> Vec<u32> {
    let holders = holders(root);
    let zone = |node: &u64| holders.iter().find(|it| it.node.0 == *node)?.zone;
    members.iter().map(|node| zone(node).map_or(0, |zone| zone.0 as u32 + 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root(count: u64) -> Membership {
        Membership::of_voters((1..=count).map(NodeId))
    }

    fn declare(
        directory: &Directory,
        prefix: &'static str,
        numbers: [u32; 3],
    ) -> Result<Option<Directory>, EventualRefusal> {
        directory.declare_eventual(&EventualPrefix::new(prefix.into(), numbers), &root(3))
    }

    fn first(directory: &Directory) -> EventualPrefix {
        directory.eventual().unwrap().prefixes[0].clone()
    }

    #[test]
    fn a_declaration_is_refused_unless_it_can_work_beside_the_others() {
        let directory = declare(&Directory::default(), "cart:", [3, 1, 1]).unwrap().unwrap();
        assert_eq!(Directory::read(directory.to_bytes()), Ok(directory.clone()));
        assert_eq!(declare(&directory, "cart:", [3, 1, 1]), Ok(None));
        for (prefix, numbers, refusal) in [
            ("", [3, 1, 1], EventualRefusal::Length),
            ("a", [3, 0, 1], EventualRefusal::Quorums),
            ("a", [3, 1, 4], EventualRefusal::Quorums),
            ("a", [5, 1, 4], EventualRefusal::TooFewMembers(3)),
            ("cart:", [3, 2, 2], EventualRefusal::Declared(first(&directory))),
            ("cart", [3, 1, 1], EventualRefusal::Overlaps("cart:".into())),
            ("cart:1", [3, 1, 1], EventualRefusal::Overlaps("cart:".into())),
        ] {
            assert_eq!(declare(&directory, prefix, numbers), Err(refusal));
        }
    }

    #[test]
    fn what_was_found_for_a_withdrawn_declaration_does_not_decide_a_later_one() {
        let pending = declare(&Directory::default(), "cart:", [3, 1, 1]).unwrap().unwrap();
        let withdrawn = pending.decide_eventual(&first(&pending), false).unwrap();
        assert!(withdrawn.eventual().unwrap().reserved().is_empty());
        let again =
            declare(&withdrawn.drop_eventual(&first(&withdrawn)).unwrap(), "cart:", [3, 1, 1])
                .unwrap()
                .unwrap();
        assert_eq!(again.decide_eventual(&first(&pending), true), None);
        let active = again.decide_eventual(&first(&again), true).unwrap();
        assert_eq!(active.decide_eventual(&first(&active), false), None, "it is active for good");
        assert_eq!(active.due_ring(&root(3), false), None);
        let zoned = active.due_ring(&root(3), true).unwrap();
        assert_eq!(active.eventual().unwrap().zones(), None);
        assert_eq!(zoned.eventual().unwrap().zones(), Some(Vec::new()));
        assert_eq!(zoned.due_ring(&root(3), true), None);
        assert_eq!(
            active.due_ring(&root(4), false).unwrap().eventual().unwrap().members().count(),
            4
        );
    }
}
