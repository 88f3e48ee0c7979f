//! The measure of one member: a state machine that turns samples and probes into a verdict.
//!
//! Each member judges itself, so no peer's word can take its leaderships, and all members agree on the verdict. It compares
//! itself with its *panel*: the other voters. A member is *impaired* if
//!
//! 1. it has a *symptom*: a figure that has been beyond its limit for a while, and
//! 2. the peers that are clearly better off in the same figure are a majority of the panel and the member together.
//!
//! So load, a slow host or a slow network that all members share gives no verdict, and leadership stays where it is.
//!
//! A verdict outlasts its symptom. That time doubles with each relapse, and does not end while the member's replicas are behind.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, SortedMap, SortedSet};

use super::links::{RoundTrips, Share};
use super::pauses::Pauses;
use super::{Cause, Report, SAMPLE_EVERY};

/// The least limits of the symptoms. Each also grows with the election timeout, which says how patient the operator is.
const HUNG_AFTER: Duration = Duration::from_secs(5);
const ENDS_AFTER: Duration = Duration::from_secs(20);
const SLOW_SYNC: Duration = Duration::from_millis(256);
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_millis(500);
/// A peer is clearly better off if its figure is so many times lower.
const RATIO: u64 = 4;

/// The slowest sync of each second is kept. All but one of so many seconds with syncs must be slow.
const SYNC_SECONDS: usize = 7;
const SYNCS_KEPT_FOR: Duration = Duration::from_secs(90);
/// A link is saturated if its connections wait for the rest of a message for such a part of the time.
const SATURATED_PERCENT: u64 = 50;
/// A machine loses packets if it sends such a part of its TCP segments again.
const RESENT_PERCENT: u64 = 1;
/// How many samples make a latest figure.
const LATEST: usize = 3;
/// So many pauses are a symptom, while the last one is recent.
const PAUSES: u64 = 3;
/// So many large probes in a row must be lost. While none is, only each fourth probe has a large one beside it.
const LARGE_LOSSES: u32 = 3;
const LARGE_EVERY: u64 = 4;

/// The pause between two probes of the panel. Each other member has its turn as often as their number allows.
const PROBE_EVERY: Duration = Duration::from_secs(1);
const PAUSE_PER_OTHER_MEMBER: Duration = Duration::from_millis(250);
/// The panel has at least so many members, if the cluster has them.
const PANEL_MIN: usize = 2;
/// An older answer is no evidence.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// How long the verdict of a silent peer holds, unless its disk hangs.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// How long the comparison must hold, so that the peers' figures are newer than the symptom.
const CONFIRMED_AFTER: Duration = Duration::from_secs(3);
/// How long a verdict outlasts its symptom.
const HOLD_MIN: Duration = Duration::from_secs(10);
const HOLD_MAX: Duration = Duration::from_secs(320);
const RELAPSE_WITHIN: Duration = Duration::from_secs(600);

/// What a member's machine has done since the last sample.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// The longest sync that has ended, if one has.
    pub slowest_sync: Option<Duration>,
    /// For how long an event loop has waited without progress.
    pub blocked: Duration,
    /// See [`Cause::NoInodes`].
    pub lacks_inodes: bool,
    /// See [`Cause::FullLogDisk`].
    pub is_log_disk_full: bool,
}

/// A probe that is due. It must end in [`Measure::on_probed`].
pub(super) struct Probe {
    pub(super) peer: NodeId,
    /// Whether a large probe goes beside the small one.
    pub(super) is_large: bool,
}

