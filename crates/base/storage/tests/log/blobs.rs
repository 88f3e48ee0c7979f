//! Blobs on a disk that is full or damaged, and their release. `crashes.rs` has the power cuts.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_storage::log::{Result, find_blob};
use quorate_storage::{Log, LogError, LogId, LogOptions, MemoryVfs, Vfs, VfsFile};

const DIR: &str = "log";
/// Three records fill a segment.
const RECORD_BYTES: usize = 20_000;

fn open(vfs: &MemoryVfs) -> Result<(Log<MemoryVfs>, Vec<Bytes>)> {
    let (mut options, mut records) = (LogOptions::new(LogId(1)), Vec::new());
    (options.segment_bytes, options.stretches_segments) = (64 << 10, true);
    let (log, _) = Log::open(vfs.clone(), DIR, options, |_, it| records.push(it))?;
    Ok((log, records))
}

fn record(number: u8) -> Vec<u8> {
    vec![number; RECORD_BYTES]
}

fn write(log: &mut Log<MemoryVfs>, number: u8) {
    log.append_with_blobs(&[], &[(0, record(number).into())]).unwrap();
    log.sync().unwrap();
}

fn filled(records: u8) -> (MemoryVfs, Log<MemoryVfs>) {
    let vfs = MemoryVfs::new();
    let (mut log, _) = open(&vfs).unwrap();
    (1..=records).for_each(|it| write(&mut log, it));
    (vfs, log)
}

fn blob_of(vfs: &MemoryVfs, number: u8) -> Option<PathBuf> {
    let names = vfs.list(Path::new(DIR)).unwrap();
    find_blob(&names, &record(number)).map(|it| Path::new(DIR).join(it))
}

#[test]
fn only_a_segment_that_earlier_versions_refuse_has_blobs() {
    let (vfs, _log) = filled(4);
    let format = |index: u8| {
        let (path, mut format) = (format!("{DIR}/{index:020}.segment"), [0]);
        vfs.open(Path::new(&path)).unwrap().read_at(&mut format, 8).unwrap();
        format[0]
    };
    assert_eq!([1, 2].map(format), [1, 2]);
    assert_eq!([3, 4].map(|it| blob_of(&vfs, it).is_some()), [false, true]);
}

#[test]
fn without_room_for_its_file_a_blob_goes_into_the_segment() {
    for room in [0, 100] {
        let (vfs, mut log) = filled(4);
        let files = vfs.files();
        vfs.set_capacity(Some(vfs.used_bytes() + room));
        write(&mut log, 5);
        assert_eq!(blob_of(&vfs, 5), None);
        let is_blob = |it: &&(PathBuf, u64)| it.0.to_string_lossy().contains(".blob");
        assert!(vfs.files().iter().filter(is_blob).eq(files.iter().filter(is_blob)));
        vfs.crash(&mut |_| 0);
        assert!(open(&vfs).unwrap().1.into_iter().eq((1..=5).map(record)));
    }
}

#[test]
fn a_blob_that_is_damaged_or_lost_is_corruption() {
    let faults: [fn(&MemoryVfs, &Path); 4] = [
        |vfs, path| vfs.corrupt(path, 9_000, 1),
        |vfs, path| vfs.remove(path).unwrap(),
        |vfs, path| vfs.open(path).unwrap().set_len(9_000).unwrap(),
        |vfs, path| vfs.open(path).unwrap().set_len(1 << 20).unwrap(),
    ];
    for (fault, number) in faults.into_iter().flat_map(|it| [(it, 4), (it, 7)]) {
        let (vfs, log) = filled(7);
        log.close().unwrap();
        let blob = blob_of(&vfs, number).unwrap();
        fault(&vfs, &blob);
        let Err(LogError::Corrupt { what, .. }) = open(&vfs) else { panic!("record {number}") };
        assert_eq!(
            what.ends_with(blob.file_name().unwrap().to_str().unwrap()),
            vfs.open(&blob).is_ok()
        );
    }
}

#[test]
fn a_release_removes_the_blobs_of_its_segments_wherever_the_power_fails() {
    for (changes, keeps) in (0..9).flat_map(|it| [(it, 0), (it, 1)]) {
        let (vfs, mut log) = filled(7);
        vfs.stop_after(changes);
        if log.release_before(log.durable()).is_ok() {
            assert_eq!(blob_of(&vfs, 6), None);
        }
        vfs.crash(&mut |_| keeps);
        let (_, records) = open(&vfs).unwrap();
        for number in 4..=7 {
            assert_eq!(blob_of(&vfs, number).is_some(), records.contains(&record(number).into()));
        }
    }
}

#[test]
fn a_release_that_a_kill_has_interrupted_survives_a_power_cut_during_recovery() {
    for (before_kill, before_cut) in (0..5).flat_map(|kill| (0..12).map(move |cut| (kill, cut))) {
        let (vfs, mut log) = filled(7);
        vfs.stop_after(before_kill);
        log.release_before(log.durable()).unwrap_err();
        vfs.stop_after(before_cut);
        drop(open(&vfs));
        // The disk loses only the oldest change that was not synced.
        let mut keeps = 0;
        vfs.crash(&mut |_| std::mem::replace(&mut keeps, 1));
        assert_eq!(open(&vfs).unwrap().1.last(), Some(&record(7).into()));
    }
}

