//! One turn of a client. It runs in a node's process, and the next turn may run in another.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorate_redis::blocking::{Block, Poll, Status, WaiterId};
use quorate_redis::task::Action;
use quorate_redis::{Command, Reply, SlotRange};
use quorate_redis_transaction::{Cluster, Transport, Unavailable};
use quorate_sim::Rng;

use super::history::{
    Append, Claim, History, Lease, Operation, Outcome, Progress, Queue, Report, ReportKind,
    STREAMS, Task,
};
use super::workflows::Ending;
use super::{commands, managed, workflows};
use crate::slots::transactions::Client;

/// How often a request is sent at most.
const SENDS_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Producer,
    Worker(Queue),
    ManagedWorker,
    WorkflowProducer,
    /// With whether it is one of the step queue.
    WorkflowWorker(bool),
    Appender,
    Auditor,
}

pub(super) struct Actor {
    pub(super) client: Client,
    pub(super) history: Rc<RefCell<History>>,
    pub(super) rng: Rng,
}

impl Actor {
    pub(super) async fn act(mut self, role: Role) {
        match role {
            Role::Producer => self.produce().await,
            Role::Worker(queue) => self.work(queue).await,
            Role::ManagedWorker => self.work_and_cancel().await,
            Role::WorkflowProducer => self.add_workflow().await,
            Role::WorkflowWorker(is_for_payments) => self.work_on_workflow(is_for_payments).await,
            Role::Appender => self.append().await,
            Role::Auditor => self.audit().await,
        }
    }

    async fn produce(&mut self) {
        self.pause(1_500).await;
        let is_plain =
            |add: &&Operation<usize, bool>| !self.history.borrow().tasks[add.input].has_data;
        let earlier: Vec<usize> =
            self.history.borrow().adds.iter().filter(is_plain).map(|add| add.input).collect();
        let number = if !earlier.is_empty() && self.is_drawn(4) {
            *self.rng.pick(&earlier)
        } else {
            let task = Task {
                steps: *self.rng.pick(&[None, None, Some(1), Some(2), Some(3), Some(3)]),
                tries: 1 + self.rng.below(3) as u32,
                delay_ms: *self.rng.pick(&[0, 0, 100, 900]),
                has_data: self.is_drawn(2),
            };
            let tasks = &mut self.history.borrow_mut().tasks;
            tasks.push(task);
            tasks.len() - 1
        };
        let add = commands::add(number, self.history.borrow().tasks[number]);
        self.call(|it| &mut it.adds, number, &add, commands::is_new).await;
    }

    async fn work(&mut self, queue: Queue) {
        if !self.history.borrow().has_periodic_task() {
            let add = commands::add_periodic();
            self.call(|it| &mut it.periodic_adds, (), &add, commands::is_new).await;
            return self.pause(300).await;
        }
        let lease = Lease { queue, ms: *self.rng.pick(&[100, 300, 800]) };
        let Some(Claim { task, token, .. }) = self.claim(lease).await else { return };
        if queue == Queue::Jobs && self.history.borrow().tasks[task].has_data && self.is_drawn(2) {
            let read = commands::read_task_data(task);
            self.call(|it| &mut it.data_reads, task, &read, commands::is_there).await;
        }
        let report = |kind| Report { queue, task, token, kind };
        match self.rng.below(10) {
            0 | 1 => {
                self.sleep(lease.ms).await;
                self.pause(600).await;
            }
            2 => {
                self.report(report(ReportKind::Extend { ms: 2 * lease.ms })).await;
                self.sleep(lease.ms).await;
            }
            _ => self.pause(50).await,
        }
        for _ in 0..SENDS_MAX {
            let kind = match self.rng.below(12) {
                0 => ReportKind::Fail { is_final: queue == Queue::Jobs },
                1 => ReportKind::Fail { is_final: false },
                _ => ReportKind::Done(self.history.borrow().reports.len().to_string().into()),
            };
            if self.report(report(kind)).await && !self.is_drawn(6) {
                return;
            }
        }
    }

