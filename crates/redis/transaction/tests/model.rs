//! A model of the protocol, checked in all its states: two transactions on two shards with one key each.
//!
//! A request that was sent can arrive at any later time and any number of times, and its reply can be lost. Leases end
//! and leaders change at any time, without a bound. No step has to happen, so a coordinator may die anywhere.
//!
//! A log entry is one atomic step here, and a transaction has one attempt. The simulator covers entries in flight, queues,
//! scripts, expiry and splits.

use std::time::Duration;

use quorate_core::{Input, NodeId, Out, Protocol};
use quorate_explore::{Bounds, Goal, Model, Options, Report, Snapshot, UNBOUNDED, explore};

use Access::{Read, Unused, Write};

const BOTH: [usize; 2] = [0, 1];
const WRITERS: Workload = [[Write, Write], [Write, Write]];
const READER: Workload = [[Write, Write], [Read, Read]];
const WRITE_SKEW: Workload = [[Read, Write], [Write, Read]];
const SINGLE_READ: Workload = [[Write, Write], [Unused, Read]];
const SINGLE_WRITE: Workload = [[Write, Write], [Unused, Write]];

/// What each transaction does in each shard. With one shard it is an ordinary command, which takes no lock.
type Workload = [[Access; 2]; 2];
/// Which transactions have written a key.
type Value = [bool; 2];

/// A write also reads its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Unused,
    Read,
    Write,
}

