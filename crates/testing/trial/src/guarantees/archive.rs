//! The faults that the rules of the archiver exist for. [`ArchiveTrial`] checks each restore point meanwhile.

mod histories;

use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::event_loops::Propose;
use quorate_duties::root_calls::{Execute, TransferLeadership};
use quorate_kafka_catalog::{NewTopic, TopicDirectory};
use quorate_kv::request::{Command, LeaseId, PutRequest};
use quorate_multiraft::ROOT;
use quorate_node::Config;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_redis::Slot;
use quorate_redis_duties::SplitSlots;
use quorate_sim::{Fault, Workload};

use super::script::{Stage, Step};
use super::{SHARD, Scenario, choose_leader, create_shard, leader_of, now, stop_balancer};
use crate::backups::archive::{ArchiveTrial, StoreFault};
use crate::slots;

/// A scenario for each mutant of the archiver.
pub const ARCHIVE_SCENARIOS: [Scenario; 21] = [
    Scenario::of("cuts_without_a_pause", 3, |_| {}, SLOW_MEMBER).breaking(NO_MOMENT),
    Scenario::of("trusts_an_ended_pause", 3, |_| {}, LATE_REPORT).breaking(NO_MOMENT),
    Scenario::of("cuts_at_a_deposed_leader", 5, step_down_late, DEPOSED_LEADER).breaking(NO_MOMENT),
    Scenario::of("cuts_through_a_split", 3, |_| {}, HALF_SPLIT).breaking("do not fit its base"),
    Scenario::of("pauses_all_members_together", 3, |_| {}, SLOW_MEMBER),
    Scenario::of("waits_for_a_shut_out_member", 3, |_| {}, SHUT_OUT),
    Scenario::of("hides_lacking_shards", 3, |_| {}, SHUT_OUT).breaking("without a warning"),
    Scenario::of("names_unwritten_objects", 3, keep_few_entries, OUTAGE).breaking(MISSING_OBJECT),
    Scenario::of("overwrites_manifests", 3, |_| {}, LATE_MANIFEST).breaking("was overwritten"),
    Scenario::of("prunes_named_objects", 3, |_| {}, OUTAGE).breaking("has lost an object"),
    Scenario::of("prunes_uploads_in_flight", 3, keep_few_entries, SLOW_BASE)
        .breaking(MISSING_OBJECT),
    Scenario::of("trusts_any_newest_point", 3, |_| {}, histories::CLONE).breaking(OTHER_HISTORY),
    Scenario::of("forgets_unwritten_points", 3, |_| {}, histories::UNWRITTEN_POINT),
    Scenario::of("continues_chains_by_index", 3, |_| {}, histories::ROLLBACK)
        .breaking(OTHER_HISTORY),
    Scenario::of("ignores_lost_objects", 3, |_| {}, histories::LOST_BASE),
    Scenario::of("prunes_the_data_of_copies", 3, |_| {}, THINNING).breaking("has lost an object"),
    Scenario::of("prunes_by_the_clock", 3, |_| {}, WRONG_CLOCK).breaking("was pruned too early"),
    Scenario::of("never_dates_back", 3, |_| {}, WRONG_CLOCK).breaking(NO_MOMENT),
    Scenario::of("merges_a_piece_too_many", 3, |_| {}, MERGES).breaking("is damaged"),
    Scenario::of("writes_behind_the_end", 3, |_| {}, PROMOTION).breaking("follows the end"),
    Scenario::of("seals_for_any_member", 3, |_| {}, SWITCH).breaking("acknowledges writes"),
];

const NO_MOMENT: &str = "is of no moment";
const MISSING_OBJECT: &str = "names a missing object";
const OTHER_HISTORY: &str = "is of another history";
const LONG_MS: u64 = 60_000;
const WRITE_EVERY_MS: u64 = 20;
const TOPIC: &str = "single";
/// A key that is written before the archive begins, and so is only in root's bases.
const OLD_KEY: &str = "older than the archive";

const SHARD_HAS_LEADER: Step = ("a Redis shard has a leader", create_shard);
const BALANCER_IS_OFF: Step = ("the balancer is off", stop_balancer);
const VICTIM_IS_LEADER: Step =
    ("the shard's leader is known", |it| has_taken(1_000, it) && choose_leader(it));
const OTHER_LEADS_ROOT: Step = ("another node leads root", |it| leads_root(other(it), it));
const VICTIM_LEADS_ROOT: Step = ("the victim leads root", |it| leads_root(it.notes.victim, it));
const ARCHIVER_RUNS: Step = ("the archiver runs", |it| start(200, LONG_MS, it));
const FIRST_POINTS: Step = ("there are restore points", has_new_points);
const MORE_POINTS: Step = ("the restore points go on", has_new_points);

