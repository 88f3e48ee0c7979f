//! The rules of one replica, without Raft.

mod journals;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::{AnyEngine, MemoryDisk, MemoryEngine};
use quorate_kafka_catalog::{SettingValues, SettingsDirectory, SettingsRecord};
use quorate_multiraft::Model;
use quorate_multiraft::directory::{Directory, ShardEntry};
use quorate_multiraft::model::{Export, Import, StateMachine, Stop, Storage};

use crate::entry::{self, Entry, Timeout};
use crate::limits::{EARLIER_MEMBERS_MAX, METADATA_BYTES_MAX};
use crate::settings::Settings;
use crate::timers::Timers;
use crate::*;

const DONE: Reply = Reply::Done(());
const PENDING: Reply = Reply::Pending(());

struct Shard {
    state: GroupState,
    group: String,
    now_ms: u64,
}

fn who(member: &str) -> Identity {
    // "a1" and "a2" are two instances of the static member "a".
    let instance = member.strip_suffix(['1', '2']).map(Into::into);
    Identity { member: member.into(), instance }
}

fn at(member: &str, generation: i32) -> Membership {
    Membership { who: who(member), generation }
}

fn protocol(name: &str, topic: &str) -> Protocol {
    let metadata = [&[0, 0, 0, 0, 0, 1, 0, topic.len() as u8], topic.as_bytes()].concat().into();
    Protocol { name: name.into(), metadata }
}

fn new(member: &str) -> Join {
    Join {
        who: who(member),
        is_new: true,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range", "read")],
        ..Join::default()
    }
}

fn again(member: &str) -> Join {
    Join { is_new: false, ..new(member) }
}

fn partition(topic: &str, index: i32) -> Partition {
    Partition { topic: topic.into(), index }
}

impl Shard {
    fn new() -> Self {
        let state = GroupState::open(AnyEngine::in_memory(), &Mutants::NONE).state;
        Shard { state, group: "g".into(), now_ms: 0 }
    }

    /// The first member leads generation 1.
    fn stable(members: &[&str]) -> Self {
        let mut shard = Shard::new();
        members.iter().for_each(|it| assert_eq!(shard.join(new(it)), PENDING));
        shard.time_out(Timeout::Join(0));
        members.iter().for_each(|it| drop(shard.sync(it, 1, members)));
        assert_eq!(shard.stage(), (Phase::Stable, 1, members.len()));
        shard
    }

    fn apply(&mut self, entry: Entry) -> Reply {
        let entry = Entry { group: self.group.clone(), now_ms: self.now_ms, ..entry };
        self.state.apply_payload(&entry::encode(&entry)).unwrap()
    }

    fn ask(&mut self, command: Command) -> Reply {
        self.apply(Entry { command: Some(command), ..Entry::default() })
    }

    fn time_out(&mut self, timeout: Timeout) {
        self.apply(Entry { timeout: Some(timeout), ..Entry::default() });
    }

    fn join(&mut self, join: Join) -> Reply {
        self.ask(Command::Join(Box::new(join)))
    }

    fn joined(&mut self, join: Join) -> Joined {
        match self.join(join) {
            Reply::Joined(joined) => joined,
            other => panic!("{other:?}"),
        }
    }

    fn sync(&mut self, member: &str, generation: i32, all: &[&str]) -> Reply {
        let assign =
            |it: &&str| Assignment { member: (*it).into(), assignment: it.to_string().into() };
        let assignments = all.iter().map(assign).collect();
        self.ask(Command::Sync(Sync {
            membership: at(member, generation),
            assignments,
            ..Sync::default()
        }))
    }

    fn leave(&mut self, who: Identity) -> Reply {
        self.ask(Command::Leave(Leave { members: vec![who] }))
    }

    fn commit(&mut self, membership: Membership, topic: &str) -> Reply {
        let offsets = vec![Offset { partition: partition(topic, 0), ..Offset::default() }];
        self.ask(Command::Commit(Commit { membership, offsets, ..Commit::default() }))
    }

