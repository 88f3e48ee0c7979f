//! A replica answers the questions of coordinators, on this node or on others. It need not lead.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;
use quorate_core::{GroupId, Input, NodeId, Out, RequestId};
use quorate_engine::Engine;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KeyValue, LeaseId, Revision};
use quorate_kv::store::{Allowance, PageRequest, Portion, Store};
use quorate_raft as raft;

use super::RangeShard;
use super::machine::Entry;
use super::messages::{Cursor, Item, Kind, Question, ReplicaState, Reply, Version};
use crate::effects::EffectAdapter;
use crate::error::Error;
use crate::node::{Config, Node};
use crate::replica::birth::FIRST;
use crate::service::NodeResponse;
use crate::slots::relay::{Forward, Outcome, Relay};

/// What one page of changes holds.
const CHANGES: Portion = Portion { changes: 1024, bytes: Allowance::SHORT.bytes };

/// The node that asks, its run, and its number for the question.
#[derive(Clone, Copy)]
pub(super) struct QuestionId {
    pub(super) node: NodeId,
    pub(super) run: u64,
    pub(super) id: u64,
}

/// Why a replica's Raft was asked.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// For a coordinator.
    Question(QuestionId),
    Advance,
    /// Members come or go, or the leader hands over.
    Members,
}

/// Why a replica has no reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unserved {
    /// Another replica may have one, or this one later.
    NotNow,
    NoSpace,
    Overloaded,
}

/// The questions that the replicas of a node have not answered yet.
#[derive(Default)]
pub(super) struct Serving {
    last: u64,
    asked: BTreeMap<RequestId, (GroupId, Purpose)>,
    /// Reads by the revision that their replica must be settled to, each with the time at which it came.
    waiting: BTreeMap<(GroupId, i64, u64), (QuestionId, Kind, Duration)>,
}

impl Serving {
    /// The name of a new request to a replica's Raft.
    pub(super) fn name(&mut self, group: GroupId, purpose: Purpose) -> RequestId {
        self.last += 1;
        self.asked.insert(RequestId(self.last), (group, purpose));
        RequestId(self.last)
    }

    /// Drops the reads that their coordinators have given up.
    pub(super) fn forget_overdue(&mut self, now: Duration, config: &Config) {
        self.waiting.retain(|_, (.., since)| now < *since + config.raft.request_timeout);
    }
}

/// Answers a read from a store that is settled far enough.
pub(super) fn read<E: Engine>(store: &Store<E>, kind: &Kind) -> Result<Reply, StoreError> {
    let item = |kv: KeyValue| Item { kv: kv.into(), ..Item::default() };
    Ok(match kind {
        Kind::Keys(wanted) => {
            let request = PageRequest {
                range: wanted.span.range(),
                at: Revision(wanted.at),
                take: usize::try_from(wanted.take).unwrap_or(usize::MAX),
                keys_only: wanted.keys_only,
            };
            let page = store.page(&request, Allowance::SHORT)?;
            Reply {
                items: page.kvs.into_iter().map(item).collect(),
                count: page.count as u64,
                next: page.next.map(|key| Cursor { key, ..Cursor::default() }),
                ..Reply::default()
            }
        }
        Kind::Bindings(wanted) => {
            let from = (LeaseId(wanted.from.lease), wanted.from.key.clone());
            // The key that the allowance has no room for is given too.
            let keys = (wanted.take as usize).min(Allowance::SHORT.keys).saturating_sub(1);
            let allowance = Allowance { keys, ..Allowance::SHORT };
            let (found, next) = store.bindings(from, wanted.is_one_lease, allowance)?;
            let bound = |(lease, key): (LeaseId, _)| Item {
                kv: Version { key, lease: lease.0, ..Version::default() },
                ..Item::default()
            };
            Reply {
                items: found.into_iter().map(bound).collect(),
                next: next.map(|(lease, key)| Cursor { key, lease: lease.0, ..Cursor::default() }),
                ..Reply::default()
            }
        }
        Kind::Changes(wanted) => {
            let from = (Revision(wanted.from.revision), wanted.from.place);
            let page =
                store.page_of_changes(from, Revision(wanted.upto), CHANGES, wanted.prev_kv)?;
            let changes = page.events.into_iter().map(|(order, event)| Item {
                prev_kv: event.prev_kv.map(Version::from),
                is_deletion: event.is_deletion,
                order,
                ..item(event.kv)
            });
            let next =
                |(at, place): (Revision, _)| Cursor { revision: at.0, place, ..Cursor::default() };
            Reply { items: changes.collect(), next: page.next.map(next), ..Reply::default() }
        }
        Kind::Stage(_) | Kind::Status(()) | Kind::Confirm(()) => Reply::default(),
    })
}

