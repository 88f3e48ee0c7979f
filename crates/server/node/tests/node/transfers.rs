//! A leader that reads the chunks of a snapshot a second time.

use quorate_engine::{MemoryDisk, MemoryEngine};
use quorate_node::root_calls::Execute;

use super::*;

const GROUP: GroupId = GROUPS[0];
const DAMAGED: NodeId = NodeId(3);

fn answer(leader: &mut Driven, from: NodeId, outcome: Outcome) {
    let handshake = Default::default();
    leader.hear(from, GROUP, Message::Appended { term: Term(1), round: 0, outcome, handshake });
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