    fn topics(&self) -> Vec<String> {
        let offsets = self.state.store.fetch_offsets(&self.group, &[]).unwrap().offsets;
        offsets.into_iter().map(|it| it.partition.topic).collect()
    }

    fn stage(&self) -> (Phase, i32, usize) {
        let group = self.state.store.group(&self.group);
        (group.phase(), group.head.generation, group.members.len())
    }

    fn expire_at(&mut self, now_ms: u64) -> Vec<String> {
        self.now_ms = now_ms;
        self.time_out(Timeout::Offsets(100));
        self.topics()
    }
}

#[test]
fn a_reserved_id_holds_up_a_rebalance_until_it_joins_or_expires() {
    let mut shard = Shard::stable(&["a"]);
    for id in ["b", "c"] {
        assert_eq!(
            shard.join(Join { confirms_id: true, ..new(id) }),
            Reply::Refused(Refusal::MEMBER_ID_REQUIRED)
        );
    }
    assert_eq!(shard.stage(), (Phase::Stable, 1, 1));
    assert_eq!([shard.join(again("b")), shard.join(again("a"))], [PENDING, PENDING]);
    shard.time_out(Timeout::Session("c".into()));
    assert_eq!(shard.stage(), (Phase::CompletingRebalance, 2, 2));
    assert_eq!(shard.join(again("c")), Reply::Refused(Refusal::UNKNOWN_MEMBER_ID));
}

#[test]
fn only_a_leader_or_new_metadata_starts_a_rebalance() {
    let mut shard = Shard::stable(&["a", "b"]);
    assert_eq!(shard.joined(again("b")).generation, 1);
    assert_eq!(shard.join(again("a")), PENDING);
    assert_eq!(
        shard.ask(Command::Heartbeat(at("b", 1))),
        Reply::Refused(Refusal::REBALANCE_IN_PROGRESS)
    );
    assert!(shard.joined(again("b")).members.is_empty());
    assert_eq!(shard.joined(again("a")).members.len(), 2);
    assert_eq!(shard.sync("b", 2, &["b"]), PENDING);
    assert_eq!(
        shard.join(Join { protocols: vec![protocol("range", "other")], ..again("b") }),
        PENDING
    );
    // The leader has missed generation 2.
    assert_eq!(
        shard.ask(Command::AwaitJoin(who("a"))),
        Reply::Refused(Refusal::REBALANCE_IN_PROGRESS)
    );
}

#[test]
fn members_vote_among_the_protocols_that_all_have() {
    let mut shard = Shard::new();
    let with = |id, names: &[&str]| Join {
        protocols: names.iter().map(|it| protocol(it, "t")).collect(),
        ..new(id)
    };
    shard.join(with("a", &["z", "y", "x"]));
    shard.join(with("b", &["z", "x", "y"]));
    shard.join(with("c", &["x", "y"]));
    for join in [with("d", &["z"]), Join { protocol_type: "connect".into(), ..with("d", &["x"]) }] {
        assert_eq!(shard.join(join), Reply::Refused(Refusal::INCONSISTENT_GROUP_PROTOCOL));
    }
    shard.time_out(Timeout::Join(0));
    assert_eq!(shard.state.store.group("g").head.protocol, "x");
}

#[test]
fn timeouts_remove_members_that_do_not_join_or_sync_but_only_in_their_generation() {
    let mut shard = Shard::stable(&["a", "b", "s1"]);
    shard.join(new("c"));
    shard.join(again("b"));
    shard.time_out(Timeout::Join(0));
    assert_eq!(shard.stage(), (Phase::PreparingRebalance, 1, 4));
    shard.time_out(Timeout::Join(1));
    assert_eq!(shard.stage(), (Phase::CompletingRebalance, 2, 3));
    shard.sync("b", 2, &[]);
    shard.time_out(Timeout::Sync(1));
    assert_eq!(shard.stage(), (Phase::Stable, 2, 3));
    shard.time_out(Timeout::Sync(2));
    assert_eq!(shard.stage(), (Phase::PreparingRebalance, 2, 1));
}

