//! The consumer protocol on one replica, without Raft.

use quorate_core::Mutants;
use quorate_engine::AnyEngine;

use super::assignors::{Demand, uniform};
use super::embedded::{decode_assignment, encode_assignment};
use super::{
    Assignor, Beat, JOINING, LEAVING, Names, PAUSED, PartitionId, PartitionIds, Standing, Topic,
};
use crate::entry::Timeout;
use crate::journal::ReadJournal;
use crate::store::Store;
use crate::timers::Timers;
use crate::{
    Assignment, Command, Commit, Identity, Join, Membership, Offset, Options, Partition, Phase,
    Protocol, Refusal, Reply, Request, Sync,
};

const DONE: Reply = Reply::Done(());

struct Shard(Store);

fn at(member: &str, generation: i32) -> Membership {
    // "a1" and "a2" are two instances of the static member "a".
    let instance = member.strip_suffix(['1', '2']).map(Into::into);
    Membership { who: Identity { member: member.into(), instance }, generation }
}

fn topic(id: u8, partitions: u32) -> Vec<Topic> {
    vec![Topic { name: "t".into(), id: [id; 16].into(), partitions, is_known: true }]
}

fn silent(member: &str, epoch: i32) -> Beat {
    Beat { membership: at(member, epoch), session_timeout_ms: 45_000, ..Beat::default() }
}

fn owning(member: &str, epoch: i32, indexes: &[i32]) -> Beat {
    let all = indexes.iter().map(|&index| PartitionId { topic: [1; 16].into(), index }).collect();
    Beat { owned: Some(PartitionIds { all }), ..silent(member, epoch) }
}

fn joining(member: &str) -> Beat {
    Beat {
        names: Some(Names { all: vec!["t".into()] }),
        assignor: Some(Assignor::Range as i32),
        rebalance_timeout_ms: Some(5_000),
        topics: topic(1, 2),
        ..owning(member, JOINING, &[])
    }
}

impl Shard {
    fn new() -> Self {
        Shard(Store::new(AnyEngine::in_memory(), Mutants::NONE))
    }

    /// "a" has both partitions in epoch 2, and was told to give one to "b", which is in epoch 3.
    fn revoking() -> Self {
        let mut shard = Shard::new();
        assert_eq!(shard.beat(joining("a")), Ok((2, Some(vec![0, 1]))));
        assert_eq!(shard.beat(joining("b")), Ok((3, Some(vec![]))));
        assert_eq!(shard.beat(silent("a", 2)), Ok((2, Some(vec![0]))));
        shard
    }

    /// Each command finds the state as a restart would.
    fn ask(&mut self, command: Command) -> Reply {
        self.0.table.commit(Some(b"marker"));
        self.0.load().unwrap();
        self.0.execute(Request::new("g", command)).unwrap()
    }

    fn send(&mut self, beat: Beat) -> Result<Standing, Refusal> {
        match self.ask(Command::Beat(Box::new(beat))) {
            Reply::Standing(standing) => Ok(standing),
            Reply::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    /// The epoch and the assignment that a broker would answer with.
    fn beat(&mut self, beat: Beat) -> Result<(i32, Option<Vec<i32>>), Refusal> {
        let mut standing = self.send(beat.clone())?;
        if standing.needs_entry || !beat.topics.is_empty() {
            standing = self.send(Beat { version: Some(standing.version), ..beat })?;
        }
        Ok((
            standing.epoch,
            standing.assignment.map(|it| it.all.iter().map(|it| it.index).collect()),
        ))
    }

    fn commit(&mut self, membership: Membership, id: u8, index: i32) -> Reply {
        let partition = Partition { topic: "t".into(), index };
        let offsets =
            vec![Offset { partition, topic_id: vec![id; 16].into(), ..Offset::default() }];
        self.ask(Command::Commit(Commit { membership, offsets, ..Commit::default() }))
    }

    /// The cooperative classic member "a" joins.
    fn join(&mut self, owned: &[i32]) {
        let owned = encode_assignment(0, vec![("t", owned.to_vec())]);
        let metadata = [&b"\0\x01\0\0\0\x01\0\x01t\0\0\0\0"[..], &owned[2..]].concat().into();
        self.ask(Command::Join(Box::new(Join {
            who: at("a", 0).who,
            is_new: true,
            session_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "cooperative-sticky".into(), metadata }],
            ..Join::default()
        })));
    }

