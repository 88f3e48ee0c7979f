//! Primary–backup replication on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::replication::primary_backup::{Config, Message, Node, Replica, Timer};
use quorate_protocols::replication::{Request, Response, Value};
use quorate_sim::Describe;

use super::clients::{self, Clients};
use super::label;
use crate::about::{About, Claim, about, mutants};
use crate::check::checked_if;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};
use crate::simulation::printed;

pub(crate) struct PrimaryBackup {
    nodes: u64,
    mutants: LabMutants,
}

/// The node that is no server.
const VIEW_SERVICE: NodeId = NodeId(1);

const SCENARIOS: &[Scenario] = scenarios! {
    "the_primary_dies" in "nodes=4&asks=n2.1@0,n4@600&delay=10-10&lasts=700&faults=crash:n2@150+5000":
        "n2 has n3 confirm a write, and dies later. The view service misses it, and n3 takes over with all that was answered.";
    "the_old_primary_wakes_up" in "nodes=4&asks=n4.1@530,n2@620&delay=10-10&lasts=900&faults=link:n1.n2@150+650":
        "n2 does not reach the view service and is replaced, but believes that it is the primary. It cannot answer its client: n3 confirms nothing any more.";
    "an_old_primary_that_answers_alone" breaks "linearizability" in "nodes=4&asks=n4.1@530,n2@620&delay=10-10&lasts=900&faults=link:n1.n2@150+650&mutant=answers_without_its_backup":
        "The same with a primary that does not wait for its backup: it answers with an old value. There are two primaries.";
    "no_backup_no_takeover" breaks "termination" in "nodes=3&asks=n2.1@0,n3@900&delay=10-10&lasts=1200&patience=0&faults=crash:n3@150+650,crash:n2@600+9000":
        "n3 dies, and n2 goes on alone. When n2 dies as well, n3 is back, but does not have what n2 has.";
};

const GOALS: &[Goal<PrimaryBackup>] = &[
    ("the backup takes over while the old primary does not know it", |cluster| {
        let views = cluster.states().filter_map(Node::replica).map(Replica::view);
        let primaries = cluster
            .states()
            .zip(1..)
            .filter_map(|(node, id)| Some(node.replica()?.view().primary == NodeId(id)));
        views.map(|view| view.number).max() == Some(2) && primaries.filter(|it| *it).count() == 2
    }),
    ("a read is answered with the first value", |cluster| cluster.facts().has_read(Value(1))),
];

impl Harness for PrimaryBackup {
    type Protocol = Node;
    type Facts = Clients;

    const ABOUT: About = About {
        claims: &[
            clients::LINEARIZABILITY,
            Claim::new("copy", "What a backup has is the beginning of what its primary has."),
            clients::TERMINATION,
        ],
        mutants: mutants! {
            "answers_without_its_backup" breaks "linearizability":
                "A primary answers before its backup has confirmed the request.";
            "confirms_in_an_old_view" breaks "linearizability" in "partitions=4":
                "A server confirms requests for a primary that was replaced.";
            "calls_its_backup_ready_too_early" breaks "linearizability" in "crashes=6":
                "A primary says that its backup has everything before it has.";
            "promotes_any_backup" breaks "linearizability" in "crashes=6":
                "The view service makes a backup the primary although it may not have everything.";
            "keeps_what_was_not_confirmed" breaks "copy" in "partitions=6&requests=30":
                "A primary that was replaced and becomes a backup keeps requests that no other server has.";
            "tells_of_a_view_once" breaks "termination" in "loss=30":
                "The view service does not repeat a view to a server that has missed it.";
        },
        scenarios: SCENARIOS,
        ..about!(Replication, "primary_backup", "replication/primary_backup/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(Portrayal { describe, ..portrayal::PORTRAYAL });

    const COUNTS_RECORDS: bool = false;

    /// The view service is up, and so is the primary, or a backup that is known to be ready.
    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| {
        let Some(Node::ViewService(service)) = down.members.state(VIEW_SERVICE) else {
            return false;
        };
        let view = service.view();
        down.spares(view.primary)
            || (service.is_backup_ready() && view.backup.is_some_and(|node| down.spares(node)))
    });

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 12, ..Setup::faulty() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err("nodes=1: a view service and a server are two".to_owned());
        }
        Ok(PrimaryBackup { nodes: setup.nodes, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            view_service: VIEW_SERVICE,
            servers: (2..=self.nodes).map(NodeId).collect(),
            heartbeat: ms(100)..ms(100),
            failure_timeout: ms(250)..ms(250),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        if node == VIEW_SERVICE { Vec::new() } else { clients::requests(asked) }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        clients::ask_a_server(asking, NodeId(2))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        _: &mut Clients,
    ) -> Result<(), Broken> {
        let Some(own) = members.state(moved).and_then(Node::replica) else { return Ok(()) };
        let view = own.view();
        let replica = |node| members.state(node).and_then(Node::replica);
        let in_view = |node| replica(node).filter(|it| it.view() == view);
        let Some(backup) = view.backup else { return Ok(()) };
        let (Some(one), Some(other)) = (in_view(view.primary), in_view(backup)) else {
            return Ok(());
        };
        checked_if("copy", || other.is_ready_backup(backup) && !other.history().is_empty());
        if other.is_ready_backup(backup) && !one.history().starts_with(other.history()) {
            let what = format!("{backup} has requests that {}, its primary, has not", view.primary);
            return Err(Broken::new("copy", what));
        }
        Ok(())
    }

    clients::heard!();

    fn settled(&self, _: &Members<'_, Node>, facts: &Clients) -> Result<(), Broken> {
        facts.are_answered()
    }

    /// The view service has heard of the backup alone since its last look: at the next one it replaces the primary.
    fn prelude(&self) -> Vec<(usize, Timer)> {
        let heartbeat = |node| (node, Timer::Heartbeat);
        vec![heartbeat(1), heartbeat(2), (0, Timer::Look), heartbeat(2)]
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, heartbeats, (crashes, repeats)| Scope {
            timers: vec![(Timer::Look, 1), (Timer::Heartbeat, heartbeats)],
            ..Scope::new(what, "nodes=3", Bounds { crashes, repeats, requests: 2, hints: 0 })
        };
        vec![
            Scope {
                goals: GOALS,
                ..scope("two servers, two requests, the primary is replaced", 0, (0, 0))
            },
            scope("the primary is replaced, one message is repeated", 0, (0, 1)),
            scope("the primary is replaced, one node crashes", 0, (1, 0)),
            scope("the primary is replaced, and learns of it", 1, (0, 0)),
        ]
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((2.0, 2))
    }
}

fn describe() -> Describe<Node> {
    let message = |it: &Message| label::<Node>(it, matches!(it, Message::Ping(..)));
    Describe { message, ..printed() }
}
