//! Group commit for hot keys.
//!
//! A lock is held for several commits, so one key could take only some hundred transactions a second. A transaction that wants a
//! key of one in flight from this node joins that one's *lane*. All that have gathered there run next, one after the other, as a
//! single transaction. If that is refused, each runs alone.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::lock;
use quorate_redis::collection::{Collection, ListAction};
use quorate_redis::footprint::Footprint;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Reply};
use quorate_redis_transaction::{ScriptSite, WaitLimits};
use tokio::time::timeout;

use super::cluster::Coordinator;
use super::group::{self, Executor, Member};
use crate::keyspace::{Asking, Keyspace};

/// The most commands and bytes of a transaction that joins a lane, and the most transactions that run together.
const COMMANDS_MAX: usize = 128;
const BYTES_MAX: usize = 64 << 10;
const GROUP_MAX: usize = 64;
/// After this time the next group begins beside a slow one. The wait of a client can end only when its group has begun.
const ROUND_MAX: Duration = Duration::from_secs(1);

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
    member: Member,
    footprint: Footprint,
}

impl Lanes {
    pub(super) fn new(shards: Arc<dyn Keyspace>, pool_bytes: usize) -> Self {
        Lanes {
            coordinator: Arc::new(Coordinator::new(shards, pool_bytes)),
            table: Mutex::default(),
        }
    }

    async fn run(self: Arc<Self>, lane: u64) {
        let mut keys = Vec::new();
        loop {
            let Some(group) = lock(&self.table).next_group(lane, &mut keys) else { return };
            let mut running = Box::pin(group::run(self.coordinator.clone(), group, None));
            if timeout(ROUND_MAX, &mut running).await.is_err() {
                tokio::spawn(running);
            }
        }
    }
}

impl Executor for Lanes {
    fn transact(
        self: Arc<Self>,
        request: Command,
        site: ScriptSite,
        limits: WaitLimits,
    ) -> Asking<'static, Reply> {
        // A lane would not notice that a pool's pipelines have lost their patience.
        let is_of_pool = matches!(request, Command::Batch(_)) && !limits.cancellations.is_empty();
        let footprint = (site == ScriptSite::Coordinator && !is_of_pool && can_share(&request))
            .then(|| Footprint::of(&request));
        let Some(footprint) = footprint.filter(|footprint| !footprint.is_whole) else {
            return self.coordinator.clone().transact(request, site, limits);
        };
        Box::pin(async move {
            let (member, outcome) = Member::new(request, limits);
            if let Some(lane) = lock(&self.table).join(Waiting { member, footprint }) {
                tokio::spawn(self.clone().run(lane));
            }
            outcome.await
        })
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
    fn next_group(&mut self, lane: u64, keys: &mut Vec<Position>) -> Option<Vec<Member>> {
        for key in keys.drain(..) {
            self.by_key.remove(&key);
        }
        let mut waiting = self.waiting.remove(&lane).filter(|waiting| !waiting.is_empty())?;
        let group: Vec<Waiting> = waiting.drain(..waiting.len().min(GROUP_MAX)).collect();
        self.waiting.insert(lane, waiting);
        let wanted = group.iter().flat_map(|waiting| &waiting.footprint.keys);
        keys.extend(wanted.filter(|key| *self.by_key.entry(**key).or_insert(lane) == lane));
        Some(group.into_iter().map(|waiting| waiting.member).collect())
    }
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
        && commands.last() != Some(&Command::NO_TOUCH)
        && commands.len() <= COMMANDS_MAX
        && commands.iter().map(data_bytes).sum::<usize>() <= BYTES_MAX
}

/// The bytes of a command without the text of its script, which stays on this node.
fn data_bytes(command: &Command) -> usize {
    command.bytes() - command.as_call().map_or(0, |call| call.source.len())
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
