//! Brings the verdicts of transactions to their participants. Several nodes may do that together, even for one transaction.
//!
//! The node that takes a client's EndTxn calls [`KafkaClient::finish_transaction`]. [The duty](start) finishes the other
//! transactions: after a timeout, a crash or a restore. Their shards may be in several event loops, so no loop can do that.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use quorate_core::{GroupId, SortedMap, SortedSet, lock};
use quorate_duties::event_loops::ClusterView;
use quorate_duties::rest::Changing;
use quorate_duties::until;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_kafka_catalog::TopicDirectory;
use quorate_multiraft::EventLoop;
use quorate_root::error::Error;
use tokio::sync::mpsc;

use crate::groups::transactions::{Census, DOUBT_AFTER_MS, Ending, Participant, Ticket, Verdict};
use crate::groups::{Command, Reply, Request};
use crate::log::{self, Routed};
use crate::{AskCoordinator, Failure, GetUnfinished, KafkaClient, Unfinished};

const CHECK_FOR_COORDINATORS_EVERY: Duration = Duration::from_secs(1);
const ASK_EVERY: Duration = Duration::from_millis(200);
const DOUBT_EVERY: Duration = Duration::from_millis(DOUBT_AFTER_MS / 4);
/// How many doubts are resolved at a time with one coordinator.
const INQUIRIES_MAX: usize = 32;

/// The counts of the coordinators that a node leads. The duty keeps them in [`LocalNode::state`].
#[derive(Debug, Default)]
pub struct TransactionCounts(Mutex<Census>);

/// Work of the duty that is in flight at most once. If it fails, a leader gives it out again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Finish(Ticket),
    /// The doubts for one coordinator. A coordinator that does not answer holds up only its own transactions.
    Resolve(u32),
}

/// Where a directory has a participant.
#[derive(PartialEq)]
enum Location {
    Partition(EventLoop, GroupId),
    Coordinator(EventLoop, u32),
    Deleted,
    /// The directory is too old, or the participant was lost in the recovery of a cluster.
    Unknown,
}

impl TransactionCounts {
    /// The newest counts.
    pub fn get(&self) -> Census {
        *lock(&self.0)
    }
}

/// Starts the duty. A node without the Kafka API needs it too, because that node may lead a coordinator for a while.
pub fn start(node: &LocalNode) {
    if !node.is_standby() {
        node.spawn("Kafka verdicts", run(KafkaClient::new(node)));
    }
}

async fn run(client: KafkaClient) -> Result<(), Error> {
    while client.catalog(false).await?.coordinators.is_empty() {
        client.rest(CHECK_FOR_COORDINATORS_EVERY, Changing::CLUSTER).await;
    }
    let (counts, mut doubt_at) = (client.state::<TransactionCounts>(), Duration::ZERO);
    let (mut in_flight, (done, mut ended)) = (SortedSet::new(), mpsc::unbounded_channel());
    loop {
        let with_doubts = doubt_at <= client.uptime();
        let unfinished = client.unfinished(with_doubts).await?;
        if with_doubts {
            doubt_at = client.uptime() + DOUBT_EVERY;
        }
        *lock(&counts.0) = unfinished.counts;
        let mut begin = |job: Job, work: BoxFuture<'static, ()>| {
            if in_flight.insert(job) {
                let done = done.clone();
                client.spawn("Kafka verdicts", work.map(move |()| done.send(job)));
            }
        };
        for ending in unfinished.endings {
            begin(Job::Finish(ending.verdict.ticket), finish(client.clone(), ending).boxed());
        }
        let mut by_coordinator = SortedMap::<_, Vec<_>>::new();
        for doubt in unfinished.doubts {
            by_coordinator.entry(doubt.0.coordinator).or_default().push(doubt);
        }
        for (coordinator, doubts) in by_coordinator {
            begin(Job::Resolve(coordinator), resolve(client.clone(), doubts).boxed());
        }
        let is_done =
            in_flight.is_empty() && unfinished.counts.ongoing + unfinished.counts.ending == 0;
        // Doubts arise from time alone.
        let doubts_are_due = client.sleep(doubt_at.saturating_sub(client.uptime()).max(ASK_EVERY));
        until(doubts_are_due, client.rest_if(is_done, ASK_EVERY, Changing::SHARDS)).await;
        while let Ok(job) = ended.try_recv() {
            in_flight.remove(&job);
        }
    }
}

async fn finish(client: KafkaClient, ending: Ending) {
    if let Ok(completion) = client.finish_transaction(&ending).await {
        completion.await.ok();
    }
}

async fn resolve(client: KafkaClient, doubts: Vec<(Ticket, Participant)>) {
    let resolve = |(ticket, participant)| client.resolve_doubt(ticket, participant).map(drop);
    stream::iter(doubts).for_each_concurrent(INQUIRIES_MAX, resolve).await;
}

impl KafkaClient {
    /// Delivers a verdict to all participants of its transaction, and then asks the coordinator to complete it.
    ///
    /// The result gives the coordinator's reply. It need not be awaited: later requests from this node follow it.
    ///
    /// # Errors
    /// If a participant has not confirmed. The coordinator's node then tries again.
    pub async fn finish_transaction(
        &self,
        ending: &Ending,
    ) -> Result<impl Future<Output = Result<Reply, Failure>> + use<>, Failure> {
        let confirmed = match ending.is_tentative {
            true => self.confirm(ending).await?,
            false => None,
        };
        let ending = confirmed.as_ref().unwrap_or(ending);
        self.deliver(ending.verdict, &ending.participants).await?;
        Ok(self.ask_coordinator(Request::new(&ending.id, Command::Complete(ending.verdict.ticket))))
    }

