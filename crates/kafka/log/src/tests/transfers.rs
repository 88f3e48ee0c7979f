//! Snapshots between two replicas: what is left out, and what outlasts a crash.

use std::cell::RefCell;

use super::*;

const BATCH_BYTES: usize = 1_900;

thread_local! {
    static THREADS: RefCell<Vec<Box<dyn FnOnce() + Send>>> = RefCell::default();
}

impl Replica {
    /// The chunks that a follower needs.
    pub(super) fn snapshot_for(&mut self, follower: &mut Replica) -> Vec<Bytes> {
        chunks(self.state.export_beyond(follower.state.held(), 5_000).unwrap())
    }

    /// Stores chunks as a transfer does. Returns whether they were installed.
    pub(super) fn receive(&mut self, chunks: &[Bytes]) -> bool {
        let mut import = self.state.import_beyond().unwrap();
        for part in chunks.chunks(8) {
            if !part.iter().all(|chunk| import.add(chunk) == Ok(true)) {
                return false;
            }
            while !import.is_settled() {}
        }
        self.state.install(import) == Ok(true)
    }

    /// Takes a snapshot, and returns about how many batches that has sent.
    fn catch_up(&mut self, leader: &mut Replica) -> usize {
        let chunks = leader.snapshot_for(self);
        assert!(self.receive(&chunks));
        assert_eq!((self.all(), self.scrub()), (leader.all(), Ok(())));
        assert_eq!(self.state.digest()(), leader.state.digest()());
        chunks.iter().map(Bytes::len).sum::<usize>() / BATCH_BYTES
    }
}

fn files_of(disk: &MemoryVfs) -> usize {
    disk.files().iter().filter(|it| it.0.starts_with("p/7")).count()
}

#[test]
fn a_snapshot_leaves_out_what_the_receiver_has_stored() {
    for (stored, stored_since) in [(0, 0), (20, 0), (37, 0), (80, 5), (60, 50), (110, 0)] {
        let (mut leader, disk) = (filled(&MemoryVfs::new()), MemoryVfs::new());
        leader.trim(10);
        let mut follower = Replica::open(&disk);
        follower.append(stored, Compression::None);
        follower.settle().unwrap();
        let chunks = leader.snapshot_for(&mut follower);
        let bytes: usize = chunks.iter().map(Bytes::len).sum();
        assert!(bytes < (112 - stored) * BATCH_BYTES, "{stored}: {bytes}");
        follower.append(stored_since, Compression::None);
        follower.settle().unwrap();
        let plain = Replica::open(&disk.duplicate()).install(&chunks);
        assert_eq!(plain, Ok(stored == 0), "a plain import needs everything");
        assert_eq!(Replica::open(&MemoryVfs::new()).receive(&chunks), stored == 0);
        assert!(follower.receive(&chunks));
        drop(follower);
        disk.crash(&mut |_| 0);
        assert_eq!(Replica::open(&disk).catch_up(&mut leader), 0);
    }
}

#[test]
fn received_batches_outlast_a_crash_at_any_write_and_suit_another_leader() {
    let (mut first, mut second) = (filled(&MemoryVfs::new()), filled(&MemoryVfs::new()));
    second.append(10, Compression::None);
    let mut sent = Vec::new();
    for changes in (0..110).step_by(3) {
        let disk = MemoryVfs::new();
        let mut follower = Replica::open(&disk);
        follower.append(changes as usize % 2 * 10, Compression::None);
        follower.settle().unwrap();
        let chunks = first.snapshot_for(&mut follower);
        disk.stop_after(changes);
        follower.receive(&chunks);
        drop(follower);
        let mut draws = changes..;
        disk.crash(&mut |bound| draws.next().unwrap() * 7 / 3 % bound);
        let mut follower = Replica::open(&disk);
        sent.push(follower.catch_up(&mut second));
        assert_eq!(files_of(&disk), 1 + 2 * second.state.volume.log().segments.len());
    }
    assert!(sent[0] > 110 && sent[sent.len() - 1] <= 11, "{sent:?}");
    assert!(sent.iter().filter(|it| (20..105).contains(*it)).count() > 5, "{sent:?}");
}

