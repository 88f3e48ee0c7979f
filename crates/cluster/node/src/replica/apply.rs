//! What is committed becomes what the store holds: entries are applied in the order of the log, and reads are answered once
//! the store has come to their index.

use quorate_core::Out;
use quorate_kv::error::Error as StoreError;
use quorate_raft::Index;

use super::Replica;
use super::state_machine::{StateMachine, Stop};
use crate::effects::EffectAdapter;
use crate::error::Error;
use crate::node::{Config, Node};
use crate::service::NodeResponse;
use crate::wire::encode_snapshot;

impl<S: StateMachine> Replica<S> {
    /// Applies every committed entry to the store, and answers the commands that were put to this node. Stops where the
    /// store's engine fails: what follows must not be applied before the entry that could not be. Also stops while the store is
    /// saturated; the next step or tick goes on.
    pub(super) fn apply_committed(
        &mut self,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        self.is_throttled = false;
        let has_no_store = self.has_failed() || self.is_stalled() || self.raft.needs_snapshot();
        if self.applied >= self.raft.commit() || self.halted.is_some() || has_no_store {
            return;
        }
        while self.applied < self.raft.commit() {
            if self.store.is_saturated() {
                self.is_throttled = true;
                break;
            }
            let index = self.applied.next();
            let id = self.committed.front().filter(|(at, _)| *at == index).map(|(_, id)| *id);
            match S::apply(self, config, index, id, out) {
                Ok(()) => {}
                Err(Stop::Engine(error)) => {
                    self.fail(config, error, effects, out);
                    break;
                }
                Err(Stop::Unknown(error)) => {
                    self.halted = Some((index, error));
                    break;
                }
            }
            self.applied = index;
            if id.is_some() {
                self.committed.pop_front();
            }
        }
        if let Some(snapshot) = self.applied_snapshot() {
            self.store.commit_with(&encode_snapshot(&snapshot));
        }
        S::after_applying(self, config, effects, out);
        assert!(
            self.committed.is_empty()
                || self.is_throttled
                || self.has_failed()
                || self.is_stalled()
                || self.halted.is_some()
                || config.mutants().has("applies_twice_after_restart"),
            "a command was committed at an index that was applied before"
        );
    }

    pub(super) fn answer_queries(
        &mut self,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        let is_due = |index: Index, applied: Index| {
            index <= applied || config.mutants().has("reads_without_waiting")
        };
        while let Some(entry) = self.readable.first_entry() {
            if !is_due(entry.key().0, self.applied) || self.failed.is_some() {
                break;
            }
            let ((_, id), mut waiting) = entry.remove_entry();
            if let Some(index) = S::postpone(self, &mut waiting.asked) {
                self.readable.insert((index, id), waiting);
                continue;
            }
            let response = S::answer(self, &waiting.asked);
            if let NodeResponse::Done {
                outcome: Err(Error::Store(StoreError::Storage(error))),
                ..
            } = &response
            {
                self.fail(config, error.clone(), effects, out);
            }
            S::reply(&mut self.own, id, response, out);
        }
    }
}
