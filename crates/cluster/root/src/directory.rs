//! Changes of the directory, as entries of root's log.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::{LedgerCommand, Route};
use quorate_kv::request::{Command, RecordPointsRequest, SetDirectoryRequest};
use quorate_kv::store::Store;
use quorate_kv::wire;
use quorate_multiraft::directory::{Directory, PlacementChange, ShardEntry};
use quorate_multiraft::member::holders;
use quorate_multiraft::{ROOT, load};
use quorate_placement::balancer::Health;

use crate::error::Error;
use crate::levels::{KEYSPACES, TIMELINES};
use crate::{Admitted, Root};

/// With less, the pause between two chunks could end a transfer.
const MOVE_BYTES_PER_SECOND_MIN: u64 = 1 << 20;

/// The directory of a store, decoded. A change decodes only the keyspaces of partitions that it touches.
pub(crate) struct DecodedDirectory {
    /// The empty directory if the store's directory cannot be read.
    pub(crate) current: Arc<Directory>,
    store_version: u64,
    /// Whether `current` was read from records. A change of records cannot be applied to a directory in one piece.
    is_of_records: bool,
}

impl DecodedDirectory {
    pub(crate) fn of(store: &Store) -> Self {
        Self::new(Directory::read(store.directory()).ok(), store)
    }

    fn new(read: Option<Directory>, store: &Store) -> Self {
        DecodedDirectory {
            is_of_records: read.is_some() && store.has_directory_records(),
            current: Arc::new(read.unwrap_or_default()),
            store_version: store.directory_version(),
        }
    }

    /// Follows the store, which has just been given a command.
    pub(crate) fn follow(&mut self, store: &Store, command: &Command) {
        if self.store_version == store.directory_version() {
            return;
        }
        *self = match command {
            Command::SetDirectory(SetDirectoryRequest { records, .. })
            | Command::Ledger(LedgerCommand::Route(Route { records, .. }))
                if self.is_of_records =>
            {
                let mut keys = records.iter().map(|record| &record.key);
                Self::new(
                    self.current.read_change(&mut keys, &|it| store.directory_under(it)).ok(),
                    store,
                )
            }
            _ => Self::of(store),
        };
    }
}

impl Root {
    /// The directory that this replica has.
    pub fn directory(&self) -> Directory {
        let own = self.standby.as_ref().map(|it| &it.directory);
        Directory::clone(own.unwrap_or(&self.replica.state.directory.current))
    }

    /// The number of event loops that this node asks for, if it creates the first keyspace.
    pub fn event_loops(&self) -> u32 {
        self.config.event_loops
    }

    /// Proposes a move by hand.
    pub fn move_replica(&self, group: GroupId, from: NodeId, to: NodeId) -> Admitted {
        let holders = holders(self.replica.raft.committed_membership());
        if !holders.iter().any(|member| member.node == to && member.health == Health::Up) {
            return self.plan(Err(
                "a move to a node that is no voter and no data node; see quorate member list",
            ));
        }
        self.plan(self.directory().plan_move(group, from, to))
    }

    /// Proposes an operator's change of placement.
    pub fn change_placement(&self, change: PlacementChange) -> Admitted {
        if let PlacementChange::MoveRate(bytes) = change {
            if self.store().level().0 < load::LEVEL {
                return self.plan(Err(
                    "a bound on moves below feature level 21; see quorate upgrade status",
                ));
            } else if (1..MOVE_BYTES_PER_SECOND_MIN).contains(&bytes) {
                return self.plan(Err("a bound on moves below 1 MiB a second"));
            }
        }
        if matches!(change, PlacementChange::SplitLoad(_)) && !self.follows_load() {
            return self.plan(Err(
                "a load for splits while shards do not follow the load; see quorate upgrade status",
            ));
        }
        if matches!(change, PlacementChange::MergeAfter(_)) && !self.follows_load() {
            return self.plan(Err(
                "a time for merges while shards do not follow the load; see quorate upgrade status",
            ));
        }
        let is_new = matches!(
            change,
            PlacementChange::Merge(_)
                | PlacementChange::Cancel(_)
                | PlacementChange::MoveToLoop(..)
        );
        if is_new && self.store().level().0 < load::LEVEL {
            return self.plan(Err(
                "this change of a shard below feature level 21; see quorate upgrade status",
            ));
        }
        self.plan(
            self.directory().change_placement(change, self.replica.raft.committed_membership()),
        )
    }

    /// Proposes another replica count for one keyspace.
    pub fn set_replicas(&self, keyspace: &str, replicas: u32) -> Admitted {
        if self.store().level() < KEYSPACES {
            return self.plan(Err("a replica count for one keyspace before there are shards, and all members run this version"));
        }
        self.plan(self.directory().set_replicas(keyspace, replicas))
    }

    /// Proposes the archiver's record of its restore points.
    pub fn record_points(&self, request: RecordPointsRequest) -> Admitted {
        if self.store().level() < TIMELINES {
            return self
                .refuse(Error::Unsupported("a record of restore points below feature level 21"));
        }
        Admitted::Propose(wire::encode(&Command::RecordPoints(request)))
    }

    /// The last such record that this replica has applied.
    pub fn recorded_points(&self) -> Result<Bytes, Error> {
        self.why_unusable().map_or(Ok(()), Err)?;
        Ok(self.store().recorded_points().map_err(StoreError::Storage)?)
    }

