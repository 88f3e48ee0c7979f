//! Requests about the members: to list them, and to change them.
//!
//! Raft knows nodes and votes. Everything else that is known of a member (its name, its URLs, its alarms) is its
//! [`MemberInfo`], which travels in Raft's membership as bytes. So it is agreed upon, stored, and sent to new members like
//! everything else in the log, and every node has all of it.
//!
//! **A new member votes once it has caught up, never before.** etcd counts a member that is added with a vote from that moment
//! on. If a cluster of three gets a fourth member that doesn't start, one more failure stops it. Here, the new member begins as
//! a learner that [awaits its vote](MemberInfo::awaits_vote), and the leader promotes it as soon as that can do no harm.
//!
//! A *data node* is a learner that holds replicas of shards. It stays one until an operator promotes it.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_kv::request::Level;
pub use quorate_multiraft::member::{Alarm, MemberInfo, NO_MEMBER};
use quorate_raft::{self as raft, Change, Index, Membership, Raft, Refusal, Standing};

use crate::alarms::Alarms;
use crate::error::Error;
use crate::{Answer, Config};

/// The most learners that wait to become voters. Each gets the whole log. [`Config::learners_max`] limits the other learners.
pub const AWAITING_MAX: usize = 8;

/// The most data nodes. Root's leader sends its log to each, and a node accepts a limited number of connections from peers.
pub const DATA_NODES_MAX: usize = 100;

/// The refusal of a data node beyond that number.
pub const TOO_MANY_DATA_NODES: Error =
    Error::Unsupported("more than 100 data nodes; remove one first");

/// The refusal of a data node below the level [`KEYSPACES`](crate::levels::KEYSPACES).
pub const DATA_NODE_TOO_EARLY: Error = Error::Unsupported(
    "a data node before all members are up and run this version, which takes some seconds to be known",
);

/// How much may be known of a member, in bytes. All of it is in every snapshot of a store, and in every answer about the
/// members, which has room for 1 MiB.
pub const MEMBER_BYTES_MAX: usize = 16 << 10;

/// A change of who the members are, or of what is known of one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MemberChange {
    /// Takes a node in, which is sent everything and doesn't vote yet.
    Add {
        /// Its id, which no node may ever have had.
        node: NodeId,
        /// Where the others reach it.
        peer_urls: Vec<String>,
        /// It stays a learner until it is promoted; else it is given a vote as soon as it has caught up.
        is_learner: bool,
    },
    /// Adds a data node. It gets replicas once it has introduced itself.
    AddDataNode {
        /// Its id, which no node may ever have had.
        node: NodeId,
        /// Where the others reach it.
        peer_urls: Vec<String>,
    },
    /// Removes a member for good.
    Remove {
        /// The member.
        node: NodeId,
    },
    /// The others reach a member elsewhere.
    Update {
        /// The member.
        node: NodeId,
        /// Where.
        peer_urls: Vec<String>,
    },
    /// Gives a learner or a data node a vote.
    Promote {
        /// The learner.
        node: NodeId,
    },
    /// What a member that has started says of itself.
    Introduce {
        /// The member.
        node: NodeId,
        /// What people call it.
        name: String,
        /// Where clients reach it.
        client_urls: Vec<String>,
        /// Its zone; empty keeps the stored one. It is left out below the level [`KEYSPACES`](crate::levels::KEYSPACES).
        zone: String,
    },
    /// The feature level that a member's node knows.
    Announce {
        /// The member.
        node: NodeId,
        /// The level.
        level: Level,
        /// The run of the node that this is true of.
        run: u64,
    },
    /// An alarm is raised or cleared.
    SetAlarm {
        /// The member that it is about, or [`NO_MEMBER`]. Earlier versions answer that there is no such member.
        node: NodeId,
        /// The alarm.
        alarm: Alarm,
        /// Whether it is raised.
        is_raised: bool,
    },
    /// Gives the cluster an identity, unless it has one. It needs the level [`IDENTITY`](crate::levels::IDENTITY).
    DrawIdentity {
        /// A random number other than 0.
        identity: u64,
    },
    /// A member has saved the cluster's identity on its disk.
    HoldIdentity {
        /// The member.
        node: NodeId,
    },
}

