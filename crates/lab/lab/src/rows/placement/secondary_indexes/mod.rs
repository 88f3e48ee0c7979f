//! Secondary indexes on show.

mod portrayal;

use std::mem;
use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::placement::secondary_indexes::{
    self, Colour, Config, Key, Kind, Mark, Request, Response, Retry,
};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope};
use crate::portrayal::{Portrayal, listed};
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

type Node = secondary_indexes::SecondaryIndexes;

pub(crate) struct SecondaryIndexes {
    /// That of n1. The others differ in their names alone.
    config: Config,
    keys: u64,
    level: Level,
    is_in_turn: bool,
}

/// What the answer to a query must be.
#[derive(Clone, Copy)]
enum Level {
    Anything,
    Fresh,
    Atomic,
}

/// Each set of rows that has had a query's colour at some moment of the query.
type Truths = SortedSet<Vec<Key>>;

/// What the rows were while queries ran. The judge looks at the rows, never at the index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    rows: SortedMap<Key, Colour>,
    writes: SortedMap<(NodeId, RequestId), (Key, Colour)>,
    /// Of each row with a confirmed write, the colours of the last such write and of all that were asked for since.
    written: SortedMap<Key, SortedSet<Colour>>,
    queries: SortedMap<(NodeId, RequestId), (Colour, Truths)>,
    /// Answers are judged after the step that gave them, since that step may also have changed a row.
    answers: Vec<((NodeId, RequestId), Vec<Key>)>,
    has_found_a_row: bool,
}

const CLAIMS: &[Claim] = &[
    Claim::new("written", "A row has the colour of its last confirmed write, or of a later write."),
    Claim::new(
        "fresh",
        "An answer is right about each row at some moment of the query. An asynchronous index does not promise that.",
    ),
    Claim::new(
        "atomic",
        "With a transactional index, an answer is exactly the rows that had the colour at one moment of the query.",
    ),
    Claim::new(
        "converges",
        "With any index, in the end there is an entry for each row, no other entry, and no lock.",
    ),
    Claim::new("termination", "In the end every request is answered."),
];

const MUTANTS: &[Mutant] = mutants! {
    "skips_the_slowest_node" breaks "fresh": "A query answers when one node is still missing.";
    "leaves_the_old_entry" breaks "converges" in "index=1": "A write adds the entry of the new colour, and leaves that of the old.";
    "ignores_versions" breaks "converges" in "index=1&late=50&keys=1": "The index stores updates in the order in which they arrive.";
    "forgets_the_outbox" breaks "converges" in "index=1&late=50&keys=1": "After a crash, a node does not repeat its updates of the index.";
    "reads_past_locks" breaks "atomic" in "index=2": "A scan leaves locked entries out instead of waiting.";
    "locks_only_the_new_colour" breaks "atomic" in "index=2": "A transaction does not lock the entry that it will remove.";
    "confirms_the_intent" breaks "written" in "index=2": "A transaction answers its client before it has its locks and changes the row.";
    "never_repeats_a_scan" breaks "termination": "A query does not ask again when a message is lost.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "index",
        0..=2,
        0,
        "0 for a local index, 1 for a global asynchronous one, 2 for a transactional one",
    ),
    Parameter::new("keys", 1..=100, 4, "how many rows clients write"),
    Parameter::new(
        "beyond",
        0..=1,
        0,
        "1 to demand fresh answers of an asynchronous index, and atomic ones of a local one",
    ),
    Parameter::new(
        "in_turn",
        0..=1,
        0,
        "1 if the first request makes k1 red, and only n1 is asked for red rows",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_query_waits_for_the_lock" in "index=2&asks=n1@0,n1.1@50,n3.2@55&delay=10-10&lasts=100":
        "k1 turns from red to blue. Both entries are locked first. A query for red meets the lock, and is answered after the write.";
    "scatter_and_gather" in "asks=n2@0,n3@0,n1.2@10&delay=10-10&lasts=20":
        "With a local index, the writes send nothing. The query asks every node.";
    "a_confirmed_write_is_missed" breaks "fresh" in "index=1&beyond=1&asks=n1@1,n3.2@10&delay=10-10&lasts=100&faults=slow:n1.n2-40@0+5":
        "k1 is red, and the client is told so. The update of the index is slow, and a later query for red finds nothing.";
    "scatter_is_no_snapshot" breaks "atomic" in "beyond=1&asks=n1.2@1,n1@3,n2@6&delay=10-10&lasts=50":
        "The query reads n1 before k1 turns red, and n2 after k2 does. It finds k2 alone, but k1 was red first.";
};

