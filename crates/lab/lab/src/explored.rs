//! A harness in the explorer: its model, and the run that a counterexample shows.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::{NodeId, SortedMap, lock};
use quorate_explore::{
    Action, Bounds, Counterexample, Ending, Eventually, Goal, Interruption, Letter, Model, Options,
    Progress, Report, Snapshot, Step, Syncs, UNBOUNDED, Verdict, explore,
};
use quorate_sim::{Describe, Fault};
use quorate_trace::{MessageId, StepLog};

use crate::check::{Checks, checked_if};
use crate::erased::{AnyConfig, AnyDurable, AnyHarness, AnyProtocol, AnyScope, AnyTimer, AnyValue};
use crate::harness::{Broken, Members, Outside};
use crate::setup::Setup;
use crate::verdict::Verdicts;

/// A harness within a scope.
pub(crate) struct Explorable {
    harness: Box<dyn AnyHarness>,
    nodes: Vec<(NodeId, AnyConfig)>,
    /// Of the setup, with times that say nothing.
    faults: Vec<(Duration, Fault)>,
    prelude: Vec<(usize, AnyTimer)>,
    scope: AnyScope,
    /// The checks that ran, on any thread.
    checks: Mutex<Checks>,
    /// [`Checks::known`] of those, so that a state which adds nothing needs no lock.
    known: AtomicU64,
}

impl Explorable {
    fn new(harness: Box<dyn AnyHarness>, setup: &Setup, scope: AnyScope) -> Self {
        let nodes = setup.ids().map(|node| (node, harness.config(node))).collect();
        let (prelude, faults) = (harness.prelude(), setup.faults.clone());
        let checks = Mutex::new(Checks::of_exploration(harness.about().claims, 0));
        Explorable { harness, nodes, faults, prelude, scope, checks, known: AtomicU64::new(0) }
    }

    /// Records the checks that `judge` makes.
    fn recording<T>(&self, judge: impl FnOnce() -> T) -> T {
        let known = self.known.load(Ordering::Relaxed);
        let mut checks = Checks::of_exploration(self.harness.about().claims, known);
        let judged = checks.during(judge);
        if checks.known() != known {
            self.known.fetch_or(checks.known(), Ordering::Relaxed);
            lock(&self.checks).merge(checks);
        }
        judged
    }

    /// The verdicts of an exploration. A claim of liveness was checked if some state had to wait for it, and no run was cut off.
    fn verdicts(&self, report: &Report<AnyProtocol>, broken: Option<&Broken>) -> Verdicts {
        let mut checks = lock(&self.checks).clone();
        let is_exhausted = matches!(report.verdict, Verdict::Exhausted);
        for awaited in &report.awaited {
            let claim = Broken::read(awaited.name).claim;
            checks.during(|| checked_if(&claim, || awaited.pending > 0));
            if awaited.cut > 0 || !is_exhausted {
                checks.skip(&claim, "Some runs were not followed to their end.");
            }
        }
        Verdicts::new(&checks, broken, "This exploration has nothing that checks it.")
    }

    /// The nodes of an explored cluster, to look at.
    fn look<T>(
        &self,
        cluster: &Snapshot<'_, Self>,
        look: impl FnOnce(&Members<'_, AnyProtocol>) -> T,
    ) -> T {
        let count = self.nodes.len() as u64;
        let of = |node: NodeId| {
            let position = node.0.checked_sub(1).filter(|at| *at < count)?;
            Some(cluster.state(position as usize))
        };
        look(&Members { count, of: &of, outside: Outside::default() })
    }
}

impl Model for Explorable {
    type Protocol = AnyProtocol;
    type History = AnyValue;

    fn nodes(&self) -> &[(NodeId, AnyConfig)] {
        &self.nodes
    }

    fn blank(&self) -> AnyDurable {
        self.harness.blank()
    }

    fn blank_history(&self) -> AnyValue {
        self.harness.blank_facts()
    }

    fn bounds(&self) -> Bounds {
        self.scope.bounds
    }

    fn syncs(&self) -> Syncs {
        self.scope.syncs
    }

    fn are_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.faults.iter().any(|(_, fault)| match fault {
            Fault::Partition { side, .. } => side.contains(&from) != side.contains(&to),
            Fault::Flap { ends: (a, b), .. } => [(*a, *b), (*b, *a)].contains(&(from, to)),
            _ => false,
        })
    }

