//! The master: it hands out tasks, pings the workers, and has tasks run again.

use std::mem::{discriminant, replace};

use quorate_core::{NodeId, Out, RequestId, SortedMap, SortedSet};

use super::{Config, Job, MapReduce, Message, Record, Task, Timer};

/// How far a task is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Status {
    /// These workers run it: none while it is idle, two if it has a backup.
    Open(Vec<NodeId>),
    /// This worker has finished it.
    Done(NodeId),
}

/// The master. Only `job` is on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Master {
    /// How far the job is.
    pub job: Job,
    /// The tasks, while the job runs.
    pub tasks: SortedMap<Task, Status>,
    /// The workers that have been silent from one ping to the next, and since then.
    pub dead: SortedSet<NodeId>,
    /// The workers that have said nothing since the last ping.
    silent: SortedSet<NodeId>,
    /// The tasks that were running at the last ping.
    old: SortedSet<Task>,
    clients: Vec<RequestId>,
}

impl Master {
    pub(super) fn recover(config: &Config, job: Job, out: &mut Out<'_, MapReduce>) -> Self {
        let mut master = Master { job, ..Master::default() };
        if job == Job::Running {
            master.begin(config, out);
        }
        master
    }

    pub(super) fn on_ask(&mut self, config: &Config, id: RequestId, out: &mut Out<'_, MapReduce>) {
        if self.job == Job::Ended {
            return out.reply(id, ());
        }
        self.clients.push(id);
        if self.job == Job::Unasked {
            self.job = Job::Running;
            if !config.mutants.has("forgets_the_job") {
                out.persist(Record::Job(self.job));
            }
            self.begin(config, out);
        }
    }

    pub(super) fn on_tick(&mut self, config: &Config, out: &mut Out<'_, MapReduce>) {
        self.dead = replace(&mut self.silent, config.workers.iter().copied().collect());
        for (task, status) in &mut self.tasks {
            match status {
                Status::Open(workers) => workers.retain(|worker| !self.dead.contains(worker)),
                // Section 3.3: the output of a map task is on its worker. That of a reduce task is in the file system.
                Status::Done(worker) => {
                    let is_lost = matches!(task, Task::Map(_)) && self.dead.contains(worker);
                    if is_lost && !config.mutants.has("never_repeats_a_map") {
                        *status = Status::Open(Vec::new());
                    }
                }
            }
        }
        for worker in &config.workers {
            out.send(*worker, Message::Ping);
        }
        for (task, worker) in self.running() {
            out.send(worker, self.order(task));
        }
        self.assign_idle_tasks(config, out);
        let running = self.running().map(|(task, _)| task).collect();
        let old = replace(&mut self.old, running);
        // Section 3.6. A worker is free for a backup only if no idle task needed it.
        for task in old.into_iter().filter(|_| config.has_backups) {
            if self.running().filter(|(other, _)| *other == task).count() == 1 {
                self.assign(config, task, out);
            }
        }
        out.arm(Timer::Tick, config.ping_interval..config.ping_interval);
    }

    pub(super) fn on_message(
        &mut self,
        config: &Config,
        worker: NodeId,
        message: &Message,
        out: &mut Out<'_, MapReduce>,
    ) {
        if self.job != Job::Running {
            return;
        }
        self.silent.remove(&worker);
        self.dead.remove(&worker);
        match *message {
            // The first report counts. Later ones, from a backup or a worker that was taken for dead, do not.
            Message::Finished(task) if matches!(self.tasks.get(&task), Some(Status::Open(_))) => {
                self.tasks.insert(task, Status::Done(worker));
            }
            Message::Missing(task)
                if self.tasks.get(&task) == Some(&Status::Done(worker))
                    && !config.mutants.has("never_repeats_a_map") =>
            {
                self.tasks.insert(task, Status::Open(Vec::new()));
            }
            _ => {}
        }
        let mut reduces = self.tasks.range(Task::Reduce(0)..);
        if !reduces.all(|(_, status)| matches!(status, Status::Done(_))) {
            return self.assign_idle_tasks(config, out);
        }
        out.persist(Record::Job(Job::Ended));
        out.disarm(Timer::Tick);
        let ended = replace(self, Master { job: Job::Ended, ..Master::default() });
        if !config.mutants.has("never_answers") {
            ended.clients.into_iter().for_each(|client| out.reply(client, ()));
        }
    }

    fn begin(&mut self, config: &Config, out: &mut Out<'_, MapReduce>) {
        let maps = (0..config.splits.len()).map(Task::Map);
        let tasks = maps.chain((0..config.partitions).map(Task::Reduce));
        self.tasks = tasks.map(|task| (task, Status::Open(Vec::new()))).collect();
        self.assign_idle_tasks(config, out);
        out.arm(Timer::Tick, config.ping_interval..config.ping_interval);
    }

    fn assign_idle_tasks(&mut self, config: &Config, out: &mut Out<'_, MapReduce>) {
        let are_maps_done = self.finished_maps().len() == config.splits.len();
        let idle = self.tasks.iter().filter(|(_, status)| **status == Status::Open(Vec::new()));
        for task in idle.map(|(task, _)| *task).collect::<Vec<_>>() {
            if matches!(task, Task::Map(_)) || are_maps_done {
                self.assign(config, task, out);
            }
        }
    }

    /// Gives a task to a worker that has none of its kind. So reduce tasks cannot keep a lost map task from running again.
    fn assign(&mut self, config: &Config, task: Task, out: &mut Out<'_, MapReduce>) {
        let same_kind = self.running().filter(|(it, _)| discriminant(it) == discriminant(&task));
        let busy: SortedSet<NodeId> = same_kind.map(|(_, worker)| worker).collect();
        let free = config.workers.iter().find(|it| !busy.contains(it) && !self.dead.contains(it));
        if let (Some(worker), Some(Status::Open(workers))) = (free, self.tasks.get_mut(&task)) {
            workers.push(*worker);
            out.send(*worker, self.order(task));
        }
    }

    fn order(&self, task: Task) -> Message {
        match task {
            Task::Map(_) => Message::Run(task, Vec::new()),
            Task::Reduce(_) => Message::Run(task, self.finished_maps()),
        }
    }

    fn finished_maps(&self) -> Vec<(Task, NodeId)> {
        let finished =
            self.tasks.range(..Task::Reduce(0)).filter_map(|(task, status)| match status {
                Status::Done(worker) => Some((*task, *worker)),
                Status::Open(_) => None,
            });
        finished.collect()
    }

    /// Each task that runs, with each of its workers.
    pub fn running(&self) -> impl Iterator<Item = (Task, NodeId)> {
        self.tasks.iter().flat_map(|(task, status)| {
            let workers = if let Status::Open(workers) = status { &workers[..] } else { &[] };
            workers.iter().map(|worker| (*task, *worker))
        })
    }
}
