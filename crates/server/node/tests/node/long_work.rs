//! What takes long is done in steps or elsewhere, and others are answered meanwhile.

use super::*;
use quorate_kv::request::{DeleteRangeRequest, LeaseGrantRequest, LeaseId, Operation, TxnRequest};
use quorate_kv::store::DELETED_AT_ONCE;
use quorate_node::root_calls::{Execute, GetBackup, GetStatus, ReadStore, StoreReply};

const GROUP: GroupId = GROUPS[0];
/// More than are deleted at once, and read at once.
const KEYS: usize = 3 * DELETED_AT_ONCE;

/// The first of `members` nodes, whose store holds many keys `k…`, all bound to one lease.
fn boot_with_many_keys(members: u64) -> Driven {
    boot_with_many_keys_on(members, &MemoryDisk::new(), |_| ())
}

fn boot_with_many_keys_on(members: u64, disk: &MemoryDisk, configure: fn(&mut Config)) -> Driven {
    let mut store =
        Store::open(MemoryEngine::open(disk.clone()).into(), Mutants::NONE).expect("it is empty");
    let grant = LeaseGrantRequest { id: LeaseId(1), ttl_seconds: 1000 };
    store.apply(&Command::LeaseGrant(grant)).expect("it is in order");
    for number in 0..KEYS {
        let key = format!("k{number:06}").into();
        let Command::Put(put) = put_of(key, Bytes::from_static(b"v")) else { unreachable!() };
        let put = Command::Put(PutRequest { lease: LeaseId(1), ..put });
        store.apply(&put).expect("it is in order");
    }
    store.commit();
    let mut durable = Durable::in_memory(&GROUPS);
    durable.engines.insert(GROUP, store.into_engine());
    Driven::boot_with(members, durable, configure)
}

/// The same, alone and ready to serve.
fn node_with_many_keys() -> Driven {
    let mut node = boot_with_many_keys(1);
    node.fire(Timer::Group(GROUP, raft::Timer::Election));
    node.settle();
    node
}

fn many() -> KeyRange {
    KeyRange { start: Bytes::from_static(b"k"), end: RangeEnd::Before(Bytes::from_static(b"l")) }
}

fn delete_many() -> Command {
    Command::DeleteRange(DeleteRangeRequest { range: many(), prev_kv: false })
}

fn command(command: Command) -> NodeRequest {
    NodeRequest::new(GROUP, Execute(command).into())
}

fn store(node: &Driven) -> &Store {
    node.host.state().shard(GROUP).expect("the shard is here").store()
}

/// The answer to a request, put together.
fn answer(node: &Driven, id: u64) -> Response {
    let answer = node.deeds.answers[&RequestId(id)].clone().put_together();
    answer.outcome().expect("it is whole").expect("it succeeds").clone()
}

fn count(node: &mut Driven, id: u64) -> usize {
    let query = Query::Range(RangeRequest { count_only: true, ..RangeRequest::of(many()) });
    node.ask(id, NodeRequest::new(GROUP, ReadStore { query, serializable: true }.into()));
    match node.reply::<ReadStore>(id).cloned() {
        Some(StoreReply::LongRead(read)) => {
            read.reader().measure(&mut |_| 0).expect("memory can be read").count
        }
        _ => match answer(node, id) {
            Response::Range(range) => range.count,
            other => panic!("{other:?}"),
        },
    }
}

#[test]
fn a_deletion_of_many_keys_takes_effect_at_once_and_others_do_not_wait_until_it_is_written() {
    for deletion in [delete_many(), Command::LeaseRevoke(LeaseId(1))] {
        let mut node = node_with_many_keys();
        let before = store(&node).revision();
        node.ask(1, command(deletion.clone()));
        node.settle();
        if deletion == delete_many() {
            let Response::DeleteRange(deleted) = answer(&node, 1) else { panic!("no deletion") };
            assert_eq!((deleted.deleted, deleted.revision), (KEYS, before.next()));
        }
        assert!(store(&node).has_unwritten_deletions());
        assert_eq!(count(&mut node, 2), 0, "nobody sees half of it");
        node.ask(3, put(GROUP, "k000007", "again"));
        node.ask(4, put(GROUP, "other", "v"));
        node.settle();
        assert!(matches!(answer(&node, 3), Response::Put(put) if put.revision.0 == before.0 + 2));
        assert!(matches!(answer(&node, 4), Response::Put(put) if put.revision.0 == before.0 + 3));
        assert!(store(&node).has_unwritten_deletions());
        assert_eq!(count(&mut node, 5), 1);
        node.ask(6, NodeRequest::new(GROUP, GetBackup.into()));
        assert!(node.reply::<GetBackup>(6).is_some());
        assert!(store(&node).has_unwritten_deletions());
        let digest = store(&node).digest();
        while store(&node).has_unwritten_deletions() {
            node.fire(Timer::Collect);
        }
        assert_eq!(store(&node).digest(), digest);
        assert_eq!(store(&node).live_keys(), 2);
        node.fire(Timer::Tick);
        node.ask(7, NodeRequest::new(GROUP, GetStatus.into()));
        let Some(status) = node.reply::<GetStatus>(7) else { panic!("no status") };
        let deletions = if deletion == delete_many() { 1 } else { KEYS as u64 };
        assert_eq!(status.stats.deletes, deletions);
    }
}