    /// Proposes the next directory, or says what is refused.
    pub fn plan(&self, next: Result<Directory, &'static str>) -> Admitted {
        if self.standby.is_some() {
            return self.refuse(Error::Fenced);
        }
        let next = next.map_err(Error::Refused);
        match next
            .and_then(|next| Ok(change_to(&next, &self.replica.state.directory, self.store())?))
        {
            Ok(command) => Admitted::Propose(wire::encode(&command)),
            Err(error) => self.refuse(error),
        }
    }
}

/// The command that turns the store's directory into the next. It also tells the ledger if other shards have etcd's keys then.
pub(crate) fn change_to(
    next: &Directory,
    decoded: &DecodedDirectory,
    store: &Store,
) -> Result<Command, StoreError> {
    let version = next.version;
    // A delta against another version could still be accepted later, and would then give a wrong directory.
    if version != store.directory_version() + 1 {
        return Err(StoreError::DirectoryChanged);
    }
    let is_delta = store.level() >= KEYSPACES;
    let (directory, records) = if is_delta {
        let empty = Directory::default();
        let new = next.records_since(if decoded.is_of_records { &decoded.current } else { &empty });
        (new.head, store.directory_delta(&new.prefixes, &new.records))
    } else {
        (next.to_bytes(), Vec::new())
    };
    // The ledger keeps the commits of the groups that a recovery keeps: the survivor may have staged them.
    let replaced = next.ranges().iter().flat_map(|shard| shard.all_groups().skip(1));
    // A range that was dropped stays out. The ledger would take it for new, and have it settle to the present revision.
    let replaced =
        replaced.filter(|group| store.ledger().is_some_and(|it| it.last(group.0).is_some()));
    let retired = next.retired().iter().map(ShardEntry::group).chain(replaced);
    let is_new = |shard: &ShardEntry| store.ledger().is_some_and(|it| !it.is_live(shard.group().0));
    let route = Route {
        version,
        directory,
        records,
        live: next.ranges().iter().map(|shard| shard.group().0).collect(),
        retired: retired.map(|group| group.0).collect(),
        is_recovery: next.ranges().iter().any(|shard| shard.recovery().is_some() && is_new(shard)),
        keeps_keys: next.ranges().iter().any(|shard| shard.parent() == Some(ROOT)),
    };
    if route.live.is_empty() || (is_delta && store.ledger().is_some_and(|it| it.has_route(&route)))
    {
        let Route { directory, records, .. } = route;
        return Ok(Command::SetDirectory(SetDirectoryRequest { version, directory, records }));
    }
    Ok(Command::Ledger(LedgerCommand::Route(route)))
}

#[cfg(test)]
mod tests {
    use quorate_kv::request::RaiseLevelRequest;
    use quorate_multiraft::directory::Kind;
    use quorate_raft::Membership;

    use super::*;

    /// Applies a change, checks that the store has the result, and returns the size of its entry.
    fn apply(
        store: &mut Store,
        change: impl Fn(Directory) -> Result<Directory, &'static str>,
    ) -> usize {
        let mut decoded = DecodedDirectory::of(store);
        let earlier = decoded.current.clone();
        let next = change(Directory::clone(&earlier)).expect("the change is valid");
        let entry =
            wire::encode(&change_to(&next, &decoded, store).expect("it is the next version"));
        let command = wire::decode(entry.clone()).expect("it is a command");
        store.apply(&command).expect("it applies");
        decoded.follow(store, &command);
        assert_eq!(*DecodedDirectory::of(store).current, next);
        assert_eq!(*decoded.current, next);
        for (old, new) in earlier.partitioned().zip(decoded.current.partitioned()) {
            assert_eq!(
                old == new,
                std::ptr::eq(old, new),
                "only a keyspace that changes is decoded"
            );
        }
        assert!(
            next.ranges()
                .iter()
                .all(|shard| store.ledger().is_some_and(|it| it.is_live(shard.group().0)))
        );
        assert!(change_to(&next, &decoded, store).is_err(), "it is not the next version any more");
        entry.len()
    }

    #[test]
    fn from_level_8_on_an_entry_has_only_what_changes() {
        let (store, root) = (&mut Store::in_memory(), &Membership::of_voters((1..=50).map(NodeId)));
        let first = GroupId(1024);
        apply(store, |it| Ok(it.create_slots(1_000, 3, root)));
        apply(store, |it| it.first_ranges(&["m".into()], 3, root));
        assert!(apply(store, |it| it.plan_split(first, None)) > 30_000);
        assert!(!store.has_directory_records(), "earlier versions know no records");

        let raise = RaiseLevelRequest { level: KEYSPACES, term: 1, kept: Default::default() };
        store.apply(&Command::RaiseLevel(raise)).expect("it applies");
        // The first change rewrites the directory as records.
        apply(store, |it| it.create_keyspace(("long", Kind(1)), 300, 3, root));
        let sizes = [
            apply(store, |it| Ok(it.complete_split(first))),
            apply(store, |it| it.plan_move(first, NodeId(1), NodeId(9))),
            apply(store, |it| it.drop_parents(|_| true).ok_or("root is a parent")),
            apply(store, |it| it.split_range(None, &"c".into(), root)),
            apply(store, |it| it.drop_parents(|_| true).ok_or("there is a parent")),
            apply(store, |it| it.create_keyspace(("brief", Kind(1)), 2, 3, root)),
            apply(store, |it| it.set_replicas("long", 5)),
            apply(store, |it| it.drop_keyspace("brief").ok_or("it exists")),
        ];
        assert!(sizes.iter().all(|bytes| *bytes < 256), "{sizes:?}");
    }
}