    /// Adds a saga to the managed queue and claims a step. It may cancel that step's saga before it reports.
    async fn work_and_cancel(&mut self) {
        self.pause(400).await;
        let is_paused = self.is_drawn(8);
        let turn = managed::turn(self.history.borrow().turns.len(), is_paused);
        let Some(Some(lent)) = self.call(|it| &mut it.turns, is_paused, &turn, managed::lent).await
        else {
            return;
        };
        if self.is_drawn(3) {
            self.call(|it| &mut it.cancels, (), &lent.cancel(), managed::is_running).await;
        }
        self.pause(managed::LEASE_MS + 100).await;
        self.call(|it| &mut it.turn_ends, lent.claim.token, &lent.done(), |_| Some(())).await;
    }

    /// Adds a saga, and mostly sends its signal: early, during the wait, or too late.
    async fn add_workflow(&mut self) {
        self.pause(600).await;
        let saga = self.history.borrow().workflows.adds.len();
        if saga == workflows::SAGAS {
            return;
        }
        self.call(|it| &mut it.workflows.adds, saga, &workflows::add(saga), commands::is_new).await;
        let latest_ms = *self.rng.pick(&[50, 50, 1_500, 3_000]);
        self.pause(latest_ms).await;
        if !self.is_drawn(5) {
            self.call(
                |it| &mut it.workflows.signals,
                saga,
                &workflows::signal(saga),
                workflows::has_signal,
            )
            .await;
        }
    }

    /// Half of all undos fail. A step that is given back may be cancelled before its next claim.
    async fn work_on_workflow(&mut self, is_for_payments: bool) {
        let attempt = workflows::claim(is_for_payments);
        let mut command = attempt.clone();
        let claim = loop {
            match self
                .call(|it| &mut it.workflows.claims, is_for_payments, &command, workflows::claimed)
                .await
            {
                None => return self.pause(1_000).await,
                Some(None) => command = self.await_offer(&attempt).await,
                Some(Some(claim)) => break claim,
            }
        };
        self.pause(50).await;
        let ending = match self.rng.below(8) {
            0 => Ending::Release,
            _ if claim.tries > workflows::FAILED_UNDOS_MAX => Ending::Done,
            1 => Ending::Fail,
            2..5 if claim.action == Action::Undo => Ending::Fail,
            _ => Ending::Done,
        };
        let (report, saga) = (workflows::report(&claim, ending), commands::named(&claim.id));
        self.call(|it| &mut it.workflows.reports, (claim, ending), &report, commands::is_accepted)
            .await;
        if let Some(saga) = saga.filter(|_| ending == Ending::Release && self.is_drawn(2)) {
            self.call(|it| &mut it.workflows.cancels, saga, &workflows::cancel(saga), |_| Some(()))
                .await;
        }
    }

    /// Waits without a timeout, as the Redis API does. None if a request has failed.
    async fn claim(&mut self, lease: Lease) -> Option<Claim> {
        let attempt = commands::claim(lease);
        let mut command = attempt.clone();
        loop {
            let claim = self.call(|it| &mut it.claims, lease, &command, commands::claimed).await?;
            if claim.is_some() {
                self.history.borrow_mut().wake_ups += usize::from(command != attempt);
                return claim;
            }
            command = self.await_offer(&attempt).await;
        }
    }

    /// Returns the request that takes the offer.
    async fn await_offer(&mut self, attempt: &Command) -> Command {
        let (id, slots) = (WaiterId(self.client.random()), SlotRange::ALL);
        let mut poll = Poll { id, ticket: None, slots, attempt: attempt.clone() };
        let slot = attempt.slot().expect("a claim has a key");
        loop {
            let reply = self.client.ask(slot, Block::Poll(poll.clone()).into()).await;
            match reply.ok().as_ref().and_then(Status::from_reply) {
                Some(Status { offer: Some(offer), .. }) => {
                    return Block::Take { id, attempt: offer.attempt(attempt) }.into();
                }
                Some(Status { ticket, .. }) => poll.ticket = Some(ticket),
                None => self.pause(300).await,
            }
        }
    }

