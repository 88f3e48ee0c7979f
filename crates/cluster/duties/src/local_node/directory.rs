//! Reads and changes root's directory.
//!
//! Any node makes the next directory from the newest one, and root accepts it only if that is still the newest. So a change is
//! atomic, and a change that was overtaken is made again.

use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::{GroupId, NodeId};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Level;
use quorate_multiraft::RootState;
use quorate_multiraft::directory::{Directory, Kind, Placement, PlacementChange, REPLICAS};
use quorate_root::error::Error;
use quorate_root::levels::KEYSPACES;
use quorate_root::topology::Topology;

use crate::LocalNode;
use crate::event_loops::{ClusterView, EventLoop, GetCluster, GetRoot, Propose};
use crate::root_calls::{ChangePlacement, MoveReplica, SetReplicas};
use crate::service::RequestBody;

/// How often a change is tried that others keep overtaking, and the longest pause in between.
const TRIES: u32 = 50;
const PAUSE_MS_MAX: u64 = 20;
/// How long a linearizable read waits for a replica of root that is slow to apply its log, and how often it checks.
const APPLIED_WITHIN: Duration = Duration::from_secs(5);
const APPLIED_CHECK_EVERY: Duration = Duration::from_millis(5);
/// How long the first shards wait for the zones. Some members may have none, and the balancer corrects a poor start.
const ZONES_WITHIN: Duration = Duration::from_secs(2);
const ZONES_CHECK_EVERY: Duration = Duration::from_millis(50);

impl LocalNode {
    /// The directory, members and level: with every change that was acknowledged before, or as far as this node knows.
    pub fn cluster(&self, is_linearizable: bool) -> BoxFuture<'_, Result<ClusterView, Error>> {
        Box::pin(async move {
            if is_linearizable {
                self.catch_up().await?;
            }
            let cluster = self.call(GetCluster).await?;
            self.await_told(cluster.directory.version, cluster.level).await;
            Ok(cluster)
        })
    }

    /// The state of root as another event loop is told it.
    pub async fn root_state(&self) -> Result<RootState, Error> {
        self.call(GetRoot).await
    }

    /// How shards are placed, as far as the node knows; none without shards, or until all members know the balancer.
    pub async fn placement(&self) -> Result<Option<Placement>, Error> {
        Ok(self.cluster(false).await?.directory.placement().cloned())
    }

    /// The members' zones and loads and the keyspaces, as far as the node knows.
    pub async fn topology(&self) -> Result<Topology, Error> {
        self.cluster(false).await.map(|it| Topology::of(&it.members, &it.directory))
    }

    /// Gives all members a moment to record their zones, which they can only do once the cluster has reached the level.
    pub async fn await_zones(&self) {
        let all_known = async {
            while self.status().await.is_ok_and(|status| status.level >= KEYSPACES)
                && let Ok(known) = self.members(false).await
                && known.members.iter().any(|member| member.info.zone.is_empty())
            {
                self.sleep(ZONES_CHECK_EVERY).await;
            }
        };
        self.timeout(ZONES_WITHIN, all_known).await;
    }

    /// Creates a keyspace of empty partitions, with the cluster's replica count. `needed` is the feature level at which all
    /// members know the kind. `event_loops` counts if no other keyspace has fixed their number.
    pub async fn create_keyspace(
        &self,
        keyspace: (&str, Kind),
        partitions: u32,
        needed: Level,
        event_loops: u32,
    ) -> Result<(), Error> {
        self.change_directory(|ClusterView { directory, members, level, .. }| {
            if *level < needed.0 {
                return Err(Error::Unsupported("this keyspace, until all members are upgraded"));
            }
            let base = Directory::clone(directory).with_first_settings(event_loops);
            let replicas = base.placement().map_or(REPLICAS, |it| it.replicas);
            let next = base.create_keyspace(keyspace, partitions, replicas, members);
            let mut next = next.map_err(Error::Unsupported)?;
            next.prefer_leaders(directory);
            Ok((Some(next), ()))
        })
        .await
    }

    /// The event loop that takes the requests for a partition of a keyspace.
    pub async fn loop_of_partition(&self, name: &str, number: usize) -> Result<EventLoop, Error> {
        // Another node may have just created the keyspace, so only a linearizable read can say that it is missing.
        for is_linearizable in [false, true] {
            let cluster = self.cluster_with_loops(is_linearizable).await?;
            if let Some(shard) =
                cluster.directory.keyspace(name).and_then(|it| it.shards.get(number))
            {
                return Ok(cluster.loop_of_partition(shard));
            }
        }
        Err(Error::Refused("a partition that does not exist; see quorate shards topology"))
    }

    /// Has a replica of a shard move from one node to another.
    pub async fn move_replica(
        &self,
        group: GroupId,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), Error> {
        self.request_change(MoveReplica { group, from, to }.into()).await
    }

    /// Sets the replica count of one keyspace.
    pub async fn set_replicas(&self, keyspace: String, replicas: u32) -> Result<(), Error> {
        self.request_change(SetReplicas { keyspace, replicas }.into()).await
    }

    /// Changes how shards are placed.
    pub async fn change_placement(&self, change: PlacementChange) -> Result<(), Error> {
        self.request_change(ChangePlacement(change).into()).await
    }

    /// Sends a request from which the event loop makes the next directory, and repeats the request if it was overtaken.
    pub fn request_change(&self, body: RequestBody) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            for _ in 0..TRIES {
                match self.send_to(EventLoop::FIRST, body.clone()).await?.into_reply::<Propose>() {
                    Err(Error::Store(StoreError::DirectoryChanged)) => self.back_off().await,
                    outcome => return outcome,
                }
            }
            Err(Error::Store(StoreError::DirectoryChanged))
        })
    }

    /// Commits the directory that `change` makes from the newest one, if it makes one. `change` may be called several times.
    pub async fn change_directory<T, E: From<Error>>(
        &self,
        change: impl Fn(&ClusterView) -> Result<(Option<Directory>, T), E>,
    ) -> Result<T, E> {
        // Before the lock, so that requests do not wait for each other's timeouts while root has no leader.
        self.cluster(true).await?;
        let _changing = self.shared.changing.lock().await;
        for tried in 0..TRIES {
            let (next, result) = change(&self.cluster(tried > 0).await?)?;
            let Some(next) = next else { return Ok(result) };
            match self.call(Propose(next)).await {
                Err(Error::Store(StoreError::DirectoryChanged)) => self.back_off().await,
                outcome => return Ok(outcome.map(|()| result)?),
            }
        }
        Err(Error::TooManyRequests.into())
    }

    fn back_off(&self) -> BoxFuture<'static, ()> {
        self.sleep(Duration::from_millis(self.random() % PAUSE_MS_MAX))
    }

    /// Waits until root has applied all that was committed before. A read of the members waits only for the commit index.
    async fn catch_up(&self) -> Result<(), Error> {
        self.members(true).await?;
        let (mut status, deadline) = (self.status().await?, self.uptime() + APPLIED_WITHIN);
        let commit = status.commit_index;
        while status.applied_index < commit {
            if self.uptime() >= deadline {
                return Err(Error::NoLeader);
            }
            self.sleep(APPLIED_CHECK_EVERY).await;
            status = self.status().await?;
        }
        Ok(())
    }
}
