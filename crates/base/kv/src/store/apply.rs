//! Applies a command, to its end or not at all.

use super::write::Step;
use super::{Allowance, Applied, Ending, Store};
use crate::behaviours;
use crate::error::Error;
use crate::ledger::LedgerCommand;
use crate::request::{Command, Response, Revision, TXN_OPERATIONS_MAX};
use crate::validate::{is_read_only, validate};

impl Store {
    /// Carries out a command, and counts its revision: one above the last, if it changes anything.
    ///
    /// # Errors
    /// As [`Store::apply_at`].
    pub fn apply(&mut self, command: &Command) -> Result<Response, Error> {
        self.apply_at(command, self.meta.revision.next())
    }

    /// Carries out a command at the revision `next`, which stays unused if the command changes nothing. A batch of the ledger
    /// counts its revisions itself.
    ///
    /// The command is expected to have passed [`crate::validate::validate`]. One that has not is still carried out
    /// in the same way on every replica.
    ///
    /// # Errors
    /// `KeyNotFound`, `LeaseNotFound`, `Compacted` and `FutureRevision`, as etcd, and `Storage` if the engine could not be
    /// read: then nothing has changed. After `Storage`, nothing may be applied before this command was. What cannot be
    /// carried out at all is refused as well, with `KeyTooLong` or `NoRevisionLeft`: an entry that is in the log must
    /// never stop a replica.
    ///
    /// # Panics
    /// If `next` is not above the store's revision, unless that is the last: the owner that hands out revisions must never go
    /// back.
    pub fn apply_at(&mut self, command: &Command, next: Revision) -> Result<Response, Error> {
        let applied = self.apply_within(command, next, Some(Allowance::UNBOUNDED))?;
        self.complete(applied)
    }

    /// As [`Store::apply_at`]; but no more than is allowed is read for the answer. What it lacks then can be read elsewhere
    /// ([`Store::prepare_rest`]). With `None`, no client awaits the answer, and nothing is read for it. The effect on the
    /// store is the same.
    ///
    /// # Errors
    /// As [`Store::apply_at`].
    ///
    /// # Panics
    /// As [`Store::apply_at`].
    pub fn apply_within(
        &mut self,
        command: &Command,
        next: Revision,
        reads: Option<Allowance>,
    ) -> Result<Applied, Error> {
        if self.mutants.has("limits_count_when_applied") {
            validate(command, TXN_OPERATIONS_MAX)?;
        }
        if self.meta.revision == Revision::LAST && may_write(command) {
            return Err(Error::NoRevisionLeft);
        }
        if let Command::Ledger(LedgerCommand::Batch(batch)) = command {
            return self.apply_batch(batch).map(Applied::whole);
        }
        self.step(next, reads, |store, step| store.carry_out(command, step))
    }

    /// Ends a lease as a command would, at the revision `next`. Nothing may have been applied since its ending was prepared
    /// but other endings of the same time.
    ///
    /// # Errors
    /// `KeyTooLong` and `NoRevisionLeft`, as [`Store::apply_at`], and never `Storage`.
    pub fn end_lease(&mut self, ending: Ending, next: Revision) -> Result<Applied, Error> {
        if self.meta.revision == Revision::LAST {
            return Err(Error::NoRevisionLeft);
        }
        self.step(next, None, |store, step| store.end(ending, step).map(Response::LeaseRevoke))
    }

    /// Makes a change to its end, or not at all.
    pub(super) fn step(
        &mut self,
        next: Revision,
        reads: Option<Allowance>,
        change: impl FnOnce(&mut Self, &mut Step) -> Result<Response, Error>,
    ) -> Result<Applied, Error> {
        let before = self.meta;
        let range_tombstones = self.range_tombstones.clone();
        let emptied = self.emptied.noted();
        assert!(
            next > before.revision || before.revision == Revision::LAST,
            "a write was given a revision that is already taken"
        );
        let mut step = Step::new(before.revision, next, reads);
        self.pending.begin();
        let outcome = change(self, &mut step).and_then(|done| {
            self.pending.check()?;
            Ok(done)
        });
        match &outcome {
            Ok(_) => {
                self.meta.revision = step.now();
                self.is_meta_stale = true;
            }
            Err(_) => {
                self.meta = before;
                if self.emptied.noted() > emptied {
                    self.emptied.forget();
                }
                self.range_tombstones = range_tombstones;
                self.pending.roll_back();
                self.roll_back_reserved(next);
            }
        }
        outcome.map(|response| step.applied(response))
    }

    fn carry_out(&mut self, command: &Command, step: &mut Step) -> Result<Response, Error> {
        Ok(match command {
            Command::Put(put) => {
                self.check_lease(put)?;
                self.check_kept(put)?;
                Response::Put(self.put(put, step)?)
            }
            Command::DeleteRange(delete) => Response::DeleteRange(self.delete_range(delete, step)?),
            Command::Txn(txn) => Response::Txn(self.carry_out_txn(txn, step)?),
            Command::Compact(compact) => Response::Compact(self.compact(compact)?),
            Command::CompactPrefix(revision) => {
                self.compact_prefix(*revision)?;
                Response::Ticked
            }
            Command::LeaseGrant(grant) => Response::LeaseGrant(self.grant_lease(grant)?),
            Command::LeaseRevoke(id) => Response::LeaseRevoke(self.revoke_lease(*id, step)?),
            Command::LeaseRenew(id) => Response::LeaseRenew(self.renew_lease(*id)?),
            Command::Tick(tick) => {
                self.tick(tick);
                Response::Ticked
            }
            Command::Auth(command) => Response::Auth(self.change_auth(command)?),
            Command::RaiseLevel(raise) => {
                if self.meta.level < behaviours::LEVEL && raise.level >= behaviours::LEVEL {
                    self.keep_behaviours(raise.kept);
                }
                self.meta.level = self.meta.level.max(raise.level);
                Response::Ticked
            }
            Command::SetDirectory(request) => {
                self.set_directory(request.version, &request.directory, &request.records)?;
                Response::Ticked
            }
            Command::RecordPoints(request) => {
                self.record_points(&request.record)?;
                Response::Ticked
            }
            Command::Ledger(command) => self.change_ledger(command, step)?,
        })
    }
}

/// Whether a command may need a revision of its own.
fn may_write(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::DeleteRange(_) | Command::LeaseRevoke(_) => true,
        Command::Txn(txn) => !is_read_only(txn),
        Command::Ledger(command) => matches!(command, LedgerCommand::Commit(_)),
        Command::Compact(_)
        | Command::CompactPrefix(_)
        | Command::LeaseGrant(_)
        | Command::LeaseRenew(_)
        | Command::Tick(_)
        | Command::Auth(_)
        | Command::RaiseLevel(_)
        | Command::RecordPoints(_)
        | Command::SetDirectory(_) => false,
    }
}
