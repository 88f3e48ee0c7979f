//! Writes that pass over many keys. The node hands that work back, and it is done here, beside the event loop.

use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, Response, TxnRequest, TxnResponse};
use quorate_kv::store::{Findings, answer_of_guarded, answer_of_narrowed};
use quorate_root::error::Error;
use quorate_root::long_read::LongWork;

use crate::LocalNode;
use crate::root_calls::{Execute, ExecuteEvaluated, StoreReply};
use crate::store_requests::StoreRequest;

/// How often a command with long conditions is sent to the node, if others keep writing to the keys of those conditions.
pub const LONG_WRITE_TRIES: usize = 100;

/// After so many tries, conditions that are not very long are evaluated in the log.
const GUARDED_TRIES: usize = 3;

impl LocalNode {
    /// Does the work that the node has handed back instead of executing a command.
    pub(super) async fn finish_long_command(
        &self,
        mut answer: StoreReply,
    ) -> Result<(u64, Response), Error> {
        for _ in 0..LONG_WRITE_TRIES {
            let deletion = match answer {
                StoreReply::LongConditions(txn, work) => {
                    let (term, answer) = self.evaluate_and_execute(txn, work).await?;
                    return Ok((term, Response::Txn(answer)));
                }
                StoreReply::LongDeletion(deletion, work) => {
                    match self.narrow_and_delete(work).await {
                        // The user may have lost only the permission to read. The node knows that now.
                        Err(Error::Store(StoreError::PermissionDenied)) => deletion,
                        outcome => return outcome,
                    }
                }
                answer => return self.done(answer).await,
            };
            answer = self.call(Execute(Command::DeleteRange(deletion))).await?;
        }
        self.done(answer).await
    }

    /// Executes a transaction whose conditions pass over many keys.
    async fn evaluate_and_execute(
        &self,
        txn: TxnRequest,
        work: LongWork<Findings>,
    ) -> Result<(u64, TxnResponse), Error> {
        let mut findings = self.compute(work).await?;
        for tried in 0..LONG_WRITE_TRIES {
            if tried >= GUARDED_TRIES {
                findings.give_up_guards();
            }
            match self
                .call(ExecuteEvaluated { txn: txn.clone(), findings: findings.clone() })
                .await?
            {
                StoreReply::LongConditions(_, work) => findings = self.compute(work).await?,
                answer => {
                    let (term, answer) = self.done_txn(answer).await?;
                    if let Some(answer) = answer_of_guarded(answer) {
                        return Ok((term, answer));
                    }
                }
            }
        }
        Err(Error::TooManyRequests)
    }

    /// Executes a deletion that passes over many deleted keys.
    async fn narrow_and_delete(
        &self,
        work: LongWork<TxnRequest>,
    ) -> Result<(u64, Response), Error> {
        let txn = Command::Txn(self.compute(work).await?);
        let (term, answer) = match self.call(Execute(txn)).await? {
            StoreReply::LongConditions(txn, work) => self.evaluate_and_execute(txn, work).await?,
            answer => self.done_txn(answer).await?,
        };
        Ok((term, answer_of_narrowed(answer)))
    }

    /// Does long work on a thread that reads the store.
    async fn compute<T: Send + 'static>(&self, work: LongWork<T>) -> Result<T, Error> {
        self.read_store(move || work.compute()).await
    }

    async fn done_txn(&self, answer: StoreReply) -> Result<(u64, TxnResponse), Error> {
        <TxnRequest as StoreRequest<Command>>::typed(self.done(answer).await?)
    }
}
