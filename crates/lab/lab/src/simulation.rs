//! A harness in the simulator: its clients, its checks, and a run.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Explored;
use quorate_sim::{Clients, Cluster, Counters, Describe, RecordDisk, Rule, Simulation, Workload};
use quorate_trace::{Label, StepLog};

use crate::check::Checks;
use crate::erased::{AnyHarness, AnyProtocol, AnyValue};
use crate::harness::{Answer, Asking, Broken, Members, Outside};
use crate::refusal::Refusal;
use crate::row::GoOn;
use crate::setup::Setup;
use crate::verdict::{NO_SUBJECT, Verdicts};

/// How long a client waits with a request for a node that is down.
const RETRY: Duration = Duration::from_millis(20);

/// The token of the first request that comes besides all others.
const ALSO: u64 = 1 << 32;

/// The most messages that may be under way at a time. Each is in memory.
pub const UNDER_WAY_MAX: u64 = 2_000_000;
/// The most steps and messages that a trace has, all of which are in memory.
pub const TRACED_MAX: u64 = 2_000_000;

/// What came of a run.
pub struct Ran {
    /// What broke, if anything did. That nothing broke does not mean that a claim held: see `verdicts`.
    pub result: Result<(), Broken>,
    /// What came of each claim.
    pub verdicts: Verdicts,
    /// The nodes that were still down when the claims of liveness first held.
    pub stayed_down: Vec<NodeId>,
    /// The claims that held, and whose final check already ran on something while those nodes were down.
    pub held_while_down: Vec<&'static str>,
    /// When a claim was found broken, or the end of the run, in virtual time.
    pub ended_at: Duration,
    /// When all had happened that was to happen, if it did.
    pub settled_at: Option<Duration>,
    /// What happened.
    pub counters: Counters,
    /// What the row measures, and `messages` and `settled_ms` when it has settled.
    pub measures: Vec<(&'static str, f64)>,
    /// Every step, if the run was traced.
    pub log: Option<StepLog>,
}

impl Ran {
    /// A measure by its name.
    pub fn measure(&self, name: &str) -> Option<f64> {
        self.measures.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
    }
}

/// Runs a harness once. The same setup gives the same run.
///
/// # Errors
/// `TooLong` if `go_on` ended it, `TooLarge` if it would have taken too much memory.
pub(crate) fn run(
    harness: Box<dyn AnyHarness>,
    setup: &Setup,
    is_traced: bool,
    go_on: GoOn<'_>,
) -> Result<Ran, Refusal> {
    let (about, describe, explain) = (harness.about(), harness.describe(), harness.explain());
    let command = format!("quorate lab run {} '{setup}'", about.name);
    let configs = setup.ids().map(|node| harness.config(node)).collect();
    let runner = Runner {
        nodes: setup.nodes,
        requests: setup.requests,
        lasts: Duration::from_millis(setup.lasts_ms),
        asks: setup.asks.clone(),
        also: setup.also.clone(),
        facts: harness.blank_facts(),
        harness,
        asked: 0,
        deferred: SortedSet::new(),
        open: SortedMap::new(),
        has_answered: false,
        has_patience: setup.patience_ms > 0,
        kept_down: Vec::new(),
        stayed_down: Vec::new(),
        while_down: Checks::of_run(about.claims),
        broken: None,
        settled: None,
        measures: Vec::new(),
        counters: Counters::default(),
        is_traced,
        go_on,
        given_up: None,
    };
    let simulation = Simulation::new(setup.plan(command), configs, |_| RecordDisk::new(), runner);
    let simulation = crate::by_hand::added(simulation, setup, describe.timer);
    let simulation = match (is_traced, explain) {
        (false, _) => simulation,
        (true, None) => simulation.tracing(describe),
        (true, Some(explain)) => simulation.tracing(describe).explaining(explain),
    };
    let mut checks = Checks::of_run(about.claims);
    let outcome = checks.during(|| simulation.run());
    let runner = outcome.workload;
    if let Some(refusal) = runner.given_up {
        return Err(refusal);
    }
    let (result, ended_at) = match outcome.result {
        Ok(report) => (Ok(()), report.judged),
        Err(failure) => {
            let broken = match failure.rule {
                Rule::Invariant | Rule::Verdict => {
                    runner.broken.unwrap_or_else(|| Broken::read(&failure.what))
                }
                rule => Broken::new(&rule.to_string(), failure.what),
            };
            (Err(broken), failure.at.since_start())
        }
    };
    let mut log = outcome.trace;
    if let (Some(log), Err(broken)) = (&mut log, &result) {
        broken.tell(log, about);
    }
    let settled_at = runner.settled.map(|(at, _)| at);
    let mut measures = runner.measures;
    if let Some((at, messages)) = runner.settled {
        measures.push(("messages", messages as f64));
        measures.push(("settled_ms", at.as_secs_f64() * 1e3));
    }
    let verdicts = Verdicts::new(&checks, result.as_ref().err(), NO_SUBJECT);
    let held_while_down = verdicts.held().filter(|it| runner.while_down.has_checked(it)).collect();
    Ok(Ran {
        result,
        verdicts,
        stayed_down: runner.stayed_down,
        held_while_down,
        ended_at,
        settled_at,
        counters: runner.counters,
        measures,
        log,
    })
}

/// How a protocol's words look in a trace: as they print, with nodes by their short names.
pub(crate) fn printed<P: Explored>() -> Describe<P> {
    Describe {
        message: |message| label(message),
        timer: |timer| label(timer),
        record: |record| label(record),
        request: |request| plain(&label(request).text).into(),
        response: |response| plain(&label(response).text).into(),
    }
}

/// Without the signs of Rust, which few readers know.
fn plain(printed: &str) -> String {
    const SOME: &str = "Some(";
    let mut text = printed.replace("()", "done").replace("None", "nothing").replace(['{', '}'], "");
    while let Some(start) = text.find(SOME) {
        let inner = start + SOME.len();
        let mut depth = 1;
        let end = text[inner..].char_indices().find(|(_, char)| {
            depth += i32::from(*char == '(') - i32::from(*char == ')');
            depth == 0
        });
        let end = end.map_or(text.len(), |(at, _)| inner + at);
        let value = text[inner..end].to_owned();
        text.replace_range(start..(end + 1).min(text.len()), &value);
    }
    text
}

/// What prints, in words.
fn label(what: &dyn Debug) -> Label {
    let mut text = String::new();
    let printed = format!("{what:?}");
    let mut rest = printed.as_str();
    while let Some((before, after)) = rest.split_once("NodeId(") {
        let (id, after) = after.split_once(')').unwrap_or((after, ""));
        text.push_str(before);
        text.push('n');
        text.push_str(id);
        rest = after;
    }
    text.push_str(rest);
    Label::new(&text)
}

/// A harness's clients and judges.
struct Runner<'a> {
    harness: Box<dyn AnyHarness>,
    nodes: u64,
    requests: u32,
    lasts: Duration,
    /// Requests at set times: when, of whom, and which.
    asks: Vec<(Duration, NodeId, usize)>,
    /// The same, besides all others.
    also: Vec<(Duration, NodeId, usize)>,
    facts: AnyValue,
    asked: u32,
    /// The tokens of the requests that have found their node down, and are tried again.
    deferred: SortedSet<u64>,
    /// The requests that wait for an answer.
    open: SortedMap<(NodeId, RequestId), AnyValue>,
    has_answered: bool,
    /// Whether the run goes on after its faults.
    has_patience: bool,
    /// The nodes that are not restarted before the others have made progress without them.
    kept_down: Vec<NodeId>,
    /// The nodes without which they have made it.
    stayed_down: Vec<NodeId>,
    /// The checks that ran without them.
    while_down: Checks,
    broken: Option<Broken>,
    /// When all had happened that was to happen, and how many messages that took.
    settled: Option<(Duration, u64)>,
    measures: Vec<(&'static str, f64)>,
    counters: Counters,
    is_traced: bool,
    go_on: GoOn<'a>,
    /// Why the run is not gone on with.
    given_up: Option<Refusal>,
}

fn members<T>(
    cluster: &Cluster<'_, AnyProtocol>,
    count: u64,
    outside: Outside<'_>,
    look: impl FnOnce(&Members<'_, AnyProtocol>) -> T,
) -> T {
    look(&Members { count, of: &|node| cluster.state(node), outside })
}

/// Whether a node is not judged now, because a crash would undo its last steps.
fn may_be_undone(
    harness: &dyn AnyHarness,
    cluster: &Cluster<'_, AnyProtocol>,
    node: NodeId,
) -> bool {
    harness.judges_durable_states()
        && cluster.host(node).is_some_and(|host| host.durable() < host.persisted())
}

impl Runner<'_> {
    fn ask(&mut self, clients: &mut Clients<'_, AnyProtocol>, token: u64) {
        let now = clients.now().since_start();
        let mut asking = Asking { asked: self.asked, now, nodes: self.nodes, rng: clients.rng() };
        let set = match token.checked_sub(ALSO) {
            Some(place) => self.also.get(place as usize),
            None => self.asks.get(token as usize),
        };
        let next = match set {
            None => self.harness.ask(&mut asking),
            Some((_, node, which)) => {
                let request = self.harness.requests(self.asked, *node).into_iter().nth(*which);
                request.map(|request| (*node, request))
            }
        };
        self.deferred.remove(&token);
        let Some((node, request)) = next else {
            self.asked += 1;
            return;
        };
        match clients.ask(node, request.clone()) {
            Some(id) => {
                self.asked += 1;
                self.harness.asked(node, id, &request, &mut self.facts);
                self.open.insert((node, id), request);
            }
            None => {
                self.deferred.insert(token);
                clients.wake_after(RETRY, token);
            }
        }
    }

    /// What had settled may be unsettled by a crash.
    fn look_whether_settled(&mut self, cluster: &Cluster<'_, AnyProtocol>) {
        if !self.kept_down.is_empty() {
            return self.look_whether_to_restart(cluster);
        }
        if !self.is_settled(cluster, 0) {
            self.settled = None;
        } else if self.settled.is_none() {
            self.settled = Some((cluster.now().since_start(), self.counters.sent));
        }
    }

    /// Whether all requests but `excused` were sent, and the claims of liveness hold.
    fn is_settled(&self, cluster: &Cluster<'_, AnyProtocol>, excused: usize) -> bool {
        let is_sent = self.asked as usize + excused >= self.requests as usize + self.also.len();
        // This is only a look. What counts for the verdict is the check at the end.
        is_sent
            && Checks::of_run(&[]).during(|| {
                members(cluster, self.nodes, self.outside(), |members| {
                    self.harness.settled(members, &self.facts).is_ok()
                })
            })
    }

    /// Lets the nodes restart that are kept down, once the others have done without them, or no longer have to.
    fn look_whether_to_restart(&mut self, cluster: &Cluster<'_, AnyProtocol>) {
        let are_others_up = cluster.live().count() + self.kept_down.len() == self.nodes as usize;
        if !self.tolerates(cluster, &self.kept_down) {
            self.kept_down.clear();
        } else if are_others_up && self.is_settled(cluster, self.deferred.len()) {
            self.note_checks_while_down(cluster);
            self.stayed_down = std::mem::take(&mut self.kept_down);
        }
    }

    /// Records which of the final checks have something to judge now. Some wait for the nodes that are down.
    fn note_checks_while_down(&mut self, cluster: &Cluster<'_, AnyProtocol>) {
        let mut checks = Checks::of_run(self.while_down.claims());
        let is_met = checks.during(|| {
            members(cluster, self.nodes, self.outside(), |members| {
                self.harness.settled(members, &self.facts).is_ok()
            })
        });
        if is_met {
            self.while_down = checks;
        }
    }

    fn tolerates(&self, cluster: &Cluster<'_, AnyProtocol>, down: &[NodeId]) -> bool {
        members(cluster, self.nodes, Outside::default(), |members| {
            self.harness.tolerates(down, members)
        })
    }

    fn outside(&self) -> Outside<'_> {
        let awaited = self.open.keys().next().map(|(node, _)| *node);
        Outside { kept_down: &self.kept_down, awaited, has_answered: self.has_answered }
    }

