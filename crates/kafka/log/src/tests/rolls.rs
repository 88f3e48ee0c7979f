//! A compaction closes the last segment of a partition that gets no further batch.

use super::*;
use crate::entry::Change;

const LAG_MS: u64 = 1_000;
const TOMBSTONE_MS: u64 = crate::settings::DAY_MS;

/// One segment, with five batches.
fn short(disk: &MemoryVfs) -> Replica {
    let mut replica = Replica::open(disk);
    replica.append(5, Compression::None);
    assert_eq!(replica.state.volume.log().segments.len(), 1);
    replica
}

fn due(replica: &Replica, now_ms: u64, is_urgent: bool, may_roll: bool) -> Option<Clean> {
    let mut topic = quorate_multiraft::directory::Keyspace::default();
    topic.record_mut().settings.insert("cleanup.policy".into(), "compact".into());
    topic.record_mut().settings.insert("max.compaction.lag.ms".into(), LAG_MS.to_string());
    let mut settings = Settings::of(&topic);
    let rules = settings.compaction.as_mut().unwrap();
    (rules.is_urgent, rules.may_roll) = (is_urgent, may_roll);
    match retention::due(replica.state.volume.log(), &settings, FarTimestamps::Ignored, now_ms)? {
        Change::Clean(clean) => Some(clean),
        _ => panic!("the topic is only compacted"),
    }
}

fn apply(replica: &mut Replica, clean: Clean) {
    replica.state.volume.change(|log, _| log.clean(clean, 0));
}

#[test]
fn the_last_segment_is_due_when_the_partition_is_full_or_its_lag_has_passed() {
    let replica = short(&MemoryVfs::new());
    let upto =
        |now_ms, is_urgent, may_roll| due(&replica, now_ms, is_urgent, may_roll).map(|it| it.upto);
    assert_eq!([upto(LAG_MS, false, true), upto(LAG_MS + 1, true, false)], [None; 2]);
    assert_eq!([upto(LAG_MS + 1, false, true), upto(0, true, true)], [Some(15); 2]);
}

#[test]
fn replicas_agree_on_the_segments_after_a_roll_whenever_they_compact() {
    let [mut eager, mut late] = [(); 2].map(|()| short(&MemoryVfs::new()));
    [&mut eager, &mut late].into_iter().for_each(|it| it.append(9, Compression::None));
    let clean = due(&eager, LAG_MS + 1, false, true).unwrap();
    [&mut eager, &mut late].into_iter().for_each(|it| apply(it, clean));
    eager.settle().unwrap();
    let is_newest = |it: &Seen| (it.0 + 1..42).all(|later| record(later).2 != it.2);
    assert_eq!(eager.all(), (0..42).map(record).filter(is_newest).collect::<Vec<_>>());
    let mut copy = Replica::open(&MemoryVfs::new());
    assert_eq!(copy.install(&chunks(eager.state.export(50_000).unwrap())), Ok(true));
    let states = [eager, late, copy].map(|mut it| {
        it.append(1, Compression::None);
        let last_base = it.state.volume.log().last_base();
        it.settle().unwrap();
        (last_base, it.all(), it.state.digest()().unwrap())
    });
    assert!(states.iter().all(|it| it.0 == 42 && *it == states[0]));
}

#[test]
fn a_roll_happens_once_and_its_tombstones_wait_for_a_later_batch() {
    let mut replica = short(&MemoryVfs::new());
    let clean = due(&replica, 0, true, true).unwrap();
    apply(&mut replica, clean);
    replica.settle().unwrap();
    assert!(due(&replica, 2 * TOMBSTONE_MS, true, true).is_none());
    replica.append(1, Compression::None);
    assert_eq!(due(&replica, TOMBSTONE_MS, false, false).map(|it| it.tombstones_below), Some(15));
}

#[test]
fn a_batch_that_overtakes_a_roll_keeps_the_segment_open() {
    let mut replica = short(&MemoryVfs::new());
    let clean = due(&replica, 0, true, true).unwrap();
    replica.append(1, Compression::None);
    apply(&mut replica, clean);
    assert_eq!(replica.state.volume.log().goal.upto, 0);
}
