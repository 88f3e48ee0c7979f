//! Has the shards execute the commands of a pipeline.
//!
//! On the first port a client's commands take effect in their order. Those in a row for one shard are one batch. A pipeline that
//! changes its shard often runs as one transaction, and so does a command with keys in several shards. A [run](crate::run) comes
//! here only with what the shared batches have left of it.
//!
//! Where the order between shards does not matter, each shard gets its part at the same time (`parallel.rs`).
//!
//! A command without a key, such as `PUBLISH`, goes to the shard of the first slot. A command is sent again only if it certainly
//! did not happen: its slot has moved, its key is locked, or its shard has left it to a transaction. `waiting.rs` ends
//! the wait for a lock.

mod long_keys;
mod parallel;
mod reply_memory;
mod waiting;
mod whole;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_frontend::memory::Reservation;
use quorate_redis::dump::Dump;
use quorate_redis::extended::Extended;
use quorate_redis::{Command, Refusal, Reply, Slot};
use quorate_redis_transaction::ScriptSite;
use tokio::time::{Instant, sleep};

use crate::answer::{self, Form};
use crate::batcher::{BATCHES_MAX, Shared};
use crate::keyspace::{Keyspace, Topology, Unavailable};
use crate::operation::Keyed;
use crate::port::Port;
use crate::resp::value::Value;
use crate::service::Service;
pub(crate) use long_keys::LongKeys;
use reply_memory::{ask_short, can_keep_short, memory_of};
use waiting::Waiting;
pub(crate) use whole::{Watched, run_whole, watch};

/// For how long a command follows a slot that moves.
const MOVED_FOR: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(5);
/// The most commands and bytes of one batch, so that it fits into an entry of the log with its longest command.
const BATCH_COMMANDS: usize = 1024;
const BATCH_BYTES: usize = 8 << 20;

/// A command of the pipeline, or what one shard does of it.
struct Part {
    /// The place of its command in the pipeline.
    place: usize,
    /// Which of the command's keys it has, if it is one of several.
    keys: Option<Vec<usize>>,
    command: Command,
    is_split: bool,
    /// Set once its shard has left it to a transaction.
    site: Option<ScriptSite>,
    /// Whether a transaction has executed it, so that its reply counts, whatever that is.
    is_final: bool,
    /// The memory for its reply, if that was left out for its length.
    reply_bytes: Option<usize>,
}

/// How the next commands are sent.
enum Route {
    /// So many go to the shard of a slot.
    Shard(Slot, usize),
    /// So many are one transaction.
    Transaction(usize),
    Parallel,
}

/// What is known of the reply to a command.
enum Outcome {
    Reply(Reply),
    Failed(Unavailable),
}

/// Commands that have arrived together.
pub(crate) struct Pipeline {
    /// For each command that the client was not told of yet, how it is told, and what is known of it.
    commands: VecDeque<(Form, Option<Outcome>)>,
    /// How many the client was told of.
    told: usize,
    /// What is still to be done, in order.
    parts: Vec<Part>,
    /// The most commands of one batch.
    batch_max: usize,
    is_ordered: bool,
    has_failed_write: bool,
    /// False below feature level 9.
    has_transactions: bool,
    /// Since when a slot has been moving.
    moved_at: Option<Instant>,
    /// What shared batches have made of the first commands, until it is taken in.
    shared: Option<Box<Shared>>,
    /// None for the node's own requests.
    memory: Option<Reservation>,
    long_keys: Option<Arc<LongKeys>>,
    /// Whether a long reply was predicted, so that a short one corrects the prediction.
    has_prediction: bool,
    /// The counted memory of the replies that the client was not told of yet.
    untaken_bytes: usize,
    waiting: Waiting,
}

