//! How a write ends although others keep changing what it assumes.
//!
//! After a few conflicts it reserves all keys that it could read or write, and waits for the earlier holders of those. Then no
//! other write disturbs it (`ledger/reservations.rs` in `quorate-kv`'s store).
//!
//! A reservation ends with its write's commit, or when its task ends. A node renews the reservations of its running tasks, and
//! releases any others that have its name. Root's leader releases those of a node that has stopped renewing.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use quorate_core::{SortedMap, SortedSet};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::{Cover, Holder, Reservation, Span};
use quorate_kv::request::{KeyRange, Operation, TxnRequest};
use quorate_kv::store::Ledger;
use quorate_multiraft::Context;
use quorate_multiraft::tasks::CallId;
use quorate_raft::Index;
use quorate_root::Root;
use quorate_root::error::Error;

use crate::Ranges;
use crate::batches::Part;
use crate::tasks::{ATTEMPTS_MAX, Answer, Call, Task, not_done};

/// A write reserves after so many conflicts. One is enough if it has taken a fifth of a request's timeout by then.
const CONFLICTS_MAX: u32 = 2;
/// For how many timeouts of a request a write goes on, while the cluster answers and other writes are before it.
const TIMEOUTS_MAX: u32 = 6;
/// How often in a request's timeout a node renews its reservations, and after how many missed renewals they end.
const RENEWALS_PER_TIMEOUT: u32 = 10;
const RENEWALS_MISSED: u32 = 4;
/// How many spans a reservation has for what it reads, and for what it writes.
const SPANS_MAX: usize = 32;

/// What a task waits for.
#[derive(Clone, Copy)]
pub(crate) enum Wait {
    /// The turn of its own reservation.
    Turn(Holder),
    /// The end of another.
    End(Holder),
}

/// How the writes that a node has coordinated since its start got in each other's way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contention {
    /// Attempts that have met a conflict, or the reservation of another write.
    pub conflicts: u64,
    /// Writes that have asked for a reservation.
    pub reservations: u64,
    /// Writes that were refused after too many conflicts, or too long a wait.
    pub given_up: u64,
}

/// The tasks of this node that have asked for reservations.
#[derive(Default)]
pub(crate) struct Holders {
    running: RefCell<SortedSet<Holder>>,
    /// Those that have ended without a commit.
    ended: RefCell<Vec<Holder>>,
    pub(crate) contention: Cell<Contention>,
}

/// What a node keeps about the reservations in root.
#[derive(Default)]
pub(crate) struct Queue {
    /// The calls that wait for the end of each reservation, and since when.
    waiting: SortedMap<Holder, Vec<(CallId, Wait, Duration)>>,
    /// The last entry of root that they have seen.
    applied: Index,
    /// At root's leader: the count of each holding node's renewals, and since when it is that.
    renewals: SortedMap<u64, (u64, Duration)>,
}

impl Holders {
    /// The name under which a task commits, if it has asked for a reservation.
    pub(crate) fn find(&self, holder: Holder) -> Option<Holder> {
        self.running.borrow().get(&holder).copied()
    }

    /// Root has ended the reservation with a commit.
    pub(crate) fn committed(&self, holder: Holder) {
        self.running.borrow_mut().remove(&holder);
    }

    fn count(&self, counter: fn(&mut Contention) -> &mut u64) {
        let mut contention = self.contention.get();
        *counter(&mut contention) += 1;
        self.contention.set(contention);
    }

    /// A task has ended.
    pub(crate) fn end(&self, holder: Holder) {
        if self.running.borrow_mut().remove(&holder) {
            self.ended.borrow_mut().push(holder);
        }
    }
}

impl Task {
    /// As [`Task::attempts`], for a write. `claim` says what to reserve.
    pub(crate) async fn contend<T>(
        &self,
        claim: impl Fn() -> Reservation,
        mut attempt: impl AsyncFnMut(u32) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let count = |outcome: Result<T, Error>, counter: fn(&mut Contention) -> &mut u64| {
            if let Err(Error::Store(StoreError::Conflict)) = outcome {
                self.holders().count(counter);
            }
            outcome
        };
        let counted = async |before| count(attempt(before).await, |it| &mut it.conflicts);
        let outcome = match self.has_batches {
            true => self.attempts_with_reservation(claim, counted).await,
            false => self.attempts(counted).await,
        };
        count(outcome, |it| &mut it.given_up)
    }

    async fn attempts_with_reservation<T>(
        &self,
        claim: impl Fn() -> Reservation,
        mut attempt: impl AsyncFnMut(u32) -> Result<T, Error>,
    ) -> Result<T, Error> {
        for before in 0..ATTEMPTS_MAX {
            let is_due = before >= CONFLICTS_MAX
                || (before > 0 && self.age() >= self.config().raft.request_timeout / 5);
            if is_due && !self.mutants.has("never_reserves") {
                // Before each attempt, because the reservation may have ended. It takes the place of a read index.
                self.reserve(claim()).await?;
            }
            match attempt(before).await {
                Err(Error::Store(StoreError::Conflict)) if !self.is_overdue() => {}
                outcome => return outcome,
            }
        }
        Err(StoreError::Conflict.into())
    }

    /// Ends with `Conflict` if the task's time is over, and with `NoLeader` if root does not answer.
    pub(crate) async fn wait(&self, wait: Wait) -> Result<(), Error> {
        while self.call(Call::Wait(wait)).await.is_err() {
            if self.is_overdue() {
                return Err(StoreError::Conflict.into());
            }
            self.call(Call::CatchUp).await.map_err(not_done)?;
        }
        Ok(())
    }

