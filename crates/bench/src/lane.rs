//! One thread of the generator: a single task that drives all its connections.
//!
//! A client is only a count: it has one request in flight, on its connection. It begins the next one when it has its answer,
//! or, in a paced round, when the next one is due. So an operation costs its system calls and little else.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use quorate_core::lock;
use quorate_runtime::alarm::Alarm;

use crate::connection::{Answer, Call, Connection, Request};
use crate::keys::{Random, Values};
use crate::load::{Operation, Plan, Round, Tally};
use crate::pace::Schedule;

/// How long a client that failed waits, so that a node that refuses immediately is not asked a million times.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(5);
/// How often timeouts are checked.
const TICK: Duration = Duration::from_millis(50);
/// A round is measured for so long at least, so that one that is cut short still has a rate.
const MEASURED_MIN: Duration = Duration::from_secs(1);
const ERROR_CHARS_MAX: usize = 120;

/// The connections whose sockets have become ready.
type Woken = Arc<Mutex<Vec<usize>>>;

/// Wakes the lane's task for one connection.
struct Bell {
    connection: usize,
    woken: Woken,
    task: Waker,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        lock(&self.woken).push(self.connection);
        self.task.wake_by_ref();
    }
}

/// One thread's share of a round.
pub(crate) struct Lane {
    plan: Plan,
    round: Arc<Round>,
    values: Values,
    random: Random,
    schedule: Option<Schedule>,
    connections: Vec<Connection>,
    /// The clients of each connection that have no request in flight.
    idle: Vec<usize>,
    /// The connections that have such a client, in the order in which they get requests.
    free: VecDeque<usize>,
    /// The clients that have failed: when each goes on, and with which connection.
    paused: VecDeque<(Instant, usize)>,
    in_flight: usize,
    wakers: Vec<Waker>,
    woken: Woken,
    answers: Vec<Answer>,
    next_tick: Instant,
    tally: Tally,
}

impl Lane {
    pub(crate) fn new(
        plan: Plan,
        round: Arc<Round>,
        thread: usize,
        connections: Vec<Connection>,
    ) -> Self {
        let threads = plan.threads();
        let schedule = |rate| Schedule::new(round.start, rate, thread as u64, threads as u64);
        let mut lane = Lane {
            values: Values::new(plan.value_bytes),
            random: Random::new(thread as u64 + 1),
            schedule: plan.rate.map(schedule),
            idle: vec![0; connections.len()],
            free: VecDeque::new(),
            paused: VecDeque::new(),
            in_flight: 0,
            wakers: Vec::new(),
            woken: Woken::default(),
            answers: Vec::new(),
            next_tick: round.start,
            tally: Tally::new(),
            connections,
            round,
            plan,
        };
        for client in 0..(lane.plan.clients - thread).div_ceil(threads) {
            lane.release(client % lane.connections.len());
        }
        lane
    }

    /// Runs until the round is over and all its operations have ended. An error is of the timer.
    pub(crate) async fn run(mut self) -> io::Result<Tally> {
        let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let bell = |connection| Bell { connection, woken: self.woken.clone(), task: task.clone() };
        self.wakers = (0..self.connections.len()).map(|at| Arc::new(bell(at)).into()).collect();
        let mut alarm = Alarm::new()?;
        let mut numbers = Vec::new();
        poll_fn(|context| match self.turn(&mut numbers) {
            Some(next) => {
                alarm.wake_at(next, context)?;
                Poll::Pending
            }
            None => Poll::Ready(io::Result::Ok(())),
        })
        .await?;
        Ok(self.tally)
    }

    /// Reads answers and sends requests. Returns when the next turn is at the latest, or none at the end.
    fn turn(&mut self, numbers: &mut Vec<usize>) -> Option<Instant> {
        numbers.append(&mut lock(&self.woken));
        self.poll(numbers);
        let now = Instant::now();
        if now >= self.next_tick {
            self.tick(now);
        }
        while let Some((_, number)) = self.paused.pop_front_if(|(until, _)| *until <= now) {
            self.release(number);
        }
        while let Some(begun) = self.next_begin(now).filter(|begun| *begun <= now) {
            let Some(number) = self.take_client() else { break };
            let request = self.request();
            self.connections[number].send(Call { begun, sent: now }, request);
            self.in_flight += 1;
            self.schedule.iter_mut().for_each(Schedule::advance);
            numbers.push(number);
        }
        self.poll(numbers);
        let next_begin = self.next_begin(now);
        if next_begin.is_none() && self.in_flight == 0 {
            return None;
        }
        let next_begin = next_begin.filter(|_| !self.free.is_empty());
        let resumed = self.paused.front().map(|(until, _)| *until);
        [next_begin, resumed, Some(self.next_tick)].into_iter().flatten().min()
    }

