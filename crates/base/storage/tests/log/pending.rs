//! Records that are encoded in place reach the disk exactly as copied ones do.

use std::path::PathBuf;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseResult, TestRng, TestRunner};
use quorate_storage::log::Result;
use quorate_storage::{
    Log, LogError, LogId, LogOptions, MemoryVfs, PendingRecords, Sequence, Vfs, VfsFile,
};

fn open(vfs: &MemoryVfs) -> Result<(Log<MemoryVfs>, Vec<Bytes>)> {
    let (mut options, mut records) = (LogOptions::new(LogId(1)), Vec::new());
    options.segment_bytes = 32 << 10;
    let (log, _) = Log::open(vfs.clone(), "log", options, |_, it| records.push(it))?;
    Ok((log, records))
}

fn contents(vfs: &MemoryVfs) -> Vec<(PathBuf, Vec<u8>)> {
    let read = |(path, length): (PathBuf, u64)| {
        let mut bytes = vec![0; length as usize];
        vfs.open(&path).unwrap().read_at(&mut bytes, 0).unwrap();
        (path, bytes)
    };
    vfs.files().into_iter().map(read).collect()
}

/// Whether the disk is full, and for each record its length and whether it has a blob.
type Batch = (bool, Vec<(usize, bool)>);

fn batches() -> impl Strategy<Value = Vec<Batch>> {
    let record = (prop_oneof![0..20_usize, 0..15_000_usize], prop::bool::weighted(0.1));
    prop::collection::vec((prop::bool::weighted(0.3), prop::collection::vec(record, 0..8)), 1..10)
}

fn compare(batches: Vec<Batch>) -> TestCaseResult {
    let disks = [MemoryVfs::new(), MemoryVfs::new()];
    let [mut copying, mut adopting] = disks.each_ref().map(|vfs| open(vfs).unwrap().0);
    let mut pending = PendingRecords::default();
    for (is_full, records) in batches {
        for (length, has_blob) in records {
            let rest = vec![copying.next().0 as u8; length];
            let blobs = Vec::from_iter(has_blob.then(|| (length / 2, vec![0xbb; 9_001].into())));
            copying.append_with_blobs(&rest, &blobs)?;
            pending.push_with_blobs(|buffer| {
                buffer.extend_from_slice(&rest);
                blobs
            });
        }
        let bytes = adopting.buffered_bytes() + pending.framed_bytes();
        prop_assert_eq!(bytes, copying.buffered_bytes());
        adopting.append_pending(&mut pending)?;
        for vfs in &disks {
            vfs.set_capacity(is_full.then(|| vfs.used_bytes()));
        }
        prop_assert_eq!(adopting.sync().ok(), copying.sync().ok());
        prop_assert!(contents(&disks[0]) == contents(&disks[1]));
    }
    Ok(())
}

#[test]
fn the_files_are_the_same_with_new_segments_blobs_and_a_full_disk() {
    let config = Config { cases: 64, failure_persistence: None, ..Config::default() };
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    TestRunner::new_with_rng(config, rng).run(&batches(), compare).unwrap();
}

#[test]
fn a_record_that_is_too_long_is_refused_with_those_behind_it() -> Result<()> {
    // With an earlier record in the log's buffer, the pending ones are copied.
    for earlier in [0, 1] {
        let vfs = MemoryVfs::new();
        let (mut log, mut pending) = (open(&vfs)?.0, PendingRecords::default());
        (0..earlier).try_for_each(|_| log.append(b"kept").map(drop))?;
        for record in [&b"kept"[..], &vec![0; 32 << 10], b"dropped"] {
            pending.push(|buffer| buffer.extend_from_slice(record));
        }
        assert!(matches!(log.append_pending(&mut pending), Err(LogError::TooLarge { .. })));
        assert!(pending.is_empty());
        assert_eq!(log.append(b"kept")?, Sequence(earlier + 2));
        log.close()?;
        assert_eq!(open(&vfs)?.1, vec!["kept"; earlier as usize + 2]);
    }
    Ok(())
}

#[test]
fn the_log_takes_the_memory_of_the_records_and_gives_it_back_with_the_next_batch() -> Result<()> {
    let (mut log, mut pending) = (open(&MemoryVfs::new())?.0, PendingRecords::default());
    let mut addresses = Vec::new();
    for _ in 0..3 {
        pending.push(|buffer| {
            // With this room, the padding moves no buffer.
            buffer.reserve(16 << 10);
            addresses.push(buffer.as_ptr());
        });
        log.append_pending(&mut pending)?;
        log.sync()?;
    }
    assert!(addresses[0] != addresses[1] && addresses[0] == addresses[2], "{addresses:?}");
    Ok(())
}
