//! What a compaction keeps for watches.

use quorate_kv::store::Portion;
use quorate_node::root_calls::{Execute, GetHistory};

use super::*;

const GROUP: GroupId = GROUPS[0];

/// A node alone that leads, and the number of its next request.
struct Alone {
    node: Driven,
    next: u64,
}

impl Alone {
    fn ask(&mut self, request: NodeRequest) -> Option<NodeResponse> {
        let id = self.post(request);
        self.node.deeds.answers.remove(&id)
    }

    fn post(&mut self, request: NodeRequest) -> RequestId {
        self.next += 1;
        self.node.ask(self.next, request);
        self.node.settle();
        RequestId(self.next)
    }
}

#[test]
fn what_a_follower_is_yet_to_read_outlives_a_compaction() {
    let mut alone = Alone { node: Driven::boot(1), next: 0 };
    alone.node.fire(Timer::Group(GROUP, raft::Timer::Election));
    alone.node.settle();
    let history = |alone: &mut Alone| {
        let answer = alone.ask(NodeRequest::new(GROUP, GetHistory { beyond: None }.into()));
        answer.expect("it is answered").into_reply::<GetHistory>().expect("it has a history")
    };
    let before = history(&mut alone);
    for _ in 0..10 {
        alone.ask(put(GROUP, "k", "v"));
    }
    let compact = CompactRequest { revision: Revision(11), physical: true };
    let command = Command::Compact(compact);
    let compaction = alone.post(NodeRequest::new(GROUP, Execute(command).into()));
    alone.node.fire(Timer::Collect);
    assert!(!alone.node.deeds.answers.contains_key(&compaction), "its garbage is still there");
    let after = history(&mut alone);
    drop(before);
    alone.node.fire(Timer::Collect);
    assert!(alone.node.deeds.answers.contains_key(&compaction), "nobody needs it any more");

    assert_eq!((after.compacted, after.whole_after), (Revision(11), Revision(1)));
    let everything = Portion { changes: usize::MAX, bytes: usize::MAX };
    let changes = after.read(Revision(2), Revision(11), everything, true).expect("it is there");
    let revisions: Vec<i64> = changes.events.iter().map(|event| event.kv.mod_revision.0).collect();
    assert_eq!(revisions, Vec::from_iter(2..=11));
    assert!(changes.events[1..].iter().all(|event| event.prev_kv.is_some()));
}
