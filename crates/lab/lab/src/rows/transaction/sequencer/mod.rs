//! The sequencer on show: one revision over many shards.

mod clients;
mod portrayal;
mod scopes;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_protocols::transaction::sequencer::{
    Config, Group, Node, Placement, Request, Response, Revision, Write,
};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::checked_if;
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;
use clients::Clients;

pub(crate) struct Sequencer {
    /// That of n1. The others differ only in their name.
    config: Config,
    reads_percent: u64,
    kinds: u64,
}

const CLAIMS: &[Claim] = &[
    Claim::new("uniqueness", "No two writes have the same revision, and no write has two."),
    Claim::new(
        "real_time",
        "After any client has seen a revision, a new write gets a greater one, and a new read no smaller one.",
    ),
    Claim::new(
        "snapshot",
        "A read at a revision returns exactly the writes up to it, also in hindsight.",
    ),
    Claim::new(
        "watch_order",
        "A watch delivers each write once, in the order of revisions, and skips none.",
    ),
    Claim::new(
        "progress",
        "When a watch reports progress, no write at or below it is still to come.",
    ),
    Claim::new(
        "watch_liveness",
        "A watch that waits comes to every write: no idle shard, gap or deposed leader holds it back.",
    ),
    Claim::new("termination", "Every write and read is answered once, unless its node crashes."),
];

/// A setup in which only the named faults strike.
macro_rules! scripted {
    ($words:literal) => {
        concat!("loss=0&duplicates=0&crashes=0&partitions=0&pauses=0&delay=3-3&", $words)
    };
}

/// The answers to a round of n1 take so long that n2 becomes the sequencer and writes meanwhile.
const SLOW_ROUND: &str =
    scripted!("asks=n1.1@5,n2@20,n1.1@300&faults=slow:n1.n2-400@7+400,slow:n1.n3-400@7+400");
/// n4 campaigns for the shard, and reaches only the sequencer. Meanwhile the old leader serves a read.
const SLOW_ELECTION: &str = scripted!(
    "nodes=4&shards=1&voters=1&asks=n4@5,n2.1@450&faults=link:n4.n2@0+500,link:n4.n3@0+500"
);
/// A read or a watch begins at the shard's leader. Then that is cut off, and n3 takes over and writes.
const DEPOSED_READER: &str = scripted!("shards=1&asks=n2.1@5,n3@20&faults=cut:n2@12+480");
const DEPOSED_WATCHER: &str = scripted!("shards=1&asks=n2.2@5,n3@20&faults=cut:n2@12+480");
/// The sequencer's answer for w1 takes so long that n2 crashes, leads its shard again, and has asked for w3 when it arrives.
const SLOW_GRANT: &str =
    scripted!("asks=n2@0,n3.4@20,n2@100&faults=slow:n1.n2-400@8+600,crash:n2@15+10");
/// n3 has w1, and asks the shard for what came after it. It crashes and forgets w1 before the answer arrives.
const SLOW_ANSWER: &str = scripted!(
    "shards=1&asks=n2@0,n3.1@30,n2@60,n3.1@90,n3.1@200&faults=slow:n2.n3-50@103+20,crash:n3@125+5"
);
/// One voter of the shard is cut off for the whole run.
const VOTER_GONE: &str = scripted!("nodes=4&shards=1&asks=n1.1@0&faults=cut:n4@0+800&patience=0");