impl Pipeline {
    /// Commands whose order matters only within a shard.
    pub(crate) fn new(commands: Vec<Keyed>) -> Self {
        let part = |(place, Keyed { command, is_split, .. })| Part {
            place,
            keys: None,
            command,
            is_split,
            site: None,
            is_final: false,
            reply_bytes: None,
        };
        Pipeline {
            commands: commands.iter().map(|keyed| (keyed.form, empty(keyed))).collect(),
            parts: commands.into_iter().enumerate().map(part).collect(),
            told: 0,
            batch_max: BATCH_COMMANDS,
            is_ordered: false,
            has_failed_write: false,
            has_transactions: true,
            moved_at: None,
            shared: None,
            memory: None,
            long_keys: None,
            has_prediction: false,
            untaken_bytes: 0,
            waiting: Waiting::new(),
        }
    }

    /// The pipeline of a client. An import numbers its commands, and needs no other order.
    pub(crate) fn of_client(port: Port, commands: Vec<Keyed>) -> Self {
        let is_import = |keyed: &Keyed| matches!(keyed.command.unwrapped().1, Command::Extended(it) if matches!(**it, Extended::Dump(Dump::Import { .. })));
        Pipeline {
            is_ordered: port == Port::Any && !commands.iter().all(is_import),
            ..Pipeline::new(commands)
        }
    }

    /// Makes transactions of the scripts that a leader would only send back. That saves a round, with its entry of the log.
    fn skip_leaders(&mut self, service: &Service) {
        for part in &mut self.parts {
            if part.command.has_call() && service.coordinated.expects_several_shards(&part.command)
            {
                part.site = Some(ScriptSite::Coordinator);
            }
        }
    }

    /// The same pipeline, after its first commands have been in shared batches.
    pub(crate) fn after(self, shared: Option<Shared>) -> Self {
        Pipeline { shared: shared.filter(|it| !it.is_empty()).map(Box::new), ..self }
    }

    /// Takes the outcome of those batches in. The commands that did not happen are left.
    async fn take_shared(&mut self, shared: Shared, keyspace: &dyn Keyspace) {
        let Shared { mut replies, failure } = shared;
        let count = replies.len();
        let reply = if count > 1 { Some(Reply::List(replies)) } else { replies.pop() };
        if let Some(reply) = reply {
            self.take_first(count, Ok(reply));
        }
        if let Some((count, error)) = failure {
            self.take_first(count, Err(error));
        }
        if self.waiting.needs_check() {
            self.check_wait(keyspace).await;
        }
        if self.has_failed_write && self.is_ordered {
            keyspace.break_pipeline();
        }
    }

    /// What the client is told of the next command.
    pub(crate) async fn next(&mut self, keyspace: &dyn Keyspace) -> Value {
        let (form, outcome) = self.next_outcome(keyspace).await;
        told(outcome, form)
    }

    async fn next_outcome(&mut self, keyspace: &dyn Keyspace) -> (Form, Option<Outcome>) {
        while self.is_next_open() {
            self.advance(keyspace).await;
        }
        self.take_outcome()
    }

    /// As [`Pipeline::next`], for a command that is not [open](Pipeline::is_next_open).
    pub(crate) fn take_next(&mut self) -> Value {
        let (form, outcome) = self.take_outcome();
        told(outcome, form)
    }

    fn take_outcome(&mut self) -> (Form, Option<Outcome>) {
        self.told += 1;
        let (form, outcome) = self.commands.pop_front().unwrap_or_default();
        if self.untaken_bytes > 0 {
            self.untaken_bytes = self.untaken_bytes.saturating_sub(memory_of(&outcome));
        }
        (form, outcome)
    }

    /// Whether the next command has no outcome yet.
    pub(crate) fn is_next_open(&self) -> bool {
        self.parts.first().is_some_and(|part| part.place == self.told)
    }

    fn outcome(&mut self, place: usize) -> &mut Option<Outcome> {
        &mut self.commands[place - self.told].1
    }
}

