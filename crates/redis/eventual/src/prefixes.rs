//! The prefixes of Redis keys that are eventual, and the members of their ring. They belong to feature level 12, and the zones
//! to 13.
//!
//! A declaration takes several changes of the directory, so that no linearizable write can slip under its prefix:
//!
//! 1. The prefix is [pending](PrefixState::Pending). All Redis shards are then told to refuse its keys.
//! 2. If no shard has such a key after that, it becomes [active](PrefixState::Active).
//! 3. Otherwise it is [withdrawn](PrefixState::Withdrawn), and dropped once the shards take its keys again.
//!
//! To undeclare an active prefix, it is [closed](EventualPrefix::is_closed). If no member has a key of it then, it is withdrawn.
//! Otherwise it is reopened.
//!
//! Any node may take the next step, also several nodes at a time.

use bytes::Bytes;
use quorate_catalog::eventual::{EventualCatalog, EventualPrefix, PrefixState};
use quorate_catalog::feeds::FeedEntry;
use quorate_catalog::topics::TOPIC_PREFIX;
use quorate_core::{NodeId, StableSort};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::member::{MemberInfo, holders};
use quorate_raft::{Member, Membership, Standing};
use thiserror::Error;

/// Every Redis shard writes the prefixes with each of its batches, so they are few and short.
const PREFIXES_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 128;
/// The most replicas of a key.
const N_MAX: u32 = 15;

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

/// Reads and changes the eventual prefixes of a directory, and their ring.
pub trait PrefixDirectory {
    /// None until a prefix was declared.
    fn eventual(&self) -> Option<&EventualCatalog>;

    /// A prefix that is eventual or being declared, and shares keys with another.
    fn eventual_overlap(&self, prefix: &[u8]) -> Option<&EventualPrefix>;

    /// The next directory, in which a prefix is pending. None if this one has the same declaration already.
    ///
    /// # Errors
    /// See [`EventualRefusal`].
    fn declare_eventual(
        &self,
        new: &EventualPrefix,
        root: &Membership,
    ) -> Result<Option<Directory>, EventualRefusal>;

    /// The next directory, in which a pending prefix is active or withdrawn. None if it has changed meanwhile.
    fn decide_eventual(&self, pending: &EventualPrefix, is_empty: bool) -> Option<Directory>;

    /// The next directory, without a withdrawn prefix. None if it is gone already.
    fn drop_eventual(&self, withdrawn: &EventualPrefix) -> Option<Directory>;

    /// The next directory, if the ring lacks a member that holds data, has one that is draining or gone, or has other zones
    /// than the members. `has_zones` says that the cluster has feature level 13. A ring that has zones keeps them.
    fn due_ring(&self, root: &Membership, has_zones: bool) -> Option<Directory>;

    /// Whether a member is to be on the ring. A new one gets there only after it has introduced itself.
    fn belongs_on_ring(&self, node: NodeId, root: &Membership) -> bool;

    /// The result of [`Self::declare_eventual`] in a cluster with feature level 13: the ring has zones before it has keys.
    fn with_ring_zones(self, root: &Membership) -> Directory;

    /// Whether the Redis shards are to be told the active prefixes again.
    fn is_eventual_unconfirmed(&self) -> bool;

    /// The next directory, after the shards of one with this [`Directory::last_raised_token`] were told. None if it is the same.
    fn confirm_eventual(&self, token: u64) -> Option<Directory>;
}

impl PrefixDirectory for Directory {
    fn eventual(&self) -> Option<&EventualCatalog> {
        self.catalog().eventual.as_deref()
    }

    fn eventual_overlap(&self, prefix: &[u8]) -> Option<&EventualPrefix> {
        self.catalog().eventual_overlap(prefix)
    }

    fn declare_eventual(
        &self,
        new: &EventualPrefix,
        root: &Membership,
    ) -> Result<Option<Directory>, EventualRefusal> {
        check_prefix(new)?;
        match self.eventual_overlap(&new.prefix) {
            Some(old) if old.is_like(new) => return Ok(None),
            Some(old) if old.prefix == new.prefix => {
                return Err(EventualRefusal::Declared(old.clone()));
            }
            Some(old) => return Err(EventualRefusal::Overlaps(old.prefix.clone())),
            None => {}
        }
        if let Some(topic) = feed_overlap(self, &new.prefix) {
            return Err(EventualRefusal::Feed(topic.into()));
        }
        let (members, off_ring) = self.data_holders(root);
        if new.r.max(new.w) as usize > members.len() {
            return Err(EventualRefusal::TooFewMembers(members.len()));
        }
        if self.eventual().is_some_and(|it| it.prefixes.len() >= PREFIXES_MAX) {
            return Err(EventualRefusal::TooMany);
        }
        Ok(Some(with_eventual(self, |keys| {
            set_ring(keys, (members, off_ring), root, false);
            keys.prefixes.push(EventualPrefix {
                state: PrefixState::Pending.into(),
                since: keys.version,
                ..new.clone()
            });
            keys.prefixes.stable_sort_by(|one, other| one.prefix.cmp(&other.prefix));
        })))
    }

    fn decide_eventual(&self, pending: &EventualPrefix, is_empty: bool) -> Option<Directory> {
        let place = place_of_prefix(self, pending, PrefixState::Pending)?;
        let state = if is_empty { PrefixState::Active } else { PrefixState::Withdrawn };
        Some(with_eventual(self, |keys| {
            keys.prefixes[place].set_state(state);
            // One more entry follows then. Only with that does each log know that this one is committed, also after a crash.
            keys.confirmed_at = None;
        }))
    }

