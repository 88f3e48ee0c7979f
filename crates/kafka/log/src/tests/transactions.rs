//! Transactions in one replica: the last stable offset, late requests, and the lists of aborted ones.

use quorate_kafka_groups::transactions::{Producer, Ticket, Verdict};

use super::*;
use crate::entry::{Change, Settle};
use crate::{Refusal, routed};

const STAMP: Stamp = Stamp { term: 2, time_ms: 0 };

pub(super) fn ticket(id: i64, number: u64) -> Ticket {
    Ticket { producer: Producer { id, epoch: number as i32 }, number, coordinator: 0 }
}

impl Replica {
    /// Appends the first batch of a transaction, which has one record.
    pub(super) fn write(&mut self, ticket: Ticket, segment_bytes: u64) -> Result<Reply, Refusal> {
        let mut builder = Builder::default();
        builder.producer(ticket.producer.id, ticket.producer.epoch as i16, 0).transactional();
        let batch = builder.record(0, Some(b"k"), Some(b"v")).finish(Compression::None).into();
        let append = Append {
            batch,
            segment_bytes,
            segment_ms: u64::MAX,
            ticket: Some(ticket),
            ..Append::default()
        };
        self.state.volume.change(|log, at| log.append(append, STAMP, at, Mutants::NONE))
    }

    pub(super) fn end(&mut self, ticket: Ticket, commits: bool, segment_bytes: u64) {
        let settle = Settle {
            verdict: Verdict { ticket, commits, is_stored: true },
            segment_bytes,
            segment_ms: u64::MAX,
            next_producer: 9,
        };
        self.state.volume.change(|log, at| log.settle(settle, STAMP, at, Mutants::NONE));
    }

    /// The producers and first offsets that a fetch of one batch names.
    pub(super) fn aborted_at(&self, offset: i64) -> Vec<(i64, i64)> {
        let (_, aborted) = self.state.records(offset, 1).stable().read_committed(1, true).unwrap();
        aborted.iter().map(|it| (it.producer_id, it.first_offset)).collect()
    }
}

#[test]
fn a_verdict_writes_one_marker_and_voids_its_ticket() {
    let mut replica = Replica::open(&MemoryVfs::new());
    let offsets = |it: &Replica| (it.state.stable_offset(), it.state.end_offset());
    (0..2).for_each(|_| replica.end(ticket(1, 1), false, 600));
    assert_eq!(replica.write(ticket(1, 1), 600), Err(Refusal::StaleTicket));
    replica.write(ticket(1, 2), 600).unwrap();
    replica.end(ticket(1, 1), false, 600);
    assert_eq!(offsets(&replica), (1, 2));
    assert!(replica.state.records(1, 1_000).stable().is_empty());
    assert_eq!(replica.write(ticket(1, 3), 600), Err(Refusal::StaleTicket));
    replica.end(ticket(1, 2), true, 600);
    assert_eq!((offsets(&replica), replica.aborted_at(1)), ((3, 3), vec![]));
}

#[test]
fn the_first_verdict_of_the_newest_transaction_is_recalled_also_after_a_restart() {
    let disk = MemoryVfs::new();
    let mut replica = Replica::open(&disk);
    for (number, commits) in [(1, true), (2, false), (2, true), (1, true)] {
        replica.end(ticket(1, number), commits, 600);
    }
    replica.state.commit(Some(b"marker"));
    replica.settle().unwrap();
    drop(replica);
    let replica = Replica::open(&disk);
    let outcomes = [1, 2, 3].map(|it| replica.state.volume.log().producers.recall(ticket(1, it)));
    assert_eq!(outcomes, [None, Some(false), None]);
    for outcome in [None, Some(false), Some(true)] {
        let reply = Some(Reply::Recalled(outcome));
        assert_eq!(routed::decode_reply(routed::encode_reply(&reply)), Some(reply));
    }
}

#[test]
fn a_transaction_from_before_a_recovery_is_in_doubt_and_lends_no_ticket() {
    let mut replica = Replica::open(&MemoryVfs::new());
    let (old, new) = (ticket(1, 1), ticket(2, 1));
    replica.write(old, 600).unwrap();
    let log = replica.state.volume.log();
    assert_eq!((log.ticket_of(old.producer), log.doubts(0).count()), (Some(old), 0));
    replica.state.volume.change(|log, _| log.epoch_base = 1_000);
    replica.write(new, 600).unwrap();
    let log = replica.state.volume.log();
    assert_eq!([log.ticket_of(old.producer), log.ticket_of(new.producer)], [None, Some(new)]);
    assert_eq!(Vec::from_iter(log.doubts(0)), [old]);
}

#[test]
fn aborted_transactions_are_found_after_a_restart_a_transfer_and_damage() {
    const COUNT: i64 = 1_500;
    const BYTES: u64 = 200 << 10;
    let (disk, other) = (MemoryVfs::new(), MemoryVfs::new());
    let mut replica = Replica::open(&disk);
    replica.write(ticket(1, 1), BYTES).unwrap();
    for number in 1..=COUNT as u64 {
        replica.write(ticket(2, number), BYTES).unwrap();
        replica.end(ticket(2, number), false, BYTES);
    }
    replica.end(ticket(1, 1), false, BYTES);
    let check = |replica: &Replica| {
        assert_eq!(replica.aborted_at(0), [(1, 0)]);
        for offset in [1, 1_201, 2 * COUNT - 1] {
            assert_eq!(replica.aborted_at(offset), [(2, offset), (1, 0)]);
        }
    };
    check(&replica);
    replica.state.commit(Some(b"marker"));
    replica.settle().unwrap();
    drop(replica);
    let (mut replica, mut copy) = (Replica::open(&disk), Replica::open(&other));
    check(&replica);
    assert_eq!(copy.install(&chunks(replica.state.export(50_000).unwrap())), Ok(true));
    check(&copy);

    let lists = || {
        disk.files()
            .into_iter()
            .filter(|(path, _)| path.extension().is_some_and(|it| it == "aborted"))
    };
    assert_eq!(lists().count(), 2);
    lists().for_each(|(path, bytes)| disk.corrupt(&path, bytes - 10, 1));
    (0..2).for_each(|_| check(&replica));
    assert!(replica.state.poll().is_ok());
    replica.trim(replica.state.end_offset());
    replica.settle().unwrap();
    assert_eq!(lists().count(), 0);
}

#[test]
fn retention_and_compaction_stop_at_an_open_transaction() {
    let mut replica = Replica::open(&MemoryVfs::new());
    for (number, commits) in [(1, true), (2, false)] {
        replica.write(ticket(1, number), 1).unwrap();
        replica.end(ticket(1, number), commits, 1);
    }
    (2..4).for_each(|id| drop(replica.write(ticket(id, 1), 1).unwrap()));
    let due = |policy: &str| {
        let mut topic = quorate_multiraft::directory::Keyspace::default();
        topic.record_mut().settings.insert("cleanup.policy".into(), policy.into());
        retention::due(
            replica.state.volume.log(),
            &Settings::of(&topic),
            FarTimestamps::Ignored,
            u64::MAX / 2,
        )
    };
    assert!(matches!(due("delete"), Some(Change::Trim(it)) if it.offset == Some(4)));
    assert!(matches!(due("compact"), Some(Change::Clean(it)) if it.upto == 4));
    for (tombstones_below, left) in [(0, &[0, 1, 3, 4, 5][..]), (4, &[0, 4, 5])] {
        replica.clean(4, tombstones_below);
        replica.settle().unwrap();
        assert_eq!(Vec::from_iter(replica.read(0, 1 << 20).unwrap().iter().map(|it| it.0)), left);
    }
}
