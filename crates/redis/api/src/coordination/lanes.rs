//! Group commit for hot keys.
//!
//! A lock is held for several commits, so one key could take only some hundred transactions a second. A transaction that wants a
//! key of one in flight from this node joins that one's *lane*. All that have gathered there run next, one after the other, as a
//! single transaction. If that is refused, each runs alone.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex};

use quorate_frontend::spans::{self, SpanContext};
use quorate_redis::collection::{Collection, ListAction};
use quorate_redis::footprint::Footprint;
use quorate_redis::script::Cancellation;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Reply};
use quorate_redis_transaction::ScriptSite;
use tokio::sync::oneshot;

use super::cluster::Coordinator;
use crate::keyspace::{Keyspace, Unavailable};
use crate::mutex::lock;

/// The most commands and bytes of a transaction that joins a lane, and the most transactions that run together.
const COMMANDS_MAX: usize = 128;
const BYTES_MAX: usize = 64 << 10;
const GROUP_MAX: usize = 64;

pub(super) struct Lanes {
    pub(super) coordinator: Arc<Coordinator>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The lane that has each key in flight.
    by_key: HashMap<Position, u64>,
    waiting: HashMap<u64, VecDeque<Waiting>>,
    last_lane: u64,
}

struct Waiting {
    request: Command,
    footprint: Footprint,
    cancellation: Option<Cancellation>,
    outcome: oneshot::Sender<Result<Reply, Unavailable>>,
    span: Option<SpanContext>,
}

impl Lanes {
    pub(super) fn new(shards: Arc<dyn Keyspace>) -> Self {
        Lanes { coordinator: Arc::new(Coordinator::new(shards)), table: Mutex::default() }
    }

    pub(super) async fn execute(
        self: &Arc<Self>,
        request: Command,
        site: ScriptSite,
        cancellation: Option<Cancellation>,
    ) -> Result<Reply, Unavailable> {
        let footprint = (site == ScriptSite::Coordinator && can_share(&request))
            .then(|| Footprint::of(&request));
        let Some(footprint) = footprint.filter(|footprint| !footprint.is_whole) else {
            return self.coordinator.execute(&request, site, Vec::from_iter(cancellation)).await;
        };
        let (outcome, awaited) = oneshot::channel();
        if let Some(lane) = lock(&self.table).join(Waiting {
            request,
            footprint,
            cancellation,
            outcome,
            span: spans::current(),
        }) {
            tokio::spawn(self.clone().run(lane));
        }
        awaited.await.unwrap_or_else(|_| Err(Unavailable::Unknown("the node has stopped".into())))
    }

    async fn run(self: Arc<Self>, lane: u64) {
        let mut keys = Vec::new();
        loop {
            let Some(group) = lock(&self.table).next_group(lane, &mut keys) else { return };
            match <[Waiting; 1]>::try_from(group) {
                Ok([only]) => run_alone(self.coordinator.clone(), only).await,
                Err(group) => self.run_together(group).await,
            }
        }
    }

    async fn run_together(&self, group: Vec<Waiting>) {
        let all = Command::Batch(
            group.iter().flat_map(|waiting| waiting.request.commands()).cloned().collect(),
        );
        let cancellations = group.iter().filter_map(|it| it.cancellation.clone()).collect();
        let executing = self.coordinator.execute(&all, ScriptSite::Coordinator, cancellations);
        match spans::within(group.iter().find_map(|it| it.span), executing).await {
            Ok(Reply::List(replies)) => {
                let mut replies = replies.into_iter();
                for Waiting { request, outcome, .. } in group {
                    let reply =
                        request.reply_of(replies.by_ref().take(request.commands().len()).collect());
                    outcome.send(Ok(reply)).ok();
                }
            }
            Err(unknown @ Unavailable::Unknown(_)) => {
                for waiting in group {
                    waiting.outcome.send(Err(unknown.clone())).ok();
                }
            }
            _ => {
                for waiting in group {
                    tokio::spawn(run_alone(self.coordinator.clone(), waiting));
                }
            }
        }
    }
}

impl Table {
    /// Adds a transaction to a lane. Returns the lane if it is a new one, which the caller must run.
    fn join(&mut self, waiting: Waiting) -> Option<u64> {
        let known = waiting.footprint.keys.iter().find_map(|key| self.by_key.get(key));
        if let Some(lane) = known.and_then(|lane| self.waiting.get_mut(lane)) {
            lane.push_back(waiting);
            return None;
        }
        self.last_lane += 1;
        self.by_key.extend(waiting.footprint.keys.iter().map(|key| (*key, self.last_lane)));
        self.waiting.insert(self.last_lane, [waiting].into());
        Some(self.last_lane)
    }

    /// The transactions that a lane runs next, or none if it ends. `keys` are those that it has in flight.
    fn next_group(&mut self, lane: u64, keys: &mut Vec<Position>) -> Option<Vec<Waiting>> {
        for key in keys.drain(..) {
            self.by_key.remove(&key);
        }
        let mut waiting = self.waiting.remove(&lane).filter(|waiting| !waiting.is_empty())?;
        let group: Vec<Waiting> = waiting.drain(..waiting.len().min(GROUP_MAX)).collect();
        self.waiting.insert(lane, waiting);
        let wanted = group.iter().flat_map(|waiting| &waiting.footprint.keys);
        keys.extend(wanted.filter(|key| *self.by_key.entry(**key).or_insert(lane) == lane));
        Some(group)
    }
}

async fn run_alone(
    coordinator: Arc<Coordinator>,
    Waiting { request, cancellation, outcome, span, .. }: Waiting,
) {
    let cancellations = Vec::from_iter(cancellation);
    let executing = coordinator.execute(&request, ScriptSite::Coordinator, cancellations);
    outcome.send(spans::within(span, executing).await).ok();
}

/// Whether a request means the same as a part of a batch, and is a short write. Reads share their locks anyway.
fn can_share(request: &Command) -> bool {
    let commands = request.commands();
    let needs_own_round = match request {
        Command::Guarded { versions, .. } if !versions.is_empty() => true,
        Command::Guarded { .. } | Command::Transaction(_) => {
            request.has_call() || repeats_a_push(commands)
        }
        _ => false,
    };
    !needs_own_round
        && !request.is_read()
        && request.as_block().is_none()
        && !commands.first().is_some_and(Command::is_signature)
        && commands.len() <= COMMANDS_MAX
        && commands.iter().map(Command::bytes).sum::<usize>() <= BYTES_MAX
}

/// Whether two commands push to one key. In a batch, a blocked client's element would be missing from the second length.
fn repeats_a_push(commands: &[Command]) -> bool {
    let mut pushed = HashSet::new();
    commands.iter().any(|command| match command.unwrapped().1 {
        Command::Collection(Collection::List { key, action: ListAction::Push { .. } }) => {
            !pushed.insert(key)
        }
        _ => false,
    })
}
