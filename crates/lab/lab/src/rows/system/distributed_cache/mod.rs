//! The distributed cache on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::system::distributed_cache::{
    Config, DistributedCache as Node, Op, Policy, Request, Slot, Timer, Value,
};
use quorate_sim::Ppm;

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if, lapsed};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

const DATABASE: NodeId = NodeId(1);
const CACHE: NodeId = NodeId(2);

pub(crate) struct DistributedCache {
    policy: Policy,
    reads: Ppm,
    /// Whether a crash of the cache may lose acknowledged writes.
    may_lose_writes: bool,
    judges_loaders: bool,
    mutants: LabMutants,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The values that writes were asked for.
    written: SortedSet<Value>,
    /// The newest write that was acknowledged.
    acknowledged: Value,
    /// The open requests. For a read, what had been acknowledged when it began.
    open: SortedMap<(NodeId, RequestId), Option<Value>>,
    /// The incarnation of the cache, and whether it was empty, when it was last seen.
    cache: (u32, bool),
    /// How often the cache has become empty.
    emptied: u32,
    /// How many reads have gone to the database.
    loaders: u32,
    /// How many of those each node had counted when it was last seen.
    counted: SortedMap<NodeId, u32>,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "fresh",
        "A read returns the first value or one that was written, and nothing older than the writes that were acknowledged before it began. With write-behind, only while the cache does not crash.",
    ),
    Claim::new(
        "one_loader",
        "Each time that the cache becomes empty, at most one more read goes to the database. A lease that expires leaves it empty, and a read that repeats its load counts once.",
    ),
    Claim::new("convergence", "In the end the cache is empty, or has what the database has."),
    Claim::new("progress", "In the end every request is answered."),
];

const MUTANTS: &[Mutant] = mutants! {
    "no_lease" breaks "one_loader": "Every reader that misses goes to the database.";
    "takes_any_set" breaks "fresh": "The cache takes a value although a delete has ended its lease.";
    "deletes_first" breaks "fresh": "A writer deletes the entry before it writes to the database.";
    "keeps_the_last_answer" breaks "fresh" in "policy=1&delay=1-60": "A write-through cache keeps the answer of the database that arrives last.";
    "entries_never_expire" breaks "convergence" in "asks=n3@0,n4.1@60&delay=10-10&faults=crash:n4@75+50":
        "An entry stays until it is deleted.";
    "leases_never_expire" breaks "progress" in "crashes=8&delay=1-60&loss=30": "A lease lasts until its holder sets the value.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "policy",
        0..=2,
        0,
        "0 for cache-aside, 1 for write-through, 2 for write-behind",
    ),
    Parameter::new("reads", 0..=100, 70, "how many of a hundred requests read"),
    Parameter::new("durable", 0..=1, 0, "1 to demand that write-behind loses nothing in a crash"),
    Parameter::new(
        "loaders",
        0..=1,
        1,
        "1 to judge how many reads go to the database, 0 only to count them",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_thundering_herd" in "nodes=6&asks=n3@0,n4@3,n5@6,n6@9&delay=10-10&lasts=150":
        "Four readers miss at about the same time. One gets the lease and loads the value. The others wait, ask again, and hit.";
    "a_herd_without_leases" breaks "one_loader" in "nodes=6&asks=n3@0,n4@3,n5@6,n6@9&delay=10-10&lasts=150&mutant=no_lease":
        "The same without leases: each reader that misses goes to the database.";
    "a_stale_set_is_refused" in "nodes=4&asks=n3@0,n4.1@25,n4@120&delay=10-10&lasts=200&faults=pause:n3@35+45":
        "n3 loads the old value and is slow to set it. Meanwhile n4 writes, and its delete ends the lease. So the cache refuses the old value.";
    "every_load_outlasts_its_lease" in "nodes=4&asks=n3@0,n4@5&delay=10-10&lasts=400&faults=slow:n1.n3-60@0+400,slow:n1.n4-60@0+400":
        "The database is so slow that a lease expires before its holder has the value. The cache refuses both sets, so both readers load.";
    "the_writer_dies" in "nodes=4&asks=n3@0,n4.1@60,n3@120,n3@400&delay=10-10&lasts=500&faults=crash:n4@75+50":
        "n4 writes to the database and dies before its delete. Its write was not acknowledged. Readers get the old value until the entry expires.";
    "write_behind_loses_a_write" breaks "fresh" in "nodes=3&policy=2&durable=1&asks=n3.1@0,n3@80&delay=10-10&lasts=200&faults=crash:n2@30+20":
        "The cache acknowledges a write, and crashes before it stores it. The next read finds the old value.";
};

