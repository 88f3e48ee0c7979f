//! Judges this member by its progress, and acts on the verdict.
//!
//! Heartbeats are small and touch no disk, so a half-broken machine still sends them. This duty feeds the member's [`Measure`]
//! with samples of its own machine and with probes of its peers. It tells the event loops which members are impaired, and
//! those [move leadership](quorate_multiraft::host::impaired). Probes, metrics, the console and `doctor` read the same measure.
//!
//! Any event loop may hang, also root's. So the server runs the duty on a thread of its own, and the duty never waits for a loop.
//! If a loop has hung for long, the duty asks the peers whether all groups can do without this member. It then tells them
//! why the member ends, and returns.

mod links;
mod measure;
mod pauses;
mod report;
#[cfg(test)]
mod tests;

use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{BoxFuture, join, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::{NodeId, SortedSet, lock};
use quorate_duties::busy_loops::SetImpaired;
use quorate_duties::calls;
use quorate_duties::event_loops::ClusterView;
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::health::{NodeReport, can_do_without};
use quorate_root::error::Error;
use tracing::{info, warn};

use crate::LocalMember;
use crate::vitals::Reports;
pub use measure::{Measure, Sample};
use measure::{Probe, Probed};
pub use report::{Cause, Report};

/// The interval between two samples.
pub const SAMPLE_EVERY: Duration = Duration::from_millis(250);
const LIST_MEMBERS_EVERY: Duration = Duration::from_secs(1);
const ASK_TO_END_EVERY: Duration = Duration::from_secs(2);
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// A large probe is lost if it or its handshake of TLS takes so long, while a small one beside it takes under a third of that.
const LARGE_WITHIN: Duration = Duration::from_millis(1500);
/// More than a jumbo frame holds, and less than TCP sends in its first round trip.
const LARGE_BYTES: usize = 10 << 10;

/// What the duty needs of the machine that it runs on.
pub trait Machine: Send + Sync {
    /// What has happened since the last call, which was [`SAMPLE_EVERY`] ago.
    fn sample(&self) -> Sample;

    /// For how long in all a peer's connections have waited for the rest of a message.
    fn waited_for(&self, _peer: NodeId) -> Duration {
        Duration::ZERO
    }

    /// How many TCP segments the machine has sent again, and how many in all.
    fn tcp_segments(&self) -> Option<(u64, u64)> {
        None
    }

    /// Is called after each sample while an event loop hangs.
    fn on_hung(&self) {}

    /// Takes the time of a probe.
    fn note_round_trip(&self, _peer: NodeId, _took: Duration) {}

    /// Takes the impaired members, and the peers whose links lose large packets.
    fn route_around(&self, _impaired: SortedSet<NodeId>, _lossy_links: SortedSet<NodeId>) {}
}

/// A member's measure. Cheap to clone; all clones share one state.
#[derive(Clone, Debug, Default)]
pub struct SharedMeasure(Arc<Mutex<Measure>>);

/// Why the duty has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The node has stopped.
    Stopped,
    /// An event loop has hung for so long, and no group needs this member. The process must end.
    Hung(Duration),
}

calls! {
    /// Asks for a peer's [`Report`].
    AskProgress = 265 {
        /// Has an earlier version answer with its clock, which still measures the link.
        #[prost(bool, tag = "7")]
        clock: bool,
        #[prost(message, required, tag = "265")]
        caller: Caller,
        #[prost(bytes = "vec", tag = "266")]
        padding: Vec<u8>,
    } -> ProgressReply;
}

/// Any process may claim this. So it only explains why a member is silent, and the answer changes nothing.
#[derive(prost::Message)]
struct Caller {
    #[prost(fixed64, tag = "1")]
    node: u64,
    #[prost(bool, tag = "2")]
    is_hung: bool,
    #[prost(bool, tag = "3")]
    asks_to_end: bool,
    #[prost(bool, tag = "4")]
    is_ending: bool,
}

#[derive(prost::Message)]
struct ProgressReply {
    /// None from an earlier version.
    #[prost(message, optional, tag = "265")]
    report: Option<Report>,
    /// Whether all groups can do without a caller that asks to end.
    #[prost(bool, tag = "266")]
    may_end: bool,
}

/// The end of something that the duty has waited for between its samples.
enum Event {
    Members(Result<Vec<Member>, Error>),
    Probed(NodeId, Option<Probed>),
    MayEnd(bool),
}

struct Duty<'a> {
    local: &'a LocalMember,
    machine: &'a dyn Machine,
    members: Vec<Member>,
    in_flight: FuturesUnordered<BoxFuture<'a, Event>>,
    /// When each of these is due; none while it is in flight.
    list_at: Option<Duration>,
    ask_to_end_at: Option<Duration>,
    /// The impaired members that the loops were told, and the number of those loops.
    told: (SortedSet<NodeId>, u32),
}

