//! A leader that sends snapshots: chunks that it reads a second time, and groups that take turns.

use quorate_engine::{MemoryDisk, MemoryEngine};
use quorate_node::RepairRate;
use quorate_node::root_calls::Execute;

use super::*;

const GROUP: GroupId = GROUPS[0];
const DAMAGED: NodeId = NodeId(3);

fn answer(leader: &mut Driven, from: NodeId, outcome: Outcome) {
    answer_in(GROUP, leader, from, outcome);
}

fn answer_in(group: GroupId, leader: &mut Driven, from: NodeId, outcome: Outcome) {
    let handshake = Default::default();
    leader.hear(from, group, Message::Appended { term: Term(1), round: 0, outcome, handshake });
    leader.settle();
}

/// The chunks that were sent since the last call, each as the number of its transfer and its own.
fn chunks_sent(leader: &mut Driven) -> Vec<(u64, u64)> {
    let messages = leader.deeds.sent.drain(..).flat_map(|(_, envelope)| envelope.messages);
    let chunks = messages.filter_map(|(_, message)| match message {
        Message::InstallSnapshot(chunk) => Some((chunk.transfer, chunk.number)),
        _ => None,
    });
    chunks.collect()
}

#[test]
fn a_transfer_goes_on_behind_the_chunks_that_have_arrived_after_all() {
    let (disk, mut durable) = (MemoryDisk::new(), Durable::in_memory(&GROUPS));
    durable.engines.insert(GROUP, MemoryEngine::open(disk.clone()).into());
    let mut leader = Driven::boot_on(3, durable);
    leader.lead_all();
    let large = put_of("k".into(), vec![7; 1 << 20].into());
    leader.ask(1, NodeRequest::new(GROUP, Execute(large).into()));
    leader.settle();
    answer(&mut leader, NodeId(2), Outcome::Matched(Index(2)));
    answer(&mut leader, DAMAGED, Outcome::NeedsSnapshot(Index(2)));
    assert!(chunks_sent(&mut leader).contains(&(1, 4)));

    // The leader goes back to the first chunk, and gets no further, because its disk fails for a while.
    disk.set_views_failing(true);
    leader.step(Input::Lost { peer: DAMAGED });
    leader.settle();
    assert_eq!(chunks_sent(&mut leader), [(1, 0)]);
    disk.set_views_failing(false);

    // The chunks have arrived after all.
    answer(&mut leader, DAMAGED, Outcome::ChunksTaken { transfer: 1, next: 4 });
    answer(&mut leader, DAMAGED, Outcome::NeedsSnapshot(Index(2)));
    assert_eq!(chunks_sent(&mut leader).first(), Some(&(1, 4)));
}

/// A leader with memory for one snapshot at a time, whose follower needs one of each group.
fn leader_of_a_damaged_follower(bytes_per_second: u64) -> Driven {
    let mut leader = Driven::boot_with(3, Durable::in_memory(&GROUPS), |config| {
        config.root_memory = config.root_memory.clone().with_snapshot_bytes(0);
        config.repair_rate = RepairRate::new(bytes_per_second).into();
    });
    leader.lead_all();
    leader.settle();
    for group in GROUPS {
        answer_in(group, &mut leader, NodeId(2), Outcome::Matched(Index(1)));
        answer_in(group, &mut leader, DAMAGED, Outcome::NeedsSnapshot(Index(1)));
    }
    leader
}

/// The groups that have sent a chunk since the last call.
fn groups_sending(leader: &mut Driven) -> BTreeSet<GroupId> {
    let messages = leader.deeds.sent.drain(..).flat_map(|(_, envelope)| envelope.messages);
    let has_bytes =
        |it: &Message| matches!(it, Message::InstallSnapshot(it) if !it.bytes.is_empty());
    messages.filter(|(_, message)| has_bytes(message)).map(|(group, _)| group).collect()
}

fn beat(leader: &mut Driven) {
    leader.fire(Timer::Heartbeat);
    leader.settle();
}

#[test]
fn the_snapshots_of_shards_take_turns_and_that_of_root_does_not_wait() {
    let [root, first, second] = GROUPS;
    let leader = &mut leader_of_a_damaged_follower(0);
    beat(leader);
    assert_eq!(groups_sending(leader), [root, first].into());
    answer_in(first, leader, DAMAGED, Outcome::Matched(Index(1)));
    beat(leader);
    assert_eq!(groups_sending(leader), [second].into());
}

#[test]
fn a_snapshot_that_only_repeats_its_chunks_lets_the_next_one_begin() {
    repeat_chunks(0);
}

#[test]
fn a_rate_limit_does_not_hide_that_a_snapshot_only_repeats_its_chunks() {
    repeat_chunks(100);
}

fn repeat_chunks(bytes_per_second: u64) {
    let [_, first, second] = GROUPS;
    let leader = &mut leader_of_a_damaged_follower(bytes_per_second);
    // Each chunk leaves once.
    for _ in 0..100 {
        leader.fire(Timer::Tick);
        beat(leader);
    }
    let mut repetitions = 0;
    let heartbeats = (1..2000).find(|_| {
        leader.fire(Timer::Tick);
        beat(leader);
        leader.step(Input::Lost { peer: DAMAGED });
        leader.settle();
        let sending = groups_sending(leader);
        repetitions += usize::from(sending.contains(&first));
        sending.contains(&second)
    });
    assert!(heartbeats > Some(1000) && repetitions > 10, "{heartbeats:?} and {repetitions}");
    leader.step(Input::Lost { peer: DAMAGED });
    beat(leader);
    assert!(!groups_sending(leader).contains(&first), "it waits for its next turn");
}