/// Both leaders commit quickly with the third node, but the calls between them are slow.
const SLOW_MEMBER: &[Step] = &[
    SHARD_HAS_LEADER,
    BALANCER_IS_OFF,
    VICTIM_IS_LEADER,
    OTHER_LEADS_ROOT,
    ("the link between the leaders is slow", |it| slow_down(100, LONG_MS, it)),
    ARCHIVER_RUNS,
    ("there are restore points", |it| {
        it.notes.count += u64::from(is_paused(other(it), it));
        has_new_points(it)
    }),
    ("root's commits were paused for less than 100 ms", |it| it.notes.count < 100),
];

const LATE_REPORT: &[Step] = &[
    SHARD_HAS_LEADER,
    BALANCER_IS_OFF,
    VICTIM_IS_LEADER,
    OTHER_LEADS_ROOT,
    ARCHIVER_RUNS,
    FIRST_POINTS,
    ("the shard's leader is not paused", |it| !is_paused(it.notes.victim, it)),
    ("its next pause ends before the report", |it| {
        is_paused(it.notes.victim, it) && slow_down(450, 100, it)
    }),
    MORE_POINTS,
];

const DEPOSED_LEADER: &[Step] = &[
    SHARD_HAS_LEADER,
    BALANCER_IS_OFF,
    VICTIM_IS_LEADER,
    VICTIM_LEADS_ROOT,
    ("the archiver runs", |it| start(1_000, LONG_MS, it)),
    FIRST_POINTS,
    ("the round is over", |it| has_taken(200, it)),
    ("the shard's followers are cut off together", |it| {
        inflict(Fault::Partition { side: followers(it), lasts: Duration::from_secs(5) }, it)
    }),
    ("the last heartbeats have arrived", |it| has_taken(20, it)),
    ("the followers notice that their connections are lost", |it| {
        followers(it)
            .into_iter()
            .all(|node| inflict(Fault::FalseAlarm { node, peer: it.notes.victim }, it))
    }),
    MORE_POINTS,
];

/// The shard's leader cannot tell root of its split. The archiver still reaches it, through the third node.
const HALF_SPLIT: &[Step] = &[
    SHARD_HAS_LEADER,
    BALANCER_IS_OFF,
    VICTIM_IS_LEADER,
    OTHER_LEADS_ROOT,
    ARCHIVER_RUNS,
    FIRST_POINTS,
    ("the shard's leader knows of a planned split", |it| {
        it.ask_leader(SplitSlots { group: SHARD, at: None }.into());
        let leader = it.clients.cluster().state(it.notes.victim);
        leader.is_some_and(|it| it.directory().planned().count() == 1)
    }),
    ("the link between the leaders is cut", |it| {
        let lasts = Duration::from_secs(11);
        inflict(Fault::Flap { ends: (it.notes.victim, other(it)), period: lasts, lasts }, it)
    }),
    ("the split is complete", |it| it.directory().shards().len() == 2),
    MORE_POINTS,
];

/// The member without a store leads root, and has the only replica of a partition.
const SHUT_OUT: &[Step] = &[
    ("there is a topic with one replica", |it| {
        let (directory, root) = (it.directory(), it.root());
        let topic =
            NewTopic { name: TOPIC.into(), partitions: 1, replicas: 1, settings: [].into() };
        let next = match directory.keyspaces().count() {
            0 => directory.create_coordinators(1, &root).ok(),
            _ => directory.create_topic(&topic, [1; 16], &root).ok(),
        };
        next.into_iter().for_each(|next| it.ask_leader(Propose(next).into()));
        directory.topic(TOPIC).is_some()
    }),
    BALANCER_IS_OFF,
    ("the partition's leader is known", |it| {
        let leader =
            it.directory().topic(TOPIC).and_then(|topic| leader_of(topic.shards[0].group(), it));
        leader.inspect(|leader| it.notes.victim = *leader).is_some()
    }),
    VICTIM_LEADS_ROOT,
    ARCHIVER_RUNS,
    ("the store refuses the victim", |it| set_fault(StoreFault::ShutsOut(it.notes.victim), it)),
    ("there are restore points", |it| it.notes.points() > 1),
];

