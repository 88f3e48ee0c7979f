//! Probers on a real store, with stale views, slow and lost writes, pauses, restarts, and instances that some cannot reach.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Mutants, NodeId};
use quorate_kv::request::{
    Command, DeleteRangeRequest, KeyRange, KeyValue, LeaseGrantRequest, LeaseId, Operation,
    PutRequest, Query, RangeRequest, Response, Revision, TxnRequest,
};
use quorate_kv::store::Store;
use quorate_registry::layout::{self, Section};
use quorate_registry::probing::{self, Attempt, MUTANTS, Prober};
use quorate_registry::records::{self, Check, Probe, Status};
use quorate_registry::view::{Stored, View};
use quorate_sim::Rng;

/// `REGISTRY_SEEDS=1000` runs more.
const SEEDS: u64 = 60;
const MUTANT_SEEDS: u64 = 2000;
const STEP_MS: u64 = 250;
const FAULTS_END_MS: u64 = 40_000;
/// From then on no write is needed.
const QUIET_MS: u64 = 62_000;
const END_MS: u64 = 65_000;
const CHECKS: [&str; 2] = ["a", "b"];
const TIMEOUT_MS: u64 = 1000;
const TTL_MS: u64 = 1000 * probing::MEMBER_TTL_SECONDS as u64;

type Verdict = Result<(), &'static str>;
/// The revision at which a check was created, and its URL, which is new in each definition.
type Registration = (Revision, String);

struct Node {
    prober: Prober,
    view: View,
    lease: LeaseId,
    started_ms: u64,
    joined_ms: u64,
    paused_until_ms: u64,
    stale_until_ms: u64,
    /// The checks whose instances it cannot reach.
    cut_off: BTreeSet<usize>,
    /// Each with its beginning and its end.
    probes: Vec<(Attempt, u64, u64)>,
}

struct Write {
    sent_ms: u64,
    at_ms: u64,
    node: usize,
    lease: LeaseId,
    attempt: Attempt,
    txn: TxnRequest,
    is_from_a_pause: bool,
    /// How many results like this one the node has had in a row.
    streak: u32,
}

struct World {
    mutants: Mutants,
    random: Rng,
    now_ms: u64,
    store: Store,
    /// The registry's keys in the store, and a view of them.
    keys: Vec<KeyValue>,
    truth: View,
    nodes: Vec<Node>,
    /// When each lease ends.
    leases: BTreeMap<LeaseId, u64>,
    writes: Vec<Write>,
    health: [Status; CHECKS.len()],
    /// For each node, whether its last result was a failure, how many were so in a row, and the most failures in a row.
    results: BTreeMap<Registration, BTreeMap<usize, (bool, u32, u32)>>,
}

fn registration(check: &Stored<Check>) -> Registration {
    (check.created, check.probe.as_ref().unwrap().http.clone())
}

fn demand(is_so: bool, otherwise: &'static str) -> Verdict {
    if is_so { Ok(()) } else { Err(otherwise) }
}

impl Node {
    fn new(number: usize, mutants: Mutants, started_ms: u64) -> Self {
        Node {
            prober: Prober::new(NodeId(number as u64), 4),
            view: View::new(mutants),
            lease: LeaseId(0),
            started_ms,
            joined_ms: 0,
            paused_until_ms: 0,
            stale_until_ms: 0,
            cut_off: BTreeSet::new(),
            probes: Vec::new(),
        }
    }
}

impl World {
    fn run(seed: u64, mutants: Mutants) -> Verdict {
        let mut world = World {
            mutants,
            random: Rng::new(seed),
            now_ms: 0,
            store: Store::in_memory(),
            keys: Vec::new(),
            truth: View::default(),
            nodes: (0..=seed as usize % 3).map(|number| Node::new(number, mutants, 0)).collect(),
            leases: BTreeMap::new(),
            writes: Vec::new(),
            health: [Status::Passing; CHECKS.len()],
            results: BTreeMap::new(),
        };
        (0..CHECKS.len()).for_each(|check| world.register(check));
        while world.now_ms < END_MS {
            world.now_ms += STEP_MS;
            world.disturb();
            for lease in
                world.leases.extract_if(.., |_, end| *end <= world.now_ms).collect::<Vec<_>>()
            {
                world.apply(Command::LeaseRevoke(lease.0));
            }
            (0..world.nodes.len()).for_each(|node| world.step(node));
            for write in
                world.writes.extract_if(.., |it| it.at_ms <= world.now_ms).collect::<Vec<_>>()
            {
                world.commit(write)?;
            }
        }
        let is_true = |(id, health)| world.truth.check(id).is_none_or(|it| it.status() == health);
        demand(CHECKS.into_iter().zip(world.health).all(is_true), "a status stays wrong")?;
        let is_left = |id| world.truth.check(id).is_none() && world.is_suspected(id);
        demand(!CHECKS.into_iter().any(is_left), "a suspicion outlives its check")
    }

