//! MapReduce on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::system::mapreduce::{
    Config, Counts, Files, MapReduce as Node, Message, Task, Timer, partition,
};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

const MASTER: NodeId = NodeId(1);
const FILE_SYSTEM: NodeId = NodeId(2);
/// The first worker, which is the one that may be slow.
const STRAGGLER: NodeId = NodeId(3);

/// Of two partitions, each split has words for both.
const INPUT: [&str; 6] =
    ["the cat", "the dog saw the cat", "a dog", "a cat ran", "the dog sat", "a dog saw a dog"];

pub(crate) struct MapReduce {
    /// That of the master.
    config: Config,
    slowdown: u32,
    judges_beyond: bool,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// Whether a client was told that the job has ended.
    is_told: bool,
    /// Whether a worker has begun a task.
    has_begun: bool,
    /// The requests that have no answer.
    waiting: SortedSet<RequestId>,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "same_output",
        "Each output file is what a sequential run without failures would write.",
    ),
    Claim::new(
        "complete",
        "When a client is told that the job has ended, all output files are there.",
    ),
    Claim::new(
        "termination",
        "Once a worker has begun a task, all files are written in the end. Every client is answered, unless the master crashes.",
    ),
    Claim::new(
        "one_run",
        "All files come from the same sequential run. Judged for a map function that samples only with `beyond=1`, since it does not hold there.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "appends_to_the_file" breaks "same_output": "A reduce task adds its output to the final file, instead of replacing the file in one step.";
    "adds_a_region_again" breaks "same_output": "A reduce task counts a region each time that it arrives.";
    "takes_lost_for_empty" breaks "same_output": "A worker that has lost the output of a map task answers with an empty region.";
    "reports_before_the_rename" breaks "complete": "A worker reports a reduce task as finished before its file is there.";
    "never_repeats_a_map" breaks "termination": "The master takes a finished map task for finished, even if its output is lost.";
    "forgets_the_job" breaks "termination" in "requests=1": "The master does not log that there is a job, and drops it in a crash.";
    "never_answers" breaks "termination": "The master ends the job, and does not tell the clients that wait.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("maps", 1..=INPUT.len() as i64, 2, "the number of map tasks"),
    Parameter::new("reduces", 1..=4, 2, "the number of reduce tasks"),
    Parameter::new("work", 1..=100, 10, "how long a task runs, in ms"),
    Parameter::new("interval", 30..=2_000, 200, "the time between two pings, in ms"),
    Parameter::new("straggler", 1..=32, 1, "how many times as long n3 takes for a task"),
    Parameter::new("backups", 0..=1, 1, "1 if a slow task gets a second worker"),
    Parameter::new("samples", 0..=1, 0, "1 if the map function skips its split at random"),
    Parameter::new(
        "beyond",
        0..=1,
        0,
        "1 to demand one sequential run also of a map function that samples",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_worker_dies_with_its_map_output" in "nodes=4&reduces=1&interval=80&asks=n1@0&delay=10-10&lasts=500&faults=crash:n4@35+1000":
        "n4 finishes a map task and dies before its output is fetched. The master has the task run again on n3, and the output is the same.";
    "a_straggler_gets_a_backup" in "nodes=4&reduces=1&interval=60&straggler=30&asks=n1@0&delay=10-10&lasts=100":
        "n3 is alive, but takes thirty times as long. Its tasks get a backup on n4, and the first result counts.";
    "two_runs_of_one_map" breaks "one_run" in "nodes=4&maps=1&samples=1&beyond=1&interval=80&asks=n1@0&delay=10-10&lasts=400&faults=link:n3.n4@0+100,crash:n3@85+10":
        "The map function samples. One reduce task has read its first run, and the other reads a second run that has tossed the coin differently.";
};

const CURVES: &[Curve] = &[Curve {
    name: "straggler",
    what: "One slow worker delays the whole job, unless its tasks get a backup.",
    vary: "straggler",
    x: "times as long that one worker takes",
    values: &[1, 2, 4, 8, 16, 32],
    measure: "settled_ms",
    y: "time of the job (ms)",
    lines: &[
        Series {
            label: "without backups",
            setup: "nodes=6&maps=6&work=50&interval=60&requests=1&backups=0",
        },
        Series { label: "with backups", setup: "nodes=6&maps=6&work=50&interval=60&requests=1" },
    ],
    seeds: 5,
    holds: backups_bound_the_time,
}];

fn backups_bound_the_time(lines: &[Points]) -> Result<(), String> {
    let growth = |line: &Points| line[line.len() - 1].1 / line[0].1;
    match (growth(&lines[0]), growth(&lines[1])) {
        (without, with) if without > 10.0 && with < 3.0 => Ok(()),
        (without, with) => Err(format!("it grows {without} times without backups, {with} with")),
    }
}

const ENDS: &[Goal<MapReduce>] = &[("the job ends", |cluster| cluster.facts().is_told)];

impl MapReduce {
    /// The file that a sequential run writes, if it reads the splits whose bits are set.
    fn sequential(&self, file: Task, splits_read: u32) -> Counts {
        let splits =
            self.config.splits.iter().zip(0..).filter(|(_, at)| splits_read >> at & 1 == 1);
        let mut counts = Counts::default();
        for word in splits.flat_map(|(text, _)| text.split(' ')) {
            if partition(word, self.config.partitions) == file {
                *counts.0.entry(word).or_default() += 1;
            }
        }
        counts
    }

    fn is_sequential(&self, files: &Files) -> Result<(), Broken> {
        checked_if("same_output", || !files.is_empty());
        checked_if("one_run", || !files.is_empty());
        let all = (1 << self.config.splits.len()) - 1;
        let runs = || if self.config.samples { 0..=all } else { all..=all };
        for (file, counts) in files {
            if !runs().any(|run| self.sequential(*file, run) == *counts) {
                return Err(Broken::new(
                    "same_output",
                    format!("the file of {file:?} is {counts:?}"),
                ));
            }
        }
        let writes_all = |run| files.iter().all(|(file, it)| self.sequential(*file, run) == *it);
        let why = "A map function that samples does not promise it. It is checked with beyond=1.";
        if applies("one_run", self.judges_beyond || !self.config.samples, why)
            && !runs().any(writes_all)
        {
            let what = format!("no sequential run writes {:?}", Vec::from_iter(files.values()));
            return Err(Broken::new("one_run", what));
        }
        Ok(())
    }
}

impl Harness for MapReduce {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(System, "mapreduce", "system/mapreduce/mod.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// The master, the file system and a worker are up.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|_, down| down.spares_up_to(FILE_SYSTEM) && down.spared() > 2);

    fn setup() -> Setup {
        let usual = Setup { nodes: 5, requests: 2, lasts_ms: 500, ..Setup::default() };
        Setup { loss: 10, duplicates: 10, crashes: 3, pauses: 1, ..usual }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "nodes=3&maps=3&work=40&interval=50",
            "nodes=6&maps=6&reduces=3&work=60&interval=50&straggler=4",
            "maps=4&work=60&interval=50&backups=0",
            "maps=3&work=60&interval=50&samples=1",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < STRAGGLER.0 {
            let nodes = setup.nodes;
            return Err(format!("nodes={nodes}: a master, a file system and a worker are three"));
        }
        let parameter = setup.counts(&Self::ABOUT);
        let config = Config {
            me: MASTER,
            master: MASTER,
            file_system: FILE_SYSTEM,
            workers: setup.ids().filter(|node| *node >= STRAGGLER).collect(),
            splits: &INPUT[..parameter("maps") as usize],
            partitions: parameter("reduces") as usize,
            samples: parameter("samples") == 1,
            has_backups: parameter("backups") == 1,
            work: Duration::from_millis(parameter("work")),
            ping_interval: Duration::from_millis(parameter("interval")),
            mutants,
        };
        let (slowdown, judges_beyond) = (parameter("straggler") as u32, parameter("beyond") == 1);
        Ok(MapReduce { config, slowdown, judges_beyond })
    }

    fn config(&self, me: NodeId) -> Config {
        let work = self.config.work * if me == STRAGGLER { self.slowdown } else { 1 };
        Config { me, work, ..self.config.clone() }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<()> {
        if node == MASTER { vec![()] } else { Vec::new() }
    }

    fn ask(&self, _: &mut Asking<'_>) -> Option<(NodeId, ())> {
        Some((MASTER, ()))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.has_begun |=
            matches!(members.state(moved), Some(Node::Worker(it)) if !it.mapping.is_empty());
        let Some(Node::FileSystem(files)) = members.state(FILE_SYSTEM) else { return Ok(()) };
        checked_if("complete", || facts.is_told);
        if facts.is_told && files.len() < self.config.partitions {
            let (has, needs) = (files.len(), self.config.partitions);
            return Err(Broken::new(
                "complete",
                format!("the job has ended with {has} of {needs} files"),
            ));
        }
        if moved == FILE_SYSTEM { self.is_sequential(files) } else { Ok(()) }
    }

    fn asked(&self, _: NodeId, id: RequestId, _: &(), facts: &mut Facts) {
        facts.waiting.insert(id);
    }

    fn answered(&self, _: NodeId, id: RequestId, _: &(), facts: &mut Facts) -> Result<(), Broken> {
        facts.waiting.remove(&id);
        facts.is_told = true;
        Ok(())
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        if node == MASTER {
            facts.waiting.clear();
        }
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        checked_if("termination", || facts.has_begun);
        let is_written = matches!(members.state(FILE_SYSTEM), Some(Node::FileSystem(files)) if files.len() == self.config.partitions);
        if facts.has_begun && !is_written {
            return Err(Broken::new("termination", "the job has not written all its files"));
        }
        if !facts.waiting.is_empty() {
            return Err(Broken::new("termination", "a client has no answer"));
        }
        Ok(())
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (crashes, repeats), ticks| {
            let tasks = [Task::Map(0), Task::Map(1), Task::Reduce(0), Task::Reduce(1)];
            let work = tasks.into_iter().map(|task| (Timer::Work(task), 2));
            Scope {
                timers: work.chain([(Timer::Tick, ticks)]).collect(),
                goals: ENDS,
                ..Scope::new(what, setup, Bounds { crashes, repeats, requests: 1, hints: 0 })
            }
        };
        vec![
            scope(
                "two maps, one reduce, a crash, a round of pings that are lost",
                "nodes=4&reduces=1",
                (1, 0),
                1,
            ),
            scope("two maps, two reduces, a repeated message", "nodes=4", (0, 1), 0),
            scope(
                "one map, one reduce, a crash, three rounds of pings that are lost",
                "nodes=4&maps=1&reduces=1",
                (1, 0),
                3,
            ),
            Scope {
                breaks: Some("one_run"),
                goals: &[],
                ..scope(
                    "a map that samples, two reduces, a crash",
                    "nodes=3&maps=1&samples=1&beyond=1",
                    (1, 0),
                    1,
                )
            },
        ]
    }

    /// Without pings, the master takes each worker for dead that has nothing else to say.
    fn may_arrive(&self, message: &Message) -> bool {
        *message != Message::Ping
    }

    fn hears_clients(&self) -> bool {
        true
    }

    /// Of two maps and two reduces, each as long as a message takes. A single worker runs them in turn, and fetches nothing.
    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some(if nodes == 3 { (16.0, 12) } else { (10.0, 16) })
    }
}
