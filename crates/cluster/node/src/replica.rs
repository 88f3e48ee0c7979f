//! One replica of one shard, whatever its data model is: a Raft member, the state that its committed entries make, and the
//! requests that wait for them.
//!
//! What a data model adds is behind [`StateMachine`]: that of root in `etcd.rs`, that of its shards in `ranges.rs`, and that of
//! hash keyspaces in `slots.rs`.

mod apply;
pub(crate) mod birth;
pub(crate) mod placing;
pub(crate) mod state_machine;
pub(crate) mod transfers;
pub(crate) mod upkeep;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::{Input, NodeId, Out, Protocol, RequestId};
use quorate_engine::EngineError;
use quorate_kv::request::Level;
use quorate_kv::wire::WireError;
use quorate_raft::{self as raft, Index, Raft, Refusal, Snapshot};

use crate::effects::EffectAdapter;
use crate::error::Error;
use crate::node::{Config, Node};
use crate::readiness::CatchUp;
use crate::service::NodeResponse;
use crate::wire::decode_snapshot;
use birth::Opened;
use state_machine::StateMachine;
use transfers::Transfers;
use upkeep::Upkeep;

/// The node's own requests to a replica of any data model. No other request has these names, and their answers stay here.
pub(crate) const CATCH_UP_READ: RequestId = RequestId(u64::MAX);
pub(crate) const DRAIN_TRANSFER: RequestId = RequestId(u64::MAX - 1);

/// A read that waits until the state has come to its index.
pub(crate) struct Waiting<Q> {
    pub(crate) asked: Q,
    /// Whether it was waiting already when overdue ones were last given up.
    pub(crate) is_overdue: bool,
}

/// One replica of one shard.
pub struct Replica<S: StateMachine> {
    pub(crate) raft: Raft,
    pub(crate) store: S,
    /// What only this data model has.
    pub(crate) own: S::Own,
    /// The newest entry whose effect is in the store.
    pub(crate) applied: Index,
    /// Own commands that are committed and not applied, in the order of the log.
    committed: VecDeque<(Index, RequestId)>,
    /// The newest of them when overdue ones were last given up.
    overdue: Option<Index>,
    /// Reads that wait for an index to read at.
    pub(crate) queries: BTreeMap<RequestId, S::Query>,
    /// Reads that wait until the store has come to their index.
    pub(crate) readable: BTreeMap<(Index, RequestId), Waiting<S::Query>>,
    /// Why nothing is applied and nothing answered, until another replica's state has taken the place of this one's.
    failed: Option<EngineError>,
    /// Why nothing is applied until the next look, though the state is good: the engine could not be read.
    stalled: Option<EngineError>,
    /// Whether committed entries wait because the store was [saturated](StateMachine::is_saturated).
    pub(crate) is_throttled: bool,
    pub(crate) transfers: Transfers<S>,
    pub(crate) upkeep: Upkeep,
    pub(crate) catch_up: CatchUp,
    /// The leader that was last known, and how often another one took its place.
    leader: Option<NodeId>,
    pub(crate) leader_changes: u64,
    /// The committed entry that this version can't apply, and why. Nothing is applied from there on: a replica that left
    /// it out would no longer be the same store as the others.
    halted: Option<(Index, WireError)>,
}

impl<S: StateMachine> Replica<S> {
    /// The Raft member.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The store.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// The newest entry whose effect is in the store.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The committed entry that this version can't apply, if there is one, and why. The node is to be stopped.
    pub fn halted(&self) -> Option<(Index, &WireError)> {
        self.halted.as_ref().map(|(index, error)| (*index, error))
    }

    /// Stops the replica if its cluster has come to a level that it doesn't know. Whether it has.
    pub(crate) fn check_level(&mut self, config: &Config, level: Level) -> bool {
        let known = config.level;
        let is_known = level <= known || config.mutants().has("goes_on_behind_newer_level");
        if !is_known {
            self.halted = Some((self.applied.next(), WireError::NewerLevel { level, known }));
        }
        is_known
    }

    /// Why this replica's own state can't be read, if so. It waits for another's.
    pub fn failure(&self) -> Option<&EngineError> {
        self.failed.as_ref()
    }

    /// Why this replica's state could not be read when it started, though nothing is known to be wrong with it.
    pub(crate) fn why_unread(&self) -> Option<&EngineError> {
        self.failed.as_ref().filter(|error| !error.is_damage())
    }

    /// Why this replica can never serve, if it has lost its state and there is no other to have it from.
    pub(crate) fn why_unservable(&self, config: &Config) -> Option<String> {
        let why = match &self.failed {
            Some(error) => error.to_string(),
            None if self.raft.needs_snapshot() => {
                let base = self.raft.log().base().index;
                format!("the log begins after entry {base}, and the store ends before it")
            }
            None if self.raft.membership().is_voter(config.raft.me)
                && !self.raft.counts(&config.raft) =>
            {
                "what the log says of its own beginning is lost".into()
            }
            None => return None,
        };
        let is_alone = self.raft.membership().voters().iter().all(|node| *node == config.raft.me);
        is_alone.then_some(why)
    }

