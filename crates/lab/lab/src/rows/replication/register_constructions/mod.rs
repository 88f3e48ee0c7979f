//! The register constructions on show.

mod history;
mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId};
use quorate_explore::Bounds;
use quorate_protocols::replication::register_constructions::{
    self, Config, Construction, Level, MEMORY, Response, VALUES, WRITER,
};
use quorate_protocols::replication::{Request, Value};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;
use history::History;

type Node = register_constructions::RegisterConstructions;

pub(crate) struct RegisterConstructions {
    processes: Vec<NodeId>,
    construction: Construction,
    /// Whether more is asked of the construction than it promises.
    is_beyond: bool,
    /// Whether clients ask one process after the other.
    is_in_turn: bool,
    mutants: LabMutants,
}

const CONSTRUCTIONS: [Construction; 7] = [
    Construction::Binary,
    Construction::RegularBit,
    Construction::Unary,
    Construction::OneReader,
    Construction::ManyReaders,
    Construction::ManyWriters,
    Construction::Snapshot,
];

const CLAIMS: &[Claim] = &[
    Claim::new("safe", "A read that overlaps no write returns the last value written."),
    Claim::new(
        "regular",
        "A read returns the last value written before it, or that of a write which it overlaps. From construction 1 on.",
    ),
    Claim::new("atomic", "The register is linearizable. From construction 3 on."),
    Claim::new("atomic_snapshot", "Scans and updates are linearizable. In construction 6."),
    Claim::new("wait_freedom", "Every operation ends within a fixed number of its own accesses."),
];

const MUTANTS: &[Mutant] = mutants! {
    "one_bit_fewer" breaks "safe" in "construction=0": "The writer has one bit fewer than its values need.";
    "writes_the_same_bit_again" breaks "regular" in "construction=1": "The writer writes a safe bit although it does not change, and a reader sees it flicker.";
    "writes_bits_upward" breaks "regular" in "construction=2": "The writer clears the lower bits before it sets its own.";
    "reader_forgets" breaks "atomic" in "construction=3": "The reader returns what it finds, although it has seen a greater number.";
    "readers_do_not_report" breaks "atomic" in "late=20": "A reader does not tell the others what it returns.";
    "writer_counts_alone" breaks "atomic" in "construction=5": "A writer takes the number after its own last one.";
    "collects_once" breaks "atomic_snapshot" in "construction=6&late=20&requests=20": "A scan reads each register once.";
    "borrows_after_one_move" breaks "atomic_snapshot" in "construction=6&late=20&requests=20": "A scan borrows a snapshot that may be older than the scan itself.";
    "never_borrows" breaks "wait_freedom" in "construction=6&nodes=3&requests=24&delay=1-2&faults=slow:n1.n3-5@0+300": "A scan collects until nothing changes, however long that takes.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "construction",
        0..=6,
        4,
        "what is built: 0 a safe register, 1 a regular bit, 2 a regular register, an atomic one for 3 one reader, 4 many readers, 5 many writers, 6 a snapshot",
    ),
    Parameter::new(
        "beyond",
        0..=1,
        0,
        "1 if a safe register is judged as regular, a regular one as atomic, and one for one reader has many",
    ),
    Parameter::new(
        "in_turn",
        0..=1,
        0,
        "1 if clients ask one process after the other: the first writes, and the last reads",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "readers_tell_each_other" in "asks=n2@0,n3@5,n4@70&delay=10-10&lasts=200&faults=slow:n1.n2-130@15+10":
        "The writer n2 has reached n3 and not n4. n3 tells n4 before it returns the new value, so n4 returns it too.";
    "reader_overtakes_reader" breaks "atomic" in "construction=3&beyond=1&asks=n2@0,n3@5,n4@30&delay=10-10&lasts=200&faults=slow:n1.n2-60@15+10":
        "A write to a regular register takes long. n3 reads the new value, and after that n4 reads the old one.";
    "a_value_that_was_never_written" breaks "regular" in "nodes=3&construction=0&beyond=1&asks=n2.3@0,n3@25&delay=10-10&lasts=200&faults=slow:n1.n2-40@25+10":
        "n2 replaces 0 by 3, bit by bit. n3 reads meanwhile, and gets one new bit and one old bit.";
    "a_scan_borrows_a_snapshot" in "nodes=3&construction=6&asks=n3@0,n2.1@1,n2.1@2&delay=1-1&lasts=200&faults=slow:n1.n3-2@0+200":
        "n3 is slow, and each of its collects differs from the one before. When n2 has moved twice, n3 returns the snapshot that n2 has taken.";
};

const NEW: &[Goal<RegisterConstructions>] =
    &[("a read returns a value whose write has not ended", |cluster| {
        cluster.facts().has_read_early()
    })];

impl RegisterConstructions {
    /// The definition that reads are judged by.
    fn level(&self) -> Level {
        match (self.construction, self.is_beyond) {
            (Construction::Binary, false) => Level::Safe,
            (Construction::Binary, true)
            | (Construction::RegularBit | Construction::Unary, false) => Level::Regular,
            _ => Level::Atomic,
        }
    }

    fn has_one_writer(&self) -> bool {
        !matches!(self.construction, Construction::ManyWriters | Construction::Snapshot)
    }

    /// The bound of wait-freedom.
    fn accesses_max(&self) -> usize {
        let processes = self.processes.len();
        match self.construction {
            Construction::Binary => VALUES.ilog2() as usize,
            Construction::RegularBit | Construction::OneReader => 1,
            Construction::Unary => VALUES as usize - 1,
            Construction::ManyReaders => 2 * (processes - 1) - 1,
            Construction::ManyWriters => processes + 1,
            Construction::Snapshot => processes * (processes + 1) + 1,
        }
    }