const OUTAGE: &[Step] = &[
    SHARD_HAS_LEADER,
    ("the archiver runs and prunes", |it| start(200, 1_000, it)),
    FIRST_POINTS,
    ("the store takes no data", |it| set_fault(StoreFault::RefusesData, it)),
    ("clients write for three seconds", |it| write(it) && has_taken(3_000, it)),
    ("the store is back", |it| set_fault(StoreFault::None, it)),
    ("the archiver has caught up and pruned", |it| has_taken(2_500, it)),
    MORE_POINTS,
];

const LATE_MANIFEST: &[Step] = &[
    SHARD_HAS_LEADER,
    VICTIM_IS_LEADER,
    OTHER_LEADS_ROOT,
    ARCHIVER_RUNS,
    FIRST_POINTS,
    ("the manifests of root's leader are late", |it| {
        set_fault(StoreFault::DelaysManifestsExcept(it.notes.victim), it) && has_taken(500, it)
    }),
    VICTIM_LEADS_ROOT,
    ("the late manifests arrive", |it| has_taken(4_000, it)),
    MORE_POINTS,
];

/// Many small pieces outweigh root's base, for want of memory to merge them. The next base's upload outlasts the retention.
const SLOW_BASE: &[Step] = &[
    SHARD_HAS_LEADER,
    ("a key is written", |it| {
        it.ask_leader(put(OLD_KEY));
        matches!(it.notes.answer.as_ref().and_then(NodeResponse::outcome), Some(Ok(_)))
    }),
    ("the archiver runs and prunes", |it| start(100, 500, it)),
    FIRST_POINTS,
    ("the store is slow to confirm root's bases", |it| {
        set_fault(StoreFault::AnswersLate(OLD_KEY), it)
    }),
    ("root and the shard have new bases", |it| {
        write(it) && it.notes.archive.as_ref().is_some_and(|it| it.new_bases() >= 2)
    }),
];

/// The kept point outlasts the retention. Merges leave the data of the copies without another name.
const THINNING: &[Step] = &[
    SHARD_HAS_LEADER,
    ("the archiver runs and thins out", |it| {
        start(100, LONG_MS, it) && with_archive(it, |archive| archive.thin_out(1_000, 500, 3_000))
    }),
    FIRST_POINTS,
    ("a point is kept", |it| it.notes.archive.as_mut().is_some_and(ArchiveTrial::keep_newest)),
    ("the first thinned points have expired", |it| {
        write(it) && it.notes.archive.as_ref().is_some_and(|it| it.outlasting() >= 10)
    }),
];

const WRONG_CLOCK: &[Step] = &[
    SHARD_HAS_LEADER,
    ("the archiver runs and prunes", |it| start(200, 8_000, it)),
    ("there are several full manifests", |it| write(it) && has_taken(3_000, it)),
    ("the clock is a year ahead", |it| with_archive(it, |archive| archive.set_clock(true))),
    ("the archiver has pruned", |it| write(it) && has_taken(2_000, it)),
    ("the clock is right again", |it| with_archive(it, |archive| archive.set_clock(false))),
    MORE_POINTS,
];

const MERGES: &[Step] = &[
    SHARD_HAS_LEADER,
    ("the archiver runs", |it| start(100, LONG_MS, it)),
    ("both chains have merged twice", |it| {
        write(it) && it.notes.archive.as_ref().is_some_and(|it| it.merges() >= 4)
    }),
    ("a later point is replayed", |it| write(it) && has_taken(1_300, it)),
    ("no chain has needed a new base", |it| {
        it.notes.archive.as_ref().is_some_and(|it| it.new_bases() == 0)
    }),
];

const STANDBY_IS_PROMOTED: Step =
    ("the standby is promoted", |it| it.notes.archive.as_mut().is_some_and(ArchiveTrial::promote));
const ALL_ARE_FENCED: Step = ("all members refuse writes", |it| {
    write(it)
        && it
            .notes
            .archive
            .as_ref()
            .is_some_and(|it| (1..=3).all(|node| it.is_fenced(NodeId(node))))
});

/// The old cluster cannot reach the store during the promotion.
const PROMOTION: &[Step] = &[
    SHARD_HAS_LEADER,
    ARCHIVER_RUNS,
    FIRST_POINTS,
    ("the store is out of reach", |it| {
        set_fault(StoreFault::IsDown, it) && write(it) && has_taken(1_000, it)
    }),
    STANDBY_IS_PROMOTED,
    ("the store is back", |it| set_fault(StoreFault::None, it)),
    ALL_ARE_FENCED,
    ("all nodes restart", |it| {
        let down = Duration::from_millis(100);
        (1..=3).all(|node| inflict(Fault::Crash { node: NodeId(node), down, mid_write: false }, it))
    }),
    ("all nodes are down", |it| it.clients.cluster().live().count() == 0),
    ALL_ARE_FENCED,
    ("the cluster runs on", |it| write(it) && has_taken(5_000, it)),
];

