//! The bench for CAP and PACELC on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::replication::cap_pacelc::{self, Config, Timer};
use quorate_protocols::replication::{Request, Response, Value};

use super::clients::{self, Clients};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

pub(crate) struct CapPacelc {
    wait_max: Option<Duration>,
    /// Whether linearizability is judged.
    is_strict: bool,
    /// Whether the copies have to become equal.
    heals: bool,
    mutants: LabMutants,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        clients::LINEARIZABILITY.name,
        "Clients are answered as by a single copy. Only nodes that wait without a limit promise this.",
    ),
    Claim::new(
        "availability",
        "Every request to a live node is answered. If nodes wait without a limit, that needs a network that heals.",
    ),
    Claim::new(
        "convergence",
        "When the network has healed, both nodes come to hold the same value.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "reads_do_not_wait" breaks "linearizability" in "delay=1-100": "A read returns a value that the other node may not have yet.";
    "takes_any_confirmation" breaks "linearizability" in "delay=1-100": "A node takes the confirmation of an earlier write for that of its newest.";
    "confirms_from_memory" breaks "linearizability" in "crashes=6": "A node confirms a version, and forgets it in a crash.";
    "has_no_deadline" breaks "availability" in "wait=50&heals=0&patience=0&crashes=0&asks=n1.1@10&faults=cut:n2@0+9000": "A node that is set to answer alone keeps waiting.";
    "sends_once" breaks "convergence" in "wait=0": "A write that was lost on its way is never sent again.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "wait",
        -1..=10_000,
        -1,
        "how long a node waits for the other before it answers alone, in ms; -1 without a limit",
    ),
    Parameter::new(
        "beyond",
        0..=1,
        0,
        "1 if linearizability is judged although the wait has a limit",
    ),
    Parameter::new(
        "heals",
        0..=1,
        1,
        "0 if a run ends with the last answer, and the copies may still differ",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "cp_in_a_partition" breaks "availability" in "heals=0&asks=n1.1@0,n1.1@50,n2@120&delay=10-10&lasts=250&patience=0&faults=cut:n2@40+9000":
        "The nodes are cut off from each other. n2 may still answer with v1, because n1 never tells its client that v2 is written.";
    "ap_in_a_partition" breaks "linearizability" in "wait=50&beyond=1&heals=0&asks=n1.1@0,n1.1@50,n2@120&delay=10-10&lasts=250&patience=0&faults=cut:n2@40+9000":
        "The same requests and the same partition. n1 gives up after 50 ms and answers alone. Then n2 returns the old value.";
    "ap_after_the_partition" in "wait=50&asks=n1.1@10,n2.1@20,n1@250&delay=10-10&lasts=300&faults=cut:n2@0+100":
        "Both sides take a write. When the network heals, both keep the one with the greater tag, and the other is lost.";
    "quick_and_stale" breaks "linearizability" in "wait=0&beyond=1&asks=n1.1@0,n2@20&delay=40-40&lasts=100":
        "Nothing fails. n1 answers immediately, and a read at n2 is quicker than the write on its way there.";
};

const WAITS: &[i64] = &[0, 10, 20, 30, 40, 60, 80, 100];

const CURVES: &[Curve] = &[
    Curve {
        name: "stale_reads",
        what: "Without any fault, the longer a request may take, the fewer reads are stale. None is, once a write has time to reach the other node.",
        vary: "wait",
        x: "latency that a request may have (ms)",
        values: WAITS,
        measure: "stale_percent",
        y: "stale reads (%)",
        lines: &[
            Series { label: "10 ms apart", setup: "delay=10-10&requests=40&lasts=1000" },
            Series { label: "40 ms apart", setup: "delay=40-40&requests=40&lasts=1000" },
        ],
        seeds: 20,
        holds: |lines| {
            let falls = |line: &Points, delay: f64| {
                line[0].1 > 0.0 && line.iter().all(|(wait, stale)| *wait <= delay || *stale == 0.0)
            };
            let holds =
                falls(&lines[0], 10.0) && falls(&lines[1], 40.0) && lines[0][0].1 < lines[1][0].1;
            holds.then_some(()).ok_or_else(|| "stale reads do not end at the delay".to_owned())
        },
    },
    Curve {
        name: "write_latency",
        what: "A write takes as long as it may, up to a round trip. In a partition it always takes as long as it may.",
        vary: "wait",
        x: "latency that a request may have (ms)",
        values: WAITS,
        measure: "settled_ms",
        y: "latency of a write (ms)",
        lines: &[
            Series { label: "10 ms apart", setup: "delay=10-10&heals=0&asks=n1.1@0&lasts=200" },
            Series { label: "40 ms apart", setup: "delay=40-40&heals=0&asks=n1.1@0&lasts=200" },
            Series { label: "cut off", setup: "heals=0&asks=n1.1@0&lasts=200&faults=cut:n2@0+200" },
        ],
        seeds: 1,
        holds: |lines| {
            let fits = |(line, round_trip): (&Points, f64)| {
                line.iter().all(|(wait, took)| (took - wait.min(round_trip)).abs() < 3.0)
            };
            let holds = lines.iter().zip([20.0, 80.0, f64::INFINITY]).all(fits);
            holds
                .then_some(())
                .ok_or_else(|| "a write takes neither its limit nor a round trip".to_owned())
        },
    },
];