#[test]
fn received_batches_are_deleted_when_the_log_overtakes_them() {
    let (mut leader, disk) = (filled(&MemoryVfs::new()), MemoryVfs::new());
    let mut follower = Replica::open(&disk);
    let chunks = leader.snapshot_for(&mut follower);
    assert!(!follower.receive(&chunks[..30]));
    follower.append(109, Compression::None);
    assert_eq!(files_of(&disk), 5);
    follower.append(1, Compression::None);
    assert_eq!(files_of(&disk), 0);
}

#[test]
fn a_damaged_segment_is_fetched_alone() {
    let sound = MemoryVfs::new();
    let mut leader = filled(&sound);
    leader.settle().unwrap();
    let path = Path::new("p/7/2.log");
    for is_missing in [false, true] {
        let disk = sound.duplicate();
        match is_missing {
            true => disk.remove(path).unwrap(),
            false => disk.corrupt(path, 50_000, 1),
        }
        let mut follower = Replica::open(&disk);
        assert_eq!(follower.stop.is_some(), is_missing);
        assert!(follower.state.digest()().is_err() && follower.state.poll().is_err());
        assert!((38..48).contains(&follower.catch_up(&mut leader)));
        assert_eq!((follower.settle(), files_of(&disk)), (Ok(()), files_of(&sound)));
    }
}

#[test]
fn a_replica_that_differs_from_the_majority_keeps_nothing() {
    let (mut leader, mut follower) = (filled(&MemoryVfs::new()), filled(&MemoryVfs::new()));
    follower.state.distrust(&EngineError::Corrupt { what: "it".into(), why: "it differs".into() });
    assert!(follower.catch_up(&mut leader) > 100);
}

#[test]
fn compacted_segments_are_kept_only_if_they_show_the_same_compaction() {
    for has_missed_one in [false, true] {
        let [mut leader, mut follower] = [(); 2].map(|()| filled(&MemoryVfs::new()));
        for replica in [&mut leader, &mut follower] {
            replica.clean(150, 0);
            replica.settle().unwrap();
        }
        if has_missed_one {
            leader.clean(300, 300);
            leader.settle().unwrap();
        }
        assert_eq!(follower.catch_up(&mut leader) > 2, has_missed_one);
    }
}

#[test]
fn a_transfer_uses_the_disk_only_in_the_background() {
    let defer: Spawn = |work| THREADS.with_borrow_mut(|threads| threads.push(work));
    let disks = [MemoryVfs::new(), MemoryVfs::new()];
    filled(&disks[0]).settle().unwrap();
    let [mut leader, mut follower] = disks.each_ref().map(|it| Replica::with(it, |_| None, defer));
    // Outside of a wait, no file can be opened.
    let wait = || {
        disks.iter().for_each(MemoryVfs::relent);
        THREADS.take().into_iter().for_each(|work| work());
        disks.iter().for_each(|disk| disk.set_out_of_files(true));
    };
    wait();
    let mut export = leader.state.export_beyond(follower.state.held(), 5_000).unwrap();
    let mut import = follower.state.import_beyond().unwrap();
    loop {
        while !(export.is_ready() && import.is_ready()) {
            wait();
        }
        let Some((chunk, _)) = export.read().unwrap() else { break };
        assert_eq!(import.add(&chunk), Ok(true));
    }
    while !import.is_settled() {
        wait();
    }
    assert_eq!(disks.each_ref().map(MemoryVfs::errors), [0, 0]);
    disks.iter().for_each(MemoryVfs::relent);
    assert_eq!(follower.state.install(import), Ok(true));
    assert_eq!(follower.all(), leader.all());
}
