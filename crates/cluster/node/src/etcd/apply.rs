//! What is committed becomes what the store holds: entries are applied in the order of the log, and what a compaction has
//! put out of reach is removed.

use quorate_core::{Out, RequestId};
use quorate_engine::Engine;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, Response, Revision};
use quorate_kv::store::{Allowance, Applied, Store};
use quorate_kv::wire::{self, WireError};
use quorate_raft::Index;

use super::Shard;
use crate::effects::EffectAdapter;
use crate::long_read::LongAnswer;
use crate::node::{Config, DEFAULT_GROUP, Node};
use crate::ranges::concerns_keys;
use crate::replica::state_machine::Stop;
use crate::service::{NodeRequest, NodeResponse, RequestBody};

impl<E: Engine> Shard<E> {
    /// Applies a committed entry, and answers the request that it was proposed for.
    pub(super) fn apply(
        &mut self,
        config: &Config,
        index: Index,
        id: Option<RequestId>,
        out: &mut Out<'_, Node<E>>,
    ) -> Result<(), Stop> {
        if let Some(request) = self.request_for_shards(index) {
            // It was proposed before this node knew of the shards. It has not happened, and its node begins it again.
            let returned = id.map(|id| (id, NodeResponse::Returned(Box::new(request))));
            self.own.kept_answers.extend(returned);
            return Ok(());
        }
        let outcome = match self.carry_out(config, index, id.is_some()) {
            Ok(Err(StoreError::Storage(error))) => return Err(Stop::Engine(error)),
            Ok(outcome) => outcome,
            Err(_) if config.mutants().has("skips_unknown_command") => {
                Err(StoreError::Unsupported("a command of another version"))
            }
            Err(error) => return Err(Stop::Unknown(error)),
        };
        self.own.has_compacted |=
            matches!(&outcome, Ok(Applied { response: Response::Compact(_), .. }));
        if let Some(id) = id {
            match outcome {
                Ok(applied) if !applied.is_whole() => self.own.unread.push((id, applied)),
                Ok(applied) => self.answer_command(index, id, Ok(applied.response), out),
                Err(error) => self.answer_command(index, id, Err(error), out),
            }
        }
        Ok(())
    }

    /// Gives the answers of this step that take long to the caller, which puts them together.
    pub(super) fn read_answers(&mut self, out: &mut Out<'_, Node<E>>) {
        let term = self.raft.term().0;
        for (id, applied) in std::mem::take(&mut self.own.unread) {
            let answer = LongAnswer::new(term, self.store.prepare_rest(applied));
            out.reply_early(id, NodeResponse::LongAnswer(answer));
        }
    }

    /// Answers a command that was put to this node, unless that must wait.
    fn answer_command(
        &mut self,
        index: Index,
        id: RequestId,
        response: Result<Response, StoreError>,
        out: &mut Out<'_, Node<E>>,
    ) {
        let is_waiting = matches!(response, Ok(Response::Compact(_)))
            && self.is_physical(index)
            && self.store.has_garbage();
        let response = self.done(response);
        if is_waiting {
            self.own.compactions.push_back((self.store.compact_revision(), id, response));
        } else {
            super::reply(&mut self.own, id, response, out);
        }
    }

    /// The request in an entry, if it would change keys that are in shards now.
    fn request_for_shards(&self, index: Index) -> Option<NodeRequest> {
        self.store.ledger()?;
        let entry = self.raft.log().get(index).filter(|entry| entry.origin.is_some())?;
        let (user, command) = wire::decode_with_principal(entry.payload.clone()).ok()?;
        let request = |command| NodeRequest {
            shard: DEFAULT_GROUP,
            user,
            body: RequestBody::Command(command),
        };
        concerns_keys(&command).then(|| request(command))
    }

    /// Whether an entry is a compaction that is to be answered once its garbage is gone.
    fn is_physical(&self, index: Index) -> bool {
        let command = self.raft.log().get(index).map(|entry| wire::decode(entry.payload.clone()));
        matches!(command, Some(Ok(Command::Compact(compact))) if compact.physical)
    }

    /// Takes a step in removing what compactions have put out of reach. Returns whether the next step is to be taken soon:
    /// there is more to remove, or a compaction waits for watches to be told of their changes.
    pub(crate) fn collect_garbage(
        &mut self,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<E>>,
    ) -> bool {
        if self.has_failed() || self.is_stalled() {
            return false;
        }
        let has_more = match self.store.collect_garbage(config.collected_at_once) {
            Ok(has_more) => has_more,
            Err(error) => {
                self.fail(config, error, effects, out);
                false
            }
        };
        self.own.stats.count_keys_of_leases(self.store.take_lease_keys_deleted());
        let collected = self.store.collected();
        while let Some((_, id, response)) =
            self.own.compactions.pop_front_if(|(at, _, _)| *at <= collected)
        {
            out.reply_early(id, response);
        }
        has_more || !self.own.compactions.is_empty()
    }

    /// Applies one committed entry, if it holds a command that this version knows. The empty entry that opens a term holds
    /// none. The reads of a transaction are carried out only if a client awaits the answer here. Long ones are carried out
    /// later, from a view, on another thread.
    fn carry_out(
        &mut self,
        config: &Config,
        index: Index,
        is_awaited: bool,
    ) -> Result<Result<Applied, StoreError>, WireError> {
        let (payload, term) = match self.raft.log().get(index) {
            Some(entry) if entry.origin.is_some() => (entry.payload.clone(), entry.term),
            Some(_) => return Ok(Err(StoreError::Unsupported("an empty entry"))),
            None => unreachable!("an entry was compacted before it was applied"),
        };
        Ok(match wire::decode_with_principal(payload)? {
            (_, Command::Tick(tick)) => self.apply_tick(&tick, term).map(Applied::whole),
            (_, Command::RaiseLevel(raise)) => {
                if !self.is_known_to_all(config, &raise, index, term) {
                    return Ok(Ok(Applied::whole(Response::Ticked)));
                }
                let is_newer = raise.level > config.level;
                if is_newer && !config.mutants().has("goes_on_behind_newer_level") {
                    return Err(WireError::NewerLevel { level: raise.level, known: config.level });
                }
                self.change(|store, next| {
                    store.apply_within(&Command::RaiseLevel(raise), next, None)
                })
            }
            // What may be done is decided here: by all that is before this entry, and nothing that is behind it.
            (principal, command) => {
                let verdict = self.store.authorize(principal.as_ref(), &command);
                let reads = is_awaited.then_some(Allowance::SHORT);
                verdict.and_then(|()| {
                    self.change(|store, next| store.apply_within(&command, next, reads))
                })
            }
        })
    }

    /// Where a revision comes from is decided here, and only here: it is counted, also for the writes of shards.
    pub(crate) fn change(
        &mut self,
        change: impl FnOnce(&mut Store<E>, Revision) -> Result<Applied, StoreError>,
    ) -> Result<Applied, StoreError> {
        let next = self.store.revision().next();
        let keys_before = self.store.live_keys();
        let done = change(&mut self.store, next)?;
        self.own.stats.count(&done.response, keys_before.saturating_sub(self.store.live_keys()));
        Ok(done)
    }
}
