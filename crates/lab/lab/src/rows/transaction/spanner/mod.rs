//! Spanner on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::transaction::spanner::{self, Config, Done, Key, Moment, Request, Timer};

use super::asked::{COORDINATORS, last_coordinator};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{checked, checked_if, lapsed};
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::rows::clock::uncertainty::{self, EPSILON, FAST, WITHIN, WORST, are_too_far_apart};
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

pub(crate) struct Spanner {
    /// What each node's clock shows at the start.
    starts: Vec<u64>,
    epsilon_ms: u64,
    fast: u64,
    keys: u64,
    kinds: u64,
    last_coordinator: NodeId,
    /// Whether runs are left unjudged from when clocks are further apart than the model allows.
    is_within: bool,
    mutants: LabMutants,
}

/// What clients know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The greatest timestamp of a transaction that has committed for its client.
    newest: Moment,
    /// What that was when a request began that is still open.
    begun: SortedMap<(NodeId, RequestId), Moment>,
    /// What they were answered.
    done: SortedSet<Done>,
    /// Clocks have been further apart than the model allows.
    is_off: bool,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "external_consistency",
        "What begins after a transaction has committed for its client has a later timestamp.",
    ),
    Claim::new(
        "snapshot",
        "A read sees, of each key, the newest version up to its timestamp, and none is added later.",
    ),
    Claim::new("serializability", "A transaction has seen the version right before its own."),
    Claim::new(
        "termination",
        "In the end every transaction and every read has ended at all nodes.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "no_commit_wait" breaks "external_consistency" in "epsilon=20&delay=1-3": "A client is told of a commit whose timestamp may still lie ahead.";
    "ignores_prepare_timestamps" breaks "snapshot" in "epsilon=20": "A coordinator chooses its own time, although a participant was read at a later one.";
    "reads_past_prepared" breaks "snapshot" in "keys=1": "A group answers a read although a prepared transaction may commit before it.";
    "reads_the_newest" breaks "snapshot" in "keys=1": "A group answers with the newest version, whatever the timestamp of the read.";
    "forgets_that_it_was_read" breaks "snapshot" in "epsilon=20&keys=1": "A group prepares a transaction at a time at which it was read already.";
    "ignores_locks" breaks "serializability" in "keys=1": "Two transactions hold the lock of a key.";
    "sends_once" breaks "termination": "A node does not repeat what was not answered.";
};

const PARAMETERS: &[Parameter] = &[
    EPSILON,
    FAST,
    WORST,
    WITHIN,
    Parameter::new("keys", 1..=1_000, 3, "how many keys each node has"),
    Parameter::new(
        "kinds",
        1..=15,
        15,
        "what clients ask in explorations and at set times, as a sum: 1 writes at all other groups, 2 reads there, 4 and 8 do so at all groups",
    ),
    COORDINATORS,
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_commit_waits_for_its_time" in "nodes=2&epsilon=20&worst=1&asks=n1@5,n2@60&delay=5-5&lasts=100":
        "n1's clock is 20 ms ahead, and n2's 20 ms behind. n1 has all votes after 10 ms, and tells its client after 40. So n2's transaction, which begins then, is stamped later.";
    "a_read_waits_for_a_prepared_write" in "asks=n1@0,n2.1@8&delay=5-5&lasts=100":
        "n3 is prepared, and does not know whether the write comes before the read of n2. It answers when it knows. The read has locked nothing.";
    "a_clock_beyond_its_bound" breaks "external_consistency" in "nodes=2&epsilon=20&worst=1&fast=10&asks=n1@1000,n2@1060&delay=5-5&lasts=1100":
        "n1's clock runs a tenth too fast, and no node knows it. After a second it is 120 ms ahead, and waiting for 40 ms is not enough.";
};

const TWO: &[Goal<Spanner>] = &[
    ("a read sees a write", |cluster| {
        let mut reads = cluster.facts().done.iter().filter(|done| !done.is_write);
        reads.any(|done| done.seen.values().any(|version| *version > Moment(0)))
    }),
    ("a read waits for a write", |cluster| {
        cluster.states().any(|state| !state.readers().is_empty())
    }),
];

