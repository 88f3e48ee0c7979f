//! A private copy of a store, which costs only what is written to it.

use std::time::Duration;

use quorate_engine::{AnyEngine, Engine, EngineError};

use super::memory::LargeData;
use super::steps::is_long_deletion;
use crate::command::{Command, UnixMillis};
use crate::cross_shard::WriteSet;
use crate::feed::Feed;
use crate::footprint::Footprint;
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::script::{self, Call, Cancellation, Data, Evaluator};
use crate::store::Store;
use crate::store::eviction::{UsedKeys, may_expand};
use crate::store::execute::Savepoint;
use crate::wire;

/// After how many bytes of commands the rest is left for another log entry.
const ENTRY_BYTES: usize = 1 << 20;

/// The state of a store at one moment, with tentative writes on top. It may be sent to another thread.
pub struct Fork {
    pub(super) store: Box<Store>,
    numbers: u64,
    /// The commands that have written, each with the encoded bytes of all up to it.
    writes: Vec<(Command, usize)>,
    used: UsedKeys,
    pub(super) large: Option<LargeData>,
    /// Whether its commands are a pipeline, which is sent again in smaller parts after a refusal.
    pub is_divisible: bool,
}

/// What a fork needs to run a script.
pub struct Scripting {
    /// The interpreter.
    pub evaluator: &'static dyn Evaluator,
    /// The time limit.
    pub time_max: Duration,
    /// The keys that the script may use.
    pub locked: Footprint,
    /// Whether the script may not begin with a write that adds data.
    pub is_out_of_memory: bool,
    /// Stops the script from outside.
    pub cancellation: Cancellation,
    /// Whether the coordinator can get replies that are longer than those of commands.
    pub allows_long_replies: bool,
}

/// A script that runs on a fork.
struct Running<'a> {
    fork: &'a mut Fork,
    scripting: &'a Scripting,
    before: (usize, Savepoint),
    /// The bytes of the writes before the script, and those of its longest write.
    earlier_bytes: usize,
    longest_bytes: usize,
    needs_more_keys: bool,
    passed_limit: Option<Refusal>,
    failure: Option<EngineError>,
}

impl Store {
    /// A fork of all that is applied, at `at` or at the store's time. Only a whole one can walk and count keys.
    pub fn fork(&mut self, at: UnixMillis, is_whole: bool) -> Fork {
        self.commit();
        let mut store = Box::new(Store::unloaded(AnyEngine::ReadOnly(self.engine.view())));
        store.meta = self.meta.clone();
        store.capturing.is_off = true;
        store.pending.lost = self.pending.lost.clone();
        store.mutants = self.mutants;
        store.changed = self.changed;
        store.read_bytes_max = self.read_bytes_max;
        store.survivors = self.survivors.clone();
        store.meta.now = at.max(self.meta.now);
        if is_whole {
            store.counts = self.counts.clone();
        }
        store.begin();
        let (writes, used) = (Vec::new(), UsedKeys::default());
        Fork { store, numbers: self.meta.numbers, writes, used, large: None, is_divisible: false }
    }

    /// A fork for [`Fork::predict`]. It has the time of a transaction, even if the store's time has moved on since the grant.
    pub fn fork_at(&mut self, at: UnixMillis) -> Fork {
        let mut fork = self.fork(at, false);
        fork.store.meta.now = at;
        fork
    }

    /// As [`Store::read`], unless the read would hold up the event loop. Then it must be repeated on a fork.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn read_briefly(
        &self,
        at: UnixMillis,
        command: &Command,
    ) -> Result<Option<Reply>, EngineError> {
        self.pending.budget.begin_slice();
        let reply = self.read(at, command);
        (!self.pending.budget.end_slice()).then_some(reply).transpose()
    }

    /// The replies to reads of keys that have been locked since a fork was made, at its time. They are those of the fork, which
    /// cannot use the engine's cache. None if one is long or fails: then they must be repeated on the fork.
    pub fn read_locked(&mut self, at: UnixMillis, reads: &[Command]) -> Option<Reply> {
        let batch = Command::Batch(reads.to_vec());
        let reply = self.at_time(at, |store| store.read_briefly(at, &batch)).ok()??;
        let Reply::List(replies) = &reply else { return None };
        let has_failed = |reply: &Reply| matches!(reply, Reply::Moved(_) | Reply::Refused(_));
        (replies.len() == reads.len() && !replies.iter().any(has_failed)).then_some(reply)
    }

    /// The reply to a [`Command::Guarded`] whose watched keys have changed. `at` may be before the store's time if they have been
    /// locked since.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn check_watches(
        &self,
        at: UnixMillis,
        request: &Command,
    ) -> Result<Option<Reply>, EngineError> {
        self.pending.budget.reset();
        self.guard(at, request)
    }
}

