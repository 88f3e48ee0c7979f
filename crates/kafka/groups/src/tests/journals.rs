//! The journal of one replica.

use bytes::Bytes;
use quorate_multiraft::directory::ShardEntry;
use quorate_multiraft::model::{StateMachine, Storage};

use super::{DONE, Shard, at, partition, who};
use crate::entry::{Entry, Timeout};
use crate::journal::{Change, ReadJournal, Retract};
use crate::{Command, Commit, Offset, Refusal, Reply};

fn tick(shard: &mut Shard) {
    shard.apply(Entry {
        timeout: Some(Timeout::Tick(())),
        cluster_ms: Some(5_000),
        ..Entry::default()
    });
}

fn read(shard: &Shard, mut from: u64) -> Vec<Change> {
    let mut changes = Vec::new();
    loop {
        let reply = shard.state.store.read_journal(&ReadJournal { from, bytes_max: u32::MAX });
        let Ok(Reply::Page(page)) = reply else { panic!("position {from} cannot be read") };
        changes.extend(page.changes);
        if page.next == page.end {
            return changes;
        }
        from = page.next;
    }
}

/// The topic of each change, or `group`. A tombstone has a minus sign.
fn outline(changes: &[Change]) -> Vec<String> {
    let line = |it: &Change| {
        let sign = if it.offset.is_none() && it.generation.is_none() { "-" } else { "" };
        format!("{sign}{}", it.partition.as_ref().map_or("group", |it| it.topic.as_str()))
    };
    changes.iter().map(line).collect()
}

/// A commit of about 4 KiB.
fn large(index: i32, topic_id: &'static [u8]) -> Commit {
    let (topic_id, metadata) = (Bytes::from_static(topic_id), "x".repeat(4_000));
    let offset =
        Offset { partition: partition("busy", index), topic_id, metadata, ..Offset::default() };
    Commit { membership: at("", -1), offsets: vec![offset], ..Commit::default() }
}

#[test]
fn the_journal_begins_with_the_present_state_and_follows_a_group_to_its_deletion() {
    let mut shard = Shard::stable(&["a"]);
    shard.commit(at("a", 1), "old");
    assert!(read(&shard, 0).is_empty());
    tick(&mut shard);
    shard.commit(at("a", 1), "new");
    shard.commit(at("a", 9), "refused");
    shard.leave(who("a"));
    shard.ask(Command::Delete(()));
    assert_eq!(
        outline(&read(&shard, 0)),
        ["group", "old", "new", "group", "-new", "-old", "-group"]
    );
}

#[test]
fn a_restored_journal_repeats_the_state_in_steps_beyond_the_positions_of_readers() {
    let mut shard = Shard::new();
    tick(&mut shard);
    (0..40).for_each(|index| assert_eq!(shard.ask(Command::Commit(large(index, b"1"))), DONE));
    shard.state.restored(&ShardEntry::default(), 0).unwrap();
    for count in [17, 34, 40] {
        assert!(shard.state.store.needs_backfill());
        tick(&mut shard);
        assert_eq!(read(&shard, 1_000_000).len(), count);
    }
    assert!(!shard.state.store.needs_backfill());
}

#[test]
fn compaction_keeps_last_values_and_young_tombstones_however_entries_are_batched() {
    let digests = [7, 1_000].map(|batch| {
        let mut shard = Shard::new();
        tick(&mut shard);
        shard.commit(at("", -1), "gone");
        shard.ask(Command::Delete(()));
        shard.commit(at("", -1), "quiet");
        for (now_ms, kept) in [(0, "-gone -group quiet busy"), (90_000_000, "quiet busy")] {
            shard.now_ms = now_ms;
            for round in 0..400 {
                shard.ask(Command::Commit(large(0, b"1")));
                if round % batch == 0 {
                    shard.state.commit(None);
                }
            }
            let mut lines = outline(&read(&shard, 0));
            assert!((250..300).contains(&lines.len()));
            lines.dedup();
            assert_eq!(lines.join(" "), kept);
        }
        shard.state.digest()().unwrap()
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn the_offsets_of_a_deleted_topic_get_tombstones_and_still_fence_its_epochs() {
    let mut shard = Shard::new();
    tick(&mut shard);
    let foreign = |index| Command::Commit(Commit { had_foreign_epoch: true, ..large(index, b"2") });
    assert_eq!([shard.ask(Command::Commit(large(0, b"1"))), shard.ask(foreign(1))], [DONE, DONE]);
    let topic_id = Bytes::from_static(b"1");
    shard.ask(Command::Retract(Retract { topic: "busy".into(), topic_id, ..Retract::default() }));
    assert_eq!(shard.ask(foreign(0)), Reply::Refused(Refusal::ILLEGAL_GENERATION));
    assert_eq!(outline(&read(&shard, 0)), ["busy", "busy", "-busy"]);
}