/// The answer to a probe.
pub(super) struct Probed {
    pub(super) took: Duration,
    /// None without a large probe, or if its fate says nothing about the link.
    pub(super) has_large_arrived: Option<bool>,
    /// None from an earlier version.
    pub(super) report: Option<Report>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Measure {
    election_timeout: Duration,
    mutants: Mutants,
    /// The time of the last sample.
    now: Option<Duration>,
    syncs: VecDeque<SyncSecond>,
    pauses: Pauses,
    resent_segments: Share,
    peers: SortedMap<NodeId, Peer>,
    report: Report,
    /// Since when the comparison with the panel goes against this member.
    suspect_since: Option<Duration>,
    /// When it last did so with a verdict, and for how long the verdict holds from then.
    blamed_at: Option<Duration>,
    hold: Duration,
}

/// The slowest sync of a second that had one.
#[derive(Debug)]
struct SyncSecond {
    began: Duration,
    took: Duration,
    /// Without the pauses of the process.
    disk_time: Duration,
}

/// A member that this one probes.
#[derive(Debug, Default)]
struct Peer {
    is_on_panel: bool,
    is_probing: bool,
    probe_at: Duration,
    probes: u64,
    answered_at: Option<Duration>,
    round_trips: RoundTrips,
    /// The time in which its connections have waited for the rest of a message.
    waiting: Share,
    large_losses: u32,
    report: Option<Report>,
    /// What its calls have said since it last answered without a hung loop.
    says_hung: bool,
    says_ending: bool,
}

impl Measure {
    pub(super) fn new(me: NodeId, election_timeout: Duration, mutants: Mutants) -> Self {
        let report = Report { node: me.0, ..Report::default() };
        Measure { election_timeout, mutants, report, ..Measure::default() }
    }

    /// This member's figures and verdict.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// The last report of each peer that answers.
    pub fn peer_reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        let known = self.peers.iter().filter(|(_, peer)| self.was_heard(peer, REMEMBERED_FOR));
        known.filter_map(|(node, peer)| Some((*node, peer.report.as_ref()?)))
    }

    /// Why a member is impaired, as far as this one knows.
    pub fn cause_of(&self, node: NodeId) -> Option<Cause> {
        let Some(peer) = self.peers.get(&node) else {
            return self.report.cause().filter(|_| node.0 == self.report.node);
        };
        if peer.says_hung && !self.was_heard(peer, FRESH_FOR) {
            return Some(Cause::HungDisk);
        }
        peer.report.as_ref().filter(|_| self.was_heard(peer, REMEMBERED_FOR))?.cause()
    }

