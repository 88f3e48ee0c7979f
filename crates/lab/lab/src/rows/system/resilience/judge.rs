//! The judge of a caller. It follows inputs and effects, and keeps its own account of loads and failures.

use std::time::Duration;

use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_protocols::system::resilience::{Balancer, Config, Message, Outcome, Timer};

use crate::check::{applies, checked_if};
use crate::harness::Broken;

/// Among how many pauses a retry must pick for jitter to be judged.
pub(super) const JITTER_MAX: u32 = 32;
/// So many equal pauses in a row have a probability of 32^-9 with that jitter.
const EQUAL_PAUSES: u32 = 10;

/// What a step begins with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Request,
    Message(Message),
    Timer(Timer),
}

/// What a caller does in a step.
#[derive(Clone, Copy)]
pub(super) enum Act {
    /// An attempt of this call, to this server.
    Sends(u32, NodeId),
    Arms(Timer, Duration),
    Answers(Outcome),
}

/// What a caller has done since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Account {
    /// How many attempts each open call has had.
    attempts: SortedMap<u32, u32>,
    /// The server of each call that has an attempt under way.
    under_way: SortedMap<u32, NodeId>,
    /// The failures in a row of each server that has any.
    failures: SortedMap<NodeId, u32>,
    /// The servers with too many failures whose cool-down is over.
    cooled: SortedSet<NodeId>,
    /// The call that probes each of those.
    probes: SortedMap<NodeId, u32>,
    /// The server of the last attempt.
    last: NodeId,
    /// The last pause before a first retry, and how many in a row were as long.
    pauses: (Duration, u32),
}

impl Account {
    /// Judges a step.
    pub(super) fn follow(
        &mut self,
        config: &Config,
        cause: Cause,
        acts: &[Act],
    ) -> Result<(), Broken> {
        let call = match cause {
            Cause::Message(Message::Reply(call, attempt))
                if self.attempts.get(&call) == Some(&attempt) =>
            {
                self.ended(config, call, true);
                Some(call)
            }
            Cause::Timer(Timer::Timeout(call)) => {
                self.ended(config, call, false);
                Some(call)
            }
            Cause::Timer(Timer::Backoff(call)) => Some(call),
            Cause::Timer(Timer::CoolDown(server)) => {
                self.cooled.insert(server);
                None
            }
            _ => None,
        };
        for act in acts {
            match *act {
                Act::Sends(call, server) => self.began(config, cause, call, server)?,
                Act::Arms(Timer::Backoff(call), pause) => self.paused(config, call, pause)?,
                Act::Arms(Timer::CoolDown(server), lasts) if lasts < config.cool_down => {
                    let what = format!(
                        "the breaker of {} for {server} opens for only {lasts:?}",
                        config.me
                    );
                    return Err(Broken::new("breaker", what));
                }
                Act::Arms(..) => {}
                Act::Answers(outcome) => {
                    if outcome == Outcome::Rejected
                        && let Some(server) = self.usable(config).first()
                    {
                        let what = format!("{} rejects a call that {server} could take", config.me);
                        return Err(Broken::new("no_needless_rejection", what));
                    }
                    self.attempts.retain(|open, _| Some(*open) != call);
                }
            }
        }
        Ok(())
    }

    /// Records which checks had something to judge. An exploration takes its steps apart from its checks, so this goes by
    /// what the steps have left.
    pub(super) fn note_subjects(&self, config: &Config) {
        let is_calling = || !self.under_way.is_empty();
        checked_if("attempts", is_calling);
        checked_if("balance", is_calling);
        checked_if("backoff", || self.attempts.values().any(|attempts| *attempts > 1));
        checked_if("breaker", || self.failures.keys().any(|it| self.has_tripped(config, *it)));
        applies("bulkhead", config.bulkhead.is_some(), "With bulkhead=0 there is none.");
        checked_if("bulkhead", is_calling);
    }

    fn ended(&mut self, config: &Config, number: u32, has_succeeded: bool) {
        let Some(server) = self.under_way.remove(&number) else { return };
        if self.has_tripped(config, server) {
            if self.probes.get(&server) != Some(&number) {
                return;
            }
            self.probes.remove(&server);
            self.cooled.remove(&server);
        } else if config.failures_max.is_some() {
            *self.failures.entry(server).or_default() += 1;
        }
        if has_succeeded {
            self.failures.remove(&server);
        }
    }

