//! Disks that go back or are cloned, and a store that loses an object.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_multiraft::ROOT;
use quorate_node::service::NodeRequest;
use quorate_redis_duties::CreateSlots;
use quorate_sim::Fault;

use super::{
    ARCHIVER_RUNS, BALANCER_IS_OFF, FIRST_POINTS, MORE_POINTS, OTHER_LEADS_ROOT, SHARD_HAS_LEADER,
    VICTIM_IS_LEADER, VICTIM_LEADS_ROOT, WRITE_EVERY_MS, has_taken, inflict, put, set_fault, start,
    write,
};
use crate::backups::archive::{ArchiveTrial, StoreFault};
use crate::guarantees::script::{Stage, Step};
use crate::guarantees::{SHARD, leader_of, now};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

const ARE_DOWN: Step = ("all nodes are down", |it| {
    it.clients.cluster().live().count() == 0 && with_archive(it, ArchiveTrial::follow_history)
});
const STORE_IS_BACK: Step = ("the store is back", |it| set_fault(StoreFault::None, it));
const ARCHIVING_STOPS: Step = ("archiving stops", |it| {
    it.notes
        .archive
        .as_ref()
        .is_some_and(|archive| now(it).0.is_multiple_of(100) && archive.has_diverged(ALL[0]))
});

/// The machines take turns to be the original and the clone. To the clone, this is a rollback of all disks.
pub(super) const CLONE: &[Step] = &[
    SHARD_HAS_LEADER,
    ARCHIVER_RUNS,
    FIRST_POINTS,
    ("the shard comes to rest", |it| has_taken(500, it)),
    ("all disks are copied", |it| copy(&ALL, it)),
    ("the original archives more", |it| write_to_root("original", it) && has_taken(1_000, it)),
    ("the copies are started", |it| set_fault(StoreFault::IsDown, it) && exchange(&ALL, it)),
    ARE_DOWN,
    ("the clone's log outgrows the archive", |it| {
        write_to_root("clone", it) && has_taken(4_000, it)
    }),
    STORE_IS_BACK,
    ARCHIVING_STOPS,
    ("the original is started", |it| exchange(&ALL, it)),
    ARE_DOWN,
    MORE_POINTS,
];

/// One node goes back, with the only replica of a shard. Root keeps its record of the newest point.
pub(super) const ROLLBACK: &[Step] = &[
    ("a Redis shard with one replica has a leader", |it| {
        it.ask_leader(CreateSlots { shards: 1, replicas: 1 }.into());
        leader_of(SHARD, it).is_some()
    }),
    BALANCER_IS_OFF,
    VICTIM_IS_LEADER,
    OTHER_LEADS_ROOT,
    ARCHIVER_RUNS,
    FIRST_POINTS,
    ("the shard's hash is durable", |it| has_taken(500, it)),
    ("the victim's disk is copied", |it| copy(&[it.notes.victim], it)),
    MORE_POINTS,
    ("all nodes restart, and the victim goes back", |it| {
        set_fault(StoreFault::IsDown, it) && exchange(&[it.notes.victim], it)
    }),
    ARE_DOWN,
    ("the shard's log outgrows the archive", |it| write(it) && has_taken(5_000, it)),
    STORE_IS_BACK,
    ARCHIVING_STOPS,
    ("all nodes restart", |it| exchange(&[], it)),
    ARE_DOWN,
    ("archiving stays stopped", ARCHIVING_STOPS.1),
    ("the operator begins a timeline", |it| {
        it.notes.archive.as_ref().is_some_and(|it| it.begin_timeline(ALL[0]))
    }),
    ("it has restore points", |it| {
        write(it)
            && it.notes.archive.as_ref().is_some_and(|it| it.timeline() == 2 && it.points() >= 3)
    }),
];

/// Two leaders in turn record the next point, and the manifest of the first one arrives first.
pub(super) const UNWRITTEN_POINT: &[Step] = &[
    SHARD_HAS_LEADER,
    VICTIM_IS_LEADER,
    OTHER_LEADS_ROOT,
    ARCHIVER_RUNS,
    FIRST_POINTS,
    ("all manifests are late", |it| {
        set_fault(StoreFault::DelaysManifestsExcept(NodeId(0)), it)
            && write(it)
            && has_taken(500, it)
    }),
    VICTIM_LEADS_ROOT,
    ("the first manifest arrives", |it| it.notes.points() > it.notes.points_before),
    STORE_IS_BACK,
    MORE_POINTS,
];

pub(super) const LOST_BASE: &[Step] = &[
    SHARD_HAS_LEADER,
    ("the archiver runs", |it| start(1_000, 16_000, it)),
    ("there is a restore point", |it| it.notes.points() > 0),
    ("the store loses root's base", |it| with_archive(it, |it| it.lose_object(0))),
    ("the newest point is whole again", |it| {
        it.notes.archive.as_ref().is_some_and(ArchiveTrial::is_whole)
    }),
];

fn with_archive(stage: &mut Stage<'_, '_>, act: fn(&mut ArchiveTrial)) -> bool {
    stage.notes.archive.as_mut().map(act).is_some()
}

fn copy(nodes: &[NodeId], stage: &mut Stage<'_, '_>) -> bool {
    nodes.iter().for_each(|node| stage.notes.word.copy_disk_of(*node));
    with_archive(stage, ArchiveTrial::follow_history)
}

/// Restarts all nodes, some of them from their other disks.
fn exchange(nodes: &[NodeId], stage: &mut Stage<'_, '_>) -> bool {
    nodes.iter().for_each(|node| stage.notes.word.exchange_disk_of(*node));
    let down = Duration::from_millis(100);
    ALL.into_iter().all(|node| inflict(Fault::Crash { node, down, mid_write: false }, stage))
}

fn write_to_root(key: &'static str, stage: &mut Stage<'_, '_>) -> bool {
    if let Some(leader) =
        leader_of(ROOT, stage).filter(|_| now(stage).0.is_multiple_of(WRITE_EVERY_MS))
    {
        stage.clients.ask(leader, NodeRequest::new(ROOT, put(key)));
    }
    true
}
