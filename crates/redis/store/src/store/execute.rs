//! Executes requests within their limits. A batch ends early, and a transaction aborts whole.
//!
//! Below [`StoreLevel::Bounded`] nothing is charged or rolled back, and a transaction skips the commands that pass a limit. Old
//! log entries and old replicas depend on that.

use quorate_engine::EngineError;

use super::Store;
use super::cross_shard::{is_divisible, is_long_deletion};
use super::databases::Databases;
use super::eviction::may_expand;
use crate::collection::ELEMENTS_MAX;
use crate::command::{Command, SHORT_BATCH_BYTES, UnixMillis};
use crate::large::overhead_bytes;
use crate::level::StoreLevel;
use crate::reply::{ANSWER_BYTES_MAX, Refusal, Reply};

/// After how many bytes of replies a batch ends early: with the longest reply behind them, all fit into a message.
pub(super) const BATCH_BYTES: usize = ANSWER_BYTES_MAX / 2;

/// The reply to a single command, and what its request has used so far.
pub(super) struct Executed {
    pub(super) reply: Reply,
    /// See [`Store::passed`].
    pub(super) passed: u64,
    /// Whether the rest of a batch is left for another entry.
    pub(super) ends_batch: bool,
}

/// What bounds a batch or a transaction.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    level: StoreLevel,
    answer_bytes_max: usize,
    /// Whether it is a read that is bounded only by its reply.
    is_free_read: bool,
}

/// A state within the present entry to which the store can roll back.
#[derive(Clone)]
pub(super) struct Savepoint {
    records: usize,
    counts: usize,
    garbage: usize,
    watches: usize,
    events: usize,
    captured: usize,
    author: u64,
    numbers: u64,
    databases: Databases,
    reserved: usize,
    evicted_keys: u64,
    expired_keys: u64,
}

impl Store {
    /// Executes the request of a log entry.
    pub(super) fn execute(&mut self, request: &Command) -> Result<Reply, EngineError> {
        if let Some(reply) = self.guard(self.meta.now, request)? {
            return Ok(reply);
        }
        let limits = self.limits();
        let bounds_reads = self.rules() >= StoreLevel::CrossShard && !request.is_read();
        let execute = |store: &mut Self, command: &Command| match bounds_reads && command.is_read()
        {
            true => store.execute_logged_read(command),
            false => store.execute_single(command),
        };
        if let Command::Batch(_) = request {
            let mut expanded_bytes = 0;
            return each(request, limits, |command| {
                self.pending.budget.renew();
                let reply = self.atomically(|store| execute(store, command))?;
                let mut executed = self.executed(reply);
                if may_expand(command) {
                    expanded_bytes += self.pending.budget.charges().0;
                    executed.ends_batch |= self.needs_admission(expanded_bytes);
                }
                Ok(executed)
            });
        }
        self.atomically(|store| {
            each(request, limits, |command| {
                execute(store, command).map(|reply| store.executed(reply))
            })
        })
    }

    /// Executes a read that shares its entry with a write. A long one is left to a transaction, which logs only the writes.
    fn execute_logged_read(&mut self, command: &Command) -> Result<Reply, EngineError> {
        self.pending.budget.begin_logged_read();
        let reply = self.execute_single(command);
        if self.pending.budget.end_logged_read() {
            Ok(Reply::Refused(Refusal::Slow))
        } else {
            reply
        }
    }

    /// Executes a request that only reads.
    pub(super) fn execute_read(
        &self,
        now: UnixMillis,
        request: &Command,
    ) -> Result<Reply, EngineError> {
        let budget = &self.pending.budget;
        budget.reset();
        self.passed.set(0);
        if let Some(reply) = self.guard(now, request)? {
            return Ok(reply);
        }
        each(request, self.limits(), |command| {
            if let Command::Batch(_) = request {
                budget.renew();
            }
            budget.set_charging(self.is_bounded());
            budget.finish(self.answer(now, command)).map(|reply| self.executed(reply))
        })
    }

