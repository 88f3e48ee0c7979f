//! Saga: a long transaction is a sequence of short ones; if one of them fails, those before it are compensated.
//!
//! Source: Garcia-Molina and Salem, "Sagas", 1987 (backward recovery).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered.
//! Safety: the steps of a saga that are in effect are always its first ones, because steps are done one after another and
//! compensated in reverse order. A saga that has ended has all of its steps in effect, or none. Each step and each compensation
//! takes effect at most once.
//! This holds because the orchestrator logs how far it is before it asks for the next step, so a crash hides at most one step
//! from it. It logs that it gives up before the first compensation leaves, and never goes forward again. A step without an
//! answer may have been done, or may still arrive, so it is compensated as well. A participant that is told to compensate a
//! step that it does not know logs that, and refuses the step when it comes.
//! Liveness: every saga ends. Needs: nodes that come back, messages that arrive, and compensations that cannot fail.
//! Departures: after a crash the orchestrator goes on where it was, while backward recovery in the paper compensates the saga. It
//! goes back only if a step is refused, or not answered. The log of the paper's database shows whether a step has committed. Here
//! the steps are at other nodes, so a step without an answer is compensated too, and participants remember every step.
//! Omitted: savepoints, from which a failed step could be tried again; steps in parallel; choreography, where each participant
//! calls the next one; forgetting sagas that have ended.
//! Cost: 2 message delays and 2 messages for each step.
//! Boundary: a saga is not isolated. Others see its steps before it has ended, and may act on what is compensated later (the
//! trace `refused_for_a_seat_that_comes_back`).
//! Read next: `Saga::compensate`, then the trace `payment_fails_at_step_3`.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use super::Name;

/// A step of a saga: the one at that place, counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Step(pub Name, pub usize);

impl fmt::Debug for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "step {} of {:?}", self.1 + 1, self.0)
    }
}

/// How a saga ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// All of its steps are done.
    Completed,
    /// None of them is in effect.
    Compensated,
}

/// How far a saga is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// So many of its steps are done.
    Forward(usize),
    /// It has failed, and so many of its steps, the first ones, may still be in effect.
    Back(usize),
    /// It has ended.
    Ended(Outcome),
}

/// What has become of a step at its participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Status {
    /// It is done, and in effect.
    Done,
    /// It was not possible, and will not be done when it is asked for again.
    Refused,
    /// It was compensated, or will not be done because the compensation came first.
    Compensated,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included.
    pub nodes: Vec<NodeId>,
    /// How many units this node has. Each step takes one.
    pub units: u64,
    /// After how long an orchestrator repeats what was not answered, and after as long again gives the saga up.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To a participant: do this step.
    Do(Step),
    /// To a participant: undo this step, or never do it.
    Compensate(Step),
    /// To the orchestrator: this has become of the step.
    Answer(Step, Status),
}

/// The timer of an orchestrator: some participant has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Retry;

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Of an orchestrator: a saga of that number begins, with a step at each of these nodes.
    Begun(u64, Vec<NodeId>),
    /// The saga is now so far.
    Reached(u64, Phase),
    /// Of a participant: this has become of a step, and so many units are taken now.
    Step(Step, Status, u64),
}

/// A saga at its orchestrator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Course {
    /// The participant of each step.
    pub steps: Vec<NodeId>,
    /// How far it is.
    pub phase: Phase,
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    sagas: SortedMap<u64, Course>,
    steps: SortedMap<Step, Status>,
    taken: u64,
}

impl Durable {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Begun(number, steps) => {
                self.sagas.insert(number, Course { steps, phase: Phase::Forward(0) });
            }
            Record::Reached(number, phase) => {
                if let Some(saga) = self.sagas.get_mut(&number) {
                    saga.phase = phase;
                }
            }
            Record::Step(step, status, taken) => {
                self.steps.insert(step, status);
                self.taken = taken;
            }
        }
    }
}

/// Who waits for a saga, and whether its last message was repeated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Waiting {
    /// None after a crash: the client has lost its connection.
    client: Option<RequestId>,
    is_repeated: bool,
}

/// A node: an orchestrator for its clients, and a participant for the others.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Saga {
    /// As on the disk. Only of compensations the disk may know fewer, and then they are asked for again.
    durable: Durable,
    /// The sagas of this node that have not ended.
    open: SortedMap<u64, Waiting>,
}

impl Saga {
    /// The sagas of this node, by number.
    pub fn sagas(&self) -> &SortedMap<u64, Course> {
        &self.durable.sagas
    }