/// One member hears of the switch only seconds later.
const SWITCH: &[Step] = &[
    SHARD_HAS_LEADER,
    VICTIM_IS_LEADER,
    VICTIM_LEADS_ROOT,
    ARCHIVER_RUNS,
    FIRST_POINTS,
    ("a follower is cut off", |it| {
        inflict(Fault::Partition { side: vec![other(it)], lasts: Duration::from_secs(8) }, it)
    }),
    ("the switch begins", |it| {
        it.notes.archive.as_ref().is_some_and(|archive| archive.begin_switch(it.notes.victim))
    }),
    ("a point is sealed", |it| it.notes.archive.as_ref().is_some_and(ArchiveTrial::is_sealed)),
    STANDBY_IS_PROMOTED,
    ("the cluster runs on", |it| has_taken(3_000, it)),
    ALL_ARE_FENCED,
];

/// A leader without a majority goes on for several rounds of the archiver.
fn step_down_late(config: &mut Config) {
    (config.raft.election_timeout, config.shards_sleep_after) = (Duration::from_secs(4), None);
}

fn keep_few_entries(config: &mut Config) {
    (config.raft.entries_kept, config.flush_entries) = (0, 5);
    config.root_memory = config.root_memory.clone().with_archive_bytes(24 << 10);
}

fn start(interval_ms: u64, retention_ms: u64, stage: &mut Stage<'_, '_>) -> bool {
    let archive = ArchiveTrial::new(stage.notes.mutants, interval_ms, retention_ms);
    stage.notes.archive.insert(archive).start(stage.clients);
    true
}

fn set_fault(fault: StoreFault, stage: &mut Stage<'_, '_>) -> bool {
    stage.notes.archive.iter_mut().for_each(|it| it.set_fault(fault));
    true
}

fn with_archive(stage: &mut Stage<'_, '_>, act: fn(&mut ArchiveTrial)) -> bool {
    stage.notes.archive.iter_mut().for_each(act);
    true
}

fn inflict(fault: Fault, stage: &mut Stage<'_, '_>) -> bool {
    stage.clients.inflict(fault);
    true
}

fn slow_down(by_ms: u64, lasts_ms: u64, stage: &mut Stage<'_, '_>) -> bool {
    let [by, lasts] = [by_ms, lasts_ms].map(Duration::from_millis);
    inflict(Fault::SlowLink { ends: (stage.notes.victim, other(stage)), by, lasts }, stage)
}

fn leads_root(to: NodeId, stage: &mut Stage<'_, '_>) -> bool {
    stage.ask_leader(TransferLeadership { to }.into());
    leader_of(ROOT, stage) == Some(to)
}

/// Writes until the present step has seen three new points.
fn has_new_points(stage: &mut Stage<'_, '_>) -> bool {
    write(stage) && stage.notes.points() >= stage.notes.points_before + 3
}

/// Now and then, writes to root and to the shard through their leaders.
fn write(stage: &mut Stage<'_, '_>) -> bool {
    if now(stage).0.is_multiple_of(WRITE_EVERY_MS)
        && let Some((of_root, of_shard)) = leader_of(ROOT, stage).zip(leader_of(SHARD, stage))
    {
        stage.clients.ask(of_root, NodeRequest::new(ROOT, put("count")));
        let increment = quorate_redis::Command::Increment { key: "count".into(), by: 1 };
        slots::ask(of_shard, Slot::of(b"count"), increment, stage.clients);
    }
    true
}

fn has_taken(ms: u64, stage: &Stage<'_, '_>) -> bool {
    stage.clients.now().since_start() >= stage.notes.step_began + Duration::from_millis(ms)
}

fn is_paused(node: NodeId, stage: &Stage<'_, '_>) -> bool {
    stage
        .clients
        .cluster()
        .state(node)
        .is_some_and(|it| it.host().archive.present_pause().is_some())
}

fn other(stage: &Stage<'_, '_>) -> NodeId {
    NodeId(stage.notes.victim.0 % 3 + 1)
}

fn followers(stage: &Stage<'_, '_>) -> Vec<NodeId> {
    stage.directory().shards()[0].nodes().filter(|it| *it != stage.notes.victim).collect()
}

fn put(key: &'static str) -> RequestBody {
    let (key, value, lease) = (key.into(), key.into(), LeaseId(0));
    Execute(Command::Put(PutRequest {
        key,
        value,
        lease,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    }))
    .into()
}
