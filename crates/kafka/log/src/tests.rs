//! One replica without a cluster: reads against a plain list of records, crashes at each write, transfers, damage and compaction.

mod blobs;
mod compaction;
mod copies;
mod long_batches;
mod only_copy;
mod rolls;
mod salvage;
mod space;
mod transactions;
mod transfers;

use std::path::Path;

use bytes::Bytes;
use quorate_core::{GroupId, Mutants};
use quorate_engine::EngineError;
use quorate_kafka_wire::batch::{self, Builder, Compression};
use quorate_multiraft::Model;
use quorate_multiraft::model::{Export, Import, StateMachine, Stop, Storage};
use quorate_storage::vfs::{MemoryVfs, Vfs, VfsFile};

use crate::entry::{Append, Clean};
use crate::feeds::{Delivery, Source};
use crate::log::Stamp;
use crate::settings::Settings;
use crate::store::Measure;
use crate::{FarTimestamps, Folders, Partition, Reply, Search, Spawn, retention};

const GROUP: GroupId = GroupId(7);
const SEGMENT_BYTES: u64 = 80 << 10;

/// A record's offset, timestamp, key and whether it has a value.
type Seen = (i64, i64, u8, bool);

struct Replica {
    state: Partition,
    stop: Option<Stop>,
    _folders: Folders,
}

impl Replica {
    fn open(disk: &MemoryVfs) -> Self {
        Replica::with(disk, |_| None, |work| work())
    }

    fn with(disk: &MemoryVfs, measure: Measure, spawn: Spawn) -> Self {
        let (mut folders, mut found) =
            Folders::find(disk.clone(), measure, Path::new("p"), spawn).unwrap();
        let volume = found.remove(&GROUP).unwrap_or_else(|| folders.create_now(GROUP).unwrap());
        let opened = Partition::open(volume, &Mutants::NONE);
        Replica { state: opened.state, stop: opened.stop, _folders: folders }
    }

    /// Appends batches of three records with unordered timestamps, in a new term after every 50 offsets.
    fn append(&mut self, batches: usize, compression: Compression) {
        for _ in 0..batches {
            let (mut builder, first) = (Builder::default(), self.state.end_offset());
            for (_, timestamp, key, has_value) in (first..first + 3).map(record) {
                builder.record(timestamp, Some(&[key]), has_value.then_some(&[key; 700]));
            }
            let (batch, segment_ms) = (builder.finish(compression).into(), u64::MAX);
            let segment_bytes = if compression == Compression::None { SEGMENT_BYTES } else { 600 };
            let append = Append { batch, segment_bytes, segment_ms, ..Append::default() };
            let stamp = Stamp { term: 2 + 2 * (first as u64 / 50), time_ms: 0 };
            let reply =
                self.state.volume.change(|log, at| log.append(append, stamp, at, Mutants::NONE));
            assert!(
                matches!(reply, Ok(Reply::Appended { base_offset, .. }) if base_offset == first)
            );
        }
        self.state.commit(Some(&self.state.end_offset().to_be_bytes()));
    }

    fn trim(&mut self, offset: i64) {
        self.state.volume.change(|log, _| log.trim(Some(offset))).unwrap();
    }

    fn clean(&mut self, upto: i64, tombstones_below: i64) {
        let clean = Clean { upto, tombstones_below, segment_bytes: 600, rolls: false };
        self.state.volume.change(|log, _| log.clean(clean, 0));
    }

    fn settle(&mut self) -> Result<(), EngineError> {
        self.state.commit(None);
        self.state.flush();
        while self.state.size().is_merging {
            self.state.poll()?;
        }
        Ok(())
    }

    fn read(&self, offset: i64, bytes_max: u32) -> Result<Vec<Seen>, EngineError> {
        Ok(seen(&self.state.records(offset, bytes_max).read(bytes_max as usize, true)?))
    }

    fn all(&self) -> Vec<Seen> {
        let (mut all, mut offset) = (Vec::new(), self.state.start_offset());
        while offset < self.state.end_offset() {
            all.extend(self.read(offset, 1 << 20).unwrap());
            offset = all.last().map_or(offset, |it: &Seen| it.0 / 3 * 3 + 3);
        }
        all
    }