    /// What has become of the steps that this node was asked for.
    pub fn steps(&self) -> &SortedMap<Step, Status> {
        &self.durable.steps
    }

    /// How many units of this node are taken.
    pub fn taken(&self) -> u64 {
        self.durable.taken
    }

    /// Whether all sagas of this node have ended.
    pub fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Self>) {
        self.durable.apply(record.clone());
        out.persist(record);
    }

    // The orchestrator.

    fn begin(
        &mut self,
        config: &Config,
        client: RequestId,
        steps: Vec<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        let number = self.sagas().len() as u64 + 1;
        let is_participant = |node: &NodeId| *node != config.me && config.nodes.contains(node);
        if steps.is_empty() || !steps.iter().all(is_participant) {
            return out.reply(client, None);
        }
        if self.open.is_empty() {
            out.arm(Retry, config.reply_timeout.clone());
        }
        self.persist(Record::Begun(number, steps), out);
        self.open.insert(number, Waiting { client: Some(client), is_repeated: false });
        self.go_on(config, number, out);
    }

    /// Sends the message that a saga waits to have answered, or ends it if there is none.
    fn go_on(&mut self, config: &Config, number: u64, out: &mut Out<'_, Self>) {
        let Some(Course { steps, phase }) = self.sagas().get(&number) else { return };
        let step = |place| Step(Name { of: config.me, number }, place);
        match *phase {
            Phase::Forward(done) if done < steps.len() => {
                out.send(steps[done], Message::Do(step(done)));
            }
            Phase::Forward(_) => self.end(config, number, Outcome::Completed, out),
            Phase::Back(0) => self.end(config, number, Outcome::Compensated, out),
            Phase::Back(left) if config.mutants.has("compensates_all_at_once") => {
                for (place, node) in steps.iter().enumerate().take(left) {
                    out.send(*node, Message::Compensate(step(place)));
                }
            }
            // The last step first, so that no step is in effect without those that it builds on.
            Phase::Back(left) => {
                out.send(steps[left - 1], Message::Compensate(step(left - 1)));
            }
            Phase::Ended(_) => {}
        }
    }

    fn end(&mut self, config: &Config, number: u64, outcome: Outcome, out: &mut Out<'_, Self>) {
        let client = self.open.remove(&number).and_then(|waiting| waiting.client);
        let answer = client.map(|client| (client, Some((Name { of: config.me, number }, outcome))));
        if config.mutants.has("answers_before_durable")
            && let Some((client, answer)) = answer
        {
            out.reply_early(client, answer);
        }
        self.persist(Record::Reached(number, Phase::Ended(outcome)), out);
        if !config.mutants.has("answers_before_durable")
            && let Some((client, answer)) = answer
        {
            out.reply(client, answer);
        }
    }

    /// Gives a saga up. So many of its steps may be in effect, or may come into effect if nothing is done about them.
    fn compensate(&mut self, config: &Config, number: u64, steps: usize, out: &mut Out<'_, Self>) {
        let record = Record::Reached(number, Phase::Back(steps));
        if config.mutants.has("forgets_that_it_gave_up") {
            self.durable.apply(record);
        } else {
            // Without this record, a crash would turn the saga forward again, while compensations are under way.
            self.persist(record, out);
        }
        self.go_on(config, number, out);
    }

    fn on_answer(&mut self, config: &Config, answer: (Step, Status), out: &mut Out<'_, Self>) {
        let (Step(Name { of, number }, place), status) = answer;
        let Some(saga) = self.durable.sagas.get_mut(&number).filter(|_| of == config.me) else {
            return;
        };
        match (saga.phase, status) {
            (Phase::Forward(done), Status::Done) if done == place => {
                let record = Record::Reached(number, Phase::Forward(done + 1));
                if config.mutants.has("logs_no_progress") {
                    self.durable.apply(record);
                } else {
                    self.persist(record, out);
                }
            }
            (Phase::Forward(done), Status::Refused | Status::Compensated) if done == place => {
                return self.compensate(config, number, done, out);
            }
            // A late answer to the request to do it says that it is done, and does not count.
            (Phase::Back(left), Status::Refused | Status::Compensated) if left == place + 1 => {
                saga.phase = Phase::Back(place);
            }
            _ => return,
        }
        if let Some(waiting) = self.open.get_mut(&number) {
            waiting.is_repeated = false;
        }
        self.go_on(config, number, out);
    }

    fn retry(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let open: Vec<(u64, Waiting)> =
            self.open.iter().map(|(number, it)| (*number, *it)).collect();
        for (number, waiting) in open {
            let phase = self.sagas().get(&number).map(|saga| saga.phase);
            if let (Some(Phase::Forward(done)), true) = (phase, waiting.is_repeated) {
                // The step that was not answered may be done.
                let in_doubt = usize::from(!config.mutants.has("trusts_silence"));
                self.compensate(config, number, done + in_doubt, out);
                continue;
            }
            self.open.insert(number, Waiting { is_repeated: true, ..waiting });
            self.go_on(config, number, out);
        }
        if !self.open.is_empty() {
            out.arm(Retry, config.reply_timeout.clone());
        }
    }

    // A participant.

    fn on_do(&mut self, config: &Config, from: NodeId, step: Step, out: &mut Out<'_, Self>) {
        let known = self.steps().get(&step).copied();
        let known = known.filter(|it| *it != Status::Done || !config.mutants.has("does_it_again"));
        let status = known.unwrap_or_else(|| {
            let taken = self.taken();
            if taken < config.units {
                self.persist(Record::Step(step, Status::Done, taken + 1), out);
                return Status::Done;
            }
            // A copy of this request may come when there are units again, and the saga is over.
            if !config.mutants.has("forgets_a_refusal") {
                self.persist(Record::Step(step, Status::Refused, taken), out);
            }
            Status::Refused
        });
        out.send(from, Message::Answer(step, status));
    }

    fn on_compensate(
        &mut self,
        config: &Config,
        from: NodeId,
        step: Step,
        out: &mut Out<'_, Self>,
    ) {
        let (known, taken) = (self.steps().get(&step).copied(), self.taken());
        match known {
            Some(Status::Done) => {
                self.persist(Record::Step(step, Status::Compensated, taken - 1), out);
            }
            Some(Status::Compensated) if config.mutants.has("compensates_again") => {
                let taken = taken.saturating_sub(1);
                self.persist(Record::Step(step, Status::Compensated, taken), out);
            }
            None if !config.mutants.has("forgets_an_early_compensation") => {
                self.persist(Record::Step(step, Status::Compensated, taken), out);
            }
            _ => {}
        }
        out.send(from, Message::Answer(step, Status::Compensated));
    }
}

