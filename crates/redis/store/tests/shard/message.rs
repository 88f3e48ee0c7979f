//! The feed of a shard: each event reaches a listener once, or the listener is told that it may have missed one.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_redis::command::{Expiry, UnixMillis};
use quorate_redis::eviction::{Eviction, Policy};
use quorate_redis::extended::Extended;
use quorate_redis::message::{
    Audience, Delivery, Event, Listen, Message, Publication, Topic, TopicKind,
};
use quorate_redis::notification::{Classes, Setting};
use quorate_redis::{Command, Reply, Slot, SlotRange, Store, wire};

fn news(payload: impl Into<Bytes>) -> Publication {
    Publication { channel: "news".into(), payload: payload.into(), is_sharded: false, stamp: None }
}

/// Applies a command as an entry of the log.
fn apply(store: &mut Store, index: u64, command: impl Into<Command>) -> Reply {
    let command = wire::decode_command(wire::encode_command(&command.into())).expect("it is whole");
    store.feed_mut().begin_entry(index);
    store.apply(UnixMillis(index), command).expect("memory can be read")
}

/// The first request of a listener with two subscribers.
fn register(complete_upto: Option<u64>) -> Listen {
    Listen {
        slot: Slot::FIRST,
        listener: 7,
        number: 1,
        registration: None,
        complete_upto,
        cursor: None,
        origin: None,
        received: 0,
        topics: vec![(Topic { kind: TopicKind::Channel, name: "news".into() }, 2)],
    }
}

fn poll(registered: &Delivery, number: u64, received: u64) -> Listen {
    let registration = Some(registered.registration);
    Listen { number, registration, received, topics: Vec::new(), ..register(None) }
}

fn listen(store: &mut Store, request: &Listen) -> Delivery {
    match store.listen(request) {
        Some(Reply::Value(bytes)) => Delivery::decode(bytes).expect("it is whole"),
        other => panic!("the listener was answered {other:?}"),
    }
}

#[test]
fn events_are_kept_until_they_are_received_and_late_requests_change_nothing() {
    let mut store = Store::in_memory();
    let registered = listen(&mut store, &register(None));
    assert_eq!(apply(&mut store, 1, Message::Publish(news("a"))), Reply::Integer(2));
    let receipt = store.feed_mut().take_receipts()[0];
    for number in [2, 2, 3] {
        let events = listen(&mut store, &poll(&registered, number, 0)).events;
        assert_eq!(events, [Event::Published(news("a"))]);
    }
    assert!(!store.feed().is_received(&receipt));
    assert_eq!(store.listen(&register(None)), Some(Reply::Done));
    assert_eq!(store.listen(&poll(&registered, 4, 1)), None);
    assert!(store.feed().is_received(&receipt));
}

#[test]
fn another_leader_knows_whether_a_message_was_missed() {
    let mut store = Store::in_memory();
    apply(&mut store, 1, Message::Publish(news("a")));
    apply(&mut store, 2, Command::Tick);
    for (term, complete_upto, has_missed) in [(1, 0, true), (2, 1, false), (3, 2, false)] {
        store.feed_mut().lead_in(term);
        assert_eq!(listen(&mut store, &register(Some(complete_upto))).has_missed, has_missed);
    }
    store.feed_mut().lead_in(4);
    // It would repeat the messages of entry 3.
    assert_eq!(store.listen(&register(Some(3))), Some(Reply::Done));
    // It has not seen entries 3 to 8.
    apply(&mut store, 9, Command::Tick);
    assert!(listen(&mut store, &register(Some(2))).has_missed);
}

/// A replica without listeners, whose audience is a node that tracks keys. That is entry 1.
fn follower() -> Store {
    let mut store = Store::in_memory();
    apply(&mut store, 1, Message::Enroll { audience: Audience::of(&[(NodeId(1), true)].into()) });
    store
}

/// The request of a listener that has all events up to an entry.
fn resume(entry: u64, topics: &[Topic]) -> Listen {
    let topics = topics.iter().map(|topic| (topic.clone(), 1)).collect();
    Listen { topics, ..Listen::new(7, Slot::FIRST, Some(entry)) }
}