impl Facts {
    /// Compares an answer with those that clients have had before. A client hears of a commit before any node shows its
    /// version, so the answers are the whole history of each key.
    fn judge(&self, done: &Done) -> Result<(), Broken> {
        for (cell, seen) in &done.seen {
            let others = || self.done.iter().filter(|other| other.seen.contains_key(cell));
            // Of two writes with one timestamp, neither can have seen the other.
            let writes = others().filter(|other| other.is_write && other.at <= done.at);
            let newest = writes.map(|write| write.at).max().unwrap_or_default();
            checked(claim_of(done));
            if newest != *seen || (done.is_write && newest == done.at) {
                return Err(has_missed(done, cell, newest));
            }
            let mut later = others().filter(|other| done.is_write && other.at >= done.at);
            if let Some(other) = later.find(|other| other.seen[cell] < done.at) {
                return Err(has_missed(other, cell, done.at));
            }
        }
        Ok(())
    }
}

/// The claim that says what a transaction or a read has to see.
fn claim_of(done: &Done) -> &'static str {
    if done.is_write { "serializability" } else { "snapshot" }
}

/// That a transaction or a read has not seen the newest version of a key.
fn has_missed(done: &Done, cell @ (node, key): &(NodeId, Key), newest: Moment) -> Broken {
    let (what, at, seen) =
        (if done.is_write { "a transaction" } else { "a read" }, done.at, done.seen[cell]);
    let what = format!(
        "{what} at {at:?} has seen {key:?} of {node} as of {seen:?}, and the newest other write is at {newest:?}"
    );
    Broken::new(claim_of(done), what)
}

impl Harness for Spanner {
    type Protocol = spanner::Spanner;
    type Facts = Facts;