    /// Asks what has become of a transaction, and tells a participant if its verdict will not come otherwise.
    ///
    /// # Errors
    /// If either shard has not answered.
    pub async fn resolve_doubt(&self, ticket: Ticket, of: Participant) -> Result<(), Failure> {
        let inquiry = Request::for_shard(ticket.coordinator, Command::Inquire(ticket));
        match self.ask_coordinator(inquiry).await? {
            Reply::Verdict(verdict) => self.deliver(verdict, &[of]).await,
            _ => Ok(()),
        }
    }

    /// The work of all event loops. It fails if the node has stopped.
    async fn unfinished(&self, with_doubts: bool) -> Result<Unfinished, Error> {
        let mut all = self.call(GetUnfinished { with_doubts }).await?;
        for other in self.loops().skip(1) {
            let more =
                self.call_loop(other, GetUnfinished { with_doubts }).await.unwrap_or_default();
            all.endings.extend(more.endings);
            all.doubts.extend(more.doubts);
            all.counts += more.counts;
        }
        Ok(all)
    }

    /// Has a coordinator that has lost entries adopt the verdict that participants have got from those. Returns the ending to go
    /// on with; none below the feature level for that.
    async fn confirm(&self, ending: &Ending) -> Result<Option<Ending>, Failure> {
        let catalog = self.catalog(true).await.map_err(|_| Failure::Unavailable)?;
        if !catalog.stores_verdicts() {
            return Ok(None);
        }
        let (ticket, mut asked, mut answers) = (ending.verdict.ticket, Vec::new(), Vec::new());
        for participant in &ending.participants {
            if !self.mutants().has("confirms_without_asking_participants") {
                asked.extend(self.recall(ticket, &locate(participant, &catalog.cluster)));
            }
        }
        for answer in asked {
            answers.push(answer.await);
        }
        let verdict = ending.verdict_after(&answers).ok_or(Failure::Unavailable)?;
        match self.ask_coordinator(Request::new(&ending.id, Command::Confirm(verdict))).await? {
            Reply::Ending(confirmed) => Ok(Some(confirmed)),
            // Another node has completed it.
            Reply::Done(()) => Ok(Some(Ending { participants: Vec::new(), ..ending.clone() })),
            _ => Err(Failure::Unavailable),
        }
    }

    /// Asks all participants together. One that fails does not keep the others waiting.
    async fn deliver(&self, verdict: Verdict, participants: &[Participant]) -> Result<(), Failure> {
        let mut catalog = self.cached_catalog();
        if participants.iter().any(|it| locate(it, &catalog.cluster) == Location::Unknown) {
            catalog = self.catalog(true).await.map_err(|_| Failure::Unavailable)?;
        }
        let (mut answers, mut is_done) = (Vec::new(), true);
        for participant in participants {
            answers.extend(self.settle(verdict, &locate(participant, &catalog.cluster)));
        }
        for answer in answers {
            is_done &= answer.await;
        }
        is_done.then_some(()).ok_or(Failure::Unavailable)
    }

    /// Sends a verdict now, unless the participant is gone. The future says whether the participant has confirmed.
    fn settle(&self, verdict: Verdict, to: &Location) -> Option<BoxFuture<'static, bool>> {
        Some(match *to {
            Location::Partition(event_loop, group) => {
                let request = log::Request::Routed(group, Routed::Settle(verdict));
                self.ask_partitions(event_loop, request)
                    .map(|it| it == Ok(log::Reply::Settled))
                    .boxed()
            }
            Location::Coordinator(event_loop, shard) => {
                let call = AskCoordinator(Request::for_shard(shard, Command::Settle(verdict)));
                self.call_shard(event_loop, call).map(|it| it == Ok(Reply::Done(()))).boxed()
            }
            Location::Deleted | Location::Unknown => return None,
        })
    }

    /// Asks a participant for its stored outcome now, unless it is gone. The future gives an answer for `verdict_after`.
    fn recall(
        &self,
        ticket: Ticket,
        of: &Location,
    ) -> Option<BoxFuture<'static, Option<Option<bool>>>> {
        Some(match *of {
            Location::Partition(event_loop, group) => {
                let request = log::Request::Routed(group, Routed::Recall(ticket));
                Box::pin(self.ask_partitions(event_loop, request).map(|reply| match reply {
                    Ok(log::Reply::Recalled(outcome)) => Some(outcome),
                    _ => None,
                }))
            }
            Location::Coordinator(event_loop, shard) => {
                let call = AskCoordinator(Request::for_shard(shard, Command::Recall(ticket)));
                Box::pin(self.call_shard(event_loop, call).map(|reply| match reply {
                    Ok(Reply::Verdict(verdict)) => Some(Some(verdict.commits)),
                    Ok(Reply::Pending(())) => Some(None),
                    _ => None,
                }))
            }
            Location::Deleted | Location::Unknown => return None,
        })
    }
}

fn locate(participant: &Participant, cluster: &ClusterView) -> Location {
    let directory = &cluster.directory;
    let shards = match participant.is_partition() {
        false => directory.coordinators(),
        true => match directory
            .topic(&participant.topic)
            .into_iter()
            .chain(directory.topics())
            .find(|it| it.serial == participant.serial)
        {
            Some(topic) => &topic.shards[..],
            None if directory.topics_created() >= participant.serial => return Location::Deleted,
            None => return Location::Unknown,
        },
    };
    let Some(shard) = shards.get(participant.index as usize) else { return Location::Unknown };
    match participant.is_partition() {
        true => Location::Partition(cluster.loop_of_partition(shard), shard.group()),
        false => Location::Coordinator(cluster.loop_of_partition(shard), participant.index),
    }
}
