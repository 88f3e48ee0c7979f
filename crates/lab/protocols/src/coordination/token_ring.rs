//! Token ring: a token circulates, and only the node that has it may enter.
//!
//! Source: Le Lann, "Distributed systems: towards a formal approach", 1977.
//! Model: a fixed ring; no message is repeated. With monitoring of the token, synchronous: messages are lost, and nodes
//! crash and restart, but the token completes its circuit within a known time unless it is lost. Without monitoring, no
//! message is lost, and no node crashes.
//! Safety: exclusion, no two nodes are inside.
//! Liveness: every node that wants to enter does in the end. Needs: every node up in the end, and nodes that leave after
//! they have entered.
//! Departures: the first node monitors the token, and creates another if it has not returned in time; in the paper, all
//! nodes elect the one that does.
//! Omitted: removing a dead node from the ring.
//! Cost: between 1 message per entry, if all nodes want to enter, and any number, if none does; up to n message delays to
//! wait.
//! Boundary: a late token is taken for lost, and then there are two (the trace `a_late_token`). A repeated message has the
//! same effect, as the exploration finds.
//! Read next: `TokenRing::on_token`, then the trace `once_round`.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId};

/// When the first token is created, if no node monitors it.
const SOON: Range<Duration> = Duration::from_millis(1)..Duration::from_millis(1);

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node. The first is n1.
    pub me: NodeId,
    /// The next on the ring.
    pub next: NodeId,
    /// How long a node stays inside.
    pub stays: Range<Duration>,
    /// After how long the first node takes the token to be lost: longer than it can take to come round. None if it never
    /// does.
    pub watch: Option<Range<Duration>>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// The token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Token;

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// It leaves.
    Leave,
    /// The first node makes a token: one to begin with, and another when it has not come round.
    Make,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TokenRing {
    is_inside: bool,
    /// Of a mutant alone: an idle node that has kept the token.
    has_kept: bool,
    wanted: VecDeque<RequestId>,
}

impl TokenRing {
    /// Whether it is inside.
    pub fn is_inside(&self) -> bool {
        self.is_inside
    }

    /// Whether it wants to enter, or is inside.
    pub fn wants(&self) -> bool {
        !self.wanted.is_empty()
    }

    fn on_token(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if !self.is_inside && !self.wanted.is_empty() {
            self.is_inside = true;
            out.arm(Timer::Leave, config.stays.clone());
            if config.mutants.has("passes_on_what_it_uses") {
                self.pass_on(config, out);
            }
        } else if config.mutants.has("keeps_it_when_idle") {
            self.has_kept = true;
        } else {
            // Two tokens that meet inside stay two; the model has it that they never do.
            self.pass_on(config, out);
        }
    }

    fn pass_on(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        out.send(config.next, Token);
        if let (NodeId(1), Some(watch)) = (config.me, &config.watch) {
            out.arm(Timer::Make, watch.clone());
        }
    }

    /// One each time, so that the others have their turns.
    fn leave(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.is_inside = false;
        if let Some(id) = self.wanted.pop_front() {
            out.reply(id, ());
        }
        if !config.mutants.has("passes_on_what_it_uses") {
            self.pass_on(config, out);
        }
    }
}

impl Protocol for TokenRing {
    type Config = Config;
    type Message = Token;
    type Timer = Timer;
    type Record = ();
    type Durable = ();
    /// Enter, and leave again.
    type Request = ();
    type Response = ();

    fn fold((): &mut (), _: u64, (): ()) {}

    fn recover(config: &Config, (): (), out: &mut Out<'_, Self>) -> Self {
        if config.me == NodeId(1) {
            // One that has crashed cannot know where the token is, and waits until it is nowhere.
            out.arm(Timer::Make, config.watch.clone().unwrap_or(SOON));
        }
        TokenRing { is_inside: false, has_kept: false, wanted: VecDeque::new() }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request: () } => {
                self.wanted.push_back(id);
                if std::mem::take(&mut self.has_kept) {
                    self.on_token(config, out);
                }
            }
            Input::Fire(Timer::Leave) => self.leave(config, out),
            Input::Fire(Timer::Make) => self.on_token(config, out),
            Input::Deliver { message: Token, .. } => {
                out.disarm(Timer::Make);
                self.on_token(config, out);
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        match (self.is_inside, self.wants()) {
            (true, _) => "inside".to_owned(),
            (false, true) => "waiting".to_owned(),
            (false, false) => "idle".to_owned(),
        }
    }
}