impl SharedMeasure {
    /// The measure. Hold it only for a moment.
    pub fn lock(&self) -> MutexGuard<'_, Measure> {
        lock(&self.0)
    }
}

impl LocalMember {
    /// Answers the probes of peers.
    pub fn serve_progress(&self, services: &mut CallTable) {
        *self.vitals.progress.lock() =
            Measure::new(self.node.me(), self.election_timeout, self.node.mutants());
        let local = self.clone();
        services.add(move |AskProgress { caller, .. }| {
            let (local, from) = (local.clone(), NodeId(caller.node));
            async move {
                if caller.is_hung {
                    local.vitals.progress.lock().on_hung_peer(from, caller.is_ending);
                }
                let may_end = caller.asks_to_end && local.can_do_without(from).await == Ok(true);
                let report = Some(local.vitals.progress.lock().report().clone());
                Ok(ProgressReply { report, may_end })
            }
        });
    }

    /// Runs the duty. It starts no task, so it needs no particular thread.
    pub fn judge_progress<'a>(&'a self, machine: &'a dyn Machine) -> BoxFuture<'a, Ended> {
        let duty = Duty {
            local: self,
            machine,
            members: Vec::new(),
            in_flight: FuturesUnordered::new(),
            list_at: Some(Duration::ZERO),
            ask_to_end_at: Some(Duration::ZERO),
            told: Default::default(),
        };
        Box::pin(duty.run())
    }

    /// Whether root and each shard have a leader and a majority without a member. A member with a hung loop gives no report.
    async fn can_do_without(&self, member: NodeId) -> Result<bool, Error> {
        if self.node.mutants().has("ends_although_it_is_needed") {
            return Ok(true);
        }
        let reports = self.vitals.ask_members().await.ok_or(Error::NoLeader)?;
        let ClusterView { directory, members, .. } = self.node.cluster(true).await?;
        // The reports do not show a lost vote in root, so each member checks its own.
        let status = self.node.status().await?;
        if !status.is_counted && !status.is_learner {
            return Ok(false);
        }
        Ok(is_dispensable(member, &members.voters(), &directory, reports))
    }

    async fn probe(&self, member: Member, small: AskProgress, large: Option<AskProgress>) -> Event {
        let node = &self.node;
        for address in node.peer_addresses(&member) {
            let large = async {
                let answer = node.probe_address((&address, true), large.as_ref()?, LARGE_WITHIN);
                answer.await.ok().map(|it| it.is_some())
            };
            let small = node.probe_address((&address, false), &small, ANSWER_WITHIN);
            let (answer, has_arrived) = join(small, large).await;
            if let Ok(Some((reply, took))) = answer {
                let has_large_arrived = has_arrived.filter(|it| *it || took < LARGE_WITHIN / 3);
                let probed = Probed { took, has_large_arrived, report: reply.report };
                return Event::Probed(member.node, Some(probed));
            }
        }
        Event::Probed(member.node, None)
    }

    /// Sends a question to some peers. Returns whether those that let this member end are a majority without it.
    ///
    /// The calls go on while an event loop hangs, because those of this thread open their own connections.
    async fn ask_panel(&self, peers: Vec<Member>, question: AskProgress) -> bool {
        let answers = Vec::from_iter(peers.iter().map(|it| self.node.call_member(it, &question)));
        let agreeing = join_all(answers).await.into_iter().flatten().filter(|it| it.may_end);
        is_majority_without_me(agreeing.count(), peers.len())
    }
}

