//! Who leads: campaigns, votes, and how a leader is deposed (§5.2, thesis §4.2.3 and §9.6).

use std::time::Duration;

use quorate_core::{NodeId, Out, RequestId, SortedSet};

use super::changes::Count;
use super::log::{Entry, Index, Term};
use super::membership::{Membership, voters_of};
use super::message::{Message, VoteKind};
use super::replication::Progress;
use super::{Config, Leader, Raft, Record, Refusal, Response, Role, Timer};

/// A vote that was slow to sync earns at most so many further election timeouts.
const GRACE_MAX: u32 = 4;

/// How slow this member's vote was. Other disks are probably as slow, so the election needs more time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct SlowVote {
    /// Its record, until that is durable.
    unsynced: Option<u64>,
    /// How many timeouts are still to be ignored.
    grace: u32,
}

impl SlowVote {
    /// Whether a timeout is ignored. One that the sync outlasts earns two more: a voter may first have to end another sync.
    fn excuses_timeout(&mut self) -> bool {
        match (self.unsynced, self.grace) {
            (Some(_), grace) => self.grace = GRACE_MAX.min(grace + 2),
            (None, 0) => return false,
            (None, grace) => self.grace = grace - 1,
        }
        true
    }
}

impl Raft {
    /// Follower: gives the leader one election timeout to be heard; while there is none, a random time more, so that
    /// two candidates seldom ask at once.
    pub(super) fn await_leader(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.is_asleep = false;
        let timeout = config.election_timeout;
        let spread = if self.has_heard_leader { timeout } else { timeout * 2 };
        out.arm(Timer::Election, timeout..spread);
    }

    /// The silence is first noted, and after a random while acted upon, so that the voters have noted it as well when
    /// the first candidate asks them.
    pub(super) fn on_election_timeout(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if !self.has_heard_leader && self.slow_vote.excuses_timeout() {
            return self.await_leader(config, out);
        }
        match &self.role {
            Role::Leader(_) => {}
            Role::Follower { .. } if self.has_heard_leader => {
                self.suspect_leader(config.election_timeout, out);
            }
            _ => self.campaign(config, VoteKind::Pre, out),
        }
    }

    /// A broken connection is a good reason to suspect the leader at once. If it is well, the others say so by refusing
    /// their pre-vote, and nothing comes of it.
    pub(super) fn on_lost(&mut self, config: &Config, peer: NodeId, out: &mut Out<'_, Self>) {
        self.on_lost_follower(peer);
        if matches!(self.role, Role::Follower { leader: Some(leader) } if leader == peer) {
            self.suspect_leader(config.election_timeout / 8, out);
        }
    }

    fn suspect_leader(&mut self, campaign_within: Duration, out: &mut Out<'_, Self>) {
        self.is_asleep = false;
        self.has_heard_leader = false;
        self.role = Role::Follower { leader: None };
        out.arm(Timer::Election, Duration::ZERO..campaign_within);
    }

    fn campaign(&mut self, config: &Config, kind: VoteKind, out: &mut Out<'_, Self>) {
        if self.awaits_founders(config) {
            self.ask_founders(config, out);
            return;
        }
        // A leader's state is what others are sent, and what reads are answered from. Nor does a vote for ourselves
        // keep a promise to vote for nobody.
        if self.needs_snapshot || (self.has_promised && kind != VoteKind::Handover) {
            if !self.call_for_leader(config, out) {
                self.await_leader(config, out);
            }
            return;
        }
        if !self.may_campaign(config) {
            self.call_for_leader(config, out);
            return;
        }
        let term = self.term.next();
        let votes = SortedSet::from([config.me]);
        match (kind, &mut self.role) {
            // A vote waits for two syncs, ours and the voter's. If only the voter's disk is slow, it is late in every term.
            (VoteKind::Pre, Role::Candidate { pre_votes, .. }) if config.bears_slow_votes => {
                *pre_votes = Some(votes);
            }
            (VoteKind::Pre, _) => self.role = Role::PreCandidate { votes },
            _ => {
                self.enter_term(config, term, Some(config.me), out);
                let voted = out.persisted();
                self.role = Role::Candidate { votes, voted, is_durable: false, pre_votes: None };
                self.time_vote(config, out);
            }
        }
        self.has_heard_leader = false;
        out.arm(Timer::Election, config.election_timeout..config.election_timeout * 2);
        for peer in self.memberships.newest().voters() {
            if peer == config.me {
                continue;
            }
            // Waits until our vote for ourselves is durable.
            out.send(
                peer,
                Message::RequestVote {
                    term,
                    last_term: self.log.last_term(),
                    last_index: self.log.last_index(),
                    kind,
                    handshake: self.handshake_for(peer),
                },
            );
        }
        if kind == VoteKind::Pre {
            self.count_votes(config, out);
        }
    }

