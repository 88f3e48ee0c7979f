//! A member that begins empty, and gets the group's first state from its application, as after the split of a shard.

use std::sync::Arc;

use quorate_core::{Effect, Input, NodeId, Out, Protocol, Sink};
use quorate_raft::{Config, Durable, Index, Membership, Message, Raft, Snapshot, Term, Timer};

#[derive(Default)]
struct World {
    records: u64,
    has_election_timer: bool,
    asked_for_votes: Vec<NodeId>,
}

impl World {
    fn pass_election_timeout(&mut self, raft: &mut Raft, config: &Config) {
        if std::mem::take(&mut self.has_election_timer) {
            raft.step(config, Input::Fire(Timer::Election), &mut Out::new(self));
        }
    }
}

impl Sink<Raft> for World {
    fn effect(&mut self, effect: Effect<Raft>) {
        match effect {
            Effect::Persist(_) => self.records += 1,
            Effect::Arm { timer: Timer::Election, .. } => self.has_election_timer = true,
            Effect::Disarm(Timer::Election) => self.has_election_timer = false,
            Effect::Send { to, message: Message::RequestVote { .. }, .. } => {
                self.asked_for_votes.push(to)
            }
            _ => {}
        }
    }

    fn persisted(&self) -> u64 {
        self.records
    }

    fn choose(&mut self, _: u32) -> u32 {
        0
    }
}

#[test]
fn a_member_whose_first_state_comes_after_its_election_timeout_campaigns() {
    let (config, mut world) = (Config::new(NodeId(1), Vec::new()), World::default());
    let mut raft = Raft::recover(&config, Durable::default(), &mut Out::new(&mut world));
    world.pass_election_timeout(&mut raft, &config);
    assert!(world.asked_for_votes.is_empty());

    let membership = Arc::new(Membership::of_voters([1, 2, 3].map(NodeId)));
    let first = Snapshot { index: Index(1), term: Term(1), membership };
    raft.installed(&config, first, &mut Out::new(&mut world));
    world.pass_election_timeout(&mut raft, &config);
    assert_eq!(world.asked_for_votes, [NodeId(2), NodeId(3)]);
    assert_eq!(raft.term(), Term(1));
}