#[test]
fn the_new_instance_of_a_static_member_takes_over_and_fences_the_old_one() {
    let mut shard = Shard::stable(&["a1", "b1"]);
    let joined = shard.joined(new("a2"));
    assert_eq!((&*joined.leader, joined.members.len()), ("a1", 0));
    assert!(matches!(shard.sync("a2", 1, &[]), Reply::Assigned(it) if it.assignment == "a1"));
    let fenced = Reply::Refused(Refusal::FENCED_INSTANCE_ID);
    assert_eq!([shard.commit(at("a1", 1), "t"), shard.join(again("a1"))], [fenced.clone(), fenced]);
    assert!(shard.joined(Join { can_skip_assignment: true, ..new("a1") }).skips_assignment);
    assert_eq!(shard.stage(), (Phase::Stable, 1, 2));
    assert_eq!(
        shard.join(Join { protocols: vec![protocol("range", "other")], ..new("b2") }),
        PENDING
    );
    shard.leave(Identity { member: String::new(), instance: Some("a".into()) });
    assert_eq!(shard.stage(), (Phase::CompletingRebalance, 2, 1));
}

#[test]
fn commits_are_fenced_by_member_generation_and_phase() {
    let mut shard = Shard::stable(&["a"]);
    assert_eq!(shard.commit(at("", -1), "t"), Reply::Refused(Refusal::UNKNOWN_MEMBER_ID));
    assert_eq!(shard.commit(at("a", 0), "t"), Reply::Refused(Refusal::ILLEGAL_GENERATION));
    shard.join(new("b"));
    assert_eq!(shard.commit(at("a", 1), "kept"), DONE);
    shard.join(again("a"));
    assert_eq!(shard.commit(at("a", 2), "t"), Reply::Refused(Refusal::REBALANCE_IN_PROGRESS));
    assert_eq!(shard.topics(), ["kept"]);
    shard.group = "other".into();
    assert_eq!(shard.commit(at("a", 2), "t"), Reply::Refused(Refusal::GROUP_ID_NOT_FOUND));
    assert_eq!(shard.commit(at("", -1), "t"), DONE);
}

#[test]
fn offsets_expire_when_no_member_reads_their_topic_and_then_the_group_goes() {
    let mut shard = Shard::stable(&["a"]);
    assert_eq!(
        [shard.commit(at("a", 1), "read"), shard.commit(at("a", 1), "unread")],
        [DONE, DONE]
    );
    assert_eq!(shard.expire_at(99), ["read", "unread"]);
    assert_eq!(shard.expire_at(1000), ["read"]);
    shard.leave(who("a"));
    assert_eq!(shard.expire_at(1099), ["read"]);
    assert!(shard.expire_at(1100).is_empty() && shard.state.store.groups.is_empty());
}

#[test]
fn a_leader_sweeps_all_groups_over_several_ticks() {
    let mut shard = Shard::new();
    for group in 0..100 {
        shard.group = group.to_string();
        shard.commit(at("", -1), "t");
    }
    let (store, options) = (&shard.state.store, Options::default());
    let (mut timers, week) =
        (Timers::start(store, &options), options.offsets_retention.as_millis() as u64);
    let mut expired = |now_ms| {
        let due = timers.due(store, now_ms, &options);
        due.iter().filter(|(_, it)| *it == Timeout::Offsets(week)).count()
    };
    assert_eq!([week / 2; 5].map(&mut expired), [0; 5]);
    assert_eq!([week; 5].map(&mut expired), [32, 32, 32, 4, 0]);
}

#[test]
fn offsets_expire_by_the_setting_of_the_cluster() {
    let mut shard = Shard::new();
    shard.commit(at("", -1), "t");
    for minutes in [60_u64, 100_000] {
        let set_for_all = [("offsets.retention.minutes".into(), minutes.to_string())].into();
        let record = SettingsRecord { set_for_all, ..SettingsRecord::default() };
        let directory = Directory::default().with_settings_record(record).unwrap();
        let (store, mut options) = (&shard.state.store, Options::default());
        Settings::new(Options::default(), SettingValues::new()).follow(&directory, &mut options);
        let retention_ms = minutes * 60_000;
        let expires = |now_ms: u64| {
            let due = Timers::start(store, &options).due(store, now_ms, &options);
            due.iter().any(|(_, it)| *it == Timeout::Offsets(retention_ms))
        };
        assert!(!expires(retention_ms - 1) && expires(retention_ms));
    }
}

