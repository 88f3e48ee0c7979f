//! Sends the pipelines across shards of many connections as one [series](Series), if this node has all shards to itself.
//!
//! That takes one call to the event loop and at most one sync, as a batch for one shard does.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join;
use quorate_core::lock;
use quorate_redis::Command;
use quorate_redis_transaction::Series;
use quorate_runtime::batching::gather;
use tokio::sync::oneshot;

use super::{Batcher, Shared};
use crate::keyspace::Topology;

/// Gathering ends with so many pipelines.
const PIPELINES_MAX: usize = 256;
/// For how long no series is tried after a shard has refused the first step of one. Some reasons last, such as a memory limit.
const PAUSE: Duration = Duration::from_millis(50);

/// The pipelines that wait for the next series.
#[derive(Default)]
pub(super) struct NextSeries {
    /// While there are any, one task is about to send them.
    waiting: Vec<Pipeline>,
    /// The end of the pause for writes, and of that for reads.
    paused_until: [Option<Instant>; 2],
}

type Pipeline = (Vec<Command>, oneshot::Sender<Shared>);

impl Batcher {
    /// Whether commands that the batcher [takes](Batcher::takes) may join a series.
    pub(crate) fn takes_series(&self, commands: &[Command], topology: &Topology) -> bool {
        let is_read = commands.first().is_some_and(Command::is_read);
        let is_paused = || {
            let paused_until = &mut lock(&self.series).paused_until[usize::from(is_read)];
            paused_until.take_if(|until| *until < Instant::now());
            paused_until.is_some()
        };
        topology.is_alone() && commands.iter().all(|it| Series::takes(it, is_read)) && !is_paused()
    }

    /// Adds such commands to the next series.
    pub(crate) async fn join_series(self: &Arc<Self>, commands: Vec<Command>) -> Shared {
        let ((sender, shared), count) = (oneshot::channel(), commands.len());
        {
            let waiting = &mut lock(&self.series).waiting;
            waiting.push((commands, sender));
            if waiting.len() == 1 {
                // It runs behind the connections that are ready now.
                tokio::spawn(self.clone().send_next_series());
            }
        }
        shared.await.unwrap_or_else(|_| Shared::stopped(count))
    }

    async fn send_next_series(self: Arc<Self>) {
        let is_read = |(commands, _): &Pipeline| commands.first().is_some_and(Command::is_read);
        let writes = lock(&self.series).waiting.iter().filter(|it| !is_read(it)).count();
        gather(writes, PIPELINES_MAX, || lock(&self.series).waiting.len()).await;
        let mut reads = std::mem::take(&mut lock(&self.series).waiting);
        let writes = reads.extract_if(.., |it| !is_read(it)).collect();
        join(self.send_series(reads, true), self.send_series(writes, false)).await;
    }

    async fn send_series(&self, pipelines: Vec<Pipeline>, is_read: bool) {
        if pipelines.is_empty() {
            return;
        }
        let mut series = Series::new(self.keyspace.topology().slot_ranges(), is_read);
        let add = |(commands, sender): Pipeline| {
            series.add(commands);
            sender
        };
        let senders: Vec<_> = pipelines.into_iter().map(add).collect();
        let outcomes: Vec<Shared> = match self.keyspace.ask_series(series.send()).await {
            Ok(of_steps) => {
                if of_steps.is_empty() {
                    let until = Instant::now() + PAUSE;
                    lock(&self.series).paused_until[usize::from(is_read)] = Some(until);
                }
                let replies = series.receive(of_steps).into_iter();
                replies.map(|replies| Shared { replies, failure: None }).collect()
            }
            Err(error) => series.lengths().map(|it| Shared::failed(it, error.clone())).collect(),
        };
        for (sender, shared) in senders.into_iter().zip(outcomes) {
            // Its connection may have ended.
            let _ = sender.send(shared);
        }
    }
}