impl Protocol for Saga {
    type Config = Config;
    type Message = Message;
    type Timer = Retry;
    type Record = Record;
    type Durable = Durable;
    /// Take a unit at each of these nodes, one after another. A node may be there more than once.
    type Request = Vec<NodeId>;
    /// None if there is no such saga: it has no steps, or one at a node that is no participant.
    type Response = Option<(Name, Outcome)>;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let has_ended = |saga: &Course| matches!(saga.phase, Phase::Ended(_));
        let open = durable.sagas.iter().filter(|(_, saga)| !has_ended(saga));
        let open: SortedMap<u64, Waiting> =
            open.map(|(number, _)| (*number, Waiting::default())).collect();
        let mut node = Saga { durable, open };
        if config.mutants.has("leaves_sagas_half_done") {
            node.open.clear();
        }
        let numbers: Vec<u64> = node.open.keys().copied().collect();
        if !numbers.is_empty() {
            out.arm(Retry, config.reply_timeout.clone());
        }
        numbers.into_iter().for_each(|number| node.go_on(config, number, out));
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.begin(config, id, request, out),
            Input::Fire(Retry) => self.retry(config, out),
            Input::Deliver { from, message } => match message {
                Message::Do(step) => self.on_do(config, from, step, out),
                Message::Compensate(step) => self.on_compensate(config, from, step, out),
                Message::Answer(step, status) => self.on_answer(config, (step, status), out),
            },
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let open = self.open.keys().filter_map(|number| {
            let Course { steps, phase } = self.sagas().get(number)?;
            Some(match phase {
                Phase::Forward(done) => {
                    format!("saga {number}: {done} of {} steps done", steps.len())
                }
                Phase::Back(left) => format!("saga {number}: {left} steps to compensate"),
                Phase::Ended(outcome) => format!("saga {number}: {outcome:?}"),
            })
        });
        let mut words: Vec<String> = open.collect();
        if self.taken() > 0 {
            words.push(format!("{} units taken", self.taken()));
        }
        if words.is_empty() { "idle".to_owned() } else { words.join(", ") }
    }
}