#[test]
fn offsets_in_use_and_groups_with_members_are_not_deleted() {
    let mut shard = Shard::stable(&["a"]);
    assert_eq!(
        [shard.commit(at("a", 1), "read"), shard.commit(at("a", 1), "unread")],
        [DONE, DONE]
    );
    let partitions = vec![partition("read", 0), partition("unread", 0)];
    let each = vec![Refusal::GROUP_SUBSCRIBED_TO_TOPIC, Refusal::NONE];
    assert_eq!(
        shard.ask(Command::DeleteOffsets(DeleteOffsets { partitions })),
        Reply::Outcomes(Outcomes { each })
    );
    assert_eq!(shard.ask(Command::Delete(())), Reply::Refused(Refusal::NON_EMPTY_GROUP));
    shard.leave(who("a"));
    assert_eq!(shard.ask(Command::Delete(())), DONE);
    assert_eq!(shard.state.digest()(), Shard::new().state.digest()());
}

#[test]
fn a_full_budget_refuses_newcomers_and_lets_members_rebalance() {
    let shard = Shard::stable(&["a1", "b"]);
    let refusal = |group: &str, command: Command, bytes_max: usize| {
        crate::admission::refusal(&shard.state.store, &Request::new(group, command), bytes_max)
    };
    let join = |join: Join| Command::Join(Box::new(join));
    let commit = || Command::Commit(Commit::default());
    assert_eq!(refusal("g", join(new("c")), 1 << 20), None);
    assert_eq!(refusal("g", join(new("c")), 1), Some(Refusal::GROUP_MAX_SIZE_REACHED));
    assert_eq!(refusal("other", commit(), 1), Some(Refusal::INVALID_COMMIT_OFFSET_SIZE));
    for command in [join(again("b")), join(new("a2")), Command::Sync(Sync::default()), commit()] {
        assert_eq!(refusal("g", command, 1), None);
    }
}

#[test]
fn limits_refuse_and_change_nothing() {
    let large = |id: &str, bytes| Join {
        protocols: vec![Protocol { name: "range".into(), metadata: vec![0; bytes].into() }],
        ..new(id)
    };
    let full = Reply::Refused(Refusal::GROUP_MAX_SIZE_REACHED);
    let mut shard = Shard::new();
    assert_eq!(
        shard.join(large("a", METADATA_BYTES_MAX + 1)),
        Reply::Refused(Refusal::MESSAGE_TOO_LARGE)
    );
    assert_eq!(
        shard.join(Join { session_timeout_ms: 0, ..new("a") }),
        Reply::Refused(Refusal::INVALID_SESSION_TIMEOUT)
    );
    // The third group meets the limit of the shard.
    for (group, room) in [("x", 15), ("y", 15), ("z", 1)] {
        shard.group = group.into();
        let taken = (0..20)
            .take_while(|it| shard.join(large(&format!("{it}."), METADATA_BYTES_MAX)) != full);
        assert_eq!((taken.count(), shard.stage().2), (room, room));
    }
    shard.group = "many".into();
    shard.state.store.change("many", Refusal::NONE, |group| {
        group
            .reserved
            .extend((1..EARLIER_MEMBERS_MAX).map(|it| (it.to_string(), Default::default())));
        Ok(DONE)
    });
    assert_eq!(
        [shard.join(new("a")), shard.join(new("b")), shard.join(again("a"))],
        [PENDING, full.clone(), PENDING]
    );
    let joins = ["b", "c"].map(|member| {
        let command = Some(Command::Join(Box::new(new(member))));
        shard.apply(Entry { command, members_max: Some(1001), ..Entry::default() })
    });
    assert_eq!(joins, [PENDING, full], "an entry names its own limit");
    shard.group = "g".into();
    let commit = |topic| {
        let offset = |it| Offset {
            partition: partition(topic, it),
            metadata: "x".repeat(4096),
            ..Offset::default()
        };
        Command::Commit(Commit {
            membership: at("", -1),
            offsets: (0..1200).map(offset).collect(),
            ..Commit::default()
        })
    };
    assert_eq!(shard.ask(commit("a")), DONE);
    assert_eq!(shard.ask(commit("b")), Reply::Refused(Refusal::INVALID_COMMIT_OFFSET_SIZE));
    assert_eq!(shard.topics().len(), 1200);
}