const GOALS: &[Goal<SecondaryIndexes>] =
    &[("a query finds a row", |cluster| cluster.facts().has_found_a_row)];

fn with_colour(rows: &SortedMap<Key, Colour>, colour: Colour) -> Vec<Key> {
    rows.iter().filter(|(_, it)| **it == colour).map(|(key, _)| *key).collect()
}

fn judge(level: Level, colour: Colour, found: &[Key], truths: &Truths) -> Result<(), Broken> {
    checked("atomic");
    checked("fresh");
    let is_never_right =
        |key: &&Key| truths.iter().all(|it| it.contains(key) != found.contains(key));
    let rows = || listed(found);
    match (level, truths.iter().flatten().chain(found).find(is_never_right)) {
        (Level::Fresh, Some(key)) => {
            let what =
                format!("a query for {colour:?} finds {}, which is wrong about {key:?}", rows());
            Err(Broken::new("fresh", what))
        }
        (Level::Atomic, _) if !truths.contains(found) => {
            let what = format!(
                "a query for {colour:?} finds {}, which was true at no moment of it",
                rows()
            );
            Err(Broken::new("atomic", what))
        }
        _ => Ok(()),
    }
}

impl Harness for SecondaryIndexes {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = about!(Placement, "secondary_indexes", "placement/secondary_indexes.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        Setup {
            requests: 20,
            lasts_ms: 500,
            patience_ms: 2_000,
            loss: 10,
            duplicates: 10,
            crashes: 2,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "index=1",
            "index=2",
            "index=1&keys=1",
            "index=2&keys=2&nodes=2",
            "index=2&nodes=4",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        let (kind, level) = match (parameter("index"), parameter("beyond")) {
            (0, 0) => (Kind::Local, Level::Fresh),
            (0, _) => (Kind::Local, Level::Atomic),
            (1, 0) => (Kind::Asynchronous, Level::Anything),
            (1, _) => (Kind::Asynchronous, Level::Fresh),
            _ => (Kind::Transactional, Level::Atomic),
        };
        let reply_timeout = Duration::from_millis(100);
        let config = Config { me: NodeId(1), nodes: setup.nodes, kind, reply_timeout, mutants };
        Ok(SecondaryIndexes {
            config,
            keys: parameter("keys"),
            level,
            is_in_turn: parameter("in_turn") == 1,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, ..self.config.clone() }
    }

    /// The writes are of the node's first row.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let (key, red, blue) = (Key(node.0), Colour::Red, Colour::Blue);
        match (self.is_in_turn, asked, node.0) {
            (false, ..) => vec![
                Request::Write(key, red),
                Request::Write(key, blue),
                Request::Query(red),
                Request::Query(blue),
            ],
            (true, 0, 1) => vec![Request::Write(key, red)],
            (true, 0, _) => Vec::new(),
            (true, _, 1) => vec![Request::Write(key, blue), Request::Query(red)],
            (true, ..) => vec![Request::Write(key, red)],
        }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let colour = *asking.rng.pick(&[Colour::Red, Colour::Blue]);
        if asking.asked == 0 || asking.rng.below(5) < 2 {
            return Some((asking.any_node(), Request::Query(colour)));
        }
        let key = Key(asking.rng.below(self.keys) + 1);
        Some((self.config.owner(key), Request::Write(key, colour)))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        applies(
            "fresh",
            !matches!(self.level, Level::Anything),
            "An asynchronous index does not promise it. It is checked with beyond=1.",
        );
        applies(
            "atomic",
            matches!(self.level, Level::Atomic),
            "Only a transactional index promises it.",
        );
        // A crash may have undone a write that was not durable.
        facts.rows.retain(|key, _| self.config.owner(*key) != moved);
        facts.rows.extend(state.rows());
        for (key, colours) in facts.written.iter().filter(|it| self.config.owner(*it.0) == moved) {
            checked("written");
            if !facts.rows.get(key).is_some_and(|colour| colours.contains(colour)) {
                return Err(Broken::new("written", format!("{key:?} lacks a confirmed write")));
            }
        }
        for (colour, truths) in facts.queries.values_mut() {
            truths.insert(with_colour(&facts.rows, *colour));
        }
        for (query, found) in mem::take(&mut facts.answers) {
            facts.has_found_a_row |= !found.is_empty();
            if let Some((colour, truths)) = facts.queries.remove(&query) {
                judge(self.level, colour, &found, &truths)?;
            }
        }
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, facts: &mut Facts) {
        match *request {
            Request::Query(colour) => {
                let truths = Truths::from([with_colour(&facts.rows, colour)]);
                facts.queries.insert((node, id), (colour, truths));
            }
            Request::Write(key, colour) => {
                facts.writes.insert((node, id), (key, colour));
                if let Some(colours) = facts.written.get_mut(&key) {
                    colours.insert(colour);
                }
            }
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        match (facts.writes.remove(&(node, id)), response) {
            (_, Response::Rows(keys)) => facts.answers.push(((node, id), keys.clone())),
            (Some((key, colour)), Response::Written) => {
                let open = facts.writes.values().filter(|it| it.0 == key).map(|it| it.1);
                facts.written.insert(key, open.chain([colour]).collect());
            }
            _ => {}
        }
        Ok(())
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.writes.retain(|(owner, _), _| *owner != node);
        facts.queries.retain(|(origin, _), _| *origin != node);
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        checked_if("termination", || members.has_answered());
        if let Some((node, _)) = facts.writes.keys().chain(facts.queries.keys()).next() {
            return Err(Broken::new("termination", format!("a client of {node} has no answer")));
        }
        checked_if("converges", || !facts.rows.is_empty());
        let mut rows = facts.rows.clone();
        for entry in members.live().flat_map(|(_, node)| node.index()) {
            let is_right = match entry.mark {
                Mark::Present => rows.remove(&entry.key) == Some(entry.colour),
                Mark::Absent => true,
                Mark::Locked => false,
            };
            if !is_right {
                return Err(Broken::new("converges", format!("the index still says {entry:?}")));
            }
        }
        match rows.keys().next() {
            Some(key) => {
                Err(Broken::new("converges", format!("the index has no entry for {key:?}")))
            }
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (requests, crashes, retries), breaks| Scope {
            timers: vec![(Retry, retries)],
            goals: GOALS,
            breaks,
            ..Scope::new(what, setup, Bounds { requests, crashes, ..Bounds::default() })
        };
        vec![
            scope("local, four requests, a crash, a retry", "nodes=2&in_turn=1", (4, 1, 1), None),
            scope(
                "transactional, three requests, a retry",
                "nodes=2&in_turn=1&index=2",
                (3, 0, 1),
                None,
            ),
            scope(
                "transactional, three requests, a crash",
                "nodes=2&in_turn=1&index=2",
                (3, 1, 0),
                None,
            ),
            scope(
                "asynchronous, and answers are to be fresh",
                "nodes=2&in_turn=1&index=1&beyond=1",
                (2, 0, 0),
                Some("fresh"),
            ),
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    /// Of a query in a local index.
    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, 2 * (nodes - 1)))
    }
}
