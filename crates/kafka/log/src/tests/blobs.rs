//! A replica beside a write-ahead log, whose blobs it links.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_kafka_wire::batch::{Builder, Compression};
use quorate_multiraft::model::{Import, Storage};
use quorate_multiraft::{Model, VolumeFactory};
use quorate_raft::Index;
use quorate_storage::{Log, LogId, LogOptions, MemoryVfs, Vfs};

use super::{GROUP, Replica, chunks};
use crate::batch::BLOB_BYTES_MIN;
use crate::blobs_in;
use crate::entry::{Append, Change, Entry};
use crate::log::Stamp;

const LENGTHS: [usize; 5] = [BLOB_BYTES_MIN, 10, BLOB_BYTES_MIN + 1, 9_000, BLOB_BYTES_MIN + 2];
const SEGMENT_BYTES: u64 = 2 << 20;

fn append_of(length: usize) -> Append {
    let mut builder = Builder::default();
    builder.record(0, None, Some(&vec![length as u8 + 1; length]));
    let batch = builder.finish(Compression::None).into();
    Append { batch, segment_bytes: SEGMENT_BYTES, segment_ms: u64::MAX, ..Append::default() }
}

fn write_log(disk: &MemoryVfs) {
    let mut options = LogOptions::new(LogId(1));
    (options.first_segment_bytes, options.segment_bytes) = (Some(1024), SEGMENT_BYTES);
    let (mut log, _) = Log::open(disk.clone(), "log", options, |_, _| {}).unwrap();
    for length in LENGTHS {
        let payload =
            Entry { time_ms: 1, change: Some(Change::Append(append_of(length))) }.to_bytes();
        let blob = blobs_in(&payload).pop().unwrap_or_default();
        let rest = [&payload[..blob.start], &payload[blob.end..]].concat();
        log.append_with_blobs(&rest, &[(blob.start, payload.slice(blob))]).unwrap();
    }
    log.close().unwrap();
}

fn release_log(disk: &MemoryVfs) {
    files(disk, "log/").iter().for_each(|it| disk.remove(it).unwrap());
    disk.sync_dir(Path::new("log")).unwrap();
}

fn logged() -> MemoryVfs {
    let disk = MemoryVfs::new();
    write_log(&disk);
    disk
}

/// Applies the entries below this number that the replica lacks.
fn apply(replica: &mut Replica, end: usize) {
    for length in &LENGTHS[replica.state.end_offset() as usize..end] {
        let (append, stamp) = (append_of(*length), Stamp { term: 2, time_ms: 0 });
        replica
            .state
            .volume
            .change(|log, at| log.append(append, stamp, at, Mutants::NONE))
            .unwrap();
    }
    replica.state.commit(Some(&[end as u8]));
}

fn flushed(disk: &MemoryVfs) -> Replica {
    let mut replica = Replica::open(disk);
    apply(&mut replica, LENGTHS.len());
    replica.settle().unwrap();
    replica
}

fn fetched(replica: &Replica, offset: i64) -> Bytes {
    replica.state.records(offset, 4 << 20).read(4 << 20, true).unwrap()
}

fn files(disk: &MemoryVfs, part: &str) -> Vec<PathBuf> {
    disk.files()
        .into_iter()
        .map(|it| it.0)
        .filter(|it| it.to_string_lossy().contains(part))
        .collect()
}

fn links(disk: &MemoryVfs) -> Vec<PathBuf> {
    files(disk, ".blobs/")
}

#[test]
fn a_replica_with_links_has_the_fetches_digest_size_and_export_of_one_without() {
    let (disk, mut plain) = (logged(), flushed(&MemoryVfs::new()));
    drop(flushed(&disk));
    release_log(&disk);
    disk.remove(&files(&disk, ".index")[0]).unwrap();
    let mut linked = Replica::open(&disk);
    assert_eq!(links(&disk).len(), 3);
    assert!((0..5).all(|offset| fetched(&linked, offset) == fetched(&plain, offset)));
    assert_eq!((linked.scrub(), files(&disk, ".index").len()), (Ok(()), 1));
    assert_eq!(linked.state.digest()(), plain.state.digest()());
    assert_eq!(linked.state.size().disk_bytes, plain.state.size().disk_bytes);
    let export = |it: &mut Replica| chunks(it.state.export(300_000).unwrap());
    assert!(export(&mut linked) == export(&mut plain));
}