    fn scrub(&self) -> Result<(), EngineError> {
        let mut below = u64::MAX;
        while let Some(mut file) = self.state.scrub(below) {
            below = file.number();
            while file.step(10_000)? >= 10_000 {}
        }
        Ok(())
    }

    fn install(&mut self, chunks: &[Bytes]) -> Result<bool, EngineError> {
        let mut import = self.state.import().unwrap();
        let is_valid = chunks.iter().all(|chunk| import.add(chunk) == Ok(true));
        if is_valid { self.state.install(import) } else { Ok(false) }
    }
}

fn record(offset: i64) -> Seen {
    (offset, offset + offset * 37 % 101, (offset * offset % 41) as u8, offset % 7 != 0)
}

fn seen(bytes: &[u8]) -> Vec<Seen> {
    let of_batch = |(_, bytes)| {
        let of = |it: batch::Record<'_>| {
            (it.offset, it.timestamp, it.key.unwrap()[0], it.value.is_some())
        };
        batch::Records::of(bytes).unwrap().iter().flatten().map(of).collect::<Vec<_>>()
    };
    batch::split(bytes).map(Result::unwrap).flat_map(of_batch).collect()
}

fn chunks(mut export: impl Export) -> Vec<Bytes> {
    let mut all = Vec::new();
    loop {
        let position = export.position();
        let (chunk, is_last) = export.read().unwrap().expect("the last chunk says so");
        export.rewind(position);
        assert_eq!(export.read(), Ok(Some((chunk.clone(), is_last))));
        all.push(chunk);
        if is_last {
            assert_eq!(export.read(), Ok(None));
            return all;
        }
    }
}

/// Three segments with indexes. The last is partly in memory.
fn filled(disk: &MemoryVfs) -> Replica {
    let mut replica = Replica::open(disk);
    replica.append(100, Compression::None);
    replica.settle().unwrap();
    replica.append(10, Compression::None);
    replica
}

#[test]
fn a_fetch_begins_with_the_batch_around_its_offset_and_has_no_gap() {
    let replica = filled(&MemoryVfs::new());
    for (offset, bytes_max) in (0..330).zip([0, 5_000, 7, 90_000, 2_300].into_iter().cycle()) {
        let (records, first) = (replica.read(offset, bytes_max).unwrap(), offset / 3 * 3);
        assert_eq!(records, (first..).take(records.len()).map(record).collect::<Vec<_>>());
        let least = (bytes_max as i64 / 2_300 * 3).clamp(3, 330 - first);
        assert!((least..=2 * least).contains(&(records.len() as i64)), "{offset}");
        assert_eq!(replica.state.records(offset, 1).is_in_memory(), offset >= 300);
    }
    assert!(replica.state.records(330, 100).is_empty());
    assert_eq!(replica.state.records(0, 100).read(100, false), Ok(Bytes::new()));
}

#[test]
fn a_search_finds_the_first_record_from_a_time_on() {
    let mut replica = filled(&MemoryVfs::new());
    for start in [0, 100, 320, 329, 330] {
        replica.trim(start);
        let find = |time| {
            let found = Search::new(replica.state.volume.log(), time).run().unwrap();
            found.map(|it| (it.offset, it.timestamp))
        };
        let records = || (start..330).map(record).map(|it| (it.0, it.1));
        for time in (0..450).step_by(7) {
            assert_eq!(find(Some(time)), records().find(|it| it.1 >= time));
        }
        assert_eq!(find(None), records().rev().max_by_key(|it| it.1));
    }
}

#[test]
fn an_epoch_ends_where_the_next_begins() {
    let mut replica = Replica::open(&MemoryVfs::new());
    replica.append(40, Compression::None);
    let ends = |it: &Replica| {
        [-1, 1, 2, 3, 6, 7, 8, 9].map(|epoch| it.state.volume.log().epoch_end(epoch, 8))
    };
    assert_eq!(
        ends(&replica),
        [(-1, -1), (1, 0), (2, 51), (2, 51), (6, 120), (6, 120), (8, 120), (-1, -1)]
    );
    replica.trim(60);
    assert_eq!(ends(&replica)[1..4], [(1, 60), (2, 60), (3, 60)]);
    replica.state.volume.change(|log, _| log.epoch_base = 1_000);
    replica.append(1, Compression::None);
    let log = replica.state.volume.log();
    assert_eq!((log.epoch_at(119), log.epoch_at(120)), (Some(6), Some(1_006)));
    assert_eq!(log.epoch_end(9, 1_006), (6, 120));
}

