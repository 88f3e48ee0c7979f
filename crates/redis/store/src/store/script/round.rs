//! Evaluates requests with scripts against the store, notes what they write, and takes all of it back.
//!
//! The store is a function of its commands and their times. So the writes, applied to the same state at the same time, do exactly
//! what the scripts saw them do. A command that chooses by chance brings its seed.

use std::cell::Cell;
use std::time::Duration;

use quorate_engine::EngineError;

use crate::collection::ELEMENTS_MAX;
use crate::command::{Command, UnixMillis};
use crate::eviction::Policy;
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::script::{Call, Data, Evaluator, Round, written_bytes_max};
use crate::store::Store;
use crate::store::eviction::{Evictor, UsedKeys};
use crate::store::execute::{BATCH_BYTES, Executed, Savepoint, each};
use crate::wire;

/// A round takes no further request once it has used this part of a limit. The last request has all the rest.
const SHARE: u32 = 16;

/// The part of a round's time after which a script is left to a transaction, which runs it off the event loop.
const SLICE_SHARE: u32 = 8;

/// Says whether the keys of a command are free of locks.
type IsFree<'a> = &'a mut dyn FnMut(&Command) -> bool;

/// What a shard's leader adds to a round.
#[derive(Default)]
pub struct Leader<'a> {
    /// With this, a script that is slow or meets a lock gets a [redirect](Reply::is_redirect).
    pub is_free: Option<IsFree<'a>>,
    /// Knows the accesses to keys, and learns those of the round.
    pub evictor: Option<&'a mut Evictor>,
}

/// A round that is being evaluated.
struct Evaluating<'a> {
    store: &'a mut Store,
    evaluator: &'a dyn Evaluator,
    time_max: Duration,
    /// None where no transaction can take a script over.
    is_free: Option<IsFree<'a>>,
    must_end: &'a Cell<bool>,
    evictor: Option<&'a Evictor>,
    used: &'a mut UsedKeys,
    round: Round,
    /// The bytes of the writes.
    written_bytes: usize,
    /// The bytes of the longest write.
    longest_bytes: usize,
    /// The bytes of the replies to the writes.
    replied_bytes: usize,
    /// How many writes the round had when the present script began.
    writes_before_script: usize,
    /// The state of the store at that moment.
    before_script: Savepoint,
    /// Whether the present script may add data beyond the memory limit.
    allows_oom: bool,
    /// Whether a request has named its author. That holds to the end of the entry, so no other request may follow.
    is_signed: bool,
    passed_limit: Option<Refusal>,
    /// Why the engine could not be read during a script.
    failure: Option<EngineError>,
}

impl Store {
    /// Evaluates the first request, and as many more as fit into a round. The store is left as it was. All scripts together
    /// run for at most `time_max`.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn evaluate<'a>(
        &mut self,
        at: UnixMillis,
        requests: impl IntoIterator<Item = &'a Command>,
        evaluator: &dyn Evaluator,
        time_max: Duration,
    ) -> Result<Round, EngineError> {
        let (leader, must_end) = (Leader::default(), Cell::new(false));
        self.evaluate_beside_locks(at, requests, evaluator, time_max, leader, &must_end)
    }

    /// Keys are evicted after a round. A shard that is far beyond its share has none to evict, or can't keep up.
    pub fn is_out_of_memory(&self) -> bool {
        if !self.is_limited() {
            return false;
        }
        if let Some(is_full) = self.meta.limit.is_keyspace_full {
            return is_full;
        }
        let usage = self.usage();
        let evicts = usage.settings.policy != Policy::NoEviction;
        let slack = if evicts { usage.share_bytes / 2 } else { 0 };
        usage.used_bytes > usage.share_bytes.saturating_add(slack)
    }

    /// As [`Store::evaluate`], at a leader.
    /// Once `must_end` is set, the round ends with the present script, command or transaction.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn evaluate_beside_locks<'a>(
        &mut self,
        at: UnixMillis,
        requests: impl IntoIterator<Item = &'a Command>,
        evaluator: &dyn Evaluator,
        time_max: Duration,
        Leader { is_free, evictor }: Leader<'_>,
        must_end: &Cell<bool>,
    ) -> Result<Round, EngineError> {
        let before = self.meta.now;
        self.meta.now = before.max(at);
        self.begin();
        let mut used = UsedKeys::default();
        let evaluating = Evaluating {
            round: Round { at: self.meta.now, ..Round::default() },
            before_script: self.savepoint(),
            is_free: is_free.map(|is_free| is_free as IsFree<'_>),
            must_end,
            evictor: evictor.as_deref(),
            used: &mut used,
            store: self,
            evaluator,
            time_max,
            written_bytes: 0,
            longest_bytes: 0,
            replied_bytes: 0,
            writes_before_script: 0,
            allows_oom: false,
            is_signed: false,
            passed_limit: None,
            failure: None,
        };
        let round = evaluating.run(requests);
        self.roll_back();
        if let Some(evictor) = evictor {
            evictor.note_used(self, self.meta.now, used);
        }
        self.meta.now = before;
        round
    }
}