    /// Whether a peer has said that it ends because its disk hangs, and has been silent since.
    pub fn has_ended(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|it| it.says_ending && !self.was_heard(it, FRESH_FOR))
    }

    /// Whether this member has a symptom, whatever its peers have.
    pub fn has_symptom(&self, cause: Cause) -> bool {
        let (own, timeout) = (&self.report, self.election_timeout);
        match cause {
            Cause::HungDisk => own.blocked() >= HUNG_AFTER.max(2 * timeout),
            Cause::LargePackets => {
                let lossy = self.lossy_links();
                self.is_majority(self.panel().filter(|(node, _)| lossy.contains(node)).count())
            }
            Cause::NoInodes => own.lacks_inodes,
            Cause::FullLogDisk => own.is_log_disk_full,
            Cause::SlowDisk => own.sync_ms >= millis(SLOW_SYNC),
            Cause::Pauses => {
                own.pauses >= PAUSES
                    && self.pauses.is_last_recent(self.now.unwrap_or_default())
                    && !self.mutants.has("ignores_pauses")
            }
            Cause::SlowLink => self.is_slow_link(own.round_trip_ms, self.is_saturated()),
            Cause::LostPackets => {
                self.is_often_late() && self.resent_segments.percent() >= RESENT_PERCENT
            }
        }
    }

    /// Whether messages wait for a link of this member, in either direction.
    pub fn is_saturated(&self) -> bool {
        let waits_for_me = |it: &Report| it.saturated_links.contains(&self.report.node);
        !self.report.saturated_links.is_empty()
            || self.panel().any(|(_, peer)| peer.report.as_ref().is_some_and(waits_for_me))
    }

    /// Whether the round trips to a majority are often late.
    pub(super) fn is_often_late(&self) -> bool {
        self.is_slow_round_trip(self.frequent_delay_ms())
    }

    /// Takes the totals of the real connections, before each sample: for how long those of each peer have waited for the rest of
    /// a message, and how many TCP segments the machine has sent again and in all.
    pub(super) fn on_connections(
        &mut self,
        now: Duration,
        waited: &dyn Fn(NodeId) -> Duration,
        segments: Option<(u64, u64)>,
    ) {
        for (node, peer) in self.peers.iter_mut() {
            peer.waiting.add((millis(waited(*node)), millis(now)));
        }
        match segments {
            Some(totals) => self.resent_segments.add(totals),
            None => self.resent_segments = Share::default(),
        }
    }

    /// Whether an event loop of this member hangs.
    pub fn is_hung(&self) -> bool {
        self.has_symptom(Cause::HungDisk)
    }

    /// Why this member cannot serve its own clients. A member that is only slow still can.
    pub fn why_unready(&self) -> Option<Cause> {
        let is_cut_off = self.report.cause() == Some(Cause::LargePackets)
            && self.has_symptom(Cause::LargePackets);
        self.is_hung().then_some(Cause::HungDisk).or(is_cut_off.then_some(Cause::LargePackets))
    }

    /// The peers whose links lose large packets, in either direction.
    pub fn lossy_links(&self) -> SortedSet<NodeId> {
        let is_lossy = |peer: &Peer| {
            let loses_to_me = |it: &Report| it.lossy_links.contains(&self.report.node);
            peer.large_losses >= LARGE_LOSSES || peer.report.as_ref().is_some_and(loses_to_me)
        };
        let lossy =
            self.peers.iter().filter(|(_, it)| self.was_heard(it, FRESH_FOR) && is_lossy(it));
        lossy.map(|(node, _)| *node).collect()
    }

    /// All members that should not lead.
    pub(super) fn impaired(&self) -> SortedSet<NodeId> {
        let told = self.panel().filter_map(|(_, peer)| peer.report.as_ref());
        let told = told.flat_map(|it| &it.impaired_peers).map(|node| NodeId(*node));
        let me = NodeId(self.report.node);
        let unprobed = told.filter(|node| *node != me && !self.peers.contains_key(node));
        let probed = self.report.impaired_peers.iter().map(|node| NodeId(*node));
        unprobed.chain(probed).chain(self.report.cause().map(|_| me)).collect()
    }

    /// Whether a loop has hung for so long, beside sound peers, that this member should end if no group needs it.
    pub(super) fn wants_to_end(&self) -> bool {
        self.report.blocked() >= ENDS_AFTER.max(4 * self.election_timeout)
            && self.is_worse_than_a_majority(Cause::HungDisk)
    }

    pub(super) fn is_on_panel(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|it| it.is_on_panel)
    }

    /// Takes all members, each with whether it votes. A voter probes all others. Any other member probes only its panel.
    pub(super) fn set_members(&mut self, mut members: SortedMap<NodeId, bool>) {
        let is_voter = members.remove(&NodeId(self.report.node)) == Some(true);
        let mut lacking = PANEL_MIN.saturating_sub(members.values().filter(|it| **it).count());
        for is_on_panel in members.values_mut().filter(|it| !**it) {
            (*is_on_panel, lacking) = (lacking > 0, lacking.saturating_sub(1));
        }
        members.retain(|_, is_on_panel| is_voter || *is_on_panel);
        self.peers.retain(|node, _| members.contains_key(node));
        for (node, is_on_panel) in members {
            self.peers.entry(node).or_default().is_on_panel = is_on_panel;
        }
    }

    pub(super) fn take_due_probes(&mut self, now: Duration) -> Vec<Probe> {
        let others = self.peers.values().filter(|it| !it.is_on_panel).count() as u32;
        let due = self.peers.iter_mut().filter(|(_, it)| !it.is_probing && it.probe_at <= now);
        let begin = |(node, peer): (&NodeId, &mut Peer)| {
            let pause = PAUSE_PER_OTHER_MEMBER * if peer.is_on_panel { 0 } else { others };
            peer.probe_at = now + pause.clamp(PROBE_EVERY, REMEMBERED_FOR / 2) - SAMPLE_EVERY / 2;
            (peer.is_probing, peer.probes) = (true, peer.probes + 1);
            let is_large = peer.large_losses > 0 || peer.probes.is_multiple_of(LARGE_EVERY);
            Probe { peer: *node, is_large }
        };
        due.map(begin).collect()
    }

    /// A probe has ended, with or without an answer.
    pub(super) fn on_probed(&mut self, now: Duration, node: NodeId, probed: Option<Probed>) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.is_probing = false;
        // Another member may have its address now.
        let is_its_own = |it: &Probed| it.report.as_ref().is_none_or(|it| it.node == node.0);
        let Some(Probed { took, has_large_arrived, report }) = probed.filter(is_its_own) else {
            return;
        };
        peer.round_trips.add(took);
        if let Some(has_arrived) = has_large_arrived {
            peer.large_losses = if has_arrived { 0 } else { peer.large_losses.saturating_add(1) };
        }
        if report.as_ref().is_none_or(|it| it.blocked() < HUNG_AFTER) {
            (peer.says_hung, peer.says_ending) = (false, false);
        }
        (peer.answered_at, peer.report) = (Some(now), report);
    }

    /// A peer says that one of its loops hangs. If that is root's, the peer can call, and cannot answer.
    pub(super) fn on_hung_peer(&mut self, node: NodeId, is_ending: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.says_hung, peer.says_ending) = (true, peer.says_ending || is_ending);
        }
    }

    /// Takes a sample, and judges. A sample that comes late shows a pause. `is_behind` says whether some replica here is.
    pub(super) fn on_sample(&mut self, now: Duration, sample: Sample, is_behind: bool) {
        let late = now.saturating_sub(self.now.replace(now).unwrap_or(now) + SAMPLE_EVERY);
        let pause = PAUSE.max(self.election_timeout / 2);
        self.pauses.on_sample(now, late, pause);
        if late >= pause {
            // A pause neither ages the peers' answers nor confirms a suspicion, because no newer answer could arrive in it.
            let answers = self.peers.values_mut().map(|it| &mut it.answered_at);
            for at in answers.chain([&mut self.suspect_since]).flatten() {
                *at = now.min(*at + late);
            }
        }
        if let Some(took) = sample.slowest_sync {
            let disk_time = self.pauses.disk_time(took, late);
            match self.syncs.back_mut().filter(|it| now < it.began + Duration::from_secs(1)) {
                Some(it) => {
                    (it.took, it.disk_time) = (it.took.max(took), it.disk_time.max(disk_time))
                }
                None => self.syncs.push_back(SyncSecond { began: now, took, disk_time }),
            }
        }
        self.syncs.drain(..self.syncs.len().saturating_sub(SYNC_SECONDS));
        self.syncs.retain(|it| now < it.began + SYNCS_KEPT_FOR);
        self.report = self.figures(sample);
        self.judge(now, is_behind);
    }

    fn figures(&self, sample: Sample) -> Report {
        let latest_sync = self.syncs.iter().rev().take(LATEST).map(|it| it.took).max();
        let links = |has: &dyn Fn(&Peer) -> bool| {
            self.peers.iter().filter(|(_, it)| has(it)).map(|(node, _)| node.0).collect()
        };
        let is_waiting = |peer: &Peer| peer.waiting.percent() >= SATURATED_PERCENT;
        let is_saturated = |peer: &Peer| {
            is_waiting(peer)
                || peer.report.as_ref().is_some_and(|it| !it.saturated_links.is_empty())
        };
        let impaired = self.peers.keys().filter(|node| self.cause_of(**node).is_some());
        Report {
            node: self.report.node,
            verdict: self.report.verdict,
            blocked_ms: millis(sample.blocked),
            sync_ms: nth_lowest(self.syncs.iter().map(|it| millis(it.disk_time)).collect(), 2)
                .filter(|_| self.syncs.len() == SYNC_SECONDS)
                .unwrap_or(0),
            latest_sync_ms: millis(latest_sync.unwrap_or_default().max(sample.blocked)),
            pauses: self.pauses.count(),
            round_trip_ms: self.to_majority(&|it| it.round_trips.lasting()).unwrap_or(0),
            latest_round_trip_ms: self.to_majority(&|it| it.round_trips.latest()),
            lossy_links: links(&|it| it.large_losses >= LARGE_LOSSES),
            carries_large: self.to_majority(&|peer| peer.large_losses.into()) == Some(0),
            lacks_inodes: sample.lacks_inodes,
            is_log_disk_full: sample.is_log_disk_full,
            impaired_peers: impaired.map(|node| node.0).collect(),
            slow_links: links(&|it| self.is_slow_link(it.round_trips.lasting(), is_saturated(it))),
            saturated_links: links(&is_waiting),
            late_links: links(&|it| self.is_slow_round_trip(it.round_trips.frequent_delay())),
            rare_delay_ms: self.to_majority(&|it| it.round_trips.rare_delay()),
        }
    }

    fn judge(&mut self, now: Duration, is_behind: bool) {
        let cause = Cause::ALL.into_iter().find(|cause| self.is_worse_than_a_majority(*cause));
        self.suspect_since = cause.map(|_| self.suspect_since.unwrap_or(now));
        let is_impaired = self.report.verdict != 0;
        let is_confirmed = self.suspect_since.is_some_and(|since| now >= since + CONFIRMED_AFTER);
        let was_blamed_within = |time| self.blamed_at.is_some_and(|at| now < at + time);
        if let Some(cause) = cause.filter(|_| is_impaired || is_confirmed) {
            if !is_impaired {
                let is_relapse = was_blamed_within(RELAPSE_WITHIN);
                self.hold = if is_relapse { HOLD_MAX.min(2 * self.hold) } else { HOLD_MIN };
            }
            (self.report.verdict, self.blamed_at) = (cause as u32, Some(now));
        } else if !was_blamed_within(if is_behind { HOLD_MAX } else { self.hold }) {
            self.report.verdict = 0;
        }
    }

    fn is_worse_than_a_majority(&self, cause: Cause) -> bool {
        let own = &self.report;
        let is_better = |other: &&Report| match cause {
            Cause::HungDisk => other.latest_sync_ms <= own.blocked_ms / RATIO,
            Cause::LargePackets => other.carries_large,
            Cause::NoInodes => !other.lacks_inodes,
            Cause::FullLogDisk => !other.is_log_disk_full,
            Cause::SlowDisk => {
                other.latest_sync_ms <= own.sync_ms / RATIO
                    && own.sync_ms >= millis(self.election_timeout / 4)
            }
            Cause::Pauses => other.pauses <= own.pauses / PAUSES,
            // Busy peers answer late too. Only a link is slow in both directions.
            Cause::SlowLink => {
                other.latest_round_trip_ms.is_some_and(|it| it <= own.round_trip_ms / RATIO)
                    && other.slow_links.contains(&own.node)
            }
            Cause::LostPackets => {
                other.rare_delay_ms.is_some_and(|it| it <= self.frequent_delay_ms() / RATIO)
                    && other.late_links.contains(&own.node)
            }
        };
        let better = self.panel().filter_map(|(_, peer)| peer.report.as_ref()).filter(is_better);
        self.has_symptom(cause)
            && (self.is_majority(better.count()) || self.mutants.has("blames_without_comparing"))
    }

    /// A queue delays a small probe much less than the messages that fill it.
    fn is_slow_link(&self, round_trip_ms: u64, is_saturated: bool) -> bool {
        self.is_slow_round_trip(round_trip_ms * if is_saturated { RATIO } else { 1 })
    }

    fn frequent_delay_ms(&self) -> u64 {
        self.to_majority(&|it| it.round_trips.frequent_delay()).unwrap_or(0)
    }

    fn is_slow_round_trip(&self, took_ms: u64) -> bool {
        took_ms >= millis(SLOW_ROUND_TRIP.max(self.election_timeout / 20))
    }

    /// The figure of the worst link that this member needs to reach a majority. None if no majority answers.
    fn to_majority(&self, figure: &dyn Fn(&Peer) -> u64) -> Option<u64> {
        nth_lowest(
            self.panel().map(|(_, peer)| figure(peer)).collect(),
            self.panel_size().div_ceil(2),
        )
    }

    /// Whether so many members of the panel are a majority without this one.
    fn is_majority(&self, count: usize) -> bool {
        2 * count > self.panel_size() + 1
    }

    fn panel_size(&self) -> usize {
        self.peers.values().filter(|it| it.is_on_panel).count()
    }

    /// The members of the panel that answer.
    fn panel(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        let answering =
            self.peers.iter().filter(|(_, it)| it.is_on_panel && self.was_heard(it, FRESH_FOR));
        answering.map(|(node, peer)| (*node, peer))
    }

    fn was_heard(&self, peer: &Peer, within: Duration) -> bool {
        peer.answered_at.is_some_and(|at| self.now < Some(at + within))
    }
}

/// Counts from 1.
fn nth_lowest(mut figures: Vec<u64>, n: usize) -> Option<u64> {
    figures.sort_unstable();
    figures.get(n.checked_sub(1)?).copied()
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}