impl MemberChange {
    /// The change by which a member makes all members ask for a level.
    pub fn demand(node: NodeId, level: Level) -> Self {
        // This number has the bit `MemberInfo::DEMANDS_LEVEL`, and names no run. Each member then announces its own run.
        MemberChange::Announce { node, level, run: u64::MAX }
    }
}

/// A member as it is seen from outside.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// Whether it does not vote.
    pub is_learner: bool,
    /// What else is known of it.
    pub info: MemberInfo,
}

/// Who the members are.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    /// The answering replica's term.
    pub term: u64,
    /// In the order of their ids.
    pub members: Vec<Member>,
}

/// The members as they are seen from outside.
pub fn listed(membership: &Membership) -> Vec<Member> {
    let all = membership.members.iter().map(|(node, member)| Member {
        node: *node,
        is_learner: member.standing == Standing::Learner,
        info: MemberInfo::decode_or_default(&member.context),
    });
    all.collect()
}

/// The requests about members that wait at one replica, and the membership that it saw last.
#[derive(Debug)]
pub(crate) struct MembershipRequests {
    /// The membership that was in force at the last look, and how often it was another one than at the look before.
    seen: Arc<Membership>,
    version: u64,
    /// The membership that all had agreed on at the last look, and the alarms in it.
    agreed: Arc<Membership>,
    alarms: Alarms,
    /// Changes and linearizable reads that Raft has in flight.
    asked: SortedSet<RequestId>,
    /// Reads that wait until this replica knows what was committed at their index, each with whether it was waiting
    /// already when overdue ones were last given up.
    readable: SortedMap<(Index, RequestId), bool>,
    /// What is to be answered at the end of the step.
    done: Vec<(RequestId, Result<(), Error>)>,
}

impl MembershipRequests {
    pub(crate) fn new(raft: &Raft) -> Self {
        MembershipRequests {
            seen: raft.membership().clone(),
            agreed: raft.committed_membership().clone(),
            alarms: Alarms::of(raft.committed_membership()),
            version: u64::from(!raft.membership().members.is_empty()),
            asked: SortedSet::new(),
            readable: SortedMap::new(),
            done: Vec::new(),
        }
    }

    /// Counts up whenever another membership comes into force; 0 while there never was any.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// The alarms that all have agreed on.
    pub(crate) fn alarms(&self) -> Alarms {
        self.alarms
    }

    /// What there is to ask of Raft for a question about the members; none if it is answered at the end of the step.
    pub(crate) fn read(&mut self, id: RequestId, is_linearizable: bool) -> Option<raft::Request> {
        if is_linearizable {
            self.asked.insert(id);
            return Some(raft::Request::Read);
        }
        self.done.push((id, Ok(())));
        None
    }

    /// As [`MembershipRequests::read`], for a change.
    pub(crate) fn change(
        &mut self,
        config: &Config,
        raft: &Raft,
        id: RequestId,
        change: MemberChange,
    ) -> Option<raft::Request> {
        match plan(config, raft, change) {
            Ok(Some(change)) => {
                self.asked.insert(id);
                Some(raft::Request::ChangeMembership(change))
            }
            // What the newest membership says already may still come to nothing.
            Ok(None) if !Arc::ptr_eq(raft.membership(), raft.committed_membership()) => {
                self.done.push((id, Err(Error::ChangeUnderWay)));
                None
            }
            Ok(None) => {
                self.done.push((id, Ok(())));
                None
            }
            Err(error) => {
                self.done.push((id, Err(error)));
                None
            }
        }
    }

    /// Takes Raft's answer if it is to one of these requests; else gives it back.
    pub(crate) fn take(
        &mut self,
        id: RequestId,
        response: raft::Response,
    ) -> Option<(RequestId, raft::Response)> {
        if !self.asked.remove(&id) {
            return Some((id, response));
        }
        match response {
            raft::Response::Readable(index) => {
                self.readable.insert((index, id), false);
            }
            raft::Response::Refused(refusal) => self.done.push((id, Err(refused(refusal)))),
            raft::Response::Unknown => self.done.push((id, Err(Error::TimedOut))),
            raft::Response::Changed(_)
            | raft::Response::Committed(_)
            | raft::Response::Transferring => self.done.push((id, Ok(()))),
        }
        None
    }