const MUTANTS: &[Mutant] = mutants! {
    "fetches_in_advance" breaks "real_time": "A shard asks for one revision more than it needs, and gives it to its next write.";
    "ignores_the_reserve" breaks "uniqueness": "A new sequencer answers without knowing what earlier ones have reserved.";
    "believes_that_it_leads" breaks "real_time": "The sequencer answers without a confirmation, so also when it is deposed.";
    "joins_a_round_under_way" breaks "real_time" in SLOW_ROUND: "The sequencer answers a request after a round that began before the request came.";
    "asks_before_it_leads" breaks "snapshot" in SLOW_ELECTION: "A candidate asks for revisions, and later numbers a write below what the old leader has settled.";
    "takes_a_grant_twice" breaks "uniqueness": "A leader takes a repeated answer of the sequencer for the answer to its next request.";
    "takes_an_earlier_terms_grant" breaks "real_time" in SLOW_GRANT: "A leader numbers a write with revisions that it asked for in an earlier term.";
    "takes_a_grant_from_before_its_crash" breaks "real_time": "A node reads at a revision that it asked for before it crashed.";
    "settles_before_its_term_opens" breaks "snapshot": "A new leader settles before it has applied the writes of earlier terms.";
    "proves_in_parallel" breaks "snapshot" in DEPOSED_READER: "A leader proves that it leads while a read still waits for its revision.";
    "settles_past_its_request" breaks "snapshot": "A leader settles while the sequencer's answer for its writes is under way.";
    "settles_past_its_log" breaks "snapshot": "A leader settles beyond an entry that it has not applied yet.";
    "trusts_the_clients_revision" breaks "snapshot": "Shards settle to a revision that a client names, although it was never handed out.";
    "takes_writes_beyond_a_hole" breaks "snapshot" in SLOW_ANSWER: "A node that has restarted takes a shard's late answer, which leaves out the writes that it had before.";
    "follows_the_fastest_shard" breaks "watch_order": "A watch delivers a write before the other shards are settled to it.";
    "reports_progress_early" breaks "progress": "A watch reports the position of its furthest shard, ahead of its events.";
    "idle_shard_never_settles" breaks "watch_liveness": "A shard is settled only as far as its last write.";
    "waits_for_the_next_revision" breaks "watch_liveness": "A watch stops at a revision that no write has.";
    "answers_without_progress" breaks "watch_liveness": "A watch answers that nothing has happened, instead of waiting for the shards.";
    "watch_only_listens" breaks "watch_liveness" in DEPOSED_WATCHER: "A watch never asks the sequencer, and so does not notice that it follows a deposed leader.";
    "settles_with_all" breaks "termination" in VOTER_GONE: "A leader settles only when all voters have confirmed it, instead of a majority.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("shards", 1..=16, 2, "how many shards there are besides root"),
    Parameter::new(
        "voters",
        1..=9,
        3,
        "how many nodes keep the log of a group; a single one is not the first leader, and stands for a majority",
    ),
    Parameter::new(
        "reserve",
        1..=1_000_000,
        10,
        "how many revisions the sequencer reserves at a time",
    ),
    Parameter::new(
        "timeout",
        50..=60_000,
        100,
        "after how many ms without an answer a node campaigns for root, at the earliest; twice that for a shard",
    ),
    Parameter::new("reads", 0..=100, 55, "how many of a hundred requests read or watch"),
    Parameter::new(
        "kinds",
        0..=255,
        0,
        "what clients ask in explorations, as a sum: 1 and 2 write at s1 through n1 and n2, 4 at s2 through n1, 8 and 16 read at n1 and n2, 32 watches at n1, 64 and 128 read at r2 at n1 and n2; 0 is anything anywhere",
    ),
];

