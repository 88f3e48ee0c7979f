//! Puts the leader of each shard where the directory wants it, and tells other nodes where it is (`host/leaders.rs`).
//!
//! Writes wait during a leader transfer, so the transferee must hold all that is committed. If leadership keeps coming back, the
//! pauses between transfers grow. A group that sleeps wakes only for the transfer itself.

use quorate_core::{GroupId, Input, NodeId};
use quorate_raft::{self as raft, Term};

use super::{FIRST_INDEX, Shards, members};
use crate::directory::ShardEntry;
use crate::erased::AnyEvent;
use crate::host::Leader;
use crate::replica::{Replica, WAKING_READ};
use crate::{Context, Groups, Host, Notice};

/// The shortest and the longest pause between two transfers by one replica, in ticks.
const PAUSE_MIN: u64 = 10;
const PAUSE_MAX: u64 = 3_000;

/// At so many of its first ticks, the preferred leader of a new shard campaigns. Clients wait for the shard's first leader.
pub(super) const EAGER_TICKS: u64 = 10;

/// A leader that is to leave its shard tries so many transfers, and waits so many ticks for a transferee. Then it removes itself.
const LEAVING_TRANSFERS_MAX: usize = 3;
const LEAVING_TICKS_MAX: u64 = 30;

/// The history of one replica's leadership. Times are ticks.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    started_at: u64,
    transferred_at: u64,
    pause: u64,
    /// The last term in which a user's request for an election has ended the pause.
    requested_in: Term,
    leaving: Leaving,
}

/// What a leader has tried in one term in order to leave its shard.
#[derive(Debug, Default)]
struct Leaving {
    term: Term,
    transfers: usize,
    ticks_waited: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Departure {
    Transfer(NodeId),
    Wait,
    RemoveItself,
}

impl Leaving {
    /// What to do at a tick at which these nodes could take over. They take turns, since one that has failed may fail again.
    fn next(&mut self, term: Term, transferees: &[NodeId]) -> Departure {
        if self.term != term {
            *self = Leaving { term, ..Leaving::default() };
        }
        if self.transfers >= LEAVING_TRANSFERS_MAX || self.ticks_waited >= LEAVING_TICKS_MAX {
            return Departure::RemoveItself;
        }
        if transferees.is_empty() {
            self.ticks_waited += 1;
            return Departure::Wait;
        }
        self.transfers += 1;
        Departure::Transfer(transferees[(self.transfers - 1) % transferees.len()])
    }
}

impl Leadership {
    pub(super) fn new(started_at: u64) -> Self {
        Leadership { started_at, ..Leadership::default() }
    }
}

impl Shards {
    /// The leader of a shard, as far as this node knows. The node need not have a replica.
    pub fn leader_of(&self, group: GroupId, host: &Host) -> Option<Leader> {
        let own = self
            .get(group)
            .and_then(|it| Some(Leader { node: it.leader()?, term: it.raft.term().0 }));
        if self.config.is_standby {
            // Each mirror leads a group of its own, so their terms say nothing.
            let is_usable = self.get(group).is_some_and(|it| it.why_unusable().is_none());
            let me = self.config.raft.me;
            return own
                .filter(|_| is_usable)
                .or(host.leaders.get(group).filter(|it| it.node != me));
        }
        own.into_iter().chain(host.leaders.get(group)).max_by_key(|leader| leader.term)
    }

    pub(super) fn survey_leaders(&mut self, groups: &[GroupId], host: &mut Host) {
        let (directory, members) = (host.directory().clone(), host.root().members.clone());
        let placement = directory.placement().filter(|_| !self.is_behind(host));
        let turn = self.survey.rounds.wrapping_add(self.config.raft.me.0) as usize;
        let peer = members.members.keys().nth(turn % members.members.len().max(1));
        for &group in groups {
            let Some(shard) = directory.shard(group).filter(|it| host.is_home_of(self.kind, it))
            else {
                continue;
            };
            if self.leader_of(group, host).is_none() {
                self.survey.due.insert(group);
                self.has_news = true;
            }
            let Some(replica) = self.get(group) else {
                self.find_leader(group, host);
                continue;
            };
            // An empty or old replica cannot greet the members that it does not know.
            let is_unknown = |node| replica.raft.membership().get(node).is_none();
            if replica.leader().is_none() && shard.nodes().any(is_unknown) {
                self.notify_replicas(group, Notice::Leaderless { group }, host);
            }
            if !replica.raft.is_leader() {
                continue;
            }
            peer.iter()
                .filter(|it| !shard.is_at(***it))
                .for_each(|it| self.announce(group, **it, host));
            if self.config.is_standby {
                continue;
            }
            if !replica.raft.membership().members.keys().copied().eq(shard.nodes()) {
                // A leader with an older directory may have changed the members.
                self.wake(group);
            } else if !self.is_fit_to_lead(self.config.raft.me, host) {
                self.transfer_to_server(group, host);
            } else if let Some(placement) = placement.filter(|_| shard.is_idle()) {
                self.transfer_to_preferred(shard, placement.is_balancing, host);
            }
        }
    }

