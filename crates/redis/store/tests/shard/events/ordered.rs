//! Ordered groups, against a model.

use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quorate_rdb::read::Payload;
use quorate_rdb::{self as rdb, Element};

use super::*;

const START: GroupPosition = GroupPosition { id: Some(Id::ZERO), entries_read: None };

fn on_group(store: &mut Store, action: GroupAction) -> Reply {
    apply(store, Stream::Group { key: "log".into(), group: "workers".into(), action })
}

fn read_group(consumer: &'static str, count: u64, needs_ack: bool) -> Stream {
    let (group, consumer, streams) =
        ("workers".into(), consumer.into(), vec![("log".into(), None)]);
    Stream::ReadGroup { group, consumer, streams, count, needs_ack }
}

pub(super) fn create(store: &mut Store) {
    assert_eq!(
        on_group(store, GroupAction::CreateOrdered { position: START, creates_stream: true }),
        Reply::Done
    );
}

/// The positions of the events that a consumer gets.
pub(super) fn deliver(store: &mut Store, consumer: &'static str, count: u64) -> Vec<Id> {
    let mut logs = items(items(apply(store, read_group(consumer, count, true))).remove(0));
    let entries = logs.pop().map_or(Vec::new(), |log| items(items(log).remove(1)));
    entries.into_iter().map(|entry| Id::parse(&bytes(&items(entry)[0]), 0).unwrap()).collect()
}

#[test]
fn what_would_break_the_order_is_refused() {
    let mut store = with_log();
    create(&mut store);
    assert_eq!(
        apply(&mut store, read_group("one", 1, false)),
        refused(StreamRefusal::OrderedGroup)
    );
    assert_eq!(
        on_group(&mut store, GroupAction::Move(START)),
        refused(StreamRefusal::OrderedGroup)
    );
    apply(&mut store, on("plain", add(&[("f", "v")])));
    let action = GroupAction::CreateOrdered { position: START, creates_stream: false };
    assert_eq!(
        apply(&mut store, Stream::Group { key: "plain".into(), group: "g".into(), action }),
        refused(StreamRefusal::NotALog)
    );
}

#[test]
fn held_events_count_in_the_lag() {
    let mut store = with_log();
    create(&mut store);
    assert_eq!(deliver(&mut store, "one", 9).len(), 2);
    let group = items(items(apply(&mut store, on("log", Action::Groups))).remove(0));
    assert_eq!(group.last(), Some(&Reply::Integer(2)));
}

#[test]
fn notes_that_do_not_fit_their_group_block_no_stream_and_damage_nothing() {
    let mut source = with_log();
    on_group(&mut source, GroupAction::Create { position: START, creates_stream: false });
    let all = deliver(&mut source, "one", 9);
    on_group(&mut source, GroupAction::Acknowledge(all[..1].into()));
    let mut elements = Vec::new();
    let payload = bytes(&apply(&mut source, Dump::Whole { key: "log".into() }));
    let read = Payload::open(&payload).unwrap().elements(1 << 20, &mut |element| {
        elements.push(element);
        Ok::<_, rdb::Error>(())
    });
    read.unwrap();
    elements.push(Element::Group {
        name: "~quorate-log-1".into(),
        last_id: rdb::Id { ms: 0, sequence: 0 },
        read: None,
    });
    let notes = ["ordered:0/0-0:workers", "turn:7-0:workers"];
    elements.extend(notes.map(|name| Element::Consumer {
        name: name.into(),
        seen_at: 0,
        active_at: None,
    }));
    let mut store = Store::in_memory();
    apply(
        &mut store,
        restore("log", rdb::write::payload(rdb::Kind::Stream, &elements).into(), Existing::Refuse),
    );
    assert_eq!(deliver(&mut store, "one", 9), all[..1], "the turn was not pending");
    on_group(&mut store, GroupAction::Acknowledge(all));
    apply(&mut store, erase("a", u64::MAX));
    assert_eq!(deliver(&mut store, "one", 9), []);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn a_group_delivers_exactly_the_first_unacknowledged_events(steps in prop::collection::vec((0..14_u8, 0..4_usize), 150)) {
        let mut store = Store::in_memory();
        create(&mut store);
        // The unacknowledged events of each stream, and the consumer of each pending one.
        let (mut open, mut pending) = (vec![VecDeque::new(); 4], BTreeMap::new());
        for (place, (kind, number)) in steps.into_iter().enumerate() {
            let (stream, consumer) = (number.to_string(), ["one", "two"][number % 2]);
            match kind {
                0..4 => {
                    let receipt = items(apply(&mut store, on("log", append(&stream, None, &[&place.to_string()]))));
                    open[number].push_back(Id::parse(&bytes(&receipt[1]), 0).unwrap());
                }
                4..7 => {
                    let mut due = Vec::from_iter(open.iter().filter_map(|it| it.front().copied()).filter(|it| !pending.contains_key(it)));
                    due.sort_unstable();
                    due.truncate(number + 1);
                    let question = Stream::Await { group: Some("workers".into()), streams: vec![("log".into(), Id::ZERO)], since: 0 };
                    prop_assert!(due.is_empty() || apply(&mut store, question.clone()) != Reply::Missing, "consumers sleep");
                    prop_assert_eq!(&deliver(&mut store, consumer, number as u64 + 1), &due);
                    prop_assert!(!due.is_empty() || apply(&mut store, question) == Reply::Missing, "consumers spin");
                    pending.extend(due.into_iter().map(|id| (id, consumer)));
                }
                7..10 => {
                    let ids = Vec::from_iter(open[number].iter().copied().take(2));
                    let acknowledged = open[number].pop_front_if(|id| pending.remove(id).is_some());
                    prop_assert_eq!(on_group(&mut store, GroupAction::Acknowledge(ids)), Reply::Integer(acknowledged.is_some().into()));
                }
                10 => {
                    on_group(&mut store, GroupAction::RemoveConsumer(consumer.into()));
                    pending.retain(|_, owner| *owner != consumer);
                }
                11 => {
                    apply(&mut store, erase(&stream, 2));
                    let kept = open[number].len().saturating_sub(2);
                    open[number].truncate(kept);
                }
                _ => move_log(&mut store, kind == 12),
            }
        }
    }
}
