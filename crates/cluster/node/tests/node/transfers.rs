//! A leader that reads the chunks of a snapshot a second time.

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
fn a_transfer_restarts_if_the_wanted_chunk_cannot_be_found_again() {
    let mut leader = Driven::boot_with(3, Durable::in_memory(&GROUPS), |config| {
        config.raft.chunk_bytes_in_flight_max = usize::MAX
    });
    leader.lead_all();
    for id in 1..=10 {
        let large = put_of("k".into(), vec![7; 1 << 20].into());
        leader.ask(id, NodeRequest::new(GROUP, RequestBody::Command(large)));
    }
    leader.settle();
    answer(&mut leader, NodeId(2), Outcome::Matched(Index(11)));
    answer(&mut leader, DAMAGED, Outcome::NeedsSnapshot(Index(11)));
    assert!(chunks_sent(&mut leader).contains(&(1, 70)));

    // The leader would have to go back further than it remembers.
    leader.step(Input::Lost { peer: DAMAGED });
    answer(&mut leader, DAMAGED, Outcome::NeedsSnapshot(Index(11)));
    assert_eq!(chunks_sent(&mut leader).first(), Some(&(2, 0)));
}
