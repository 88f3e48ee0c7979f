//! The steps of a compaction: the room that they need, and the states between them.

use std::cell::RefCell;

use quorate_engine::DiskSpace;

use super::transactions::ticket;
use super::*;
use crate::CompactionTrouble;
use crate::store::STEP_BYTES_MAX;

/// A quarter of it is the reserve.
const DISK_BYTES: u64 = 160_000;
const RESERVE_BYTES: u64 = DISK_BYTES / 4;
const SHORT_BYTES: u64 = 4_000;
const KEYS: i64 = 24;

thread_local! {
    /// The disk that is measured, and its capacity.
    static MEASURED: RefCell<(MemoryVfs, u64)> = RefCell::default();
}

fn measure(_: &Path) -> Option<DiskSpace> {
    let free_bytes = MEASURED.with_borrow(|(disk, bytes)| bytes.saturating_sub(disk.used_bytes()));
    Some(DiskSpace { free_bytes, total_bytes: DISK_BYTES })
}

fn leave_free(disk: &MemoryVfs, free_bytes: u64) {
    let capacity = disk.used_bytes() + free_bytes;
    disk.set_capacity(Some(capacity));
    MEASURED.set((disk.clone(), capacity));
}

/// The checkpoint of 15 segments or so, with a compaction to do. Each key has two values or a value and a tombstone, and an
/// aborted transaction spans them all.
fn dirty(tombstones_below: i64) -> MemoryVfs {
    let disk = MemoryVfs::new();
    let mut replica = Replica::open(&disk);
    replica.write(ticket(1, 1), SHORT_BYTES).unwrap();
    for number in 0..2 * KEYS {
        let is_tombstone = number >= KEYS && number % 4 == 0;
        replica.put(number as u8 % KEYS as u8, !is_tombstone, SHORT_BYTES);
    }
    replica.end(ticket(1, 1), false, SHORT_BYTES);
    replica.put(u8::MAX, true, 1);
    replica.state.commit(Some(b"marker"));
    replica.settle().unwrap();
    let clean =
        Clean { upto: i64::MAX, tombstones_below, segment_bytes: SHORT_BYTES, rolls: false };
    replica.state.volume.change(|log, _| log.clean(clean, 0));
    replica.state.commit(None);
    replica.state.flush();
    disk
}

impl Replica {
    /// Opens a replica on a disk that is past its alarm.
    fn tight(disk: &MemoryVfs) -> Self {
        let mut replica = Replica::with(disk, measure, |work| work());
        leave_free(disk, RESERVE_BYTES / 3);
        replica.state.volume.allow_steps();
        replica
    }

    fn put(&mut self, key: u8, has_value: bool, segment_bytes: u64) {
        let mut builder = Builder::default();
        builder.record(0, Some(&[key]), has_value.then_some(&[key; 1_000]));
        let batch = builder.finish(Compression::None).into();
        let append = Append { batch, segment_bytes, segment_ms: u64::MAX, ..Append::default() };
        let stamp = Stamp { term: 2, time_ms: 0 };
        self.state.volume.change(|log, at| log.append(append, stamp, at, Mutants::NONE)).unwrap();
    }

    /// Polls until a step has ended. Returns false if none does.
    fn step(&mut self) -> bool {
        let place = |it: &Replica| (it.state.volume.log().cleaned, it.state.volume.log().progress);
        let before = place(self);
        (0..30).any(|_| self.state.poll().is_ok() && place(self) != before)
    }

    fn finish(&mut self) {
        while self.step() {}
        assert!(!self.state.volume.log().needs_cleaning(), "{:?}", self.state.compaction_trouble());
    }

    /// All records and markers.
    fn stored(&self) -> Vec<Seen> {
        let mut all: Vec<Seen> = Vec::new();
        loop {
            let more = self.read(all.last().map_or(0, |it| it.0 + 1), 1 << 20).unwrap();
            if more.is_empty() {
                return all;
            }
            all.extend(more);
        }
    }

    /// The offset of each key's value, as a consumer of committed records finds it.
    fn values(&self) -> Vec<Option<i64>> {
        let stored = self.stored();
        if stored[0].0 == 0 {
            assert_eq!(self.aborted_at(0), [(1, 0)]);
        }
        let plain = || stored.iter().filter(|it| (1..=2 * KEYS).contains(&it.0));
        let last = |key| plain().rfind(|it| i64::from(it.2) == key).filter(|it| it.3);
        (0..KEYS).map(|key| last(key).map(|it| it.0)).collect()
    }
}