    /// Polls these connections, and empties the list.
    fn poll(&mut self, numbers: &mut Vec<usize>) {
        numbers.sort_unstable();
        numbers.dedup();
        for number in numbers.drain(..) {
            let mut context = Context::from_waker(&self.wakers[number]);
            self.connections[number].poll(&mut context, &mut self.answers);
            self.note_answers(number);
        }
    }

    /// When the next operation begins or was due; none when there is no more.
    fn next_begin(&self, now: Instant) -> Option<Instant> {
        let begin = self.schedule.as_ref().map_or(now.max(self.round.start), Schedule::due);
        (begin < self.round.until()).then_some(begin)
    }

    fn tick(&mut self, now: Instant) {
        self.next_tick = now + TICK;
        for number in 0..self.connections.len() {
            self.connections[number].expire(now, self.plan.timeout, &mut self.answers);
            self.note_answers(number);
        }
        let Some(schedule) = &mut self.schedule else { return };
        let lag = now.saturating_duration_since(schedule.due());
        if self.plan.lag_max.is_some_and(|max| lag > max) && now >= self.round.from + MEASURED_MIN {
            self.round.cut_short(now);
        }
        let until = self.round.until();
        if self.round.is_cut_short() || now >= until + self.plan.timeout {
            schedule.skip_until(self.round.from);
            let count = schedule.skip_until(until);
            self.tally.errors("never sent: all clients were busy for too long".into(), count);
        }
    }

    fn take_client(&mut self) -> Option<usize> {
        let number = self.free.pop_front()?;
        self.idle[number] -= 1;
        if self.idle[number] > 0 {
            self.free.push_back(number);
        }
        Some(number)
    }

    fn release(&mut self, number: usize) {
        self.idle[number] += 1;
        if self.idle[number] == 1 {
            self.free.push_back(number);
        }
    }

    fn request(&mut self) -> Request {
        let Lane { plan, random, values, .. } = self;
        let key = plan.keys.key(random.below(plan.keys.count()));
        let is_read = match plan.operation {
            Operation::Put => false,
            Operation::Get => true,
            Operation::Txn => {
                let other = plan.keys.key(random.below(plan.keys.count()));
                return Request::Txn { keys: [key, other], value: values.pick(random) };
            }
            Operation::Mixed { read_share } => random.chance(read_share),
        };
        if is_read {
            Request::Get { key, is_serializable: plan.is_serializable }
        } else {
            Request::Put { key, value: values.pick(random) }
        }
    }

    /// Counts the operations that have just ended on a connection, and frees their clients.
    fn note_answers(&mut self, number: usize) {
        if self.answers.is_empty() {
            return;
        }
        let now = Instant::now();
        while let Some((Call { begun, .. }, outcome)) = self.answers.pop() {
            self.in_flight -= 1;
            match outcome {
                Ok(is_found) => {
                    self.note_success(begun, now, is_found);
                    self.release(number);
                }
                Err(said) => {
                    let shown = said.chars().take(ERROR_CHARS_MAX).filter(|it| !it.is_control());
                    self.tally.errors(shown.collect(), self.round.holds(begun).into());
                    // Another connection may lead to a node that lives.
                    let next = (number + 1) % self.connections.len();
                    self.paused.push_back((now + PAUSE_AFTER_ERROR, next));
                }
            }
        }
    }

    fn note_success(&mut self, begun: Instant, now: Instant, is_found: bool) {
        if self.round.holds(now) {
            self.tally.completed += 1;
            self.round.pulse.beat(now - self.round.from);
        }
        if self.round.holds(begun) {
            let latency = now.saturating_duration_since(begun).as_nanos() as u64;
            let part = |part| (begun - self.round.from).div_duration_f64(part) as usize;
            self.tally.record(latency.max(1), self.plan.window.map(part));
            self.tally.misses += u64::from(!is_found);
        }
    }
}