#[test]
fn a_store_is_made_durable_as_soon_as_its_deletions_are_written() {
    let disk = MemoryDisk::new();
    let mut node = boot_with_many_keys_on(1, &disk, |_| ());
    node.fire(Timer::Group(GROUP, raft::Timer::Election));
    node.settle();
    node.fire(Timer::Tick);
    node.ask(1, command(delete_many()));
    node.settle();
    node.fire(Timer::Tick);
    while store(&node).has_unwritten_deletions() {
        node.fire(Timer::Collect);
    }
    node.fire(Timer::Tick);
    let durable = Store::open(MemoryEngine::open(disk).into(), Mutants::NONE).expect("it is whole");
    assert_eq!((durable.live_keys(), durable.has_unwritten_deletions()), (0, false));
}

#[test]
fn the_first_of_three_members_makes_its_store_durable_at_a_third_of_the_size_and_then_at_all_of_it()
{
    let disk = MemoryDisk::new();
    let mut node = boot_with_many_keys_on(3, &disk, |config| config.flush_bytes = 30_000);
    node.lead_all();
    node.fire(Timer::Tick);
    let new_durable_keys = [2, 3, 4, 5].map(|index| {
        let put = put_of(format!("new{index}").into(), vec![0; 12_000].into());
        node.ask(index, command(put));
        node.settle();
        let (term, outcome) = (Term(1), Outcome::Matched(Index(index)));
        let appended = Message::Appended { term, round: 0, outcome, handshake: Default::default() };
        node.hear(NodeId(2), GROUP, appended);
        node.settle();
        node.fire(Timer::Tick);
        let durable = Store::open(MemoryEngine::open(disk.clone()).into(), Mutants::NONE);
        durable.expect("it is whole").live_keys() - KEYS
    });
    assert_eq!(new_durable_keys, [1, 1, 1, 4]);
}

#[test]
fn a_snapshot_for_a_member_does_not_wait_until_a_deletion_is_written() {
    let mut node = boot_with_many_keys(3);
    node.lead_all();
    let answer = |node: &mut Driven, from, outcome| {
        let (term, handshake) = (Term(1), Default::default());
        node.hear(NodeId(from), GROUP, Message::Appended { term, round: 0, outcome, handshake });
        node.settle();
    };
    node.ask(1, command(delete_many()));
    node.settle();
    answer(&mut node, 2, Outcome::Matched(Index(2)));
    assert!(store(&node).has_unwritten_deletions(), "the deletion is not applied");
    answer(&mut node, 3, Outcome::NeedsSnapshot(Index(2)));
    let mut messages = node.deeds.sent.iter().flat_map(|(_, envelope)| &envelope.messages);
    assert!(messages.any(|(_, message)| matches!(message, Message::InstallSnapshot(_))));
    assert!(store(&node).has_unwritten_deletions());
}

#[test]
fn a_transaction_that_reads_much_is_left_to_who_asks_whether_it_writes_or_not() {
    let mut node = node_with_many_keys();
    let read = || Operation::Range(RangeRequest::of(many()));
    let reads = TxnRequest { success: vec![read(), read()], ..TxnRequest::default() };
    let Command::Put(put) = put_of(Bytes::from_static(b"k"), Bytes::new()) else { unreachable!() };
    let success = vec![read(), Operation::Put(put), read()];
    let writes = TxnRequest { success, ..TxnRequest::default() };
    let query = Query::Txn(reads);
    node.ask(1, NodeRequest::new(GROUP, ReadStore { query, serializable: false }.into()));
    node.settle();
    node.ask(2, command(Command::Txn(writes)));
    node.ask(3, command(delete_many()));
    node.settle();
    for (id, expected) in [(1, vec![KEYS, KEYS]), (2, vec![KEYS, KEYS + 1])] {
        assert!(matches!(node.reply::<Execute>(id), Some(StoreReply::LongAnswer(_))));
        let Response::Txn(txn) = answer(&node, id) else { panic!("no transaction") };
        let counts = txn.responses.iter().filter_map(|response| match response {
            Response::Range(range) => Some(range.kvs.len()),
            _ => None,
        });
        assert_eq!(counts.collect::<Vec<_>>(), expected);
    }
}
