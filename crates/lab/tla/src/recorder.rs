//! Turns the steps of the code into events. One step of the code may be several actions of the specification: one for each
//! record that it writes, and one for each change that needs no record.

use std::collections::{BTreeMap, HashSet, VecDeque};

use quorate_core::{NodeId, Protocol};
use quorate_flawed::raft::{Entry, Index, Message, Outcome, Raft, Record, VoteKind};

use crate::observed::Done;

/// A node as the specification sees it.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) term: u64,
    pub(crate) vote: Option<NodeId>,
    pub(crate) incarnation: u64,
    pub(crate) role: Role,
    pub(crate) commit: u64,
    pub(crate) log: Vec<Entry>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// What a message says, as far as safety depends on it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Said {
    Request { last_term: u64, length: u64 },
    Grant { to: NodeId },
    Append { previous: u64, previous_term: u64, entries: Vec<Entry>, commit: u64 },
    Acknowledge { length: u64 },
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Sent {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    pub(crate) term: u64,
    pub(crate) said: Said,
}

pub(crate) enum Event {
    /// An action of the specification, and the state after it. `previous` is where appended entries begin.
    Action {
        name: &'static str,
        node: NodeId,
        previous: u64,
        state: State,
    },
    Sent(Sent),
}

#[derive(Default)]
struct Node {
    state: State,
    /// The numbers of the records that are writes of the specification, and not durable yet.
    writes: VecDeque<u64>,
    is_to_wipe: bool,
    /// The last record that a wipe has taken.
    wiped_up_to: Option<u64>,
    /// The incarnations after the first, in order. The specification counts them; the code draws them.
    incarnations: Vec<u64>,
}

#[derive(Default)]
pub(crate) struct Recorder {
    pub(crate) events: Vec<Event>,
    nodes: BTreeMap<NodeId, Node>,
    /// A message stays in the specification's network, so one that says the same again is no event.
    said: HashSet<Sent>,
}

impl Recorder {
    /// The node loses its disk before its next start.
    pub(crate) fn wipe(&mut self, node: NodeId) {
        self.node(node).is_to_wipe = true;
    }

    /// The last record that a node has lost, when it starts with the records up to `last`.
    pub(crate) fn wiped_up_to(&mut self, node: NodeId, last: u64) -> Option<u64> {
        let node = self.node(node);
        if std::mem::take(&mut node.is_to_wipe) {
            node.wiped_up_to = Some(last);
        }
        node.wiped_up_to
    }

    /// The number of an incarnation in the specification.
    pub(crate) fn ordinal(&self, node: NodeId, incarnation: u64) -> usize {
        let known = self.nodes.get(&node).map_or(&[][..], |node| &node.incarnations);
        known.iter().position(|it| *it == incarnation).map_or(0, |index| index + 1)
    }

    /// A node has started. The records up to `last` have survived its crash.
    pub(crate) fn booted(
        &mut self,
        me: NodeId,
        last: u64,
        is_wiped: bool,
        vote: Option<NodeId>,
        raft: &Raft,
    ) {
        self.synced(me, last);
        let node = self.node(me);
        node.writes.clear();
        node.incarnations.extend(is_wiped.then(|| raft.incarnation()));
        self.act(if is_wiped { "Wipe" } else { "Restart" }, me, 0, |state| {
            *state = actual(raft, vote)
        });
    }

    pub(crate) fn synced(&mut self, me: NodeId, upto: u64) {
        while self.node(me).writes.pop_front_if(|number| *number <= upto).is_some() {
            self.act("Sync", me, 0, |_| {});
        }
    }

    pub(crate) fn stepped(&mut self, me: NodeId, done: Done, raft: &Raft) {
        let role = role(raft);
        for (number, record) in done.records {
            if self.wrote(me, record, role) {
                self.node(me).writes.push_back(number);
            }
        }
        self.commit(me, raft.commit().0);
        if role == Role::Follower && self.node(me).state.role != role {
            self.act("StepDown", me, 0, |state| state.role = role);
        }
        // Whatever else has changed is no action, and the specification will say so.
        let actual = actual(raft, self.node(me).state.vote);
        if actual != self.node(me).state {
            self.act("Nothing", me, 0, |state| *state = actual);
        }
        done.early.iter().for_each(|(to, message)| self.sent(me, *to, message));
    }

