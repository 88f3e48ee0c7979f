//! Keeps a shard's leader while an event loop is busy with one long entry or read.
//!
//! A busy loop sends no heartbeats and answers none. So root's loop, which has another thread, sends [`Notice::Busy`] for it.
//! Each notice *excuses* the node for one election timeout, in all loops of all members:
//!
//! - A follower does not suspect an excused leader.
//! - A leader does not step down if excused followers would complete its majority.
//! - Sleeping groups are not woken.
//!
//! Between nodes with different layouts, the busy loop may also hold up messages for its [siblings](super::handover). So while
//! its own node is busy, a loop excuses the peers that it hears through a sibling too.
//!
//! These rules only fire timers late, and Raft's safety depends on none of those timers. A node that is dead, paused or cut
//! off sends no notice, and neither does a node whose loop waits for its disk.

use std::time::Duration;

use quorate_core::{GroupId, Input, NodeId, RequestId, SortedMap, SortedSet};
use quorate_raft::{self as raft, Message, Raft};

use super::{Context, Host, Timer};
use crate::{Envelope, Notice, ROOT};

/// The longest silence that is excused.
pub const EXCUSED_MAX: Duration = Duration::from_secs(60);
/// How often a busy node says so in an election timeout.
pub const NOTICES_PER_TIMEOUT: u32 = 5;
/// After so many notices in a row, a loop may have left its sockets unread for so long that the system has closed them.
const NOTICES_OF_LONG_TURN: u32 = 2 * NOTICES_PER_TIMEOUT;

/// The nodes that have a busy loop. This node may be among them. All times are those of [`Peers`](super::Peers).
#[derive(Debug, Default)]
pub(super) struct BusyNodes {
    excuses: SortedMap<NodeId, Excuse>,
    /// When the patience of each group ends that has postponed a timer.
    patient_until: SortedMap<GroupId, Duration>,
    /// The nodes that the other loops have yet to excuse, and the call that carries them there.
    news: SortedSet<NodeId>,
    carrier: Option<RequestId>,
    /// The peers whose Raft messages a sibling has handed over since their connections last broke.
    pub(super) behind_siblings: SortedSet<NodeId>,
}

#[derive(Debug, Default)]
struct Excuse {
    until: Duration,
    notices: u32,
}

impl Host {
    /// Tells all members that another loop of this node is busy.
    pub fn announce_busy(&mut self) {
        let me = self.config.raft.me;
        for peer in self.root.members.nodes().into_iter().filter(|node| *node != me) {
            self.notify(peer, Notice::Busy);
        }
        self.on_busy(me);
    }

    /// Excuses a node's silence for one election timeout.
    pub fn excuse(&mut self, node: NodeId) {
        let excuse = self.busy.excuses.entry(node).or_default();
        excuse.until = self.peers.now() + self.config.raft.election_timeout;
        excuse.notices = excuse.notices.saturating_add(1);
        self.sleepers.heard(node);
        if node == self.config.raft.me {
            self.busy.behind_siblings.clone().into_iter().for_each(|peer| self.excuse(peer));
        }
    }

    /// Notes that a sibling has handed over a peer's envelope.
    pub fn note_handed_over(&mut self, from: NodeId, envelope: &Envelope) {
        if !envelope.messages.is_empty() && from != self.config.raft.me {
            self.busy.behind_siblings.insert(from);
        }
    }

    /// Whether some member has a busy loop, in which the heartbeats of clients may be waiting.
    pub fn has_busy_member(&self) -> bool {
        !self.busy.excuses.is_empty()
    }

    pub(super) fn is_excused(&self, node: NodeId) -> bool {
        self.busy.excuses.contains_key(&node)
    }

    /// Keeps a call until [`Host::take_busy_news`] has its answer.
    pub fn await_busy_news(&mut self, id: RequestId) {
        self.busy.carrier = Some(id);
    }

    /// The waiting call, with the nodes that the other loops are to [excuse](Host::excuse).
    #[inline]
    pub fn take_busy_news(&mut self) -> Option<(RequestId, Vec<NodeId>)> {
        let BusyNodes { news, carrier, .. } = &mut self.busy;
        let id = carrier.take_if(|_| !news.is_empty())?;
        Some((id, std::mem::take(news).into_iter().collect()))
    }

    pub(super) fn on_busy(&mut self, node: NodeId) {
        if self.root.members.get(node).is_some() {
            self.excuse(node);
            self.busy.news.insert(node);
        }
    }

    pub(super) fn expire_excuses(&mut self) {
        let now = self.peers.now();
        self.busy.excuses.retain(|_, excuse| now <= excuse.until);
        if self.busy.excuses.is_empty() {
            self.busy.patient_until.clear();
        }
    }

    /// Whether a broken connection may be this node's own fault. The shards then judge the peer by its silence alone.
    pub(super) fn has_neglected_connections(&self) -> bool {
        self.busy
            .excuses
            .get(&self.config.raft.me)
            .is_some_and(|it| it.notices >= NOTICES_OF_LONG_TURN)
    }
}

impl Context<'_> {
    /// Sets a timer again instead of firing it, if it would blame an excused node. Returns whether it has done so.
    pub(super) fn postpone(&mut self, group: GroupId, raft: &Raft, input: &Input<Raft>) -> bool {
        let (config, now) = (&self.host.config.raft, self.host.peers.now());
        let BusyNodes { excuses, patient_until, .. } = &mut self.host.busy;
        let is_excused = |node: NodeId| group != ROOT && excuses.contains_key(&node);
        let (timer, blames_excused) = match input {
            Input::Fire(timer @ raft::Timer::Election) => {
                (*timer, raft.leader(config).is_some_and(is_excused))
            }
            Input::Fire(timer @ raft::Timer::Quorum) if raft.sleeps_under(config).is_none() => {
                let lacks_quorum = !raft.would_keep_quorum(config, &|_| false);
                (*timer, lacks_quorum && raft.would_keep_quorum(config, &is_excused))
            }
            Input::Deliver { from, message } if raft.leader(config) == Some(*from) => {
                match message {
                    // The sender leads no more, however busy its node is.
                    Message::RequestVote { .. } | Message::Hello { .. } => {
                        patient_until.insert(group, now)
                    }
                    _ => patient_until.remove(&group),
                };
                return false;
            }
            _ => return false,
        };
        let is_postponed = blames_excused
            && now < *patient_until.entry(group).or_insert(now + EXCUSED_MAX)
            && !config.mutants.has("deposes_a_busy_leader");
        if is_postponed {
            let pause = config.election_timeout / NOTICES_PER_TIMEOUT;
            self.out.arm(Timer::Group(group, timer), pause..pause);
        } else {
            patient_until.remove(&group);
        }
        is_postponed
    }
}
