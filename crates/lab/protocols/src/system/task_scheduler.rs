//! Task scheduler: each task is leased to a worker until one finishes it, and fencing lets it take effect once.
//!
//! Source: Gray and Cheriton, "Leases", 1989; Burrows, "The Chubby lock service for loosely-coupled distributed systems", 2006,
//! section 2.4 (sequencers, here called tokens). No paper describes the whole; it is the usual design of a job queue.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered; nodes pause, and clocks are wrong.
//! Safety: a task takes effect at most once, and is marked as done only when it has taken effect.
//! Each attempt has a token, higher than those before it. Its worker first shows the token to the store and reads whether the
//! effect is there. From then on the store refuses earlier attempts. So an earlier attempt has either written before that read,
//! and is seen, or never writes. Safety does not depend on the length of a lease.
//! Liveness: every accepted task takes effect and is marked as done. Needs: nodes that come back, messages that arrive, and a
//! lease that is longer than an attempt.
//! Departures: the effect is one write to one store. The store has reads and fenced writes, and recognises a copy of a write,
//! but does not know that writes of two attempts mean the same. A store that can write "unless this task has written" in one
//! step needs no tokens. The scheduler and the store are single nodes with a disk.
//! Omitted: renewing a lease; priorities, start times and dependencies; choosing a worker by its load; a limit on attempts.
//! Cost: 6 message delays and 6 messages, plus the work.
//! Boundary: a task may run more than once, also on two workers at the same time (the trace `it_runs_twice`). A task that takes
//! longer than its lease may never end (`a_lease_shorter_than_the_work`).
//! Read next: `Store::on_message`, then the trace `a_worker_pauses`.

use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap};

use super::numbered::numbered;

numbered!(
    /// A task, by the name that its client gave it.
    Task, "task "
);
numbered!(
    /// The fencing token of an attempt. Those of one task rise from 1.
    Token, "token "
);

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The node that takes tasks from clients.
    pub scheduler: NodeId,
    /// The node at which tasks take effect.
    pub store: NodeId,
    /// The nodes that run tasks; at least one.
    pub workers: Vec<NodeId>,
    /// How long the scheduler waits for an attempt.
    pub lease: Duration,
    /// How long a task runs.
    pub work: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other. Workers repeat nothing: after a loss, the lease expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To a worker: make this attempt.
    Run(Task, Token),
    /// To the store: refuse earlier attempts, and say whether the task has taken effect.
    Read(Task, Token),
    /// To a worker: it has not.
    Absent(Task, Token),
    /// To the store: the effect.
    Write(Task, Token),
    /// To a worker: the effect is there, from this attempt or from another.
    Present(Task, Token),
    /// To a worker: the store has seen a later attempt.
    Fenced(Task, Token),
    /// To the scheduler: the task has taken effect.
    Done(Task),
}

/// What a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of the scheduler: the lease of the newest attempt expires.
    Lease(Task),
    /// Of a worker: the task has run.
    Work(Task),
}

/// A write that the store has accepted: of which task, in which attempt, and from which worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Effect(pub Task, pub Token, pub NodeId);

/// What must survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Of the scheduler: a task is so far.
    Reached(Task, Status),
    /// Of the store: it has seen this attempt.
    Seen(Task, Token),
    /// Of the store: it has accepted a write.
    Written(Effect),
}

/// How far a task is at the scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Status {
    /// This is its newest attempt.
    Leased(Token),
    /// It has taken effect.
    Done,
}

/// How far an attempt is at its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    /// It has asked the store whether the task has taken effect.
    Reading,
    /// The task runs.
    Running,
    /// It has sent the effect to the store.
    Writing,
}

/// The scheduler. All of its state is on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Scheduler {
    /// The tasks that it has accepted.
    pub tasks: SortedMap<Task, Status>,
}

/// The store. All of its state is on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Store {
    /// The highest token that it has seen of each task.
    pub fences: SortedMap<Task, Token>,
    /// The writes that it has accepted.
    pub effects: Vec<Effect>,
}

/// A worker. It has no disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Worker {
    /// The attempts that it is making.
    pub attempts: SortedMap<Task, (Token, Stage)>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TaskScheduler {
    /// It leases tasks to workers.
    Scheduler(Scheduler),
    /// It keeps the effects.
    Store(Store),
    /// It runs tasks.
    Worker(Worker),
}

impl Scheduler {
    /// Begins the next attempt, unless the task is done. Workers take turns.
    fn lease(&mut self, config: &Config, task: Task, out: &mut Out<'_, TaskScheduler>) {
        let token = match self.tasks.get(&task) {
            None => Token(1),
            Some(Status::Leased(last)) => Token(last.0 + 1),
            Some(Status::Done) => return,
        };
        self.tasks.insert(task, Status::Leased(token));
        // The token leaves only when it is durable, so no two attempts have the same.
        out.persist(Record::Reached(task, Status::Leased(token)));
        let turn = task.0.wrapping_add(token.0) % config.workers.len() as u64;
        out.send(config.workers[turn as usize], Message::Run(task, token));
        out.arm(Timer::Lease(task), config.lease..config.lease);
    }

    /// The report of any attempt counts, also of one whose lease has expired: the effect is there.
    fn on_done(&mut self, task: Task, out: &mut Out<'_, TaskScheduler>) {
        if let Some(status @ Status::Leased(_)) = self.tasks.get_mut(&task) {
            *status = Status::Done;
            out.persist(Record::Reached(task, Status::Done));
            out.disarm(Timer::Lease(task));
        }
    }
}