    /// Any value that bits can hold. Otherwise each write has a value of its own, greater than all before.
    fn writes(&self, asked: u32) -> Vec<Request> {
        let values = match self.construction {
            Construction::Binary | Construction::Unary => 0..VALUES,
            Construction::RegularBit => 0..2,
            _ => u64::from(asked) + 1..u64::from(asked) + 2,
        };
        values.map(|value| Request::Write(Value(value))).collect()
    }
}

impl Harness for RegisterConstructions {
    type Protocol = Node;
    type Facts = History;

    const ABOUT: About =
        about!(Replication, "register_constructions", "replication/register_constructions/mod.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        Setup {
            nodes: 4,
            requests: 12,
            lasts_ms: 200,
            patience_ms: 3_600_000,
            pauses: 2,
            ..Setup::default()
        }
    }

    /// Shared memory loses and repeats nothing. Any process may be slow for any time.
    fn allowed() -> Allowed {
        let settings = &[
            "construction=0",
            "construction=1",
            "construction=2",
            "construction=3",
            "construction=3&in_turn=1",
            "",
            "nodes=5",
            "construction=5",
            "construction=6",
            "construction=6&nodes=3",
            "construction=6&nodes=5",
        ];
        Allowed { settings, ..Allowed::reliable() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 3 {
            return Err(format!(
                "nodes={}, but it takes the memory and two processes",
                setup.nodes
            ));
        }
        let parameter = setup.counts(&Self::ABOUT);
        Ok(RegisterConstructions {
            processes: setup.ids().skip(1).collect(),
            construction: CONSTRUCTIONS[parameter("construction") as usize],
            is_beyond: parameter("beyond") == 1,
            is_in_turn: parameter("in_turn") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let (construction, mutants) = (self.construction, self.mutants);
        Config { me, processes: self.processes.clone(), construction, mutants }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let has_one_reader = self.construction == Construction::OneReader && !self.is_beyond;
        let mut reads = node != WRITER || !self.has_one_writer();
        let mut writes = node == WRITER || !self.has_one_writer();
        reads &= !has_one_reader || node.0 == WRITER.0 + 1;
        if self.is_in_turn {
            let turns = if has_one_reader { &self.processes[..2] } else { &self.processes[..] };
            let is_next = node == turns[asked as usize % turns.len()];
            reads &= is_next && node != WRITER;
            writes &= is_next && Some(&node) != turns.last();
        }
        let mut requests = Vec::from_iter(reads.then_some(Request::Read));
        requests.extend(self.writes(asked).into_iter().filter(|_| writes));
        if node == MEMORY { Vec::new() } else { requests }
    }

    /// The first request is a write, so that a run of one shows its cost.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        if asking.asked == 0 {
            return Some((WRITER, self.writes(0).pop()?));
        }
        let mut choices: Vec<(NodeId, Vec<Request>)> =
            self.processes.iter().map(|node| (*node, self.requests(asking.asked, *node))).collect();
        choices.retain(|(_, requests)| !requests.is_empty());
        let (node, requests) = asking.rng.pick(&choices);
        Some((*node, *asking.rng.pick(requests)))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        _: &mut History,
    ) -> Result<(), Broken> {
        match members.state(moved) {
            Some(Node::Process(process)) if process.accesses() >= self.accesses_max() => {
                let what =
                    format!("{moved} has made {} accesses, and needs another", process.accesses());
                Err(Broken::new("wait_freedom", what))
            }
            _ => Ok(()),
        }
    }

    fn asked(&self, node: NodeId, _: RequestId, request: &Request, history: &mut History) {
        history.asked(node, *request);
    }

    fn answered(
        &self,
        node: NodeId,
        _: RequestId,
        response: &Response,
        history: &mut History,
    ) -> Result<(), Broken> {
        let why = "This construction does not promise it.";
        applies("regular", self.level() != Level::Safe, why);
        applies("atomic", self.level() == Level::Atomic, why);
        applies("atomic_snapshot", self.construction == Construction::Snapshot, why);
        for claim in ["safe", "regular"] {
            applies(claim, self.has_one_writer(), "It is defined for one writer.");
        }
        checked("wait_freedom");
        history.answered(node, response, self.level(), self.has_one_writer(), self.processes.len())
    }

    fn settled(&self, _: &Members<'_, Node>, history: &History) -> Result<(), Broken> {
        history.are_answered()
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, requests| Scope {
            goals: NEW,
            ..Scope::new(what, setup, Bounds { requests, ..Bounds::default() })
        };
        let boundary = |what, setup, requests, claim| Scope {
            breaks: Some(claim),
            ..scope(what, setup, requests)
        };
        vec![
            scope("safe bits to a safe register, any two operations", "nodes=3&construction=0", 2),
            scope("a safe bit to a regular one, any three operations", "nodes=3&construction=1", 3),
            scope("one reader, any four operations", "nodes=3&construction=3", 4),
            scope("many readers, a write and two reads", "nodes=4&in_turn=1", 3),
            scope(
                "regular bits to a regular register, any three operations",
                "nodes=3&construction=2",
                3,
            ),
            scope("many writers, any three operations", "nodes=3&construction=5", 3),
            scope("a snapshot, any three operations", "nodes=3&construction=6", 3),
            boundary(
                "a safe register is judged as regular",
                "nodes=3&construction=0&beyond=1",
                2,
                "regular",
            ),
            boundary(
                "a regular bit is judged as atomic",
                "nodes=3&construction=1&beyond=1",
                3,
                "atomic",
            ),
            boundary(
                "sequence numbers with two readers",
                "nodes=4&construction=3&beyond=1",
                3,
                "atomic",
            ),
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    /// A write of the register for many readers.
    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0 * (nodes - 2) as f64, 2 * (nodes - 2)))
    }
}
