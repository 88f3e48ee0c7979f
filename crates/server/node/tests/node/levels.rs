//! Feature levels: when one is raised, and what happens to a node that doesn't know it.

use std::sync::Arc;

use quorate_core::{Host, Mutants, NodeId, RequestId};
use quorate_duties::levels::NoteEarlierMember;
use quorate_engine::memory::MemoryDisk;
use quorate_engine::{AnyEngine, MemoryEngine, View};
use quorate_keyspaces::KEYSPACES;
use quorate_kv::request::{Command, Level, RaiseLevelRequest};
use quorate_kv::store::Store;
use quorate_kv::wire;
use quorate_node::error::Error;
use quorate_node::levels::LevelHold;
use quorate_node::members::MemberInfo;
use quorate_node::root_calls::{ChangeMembers, GetStatus, Tick};
use quorate_node::service::{MemberChange, NodeRequest, NodeResponse};
use quorate_node::{Config, Durable, Timer};
use quorate_raft::{self as raft, Handshake, Membership, Message, Outcome, Record, Term};
use quorate_redis_duties::CreateSlots;

use super::{Deeds, Driven, GROUPS, put_of};

const NEXT: Level = Level(1);

/// The first of three nodes, which knows a level.
fn start(level: Level, disk: &MemoryDisk, mutants: Mutants) -> Driven {
    start_with(disk, |config| (config.level, config.raft.mutants) = (level, mutants))
}

fn start_with(disk: &MemoryDisk, adjust: impl FnOnce(&mut Config)) -> Driven {
    let mut durable = Durable::in_memory(&GROUPS);
    durable.engines.insert(GROUPS[0], MemoryEngine::open(disk.clone()).into());
    let members = (1..=3).map(NodeId).collect();
    let mut config = Config::new(KEYSPACES, GROUPS.to_vec(), raft::Config::new(NodeId(1), members));
    (config.level, config.flush_entries) = (NEXT, 1);
    adjust(&mut config);
    let mut deeds = Deeds::default();
    let host = Host::boot(&config, durable, 0, &mut deeds);
    Driven { config, host, deeds }
}

/// Has a follower acknowledge everything, in a run of its own.
pub(super) fn acknowledge(node: &mut Driven, peer: NodeId, run: u64) {
    node.settle();
    let shard = node.host.state().shard(GROUPS[0]).expect("the shard is here");
    let (term, last) = (shard.raft().term(), shard.raft().log().last_index());
    let handshake = Handshake { incarnation: 0, boot: run, known: 0 };
    let outcome = Outcome::Matched(last);
    node.hear(peer, GROUPS[0], Message::Appended { term, round: 0, outcome, handshake });
    node.settle();
}

/// Has the leader note that a member's node knows the next level in this run.
fn announce(leader: &mut Driven, id: u64, peer: NodeId, run: u64) {
    let change = MemberChange::Announce { node: peer, level: NEXT, run };
    leader.ask(id, NodeRequest::new(GROUPS[0], ChangeMembers(change).into()));
    // The leader hears of its own changes from the others.
    let (by, run) = if peer == NodeId(1) { (NodeId(2), 1) } else { (peer, run) };
    acknowledge(leader, by, run);
    let answer = leader.deeds.answers.get(&RequestId(id));
    assert!(leader.reply::<ChangeMembers>(id).is_some(), "{answer:?}");
}

/// Whether a leader proposes to raise the level when it is asked for what is due.
fn raises(leader: &mut Driven, id: u64) -> bool {
    let before = leader.deeds.records.len();
    leader.ask(id, NodeRequest::new(GROUPS[0], Tick.into()));
    leader.settle();
    let appended = leader.deeds.records[before..].iter().flat_map(|record| match &record.record {
        quorate_node::RecordBody::Raft(Record::Appended { entries, .. }) => &entries[..],
        _ => &[],
    });
    let raises = |command| matches!(command, Ok(Command::RaiseLevel(raise)) if raise.level == NEXT);
    appended.into_iter().any(|entry| raises(wire::decode(entry.payload.clone())))
}

fn raise(level: Level, term: u64) -> Command {
    Command::RaiseLevel(RaiseLevelRequest { level, term, kept: Default::default() })
}