impl Store {
    fn on_message(
        &mut self,
        config: &Config,
        worker: NodeId,
        message: Message,
        out: &mut Out<'_, TaskScheduler>,
    ) {
        let (Message::Read(task, token) | Message::Write(task, token)) = message else { return };
        let is_read = matches!(message, Message::Read(..));
        let fence = self.fences.get(&task).copied().unwrap_or_default();
        if token < fence && !config.mutants.has("ignores_the_token") {
            return out.send(worker, Message::Fenced(task, token));
        }
        // The read raises the fence too. Otherwise an earlier attempt could write between this read and its write.
        if token > fence && !(is_read && config.mutants.has("fences_only_on_writes")) {
            self.fences.insert(task, token);
            if !config.mutants.has("forgets_its_fences") {
                out.persist(Record::Seen(task, token));
            }
        }
        let effect = Effect(task, token, worker);
        if !is_read && !self.effects.contains(&effect) {
            self.effects.push(effect);
            out.persist(Record::Written(effect));
        }
        let is_present = self.effects.iter().any(|effect| effect.0 == task);
        let answer = if is_present { Message::Present } else { Message::Absent };
        out.send(worker, answer(task, token));
    }
}

impl Worker {
    fn on_message(&mut self, config: &Config, message: Message, out: &mut Out<'_, TaskScheduler>) {
        let is_newer = |task, token| self.attempts.get(&task).is_none_or(|(own, _)| *own < token);
        let stage = |task, token| Some(self.attempts.get(&task).filter(|it| it.0 == token)?.1);
        match message {
            Message::Run(task, token) if is_newer(task, token) => {
                if config.mutants.has("trusts_the_token_alone") {
                    return self.run(config, task, token, out);
                }
                self.attempts.insert(task, (token, Stage::Reading));
                out.disarm(Timer::Work(task));
                out.send(config.store, Message::Read(task, token));
            }
            Message::Absent(task, token) if stage(task, token) == Some(Stage::Reading) => {
                self.run(config, task, token, out);
            }
            Message::Present(task, token) if stage(task, token).is_some() => {
                self.attempts.remove(&task);
                out.send(config.scheduler, Message::Done(task));
            }
            Message::Fenced(task, token) if stage(task, token).is_some() => {
                self.attempts.remove(&task);
            }
            _ => {}
        }
    }

    fn run(&mut self, config: &Config, task: Task, token: Token, out: &mut Out<'_, TaskScheduler>) {
        self.attempts.insert(task, (token, Stage::Running));
        out.arm(Timer::Work(task), config.work..config.work);
    }

    fn on_work_done(&mut self, config: &Config, task: Task, out: &mut Out<'_, TaskScheduler>) {
        let Some((token, stage @ Stage::Running)) = self.attempts.get_mut(&task) else { return };
        *stage = Stage::Writing;
        out.send(config.store, Message::Write(task, *token));
        if config.mutants.has("reports_before_the_effect") {
            out.send(config.scheduler, Message::Done(task));
        }
    }
}

impl Protocol for TaskScheduler {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = (Scheduler, Store);
    /// Run this task. Only the scheduler takes requests.
    type Request = Task;
    /// The task is accepted, and will be run.
    type Response = Task;

    fn fold((scheduler, store): &mut Self::Durable, _: u64, record: Record) {
        match record {
            Record::Reached(task, status) => {
                scheduler.tasks.insert(task, status);
            }
            Record::Seen(task, token) => {
                store.fences.insert(task, token);
            }
            Record::Written(effect) => store.effects.push(effect),
        }
    }

    fn recover(config: &Config, durable: Self::Durable, out: &mut Out<'_, Self>) -> Self {
        let (scheduler, store) = durable;
        if config.me == config.store {
            return TaskScheduler::Store(store);
        }
        if config.me != config.scheduler {
            return TaskScheduler::Worker(Worker::default());
        }
        for (task, status) in &scheduler.tasks {
            if *status != Status::Done && !config.mutants.has("forgets_its_leases") {
                out.arm(Timer::Lease(*task), config.lease..config.lease);
            }
        }
        TaskScheduler::Scheduler(scheduler)
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match (self, input) {
            (Self::Scheduler(scheduler), Input::Ask { id, request: task }) => {
                if !scheduler.tasks.contains_key(&task) {
                    scheduler.lease(config, task, out);
                }
                if config.mutants.has("accepts_before_durable") {
                    out.reply_early(id, task);
                } else {
                    out.reply(id, task);
                }
            }
            (Self::Scheduler(scheduler), Input::Fire(Timer::Lease(task))) => {
                scheduler.lease(config, task, out);
            }
            (Self::Scheduler(scheduler), Input::Deliver { message: Message::Done(task), .. }) => {
                scheduler.on_done(task, out);
            }
            (Self::Store(store), Input::Deliver { from, message }) => {
                store.on_message(config, from, message, out);
            }
            (Self::Worker(worker), Input::Deliver { message, .. }) => {
                worker.on_message(config, message, out);
            }
            (Self::Worker(worker), Input::Fire(Timer::Work(task))) => {
                worker.on_work_done(config, task, out);
            }
            _ => {}
        }
    }

    fn view(&self) -> String {
        match self {
            Self::Scheduler(Scheduler { tasks }) => {
                let done = tasks.values().filter(|status| **status == Status::Done).count();
                format!("scheduler, {done} of {} done", tasks.len())
            }
            Self::Store(store) => format!("store, effects: {}", store.effects.len()),
            Self::Worker(worker) => match worker.attempts.first_key_value() {
                Some((task, (token, stage))) => format!("{stage:?}: {task:?}, {token:?}"),
                None => "idle".to_owned(),
            },
        }
    }
}
