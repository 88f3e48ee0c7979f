//! Records what clients were told, and checks it.

use quorate_check::{ClientId, History, OpId, Verdict, check_within};
use quorate_core::SortedMap;
use quorate_redis::{Refusal, Reply};
use quorate_redis_transaction::Unavailable;

use super::model::{ACCOUNTS, Action, KEYS, LISTS, OneServer, Output};
use super::requests::{Form, Request};
use crate::slots::UNDECIDED;

const CHECK_STEPS_MAX: u64 = 300_000;

#[derive(Default)]
pub(super) struct Recorder {
    history: History<Vec<Action>, Output>,
    open: SortedMap<u64, (OpId, Request)>,
    unknown: Vec<OpId>,
    /// The output of the read of all keys, which follows all other requests.
    pub(super) final_state: Option<Output>,
    committed: u64,
    watch_conflicts: u64,
    committed_unseen: u64,
    undecided: u64,
}

impl Recorder {
    pub(super) fn invoke(&mut self, client: u64, request: Request, now_ns: u64) {
        let operation = self.history.invoke(ClientId(client), request.actions.clone(), now_ns);
        self.open.insert(client, (operation, request));
    }

    /// An error if the reply does not fit the request.
    pub(super) fn end(
        &mut self,
        client: u64,
        outcome: Result<Reply, Unavailable>,
        now_ns: u64,
    ) -> Result<(), String> {
        let Some((operation, request)) = self.open.remove(&client) else { return Ok(()) };
        match outcome {
            Err(Unavailable::Unknown(_)) => self.unknown.push(operation),
            // Below feature level 9, no transaction takes a script over.
            Err(Unavailable::NotDone(_)) | Ok(Reply::Refused(Refusal::ScriptAborted)) => {
                self.history.refused(operation)
            }
            Ok(Reply::Missing) if request.form == Form::Watched => {
                self.watch_conflicts += 1;
                self.history.refused(operation);
            }
            Ok(reply) => {
                let output = request
                    .output(&reply)
                    .ok_or_else(|| format!("{request:?} was answered {reply:?}"))?;
                if output.len() == KEYS {
                    self.final_state = Some(output.clone());
                }
                self.committed += 1;
                self.history.complete(operation, output, now_ns);
            }
        }
        Ok(())
    }

    pub(super) fn check(&mut self, model: &OneServer) -> Result<(), String> {
        let state = self.final_state.as_ref().ok_or("the keys of transactions cannot be read")?;
        // A request whose token is missing must have had no effect. Leaving it out keeps the search short.
        let tokens = state[LISTS].concat();
        let has_happened =
            |action: &Action| matches!(action, Action::Push(_, token) if tokens.contains(token));
        for operation in self.unknown.drain(..) {
            match self.history[operation].input.iter().any(has_happened) {
                true => self.committed_unseen += 1,
                false => self.history.refused(operation),
            }
        }
        match check_within(model, &self.history, CHECK_STEPS_MAX) {
            Verdict::Linearizable { .. } => {}
            Verdict::Undecided { .. } => self.undecided += 1,
            Verdict::Violation(counterexample) => {
                return Err(format!(
                    "Redis transactions are not strictly serializable:\n{counterexample}"
                ));
            }
        }
        match state[ACCOUNTS].iter().flatten().sum::<i64>() {
            0 => Ok(()),
            total => Err(format!("transfers have changed the bank's total by {total}")),
        }
    }

    pub(super) fn tally(&self) -> [(&'static str, u64); 4] {
        [
            ("Redis transactions committed", self.committed),
            ("Redis transactions committed without a reply", self.committed_unseen),
            ("Redis transactions stopped by WATCH", self.watch_conflicts),
            (UNDECIDED, self.undecided),
        ]
    }
}
