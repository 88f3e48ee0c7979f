//! Rate limiters: six ways to admit a limited number of requests in a window of time, and a quota that several gateways share.
//!
//! Source: Turner, "New directions in communications (or which way to the information age?)", 1986 (leaky bucket); ITU-T
//! recommendation I.371 (GCRA); RFC 2697 (token bucket). The windows and the quota in batches are common practice.
//! Model: asynchronous; messages are lost, repeated and reordered; nodes crash, restart and pause. Time is the number of ticks of
//! the limiter's clock, so the limit is only as right as that clock.
//! Safety: with a limit of L requests in a window of L·T ticks, in any d ticks a token bucket and GCRA admit at most L + d/T, and
//! a leaky bucket 1 + d/T. In any span of a window's length, a sliding log admits at most L, a sliding counter 2L − 1, and a
//! fixed window 2L. Each gateway adds at most one batch. Without gateways, a request is refused only if it would break the
//! bound, if a leaky bucket is full, or if the windows that are counted have admitted L.
//! Liveness: every request is admitted or refused. Needs: messages that arrive.
//! Departures: a limiter keeps nothing on disk, so it starts as if it had just used up its limit. The size of a bucket is the
//! limit of a window. Each request has a unique number, by which a gateway names its request for a batch. The sliding counter
//! includes the new request in its estimate. For gateways a leaky bucket has no queue: it grants one permit or none.
//! Omitted: a limit for each user; requests of different weights; giving back permits that a gateway does not use. The permits
//! of a lost or repeated grant are wasted.
//! Cost: no message at the limiter. At a gateway, 2 message delays and 2 messages for each batch.
//! Boundary: a fixed window admits twice its limit around the edge between two windows (the trace `twice_the_limit`).
//! Read next: `Meter::admit`, then the trace `a_burst_at_the_edge`.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId};

/// How a limiter decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// Tokens flow into a bucket of limited size, and each request takes one.
    TokenBucket,
    /// Requests wait in a queue of limited size, and leave it at even intervals.
    LeakyBucket,
    /// A counter that is reset at the start of each window.
    FixedWindow,
    /// The times of the requests of the last window.
    SlidingLog,
    /// The counters of this window and of the previous one, weighted by the overlap.
    SlidingCounter,
    /// The generic cell rate algorithm: a token bucket in one timestamp.
    Gcra,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node: the limiter, or else a gateway.
    pub me: NodeId,
    /// The limiter.
    pub limiter: NodeId,
    /// How it decides.
    pub algorithm: Algorithm,
    /// L: the requests of one window; at least 1.
    pub limit: u64,
    /// T: the ticks for one request; at least 1.
    pub spacing: u64,
    /// How many permits a gateway asks for at a time.
    pub batch: u64,
    /// The time between two ticks.
    pub tick: Duration,
    /// After how long a gateway asks again.
    pub retry: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the limiter: I need permits, first of all for the request of this number.
    Take(u32),
    /// From the limiter: for that request, so many permits. There may be none.
    Grant(u32, u64),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of the limiter: its clock advances.
    Tick,
    /// Of a gateway: there was no answer.
    Retry,
}

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// It may pass.
    Admitted,
    /// It is over the limit.
    Refused,
}

/// What an algorithm remembers. Times are ticks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Meter {
    /// A token is worth `spacing` of credit, and each tick adds one.
    TokenBucket {
        credit: u64,
        updated: u64,
    },
    LeakyBucket {
        next: u64,
    },
    FixedWindow {
        window: u64,
        count: u64,
    },
    SlidingLog {
        times: VecDeque<u64>,
    },
    SlidingCounter {
        window: u64,
        count: u64,
        previous: u64,
    },
    /// The theoretical arrival time: when the next request would be due if all had come at even intervals.
    Gcra {
        due: u64,
    },
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RateLimiter {
    /// None at a gateway.
    meter: Option<Meter>,
    /// Of the limiter: the ticks since it started.
    now: u64,
    /// Of a gateway: the permits that it has left.
    permits: u64,
    /// The requests that wait, in a leaky bucket or for a grant, with their numbers.
    queue: VecDeque<(RequestId, u32)>,
    /// How many permits it has given out since it started, for people to see.
    given: u64,
}

