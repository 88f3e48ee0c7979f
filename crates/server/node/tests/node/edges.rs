//! No command ends a node, however long what it names is, and whichever revision it asks for.
//!
//! A client's commands pass the node's checks; what is in a log may have been let in by an earlier version, whose checks
//! were others. Either way every replica must come to the same store: one that applies entry by entry, one that applies all
//! in one go, and one that starts again and has its log alone.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config as RunConfig, RngSeed, TestCaseResult, TestRunner};
use quorate_core::{Host, Mutants, NodeId, Protocol, RequestId};
use quorate_engine::MemoryEngine;
use quorate_engine::memory::MemoryDisk;
use quorate_keyspaces::KEYSPACES;
use quorate_kv::auth::*;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::*;
use quorate_kv::store::{AuthTable, Store};
use quorate_kv::wire;
use quorate_node::error::Error;
use quorate_node::root_calls::{Execute, GetHistory, ReadStore};
use quorate_node::service::NodeRequest;
use quorate_node::{Config, Durable, Node, Record, Timer};
use quorate_raft::{self as raft, Entry, Index, Message, Origin, Term};

use super::{Deeds, Driven, GROUPS, get, outcome, put, put_of};

/// Where a limit is, a little before it, and beyond: those of names and keys that are let in, and of the engine's keys,
/// which hold the store's own bytes beside the name.
const LENGTHS: [usize; 12] = [
    0,
    1,
    KEY_BYTES_MAX,
    KEY_BYTES_MAX + 1,
    NAME_BYTES_MAX,
    NAME_BYTES_MAX + 1,
    65_519,
    65_526,
    65_527,
    65_534,
    65_535,
    65_536,
];

fn any_length() -> impl Strategy<Value = usize> {
    prop::sample::select(LENGTHS.to_vec())
}

/// A zero takes two bytes in the engine, and the last byte has none behind it.
fn any_key() -> impl Strategy<Value = Bytes> {
    let byte = prop::sample::select(vec![0, b'k', 0xff]);
    (any_length(), byte).prop_map(|(length, byte)| vec![byte; length].into())
}

fn any_name() -> impl Strategy<Value = String> {
    prop_oneof![3 => any_length().prop_map(|length| "u".repeat(length)), 1 => Just(ROOT.to_owned())]
}

fn any_range() -> impl Strategy<Value = KeyRange> {
    let end = prop_oneof![
        Just(RangeEnd::Single),
        any_key().prop_map(RangeEnd::Before),
        Just(RangeEnd::Unbounded),
    ];
    (any_key(), end).prop_map(|(start, end)| KeyRange { start, end })
}

fn any_number() -> impl Strategy<Value = i64> {
    let edges = vec![
        i64::MIN,
        -1,
        0,
        1,
        2,
        3,
        LEASE_TTL_SECONDS_MAX + 1,
        i64::MAX - 2,
        i64::MAX - 1,
        i64::MAX,
    ];
    prop::sample::select(edges)
}

fn any_lease() -> impl Strategy<Value = LeaseId> {
    prop::sample::select(vec![0, 1, -1, i64::MAX, i64::MIN]).prop_map(LeaseId)
}

fn any_put() -> impl Strategy<Value = PutRequest> {
    let flags = (any::<bool>(), prop::bool::weighted(0.2), prop::bool::weighted(0.2));
    (any_key(), any_lease(), flags).prop_map(
        |(key, lease, (prev_kv, ignore_value, ignore_lease))| {
            let lease = if ignore_lease { LeaseId(0) } else { lease };
            let value = if ignore_value { Bytes::new() } else { "v".into() };
            PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
        },
    )
}

fn any_txn() -> impl Strategy<Value = TxnRequest> {
    let read = (any_range(), any_number()).prop_map(|(range, revision)| {
        let revision = Some(Revision(revision));
        Operation::Range(RangeRequest { revision, ..RangeRequest::of(range) })
    });
    let delete = any_range()
        .prop_map(|range| Operation::DeleteRange(DeleteRangeRequest { range, prev_kv: true }));
    let operation = prop_oneof![1 => read, 1 => delete, 3 => any_put().prop_map(Operation::Put)];
    let compare = (any_range(), any_number()).prop_map(|(range, revision)| Compare {
        range,
        relation: Relation::Less,
        target: CompareTarget::ModRevision(Revision(revision)),
    });
    let widths = prop::sample::select(vec![1, 1, 1, TXN_OPERATIONS_MAX, TXN_OPERATIONS_MAX + 1]);
    let depths = prop::sample::select(vec![1, 1, 2, TXN_DEPTH_MAX, TXN_DEPTH_MAX + 1]);
    (vec(compare, 0..2), vec(operation, 1..3), widths, depths).prop_map(
        |(compare, operations, width, depth)| {
            let reads = vec![Operation::Range(RangeRequest::of(all())); width - 1];
            let success = operations.into_iter().chain(reads).collect();
            let innermost = TxnRequest { compare, success, failure: Vec::new() };
            (1..depth).fold(innermost, |txn, _| TxnRequest {
                success: vec![Operation::Txn(txn)],
                ..TxnRequest::default()
            })
        },
    )
}