    fn began(
        &mut self,
        config: &Config,
        cause: Cause,
        number: u32,
        server: NodeId,
    ) -> Result<(), Broken> {
        let (load, me) = (self.load(server), config.me);
        let attempt = self.attempts.get(&number).map_or(1, |earlier| earlier + 1);
        let broken = |claim, why: &str| {
            let what = format!("{me} sends attempt {attempt} of call {number} to {server}, {why}");
            Err(Broken::new(claim, what))
        };
        if attempt > config.attempts_max {
            return broken("attempts", "which is one too many");
        }
        if attempt > 1 && cause != Cause::Timer(Timer::Backoff(number)) {
            return broken("backoff", "before its pause is over");
        }
        if !self.lets_pass(config, server) {
            return broken("breaker", "which has failed too often");
        }
        if config.bulkhead.is_some_and(|most| load >= most) {
            return broken("bulkhead", &format!("and has {load} under way to it already"));
        }
        if !self.is_balanced(config, server) {
            return broken("balance", "against the rule of its balancer");
        }
        if self.has_tripped(config, server) {
            self.probes.insert(server, number);
        }
        self.last = server;
        self.attempts.insert(number, attempt);
        self.under_way.insert(number, server);
        Ok(())
    }

    fn paused(&mut self, config: &Config, call: u32, pause: Duration) -> Result<(), Broken> {
        let retry = self.attempts.get(&call).copied().unwrap_or(0);
        let longest = (1..retry).fold(config.backoff, |it, _| (2 * it).min(16 * config.backoff));
        if !(1..=config.jitter).any(|step| pause == longest * step / config.jitter) {
            let what = format!(
                "retry {retry} of call {call} waits for {pause:?}, which is none of the pauses up to {longest:?}"
            );
            return Err(Broken::new("backoff", what));
        }
        if retry > 1 || config.jitter < JITTER_MAX || pause.is_zero() {
            return Ok(());
        }
        checked_if("jitter", || self.pauses.1 > 0 && self.pauses.0 != pause);
        self.pauses = (pause, if self.pauses.0 == pause { self.pauses.1 + 1 } else { 1 });
        if self.pauses.1 < EQUAL_PAUSES {
            return Ok(());
        }
        let what = format!("{EQUAL_PAUSES} retries in a row of {} wait for {pause:?}", config.me);
        Err(Broken::new("jitter", what))
    }

    /// The servers that breakers and bulkheads allow to be called.
    fn usable(&self, config: &Config) -> Vec<NodeId> {
        let has_room = |server| config.bulkhead.is_none_or(|most| self.load(server) < most);
        let mut usable = config.servers.clone();
        usable.retain(|server| self.lets_pass(config, *server) && has_room(*server));
        usable
    }

    fn is_balanced(&self, config: &Config, picked: NodeId) -> bool {
        let usable = self.usable(config);
        let load = self.load(picked);
        let mut others = usable.iter().filter(|it| **it != picked).map(|it| self.load(*it));
        match config.balancer {
            Balancer::RoundRobin => {
                usable.iter().find(|server| **server > self.last).or(usable.first())
                    == Some(&picked)
            }
            Balancer::LeastConnections => others.all(|other| load <= other),
            Balancer::TwoChoices => others.max().is_none_or(|busiest| load <= busiest),
            Balancer::BoundedHash => {
                4 * load * usable.len() < 5 * (others.sum::<usize>() + load + 1)
            }
        }
    }

    fn has_tripped(&self, config: &Config, server: NodeId) -> bool {
        self.failures.get(&server).zip(config.failures_max).is_some_and(|(has, most)| *has >= most)
    }

    fn lets_pass(&self, config: &Config, server: NodeId) -> bool {
        !self.has_tripped(config, server)
            || (self.cooled.contains(&server) && !self.probes.contains_key(&server))
    }

    fn load(&self, server: NodeId) -> usize {
        self.under_way.values().filter(|it| **it == server).count()
    }
}