impl Fork {
    /// A fork without keys, which owns all slots.
    pub fn empty(at: UnixMillis) -> Fork {
        Store::in_memory().fork(at, true)
    }

    /// Its time.
    pub fn now(&self) -> UnixMillis {
        self.store.meta.now
    }

    /// As [`Store::changes`].
    pub fn changes(&self) -> u64 {
        self.store.changed
    }

    /// Moves its time before all deadlines, so that reads find all that is stored.
    pub fn keep_expired(&mut self) {
        self.store.meta.now = UnixMillis(0);
    }

    /// Moves its time forward. To be called before the first command.
    pub fn advance(&mut self, at: UnixMillis) {
        self.store.meta.now = at.max(self.now());
    }

    /// Lets its commands count the subscribers that a shard has now.
    pub fn see_subscribers(&mut self, feed: &Feed) {
        self.store.feed = feed.subscriptions();
    }

    /// As [`Store::read`].
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn read(&self, command: &Command) -> Result<Reply, EngineError> {
        self.store.read(self.now(), command)
    }

    /// Evaluates single commands, and answers as a [`Run`](crate::cross_shard::Run).
    ///
    /// # Errors
    /// If the engine could not be read. The fork must not be used after that, nor after a reply that is no list.
    pub fn run(
        &mut self,
        commands: &[Command],
        scripting: Option<&Scripting>,
    ) -> Result<Reply, EngineError> {
        self.store.participation = Some(0);
        let (mut replies, mut bytes) = (Vec::with_capacity(commands.len()), 0);
        let mut elements = 0;
        self.begin_replies(scripting.is_some_and(|it| it.allows_long_replies));
        self.used.begin(commands);
        for command in commands {
            let (reply, is_aborted) = match command.as_call().zip(scripting) {
                Some((call, scripting)) => self.call(call, scripting)?,
                None => (self.single(command)?, false),
            };
            if is_aborted || reply.is_beyond_limit() || matches!(reply, Reply::Moved(_)) {
                return Ok(reply);
            }
            if self.is_divisible
                && may_expand(command)
                && self.store.needs_admission(self.store.pending.budget.charges().0)
            {
                return Ok(Reply::Refused(Refusal::OverBudget));
            }
            bytes += reply.bytes();
            elements += reply.elements();
            replies.push(reply);
            if let Err(refusal) =
                self.admit_replies((bytes, elements), replies.len() < commands.len())
            {
                return Ok(Reply::Refused(refusal));
            }
        }
        Ok(Reply::List(replies))
    }

    /// As [`Fork::run`], unless that would hold up the event loop. Then the fork is as it was.
    ///
    /// # Errors
    /// As [`Fork::run`].
    pub fn run_briefly(&mut self, commands: &[Command]) -> Result<Option<Reply>, EngineError> {
        if commands.iter().any(Command::has_call) {
            return Ok(None);
        }
        let before = self.savepoint();
        self.store.pending.budget.begin_slice();
        let reply = self.run(commands, None);
        let may_be_long = self.has_memory() && reply == Ok(Reply::Refused(Refusal::AnswerTooLong));
        if self.store.pending.budget.end_slice() || may_be_long {
            self.roll_back_to(before);
            return Ok(None);
        }
        reply.map(Some)
    }