#[test]
fn a_snapshot_in_chunks_of_any_size_gives_the_same_state_and_damage_is_refused() {
    let mut from = Shard::stable(&["a", "b1"]);
    from.now_ms = 7;
    from.commit(at("a", 1), "t");
    from.join(Join { confirms_id: true, ..new("c") });
    from.state.commit(Some(b"marker"));
    for chunk_bytes in [0, 9, 50, 1 << 20] {
        let mut to = Shard::stable(&["old"]);
        let (mut export, mut import) =
            (from.state.export(chunk_bytes).unwrap(), to.state.import().unwrap());
        while let Some((chunk, _)) = Export::read(&mut export).unwrap() {
            let mut damaged = chunk.to_vec();
            damaged[chunk.len() / 2] ^= 1;
            assert_eq!(
                (
                    Import::marker(&import),
                    Import::add(&mut import, &damaged),
                    Import::add(&mut import, &chunk)
                ),
                (None, Ok(false), Ok(true))
            );
        }
        assert_eq!(to.state.install(import), Ok(true));
        assert_eq!((to.state.marker(), to.state.store.now_ms), (&b"marker"[..], 7));
        assert_eq!(to.state.digest()(), from.state.digest()());
        assert_eq!(to.ask(Command::Describe(())), from.ask(Command::Describe(())));
        assert_eq!(to.join(again("c")), PENDING);
        assert_ne!(to.state.digest()(), from.state.digest()());
    }
}

#[test]
fn an_entry_that_cannot_read_the_engine_changes_nothing() {
    let (disk, mut shard) = (MemoryDisk::new(), Shard::new());
    shard.state = GroupState::open(MemoryEngine::open(disk.clone()).into(), &Mutants::NONE).state;
    shard.commit(at("", -1), "t");
    let before = shard.state.digest()();
    let offset =
        |index| Offset { partition: partition("t", index), offset: 1, ..Offset::default() };
    let commit =
        Commit { membership: at("", -1), offsets: vec![offset(0), offset(1)], ..Commit::default() };
    for (command, reads) in [(Command::Commit(commit), 1), (Command::Delete(()), 0)] {
        disk.fail_after(reads);
        let entry =
            Entry { group: "g".into(), now_ms: 9, command: Some(command), ..Entry::default() };
        assert!(matches!(shard.state.apply_payload(&entry::encode(&entry)), Err(Stop::Storage(_))));
        disk.set_failing(false);
        assert_eq!((shard.state.digest()(), shard.state.store.now_ms), (before.clone(), 0));
    }
}

#[test]
fn each_new_member_extends_the_first_rebalance_up_to_its_timeout() {
    let (mut shard, options) = (Shard::new(), Options::default());
    let mut timers = Timers::start(&shard.state.store, &options);
    for (member, now_ms) in [("a", 0), ("b", 400), ("c", 800)] {
        assert_eq!(timers.due(&shard.state.store, now_ms, &options), []);
        shard.join(Join { rebalance_timeout_ms: 1000, ..new(member) });
        timers.follow("g", shard.state.store.group("g"), now_ms, &options);
    }
    assert_eq!(timers.due(&shard.state.store, 1000, &options), [("g".into(), Timeout::Join(0))]);
}

