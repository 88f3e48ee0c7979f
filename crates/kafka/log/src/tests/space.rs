//! Full disks, and the space of trimmed and deleted partitions.

use std::cell::Cell;

use quorate_engine::DiskSpace;
use quorate_multiraft::VolumeFactory;

use super::*;

thread_local! {
    static FREE_BYTES: Cell<u64> = const { Cell::new(0) };
}

/// Leaves no byte free.
fn fill_up(disk: &MemoryVfs) {
    disk.set_capacity(Some(disk.used_bytes()));
}

/// What happens after the checkpoint of 100 batches, with a compaction and a trim.
fn go_on(replica: &mut Replica, (clean, trim): (i64, i64)) {
    replica.append(30, Compression::None);
    replica.clean(clean, 0);
    replica.trim(trim);
    replica.append(5, Compression::None);
}

#[test]
fn a_trim_frees_a_disk_that_is_completely_full_whenever_the_node_crashes() {
    let sound = MemoryVfs::new();
    let second_base = filled(&sound).state.volume.log().segments[1].span.base_offset;
    for offsets in [230, 350, 390].map(|trim| (second_base, trim)) {
        let mut expected = Replica::open(&sound.duplicate());
        go_on(&mut expected, offsets);
        for changes in (0..12).chain([1_000]) {
            let disk = sound.duplicate();
            let mut replica = Replica::open(&disk);
            fill_up(&disk);
            disk.stop_after(changes);
            go_on(&mut replica, offsets);
            let is_durable = (0..4).any(|_| replica.settle().is_ok());
            assert_eq!(is_durable, changes == 1_000);
            drop(replica);
            disk.crash(&mut |bound| changes % bound);
            let mut replica = Replica::open(&disk);
            assert!(replica.stop.is_none());
            if !is_durable {
                // Raft's log has these entries.
                go_on(&mut replica, offsets);
            }
            assert!((0..4).any(|_| replica.settle().is_ok()));
            assert_eq!(replica.all(), expected.all());
            assert_eq!(replica.state.digest()(), expected.state.digest()());
            let spans = |it: &Replica| -> Vec<_> {
                it.state.volume.log().segments.iter().map(|it| it.span).collect()
            };
            assert_eq!(spans(&replica), spans(&expected));
            assert!(
                disk.files().iter().all(|it| it.0.extension().is_none_or(|it| it != "trimmed"))
            );
        }
    }
}

#[test]
fn a_full_disk_keeps_trimmed_segments_for_their_readers() {
    let disk = MemoryVfs::new();
    let mut replica = filled(&disk);
    let export = replica.state.export(50_000).unwrap();
    fill_up(&disk);
    replica.trim(330);
    assert!((0..4).all(|_| replica.settle().is_err()));
    assert_eq!(Replica::open(&MemoryVfs::new()).install(&chunks(export)), Ok(true));
    assert!((0..4).any(|_| replica.settle().is_ok()));
}

#[test]
fn a_deleted_partition_leaves_nothing_even_on_a_disk_that_is_completely_full() {
    let (disk, root) = (MemoryVfs::new(), Path::new("p"));
    drop(filled(&disk));
    let open = || Folders::open(disk.clone(), root, |work| work()).unwrap();
    let (mut folders, mut found) = open();
    fill_up(&disk);
    assert_eq!(folders.follow(5), Ok(()));
    folders.remove(GROUP, found.remove(&GROUP).unwrap());
    folders.forget(&|_| false);
    drop(folders);
    disk.crash(&mut |_| 0);
    let (mut folders, found) = open();
    assert!(found.is_empty() && folders.has_tombstone(GROUP) && folders.followed() == 5);
    folders.forget(&|group| group == GROUP);
    assert_eq!(
        (disk.list(root).unwrap(), disk.used_bytes()),
        (vec!["directory-version.5".into()], 0)
    );
}

#[test]
fn an_import_keeps_the_reserve_and_frees_what_the_leader_has_trimmed() {
    let measure = |_: &Path| Some(DiskSpace { free_bytes: FREE_BYTES.get(), total_bytes: 4_000 });
    let disk = MemoryVfs::new();
    let (mut leader, mut follower) =
        (filled(&MemoryVfs::new()), Replica::with(&disk, measure, |it| it()));
    follower.append(50, Compression::None);
    follower.settle().unwrap();
    leader.trim(300);
    FREE_BYTES.set(999);
    assert_eq!(follower.install(&chunks(leader.state.export(5_000).unwrap())), Ok(false));
    let (chunks, before) = (leader.snapshot_for(&mut follower), disk.used_bytes());
    assert!(!follower.receive(&chunks));
    assert_eq!(disk.used_bytes(), before);
    let chunks = leader.snapshot_for(&mut follower);
    assert!(disk.files().iter().all(|it| it.1 < 1_000), "its old segments are deleted");
    FREE_BYTES.set(1_000);
    assert!(follower.receive(&chunks));
    assert_eq!(follower.all(), leader.all());
}

#[test]
fn a_replica_with_a_damaged_checkpoint_needs_no_room_for_a_second_copy() {
    let disk = MemoryVfs::new();
    filled(&disk).settle().unwrap();
    disk.corrupt(Path::new("p/7/checkpoint"), 2, 1);
    disk.set_capacity(Some(disk.used_bytes() * 5 / 4));
    let (mut leader, mut follower) = (filled(&MemoryVfs::new()), Replica::open(&disk));
    assert!(follower.stop.is_some());
    let chunks = leader.snapshot_for(&mut follower);
    assert!(follower.receive(&chunks));
    assert_eq!(follower.all(), leader.all());
}