fn state_of<E: Engine>(replica: &RangeShard<E>, config: &Config) -> ReplicaState {
    ReplicaState {
        node: config.raft.me.0,
        run: replica.raft().boot(),
        adoptions: replica.own.adoptions,
        leader: replica.raft().leader(&config.raft).map(|leader| leader.0),
        settled: replica.store.0.revision().0,
        is_established: replica.applied() > FIRST,
        keys: replica.store.0.live_keys() as u64,
        bytes: replica.store.0.bytes(),
    }
}

impl<E: Engine> Node<E> {
    /// Another node asks.
    pub(super) fn take_question(
        &mut self,
        from: NodeId,
        forward: Forward,
        out: &mut Out<'_, Self>,
    ) {
        let asker = QuestionId { node: from, run: forward.run, id: forward.id };
        match Question::decode(forward.command) {
            Ok(question) => self.serve_range(asker, forward.group, question, out),
            Err(_) => self.tell(asker, Err(Unserved::NotNow), out),
        }
    }

    /// Has the replica here answer a question.
    pub(super) fn serve_range(
        &mut self,
        asker: QuestionId,
        group: GroupId,
        question: Question,
        out: &mut Out<'_, Self>,
    ) {
        let (config, now) = (self.ranges.config.clone(), self.ranges.now());
        let has_state = |it: &&mut RangeShard<E>| {
            it.applied() >= FIRST && it.why_unusable(&config).is_none() && !it.is_stalled()
        };
        let replica = self.ranges.replicas.get_mut(&group).filter(has_state);
        let (Some(replica), Some(kind)) = (replica, question.kind) else {
            return self.tell(asker, Err(Unserved::NotNow), out);
        };
        let serving = &mut self.ranges.serving;
        match kind {
            Kind::Stage(stage) if replica.upkeep.is_full() && stage.has_put() => {
                self.tell(asker, Err(Unserved::NoSpace), out);
            }
            Kind::Stage(stage) => {
                let id = serving.name(group, Purpose::Question(asker));
                let request = Entry::Stage(stage).proposal();
                self.step_range(group, Input::Ask { id, request }, out);
            }
            Kind::Confirm(()) => {
                let id = serving.name(group, Purpose::Question(asker));
                replica.queries.insert(id, ());
                self.step_range(group, Input::Ask { id, request: raft::Request::Read }, out);
            }
            kind if replica.store.0.revision().0 >= question.needs => {
                self.answer_read(asker, group, &kind, out);
            }
            _ if serving.waiting.len() >= config.raft.requests_max => {
                self.tell(asker, Err(Unserved::Overloaded), out);
            }
            kind => {
                serving.last += 1;
                serving.waiting.insert((group, question.needs, serving.last), (asker, kind, now));
            }
        }
    }

    /// Answers the reads for which a replica is settled now.
    pub(super) fn answer_waiting(&mut self, group: GroupId, out: &mut Out<'_, Self>) {
        let Some(replica) = self.ranges.replicas.get(&group) else { return };
        let due = (group, i64::MIN, 0)..=(group, replica.store.0.revision().0, u64::MAX);
        let due: Vec<_> = self.ranges.serving.waiting.extract_if(due, |_, _| true).collect();
        for (_, (asker, kind, _)) in due {
            self.answer_read(asker, group, &kind, out);
        }
    }