impl Duty<'_> {
    async fn run(mut self) -> Ended {
        let node = &self.local.node;
        loop {
            self.tick();
            match node.timeout(SAMPLE_EVERY, self.take_events()).await {
                Some(Ended::Stopped) => return Ended::Stopped,
                Some(hung) => {
                    let mut farewell = self.question();
                    farewell.caller.is_ending = true;
                    node.timeout(ANSWER_WITHIN, self.local.ask_panel(self.panel(), farewell)).await;
                    return hung;
                }
                None => {}
            }
        }
    }

    async fn take_events(&mut self) -> Ended {
        let LocalMember { node, vitals, .. } = self.local;
        while let Some(event) = self.in_flight.next().await {
            let (now, mut measure) = (node.uptime(), vitals.progress.lock());
            match event {
                Event::Members(Err(Error::Stopped)) => return Ended::Stopped,
                Event::Members(listed) => {
                    self.list_at = Some(now + LIST_MEMBERS_EVERY);
                    if let Ok(members) = listed {
                        measure.set_members(
                            members.iter().map(|it| (it.node, !it.is_learner)).collect(),
                        );
                        self.members = members;
                    }
                }
                Event::Probed(peer, probed) => {
                    probed.iter().for_each(|it| self.machine.note_round_trip(peer, it.took));
                    measure.on_probed(now, peer, probed);
                }
                Event::MayEnd(true) if measure.wants_to_end() => {
                    return Ended::Hung(measure.report().blocked());
                }
                Event::MayEnd(_) => self.ask_to_end_at = Some(now + ASK_TO_END_EVERY),
            }
        }
        pending().await
    }

    fn tick(&mut self) {
        let local @ LocalMember { node, vitals, .. } = self.local;
        let (now, sample) = (node.uptime(), self.machine.sample());
        let is_behind = || {
            let broken = vitals.survey.borrow().troubled.broken_replicas();
            broken.iter().any(|(_, member)| *member == node.me())
        };
        let mut measure = vitals.progress.lock();
        let (before, was_hung) = (measure.report().cause(), measure.is_hung());
        // Reading the counters takes longer than all the rest.
        let segments = measure.is_often_late().then(|| self.machine.tcp_segments()).flatten();
        measure.on_connections(now, &|peer| self.machine.waited_for(peer), segments);
        measure.on_sample(now, sample, before.is_some() && is_behind());
        log_hang(was_hung, measure.is_hung());
        log_change(before, measure.report().cause());
        if measure.is_hung() {
            self.machine.on_hung();
        }
        let (probes, impaired) = (measure.take_due_probes(now), measure.impaired());
        self.machine.route_around(impaired.clone(), measure.lossy_links());
        // A node that ended while it starts would only start again.
        let wants_to_end = measure.wants_to_end() && vitals.missing_votes.borrow().is_empty();
        drop(measure);

        let news = (impaired, node.loop_count());
        if self.told != news {
            let call = SetImpaired(news.0.iter().copied().collect());
            node.loops().for_each(|it| drop(node.call_loop(it, call.clone())));
            self.told = news;
        }
        if self.list_at.take_if(|at| *at <= now).is_some() {
            let listed =
                async move { Event::Members(node.members(false).await.map(|it| it.members)) };
            self.in_flight.push(Box::pin(listed));
        }
        for Probe { peer, is_large } in probes {
            let Some(member) = self.members.iter().find(|it| it.node == peer) else { continue };
            let padded = || AskProgress { padding: vec![0; LARGE_BYTES], ..self.question() };
            let probe = local.probe(member.clone(), self.question(), is_large.then(padded));
            self.in_flight.push(Box::pin(probe));
        }
        if self.ask_to_end_at.take_if(|at| wants_to_end && *at <= now).is_some() {
            let (peers, mut question) = (self.panel(), self.question());
            question.caller.asks_to_end = true;
            let asked = async move { Event::MayEnd(local.ask_panel(peers, question).await) };
            self.in_flight.push(Box::pin(asked));
        }
    }

    fn question(&self) -> AskProgress {
        let LocalMember { node, vitals, .. } = self.local;
        let is_hung = vitals.progress.lock().is_hung();
        let caller = Caller { node: node.me().0, is_hung, ..Caller::default() };
        AskProgress { clock: true, caller, padding: Vec::new() }
    }

    fn panel(&self) -> Vec<Member> {
        let measure = self.local.vitals.progress.lock();
        self.members.iter().filter(|it| measure.is_on_panel(it.node)).cloned().collect()
    }
}

/// Whether root and each shard have a working majority without a member, by the reports of all members.
fn is_dispensable(
    member: NodeId,
    voters: &SortedSet<NodeId>,
    directory: &Directory,
    mut reports: Reports,
) -> bool {
    let works = |node: &&NodeId| {
        **node != member && matches!(reports.get(*node), Some(NodeReport::Replicas(_)))
    };
    let has_root_majority = 2 * voters.iter().filter(works).count() > voters.len();
    // Another silent member may hang too, and end at the same time. So the replicas of its sound loops do not count.
    for (node, report) in reports.iter_mut() {
        if *node != member && matches!(report, NodeReport::Late | NodeReport::Down) {
            *report = NodeReport::Replicas(Vec::new());
        }
    }
    has_root_majority && can_do_without(member, directory, &reports)
}

fn is_majority_without_me(count: usize, peers: usize) -> bool {
    2 * count > peers + 1
}

fn log_change(before: Option<Cause>, now: Option<Cause>) {
    match now {
        _ if now == before => {}
        Some(cause) => warn!(
            cause = cause.text(),
            "this member is impaired, and gives up its leaderships; quorate doctor says what to do"
        ),
        None => info!("this member is no longer impaired, and may lead again"),
    }
}

/// A lone member gets no verdict, and neither do members that hang together.
fn log_hang(was_hung: bool, is_hung: bool) {
    match (was_hung, is_hung) {
        (false, true) => {
            warn!("an event loop hangs in its disk, so requests wait; see the kernel's log")
        }
        (true, false) => info!("the event loop that hung goes on"),
        _ => {}
    }
}
