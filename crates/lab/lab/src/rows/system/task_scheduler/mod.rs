//! The task scheduler on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::system::task_scheduler::{
    Config, Effect, Stage, Status, Task, TaskScheduler as Node, Timer, Token,
};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

const SCHEDULER: NodeId = NodeId(1);
const STORE: NodeId = NodeId(2);

pub(crate) struct TaskScheduler {
    workers: Vec<NodeId>,
    lease: Duration,
    work: Duration,
    judges_beyond: bool,
    mutants: LabMutants,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The tasks of which a client was told that they are accepted.
    accepted: SortedSet<Task>,
    /// The attempt in which each task first ran. Only if executions are counted.
    first_runs: SortedMap<Task, Token>,
}

const CLAIMS: &[Claim] = &[
    Claim::new("effect_once", "No task takes effect twice."),
    Claim::new("done_is_done", "A task that is marked as done has taken effect."),
    Claim::new("accepted_is_kept", "The scheduler never forgets a task that it has accepted."),
    Claim::new("at_least_once", "In the end every accepted task is marked as done."),
    Claim::unpromised(
        "runs_once",
        "Only with `beyond=1`, since it does not hold: no task runs twice.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "ignores_the_token" breaks "effect_once" in "work=60&pauses=6": "The store accepts the write of any attempt.";
    "trusts_the_token_alone" breaks "effect_once":
        "A worker does not read whether the task has taken effect. Its token is the newest, so the store accepts a second effect.";
    "fences_only_on_writes" breaks "effect_once" in "work=60&pauses=6":
        "A read does not raise the fence, so an earlier attempt can write between the read and the write of a later one.";
    "forgets_its_fences" breaks "effect_once" in "work=100&crashes=12&late=30": "The store keeps the highest tokens only in memory.";
    "reports_before_the_effect" breaks "done_is_done": "A worker reports a task as done before the store has answered.";
    "accepts_before_durable" breaks "accepted_is_kept" in "work=100&crashes=12&late=30": "The scheduler answers its client before the task is on its disk.";
    "forgets_its_leases" breaks "at_least_once": "After a crash, the scheduler lets no lease from before the crash expire.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("lease", 20..=10_000, 150, "how long the scheduler waits for an attempt, in ms"),
    Parameter::new("work", 1..=60_000, 2, "how long a task runs, in ms"),
    Parameter::new("beyond", 0..=1, 0, "1 to count executions as well as effects"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_worker_pauses" in "work=40&asks=n1@0&delay=10-10&lasts=400&faults=pause:n3@50+140":
        "n3 is paused in the middle of a task, and its lease expires. n4 begins the next attempt. n3 resumes and writes first, and the store refuses it.";
    "the_report_is_lost" in "work=40&asks=n1@0&delay=10-10&lasts=300&faults=crash:n3@85+100":
        "n3 dies when the task has taken effect, before it reports that. n4 finds the effect in the store, and does not run the task.";
    "a_late_write_still_counts" in "work=200&asks=n1@0&delay=10-10&lasts=300&faults=link:n1.n4@100+100":
        "The lease of n3 expires, but the next attempt is lost on its way. The store has seen no later token, and accepts the write of n3.";
    "it_runs_twice" breaks "runs_once" in "beyond=1&work=40&asks=n1@0&delay=10-10&lasts=400&faults=pause:n3@50+140":
        "The scheduler cannot tell a paused worker from a dead one, so two workers run the same task.";
    "a_lease_shorter_than_the_work" breaks "at_least_once" in "work=200&asks=n1@0&delay=10-10&lasts=100&patience=600":
        "Each attempt is fenced by the next one before it can write. The task runs again and again, and never takes effect.";
};

const GOALS: &[Goal<TaskScheduler>] = &[
    ("two workers run the task at the same time", |cluster| {
        cluster.states().filter(|node| running(node).next().is_some()).count() == 2
    }),
    (
        "a later attempt takes effect",
        |cluster| matches!(cluster.state(1), Node::Store(store) if store.effects.iter().any(|it| it.1 > Token(1))),
    ),
];

/// The attempts whose task runs at a node.
fn running(node: &Node) -> impl Iterator<Item = (Task, Token)> {
    let attempts = if let Node::Worker(worker) = node { Some(&worker.attempts) } else { None };
    let attempts = attempts.into_iter().flatten();
    attempts.filter(|(_, (_, stage))| *stage == Stage::Running).map(|(task, it)| (*task, it.0))
}

/// Judges what the scheduler says against what its clients were told, and against the store.
fn is_truthful(members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
    let Some(Node::Scheduler(scheduler)) = members.state(SCHEDULER) else { return Ok(()) };
    checked_if("accepted_is_kept", || !facts.accepted.is_empty());
    if let Some(task) = facts.accepted.iter().find(|task| !scheduler.tasks.contains_key(task)) {
        return Err(Broken::new("accepted_is_kept", format!("{task:?} is forgotten")));
    }
    let Some(Node::Store(store)) = members.state(STORE) else { return Ok(()) };
    checked_if("done_is_done", || scheduler.tasks.values().any(|it| *it == Status::Done));
    for (task, status) in &scheduler.tasks {
        if *status == Status::Done && !store.effects.iter().any(|effect| effect.0 == *task) {
            let what = format!("{task:?} is marked as done, and has not taken effect");
            return Err(Broken::new("done_is_done", what));
        }
    }
    Ok(())
}

impl Harness for TaskScheduler {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = about!(System, "task_scheduler", "system/task_scheduler.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// The scheduler, the store and a worker are up.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|_, down| down.spares_up_to(STORE) && down.spared() > 2);

    fn setup() -> Setup {
        let usual = Setup { nodes: 4, requests: 6, lasts_ms: 1_000, ..Setup::default() };
        Setup { loss: 10, duplicates: 10, crashes: 2, pauses: 2, ..usual }
    }

    fn allowed() -> Allowed {
        let settings = &["", "work=60", "work=60&nodes=3", "work=30&nodes=6"];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let workers: Vec<NodeId> = setup.ids().filter(|node| *node > STORE).collect();
        if workers.is_empty() {
            return Err(format!(
                "nodes={}: a scheduler, a store and a worker are three",
                setup.nodes
            ));
        }
        let parameter = setup.counts(&Self::ABOUT);
        Ok(TaskScheduler {
            workers,
            lease: Duration::from_millis(parameter("lease")),
            work: Duration::from_millis(parameter("work")),
            judges_beyond: parameter("beyond") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            scheduler: SCHEDULER,
            store: STORE,
            workers: self.workers.clone(),
            lease: self.lease,
            work: self.work,
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Task> {
        if node == SCHEDULER { vec![Task(u64::from(asked) + 1)] } else { Vec::new() }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Task)> {
        Some((SCHEDULER, Task(u64::from(asking.asked) + 1)))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        applies("runs_once", self.judges_beyond, "It is not promised, and checked with beyond=1.");
        match members.state(moved) {
            Some(Node::Store(store)) => {
                checked_if("effect_once", || !store.effects.is_empty());
                // A step adds one effect at the most.
                if let Some((Effect(task, token, _), earlier)) = store.effects.split_last()
                    && let Some(Effect(_, first, _)) = earlier.iter().find(|it| it.0 == *task)
                {
                    let what = format!("{task:?} takes effect under {first:?} and under {token:?}");
                    return Err(Broken::new("effect_once", what));
                }
            }
            Some(worker @ Node::Worker(_)) => {
                for (task, token) in running(worker).filter(|_| self.judges_beyond) {
                    checked("runs_once");
                    if *facts.first_runs.entry(task).or_insert(token) != token {
                        return Err(Broken::new("runs_once", format!("{task:?} runs again")));
                    }
                }
                return Ok(());
            }
            _ => {}
        }
        is_truthful(members, facts)
    }

    fn vouch(&self, answer: &Answer<'_, Node>, _: &Self::Facts) -> Result<(), Broken> {
        answer.demand("accepted_is_kept", answer.request == answer.response)
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        task: &Task,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.accepted.insert(*task);
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        checked_if("at_least_once", || !facts.accepted.is_empty());
        let open = match members.state(SCHEDULER) {
            Some(Node::Scheduler(scheduler)) => {
                scheduler.tasks.iter().find(|(_, status)| **status != Status::Done).map(|it| it.0)
            }
            _ => facts.accepted.first(),
        };
        open.map_or(Ok(()), |task| {
            Err(Broken::new("at_least_once", format!("{task:?} is not done")))
        })
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (crashes, repeats), expiries| Scope {
            timers: vec![(Timer::Lease(Task(1)), expiries), (Timer::Work(Task(1)), 3)],
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests: 1, hints: 0 })
        };
        vec![
            scope("one task, two attempts, two crashes, a repeated message", "nodes=4", (2, 1), 1),
            scope("one task, three attempts, a crash", "nodes=4", (1, 0), 2),
            Scope {
                breaks: Some("runs_once"),
                goals: &[],
                ..scope("two attempts, and executions are counted", "nodes=4&beyond=1", (0, 0), 1)
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((6.0, 6))
    }
}
