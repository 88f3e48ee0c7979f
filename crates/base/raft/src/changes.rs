//! Who takes part may change while the group works (thesis §4, §6 of the paper).
//!
//! A membership is an entry of the log, and in force from the moment it is in a log, committed or not. A change that
//! moves one vote at most is one such entry: any two majorities before and after it meet (thesis §4.1). Any other goes
//! through a joint membership, under which everything needs both majorities; once that is committed, the leader appends
//! what it leads to by itself (thesis §4.3), and so does a leader that found it in its log.
//!
//! What a leader refuses, and why:
//!
//! - a change while another is under way, or two of them might move two votes;
//! - a change before an entry of its own term is committed: an older leader's change may be hidden in a minority, and
//!   the majorities of that one and ours need not meet (the correction of the thesis of July 2015);
//! - the promotion of a learner that has not caught up: everything might have to wait for it (thesis §4.2.1). It has if
//!   it lacked no more than [`Config::caught_up_within`] entries at the leader's last look for its majority, and has
//!   answered and lacks no more now. One that never answered under the incarnation that is named may be gone, or live
//!   another: its vote would have to be waited for, and it could be for ever;
//! - what would leave no majority of those that the leader has heard lately, and that hold the first entry of its term.
//!   A member that died a moment ago still counts.
//!
//! A leader that is no voter any more leads until the entry that says so is committed, without counting itself, and then
//! hands over (thesis §4.2.2). Those that leave are sent the log for one or two election timeouts more, so that they
//! learn that they have left; one that doesn't learn it is refused by the pre-vote, and disturbs no member.
//!
//! A learner may be the only member that can win. A deposed leader appends its promotion, and from then on needs its vote. The
//! learner has an entry of a later leader instead, and refuses. If that leader is gone and the other voters lag, a majority is up
//! and no voter can be elected. So a learner that has refused a candidate for its log *stands in*: if it hears no leader, it
//! campaigns without counting itself, commits an entry, and hands over like a leader that has lost its vote. That is safe,
//! because no argument of §5.4 needs the candidate's own vote, only a majority of the membership in its log. Standing in
//! does not help if the live members are a majority only of the uncommitted membership. The group then waits for another voter.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use quorate_core::{NodeId, Out, RequestId, SortedMap, SortedSet};

use super::log::{Entry, Index, Log, Term};
use super::membership::{Member, Membership, Memberships, Standing, voters_of};
use super::memory::Handshake;
use super::message::Message;
use super::replication::Progress;
use super::{Config, Raft, Refusal, Response, Role};

/// The names of the deliberate bugs among [`super::MUTANTS`] that show only where members come and go,
/// or forget.
pub const MUTANTS: &[&str] = &[
    "votes_after_memory_loss",
    "counts_other_lives",
    "forgets_whom_it_met",
    "counts_past_forgotten_runs",
    "tells_its_run_early",
    "forgets_life_when_compacting",
    "forgets_whom_it_met_when_compacting",
    "believes_old_acknowledgements",
    "names_a_first_life_again",
    "founds_with_a_majority",
    "counts_learners",
    "changes_before_first_commit",
    "commits_joint_by_new_majority_only",
    "votes_by_old_majority_only",
    "votes_within_the_entry_that_takes_it_in",
    "learner_campaigns",
];

/// A change of who takes part.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Takes a node in, which doesn't vote yet.
    AddLearner {
        /// The node.
        node: NodeId,
        /// What the application keeps about it.
        context: Bytes,
    },
    /// Gives a learner a vote.
    Promote {
        /// The learner.
        node: NodeId,
    },
    /// Makes a learner of a voter.
    Demote {
        /// The voter.
        node: NodeId,
    },
    /// Lets a member go.
    Remove {
        /// The member.
        node: NodeId,
    },
    /// Replaces what the application keeps about a member.
    Update {
        /// The member.
        node: NodeId,
        /// What it keeps from now on.
        context: Bytes,
    },
    /// All of these, in this order, or none.
    All(Vec<Change>),
}

