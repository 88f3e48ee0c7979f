//! Whole pages of a segment turn into zeros: at its beginning, or up to its end.

use std::path::{Path, PathBuf};

use quorate_storage::log::{LogRemains, RecordRemains, Result};
use quorate_storage::vfs::DiskVfs;
use quorate_storage::{Log, LogError, LogId, LogOptions, MemoryVfs, Vfs, VfsFile};

const PAGE: u64 = 4096;
const SEGMENT: u64 = 4 * PAGE;
/// With its header a record takes 512 bytes, so each page begins with a record.
const RECORD: [u8; 480] = [7; 480];

fn options(notes_durable_end: bool) -> LogOptions {
    let mut options = LogOptions::new(LogId(0xfeed));
    (options.segment_bytes, options.notes_durable_end) = (SEGMENT, notes_durable_end);
    options
}

fn open<V: Vfs + Clone>(vfs: &V, dir: &Path) -> Result<Log<V>> {
    Ok(Log::open(vfs.clone(), dir, options(true), |_, _| {})?.0)
}

fn write<V: Vfs>(log: &mut Log<V>, records: u64) -> Result<()> {
    (0..records).try_for_each(|_| log.append(&RECORD).and_then(|_| log.sync()).map(drop))
}

fn segment(dir: &Path, index: u64) -> PathBuf {
    dir.join(format!("{index:020}.segment"))
}

fn zero(vfs: &impl Vfs, path: &Path, bytes: std::ops::Range<u64>) {
    let zeros = vec![0; (bytes.end - bytes.start) as usize];
    vfs.open(path).unwrap().write_at(&zeros, bytes.start).unwrap();
}

/// The numbers of sound and of damaged records, and whether further ones may be gone.
fn remains(vfs: &impl Vfs, dir: &Path) -> (usize, usize, bool) {
    let remains = LogRemains::read(vfs, dir, &options(true)).unwrap();
    let sound = remains.records.iter().filter(|it| matches!(it, RecordRemains::Sound(_))).count();
    (sound, remains.records.len() - sound, remains.is_cut)
}

#[test]
fn a_lost_first_page_costs_only_its_records() -> Result<()> {
    let (vfs, dir) = (MemoryVfs::new(), Path::new("log"));
    write(&mut open(&vfs, dir)?, 20)?;
    zero(&vfs, &segment(dir, 1), 0..PAGE);
    assert_eq!(remains(&vfs, dir), (13, 7, false));
    Ok(())
}

#[test]
fn a_recycled_segment_without_its_first_page_gives_no_record_of_its_earlier_life() -> Result<()> {
    for (records, sound) in [(3, 0), (10, 3)] {
        let (vfs, dir) = (MemoryVfs::new(), Path::new("log"));
        let mut log = open(&vfs, dir)?;
        for count in [31, 31, 31, records] {
            write(&mut log, count)?;
            log.release_before(log.next())?;
        }
        let (path, mut last_page) = (segment(dir, 4), [0; PAGE as usize]);
        vfs.open(&path).unwrap().read_at(&mut last_page, SEGMENT - PAGE).unwrap();
        assert!(last_page.contains(&RECORD[0]), "the file is recycled");
        zero(&vfs, &path, 0..PAGE);
        assert_eq!(remains(&vfs, dir), (sound, usize::from(sound > 0), true));
    }
    Ok(())
}

#[test]
fn a_log_that_has_lost_its_end_with_the_watermark_is_refused() -> Result<()> {
    for (begin, sound) in [(512, 0), (PAGE, 7), (PAGE + 100, 7)] {
        let (vfs, dir) = (MemoryVfs::new(), Path::new("log"));
        let mut log = open(&vfs, dir)?;
        write(&mut log, 20)?;
        log.write_watermark()?;
        zero(&vfs, &segment(dir, 1), begin..SEGMENT);
        assert!(matches!(open(&vfs, dir), Err(LogError::Corrupt { .. })), "from {begin} on");
        assert_eq!(remains(&vfs, dir), (sound, 20 - sound, true));
    }
    Ok(())
}

#[test]
fn no_power_cut_and_no_run_without_notes_has_a_sound_log_refused() -> Result<()> {
    for (changes, seed) in (0..150).flat_map(|changes| (0..4).map(move |seed| (changes, seed))) {
        let (vfs, dir) = (MemoryVfs::new(), Path::new("log"));
        let mut log = open(&vfs, dir)?;
        vfs.stop_after(changes);
        while write(&mut log, 2).and_then(|()| log.note_durable_end()).is_ok() {}
        let (durable, mut draw) = (log.durable(), seed);
        drop(log);
        vfs.crash(&mut |bound| {
            draw += seed / 2;
            draw % bound
        });
        assert!(open(&vfs, dir)?.durable() >= durable);
        write(&mut Log::open(vfs.clone(), dir, options(false), |_, _| {})?.0, 1)?;
        assert!(open(&vfs, dir)?.durable() > durable);
    }
    Ok(())
}

#[test]
fn a_copy_with_a_later_note_than_its_segment_is_refused_only_for_a_broken_record() -> Result<()> {
    let root = tempfile::tempdir().unwrap();
    let [dir, whole, broken] = ["log", "whole", "broken"].map(|name| root.path().join(name));
    let copy = |from: &Path| {
        for to in [&whole, &broken] {
            std::fs::create_dir_all(to).unwrap();
            std::fs::copy(from, to.join(from.file_name().unwrap())).unwrap();
        }
    };
    let mut log = open(&DiskVfs, &dir)?;
    write(&mut log, 5)?;
    copy(&segment(&dir, 1));
    write(&mut log, 5)?;
    log.close()?;
    copy(&dir.join("REACH"));
    zero(&DiskVfs, &segment(&broken, 1), 1100..SEGMENT);
    zero(&DiskVfs, &segment(&dir, 1), 1024..SEGMENT);
    assert!(open(&DiskVfs, &broken).is_err() && open(&DiskVfs, &dir).is_err());
    assert_eq!(remains(&DiskVfs, &whole), (5, 0, false));
    assert_eq!(open(&DiskVfs, &whole)?.durable().0, 5);
    // The copy has a note of its own now.
    zero(&DiskVfs, &segment(&whole, 1), 1024..SEGMENT);
    assert_eq!(remains(&DiskVfs, &whole), (1, 4, true));
    Ok(())
}
