//! What follows a decision: the participants apply their writes, and the decider forgets. Any node can repeat this.

use quorate_core::UnixMillis;
use quorate_redis::cross_shard::{Orphan, Step, TransactionId, Verdict};
use quorate_redis::{Reply, Slot};

use crate::Transport;
use crate::concurrency::join_all;

/// The rest of a committed transaction. Its keys stay locked until this is run, here or by recovery.
#[must_use]
#[derive(Debug)]
pub struct Completion {
    pub(crate) id: TransactionId,
    pub(crate) decider: Slot,
    pub(crate) participants: Vec<Slot>,
}

impl Completion {
    /// Has the participants apply their writes. Those that cannot be reached are left to recovery.
    pub async fn run(self, transport: &impl Transport) {
        self.finish(transport, true).await;
    }

    async fn finish(self, transport: &impl Transport, is_acknowledged: bool) {
        let forget = Step::Forget { is_acknowledged }.to(self.decider, self.id);
        if transport.mutants().has("forgets_before_all_have_committed") {
            transport.ask(self.decider, forget.clone()).await.ok();
        }
        if self.commit(transport).await {
            transport.ask(self.decider, forget).await.ok();
        }
    }

    /// Returns whether all writes are applied.
    async fn commit(&self, transport: &impl Transport) -> bool {
        let commits =
            self.participants.iter().map(|shard| commit(transport, *shard, self.id)).collect();
        !join_all(commits).await.contains(&false)
    }
}

/// Commits or aborts a transaction that a shard's leader has reported. After a failure the leader reports it again.
pub async fn recover(
    transport: &impl Transport,
    Orphan { id, decider, participants, is_decided }: Orphan,
) {
    let completion = Completion { id, decider, participants };
    if is_decided {
        return completion.finish(transport, false).await;
    }
    let abort = |shard| transport.ask(shard, Step::Abort { at: UnixMillis(0) }.to(shard, id));
    let verdict = match transport.mutants().has("recovers_without_asking") {
        true => Some(Verdict::Aborted),
        false => abort(decider).await.ok().as_ref().and_then(Verdict::from_reply),
    };
    match verdict {
        Some(Verdict::Committed) => {
            completion.commit(transport).await;
        }
        // A decision is kept while any participant has writes of it.
        Some(Verdict::Aborted | Verdict::Forgotten) => {
            for shard in completion.participants {
                abort(shard).await.ok();
            }
        }
        None => {}
    }
}

async fn commit(transport: &impl Transport, shard: Slot, id: TransactionId) -> bool {
    loop {
        match transport.ask(shard, Step::Commit.to(shard, id)).await {
            Ok(Reply::Integer(1..)) => {}
            reply => return reply == Ok(Reply::Integer(0)),
        }
    }
}
