//! Idle groups sleep: the leader sends no heartbeats, and its followers don't expect any. A node can so host many groups at
//! the cost of those that are in use.
//!
//! *Falling asleep.* A leader whose group was asked nothing for [`Config::sleeps_after`] election timeouts, and whose
//! members all hold and know the last commit, asks them with each heartbeat to sleep ([`Message::Sleep`]). A follower with
//! nothing under way does, and says so. Once all do, the leader sleeps as well. A member that does not know this message
//! never says so, and so keeps getting heartbeats. Members that have been silent for as long are not waited for: they say
//! hello when they start. A learner is, since a new one knows no member to say hello to.
//!
//! *Waking up.* Any request, message or lost connection wakes a member. It acts on it as if it had not slept, so nothing
//! takes longer. A leader that wakes sends heartbeats, which wake all others. A follower that is woken by any other member says
//! hello to its leader, which wakes that.
//!
//! *Rare reads.* With [`Config::is_thrifty_with_reads`], a few reads in an election timeout do not count as requests. Such a
//! read wakes the group and is confirmed by a majority as always, and the next heartbeat asks the members to sleep again. So
//! blocked clients and health checks, which read once in a while, keep no group awake.
//!
//! *No group may sleep without a leader.* Heartbeats would show its loss, and there are none. So:
//!
//! - Nodes exchange heartbeats instead. A node that hosts a member that [sleeps](Raft::sleeps_under) fires its timer
//!   [`Timer::Election`] as long as nothing is heard of the leader's node, as that timer would have fired by itself.
//! - The leader's node may be well while the member there leads no more: it has restarted, or stepped down. It is awake then,
//!   and a member that is awake and hears no leader is never silent. It asks for votes; or if it can't lead, it says hello
//!   to all others, again and again.
//! - A leader wakes every [`Config::nap`] to see whether all is well, and a follower if it misses that. No promise depends on
//!   this. It also finds a member that came back with an empty disk and knows no member to say hello to.
//!
//! A group that reads by its leader's [lease](super::lease) sleeps only with [`Config::states_promises`]. The lease runs out
//! meanwhile, so the first read takes a round of messages.

use std::hash::{Hash, Hasher};

use quorate_core::{Input, NodeId, Out, SortedSet};

use super::log::{Index, Term};
use super::membership::Standing;
use super::message::{Message, Outcome};
use super::replication::Progress;
use super::{Config, Raft, Role, Timer};

/// A leader without other members wakes without a message, so it stays awake for at most so many election timeouts.
const LONE_LOOKS_MAX: u32 = 2;

/// So many reads between two looks for a majority are rare. For more, waking and sleeping would cost more than heartbeats.
const RARE_READS_MAX: u32 = 4;

/// What a leader knows of its group's rest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rest {
    /// The looks for a majority since anything was asked of the group.
    quiet_looks: u32,
    /// The rare reads since the last look or sleep.
    reads: u32,
    /// The members that have said that they sleep.
    asleep: SortedSet<NodeId>,
    /// Whether heartbeats leave at the end of this batch.
    has_heartbeat: bool,
}

impl Hash for Rest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Rest { quiet_looks, reads, asleep, has_heartbeat } = self;
        NodeId::hash_each(asleep, state);
        (quiet_looks, reads, has_heartbeat).hash(state);
    }
}

impl Raft {
    /// The leader that this member sleeps under, itself perhaps; none if it is awake.
    pub fn sleeps_under(&self, config: &Config) -> Option<NodeId> {
        self.is_asleep.then(|| self.leader(config)).flatten()
    }