const CURVES: &[Curve] = &[Curve {
    name: "herd",
    what: "How many reads go to the database when up to 10,000 readers ask for a missing key within 10 ms. With leases it is one. Without them it is every reader.",
    vary: "requests",
    x: "readers",
    values: &[1, 2_000, 10_000],
    measure: "loaders",
    y: "reads of the database",
    lines: &[
        Series {
            label: "no leases",
            setup: "reads=100&lasts=10&delay=10-10&loaders=0&mutant=no_lease",
        },
        Series { label: "leases", setup: "reads=100&lasts=10&delay=10-10" },
    ],
    seeds: 1,
    holds: one_of_all,
}];

fn one_of_all(lines: &[Points]) -> Result<(), String> {
    let all_load = lines[0].iter().all(|(readers, loaders)| readers == loaders);
    let one_loads = lines[1].iter().all(|(_, loaders)| *loaders == 1.0);
    let amiss = "every reader is to load without leases, and one with them";
    (all_load && one_loads).then_some(()).ok_or_else(|| amiss.to_owned())
}

const GOALS: &[Goal<DistributedCache>] = &[(
    "the cache has a value that was written",
    |cluster| matches!(cluster.state(1), Node::Cache(cache) if matches!(cache.slot(), Slot::Filled(Value(1..)))),
)];