#[test]
fn a_grace_delays_the_end_of_a_session_but_no_first_rebalance() {
    let (stable, options) = (Shard::stable(&["a"]), Options::default());
    let due = |shard: &Shard, grace_ms: u64, now_ms: u64| {
        let mut timers = Timers::start(&shard.state.store, &options);
        timers.grace_ms = grace_ms;
        timers.due(&shard.state.store, now_ms, &options)
    };
    let expired = [("g".to_owned(), Timeout::Session("a".into()))];
    assert_eq!(due(&stable, 0, 10_000), expired);
    assert_eq!(due(&stable, 5_000, 14_999), []);
    assert_eq!(due(&stable, 5_000, 15_000), expired);

    let mut gathering = Shard::new();
    gathering.join(new("a"));
    assert_eq!(due(&gathering, 60_000, 9_000), [("g".into(), Timeout::Join(0))]);
}

#[test]
fn a_restored_shard_keeps_its_offsets_and_has_no_members() {
    let mut shard = Shard::stable(&["a", "b1"]);
    shard.commit(at("a", 1), "t");
    shard.state.restored(&ShardEntry::default(), 0).unwrap();
    assert_eq!((shard.stage(), shard.topics()), ((Phase::Empty, 2, 0), vec!["t".into()]));
}

#[test]
fn the_formats_stay_as_they_are_and_newer_entries_stop_the_node() {
    let mut shard = Shard::stable(&["a", "b1"]);
    shard.now_ms = 7;
    shard.commit(at("a", 1), "t");
    assert_eq!(shard.state.digest()(), Ok(9675953222636445972));
    let entry =
        Entry { group: "g".into(), now_ms: 7, timeout: Some(Timeout::Join(3)), ..Entry::default() };
    assert_eq!(entry::encode(&entry), &b"\x01\x72\x01g\x78\x07\x88\x02\x03"[..]);
    for newer in [&b"\x02\x88\x02\x03"[..], b"\x01\xa2\x06\x00"] {
        assert!(matches!(shard.state.apply_payload(&Bytes::from(newer)), Err(Stop::Unknown(_))));
    }
}

/// A commit for the topic that the cluster created last.
fn commit_to_newest(membership: Membership, topics_created: u64) -> Command {
    let offsets = vec![Offset { partition: partition("read", 0), ..Offset::default() }];
    let newest_topic = topics_created;
    Command::Commit(Commit {
        membership,
        offsets,
        topics_created,
        newest_topic,
        ..Commit::default()
    })
}

#[test]
fn a_member_commits_to_a_topic_only_with_an_assignment_from_after_its_creation() {
    let mut shard = Shard::stable(&["a"]);
    assert_eq!(
        shard.ask(commit_to_newest(at("a", 1), 1)),
        Reply::Refused(Refusal::ILLEGAL_GENERATION)
    );
    assert_eq!((shard.stage().0, shard.topics().len()), (Phase::PreparingRebalance, 0));
    assert_eq!(shard.joined(again("a")).generation, 2);
    shard.ask(Command::Sync(Sync { membership: at("a", 2), topics_created: 1, ..Sync::default() }));
    assert_eq!(shard.ask(commit_to_newest(at("a", 2), 1)), DONE);
}

#[test]
fn a_commit_for_a_deleted_topic_does_not_replace_one_for_its_successor() {
    let mut shard = Shard::new();
    assert_eq!(shard.ask(commit_to_newest(at("", -1), 2)), DONE);
    let late = || commit_to_newest(at("", -1), 1);
    assert_eq!(shard.ask(late()), Reply::Refused(Refusal::COORDINATOR_LOAD_IN_PROGRESS));
    shard.state.restored(&ShardEntry::default(), 0).unwrap();
    assert_eq!(shard.ask(late()), DONE, "the restored cluster has created only one topic");
}

#[test]
fn a_late_copy_does_not_take_an_offset_back() {
    let mut shard = Shard::new();
    for (offset, only_advances, after) in [(5, true, 5), (3, true, 5), (7, true, 7), (2, false, 2)]
    {
        let offsets = vec![Offset { partition: partition("read", 0), offset, ..Offset::default() }];
        let commit = Commit { membership: at("", -1), offsets, only_advances, ..Commit::default() };
        assert_eq!(shard.ask(Command::Commit(commit)), DONE);
        let stored = shard.state.store.fetch_offsets(&shard.group, &[]).unwrap().offsets;
        assert_eq!(stored[0].offset, after);
    }
}
