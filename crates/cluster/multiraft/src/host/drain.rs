//! A planned stop: the node gives up its work, so that clients of other nodes see no error.
//!
//! 1. The node tells its peers that it is stopping. They forward no new write to it, and transfer no leadership to it.
//! 2. It transfers each leadership that another live voter can take.
//! 3. Each peer reports when it has the outcomes of all writes that it forwarded. Only the peer knows which are on the wire.
//!
//! Other requests need no such report: reads, Raft proposals and requests for any replica are repeated safely by their senders.
//!
//! The process repeats [`Context::drain`] until nothing remains or its time is up.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_raft::{Raft, Term};

use super::dispatch::owner_of;
use super::{Context, Host, Owners};
use crate::shards::members;
use crate::{Config, Notice};

/// The names of the deliberate bugs that show in planned stops.
pub const MUTANTS: &[&str] = &["stops_while_it_leads", "stops_with_forwarded_writes"];

/// How many election timeouts a silent peer is waited for. Earlier versions never reply, and finish their writes in this time.
const PATIENCE_TIMEOUTS: u32 = 4;

/// What a stopping node still waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remaining {
    /// The groups that it leads, and that another member could lead.
    pub led: Vec<GroupId>,
    /// The peers that may wait for the outcome of a write.
    pub peers: Vec<NodeId>,
}

impl Remaining {
    /// Whether the process may end.
    pub fn is_empty(&self) -> bool {
        self.led.is_empty() && self.peers.is_empty()
    }
}

/// The state of a planned stop. Its times are those of [`Peers::now`](super::Peers::now).
#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// When the stop began, or the node last had a leadership to transfer.
    led_at: Duration,
    /// The last reply of each peer: whether it is finished.
    replies: SortedMap<NodeId, bool>,
    transfers: SortedMap<GroupId, Transfer>,
}

/// The last attempt to transfer a leadership.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    to: NodeId,
    term: Term,
    at: Duration,
    /// Chooses among the candidates. Groups begin with different numbers, so that their leaders spread.
    turn: usize,
}

impl Drain {
    pub(crate) fn on_reply(&mut self, from: NodeId, is_finished: bool) {
        self.replies.insert(from, is_finished);
    }
}

impl Host {
    /// A peer runs. If it was stopping, it has restarted, and leads no group any more.
    pub(super) fn on_back(&mut self, peer: NodeId) {
        if self.peers.on_back(peer) {
            self.leaders.forget_led_by(peer);
        }
    }

    /// The node that a leader transfers to, if it would choose `wanted`. A live node that was told to campaign stays the
    /// transferee: a second candidate would split the vote, and the group would have no leader for an election timeout.
    pub(crate) fn transferee(&self, raft: &Raft, wanted: NodeId) -> NodeId {
        let is_live =
            |node: &NodeId| self.peers.is_connected(*node) && !self.peers.is_stopping(*node);
        raft.campaigning_transferee().filter(is_live).unwrap_or(wanted)
    }
}

impl Context<'_> {
    /// Begins or continues a planned stop.
    pub fn drain(&mut self, owners: &mut Owners<'_>) -> Remaining {
        let config = &self.host.config.clone();
        let now = self.host.peers.now();
        let mut drain = self.host.drain.take().unwrap_or(Drain { led_at: now, ..Drain::default() });
        self.host.peers.on_stopping(config, config.raft.me, None);
        let mut peers = self.host.root.members.nodes();
        peers.remove(&config.raft.me);
        for peer in &peers {
            self.host.outbox.push_notice(*peer, Notice::Stopping { run: Some(self.host.root.run) });
        }
        let mut led = self.host.releases.groups();
        led.retain(|group| self.transfer_leadership(config, &mut drain, *group, owners));
        if !led.is_empty() {
            drain.led_at = now;
        }
        let patience = config.raft.election_timeout * PATIENCE_TIMEOUTS;
        peers.retain(|peer| match drain.replies.get(peer) {
            _ if config.mutants().has("stops_with_forwarded_writes") => false,
            Some(is_finished) => !is_finished && self.host.peers.is_connected(*peer),
            None if self.host.peers.is_connected(*peer) => now <= drain.led_at + patience,
            // It may be up, and have had nothing to say so far.
            None => now <= drain.led_at + config.tick_interval,
        });
        self.host.drain = Some(drain);
        Remaining { led, peers: peers.into_iter().collect() }
    }

    /// Starts a transfer unless one is in flight. Returns whether this node leads the group and has a transferee.
    fn transfer_leadership(
        &mut self,
        config: &Config,
        drain: &mut Drain,
        group: GroupId,
        owners: &mut Owners<'_>,
    ) -> bool {
        let Some(owner) = owner_of(owners, group) else { return false };
        let Some(raft) = owner.raft(group).filter(|raft| raft.is_leader()) else { return false };
        let mut live = self.live_voters(config, drain, raft);
        let may_lead = |node: &NodeId| {
            owner.kind().is_none_or(|kind| self.host.directory().catalog().may_lead(kind, *node))
        };
        if live.iter().any(may_lead) {
            live.retain(may_lead);
        }
        if live.is_empty() || config.mutants().has("stops_while_it_leads") {
            return false;
        }
        let (now, term) = (self.host.peers.now(), raft.term());
        let last = drain.transfers.get(&group);
        // Raft gives a transfer up after an election timeout.
        let lasts = config.raft.election_timeout + config.tick_interval;
        if last.is_some_and(|it| it.term == term && live.contains(&it.to) && now <= it.at + lasts) {
            return true;
        }
        // The first attempt goes to a member that has caught up, if there is one. Later ones try all in turn.
        let root = &self.host.root.members;
        let mut best = live.clone();
        best.retain(|node| members::can_take_over(config, raft, root, *node));
        best.retain(|node| !self.host.impaired().contains(node));
        let candidates = if best.is_empty() || last.is_some() { live } else { best };
        let turn = last.map_or(group.0 as usize, |last| last.turn + 1);
        let to = self.host.transferee(raft, candidates[turn % candidates.len()]);
        drain.transfers.insert(group, Transfer { to, term, at: now, turn });
        owner.request_transfer(group, to, self);
        true
    }

    /// The other voters of a group that answer and are not stopping.
    fn live_voters(&self, config: &Config, drain: &Drain, raft: &Raft) -> Vec<NodeId> {
        let peers = &self.host.peers;
        let is_live = |node: &NodeId| {
            peers.is_connected(*node)
                && !peers.is_stopping(*node)
                && (raft.is_active(&config.raft, *node) || drain.replies.contains_key(node))
        };
        raft.membership().voters().into_iter().filter(is_live).collect()
    }
}