fn all() -> KeyRange {
    KeyRange { start: Bytes::from_static(&[0]), end: RangeEnd::Unbounded }
}

fn any_auth() -> impl Strategy<Value = AuthCommand> {
    let password = || any_length().prop_map(|length| PasswordHash("h".repeat(length)));
    let permission = any_range().prop_map(|range| Permission { range, access: Access::ReadWrite });
    prop_oneof![
        1 => any_key().prop_map(|key| AuthCommand::Enable(TokenKey(key))),
        1 => Just(AuthCommand::Disable),
        6 => (any_name(), prop::option::of(password()))
            .prop_map(|(name, password)| AuthCommand::AddUser { name, password }),
        1 => any_name().prop_map(AuthCommand::DeleteUser),
        1 => (any_name(), password())
            .prop_map(|(name, password)| AuthCommand::ChangePassword { name, password }),
        4 => (any_name(), any_name())
            .prop_map(|(user, role)| AuthCommand::GrantRole { user, role }),
        1 => (any_name(), any_name())
            .prop_map(|(user, role)| AuthCommand::RevokeRole { user, role }),
        6 => any_name().prop_map(AuthCommand::AddRole),
        1 => any_name().prop_map(AuthCommand::DeleteRole),
        2 => (any_name(), prop::option::of(permission))
            .prop_map(|(role, permission)| AuthCommand::GrantPermission { role, permission }),
        1 => (any_name(), any_range())
            .prop_map(|(role, range)| AuthCommand::RevokePermission { role, range }),
    ]
}

fn any_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        4 => any_put().prop_map(Command::Put),
        1 => any_range().prop_map(|range| {
            Command::DeleteRange(DeleteRangeRequest { range, prev_kv: true })
        }),
        2 => any_txn().prop_map(Command::Txn),
        1 => any_number().prop_map(|revision| {
            Command::Compact(CompactRequest { revision: Revision(revision), physical: true })
        }),
        2 => (any_lease(), any_number()).prop_map(|(id, ttl_seconds)| {
            Command::LeaseGrant(LeaseGrantRequest { id, ttl_seconds })
        }),
        1 => any_lease().prop_map(Command::LeaseRevoke),
        1 => any_lease().prop_map(Command::LeaseRenew),
        1 => (0..3_u64, any::<bool>()).prop_map(|(term, is_long)| {
            let by_ms = if is_long { u64::MAX } else { 1 };
            Command::Tick(TickRequest { term, from_ms: 0, by_ms })
        }),
        6 => any_auth().prop_map(Command::Auth),
    ]
}

/// What a store begins at: at the beginning, or where few revisions are left, or none.
fn any_beginning() -> impl Strategy<Value = Revision> {
    prop::sample::select(vec![1, 1, i64::MAX - 2, i64::MAX]).prop_map(Revision)
}

/// A disk with a store that has come to a revision.
fn disk_at(revision: Revision) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let mut store =
        Store::open(MemoryEngine::open(disk.clone()).into(), Mutants::NONE).expect("it is new");
    if revision > store.revision() {
        store.apply_at(&put_of("first".into(), "v".into()), revision).expect("it is a put");
    }
    store.commit();
    store.flush();
    store.poll().expect("there is room");
    disk
}

/// A node that has this disk, and these records in its log.
fn start(members: u64, disk: &MemoryDisk, records: &[Record], mutants: Mutants) -> Driven {
    let mut durable = Durable::in_memory(&GROUPS);
    durable.engines.insert(GROUPS[0], MemoryEngine::open(disk.clone()).into());
    for (number, record) in (1..).zip(records.iter().cloned()) {
        <Node as Protocol>::fold(&mut durable, number, record);
    }
    let mut config = Config::new(
        KEYSPACES,
        GROUPS.to_vec(),
        raft::Config::new(NodeId(1), (1..=members).map(NodeId).collect()),
    );
    config.raft.mutants = mutants;
    config.flush_entries = 3;
    let mut deeds = Deeds { records: records.to_vec(), ..Deeds::default() };
    let host = Host::boot(&config, durable, records.len() as u64, &mut deeds);
    let mut node = Driven { config, host, deeds };
    node.settle();
    node
}

