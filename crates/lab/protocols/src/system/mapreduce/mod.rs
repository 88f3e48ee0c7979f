//! MapReduce: a job is cut into tasks that can be run again, so a dead or slow worker costs time and nothing else.
//!
//! Source: Dean and Ghemawat, "MapReduce: simplified data processing on large clusters", 2004, sections 3.1 to 3.3 and 3.6.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered; nodes pause, and clocks are wrong. A
//! worker that crashes loses the output of its map tasks. The job counts words.
//! Safety: each output file is what a sequential run without failures would write. When the job has ended, all files are there.
//! This holds because a reduce task takes exactly one whole region from each map task, and its file appears in one atomic step.
//! It does not matter how often a task runs, or whether a worker that is taken for dead is alive.
//! Liveness: the job ends. Needs: nodes that come back, and in the end pings that are answered within their interval.
//! Departures: one job. Reduce tasks start when all map tasks are done. A worker gets one task of each kind at a time. Writing a
//! temporary file and renaming it are one message, and the file system is one node with a disk. The master logs that there is a
//! job and starts it again after a crash; in the paper the client does that. It repeats its orders with each ping. A worker that
//! is asked for a region that it has lost tells the master. A backup starts when a task has run from one ping to the next and a
//! worker is free.
//! Omitted: reading the input, which all workers have; locality; sorting on disk; skipping bad records; counters.
//! Cost: with enough workers, 8 message delays plus one map and one reduce. 2M + 4R messages, 2 for each of the M·R regions that
//! is on another worker, and the pings.
//! Boundary: if the map function is not deterministic, two files may come from different runs of the same map task. Then no
//! sequential run writes both (section 3.3; the trace `two_runs_of_one_map`).
//! Read next: `Master::on_tick`, then the trace `a_worker_dies_with_its_map_output`.

mod master;
mod worker;

use std::fmt;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap};

pub use master::{Master, Status};
pub use worker::{Reducing, Worker};

/// A task. Both kinds are counted from 0, and print from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Task {
    /// Count the words of this split of the input.
    Map(usize),
    /// Add up the counts of this partition of the words.
    Reduce(usize),
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Task::Map(split) => write!(f, "map {}", split + 1),
            Task::Reduce(partition) => write!(f, "reduce {}", partition + 1),
        }
    }
}

/// How often each of some words occurs.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Counts(pub SortedMap<&'static str, u64>);

impl Counts {
    /// The reduce function: adds the counts of equal words.
    fn add(&mut self, other: &Counts) {
        for (word, count) in &other.0 {
            *self.0.entry(word).or_default() += count;
        }
    }
}

impl fmt::Debug for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<String> = self.0.iter().map(|(word, n)| format!("{word} {n}")).collect();
        write!(f, "[{}]", pairs.join(", "))
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The node that hands out tasks.
    pub master: NodeId,
    /// The node that keeps the output files.
    pub file_system: NodeId,
    /// The nodes that run tasks.
    pub workers: Vec<NodeId>,
    /// The input, with one split for each map task.
    pub splits: &'static [&'static str],
    /// The number of reduce tasks, and of output files; at least 1.
    pub partitions: usize,
    /// Whether the map function takes a sample: it tosses a coin, and skips its split on tails.
    pub samples: bool,
    /// Whether a slow task gets a second worker.
    pub has_backups: bool,
    /// How long a task runs on this node.
    pub work: Duration,
    /// The time between two pings.
    pub ping_interval: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To a worker: answer if you are alive.
    Ping,
    /// To the master: the answer.
    Pong,
    /// To a worker: run this task. For a reduce task, the finished map tasks with the workers that have their output.
    Run(Task, Vec<(Task, NodeId)>),
    /// To the master: the task is finished.
    Finished(Task),
    /// To a worker: send what this map task has for this reduce task.
    Fetch(Task, Task),
    /// To a worker: the answer.
    Region(Task, Task, Counts),
    /// To the master: the output of this map task is not here any more.
    Missing(Task),
    /// To the file system: make this the file of the reduce task.
    Rename(Task, Counts),
    /// To a worker: the file is there.
    Renamed(Task),
}

/// What a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of the master: it is time to ping.
    Tick,
    /// Of a worker: the task has run.
    Work(Task),
}

/// How far the job is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Job {
    /// No client has asked for it.
    #[default]
    Unasked,
    /// It has begun.
    Running,
    /// All reduce tasks are finished.
    Ended,
}

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Of the master: the job is so far.
    Job(Job),
    /// Of the file system: this is the file of a reduce task.
    File(Task, Counts),
}

/// The output files, by the reduce tasks that write them.
pub type Files = SortedMap<Task, Counts>;

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MapReduce {
    /// It hands out tasks.
    Master(Master),
    /// It keeps the output.
    FileSystem(Files),
    /// It runs tasks.
    Worker(Worker),
}

impl Protocol for MapReduce {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = (Job, Files);
    /// Run the job, and answer when it has ended. Only the master takes requests.
    type Request = ();
    type Response = ();

    fn fold((job, files): &mut Self::Durable, _: u64, record: Record) {
        match record {
            Record::Job(reached) => *job = reached,
            Record::File(task, counts) => {
                files.insert(task, counts);
            }
        }
    }

    fn recover(config: &Config, (job, files): Self::Durable, out: &mut Out<'_, Self>) -> Self {
        if config.me == config.master {
            MapReduce::Master(Master::recover(config, job, out))
        } else if config.me == config.file_system {
            MapReduce::FileSystem(files)
        } else {
            MapReduce::Worker(Worker::default())
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match (self, input) {
            (Self::Master(master), Input::Ask { id, .. }) => master.on_ask(config, id, out),
            (Self::Master(master), Input::Fire(Timer::Tick)) => master.on_tick(config, out),
            (Self::Master(master), Input::Deliver { from, message }) => {
                master.on_message(config, from, &message, out);
            }
            (Self::Worker(worker), Input::Deliver { from, message }) => {
                worker.on_message(config, from, message, out);
            }
            (Self::Worker(worker), Input::Fire(Timer::Work(task))) => {
                worker.on_work_done(config, task, out);
            }
            (Self::FileSystem(files), Input::Deliver { from, message }) => {
                let Message::Rename(task, counts) = message else { return };
                let file = files.entry(task).or_default();
                if config.mutants.has("appends_to_the_file") {
                    file.add(&counts);
                } else {
                    // Section 3.3: the file has the output of just one run of the task.
                    *file = counts;
                }
                out.persist(Record::File(task, file.clone()));
                out.send(from, Message::Renamed(task));
            }
            _ => {}
        }
    }

    fn view(&self) -> String {
        match self {
            Self::Master(master) if master.job == Job::Running => {
                let done = master.tasks.values().filter(|it| matches!(it, Status::Done(_)));
                format!("master, {} of {} done", done.count(), master.tasks.len())
            }
            Self::Master(master) if master.job == Job::Ended => "master, job ended".to_owned(),
            Self::Master(_) => "master".to_owned(),
            Self::FileSystem(files) => format!("files {:?}", Vec::from_iter(files.values())),
            Self::Worker(worker) => {
                match worker.mapping.iter().chain(worker.reducing.keys()).next() {
                    Some(task) => format!("in {task:?}"),
                    None => "idle".to_owned(),
                }
            }
        }
    }
}

/// The reduce task that a word goes to.
pub fn partition(word: &str, partitions: usize) -> Task {
    Task::Reduce(usize::from(word.bytes().next().unwrap_or_default()) % partitions)
}
