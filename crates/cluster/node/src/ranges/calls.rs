//! Carries out the calls of tasks: at this node's replica of root, or at any replica of a shard.
//!
//! A question for a shard changes nothing if it is asked twice. So it simply goes to the next replica when one does not answer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use prost::Message as _;
use quorate_core::{GroupId, Input, NodeId, Out, RequestId};
use quorate_engine::Engine;
use quorate_kv::request::{LeaseId, Response, Revision};
use quorate_raft as raft;

use super::messages::{Kind, Question, Reply};
use super::serving::{self, QuestionId, Unserved};
use super::tasks::{Answer, Call, Caller, Owner, Polled, Surroundings, View};
use crate::error::Error;
use crate::node::{Config, DEFAULT_GROUP, Node, Timer};
use crate::service::NodeResponse;
use crate::slots::relay::{Forward, Outcome, Relay};

/// Set in the number of each call. Clients' requests and those of the hash keyspace count from 1.
const CALL: u64 = 1 << 63;

/// How long a task pauses between two pages, and how many tasks go on then. Each reads for about that long.
const PAUSE: Duration = Duration::from_millis(1);
const RESUMED_AT_ONCE: usize = 4;

/// Whether a request to root is a call of a task.
pub(crate) fn is_own_request(id: RequestId) -> bool {
    id.0 & CALL != 0
}

/// Whether what a peer says is about a call.
pub(crate) fn is_call(relay: &Relay) -> bool {
    let (Relay::Forward(Forward { id, .. }) | Relay::Answer { id, .. }) = relay;
    id & CALL != 0
}

/// The calls that have no answer yet.
#[derive(Default)]
pub(super) struct Calls {
    last: u64,
    at_root: BTreeMap<RequestId, Caller>,
    at_shards: BTreeMap<u64, Open>,
    paused: VecDeque<Caller>,
    /// For each shard, the node to ask first: its leader, as the last reply has it.
    first: BTreeMap<GroupId, NodeId>,
}

/// A question for a shard.
struct Open {
    caller: Caller,
    group: GroupId,
    question: Question,
    since: Duration,
    /// The node that was asked last, and when; no time if it has refused.
    to: Option<NodeId>,
    sent_at: Option<Duration>,
    /// How many nodes were asked since the last look.
    hops: usize,
}

impl Calls {
    fn number(&mut self) -> u64 {
        self.last += 1;
        CALL | self.last
    }
}

impl<E: Engine> Node<E> {
    /// Polls a task that can go on, and carries out its calls. Returns whether there was one.
    pub(super) fn run_next_task(&mut self, config: &Config, out: &mut Out<'_, Self>) -> bool {
        let now = self.ranges.now();
        let surroundings = || Surroundings { directory: self.slots.directory().clone(), now };
        match self.ranges.tasks.poll(surroundings) {
            None => return false,
            Some(Polled::Over(Owner::Client(id), response)) => {
                let Some(root) = self.shards.get_mut(&DEFAULT_GROUP) else { return true };
                // Early: it is about committed entries, or says that nothing was done.
                out.reply_early(id, root.pass_on(response));
            }
            Some(Polled::Over(Owner::Node(chore), _)) => self.ranges.chores.end(chore),
            Some(Polled::Calls(calls)) => {
                calls.into_iter().for_each(|(caller, call)| self.call(config, caller, call, out));
            }
        }
        true
    }

    fn call(&mut self, config: &Config, caller: Caller, call: Call, out: &mut Out<'_, Self>) {
        match call {
            Call::CatchUp | Call::Propose(_) => {
                let id = RequestId(self.ranges.calls.number());
                self.ranges.calls.at_root.insert(id, caller);
                let request = match (call, self.shards.get_mut(&DEFAULT_GROUP)) {
                    (Call::Propose(request), _) => request,
                    (_, Some(root)) => root.catch_up(id),
                    (_, None) => raft::Request::Read,
                };
                self.step_group(config, DEFAULT_GROUP, Input::Ask { id, request }, out);
            }
            Call::View(leases) => {
                let view = self.view_of_root(config, leases);
                self.ranges.tasks.answer(caller, view.map(|view| Answer::View(Box::new(view))));
            }
            Call::Shard(group, kind) => self.call_shard(caller, group, kind, out),
            Call::Pause => {
                if self.ranges.calls.paused.is_empty() {
                    out.arm(Timer::Pages, PAUSE..PAUSE);
                }
                self.ranges.calls.paused.push_back(caller);
            }
        }
    }