#[test]
fn a_batch_of_many_blobs_and_segments_is_whole_whichever_write_is_refused_once() {
    // The second blob begins at a page in the first record of a segment, and ends at one.
    let blobs = |number: u8| {
        [4096 - 512 - 32, 4096]
            .into_iter()
            .chain([8192; 9])
            .map(move |it| (0, vec![number; it].into()))
    };
    let blobs = |number| Vec::from_iter(blobs(number));
    let whole =
        |number| Vec::from_iter(blobs(number).into_iter().flat_map(|it: (usize, Bytes)| it.1));
    for writes in 0.. {
        let vfs = MemoryVfs::new();
        let (mut log, _) = open(&vfs).unwrap();
        (1..=3).for_each(|it| _ = log.append_with_blobs(&[], &blobs(it)).unwrap());
        vfs.set_writes_left(Some(writes));
        let first = log.sync();
        vfs.set_writes_left(None);
        log.sync().unwrap();
        vfs.crash(&mut |_| 0);
        assert!(open(&vfs).unwrap().1.into_iter().eq((1..=3).map(whole)), "after {writes} writes");
        if first.is_ok() {
            break;
        }
    }
}

#[test]
fn a_log_on_a_full_disk_inlines_its_blobs_wherever_the_power_fails() {
    for (changes, is_idle) in (0..30).flat_map(|it| [(it, true), (it, false)]) {
        let (vfs, mut log) = filled(7);
        vfs.set_capacity(Some(0));
        if !is_idle {
            log.append(&[8; 60_000]).unwrap();
        }
        vfs.stop_after(changes);
        for _ in 0..2 {
            drop(if is_idle { log.do_idle_work() } else { log.sync().map(drop) });
        }
        // The names are as they are now, and all writes without a sync are lost.
        vfs.resume();
        vfs.sync_dir(Path::new(DIR)).unwrap();
        vfs.crash(&mut |_| 0);
        assert!(
            open(&vfs).unwrap().1.into_iter().eq((1..=7).map(record)),
            "after {changes} changes"
        );
        assert!(changes < 29 || (4..=7).all(|it| blob_of(&vfs, it).is_none()));
    }
}

#[test]
fn a_log_that_never_rests_inlines_its_blobs_only_on_a_full_disk() {
    let (vfs, mut log) = filled(7);
    for capacity in [None, Some(0)] {
        vfs.set_capacity(capacity);
        for _ in 0..20 {
            log.append(b"short").unwrap();
            log.sync().unwrap();
        }
        assert!((4..=7).all(|it| blob_of(&vfs, it).is_some() == capacity.is_none()));
    }
    assert!(!log.is_preparation_due());
}

#[test]
fn inlining_passes_over_bad_blobs_and_keeps_its_progress_when_a_write_is_refused() {
    let (vfs, mut log) = filled(8);
    log.write_watermark().unwrap();
    while log.prepare_step().unwrap() {}
    let lost = blob_of(&vfs, 4).unwrap();
    vfs.remove(&lost).unwrap();
    vfs.fail_reads(&blob_of(&vfs, 5).unwrap(), 0..u64::MAX, None);
    vfs.set_capacity(Some(0));
    for inlined in 6..=8 {
        vfs.set_writes_left(Some(1));
        log.do_idle_work().unwrap();
        assert_eq!(blob_of(&vfs, inlined), None);
    }
    assert!(blob_of(&vfs, 5).is_some() && !log.has_idle_work());
    let reported = Vec::from_iter(log.take_unreadable_blobs().into_iter().map(|(file, _)| file));
    assert_eq!(reported, [lost, blob_of(&vfs, 5).unwrap()]);
    assert!(log.take_unreadable_blobs().is_empty());
}

#[test]
fn one_step_inlines_only_a_few_blobs() {
    let (vfs, mut log) = filled(4);
    let blobs = Vec::from_iter((10..40).map(|it| (0, Bytes::from(vec![it; RECORD_BYTES]))));
    log.append_with_blobs(&[], &blobs).unwrap();
    log.write_watermark().unwrap();
    while log.prepare_step().unwrap() {}
    vfs.set_capacity(Some(0));
    log.do_idle_work().unwrap();
    assert_eq!((10..40).filter(|it| blob_of(&vfs, *it).is_none()).count(), 3);
}

#[test]
fn a_refused_blob_has_the_others_inlined_although_the_disk_shows_room() {
    let (vfs, mut log) = filled(4);
    while log.prepare_step().unwrap() {}
    vfs.set_capacity(Some(vfs.used_bytes() + 10_000));
    write(&mut log, 5);
    log.do_idle_work().unwrap();
    assert_eq!(blob_of(&vfs, 4), None);
}