/// A leader that knows the next level, whose followers are in their first runs.
pub(super) fn leader(mutants: Mutants) -> Driven {
    let mut node = start(NEXT, &MemoryDisk::new(), mutants);
    node.lead_all();
    for peer in [2, 3] {
        acknowledge(&mut node, NodeId(peer), 1);
    }
    node
}

#[test]
fn a_level_is_raised_once_every_member_has_announced_it() {
    let mut node = leader(Mutants::NONE);
    assert!(!raises(&mut node, 1), "nobody has announced it");
    announce(&mut node, 2, NodeId(2), 1);
    assert!(!raises(&mut node, 3), "one has not");
    announce(&mut node, 4, NodeId(3), 1);
    assert!(!raises(&mut node, 5), "the leader itself has not");
    announce(&mut node, 6, NodeId(1), 1);
    assert!(raises(&mut node, 7));
    acknowledge(&mut node, NodeId(2), 1);
    assert_eq!(node.host.state().level(), NEXT);
    assert!(!raises(&mut node, 8), "it is raised");

    let mut bug = leader(Mutants::only("raises_level_for_most"));
    announce(&mut bug, 2, NodeId(2), 1);
    assert!(raises(&mut bug, 3), "the mutant is not noticed");
}

#[test]
fn a_node_that_went_back_to_an_earlier_version_keeps_the_level_from_being_raised() {
    let went_back = |mutants| {
        let mut node = leader(mutants);
        announce(&mut node, 1, NodeId(1), 1);
        announce(&mut node, 2, NodeId(2), 1);
        announce(&mut node, 3, NodeId(3), 1);
        acknowledge(&mut node, NodeId(3), 2);
        node
    };
    let mut node = went_back(Mutants::NONE);
    assert!(!raises(&mut node, 4));
    announce(&mut node, 5, NodeId(3), 2);
    assert!(raises(&mut node, 6), "it was upgraded again");
    let mut bug = went_back(Mutants::only("announcements_outlive_their_run"));
    assert!(raises(&mut bug, 4), "the mutant is not noticed");
}

#[test]
fn a_new_leader_raises_no_level_while_a_member_is_down() {
    let mut node = leader(Mutants::NONE);
    for member in 1..=3 {
        announce(&mut node, member, NodeId(member), 1);
    }
    let handshake = Handshake { incarnation: 0, boot: 1, known: 0 };
    let deposed = Message::Appended { term: Term(2), round: 0, outcome: Outcome::Stale, handshake };
    node.hear(NodeId(2), GROUPS[0], deposed);
    node.fire(Timer::Group(GROUPS[0], raft::Timer::Election));
    for is_pre in [true, false] {
        node.settle();
        let vote = Message::Vote { term: Term(3), is_pre, is_granted: true, handshake };
        node.hear(NodeId(2), GROUPS[0], vote);
    }
    acknowledge(&mut node, NodeId(2), 1);
    assert!(!raises(&mut node, 4), "the third member may have gone back");
    acknowledge(&mut node, NodeId(3), 1);
    assert!(raises(&mut node, 5));
}

#[test]
fn a_lower_level_is_raised_only_beside_a_member_that_was_just_found_to_be_earlier() {
    let mut node = start_with(&MemoryDisk::new(), |config| {
        (config.level, config.skips_lower_levels) = (Level(NEXT.0 + 1), true);
    });
    node.lead_all();
    acknowledge(&mut node, NodeId(2), 1);
    acknowledge(&mut node, NodeId(3), 1);
    let note = |node: &mut Driven, id| {
        let root = node.host.state().shard(GROUPS[0]).expect("the shard is here");
        let call = NoteEarlierMember(root.raft().committed_membership().clone());
        node.ask(id, NodeRequest::new(GROUPS[0], call.into()));
    };
    for member in 1..=3 {
        announce(&mut node, member, NodeId(member), 1);
    }
    assert!(!raises(&mut node, 4), "all members may know more");
    note(&mut node, 5);
    announce(&mut node, 6, NodeId(3), 2);
    assert!(!raises(&mut node, 7), "the earlier member may have been upgraded");
    note(&mut node, 8);
    assert!(raises(&mut node, 9));
}

