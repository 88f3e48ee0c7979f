//! What the replicas of an event loop know of root's ledger. The first loop has root itself, and each other loop a copy of the
//! part that concerns its shards. A copy is a past state of root, so to a replica it looks like a root that lags.

use std::collections::VecDeque;

use quorate_core::{GroupId, SortedMap};
use quorate_kv::ledger::Due;
use quorate_kv::request::{LeaseId, Revision};
use quorate_kv::store::{LeaseGrants, Ledger, Store};
use quorate_multiraft::directory::ShardEntry;
use quorate_multiraft::{EventLoop, Host};
use quorate_root::Root;

/// The numbers of root that concern all shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) directory_version: u64,
    pub(crate) revision: Revision,
    pub(crate) floor: Revision,
    pub(crate) compacted: Revision,
    pub(crate) prefix_compacted: Revision,
    /// See [`Store::kept_revision`].
    pub(crate) kept: Revision,
    /// The oldest revision that a backup still reads.
    pub(crate) kept_for_backups: Option<Revision>,
}

/// Root at one revision, as far as replicas need it.
pub(crate) enum Commits<'a> {
    Root(&'a Store, &'a Ledger, Head),
    Copied(&'a LedgerCopy),
}

/// The ledger of the shards in one event loop. An update of it has the same form.
#[derive(Clone, Default)]
pub(crate) struct LedgerCopy {
    head: Head,
    shards: SortedMap<GroupId, ShardCommits>,
    /// Root's leases, while a shard is being recovered. An update has them only after a change of the directory.
    leases: Option<LeaseGrants>,
}

#[derive(Clone, Default)]
struct ShardCommits {
    last: Revision,
    is_live: bool,
    /// The oldest commit that root still has.
    oldest: Option<Revision>,
    due: VecDeque<Due>,
}

impl Head {
    /// None while root has no ledger.
    pub(crate) fn of(root: &Store, kept_for_backups: Option<Revision>) -> Option<Self> {
        Some(Head {
            directory_version: root.directory_version(),
            revision: root.revision(),
            floor: root.ledger()?.floor(),
            compacted: root.compact_revision(),
            prefix_compacted: root.prefix_compaction().0,
            kept: root.kept_revision(),
            kept_for_backups,
        })
    }
}

impl<'a> Commits<'a> {
    /// Those of root if the loop has it, and else those of its copy. There are none without a ledger.
    pub(crate) fn of(
        root: Option<&'a Root>,
        copy: &'a LedgerCopy,
        kept_for_backups: Option<Revision>,
    ) -> Option<Self> {
        let Some(root) = root.map(Root::store) else {
            return (copy.head.directory_version > 0).then_some(Commits::Copied(copy));
        };
        Some(Commits::Root(root, root.ledger()?, Head::of(root, kept_for_backups)?))
    }

    pub(crate) fn head(&self) -> Head {
        match self {
            Commits::Root(.., head) => *head,
            Commits::Copied(copy) => copy.head,
        }
    }

    /// See [`Ledger::last`].
    pub(crate) fn last(&self, group: GroupId) -> Option<Revision> {
        match self {
            Commits::Root(_, ledger, _) => ledger.last(group.0),
            Commits::Copied(copy) => copy.shards.get(&group).map(|shard| shard.last),
        }
    }

    pub(crate) fn is_live(&self, group: GroupId) -> bool {
        match self {
            Commits::Root(_, ledger, _) => ledger.is_live(group.0),
            Commits::Copied(copy) => copy.shards.get(&group).is_some_and(|shard| shard.is_live),
        }
    }

    /// The last commit of a shard that takes no more. A copy may be older than the directory that has retired the shard.
    pub(crate) fn last_of_retired(&self, group: GroupId) -> Option<Revision> {
        self.last(group).filter(|_| !self.is_live(group))
    }

    /// The first of a shard's commits after a revision.
    pub(crate) fn due(&self, group: GroupId, after: Revision, count: usize) -> Vec<Due> {
        match self {
            Commits::Root(_, ledger, _) => ledger.due(group.0, after).take(count).collect(),
            Commits::Copied(copy) => {
                let Some(ShardCommits { due, .. }) = copy.shards.get(&group) else {
                    return Vec::new();
                };
                let first = due.partition_point(|due| due.revision <= after.0);
                due.range(first..).take(count).cloned().collect()
            }
        }
    }

    /// See [`Store::has_lease_ended`]. A copy may not know yet.
    pub(crate) fn has_lease_ended(&self, lease: LeaseId, bound_at: Revision) -> Option<bool> {
        match self {
            Commits::Root(root, ..) => Some(root.has_lease_ended(lease, bound_at)),
            Commits::Copied(copy) => Some(copy.leases.as_ref()?.has_ended(lease, bound_at)),
        }
    }
}

impl LedgerCopy {
    /// What a loop lacks whose copy has the head `known`.
    pub(crate) fn update_for(
        (event_loop, known): (EventLoop, Head),
        (root, head): (&Store, Head),
        host: &Host,
    ) -> Self {
        let shards = || host.ranges_in(event_loop);
        let commits = |group: GroupId| {
            let ledger = root.ledger()?;
            let commits = ShardCommits {
                last: ledger.last(group.0)?,
                is_live: ledger.is_live(group.0),
                oldest: ledger
                    .commits_of(group.0, Revision(0))
                    .next()
                    .map(|(revision, _)| revision),
                due: ledger.due(group.0, known.revision).collect(),
            };
            Some((group, commits))
        };
        let needs_leases = known.directory_version != head.directory_version
            && shards().any(|it| it.recovery().is_some());
        LedgerCopy {
            head,
            shards: shards().flat_map(ShardEntry::all_groups).filter_map(commits).collect(),
            leases: needs_leases.then(|| root.lease_grants()),
        }
    }

    /// Takes an update that was made for the head `known`.
    ///
    /// # Errors
    /// This copy's head, if it has missed an earlier update.
    pub(crate) fn update(&mut self, known: Head, mut update: LedgerCopy) -> Result<(), Head> {
        let order = |head: Head| (head.directory_version, head.revision);
        if order(known) > order(self.head) {
            return Err(self.head);
        }
        if order(update.head) < order(self.head) {
            return Ok(());
        }
        for (group, shard) in &mut update.shards {
            let mut due = self.shards.remove(group).unwrap_or_default().due;
            due.extend(shard.due.drain(..).filter(|due| due.revision > self.head.revision.0));
            let oldest = shard.oldest.unwrap_or(Revision::LAST);
            due.drain(..due.partition_point(|due| due.revision < oldest.0));
            shard.due = due;
        }
        if update.head.directory_version == self.head.directory_version {
            update.leases = self.leases.take();
        }
        *self = update;
        Ok(())
    }
}