fn lead(node: &mut Driven) {
    node.fire(Timer::Group(GROUPS[0], raft::Timer::Election));
    node.settle();
}

/// Has garbage removed, and what was applied made durable.
fn keep_up(node: &mut Driven) {
    while node.deeds.timers.contains(&Timer::Collect) {
        node.fire(Timer::Collect);
    }
    node.fire(Timer::Tick);
    node.settle();
}

/// All of a replica's state that others must have too.
#[derive(Debug, PartialEq)]
struct State {
    revision: Revision,
    digest: u64,
    leases: (usize, u64),
    auth: AuthTable,
}

fn state(node: &Driven) -> State {
    let shard = node.host.state().shard(GROUPS[0]).expect("the shard is here");
    assert_eq!((node.host.state().why_halted(), shard.failure()), (None, None));
    assert_eq!(shard.applied(), shard.raft().commit());
    let store = shard.store();
    State {
        revision: store.revision(),
        digest: store.digest().expect("memory can be read"),
        leases: (store.leases(), store.lease_clock_ms()),
        auth: (**store.auth()).clone(),
    }
}

fn root() -> Principal {
    Principal::new(ROOT.to_owned(), None)
}

/// Asks a lone node for these commands, and starts it again: with what its store had made durable, and without.
fn ask_each(beginning: Revision, commands: Vec<Command>) -> TestCaseResult {
    let disk = disk_at(beginning);
    let old_disk = disk.copy();
    let mut node = start(1, &disk, &[], Mutants::NONE);
    lead(&mut node);
    for (id, command) in (1..).zip(commands) {
        let request = NodeRequest::new(GROUPS[0], Execute(command).into());
        node.ask(id, NodeRequest { user: Some(root()), ..request });
        node.settle();
        if id % 4 == 0 {
            keep_up(&mut node);
        }
        if !node.deeds.answers.contains_key(&RequestId(id)) {
            // A compaction waits until its garbage is gone.
            keep_up(&mut node);
        }
        prop_assert!(node.deeds.answers.contains_key(&RequestId(id)), "no answer");
    }
    for disk in [disk, old_disk] {
        let mut again = start(1, &disk, &node.deeds.records, Mutants::NONE);
        lead(&mut again);
        prop_assert!(state(&again) == state(&node), "it is another store after a crash");
    }
    Ok(())
}

/// What a leader sends: these commands from an index on, and how much is committed.
pub(super) fn append(after: u64, commands: &[Bytes], commit: u64) -> Message {
    let entries = (after + 1..).zip(commands).map(|(request, payload)| Entry {
        term: Term(1),
        origin: Some(Origin { node: NodeId(2), boot: 1, request: RequestId(request) }),
        payload: payload.clone(),
        membership: None,
    });
    Message::Append(raft::Append {
        term: Term(1),
        previous_index: Index(after),
        previous_term: Term(u64::from(after > 0)),
        entries: entries.collect(),
        commit: Index(commit),
        round: 0,
        handshake: Default::default(),
    })
}

/// Gives these commands to followers: one by one, all in one go, and again after a crash.
fn apply_each(beginning: Revision, commands: &[Command], mutants: Mutants) -> TestCaseResult {
    let encoded = commands.iter().map(|command| wire::encode_for(Some(&root()), command));
    // Transactions that nest too deep are in no log.
    let log: Vec<Bytes> = encoded.filter(|entry| wire::decode(entry.clone()).is_ok()).collect();
    let end = log.len() as u64;
    let disk = disk_at(beginning);
    let old_disks = [disk.copy(), disk.copy(), disk.copy()];
    let mut steady = start(3, &disk, &[], mutants);
    for (after, command) in (0..).zip(&log) {
        steady.hear(NodeId(2), GROUPS[0], append(after, std::slice::from_ref(command), after + 1));
        steady.settle();
        if after % 4 == 0 {
            keep_up(&mut steady);
        }
    }
    let mut hasty = start(3, &old_disks[0], &[], mutants);
    hasty.hear(NodeId(2), GROUPS[0], append(0, &log, end));
    let shaky = apply_on_failing_disk(&old_disks[2], &log, mutants);
    let mut others =
        vec![(hasty, "applies all in one go"), (shaky, "could not read its store now and then")];
    let crashed = [(&old_disks[1], "has its log alone"), (&disk, "has what its store kept")];
    for (disk, who) in crashed {
        let mut again = start(3, disk, &steady.deeds.records, mutants);
        again.hear(NodeId(2), GROUPS[0], append(end, &[], end));
        others.push((again, who));
    }
    for (other, who) in others {
        prop_assert!(state(&other) == state(&steady), "one that {} has another store", who);
    }
    Ok(())
}