#[test]
fn linked_batches_are_whole_after_a_failure_or_a_power_cut_at_any_write() {
    let (start, expected) = (logged(), fetched(&flushed(&MemoryVfs::new()), 0));
    for (changes, fate) in (0..).flat_map(|it| (0..4).map(move |fate| (it, fate))) {
        let disk = start.duplicate();
        let mut replica = Replica::open(&disk);
        apply(&mut replica, LENGTHS.len());
        disk.stop_after(changes);
        let has_failed = replica.settle().is_err();
        if fate == 0 {
            disk.resume();
            // A poll may still report an attempt from before the disk came back.
            assert!((0..3).any(|_| replica.settle().is_ok()));
            drop(replica);
        } else {
            drop(replica);
            let mut count = changes;
            disk.crash(&mut |bound| {
                count += 1;
                [0, 1, count][fate - 1] % bound
            });
            drop(flushed(&disk));
        }
        release_log(&disk);
        disk.crash(&mut |_| 0);
        assert!(
            fetched(&Replica::open(&disk), 0) == expected,
            "fate {fate} after {changes} changes"
        );
        if !has_failed {
            return assert_eq!(links(&disk).len(), 3);
        }
    }
}

#[test]
fn a_blob_with_other_bytes_is_not_linked() {
    let disk = logged();
    disk.corrupt(&files(&disk, ".blob")[1], 400_000, 1);
    assert_eq!((flushed(&disk).scrub(), links(&disk).len()), (Ok(()), 2));
}

#[test]
fn the_links_of_an_unfinished_flush_are_used_again_unless_they_are_damaged() {
    repeat_a_flush(|disk, link| disk.corrupt(link, 400_000, 1));
}

#[test]
fn an_unreadable_link_of_an_unfinished_flush_does_not_hide_the_batch() {
    repeat_a_flush(|disk, link| disk.fail_reads(link, 400_000..400_001, None));
}

fn repeat_a_flush(spoil: fn(&MemoryVfs, &Path)) {
    let disk = logged();
    let mut replica = Replica::open(&disk);
    apply(&mut replica, 1);
    replica.settle().unwrap();
    let (checkpoint, earlier) = (Path::new("p/7/checkpoint"), Path::new("p/7/earlier"));
    disk.link(checkpoint, earlier).unwrap();
    drop(replica);
    let expected = fetched(&flushed(&disk), 0);
    disk.rename(earlier, checkpoint).unwrap();
    release_log(&disk);
    spoil(&disk, &links(&disk)[1]);
    let replica = flushed(&disk);
    assert!(fetched(&replica, 0) == expected);
    // The sound link is still the only copy of its batch.
    spoil(&disk, &links(&disk)[2]);
    assert!(replica.scrub().unwrap_err().to_string().contains(".blobs/"));
}

#[test]
fn a_damaged_or_lost_link_is_found() {
    let faults: [fn(&MemoryVfs, &Path); 2] =
        [|disk, path| disk.corrupt(path, 400_000, 1), |disk, path| disk.remove(path).unwrap()];
    for fault in faults {
        let disk = logged();
        let replica = flushed(&disk);
        fault(&disk, &links(&disk)[0]);
        assert!(replica.scrub().unwrap_err().is_damage());
        assert!(replica.read(0, 1).unwrap_err().is_damage());
    }
}

#[test]
fn a_snapshot_continues_a_segment_with_links() {
    let (disk, mut leader) = (logged(), flushed(&MemoryVfs::new()));
    let mut follower = Replica::open(&disk);
    apply(&mut follower, 3);
    follower.settle().unwrap();
    let export = leader.state.export_beyond(follower.state.held(), 300_000).unwrap();
    let mut import = follower.state.import_beyond().unwrap();
    assert!(chunks(export).iter().all(|it| import.add(it) == Ok(true)));
    assert_eq!((follower.state.install(import), links(&disk).len()), (Ok(true), 2));
    assert!(fetched(&follower, 0) == fetched(&leader, 0));
}

#[test]
fn a_trim_on_a_full_disk_and_a_removal_delete_the_links() {
    for capacity in [None, Some(0)] {
        let disk = logged();
        let mut replica = flushed(&disk);
        disk.set_capacity(capacity);
        replica.trim(5);
        assert_eq!(replica.settle().is_ok(), capacity.is_none());
        assert!(disk.list(Path::new("p/7")).unwrap().iter().all(|it| !it.ends_with(".blobs")));
    }
    let disk = logged();
    let Replica { state, _folders: mut folders, .. } = flushed(&disk);
    folders.remove(GROUP, state.close());
    assert_eq!(disk.list(Path::new("p/7.removed")).unwrap(), [""; 0]);
}

#[test]
fn a_flush_waits_for_the_logs_blobs_but_only_for_a_few_polls() {
    for is_logged in [true, false] {
        let disk = MemoryVfs::new();
        let mut replica = Replica::open(&disk);
        replica.state.volume.expect_blob(Index(5));
        apply(&mut replica, LENGTHS.len());
        replica.state.flush();
        replica.state.volume.note_logged(Index(4));
        if is_logged {
            write_log(&disk);
            replica.state.volume.note_logged(Index(5));
            assert_eq!(links(&disk).len(), 3);
        }
        let newest = replica.state.commit(None);
        assert!((0..5).any(|_| replica.state.poll() == Ok(newest)));
    }
}