    /// "a" gives itself both partitions if it leads, and returns what it gets.
    fn sync(&mut self, generation: i32) -> Vec<i32> {
        let assignment = encode_assignment(0, vec![("t", vec![0, 1])]);
        let assignments = vec![Assignment { member: "a".into(), assignment }];
        let sync = Sync { membership: at("a", generation), assignments, ..Sync::default() };
        let Reply::Assigned(assigned) = self.ask(Command::Sync(sync)) else { panic!("refused") };
        decode_assignment(&assigned.assignment).unwrap().partitions.remove(0).1
    }
}

#[test]
fn a_partition_moves_only_after_its_owner_has_given_it_up() {
    let mut shard = Shard::revoking();
    assert_eq!(shard.beat(silent("a", 2)), Ok((2, None)));
    assert_eq!(shard.beat(owning("a", 2, &[0, 1])), Ok((2, None)));
    assert_eq!(shard.beat(silent("b", 3)), Ok((3, None)));
    assert_eq!(shard.commit(at("a", 2), 1, 1), DONE);
    for _lost_reply in 0..2 {
        assert_eq!(shard.beat(owning("a", 2, &[0])), Ok((3, None)));
    }
    assert_eq!(shard.beat(silent("b", 3)), Ok((3, Some(vec![1]))));
    assert_eq!(shard.0.group("g").phase(), Phase::Stable);
    assert!(!shard.send(silent("b", 3)).unwrap().needs_entry);
    assert_eq!(shard.beat(owning("a", 2, &[0, 1])), Err(Refusal::FENCED_MEMBER_EPOCH));
    assert_eq!(shard.commit(at("a", 2), 1, 0), DONE);
    assert_eq!(shard.commit(at("a", 2), 1, 1), Reply::Refused(Refusal::STALE_MEMBER_EPOCH));
}

#[test]
fn a_member_need_not_give_up_a_partition_whose_assignment_it_has_missed() {
    let mut shard = Shard::new();
    shard.beat(joining("a")).unwrap();
    let full = Beat { membership: at("a", 2), ..joining("a") };
    assert!(shard.send(full).unwrap().needs_entry);
    shard.beat(joining("b")).unwrap();
    assert_eq!(shard.beat(owning("a", 2, &[0])), Ok((3, Some(vec![0]))));
    assert_eq!(shard.beat(silent("b", 3)), Ok((3, Some(vec![1]))));
}

#[test]
fn a_late_entry_releases_nothing() {
    let late = Beat { version: Some(0), ..joining("a") };
    assert_eq!(Shard::revoking().send(late), Err(Refusal::COORDINATOR_LOAD_IN_PROGRESS));
}

#[test]
fn a_member_that_keeps_a_revoked_partition_is_removed_after_its_rebalance_timeout() {
    let (mut shard, options) = (Shard::revoking(), Options::default());
    let mut timers = Timers::start(&shard.0, &options);
    assert!(timers.due(&shard.0, 4_999, &options).is_empty());
    for (group, timeout) in timers.due(&shard.0, 5_000, &options) {
        shard.0.time_out(&group, timeout).unwrap();
    }
    assert_eq!(shard.beat(silent("a", 2)), Err(Refusal::UNKNOWN_MEMBER_ID));
    assert_eq!(shard.beat(silent("b", 3)), Ok((4, Some(vec![0, 1]))));
}

#[test]
fn a_static_member_restarts_in_the_same_epoch() {
    let mut shard = Shard::new();
    let first = shard.beat(joining("a1"));
    assert_eq!(shard.beat(joining("a2")), Err(Refusal::UNRELEASED_INSTANCE_ID));
    assert_eq!(shard.beat(silent("a1", PAUSED)), Ok((PAUSED, None)));
    assert_eq!(shard.beat(joining("a2")), first);
    assert_eq!(shard.beat(silent("a1", 2)), Err(Refusal::FENCED_INSTANCE_ID));
}