impl Evaluating<'_> {
    fn run<'a>(
        mut self,
        requests: impl IntoIterator<Item = &'a Command>,
    ) -> Result<Round, EngineError> {
        let mut bytes = 0;
        for request in requests {
            let reply = self.request(request)?;
            bytes += reply.bytes();
            self.round.replies.push(reply);
            if self.is_full() || self.is_signed || bytes > BATCH_BYTES {
                break;
            }
        }
        Ok(self.round)
    }

    fn is_full(&self) -> bool {
        self.must_end.get()
            || self.round.spent > self.time_max / SHARE
            || self.written_bytes.max(self.replied_bytes) > BATCH_BYTES / SHARE as usize
            || self.store.passed.get() > ELEMENTS_MAX / u64::from(SHARE)
            || self.store.pending.budget.is_step_spent()
            || self.store.needs_admission(self.store.pending.budget.charges().0)
    }

    fn request(&mut self, request: &Command) -> Result<Reply, EngineError> {
        if matches!(request, Command::Guarded { .. }) && self.is_locked(request) {
            return Ok(Reply::Refused(Refusal::OtherShard));
        }
        if let Some(reply) = self.store.guard(self.round.at, request)? {
            return Ok(reply);
        }
        self.used.begin(request.commands());
        if self.store.is_bounded()
            && matches!(request, Command::Transaction(_) | Command::Guarded { .. })
        {
            return self.atomically(|this| this.transaction(request));
        }
        each(request, self.store.limits(), |command| {
            self.atomically(|this| this.command(command)).map(|reply| self.executed(reply))
        })
    }

    /// Returns the reply to a transaction, and whether it is aborted. A script that is stopped aborts it.
    fn transaction(&mut self, request: &Command) -> Result<(Reply, bool), EngineError> {
        let reply = each(request, self.store.limits(), |command| {
            let (reply, is_aborted) = self.command(command)?;
            Ok(self.executed(match reply {
                // A script without keys has found that they are elsewhere.
                Reply::Keys { .. } if is_aborted && self.is_free.is_some() => {
                    Reply::Refused(Refusal::OtherShard)
                }
                _ if is_aborted && !reply.is_beyond_limit() => {
                    Reply::Refused(Refusal::ScriptAborted)
                }
                reply => reply,
            }))
        })?;
        Ok(self.with_verdict(reply))
    }

    /// Returns the reply to a call or another single command, and whether it is aborted.
    fn command(&mut self, command: &Command) -> Result<(Reply, bool), EngineError> {
        let Some(call) = command.as_call() else {
            if self.is_free.is_some() && command.is_read() {
                self.store.pending.budget.begin_slice();
            }
            let reply = self.single(command.clone());
            let reply =
                if self.store.pending.budget.end_slice() { Err(Refusal::Slow) } else { reply? };
            return Ok(self.with_verdict(reply.unwrap_or_else(Reply::Refused)));
        };
        match self.store.refuse(command) {
            Some(refused) => Ok(self.with_verdict(refused)),
            None => self.call(call),
        }
    }

    fn call(&mut self, call: &Call) -> Result<(Reply, bool), EngineError> {
        self.writes_before_script = self.round.writes.len();
        self.before_script = self.store.savepoint();
        self.allows_oom = call.allows_oom;
        let (evaluator, mut time_left) =
            (self.evaluator, self.time_max.saturating_sub(self.round.spent));
        if self.is_free.is_some() {
            time_left = time_left.min(self.time_max / SLICE_SHARE);
            self.store.pending.budget.begin_slice();
        }
        let evaluation = evaluator.evaluate(call, self, time_left);
        self.round.spent += evaluation.spent;
        let is_late =
            self.is_free.is_some() && evaluation.is_aborted && evaluation.spent >= time_left;
        if self.store.pending.budget.end_slice() || is_late {
            self.failure = None;
            return Ok((Reply::Refused(Refusal::Slow), true));
        }
        self.failure.take().map_or(Ok((evaluation.reply, evaluation.is_aborted)), Err)
    }

    /// Rolls back the writes of `run` if it says that it is aborted.
    fn atomically(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<(Reply, bool), EngineError>,
    ) -> Result<Reply, EngineError> {
        let (writes, savepoint) = (self.round.writes.len(), self.store.savepoint());
        let used = self.used.count();
        let (reply, is_aborted) = run(self)?;
        if is_aborted {
            self.used.truncate(used);
            self.roll_back_to(writes, savepoint);
        }
        Ok(reply)
    }

    fn roll_back_to(&mut self, writes: usize, savepoint: Savepoint) {
        self.round.writes.truncate(writes);
        self.round.written.truncate(writes);
        self.store.roll_back_to(savepoint);
    }

    fn with_verdict(&self, reply: Reply) -> (Reply, bool) {
        let is_aborted = self.store.aborts(&reply);
        (reply, is_aborted)
    }

    fn executed(&self, reply: Reply) -> Executed {
        let ends_batch = self.is_full() || self.store.must_not_be_overtaken(&reply);
        Executed { reply, passed: self.store.passed.get(), ends_batch }
    }

    fn is_locked(&mut self, command: &Command) -> bool {
        self.is_free.as_mut().is_some_and(|is_free| !is_free(command))
    }

    /// Carries out a command that is no call. It is refused where the transaction of all writes would refuse it.
    fn single(&mut self, mut command: Command) -> Result<Result<Reply, Refusal>, EngineError> {
        let has_forks = self.is_free.is_some() && self.store.visits_any_number();
        if self.store.passed.get() > ELEMENTS_MAX {
            return Ok(Err(if has_forks { Refusal::Slow } else { Refusal::TooManyElements }));
        }
        if self.is_locked(&command) {
            return Ok(Ok(Reply::Refused(Refusal::OtherShard)));
        }
        if let Some(evictor) = self.evictor {
            evictor.observe_tentatively(self.store, &mut command, self.used);
        }
        if command.is_read() {
            return self.store.execute_single(&command).map(Ok);
        }
        // The call itself has passed the node's gate for the level of scripts. Its writes have not.
        if command.level() > self.level() {
            return Ok(Err(Refusal::Unsupported));
        }
        // A write to a slot that has moved away would have the transaction of all writes refused.
        if let Some(refused) = self.store.refuse(&command) {
            return Ok(Ok(refused));
        }
        self.written_bytes += wire::encode_command(&command).len();
        self.longest_bytes = self.longest_bytes.max(command.bytes());
        if self.written_bytes > written_bytes_max(self.store.rules(), self.longest_bytes) {
            return Ok(Err(if has_forks { Refusal::Slow } else { Refusal::ValueTooLong }));
        }
        if self.replied_bytes > BATCH_BYTES {
            // A transaction logs the writes without collecting their replies.
            let can_defer = self.is_free.is_some() && self.store.rules().has_large_values();
            return Ok(if can_defer {
                Ok(Reply::Refused(Refusal::OtherShard))
            } else {
                Err(Refusal::AnswerTooLong)
            });
        }
        let reply = self.store.execute_single(&command)?;
        self.replied_bytes += reply.bytes();
        let is_of_state = command.as_message().is_none();
        self.is_signed |= command.is_signature();
        self.store.shorten_search(&mut command, &reply);
        self.round.writes.push(command);
        self.round.written.push(is_of_state.then(|| reply.clone()));
        Ok(Ok(reply))
    }
}

