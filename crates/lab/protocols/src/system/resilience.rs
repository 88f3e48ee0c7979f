//! Resilience patterns: a caller balances its load, retries with backoff and jitter, and spares an overloaded server.
//!
//! Source: Nygard, "Release It!", 2007 (timeout, circuit breaker, bulkhead); Brooker, "Exponential backoff and jitter", 2015
//! (full jitter); Mitzenmacher, "The power of two choices in randomized load balancing", 2001; Mirrokni, Thorup and
//! Zadimoghaddam, "Consistent hashing with bounded loads", 2018.
//! Model: asynchronous; messages are lost, repeated and reordered; nodes crash, restart and pause, and their clocks may be wrong.
//! A server works on one attempt at a time, has a queue without a bound, and does not know when a caller has given up.
//! Safety: a call has a limited number of attempts, and the longest pause between them doubles, four times at most. After some
//! failures in a row a server gets no attempt until the breaker has cooled down, and then one at a time until one succeeds. A
//! caller has a limited number of attempts under way to each server, and rejects a call only if no server may be called. Each
//! attempt goes to a server that the balancer's rule allows. With high probability, retries do not all wait equally long.
//! Liveness: every call ends, and no breaker stays open. Needs: timers that fire.
//! Departures: the load of a server is what this caller has under way to it. The ring has one point for each server, and a call
//! that was placed never moves. Jitter picks one of a few evenly spaced pauses. Each call has a unique number.
//! Omitted: errors other than timeouts; breakers that count a failure rate; retry budgets, hedging, deadlines that travel with
//! a call, and load shedding at the server.
//! Cost: 2 message delays and 2 messages for each attempt.
//! Boundary: a call that is retried may be executed twice (the trace `a_retry_is_executed_twice`).
//! Read next: `Resilience::attempt` and `Breaker::after`, then the trace `the_breaker_opens`.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use crate::placement::hash;

/// How often the backoff doubles, at most.
const DOUBLINGS_MAX: u32 = 4;

/// How a caller picks one of the servers that it may call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balancer {
    /// The next after the one that it picked last.
    RoundRobin,
    /// The one with the fewest attempts under way.
    LeastConnections,
    /// The less busy of two random ones.
    TwoChoices,
    /// The first on the ring after the call's key whose load stays within 5/4 of the average, rounded up.
    BoundedHash,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node: a server, or else a caller.
    pub me: NodeId,
    /// The servers, in rising order.
    pub servers: Vec<NodeId>,
    /// How a server is picked.
    pub balancer: Balancer,
    /// How long a server works on an attempt.
    pub work: Duration,
    /// After how long an attempt has failed.
    pub timeout: Duration,
    /// The most attempts of a call.
    pub attempts_max: u32,
    /// The longest pause before the first retry. It doubles with each further one, four times at most.
    pub backoff: Duration,
    /// Among how many pauses a retry picks one; 1 for no jitter.
    pub jitter: u32,
    /// After how many failures in a row a breaker opens. None: there are no breakers.
    pub failures_max: Option<u32>,
    /// How long a breaker stays open.
    pub cool_down: Duration,
    /// The most attempts under way to one server. None: there are no bulkheads.
    pub bulkhead: Option<usize>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What a user asks of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The number of the call. No two have the same.
    pub call: u32,
    /// What it is about, for consistent hashing.
    pub key: u64,
}

/// How a call ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// A server has answered in time.
    Succeeded,
    /// The last attempt has timed out. The call may have been executed.
    TimedOut,
    /// Breakers and bulkheads allowed no attempt, or no further one. An earlier attempt may have been executed.
    Rejected,
}

/// What nodes send each other, with the numbers of the call and of its attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To a server: execute this.
    Call(u32, u32),
    /// From a server: it is executed.
    Reply(u32, u32),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of a server: it has executed the first attempt of its queue.
    Work,
    /// Of a caller: the attempt of this call has failed.
    Timeout(u32),
    /// Of a caller: the pause of this call is over.
    Backoff(u32),
    /// Of a caller: the breaker for this server has been open long enough.
    CoolDown(NodeId),
}

/// What a caller thinks of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Breaker {
    /// Attempts pass. So many have failed in a row.
    Closed(u32),
    /// No attempt passes.
    Open,
    /// One attempt may pass, as a probe.
    HalfOpen,
    /// The attempt of this call is the probe.
    Probing(u32),
}

/// What a call waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The reply of this server.
    Sent(NodeId),
    /// The end of this pause.
    Pauses(Duration),
}

