use bytes::Bytes;
use quorate_core::{NodeId, RequestId};
use quorate_engine::AnyEngine;
use quorate_raft::{Entry, Membership, Origin, Snapshot, Term};

use super::*;
use crate::backup::Description;
use crate::model::{Committed, StateMachine, Stop, Storage, Table, TableState};
use crate::replay::follower_with;

/// The first byte of an entry that gives the upper half of the slots away, takes it back, or counts a write.
const SPLIT: u8 = b's';
const MERGE: u8 = b'm';
const WRITE: u8 = b'w';

const IS_SPLIT: &[u8] = b"is split";
const WRITES: &[u8] = b"writes";

/// A state with all slots, or with the lower half.
struct Halving(Table);

impl Halving {
    fn writes(&self) -> usize {
        self.0.get(WRITES).unwrap().map_or(0, |it| it.len())
    }
}

impl TableState for Halving {
    fn table(&self) -> &Table {
        &self.0
    }

    fn table_mut(&mut self) -> &mut Table {
        &mut self.0
    }
}

impl StateMachine for Halving {
    type Query = ();
    type Reply = ();

    fn apply(&mut self, entry: Committed<'_>) -> Result<(), Stop> {
        match entry.payload[0] {
            MERGE => self.0.set(IS_SPLIT.into(), None),
            _ => self.0.set(WRITES.into(), Some(vec![WRITE; self.writes() + 1].into())),
        }
        Ok(())
    }

    fn query(&mut self, (): &(), _: &Raft) -> Result<(), EngineError> {
        Ok(())
    }

    fn describe(&self) -> Description {
        let is_split = self.0.get(IS_SPLIT).unwrap().is_some();
        Description { last_slot: if is_split { 8_191 } else { 16_383 }, ..Description::default() }
    }

    fn is_split(&self, payload: &Bytes) -> bool {
        payload[0] == SPLIT
    }

    fn replay_split(&mut self, _: Committed<'_>, shard: &ShardEntry) -> Result<bool, EngineError> {
        let goes_on = *shard.slots().end() <= 8_191;
        if goes_on {
            self.0.set(IS_SPLIT.into(), Some(Bytes::new()));
        }
        Ok(goes_on)
    }
}

/// How many writes of a log a recovery keeps, for one of so many equal shards.
fn writes_kept(log: &str, shards: u32, place: usize) -> usize {
    let members = Membership::of_voters([NodeId(1)]);
    let directory = Directory::default().create_slots(shards, 1, &members);
    let shard = &directory.shards()[place];
    let entry = |kind| Entry {
        term: Term(1),
        origin: Some(Origin { node: NodeId(1), boot: 1, request: RequestId(1) }),
        payload: vec![kind].into(),
        membership: None,
    };
    let raft = follower_with(&mut Snapshot::default(), log.bytes().map(entry).collect()).unwrap();
    let mut state = Halving(Table::new(AnyEngine::in_memory()));
    state.commit(Some(b"marker"));
    let tail = Box::new(Tail { raft, applied: Index(0), before_split: None });
    if let Some(Phase::Copying(mut source)) = tail.replay(&mut state, (Kind::SLOTS, shard)).unwrap()
    {
        assert!(source.read().unwrap() && install(&mut state, *source).unwrap().is_none());
    }
    assert!(state.describe().covers(Kind::SLOTS, shard), "{log}");
    state.writes()
}

#[test]
fn a_recovery_goes_on_past_a_split_that_a_merge_has_undone() {
    assert_eq!(writes_kept("wswmww", 1, 0), 4);
    assert_eq!(writes_kept("wswmwswmw", 1, 0), 5);
}

#[test]
fn the_upper_half_of_a_split_gets_the_last_state_that_had_its_slots() {
    assert_eq!([0, 1].map(|half| writes_kept("wsww", 2, half)), [3, 1]);
    assert_eq!([0, 1].map(|half| writes_kept("wswmwsww", 2, half)), [5, 3]);
}
