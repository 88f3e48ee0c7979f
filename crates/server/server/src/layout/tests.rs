//! Migrates a directory with three uniform loops to one data loop.

use std::fs;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_loops::recovery::log_options;
use quorate_node::{DEFAULT_GROUP, GUEST, Record, RecordBody};
use quorate_raft as raft;
use quorate_storage::data_dir::{Identity, Origin};
use quorate_storage::log::{Log, LogId};

use super::*;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const FOLDERS: [&str; 6] = [
    "engine/1",
    "engine/1023",
    "engine/1024",
    "loop-1/engine/1025",
    "loop-2/partitions/1026",
    "loop-2/engine/1027.removed",
];
/// The groups of the records in each loop's log.
const RECORDS: [&[u32]; 3] = [&[1024, 1, 1023, 1024, 1], &[1025], &[1026, 1027, 1026]];

fn lock(path: &Path) -> Outcome<DataDir<DiskVfs>> {
    let identity = Identity { cluster_id: 1, node_id: 2, origin: Origin::Joined };
    Ok(DataDir::open(&DiskVfs, path, &identity, draw_log_id())?)
}

fn written(number: usize) -> Vec<Record> {
    let record = |(group, boot): (&u32, u64)| match GroupId(*group) {
        GUEST => Record { group: GUEST, record: RecordBody::Guest("guest".into()) },
        group => Record::of_raft(group, raft::Record::Booted { boot, born: 0 }),
    };
    RECORDS[number].iter().zip(1..).map(record).collect()
}

fn read(path: &Path, number: u32) -> Outcome<Vec<Record>> {
    let (dir, mut records) = (lock(&loop_dir(path, number))?, Vec::new());
    Log::open(DiskVfs, dir.log_dir(), log_options(dir.log_id(), number), |_, bytes| {
        records.extend(wire::decode_record(bytes));
    })?;
    Ok(records)
}

fn create(path: &Path) -> Outcome {
    for number in 0..3 {
        let dir = lock(&loop_dir(path, number))?;
        let mut options = log_options(dir.log_id(), number);
        options.segment_bytes = 4096;
        let (mut log, _) = Log::open(DiskVfs, dir.log_dir(), options, |_, _| ())?;
        for record in written(number as usize) {
            let mut bytes = BytesMut::new();
            wire::encode_record(&record, &mut bytes);
            log.append(&bytes)?;
        }
        log.close()?;
    }
    FOLDERS.iter().try_for_each(|it| fs::create_dir_all(path.join(it)))?;
    Ok(fs::write(path.join("loop-2/engine/directory-version"), "9")?)
}

fn stage(path: &Path) -> Outcome<Vec<PlannedMove>> {
    let dirs = [&lock(path)?, &lock(&loop_dir(path, 1))?, &lock(&loop_dir(path, 2))?];
    let inventory = DiskInventory::read(path)?;
    let homes = inventory.volumes.iter().map(|it| (it.group, u32::from(it.group != DEFAULT_GROUP)));
    let resources = EngineResources::new(&Arc::default(), &Default::default(), Default::default());
    Ok(staging::stage(&dirs, &dirs[..2], &inventory, &homes.collect(), &resources)?)
}

/// Links are enough for a copy, because the steps after staging change no log's records.
fn link_all(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_file() {
        return fs::hard_link(from, to);
    }
    fs::create_dir(to)?;
    inventory::names_in(from)?.iter().try_for_each(|it| link_all(&from.join(it), &to.join(it)))
}

#[test]
fn a_migration_that_is_interrupted_at_any_step_loses_nothing() -> Outcome {
    let scratch = tempfile::tempdir()?;
    let staged = scratch.path().join("data");
    create(&staged)?;
    let plan = stage(&staged)?;
    let kept = (0..3).flat_map(written).filter(|it| it.group != GroupId(1027));
    let expected: (Vec<_>, Vec<_>) = kept.partition(|it| it.group == DEFAULT_GROUP);
    for steps in 0..=plan.len() + 1 {
        let path = scratch.path().join(steps.to_string());
        link_all(&staged, &path)?;
        lock(&path)?.commit_moves(&DiskVfs, &[0], &plan)?;
        moves::rename_all(&path, &plan[..steps.min(plan.len())])?;
        if steps > plan.len() {
            lock(&path)?.end_moves(&DiskVfs)?;
        }

        finish_migration(&mut lock(&path)?)?;
        assert_eq!((read(&path, 0)?, read(&path, 1)?), expected, "after {steps} steps");
        let volumes = DiskInventory::read(&path)?.volumes;
        let found: Vec<_> = volumes.iter().map(|it| (it.event_loop, it.group.0)).collect();
        assert_eq!(found, [(0, 1), (1, 1023), (1, 1024), (1, 1025), (1, 1026)]);
        assert_eq!(fs::read_to_string(path.join("loop-1/engine/directory-version"))?, "9");
        assert!(path.join("loop-1/engine/1027.removed").exists());
        assert!(["loop-2", "MOVES", "log/replaced"].iter().all(|it| !path.join(it).exists()));
    }

    finish_migration(&mut lock(&staged)?)?;
    assert_eq!(stored(&lock(&staged)?)?, Some(LoopLayout::Uniform), "nothing was committed");
    for number in 0..3 {
        assert_eq!(read(&staged, number)?, written(number as usize));
    }
    assert!(
        FOLDERS.iter().all(|it| staged.join(it).exists()) && !staged.join("log/staged").exists()
    );
    Ok(())
}

#[test]
fn a_replica_does_not_leave_the_mark_of_its_lost_log_behind() -> Outcome {
    let scratch = tempfile::tempdir()?;
    create(scratch.path())?;
    lock(&loop_dir(scratch.path(), 2))?.set_aside(&DiskVfs, LogId(7), "damage")?;
    let refusal = stage(scratch.path()).expect_err("the replica has not started since");
    assert!(matches!(refusal.downcast_ref(), Some(Postponed::LostLog(GroupId(1026)))), "{refusal}");
    Ok(())
}