    const ABOUT: About = about!(Transaction, "spanner", "transaction/spanner.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<spanner::Spanner>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        Setup {
            requests: 16,
            lasts_ms: 500,
            patience_ms: 3_000,
            loss: 10,
            duplicates: 20,
            partitions: 1,
            ..Setup::default()
        }
    }

    /// Groups do not fail, and clocks keep to ε.
    fn allowed() -> Allowed {
        Allowed {
            crashes: Crashes::None,
            pauses: false,
            clocks: false,
            settings: &["", "epsilon=20&worst=1", "keys=1&epsilon=20", "nodes=5"],
            ..Allowed::default()
        }
    }

    fn excess(setup: &Setup) -> Option<String> {
        uncertainty::too_fast(setup, &Self::ABOUT)
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        Ok(Spanner {
            starts: uncertainty::starts(setup, &Self::ABOUT),
            epsilon_ms: parameter("epsilon"),
            fast: parameter("fast"),
            keys: parameter("keys"),
            kinds: parameter("kinds"),
            last_coordinator: last_coordinator(setup, &Self::ABOUT),
            is_within: parameter("within") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let fast = if me == NodeId(1) { self.fast } else { 0 };
        let tick = Duration::from_nanos(100_000_000 / (100 + fast));
        Config {
            me,
            nodes: (1..=self.starts.len() as u64).map(NodeId).collect(),
            starts_at: Moment(self.starts[me.0 as usize - 1]),
            tick: tick..tick,
            epsilon_ms: self.epsilon_ms,
            reply_timeout: Duration::from_millis(100)..Duration::from_millis(150),
            mutants: self.mutants,
        }
    }

    /// One that writes the same key at all other nodes, one that reads it, and the same with the own group.
    fn requests(&self, _: u32, node: NodeId) -> Vec<Request> {
        if node > self.last_coordinator {
            return Vec::new();
        }
        let all = (1..=self.starts.len() as u64).map(|node| (NodeId(node), Key(1)));
        let all: SortedMap<NodeId, Key> = all.collect();
        let mut others = all.clone();
        others.remove(&node);
        let requests = [
            Request::Write(others.clone()),
            Request::Read(others),
            Request::Write(all.clone()),
            Request::Read(all),
        ];
        let wanted = requests.into_iter().enumerate().filter(|(at, _)| (self.kinds >> at) & 1 == 1);
        wanted.map(|(_, request)| request).collect()
    }

    /// One that reads or writes some key at some nodes.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let node = NodeId(asking.rng.below(self.last_coordinator.0) + 1);
        // The first request writes at all others, so that a run of one shows what it costs.
        if asking.asked == 0 {
            let others = (1..=asking.nodes).map(NodeId).filter(|other| *other != node);
            let others = others.map(|other| (other, Key(1))).collect();
            return Some((node, Request::Write(others)));
        }
        let mut keys = SortedMap::new();
        for _ in 0..=asking.rng.below(asking.nodes) {
            keys.insert(asking.any_node(), Key(asking.rng.below(self.keys) + 1));
        }
        let is_write = asking.rng.below(2) == 0;
        Some((node, if is_write { Request::Write(keys) } else { Request::Read(keys) }))
    }

    fn observe(
        &self,
        members: &Members<'_, spanner::Spanner>,
        _: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if self.is_within {
            let clocks = members.live().map(|(_, state)| state.clock().0);
            facts.is_off |= are_too_far_apart(clocks, self.epsilon_ms);
        }
        if facts.is_off {
            lapsed(
                &["external_consistency", "snapshot", "serializability"],
                uncertainty::TOO_FAR_APART,
            );
        }
        Ok(())
    }

    fn vouch(&self, answer: &Answer<'_, spanner::Spanner>, _: &Self::Facts) -> Result<(), Broken> {
        let Some(done) = answer.response else { return Ok(()) };
        let (Request::Write(keys) | Request::Read(keys)) = answer.request;
        let has_its_keys =
            keys.iter().map(|(node, key)| (*node, *key)).eq(done.seen.keys().copied());
        answer.demand(
            claim_of(done),
            has_its_keys && done.is_write == matches!(answer.request, Request::Write(_)),
        )
    }

    fn asked(&self, node: NodeId, id: RequestId, _: &Request, facts: &mut Facts) {
        facts.begun.insert((node, id), facts.newest);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        answer: &Option<Done>,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let before = facts.begun.remove(&(node, id)).unwrap_or_default();
        let Some(done) = answer else { return Ok(()) };
        checked_if("external_consistency", || before > Moment(0) && !facts.is_off);
        if done.at <= before && !facts.is_off {
            let what = format!(
                "a request of {node} has the timestamp {:?}, and began when one at {before:?} had committed",
                done.at
            );
            return Err(Broken::new("external_consistency", what));
        }
        if !facts.is_off {
            facts.judge(done)?;
        }
        if done.is_write {
            facts.newest = facts.newest.max(done.at);
        }
        facts.done.insert(done.clone());
        Ok(())
    }

    fn settled(&self, members: &Members<'_, spanner::Spanner>, _: &Facts) -> Result<(), Broken> {
        let is_idle = |state: &spanner::Spanner| {
            state.courses().is_empty() && state.prepared().is_empty() && state.readers().is_empty()
        };
        match members.live().find(|(_, state)| !is_idle(state)) {
            Some((node, _)) => {
                Err(Broken::new("termination", format!("something has not ended at {node}")))
            }
            None => members.are_answered("termination"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, ticks| Scope {
            timers: vec![(Timer::Tick, ticks)],
            goals: TWO,
            ..Scope::new(what, setup, Bounds { requests: 2, ..Bounds::default() })
        };
        vec![
            scope(
                "reads and writes at one group, epsilon a tick, six ticks in any order within it",
                "nodes=2&epsilon=1&worst=1&within=1&kinds=3",
                6,
            ),
            scope(
                "the same at two groups, five ticks",
                "nodes=2&epsilon=1&worst=1&within=1&kinds=12",
                5,
            ),
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((4.0, 4 * (nodes - 1)))
    }
}