#[test]
fn a_member_with_replicas_of_shards_is_not_removed() {
    let mut node = leader(Mutants::NONE);
    let remove = || ChangeMembers(MemberChange::Remove { node: NodeId(3) }).into();
    for (id, peer) in [(1, 1), (2, 2), (3, 3)] {
        announce(&mut node, id, NodeId(peer), 1);
    }
    assert!(raises(&mut node, 4));
    acknowledge(&mut node, NodeId(2), 1);
    let create = CreateSlots { shards: 2, replicas: 0 }.into();
    node.ask(5, NodeRequest::new(GROUPS[0], create));
    acknowledge(&mut node, NodeId(2), 1);
    node.ask(6, NodeRequest::new(GROUPS[0], remove()));
    let refused = NodeResponse::Failed(Error::MemberHasReplicas);
    assert_eq!(node.deeds.answers.get(&RequestId(6)), Some(&refused));
}

/// What a node has yet to announce.
fn announcement(node: &mut Driven, id: u64) -> Option<MemberChange> {
    node.ask(id, NodeRequest::new(GROUPS[0], GetStatus.into()));
    node.reply::<GetStatus>(id).expect("it has a status").announcement.as_deref().cloned()
}

/// Else it would hold for the next run too, which may be one of an earlier version: that has the same number.
#[test]
fn a_node_announces_nothing_before_the_number_of_its_run_is_durable() {
    let mut node = start(NEXT, &MemoryDisk::new(), Mutants::NONE);
    assert_eq!(announcement(&mut node, 1), None, "its disk is full");
    node.settle();
    assert!(announcement(&mut node, 2).is_some());
}

#[test]
fn a_node_announces_what_it_knows_until_the_leader_has_noted_it() {
    let mut node = leader(Mutants::NONE);
    let own = MemberChange::Announce { node: NodeId(1), level: NEXT, run: 1 };
    assert_eq!(announcement(&mut node, 1), Some(own.clone()));
    node.ask(2, NodeRequest::new(GROUPS[0], ChangeMembers(own).into()));
    acknowledge(&mut node, NodeId(2), 1);
    assert_eq!(announcement(&mut node, 3), None);
}

#[test]
fn a_repeated_demand_keeps_the_announcement_of_its_member() {
    let mut node = leader(Mutants::NONE);
    announce(&mut node, 1, NodeId(1), u64::MAX);
    announce(&mut node, 2, NodeId(1), 1 | MemberInfo::DEMANDS_LEVEL);
    announce(&mut node, 3, NodeId(1), u64::MAX);
    assert_eq!(announcement(&mut node, 4), None);
}

#[test]
fn a_holding_node_follows_no_demand_but_the_end_of_the_hold() {
    let mut node = start_with(&MemoryDisk::new(), |config| config.level_hold = LevelHold::On);
    node.lead_all();
    acknowledge(&mut node, NodeId(2), 1);
    acknowledge(&mut node, NodeId(3), 1);
    announce(&mut node, 1, NodeId(2), 1);
    announce(&mut node, 2, NodeId(3), 1);
    announce(&mut node, 3, NodeId(1), u64::MAX);
    assert_eq!(announcement(&mut node, 4), None);
    assert!(!raises(&mut node, 5));

    announce(&mut node, 6, NodeId(1), !MemberInfo::DEMANDS_LEVEL);
    let run = 1 | MemberInfo::ENDS_HOLD;
    assert_eq!(
        announcement(&mut node, 7),
        Some(MemberChange::Announce { node: NodeId(1), level: NEXT, run })
    );
    announce(&mut node, 8, NodeId(1), run);
    assert!(raises(&mut node, 9));
}

/// Three members, of which these have announced the next level.
fn membership(announced: &[u64]) -> Arc<Membership> {
    let mut membership = Membership::of_voters((1..=3).map(NodeId));
    for (node, member) in &mut membership.members {
        let level = if announced.contains(&node.0) { NEXT.0 } else { 0 };
        member.context =
            MemberInfo { level, level_run: 1, ..MemberInfo::default() }.encode_to_bytes();
    }
    Arc::new(membership)
}