/// A call that has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Call {
    id: RequestId,
    key: u64,
    /// How many attempts were sent.
    pub attempts: u32,
    /// What it waits for.
    pub phase: Phase,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Resilience {
    /// Of a caller, by their numbers.
    calls: SortedMap<u32, Call>,
    /// Of a caller: one for each server.
    breakers: SortedMap<NodeId, Breaker>,
    /// Of a caller: the server that it picked last.
    last: NodeId,
    /// Of a server: the caller, the call and the attempt of all that waits.
    queue: VecDeque<(NodeId, u32, u32)>,
    /// Of a server: the last of those that it has executed.
    executed: Option<(u32, u32)>,
}

impl Breaker {
    /// The breaker after an attempt of a call has ended. Once it has opened, only the probe counts.
    fn after(self, config: &Config, call: u32, has_succeeded: bool) -> Breaker {
        let Some(failures_max) = config.failures_max else { return self };
        match self {
            Breaker::Closed(_) if has_succeeded && config.mutants.has("counts_old_failures") => {
                self
            }
            Breaker::Closed(_) if has_succeeded => Breaker::Closed(0),
            Breaker::Closed(failures) if failures + 1 < failures_max => {
                Breaker::Closed(failures + 1)
            }
            Breaker::Closed(_) => Breaker::Open,
            Breaker::Probing(probe) if probe == call && has_succeeded => Breaker::Closed(0),
            Breaker::Probing(probe) if probe == call => Breaker::Open,
            Breaker::Open | Breaker::HalfOpen | Breaker::Probing(_) => self,
        }
    }
}

impl Resilience {
    /// The calls of a caller that have not ended, by their numbers.
    pub fn calls(&self) -> &SortedMap<u32, Call> {
        &self.calls
    }

    /// The breakers of a caller. A server has none.
    pub fn breakers(&self) -> &SortedMap<NodeId, Breaker> {
        &self.breakers
    }

    /// How many attempts a server has yet to execute.
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The call and the attempt that a server has executed last.
    pub fn executed(&self) -> Option<(u32, u32)> {
        self.executed
    }

    /// Sends the next attempt of a call. If no server may be called, the call fails immediately: that is what sheds load.
    fn attempt(&mut self, config: &Config, number: u32, call: Call, out: &mut Out<'_, Self>) {
        let skips = call.attempts > 0 && config.mutants.has("retries_skip_the_bulkhead");
        let room = config.bulkhead.filter(|_| !skips).unwrap_or(usize::MAX);
        let load =
            |server| self.calls.values().filter(|it| it.phase == Phase::Sent(server)).count();
        let usable: Vec<(NodeId, usize)> = (self.breakers.iter())
            .filter(|(_, breaker)| matches!(breaker, Breaker::Closed(_) | Breaker::HalfOpen))
            .map(|(server, _)| (*server, load(*server)))
            .filter(|(_, load)| *load < room)
            .collect();
        let Some(server) = self.pick(config, &usable, call.key, out) else {
            return self.end(number, call, Outcome::Rejected, out);
        };
        self.last = server;
        if self.breakers[&server] == Breaker::HalfOpen && !config.mutants.has("probes_with_all") {
            self.breakers.insert(server, Breaker::Probing(number));
        }
        let attempts = call.attempts + 1;
        self.calls.insert(number, Call { attempts, phase: Phase::Sent(server), ..call });
        out.send(server, Message::Call(number, attempts));
        out.arm(Timer::Timeout(number), config.timeout..config.timeout);
    }

    /// One of the servers that may be called. Each comes with its load.
    fn pick(
        &self,
        config: &Config,
        usable: &[(NodeId, usize)],
        key: u64,
        out: &mut Out<'_, Self>,
    ) -> Option<NodeId> {
        let (count, all) = (usable.len(), usable.iter().copied());
        let picked = match config.balancer {
            _ if count < 2 => usable.first().copied(),
            Balancer::RoundRobin => all.min_by_key(|(server, _)| (*server <= self.last, *server)),
            Balancer::LeastConnections => all.min_by_key(|(_, load)| *load),
            Balancer::TwoChoices => {
                let first = out.choose(count as u32) as usize;
                let second = (first + 1 + out.choose(count as u32 - 1) as usize) % count;
                let second = if config.mutants.has("has_one_choice") { first } else { second };
                [usable[first], usable[second]].into_iter().min_by_key(|(_, load)| *load)
            }
            Balancer::BoundedHash => {
                let total: usize = all.clone().map(|(_, load)| load).sum();
                let capacity = (5 * (total + 1)).div_ceil(4 * count);
                all.filter(|(_, load)| *load < capacity || config.mutants.has("ignores_the_bound"))
                    .min_by_key(|(server, _)| hash(server.0).wrapping_sub(hash(!key)))
            }
        };
        picked.map(|(server, _)| server)
    }

