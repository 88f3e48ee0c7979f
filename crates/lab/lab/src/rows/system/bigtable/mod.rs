//! Bigtable on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::system::bigtable::{
    Bigtable as Node, Config, Epoch, Request, Row, Stamp, TABLET_ROWS, Table, Tablet, Timer,
};
use quorate_sim::Fault;

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

const LOCK_SERVICE: NodeId = NodeId(1);
const FILE_SYSTEM: NodeId = NodeId(2);

pub(crate) struct Bigtable {
    /// That of the lock service.
    config: Config,
    /// The last nodes.
    clients: Vec<NodeId>,
    /// Whether servers are counted. That claim depends on clocks.
    judges_servers: bool,
    /// Whether reads must be fresh. That depends on clocks too.
    judges_reads: bool,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// Each open request, with the newest write of its row that was acknowledged before it.
    waiting: SortedMap<(NodeId, RequestId), (Request, Stamp)>,
    /// The writes that were asked for.
    written: SortedSet<(Row, Stamp)>,
    /// The newest write of each row that was acknowledged.
    acknowledged: Table,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "no_loss",
        "An acknowledged write, or a newer one of its row, is in the files, and at the newest server of its tablet once that has loaded it.",
    ),
    Claim::new(
        "one_server",
        "If clocks are right and nodes do not pause, at most one server serves a tablet.",
    ),
    Claim::new(
        "fresh_reads",
        "A read returns what was written to its row. If clocks are right and nodes do not pause, that is no older than a write acknowledged before it.",
    ),
    Claim::new("progress", "Every request is answered in the end, unless its client crashes."),
];

const NEEDS_TIME: &str =
    "It needs right clocks and no pauses. With judges_locks=2 it is checked all the same.";

