//! Chain replication on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::replication::chain_replication::{
    Config, Message, Node, Replica, Timer, Update,
};
use quorate_protocols::replication::{Request, Response, Value};
use quorate_sim::Describe;

use super::clients::{self, Clients};
use super::label;
use crate::about::{About, Claim, about, mutants};
use crate::check::checked_if;
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Asking, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};
use crate::simulation::printed;

pub(crate) struct ChainReplication {
    nodes: u64,
    mutants: LabMutants,
}

/// The node that is no server.
const MASTER: NodeId = NodeId(1);

const SCENARIOS: &[Scenario] = scenarios! {
    "a_read_while_a_write_is_under_way" in "asks=n4.1@0,n3@15&delay=10-10&lasts=90":
        "A write passes from the head n4 along the chain. n3 has it when its client reads, but does not know whether the tail has it, so it asks.";
    "the_middle_dies" in "asks=n4.1@20,n3@790&delay=10-10&lasts=1000&faults=crash:n3@25+680":
        "n3 dies before a write reaches it. The master takes it out of the chain, and the head passes the write on to the next server. n3 comes back with nothing, and is the tail once it has the history.";
    "the_tail_dies" in "asks=n4.1@0,n4@40&delay=10-10&lasts=600&faults=crash:n2@15+2000":
        "The tail dies before a write reaches it. n3 becomes the tail, and what it has is committed.";
    "a_server_dies_as_it_starts" in "asks=n4.1@300,n3@705&delay=10-10&lasts=1000&faults=crash:n3@0+700":
        "n3 dies before its first start is on its disk, and comes back as a member of the first chain. The master has never heard of it, and has kept it in the chain. So no write was committed without it.";
    "a_live_server_is_taken_for_dead" breaks "linearizability" in "asks=n4.1@600,n3@700&delay=10-10&lasts=900&faults=cut:n3@15+2000":
        "n3 is cut off, and not dead. The others write without it, and it answers its own client with what it has.";
};

const GOALS: &[Goal<ChainReplication>] = &[
    ("a server that has stopped comes back, and has a committed write", |cluster| {
        let mut replicas = cluster.states().filter_map(Node::replica);
        replicas.any(|replica| replica.me().run == 2 && replica.committed() > 0)
    }),
    ("a read is answered with the first value", |cluster| cluster.facts().has_read(Value(1))),
];

const ANSWERS: &[Eventually<ChainReplication>] = &[Eventually {
    name: "termination: all servers come to know that a write is committed",
    after: Some(|cluster| {
        let mut replicas = cluster.states().filter_map(Node::replica);
        replicas.any(|replica| replica.committed() > 0)
    }),
    comes: |cluster| {
        let mut replicas = cluster.states().filter_map(Node::replica);
        replicas.all(|replica| replica.committed() > 0)
    },
}];

/// The history of a server, with its place in the chain of that number.
fn placed(replica: &Replica, chain: u64) -> Option<(usize, &[Update])> {
    let place = replica.chain().place(replica.me()).filter(|_| replica.chain().number == chain);
    place.zip(replica.history())
}

impl Harness for ChainReplication {
    type Protocol = Node;
    type Facts = Clients;