    /// Something is asked of the group, or written.
    pub(super) fn stir(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.rest.quiet_looks = 0;
            leader.rest.asleep.clear();
        }
    }

    /// A read is asked of the group. A group that reads by lease stays awake, because its lease would run out.
    pub(super) fn stir_for_read(&mut self, config: &Config) {
        let may_be_rare =
            config.is_thrifty_with_reads && config.sleeps_after.is_some() && config.lease.is_none();
        match &mut self.role {
            Role::Leader(leader) if may_be_rare && leader.rest.reads < RARE_READS_MAX => {
                leader.rest.reads += 1;
                leader.rest.asleep.clear();
            }
            _ => self.stir(),
        }
    }

    /// Leader: another look for a majority is over.
    pub(super) fn note_quiet(&mut self, config: &Config) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(looks) = config.sleeps_after
        {
            leader.rest.quiet_looks = (leader.rest.quiet_looks + 1).min(looks);
            leader.rest.reads = 0;
        }
    }

    /// Leader: heartbeats leave at the end of this batch.
    pub(super) fn note_heartbeat(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.rest.has_heartbeat = true;
        }
    }

    /// Wakes a member that sleeps, if this input calls for it. Whether the input is done with.
    pub(super) fn wake_for(
        &mut self,
        config: &Config,
        input: &Input<Self>,
        out: &mut Out<'_, Self>,
    ) -> bool {
        let by = match input {
            Input::Deliver { from, message } if !self.sleeps_through(config, *from, message) => {
                Some(*from)
            }
            Input::Ask { .. } => None,
            Input::Lost { peer } => match &self.role {
                Role::Leader(leader) if leader.progress.contains_key(peer) => None,
                _ => return false,
            },
            Input::Fire(Timer::Quorum) => {
                self.wake(config, None, out);
                return true;
            }
            _ => return false,
        };
        self.wake(config, by, out);
        false
    }

    /// Whether a message says only what is known: answers to the last heartbeats, and what is about sleep.
    fn sleeps_through(&self, config: &Config, from: NodeId, message: &Message) -> bool {
        match message {
            Message::Sleep { .. } | Message::Asleep { .. } | Message::Promised { .. } => true,
            Message::Appended { term, outcome: Outcome::Matched(matched), handshake, .. } => {
                self.is_leader()
                    && *term == self.term
                    && *matched == self.log.last_index()
                    && self.speaks_for_itself(config, from, *handshake)
            }
            _ => false,
        }
    }

    /// `by` is the member that has spoken, if any.
    pub(super) fn wake(&mut self, config: &Config, by: Option<NodeId>, out: &mut Out<'_, Self>) {
        if !self.is_asleep {
            return;
        }
        self.is_asleep = false;
        match &mut self.role {
            Role::Leader(leader) => {
                leader.rest.asleep.clear();
                out.arm(Timer::Quorum, config.election_timeout..config.election_timeout);
                self.heartbeat(config, out);
            }
            Role::Follower { leader: Some(leader) } if by != Some(*leader) => {
                let leader = *leader;
                self.await_leader(config, out);
                out.send(leader, Message::Hello { handshake: self.handshake_for(leader) });
            }
            _ => self.await_leader(config, out),
        }
    }

    /// Leader: whether nothing has happened for long, and nothing is left to be done.
    fn is_idle(&self, config: &Config) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let last = self.log.last_index();
        let looks_max = if leader.progress.is_empty() { LONE_LOOKS_MAX } else { u32::MAX };
        let looks = config.sleeps_after.map(|looks| looks.min(looks_max));
        let is_quiet = looks.is_some_and(|looks| leader.rest.quiet_looks >= looks)
            && (config.lease.is_none() || config.states_promises);
        let is_learner = |node: NodeId| {
            self.memberships.newest().get(node).is_some_and(|it| it.standing == Standing::Learner)
        };
        let lets_sleep = |(node, it): (&NodeId, &Progress)| {
            it.is_level(last) || (is_gone(config, it) && !is_learner(*node) && !it.waits_in_vain())
        };
        is_quiet
            && self.commit == last
            && self.has_synced_all()
            && !self.is_changing()
            && leader.changes.are_known()
            && leader.transfer_to.is_none()
            // A sleeping leader counts no timeouts, so it would never free the backlog of a dead follower.
            && !self.has_follower_catching_up()
            && leader.batch.is_empty()
            && leader.reads.are_answered()
            && self.proposals.len() + self.reads.len() == 0
            && leader.progress.iter().all(lets_sleep)
    }

    fn has_synced_all(&self) -> bool {
        self.durable == self.log.last_index()
            && self.unsynced.is_empty()
            && self.unsynced_run.is_none()
            && self.memory.is_durable()
    }

    /// Leader, at the end of a batch: asks the members to sleep, behind the heartbeats that would wake them.
    pub(super) fn ask_to_sleep(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        if !std::mem::take(&mut leader.rest.has_heartbeat) || !self.is_idle(config) {
            return;
        }
        let Role::Leader(leader) = &self.role else { return };
        let (term, index) = (self.term, self.log.last_index());
        for (peer, _) in leader.progress.iter().filter(|(_, it)| !is_gone(config, it)) {
            // It promises nothing, so nothing need be durable.
            out.send_early(*peer, Message::Sleep { term, index });
        }
        self.sleep_if_all_do(config, out);
    }

    pub(super) fn on_sleep(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        index: Index,
        out: &mut Out<'_, Self>,
    ) {
        let is_follower = matches!(self.role, Role::Follower { leader } if leader == Some(from));
        let is_whole = self.memberships.newest().get(config.me).is_some_and(|member| {
            member.incarnation == self.memory.incarnation && member.standing != Standing::Recovering
        });
        let is_ready = config.sleeps_after.is_some()
            && is_follower
            && term == self.term
            && (self.log.last_index(), self.commit) == (index, index)
            && self.has_synced_all()
            && self.proposals.len() + self.reads.len() == 0
            && self.receipt.is_none()
            && !self.needs_snapshot
            && is_whole;
        if is_ready {
            self.is_asleep = true;
            out.arm(Timer::Election, config.nap * 2..config.nap * 3);
            out.send_early(from, Message::Asleep { term, index });
        }
    }

    pub(super) fn on_asleep(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        index: Index,
        out: &mut Out<'_, Self>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        if term == self.term && index == self.log.last_index() {
            leader.rest.asleep.insert(from);
            self.sleep_if_all_do(config, out);
        }
    }

    /// Leader: a member has said something that it would not say in its sleep.
    pub(super) fn note_awake(&mut self, member: NodeId) {
        if let Role::Leader(leader) = &mut self.role {
            leader.rest.asleep.remove(&member);
        }
    }

    fn sleep_if_all_do(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if self.is_asleep || self.is_flush_armed || !self.is_idle(config) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let sleeps = |(node, progress): (&NodeId, &Progress)| {
            leader.rest.asleep.contains(node)
                || is_gone(config, progress)
                || config.mutants.has("sleeps_while_others_wait")
        };
        if leader.progress.iter().all(sleeps) {
            (self.is_asleep, leader.rest.reads) = (true, 0);
            out.disarm(Timer::Heartbeat);
            out.arm(Timer::Quorum, config.nap..config.nap * 5 / 4);
        }
    }

    /// A member that hears no leader, and can't lead itself: sees to it that no other sleeps on, and will again. Returns false
    /// where none sleeps.
    pub(super) fn call_for_leader(&mut self, config: &Config, out: &mut Out<'_, Self>) -> bool {
        let is_member = self.committed_membership().get(config.me).is_some();
        let is_heard = config.sleeps_after.is_some()
            && is_member
            && !config.mutants.has("is_silent_if_it_cannot_lead");
        if is_heard {
            self.say_hello(config, out);
            self.await_leader(config, out);
        }
        is_heard
    }
}

/// Whether a member was silent for as long as it takes a group to fall asleep.
fn is_gone(config: &Config, progress: &Progress) -> bool {
    config.sleeps_after.is_some_and(|looks| progress.silence() > looks)
}