    /// Tells the breaker how the attempt of a call has ended, and ends the call or has it pause.
    fn on_attempt_ended(
        &mut self,
        config: &Config,
        number: u32,
        has_succeeded: bool,
        out: &mut Out<'_, Self>,
    ) {
        let Some(&call) = self.calls.get(&number) else { return };
        let Phase::Sent(server) = call.phase else { return };
        let before = self.breakers[&server];
        let after = before.after(config, number, has_succeeded);
        self.breakers.insert(server, after);
        if after == Breaker::Open && before != after && !config.mutants.has("stays_open") {
            out.arm(Timer::CoolDown(server), config.cool_down..config.cool_down);
        }
        if has_succeeded {
            out.disarm(Timer::Timeout(number));
            return self.end(number, call, Outcome::Succeeded, out);
        }
        if call.attempts >= config.attempts_max && !config.mutants.has("retries_without_end") {
            return self.end(number, call, Outcome::TimedOut, out);
        }
        // Calls that failed together would come back together without jitter, and fail again.
        let doublings = if config.mutants.has("does_not_double") { 0 } else { call.attempts - 1 };
        let longest = config.backoff * (1 << doublings.min(DOUBLINGS_MAX));
        let steps = if config.mutants.has("no_jitter") { 1 } else { config.jitter };
        let pause = longest * (out.choose(steps) + 1) / steps;
        self.calls.insert(number, Call { phase: Phase::Pauses(pause), ..call });
        out.arm(Timer::Backoff(number), pause..pause);
    }

    fn end(&mut self, number: u32, call: Call, outcome: Outcome, out: &mut Out<'_, Self>) {
        self.calls.remove(&number);
        out.reply(call.id, outcome);
    }

    fn on_work(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Some((caller, call, attempt)) = self.queue.pop_front() else { return };
        self.executed = Some((call, attempt));
        out.send(caller, Message::Reply(call, attempt));
        if !self.queue.is_empty() {
            out.arm(Timer::Work, config.work..config.work);
        }
    }
}

impl Protocol for Resilience {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = ();
    type Durable = ();
    /// Put to callers.
    type Request = Request;
    type Response = Outcome;

    fn fold(_: &mut (), _: u64, _: ()) {}

    fn recover(config: &Config, _: (), _: &mut Out<'_, Self>) -> Self {
        let mut node = Resilience::default();
        if !config.servers.contains(&config.me) {
            node.breakers.extend(config.servers.iter().map(|server| (*server, Breaker::Closed(0))));
        }
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request: Request { call, key } } => {
                let phase = Phase::Pauses(Duration::ZERO);
                self.attempt(config, call, Call { id, key, attempts: 0, phase }, out);
            }
            Input::Deliver { from, message: Message::Call(call, attempt) } => {
                if self.queue.is_empty() {
                    out.arm(Timer::Work, config.work..config.work);
                }
                self.queue.push_back((from, call, attempt));
            }
            // The reply to an attempt that has timed out is dropped, as it is when a connection was closed.
            Input::Deliver { from, message: Message::Reply(number, attempt) } => {
                if self.calls.get(&number).is_some_and(|call| call.attempts == attempt) {
                    self.on_attempt_ended(config, number, true, out);
                } else if config.mutants.has("trusts_a_late_reply")
                    && self.breakers.get(&from) == Some(&Breaker::Open)
                {
                    self.breakers.insert(from, Breaker::HalfOpen);
                }
            }
            Input::Fire(Timer::Work) => self.on_work(config, out),
            Input::Fire(Timer::Timeout(number)) => {
                self.on_attempt_ended(config, number, false, out)
            }
            Input::Fire(Timer::Backoff(number)) => {
                if let Some(&call) = self.calls.get(&number) {
                    self.attempt(config, number, call, out);
                }
            }
            Input::Fire(Timer::CoolDown(server)) => {
                self.breakers.insert(server, Breaker::HalfOpen);
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        if self.breakers.is_empty() {
            return format!("{} queued", self.queue.len());
        }
        let breakers = self.breakers.iter().map(|(server, breaker)| match breaker {
            Breaker::Closed(_) => String::new(),
            Breaker::Open => format!(", {server} open"),
            Breaker::HalfOpen | Breaker::Probing(_) => format!(", {server} half open"),
        });
        format!("{} calls{}", self.calls.len(), breakers.collect::<String>())
    }
}