impl Config {
    /// The length of a window, in ticks.
    pub fn window(&self) -> u64 {
        self.limit * self.spacing
    }
}

impl Meter {
    /// A meter at tick 0 that has just admitted `used` requests.
    fn new(config: &Config, used: u64) -> Self {
        let spent = used * config.spacing;
        match config.algorithm {
            Algorithm::TokenBucket => {
                Meter::TokenBucket { credit: config.window() - spent, updated: 0 }
            }
            Algorithm::LeakyBucket => Meter::LeakyBucket { next: spent.min(config.spacing) },
            Algorithm::FixedWindow => Meter::FixedWindow { window: 0, count: used },
            Algorithm::SlidingLog => Meter::SlidingLog { times: (0..used).map(|_| 0).collect() },
            Algorithm::SlidingCounter => {
                Meter::SlidingCounter { window: 0, count: used, previous: 0 }
            }
            Algorithm::Gcra => Meter::Gcra { due: spent },
        }
    }

    /// Whether one more request may pass now. If so, it is counted.
    fn admit(&mut self, config: &Config, now: u64) -> bool {
        let Config { limit, spacing, mutants, .. } = *config;
        let length = config.window();
        match self {
            Meter::TokenBucket { credit, updated } => {
                let size = if mutants.has("bucket_of_any_size") { u64::MAX } else { length };
                (*credit, *updated) = (size.min(*credit + now - *updated), now);
                let admits = *credit >= spacing;
                *credit -= if admits { spacing } else { 0 };
                admits
            }
            Meter::LeakyBucket { next } => {
                let admits = now >= *next;
                if admits {
                    *next = spacing + if mutants.has("catches_up") { *next } else { now };
                }
                admits
            }
            Meter::FixedWindow { window, count } => {
                if now / length > *window + u64::from(mutants.has("resets_every_other_window")) {
                    (*window, *count) = (now / length, 0);
                }
                let admits = *count < limit;
                *count += u64::from(admits);
                admits
            }
            Meter::SlidingLog { times } => {
                times.retain(|time| time + length > now);
                let admits = (times.len() as u64) < limit;
                if admits || mutants.has("logs_refused_requests") {
                    times.push_back(now);
                }
                admits
            }
            Meter::SlidingCounter { window, count, previous } => {
                if now / length > *window {
                    *previous = if now / length == *window + 1 { *count } else { 0 };
                    (*window, *count) = (now / length, 0);
                }
                // This assumes that the requests of the previous window were spread evenly over it.
                let overlap = length - now % length;
                let admits = *previous * overlap + (*count + 1) * length <= limit * length;
                *count += u64::from(admits);
                admits
            }
            Meter::Gcra { due } => {
                let admits = *due <= now + (limit - 1) * spacing;
                if admits {
                    let idle_counts = mutants.has("saves_up_idle_time");
                    *due = spacing + if idle_counts { *due } else { now.max(*due) };
                }
                admits
            }
        }
    }
}

impl RateLimiter {
    /// The ticks since the limiter started. None at a gateway.
    pub fn now(&self) -> Option<u64> {
        self.meter.as_ref().map(|_| self.now)
    }

    /// The permits that a gateway has left.
    pub fn permits(&self) -> u64 {
        self.permits
    }

    /// How many permits it has given to requests and to gateways since it started.
    pub fn given(&self) -> u64 {
        self.given
    }

    /// How many requests wait.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Takes one permit: from the meter, or from what a gateway was granted.
    fn take(&mut self, config: &Config) -> bool {
        let has_one = match &mut self.meter {
            Some(meter) => meter.admit(config, self.now),
            None => self.permits.checked_sub(1).map(|left| self.permits = left).is_some(),
        };
        self.given += u64::from(has_one);
        has_one
    }

