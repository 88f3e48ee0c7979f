//! Moves leadership away from a member that is *impaired*: it answers heartbeats, but works much worse than its peers.
//!
//! The process judges that, and tells each event loop.
//!
//! 1. No leader transfers to an impaired member, unless it must leave and has no other transferee.
//! 2. An impaired leader transfers each group to a sound voter.
//! 3. A transferee needs the whole log, which may never arrive over a broken link. So if transfers fail, and the sound voters
//!    are a majority, the leader resigns. Its log is the longest, so it would win the next election: it campaigns late.
//!
//! A leader may step down and a timer may fire late at any time, so a wrong verdict costs no safety.

use std::time::Duration;

use quorate_core::{GroupId, Input, NodeId, SortedMap, SortedSet};
use quorate_raft::{self as raft, Raft, Term};

use super::dispatch::owner_of;
use super::{Context, Groups, Host, Owners, Timer};
use crate::shards::members;
use crate::{Notice, ROOT};

/// How many transfers a leader tries before it resigns.
const TRANSFERS_MAX: usize = 2;
/// For how many election timeouts a leader that has resigned does not campaign.
const ABSTAINS_TIMEOUTS: u32 = 6;
/// If the group has elected it again, it leads for so many election timeouts before its next attempts.
const RESTS_TIMEOUTS: u32 = 60;
/// The interval between two visits of all groups.
const VISIT_EVERY: Duration = Duration::from_millis(300);

/// The impaired members. This node may be among them. All times are those of [`Peers`](super::Peers).
#[derive(Debug, Default)]
pub(super) struct ImpairedMembers {
    nodes: SortedSet<NodeId>,
    attempts: SortedMap<GroupId, Attempts>,
    visit_at: Duration,
}

/// What this node has done to give up one leadership.
#[derive(Clone, Copy, Debug, Default)]
struct Attempts {
    term: Term,
    /// The transfers in that term.
    transfers: usize,
    next_at: Duration,
    abstains_until: Duration,
}

impl Host {
    /// Takes the verdicts of the process.
    pub fn set_impaired(&mut self, nodes: SortedSet<NodeId>) {
        if !nodes.contains(&self.config.raft.me) {
            self.impaired.attempts.clear();
        }
        self.impaired.nodes = nodes;
    }

    /// The members that should not lead.
    pub fn impaired(&self) -> &SortedSet<NodeId> {
        &self.impaired.nodes
    }

    /// The voters of a group that answer its leader, and are neither impaired nor stopping.
    fn sound_voters(&self, raft: &Raft) -> Vec<NodeId> {
        let is_sound = |node: &NodeId| {
            !self.impaired.nodes.contains(node)
                && !self.peers.is_stopping(*node)
                && raft.is_active(&self.config.raft, *node)
        };
        raft.membership().voters().into_iter().filter(is_sound).collect()
    }
}

impl Context<'_> {
    /// At each tick: gives up the leaderships of this node, if it is impaired.
    pub(super) fn shed_leadership(&mut self, owners: &mut Owners<'_>) {
        let Host { impaired, peers, config, drain, .. } = &mut *self.host;
        if !impaired.nodes.contains(&config.raft.me)
            || peers.now() < impaired.visit_at
            || drain.is_some()
            || config.mutants().has("leads_while_impaired")
        {
            return;
        }
        impaired.visit_at = peers.now() + VISIT_EVERY;
        for group in self.host.releases.groups() {
            if let Some(owner) = owner_of(owners, group) {
                self.shed(group, owner);
            }
        }
    }

    /// Sets the election timer of a group that this node has resigned from again, instead of firing it. Returns whether it did.
    pub(super) fn abstain(&mut self, group: GroupId, input: &Input<Raft>) -> bool {
        let Input::Fire(timer @ raft::Timer::Election) = input else { return false };
        let attempts = self.host.impaired.attempts.get(&group);
        let abstains = attempts.is_some_and(|it| self.host.peers.now() < it.abstains_until);
        if abstains {
            let pause = self.host.config.raft.election_timeout;
            self.out.arm(Timer::Group(group, *timer), pause..pause);
        }
        abstains
    }

    fn shed(&mut self, group: GroupId, owner: &mut dyn Groups) {
        let host = &mut *self.host;
        let Some(raft) = owner.raft(group).filter(|raft| raft.is_leader()) else { return };
        let (now, timeout) = (host.peers.now(), host.config.raft.election_timeout);
        let sound = host.sound_voters(raft);
        let is_ready = |node: &NodeId| {
            owner.kind().is_none_or(|kind| host.directory.catalog().may_lead(kind, *node))
                && members::can_take_over(&host.config, raft, &host.root.members, *node)
        };
        let ready = Vec::from_iter(sound.iter().copied().filter(is_ready));
        let mut attempts = host.impaired.attempts.get(&group).copied().unwrap_or_default();
        if ready.is_empty() || now < attempts.next_at {
            return;
        }
        if attempts.term != raft.term() {
            (attempts.term, attempts.transfers) = (raft.term(), 0);
        }
        if attempts.transfers < TRANSFERS_MAX {
            // Groups begin with different transferees, so that their leaders spread.
            let wanted = ready[(group.0 as usize + attempts.transfers) % ready.len()];
            let to = host.transferee(raft, wanted);
            // Raft gives a transfer up after an election timeout.
            attempts.next_at = now + timeout + host.config.tick_interval;
            attempts.transfers += 1;
            owner.request_transfer(group, to, self);
        } else {
            (attempts.transfers, attempts.next_at) = (0, now + timeout * RESTS_TIMEOUTS);
            if 2 * sound.len() > raft.membership().voters().len() {
                attempts.abstains_until = now + timeout * ABSTAINS_TIMEOUTS;
                owner.resign(group, self);
                // A follower that sleeps would not miss its leader.
                for peer in sound.into_iter().filter(|_| group != ROOT) {
                    self.host.notify(peer, Notice::Leaderless { group });
                }
            }
        }
        self.host.impaired.attempts.insert(group, attempts);
    }
}