fn told(outcome: Option<Outcome>, form: Form) -> Value {
    match outcome {
        Some(Outcome::Reply(reply)) => answer::value(reply, form),
        Some(Outcome::Failed(error)) => answer::unavailable(&error),
        None => Value::error("ERR the command has no reply"),
    }
}

/// The outcome of a command to which its parts add; none for a command that is carried out whole.
fn empty(keyed: &Keyed) -> Option<Outcome> {
    let reply = match keyed.command.unwrapped().1 {
        _ if !keyed.is_split => return None,
        Command::GetMany { keys } => Reply::List(vec![Reply::Missing; keys.len()]),
        Command::SetMany { .. } | Command::SetExpiring { .. } => Reply::Done,
        _ => Reply::Integer(0),
    };
    Some(Outcome::Reply(reply))
}

impl Pipeline {
    /// Has the shards execute some of the parts, and takes the replies in.
    async fn advance(&mut self, keyspace: &dyn Keyspace) {
        if let Some(shared) = self.shared.take() {
            return Box::pin(self.take_shared(*shared, keyspace)).await;
        }
        let permit = match self.window() {
            None => None,
            Some(window) => match window.try_enter() {
                None => Some(window.clone().enter().await),
                permit => permit,
            },
        };
        let alone = self.needed_alone();
        let predicted = if alone.is_none() { self.predict() } else { 0 };
        // A batch that waits for its memory must not hold up the others.
        let permit = permit.filter(|_| alone.is_none() && predicted == 0);
        let has_room = predicted == 0 || Box::pin(self.reserve_next(predicted)).await;
        let (topology, parts_before) = (keyspace.topology(), self.parts.len());
        let moved = match alone {
            None if !has_room => None,
            None => self.send(keyspace, &topology, false).await,
            Some(bytes) => Box::pin(self.send_alone(keyspace, &topology, bytes)).await,
        };
        self.count_replies();
        if let Some(permit) = permit {
            permit.finish(self.untaken_bytes);
        }
        // Until the topology has a split, most batches have a key of the other half. A pause after each would add up.
        match moved.filter(|_| self.parts.len() >= parts_before) {
            Some(slot) => Box::pin(self.follow(slot)).await,
            None => self.moved_at = None,
        }
        if self.waiting.needs_check() {
            Box::pin(self.check_wait(keyspace)).await;
        }
        if !self.parts.is_empty() {
            self.waiting.since = std::time::Instant::now();
        }
        if self.has_failed_write && self.is_ordered {
            keyspace.break_pipeline();
        }
    }

    /// Sends only the next part, once there is so much memory for its reply.
    async fn send_alone(
        &mut self,
        keyspace: &dyn Keyspace,
        topology: &Topology,
        bytes: usize,
    ) -> Option<Slot> {
        if !self.reserve_next(bytes).await {
            return None;
        }
        let rest = self.parts.split_off(1);
        let moved = self.send(keyspace, topology, bytes > 0).await;
        self.parts.extend(rest);
        moved
    }

    /// Sends the next parts. Returns a slot that has moved.
    async fn send(
        &mut self,
        keyspace: &dyn Keyspace,
        topology: &Topology,
        is_reserved: bool,
    ) -> Option<Slot> {
        match self.route(topology) {
            Route::Shard(slot, count) => {
                let is_short =
                    !is_reserved && can_keep_short(&self.parts[..count]) && self.must_keep_short(1);
                let reply = match is_short {
                    true => ask_short(keyspace, slot, &mut self.parts[..count]).await?,
                    false => keyspace.ask(slot, batch(&self.parts[..count])).await,
                };
                self.take_first(count, reply)
            }
            // Boxed here and below, because a future is as large as its largest branch, and is copied for every command.
            Route::Transaction(count) => {
                Box::pin(self.transact(count, keyspace, is_reserved)).await
            }
            Route::Parallel => Box::pin(self.ask_shards(topology, keyspace, is_reserved)).await,
        }
    }