impl Harness for DistributedCache {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(System, "distributed_cache", "system/distributed_cache.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// The database and the cache are up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spares_up_to(CACHE));

    fn setup() -> Setup {
        Setup {
            nodes: 5,
            requests: 20,
            lasts_ms: 600,
            patience_ms: 20_000,
            loss: 10,
            duplicates: 10,
            crashes: 2,
            pauses: 2,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "policy=1", "policy=2"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 3 {
            return Err(format!(
                "nodes={}: a database, a cache and a server are three",
                setup.nodes
            ));
        }
        let parameter = setup.counts(&Self::ABOUT);
        let policy = [Policy::Aside, Policy::Through, Policy::Behind][parameter("policy") as usize];
        Ok(DistributedCache {
            policy,
            reads: Ppm::percent(parameter("reads") as u32),
            may_lose_writes: policy == Policy::Behind && parameter("durable") == 0,
            judges_loaders: parameter("loaders") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            database: DATABASE,
            cache: CACHE,
            policy: self.policy,
            time_to_live: Duration::from_millis(300),
            lease: Duration::from_millis(100),
            retry: Duration::from_millis(55),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, server: NodeId) -> Vec<Request> {
        let op = Op { number: asked + 1, server };
        if server > CACHE { vec![Request::Read(op), Request::Write(op)] } else { Vec::new() }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let server = NodeId(CACHE.0 + 1 + asking.rng.below(asking.nodes - CACHE.0));
        let writes = asking.asked > 0 && !asking.rng.happens(self.reads);
        Some((server, self.requests(asking.asked, server)[usize::from(writes)]))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let count = match members.state(moved) {
            Some(Node::Server(server)) => server.loads(),
            Some(Node::Cache(cache)) => {
                let (incarnation, is_empty) = (cache.incarnation(), cache.slot() == Slot::Empty);
                let (before, was_empty) =
                    std::mem::replace(&mut facts.cache, (incarnation, is_empty));
                let has_restarted = incarnation != before;
                facts.emptied += u32::from(has_restarted || (is_empty && !was_empty));
                if has_restarted && self.may_lose_writes {
                    if facts.acknowledged > Value(0) {
                        lapsed(
                            &["fresh"],
                            "The cache crashed, and write-behind may then lose acknowledged writes.",
                        );
                    }
                    facts.acknowledged = Value(0);
                    facts.open.clear();
                }
                if self.policy == Policy::Aside { 0 } else { cache.leases() }
            }
            _ => 0,
        };
        if count > 0 {
            facts.loaders += count.saturating_sub(facts.counted.insert(moved, count).unwrap_or(0));
        } else {
            facts.counted.remove(&moved);
        }
        checked_if("one_loader", || facts.loaders > 0);
        if applies("one_loader", self.judges_loaders, "It is checked with loaders=1.")
            && facts.loaders > facts.emptied
        {
            let Facts { loaders, emptied, .. } = facts;
            let what =
                format!("{loaders} reads have gone to the database, where {emptied} would do");
            return Err(Broken::new("one_loader", what));
        }
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, facts: &mut Facts) {
        let least = matches!(request, Request::Read(_)).then_some(facts.acknowledged);
        facts.open.insert((node, id), least);
        if let Request::Write(op) = request {
            facts.written.insert(op.value());
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        value: &Value,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if *value != Value(0) && !facts.written.contains(value) {
            return Err(Broken::new(
                "fresh",
                format!("{node} reads {value:?}, which was never written"),
            ));
        }
        checked_if("fresh", || matches!(facts.open.get(&(node, id)), Some(Some(_))));
        match facts.open.remove(&(node, id)) {
            Some(Some(least)) if *value < least => {
                let what = format!("{node} reads {value:?} after {least:?} was acknowledged");
                return Err(Broken::new("fresh", what));
            }
            Some(None) => facts.acknowledged = facts.acknowledged.max(*value),
            _ => {}
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Node>, _: &Facts) -> Result<(), Broken> {
        if members.live().any(|(_, node)| matches!(node, Node::Server(it) if it.open() > 0)) {
            return Err(Broken::new("progress", "a request is not answered"));
        }
        checked_if("convergence", || {
            members.has_answered() && members.state(DATABASE).and(members.state(CACHE)).is_some()
        });
        if let Some(Node::Database(stored)) = members.state(DATABASE)
            && let Some(Node::Cache(cache)) = members.state(CACHE)
            && let Slot::Filled(cached) = cache.slot()
            && cached != *stored
        {
            let what = format!("the cache has {cached:?}, and the database {stored:?}");
            return Err(Broken::new("convergence", what));
        }
        members.are_answered("progress")
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (crashes, repeats, requests)| Scope {
            timers: vec![(Timer::Expire, 1), (Timer::Flush, 1)],
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests, hints: 0 })
        };
        vec![
            scope("cache-aside, three requests, one expiry", "nodes=3", (0, 0, 3)),
            scope(
                "cache-aside, two requests, one expiry, a crash and a repeated message",
                "nodes=3",
                (1, 1, 2),
            ),
            scope("write-through, three requests, one expiry", "nodes=3&policy=1", (0, 0, 3)),
            scope(
                "write-behind, two requests, one expiry, one flush and a crash",
                "nodes=3&policy=2",
                (1, 0, 2),
            ),
            Scope {
                breaks: Some("fresh"),
                ..scope(
                    "write-behind, and no write may be lost",
                    "nodes=3&policy=2&durable=1",
                    (1, 0, 2),
                )
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn measures(&self, _: &Members<'_, Node>, facts: &Facts) -> Vec<(&'static str, f64)> {
        vec![("loaders", f64::from(facts.loaders))]
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((4.0, 5))
    }
}
