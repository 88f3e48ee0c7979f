//! The members as root's leader sees them: whether they answer, and where their replicas stand.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::SortedMap;
use quorate_duties::BoxFuture;
use quorate_duties::service::Member;
use quorate_multiraft::archive::LogPosition;

use crate::calls::{ArchiveCall, ArchiveReply, Operation, Poll, UploadState};
use crate::cut::{Reported, Reports};
use crate::member::{MemberArchiver, PAUSE_TICKS_MAX};

/// A member that takes longer is left out of the round, unless it or the leader is known to be slow.
const POLL_WITHIN: Duration = Duration::from_secs(1);
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// The bound of a pause. It doubles while pauses end too early, as they do between distant zones.
const PAUSE_TICKS_MIN: u32 = 3;
/// A member is paused together with the slowest one if that takes at most twice as long and this much more.
const WAVE_SLACK: Duration = Duration::from_millis(3);
/// A wave waits for four times its latency and this much more, because writes wait with it.
const PAUSE_SLACK: Duration = Duration::from_millis(30);

pub(crate) struct Roster {
    local: MemberArchiver,
    edition: u64,
    pub(crate) peers: SortedMap<u64, ArchivePeer>,
    /// Whether a member has found a fault in the newest point. The leader resets it.
    pub(crate) has_found_fault: bool,
    round: u64,
}

pub(crate) struct ArchivePeer {
    pub(crate) member: Member,
    /// The member's run, if it has answered the last poll.
    pub(crate) run: Option<u64>,
    pub(crate) heard_at: Duration,
    pub(crate) is_filling: bool,
    /// Whether the member has said in its answer to the last poll that it acknowledges no more writes.
    pub(crate) is_sealed: bool,
    /// The uploads in the answer to the last poll.
    pub(crate) uploads: Vec<UploadState>,
    /// The last failed upload, unless a later one has succeeded.
    pub(crate) failure: Option<UploadFailure>,
    /// The longest recent round trip. It halves with each cut, and with each unanswered poll.
    latency: Duration,
    pause_ticks: u32,
    /// The number of the pause that the member has confirmed in this round.
    pause: Option<u64>,
    /// The member that passes calls on.
    relay: Option<Member>,
    /// The id of the report that `positions` are from.
    report: u64,
    positions: SortedMap<u32, LogPosition>,
    /// None unless that report is of this round. Then whether the member was paused from before the cut until its report.
    was_paused: Option<bool>,
}

pub(crate) struct UploadFailure {
    /// The time of the first of the failures in a row.
    pub(crate) since: Duration,
    pub(crate) why: String,
    /// Whether the store has worked for other members between those failures.
    pub(crate) is_shut_out: bool,
}

impl Roster {
    pub(crate) fn new(local: MemberArchiver, edition: u64) -> Self {
        Roster { local, edition, peers: SortedMap::new(), has_found_fault: false, round: 0 }
    }

    pub(crate) fn set_members(&mut self, members: Vec<Member>) {
        self.peers.retain(|node, _| members.iter().any(|it| it.node.0 == *node));
        for member in members {
            let new = ArchivePeer {
                member: member.clone(),
                run: None,
                heard_at: self.local.node.uptime(),
                is_filling: false,
                is_sealed: false,
                uploads: Vec::new(),
                failure: None,
                latency: Duration::ZERO,
                pause_ticks: PAUSE_TICKS_MIN,
                pause: None,
                relay: None,
                report: 0,
                positions: SortedMap::new(),
                was_paused: None,
            };
            let peer = self.peers.entry(member.node.0).or_insert(new);
            peer.member = member;
        }
    }

    /// Polls some members. For each silent one, the next poll takes the other way: directly, or through another member.
    pub(crate) async fn poll(&mut self, nodes: Vec<u64>, poll: Poll) {
        let latency = |id: u64| self.peers.get(&id).map_or(Duration::ZERO, |it| it.latency);
        let calls = Vec::from_iter(nodes.iter().map(|it| {
            let limit = latency(*it).max(latency(self.local.node.me().0)) * 4;
            self.ask(
                *it,
                Operation::Poll(Box::new(poll.clone())),
                limit.clamp(POLL_WITHIN, ANSWER_WITHIN),
            )
        }));
        let (replies, node) = (join_all(calls).await, &self.local.node);
        // Two members that are late together must not become each other's relay, which would make both slower.
        for (id, (reply, _)) in nodes.iter().zip(&replies) {
            let Some(peer) = self.peers.get_mut(id) else { continue };
            peer.run = reply.as_ref().map(|it| it.run);
        }
        let direct = self
            .peers
            .values()
            .filter(|it| it.run.is_some() && it.relay.is_none() && it.member.node != node.me());
        let relays = Vec::from_iter(direct.map(|it| it.member.clone()));
        for (id, (reply, took)) in nodes.into_iter().zip(replies) {
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            if reply.is_some() {
                (peer.heard_at, peer.latency) = (node.uptime(), peer.latency.max(took));
            } else {
                peer.latency /= 2;
                if peer.relay.take().is_none() && !relays.is_empty() {
                    peer.relay = Some(relays[node.random() as usize % relays.len()].clone());
                }
            }
            let reply = reply.unwrap_or_default();
            self.has_found_fault |= reply.has_found_fault;
            peer.is_sealed = reply.is_sealed;
            (peer.is_filling, peer.uploads) = (reply.is_filling, reply.uploads);
        }
    }