fn channel(name: &'static str) -> Topic {
    Topic { kind: TopicKind::Channel, name: name.into() }
}

#[test]
fn another_leader_goes_on_in_the_middle_of_an_entry() {
    let messages = [1, 2, 3].map(|byte| news(vec![byte; 3 << 20]));
    let publish = messages.iter().map(|message| Message::Publish(message.clone()).into());
    let entry = Command::Batch(publish.collect());
    let (mut request, mut received) = (resume(1, &[channel("news")]), Vec::new());
    for count in [2, 1, 0] {
        let mut leader = follower();
        leader.feed_mut().limit_backlog(16 << 20);
        apply(&mut leader, 2, entry.clone());
        let delivery = listen(&mut leader, &request);
        assert_eq!((request.advance(&delivery), delivery.events.len()), (None, count));
        received.extend(delivery.events);
        request.register_again();
    }
    assert!(received == messages.map(Event::Published));
}

#[test]
fn a_full_backlog_names_the_topics_that_lack_an_event() {
    let mut store = follower();
    store.feed_mut().limit_backlog(10_000);
    apply(&mut store, 2, Command::Increment { key: "key".into(), by: 1 });
    for index in 3..100 {
        apply(&mut store, index, Message::Publish(news(vec![0; 1000])));
    }
    let quiet = Publication { channel: "quiet".into(), ..news("a") };
    apply(&mut store, 100, Message::Publish(quiet.clone()));
    assert!((5_000..11_000).contains(&store.feed().backlog_bytes()));
    let pattern = Topic { kind: TopicKind::Pattern, name: "n*".into() };
    for (term, topic, first) in [
        (1, channel("quiet"), Event::Published(quiet)),
        (2, pattern.clone(), Event::Missed(pattern)),
        (3, Topic::CHANGES, Event::Cleared),
    ] {
        store.feed_mut().lead_in(term);
        let mut request = resume(1, &[topic]);
        let delivery = listen(&mut store, &request);
        assert_eq!((request.advance(&delivery), &delivery.events[0]), (None, &first));
    }
}

#[test]
fn a_backlog_is_kept_only_for_an_audience_which_outlasts_a_restart() {
    let mut store = follower();
    store.commit_with(b"applied");
    let mut store = Store::open(store.into_engine()).expect("memory can be read");
    apply(&mut store, 2, Message::Publish(news("a")));
    assert!(store.feed().backlog_bytes() > 0);
    apply(&mut store, 3, Message::Enroll { audience: Audience::default() });
    apply(&mut store, 4, Message::Publish(news("b")));
    assert_eq!(store.feed().backlog_bytes(), 0);
    assert!(listen(&mut store, &resume(3, &[channel("news")])).has_missed);
}

#[test]
fn a_listener_learns_of_a_split_only_with_the_last_event_before_it() {
    let mut store = follower();
    store.feed_mut().limit_backlog(16 << 20);
    for index in [2, 3] {
        apply(&mut store, index, Message::Publish(news(vec![0; 4 << 20])));
    }
    store.feed_mut().begin_entry(4);
    store.own(&[SlotRange { first: Slot::FIRST, last: Slot::FIRST }]).expect("memory can be read");
    let mut request = resume(1, &[channel("news")]);
    for last in [Slot::LAST, Slot::FIRST] {
        let delivery = listen(&mut store, &request);
        assert_eq!((delivery.events.len(), delivery.last), (1, last));
        request.advance(&delivery);
    }
}

#[test]
fn a_listener_that_falls_behind_is_dropped() {
    let mut store = Store::in_memory();
    let registered = listen(&mut store, &register(None));
    let payload = Bytes::from(vec![0; 1 << 20]);
    for _ in 0..64 {
        let publish = Message::Publish(news(payload.clone())).into();
        store.apply(UnixMillis(1), publish).expect("memory can be read");
    }
    assert_eq!(store.listen(&poll(&registered, 2, 0)), Some(Reply::Missing));
}

