//! Prepared writes do later what they did on their fork.

use bytes::Bytes;
use quorate_redis::command::{ExpireCondition, Expiry, UnixMillis};
use quorate_redis::cross_shard::{Record, TransactionId, Verdict, WriteSet};
use quorate_redis::extended::Extended;
use quorate_redis::lock::Lock;
use quorate_redis::{Command, Reply, Store};

const ID: TransactionId = TransactionId(7);
const START: UnixMillis = UnixMillis(1_000);
const LATER: UnixMillis = UnixMillis(2_000);

fn evaluate(store: &mut Store, commands: &[Command]) -> (Reply, WriteSet) {
    let mut fork = store.fork(START, false);
    (fork.run(commands, None).unwrap(), WriteSet { id: ID, ..fork.write_set(0) })
}

/// Applies a record, and opens the store again.
fn log(store: &mut Store, record: Record) -> Reply {
    let reply = store.apply_record(LATER, LATER, record).unwrap();
    store.commit();
    *store = Store::open(std::mem::replace(store, Store::in_memory()).into_engine()).unwrap();
    reply
}

fn increment() -> Command {
    Command::Increment { key: "key".into(), by: 1 }
}

#[test]
fn a_locked_key_outlives_its_deadline() {
    let expire = |expiry| Command::Expire {
        key: "key".into(),
        expiry,
        condition: ExpireCondition::default(),
    };
    let mut store = Store::in_memory();
    store.apply(START, Command::Batch(vec![increment(), expire(Expiry::In(10))])).unwrap();
    let (_, writes) = evaluate(&mut store, &[expire(Expiry::In(5_000))]);
    store.apply_locked(LATER, START, Command::Tick).unwrap();
    log(&mut store, Record::Prepare(writes));
    store.apply(LATER, Command::Tick).unwrap();
    log(&mut store, Record::Commit(ID));
    assert_eq!(
        store.read(LATER, &Command::TimeLeft { key: "key".into() }),
        Ok(Reply::Integer(4_000))
    );
}

#[test]
fn many_writes_are_applied_once_in_steps_and_keep_their_tokens() {
    let acquire = |key: Bytes| {
        Command::from(Extended::Lock(Lock::Acquire { key, owner: "me".into(), ms: 9_000 }))
    };
    let mut store = Store::in_memory();
    let commands =
        [vec![acquire("first".into())], vec![increment(); 4_500], vec![acquire("last".into())]]
            .concat();
    let (Reply::List(replies), writes) = evaluate(&mut store, &commands) else {
        panic!("the run was refused")
    };
    let (mut left, mut steps) =
        (log(&mut store, Record::Decide { last: writes, peers: Vec::new() }), 1);
    while left != Reply::Integer(0) {
        store.apply(LATER, acquire(steps.to_string().into())).unwrap();
        (left, steps) = (log(&mut store, Record::Commit(ID)), steps + 1);
    }
    assert_eq!(steps, 3);
    assert_eq!(store.apply(LATER, increment()), Ok(Reply::Integer(4_501)));
    assert_eq!(store.apply(LATER, acquire("last".into())).ok().as_ref(), replies.last());
}

#[test]
fn a_commit_is_never_reported_as_an_abort_before_its_coordinator_knows_it() {
    let mut store = Store::in_memory();
    let (_, writes) = evaluate(&mut store, &[increment()]);
    log(&mut store, Record::Decide { last: writes, peers: Vec::new() });
    assert_eq!(log(&mut store, Record::Abort { id: ID, at: START }), Verdict::Committed.to_reply());
    log(&mut store, Record::Forget(vec![(ID, false)]));
    assert_eq!(log(&mut store, Record::Abort { id: ID, at: START }), Verdict::Forgotten.to_reply());
    assert_eq!(
        log(&mut store, Record::Abort { id: TransactionId(8), at: LATER }),
        Verdict::Aborted.to_reply()
    );
    assert!(store.journal().is_empty());
}
