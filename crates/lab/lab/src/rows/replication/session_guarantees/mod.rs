//! Session guarantees on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::replication::session_guarantees::{
    Client, Config, Errand, Guarantees, Log, Message, Node, Replica, Response, Timer,
};
use quorate_protocols::replication::{Request, Value};
use quorate_sim::Describe;

use super::{clients, label};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};
use crate::simulation::printed;

pub(crate) struct SessionGuarantees {
    nodes: u64,
    /// The first nodes; the others are clients.
    replicas: usize,
    guarantees: Guarantees,
    mutants: LabMutants,
}

/// What a client has done so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Session {
    read: SortedSet<Value>,
    written: SortedSet<Value>,
}

/// What the protocol expresses by vectors, in full.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    sessions: SortedMap<NodeId, Session>,
    /// What the writer of each value had done before.
    before: SortedMap<Value, Session>,
    /// Of each replica: how many writes were judged, and how many of all were known then.
    judged: SortedMap<NodeId, (usize, usize)>,
}

const CLAIMS: &[Claim] = &[
    Claim::new("read_your_writes", "A read finds every write that its client has made before."),
    Claim::new(
        "monotonic_reads",
        "A read finds every write that an earlier read of its client has found.",
    ),
    Claim::new(
        "writes_follow_reads",
        "A replica that has a write has all that its writer had read before, and orders it before the write.",
    ),
    Claim::new(
        "monotonic_writes",
        "A replica that has a write has all earlier writes of its writer, and orders them before it.",
    ),
    Claim::new("once", "No replica has a write twice."),
    Claim::new(
        "convergence",
        "In the end all replicas have the same writes in the same order, and no client waits.",
    ),
];

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "replicas",
        1..=100,
        2,
        "how many of the nodes keep the data; the others are clients",
    ),
    Parameter::new("read_your_writes", 0..=1, 1, "1 if a read finds what its client wrote"),
    Parameter::new("monotonic_reads", 0..=1, 1, "1 if a read finds what an earlier one found"),
    Parameter::new(
        "writes_follow_reads",
        0..=1,
        1,
        "1 if a write comes after what its client has read",
    ),
    Parameter::new(
        "monotonic_writes",
        0..=1,
        1,
        "1 if a write comes after the earlier writes of its client",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_replica_that_lags" in "asks=n3.1@0,n3.2@30&delay=10-10&lasts=100":
        "n3 writes at n1 and reads at n2, which does not have the write yet and says so. n3 reads at n1 instead.";
    "without_read_your_writes" breaks "read_your_writes" in "asks=n3.1@0,n3.2@30&delay=10-10&lasts=100&read_your_writes=0":
        "The same without the guarantee: n2 answers, and n3 does not find what it has just written.";
    "without_monotonic_reads" breaks "monotonic_reads" in "asks=n4.1@0,n3@30,n3.2@60&delay=10-10&lasts=100&monotonic_reads=0":
        "n3 reads a value at n1. It reads again at n2, and the value is gone.";
    "without_writes_follow_reads" breaks "writes_follow_reads" in "asks=n4.1@0,n3@30,n3.3@60&delay=10-10&lasts=100&writes_follow_reads=0":
        "n3 reads a question at n1, and answers it at n2. A reader at n2 finds an answer without a question.";
    "without_monotonic_writes" breaks "monotonic_writes" in "asks=n3.1@0,n3.3@30&delay=10-10&lasts=100&monotonic_writes=0":
        "n3 writes at n1 and then at n2, which has the second write without the first.";
};

const GOALS: &[Goal<SessionGuarantees>] = &[
    ("a replica has two writes, and another has none", |cluster| {
        let writes = || cluster.states().filter_map(Node::replica).map(|it| it.log().len());
        writes().any(|count| count == 2) && writes().any(|count| count == 0)
    }),
    ("a client has written and read that at another replica", |cluster| {
        let logs = || cluster.states().filter_map(Node::replica).map(Replica::log);
        let mut sessions = cluster.facts().sessions.values();
        logs().all(|log| log.len() == 1)
            && sessions.any(|session| !session.read.is_empty() && session.read == session.written)
    }),
];

/// Whether a replica has all that the writers of its values had seen, in that order.
fn judge(node: NodeId, log: &Log, facts: &Facts) -> Result<(), Broken> {
    let places: SortedMap<Value, usize> = log.values().copied().zip(0..).collect();
    checked_if("once", || !places.is_empty());
    if places.len() < log.len() {
        return Err(Broken::new("once", format!("{node} has a write twice")));
    }
    for (value, place) in &places {
        let Some(before) = facts.before.get(value) else { continue };
        let lacks = |first: &&Value| places.get(first).is_none_or(|at| at > place);
        let of_session =
            [("writes_follow_reads", &before.read), ("monotonic_writes", &before.written)];
        for (claim, values) in of_session {
            checked_if(claim, || !values.is_empty());
            if let Some(first) = values.iter().find(lacks) {
                let what = format!("{node} has {value:?}, and not {first:?} before it");
                return Err(Broken::new(claim, what));
            }
        }
    }
    Ok(())
}