    /// Executes one command, and charges it. The caller rolls it back if the reply [aborts](Store::aborts).
    pub(super) fn execute_single(&mut self, command: &Command) -> Result<Reply, EngineError> {
        let (_, earlier_work) = self.pending.budget.charges();
        self.defers_long_write = is_divisible(command);
        let reply = self.execute_whole(command);
        self.defers_long_write = false;
        // On a fork each command, and each part of a deletion, has its own limit of work.
        let fits_on_fork = matches!(reply, Ok(Reply::Refused(Refusal::OverBudget)))
            && self.visits_any_number()
            && self.pending.budget.is_only_work_spent()
            && (earlier_work > 0 || is_long_deletion(command));
        if fits_on_fork { Ok(Reply::Refused(Refusal::Slow)) } else { reply }
    }

    /// As [`Store::execute_single`], however long the command takes.
    pub(super) fn execute_whole(&mut self, command: &Command) -> Result<Reply, EngineError> {
        self.pending.budget.set_charging(self.is_bounded());
        let reply = self.carry_out(command);
        self.pending.budget.finish(reply)
    }

    /// Begins or ends a read that no other replica repeats. A long one leaves the event loop, so its work needs no limit.
    pub(super) fn set_unlogged(&self, is_unlogged: bool) {
        self.is_unlogged.set(is_unlogged);
        self.pending.budget.set_unlimited(is_unlogged && self.visits_any_number());
    }

    pub(super) fn limits(&self) -> Limits {
        Limits {
            level: self.rules(),
            answer_bytes_max: self.answer_bytes_max(),
            is_free_read: self.is_unlogged.get() && self.visits_any_number(),
        }
    }

    /// Whether a reply aborts its command, and the script or transaction around it.
    pub(super) fn aborts(&self, reply: &Reply) -> bool {
        self.is_bounded() && reply.is_beyond_limit()
    }

    pub(super) fn savepoint(&mut self) -> Savepoint {
        self.pending.mark();
        Savepoint {
            records: self.pending.changes(),
            counts: self.counts.changes(),
            garbage: self.garbage.changes(),
            watches: self.watches.changes(),
            events: self.feed.staged(),
            captured: self.capturing.changes(),
            author: self.changes.author,
            numbers: self.meta.numbers,
            databases: self.meta.databases.clone(),
            reserved: self.reserved_before.len(),
            evicted_keys: self.meta.limit.evicted_keys,
            expired_keys: self.meta.expirations.expired_keys,
        }
    }

    /// Rolls back all writes and events after a savepoint. What they have used of the limits stays used.
    pub(super) fn roll_back_to(&mut self, savepoint: Savepoint) {
        self.pending.roll_back_to(savepoint.records);
        self.counts.roll_back_to(savepoint.counts);
        self.garbage.roll_back_to(savepoint.garbage);
        self.watches.roll_back_to(savepoint.watches);
        self.feed.roll_back_to(savepoint.events);
        self.roll_back_capture_to(savepoint.captured);
        self.changes = Default::default();
        self.changes.author = savepoint.author;
        self.meta.numbers = savepoint.numbers;
        self.meta.databases = savepoint.databases;
        self.roll_back_reserved(savepoint.reserved);
        self.meta.limit.evicted_keys = savepoint.evicted_keys;
        self.meta.expirations.expired_keys = savepoint.expired_keys;
    }

    fn atomically(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<Reply, EngineError>,
    ) -> Result<Reply, EngineError> {
        let before = self.savepoint();
        self.capturing.begin_transaction();
        let reply = run(self)?;
        if self.aborts(&reply) {
            self.roll_back_to(before);
        }
        Ok(reply)
    }

    fn executed(&self, reply: Reply) -> Executed {
        let ends_batch = self.pending.budget.is_step_spent() || self.must_not_be_overtaken(&reply);
        Executed { reply, passed: self.passed.get(), ends_batch }
    }