    fn on_request(&mut self, config: &Config, id: RequestId, number: u32, out: &mut Out<'_, Self>) {
        let has_room = (self.queue.len() as u64) < config.limit;
        if self.queue.is_empty() && self.take(config) {
            out.reply(id, Verdict::Admitted);
        } else if self.meter.is_none() {
            self.queue.push_back((id, number));
            if self.queue.len() == 1 {
                self.ask_for_permits(config, out);
            }
        } else if config.algorithm == Algorithm::LeakyBucket && has_room {
            self.queue.push_back((id, number));
        } else {
            out.reply(id, Verdict::Refused);
        }
    }

    /// Admits the requests that wait, as far as there are permits.
    fn drain(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        while let Some(&(id, _)) = self.queue.front()
            && self.take(config)
        {
            self.queue.pop_front();
            out.reply(id, Verdict::Admitted);
        }
    }

    fn ask_for_permits(&self, config: &Config, out: &mut Out<'_, Self>) {
        let Some(&(_, number)) = self.queue.front() else { return out.disarm(Timer::Retry) };
        out.send(config.limiter, Message::Take(number));
        if !config.mutants.has("asks_only_once") {
            out.arm(Timer::Retry, config.retry..config.retry);
        }
    }

    /// A grant answers the request that it names, so no second grant for that is used. This is why a gateway never has more than
    /// one batch.
    fn on_grant(&mut self, config: &Config, number: u32, permits: u64, out: &mut Out<'_, Self>) {
        let is_awaited = self.queue.front().is_some_and(|(_, first)| *first == number);
        if !is_awaited && !config.mutants.has("uses_every_grant") {
            return;
        }
        self.permits += permits;
        if permits == 0 {
            self.queue.drain(..).for_each(|(id, _)| out.reply(id, Verdict::Refused));
        }
        self.drain(config, out);
        self.ask_for_permits(config, out);
    }
}

impl Protocol for RateLimiter {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = ();
    type Durable = ();
    /// The number of the request. No two have the same.
    type Request = u32;
    type Response = Verdict;

    fn fold(_: &mut (), _: u64, _: ()) {}

    fn recover(config: &Config, _: (), out: &mut Out<'_, Self>) -> Self {
        // The limiter cannot know what it admitted just before a crash.
        let used = if config.mutants.has("starts_with_its_full_limit") { 0 } else { config.limit };
        let meter = (config.me == config.limiter).then(|| Meter::new(config, used));
        if meter.is_some() {
            out.arm(Timer::Tick, config.tick..config.tick);
        }
        RateLimiter { meter, now: 0, permits: 0, queue: VecDeque::new(), given: 0 }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.on_request(config, id, request, out),
            Input::Fire(Timer::Tick) => {
                self.now += 1;
                out.arm(Timer::Tick, config.tick..config.tick);
                self.drain(config, out);
            }
            Input::Fire(Timer::Retry) => self.ask_for_permits(config, out),
            Input::Deliver { from, message: Message::Take(number) } => {
                let permits = (0..config.batch).take_while(|_| self.take(config)).count();
                out.send(from, Message::Grant(number, permits as u64));
            }
            Input::Deliver { message: Message::Grant(number, permits), .. } => {
                self.on_grant(config, number, permits, out);
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let meter = match &self.meter {
            None => format!("permits={}", self.permits),
            Some(Meter::TokenBucket { credit, updated }) => format!("credit={credit} at {updated}"),
            Some(Meter::LeakyBucket { next }) => format!("next={next}"),
            Some(Meter::FixedWindow { window, count }) => format!("window={window} count={count}"),
            Some(Meter::SlidingLog { times }) => format!("admitted at {times:?}"),
            Some(Meter::SlidingCounter { window, count, previous }) => {
                format!("window={window} count={count} previous={previous}")
            }
            Some(Meter::Gcra { due }) => format!("due={due}"),
        };
        if self.queue.is_empty() { meter } else { format!("{meter} waiting={}", self.queue.len()) }
    }
}