impl Change {
    /// `incarnation_of` says in which incarnation a node was last heard of.
    fn apply_to(
        &self,
        members: &mut SortedMap<NodeId, Member>,
        incarnation_of: &dyn Fn(NodeId) -> u64,
    ) -> Result<(), Refusal> {
        let stand = |members: &mut SortedMap<NodeId, Member>, node, standing| {
            let member = members.get_mut(&node).ok_or(Refusal::NoSuchMember)?;
            let before = std::mem::replace(&mut member.standing, standing);
            if before == standing { Err(Refusal::AlreadyThere) } else { Ok(()) }
        };
        match self {
            Change::AddLearner { node, context } => {
                let (standing, context) = (Standing::Learner, context.clone());
                let member = Member { standing, incarnation: incarnation_of(*node), context };
                match members.insert(*node, member) {
                    Some(_) => Err(Refusal::AlreadyThere),
                    None => Ok(()),
                }
            }
            Change::Promote { node } => stand(members, *node, Standing::Voter),
            Change::Demote { node } => stand(members, *node, Standing::Learner),
            Change::Remove { node } => {
                members.remove(node).map(|_| ()).ok_or(Refusal::NoSuchMember)
            }
            Change::Update { node, context } => {
                let member = members.get_mut(node).ok_or(Refusal::NoSuchMember)?;
                member.context = context.clone();
                Ok(())
            }
            Change::All(changes) => {
                changes.iter().try_for_each(|change| change.apply_to(members, incarnation_of))
            }
        }
    }
}

/// What a leader keeps about changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// Who waits for the change under way.
    asked: Option<RequestId>,
    /// Who answered between the last two looks for a majority.
    active: SortedSet<NodeId>,
    /// Who had caught up at the last look.
    caught_up: SortedSet<NodeId>,
    /// Who took no part any more at the last look, and was still sent the log.
    leaving: SortedSet<NodeId>,
    /// Who answered in this term for another incarnation than the membership named, and for which. Only that one may be
    /// named: one that was heard of in any other way may be over (`is_counted`).
    reborn: SortedMap<NodeId, u64>,
    /// Who has forgotten the end of its log in this term, and was not told yet.
    forgetful: SortedSet<NodeId>,
    /// Who was told last, and the incarnation that is over for it.
    told: Option<(NodeId, u64)>,
}

impl Changes {
    /// A follower has forgotten what it had acknowledged.
    pub(super) fn has_forgotten(&mut self, follower: NodeId) {
        self.forgetful.insert(follower);
    }

    /// Whether a follower has forgotten something, and was not told yet.
    pub(super) fn is_forgetful(&self, follower: NodeId) -> bool {
        self.forgetful.contains(&follower)
    }

    /// Whether every follower that has forgotten something was told.
    pub(super) fn are_known(&self) -> bool {
        self.forgetful.is_empty()
    }
}

impl Hash for Changes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Changes { asked, active, caught_up, leaving, reborn, forgetful, told } = self;
        (asked, told).hash(state);
        NodeId::hash_each(reborn, state);
        for nodes in [active, caught_up, leaving, forgetful] {
            NodeId::hash_each(nodes, state);
        }
    }
}

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Count {
    /// Votes.
    Votes,
    /// Copies of an entry.
    Copies,
}

/// A member that has to catch up before it votes, if it does.
fn without_vote(member: &Member) -> Member {
    let standing = match member.standing {
        Standing::Voter => Standing::Recovering,
        standing => standing,
    };
    Member { standing, ..member.clone() }
}

/// The commit index after a restart. The one on the disk may be older than two changes in the log. But a change is appended
/// only after the one before it is committed, and a member that the last one lets go must know that it had a vote: it may be the
/// only one that can win an election.
pub(super) fn implied_commit(log: &Log, commit: Index) -> Index {
    let is_change = |at: &Index| log.get(*at).is_some_and(|entry| entry.membership.is_some());
    (commit.0 + 1..=log.last_index().0).rev().map(Index).filter(is_change).nth(1).unwrap_or(commit)
}