    /// Lets some tasks go on that have paused.
    pub(crate) fn resume_paused(&mut self, out: &mut Out<'_, Self>) {
        let paused = &mut self.ranges.calls.paused;
        for caller in paused.drain(..paused.len().min(RESUMED_AT_ONCE)) {
            self.ranges.tasks.answer(caller, Ok(Answer::Root(Response::Ticked)));
        }
        if !paused.is_empty() {
            out.arm(Timer::Pages, PAUSE..PAUSE);
        }
    }

    /// Takes root's answers to calls, and the requests of clients that came to root while its keys went into shards.
    pub(super) fn take_root_answers(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Some(root) = self.shards.get_mut(&DEFAULT_GROUP) else { return };
        for (id, response) in root.take_kept_answers() {
            match (response, self.ranges.calls.at_root.remove(&id)) {
                (NodeResponse::Returned(request), _) => self.coordinate(config, id, *request, out),
                (NodeResponse::Done { outcome, .. }, Some(caller)) => {
                    self.ranges.tasks.answer(caller, outcome.map(Answer::Root));
                }
                (other, _) => unreachable!("root has answered a call with {other:?}"),
            }
        }
    }

    fn view_of_root(&self, config: &Config, leases: Option<Vec<LeaseId>>) -> Result<View, Error> {
        let root = self.shards.get(&DEFAULT_GROUP).ok_or(Error::NoLeader)?;
        root.why_unusable(config).map_or(Ok(()), Err)?;
        let store = root.store();
        let status = |id: &LeaseId| Ok((*id, store.lease_status(*id, false)?));
        Ok(View {
            revision: store.revision(),
            compacted: store.compact_revision(),
            level: store.level(),
            auth: store.auth().clone(),
            directory: self.slots.directory().clone(),
            members: root.raft().committed_membership().clone(),
            leases: leases.iter().flatten().map(status).collect::<Result<_, Error>>()?,
            all_leases: if leases.is_none() { store.all_leases().leases } else { Vec::new() },
        })
    }

    fn call_shard(&mut self, caller: Caller, group: GroupId, kind: Kind, out: &mut Out<'_, Self>) {
        let Some(root) = self.shards.get(&DEFAULT_GROUP).map(|root| root.store()) else { return };
        let mutants = self.ranges.config.mutants();
        let answer = match root.ledger().map(|ledger| ledger.last(group.0)) {
            None if group == DEFAULT_GROUP => {
                serving::read(root, &kind).map(Answer::Shard).map_err(Error::from)
            }
            _ if self.slots.directory().keys_of(group).is_none() => Ok(Answer::Retired),
            None | Some(None) => Err(Error::NoLeader),
            Some(Some(Revision(last))) => match &kind {
                Kind::Changes(wanted) if wanted.from.revision > last => {
                    Ok(Answer::Shard(Reply::default()))
                }
                _ => {
                    // Nothing was committed to the shard between its last commit and the revision that is read.
                    let needs = match &kind {
                        Kind::Keys(_) if mutants.has("reads_before_it_is_settled") => 0,
                        Kind::Changes(_) if mutants.has("reports_progress_before_events") => 0,
                        Kind::Keys(wanted) => last.min(wanted.at),
                        Kind::Changes(wanted) => last.min(wanted.upto),
                        Kind::Bindings(_) => last,
                        Kind::Stage(_) | Kind::Status(()) | Kind::Confirm(()) => 0,
                    };
                    let (question, since) =
                        (Question { kind: Some(kind), needs }, self.ranges.now());
                    let open =
                        Open { caller, group, question, since, to: None, sent_at: None, hops: 0 };
                    let id = self.ranges.calls.number();
                    self.ranges.calls.at_shards.insert(id, open);
                    return self.send_call(id, out);
                }
            },
        };
        self.ranges.tasks.answer(caller, answer);
    }