    fn answer_read(
        &mut self,
        asker: QuestionId,
        group: GroupId,
        kind: &Kind,
        out: &mut Out<'_, Self>,
    ) {
        let config = self.ranges.config.clone();
        let replica = self.ranges.replicas.get_mut(&group);
        // The changes of a large deletion, and those after it, can be paged only when it is written.
        let is_held_up = |it: &RangeShard<E>| {
            let Kind::Changes(wanted) = kind else { return false };
            it.store.0.first_unwritten_deletion().is_some_and(|at| at.0 <= wanted.from.revision)
        };
        let is_ready =
            |it: &&mut RangeShard<E>| it.why_unusable(&config).is_none() && !is_held_up(it);
        let Some(replica) = replica.filter(is_ready) else {
            return self.tell(asker, Err(Unserved::NotNow), out);
        };
        let outcome = match read(&replica.store.0, kind) {
            Ok(reply) => Ok(Reply { replica: state_of(replica, &config), ..reply }),
            Err(StoreError::Compacted) => Ok(Reply { is_compacted: true, ..Reply::default() }),
            Err(error) => {
                if let StoreError::Storage(error) = error {
                    let effects = &mut EffectAdapter { group, shared: &mut self.shared };
                    replica.fail(&config, error, effects, out);
                }
                Err(Unserved::NotNow)
            }
        };
        self.tell(asker, outcome, out);
    }

    /// A replica's Raft has answered.
    pub(super) fn take_range_answer(
        &mut self,
        id: RequestId,
        response: &NodeResponse,
        out: &mut Out<'_, Self>,
    ) {
        let Some((group, purpose)) = self.ranges.serving.asked.remove(&id) else { return };
        let Some(replica) = self.ranges.replicas.get_mut(&group) else { return };
        let error = match response {
            NodeResponse::Done { outcome, .. } => outcome.as_ref().err(),
            _ => Some(&Error::NotLeader),
        };
        match purpose {
            Purpose::Question(asker) => {
                let replica = state_of(replica, &self.ranges.config);
                let outcome = match error {
                    None => Ok(Reply { replica, ..Reply::default() }),
                    Some(Error::TooManyRequests) => Err(Unserved::Overloaded),
                    Some(_) => Err(Unserved::NotNow),
                };
                self.tell(asker, outcome, out);
            }
            Purpose::Advance => {
                replica.own.is_advancing = false;
                // After a refusal the next look tries again.
                if error.is_none() {
                    self.advance(group, false, out);
                }
            }
            Purpose::Members => {}
        }
    }

    /// A replica is gone, and answers none of the questions that it was asked.
    pub(super) fn give_up_served(&mut self, group: GroupId, out: &mut Out<'_, Self>) {
        let Serving { asked, waiting, .. } = &mut self.ranges.serving;
        let asked = asked.extract_if(.., |_, (of, _)| *of == group);
        let mut askers: Vec<QuestionId> = asked
            .filter_map(
                |(_, (_, it))| if let Purpose::Question(asker) = it { Some(asker) } else { None },
            )
            .collect();
        askers.extend(waiting.extract_if(.., |key, _| key.0 == group).map(|(_, read)| read.0));
        askers.into_iter().for_each(|asker| self.tell(asker, Err(Unserved::NotNow), out));
    }

    fn tell(
        &mut self,
        asker: QuestionId,
        outcome: Result<Reply, Unserved>,
        out: &mut Out<'_, Self>,
    ) {
        let QuestionId { node, run, id } = asker;
        if node == self.ranges.config.raft.me {
            return self.take_reply(node, id, outcome, out);
        }
        let outcome = match outcome {
            Ok(reply) => Outcome::Reply(reply.encode_to_vec().into()),
            Err(Unserved::NotNow) => Outcome::NotNow,
            Err(Unserved::NoSpace) => Outcome::NoSpace,
            Err(Unserved::Overloaded) => Outcome::Overloaded,
        };
        // Early: a reply is about committed entries, and all else says that nothing is known.
        self.shared.outbox.push_relay(node, true, Relay::Answer { id, run, outcome });
    }
}
