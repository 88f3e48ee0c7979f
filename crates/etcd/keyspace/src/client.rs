//! The process's side of etcd's shards: its calls, and the duty that carries messages between event loops.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_duties::call::CallPayload;
use quorate_duties::{BoxFuture, KeyShards, LocalNode, calls};
use quorate_kv::request::{KeyRange, Revision};
use quorate_kv::reserved::PrefixCompaction;
use quorate_kv::store::{Changes, Detail, Page, PageRequest, Portion};
use quorate_kv::watch::{History, SilentShard, Wanted};
use quorate_members::removal_check::{Checking, RemovalCheck};
use quorate_multiraft::EventLoop;
use quorate_root::backup::Backup;
use quorate_root::error::Error;
use quorate_root::long_read::{LongDigest, LongRead};

use crate::remote::{self, Fetch};
use crate::{Contention, LongRange, Parcel, RangeStatus, Written};

// These calls are taken from anyone: the API checks the permission.
calls! {
    /// List the shards; there are none while the keys are in root.
    ListRanges {
        /// The shards that are not asked for their state, because they would not answer.
        skipped: SortedSet<GroupId>,
    } -> Result<Vec<RangeStatus>, Error>;
    /// Give the revision of each shard's last commit, as this node's replica of root has it. No shard is asked.
    GetLastCommits -> Result<SortedMap<GroupId, Revision>, Error>;
    /// Give this node's counts of conflicts and reservations.
    GetContention -> Result<Contention, Error>;
    /// Put the keys of root into shards. The directory has them when the answer comes.
    BeginRanges {
        /// How many.
        shards: u32,
        /// How many replicas each has; 0 for the usual number. A Redis keyspace that is there already has decided that.
        replicas: u32,
    } -> Result<(), Error>;
    /// Split a shard. The directory has the new ones when the answer comes, or the plan if the shard is large.
    SplitRange {
        /// The shard; if none is given, that of the key.
        group: Option<GroupId>,
        /// The first key of the upper part; if none is given, that in the middle.
        at: Option<Bytes>,
    } -> Result<(), Error>;
    /// Find out whether each shard that has a replica at a member has a leader that a majority follows.
    ConfirmRanges {
        /// The member.
        member: NodeId,
    } -> Result<(), Error>;
    /// Give changes, as [`History::read`](quorate_kv::watch::History::read) does.
    ReadChanges {
        /// The first revision.
        from: Revision,
        /// The last.
        upto: Revision,
        /// How much to give.
        portion: Portion,
        /// How much to give of each change.
        detail: Detail,
        /// The keys, in order and without overlap.
        keys: Vec<KeyRange>,
        /// Whether to give up soon if a shard does not answer.
        is_urgent: bool,
        /// The compaction of the reserved prefix that the reader knows of.
        prefix_compaction: PrefixCompaction,
    } -> Result<Changes, Error>;
    /// Give the keys of such changes, if root's ledger has them, and each shard's part of the range. No shard is asked.
    ReadWritten {
        /// The first revision.
        from: Revision,
        /// The last.
        upto: Revision,
        /// How much to give.
        portion: Portion,
        /// The keys.
        keys: KeyRange,
    } -> Result<(Option<Written>, Vec<KeyRange>), Error>;
    /// Find the shards that do not give their changes.
    FindSilent -> Result<Vec<SilentShard>, Error>;
    /// Give the first page of a range.
    ReadPage(PageRequest) -> Result<Page, Error>;
    /// Give those of some keys that are there.
    ReadKeys {
        /// The keys.
        keys: Vec<Bytes>,
        /// The revision.
        at: Revision,
        /// The compaction of the reserved prefix that the reader knows of.
        prefix_compaction: PrefixCompaction,
    } -> Result<Page, Error>;
}

calls! {
    /// Waits until a loop has messages for this other loop. A loop takes one such call at a time for each receiver.
    AwaitParcel(EventLoop) -> Parcel;
    /// Gives those messages to their receiver.
    DeliverParcel(Parcel) -> ();
}

