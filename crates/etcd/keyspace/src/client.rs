//! The process's side of etcd's shards: its calls, and the duty that carries messages between event loops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_duties::call::Payload;
use quorate_duties::{BoxFuture, KeyShards, LocalNode, calls};
use quorate_kv::request::Revision;
use quorate_kv::watch::{History, SilentShard};
use quorate_members::removal_check::{Checking, RemovalCheck};
use quorate_multiraft::EventLoop;
use quorate_root::backup::Backup;
use quorate_root::error::Error;
use quorate_root::long_read::{LongDigest, LongRead};

use crate::remote::{self, Fetch};
use crate::{Contention, Parcel, RangeStatus, RangesReply, RangesRequest};

calls!(impl RangesRequest -> Result<RangesReply, Error>);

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
    pub async fn list(self, skipped: BTreeSet<GroupId>) -> Result<Vec<RangeStatus>, Error> {
        match self.ask(RangesRequest::List { skipped }).await? {
            RangesReply::List(shards) => Ok(shards),
            other => unreachable!("the node answered a question about shards with {other:?}"),
        }
    }

    /// The revision of the last commit to each shard.
    pub async fn last_commits(self) -> Result<BTreeMap<GroupId, Revision>, Error> {
        match self.ask(RangesRequest::LastCommits).await? {
            RangesReply::LastCommits(last) => Ok(last),
            other => unreachable!("the node answered a question about commits with {other:?}"),
        }
    }

    /// The node's counts of conflicts and reservations.
    pub async fn contention(self) -> Result<Contention, Error> {
        match self.ask(RangesRequest::Contention).await? {
            RangesReply::Contention(counts) => Ok(counts),
            other => unreachable!("the node answered a question about conflicts with {other:?}"),
        }
    }

    /// Puts etcd's keys into so many shards.
    pub async fn begin(self, shards: u32) -> Result<(), Error> {
        self.ask(RangesRequest::Begin { shards, replicas: 0 }).await.map(drop)
    }

    /// Splits a shard, as [`RangesRequest::Split`] says.
    pub async fn split(self, group: Option<GroupId>, at: Option<Bytes>) -> Result<(), Error> {
        self.ask(RangesRequest::Split { group, at }).await.map(drop)
    }

    /// Reads shards for histories, backups and digests. It blocks, so it must not run on an event loop's thread.
    pub fn fetch(self) -> Fetch {
        let node = self.0.clone();
        Arc::new(move |request| {
            node.ask_blocking(request.into())
                .ok_or(Error::Stopped)?
                .into_reply::<RangesRequest>()?
        })
    }

    async fn ask(self, request: RangesRequest) -> Result<RangesReply, Error> {
        self.0.call(request).await?
    }
}

impl KeyShards for RangeReader {
    fn history(&self, node: &LocalNode, root: History) -> History {
        remote::history(root, || RangesClient(node).fetch())
    }

    fn backup(&self, node: &LocalNode, root: Backup) -> Backup {
        remote::backup(root, RangesClient(node).fetch())
    }

    fn digest(&self, node: &LocalNode, root: LongDigest) -> LongDigest {
        remote::digest(root, RangesClient(node).fetch())
    }

    fn silent<'a>(&self, node: &'a LocalNode) -> BoxFuture<'a, Option<Vec<SilentShard>>> {
        Box::pin(async move {
            match RangesClient(node).ask(RangesRequest::Silent).await {
                Ok(RangesReply::Silent(shards)) => Some(shards),
                _ => None,
            }
        })
    }

    fn long_read(&self, node: &LocalNode, reply: Payload) -> Option<LongRead> {
        match reply.take::<Result<RangesReply, Error>>()? {
            Ok(RangesReply::LongRange(read)) => Some(read.read_by(RangesClient(node).fetch())),
            _ => None,
        }
    }
}

impl RemovalCheck for RangeReader {
    fn read_shards<'a>(&self, node: &'a LocalNode, member: NodeId) -> Checking<'a> {
        Box::pin(async move {
            RangesClient(node).ask(RangesRequest::Confirm { member }).await.map(drop)
        })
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