impl Harness for SessionGuarantees {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: CLAIMS,
        mutants: mutants! {
            "ignores_what_is_needed" breaks "read_your_writes":
                "A replica answers although it lacks what the client needs.";
            "forgets_what_it_has_read" breaks "monotonic_reads":
                "A client does not take note of what was there when it read.";
            "shares_the_newest_alone" breaks "writes_follow_reads":
                "A replica sends the others its newest write without those before it.";
            "serves_a_copy_again" breaks "once" in "duplicates=50":
                "A replica takes a repeated message for another write.";
            "keeps_to_itself" breaks "convergence": "A replica does not tell the others what it has.";
        },
        parameters: PARAMETERS,
        scenarios: SCENARIOS,
        ..about!(Replication, "session_guarantees", "replication/session_guarantees.rs")
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(Portrayal { describe, ..portrayal::PORTRAYAL });

    const COUNTS_RECORDS: bool = false;

    /// A client does not leave a replica that is silent.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|sessions, down| down.spares_up_to(NodeId(sessions.replicas as u64)));

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 16, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5&replicas=3"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let replicas = setup.parameter(&Self::ABOUT, "replicas").unsigned_abs();
        if replicas >= setup.nodes {
            let nodes = setup.nodes;
            return Err(format!("replicas={replicas}, nodes={nodes}: that leaves no client"));
        }
        let is_on = |name| setup.parameter(&Self::ABOUT, name) == 1;
        let guarantees = Guarantees {
            read_your_writes: is_on("read_your_writes"),
            monotonic_reads: is_on("monotonic_reads"),
            writes_follow_reads: is_on("writes_follow_reads"),
            monotonic_writes: is_on("monotonic_writes"),
        };
        Ok(SessionGuarantees {
            nodes: setup.nodes,
            replicas: replicas as usize,
            guarantees,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            replicas: (1..=self.replicas as u64).map(NodeId).collect(),
            guarantees: self.guarantees,
            reply_timeout: ms(50)..ms(100),
            pause: ms(200)..ms(300),
            mutants: self.mutants,
        }
    }

    /// At each replica in turn, a read and a write.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<Errand> {
        if node.0 <= self.replicas as u64 {
            return Vec::new();
        }
        let at = |replica| clients::requests(asked).into_iter().map(move |it| (replica, it));
        (0..self.replicas).flat_map(at).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Errand)> {
        let replicas = self.replicas as u64;
        let client = NodeId(replicas + 1 + asking.rng.below(self.nodes - replicas));
        let mut errands = self.requests(asking.asked, client);
        let any = asking.rng.below(errands.len() as u64) as usize;
        // The first is a read, so that a run of one shows what it costs.
        let which = if asking.asked == 0 { 0 } else { any };
        Some((client, errands.swap_remove(which)))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(replica) = members.state(moved).and_then(Node::replica) else { return Ok(()) };
        let known = (replica.log().len(), facts.before.len());
        if facts.judged.insert(moved, known) == Some(known) {
            return Ok(());
        }
        judge(moved, replica.log(), facts)
    }

    fn vouch(&self, answer: &Answer<'_, Node>, _: &Self::Facts) -> Result<(), Broken> {
        let is_its_own = match (answer.request.1, answer.response) {
            (Request::Write(asked), Response::Written(value)) => asked == *value,
            (request, response) => {
                request == Request::Read && matches!(response, Response::Holds(_))
            }
        };
        answer.demand("read_your_writes", is_its_own)
    }

    fn answered(
        &self,
        node: NodeId,
        _: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let session = facts.sessions.entry(node).or_default();
        match response {
            Response::Written(value) => {
                facts.before.insert(*value, session.clone());
                session.written.insert(*value);
            }
            Response::Holds(values) => {
                let found: SortedSet<Value> = values.iter().copied().collect();
                let of_session =
                    [("read_your_writes", &session.written), ("monotonic_reads", &session.read)];
                for (claim, values) in of_session {
                    checked_if(claim, || !values.is_empty());
                    if let Some(lost) = values.difference(&found).next() {
                        return Err(Broken::new(
                            claim,
                            format!("{node} reads, and misses {lost:?}"),
                        ));
                    }
                }
                session.read = found;
            }
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Node>, _: &Facts) -> Result<(), Broken> {
        let is_busy = |client: &Client| client.errand().is_some();
        let mut clients = members.live().filter_map(|(node, it)| Some((node, it.client()?)));
        if let Some((node, _)) = clients.find(|(_, client)| is_busy(client)) {
            return Err(Broken::new("convergence", format!("{node} still waits for an answer")));
        }
        let mut replicas =
            members.live().filter_map(|(node, it)| Some((node, it.replica()?.log())));
        let first = replicas.next();
        match replicas.find(|(_, log)| first.is_some_and(|(_, others)| others != *log)) {
            Some((node, _)) => {
                Err(Broken::new("convergence", format!("{node} does not have what n1 has")))
            }
            None => members.are_answered("convergence"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, bounds| Scope {
            timers: vec![(Timer::Retry, 1), (Timer::Share, 1)],
            ..Scope::new(what, setup, bounds)
        };
        vec![
            Scope {
                goals: GOALS,
                ..scope("one client, two replicas, three requests", "nodes=3", Bounds::new(0, 0, 3))
            },
            scope("two clients, two replicas, two requests", "nodes=4", Bounds::new(0, 0, 2)),
            scope(
                "one client, two replicas, two requests, one crash",
                "nodes=3",
                Bounds::new(1, 0, 2),
            ),
            scope(
                "one client, two replicas, two requests, one repeated message",
                "nodes=3",
                Bounds::new(0, 1, 2),
            ),
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((2.0, 2))
    }
}

fn describe() -> Describe<Node> {
    let message = |it: &Message| label::<Node>(it, matches!(it, Message::Share(_)));
    Describe { message, ..printed() }
}