    /// Why the run can't go on, if it can't.
    fn limit(&self, now: Duration) -> Option<Refusal> {
        let Counters { steps, sent, duplicated, delivered, lost, cut, undeliverable, .. } =
            self.counters;
        let gone = delivered + lost + cut + undeliverable;
        if (sent + duplicated).saturating_sub(gone) > UNDER_WAY_MAX {
            let why = format!("more than {UNDER_WAY_MAX} messages were under way");
            return Some(Refusal::TooLarge(why));
        }
        if self.is_traced && steps + sent > TRACED_MAX {
            let why = format!("its trace had more than {TRACED_MAX} steps and messages");
            return Some(Refusal::TooLarge(why));
        }
        (!(self.go_on)(&self.counters)).then_some(Refusal::TooLong { steps, at: now })
    }

    fn judge<T>(&mut self, judged: Result<T, Broken>) -> Result<T, String> {
        judged.map_err(|broken| {
            let printed = broken.to_string();
            self.broken = Some(broken);
            printed
        })
    }
}

impl Workload<AnyProtocol> for Runner<'_> {
    fn start(&mut self, clients: &mut Clients<'_, AnyProtocol>) {
        for ((at, _, _), token) in self.asks.iter().zip(0..) {
            clients.wake_after(*at, token);
        }
        let drawn = if self.asks.is_empty() { self.requests } else { 0 };
        for token in 0..u64::from(drawn) {
            let after = clients.rng().duration(&(Duration::ZERO..self.lasts));
            // The first comes immediately, so that a run of one request shows its cost.
            clients.wake_after(if token == 0 { Duration::ZERO } else { after }, token);
        }
        // Last, so that nothing is drawn differently for them.
        for ((at, _, _), token) in self.also.iter().zip(ALSO..) {
            clients.wake_after(*at, token);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, AnyProtocol>) {
        self.ask(clients, token);
        if !self.kept_down.is_empty() {
            self.look_whether_to_restart(&clients.cluster());
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: AnyValue,
        clients: &mut Clients<'_, AnyProtocol>,
    ) {
        self.has_answered = true;
        let request = self.open.remove(&(node, id));
        let judged = self.harness.answered(node, id, &response, &mut self.facts).and_then(|()| {
            let Some((state, request)) = clients.cluster().state(node).zip(request.as_ref()) else {
                return Ok(());
            };
            self.harness.vouch(&Answer { node, state, request, response: &response }, &self.facts)
        });
        if let Err(broken) = judged {
            self.broken.get_or_insert(broken);
        }
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        _: &mut Clients<'_, AnyProtocol>,
    ) {
        self.open.retain(|(at, _), _| *at != node);
        self.harness.crashed(node, &orphans.iter().copied().collect(), &mut self.facts);
    }

    fn stepped(&mut self, _: NodeId, clients: &mut Clients<'_, AnyProtocol>) {
        self.counters = *clients.counters();
    }

    fn booted(&mut self, _: NodeId, clients: &mut Clients<'_, AnyProtocol>) {
        self.look_whether_settled(&clients.cluster());
    }

    fn healed(&mut self, clients: &mut Clients<'_, AnyProtocol>) {
        let cluster = clients.cluster();
        self.look_whether_settled(&cluster);
        let mut down = Vec::new();
        for node in cluster.nodes().filter(|node| cluster.state(*node).is_none()) {
            down.push(node);
            if !self.tolerates(&cluster, &down) {
                down.pop();
            }
        }
        if self.settled.is_some() {
            if !down.is_empty() {
                self.note_checks_while_down(&cluster);
            }
            self.stayed_down = down;
        } else if self.has_patience && !down.is_empty() {
            self.kept_down = down;
            self.look_whether_to_restart(&cluster);
        }
    }

    fn keeps_down(&self, node: NodeId) -> bool {
        self.kept_down.contains(&node)
    }

    fn invariant(
        &mut self,
        stepped: NodeId,
        cluster: &Cluster<'_, AnyProtocol>,
    ) -> Result<(), String> {
        self.given_up = self.limit(cluster.now().since_start());
        if let Some(refusal) = &self.given_up {
            // Any error ends the run.
            return Err(refusal.to_string());
        }
        let answered = self.broken.take().map_or(Ok(()), Err);
        let judged = answered.and_then(|()| {
            if may_be_undone(&*self.harness, cluster, stepped) {
                return Ok(());
            }
            members(cluster, self.nodes, Outside::default(), |members| {
                self.harness.observe(members, stepped, &mut self.facts)
            })
        });
        // After the facts include the step.
        if judged.is_ok() {
            self.look_whether_settled(cluster);
        }
        self.judge(judged)
    }

    fn is_done(&self) -> bool {
        self.settled.is_some()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, AnyProtocol>) -> Result<(), String> {
        let (settled, measures) = members(cluster, self.nodes, self.outside(), |members| {
            (
                self.harness.settled(members, &self.facts),
                self.harness.measures(members, &self.facts),
            )
        });
        self.measures = measures;
        let settled = settled.map_err(|broken| match &self.kept_down[..] {
            [] => broken,
            down => {
                let down: Vec<String> = down.iter().map(NodeId::to_string).collect();
                let what = format!(
                    "{}, with {} still down, which must not stop it",
                    broken.what,
                    down.join(" and ")
                );
                Broken { what, ..broken }
            }
        });
        // What waited for a sync may be the last decision. It is judged for safety only: the others had no time to follow.
        let mut unjudged =
            cluster.nodes().filter(|node| may_be_undone(&*self.harness, cluster, *node));
        let judged = settled.and_then(|()| {
            members(cluster, self.nodes, Outside::default(), |members| {
                unjudged.try_for_each(|node| self.harness.observe(members, node, &mut self.facts))
            })
        });
        self.judge(judged)
    }
}
