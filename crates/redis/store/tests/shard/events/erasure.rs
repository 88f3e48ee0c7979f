//! Versions after an erasure, and metadata.

use quorate_engine::View;

use super::*;

fn versions(store: &mut Store) -> Vec<Reply> {
    items(apply(store, on("log", read("a", 0, u64::MAX))))
        .into_iter()
        .map(|event| items(event).remove(0))
        .collect()
}

#[test]
fn no_version_comes_back_after_an_erasure_even_in_a_copy() {
    for is_dumped in [false, true] {
        let mut store = with_log();
        assert_eq!(apply(&mut store, erase("a", u64::MAX)), Reply::Integer(3));
        move_log(&mut store, is_dumped);
        assert_eq!(
            apply(&mut store, on("log", Action::Version { stream: "a".into() })),
            Reply::Integer(0)
        );
        assert_eq!(apply(&mut store, on("log", append("a", Some(3), &["x"]))), wrong_version(0));
        assert_eq!(
            apply(&mut store, on("log", append("a", Some(0), &["1", "2"]))),
            receipt(5, "7-5")
        );
        assert_eq!(apply(&mut store, on("log", append("new", Some(0), &["1"]))), receipt(1, "7-6"));

        assert_eq!(items(apply(&mut store, erase("a", 1))), [1, 1].map(Reply::Integer));
        assert_eq!(apply(&mut store, on("log", append("a", Some(4), &["3"]))), receipt(6, "7-7"));
        move_log(&mut store, is_dumped);
        assert_eq!(versions(&mut store), [4, 6].map(Reply::Integer));
        let payload = bytes(&apply(&mut store, Dump::Whole { key: "log".into() }));
        assert!(
            Command::from(restore("log", payload, Existing::Refuse))
                .restores_too_early(StoreLevel::Managed)
        );
        assert_eq!(items(apply(&mut store, erase("a", 1))), [1, 1].map(Reply::Integer));
        assert_eq!(apply(&mut store, erase("a", u64::MAX)), Reply::Integer(1));
        assert_eq!(apply(&mut store, on("log", append("a", None, &["1"]))), receipt(7, "7-8"));
        assert_eq!(
            apply(&mut store, on("log", Action::Groups)),
            Reply::List(Vec::new()),
            "the notes are no group"
        );
    }
}

#[test]
fn nothing_readable_stays_of_a_name() {
    let (mut store, name) = (with_log(), "ann@example.com");
    ordered::create(&mut store);
    apply(&mut store, on("log", append(name, None, &["1", "2"])));
    ordered::deliver(&mut store, "one", 9);
    apply(&mut store, erase(name, u64::MAX));
    let payload = bytes(&apply(&mut store, Dump::Whole { key: "log".into() }));
    assert!(
        Command::from(restore("log", payload, Existing::Refuse))
            .restores_too_early(StoreLevel::Managed)
    );
    store.commit();
    for record in store.into_engine().scan(..) {
        let (key, value) = record.unwrap();
        assert!(![key, value].concat().windows(name.len()).any(|bytes| bytes == name.as_bytes()));
    }
}

#[test]
fn metadata_stays_with_its_event_and_a_repeat_may_have_other() {
    let mut store = with_log();
    for metadata in ["first", "second"] {
        let (events, metadata) =
            (vec![event("4"), event("5")], vec![metadata.into(), Bytes::new()]);
        let append =
            Action::AppendWithMetadata { stream: "a".into(), expected: Some(3), events, metadata };
        assert_eq!(apply(&mut store, on("log", append)), receipt(5, "7-5"));
        move_log(&mut store, true);
    }
    let all =
        Action::EventsWithMetadata { stream: "a".into(), from: 3, count: 9, is_reversed: false };
    let metadata =
        items(apply(&mut store, on("log", all))).into_iter().map(|event| items(event).remove(5));
    assert!(metadata.eq(["", "first", ""].map(text)));
    assert_eq!(items(items(apply(&mut store, on("log", read("a", 4, 1)))).remove(0)).len(), 5);
}