    fn route(&self, topology: &Topology) -> Route {
        let slot_of = |part: &Part| part.command.slot().unwrap_or(Slot::FIRST);
        let needs_transaction =
            |part: &Part| part.site.is_some() || topology.spans_shards(&part.command);
        let (first, slot) = (&self.parts[0], slot_of(&self.parts[0]));
        let Some(shard) = topology.place_of(slot).filter(|_| self.has_transactions) else {
            return Route::Parallel;
        };
        if self.parts.len() == 1 || !self.is_ordered || first.site == Some(ScriptSite::Leader) {
            return match self.parts.len() {
                _ if needs_transaction(first) => Route::Transaction(1),
                1 => Route::Shard(slot, 1),
                _ => Route::Parallel,
            };
        }
        let next = &self.parts[..batch_length(&self.parts, self.batch_max)];
        let shards = next
            .iter()
            .map(|part| topology.place_of(slot_of(part)).filter(|_| !needs_transaction(part)));
        let in_a_row = shards.clone().take_while(|it| *it == Some(shard)).count();
        let mut rest: Vec<Option<usize>> = shards.skip(in_a_row).collect();
        rest.dedup();
        if rest.len() < BATCHES_MAX && !rest.contains(&None) {
            Route::Shard(slot, in_a_row)
        } else {
            Route::Transaction(next.len())
        }
    }

    /// Executes the first parts as one transaction.
    async fn transact(
        &mut self,
        count: usize,
        keyspace: &dyn Keyspace,
        is_reserved: bool,
    ) -> Option<Slot> {
        let site = self.parts[0].site.unwrap_or(ScriptSite::Coordinator);
        let request = batch(&self.parts[..count]);
        let reply = match self.waiting.of_round(keyspace) {
            Some(wait) => keyspace.transact_within(request, site, wait).await,
            None => keyspace.transact(request, site).await,
        };
        if !is_reserved && reply.as_ref().is_ok_and(|reply| self.defer_reads(count, reply)) {
            return None;
        }
        match reply {
            Err(error) if error.is_before_upgrade() => self.has_transactions = false,
            Err(error)
                if (error.lasting_code().is_some() || error.has_part_before_upgrade())
                    && count > 1 =>
            {
                self.batch_max = 1
            }
            // The first commands may need no locked key.
            Err(error) if error.ends_wait() && !error.is_abandoned() && count > 1 => {
                self.batch_max = 1
            }
            // A limit of one command, or of all together, must not fail the others.
            Ok(Reply::Refused(_)) if count > 1 => self.batch_max = count.div_ceil(4),
            reply => {
                self.parts[..count].iter_mut().for_each(|part| part.is_final = true);
                return self.take_first(count, reply);
            }
        }
        None
    }

    /// As [`Pipeline::take`], for the first parts.
    fn take_first(&mut self, count: usize, reply: Result<Reply, Unavailable>) -> Option<Slot> {
        let rest = self.parts.split_off(count);
        let parts = std::mem::take(&mut self.parts);

        let moved = self.take(parts, reply);
        self.parts.extend(rest);
        moved
    }

    /// Waits a moment for a slot that moves, or gives up the rest.
    async fn follow(&mut self, slot: Slot) {
        if self.moved_at.get_or_insert_with(Instant::now).elapsed() < MOVED_FOR {
            return sleep(PAUSE).await;
        }
        let error = Unavailable::NotDone(format!("no shard takes slot {slot}"));
        for part in std::mem::take(&mut self.parts) {
            self.fail(&part, &error);
        }
    }

    fn fail(&mut self, part: &Part, error: &Unavailable) {
        self.has_failed_write |=
            !part.command.is_read() && !error.is_before_upgrade() && error.lasting_code().is_none();
        *self.outcome(part.place) = Some(Outcome::Failed(error.clone()));
    }