    /// As [`Fork::run`] for a fork's only writes, if all are [blind](Command::is_blind_set) and fit into one entry. They are not
    /// evaluated, so no command may follow.
    pub fn accept_blind_sets(&mut self, commands: &[Command]) -> Option<Reply> {
        let store = &self.store;
        let succeeds = |it: &Command| {
            it.is_blind_set() && it.level() <= store.rules() && store.refuse(it).is_none()
        };
        let bytes: usize = commands.iter().map(|it| it.bytes() + size_of::<Command>()).sum();
        // From this level on, no budget refuses a prepared write.
        let is_unlimited = store.rules() >= StoreLevel::Packed;
        if !is_unlimited
            || !self.writes.is_empty()
            || bytes > ENTRY_BYTES
            || !commands.iter().all(succeeds)
        {
            return None;
        }
        self.writes.extend(commands.iter().map(|command| (command.clone(), bytes)));
        Some(Reply::List(vec![Reply::Done; commands.len()]))
    }

    /// Evaluates commands whose writes will never be logged, and returns the last reply. None if they are long, or fail.
    /// Nothing is rolled back then, so the fork is useless unless all were reads.
    pub fn predict(&mut self, commands: &[Command]) -> Option<Reply> {
        if commands.iter().any(|command| command.has_call() || command.level() > self.store.rules())
        {
            return None;
        }
        self.store.participation = Some(0);
        self.store.pending.budget.begin_slice();
        let succeeds =
            |reply: &Reply| !reply.is_beyond_limit() && !matches!(reply, Reply::Moved(_));
        let mut last = None;
        for command in commands {
            last = self.evaluate(command).ok().filter(succeeds);
            if last.is_none() {
                break;
            }
        }
        if self.store.pending.budget.end_slice() { None } else { last }
    }

    /// Evaluates a command whose writes will never be logged, with the limits that it would have alone.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn compute(&mut self, command: &Command) -> Result<Reply, EngineError> {
        self.store.participation = Some(0);
        self.store.pending.budget.renew();
        self.store.execute_whole(command)
    }

    /// Keeps only the writes; no command may follow. While a fork sees the engine, each write there has to copy a part of it.
    pub fn close(&mut self) {
        self.store.engine = AnyEngine::ReadOnly(AnyEngine::in_memory().view());
    }

    /// The keys that its scripts have used since the last call.
    pub fn take_used(&mut self) -> UsedKeys {
        std::mem::take(&mut self.used)
    }

    /// How many commands have written.
    pub fn writes(&self) -> usize {
        self.writes.len()
    }

    /// Whether one of them adds data.
    pub fn grows_data(&self) -> bool {
        self.writes.iter().any(|(command, _)| command.takes_room())
    }

    /// The writes after the first so many that fit into one log entry. The caller fills in what a fork does not know.
    pub fn write_set(&self, skipped: usize) -> WriteSet {
        let rest = self.writes.get(skipped..).unwrap_or_default();
        let end = rest.first().map_or(0, |(_, bytes)| bytes + ENTRY_BYTES);
        let writes =
            rest.iter().take_while(|(_, bytes)| *bytes <= end).map(|(command, _)| command.clone());
        WriteSet {
            at: self.now(),
            numbers: self.numbers,
            writes: writes.collect(),
            ..WriteSet::default()
        }
    }

    fn written_bytes(&self) -> usize {
        self.writes.last().map_or(0, |(_, bytes)| *bytes)
    }

    fn savepoint(&mut self) -> (usize, Savepoint) {
        (self.writes.len(), self.store.savepoint())
    }

    fn roll_back_to(&mut self, (writes, savepoint): (usize, Savepoint)) {
        self.writes.truncate(writes);
        self.store.roll_back_to(savepoint);
    }

    pub(super) fn evaluate(&mut self, command: &Command) -> Result<Reply, EngineError> {
        self.store.passed.set(0);
        if self.store.visits_any_number() {
            // The replicas apply the writes one by one, with heartbeats in between.
            self.store.pending.budget.renew_work();
        }
        if self.has_memory() {
            self.store.pending.budget.cover_written();
        }
        self.store.set_unlogged(command.is_read());
        let reply = self.store.execute_single(command);
        self.store.set_unlogged(false);
        let reply = reply?;
        self.store.feed.roll_back_to(0);
        Ok(reply)
    }

    /// Evaluates a command, and keeps it for the log if it writes.
    pub(super) fn single(&mut self, command: &Command) -> Result<Reply, EngineError> {
        if command.level() > self.store.rules() {
            return Ok(Reply::Refused(Refusal::Unsupported));
        }
        if self.store.visits_any_number()
            && is_long_deletion(command)
            && self.store.refuse(command).is_none()
        {
            return self.in_steps(command);
        }
        if let Some(reply) = self.remove_if_heavy(command)? {
            return Ok(reply);
        }
        self.in_one_piece(command)
    }

    /// As [`Fork::single`], unless the store finds the command too long.
    pub(super) fn in_one_piece(&mut self, command: &Command) -> Result<Reply, EngineError> {
        let reply = self.evaluate(command)?;
        if reply == Reply::Refused(Refusal::Slow) {
            return self.in_steps(command);
        }
        if reply == Reply::Refused(Refusal::AnswerTooLong) && command.is_read() {
            return self.read_with_memory(command);
        }
        if !command.is_read() && !reply.is_beyond_limit() {
            let mut command = command.clone();
            self.store.shorten_search(&mut command, &reply);
            let bytes = self.written_bytes() + wire::encode_command(&command).len();
            if let Err(refusal) = self.admit_writes(bytes + size_of_val(&self.writes[..])) {
                return Ok(Reply::Refused(refusal));
            }
            self.writes.push((command, bytes));
        }
        Ok(reply)
    }

    /// Returns the reply, and whether the script is aborted.
    fn call(&mut self, call: &Call, scripting: &Scripting) -> Result<(Reply, bool), EngineError> {
        let mut running = Running {
            before: self.savepoint(),
            earlier_bytes: self.written_bytes(),
            longest_bytes: 0,
            fork: self,
            scripting,
            needs_more_keys: false,
            passed_limit: None,
            failure: None,
        };
        let evaluation = scripting.evaluator.evaluate(
            call,
            &mut running,
            scripting.time_max + call.extra_time(),
        );
        let reply = match evaluation.reply {
            _ if running.needs_more_keys => Reply::Keys { keys: Vec::new(), next: None },
            Reply::Keys { .. } => Reply::Refused(Refusal::OtherShard),
            reply => reply,
        };
        running.failure.map_or(Ok((reply, evaluation.is_aborted)), Err)
    }
}

