//! Applies a batch: the one entry of root's log that may make several revisions of writes.

use crate::error::Error;
use crate::ledger::{Attempt, Batch, Verdict};
use crate::request::{Response, Revision};
use crate::store::Store;

impl Store {
    /// Reads nothing from the engine, so it never stops half way.
    pub(in crate::store) fn apply_batch(&mut self, batch: &Batch) -> Result<Response, Error> {
        let ledger = self.ledger.as_mut().ok_or(Error::Conflict)?;
        for holder in &batch.released {
            ledger.reservations.release(*holder, &mut self.pending);
        }
        let verdicts = match self.mutants.has("judges_a_batch_at_its_start") {
            true => {
                let refusals: Vec<_> = batch.attempts.iter().map(|it| self.refusal(it)).collect();
                let judged = batch.attempts.iter().zip(refusals);
                judged.map(|(it, refusal)| refusal.unwrap_or_else(|| self.accept(it))).collect()
            }
            false => {
                let attempts = batch.attempts.iter();
                attempts.map(|it| self.refusal(it).unwrap_or_else(|| self.accept(it))).collect()
            }
        };
        if let Some(ledger) = &mut self.ledger {
            for reservation in &batch.reservations {
                ledger.reservations.add(reservation, self.meta.revision, &mut self.pending);
            }
            batch.renewed.into_iter().for_each(|node| ledger.reservations.renew(node));
        }
        batch.surveys.iter().for_each(|survey| self.take_survey(survey));
        Ok(Response::Judged(verdicts))
    }

    /// Why an attempt fails, if it does.
    fn refusal(&mut self, attempt: &Attempt) -> Option<Verdict> {
        let (commit, mutants) = (&attempt.commit, self.mutants);
        let Some(ledger) = &self.ledger else { return Some(Verdict::Conflict) };
        // A shard drops a staged write when the floor passes the revision in its name.
        let staged_at = commit.id.first_chunk().map(|at| i64::from_be_bytes(*at));
        let is_staged = staged_at.is_none_or(|at| at >= ledger.floor.0)
            || mutants.has("commits_below_the_floor")
            || mutants.has("commits_what_was_staged_below_the_floor");
        let holder = attempt.holder.filter(|_| !mutants.has("waits_for_later_reservations"));
        let blocker = ledger.blocker(commit, holder);
        let is_trusted = attempt.holder.is_some() && mutants.has("trusts_a_reservation");
        let holds = is_staged
            && self.meta.revision < Revision::LAST
            && self.authorize_commit(attempt.principal().as_ref(), commit).is_ok()
            && (is_trusted || self.still_holds(commit));
        // A conflict comes first: the next evaluation may find that there is nothing to write, and need not wait.
        if holds { blocker.map(Verdict::Blocked) } else { Some(Verdict::Conflict) }
    }

    fn accept(&mut self, attempt: &Attempt) -> Verdict {
        let made = self.meta.revision.next();
        self.record(&attempt.commit, made);
        if !attempt.commit.writes.is_empty() {
            (self.meta.revision, self.is_meta_stale) = (made, true);
        }
        if let (Some(ledger), Some(holder)) = (&mut self.ledger, attempt.holder) {
            ledger.reservations.release(holder, &mut self.pending);
        }
        Verdict::Committed(self.meta.revision)
    }
}
