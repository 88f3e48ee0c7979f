//! A node's replicas in all its event loops, for the tasks that look after their disk. Defragmentation is one.

use std::time::{Duration, Instant};

use quorate_node::care::{Answer, Position, ReplicaInfo, Request, Task};
use quorate_node::error::Error;
use quorate_node::event_loops::LoopRequest;
use quorate_node::service::{NodeResponse, RequestBody};
use quorate_node::{Effort, EngineError};
use tokio::task::JoinSet;

use crate::node_client::{NodeClient, refusal};

const ASK_EVERY: Duration = Duration::from_millis(25);
const CHECK_USABLE_EVERY: Duration = Duration::from_secs(1);
/// How long a defragmentation waits for a data model's own garbage collection, which may never end under load.
const COLLECTED_WITHIN: Duration = Duration::from_secs(30);

/// One replica on this node.
#[derive(Clone, Debug)]
pub struct LocalReplica {
    /// The replica as it was when it was listed.
    pub info: ReplicaInfo,
    client: NodeClient,
    place: Option<usize>,
}

impl NodeClient {
    /// The replicas of root and of all keyspaces on this node.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn replicas(&self) -> Result<Vec<LocalReplica>, Error> {
        let mut all = Vec::new();
        for place in self.places() {
            if let Answer::Replicas(infos) = self.care(place, Request::List).await? {
                let replica = |info| LocalReplica { info, client: self.clone(), place };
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
        match reclaim(self.replicas().await?, Effort::Full).await {
            Some(error @ EngineError::Full { .. }) => {
                tracing::warn!(%error, "could not defragment a replica; delete more of its data, or make room");
                Err(Error::NoSpace)
            }
            error => error.map_or(Ok(()), |error| Err(error.into())),
        }
    }

    fn places(&self) -> impl Iterator<Item = Option<usize>> + use<> {
        [None].into_iter().chain((0..self.event_loops().running().len()).map(Some))
    }

    async fn care(&self, place: Option<usize>, request: Request) -> Result<Answer, Error> {
        match self.send_to(place, RequestBody::Loops(LoopRequest::Care(request))).await? {
            NodeResponse::Care(answer) => Ok(answer),
            NodeResponse::Slot(step) => step.map(|_| Answer::NotYet),
            other => Err(refusal(other)),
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
        self.client.care(self.place, request).await.unwrap_or(Answer::Unusable)
    }

    /// Waits until the data model has removed its garbage, for a limited time.
    pub(crate) async fn await_collection(&self) {
        let began = Instant::now();
        while began.elapsed() < COLLECTED_WITHIN && self.ask(Task::Collect).await == Answer::NotYet
        {
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn reclaim(&self, effort: Effort) -> Result<(), EngineError> {
        if effort == Effort::Full {
            self.await_collection().await;
        }
        let Answer::Reclaiming(reclaim) = self.ask(Task::Reclaim(effort)).await else {
            return Ok(());
        };
        let mut usable_at = Instant::now();
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            if let Some(outcome) = reclaim.outcome() {
                return outcome;
            }
            if usable_at.elapsed() >= CHECK_USABLE_EVERY {
                // The files of an unusable replica are replaced, or removed soon.
                if self.ask(Task::Wake).await == Answer::Unusable {
                    return Ok(());
                }
                usable_at = Instant::now();
            }
        }
    }
}

/// Has replicas free the space of their deleted data. Returns the error of one that could not.
pub async fn reclaim(mut replicas: Vec<LocalReplica>, effort: Effort) -> Option<EngineError> {
    loop {
        let (count, mut tasks) = (replicas.len(), JoinSet::new());
        for replica in replicas {
            tasks.spawn(async move { replica.reclaim(effort).await.err().map(|it| (replica, it)) });
        }
        let (failed, mut errors): (Vec<_>, Vec<_>) =
            tasks.join_all().await.into_iter().flatten().unzip();
        // The space that the others have freed may be enough for those that have failed.
        if failed.len() == count {
            return errors.pop();
        }
        replicas = failed;
    }
}