/// A follower whose disk fails at every use that an entry makes of it, one after the other.
fn apply_on_failing_disk(disk: &MemoryDisk, log: &[Bytes], mutants: Mutants) -> Driven {
    let mut node = start(3, disk, &[], mutants);
    let (mut applied, mut uses) = (Index(0), 0);
    disk.fail_after(uses);
    node.hear(NodeId(2), GROUPS[0], append(0, log, log.len() as u64));
    loop {
        let shard = node.host.state().shard(GROUPS[0]).expect("the shard is here");
        if shard.applied() == shard.raft().commit() {
            disk.set_failing(false);
            return node;
        }
        uses = if shard.applied() > applied { 0 } else { uses + 1 };
        applied = shard.applied();
        disk.fail_after(uses);
        node.fire(Timer::Tick);
    }
}

fn run(test: impl Fn(Revision, Vec<Command>) -> TestCaseResult) -> Result<(), String> {
    let config = RunConfig {
        cases: 256,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..RunConfig::default()
    };
    let inputs = (any_beginning(), vec(any_command(), 1..16));
    // What failed may be a million bytes long, and the reason comes first.
    TestRunner::new(config)
        .run(&inputs, |(beginning, commands)| test(beginning, commands))
        .map_err(|error| error.to_string().chars().take(500).collect())
}