    /// The end of a step: answers what can be answered, and looks at who takes part now.
    pub(crate) fn finish(&mut self, raft: &Raft, answers: &mut VecDeque<(RequestId, Answer)>) {
        if !Arc::ptr_eq(&self.agreed, raft.committed_membership()) {
            self.agreed = raft.committed_membership().clone();
            self.alarms = Alarms::of(&self.agreed);
        }
        while let Some(entry) = self.readable.first_entry() {
            if entry.key().0 > raft.commit() {
                break;
            }
            let ((_, id), _) = entry.remove_entry();
            self.done.push((id, Ok(())));
        }
        for (id, outcome) in self.done.drain(..) {
            let members = outcome.map(|()| Members {
                term: raft.term().0,
                members: listed(raft.committed_membership()),
            });
            answers.push_back((id, Answer::Members(members)));
        }
        if !Arc::ptr_eq(&self.seen, raft.membership()) {
            self.seen = raft.membership().clone();
            self.version += 1;
        }
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.readable.is_empty()
    }

    /// Gives up the reads that wait since the call before this one.
    pub(crate) fn give_up_overdue(&mut self, answers: &mut VecDeque<(RequestId, Answer)>) {
        self.readable.retain(|(_, id), is_overdue| {
            if *is_overdue {
                answers.push_back((*id, Answer::Members(Err(Error::TimedOut))));
            }
            !std::mem::replace(is_overdue, true)
        });
    }
}

/// What Raft has to change; none if everything is as it should be already.
fn plan(config: &Config, raft: &Raft, change: MemberChange) -> Result<Option<Change>, Error> {
    if !raft.is_leader() {
        return Err(Error::NotLeader);
    }
    let members = listed(raft.membership());
    let named = |node: NodeId| {
        members.iter().find(|member| member.node == node).ok_or(Error::MemberNotFound)
    };
    // Each member carries the identity, so that it outlasts any of them.
    let cluster_identity = members.iter().map(|it| it.info.cluster_identity).max().unwrap_or(0);
    let newcomer = MemberInfo { cluster_identity, ..Default::default() };
    match change {
        MemberChange::Add { node, peer_urls, is_learner } => {
            let info = MemberInfo { peer_urls, awaits_vote: !is_learner, ..newcomer };
            add(config, &members, node, &info)
        }
        MemberChange::AddDataNode { node, peer_urls } => {
            let info = MemberInfo { peer_urls, is_data_node: true, ..newcomer };
            add(config, &members, node, &info)
        }
        MemberChange::Remove { node } => {
            named(node)?;
            Ok(Some(Change::Remove { node }))
        }
        MemberChange::Update { node, peer_urls } => {
            check_peer_urls(&members, Some(node), &peer_urls)?;
            bounded(update(named(node)?, |info| info.peer_urls = peer_urls))
        }
        MemberChange::Promote { node } => {
            let member = named(node)?;
            if !member.is_learner {
                return Err(Error::MemberNotLearner);
            }
            let as_voter =
                update(member, |info| (info.awaits_vote, info.is_data_node) = (false, false));
            let changes = [as_voter, Some(Change::Promote { node })];
            Ok(Some(Change::All(changes.into_iter().flatten().collect())))
        }
        MemberChange::Introduce { node, name, client_urls, zone } => {
            let introduced = update(named(node)?, |info| {
                (info.name, info.client_urls) = (name, client_urls);
                if !zone.is_empty() {
                    info.zone = zone;
                }
            });
            bounded(introduced)
        }
        MemberChange::Announce { node, level, run } => {
            let member = named(node)?;
            // A demand names no run. If each repetition replaced the member's own announcement, the level might never rise.
            // Nor may it replace the end of a hold: no other member may have passed that on yet.
            let is_asked = member.info.demands_level() || member.info.ends_hold();
            if run == u64::MAX && is_asked && member.info.level >= level.0 {
                return Ok(None);
            }
            Ok(update(member, |info| (info.level, info.level_run) = (level.0, run)))
        }
        MemberChange::SetAlarm { node, alarm, is_raised } => {
            let set =
                |member: &Member| update(member, |info| info.set_alarm(node, alarm, is_raised));
            if node != NO_MEMBER {
                return Ok(set(named(node)?));
            }
            let changes: Vec<Change> = members.iter().filter_map(set).collect();
            Ok((!changes.is_empty()).then_some(Change::All(changes)))
        }
        MemberChange::DrawIdentity { identity } => {
            let draw = |member: &Member| update(member, |info| info.cluster_identity = identity);
            let changes = members.iter().filter_map(draw).collect();
            Ok((cluster_identity == 0).then_some(Change::All(changes)))
        }
        MemberChange::HoldIdentity { node } => {
            Ok(update(named(node)?, |info| info.holds_identity = cluster_identity != 0))
        }
    }
}

