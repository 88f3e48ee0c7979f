//! Chained HotStuff: a replicated log among Byzantine nodes, in which a view and a change of leader cost O(n) messages.
//!
//! Source: Yin, Malkhi, Reiter, Gueta and Abraham, "HotStuff: BFT consensus with linearity and responsiveness", 2019,
//! sections 5 and 6 (chained and event-driven HotStuff).
//! Model: partially synchronous; links are authenticated; f = (n − 1) / 3 nodes are Byzantine, and a quorum is n − f. Correct
//! nodes may crash, and recover from their disks. Signatures are modelled: a [`Certificate`] stands for a threshold signature,
//! and the Byzantine nodes of `liar` use only certificates that they have seen or have the votes for.
//! Safety: committed branches never conflict; a view has at most one certified block; a command is executed at most once.
//! Liveness: every command is executed, at the speed of the network while the leader is correct. Needs: a correct leader for
//! four views in a row, and messages that arrive within the timeout, which doubles up to three times.
//! Departures: the parent of a block is the block that its certificate is for, and a gap in the views stands for the paper's
//! dummy blocks. Any certificate updates the lock and may commit, not only that of a proposal. The paper leaves the pacemaker
//! open. Here a leader has a tenure of four views, and a timeout skips the rest of it. A node tells only the next leader of
//! its timeout; if no proposal follows, it tells all nodes, and waits for a quorum before it moves on. A leader without work
//! sends its last certificate instead of an empty block. Nodes gossip their last commit and their pending commands.
//! Omitted: fetching ancestors, which come with a block; pruning; changes of membership; the client, which would wait for
//! f + 1 equal answers.
//! Cost: 7 message delays and 8(n − 1) messages until all have executed a lone command; 2(n − 1) messages a view; O(n²) if
//! the leader after a timeout fails too.
//! Boundary: with a new leader in each view, one dead node of four prevents every commit (the trace
//! `a_new_leader_in_every_view`); two Byzantine nodes of four certify two blocks in one view (`two_liars_among_four`).
//! Read next: `Replica::learn` and `Replica::on_propose` in `replica`, then the trace `the_leader_goes_silent`.

mod liar;
mod replica;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap};

use super::chain::Chain;
pub use liar::Liar;
pub use replica::{Durable, Replica};

/// The number of a view. The genesis block has view 0.
pub type View = u64;

/// What a client wants executed. The client has signed it, so a Byzantine node cannot invent one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Command(pub u64);

/// What a leader proposes in one view.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Block {
    /// The view.
    pub view: View,
    /// The commands, in their order.
    pub commands: Vec<Command>,
    /// Marks the second block of a leader that equivocates. It stands for any other content, and replicas do not read it.
    is_twin: bool,
}

/// A block with its ancestors. Each block contains the certificate of its parent.
pub type Branch = Chain<Block>;

/// A quorum certificate: the proof that a quorum has voted for the newest block of a branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Certificate(Branch);

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, in the order in which they lead.
    pub nodes: Vec<NodeId>,
    /// For how many views in a row a node leads.
    pub tenure: u64,
    /// How long a node with pending commands waits for the next view.
    pub view_timeout: Range<Duration>,
    /// The time between two rounds of gossip, and between two lies out of turn.
    pub gossip_interval: Range<Duration>,
    /// For a Byzantine node, all Byzantine nodes: they share their keys. Empty for a correct node.
    pub coalition: Vec<NodeId>,
    /// Whether a Byzantine node withholds messages. An exploration does not need that, because its network loses any message.
    pub is_capricious: bool,
    /// Whether a Byzantine leader also builds on certificates below its highest.
    pub backtracks: bool,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// The messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A client's command, passed on to all nodes.
    Request(Command),
    /// The leader's block.
    Propose {
        /// The block.
        block: Branch,
        /// Stands for a threshold signature which proves that a quorum has asked for this view, or for later ones.
        has_timeout_certificate: bool,
    },
    /// A vote, for the leader of the next view.
    Vote(Branch),
    /// The sender has left all views before this one, and this is its highest certificate.
    NewView(View, Certificate),
    /// A certificate that no block carries, because the leader has no more work.
    Decide(Certificate),
    /// The certificate behind the sender's last commit, and its pending commands.
    Gossip(Certificate, Vec<Command>),
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// The view has taken too long.
    View,
    /// Time to gossip.
    Gossip,
    /// A Byzantine node speaks out of turn.
    Lie,
}

/// A node of HotStuff.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HotStuff {
    /// It follows the protocol.
    Correct(Replica),
    /// It does not.
    Byzantine(Liar),
}

impl Certificate {
    /// The branch whose newest block is certified.
    pub fn branch(&self) -> &Branch {
        &self.0
    }

    /// The view of that block.
    pub fn view(&self) -> View {
        view_of(&self.0)
    }

    fn within(block: &Branch) -> Self {
        Certificate(block.parent().clone())
    }
}

impl Config {
    fn faults_max(&self) -> usize {
        (self.nodes.len() - 1) / 3
    }

    /// How many votes make a certificate.
    pub fn quorum(&self) -> usize {
        self.nodes.len() - self.faults_max()
    }

    /// The number of the tenure that a view belongs to, from 0.
    fn tenure_of(&self, view: View) -> u64 {
        view.saturating_sub(1) / self.tenure
    }

    fn first_view(&self, tenure: u64) -> View {
        tenure * self.tenure + 1
    }

    fn leader(&self, view: View) -> NodeId {
        self.nodes[(self.tenure_of(view) % self.nodes.len() as u64) as usize]
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        self.nodes.iter().copied().filter(|node| *node != self.me)
    }
}

impl HotStuff {
    /// The state of a correct node.
    pub fn replica(&self) -> Option<&Replica> {
        match self {
            HotStuff::Correct(replica) => Some(replica),
            HotStuff::Byzantine(_) => None,
        }
    }
}

impl Protocol for HotStuff {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Durable;
    type Durable = Durable;
    type Request = Command;
    /// The place of the command in the log, from 1.
    type Response = u64;

    fn fold(durable: &mut Durable, _: u64, record: Durable) {
        *durable = record;
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        if config.coalition.is_empty() {
            out.arm(Timer::Gossip, config.gossip_interval.clone());
            return HotStuff::Correct(Replica::recover(config, durable));
        }
        out.arm(Timer::Lie, config.gossip_interval.clone());
        HotStuff::Byzantine(Liar::new())
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match self {
            HotStuff::Correct(replica) => replica.step(config, input, out),
            HotStuff::Byzantine(liar) => liar.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        let Some(node) = self.replica() else { return "lying".to_owned() };
        let (view, locked, committed) = (node.current_view(), node.locked(), node.committed());
        format!("in view {view}, locked {locked:?}, committed {committed:?}")
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "B{}{}", self.view, if self.is_twin { "x" } else { "" })
    }
}

/// The view of the newest block of a branch.
pub fn view_of(branch: &Branch) -> View {
    branch.tip().map_or(0, |block| block.view)
}

/// The highest view that `count` nodes have asked for or passed; 0 if there is none.
fn reached_by(count: usize, asked: &SortedMap<NodeId, View>) -> View {
    let mut views: Vec<View> = asked.values().copied().collect();
    views.sort_unstable_by(|a, b| b.cmp(a));
    views.get(count.saturating_sub(1)).copied().unwrap_or(0)
}
