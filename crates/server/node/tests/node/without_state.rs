//! Replicas whose store can't be read: what they refuse, and what they keep.

use quorate_engine::{AnyEngine, Batch, Engine as _, View as _};
use quorate_keyspaces::KEYSPACES;
use quorate_kv::store::Portion;
use quorate_kv::watch::Known;
use quorate_node::membership_in;
use quorate_node::root_calls::{Execute, GetBackup, GetDigest, GetHistory, GetStatus};

use super::*;

const GROUP: GroupId = GROUPS[0];

/// A store that holds a key, on its disk.
fn stored() -> MemoryDisk {
    let disk = MemoryDisk::new();
    let mut store =
        Store::open(MemoryEngine::open(disk.clone()).into(), Mutants::NONE).expect("it is new");
    store.apply(&put_of("k".into(), "v".into())).expect("it is in order");
    store.commit();
    store.flush();
    store.poll().expect("there is room");
    disk
}

/// One of three nodes, with this store for its first shard.
fn boot(disk: &MemoryDisk, mutants: Mutants) -> Driven {
    let mut durable = Durable::in_memory(&GROUPS);
    durable.engines.insert(GROUP, MemoryEngine::open(disk.clone()).into());
    let mut raft = raft::Config::new(NodeId(1), (1..=3).map(NodeId).collect());
    raft.mutants = mutants;
    let config = Config { flush_entries: 1, ..Config::new(KEYSPACES, GROUPS.to_vec(), raft) };
    let mut deeds = Deeds::default();
    let host = Host::boot(&config, durable, 0, &mut deeds);
    Driven { config, host, deeds }
}

/// Asks for all that a replica answers by itself. Returns what it gave out.
fn given_out(node: &mut Driven) -> Vec<&'static str> {
    node.ask(1, get(GROUP, "k", true));
    node.ask(2, NodeRequest::new(GROUP, GetBackup.into()));
    node.ask(3, NodeRequest::new(GROUP, GetDigest { upto: None }.into()));
    node.ask(4, NodeRequest::new(GROUP, GetHistory { beyond: None }.into()));
    let beyond = Some(Known { revision: Revision(0), auth: 0 });
    node.ask(5, NodeRequest::new(GROUP, GetHistory { beyond }.into()));
    node.settle();
    let answers = node.deeds.answers.values().filter_map(|answer| match answer.outcome() {
        Some(Ok(_)) => Some("a read"),
        _ if answer.reply::<GetBackup>().is_some() => Some("a backup"),
        _ if answer.reply::<GetDigest>().is_some() => Some("a digest"),
        _ if answer.reply::<GetHistory>().is_some() => Some("a history"),
        _ => None,
    });
    answers.collect()
}

/// A replica of a log that begins behind the end of its store, which is empty.
fn behind_its_log(mutants: Mutants) -> Driven {
    let mut node = boot(&MemoryDisk::new(), mutants);
    let membership = raft::Membership::of_voters((1..=3).map(NodeId));
    let snapshot = raft::Snapshot { index: Index(9), term: Term(1), membership: membership.into() };
    let compacted = raft::Record::Compacted {
        snapshot,
        keeps_tail: false,
        incarnation: 0,
        born: 0,
        boot: 1,
        known: Default::default(),
        term: Term(1),
        vote: None,
        commit: Index(9),
    };
    let mut durable = Durable::in_memory(&GROUPS);
    <Node as Protocol>::fold(&mut durable, 1, Record::of_raft(GROUP, compacted));
    node.deeds = Deeds::default();
    node.host = Host::boot(&node.config, durable, 1, &mut node.deeds);
    node
}

#[test]
fn a_replica_without_a_state_answers_nothing_and_gives_no_backup() {
    let sound = stored();
    assert_eq!(given_out(&mut boot(&sound, Mutants::NONE)).len(), 5, "a sound one answers");
    let rotten = stored();
    rotten.rot();
    assert_eq!(given_out(&mut boot(&rotten, Mutants::NONE)), [""; 0]);
    assert_eq!(given_out(&mut behind_its_log(Mutants::NONE)), [""; 0]);
}