    /// Returns whether it was answered.
    async fn report(&self, report: Report) -> bool {
        let command = commands::report(&report);
        self.call(|it| &mut it.reports, report, &command, commands::is_accepted).await.is_some()
    }

    async fn append(&mut self) {
        self.pause(1_500).await;
        let stream = self.rng.below(STREAMS as u64) as usize;
        let read = commands::read_stream(stream);
        let events = self.call(|it| &mut it.stream_reads, stream, &read, commands::events).await;
        self.pause(500).await;
        // MULTI goes on after a wrong version, so an append with data expects any.
        let expected =
            events.filter(|_| self.is_drawn(2)).map(|it| it.last().map_or(0, |it| it.version));
        let has_data = expected.is_none() && !self.is_drawn(3);
        let append = Append { stream, expected, events: 1 + self.rng.below(3) as usize, has_data };
        let number = self.history.borrow().appends.len();
        self.history.borrow_mut().appends.push(append);
        let command = commands::append(number, append);
        for _ in 0..SENDS_MAX {
            self.call(|it| &mut it.append_tries, number, &command, commands::appended).await;
            // A repeat would hide that only a part of a transaction has happened.
            if has_data || self.is_drawn(3) {
                return;
            }
            self.pause(500).await;
        }
    }

    async fn audit(&mut self) {
        let sagas = self
            .call(|it| &mut it.workflows.audits, (), &workflows::audit(), workflows::audited)
            .await;
        if sagas.is_none_or(|sagas| sagas.iter().any(workflows::is_open)) {
            return self.sleep(500).await;
        }
        let tasks = self.history.borrow().tasks.len();
        let appends = self.history.borrow().appends.len();
        let (command, place) =
            (commands::audit(tasks, appends), self.history.borrow().audits.len());
        let parse = |reply: &Reply| commands::audited(reply, appends);
        let Some(audit) = self.call(|it| &mut it.audits, (), &command, parse).await else { return };
        if audit.tasks.iter().any(|(task, _)| matches!(task, Some(Progress::Open(_)))) {
            return self.sleep(500).await;
        }
        self.history.borrow_mut().audit = Some(place);
    }

    /// Sends a command, and records it in one list of the history. None if it has no answer.
    async fn call<I, O: Clone>(
        &self,
        list: fn(&mut History) -> &mut Vec<Operation<I, O>>,
        input: I,
        command: &Command,
        parse: impl Fn(&Reply) -> Option<O>,
    ) -> Option<O> {
        let (began, ended) = (self.client.uptime(), Duration::MAX);
        let place = list(&mut self.history.borrow_mut()).len();
        let operation = Operation { input, began, ended, outcome: Outcome::Unknown };
        list(&mut self.history.borrow_mut()).push(operation);
        let (outcome, completion) = match self.client.route(command).await {
            Err(Unavailable::Unknown(_)) => return None,
            Err(Unavailable::NotDone(_)) => (Outcome::Refused, None),
            Ok(executed) => {
                let Some(answer) = parse(&executed.reply) else {
                    let violation = format!("{command:?} was answered {:?}", executed.reply);
                    self.history.borrow_mut().violation = Some(violation);
                    return None;
                };
                (Outcome::Answered(answer), executed.completion)
            }
        };
        let answer = {
            let mut history = self.history.borrow_mut();
            let operation = &mut list(&mut history)[place];
            (operation.outcome, operation.ended) = (outcome, self.client.uptime());
            operation.answer().cloned()
        };
        if let Some(completion) = completion {
            completion.run(&self.client).await;
        }
        answer
    }

    fn is_drawn(&mut self, one_in: u64) -> bool {
        self.rng.below(one_in) == 0
    }

    async fn pause(&mut self, ms_max: u64) {
        let ms = 1 + self.rng.below(ms_max);
        self.sleep(ms).await;
    }

    async fn sleep(&self, ms: u64) {
        self.client.sleep(Duration::from_millis(ms)).await;
    }
}
