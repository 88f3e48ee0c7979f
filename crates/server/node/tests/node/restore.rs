//! A cluster that begins with a backup: what the new store keeps, and what becomes of its revisions.

use bytes::Bytes;
use quorate_core::{Mutants, NodeId};
use quorate_engine::AnyEngine;
use quorate_kv::error::Error;
use quorate_kv::request::{
    Command, CompactRequest, KeyRange, KeyValue, LeaseId, PutRequest, Query, RangeEnd,
    RangeRequest, Response, Revision,
};
use quorate_kv::store::Store;
use quorate_kv::store::snapshot::SnapshotInfo;
use quorate_node::restore::{Restore, RestoreError, found_cluster};
use quorate_raft::Membership;

fn put(store: &mut Store, key: &str, value: &str) -> Revision {
    let put = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        lease: LeaseId(0),
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    };
    store.apply(&Command::Put(put)).expect("it is a put");
    store.revision()
}

/// All keys with their values and versions.
fn content(store: &Store, revision: i64) -> Result<Vec<KeyValue>, Error> {
    let range = KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Unbounded };
    let all = RangeRequest { revision: Some(Revision(revision)), ..RangeRequest::of(range) };
    match store.query(&Query::Range(all))? {
        Response::Range(answer) => Ok(answer.kvs),
        other => panic!("a range was answered with {other:?}"),
    }
}

/// A store with old versions and some garbage.
fn old_store() -> Store {
    let mut store = Store::in_memory();
    for (key, value) in [("a", "1"), ("a", "2"), ("b", "1"), ("a", "3"), ("c", "1")] {
        put(&mut store, key, value);
    }
    store.commit_with(b"entry 9");
    let compact = CompactRequest { revision: Revision(4), physical: false };
    store.apply(&Command::Compact(compact)).expect("it is a revision");
    store
}

fn restore(
    chunks: &[Bytes],
    raised_by: Option<u64>,
) -> Result<(SnapshotInfo, Store), RestoreError> {
    let mut restore = Restore::begin(AnyEngine::in_memory())?;
    for chunk in chunks {
        restore.add(chunk)?;
    }
    let (info, engine) = restore.finish(Membership::of_voters([NodeId(7)]), raised_by)?;
    Ok((info, Store::open(engine, Mutants::NONE)?))
}

#[test]
fn a_restored_store_goes_on_from_the_revision_of_the_backup_or_from_a_higher_one() {
    let mut old = old_store();
    let mut reader = old.snapshot(100).expect("it can be read");
    let chunks: Vec<Bytes> =
        std::iter::from_fn(|| reader.read().expect("it can be read")).collect();

    let (info, same) = restore(&chunks, None).expect("it is whole");
    assert_eq!(content(&same, 0), content(&old, 0));
    assert_eq!((info.revision, same.digest()), (old.revision(), old.digest()));
    assert_ne!(same.applied(), old.applied(), "the log is another one");

    let (info, mut raised) = restore(&chunks, Some(100)).expect("it is whole");
    let revision = Revision(old.revision().0 + 100);
    assert_eq!((info.revision, info.compact_revision), (revision, revision));
    while raised.collect_garbage(100).expect("it can be read") {}
    assert_eq!(content(&raised, 0), content(&old, 0), "what is there stays as it is");
    assert_eq!(content(&raised, old.revision().0), Err(Error::Compacted));
    assert_eq!(put(&mut raised, "a", "4"), revision.next());
}

#[test]
fn no_revision_that_clients_saw_after_the_backup_is_given_out_again() {
    let mut lost = old_store();
    let seen = put(&mut lost, "a", "after the backup");
    let first_revision = |mutants| {
        let mut backup = old_store();
        backup.commit();
        let backup = Store::open(backup.into_engine(), mutants).expect("it can be read");
        let members = Membership::of_voters([NodeId(7)]);
        let (_, engine) = found_cluster(backup, members, Some(100)).expect("it is whole");
        put(&mut Store::open(engine, mutants).expect("it can be read"), "a", "after the restore")
    };
    assert!(first_revision(Mutants::NONE) > seen);
    assert_eq!(first_revision(Mutants::only("restore_hands_out_revisions_again")), seen);
}

#[test]
fn a_backup_that_is_cut_short_or_whose_revision_would_rise_too_far_is_refused() {
    let mut old = old_store();
    let mut reader = old.snapshot(100).expect("it can be read");
    let chunks: Vec<Bytes> =
        std::iter::from_fn(|| reader.read().expect("it can be read")).collect();
    for by in [u64::MAX, i64::MAX as u64 - 100, i64::MAX as u64 / 2] {
        let too_far = restore(&chunks, Some(by)).map(drop).expect_err("too few are left");
        assert!(too_far.to_string().contains("cannot be raised"), "{too_far}");
    }
    let half = restore(&chunks[..1], None).map(drop).expect_err("it is not whole");
    assert!(half.to_string().contains("ends before its last chunk"), "{half}");
}