#[test]
fn a_position_in_a_deleted_topic_does_not_count_for_its_successor() {
    let (mut shard, refused) = (Shard::new(), Reply::Refused(Refusal::UNKNOWN_TOPIC_OR_PARTITION));
    shard.beat(joining("a")).unwrap();
    assert_eq!(
        shard.beat(Beat { topics: topic(1, 3), ..silent("a", 2) }),
        Ok((3, Some(vec![0, 1, 2])))
    );
    assert_eq!(shard.commit(at("a", 3), 2, 0), refused);
    assert_eq!(shard.beat(Beat { topics: topic(2, 1), ..silent("a", 3) }), Ok((3, Some(vec![]))));
    assert_eq!(shard.commit(at("a", 3), 2, 0), refused);
    assert_eq!(shard.beat(owning("a", 3, &[])), Ok((4, Some(vec![0]))));
    assert_eq!(shard.commit(at("a", 4), 2, 0), DONE);
}

#[test]
fn a_cooperative_member_keeps_reading_and_committing_through_both_conversions() {
    let (mut shard, must_join) = (Shard::new(), Reply::Refused(Refusal::REBALANCE_IN_PROGRESS));
    shard.join(&[]);
    shard.0.time_out("g", Timeout::Join(0)).unwrap();
    assert_eq!(shard.sync(1), [0, 1]);
    assert_eq!(shard.beat(joining("b")), Ok((2, Some(vec![]))));
    assert_eq!(shard.beat(silent("b", LEAVING)), Ok((LEAVING, None)));
    assert_eq!(shard.0.group("g").phase(), Phase::PreparingRebalance);
    assert_eq!(shard.commit(at("a", 1), 1, 1), DONE);
    assert_eq!(shard.beat(joining("b")), Ok((3, Some(vec![]))));
    assert_eq!(shard.ask(Command::Heartbeat(at("a", 1))), must_join);
    shard.join(&[0, 1]);
    assert_eq!(shard.sync(1), [0]);
    assert_eq!(shard.beat(silent("b", 3)), Ok((3, None)));
    shard.join(&[0]);
    assert_eq!(shard.sync(3), [0]);
    assert_eq!(shard.ask(Command::Heartbeat(at("a", 3))), DONE);
    assert_eq!(shard.beat(silent("b", 3)), Ok((3, Some(vec![1]))));
}

#[test]
fn the_journal_has_the_assignments_in_the_classic_format() {
    let mut shard = Shard::new();
    let plan = shard.0.plan_journal(Some(1)).unwrap();
    shard.beat(joining("a")).unwrap();
    shard.0.write_journal(plan);
    let read = Command::ReadJournal(ReadJournal { from: 0, bytes_max: 1 });
    let Reply::Page(mut page) = shard.ask(read) else { panic!("refused") };
    let group = page.changes.remove(0).generation.unwrap().description;
    assert_eq!(group.members[0].assignment, encode_assignment(0, vec![("t", vec![0, 1])]));
}

#[test]
fn a_restore_removes_members_and_topics() {
    let mut shard = Shard::revoking();
    shard.0.dismiss_all();
    assert!(shard.0.group("g").head.topics.is_empty());
    assert_eq!(shard.beat(silent("a", 2)), Err(Refusal::UNKNOWN_MEMBER_ID));
    assert_eq!(shard.ask(Command::Delete(())), DONE);
}

#[test]
fn the_uniform_assignor_balances_and_moves_partitions_only_to_a_new_member() {
    for partitions in 1..12 {
        let mut targets: Vec<Vec<PartitionId>> = Vec::new();
        for count in 1..10 {
            let demand = |id: u8| Demand {
                topic: [id; 16].into(),
                partitions,
                members: (0..count).collect(),
            };
            let mut previous = Vec::from_iter(targets.iter().map(Vec::as_slice));
            previous.push(&[]);
            let (next, share) =
                (uniform([1, 2, 3].map(demand).into(), &previous), 3 * partitions / count);
            assert_eq!(next.concat().len(), 3 * partitions);
            assert!(next.iter().all(|it| (share..=share + 1).contains(&it.len())));
            assert!(
                targets.iter().zip(&next).all(|(old, new)| new.iter().all(|it| old.contains(it)))
            );
            targets = next;
        }
    }
}