#[test]
fn a_transaction_whose_keys_have_moved_publishes_nothing() {
    let mut store = Store::in_memory();
    store.own(&[SlotRange { first: Slot::FIRST, last: Slot::FIRST }]).expect("memory can be read");
    let registered = listen(&mut store, &register(None));
    let commands = vec![Message::Publish(news("a")).into(), Command::Get { key: "key".into() }];
    let reply = apply(&mut store, 1, Command::Transaction(commands));
    assert_eq!(reply, Reply::Moved(Slot::of(b"key")));
    assert_eq!(store.listen(&poll(&registered, 2, 0)), None);
}

#[test]
fn the_greatest_setting_of_notifications_is_kept_over_a_restart() {
    let notify = |offer| Message::Notify { slot: Slot::FIRST, offer };
    let setting =
        |version, letters| Classes::parse(letters).map(|classes| Setting { version, classes });
    let mut store = Store::in_memory();
    let told = apply(&mut store, 1, notify(setting(2, b"Ex")));
    assert_eq!(apply(&mut store, 2, notify(setting(1, b"KA"))), told);
    store.commit_with(b"applied");
    let mut store = Store::open(store.into_engine()).expect("memory can be read");
    assert_eq!(store.applied(), b"applied");
    assert_eq!(apply(&mut store, 3, notify(None)), told);
}

#[test]
fn a_limit_and_notifications_are_kept_alone_and_together_in_restarts_and_snapshots() {
    let notify = |offer| Message::Notify { slot: Slot::FIRST, offer };
    let settings = |store: &mut Store| {
        (store.usage().settings, apply(store, 9, notify(None)), store.applied().to_vec())
    };
    for (has_limit, notifies) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut store = Store::in_memory();
        if has_limit {
            let (bytes_max, policy) = (Some(1 << 20), Some(Policy::AllKeysLfu));
            apply(&mut store, 1, Extended::Eviction(Eviction::Configure { bytes_max, policy }));
        }
        if notifies {
            let setting = Classes::parse(b"Ex").map(|classes| Setting { version: 1, classes });
            apply(&mut store, 2, notify(setting));
        }
        store.commit_with(b"applied");
        let expected = settings(&mut store);
        let mut reader = store.snapshot(64).expect("memory can be read");
        let mut other = Store::in_memory();
        let mut writer = other.import().expect("memory can be written");
        while let Some(chunk) = reader.read().expect("memory can be read") {
            writer.add(&chunk).expect("it is whole");
        }
        other.adopt(writer).expect("it is whole");
        assert_eq!(settings(&mut other), expected);
        let mut store = Store::open(store.into_engine()).expect("memory can be read");
        assert_eq!(settings(&mut store), expected);
    }
}

#[test]
fn a_client_is_not_the_author_of_an_expiry_that_its_command_finds() {
    let (mut store, key) = (Store::in_memory(), Bytes::from("key"));
    let pairs = vec![(key.clone(), "value".into())];
    apply(&mut store, 1, Command::SetMany { pairs, only_if_none_exists: false });
    let expiry = Expiry::At(UnixMillis(3));
    apply(&mut store, 2, Command::GetAndExpire { key: key.clone(), expiry });
    let topics = vec![(Topic::CHANGES, 1)];
    let registered = listen(&mut store, &Listen { topics, ..register(None) });
    let delete = Command::Delete { keys: vec![key.clone()] };
    apply(&mut store, 3, Command::Batch(vec![Message::Sign { author: 5 }.into(), delete]));
    let events = listen(&mut store, &poll(&registered, 2, 0)).events;
    assert_eq!(events, [Event::Changed { key, author: 0 }]);
}

#[test]
fn a_listener_can_register_again_when_no_other_is_taken() {
    let mut store = Store::in_memory();
    let is_taken = |listener: &u64| {
        store.listen(&Listen { listener: *listener, ..register(None) }) != Some(Reply::Done)
    };
    assert_eq!((0..2000).take_while(is_taken).count(), 1024);
    listen(&mut store, &Listen { number: 2, ..register(None) });
}