#[test]
fn a_crash_at_any_write_leaves_the_old_state_or_the_new_one() {
    let source = chunks(filled(&MemoryVfs::new()).state.export(50_000).unwrap());
    for (changes, is_install) in (0..30).flat_map(|changes| [(changes, false), (changes, true)]) {
        let disk = MemoryVfs::new();
        let mut replica = Replica::open(&disk);
        replica.append(50, Compression::None);
        replica.settle().unwrap();
        disk.stop_after(changes);
        let is_durable = if is_install {
            replica.install(&source) == Ok(true)
        } else {
            replica.trim(140);
            replica.append(60, Compression::None);
            replica.settle().is_ok()
        };
        assert!(is_durable || changes < 29);
        drop(replica);
        let mut draws = changes;
        disk.crash(&mut |bound| {
            draws = draws.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (draws >> 33) % bound
        });
        let replica = Replica::open(&disk);
        let (start, end) = (replica.state.start_offset(), replica.state.end_offset());
        let new = (if is_install { 0 } else { 140 }, 330);
        assert!((start, end) == new || (!is_durable && (start, end) == (0, 150)));
        assert_eq!(replica.state.marker(), end.to_be_bytes());
        assert_eq!(replica.all(), (start / 3 * 3..end).map(record).collect::<Vec<_>>());
        assert_eq!(replica.scrub(), Ok(()));
        let logs =
            disk.files().iter().filter(|it| it.0.extension().is_some_and(|it| it == "log")).count();
        assert_eq!(logs, replica.state.volume.log().segments.len());
    }
}

#[test]
fn an_export_outlives_a_trim_and_a_copy_has_the_same_digest() {
    let disk = MemoryVfs::new();
    let mut replica = filled(&disk);
    let (export, digest) = (replica.state.export(1_000).unwrap(), replica.state.digest()());
    replica.trim(330);
    replica.settle().unwrap();
    assert_ne!(replica.state.digest()(), digest);
    let chunks = chunks(export);
    assert_eq!(disk.files().len(), 2, "the segments go with their last reader");
    assert!(chunks.iter().all(|it| it.len() <= 1_009));
    let mut copy = Replica::open(&MemoryVfs::new());
    let mut flipped = chunks.clone();
    flipped[9] = flipped[9].iter().map(|byte| byte ^ 1).collect();
    let mut swapped = chunks.clone();
    swapped.swap(1, 3);
    for invalid in [&chunks[1..], &chunks[..chunks.len() - 1], &flipped, &swapped] {
        assert_eq!(copy.install(invalid), Ok(false));
    }
    assert_eq!(copy.install(&chunks), Ok(true));
    assert_eq!(copy.state.digest()(), digest);
}

#[test]
fn a_damaged_index_is_rebuilt_by_a_read_or_by_the_scrub() {
    let (sound, path) = (MemoryVfs::new(), Path::new("p/7/2.index"));
    filled(&sound).settle().unwrap();
    let contents = |disk: &MemoryVfs| {
        let file = disk.open(path).ok()?;
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_at(&mut bytes, 0).ok().map(|()| bytes)
    };
    for (is_missing, is_read) in [(false, false), (false, true), (true, false), (true, true)] {
        let disk = sound.duplicate();
        match is_missing {
            true => disk.remove(path).unwrap(),
            false => disk.corrupt(path, 60, 1),
        }
        let mut replica = Replica::open(&disk);
        match is_read {
            true => assert_eq!(replica.read(180, 1).unwrap()[0], record(180)),
            false => assert_eq!(replica.scrub(), Ok(())),
        }
        assert!(replica.state.poll().is_ok());
        disk.crash(&mut |_| 0);
        assert_eq!(contents(&disk), contents(&sound));
    }
}