/// The result of a compaction in one step.
fn compacted_at_once(disk: &MemoryVfs) -> Replica {
    let mut replica = Replica::open(&disk.duplicate());
    while replica.step() {
        assert!(replica.state.volume.log().progress.is_none(), "an earlier version cannot read it");
    }
    replica
}

#[test]
fn a_disk_past_its_alarm_is_compacted_in_steps_that_show_the_same_values() {
    for tombstones_below in [0, i64::MAX] {
        let disk = dirty(tombstones_below);
        let (expected, mut replica) = (compacted_at_once(&disk), Replica::tight(&disk));
        let (before, digest) = (disk.used_bytes(), replica.state.digest()());
        while replica.step() {
            assert_eq!(replica.values(), expected.values());
            assert_eq!(replica.state.digest()(), digest);
        }
        assert_eq!((replica.stored(), disk.errors()), (expected.stored(), 0));
        assert!(disk.used_bytes() < before / 2 + 2_000);
    }
}

#[test]
fn a_crash_at_any_write_of_a_compaction_loses_nothing_and_revives_nothing() {
    let sound = dirty(i64::MAX);
    let expected = compacted_at_once(&sound);
    let (values, mut resumed) = (expected.values(), 0);
    // The stride has no common factor with the writes of a step, so that crashes meet each of them.
    for changes in (0..).step_by(13) {
        let disk = sound.duplicate();
        let mut replica = Replica::tight(&disk);
        disk.stop_after(changes);
        while replica.step() {}
        if !replica.state.size().is_merging {
            break;
        }
        drop(replica);
        let mut draws = changes..;
        disk.crash(&mut |bound| draws.next().unwrap() * 7 / 3 % bound);
        let mut replica = Replica::tight(&disk);
        assert!(replica.stop.is_none());
        resumed += usize::from(replica.state.volume.log().progress.is_some());
        assert_eq!(replica.values(), values, "{changes}");
        replica.finish();
        assert_eq!((replica.stored(), replica.scrub()), (expected.stored(), Ok(())), "{changes}");
        let files = disk.files();
        let logs = files.iter().filter(|it| it.0.extension().is_some_and(|it| it == "log"));
        assert_eq!(logs.count(), replica.state.volume.log().segments.len());
    }
    assert!(resumed > 10, "{resumed}");
}

#[test]
fn a_snapshot_between_any_two_steps_suits_a_follower_between_others() {
    let sound = dirty(i64::MAX);
    let (expected, disk) = (compacted_at_once(&sound), sound.duplicate());
    let (mut leader, mut states) = (Replica::tight(&disk), vec![sound]);
    while leader.step() {
        states.push(disk.duplicate());
    }
    for (at, state) in states.iter().enumerate() {
        let mut leader = Replica::open(&state.duplicate());
        for other in [0, at.saturating_sub(2), (at + 2).min(states.len() - 1)] {
            let mut follower = Replica::open(&states[other].duplicate());
            let chunks = leader.snapshot_for(&mut follower);
            assert!(follower.receive(&chunks));
            assert_eq!(follower.stored(), leader.stored(), "{at} {other}");
            if other == 0 {
                follower.finish();
                assert_eq!(follower.stored(), expected.stored());
            }
        }
    }
}

#[test]
fn a_trim_or_a_later_goal_may_come_between_two_steps() {
    let sound = dirty(0);
    for (steps, start) in [(2, 5), (9, 3), (9, 30), (14, 50)] {
        let disk = sound.duplicate();
        let [mut expected, mut replica] = [compacted_at_once(&disk), Replica::tight(&disk)];
        assert!((0..steps).all(|_| replica.step()));
        // The next step is running.
        replica.state.poll().unwrap();
        for it in [&mut expected, &mut replica] {
            it.trim(start);
            it.put(1, false, 1);
            it.put(2, true, 1);
            it.clean(i64::MAX, i64::MAX);
            it.state.commit(None);
            it.finish();
        }
        assert_eq!(replica.stored(), expected.stored(), "{steps} {start}");
    }
}