// At set times, `n1` writes at s1, `n1.1` reads, `n1.2` watches, `n1.3` reads at r2, and `n1.4` writes at s2.
const SCENARIOS: &[Scenario] = scenarios! {
    "a_watch_passes_an_idle_shard" in "asks=n1.2@0,n2@0&delay=3-3&lasts=60":
        "n1 watches both shards, and hears of a write at s1. It holds the write back until s2, which has no writes, has settled to that revision.";
    "a_read_waits_for_a_numbered_write" in "asks=n2@0,n3.1@1&faults=slow:n1.n2-25@8+3&delay=3-3&lasts=60":
        "The sequencer's answer to n2 is slow, and a read gets the same revision. n2 does not settle before it has the answer and has committed the write, so the read sees it.";
    "a_deposed_sequencer_grants_nothing" in "asks=n2@5,n1.1@290&faults=cut:n1@0+280&delay=3-3&lasts=350":
        "n1 is cut off, and n2 becomes the sequencer above the reserve. n1 comes back and still believes that it leads. Root does not confirm it, so its client reads at the new revision.";
    "a_deposed_leader_cannot_settle" in "asks=n3@5,n2.1@490&faults=cut:n2@0+480&shards=1&delay=3-3&lasts=550":
        "n2 is cut off, and n3 takes over the shard and writes. n2 comes back and tries to settle for a read. Its proof fails, and it gets the write from n3.";
    "a_grant_outlives_its_term" in "asks=n2@0,n3.4@20,n2@100&faults=slow:n1.n2-400@8+600,crash:n2@15+10&delay=3-3&lasts=700":
        "The sequencer's answer r2 is slow. n2 crashes, and s2 commits a write at r3. n2 leads s1 again and waits for a revision when r2 arrives. It ignores r2, which would put the new write before the one at r3.";
    "a_sequencer_dies_while_it_reserves" in "asks=n2@0,n2@30&faults=crash:n1@37+300&reserve=1&delay=3-3&lasts=350":
        "The reserve is used up, and n1 crashes when the voters have stored the next one. n2 cannot know whether n1 has granted r3. It starts above it, and r3 stays a gap.";
    "root_stops_all" breaks "termination" in "nodes=5&asks=n3.4@5&faults=cut:n1.n2@0+400&delay=3-3&lasts=400&patience=0":
        "n3 leads s2, and reaches all of its voters. But two of root's three voters are cut off, so the write gets no revision.";
};

const CURVES: &[Curve] = &[Curve {
    name: "rounds_per_write",
    what: "Rounds of root for each write. Writes that wait together share a request, and requests share a round.",
    vary: "requests",
    x: "writes in 100 ms",
    values: &[1, 4, 16, 64, 256],
    measure: "rounds",
    y: "rounds of root for each write",
    lines: &[
        Series {
            label: "one shard",
            setup: "shards=1&reads=0&lasts=100&reserve=1000&timeout=1000",
        },
        Series {
            label: "eight shards",
            setup: "shards=8&reads=0&lasts=100&reserve=1000&timeout=1000",
        },
    ],
    seeds: 3,
    holds: rounds_are_shared,
}];

fn rounds_are_shared(lines: &[Points]) -> Result<(), String> {
    let falls = |line: &Points| {
        line.is_sorted_by(|a, b| a.1 >= b.1) && line.last().is_some_and(|point| point.1 < 0.1)
    };
    let amiss = "the rounds for each write do not fall below a tenth";
    lines.iter().all(falls).then_some(()).ok_or_else(|| amiss.to_owned())
}