/// A node as a client of etcd's shards.
#[derive(Clone, Copy, Debug)]
pub struct RangesClient<'a>(pub &'a LocalNode);

/// Reads the keys in etcd's shards for a [`LocalNode`].
#[derive(Debug)]
pub struct RangeReader;

impl RangesClient<'_> {
    /// The shards in the order of their keys. The `skipped` shards are not asked for their leader and size.
    pub async fn list(self, skipped: SortedSet<GroupId>) -> Result<Vec<RangeStatus>, Error> {
        self.0.call(ListRanges { skipped }).await?
    }

    /// The revision of the last commit to each shard.
    pub async fn last_commits(self) -> Result<SortedMap<GroupId, Revision>, Error> {
        self.0.call(GetLastCommits).await?
    }

    /// The node's counts of conflicts and reservations.
    pub async fn contention(self) -> Result<Contention, Error> {
        self.0.call(GetContention).await?
    }

    /// Puts etcd's keys into so many shards.
    pub async fn begin(self, shards: u32) -> Result<(), Error> {
        self.0.call(BeginRanges { shards, replicas: 0 }).await?
    }

    /// Splits a shard, as [`SplitRange`] says.
    pub async fn split(self, group: Option<GroupId>, at: Option<Bytes>) -> Result<(), Error> {
        self.0.call(SplitRange { group, at }).await?
    }

    /// Reads shards for histories, backups and digests. It blocks, so it must not run on an event loop's thread.
    pub fn fetch(self) -> Fetch {
        let node = self.0.clone();
        Arc::new(move |request| node.ask_blocking(request).ok_or(Error::Stopped))
    }
}

impl KeyShards for RangeReader {
    fn history(&self, node: &LocalNode, root: History) -> History {
        remote::history(root, || RangesClient(node).fetch())
    }

    fn changes(
        &self,
        node: &LocalNode,
        revisions: (Revision, Revision),
        portion: Portion,
        wanted: Wanted<'_>,
    ) -> Result<Changes, Error> {
        let fetch = RangesClient(node).fetch();
        remote::wanted_changes(&fetch, revisions, PrefixCompaction::NONE, portion, false, wanted)
    }

    fn backup(&self, node: &LocalNode, root: Backup) -> Backup {
        remote::backup(root, RangesClient(node).fetch())
    }

    fn digest(&self, node: &LocalNode, root: LongDigest) -> LongDigest {
        remote::digest(root, RangesClient(node).fetch())
    }

    fn silent<'a>(&self, node: &'a LocalNode) -> BoxFuture<'a, Option<Vec<SilentShard>>> {
        Box::pin(async move { node.call(FindSilent).await.ok()?.ok() })
    }

    fn long_read(&self, node: &LocalNode, reply: CallPayload) -> Option<LongRead> {
        Some(reply.take::<LongRange>()?.read_by(RangesClient(node).fetch()))
    }
}

impl RemovalCheck for RangeReader {
    fn read_shards<'a>(&self, node: &'a LocalNode, member: NodeId) -> Checking<'a> {
        Box::pin(async move { node.call(ConfirmRanges { member }).await? })
    }
}

/// Carries messages between the first event loop and each other loop, because the shards there need root's commits without delay.
pub fn connect_loops(node: &LocalNode) {
    let local = node.clone();
    node.spawn("loop messages", async move {
        local.loops_started().await;
        for other in local.loops().skip(1) {
            for (from, to) in [(EventLoop::FIRST, other), (other, EventLoop::FIRST)] {
                local.spawn_on(other, "loop messages", Box::pin(carry(local.clone(), from, to)));
            }
        }
    });
}

/// Runs until one of the loops stops. Messages collect while a parcel is in flight.
async fn carry(node: LocalNode, from: EventLoop, to: EventLoop) {
    while let Ok(parcel) = node.call_loop(from, AwaitParcel(to)).await
        && node.call_loop(to, DeliverParcel(parcel)).await != Err(Error::Stopped)
    {}
}