#[test]
fn a_store_that_contradicts_a_committed_entry_counts_as_damaged() {
    let disk = MemoryDisk::new();
    let on_disk = || {
        let mut durable = Durable::in_memory(&GROUPS);
        durable.engines.insert(GROUP, MemoryEngine::open(disk.clone()).into());
        durable
    };
    // The store gets the first entry of term 1.
    let mut node = Driven::boot_with(1, on_disk(), |config| config.flush_entries = 1);
    node.fire(Timer::Group(GROUP, raft::Timer::Election));
    node.settle();
    node.fire(Timer::Tick);

    let (mut node, mut durable) = (Driven::boot(3), on_disk());
    let entry = Entry { term: Term(2), origin: None, payload: Bytes::new(), membership: None };
    let record =
        raft::Record::Appended { after: Index(0), entries: vec![entry; 2], commit: Index(2) };
    <Node as Protocol>::fold(&mut durable, 1, Record::of_raft(GROUP, record));
    node.deeds = Deeds::default();
    node.host = Host::boot(&node.config, durable, 1, &mut node.deeds);
    let shard = node.host.state().shard(GROUP).expect("it is here");
    assert!(shard.failure().is_some_and(quorate_engine::EngineError::is_damage));
    assert_eq!((shard.applied(), shard.raft().log().last_index()), (Index(0), Index(2)));
    assert_eq!(node.host.state().nonsense(), 1);
    assert_eq!(given_out(&mut node), [""; 0]);
}

/// The answers to long reads are read by other threads, which can't tell the replica.
#[test]
fn damage_that_a_reader_of_a_view_has_found_costs_the_replica_its_state() {
    let disk = stored();
    let mut node = boot(&disk, Mutants::NONE);
    disk.rot();
    let fails =
        |node: &Driven| node.host.state().shard(GROUP).is_some_and(|s| s.failure().is_some());
    node.ask(1, NodeRequest::new(GROUP, GetHistory { beyond: None }.into()));
    node.settle();
    let Some(Ok(history)) =
        node.deeds.answers.remove(&RequestId(1)).map(NodeResponse::into_reply::<GetHistory>)
    else {
        panic!("a history is a view, and reads nothing yet");
    };
    node.fire(Timer::Tick);
    assert!(!fails(&node), "nobody has read it");
    let portion = Portion { changes: 1, bytes: 1 };
    history.read(Revision(1), history.now, portion, false).expect_err("it is damaged");
    node.fire(Timer::Tick);
    assert!(fails(&node), "it is had from another replica");
}

#[cfg(feature = "mutants")]
#[test]
fn a_replica_that_answers_without_a_state_is_caught() {
    let mutants = Mutants::only("answers_without_state");
    assert!(!given_out(&mut behind_its_log(mutants)).is_empty());
}

#[test]
fn a_node_that_could_not_read_its_store_at_the_start_says_that_it_must_not_run() {
    let disk = stored();
    disk.set_failing(true);
    let node = boot(&disk, Mutants::NONE);
    let why = node.host.state().why_unread().expect("it could not read it").to_string();
    assert!(why.contains("too many open files"), "{why}");
    let rotten = stored();
    rotten.rot();
    let node = boot(&rotten, Mutants::NONE);
    assert!(node.host.state().why_unread().is_none(), "another member's store can take its place");
}

#[test]
fn nobody_waits_for_ever_for_a_command_that_can_not_be_applied() {
    let disk = stored();
    let mut durable = Durable::in_memory(&GROUPS);
    durable.engines.insert(GROUP, MemoryEngine::open(disk.clone()).into());
    let mut node = Driven::boot_on(1, durable);
    node.fire(Timer::Group(GROUP, raft::Timer::Election));
    node.settle();
    disk.set_failing(true);
    node.ask(1, put(GROUP, "k", "w"));
    node.settle();
    assert!(node.deeds.answers.is_empty(), "it is committed, and can't be applied");
    for _ in 0..2 {
        node.fire(Timer::Overdue);
    }
    assert_eq!(outcome(&node, 1), Err(Error::TimedOut));
    disk.set_failing(false);
    node.fire(Timer::Tick);
    node.ask(2, put(GROUP, "k", "x"));
    node.settle();
    assert!(matches!(outcome(&node, 2), Ok(Response::Put(put)) if put.revision == Revision(4)));
}

#[test]
fn a_compaction_goes_on_when_its_store_can_be_read_again_though_nothing_else_happens() {
    let disk = stored();
    let mut durable = Durable::in_memory(&GROUPS);
    durable.engines.insert(GROUP, MemoryEngine::open(disk.clone()).into());
    let mut node = Driven::boot_with(1, durable, |config| {
        config.collected_at_once = 1;
    });
    node.fire(Timer::Group(GROUP, raft::Timer::Election));
    node.settle();
    for id in 1..=3 {
        node.ask(id, put(GROUP, "k", "w"));
    }
    let command = Command::Compact(CompactRequest { revision: Revision(5), physical: true });
    node.ask(4, NodeRequest::new(GROUP, Execute(command).into()));
    node.settle();
    disk.set_failing(true);
    while node.deeds.timers.contains(&Timer::Collect) {
        node.fire(Timer::Collect);
    }
    assert!(!node.deeds.answers.contains_key(&RequestId(4)), "its garbage is still there");
    disk.set_failing(false);
    node.fire(Timer::Tick);
    while node.deeds.timers.contains(&Timer::Collect) {
        node.fire(Timer::Collect);
    }
    assert!(matches!(outcome(&node, 4), Ok(Response::Compact(_))));
}