    /// Whether the command with this reply will be sent again, so that the later commands of its batch must wait for it.
    pub(super) fn must_not_be_overtaken(&self, reply: &Reply) -> bool {
        reply.is_redirect() && self.rules() >= StoreLevel::CrossShard
    }
}

/// Executes a single command, or each command of a batch or transaction. The reply to an aborted transaction is a refusal, and
/// the caller rolls it back.
pub(super) fn each(
    request: &Command,
    limits: Limits,
    mut execute: impl FnMut(&Command) -> Result<Executed, EngineError>,
) -> Result<Reply, EngineError> {
    match request {
        Command::Batch(commands) => batch(commands, request.is_short_batch(), execute),
        Command::Transaction(commands) | Command::Guarded { commands, .. } => {
            let reply = transaction(commands, limits, execute)?;
            let is_short = commands.first() == Some(&Command::KEEP_SHORT) && request.is_read();
            Ok(match is_short.then(|| reply.memory()) {
                Some(memory) if memory > SHORT_BATCH_BYTES => {
                    Reply::List(vec![Reply::Integer(memory as i64)])
                }
                _ => reply,
            })
        }
        command => Ok(execute(command)?.reply),
    }
}

fn batch(
    commands: &[Command],
    is_short: bool,
    mut execute: impl FnMut(&Command) -> Result<Executed, EngineError>,
) -> Result<Reply, EngineError> {
    let (mut replies, mut bytes) = (Vec::with_capacity(commands.len()), 0);
    for command in commands {
        let Executed { reply, passed, ends_batch } = execute(command)?;
        bytes += if is_short { reply.memory() } else { reply.bytes() };
        if is_short && bytes > SHORT_BATCH_BYTES {
            replies[0] = Reply::Integer(reply.memory() as i64);
            break;
        }
        replies.push(reply);
        if (ends_batch || bytes > BATCH_BYTES || passed > ELEMENTS_MAX) && !command.is_signature() {
            break;
        }
    }
    Ok(Reply::List(replies))
}

/// Whether the replies of a transaction leave no room for another. An element takes memory even if it has no bytes.
pub(super) fn is_too_long_to_go_on(bytes: usize, elements: u64, answer_bytes_max: usize) -> bool {
    elements > 2 * ELEMENTS_MAX && bytes + overhead_bytes(elements) > BATCH_BYTES + answer_bytes_max
}

fn transaction(
    commands: &[Command],
    Limits { level, answer_bytes_max, is_free_read }: Limits,
    mut execute: impl FnMut(&Command) -> Result<Executed, EngineError>,
) -> Result<Reply, EngineError> {
    let mut replies = Vec::with_capacity(commands.len());
    let (mut bytes, mut passed, mut elements) = (0, 0, 0);
    let is_bounded = level >= StoreLevel::Bounded;
    for command in commands {
        let is_full = match is_bounded {
            true => is_free_read && is_too_long_to_go_on(bytes, elements, answer_bytes_max),
            false => bytes > BATCH_BYTES && command.gives_values(),
        };
        let reply = if is_full {
            Reply::Refused(Refusal::AnswerTooLong)
        } else if !is_free_read && passed > ELEMENTS_MAX && command.level() > StoreLevel::Strings {
            Reply::Refused(match level {
                _ if level >= StoreLevel::Unbounded => Refusal::Slow,
                _ if is_bounded => Refusal::TransactionTooLong,
                _ => Refusal::TooManyElements,
            })
        } else {
            let executed = execute(command)?;
            passed = executed.passed;
            executed.reply
        };
        bytes += reply.bytes();
        elements += if is_free_read { reply.elements() } else { 0 };
        if is_bounded && reply.is_beyond_limit() {
            return Ok(reply);
        }
        if is_bounded && bytes > BATCH_BYTES + answer_bytes_max {
            return Ok(Reply::Refused(Refusal::AnswerTooLong));
        }
        replies.push(reply);
    }
    Ok(Reply::List(replies))
}