    /// Notes the record of a vote that was just written.
    fn time_vote(&mut self, config: &Config, out: &Out<'_, Self>) {
        let unsynced = config.bears_slow_votes.then(|| out.persisted());
        self.slow_vote = SlowVote { unsynced, grace: 0 };
    }

    pub(super) fn on_request_vote(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        last: (Term, Index),
        kind: VoteKind,
        out: &mut Out<'_, Self>,
    ) {
        let is_pre = kind == VoteKind::Pre;
        // Thesis §4.2.3: a member that hears a leader keeps to it, and doesn't even enter the candidate's term.
        let keeps_leader = (self.has_heard_leader || self.has_promised || self.is_leader())
            && kind != VoteKind::Handover;
        if term > self.term && !keeps_leader && !is_pre {
            self.follow(config, term, None, out);
        }
        let is_up_to_date = last >= (self.log.last_term(), self.log.last_index())
            || config.mutants.has("grants_to_shorter_logs");
        let is_granted = is_up_to_date
            && if is_pre {
                term > self.term && !keeps_leader
            } else {
                (!self.has_promised || kind == VoteKind::Handover)
                    && term == self.term
                    && self.vote.is_none_or(|vote| vote == from)
            };
        let (has_voted, persisted) = (self.vote.is_some(), out.persisted());
        if is_granted && !is_pre && !has_voted {
            self.vote = Some(from);
            self.role = Role::Follower { leader: None };
            if !config.mutants.has("forgets_its_vote") {
                out.persist(Record::Voted { term, vote: self.vote });
                self.time_vote(config, out);
            }
            self.await_leader(config, out);
        }
        if is_granted && !is_pre {
            let is_written = has_voted || out.persisted() > persisted;
            config
                .assert(self.vote == Some(from), "only the candidate that has the vote is told so");
            config.assert(is_written, "a vote is written before it is sent");
        }
        if !is_up_to_date && self.leader(config).is_none() {
            self.stand_in(config, out);
        }
        let term = if is_granted { term } else { self.term };
        let handshake = self.handshake_for(from);
        let message = Message::Vote { term, is_pre, is_granted, handshake };
        if config.mutants.has("votes_before_durable") {
            out.send_early(from, message);
        } else {
            out.send(from, message);
        }
    }

    pub(super) fn on_vote(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        is_pre: bool,
        is_granted: bool,
        out: &mut Out<'_, Self>,
    ) {
        match &mut self.role {
            // A grant of an earlier campaign has another term, or is of the other kind: it elects no leader.
            Role::PreCandidate { votes } | Role::Candidate { pre_votes: Some(votes), .. }
                if is_granted && is_pre && term == self.term.next() =>
            {
                votes.insert(from);
            }
            Role::Candidate { votes, .. } if is_granted && !is_pre && term == self.term => {
                votes.insert(from);
            }
            _ if !is_granted && term > self.term => {
                self.follow(config, term, None, out);
                return;
            }
            _ => return,
        }
        self.count_votes(config, out);
    }

    /// Candidate: once our own vote is durable it counts. The others are asked only after that, so an earlier grant is of a
    /// faulty peer, or answers a forgotten run. It must not elect us yet, because a leader's messages do not wait for its disk.
    pub(super) fn on_vote_synced(&mut self, config: &Config, upto: u64, out: &mut Out<'_, Self>) {
        self.slow_vote.unsynced.take_if(|record| *record <= upto);
        if let Role::Candidate { voted, is_durable, .. } = &mut self.role
            && *voted <= upto
        {
            *is_durable = true;
            self.count_votes(config, out);
        }
    }

    fn count_votes(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let (votes, pre_votes) = match &self.role {
            Role::PreCandidate { votes } => (None, Some(votes)),
            Role::Candidate { votes, pre_votes, is_durable: true, .. } => {
                (Some(votes), pre_votes.as_ref())
            }
            _ => return,
        };
        let membership = self.counted(config, Count::Votes);
        let suffice = |votes: &SortedSet<_>| membership.has_majority(|node| votes.contains(&node));
        if votes.is_some_and(suffice) {
            self.lead(config, out);
        } else if pre_votes.is_some_and(suffice) {
            self.campaign(config, VoteKind::Real, out);
        }
    }

    fn lead(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let is_durable = matches!(self.role, Role::Candidate { is_durable: true, .. });
        config.assert(is_durable && self.vote == Some(config.me), "a leader's own vote is durable");
        config.assert(self.log.last_term() < self.term, "a term's entries follow its election");
        config.assert(!self.needs_snapshot, "a leader has a state");
        self.slow_vote = SlowVote::default();
        let next = self.log.last_index().next();
        self.role = Role::Leader(Box::new(Leader {
            progress: Default::default(),
            opened_at: next,
            batch: Vec::new(),
            taken: Default::default(),
            reads: Default::default(),
            transfer_to: None,
            transfers: 0,
            changes: Default::default(),
            lease: Default::default(),
            own_disk: Default::default(),
            spares: Default::default(),
            rest: Default::default(),
        }));
        self.follow_membership(config, &Membership::default(), next);
        out.disarm(Timer::Election);
        out.arm(Timer::Quorum, config.election_timeout..config.election_timeout);
        // §5.4.2 and §8: only an entry of our own term tells which older ones are committed.
        self.append(
            config,
            vec![Entry {
                term: self.term,
                origin: None,
                payload: Default::default(),
                membership: None,
            }],
            out,
        );
        self.reads.ask_again();
        self.heartbeat(config, out);
    }