const READ: &[Goal<CapPacelc>] =
    &[("a read returns the first value", |cluster| cluster.facts().has_read(Value(1)))];

const ANSWERS: &[Eventually<CapPacelc>] = &[Eventually {
    name: "availability: a client that waits is answered",
    after: Some(|cluster| cluster.facts().are_answered().is_err()),
    comes: |cluster| cluster.facts().are_answered().is_ok(),
}];

impl Harness for CapPacelc {
    type Protocol = cap_pacelc::CapPacelc;
    type Facts = Clients;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(Replication, "cap_pacelc", "replication/cap_pacelc.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<cap_pacelc::CapPacelc>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// A node that waits only so long answers alone.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|cap, down| cap.wait_max.is_some() && down.spared() > 0);

    fn setup() -> Setup {
        let usual = Setup { nodes: 2, requests: 12, lasts_ms: 1_000, ..Setup::default() };
        Setup { loss: 10, duplicates: 10, crashes: 1, partitions: 2, ..usual }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "", "wait=0", "wait=50", "wait=10000"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes != 2 {
            return Err(format!("nodes={}, but this bench has exactly 2", setup.nodes));
        }
        let parameter = |name| setup.parameter(&Self::ABOUT, name);
        let wait_max = u64::try_from(parameter("wait")).ok().map(Duration::from_millis);
        let is_strict = wait_max.is_none() || parameter("beyond") == 1;
        Ok(CapPacelc { wait_max, is_strict, heals: parameter("heals") == 1, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            peer: NodeId(3 - me.0),
            wait_max: self.wait_max,
            reply_timeout: Duration::from_millis(100)..Duration::from_millis(150),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, _: NodeId) -> Vec<Request> {
        clients::requests(asked)
    }

    /// Only what clients see is judged.
    fn observe(
        &self,
        _: &Members<'_, cap_pacelc::CapPacelc>,
        _: NodeId,
        _: &mut Clients,
    ) -> Result<(), Broken> {
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, clients: &mut Clients) {
        clients.asked(node, id, *request);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        clients: &mut Clients,
    ) -> Result<(), Broken> {
        let why = "Nodes that answer alone do not promise it. It is checked with beyond=1.";
        if applies(clients::LINEARIZABILITY.name, self.is_strict, why) {
            return clients.answered(node, id, *response);
        }
        clients.note(node, id, *response);
        Ok(())
    }

    fn crashed(&self, node: NodeId, orphans: &SortedSet<RequestId>, clients: &mut Clients) {
        clients.crashed(node, orphans);
    }

    fn settled(
        &self,
        members: &Members<'_, cap_pacelc::CapPacelc>,
        clients: &Clients,
    ) -> Result<(), Broken> {
        checked_if("availability", || members.has_answered());
        clients.are_answered().map_err(|broken| Broken::new("availability", broken.what))?;
        let version = |node| members.state(NodeId(node)).map(cap_pacelc::CapPacelc::version);
        let heals = applies("convergence", self.heals, "With heals=0 the network need not heal.");
        checked_if("convergence", || members.has_answered() && members.kept_down().is_empty());
        match (version(1), version(2)) {
            _ if !heals || !members.kept_down().is_empty() => Ok(()),
            (Some(first), Some(second)) if first == second => Ok(()),
            _ => Err(Broken::new("convergence", "n1 and n2 do not hold the same value")),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let cut_off = |what, setup, breaks| Scope {
            timers: vec![
                (Timer::Retry, UNBOUNDED),
                (Timer::Deadline(1), 2),
                (Timer::Deadline(2), 1),
            ],
            awaited: ANSWERS,
            breaks,
            ..Scope::new(what, setup, Bounds::new(0, 0, 2))
        };
        vec![
            cut_off("AP in a partition: any two requests", "wait=50&faults=cut:n2@0+0", None),
            Scope { goals: READ, ..Scope::new("CP: any three requests", "", Bounds::new(0, 0, 3)) },
            Scope::new(
                "CP: any two requests, one crash, one repeated message",
                "",
                Bounds::new(1, 1, 2),
            ),
            cut_off("CP in a partition", "faults=cut:n2@0+0", Some("availability")),
            cut_off(
                "AP in a partition, and reads are judged",
                "wait=50&beyond=1&faults=cut:n2@0+0",
                Some("linearizability"),
            ),
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn measures(
        &self,
        _: &Members<'_, cap_pacelc::CapPacelc>,
        clients: &Clients,
    ) -> Vec<(&'static str, f64)> {
        clients.stale_percent().map(|percent| ("stale_percent", percent)).into_iter().collect()
    }
}
