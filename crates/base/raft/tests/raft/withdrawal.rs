//! The only voter takes back an entry that no client and no other log can know of, and no other.

use quorate_core::{Effect, Input, NodeId, Out, Protocol, RequestId, Sink};
use quorate_raft::{
    Change, Config, Durable, Index, Message, Outcome, Raft, Record, Request, Snapshot, Timer,
};

const ME: NodeId = NodeId(1);
const LEARNER: NodeId = NodeId(2);

#[derive(Default)]
struct World {
    records: Vec<Record>,
    /// The newest entry that was sent.
    sent: Index,
}

struct Voter {
    config: Config,
    raft: Raft,
    world: World,
    requests: u64,
}

impl Sink<Raft> for World {
    fn effect(&mut self, effect: Effect<Raft>) {
        match effect {
            Effect::Persist(record) => self.records.push(record),
            Effect::Send { message: Message::Append(it), .. } if !it.entries.is_empty() => {
                self.sent = self.sent.max(Index(it.previous_index.0 + it.entries.len() as u64));
            }
            _ => {}
        }
    }

    fn persisted(&self) -> u64 {
        self.records.len() as u64
    }

    fn choose(&mut self, _: u32) -> u32 {
        0
    }
}

impl Voter {
    /// Starts from these records, and leads.
    fn start(records: Vec<Record>, holds_back: bool, has_confirmed: bool) -> Self {
        let config = Config { holds_back_from_learners: holds_back, ..Config::new(ME, vec![ME]) };
        let mut durable = Durable { applied: Some(Snapshot::default()), ..Durable::default() };
        (1..).zip(records.clone()).for_each(|(number, it)| Raft::fold(&mut durable, number, it));
        let mut world = World { records, ..World::default() };
        let mut raft = Raft::recover(&config, durable, &mut Out::new(&mut world));
        if has_confirmed {
            raft.resume_confirming(&config, Index(0));
        }
        let mut voter = Voter { config, raft, world, requests: 0 };
        voter.release(Index(0));
        voter.step(Input::Fire(Timer::Election));
        assert!(voter.raft.is_leader());
        voter
    }

    /// Takes an input, and flushes and syncs what follows from it.
    fn step(&mut self, input: Input<Raft>) {
        self.raft.step(&self.config, input, &mut Out::new(&mut self.world));
        for timer in [Timer::Batch, Timer::Flush, Timer::Flush] {
            let upto = self.world.persisted();
            for input in [Input::Synced { upto }, Input::Fire(timer)] {
                self.raft.step(&self.config, input, &mut Out::new(&mut self.world));
            }
        }
    }

    /// Returns the index of the request's entry, which is committed.
    fn commit(&mut self, request: Request) -> Index {
        let before = self.raft.commit();
        self.requests += 1;
        self.step(Input::Ask { id: RequestId(self.requests), request });
        assert_eq!(self.raft.commit(), before.next());
        self.raft.commit()
    }

    fn propose(&mut self) -> Index {
        self.commit(Request::Propose("write".into()))
    }

    fn add_learner(&mut self) {
        let change = Change::AddLearner { node: LEARNER, context: Default::default() };
        let added = self.commit(Request::ChangeMembership(change));
        self.release(added);
        let (term, outcome, handshake) =
            (self.raft.term(), Outcome::Matched(added), Default::default());
        let message = Message::Appended { term, round: 0, outcome, handshake };
        self.step(Input::Deliver { from: LEARNER, message });
    }

    fn release(&mut self, upto: Index) {
        self.raft.release_to_learners(&self.config, upto, &mut Out::new(&mut self.world));
        self.step(Input::Fire(Timer::Flush));
    }

    fn withdraw(&mut self, index: Index) -> bool {
        self.raft.withdraw(&self.config, index, &mut Out::new(&mut self.world))
    }
}

#[test]
fn an_entry_is_withdrawn_beside_a_learner_only_if_it_was_held_back() {
    for holds_back in [true, false] {
        let mut voter = Voter::start(Vec::new(), holds_back, false);
        voter.add_learner();
        let [applied, failed] = [voter.propose(), voter.propose()];
        voter.release(applied);
        assert_eq!(voter.world.sent, if holds_back { applied } else { failed });
        assert_eq!([voter.withdraw(applied), voter.withdraw(failed)], [false, holds_back]);
    }
}

#[test]
fn an_entry_stays_that_a_member_had_before_its_removal() {
    let mut voter = Voter::start(Vec::new(), false, false);
    voter.add_learner();
    let shared = voter.propose();
    voter.commit(Request::ChangeMembership(Change::Remove { node: LEARNER }));
    let later = voter.propose();
    assert_eq!([voter.withdraw(shared), voter.withdraw(later)], [false, true]);
}

#[test]
fn after_a_crash_only_an_entry_that_lacks_its_confirmation_is_withdrawn() {
    let mut voter = Voter::start(Vec::new(), true, false);
    voter.raft.begin_confirming(voter.raft.commit());
    let answered = voter.propose();
    voter.raft.confirm(answered, &mut Out::new(&mut voter.world));
    assert!(voter.raft.confirmed() < Some(answered));
    // The record of the last entry must not state that the one before is committed.
    let [failed, _] = [voter.propose(), voter.propose()];
    assert_eq!(voter.raft.confirmed(), Some(answered));
    for has_confirmed in [true, false] {
        let mut again = Voter::start(voter.world.records.clone(), true, has_confirmed);
        assert_eq!([again.withdraw(answered), again.withdraw(failed)], [false, has_confirmed]);
    }
}

#[test]
fn a_crash_after_a_new_context_allows_a_withdrawal_but_one_after_a_new_member_does_not() {
    let update = Change::Update { node: ME, context: "alarm".into() };
    let addition = Change::AddLearner { node: LEARNER, context: Default::default() };
    for (change, is_withdrawn) in [(update, true), (addition, false)] {
        let mut voter = Voter::start(Vec::new(), true, false);
        voter.raft.begin_confirming(voter.raft.commit());
        let changed = voter.commit(Request::ChangeMembership(change));
        voter.raft.confirm(changed, &mut Out::new(&mut voter.world));
        let failed = voter.propose();
        let mut again = Voter::start(voter.world.records.clone(), true, true);
        assert_eq!(again.withdraw(failed), is_withdrawn);
    }
}