    /// Asks the replicas of a shard who leads, unless that is known.
    pub(crate) fn find_leader(&self, group: GroupId, host: &mut Host) {
        if host.has_level() && self.leader_of(group, host).is_none() {
            self.notify_replicas(group, Notice::WhoLeads { group }, host);
        }
    }

    pub(super) fn notify_replicas(&self, group: GroupId, notice: Notice, host: &mut Host) {
        let nodes = host.directory().replicas_of(group).into_iter();
        nodes
            .filter(|node| *node != self.config.raft.me)
            .for_each(|node| host.notify(node, notice.clone()));
    }

    pub(super) fn on_notice(&mut self, from: NodeId, notice: Notice, cx: &mut Context<'_>) {
        match notice {
            Notice::WhoLeads { group } => self.announce(group, from, cx.host),
            Notice::Leading { .. } => self.route_waiting(cx),
            Notice::WhatIsHeld { group } => {
                self.with(group, cx, |replica, cx| replica.on_inquiry(from, cx));
            }
            Notice::Holds { group, held } => {
                self.with(group, cx, |replica, cx| replica.on_held(from, held, cx));
            }
            Notice::Leaderless { group }
                if self.raft(group).is_some_and(|raft| raft.is_leader()) =>
            {
                self.with(group, cx, |replica, cx| {
                    replica.control(WAKING_READ, raft::Request::Read, cx)
                });
            }
            // The leader has lost its log. Its node still sends heartbeats, so a sleeping follower would never miss it.
            Notice::Leaderless { group }
                if self.get(group).is_some_and(|it| it.leader() == Some(from))
                    && !self.config.mutants().has("sleeps_under_a_wiped_leader") =>
            {
                self.step(group, Input::Lost { peer: from }, cx);
            }
            _ => {}
        }
    }

    pub(super) fn announce_to_all(&self, group: GroupId, host: &mut Host) {
        let Some(raft) = self.raft(group) else { return };
        for node in host.root().members.nodes() {
            if raft.membership().get(node).is_none() {
                self.announce(group, node, host);
            }
        }
    }

    fn announce(&self, group: GroupId, to: NodeId, host: &mut Host) {
        if let Some(raft) = self.raft(group).filter(|raft| raft.is_leader())
            && host.has_level()
            && to != self.config.raft.me
        {
            host.notify(to, Notice::Leading { group, term: raft.term().0, commit: raft.commit() });
        }
    }

    /// Starts the first election of a new shard without waiting for a timeout. Returns whether it did.
    pub(super) fn campaign_if_new(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        let is_eager = self.get(group).is_some_and(has_had_no_election)
            && self
                .leadership
                .get(&group)
                .is_some_and(|it| self.ticks <= it.started_at + EAGER_TICKS)
            && cx.host.directory().shard(group).and_then(ShardEntry::preferred_leader)
                == Some(self.config.raft.me);
        if is_eager {
            self.step(group, Input::Fire(raft::Timer::Election), cx);
        }
        is_eager
    }

    /// Leaves the first election of a new partition to its preferred leader, which repeats a campaign within two timeouts.
    /// Another winner would soon transfer the leadership, and the first producers would get an error.
    pub(super) fn yield_first_election(&self, group: GroupId, cx: &mut Context<'_>) {
        let (directory, config) = (cx.host.directory(), &self.config.raft);
        let preferred = directory.shard(group).and_then(ShardEntry::preferred_leader);
        if self.kind.has_leader_epochs()
            && self.get(group).is_some_and(has_had_no_election)
            && preferred.is_some_and(|it| it != config.me && !directory.is_unavailable(it))
        {
            cx.arm_election(group, config.election_timeout * 2..config.election_timeout * 3);
        }
    }

    /// Has a leader that is to leave its shard transfer first. It then still learns what became of the requests that it has
    /// accepted, and subscribers stay connected. Returns false once it has given that up.
    pub(super) fn transfer_to_leave(&mut self, shard: &ShardEntry, host: &Host) -> bool {
        let group = shard.group();
        let Some(raft) = self.raft(group) else { return false };
        if raft.is_transferring_leadership() {
            return true;
        }
        let (term, transferees) = (raft.term(), Vec::from_iter(self.transferees(shard, host)));
        match self.leadership.entry(group).or_default().leaving.next(term, &transferees) {
            Departure::Transfer(to) => self.events.push_back(AnyEvent::Transfer(group, to)),
            Departure::Wait => {}
            Departure::RemoveItself => return false,
        }
        true
    }