    /// Collects the positions of the members that answer. For a cut, all of them are paused before the first one reports.
    pub(crate) async fn collect(&mut self, is_cut: bool) {
        let nodes =
            Vec::from_iter(self.peers.iter().filter(|it| it.1.run.is_some()).map(|it| *it.0));
        let mutants = self.local.node.mutants();
        self.round = self.local.node.random();
        self.peers.values_mut().for_each(|it| (it.pause, it.was_paused) = (None, None));
        if is_cut && !mutants.has("cuts_without_a_pause") {
            self.pause(nodes.clone()).await;
        }
        let calls = Vec::from_iter(
            nodes
                .iter()
                .map(|it| self.ask(*it, Operation::Report(self.peers[it].report), ANSWER_WITHIN)),
        );
        let replies = join_all(calls).await;
        let is_trusted =
            mutants.has("cuts_without_a_pause") || mutants.has("trusts_an_ended_pause");
        for (id, (reply, _)) in nodes.into_iter().zip(replies) {
            let (Some(peer), Some(reply)) = (self.peers.get_mut(&id), reply) else { continue };
            let has_lasted = peer.pause.is_some() && peer.pause == reply.pause;
            if peer.pause.is_some() {
                let ticks = if has_lasted { peer.pause_ticks - 1 } else { 2 * peer.pause_ticks };
                peer.pause_ticks = ticks.clamp(PAUSE_TICKS_MIN, PAUSE_TICKS_MAX);
            }
            peer.was_paused = Some(has_lasted || is_trusted);
            peer.report = reply.report;
            if !reply.is_difference {
                peer.positions.clear();
            }
            for group in reply.removed {
                peer.positions.remove(&group);
            }
            peer.positions.extend(reply.positions.into_iter().map(|it| (it.state.group, it)));
        }
    }

    /// Leaves a member's positions out of this round.
    pub(crate) fn ignore_report(&mut self, node: u64) {
        self.peers.get_mut(&node).into_iter().for_each(|it| it.was_paused = None);
    }

    /// The positions of this round.
    pub(crate) fn reports(&self) -> Reports<'_> {
        let mut all = Vec::new();
        for (&node, peer) in &self.peers {
            let Some(was_paused) = peer.was_paused else { continue };
            let failure = peer.failure.as_ref();
            all.extend(
                peer.positions
                    .values()
                    .map(|position| Reported::new(node, position, was_paused, failure)),
            );
        }
        Reports::new(all)
    }

    /// Calls a member, and tells how long that took. There is no reply after any failure.
    pub(crate) fn ask(
        &self,
        to: u64,
        operation: Operation,
        limit: Duration,
    ) -> BoxFuture<'static, (Option<ArchiveReply>, Duration)> {
        let (local, peer) = (self.local.clone(), self.peers.get(&to));
        let first = peer.map(|it| it.relay.as_ref().unwrap_or(&it.member).clone());
        let run = peer.and_then(|it| it.run).unwrap_or(0);
        let (edition, round, operation) = (self.edition, self.round, Some(operation));
        let call = ArchiveCall { edition, to, run, round, operation, ..ArchiveCall::default() };
        Box::pin(async move {
            let (node, began) = (&local.node, local.node.uptime());
            let answer = match &first {
                _ if to == node.me().0 => local.clone().answer(call),
                Some(first) => local.call_peer(first, call),
                None => return (None, Duration::ZERO),
            };
            let reply = node.timeout(limit, answer).await;
            (reply.and_then(Result::ok), node.uptime() - began)
        })
    }

    /// Pauses members in waves, the slowest first. So no member's writes wait for the answer of a much slower member.
    async fn pause(&mut self, mut nodes: Vec<u64>) {
        let is_one_wave = self.local.node.mutants().has("pauses_all_members_together");
        while !nodes.is_empty() {
            let slowest = nodes.iter().map(|it| self.peers[it].latency).max().unwrap_or_default();
            let (wave, faster): (Vec<u64>, Vec<u64>) = nodes
                .into_iter()
                .partition(|it| is_one_wave || self.peers[it].latency * 2 + WAVE_SLACK >= slowest);
            let limit = POLL_WITHIN.min(slowest * 4 + PAUSE_SLACK);
            let calls = Vec::from_iter(
                wave.iter()
                    .map(|it| self.ask(*it, Operation::Pause(self.peers[it].pause_ticks), limit)),
            );
            let replies = join_all(calls).await;
            for (id, (reply, took)) in wave.into_iter().zip(replies) {
                let Some(peer) = self.peers.get_mut(&id) else { continue };
                (peer.pause, peer.latency) =
                    (reply.and_then(|it| it.pause), took.max(peer.latency / 2));
            }
            nodes = faster;
        }
    }
}