/// A follower that is sent an entry with these members, and one which raises the level.
fn follower(level: Level, disk: &MemoryDisk, mutants: Mutants) -> Driven {
    follower_of(&[1, 2, 3], 1, start(level, disk, mutants))
}

fn follower_of(announced: &[u64], term: u64, mut node: Driven) -> Driven {
    let commands = [put_of("k".into(), "v".into()), raise(NEXT, term)];
    let commands = commands.map(|command| wire::encode(&command));
    let mut message = super::edges::append(0, &commands, 2);
    if let Message::Append(append) = &mut message {
        append.entries[0].membership = Some(membership(announced));
    }
    node.hear(NodeId(2), GROUPS[0], message);
    node.settle();
    node.fire(Timer::Tick);
    node
}

#[test]
fn a_node_that_does_not_know_the_level_stops_there_and_does_not_start_behind_it() {
    let why = |node: &Driven| node.host.state().why_halted();
    let says_so = |why: Option<String>| why.is_some_and(|why| why.contains("feature level 1"));
    assert!(says_so(why(&follower(Level(0), &MemoryDisk::new(), Mutants::NONE))));

    let disk = MemoryDisk::new();
    let mut upgraded = follower(NEXT, &disk, Mutants::NONE);
    assert_eq!((why(&upgraded), upgraded.host.state().level()), (None, NEXT));
    upgraded.fire(Timer::Tick);
    assert_eq!(why(&start(NEXT, &disk, Mutants::NONE)), None);
    assert!(says_so(why(&start(Level(0), &disk, Mutants::NONE))));

    let bug = Mutants::only("goes_on_behind_newer_level");
    let gone_on = follower(Level(0), &MemoryDisk::new(), bug);
    assert_eq!(why(&gone_on), None, "the mutant is not noticed");
}

/// Between its proposal and its place in the log, a member that was not upgraded may have come, or another leader.
#[test]
fn a_proposal_to_raise_the_level_counts_only_where_it_was_judged() {
    let level = |announced: &[u64], term, mutants| {
        let node = follower_of(announced, term, start(NEXT, &MemoryDisk::new(), mutants));
        node.host.state().level()
    };
    assert_eq!(level(&[1, 2, 3], 1, Mutants::NONE), NEXT);
    for (announced, term) in [(&[1, 2][..], 1), (&[1, 2, 3], 0)] {
        assert_eq!(level(announced, term, Mutants::NONE), Level(0), "{announced:?} in {term}");
        let bug = Mutants::only("raises_level_after_it_was_judged");
        assert_eq!(level(announced, term, bug), NEXT, "the mutant is not noticed");
    }
    let old = start(Level(0), &MemoryDisk::new(), Mutants::NONE);
    assert_eq!(follower_of(&[2, 3], 1, old).host.state().why_halted(), None);
}

#[test]
fn a_snapshot_carries_the_level() {
    let carried = |mutants| {
        let mut store = Store::in_memory();
        store.apply(&raise(NEXT, 1)).expect("it is higher");
        store.apply(&raise(Level(0), 1)).expect("it is lower");
        let mut other = Store::open(AnyEngine::in_memory(), mutants).expect("it is new");
        let mut writer = other.import().expect("memory has room");
        let mut reader = store.snapshot(100).expect("memory can be read");
        while let Some(chunk) = reader.read().expect("memory can be read") {
            writer.add(&chunk).expect("it is in order");
        }
        other.adopt(writer).expect("it is whole");
        other.level()
    };
    assert_eq!(carried(Mutants::NONE), NEXT);
    let bug = Mutants::only("snapshots_leave_the_level_behind");
    assert_eq!(carried(bug), Level(0), "the mutant is not noticed");
}

/// Versions without levels read format 1 alone, and refuse 2 by name.
#[test]
fn only_a_raised_level_changes_the_format_of_a_store() {
    let format = |level| {
        let mut store = Store::in_memory();
        store.apply(&raise(Level(level), 1)).expect("nothing refuses it");
        store.commit();
        let record = store.into_engine().get(b"m").expect("memory can be read");
        let record = record.expect("a store has a record about itself");
        u16::from_le_bytes([record[0], record[1]])
    };
    assert_eq!([format(0), format(1)], [1, 2]);
}
