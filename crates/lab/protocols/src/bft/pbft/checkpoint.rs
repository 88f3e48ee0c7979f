//! Execution, the client table, and checkpoints (sections 4.1 and 4.3).

use std::sync::Arc;

use quorate_core::{Out, SortedMap};

use super::{Config, OpNumber, Operation, Pbft, Record, Replica, Response, Signed, Vote};

/// The replicated state. The service appends each operation to a list, and its result is its position there.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct State {
    /// The last sequence number that was executed.
    pub(super) seq: u64,
    pub(super) executed: Vec<Operation>,
    /// The client table: the last request of each client, and its result. A checkpoint without it would allow replays.
    clients: SortedMap<u64, (u64, OpNumber)>,
}

impl State {
    /// The answer to an operation, unless it is still to be executed.
    pub(super) fn response(&self, operation: Operation) -> Option<Response> {
        let (last, result) = *self.clients.get(&operation.client)?;
        if last == operation.request {
            return Some(Response::Executed(operation, result));
        }
        (last > operation.request).then_some(Response::Outdated(operation))
    }

    pub(super) fn apply(&mut self, operation: Operation) {
        self.executed.push(operation);
        let result = OpNumber(self.executed.len() as u64);
        self.clients.insert(operation.client, (operation.request, result));
    }
}

impl Replica {
    /// Executes committed requests in the order of their numbers, from the stable checkpoint if that is ahead.
    pub(super) fn execute(&mut self, config: &Config, out: &mut Out<'_, Pbft>) {
        if let Some(Vote::Checkpoint(stable)) = self.durable.stable.as_ref().map(Signed::what)
            && stable.seq > self.state.seq
        {
            self.state = State::clone(stable);
            self.answer(out);
        }
        while let Some(commit) = self.durable.committed.get(&(self.state.seq + 1)) {
            self.state.seq += 1;
            // A Byzantine primary may order one request twice, and so may two views.
            if let Some(operation) = commit.what().proposal().and_then(|it| it.operation())
                && (self.state.response(operation).is_none()
                    || config.mutants.has("no_client_table"))
            {
                self.state.apply(operation);
                self.answer(out);
            }
            if self.state.seq.is_multiple_of(config.checkpoint_interval) {
                self.vote(config, Vote::Checkpoint(Arc::new(self.state.clone())), out);
            }
        }
    }

    /// The state has advanced: answers the clients that waited for that.
    fn answer(&mut self, out: &mut Out<'_, Pbft>) {
        let state = &self.state;
        self.failed_views = 0;
        self.pending.retain(|request| state.response(*request.what()).is_none());
        self.waiting.retain(|id, operation| {
            let Some(response) = state.response(*operation) else { return true };
            out.reply(*id, response);
            false
        });
    }

    /// A checkpoint is stable once a quorum has signed it. The log up to it is then dropped, and the watermarks move.
    pub(super) fn on_checkpoint(
        &mut self,
        config: &Config,
        vote: &Signed<Vote>,
        out: &mut Out<'_, Pbft>,
    ) {
        let seq = vote.what().seq();
        // A whole certificate counts however far ahead it is: that is how a replica catches up.
        let all = if self.is_in_window(config, seq) { self.votes.add(vote) } else { vote.clone() };
        let needed = if config.mutants.has("trusts_one_checkpoint") { 1 } else { config.quorum() };
        if seq > self.stable() && all.count() >= needed {
            self.persist(Record::Certified(all), out);
            self.votes.retain(|vote| vote.seq() > seq);
        }
    }
}