impl Data for Running<'_> {
    fn now(&self) -> UnixMillis {
        self.fork.now()
    }

    fn level(&self) -> StoreLevel {
        self.fork.store.rules()
    }

    fn cancellation(&self) -> Option<Cancellation> {
        Some(self.scripting.cancellation.clone())
    }

    fn restart(&mut self) {
        self.fork.roll_back_to(self.before.clone());
    }

    fn carry_out(&mut self, mut command: Command) -> Option<Reply> {
        if let Some(moved @ Reply::Moved(_)) = self.fork.store.refuse(&command) {
            return Some(moved);
        }
        if command.asks_about_accesses() {
            // The coordinator runs the script instead, and sends the question to the event loop.
            return Some(Reply::Refused(Refusal::OtherShard));
        }
        if !self.scripting.locked.is_whole
            && !self.scripting.locked.covers(&Footprint::of(&command))
        {
            self.needs_more_keys = true;
            return None;
        }
        if self.scripting.is_out_of_memory && command.needs_memory() && self.fork.writes.is_empty()
        {
            return Some(Reply::Refused(Refusal::OutOfMemory));
        }
        self.fork.used.add(&self.fork.store, &mut command);
        // No coordinator adds the other shards to a command on all keys.
        let participation = self.fork.store.participation.take();
        let reply = self.fork.single(&command);
        self.fork.store.participation = participation;
        let reply = reply.map_err(|error| self.failure = Some(error)).ok()?;
        self.longest_bytes = self.longest_bytes.max(command.bytes());
        let bytes_max =
            self.earlier_bytes + script::written_bytes_max(self.level(), self.longest_bytes);
        let is_within_limits = !reply.is_beyond_limit()
            && (self.fork.store.visits_any_number() || self.fork.written_bytes() <= bytes_max);
        self.passed_limit = match reply {
            Reply::Refused(refusal) if refusal.is_limit() => Some(refusal),
            _ => None,
        };
        let is_worded = matches!(reply, Reply::Refused(Refusal::OtherShard | Refusal::Eventual));
        (is_within_limits || is_worded).then_some(reply)
    }

    fn passed_limit(&self) -> Option<Refusal> {
        self.passed_limit
    }
}