    /// Takes the reply to a batch in. What has no reply did not happen, and is left. Returns a slot that has moved.
    fn take(&mut self, parts: Vec<Part>, reply: Result<Reply, Unavailable>) -> Option<Slot> {
        let (only, several) = match reply {
            // One command that is too new for the cluster, or needs space, must not fail the others.
            Err(error)
                if (error.is_before_upgrade() || error.lasting_code().is_some())
                    && parts.len() > 1 =>
            {
                self.batch_max = 1;
                (None, Vec::new())
            }
            Err(error) => {
                for part in parts {
                    self.fail(&part, &error);
                }
                if error.ends_wait() {
                    self.waiting.refusal = Some(error);
                }
                return None;
            }
            // A shorter batch needs fewer keys to be free at one time.
            Ok(Reply::Refused(Refusal::Locked)) => {
                if self.waiting.should_divide() {
                    self.batch_max = parts.len().div_ceil(2);
                }
                self.waiting.note_returned(&parts);
                (None, Vec::new())
            }
            Ok(Reply::List(replies)) if parts.len() > 1 => (None, replies),
            Ok(reply) => (Some(reply), Vec::new()),
        };
        let mut replies = only.into_iter().chain(several);
        let mut moved = None;
        for part in parts {
            match replies.next() {
                None => self.parts.push(part),
                Some(Reply::Refused(refusal @ (Refusal::OtherShard | Refusal::Slow)))
                    if !part.is_final =>
                {
                    let site = if refusal == Refusal::Slow {
                        ScriptSite::Leader
                    } else {
                        ScriptSite::Coordinator
                    };
                    self.parts.push(Part { site: Some(site), ..part });
                }
                Some(reply) => match slot_moved(&reply, &part.command) {
                    Some(slot) => {
                        moved = Some(slot);
                        self.parts.push(part);
                    }
                    None => {
                        self.note_reply(&part, &reply);
                        add(self.outcome(part.place), part, reply);
                    }
                },
            }
        }
        moved
    }
}

/// How many of a shard's parts go into its next batch. A transaction is sent by itself.
fn batch_length(parts: &[Part], commands_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |part: &&Part| {
        bytes += part.command.bytes();
        let is_whole = matches!(part.command, Command::Transaction(_) | Command::Guarded { .. });
        bytes <= BATCH_BYTES && !is_whole
    };
    parts.iter().take(commands_max).take_while(fits).count().max(1)
}

fn batch(parts: &[Part]) -> Command {
    match parts {
        [part] => part.command.clone(),
        parts => Command::Batch(parts.iter().map(|part| part.command.clone()).collect()),
    }
}

/// The slot that has moved, if the command did not happen for that reason.
fn slot_moved(reply: &Reply, command: &Command) -> Option<Slot> {
    match (reply, command) {
        (Reply::Moved(slot), _) => Some(*slot),
        // It has one slot, so all of its commands have moved.
        (Reply::List(replies), Command::Transaction(_)) => {
            replies.iter().find_map(|reply| match reply {
                Reply::Moved(slot) => Some(*slot),
                _ => None,
            })
        }
        _ => None,
    }
}

/// Adds a part's reply to that of its command. An error stays.
fn add(outcome: &mut Option<Outcome>, part: Part, reply: Reply) {
    match (outcome, reply) {
        (Some(Outcome::Failed(_) | Outcome::Reply(Reply::Refused(_))), _) => {}
        (Some(Outcome::Reply(Reply::List(all))), Reply::List(some)) if part.is_split => {
            let places = part.keys.unwrap_or_else(|| (0..some.len()).collect());
            for (place, reply) in places.into_iter().zip(some) {
                all[place] = reply;
            }
        }
        (Some(Outcome::Reply(Reply::Integer(sum))), Reply::Integer(more)) => *sum += more,
        (outcome, reply) => *outcome = Some(Outcome::Reply(reply)),
    }
}