    const ABOUT: About = About {
        claims: &[
            clients::LINEARIZABILITY,
            Claim::new(
                "propagation",
                "What a server has is the beginning of what each server before it in the chain has.",
            ),
            clients::TERMINATION,
        ],
        mutants: mutants! {
            "head_answers_first" breaks "linearizability":
                "The head answers a write before the other servers have it.";
            "reads_what_is_not_committed" breaks "linearizability":
                "A server answers a read with a write that the tail may not have.";
            "takes_a_write_twice" breaks "linearizability" in "duplicates=50":
                "The head takes a write again that its client's server has repeated.";
            "serves_without_the_history" breaks "linearizability":
                "A server that has come back answers before it has been given the history.";
            "takes_what_comes_out_of_order" breaks "propagation":
                "A server adds a write to its history although it lacks an earlier one.";
            "forgets_the_next_server" breaks "termination":
                "When the chain has changed, a server does not pass on what the next one lacks.";
        },
        scenarios: SCENARIOS,
        ..about!(Replication, "chain_replication", "replication/chain_replication/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(Portrayal { describe, ..portrayal::PORTRAYAL });

    const COUNTS_RECORDS: bool = false;

    /// The master is up and knows the servers that are down, and a server with the history is up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| {
        let Some(Node::Master(master)) = down.members.state(MASTER) else { return false };
        let has_history = |node: &Node| node.replica().is_some_and(|it| it.history().is_some());
        down.nodes.iter().all(|node| master.has_heard_of(*node))
            && down.members.live().any(|(_, node)| has_history(node))
    });

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 12, duplicates: 10, ..Setup::default() }
    }

    /// A server that is silent has stopped, the master never does, and one server keeps the history.
    fn allowed() -> Allowed {
        Allowed { crashes: Crashes::Last(2), settings: &["", "nodes=5"], ..Allowed::synchronous() }
    }

    /// Any server may crash.
    fn model(setup: &Setup) -> Allowed {
        Allowed { crashes: Crashes::Last(setup.nodes - 1), ..Allowed::synchronous() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err("nodes=1: a master and a server are two".to_owned());
        }
        Ok(ChainReplication { nodes: setup.nodes, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            master: MASTER,
            servers: (2..=self.nodes).map(NodeId).collect(),
            heartbeat: ms(100)..ms(100),
            failure_timeout: ms(250)..ms(250),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        if node == MASTER { Vec::new() } else { clients::requests(asked) }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        clients::ask_a_server(asking, NodeId(self.nodes))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        _: &mut Clients,
    ) -> Result<(), Broken> {
        let Some(replica) = members.state(moved).and_then(Node::replica) else { return Ok(()) };
        let chain = replica.chain().number;
        let Some((place, own)) = placed(replica, chain) else { return Ok(()) };
        for (node, other) in members.live().filter(|(node, _)| *node != moved) {
            let other = other.replica().and_then(|other| placed(other, chain));
            let Some((at, theirs)) = other else { continue };
            let (before, after) = if at < place { (theirs, own) } else { (own, theirs) };
            checked_if("propagation", || !after.is_empty());
            if !before.starts_with(after) {
                let what = format!("the histories of {moved} and {node} differ");
                return Err(Broken::new("propagation", what));
            }
        }
        Ok(())
    }

    clients::heard!();

    fn settled(&self, members: &Members<'_, Node>, facts: &Clients) -> Result<(), Broken> {
        facts.are_answered()?;
        let is_behind = |replica: &Replica| {
            replica.history().is_none_or(|history| history.len() > replica.committed())
        };
        let mut replicas = members.live().filter_map(|(node, it)| Some((node, it.replica()?)));
        match replicas.find(|(_, replica)| is_behind(replica)) {
            Some((node, _)) => {
                let what = format!("{node} does not know that all writes are committed");
                Err(Broken::new(clients::TERMINATION.name, what))
            }
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        vec![
            Scope {
                goals: GOALS,
                ..Scope::new(
                    "two servers, two requests, the head crashes",
                    "nodes=3&faults=crash:n3@0+0",
                    Bounds::new(1, 0, 2),
                )
            },
            Scope {
                goals: GOALS,
                ..Scope::new(
                    "three servers, two requests, the middle crashes",
                    "nodes=4&faults=crash:n3@0+0",
                    Bounds::new(1, 0, 2),
                )
            },
            Scope::new(
                "two servers, three requests, one repeated message",
                "nodes=3",
                Bounds::new(0, 1, 3),
            ),
            Scope {
                timers: vec![(Timer::Heartbeat, UNBOUNDED)],
                awaited: ANSWERS,
                ..Scope::new(
                    "two servers, one request, the head crashes, and heartbeats have no end",
                    "nodes=3&faults=crash:n3@0+0",
                    Bounds::new(1, 0, 1),
                )
            },
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        let servers = nodes - 1;
        // The run also counts the message with which each server starts.
        Some((2.0 * (servers - 1) as f64, 2 * servers - 1 + servers))
    }
}

fn describe() -> Describe<Node> {
    let message = |it: &Message| label::<Node>(it, matches!(it, Message::Alive(..)));
    Describe { message, ..printed() }
}