    pub(crate) fn into_engine(self) -> S::Engine {
        self.store.into_engine()
    }

    /// Why the store can't be read or written, if so.
    pub(crate) fn store_trouble(&self) -> Option<&EngineError> {
        self.failed.as_ref().or(self.stalled.as_ref()).or(self.upkeep.unwritten())
    }

    pub(crate) fn occupied_bytes(&self) -> u64 {
        let size = self.store.size();
        size.disk_bytes + size.unflushed_bytes
    }

    pub(crate) fn view(&self) -> String {
        format!("{} applied={}", self.raft.view(), self.applied)
    }

    pub(crate) fn recover(
        config: &Config,
        mut durable: raft::Durable,
        Opened { store, mut failed }: Opened<S>,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) -> Self {
        let applied = match Bytes::copy_from_slice(store.applied()) {
            none if none.is_empty() => Snapshot::default(),
            bytes => decode_snapshot(bytes).unwrap_or_else(|error| {
                let what = "what a store says of itself".into();
                failed = Some(EngineError::Corrupt { what, why: error.to_string() });
                Snapshot::default()
            }),
        };
        durable.applied = Some(applied.clone());
        let raft = Self::recover_raft(config, durable, effects, out);
        let mut replica = Replica {
            own: S::own(&raft),
            raft,
            store,
            applied: applied.index,
            committed: VecDeque::new(),
            overdue: None,
            queries: BTreeMap::new(),
            readable: BTreeMap::new(),
            failed: None,
            stalled: None,
            is_throttled: false,
            transfers: Transfers::default(),
            upkeep: Upkeep::beginning(applied.index),
            catch_up: CatchUp::Unknown,
            leader: None,
            leader_changes: 0,
            halted: None,
        };
        if let Some(error) = failed {
            replica.give_up_state(config, error, effects, out);
        }
        replica.check_level(config, replica.store.level());
        replica.apply_committed(config, effects, out);
        if config.mutants().has("applies_twice_after_restart") {
            replica.applied = Index(0);
        }
        replica
    }

    fn recover_raft(
        config: &Config,
        durable: raft::Durable,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) -> Raft {
        out.nest(
            |effect, out| {
                let reply = effects.effect(config, effect, out);
                assert!(reply.is_none(), "an answer before any question");
            },
            |out| {
                let mut raft = Raft::recover(&config.raft, durable, out);
                raft.resume_greetings(&config.raft, out);
                raft
            },
        )
    }

    pub(crate) fn step(
        &mut self,
        config: &Config,
        input: Input<Raft>,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        if matches!(input, Input::Ask { id: CATCH_UP_READ, .. }) {
            self.catch_up = CatchUp::Asked;
        }
        self.with_raft(config, effects, out, |raft, out| raft.step(&config.raft, input, out));
        self.note_leader(config);
        self.apply_committed(config, effects, out);
        self.answer_queries(config, effects, out);
        self.transfer(config, effects, out);
        S::after_step(self, config, out);
    }

