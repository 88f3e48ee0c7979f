//! Ring election: each node knows only the next one on a ring, and the one with the highest id is elected.
//!
//! Source: Chang and Roberts, "An improved algorithm for decentralized extrema-finding in circular configurations of
//! processes", 1979.
//! Model: asynchronous; a fixed ring with messages in one direction. Messages are lost, repeated and reordered, and nodes
//! crash, lose their state and restart. The paper allows none of that: see the departures.
//! Safety: only the highest node of the ring is elected.
//! Liveness: in the end every node knows which node was elected. Needs: every node up, and messages that arrive.
//! Departures: a node that has waited for long sends its id again, to make up for lost messages.
//! Omitted: repair of the ring.
//! Cost: 3n − 2 message delays and 3n − 1 messages if one node begins and ids increase along the ring. If all begin, the ids
//! need n(n + 1)/2 messages if they decrease along the ring, 2n − 1 if they increase, and n·H(n) on average; announcing the
//! result takes n more.
//! Boundary: no message passes a dead node or a broken link. Then no node is elected: there is no split brain, but also no
//! leader (the trace `a_gap_in_the_ring`).
//! Read next: `Ring::on_candidate`, then the trace `names_rise_along_the_ring`.

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId};

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The next on the ring.
    pub next: NodeId,
    /// Whether it begins when it starts, unasked.
    pub begins: bool,
    /// How long to wait for an election to end.
    pub election_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// The highest name that has come this way.
    Candidate(NodeId),
    /// The elected node.
    Elected(NodeId),
}

/// The timer of a node: it knows of no leader, and begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Begin;

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ring {
    /// Whether its name, or a higher one, has gone on from here in an election that is not over.
    takes_part: bool,
    leader: Option<NodeId>,
    waiting: Vec<RequestId>,
}

impl Ring {
    /// The elected node, if this node knows it.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    fn begin(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.takes_part = true;
        out.send(config.next, Message::Candidate(config.me));
        out.arm(Begin, config.election_timeout.clone());
    }

    /// A name comes round. Of two the higher goes on.
    fn on_candidate(&mut self, config: &Config, candidate: NodeId, out: &mut Out<'_, Self>) {
        if candidate == config.me {
            // It has passed every node of the ring, and a higher one would have held it back.
            return self.on_elected(config, config.me, out);
        }
        let is_higher = candidate > config.me || config.mutants.has("lets_the_lower_pass");
        let is_held_back = self.takes_part && config.mutants.has("lets_one_name_pass");
        if is_higher && !is_held_back {
            // Each participant sets a timer to begin again, so that the election ends even if messages are lost.
            self.takes_part = true;
            out.send(config.next, Message::Candidate(candidate));
            out.arm(Begin, config.election_timeout.clone());
        } else if !self.takes_part {
            self.begin(config, out);
        }
    }

    /// The news goes round once, back to whom it is about.
    fn on_elected(&mut self, config: &Config, leader: NodeId, out: &mut Out<'_, Self>) {
        let has_gone_round = leader == config.me && !self.takes_part;
        self.takes_part = false;
        self.leader = Some(leader);
        if !has_gone_round {
            out.send(config.next, Message::Elected(leader));
        }
        out.disarm(Begin);
        for id in self.waiting.drain(..) {
            out.reply(id, leader);
        }
    }
}

impl Protocol for Ring {
    type Config = Config;
    type Message = Message;
    type Timer = Begin;
    type Record = ();
    type Durable = ();
    /// Begin an election. The answer is the elected node.
    type Request = ();
    type Response = NodeId;

    fn fold((): &mut (), _: u64, (): ()) {}

    fn recover(config: &Config, (): (), out: &mut Out<'_, Self>) -> Self {
        match config.begins {
            true => out.arm_now(Begin),
            false => out.arm(Begin, config.election_timeout.clone()),
        }
        Ring { takes_part: false, leader: None, waiting: Vec::new() }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request: () } => {
                self.waiting.push(id);
                self.begin(config, out);
            }
            Input::Fire(Begin) => self.begin(config, out),
            Input::Deliver { message: Message::Candidate(name), .. } => {
                self.on_candidate(config, name, out);
            }
            Input::Deliver { message: Message::Elected(leader), .. } => {
                self.on_elected(config, leader, out);
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        match (self.takes_part, self.leader) {
            (false, None) => "idle".to_owned(),
            (true, None) => "taking part".to_owned(),
            (false, Some(leader)) => format!("following {leader}"),
            (true, Some(leader)) => format!("following {leader}, taking part again"),
        }
    }
}