/// Adds a learner. Each of the three kinds of learner has its own limit.
fn add(
    config: &Config,
    members: &[Member],
    node: NodeId,
    info: &MemberInfo,
) -> Result<Option<Change>, Error> {
    check_peer_urls(members, None, &info.peer_urls)?;
    if members.iter().any(|member| member.node == node) {
        return Err(Error::MemberExists);
    }
    let kind = |info: &MemberInfo| (info.is_data_node, info.awaits_vote);
    let (limit, refusal) = match kind(info) {
        (true, _) => (DATA_NODES_MAX, TOO_MANY_DATA_NODES),
        (false, true) => (AWAITING_MAX, Error::MemberNotEnoughStarted),
        (false, false) => (config.learners_max, Error::TooManyLearners),
    };
    if members.iter().filter(|it| it.is_learner && kind(&it.info) == kind(info)).count() >= limit {
        return Err(refusal);
    }
    bounded(Some(Change::AddLearner { node, context: info.encode_to_bytes() }))
}

/// The change of what is known of a member; none if nothing is another.
fn update(member: &Member, change: impl FnOnce(&mut MemberInfo)) -> Option<Change> {
    let mut info = member.info.clone();
    change(&mut info);
    (info != member.info)
        .then(|| Change::Update { node: member.node, context: info.encode_to_bytes() })
}

/// Refuses a change after which too much would be known of a member.
fn bounded(change: Option<Change>) -> Result<Option<Change>, Error> {
    match &change {
        Some(Change::AddLearner { context, .. } | Change::Update { context, .. })
            if context.len() > MEMBER_BYTES_MAX =>
        {
            Err(Error::MemberBadUrls)
        }
        _ => Ok(change),
    }
}

/// Peer URLs must be there, and must not be those of another member.
fn check_peer_urls(
    members: &[Member],
    of: Option<NodeId>,
    peer_urls: &[String],
) -> Result<(), Error> {
    if peer_urls.is_empty() {
        return Err(Error::MemberBadUrls);
    }
    let mut others = members.iter().filter(|member| Some(member.node) != of);
    let is_taken =
        others.any(|other| other.info.peer_urls.iter().any(|url| peer_urls.contains(url)));
    if is_taken { Err(Error::PeerUrlExists) } else { Ok(()) }
}

fn refused(refusal: Refusal) -> Error {
    match refusal {
        Refusal::NoLeader => Error::NoLeader,
        Refusal::NotLeader { .. } => Error::NotLeader,
        Refusal::Overloaded => Error::TooManyRequests,
        Refusal::NoSuchMember => Error::MemberNotFound,
        Refusal::AlreadyThere => Error::MemberExists,
        Refusal::ChangeUnderWay | Refusal::TermNotOpen => Error::ChangeUnderWay,
        Refusal::LastVoter | Refusal::NoQuorum => Error::MemberNotEnoughStarted,
        Refusal::NotCaughtUp => Error::LearnerNotReady,
    }
}