impl Data for Evaluating<'_> {
    fn now(&self) -> UnixMillis {
        self.round.at
    }

    fn level(&self) -> StoreLevel {
        self.store.rules().max(StoreLevel::Extended)
    }

    fn restart(&mut self) {
        self.roll_back_to(self.writes_before_script, self.before_script.clone());
    }

    fn carry_out(&mut self, command: Command) -> Option<Reply> {
        // As in Redis, a script that has begun to write may go on.
        let may_grow = self.allows_oom || self.round.writes.len() > self.writes_before_script;
        if command.needs_memory() && !may_grow && self.store.is_out_of_memory() {
            return Some(Reply::Refused(Refusal::OutOfMemory));
        }
        // A fork has memory for a longer reply.
        let may_read_more =
            command.is_read() && self.is_free.is_some() && self.store.visits_any_number();
        let reply = self.single(command).map_err(|error| self.failure = Some(error)).ok()?;
        self.passed_limit = match reply {
            // No single value is too long, but the writes together are.
            Err(Refusal::ValueTooLong) => None,
            Ok(Reply::Refused(Refusal::AnswerTooLong)) if may_read_more => Some(Refusal::Slow),
            Ok(Reply::Refused(refusal)) | Err(refusal) => Some(refusal).filter(|it| it.is_limit()),
            Ok(_) => None,
        };
        reply.ok().filter(|reply| {
            matches!(reply, Reply::Refused(Refusal::OtherShard | Refusal::Eventual))
                || !self.store.aborts(reply)
        })
    }

    fn passed_limit(&self) -> Option<Refusal> {
        self.passed_limit
    }
}
