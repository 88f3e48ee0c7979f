//! The Google File System on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::system::gfs::{
    Chunkserver, Config, Data, Gfs as Node, Offset, Timer, Version,
};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

const MASTER: NodeId = NodeId(1);

pub(crate) struct Gfs {
    /// That of the master.
    config: Config,
    clients: Vec<NodeId>,
    judges_beyond: bool,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    waiting: SortedMap<(NodeId, RequestId), Data>,
    /// What clients were told.
    appended: SortedMap<Data, Offset>,
    primaries: SortedMap<Version, NodeId>,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "defined",
        "A record whose append has succeeded is at its offset on every replica that is not stale, and stays there.",
    ),
    Claim::new("one_primary", "No two chunkservers are primary in the same version."),
    Claim::new("at_least_once", "Every append succeeds in the end, unless its client crashes."),
    Claim::new(
        "re_replication",
        "In the end the chunk has its full number of replicas that are not stale.",
    ),
    Claim::unpromised(
        "once",
        "Only with `beyond=1`, since it does not hold: no record is in a replica twice.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "keeps_the_version" breaks "one_primary": "The master grants each lease in the same version.";
    "goes_on_without_the_silent" breaks "defined": "The master grants a lease in a version that a silent chunkserver was offered, and may have taken.";
    "forgets_the_version" breaks "defined": "The master does not log the version, and after a crash takes stale replicas for current.";
    "raises_a_stale_replica" breaks "defined": "A stale replica takes a new version without a copy.";
    "takes_any_write" breaks "defined" in "clients=2&nodes=7&late=20": "A secondary accepts the writes of a primary whose version is over.";
    "spares_the_slowest" breaks "defined": "The primary reports success while one secondary has not answered.";
    "never_asks_again" breaks "at_least_once": "A client keeps the primary that it was first told.";
    "never_copies" breaks "re_replication": "The master drops a silent replica, and does not replace it.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "replicas",
        1..=9,
        3,
        "how many replicas the chunk should have, if there are so many chunkservers",
    ),
    Parameter::new("clients", 1..=9, 1, "how many of the nodes, the last ones, are clients"),
    Parameter::new("lease", 100..=10_000, 300, "how long a lease lasts, in ms"),
    Parameter::new("beyond", 0..=1, 0, "1 to demand that each record is in the chunk once"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "the_lease_of_the_primary_expires" in "nodes=5&replicas=2&lease=200&asks=n5@0,n5@150&delay=10-10&lasts=600&faults=cut:n2@100+490":
        "The primary n2 is cut off. When its lease has expired, the master raises the version without it, has the chunk copied to n4, and makes n3 the primary.";
    "the_first_spare_is_dead_too" in "replicas=2&lease=100&asks=n6@0,n6@150&delay=10-10&lasts=900&faults=crash:n2@100+790,crash:n4@100+790":
        "The primary n2 dies, and the copy to n4 fails. The master grants a lease with one replica, and has the chunk copied to n5 when that lease has expired.";
    "a_record_is_there_twice" breaks "once" in "nodes=4&beyond=1&asks=n4@0&delay=10-10&lasts=300&faults=link:n2.n3@45+20":
        "The write to the secondary is lost. The client repeats the append, and the primary stores the record a second time.";
    "replicas_differ" in "nodes=4&asks=n4@0&delay=10-10&lasts=300&faults=link:n2.n3@45+20":
        "The same run to its end. Both replicas have the record at offset 1. Before it, one has a duplicate and the other has padding.";
};

const NEW_PRIMARY: &[Goal<Gfs>] = &[
    ("an append succeeds", |cluster| !cluster.facts().appended.is_empty()),
    ("two believe that they are primary", |cluster| {
        cluster.states().filter(|it| matches!(it, Node::Chunkserver(it) if it.is_primary())).count()
            == 2
    }),
];

const COPIED: &[Goal<Gfs>] = &[("the spare gets a copy with an appended record", |cluster| {
    let has_record = matches!(cluster.state(3), Node::Chunkserver(it) if !it.chunk.is_empty());
    has_record && !cluster.facts().appended.is_empty()
})];

/// The replicas that the master would take for up to date, of those whose chunkservers run. None while the master is down.
fn current<'a>(members: &Members<'a, Node>) -> Vec<(NodeId, &'a Chunkserver)> {
    let Some(Node::Master(master)) = members.state(MASTER) else { return Vec::new() };
    let current = members.live().filter_map(|(node, state)| match state {
        Node::Chunkserver(server) if server.version >= master.version => Some((node, server)),
        _ => None,
    });
    current.collect()
}

impl Harness for Gfs {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About =
        about!(System, "gfs", "system/gfs/mod.rs").with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// The master and an up-to-date replica are up, and enough chunkservers for all replicas.
    const TOLERATES: Option<Tolerates<Self>> = Some(|Gfs { config, .. }, down| {
        let up = config.chunkservers.iter().filter(|node| down.spares(**node)).count();
        up >= config.replicas && !current(down.members).is_empty()
    });

    fn setup() -> Setup {
        let usual = Setup { nodes: 6, requests: 6, lasts_ms: 1_500, ..Setup::default() };
        Setup { loss: 5, duplicates: 5, crashes: 3, partitions: 1, ..usual }
    }