    /// Sends a question to the next replica, unless all have been asked since the last look.
    fn send_call(&mut self, id: u64, out: &mut Out<'_, Self>) {
        let (me, now, memory) =
            (self.ranges.config.raft.me, self.ranges.now(), self.slots.memory());
        let Some(open) = self.ranges.calls.at_shards.get_mut(&id) else { return };
        let Some(shard) = self.slots.directory().range(open.group) else { return };
        let nodes: Vec<NodeId> = shard.nodes().chain(shard.leaving()).collect();
        open.sent_at = None;
        if open.hops >= nodes.len() {
            return;
        }
        let place_of = |node: NodeId| nodes.iter().position(|other| *other == node);
        let place = match open.to {
            Some(before) => place_of(before).map_or(0, |place| place + 1),
            None => {
                let here = shard.nodes().position(|node| node == me);
                let first = self.ranges.calls.first.get(&open.group).copied();
                here.or(first.and_then(place_of)).unwrap_or(id as usize)
            }
        };
        let to = nodes[place % nodes.len()];
        (open.to, open.sent_at, open.hops) = (Some(to), Some(now), open.hops + 1);
        let (group, run) = (open.group, memory.run);
        if to == me {
            let question = open.question.clone();
            self.serve_range(QuestionId { node: me, run, id }, group, question, out);
        } else {
            let command = open.question.encode_to_vec().into();
            let forward = Forward { id, run, settled_below: 0, group, term: 0, command };
            // A reply must not be taken for that to a call of a later run.
            self.shared.outbox.push_relay(to, memory.is_run_durable, Relay::Forward(forward));
        }
    }

    /// Another node has sent a question or a reply.
    pub(crate) fn hear_call(&mut self, from: NodeId, relay: Relay, out: &mut Out<'_, Self>) {
        match relay {
            Relay::Forward(forward) => self.take_question(from, forward, out),
            Relay::Answer { id, run, outcome } if run == self.slots.memory().run => {
                let outcome = match outcome {
                    Outcome::Reply(reply) => Reply::decode(reply).map_err(|_| Unserved::NotNow),
                    Outcome::NoSpace => Err(Unserved::NoSpace),
                    Outcome::Overloaded => Err(Unserved::Overloaded),
                    _ => Err(Unserved::NotNow),
                };
                self.take_reply(from, id, outcome, out);
            }
            Relay::Answer { .. } => {}
        }
    }

    /// A replica has replied, or has said why it does not.
    pub(super) fn take_reply(
        &mut self,
        from: NodeId,
        id: u64,
        outcome: Result<Reply, Unserved>,
        out: &mut Out<'_, Self>,
    ) {
        let calls = &mut self.ranges.calls;
        let Some(open) = calls.at_shards.get(&id) else { return };
        let answer = match outcome {
            Ok(reply) => {
                // The pages of one read stay with one replica.
                if !matches!(open.question.kind, Some(Kind::Changes(_))) {
                    calls.first.insert(open.group, reply.replica.leader.map_or(from, NodeId));
                } else {
                    calls.first.insert(open.group, from);
                }
                Ok(Answer::Shard(reply))
            }
            // It was asked before another one.
            Err(_) if open.to != Some(from) => return,
            Err(Unserved::NotNow) => return self.send_call(id, out),
            Err(Unserved::NoSpace) => Err(Error::NoSpace),
            Err(Unserved::Overloaded) => Err(Error::TooManyRequests),
        };
        if let Some(open) = calls.at_shards.remove(&id) {
            self.ranges.tasks.answer(open.caller, answer);
        }
    }

    /// Tells the tasks whose shards were split.
    pub(super) fn drop_calls_to_retired(&mut self) {
        let directory = self.slots.directory();
        let calls = &mut self.ranges.calls;
        calls.first.retain(|group, _| directory.keys_of(*group).is_some());
        for (_, open) in
            calls.at_shards.extract_if(.., |_, it| directory.keys_of(it.group).is_none())
        {
            self.ranges.tasks.answer(open.caller, Ok(Answer::Retired));
        }
    }

    /// Asks other replicas where one has refused or is silent, and gives up the questions that have waited too long.
    pub(super) fn look_after_calls(&mut self, out: &mut Out<'_, Self>) {
        let (config, now) = (self.ranges.config.clone(), self.ranges.now());
        // One more look, since the question may have been sent just before the last.
        let patience = config.raft.election_timeout / 2 + config.upkeep_interval;
        for id in self.ranges.calls.at_shards.keys().copied().collect::<Vec<_>>() {
            let Some(open) = self.ranges.calls.at_shards.get_mut(&id) else { continue };
            open.hops = 0;
            let timeout = match open.question.kind {
                Some(Kind::Status(())) => patience * 2,
                _ => config.raft.request_timeout,
            };
            if now > open.since + timeout {
                self.ranges.tasks.answer(open.caller, Err(Error::NoLeader));
                self.ranges.calls.at_shards.remove(&id);
            } else if open.sent_at.is_none_or(|at| now >= at + patience) {
                self.ranges.calls.first.remove(&open.group);
                self.send_call(id, out);
            }
        }
    }
}
