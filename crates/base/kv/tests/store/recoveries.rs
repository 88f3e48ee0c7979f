//! Root and the copy of a survivor, when a shard is recovered.

use bytes::Bytes;
use quorate_kv::error::Error;
use quorate_kv::ledger::{Commit, Due, LedgerCommand, RECOVERY_MARGIN, Route, Span, Stage, Write};
use quorate_kv::request::*;
use quorate_kv::store::Store;
use quorate_kv::wire;

use crate::ask::key;

fn change(root: &mut Store, command: LedgerCommand) -> Result<Response, Error> {
    root.apply(&wire::decode(wire::encode(&Command::Ledger(command))).unwrap())
}

fn commit(seen: Revision, shard: u32, root: &mut Store) -> Result<Response, Error> {
    let commit = Commit {
        seen: seen.0,
        auth_version: root.auth().version(),
        shards: vec![shard],
        writes: vec![Write { span: Span::of(&key("k")), is_deletion: false, lease: None }],
        ..Commit::default()
    };
    change(root, LedgerCommand::Commit(Box::new(commit)))
}

#[test]
fn a_recovery_compacts_all_and_refuses_the_writes_in_flight_to_any_shard() {
    let root = &mut Store::in_memory();
    let first = Route { version: 1, directory: "a".into(), live: vec![1, 2], ..Route::default() };
    change(root, LedgerCommand::Route(first.clone())).unwrap();
    commit(root.revision(), 1, root).unwrap();
    let before = root.revision();
    let next = Route { version: 2, live: vec![3, 2], retired: vec![1], is_recovery: true, ..first };
    change(root, LedgerCommand::Route(next.clone())).unwrap();
    assert_eq!(change(root, LedgerCommand::Route(next)), Err(Error::DirectoryChanged));

    let now = Revision(before.0 + RECOVERY_MARGIN);
    assert_eq!([root.revision(), root.compact_revision(), root.kept_revision()], [now; 3]);
    let ledger = root.ledger().unwrap();
    assert_eq!((ledger.last(3), ledger.due(1, Revision(0)).count()), (Some(now), 1));
    assert_eq!(commit(before, 2, root), Err(Error::Conflict), "it may have read lost keys");
    assert_eq!(commit(now, 1, root), Err(Error::Conflict), "the old group is fenced");
    assert_eq!(commit(now, 3, root), Ok(Response::Committed(now.next())));
}

#[test]
fn a_survivor_applies_what_it_has_staged_and_skips_what_needs_a_lost_write() {
    let mut shard = Store::in_memory();
    let put = |key: &'static str, ignore_value| {
        let (key, value, lease) = (key.into(), Bytes::new(), LeaseId(0));
        Operation::Put(PutRequest {
            key,
            value,
            lease,
            prev_kv: false,
            ignore_value,
            ignore_lease: false,
        })
    };
    let id = |revision: i64| Bytes::copy_from_slice(&revision.to_be_bytes());
    for (revision, success) in
        [(3, vec![put("a", false), put("lost", true)]), (4, vec![put("b", false)])]
    {
        let operations =
            wire::encode(&Command::Txn(TxnRequest { success, ..TxnRequest::default() }));
        shard.stage([Stage { id: id(revision), operations, ranks: vec![0, 1] }]).unwrap();
    }
    for (revision, keys) in [(2, 0), (3, 0), (4, 1), (4, 1)] {
        shard.recover_commit(&Due { revision, id: id(revision), ended_lease: None }).unwrap();
        assert_eq!((shard.revision(), shard.live_keys()), (Revision(revision), keys));
    }
}