struct Config {
    workload: Workload,
    mutant: &'static str,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct System {
    values: [Value; 2],
    transactions: [Transaction; 2],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Transaction {
    parts: [Part; 2],
    decision: Decision,
    /// What the client was told: whether it is committed.
    reply: Option<bool>,
    /// Recovery has heard a verdict that lets it abort the participants.
    is_abort_sent: bool,
    /// The other transaction was acknowledged before this one began.
    is_later: bool,
}

/// A transaction in one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Part {
    lock: Lock,
    /// The value under the grant that the coordinator knows.
    fork: Option<Value>,
    /// The coordinator has the reply to its run.
    has_run: bool,
    is_prepared: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Lock {
    #[default]
    Free,
    /// Held under the grant that the coordinator knows.
    Granted,
    /// Held after a repeated request, or taken over from the log.
    OtherGrant,
    /// Held only in the memory of a deposed leader.
    Deposed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Decision {
    #[default]
    None,
    Logged,
    /// Dropped after the coordinator's acknowledgement.
    Acknowledged,
    /// Dropped by recovery, which keeps its time.
    Forgotten,
}

#[derive(Clone, Copy)]
enum Event {
    Command,
    Lock {
        is_heard: bool,
    },
    Run {
        is_heard: bool,
    },
    Decide,
    /// The coordinator learns the verdict, by the reply to its decision or to its abort.
    Inquire,
    GiveUp,
    LeaseEnds,
    LeaderChanges,
    /// Recovery asks the decider to abort.
    Recover,
    /// A release by the coordinator, or an abort by recovery.
    Abort,
    Commit,
    Forget,
}

const RECOVERY: [Event; 5] =
    [Event::LeaseEnds, Event::Recover, Event::Abort, Event::Commit, Event::Forget];
const OTHER_EVENTS: [Event; 9] = [
    Event::Command,
    Event::Lock { is_heard: true },
    Event::Lock { is_heard: false },
    Event::Run { is_heard: true },
    Event::Run { is_heard: false },
    Event::Decide,
    Event::Inquire,
    Event::GiveUp,
    Event::LeaderChanges,
];

impl Part {
    fn is_locked(self) -> bool {
        matches!(self.lock, Lock::Granted | Lock::OtherGrant)
    }
}

impl Transaction {
    fn has_run(&self) -> bool {
        self.parts.iter().all(|part| part.has_run)
    }

    fn is_committed(&self) -> bool {
        self.decision != Decision::None || self.reply == Some(true)
    }
}

impl Config {
    fn decider(&self, id: usize) -> Option<usize> {
        self.workload[id].iter().position(|access| *access == Write)
    }
}

impl System {
    /// Lets an event happen to a transaction in a shard, if it can.
    fn apply(&mut self, config: &Config, (event, id, shard): (Event, usize, usize)) {
        if config.workload[id].contains(&Unused) == matches!(event, Event::Command) {
            self.execute(config, event, id, shard);
            self.resolve(config, event, id, shard);
        }
    }

    /// The events up to the decision.
    fn execute(&mut self, config: &Config, event: Event, id: usize, shard: usize) {
        let (before, other) = (self.transactions[id], self.transactions[1 - id]);
        let (access, mutant) = (config.workload[id][shard], config.mutant);
        let is_free =
            !other.parts[shard].is_locked() || config.workload.iter().all(|it| it[shard] != Write);
        let (is_decider, is_waiting) = (config.decider(id) == Some(shard), before.reply.is_none());
        let this = &mut self.transactions[id];
        let part = &mut this.parts[shard];
        let has_grant =
            part.lock == Lock::Granted || (part.is_locked() && mutant == "ignores_the_grant");
        match event {
            Event::Command
                if access != Unused && is_waiting && (is_free || mutant == "passes_locks") =>
            {
                (part.fork, this.reply) = (Some(self.values[shard]), Some(true));
                self.values[shard][id] = access == Write;
            }
            Event::Lock { is_heard: true } if is_free && is_waiting && part.fork.is_none() => {
                (part.lock, part.fork) = (Lock::Granted, Some(self.values[shard]));
            }
            // A lock under an unknown grant only blocks. Giving it to one transaction keeps the states few.
            Event::Lock { is_heard: false }
                if id == 0
                    && before.parts[shard].fork.is_some()
                    && is_free
                    && !part.is_locked() =>
            {
                part.lock = Lock::OtherGrant
            }
            Event::Run { is_heard } if before.parts.iter().all(|it| it.fork.is_some()) => {
                // A deposed leader can evaluate, but it can neither log nor confirm.
                let needs_no_quorum =
                    is_decider || (access == Read && mutant == "reads_without_confirming");
                if has_grant || (part.lock == Lock::Deposed && needs_no_quorum) {
                    part.has_run |= is_heard && is_waiting;
                    part.is_prepared = access == Write && !is_decider;
                    if access == Read {
                        part.lock = Lock::Free;
                    }
                }
            }
            Event::Decide if is_decider && before.has_run() && has_grant => {
                (this.decision, part.lock, self.values[shard][id]) =
                    (Decision::Logged, Lock::Free, true);
            }
            Event::GiveUp
                if is_waiting
                    && (!before.has_run() || mutant == "presumes_a_lost_decision_aborted") =>
            {
                this.reply = Some(false)
            }
            _ => {}
        }
        let has_begun = |it: &Transaction| it.parts.iter().any(|part| part.fork.is_some());
        this.is_later |= !has_begun(&before) && has_begun(this) && other.reply == Some(true);
    }

    /// The events that end locks and decisions.
    fn resolve(&mut self, config: &Config, event: Event, id: usize, shard: usize) {
        let (before, mutant, decider) = (self.transactions[id], config.mutant, config.decider(id));
        // The time of a forgotten decision may cover the other transaction too. That only withholds a reply.
        let is_unknown =
            before.decision == Decision::Forgotten && mutant != "forgets_without_a_trace";
        let this = &mut self.transactions[id];
        let part = &mut this.parts[shard];
        match event {
            Event::Inquire if decider.is_none() && before.has_run() => {
                this.reply = this.reply.or(Some(true))
            }
            Event::Recover if before.parts.iter().all(|it| !it.is_prepared) => {}
            Event::Inquire | Event::Recover if decider == Some(shard) => {
                let is_logged = before.decision == Decision::Logged;
                if part.is_locked() && mutant != "aborts_and_keeps_the_lock" {
                    part.lock = Lock::Free;
                }
                if matches!(event, Event::Recover) {
                    this.is_abort_sent |= !is_logged || mutant == "recovers_without_asking";
                } else if before.has_run() && !is_unknown {
                    this.reply = this.reply.or(Some(is_logged));
                }
            }
            Event::LeaseEnds if !part.is_prepared || mutant == "ends_a_prepared_lease" => {
                part.lock = Lock::Free
            }
            Event::LeaderChanges => {
                for part in self.transactions.iter_mut().map(|it| &mut it.parts[shard]) {
                    part.lock = match part.lock {
                        _ if part.is_prepared && mutant != "forgets_logged_locks" => {
                            Lock::OtherGrant
                        }
                        Lock::Granted | Lock::Deposed if !part.has_run => Lock::Deposed,
                        _ => Lock::Free,
                    };
                }
            }
            Event::Abort if before.is_abort_sent || before.reply == Some(false) => {
                (part.lock, part.is_prepared) = (Lock::Free, false)
            }
            Event::Commit if before.decision != Decision::None => {
                self.values[shard][id] |= part.is_prepared;
                (part.lock, part.is_prepared) = (Lock::Free, false);
            }
            Event::Forget
                if before.decision == Decision::Logged
                    && (before.parts.iter().all(|it| !it.is_prepared)
                        || mutant == "forgets_before_all_have_committed") =>
            {
                this.decision =
                    before.reply.map_or(Decision::Forgotten, |_| Decision::Acknowledged);
            }
            _ => {}
        }
    }

    fn check(&self, config: &Config) -> Result<(), &'static str> {
        let mut recovered = *self;
        everywhere(&RECOVERY).for_each(|event| recovered.apply(config, event));
        for (id, it) in recovered.transactions.iter().enumerate() {
            let expected = config.workload[id].map(|access| access == Write && it.is_committed());
            if it.is_committed() && it.reply == Some(false) {
                return Err("a committed transaction is reported as aborted");
            } else if recovered.values.map(|value| value[id]) != expected {
                return Err("a transaction is not atomic");
            } else if it.decision == Decision::Logged
                || it.parts.iter().any(|part| part.is_locked() || part.is_prepared)
            {
                return Err("recovery leaves something behind");
            }
        }
        let has_order = self.fits_order(config, [0, 1]) || self.fits_order(config, [1, 0]);
        has_order.then_some(()).ok_or("the transactions are not strictly serializable")
    }

    fn fits_order(&self, config: &Config, order: [usize; 2]) -> bool {
        let mut values = [Value::default(); 2];
        for id in order.into_iter().filter(|id| self.transactions[*id].is_committed()) {
            for shard in BOTH {
                if self.transactions[id].parts[shard].fork.is_some_and(|seen| seen != values[shard])
                {
                    return false;
                }
                values[shard][id] = config.workload[id][shard] == Write;
            }
        }
        !self.transactions[order[0]].is_later
    }
}

/// Each event for each transaction and shard.
fn everywhere(events: &[Event]) -> impl Iterator<Item = (Event, usize, usize)> {
    events
        .iter()
        .flat_map(|event| [(0, 0), (0, 1), (1, 0), (1, 1)].map(|(id, shard)| (*event, id, shard)))
}

/// The whole system is one node of the explorer. Its timer chooses the next state.
impl Protocol for System {
    type Config = Config;
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Request = ();
    type Response = ();