impl Harness for Sequencer {
    type Protocol = Node;
    type Facts = Clients;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(Transaction, "sequencer", "transaction/sequencer/mod.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// A majority of root and of each shard is up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|sequencer, down| {
        let has_majority = |voters: &[NodeId]| {
            2 * voters.iter().filter(|node| down.spares(**node)).count() > voters.len()
        };
        sequencer.config.groups.iter().all(|group| has_majority(&group.voters))
    });

    /// Late messages are left to the drawn settings: a link leaves out `late=0`, so it could not turn them off.
    fn setup() -> Setup {
        let faulty = Setup { crashes: 1, partitions: 2, pauses: 1, loss: 10, ..Setup::default() };
        Setup { requests: 20, lasts_ms: 800, patience_ms: 10_000, duplicates: 10, ..faulty }
    }

    fn allowed() -> Allowed {
        let settings = &["", "reserve=1&timeout=50", "shards=1", "nodes=5&shards=3", "voters=1"];
        let harsh =
            &[SLOW_ROUND, SLOW_ELECTION, SLOW_GRANT, SLOW_ANSWER, DEPOSED_READER, DEPOSED_WATCHER];
        Allowed { settings, harsh, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let number = |name| setup.parameter(&Self::ABOUT, name).unsigned_abs();
        let nodes: Vec<NodeId> = setup.ids().collect();
        let (voters, timeout) =
            (number("voters") as usize, Duration::from_millis(number("timeout")));
        // Root is first led by n1, s1 by n2, and so on.
        let place = |group: usize| {
            let from_leader = nodes.iter().copied().cycle().skip(group + usize::from(voters == 1));
            // A shard may be silent because root is, so root is replaced first.
            let least = if group == 0 { timeout } else { 2 * timeout };
            Placement {
                voters: from_leader.take(voters.min(nodes.len())).collect(),
                first_leader: group,
                election_timeout: least..2 * least,
            }
        };
        let config = Config {
            me: NodeId(1),
            groups: (0..=number("shards") as usize).map(place).collect(),
            nodes,
            reserve: number("reserve"),
            reply_timeout: timeout * 7 / 10..timeout * 9 / 10,
            mutants,
        };
        Ok(Sequencer { config, reads_percent: number("reads"), kinds: number("kinds") })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, ..self.config.clone() }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let write = |shard| Request::Write(Group(shard), Write(asked + 1));
        let mut all = vec![write(1), Request::Read, Request::Watch, Request::ReadAt(Revision(2))];
        all.extend((2..self.config.groups.len()).map(write));
        if self.kinds == 0 {
            return all;
        }
        let kinds =
            [(1, 0), (2, 0), (1, 4), (1, 1), (2, 1), (1, 2), (1, 3), (2, 3)].into_iter().zip(0..);
        let chosen = kinds.filter(|((at, _), bit)| *at == node.0 && self.kinds >> bit & 1 == 1);
        chosen.filter_map(|((_, which), _)| all.get(which).copied()).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let write = Write(asking.asked + 1);
        // A run of one request shows the cost of a write at its shard's leader.
        if asking.asked == 0 {
            return Some((NodeId(asking.nodes.min(2)), Request::Write(Group(1), write)));
        }
        let shard = Group(1 + asking.rng.below(self.config.groups.len() as u64 - 1) as usize);
        let request = match asking.rng.below(5) {
            _ if asking.rng.below(100) >= self.reads_percent => Request::Write(shard, write),
            0 | 1 => Request::Read,
            2 | 3 => Request::Watch,
            _ => Request::ReadAt(Revision(1 + asking.rng.below(2 * u64::from(write.0)))),
        };
        Some((asking.any_node(), request))
    }

    /// No claim speaks of the state of a node.
    fn observe(&self, _: &Members<'_, Node>, _: NodeId, _: &mut Clients) -> Result<(), Broken> {
        Ok(())
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, clients: &mut Clients) {
        clients.ask(node, id, *request);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        clients: &mut Clients,
    ) -> Result<(), Broken> {
        clients.hear(node, id, response)
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, clients: &mut Clients) {
        clients.forget(node);
    }

    fn settled(&self, members: &Members<'_, Node>, clients: &Clients) -> Result<(), Broken> {
        checked_if("watch_liveness", || clients.watched() > 0);
        checked_if("termination", || members.has_answered());
        if let Some((node, event)) = clients.held_back() {
            let what = format!("the watch of {node} waits, and has not delivered {event:?}");
            return Err(Broken::new("watch_liveness", what));
        }
        clients.unanswered().map_or(Ok(()), |(node, request)| {
            Err(Broken::new("termination", format!("{node} has not answered {request:?}")))
        })
    }

    fn measures(&self, members: &Members<'_, Node>, clients: &Clients) -> Vec<(&'static str, f64)> {
        let rounds: u64 = members.live().map(|(_, node)| node.rounds()).sum();
        vec![("rounds", rounds as f64 / clients.seen().len().max(1) as f64)]
    }

    fn scopes() -> Vec<Scope<Self>> {
        scopes::all()
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((6.0, 10))
    }
}