#[test]
fn damage_in_any_file_is_found_and_a_snapshot_repairs_it() {
    let sound = MemoryVfs::new();
    let mut replica = filled(&sound);
    replica.settle().unwrap();
    let source = chunks(replica.state.export(50_000).unwrap());
    for (path, bytes) in sound.files().into_iter().filter(|it| it.0.starts_with("p/7")) {
        for at in [Some(0), Some(2), Some(bytes / 2), Some(bytes - 1), None] {
            let disk = sound.duplicate();
            match at {
                Some(at) => disk.corrupt(&path, at, 4),
                None => disk.remove(&path).unwrap(),
            }
            let mut replica = Replica::open(&disk);
            match replica.stop.take() {
                Some(stop) => assert!(matches!(stop, Stop::Storage(it) if it.is_damage())),
                // Raft finds that an empty state ends before its log. The segments stay until a snapshot comes.
                None if path.ends_with("checkpoint") => {
                    assert!(replica.state.marker().is_empty());
                    assert_eq!(disk.files().len(), sound.files().len() - 1);
                }
                None if path.extension().is_some_and(|it| it == "index") => {
                    replica.append(1, Compression::None);
                    assert_eq!((replica.settle(), replica.scrub()), (Ok(()), Ok(())));
                    for offset in (0..330).step_by(21) {
                        assert_eq!(replica.read(offset, 1).unwrap()[0], record(offset));
                    }
                }
                None => assert!(replica.scrub().is_err_and(|it| it.is_damage()), "{path:?} {at:?}"),
            }
            assert_eq!(replica.install(&source), Ok(true));
            assert_eq!(replica.scrub(), Ok(()));
            assert_eq!(disk.files().len(), sound.files().len());
        }
    }
    sound.corrupt(Path::new("p/7/1.log"), 100, 1);
    assert!(replica.read(0, 100).is_err() && replica.state.poll().is_err_and(|it| it.is_damage()));
}

#[test]
fn compaction_keeps_the_last_record_of_each_key_whichever_passes_ran_before() {
    let [mut eager, mut late] = [(); 2].map(|()| Replica::open(&MemoryVfs::new()));
    for tombstones_below in [0, 0, 100] {
        for replica in [&mut eager, &mut late] {
            replica.append(15, Compression::Lz4);
            replica.clean(i64::MAX, tombstones_below);
        }
        eager.settle().unwrap();
        assert_eq!(eager.state.digest()(), late.state.digest()());
    }
    late.settle().unwrap();
    let upto = eager.state.volume.log().goal.upto;
    let stays = |&(offset, _, key, has_value): &Seen| {
        (offset + 1..upto).all(|later| record(later).2 != key) && (has_value || offset >= 100)
    };
    let expected: Vec<Seen> = (0..135).map(record).filter(stays).collect();
    assert!((101..135).contains(&upto) && expected.len() < 50);
    assert_eq!((eager.all(), late.all()), (expected.clone(), expected));
}

#[test]
fn retention_drops_whole_segments_by_age_and_by_size() {
    let replica = filled(&MemoryVfs::new());
    let mut log = replica.state.volume.log().clone();
    log.segments.iter_mut().for_each(|it| it.span.last_time_ms = it.span.max_timestamp as u64);
    let (log, mut topic) = (&log, quorate_multiraft::directory::Keyspace::default());
    let mut due = |name: &str, value: &str, now_ms: i64| {
        topic.record_mut().settings.insert(name.into(), value.into());
        match retention::due(log, &Settings::of(&topic), FarTimestamps::Ignored, now_ms as u64)? {
            crate::entry::Change::Trim(trim) => trim.offset,
            _ => Some(-1),
        }
    };
    let [first, second, third] = [0, 1, 2].map(|at| log.segments[at].span);
    assert_eq!(due("retention.ms", "10", first.max_timestamp + 10), None);
    assert_eq!(due("retention.ms", "10", first.max_timestamp + 11), Some(first.end_offset));
    assert_eq!(due("retention.ms", "10", 1_000), Some(330));
    assert_eq!(due("retention.ms", "-1", i64::MAX), None);
    assert_eq!(due("retention.bytes", &(third.bytes + 1).to_string(), 0), Some(first.end_offset));
    assert_eq!(due("retention.bytes", &third.bytes.to_string(), 0), Some(second.end_offset));
    assert_eq!(due("cleanup.policy", "compact", 1_000), Some(-1));
    assert_eq!(due("min.compaction.lag.ms", "1000", 1_000), None);
}