    async fn reserve(&self, claim: Reservation) -> Result<(), Error> {
        let holder = self.holder();
        if self.holders().running.borrow_mut().insert(holder) {
            self.holders().count(|it| &mut it.reservations);
        }
        let part = Part::Reservation(Reservation { holder, ..claim });
        self.call(Call::Batch(part)).await.map_err(not_done)?;
        self.is_caught_up.set(true);
        self.wait(Wait::Turn(holder)).await
    }

    fn is_overdue(&self) -> bool {
        self.age() >= self.config().raft.request_timeout * TIMEOUTS_MAX
    }
}

impl Ranges {
    /// Answers a call once this node's replica of root shows what it waits for.
    pub(crate) fn wait(&mut self, id: CallId, wait: Wait, since: Duration, root: &Root) {
        let awaited = root.store().ledger().and_then(|ledger| match wait {
            Wait::Turn(own) => ledger.awaited_by(own),
            Wait::End(other) => ledger.is_holder(other).then_some(other),
        });
        match awaited {
            Some(holder) => self.queue.waiting.entry(holder).or_default().push((id, wait, since)),
            None => self.tasks.answer(id, Ok(Answer::Done)),
        }
    }

    /// Releases the reservations of tasks that have ended, and wakes the tasks that have waited for one that has ended.
    pub(crate) fn follow_queue(&mut self, root: &Root, cx: &mut Context<'_>) {
        for holder in self.surroundings.holders.ended.take() {
            self.release(holder, root, cx);
        }
        if std::mem::replace(&mut self.queue.applied, root.applied()) == root.applied() {
            return;
        }
        let has_ended = |holder| root.store().ledger().is_none_or(|it| !it.is_holder(holder));
        let woken = self.queue.waiting.extract_if(.., |holder, _| has_ended(*holder));
        for (id, wait, since) in woken.flat_map(|(_, calls)| calls).collect::<Vec<_>>() {
            self.wait(id, wait, since, root);
        }
    }

    /// At a tick: renews reservations and ends them, and has the tasks that have waited for long check that root still answers.
    pub(crate) fn tend_queue(&mut self, root: &Root, cx: &mut Context<'_>) {
        let (now, period) = (self.now(), self.config.raft.request_timeout / RENEWALS_PER_TIMEOUT);
        let Some(ledger) = root.store().ledger().filter(|_| self.is_due(period)) else { return };
        let patience = period * RENEWALS_MISSED;
        for calls in self.queue.waiting.values_mut() {
            for (id, ..) in calls.extract_if(.., |(.., since)| now >= *since + patience) {
                self.tasks.answer(id, Err(Error::TimedOut));
            }
        }
        let own = ledger.holders().filter(|holder| holder.node == self.config.raft.me.0);
        let (needed, mut released): (Vec<Holder>, Vec<Holder>) =
            own.partition(|holder| self.surroundings.holders.find(*holder).is_some());
        if !needed.is_empty() && !self.config.mutants().has("never_renews_a_reservation") {
            self.renew(root, cx);
        }
        if root.raft().is_leader() && !self.config.mutants().has("keeps_reservations_of_the_dead") {
            released.extend(self.queue.abandoned(ledger, now, patience));
        } else {
            self.queue.renewals.clear();
        }
        released.into_iter().for_each(|holder| self.release(holder, root, cx));
    }
}

impl Queue {
    /// The holders whose nodes have not renewed for so long.
    fn abandoned(&mut self, ledger: &Ledger, now: Duration, patience: Duration) -> Vec<Holder> {
        let renewals = ledger.holders().map(|Holder { node, .. }| {
            let count = ledger.renewals(node);
            let same = self.renewals.get(&node).filter(|(before, _)| *before == count);
            (node, same.copied().unwrap_or((count, now)))
        });
        self.renewals = renewals.collect::<SortedMap<_, _>>();
        ledger.holders().filter(|holder| now >= self.renewals[&holder.node].1 + patience).collect()
    }
}

/// What a transaction may assume and change, whichever of its blocks are chosen.
pub(crate) fn claim_of(txn: &TxnRequest) -> Reservation {
    let (mut reads, mut writes) = (Vec::new(), Vec::new());
    add_spans(txn, &mut reads, &mut writes);
    let (reads, writes) = (Cover::of(reads, SPANS_MAX), Cover::of(writes, SPANS_MAX));
    Reservation { reads, writes, ..Reservation::default() }
}

fn add_spans(txn: &TxnRequest, reads: &mut Vec<Span>, writes: &mut Vec<Span>) {
    reads.extend(txn.compare.iter().map(|compare| Span::of(&compare.range)));
    for operation in txn.success.iter().chain(&txn.failure) {
        let (span, is_read) = match operation {
            Operation::Put(put) => {
                (Span::of(&KeyRange::only(&put.key)), put.ignore_value || put.ignore_lease)
            }
            // It assumes that one of its keys is there.
            Operation::DeleteRange(delete) => (Span::of(&delete.range), true),
            Operation::Txn(nested) => {
                add_spans(nested, reads, writes);
                continue;
            }
            // Its answer is read after the commit.
            Operation::Range(_) => continue,
        };
        reads.extend(is_read.then(|| span.clone()));
        writes.push(span);
    }
}
