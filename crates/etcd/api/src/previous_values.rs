//! Bounds the memory of the previous values that writes return. Their size is not known before the write has happened.

use quorate_frontend::memory::MEMORY_WITHIN;
use quorate_kv::request::{Command, Operation, Response, TxnRequest};

use crate::error::Error;
use crate::face::EtcdService;

impl EtcdService {
    /// Executes a command that [asks for previous values](are_wanted), once there is room for them.
    pub(crate) async fn propose_with_room(
        &self,
        command: Command,
    ) -> Result<(u64, Response), Error> {
        let (permit, replies) = (self.reply_window.clone().enter().await, &self.admin.port.replies);
        if replies.is_overdrawn() {
            drop(permit);
            // The value is copied into the message.
            let (mut memory, bytes) = (replies.reservation(), 2 * self.config.request_bytes_max);
            memory.wait_for(bytes.min(replies.bytes()), MEMORY_WITHIN).await?;
            return self.propose(command).await;
        }
        let answer = self.propose(command).await;
        permit.finish(answer.as_ref().map_or(0, |(_, response)| bytes_in(response)));
        answer
    }
}

/// Whether a command asks for a previous value.
pub(crate) fn are_wanted(command: &Command) -> bool {
    match command {
        Command::Put(put) => put.prev_kv,
        Command::DeleteRange(delete) => delete.prev_kv,
        Command::Txn(txn) => are_wanted_in(txn),
        _ => false,
    }
}

fn are_wanted_in(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|operation| match operation {
        Operation::Put(put) => put.prev_kv,
        Operation::DeleteRange(delete) => delete.prev_kv,
        Operation::Txn(inner) => are_wanted_in(inner),
        Operation::Range(_) => false,
    })
}

fn bytes_in(response: &Response) -> usize {
    match response {
        Response::Put(put) => put.prev_kv.as_ref().map_or(0, |it| it.value.len()),
        Response::DeleteRange(delete) => delete.prev_kvs.iter().map(|it| it.value.len()).sum(),
        Response::Txn(txn) => txn.responses.iter().map(bytes_in).sum(),
        _ => 0,
    }
}