    fn fold((): &mut (), _: u64, (): ()) {}

    fn recover(_: &Config, (): (), out: &mut Out<'_, Self>) -> Self {
        out.arm((), Duration::ZERO..Duration::from_secs(1));
        System::default()
    }

    fn step(&mut self, config: &Config, _: Input<Self>, out: &mut Out<'_, Self>) {
        let events: &[Event] = if out.choose(2) == 0 { &RECOVERY } else { &OTHER_EVENTS };
        let [event, id, shard] =
            [events.len() as u32, 2, 2].map(|count| out.choose(count) as usize);
        self.apply(config, (events[event], id, shard));
        out.arm((), Duration::ZERO..Duration::from_secs(1));
    }

    fn view(&self) -> String {
        format!("{self:?}")
    }
}

struct Exploration([(NodeId, Config); 1]);

impl Model for Exploration {
    type Protocol = System;
    type History = ();

    fn nodes(&self) -> &[(NodeId, Config)] {
        &self.0
    }

    fn blank(&self) {}

    fn blank_history(&self) {}

    fn bounds(&self) -> Bounds {
        Bounds::default()
    }

    fn timers(&self) -> &[((), u8)] {
        &[((), UNBOUNDED)]
    }

    fn requests(&self, _: u8, _: NodeId) -> Vec<()> {
        Vec::new()
    }

    fn observe(&self, cluster: &Snapshot<'_, Self>, _: usize, (): &mut ()) -> Result<bool, String> {
        cluster.state(0).check(&self.0[0].1).map(|()| false).map_err(String::from)
    }

    fn goals(&self) -> Vec<Goal<Self>> {
        let goal = |name, is_reached: fn([Transaction; 2]) -> bool| {
            Goal::<Self>::new(name, move |cluster| is_reached(cluster.state(0).transactions))
        };
        vec![
            goal("both commit", |all| all.iter().all(|it| it.reply == Some(true))),
            goal("an abort overtakes a decision", |[it, _]| {
                it.has_run() && it.reply == Some(false)
            }),
            goal("recovery forgets a decision", |[it, _]| it.decision == Decision::Forgotten),
        ]
    }
}

fn run(workload: Workload, mutant: &'static str) -> Report<System> {
    explore(&Exploration([(NodeId(1), Config { workload, mutant })]), &Options::default(), |_| true)
}

#[test]
fn every_run_is_atomic_strictly_serializable_and_recoverable() {
    for workload in [WRITERS, READER, WRITE_SKEW, SINGLE_READ, SINGLE_WRITE] {
        let report = run(workload, "");
        if let Some(run) = report.counterexample() {
            panic!("{run}");
        }
        assert!(report.is_exhausted() && report.missed().is_empty(), "{report}");
        println!("{} states", report.states);
    }
}

#[test]
fn every_mutant_breaks_its_property() {
    for (mutant, workload, property) in [
        ("passes_locks", SINGLE_READ, "serializable"),
        ("passes_locks", SINGLE_WRITE, "serializable"),
        ("ignores_the_grant", SINGLE_WRITE, "atomic"),
        ("ends_a_prepared_lease", SINGLE_WRITE, "serializable"),
        ("forgets_logged_locks", SINGLE_WRITE, "serializable"),
        ("reads_without_confirming", READER, "serializable"),
        ("aborts_and_keeps_the_lock", SINGLE_READ, "atomic"),
        ("recovers_without_asking", SINGLE_READ, "atomic"),
        ("forgets_before_all_have_committed", SINGLE_READ, "atomic"),
        ("presumes_a_lost_decision_aborted", SINGLE_READ, "reported as aborted"),
        ("forgets_without_a_trace", SINGLE_READ, "reported as aborted"),
    ] {
        let report = run(workload, mutant);
        let run = report.counterexample().map(ToString::to_string).unwrap_or_default();
        assert!(run.contains(property), "{mutant}: {report}\n{run}");
    }
}
