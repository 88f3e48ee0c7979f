//! Commands that would pass over many keys in their place of the log. The caller prepares them, on another thread.

use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, Query, RangeRequest};
use quorate_kv::store::{Allowance, Findings, Judgement};
use quorate_kv::wire;

use crate::long_read::LongWork;
use crate::{Admitted, Answer, Root};

impl Root {
    /// Proposes a valid command, or returns the work that is to be done before. `findings` is what that work has found.
    pub(crate) fn propose_command(
        &mut self,
        principal: Option<&Principal>,
        command: Command,
        findings: Option<&Findings>,
    ) -> Admitted {
        let propose = |command: &Command| Admitted::Propose(wire::encode_for(principal, command));
        if !matches!(command, Command::Txn(_) | Command::DeleteRange(_)) {
            return propose(&command);
        }
        if let Some(error) = self.why_unusable() {
            return match findings {
                Some(_) => Admitted::Answer(self.done(Err(error))),
                None => propose(&command),
            };
        }
        let judgement = match &command {
            Command::Txn(txn) => self.replica.state.store.judge(
                txn,
                findings.unwrap_or(&Findings::default()),
                Allowance::IN_LOG,
            ),
            Command::DeleteRange(delete) => {
                let read = Query::Range(RangeRequest::of(delete.range.clone()));
                let long = self.replica.state.store.prepare_deletion(delete, Allowance::IN_LOG);
                // The narrowed deletion has a condition, and a user may be allowed to delete keys but not to read them.
                let is_allowed = || {
                    self.replica.state.store.authorize(principal, &command).is_ok()
                        && self.replica.state.store.authorize_query(principal, &read).is_ok()
                };
                return match long {
                    Some(long) if is_allowed() => {
                        let work = LongWork::new(move || Ok(long.narrow()?));
                        Admitted::Answer(Answer::LongDeletion(delete.clone(), work))
                    }
                    _ => propose(&command),
                };
            }
            _ => Ok(Judgement::Short),
        };
        match (judgement, command) {
            (Ok(Judgement::Guarded(txn)), _) => propose(&Command::Txn(txn)),
            // Other replicas may well read what this one can't.
            (Err(StoreError::Storage(_)), command) if findings.is_none() => propose(&command),
            // A permission is refused in the log, before any condition is evaluated.
            (Ok(Judgement::Long(_)) | Err(_), command)
                if findings.is_none()
                    && self.replica.state.store.authorize(principal, &command).is_err() =>
            {
                propose(&command)
            }
            (Ok(Judgement::Long(long)), Command::Txn(txn)) => {
                let work = LongWork::new(move || Ok(long.compute()?));
                Admitted::Answer(Answer::LongConditions(txn, work))
            }
            (Err(error), _) => Admitted::Answer(self.done(Err(error))),
            (Ok(_), command) => propose(&command),
        }
    }
}
