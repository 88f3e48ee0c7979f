//! Members that answer heartbeats, but are far away, freeze, or hang in their disks.
//!
//! The [duty](quorate_members::progress) measures round trips and pauses itself. Only the script tells it of a stalled disk.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::root_calls::TransferLeadership;
use quorate_duties::table::CallTable;
use quorate_members::LocalMember;
use quorate_members::progress::{Cause, Ended, Machine, SAMPLE_EVERY, Sample};
use quorate_members::vitals::Vitals;
use quorate_multiraft::ROOT;
use quorate_node::Config;
use quorate_sim::{Fault, Workload};

use super::script::{Stage, Step};
use super::{SHARD, choose_leader, create_shard, leader_of, now, stop_balancer};
use crate::member_checks::MemberChecks;

const DISTANCE: Duration = Duration::from_millis(150);
const FREEZE: Duration = Duration::from_millis(1_500);
const FREEZE_EVERY_MS: u64 = 3_000;
/// Longer than a script.
const FOR_GOOD: Duration = Duration::from_secs(60);

#[derive(Default)]
struct SimulatedMachine {
    is_stalled: AtomicBool,
    stalled_samples: AtomicU32,
    has_ended: AtomicBool,
}

pub(super) const FAR_LEADER: &[Step] = &[
    ("the duties run", start_duties),
    ("a Redis shard has a leader", create_shard),
    ("the balancer is off", stop_balancer),
    ("the leader is known", choose_leader),
    ("it leads root too", |it| {
        it.ask_leader(TransferLeadership { to: it.notes.victim }.into());
        leader_of(ROOT, it) == Some(it.notes.victim)
    }),
    ("its links become slow", |it| {
        slow_down_links(it.notes.victim, it);
        true
    }),
    ("all members know that", |it| all_know(Cause::SlowLink, it)),
    ("others lead", others_lead),
];

pub(super) const FREEZING_LEADER: &[Step] = &[
    ("the duties run", start_duties),
    ("a Redis shard has a leader", create_shard),
    ("the balancer has chosen a leader", |it| {
        let preferred = it.directory().shards()[0].preferred_leader();
        preferred.inspect(|node| it.notes.victim = *node).is_some()
    }),
    ("it freezes again and again, and others lead and are preferred", |it| {
        if now(it).0 >= it.notes.count {
            it.notes.count = now(it).0 + FREEZE_EVERY_MS;
            it.clients.inflict(Fault::Pause { node: it.notes.victim, lasts: FREEZE });
        }
        all_know(Cause::Pauses, it)
            && others_lead(it)
            && it.directory().shards()[0].preferred_leader() != Some(it.notes.victim)
    }),
];

pub(super) const ALL_SLOW: &[Step] = &[
    ("the duties run", start_duties),
    ("a Redis shard has a leader", create_shard),
    ("all links become slow", |it| {
        it.clients.machines().into_iter().for_each(|node| slow_down_links(node, it));
        true
    }),
    ("twenty seconds pass", |it| has_lasted(20, it)),
    ("each member has the symptom, and none is impaired", |it| {
        all_vitals(it).iter().all(|vitals| {
            let measure = vitals.progress.lock();
            measure.has_symptom(Cause::SlowLink) && measure.report().cause().is_none()
        })
    }),
];

/// Root has a sound majority, so only the shard needs the member.
pub(super) const NEEDED: &[Step] = &[
    ("the duties run", start_duties),
    ("a Redis shard has a leader", create_shard),
    ("the balancer is off", stop_balancer),
    ("one replica dies, and the disk of another stalls", |it| {
        let nodes = Vec::from_iter(it.directory().shards()[0].nodes());
        let Some(node) = it.notes.checks.as_ref().and_then(|it| it.node(nodes[0])) else {
            return false;
        };
        node.state::<SimulatedMachine>().is_stalled.store(true, Relaxed);
        it.notes.victim = nodes[0];
        it.clients.inflict(Fault::Stall { node: nodes[0], lasts: FOR_GOOD });
        it.kill(nodes[1]);
        true
    }),
    ("24 seconds pass", |it| has_lasted(24, it)),
    ("the member stays, and is not ready", |it| {
        it.notes.checks.as_ref().and_then(|checks| checks.node(it.notes.victim)).is_some_and(
            |node| {
                !node.state::<SimulatedMachine>().has_ended.load(Relaxed)
                    && node.state::<Vitals>().progress.lock().why_unready() == Some(Cause::HungDisk)
            },
        )
    }),
];

impl Machine for SimulatedMachine {
    fn sample(&self) -> Sample {
        let samples = self.stalled_samples.fetch_add(self.is_stalled.load(Relaxed).into(), Relaxed);
        Sample { blocked: SAMPLE_EVERY * samples, ..Sample::default() }
    }
}

/// Gives Raft such a timeout that a slow link alone causes no election.
pub(super) fn be_patient(config: &mut Config) {
    config.raft.election_timeout = Duration::from_secs(1);
}

fn start_duties(stage: &mut Stage<'_, '_>) -> bool {
    let checks = MemberChecks::with(stage.notes.mutants, judge_progress);
    stage.notes.checks.insert(checks).start(stage.clients);
    true
}

fn judge_progress(member: &LocalMember, services: &mut CallTable) {
    member.serve_progress(services);
    let (local, machine) = (member.clone(), member.node.state::<SimulatedMachine>());
    member.node.spawn("progress", async move {
        let ended = local.judge_progress(&*machine).await;
        machine.has_ended.store(ended != Ended::Stopped, Relaxed);
    });
}

fn slow_down_links(node: NodeId, stage: &mut Stage<'_, '_>) {
    for peer in stage.clients.machines().into_iter().filter(|it| *it != node) {
        stage.clients.inflict(Fault::SlowLink {
            ends: (node, peer),
            by: DISTANCE,
            lasts: FOR_GOOD,
        });
    }
}

fn all_vitals(stage: &Stage<'_, '_>) -> Vec<Vitals> {
    let of =
        |node| Some(Vitals::clone(&stage.notes.checks.as_ref()?.node(node)?.state::<Vitals>()));
    stage.clients.machines().into_iter().filter_map(of).collect()
}

fn all_know(cause: Cause, stage: &Stage<'_, '_>) -> bool {
    all_vitals(stage)
        .iter()
        .all(|it| it.progress.lock().cause_of(stage.notes.victim) == Some(cause))
}

fn others_lead(stage: &mut Stage<'_, '_>) -> bool {
    [ROOT, SHARD].iter().all(|it| leader_of(*it, stage).is_some_and(|it| it != stage.notes.victim))
}

/// Whether the present step has lasted so many seconds.
fn has_lasted(seconds: u64, stage: &Stage<'_, '_>) -> bool {
    stage.clients.now().since_start() >= stage.notes.step_began + Duration::from_secs(seconds)
}