/// The memberships of a log, and whether this member was ever in one that was committed.
pub(super) fn memberships_of(me: NodeId, log: &Log, commit: Index) -> (Memberships, bool) {
    let base = log.base();
    let mut memberships = Memberships::beginning(base.index, base.membership.clone());
    let mut was_member = base.membership.get(me).is_some();
    for at in base.index.0 + 1..=log.last_index().0 {
        let entry = log.get(Index(at));
        if let Some(membership) = entry.and_then(|entry| entry.membership.as_ref()) {
            was_member |= Index(at) <= commit && membership.get(me).is_some();
            memberships.push(Index(at), membership.clone());
        }
    }
    memberships.settle(commit);
    (memberships, was_member)
}

impl Raft {
    /// The membership as it is counted.
    pub(super) fn counted(&self, config: &Config, count: Count) -> Cow<'_, Membership> {
        let membership: &Membership = self.memberships.newest();
        let mut counted = Cow::Borrowed(membership);
        if config.mutants.has("counts_learners") {
            for member in counted.to_mut().members.values_mut() {
                member.standing = Standing::Voter;
            }
        }
        if config.mutants.has("commits_joint_by_new_majority_only") && count == Count::Copies {
            counted.to_mut().outgoing.clear();
        }
        if config.mutants.has("votes_by_old_majority_only")
            && count == Count::Votes
            && membership.is_joint()
        {
            let outgoing = std::mem::take(&mut counted.to_mut().outgoing);
            counted.to_mut().members = outgoing;
        }
        counted
    }

    /// Whether this member's vote counts in the membership in force, or in the committed one. Until the entry is
    /// committed that takes its vote away, it may be the only one with a log that wins (thesis §4.2.2); it doesn't count
    /// itself then. Nor does a learner that stands in.
    pub(super) fn may_campaign(&self, config: &Config) -> bool {
        let counts = |membership: &Membership| {
            let votes = membership.is_voter(config.me) || config.mutants.has("learner_campaigns");
            votes && self.is_named_in(config, membership)
        };
        self.stands_in || counts(self.memberships.newest()) || counts(self.committed_membership())
    }

    /// Whether the membership in force names this member, in its present incarnation.
    pub(super) fn is_named(&self, config: &Config) -> bool {
        self.is_named_in(config, self.memberships.newest())
    }

    /// Whether a membership names this member, in its present incarnation.
    pub(super) fn is_named_in(&self, config: &Config, membership: &Membership) -> bool {
        membership.get(config.me).is_some_and(|it| it.incarnation == self.memory.incarnation)
    }

    /// A candidate counts on our vote, and its log is older than ours. If we cannot campaign as a voter, we stand in.
    pub(super) fn stand_in(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        // An earlier incarnation may have led a term, which this one must not win again. We are past that term if the entry that
        // names this incarnation is committed, or if a leader was elected with it.
        let has_later_leader =
            self.log.term_at(self.memberships.newest_index()) < Some(self.log.last_term());
        let is_past = self.memory.incarnation == 0 || has_later_leader;
        let is_named = self.is_named_in(config, self.committed_membership())
            || (is_past && self.is_named(config));
        if is_named && !self.may_campaign(config) {
            self.stands_in = true;
            // The voters have the first try.
            self.await_leader(config, out);
        }
    }

    /// Whether an acknowledgement is to be looked at. A leader that hears of another incarnation than the membership names
    /// takes the member in again.
    pub(super) fn is_counted(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        handshake: Handshake,
        out: &mut Out<'_, Self>,
    ) -> bool {
        if term != self.term || self.speaks_for_itself(config, from, handshake) {
            return true;
        }
        // A straggler of an incarnation that is over must not bring that back. One of this term was sent after all
        // incarnations began that were named in earlier terms; and those that we have named ourselves in this term, we have
        // met.
        let is_newest = self
            .memory
            .known
            .get(&from)
            .is_some_and(|known| known.incarnation == handshake.incarnation);
        let Role::Leader(leader) = &mut self.role else { return false };
        if is_newest
            && (handshake.incarnation != 0 || config.mutants.has("names_a_first_life_again"))
        {
            leader.changes.reborn.insert(from, handshake.incarnation);
            self.readmit(config, out);
        } else if is_newest {
            self.find_out_first_incarnation(from, handshake.boot, out);
        }
        false
    }

    /// Leader: takes in a member that lost its memory, or gives one its vote back that has caught up.
    pub(super) fn readmit(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &self.role else { return };
        let may_change = config.readmit_members
            && !self.is_changing()
            && leader.transfer_to.is_none()
            && self.commit >= leader.opened_at;
        if !may_change {
            return;
        }
        let members = &self.memberships.newest().members;
        let reborn = leader.changes.reborn.iter().filter_map(|(node, &incarnation)| {
            // The member may have begun yet another incarnation since it answered.
            self.memory.known.get(node).filter(|known| known.incarnation == incarnation)?;
            let member = members.get(node).filter(|member| member.incarnation != incarnation)?;
            Some((*node, Member { incarnation, ..without_vote(member) }))
        });
        let recovered = members
            .iter()
            .filter(|(_, member)| member.standing == Standing::Recovering)
            .map(|(node, member)| (*node, Member { standing: Standing::Voter, ..member.clone() }));
        let changed = reborn.chain(recovered).find_map(|(node, member)| {
            let mut members = members.clone();
            members.insert(node, member);
            self.admit(config, members).ok()
        });
        match changed {
            Some(membership) => self.append_membership(config, membership, out),
            None => self.tell_forgetful(config, out),
        }
    }

    /// Leader: tells the next member that has forgotten the end of its log, or waits in vain for a founding member, if all
    /// others count, and can take it in again.
    fn tell_forgetful(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let members = &self.memberships.newest().members;
        leader.changes.forgetful.retain(|node| members.contains_key(node));
        let waiting = members
            .keys()
            .filter(|node| leader.progress.get(node).is_some_and(Progress::waits_in_vain));
        let Some(&node) = leader.changes.forgetful.iter().chain(waiting).next() else { return };
        let told = leader.changes.told;
        let counts = |(node, member): (&NodeId, &Member)| {
            let is_known = *node == config.me
                || self
                    .memory
                    .known
                    .get(node)
                    .is_none_or(|known| known.incarnation == member.incarnation);
            is_known
                && member.standing != Standing::Recovering
                && told != Some((*node, member.incarnation))
        };
        if !members.iter().all(counts) {
            return;
        }
        let mut changed = members.clone();
        let incarnation = members[&node].incarnation;
        changed.insert(node, without_vote(&members[&node]));
        if self.admit(config, changed).is_err() {
            return;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.changes.forgetful.remove(&node);
            leader.changes.told = Some((node, incarnation));
        }
        self.tell_forgotten(node, out);
    }

    /// Leader: sends the log to whom the membership in force names. `previous` was in force before; who was not in it,
    /// or had another incarnation, is sent the log from `next` until more is known.
    pub(super) fn follow_membership(
        &mut self,
        config: &Config,
        previous: &Membership,
        next: Index,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        let membership = self.memberships.newest();
        for node in membership.nodes().into_iter().filter(|node| *node != config.me) {
            let incarnation =
                |membership: &Membership| membership.get(node).map(|member| member.incarnation);
            if incarnation(previous) != incarnation(membership) {
                // A leader that was just elected has heard a majority. Who comes in later has yet to be heard.
                let is_heard = previous.members.is_empty();
                leader.progress.insert(node, Progress::new(next, is_heard));
                // What an earlier incarnation forgot is no reason to take the vote of this one.
                leader.changes.forgetful.remove(&node);
            }
        }
    }

    pub(super) fn change(
        &mut self,
        config: &Config,
        id: RequestId,
        change: &Change,
        out: &mut Out<'_, Self>,
    ) {
        let refusal = match self.plan(config, change) {
            Ok(membership) => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.changes.asked = Some(id);
                }
                self.append_membership(config, membership, out);
                return;
            }
            Err(refusal) => refusal,
        };
        out.reply(id, Response::Refused(refusal));
    }

    /// Leader: the membership to append first for this change.
    fn plan(&self, config: &Config, change: &Change) -> Result<Membership, Refusal> {
        let Role::Leader(leader) = &self.role else {
            return Err(Refusal::NotLeader { leader: self.leader(config) });
        };
        let membership = self.memberships.newest();
        if self.is_changing() || leader.transfer_to.is_some() {
            return Err(Refusal::ChangeUnderWay);
        }
        // The majorities of a change by an older leader, which we may not know of, and of ours need not meet before one
        // of our own term's entries is committed (thesis, correction of July 2015).
        if self.commit < leader.opened_at && !config.mutants.has("changes_before_first_commit") {
            return Err(Refusal::TermNotOpen);
        }
        let mut members = membership.members.clone();
        change.apply_to(&mut members, &|node| {
            let known = self.memory.known.get(&node).map_or(0, |known| known.incarnation);
            let named = membership.get(node).map_or(0, |member| member.incarnation);
            // A later incarnation that is named never gives way to the first.
            if known == 0 { named } else { known }
        })?;
        if members == membership.members {
            return Err(Refusal::AlreadyThere);
        }
        self.admit(config, members)
    }

    /// Leader: how to come from the membership in force, which is not joint, to `members`, if that would be wise.
    fn admit(
        &self,
        config: &Config,
        members: SortedMap<NodeId, Member>,
    ) -> Result<Membership, Refusal> {
        let before: SortedSet<NodeId> = voters_of(&self.memberships.newest().members).collect();
        let after: SortedSet<NodeId> = voters_of(&members).collect();
        if after.is_empty() {
            return Err(Refusal::LastVoter);
        }
        // A member that has begun another incarnation may vote only once it is committed that the earlier one votes no more
        // (`memory`), so no single entry removes a member and takes it in again as a voter.
        let named = &self.memberships.newest().members;
        let is_named = |node: &NodeId| {
            named.get(node).is_some_and(|it| it.incarnation == members[node].incarnation)
                || config.mutants.has("votes_within_the_entry_that_takes_it_in")
        };
        let has_caught_up = |node: &NodeId| self.has_caught_up(config, *node);
        if !after.iter().all(is_named) || !after.difference(&before).all(has_caught_up) {
            return Err(Refusal::NotCaughtUp);
        }
        let mut changed = Membership { members, outgoing: SortedMap::new() };
        if before != after && !changed.has_majority(|node| self.is_active(config, node)) {
            return Err(Refusal::NoQuorum);
        }
        let is_open = changed.has_majority(|node| self.is_following(config, node))
            || config.mutants.has("changes_before_first_commit");
        if before != after && !is_open {
            return Err(Refusal::TermNotOpen);
        }
        if before.symmetric_difference(&after).count() > 1 {
            let outgoing = &self.memberships.newest().members;
            let voters = outgoing.iter().filter(|(node, _)| before.contains(node));
            changed.outgoing = voters.map(|(node, member)| (*node, member.clone())).collect();
            // A node counts under one incarnation. The new one would take the seat of the old one among the outgoing voters.
            let is_replaced = |(node, old): (&NodeId, &Member)| {
                changed.members.get(node).is_some_and(|new| new.incarnation != old.incarnation)
            };
            if changed.outgoing.iter().any(is_replaced) {
                return Err(Refusal::NotCaughtUp);
            }
        }
        Ok(changed)
    }

    /// Whether the membership in force is not committed, or joint.
    pub(super) fn is_changing(&self) -> bool {
        self.commit < self.memberships.newest_index() || self.memberships.newest().is_joint()
    }

    /// Leader: whether a node was heard lately. A new leader assumes that of all, until it has looked twice for its majority.
    pub fn is_active(&self, config: &Config, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        node == config.me
            || leader.changes.active.contains(&node)
            || leader.progress.get(&node).is_some_and(Progress::has_answered)
    }

    /// Leader: whether a node was heard lately, and holds the first entry of this term. A new leader does not assume that, so
    /// this is what to ask before a step that can't be undone.
    pub fn is_following(&self, config: &Config, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let is_in_term = |progress: &Progress| progress.matched() >= leader.opened_at;
        self.is_active(config, node)
            && (node == config.me || leader.progress.get(&node).is_some_and(is_in_term))
    }

    /// Leader: whether a node holds nearly everything, and did at the last look.
    fn has_caught_up(&self, config: &Config, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let last = self.log.last_index();
        let is_near = |progress: &Progress| progress.lacks_at_most(config.caught_up_within, last);
        leader.changes.caught_up.contains(&node)
            && self.is_active(config, node)
            && leader.progress.get(&node).is_some_and(is_near)
    }

    fn append_membership(
        &mut self,
        config: &Config,
        membership: Membership,
        out: &mut Out<'_, Self>,
    ) {
        let is_settled = self.commit >= self.memberships.newest_index();
        let is_open = matches!(&self.role, Role::Leader(leader) if self.commit >= leader.opened_at);
        config.assert(is_settled, "one member change is in flight at a time");
        config.assert(is_open, "a member change waits for a commit in the term");
        let previous = self.memberships.newest().clone();
        let next = self.log.last_index().next();
        let entry = Entry {
            term: self.term,
            origin: None,
            payload: Bytes::new(),
            membership: Some(membership.into()),
        };
        self.append(config, vec![entry], out);
        self.follow_membership(config, &previous, next);
        self.arm_flush(out);
    }

    /// What there is to do once something is committed.
    pub(super) fn proceed_with_changes(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let is_member = self.committed_membership().get(config.me).is_some();
        self.was_member |= is_member;
        let index = self.memberships.newest_index();
        let Role::Leader(leader) = &mut self.role else { return };
        if self.commit < index || self.commit < leader.opened_at {
            return;
        }
        let membership = self.memberships.newest().clone();
        if membership.is_joint() {
            let last = Membership { outgoing: SortedMap::new(), ..(*membership).clone() };
            self.append_membership(config, last, out);
            return;
        }
        if let Some(id) = leader.changes.asked.take() {
            out.reply(id, Response::Changed(index));
        }
        if !membership.is_voter(config.me) {
            self.abdicate(config, out);
        }
    }

    /// Leader that may lead no longer: tells everybody what is committed, and the most advanced voter to campaign.
    fn abdicate(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.progress.values_mut().for_each(Progress::owes_message);
        let matched = |node: &NodeId| leader.progress.get(node).map(Progress::matched);
        let heir = self.memberships.newest().voters().into_iter().max_by_key(matched);
        self.replicate(config, out);
        if let Some(heir) = heir {
            out.send(heir, Message::TimeoutNow { term: self.term });
        }
        self.follow(config, self.term, None, out);
    }

    /// No longer leader: a client that waits for a change is told that its outcome is unknown.
    pub(super) fn leave_change(&mut self, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        if let Some(id) = leader.changes.asked.take() {
            out.reply(id, Response::Unknown);
        }
    }

    /// Leader, at each look for its majority: who answered, who has caught up, and who need not be sent anything more.
    pub(super) fn look_after_members(
        &mut self,
        config: &Config,
        answered: SortedSet<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        let last = self.log.last_index();
        let is_settled = !self.is_changing();
        let Role::Leader(leader) = &mut self.role else { return };
        let near = |progress: &Progress| progress.lacks_at_most(config.caught_up_within, last);
        let caught_up = leader.progress.iter().filter(|(_, progress)| near(progress));
        leader.changes.caught_up = caught_up.map(|(node, _)| *node).collect();
        leader.changes.active = answered;
        let nodes = self.memberships.newest().nodes();
        let is_leaving = |node: &NodeId| is_settled && !nodes.contains(node);
        let gone = std::mem::take(&mut leader.changes.leaving);
        leader.progress.retain(|node, _| !(is_leaving(node) && gone.contains(node)));
        leader.changes.leaving =
            leader.progress.keys().copied().filter(|node| is_leaving(node)).collect();
        self.readmit(config, out);
    }
}