    fn allowed() -> Allowed {
        let settings =
            &["", "nodes=7&clients=2", "clients=2&replicas=2&lease=100", "nodes=4", "replicas=1"];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        let last_server = setup.nodes.saturating_sub(parameter("clients"));
        if last_server <= MASTER.0 {
            return Err(format!(
                "nodes={}: the master and the clients leave no chunkserver",
                setup.nodes
            ));
        }
        let (chunkservers, clients): (Vec<NodeId>, _) =
            setup.ids().skip(1).partition(|node| node.0 <= last_server);
        let config = Config {
            me: MASTER,
            master: MASTER,
            replicas: chunkservers.len().min(parameter("replicas") as usize),
            chunkservers,
            lease: ms(parameter("lease")),
            round_timeout: ms(50),
            reply_timeout: ms(200)..ms(220),
            mutants,
        };
        Ok(Gfs { config, clients, judges_beyond: parameter("beyond") == 1 })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, ..self.config.clone() }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Data> {
        self.clients.contains(&node).then_some(Data(u64::from(asked) + 1)).into_iter().collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Data)> {
        Some((*asking.rng.pick(&self.clients), Data(u64::from(asking.asked) + 1)))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if let Some(Node::Chunkserver(server)) = members.state(moved) {
            checked_if("one_primary", || server.is_primary());
            checked_if("once", || !server.chunk.is_empty());
            if server.is_primary()
                && *facts.primaries.entry(server.version).or_insert(moved) != moved
            {
                let what = format!("{moved} is the second primary in {:?}", server.version);
                return Err(Broken::new("one_primary", what));
            }
            let mut seen = SortedSet::new();
            if applies("once", self.judges_beyond, "It is not promised, and checked with beyond=1.")
                && let Some(data) = server.chunk.values().find(|data| !seen.insert(**data))
            {
                return Err(Broken::new("once", format!("{moved} has {data:?} twice")));
            }
        }
        // The step of a chunkserver changes no other replica.
        let is_server = self.config.chunkservers.contains(&moved);
        for (node, server) in current(members).into_iter().filter(|it| !is_server || it.0 == moved)
        {
            checked_if("defined", || !facts.appended.is_empty());
            let mut appended = facts.appended.iter();
            if let Some((data, offset)) =
                appended.find(|(data, at)| server.chunk.get(at) != Some(data))
            {
                let what = format!(
                    "{data:?} was appended at {offset:?}, and {node} does not have it there"
                );
                return Err(Broken::new("defined", what));
            }
        }
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, data: &Data, facts: &mut Facts) {
        facts.waiting.insert((node, id), *data);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        offset: &Offset,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.appended.extend(facts.waiting.remove(&(node, id)).map(|data| (data, *offset)));
        Ok(())
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.waiting.retain(|(client, _), _| *client != node);
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        checked_if("at_least_once", || members.has_answered());
        if let Some(data) = facts.waiting.values().next() {
            return Err(Broken::new("at_least_once", format!("{data:?} is not appended")));
        }
        let (has, needs) = (current(members).len(), self.config.replicas);
        checked_if("re_replication", || has >= needs);
        // The master learns of a dead replica only when it grants the next lease.
        if has >= needs || !members.kept_down().is_empty() {
            return Ok(());
        }
        Err(Broken::new("re_replication", format!("the chunk has {has} of {needs} replicas")))
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (crashes, repeats), (leases, rounds, retries), goals| Scope {
            timers: vec![(Timer::Lease, leases), (Timer::Round, rounds), (Timer::Retry, retries)],
            goals,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests: 1, hints: 0 })
        };
        vec![
            scope(
                "two replicas, one append with a retry, a lease that expires, two rounds that time out",
                "nodes=4",
                (0, 0),
                (1, 2, 1),
                NEW_PRIMARY,
            ),
            scope(
                "the same with a spare chunkserver",
                "nodes=5&replicas=2",
                (0, 0),
                (1, 2, 1),
                COPIED,
            ),
            scope(
                "two replicas, one append, a crash, a lease that expires, two rounds that time out",
                "nodes=4",
                (1, 0),
                (1, 2, 0),
                &NEW_PRIMARY[..1],
            ),
            Scope {
                bounds: Bounds { crashes: 0, repeats: 1, requests: 2, hints: 0 },
                ..scope(
                    "two replicas, two appends, a repeated message",
                    "nodes=4",
                    (0, 1),
                    (0, 0, 0),
                    &NEW_PRIMARY[..1],
                )
            },
            Scope {
                breaks: Some("once"),
                ..scope(
                    "one append with a retry, and copies are counted",
                    "nodes=4&beyond=1",
                    (0, 0),
                    (0, 0, 1),
                    &[],
                )
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    /// Of the first append, which needs a lease. With one replica, the primary waits for no secondary.
    fn cost(nodes: u64) -> Option<(f64, u64)> {
        let replicas = (nodes - 2).min(3);
        Some((if replicas == 1 { 6.0 } else { 8.0 }, 4 * replicas + 3))
    }
}