#[test]
fn whatever_a_client_asks_for_the_node_lives_and_comes_back_with_the_same_store() {
    run(ask_each).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn whatever_is_in_a_log_all_replicas_make_the_same_store_of_it() {
    let sound = run(|beginning, commands| apply_each(beginning, &commands, Mutants::NONE));
    sound.unwrap_or_else(|error| panic!("{error}"));
    let bug = Mutants::only("refusal_leaves_traces");
    let broken = run(|beginning, commands| apply_each(beginning, &commands, bug));
    assert!(broken.is_err(), "the mutant is not noticed");
}

fn add_user(bytes: usize) -> Command {
    let name = "u".repeat(bytes);
    Command::Auth(AuthCommand::AddUser { name, password: None })
}

/// The log of a lone node, which has led and committed this command.
fn log_with(command: &Command) -> Vec<Record> {
    let opening = Entry { term: Term(1), origin: None, payload: Bytes::new(), membership: None };
    let origin = Some(Origin { node: NodeId(1), boot: 1, request: RequestId(1) });
    let asked = Entry { origin, payload: wire::encode(command), ..opening.clone() };
    let records = [
        raft::Record::Booted { boot: 1, born: 1 },
        raft::Record::Voted { term: Term(1), vote: Some(NodeId(1)) },
        raft::Record::Appended { after: Index(0), entries: vec![opening], commit: Index(0) },
        raft::Record::Appended { after: Index(1), entries: vec![asked], commit: Index(1) },
        raft::Record::Appended { after: Index(2), entries: vec![], commit: Index(2) },
    ];
    records.into_iter().map(|record| Record::of_raft(GROUPS[0], record)).collect()
}

fn users(node: &mut Driven, id: u64) -> Vec<usize> {
    let query = Query::Auth(AuthQuery::Users);
    node.ask(id, NodeRequest::new(GROUPS[0], ReadStore { query, serializable: false }.into()));
    node.settle();
    match outcome(node, id) {
        Ok(Response::Auth(AuthResponse { answer: AuthAnswer::Names(names), .. })) => {
            names.iter().map(String::len).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_log_with_a_name_that_ended_earlier_versions_opens_and_serves() {
    let disk = MemoryDisk::new();
    for _ in 0..2 {
        let mut node = start(1, &disk, &log_with(&add_user(65_535)), Mutants::NONE);
        lead(&mut node);
        node.ask(1, put(GROUPS[0], "k", "v"));
        node.settle();
        assert!(outcome(&node, 1).is_ok());
        assert_eq!(users(&mut node, 2), [0; 0]);
        keep_up(&mut node);
    }
}

#[test]
fn a_name_that_an_earlier_version_let_in_is_there_and_can_be_deleted_and_not_made_again() {
    let long = 65_534;
    let mut node = start(1, &MemoryDisk::new(), &log_with(&add_user(long)), Mutants::NONE);
    lead(&mut node);
    assert_eq!(users(&mut node, 1), [long]);
    let delete = Command::Auth(AuthCommand::DeleteUser("u".repeat(long)));
    for (id, command) in [(2, delete), (3, add_user(long)), (4, add_user(NAME_BYTES_MAX))] {
        node.ask(id, NodeRequest::new(GROUPS[0], Execute(command).into()));
        node.settle();
    }
    assert!(outcome(&node, 2).is_ok());
    assert_eq!(outcome(&node, 3), Err(Error::Store(StoreError::NameTooLong)));
    assert!(outcome(&node, 4).is_ok());
    let bug = Mutants::only("limits_count_when_applied");
    let mut node = start(1, &MemoryDisk::new(), &log_with(&add_user(long)), bug);
    lead(&mut node);
    assert_eq!(users(&mut node, 1), [0; 0], "the mutant is not noticed");
}

#[test]
fn at_the_last_revision_a_store_is_read_and_its_users_change_and_nothing_is_written() {
    let mut node = start(1, &disk_at(Revision(i64::MAX - 1)), &[], Mutants::NONE);
    lead(&mut node);
    let command = |command| NodeRequest::new(GROUPS[0], Execute(command).into());
    let grant = LeaseGrantRequest { id: LeaseId(1), ttl_seconds: 5 };
    let requests = [
        put(GROUPS[0], "k", "v"),
        put(GROUPS[0], "k", "w"),
        get(GROUPS[0], "k", false),
        command(add_user(1)),
        command(Command::LeaseGrant(grant)),
    ];
    for (id, request) in (1..).zip(requests) {
        node.ask(id, request);
        node.settle();
    }
    let outcomes = [1, 2, 3, 4, 5].map(|id| outcome(&node, id).clone().map(|_| ()));
    assert_eq!(
        outcomes,
        [Ok(()), Err(Error::Store(StoreError::NoRevisionLeft)), Ok(()), Ok(()), Ok(())]
    );
    assert_eq!(state(&node).revision, Revision::LAST);
    // Who watches waits for more, and is not told again and again that there is some.
    node.ask(6, NodeRequest::new(GROUPS[0], GetHistory { beyond: None }.into()));
    node.settle();
    let Some(history) = node.reply::<GetHistory>(6) else { panic!("no history") };
    let known = quorate_kv::watch::Known { revision: history.now, auth: history.auth.version() };
    node.ask(7, NodeRequest::new(GROUPS[0], GetHistory { beyond: Some(known) }.into()));
    node.settle();
    assert!(!node.deeds.answers.contains_key(&RequestId(7)));
}

#[test]
fn a_tick_ends_no_more_leases_where_the_store_can_not_be_read_in_between() {
    let granted = (1..=300)
        .map(|id| Command::LeaseGrant(LeaseGrantRequest { id: LeaseId(id), ttl_seconds: 0 }));
    let ticks = [0, 500].map(|from_ms| Command::Tick(TickRequest { term: 1, from_ms, by_ms: 500 }));
    let log: Vec<Bytes> = granted.chain(ticks).map(|command| wire::encode(&command)).collect();
    let (before, end) = (log.len() as u64 - 1, log.len() as u64);
    let apply = |uses| {
        let disk = MemoryDisk::new();
        let mut node = start(3, &disk, &[], Mutants::NONE);
        node.hear(NodeId(2), GROUPS[0], append(0, &log[..log.len() - 1], before));
        disk.fail_after(uses);
        node.hear(NodeId(2), GROUPS[0], append(before, &log[log.len() - 1..], end));
        disk.set_failing(false);
        node.fire(Timer::Tick);
        state(&node)
    };
    let steady = apply(u64::MAX);
    assert_eq!(steady.leases, (44, 1000));
    assert_eq!(apply(100), steady);
}

#[test]
fn what_a_transaction_reads_is_read_only_where_somebody_awaits_it() {
    let read = Operation::Range(RangeRequest::of(all()));
    let txn = TxnRequest { success: vec![read], ..TxnRequest::default() };
    let command = Command::Txn(txn);
    let has_noticed = |node: &Driven| {
        let shard = node.host.state().shard(GROUPS[0]).expect("the shard is here");
        shard.failure().is_some() || shard.keeps_damage()
    };
    // Whoever reads from a disk that has rotted notices.
    let disk = disk_at(Revision(2));
    let mut follower = start(3, &disk, &[], Mutants::NONE);
    let mut asked = start(1, &disk, &[], Mutants::NONE);
    lead(&mut asked);
    disk.rot();
    follower.hear(NodeId(2), GROUPS[0], append(0, &[wire::encode(&command)], 1));
    assert!(!has_noticed(&follower));
    asked.ask(1, NodeRequest::new(GROUPS[0], Execute(command).into()));
    asked.settle();
    assert!(has_noticed(&asked));
}
