//! A sealed log leaves no earlier record in any file.

use bytes::Bytes;
use quorate_storage::{Log, LogId, LogOptions, MemoryVfs, Vfs, VfsFile};

const SECRET: &[u8] = b"an erased event";

fn open(vfs: &MemoryVfs) -> (Log<MemoryVfs>, Vec<Bytes>) {
    let (mut options, mut records) = (LogOptions::new(LogId(1)), Vec::new());
    options.segment_bytes = 32 << 10;
    let (log, _) = Log::open(vfs.clone(), "log", options, |_, it| records.push(it)).unwrap();
    (log, records)
}

fn has_secret(vfs: &MemoryVfs) -> bool {
    vfs.files().into_iter().any(|(path, length)| {
        let mut bytes = vec![0; length as usize];
        vfs.open(&path).unwrap().read_at(&mut bytes, 0).unwrap();
        bytes.windows(SECRET.len()).any(|it| it == SECRET)
    })
}

#[test]
fn no_file_keeps_a_record_from_before_the_seal() {
    for (batches, later) in [(1, None), (9, None), (9, Some("later")), (14, Some("later"))] {
        let vfs = MemoryVfs::new();
        let (mut log, _) = open(&vfs);
        for _ in 0..batches {
            log.sync().unwrap();
            log.release_before(log.next()).unwrap();
            log.append(&SECRET.repeat(600)).unwrap();
        }
        let first = log.next();
        assert!(log.seal().unwrap());
        if let Some(record) = later {
            log.append(record.as_bytes()).unwrap();
        }
        log.do_idle_work().unwrap();
        assert!(has_secret(&vfs) && !log.is_wiped());
        log.release_before(first).unwrap();
        assert!(log.is_wiped() && !has_secret(&vfs), "after {batches} batches");
        let next = log.next();
        drop(log);
        let (log, records) = open(&vfs);
        assert_eq!((records, log.next()), (Vec::from_iter(later.map(Bytes::from)), next));
    }
}

#[test]
fn a_log_without_room_for_a_new_segment_goes_on_unsealed() {
    let vfs = MemoryVfs::new();
    let (mut log, _) = open(&vfs);
    vfs.set_capacity(Some(vfs.used_bytes()));
    assert!(!log.seal().unwrap());
    let last = log.append(SECRET).unwrap();
    assert_eq!(log.sync().unwrap(), last);
}