    pub(crate) fn sent(&mut self, node: NodeId, to: NodeId, message: &Message) {
        let said = match message {
            Message::RequestVote { kind: VoteKind::Pre, .. } => return,
            Message::RequestVote { last_term, last_index, .. } => {
                Said::Request { last_term: last_term.0, length: last_index.0 }
            }
            Message::Vote { is_pre: false, is_granted: true, .. } => Said::Grant { to },
            Message::Append(append) => Said::Append {
                previous: append.previous_index.0,
                previous_term: append.previous_term.0,
                entries: append.entries.clone(),
                commit: append.commit.0,
            },
            Message::Appended { outcome: Outcome::Matched(index), .. } => {
                Said::Acknowledge { length: index.0 }
            }
            _ => return,
        };
        let (Some(term), Some(handshake)) = (message.term(), message.handshake()) else { return };
        let sent = Sent { node, incarnation: handshake.incarnation, term: term.0, said };
        if self.said.insert(sent.clone()) {
            self.events.push(Event::Sent(sent));
        }
    }

    /// Returns whether the specification knows such a record. `role` is the node's after the whole step.
    fn wrote(&mut self, me: NodeId, record: Record, role: Role) -> bool {
        match record {
            Record::Voted { term, vote } => {
                let (name, role) = match vote {
                    _ if term.0 == self.node(me).state.term => ("Vote", Role::Follower),
                    Some(_) => ("Campaign", Role::Candidate),
                    None => ("EnterTerm", Role::Follower),
                };
                self.act(name, me, 0, |state| {
                    (state.term, state.vote, state.role) = (term.0, vote, role)
                });
            }
            Record::Reborn { incarnation, .. } => {
                self.node(me).incarnations.push(incarnation);
                self.act("BeReborn", me, 0, |state| {
                    (state.incarnation, state.role) = (incarnation, Role::Follower)
                });
            }
            Record::Appended { after, entries, commit } => {
                self.commit(me, commit.0);
                let (name, role) = match (self.node(me).state.role, role) {
                    (Role::Leader, _) if entries.iter().any(|it| it.membership.is_some()) => {
                        ("Change", Role::Leader)
                    }
                    (Role::Leader, _) => ("Propose", Role::Leader),
                    (_, Role::Leader) => ("Lead", Role::Leader),
                    _ => ("Accept", Role::Follower),
                };
                if (self.node(me).state.role, role) == (Role::Candidate, Role::Follower) {
                    self.act("StepDown", me, 0, |state| state.role = role);
                }
                self.act(name, me, after.0, |state| {
                    state.role = role;
                    state.log.truncate(after.0 as usize);
                    state.log.extend(entries);
                });
            }
            Record::Booted { .. } | Record::Known { .. } | Record::Compacted { .. } => {
                return false;
            }
        }
        true
    }

    fn commit(&mut self, me: NodeId, index: u64) {
        let State { role, commit, .. } = self.node(me).state;
        if index > commit {
            if role == Role::Candidate {
                self.act("StepDown", me, 0, |state| state.role = Role::Follower);
            }
            self.act(if role == Role::Leader { "Commit" } else { "Learn" }, me, 0, |state| {
                state.commit = index
            });
        }
    }

    fn act(
        &mut self,
        name: &'static str,
        node: NodeId,
        previous: u64,
        change: impl FnOnce(&mut State),
    ) {
        let state = &mut self.node(node).state;
        change(state);
        let state = state.clone();
        self.events.push(Event::Action { name, node, previous, state });
    }

    fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.entry(node).or_default()
    }
}

/// The state that the code has. It shows its vote only in its records and messages.
fn actual(raft: &Raft, vote: Option<NodeId>) -> State {
    let log = (1..=raft.log().last_index().0)
        .filter_map(|at| raft.log().get(Index(at)))
        .cloned()
        .collect();
    let (term, commit) = (raft.term().0, raft.commit().0);
    State { term, vote, incarnation: raft.incarnation(), role: role(raft), commit, log }
}

/// A node that only asks for pre-votes is a follower.
fn role(raft: &Raft) -> Role {
    match raft.is_leader() {
        true => Role::Leader,
        false if raft.view().starts_with("candidate") => Role::Candidate,
        false => Role::Follower,
    }
}