    fn may_crash(&self, node: NodeId) -> bool {
        let crash = |(_, fault): &(Duration, Fault)| match fault {
            Fault::Crash { node, .. } => Some(*node),
            _ => None,
        };
        let mut named = self.faults.iter().filter_map(crash).peekable();
        named.peek().is_none() || named.any(|it| it == node)
    }

    fn copies_max(&self) -> usize {
        let is_endless = self.scope.timers.iter().any(|(_, fires_max)| *fires_max == UNBOUNDED);
        if is_endless { 1 } else { usize::MAX }
    }

    fn counts_records(&self) -> bool {
        self.harness.counts_records()
    }

    fn timers(&self) -> &[(AnyTimer, u8)] {
        &self.scope.timers
    }

    fn prelude(&self) -> &[(usize, AnyTimer)] {
        &self.prelude
    }

    fn begins_settled(&self) -> bool {
        self.harness.begins_settled()
    }

    fn may_arrive(&self, message: &AnyValue) -> bool {
        self.harness.may_arrive(message)
    }

    fn is_within(&self, cluster: &Snapshot<'_, Self>) -> bool {
        self.look(cluster, |members| self.harness.is_within(members))
    }

    fn requests(&self, asked: u8, node: NodeId) -> Vec<AnyValue> {
        self.harness.requests(asked.into(), node)
    }

    fn observe(
        &self,
        cluster: &Snapshot<'_, Self>,
        moved: usize,
        history: &mut AnyValue,
    ) -> Result<bool, String> {
        let node = self.nodes[moved].0;
        let observed = self.look(cluster, |members| {
            let before = cluster.history();
            self.recording(|| {
                self.harness.explore(members, node, &cluster.happened(), before, history)
            })
        });
        observed.map_err(|broken| broken.to_string())
    }

    fn goals(&self) -> Vec<Goal<Self>> {
        (self.scope.goals)()
    }

    fn eventually(&self) -> Vec<Eventually<Self>> {
        (self.scope.awaited)()
    }
}

/// What came of an exploration.
pub struct Found {
    /// What was explored, in a few words.
    pub what: &'static str,
    /// The number of nodes.
    pub nodes: u64,
    /// States found.
    pub states: u64,
    /// Steps from the start to the furthest.
    pub depth: u32,
    /// Whether they are all within the bounds.
    pub is_exhausted: bool,
    /// The goals that no run reached, and all that is awaited, if nothing was ever still to come.
    pub missed: Vec<&'static str>,
    /// Of what every fair run must come to: how much there is, and whether bounds cut runs off before they came to it. None
    /// if nothing is awaited, or a claim broke.
    pub awaited: Option<(usize, bool)>,
    /// The claim that broke, and a shortest run that breaks it: in words, and as a log to be drawn.
    pub broken: Option<Shortest>,
    /// What came of each claim, in the states that were found.
    pub verdicts: Verdicts,
    /// The claim that must break.
    pub breaks: Option<&'static str>,
    /// How long it took.
    pub took: Duration,
}

/// A shortest run that breaks a claim.
pub struct Shortest {
    /// What it breaks.
    pub broken: Broken,
    /// Its steps.
    pub steps: usize,
    /// Step by step, in words.
    pub text: String,
    /// The same as a log.
    pub log: StepLog,
}

/// The states among which a run is looked for that breaks what must break. It is to be found, not all of what else there is.
const BOUNDARY_STATES: u64 = 500_000;

/// Explores a harness within a scope.
pub(crate) fn run(
    harness: Box<dyn AnyHarness>,
    setup: &Setup,
    scope: AnyScope,
    threads: usize,
    states_max: Option<u64>,
    go_on: &mut dyn FnMut(&Progress) -> bool,
) -> Found {
    let (what, is_symmetric, breaks) = (scope.what, scope.is_symmetric, scope.breaks);
    let (about, describe) = (harness.about(), harness.describe());
    let model = Explorable::new(harness, setup, scope);
    let states_max = match breaks {
        None => states_max,
        Some(_) => Some(states_max.map_or(BOUNDARY_STATES, |most| most.min(BOUNDARY_STATES))),
    };
    let options = Options { threads, is_symmetric, depth_max: None, states_max };
    let began = std::time::Instant::now();
    let report = explore(&model, &options, go_on);
    let broken = report.counterexample().map(|counterexample| {
        let broken = broken(counterexample);
        let mut log = log(setup, counterexample, describe);
        broken.tell(&mut log, about);
        let (steps, text) = (counterexample.steps.len(), counterexample.to_string());
        Shortest { broken, steps, text, log }
    });
    Found {
        what,
        nodes: setup.nodes,
        states: report.states,
        depth: report.depth,
        is_exhausted: matches!(report.verdict, Verdict::Exhausted),
        awaited: (!report.awaited.is_empty() && broken.is_none())
            .then(|| (report.awaited.len(), report.awaited.iter().any(|it| it.cut > 0))),
        missed: if broken.is_none() { missed(&report) } else { Vec::new() },
        verdicts: model.verdicts(&report, broken.as_ref().map(|shortest| &shortest.broken)),
        broken,
        breaks,
        took: began.elapsed(),
    }
}