#[test]
fn a_step_without_room_writes_nothing_and_says_what_it_lacks() {
    let disk = dirty(0);
    let mut replica = Replica::tight(&disk);
    leave_free(&disk, 1_000);
    assert!(!replica.step());
    let Some(CompactionTrouble::NoRoom { missing_bytes }) = replica.state.compaction_trouble()
    else {
        panic!("it has room")
    };
    leave_free(&disk, 1_000 + missing_bytes - 1);
    assert!(!replica.step());
    leave_free(&disk, 1_000 + missing_bytes);
    assert!(replica.step());
    assert_eq!((replica.state.compaction_trouble(), disk.errors()), (None, 0));
}

#[test]
fn a_compaction_leaves_the_reserve_alone_while_an_export_keeps_the_old_segments() {
    let disk = dirty(0);
    let mut replica = Replica::tight(&disk);
    let export = replica.state.export(50_000).unwrap();
    assert!(!replica.step());
    drop(export);
    replica.finish();
}

#[test]
fn a_long_pass_keeps_its_keys_and_the_segments_that_lose_nothing() {
    let disk = MemoryVfs::new();
    let mut replica = Replica::open(&disk);
    replica.state.volume.allow_steps();
    (0..10).for_each(|_| replica.put(0, true, 5_500));
    (0..3 * STEP_BYTES_MAX / 1_000).for_each(|_| replica.put(1, true, 5_500));
    replica.settle().unwrap();
    replica.clean(i64::MAX, 0);
    assert!(replica.step() && replica.state.volume.log().progress.is_some());
    // Only the map of keys would read this segment before the last step.
    let last = replica.state.volume.log().segments_to_clean().last().unwrap().files.number;
    disk.fail_reads(Path::new(&format!("p/7/{last}.log")), 0..1, None);
    assert!(replica.step());
    disk.relent();
    replica.finish();
    let first = |it: &Replica| it.state.volume.log().segments[0].files.number;
    let (before, stored) = (first(&replica), replica.stored());
    replica.clean(i64::MAX, 1);
    replica.finish();
    assert_eq!((first(&replica), replica.stored(), disk.errors()), (before, stored, 0));
}

#[test]
fn a_compaction_is_behind_once_the_partition_has_doubled() {
    let mut replica = Replica::with(&dirty(0), |_| None, drop);
    (0..600).for_each(|_| drop(replica.state.poll()));
    assert_eq!(replica.state.compaction_trouble(), None);
    (0..4 * STEP_BYTES_MAX / 1_000).for_each(|_| replica.put(0, true, SHORT_BYTES));
    assert_eq!(replica.state.compaction_trouble(), Some(CompactionTrouble::Behind));
}

#[test]
fn a_full_partition_is_compacted_below_its_dirty_ratio() {
    let mut replica = compacted_at_once(&dirty(0));
    (0..2).for_each(|_| replica.put(0, true, 1));
    let mut topic = quorate_multiraft::directory::Keyspace::default();
    topic.record_mut().settings.insert("cleanup.policy".into(), "compact".into());
    for is_urgent in [false, true] {
        let mut settings = Settings::of(&topic);
        settings.compaction.iter_mut().for_each(|it| it.is_urgent = is_urgent);
        let due = retention::due(replica.state.volume.log(), &settings, FarTimestamps::Ignored, 0);
        assert_eq!(due.is_some(), is_urgent);
    }
}

#[test]
fn a_follower_that_has_missed_a_compaction_drops_its_segments_if_the_snapshot_has_no_room() {
    let disk = dirty(i64::MAX);
    let mut leader = compacted_at_once(&disk);
    for has_room in [true, false] {
        let disk = disk.duplicate();
        let mut follower = Replica::with(&disk, measure, |work| work());
        leave_free(&disk, RESERVE_BYTES + if has_room { DISK_BYTES / 2 } else { 2_000 });
        let chunks = leader.snapshot_for(&mut follower);
        assert_eq!(follower.receive(&chunks), has_room);
        assert_eq!(follower.state.yield_to_snapshot().is_none(), has_room);
        assert_eq!(Replica::open(&disk.duplicate()).state.marker().is_empty(), !has_room);
        let chunks = leader.snapshot_for(&mut follower);
        assert!(follower.receive(&chunks));
        assert_eq!(follower.stored(), leader.stored());
    }
}