    /// Lets Raft act, and carries its effects out.
    pub(crate) fn with_raft<T>(
        &mut self,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
        run: impl FnOnce(&mut Raft, &mut Out<'_, Raft>) -> T,
    ) -> T {
        let Replica { raft, committed, queries, readable, own, catch_up, .. } = self;
        let term = raft.term().0;
        out.nest(
            |effect, out| {
                let answer = effects.effect(config, effect, out);
                match answer.and_then(|(id, response)| S::take_answer(own, id, response)) {
                    Some((CATCH_UP_READ, raft::Response::Readable(index))) => {
                        *catch_up = CatchUp::To(index)
                    }
                    Some((CATCH_UP_READ, _)) => *catch_up = CatchUp::Unknown,
                    Some((DRAIN_TRANSFER, _)) => {}
                    Some((id, raft::Response::Committed(index))) => {
                        committed.push_back((index, id))
                    }
                    Some((id, raft::Response::Readable(index))) => {
                        if let Some(asked) = queries.remove(&id) {
                            readable.insert((index, id), Waiting { asked, is_overdue: false });
                        }
                    }
                    Some((id, response)) => {
                        queries.remove(&id);
                        S::reply(own, id, failed(term, response), out);
                    }
                    None => {}
                }
            },
            |out| run(raft, out),
        )
    }

    /// What the store's state stands for.
    pub(crate) fn applied_snapshot(&self) -> Option<Snapshot> {
        if self.applied == self.raft.commit() {
            let membership = self.raft.committed_membership().clone();
            let term = self.raft.log().term_at(self.applied)?;
            Some(Snapshot { index: self.applied, term, membership })
        } else {
            self.raft.snapshot_at(self.applied)
        }
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.is_some()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed.is_some()
    }

    /// The engine could not be read. Damage costs this replica its state. Any other error may pass, and may strike all
    /// replicas at one time: the state stays, and what failed is tried again at the next look ([`Replica::try_again`]).
    pub(crate) fn fail(
        &mut self,
        config: &Config,
        error: EngineError,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        if error.is_damage() || config.mutants().has("gives_up_good_state") {
            self.give_up_state(config, error, effects, out);
        } else {
            self.stalled = Some(error);
        }
    }

    /// Tries again what the engine could not be read for, or was too far behind for.
    pub(crate) fn try_again(
        &mut self,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        if self.stalled.take().is_some() || self.is_throttled {
            self.apply_committed(config, effects, out);
            self.answer_queries(config, effects, out);
            S::after_step(self, config, out);
        }
    }

    /// From here on this replica helps others to agree, and waits for a state to take the place of its own. Nothing that
    /// was answered depends on what could not be read.
    fn give_up_state(
        &mut self,
        config: &Config,
        error: EngineError,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        if self.failed.is_none() {
            self.failed = Some(error);
            self.with_raft(config, effects, out, |raft, out| {
                raft.request_snapshot(&config.raft, out);
            });
        }
    }

    /// The store has become another replica's, which had applied the entries up to `index`.
    pub(crate) fn resume_after(&mut self, index: Index, out: &mut Out<'_, Node<S::Engine>>) {
        self.failed = None;
        self.stalled = None;
        self.applied = index;
        self.upkeep = Upkeep::beginning(index);
        // Their effects are in the state, but what they answered is not.
        while let Some((_, id)) = self.committed.pop_front_if(|(at, _)| *at <= index) {
            let response = self.refused(Error::TimedOut);
            S::reply(&mut self.own, id, response, out);
        }
        S::after_adoption(self, out);
    }

    /// Why there is no state here to answer anything from, if so.
    pub(crate) fn why_unusable(&self, config: &Config) -> Option<Error> {
        if config.mutants().has("answers_without_state") {
            return None;
        }
        if let Some(error) = &self.failed {
            return Some(error.clone().into());
        }
        if self.raft.needs_snapshot() {
            let why = "it ends before the log begins; another member's takes its place".into();
            return Some(EngineError::Corrupt { what: "the store".into(), why }.into());
        }
        // One that joins has an empty store until it has heard of its cluster.
        self.raft.membership().members.is_empty().then_some(Error::NoLeader)
    }

    fn note_leader(&mut self, config: &Config) {
        let leader = self.raft.leader(&config.raft);
        if leader.is_some() && leader != self.leader {
            self.leader_changes += u64::from(self.leader.is_some());
            self.leader = leader;
        }
    }

    /// Whether a request waits for the store to catch up.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.readable.is_empty() || !self.committed.is_empty() || S::has_waiting(&self.own)
    }

    /// Gives up the requests that wait since the call before this one: this replica is cut off, hopelessly behind, or can't
    /// use its store.
    pub(crate) fn give_up_overdue(&mut self, out: &mut Out<'_, Node<S::Engine>>) {
        S::give_up_overdue(&mut self.own, out);
        let newest = self.committed.back().map(|(at, _)| *at);
        let overdue = std::mem::replace(&mut self.overdue, newest);
        while let Some((_, id)) = self.committed.pop_front_if(|(at, _)| Some(*at) <= overdue) {
            let response = self.refused(Error::TimedOut);
            S::reply(&mut self.own, id, response, out);
        }
        let Replica { readable, own, raft, .. } = self;
        readable.retain(|(_, id), waiting| {
            if waiting.is_overdue {
                let outcome = Err(Error::TimedOut);
                S::reply(own, *id, NodeResponse::Done { term: raft.term().0, outcome }, out);
            }
            !std::mem::replace(&mut waiting.is_overdue, true)
        });
    }

    /// The answer that says why a request was not carried out.
    pub(crate) fn refused(&self, error: impl Into<Error>) -> NodeResponse {
        NodeResponse::Done { term: self.raft.term().0, outcome: Err(error.into()) }
    }
}

/// The answer to a request that Raft did not carry out.
fn failed(term: u64, response: raft::Response) -> NodeResponse {
    let error = match response {
        raft::Response::Refused(Refusal::NoLeader) => Error::NoLeader,
        raft::Response::Refused(Refusal::Overloaded) => Error::TooManyRequests,
        raft::Response::Unknown => Error::TimedOut,
        raft::Response::Transferring => return NodeResponse::Transfer(Ok(())),
        raft::Response::Refused(Refusal::NotLeader { .. }) => {
            return NodeResponse::Transfer(Err(Error::NotLeader));
        }
        raft::Response::Refused(Refusal::NoSuchMember) => {
            return NodeResponse::Transfer(Err(Error::MemberNotFound));
        }
        raft::Response::Committed(_) | raft::Response::Readable(_) => {
            unreachable!("success is not failure")
        }
        raft::Response::Changed(_)
        | raft::Response::Refused(
            Refusal::AlreadyThere
            | Refusal::ChangeUnderWay
            | Refusal::TermNotOpen
            | Refusal::LastVoter
            | Refusal::NotCaughtUp
            | Refusal::NoQuorum,
        ) => {
            unreachable!("what is asked about the members is answered by `MembershipRequests`")
        }
    };
    NodeResponse::Done { term, outcome: Err(error) }
}