    fn disturb(&mut self) {
        if self.now_ms == FAULTS_END_MS {
            // One of several nodes stays cut off.
            let stays = usize::from(self.nodes.len() > 1);
            self.nodes.iter_mut().skip(stays).for_each(|node| node.cut_off.clear());
        }
        if self.now_ms >= FAULTS_END_MS {
            return;
        }
        let number = self.random.below(self.nodes.len() as u64) as usize;
        let (check, until_ms) = (
            self.random.below(CHECKS.len() as u64) as usize,
            self.now_ms + self.random.below(7000),
        );
        match self.random.below(60) {
            0..=3 => self.health[check] = Status::Passing,
            4..=7 => self.health[check] = Status::Critical,
            8 => self.health[check] = Status::Warning,
            9..=11 => drop(self.nodes[number].cut_off.insert(check)),
            12..=13 => self.nodes[number].cut_off.clear(),
            14..=15 => self.nodes[number].paused_until_ms = until_ms,
            16..=17 => self.nodes[number].stale_until_ms = until_ms,
            18 => self.nodes[number] = Node::new(number, self.mutants, self.now_ms),
            19..=21 => self.register(check),
            22 => {
                let range = KeyRange::only(&Section::Check.key(CHECKS[check]));
                self.apply(Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
            }
            _ => {}
        }
    }

    fn register(&mut self, check: usize) {
        let probe = Probe {
            http: format!("http://{}", self.store.revision().0),
            timeout_ms: TIMEOUT_MS,
            success_before_passing: self.random.below(3) as u32,
            failures_before_critical: self.random.below(3) as u32,
            ..Probe::default()
        };
        let old = self.truth.check(CHECKS[check]).map(|old| old.record.clone());
        let record = Check { probe: Some(Box::new(probe)), ..old.unwrap_or_default() };
        let (key, value) = (Section::Check.key(CHECKS[check]), records::encode(&record));
        self.apply(Command::Put(PutRequest {
            key,
            value,
            ..probing::join(NodeId(0), LeaseId(0), true)
        }));
    }

    fn step(&mut self, number: usize) {
        let now_ms = self.now_ms;
        if now_ms < self.nodes[number].paused_until_ms {
            return;
        }
        self.renew(number);
        let node = &mut self.nodes[number];
        if now_ms >= node.stale_until_ms {
            node.view.load(&self.keys, self.store.revision());
        }
        node.prober.sync(&node.view, node.lease, now_ms);
        if let Some(sweep) = node.prober.sweep(&node.view) {
            self.apply(Command::Txn(sweep));
        }
        let ended: Vec<_> = self.nodes[number].probes.extract_if(.., |it| it.2 <= now_ms).collect();
        for (attempt, began_ms, _) in ended {
            self.finish(number, attempt, began_ms);
        }
        while let Some(attempt) = self.nodes[number].prober.start(now_ms) {
            let end_ms = now_ms + self.random.below(TIMEOUT_MS / 2);
            self.nodes[number].probes.push((attempt, now_ms, end_ms));
        }
    }

    fn renew(&mut self, number: usize) {
        if !self.leases.contains_key(&self.nodes[number].lease) {
            let id = LeaseId(1 + self.random.below(1 << 60) as i64);
            self.apply(Command::LeaseGrant(LeaseGrantRequest { id, ttl_seconds: 3 }));
            self.apply(Command::Put(probing::join(NodeId(number as u64), id, true)));
            (self.nodes[number].lease, self.nodes[number].joined_ms) = (id, self.now_ms);
        }
        self.leases.insert(self.nodes[number].lease, self.now_ms + TTL_MS);
    }

    fn finish(&mut self, number: usize, mut attempt: Attempt, began_ms: u64) {
        let is_slow = self.now_ms < FAULTS_END_MS && self.random.below(3) == 0;
        let at_ms = self.now_ms + if is_slow { self.random.below(6000) } else { 0 };
        let node = &mut self.nodes[number];
        let check = CHECKS.iter().position(|id| **id == *attempt.check.id).unwrap();
        let is_from_a_pause = self.now_ms - began_ms > TIMEOUT_MS + 1000;
        let fails = is_from_a_pause || node.cut_off.contains(&check);
        let status = if fails { Status::Critical } else { self.health[check] };
        let results = self.results.entry(registration(&attempt.check)).or_default();
        let (has_failed, streak, most) = results.entry(number).or_default();
        if !is_from_a_pause {
            let fails = status == Status::Critical;
            *streak = if std::mem::replace(has_failed, fails) == fails { *streak + 1 } else { 1 };
            *most = (*most).max(if fails { *streak } else { 0 });
        }
        let finding = (status, self.now_ms.to_string());
        let Some(txn) = node.prober.finish(&mut attempt, finding, &node.view, self.now_ms) else {
            return node.prober.release(attempt, true, &node.view, self.now_ms);
        };
        let (lease, streak) = (node.lease, *streak);
        self.writes.push(Write {
            sent_ms: self.now_ms,
            at_ms,
            node: number,
            lease,
            attempt,
            txn,
            is_from_a_pause,
            streak,
        });
    }

    fn commit(&mut self, write: Write) -> Verdict {
        let verdict = self.judge(&write);
        let is_lost = self.now_ms < FAULTS_END_MS && self.random.below(10) == 0;
        let answer = if is_lost { None } else { self.apply(Command::Txn(write.txn)) };
        let is_stored = matches!(answer, Some(Response::Txn(answer)) if answer.succeeded);
        let node = &mut self.nodes[write.node];
        // A node that has started again knows nothing of the write.
        if node.started_ms <= write.sent_ms {
            node.prober.release(write.attempt, is_stored, &node.view, self.now_ms);
        }
        if is_stored { verdict } else { Ok(()) }
    }

    /// Whether the write may succeed now.
    fn judge(&self, write: &Write) -> Verdict {
        demand(self.now_ms < QUIET_MS, "writes go on without a change")?;
        let id = &*write.attempt.check.id;
        let old = self
            .truth
            .check(id)
            .filter(|it| registration(it) == registration(&write.attempt.check));
        let old = old.ok_or("the result is of an earlier registration")?;
        let mut members: Vec<_> = self.truth.probe_keys("members/").collect();
        members.sort_by_key(|member| member.modified);
        let is_writer =
            |name| self.truth.stamp(Section::Probes, name).unwrap().lease == write.lease;
        let place = members.iter().take(2).position(|member| is_writer(&member.id));
        let place = place.ok_or("the writer is no prober any more")?;
        demand(place == 0 || self.is_suspected(id), "the suspicion was withdrawn")?;
        demand(!write.is_from_a_pause, "a pause counts as a failure")?;
        let new = write.txn.success.iter().find_map(|operation| match operation {
            Operation::Put(put) if put.key == Section::Check.key(id) => {
                records::decode::<Check>(&put.value)
            }
            _ => None,
        });
        let Some(new) = new else { return Ok(()) };
        demand(
            new.status != old.status || old.output.is_empty(),
            "an unchanged status is written",
        )?;
        let probe = old.probe.as_ref().unwrap();
        if !new.is_critical() {
            return demand(write.streak >= probe.success_before_passing, "too few successes");
        }
        let failures: Vec<u32> = self.results[&registration(old)].values().map(|it| it.2).collect();
        let is_alone =
            members.len() == 1 && self.now_ms - self.nodes[write.node].joined_ms >= TTL_MS;
        let witnesses = failures.iter().filter(|count| **count > 0).count();
        demand(if place == 0 { is_alone } else { witnesses > 1 }, "a failure is not confirmed")?;
        demand(
            failures.iter().any(|count| *count >= probe.failures_before_critical),
            "too few failures",
        )
    }

    fn is_suspected(&self, id: &str) -> bool {
        self.truth.stamp(Section::Probes, &format!("suspicions/{id}")).is_some()
    }

    fn apply(&mut self, command: Command) -> Option<Response> {
        let answer = self.store.apply(&command).ok();
        if self.store.revision() > self.truth.revision() {
            let all = self.store.query(&Query::Range(RangeRequest::of(layout::everything())));
            let Ok(Response::Range(all)) = all else { panic!("the store cannot be read") };
            self.keys = all.kvs;
            self.truth.load(&self.keys, all.revision);
        }
        answer
    }
}

#[test]
fn probers_write_only_current_and_confirmed_changes() {
    let seeds = std::env::var_os("REGISTRY_SEEDS").and_then(|text| text.to_str()?.parse().ok());
    for seed in 0..seeds.unwrap_or(SEEDS) {
        assert_eq!(World::run(seed, Mutants::NONE), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_mutant_of_the_prober_breaks_its_guarantee() {
    let expected = [
        ("prober_confirms_itself", "a failure is not confirmed"),
        ("prober_is_alone_without_waiting", "a failure is not confirmed"),
        ("lone_prober_awaits_confirmation", "a status stays wrong"),
        ("result_ignores_the_registration", "the result is of an earlier registration"),
        ("result_ignores_the_member_key", "the writer is no prober any more"),
        ("result_ignores_new_members", "a failure is not confirmed"),
        ("result_ignores_the_suspicion", "the suspicion was withdrawn"),
        ("suspicion_outlives_its_definition", "a failure is not confirmed"),
        ("late_failure_counts", "a pause counts as a failure"),
        ("result_ignores_the_threshold", "too few successes"),
        ("writes_each_result", "an unchanged status is written"),
    ];
    assert_eq!(expected.map(|(mutant, _)| mutant), MUTANTS);
    let mut missed = Vec::new();
    for (mutant, violation) in expected {
        let is_caught = |seed: &u64| World::run(*seed, Mutants::only(mutant)) == Err(violation);
        let seed = (0..MUTANT_SEEDS).find(is_caught);
        println!("{mutant}: seed {seed:?}");
        let passes_without = seed.is_some_and(|seed| World::run(seed, Mutants::NONE).is_ok());
        missed.extend((!passes_without).then_some(mutant));
    }
    assert_eq!(missed, [""; 0]);
}