    /// Has a leader that cannot serve the clients of its shard transfer, also while the balancer is off.
    pub(super) fn transfer_to_server(&mut self, group: GroupId, host: &Host) {
        if self.is_fit_to_lead(self.config.raft.me, host)
            || !self.raft(group).is_some_and(|raft| raft.is_leader())
        {
            return;
        }
        let Some(shard) = host.directory().shard(group) else { return };
        let Some(to) = self.transferees(shard, host).next() else { return };
        let leadership = self.leadership.entry(group).or_default();
        if self.ticks >= leadership.transferred_at + PAUSE_MIN {
            leadership.transferred_at = self.ticks;
            self.events.push_back(AnyEvent::Transfer(group, to));
        }
    }

    fn transfer_to_preferred(&mut self, shard: &ShardEntry, is_balancing: bool, host: &Host) {
        let group = shard.group();
        let Some(raft) = self.raft(group).filter(|raft| !raft.has_follower_catching_up()) else {
            return;
        };
        let (term, is_requested) = (raft.term(), shard.is_election_requested(raft.term().0));
        if !is_balancing && !is_requested && shard.assigned_replicas().is_none() {
            return;
        }
        let is_sound = |node: &NodeId| !host.impaired().contains(node);
        let preferred = shard.preferred_leader().filter(is_sound);
        let Some(to) = preferred.filter(|it| self.can_take_over(group, *it, host)) else { return };
        let leadership = self.leadership.entry(group).or_default();
        if is_requested && leadership.requested_in != term {
            (leadership.requested_in, leadership.pause) = (term, 0);
        }
        let since = self.ticks - leadership.transferred_at;
        if since >= leadership.pause {
            let pause = if since < 2 * PAUSE_MAX { 2 * leadership.pause } else { 0 };
            leadership.pause = pause.clamp(PAUSE_MIN, PAUSE_MAX);
            leadership.transferred_at = self.ticks;
            self.events.push_back(AnyEvent::Transfer(group, to));
        }
    }

    /// The nodes that could take over, beginning with the preferred one. Impaired nodes are the last resort.
    fn transferees(&self, shard: &ShardEntry, host: &Host) -> impl Iterator<Item = NodeId> {
        let preferred = shard.preferred_leader();
        let others = shard.nodes().filter(move |node| Some(*node) != preferred);
        let nodes = preferred.into_iter().chain(others);
        let mut able =
            Vec::from_iter(nodes.filter(|it| self.can_take_over(shard.group(), *it, host)));
        if able.iter().any(|node| !host.impaired().contains(node)) {
            able.retain(|node| !host.impaired().contains(node));
        }
        able.into_iter()
    }

    /// Whether clients can write at a node that leads. The clients of some APIs write nowhere else.
    fn is_fit_to_lead(&self, node: NodeId, host: &Host) -> bool {
        host.directory().catalog().may_lead(self.kind, node)
            && (!self.space.has_full_disk(node)
                || self.config.mutants().has("leads_with_a_full_disk"))
    }

    fn can_take_over(&self, group: GroupId, node: NodeId, host: &Host) -> bool {
        let is_ready =
            |raft| members::can_take_over(&self.config, raft, &host.root().members, node);
        !host.peers().is_stopping(node)
            && self.is_fit_to_lead(node, host)
            && self.raft(group).is_some_and(is_ready)
    }
}

/// Once an election has begun, it may have a winner already, which a further term would depose.
pub(super) fn has_had_no_election(replica: &Replica) -> bool {
    replica.applied() == FIRST_INDEX && replica.leader().is_none() && replica.raft.term() <= Term(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: [NodeId; 2] = [NodeId(1), NodeId(2)];

    #[test]
    fn a_leaving_leader_tries_another_transferee_before_it_removes_itself() {
        let mut leaving = Leaving::default();
        for node in [1, 2, 1] {
            assert_eq!(leaving.next(Term(3), &BOTH), Departure::Transfer(NodeId(node)));
        }
        assert_eq!(leaving.next(Term(3), &BOTH), Departure::RemoveItself);
        assert_eq!(leaving.next(Term(5), &BOTH), Departure::Transfer(NodeId(1)));
    }

    #[test]
    fn a_leaving_leader_waits_for_a_transferee_but_not_for_ever() {
        let mut leaving = Leaving::default();
        assert_eq!(leaving.next(Term(3), &[]), Departure::Wait);
        assert_eq!(leaving.next(Term(3), &BOTH), Departure::Transfer(NodeId(1)));
        for _ in 1..LEAVING_TICKS_MAX {
            assert_eq!(leaving.next(Term(3), &[]), Departure::Wait);
        }
        assert_eq!(leaving.next(Term(3), &[]), Departure::RemoveItself);
    }
}
