//! Compares the tags that the decoder accepts with the list in `tags.txt`.

use bytes::Bytes;
use quorate_core::SortedSet;

use super::collection::Field;
use super::token::Reader;
use super::{WireError, command, decode_reply};
use crate::{
    StoreLevel, bitmap, collection, eviction, geo, message, rate_limit, sort, stream, task,
};

/// The highest released level, and the checksum of all tags up to it. Only a release changes these.
const RELEASED: (u8, u32) = (6, 2_528_244_553);

/// The bytes before the tag of each kind of command. A zero is an empty key or name.
const COMMANDS: [(&str, &[u8]); 27] = [
    ("command", &[]),
    ("collection", &[27]),
    ("named", &[27, 1, 2, 0]),
    ("hash", &[27, 2, 0]),
    ("sorted", &[27, 6, 0]),
    ("list", &[27, 8, 0]),
    ("family", &[31]),
    ("all-keys", &[31, 13]),
    ("bitmap", &[31, 1]),
    ("block", &[31, 15]),
    ("cardinality", &[31, 2]),
    ("cross-shard", &[31, 14]),
    ("step", &[31, 14, 1, 0, 0]),
    ("dump", &[31, 3]),
    ("eviction", &[31, 4]),
    ("field-expiry", &[31, 5]),
    ("geo", &[31, 6]),
    ("lock", &[31, 7]),
    ("message", &[31, 8]),
    ("script", &[31, 10]),
    ("sort", &[31, 11]),
    ("stream", &[31, 12]),
    ("stream-entries", &[31, 12, 1, 0]),
    ("stream-group", &[31, 12, 2, 0, 0]),
    ("task", &[31, 16]),
    ("statistics", &[31, 17]),
    ("capture", &[31, 32]),
];

type Accepts = fn(u8) -> bool;

/// The other enums on the wire.
const OPTIONS: &[(&str, Accepts)] = &[
    ("type", accepts::<crate::command::Kind>),
    ("expiry", accepts::<crate::command::Expiry>),
    ("set-condition", accepts::<crate::command::SetCondition>),
    ("level", accepts::<StoreLevel>),
    ("after-run", accepts::<crate::cross_shard::AfterRun>),
    ("record", accepts::<crate::cross_shard::Record>),
    ("part", accepts::<collection::Part>),
    ("span", accepts::<collection::Span>),
    ("combination", accepts::<collection::How>),
    ("aggregate", accepts::<collection::Aggregate>),
    ("combination-use", accepts::<collection::Then>),
    ("end", accepts::<collection::End>),
    ("bit-operator", accepts::<bitmap::Operator>),
    ("bit-action", accepts::<bitmap::Action>),
    ("bit-overflow", accepts::<bitmap::Overflow>),
    ("policy", accepts::<eviction::Policy>),
    ("geo-area", accepts::<geo::Area>),
    ("geo-centre", accepts::<geo::Centre>),
    ("geo-unit", accepts::<geo::Unit>),
    ("geo-order", accepts::<geo::Order>),
    ("geo-output", accepts::<geo::Output>),
    ("topic", accepts::<message::TopicKind>),
    ("event", accepts::<message::Event>),
    ("rate-limit", accepts::<rate_limit::Algorithm>),
    ("subsequence", accepts::<sort::Common>),
    ("lookup", accepts::<sort::Lookup>),
    ("stream-id", accepts::<stream::NewId>),
    ("stream-references", accepts::<stream::References>),
    ("stream-start", accepts::<stream::Start>),
    ("task-setting", accepts::<task::Setting>),
    ("task-start", accepts::<task::Start>),
    ("task-schedule", accepts::<task::Schedule>),
    ("task-state", accepts::<task::State>),
    ("task-wait", accepts::<task::Awaited>),
    ("task-action", accepts::<task::Action>),
    ("task-refusal", accepts::<task::TaskRefusal>),
    ("restore", |tag| is_known(decode(&[31, 3, 3, 0, 0, 0, tag]))),
    ("reply", |tag| is_known(decode_reply(vec![tag].into()))),
    ("refusal", |tag| is_known(decode_reply(vec![9, tag].into()))),
];

fn is_known<T>(decoded: Result<T, WireError>) -> bool {
    matches!(decoded, Ok(_) | Err(WireError::Truncated(_)))
}

fn accepts<T: Field>(tag: u8) -> bool {
    is_known(T::take(&mut Reader::new(vec![tag].into())))
}

fn decode(bytes: &[u8]) -> Result<crate::Command, WireError> {
    command::decode(&mut Reader::new(Bytes::copy_from_slice(bytes)), true)
}

/// The level of some command that begins with these bytes. Small numbers fill its fields.
fn level_of(start: &[u8]) -> u8 {
    let attempt = |seed: u32| {
        let filler = (0..96).map(|place| crc32c::crc32c_append(seed, &[place]) % 3);
        let bytes: Vec<u8> = start.iter().copied().chain(filler.map(|it| it as u8)).collect();
        decode(&bytes).ok().map(|command| command.level() as u8)
    };
    (0..100_000).filter_map(attempt).take(8).min().expect("small numbers are valid fields")
}

/// Each recorded tag with its level and its enum.
fn recorded() -> SortedSet<(u8, &'static str, u8)> {
    let mut all = SortedSet::new();
    let lines = include_str!("tags.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (first, last) = words[2].split_once('-').unwrap_or((words[2], words[2]));
        let [level, first, last] = [words[0], first, last].map(|it| it.parse::<u8>().unwrap());
        all.extend((first..=last).map(|tag| (level, words[1], tag)));
    }
    all
}

#[test]
fn every_tag_is_recorded_with_its_level() {
    let (recorded, mut found) = (recorded(), SortedSet::new());
    for tag in 0..=u8::MAX {
        for (name, prefix) in COMMANDS {
            let start = [prefix, &[tag]].concat();
            found.extend(is_known(decode(&start)).then(|| (level_of(&start), name, tag)));
        }
        for (name, _) in OPTIONS.iter().filter(|(_, accepts)| accepts(tag)) {
            let line = recorded.iter().find(|line| (line.1, line.2) == (*name, tag));
            found.insert(line.copied().unwrap_or((0, *name, tag)));
        }
    }
    let differences: Vec<_> = found.symmetric_difference(&recorded).collect();
    assert!(
        differences.is_empty(),
        "the code and tags.txt differ in (level, enum, tag): {differences:?}"
    );
}

#[test]
fn released_levels_keep_their_tags() {
    let released = recorded().into_iter().filter(|(level, ..)| *level <= RELEASED.0);
    let checksum = released.fold(0, |sum, (level, name, tag)| {
        crc32c::crc32c_append(sum, &[name.as_bytes(), &[level, tag]].concat())
    });
    assert_eq!(checksum, RELEASED.1, "released replicas halt at a new tag: give it a new level");
}