    /// Enters a later term, or accepts a leader of this one.
    pub(super) fn follow(
        &mut self,
        config: &Config,
        term: Term,
        leader: Option<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        if term > self.term {
            self.enter_term(config, term, None, out);
        }
        if self.is_leader() || leader.is_some() {
            self.stands_in = false;
            self.slow_vote = SlowVote::default();
        }
        if self.is_leader() {
            out.disarm(Timer::Heartbeat);
            out.disarm(Timer::Quorum);
            self.leave_change(out);
        }
        self.role = Role::Follower { leader };
        self.has_heard_leader = leader.is_some();
        self.await_leader(config, out);
        if leader.is_some() {
            // What the last leader didn't do, this one will; proposals wait for its first entry (`proposals`).
            self.reads.ask_again();
            self.arm_flush(out);
        }
    }

    fn enter_term(
        &mut self,
        config: &Config,
        term: Term,
        vote: Option<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        config.assert(term > self.term, "a term is entered once");
        self.term = term;
        self.vote = vote;
        out.persist(Record::Voted { term, vote });
    }

    /// Leader: whether the next check would find a majority, if the `assumed` members counted as having answered.
    pub fn would_keep_quorum(&self, config: &Config, assumed: &dyn Fn(NodeId) -> bool) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.membership().has_majority(|node| {
            node == config.me
                || assumed(node)
                || leader.progress.get(&node).is_some_and(Progress::has_answered)
        })
    }

    /// Leader: steps down unless a majority has answered since the last look (thesis §6.2).
    pub(super) fn check_quorum(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.progress.values_mut().for_each(Progress::tick_backlog);
        let answered = leader
            .progress
            .iter_mut()
            .filter_map(|(node, progress)| progress.take_answered().then_some(*node));
        let answered: SortedSet<NodeId> = answered.collect();
        // A transfer that has not happened by now was lost, or its receiver is; we go on.
        leader.transfer_to = None;
        let membership = self.memberships.newest();
        if membership.has_majority(|node| node == config.me || answered.contains(&node)) {
            out.arm(Timer::Quorum, config.election_timeout..config.election_timeout);
            self.note_quiet(config);
            self.look_after_members(config, answered, out);
            self.look_at_own_disk(config, out);
            self.arm_flush(out);
        } else {
            self.follow(config, self.term, None, out);
        }
    }

    pub(super) fn transfer(
        &mut self,
        config: &Config,
        id: RequestId,
        to: NodeId,
        out: &mut Out<'_, Self>,
    ) {
        let response = match &mut self.role {
            _ if !voters_of(&self.memberships.newest().members).any(|voter| voter == to) => {
                Response::Refused(Refusal::NoSuchMember)
            }
            Role::Leader(_) if to == config.me => Response::Transferring,
            Role::Leader(leader) => {
                // The transfer has one election timeout, from now. One that takes another's place has what is left, or
                // repeated requests would keep us from ever looking whether a majority still answers.
                if leader.transfer_to.replace(to).is_none() {
                    out.arm(Timer::Quorum, config.election_timeout..config.election_timeout);
                }
                Response::Transferring
            }
            Role::Follower { leader } => Response::Refused(Refusal::NotLeader { leader: *leader }),
            _ => Response::Refused(Refusal::NotLeader { leader: None }),
        };
        out.reply(id, response);
        self.hand_over(config, out);
    }

    /// Leader: steps down without a transferee. The followers elect another leader when they miss this one.
    pub fn resign(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if self.is_leader() {
            self.wake(config, None, out);
            self.follow(config, self.term, None, out);
        }
    }

    /// Leader: once the receiver of a transfer has all we have, tells it to campaign.
    pub(super) fn hand_over(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &self.role else { return };
        if let Some(to) = leader.transfer_to
            && leader.progress.get(&to).is_some_and(|p| p.matched() == self.log.last_index())
        {
            self.forgo_lease(config);
            // Early: a leader may hand over because its disk takes nothing. The term was durable before it led, and the
            // receiver campaigns with what is durable there.
            out.send_early(to, Message::TimeoutNow { term: self.term });
        }
    }

    pub(super) fn on_timeout_now(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        out: &mut Out<'_, Self>,
    ) {
        if term == self.term && self.leader(config) == Some(from) {
            self.campaign(config, VoteKind::Handover, out);
        }
    }
}