/// The goals that no run reached; and all that is awaited, if none of it was still to come in any state. Some may be: the
/// parcels that the sequencer receives are in order immediately.
fn missed(report: &Report<AnyProtocol>) -> Vec<&'static str> {
    let is_asked = report.awaited.iter().any(|it| it.pending > 0);
    let unasked = report.awaited.iter().filter(|_| !is_asked).map(|it| it.name);
    report.missed().into_iter().chain(unasked).collect()
}

/// The claim that a counterexample breaks.
fn broken(counterexample: &Counterexample<AnyProtocol>) -> Broken {
    let how = match counterexample.ending {
        Ending::Breaks => return Broken::read(&counterexample.broken),
        Ending::Stuck => "nothing is due any more, and this has not come about",
        Ending::Repeats { .. } => "a fair run goes in circles and never comes to this",
    };
    // What is awaited begins with the name of its claim, after the explorer's own words.
    let awaited = counterexample.broken.split_once(": ").map_or("", |(_, awaited)| awaited);
    let Broken { claim, what } = Broken::read(awaited);
    Broken::new(&claim, format!("{how}: {what}"))
}

/// A counterexample as a log.
fn log(
    setup: &Setup,
    counterexample: &Counterexample<AnyProtocol>,
    describe: Describe<AnyProtocol>,
) -> StepLog {
    let log = StepLog::in_order(setup.ids());
    let mut drawing = Drawing { log, describe, under_way: SortedMap::new() };
    for node in setup.ids() {
        drawing.log.boot(node, 0);
    }
    for step in counterexample.prelude.iter().chain(&counterexample.steps) {
        drawing.draw(step);
    }
    drawing.log
}

/// A log that is being drawn, with the messages under way, by what they say and whose they are.
struct Drawing {
    log: StepLog,
    describe: Describe<AnyProtocol>,
    under_way: SortedMap<(NodeId, NodeId, String), Vec<MessageId>>,
}

impl Drawing {
    fn draw(&mut self, step: &Step<AnyProtocol>) {
        let node = step.node;
        match &step.action {
            Action::Deliver { from, message, is_repeated } => {
                let key = (*from, node, (self.describe.message)(message).text);
                let waiting = self.under_way.entry(key.clone()).or_default();
                // The log has no sender for messages that were sent before the exploration began.
                let id = match waiting.pop() {
                    Some(id) => id,
                    None => self.log.send(*from, node, key.2.clone()),
                };
                if *is_repeated {
                    let copy = self.log.duplicate(id);
                    self.under_way.entry(key).or_default().push(copy);
                }
                self.log.deliver(id);
            }
            Action::Fire(timer) => self.log.fire(node, (self.describe.timer)(timer)),
            Action::Ask { id, request } => {
                self.log.ask(node, *id, (self.describe.request)(request))
            }
            Action::Lost { peer } => self.log.peer_lost(node, *peer),
            Action::Sync { records } => self.log.note(&format!("{node} syncs {records} records")),
            Action::Crash { kept, lost } => self.crash(node, *kept, *lost),
        }
        for Letter { from, to, message } in &step.sent {
            let text = (self.describe.message)(message).text;
            let id = self.log.send(*from, *to, text.clone());
            self.under_way.entry((*from, *to, text)).or_default().push(id);
        }
        for (id, response) in &step.answered {
            self.log.reply(node, *id, (self.describe.response)(response));
        }
        if let Some(Interruption { kept, lost }) = step.interruption {
            self.crash(node, kept, lost);
        }
        if let Some((_, view)) = step.views.iter().find(|(id, _)| *id == node) {
            self.log.view(node, view);
        }
    }

    fn crash(&mut self, node: NodeId, kept: usize, lost: usize) {
        self.log.crash(node, None, lost as u64);
        self.log.boot(node, kept as u64);
    }
}