#[test]
fn a_store_of_a_newer_format_is_no_damage_and_keeps_its_node_from_running() {
    let disk = stored();
    let mut engine = AnyEngine::from(MemoryEngine::open(disk.clone()));
    let record = engine.get(b"m").expect("memory can be read").expect("a store has one");
    let mut batch = Batch::default();
    batch.put(&b"m"[..], [&9_u16.to_le_bytes(), &record[2..]].concat());
    engine.write(&mut batch);
    engine.flush();
    engine.poll().expect("there is room");
    let node = boot(&disk, Mutants::NONE);
    let why = node.host.state().why_unread().expect("it is good for a later version").to_string();
    assert!(why.contains("format 9 is newer") && why.contains("upgrade this node"), "{why}");
}

/// A node with a damaged log goes by who is named there: alone, it must keep what is left of its log.
#[test]
fn a_store_that_can_not_be_read_does_not_pass_for_one_that_names_nobody() {
    let disk = MemoryDisk::new();
    let mut durable = Durable::in_memory(&GROUPS);
    durable.engines.insert(GROUP, MemoryEngine::open(disk.clone()).into());
    let mut node = Driven::boot_with(1, durable, |config| {
        config.flush_entries = 1;
    });
    node.fire(Timer::Group(GROUP, raft::Timer::Election));
    node.settle();
    node.fire(Timer::Tick);
    let members = || membership_in(&MemoryEngine::open(disk.clone()).into());
    let alone = raft::Membership::of_voters([NodeId(1)]);
    assert_eq!(members().unwrap().as_deref(), Some(&alone));
    disk.set_failing(true);
    assert!(members().is_err(), "nobody knows who takes part");
    disk.set_failing(false);
    disk.rot();
    assert_eq!(members().unwrap(), None);
}

/// Whether what a store holds is still there after it could not be read, and was backed up all the same.
fn outlives_a_backup_that_could_not_read_it(mutants: Mutants) -> bool {
    let disk = stored();
    disk.set_failing(true);
    let (mut store, failed) = Store::open_anyway(MemoryEngine::open(disk.clone()).into(), mutants);
    assert!(failed.is_some(), "it can't be read");
    disk.set_failing(false);
    let _ = store.snapshot(1 << 10);
    store.flush();
    store.poll().expect("there is room");
    let store =
        Store::open(MemoryEngine::open(disk).into(), Mutants::NONE).expect("it can be read");
    store.revision() == Revision(2)
}

#[test]
fn a_store_that_could_not_be_read_is_not_written_over() {
    assert!(outlives_a_backup_that_could_not_read_it(Mutants::NONE));
}

#[cfg(feature = "mutants")]
#[test]
fn a_store_that_is_written_over_unread_is_caught() {
    let mutants = Mutants::only("writes_over_what_it_could_not_read");
    assert!(!outlives_a_backup_that_could_not_read_it(mutants));
}

#[test]
fn a_replica_keeps_its_state_while_its_engine_fails_and_goes_on_when_it_works_again() {
    let disk = stored();
    let mut node = boot(&disk, Mutants::NONE);
    disk.set_failing(true);
    let entry = |request| Entry {
        term: Term(1),
        origin: Some(Origin { node: NodeId(2), boot: 1, request: RequestId(request) }),
        payload: wire::encode(&put_of("k".into(), "w".into())),
        membership: None,
    };
    let append = raft::Append {
        term: Term(1),
        previous_index: Index(0),
        previous_term: Term(0),
        entries: (1..=3).map(entry).collect(),
        commit: Index(3),
        round: 0,
        handshake: Default::default(),
    };
    node.hear(NodeId(2), GROUP, Message::Append(append));
    for _ in 0..100 {
        node.fire(Timer::Tick);
        node.settle();
    }
    let shard = node.host.state().shard(GROUP).expect("it is here");
    assert!(!shard.raft().needs_snapshot(), "the state is good");
    assert_eq!((shard.applied(), shard.raft().commit()), (Index(0), Index(3)));
    node.ask(1, NodeRequest::new(GROUP, GetStatus.into()));
    let Some(status) = node.reply::<GetStatus>(1) else { panic!("no status") };
    let why = status.store_trouble.as_deref().expect("it says why");
    assert!(why.contains("too many open files"), "{why}");
    disk.set_failing(false);
    node.fire(Timer::Tick);
    let shard = node.host.state().shard(GROUP).expect("it is here");
    assert_eq!((shard.applied(), shard.store().revision()), (Index(3), Revision(5)));
}
