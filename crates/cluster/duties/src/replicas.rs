//! A node's replicas in all its event loops, for the tasks that look after their disk. Defragmentation is one.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::GroupId;
use quorate_engine::{Effort, EngineError};
use quorate_multiraft::care::{Answer, DiskUsage, Position, ReplicaInfo, Request, Task};
use quorate_root::error::Error;

use crate::LocalNode;
use crate::event_loops::{Care, EventLoop};

const ASK_EVERY: Duration = Duration::from_millis(25);
const CHECK_USABLE_EVERY: Duration = Duration::from_secs(1);
/// How long a defragmentation waits for a data model's own garbage collection, which may never end under load.
const COLLECTED_WITHIN: Duration = Duration::from_secs(30);

/// One replica on this node.
#[derive(Clone, Debug)]
pub struct LocalReplica {
    /// The replica as it was when it was listed.
    pub info: ReplicaInfo,
    node: LocalNode,
    event_loop: EventLoop,
}

impl LocalNode {
    /// The replicas of root and of all keyspaces on this node.
    ///
    /// # Errors
    /// See [`LocalNode`].
    pub async fn replicas(&self) -> Result<Vec<LocalReplica>, Error> {
        self.list_replicas(Request::List).await
    }

    /// This node's replica of a group.
    ///
    /// # Errors
    /// See [`LocalNode`].
    pub async fn replica(&self, group: GroupId) -> Result<Option<LocalReplica>, Error> {
        Ok(self.list_replicas(Request::Find(group)).await?.pop())
    }

    /// The sum of all replicas on this node. Unlike their list, it is cheap enough to be polled.
    ///
    /// # Errors
    /// See [`LocalNode`].
    pub async fn disk_usage(&self) -> Result<DiskUsage, Error> {
        let mut sum = DiskUsage::default();
        for event_loop in self.loops() {
            if let Answer::Usage(usage) = self.call_loop(event_loop, Care(Request::Usage)).await? {
                sum.merge(usage);
            }
        }
        Ok(sum)
    }

    async fn list_replicas(&self, request: Request) -> Result<Vec<LocalReplica>, Error> {
        let mut all = Vec::new();
        for event_loop in self.loops() {
            if let Answer::Replicas(infos) = self.call_loop(event_loop, Care(request)).await? {
                let replica = |info| LocalReplica { info, node: self.clone(), event_loop };
                all.extend(infos.into_iter().map(replica));
            }
        }
        Ok(all)
    }

    /// Frees the space of all deleted data on this node, and returns when it is free. Requests are served meanwhile.
    ///
    /// # Errors
    /// [`Error::NoSpace`] if the data that remains of a replica does not fit into the free space. The other replicas are done.
    pub async fn defragment(&self) -> Result<(), Error> {
        self.await_loops().await?;
        let failure = reclaim(self.replicas().await?, Effort::Full).await;
        self.note_defragmented();
        match failure {
            Some(error @ EngineError::Full { .. }) => {
                tracing::warn!(%error, "could not defragment a replica; delete more of its data, or make room");
                Err(Error::NoSpace)
            }
            error => error.map_or(Ok(()), |error| Err(error.into())),
        }
    }
}

impl LocalReplica {
    /// Where the replica stands in its group; none if it is unusable.
    pub async fn position(&self) -> Option<Position> {
        match self.ask(Task::Position).await {
            Answer::Position(position) => Some(position),
            _ => None,
        }
    }

    /// Has the replica do a task. It counts as unusable if the node cannot be asked.
    pub async fn ask(&self, task: Task) -> Answer {
        let request = Request::Replica(self.info.group, task);
        self.node.call_loop(self.event_loop, Care(request)).await.unwrap_or(Answer::Unusable)
    }

    /// Waits until the data model has removed its garbage, for a limited time.
    pub async fn await_collection(&self) {
        let began = self.node.uptime();
        while self.node.uptime() - began < COLLECTED_WITHIN
            && self.ask(Task::Collect).await == Answer::NotYet
        {
            self.node.sleep(ASK_EVERY).await;
        }
    }

    async fn reclaim(&self, effort: Effort) -> Result<(), EngineError> {
        if effort == Effort::Full {
            self.await_collection().await;
        }
        let Answer::Reclaiming(reclaim) = self.ask(Task::Reclaim(effort)).await else {
            return Ok(());
        };
        let mut usable_at = self.node.uptime();
        loop {
            self.node.sleep(ASK_EVERY).await;
            if let Some(outcome) = reclaim.outcome() {
                return outcome;
            }
            if self.node.uptime() - usable_at >= CHECK_USABLE_EVERY {
                // The files of an unusable replica are replaced, or removed soon.
                if self.ask(Task::Wake).await == Answer::Unusable {
                    return Ok(());
                }
                usable_at = self.node.uptime();
            }
        }
    }
}

/// Has replicas free the space of their deleted data. Returns the error of one that could not.
pub async fn reclaim(mut replicas: Vec<LocalReplica>, effort: Effort) -> Option<EngineError> {
    loop {
        let count = replicas.len();
        let reclaim = |replica: LocalReplica| async move {
            replica.reclaim(effort).await.err().map(|it| (replica, it))
        };
        let outcomes = join_all(replicas.into_iter().map(reclaim).collect::<Vec<_>>()).await;
        let (failed, mut errors): (Vec<_>, Vec<_>) = outcomes.into_iter().flatten().unzip();
        // The space that the others have freed may be enough for those that have failed.
        if failed.len() == count {
            return errors.pop();
        }
        replicas = failed;
    }
}