    fn drop_eventual(&self, withdrawn: &EventualPrefix) -> Option<Directory> {
        let place = place_of_prefix(self, withdrawn, PrefixState::Withdrawn)?;
        Some(with_eventual(self, |keys| drop(keys.prefixes.remove(place))))
    }

    fn due_ring(&self, root: &Membership, has_zones: bool) -> Option<Directory> {
        let keys = self.eventual()?;
        let ring = self.data_holders(root);
        let is_due = (&ring.0, &ring.1) != (&keys.members, &keys.off_ring)
            || ((has_zones || !keys.zones.is_empty()) && zones_of(&ring.0, root) != keys.zones);
        (is_due && !ring.0.is_empty())
            .then(|| with_eventual(self, |keys| set_ring(keys, ring, root, has_zones)))
    }

    fn belongs_on_ring(&self, node: NodeId, root: &Membership) -> bool {
        let holds_data = |it: &Member| {
            it.standing != Standing::Learner
                || MemberInfo::decode_or_default(&it.context).is_data_node
        };
        root.get(node).is_some_and(holds_data)
            && !self.placement().is_some_and(|it| it.is_draining(node))
    }

    fn with_ring_zones(mut self, root: &Membership) -> Directory {
        if let Some(keys) = &mut self.catalog_mut().eventual {
            keys.zones = zones_of(&keys.members, root);
        }
        self
    }

    fn is_eventual_unconfirmed(&self) -> bool {
        self.eventual().is_some_and(|it| it.confirmed_at != Some(self.last_raised_token()))
    }

    fn confirm_eventual(&self, token: u64) -> Option<Directory> {
        let mut next = self.successor();
        let keys =
            next.catalog_mut().eventual.as_mut().filter(|it| it.confirmed_at < Some(token))?;
        keys.confirmed_at = Some(token);
        Some(next)
    }
}

/// The next directory, after a change of an active prefix. None if the prefix is gone, or stays as it is.
pub(crate) fn with_active(
    directory: &Directory,
    id: u32,
    change: &dyn Fn(&mut EventualPrefix),
) -> Option<Directory> {
    let old = directory.eventual()?.active().find(|it| it.id() == id)?;
    let (place, mut new) = (place_of_prefix(directory, old, PrefixState::Active)?, old.clone());
    change(&mut new);
    (new != *old).then(|| {
        with_eventual(directory, |keys| {
            keys.prefixes[place] = new;
            // As after a decision, one more entry follows.
            keys.confirmed_at = None;
        })
    })
}

fn place_of_prefix(
    directory: &Directory,
    prefix: &EventualPrefix,
    state: PrefixState,
) -> Option<usize> {
    directory.eventual()?.prefixes.iter().position(|it| it == prefix && it.state() == state)
}

fn with_eventual(directory: &Directory, change: impl FnOnce(&mut EventualCatalog)) -> Directory {
    let mut next = directory.successor();
    let keys = next.catalog_mut().eventual.get_or_insert_default();
    keys.version += 1;
    change(keys);
    next
}

/// Checks the parts of a declaration that do not depend on the cluster.
///
/// # Errors
/// If its length or one of its numbers is out of range.
pub fn check_prefix(prefix: &EventualPrefix) -> Result<(), EventualRefusal> {
    if !(1..=PREFIX_BYTES_MAX).contains(&prefix.prefix.len()) {
        return Err(EventualRefusal::Length);
    }
    let is_valid =
        prefix.n <= N_MAX && [prefix.r, prefix.w].iter().all(|it| (1..=prefix.n).contains(it));
    is_valid.then_some(()).ok_or(EventualRefusal::Quorums)
}

fn set_ring(
    keys: &mut EventualCatalog,
    ring: (Vec<u64>, Vec<u64>),
    root: &Membership,
    has_zones: bool,
) {
    (keys.members, keys.off_ring) = ring;
    if has_zones || !keys.zones.is_empty() {
        keys.zones = zones_of(&keys.members, root);
    }
}

/// The topic of a live Redis feed that shares keys with a prefix.
fn feed_overlap<'a>(directory: &'a Directory, prefix: &[u8]) -> Option<&'a str> {
    let overlaps = |it: &FeedEntry| {
        it.is_redis && (it.prefix.starts_with(prefix) || prefix.starts_with(&it.prefix))
    };
    let topic =
        directory.keyspaces_with_source().find(|it| it.live_feed().is_some_and(overlaps))?;
    topic.name.strip_prefix(TOPIC_PREFIX)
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
    fn a_declaration_is_refused_if_a_feed_has_some_of_its_keys() {
        let name = ("topic/r", quorate_catalog::Kind::TOPIC);
        let mut directory = Directory::default().create_keyspace(name, 1, 3, &root(3)).unwrap();
        for (is_redis, refusal) in [(true, Some(EventualRefusal::Feed("r".into()))), (false, None)]
        {
            let feed = FeedEntry { is_redis, prefix: "user:".into(), ..FeedEntry::default() };
            let mut topic = directory.keyspace(name.0).unwrap().clone();
            topic.record_mut().feed = Some(Box::new(feed));
            directory.put_keyspace(topic);
            assert_eq!(declare(&directory, "user:1", [3, 1, 1]).err(), refusal);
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
        assert_eq!(active.decide_eventual(&first(&active), false), None, "it is decided");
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