const MUTANTS: &[Mutant] = mutants! {
    "skips_the_replay" breaks "no_loss": "A server loads the SSTables of a tablet, and not its commit log.";
    "answers_before_the_log" breaks "no_loss": "A server acknowledges a write before it is in the commit log.";
    "drops_the_whole_log" breaks "no_loss" in "tablets=1&memtable=1&requests=30": "A compaction also removes the writes that were logged while it ran.";
    "log_is_not_fenced" breaks "no_loss": "The file system accepts writes from a server whose tablet has moved.";
    "skips_the_frozen_memtable" breaks "fresh_reads" in "tablets=1&memtable=1&requests=30": "A read does not look at the memtable that is being compacted.";
    "serves_until_told" breaks "one_server": "A server keeps serving until the lock service tells it that its lock has expired.";
    "counts_from_the_answer" breaks "one_server": "A server counts the time of its lock from when the answer arrives.";
    "keeps_an_old_location" breaks "progress": "A client never looks a tablet up again.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("tablets", 1..=8, 2, "the number of tablets, each of two rows"),
    Parameter::new("clients", 1..=9, 1, "how many of the nodes, the last ones, are clients"),
    Parameter::new("memtable", 1..=100, 2, "after how many writes a memtable becomes an SSTable"),
    Parameter::new("lease", 100..=10_000, 300, "how long the lock of a server lasts, in ms"),
    Parameter::new(
        "judges_locks",
        0..=3,
        1,
        "when the claims that depend on clocks are judged; 0: never; 1: if clocks are right and nodes do not pause; 2: always; 3: always, but only that of reads",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_tablet_server_dies" in "tablets=1&asks=n5@40,n5.1@120,n5@160,n5.2@560&delay=10-10&lasts=800&faults=crash:n4@215+1000":
        "n4 has two writes in an SSTable and one in the commit log when it dies. Its lock expires, n3 loads the tablet and replays the log, and a read finds the last write.";
    "a_server_is_cut_off" in "tablets=1&asks=n5@40,n5@330&delay=10-10&lasts=700&faults=link:n1.n4@50+450":
        "n4 cannot reach the lock service. It stops serving before its tablet goes to n3, and begins a new session when the link is back.";
    "a_slow_clock_makes_two_servers" breaks "one_server" in "tablets=1&judges_locks=2&asks=n5@40&delay=10-10&lasts=600&faults=behind:n4@150+1000":
        "The clock of n4 falls behind. It renews its lock too late, and still believes in it when n3 serves the tablet.";
    "a_read_is_stale" breaks "fresh_reads" in "nodes=6&clients=2&tablets=1&judges_locks=3&asks=n5@40,n6@600,n5.2@800&delay=10-10&lasts=900&faults=link:n1.n3@0+50,behind:n4@150+1000":
        "The clock of n4 falls behind, and its tablet goes to n3. n6 writes a row there. n5 still asks n4, and reads the old value.";
};

const MOVED: &[Goal<Bigtable>] = &[("a second server loads an acknowledged write", |cluster| {
    let has_moved = |node: &Node| matches!(node, Node::Server(it) if it.loaded.values().any(|it| it.epoch > Epoch(1)));
    !cluster.facts().acknowledged.is_empty() && cluster.states().any(has_moved)
})];

const COMPACTED: &[Goal<Bigtable>] =
    &[("one write is in an SSTable, and one in the log", |cluster| {
        let Node::FileSystem(files) = cluster.state(1) else { return false };
        files.tablets.values().any(|it| !it.sstables.is_empty() && !it.log.is_empty())
    })];

/// Whether a table has this write, or a newer one of its row.
fn has(table: &Table, (row, stamp): (&Row, &Stamp)) -> bool {
    table.get(row) >= Some(stamp)
}

fn is_nothing_lost(members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
    let Some(Node::FileSystem(file_system)) = members.state(FILE_SYSTEM) else { return Ok(()) };
    for write @ (row, stamp) in &facts.acknowledged {
        checked("no_loss");
        let lost = |at| Err(Broken::new("no_loss", format!("{at} lacks {stamp:?} of {row:?}")));
        let Some(files) = file_system.tablets.get(&row.tablet()) else { return lost(FILE_SYSTEM) };
        let is_logged = files.log.iter().any(|logged| logged.0 == *row && logged.1 >= *stamp);
        if !is_logged && !files.sstables.iter().any(|table| has(table, write)) {
            return lost(FILE_SYSTEM);
        }
        for (node, state) in members.live() {
            if let Node::Server(server) = state
                && let Some(it) =
                    server.loaded.get(&row.tablet()).filter(|it| it.epoch >= files.epoch)
                && !it
                    .sstables
                    .iter()
                    .chain(&it.frozen)
                    .chain([&it.memtable])
                    .any(|it| has(it, write))
            {
                return lost(node);
            }
        }
    }
    Ok(())
}

fn is_served_once(members: &Members<'_, Node>) -> Result<(), Broken> {
    let mut served: SortedMap<Tablet, NodeId> = SortedMap::new();
    for (node, state) in members.live() {
        let Node::Server(server) = state else { continue };
        for tablet in server.loaded.keys().filter(|_| server.has_lock()) {
            checked("one_server");
            if let Some(other) = served.insert(*tablet, node) {
                return Err(Broken::new(
                    "one_server",
                    format!("{other} and {node} serve {tablet:?}"),
                ));
            }
        }
    }
    Ok(())
}

/// Whether clocks are right and no node pauses.
fn keeps_time(setup: &Setup) -> bool {
    let breaks_time =
        |fault: &Fault| matches!(fault, Fault::Pause { .. } | Fault::ClockJump { .. });
    setup.pauses == 0
        && setup.clocks == 0
        && !setup.faults.iter().any(|(_, fault)| breaks_time(fault))
}

impl Harness for Bigtable {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = about!(System, "bigtable", "system/bigtable/mod.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// The lock service, the file system and a tablet server are up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|table, down| {
        down.spares_up_to(FILE_SYSTEM) && table.config.servers.iter().any(|node| down.spares(*node))
    });

    fn setup() -> Setup {
        let usual = Setup { nodes: 5, requests: 12, lasts_ms: 1_500, ..Setup::default() };
        Setup { loss: 10, duplicates: 10, crashes: 2, partitions: 2, ..usual }
    }

    fn allowed() -> Allowed {
        // A stale read takes two clients: one that writes at the new server, and one that still asks the old one.
        let settings = &[
            "",
            "nodes=6&clients=2&tablets=1&memtable=1",
            "nodes=7&clients=2&tablets=3&lease=150",
            "nodes=4",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        let last_server = setup.nodes.saturating_sub(parameter("clients"));
        let (servers, clients): (Vec<NodeId>, _) =
            setup.ids().filter(|it| *it > FILE_SYSTEM).partition(|it| it.0 <= last_server);
        if servers.is_empty() {
            let nodes = setup.nodes;
            return Err(format!(
                "nodes={nodes}: the lock service, the file system and the clients leave no tablet server"
            ));
        }
        let config = Config {
            me: LOCK_SERVICE,
            lock_service: LOCK_SERVICE,
            file_system: FILE_SYSTEM,
            servers,
            tablets: parameter("tablets"),
            memtable_writes_max: parameter("memtable"),
            lease: ms(parameter("lease")),
            reply_timeout: ms(100)..ms(120),
            mutants,
        };
        let (judges_servers, judges_reads) = match parameter("judges_locks") {
            0 => (false, false),
            1 => (keeps_time(setup), keeps_time(setup)),
            2 => (true, true),
            _ => (false, true),
        };
        Ok(Bigtable { config, clients, judges_servers, judges_reads })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, ..self.config.clone() }
    }

    /// A write of each of the first two rows, and a read of the first.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let stamp = Stamp(u64::from(asked) + 1);
        let all = [
            Request::Write(Row(0), stamp),
            Request::Write(Row(1), stamp),
            Request::Read(Row(0), stamp),
        ];
        all.into_iter().filter(|_| self.clients.contains(&node)).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let row = Row(asking.rng.below(self.config.tablets * TABLET_ROWS));
        let kind = if asking.rng.below(2) == 0 { Request::Write } else { Request::Read };
        Some((
            self.clients[asking.asked as usize % self.clients.len()],
            kind(row, Stamp(u64::from(asking.asked) + 1)),
        ))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if moved == LOCK_SERVICE {
            return Ok(());
        }
        is_nothing_lost(members, facts)?;
        if applies("one_server", self.judges_servers, NEEDS_TIME) {
            is_served_once(members)
        } else {
            Ok(())
        }
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, facts: &mut Facts) {
        let before = facts.acknowledged.get(&request.row()).copied().unwrap_or_default();
        facts.waiting.insert((node, id), (*request, before));
        if let Request::Write(row, stamp) = *request {
            facts.written.insert((row, stamp));
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        found: &Stamp,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        match facts.waiting.remove(&(node, id)) {
            Some((Request::Write(row, stamp), _)) => {
                let newest = facts.acknowledged.entry(row).or_default();
                *newest = stamp.max(*newest);
            }
            Some((Request::Read(row, _), before)) => {
                let is_written = *found == Stamp(0) || facts.written.contains(&(row, *found));
                checked("fresh_reads");
                let must_be_fresh = applies("fresh_reads", self.judges_reads, NEEDS_TIME);
                if !is_written || (must_be_fresh && *found < before) {
                    let what = format!(
                        "a read of {row:?} finds {found:?} after {before:?} was acknowledged"
                    );
                    return Err(Broken::new("fresh_reads", what));
                }
            }
            None => {}
        }
        Ok(())
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.waiting.retain(|(client, _), _| *client != node);
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        checked_if("progress", || members.has_answered());
        let Some((request, _)) = facts.waiting.values().next() else { return Ok(()) };
        Err(Broken::new("progress", format!("{request:?} has no answer")))
    }

    /// An exploration has no time. So where a lock may expire, the claims that depend on clocks are not judged, or break.
    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (crashes, repeats, requests), (expiries, ticks), goals| Scope {
            timers: vec![
                (Timer::Expire(NodeId(3)), expiries),
                (Timer::Expire(NodeId(4)), expiries),
                (Timer::Tick, ticks),
            ],
            goals,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests, hints: 0 })
        };
        vec![
            scope(
                "two requests, compactions, a repeated message",
                "nodes=4&tablets=1&memtable=1",
                (0, 1, 2),
                (0, 0),
                COMPACTED,
            ),
            scope(
                "one request, and locks that expire at any time",
                "tablets=1&memtable=1&judges_locks=0",
                (0, 0, 1),
                (1, 1),
                MOVED,
            ),
            scope(
                "one request, a compaction, two crashes",
                "nodes=4&tablets=1&memtable=1",
                (2, 0, 1),
                (0, 0),
                MOVED,
            ),
            Scope {
                breaks: Some("one_server"),
                ..scope(
                    "locks that expire at any time, and servers are counted",
                    "tablets=1",
                    (0, 0, 0),
                    (1, 1),
                    &[],
                )
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }
}