#[test]
fn a_segment_with_old_timestamps_stays_for_five_minutes_or_a_shorter_retention() {
    const APPENDED_MS: u64 = 1_000_000_000;
    let replica = filled(&MemoryVfs::new());
    let mut log = replica.state.volume.log().clone();
    log.segments.iter_mut().for_each(|it| it.span.last_time_ms = APPENDED_MS);
    for (retention_ms, grace_ms) in [("3600000", 300_000_u64), ("1000", 1_000)] {
        let mut topic = quorate_multiraft::directory::Keyspace::default();
        topic.record_mut().settings.insert("retention.ms".into(), retention_ms.into());
        let is_due = |now_ms: u64| {
            retention::due(&log, &Settings::of(&topic), FarTimestamps::Ignored, now_ms).is_some()
        };
        assert!(!is_due(APPENDED_MS + grace_ms - 1) && is_due(APPENDED_MS + grace_ms));
        // Here the clock was ahead at the append.
        assert!(is_due(APPENDED_MS / 2));
    }
}

#[test]
fn a_segment_with_a_record_from_the_future_ages_from_its_last_append() {
    let replica = filled(&MemoryVfs::new());
    let mut log = replica.state.volume.log().clone();
    for (policy, limit) in [("delete", "retention.ms"), ("compact", "min.compaction.lag.ms")] {
        let mut topic = quorate_multiraft::directory::Keyspace::default();
        topic.record_mut().settings.insert("cleanup.policy".into(), policy.into());
        topic.record_mut().settings.insert(limit.into(), "1000".into());
        let mut is_due = |timestamp: i64, now_ms: u64| {
            log.segments[0].span.max_timestamp = timestamp;
            retention::due(&log, &Settings::of(&topic), FarTimestamps::Ignored, now_ms).is_some()
        };
        assert!(!is_due(i64::MAX, 999) && is_due(i64::MAX, 1_001));
        // Here the timestamp is right, and the clock was behind at the append.
        assert!(!is_due(50_000, 49_900) && !is_due(50_000, 50_999) && is_due(50_000, 51_001));
    }
}

#[test]
fn a_trusted_timestamp_from_the_future_keeps_its_segment_and_the_later_ones() {
    let replica = filled(&MemoryVfs::new());
    let mut log = replica.state.volume.log().clone();
    log.segments[1].span.max_timestamp = 50_000;
    let first_end = log.segments[0].span.end_offset;
    for (policy, limit) in [("delete", "retention.ms"), ("compact", "min.compaction.lag.ms")] {
        let mut topic = quorate_multiraft::directory::Keyspace::default();
        topic.record_mut().settings.insert("cleanup.policy".into(), policy.into());
        topic.record_mut().settings.insert(limit.into(), "1000".into());
        let end = |far, now_ms| match retention::due(&log, &Settings::of(&topic), far, now_ms)? {
            crate::entry::Change::Trim(trim) => trim.offset,
            crate::entry::Change::Clean(clean) => Some(clean.upto),
            _ => None,
        };
        assert_eq!(end(FarTimestamps::Trusted, 10_000), Some(first_end), "{policy}");
        assert!(end(FarTimestamps::Ignored, 10_000) > Some(first_end), "{policy}");
        assert!(end(FarTimestamps::Trusted, 51_001) > Some(first_end), "{policy}");
    }
}

#[test]
fn records_name_the_latest_feed_of_their_partition() {
    let mut replica = Replica::open(&MemoryVfs::new());
    assert_eq!(replica.state.records(0, 1).latest_feed(), 0);
    let delivery = Delivery { source: Source { feed: 3, number: 0 }, ..Delivery::default() };
    replica
        .state
        .volume
        .change(|log, _| log.cursors.get_or_insert_default().take(&delivery, Mutants::NONE));
    assert_eq!(replica.state.records(0, 1).latest_feed(), 3);
}
