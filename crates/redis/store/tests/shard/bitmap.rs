//! Strings that are stored in pages: beside a plain model, and what becomes of their records.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_engine::{AnyEngine, Engine, View};
use quorate_redis::bitmap::{Access, Action, BitRange, Bitmap, IntegerType, Operator, Overflow};
use quorate_redis::command::{Expiry, UnixMillis, VALUE_BYTES_MAX};
use quorate_redis::dump::{Dump, Existing};
use quorate_redis::extended::Extended;
use quorate_redis::wire::{decode_command, encode_command};
use quorate_redis::{Command, Refusal, Reply, SlotRange, Store, StoreLevel};

const PAGE_BYTES: usize = 4096;
const LAST_BIT: usize = u32::MAX as usize;

/// Applies a command as a replica gets it.
#[track_caller]
fn apply(store: &mut Store, command: Command) -> Reply {
    let command = decode_command(encode_command(&command)).expect("it comes back");
    store.apply(UnixMillis(1), command).expect("the engine can be read")
}

fn key() -> Bytes {
    "bits".into()
}

fn set_bit(offset: usize, bit: bool) -> Command {
    let action = Action::Set { value: bit.into(), overflow: Overflow::Wrap };
    let accesses = vec![Access { offset: offset as u64, integer: IntegerType::BIT, action }];
    Extended::Bitmap(Bitmap::Fields { key: key(), accesses }).into()
}

fn count(key: Bytes) -> Command {
    Extended::Bitmap(Bitmap::Count { key, range: BitRange::default() }).into()
}

/// The lengths of all records that the engine holds.
fn records(mut store: Store) -> Vec<usize> {
    store.commit();
    let view = store.into_engine().view();
    view.scan(..).map(|record| record.expect("memory can be read").1.len()).collect()
}

/// A byte near the beginning of a page.
fn place() -> impl Strategy<Value = usize> {
    (0..7_usize, 0..6_usize).prop_map(|(page, byte)| (page * PAGE_BYTES + byte).saturating_sub(3))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_paged_string_is_as_a_vector(
        steps in prop::collection::vec((0..4, place(), place(), any::<u8>()), 1..20),
    ) {
        let (mut store, mut model) = (Store::in_memory(), Vec::<u8>::new());
        for (kind, at, other, byte) in steps {
            let part = Bytes::from(vec![(byte % 3).wrapping_neg(); other % 5000 + 1]);
            let command = match kind {
                0 => {
                    model.extend_from_slice(&part);
                    Command::Append { key: key(), value: part }
                }
                1 => {
                    model.resize(model.len().max(at + part.len()), 0);
                    model[at..at + part.len()].copy_from_slice(&part);
                    Command::SetRange { key: key(), offset: at as u64, value: part }
                }
                _ => {
                    let (bit, is_set) = (byte % 8, kind == 2);
                    model.resize(model.len().max(at + 1), 0);
                    model[at] = model[at] & !(0x80 >> bit) | u8::from(is_set) << (7 - bit);
                    set_bit(8 * at + usize::from(bit), is_set)
                }
            };
            apply(&mut store, command);
            let read = Command::GetRange { key: key(), start: other as i64, end: -1 };
            let expected = Bytes::copy_from_slice(model.get(other..).unwrap_or_default());
            prop_assert!(apply(&mut store, read) == Reply::Value(expected));
            let (start, end) = (8 * at.min(other) + 3, 8 * at.max(other) + 5);
            let range = BitRange { start: start as i64, end: Some(end as i64), is_in_bits: true };
            for bit in [false, true] {
                let mut offsets = start..=end.min(8 * model.len() - 1);
                let first = offsets.find(|at| (model[at / 8] & 0x80 >> (at % 8) != 0) == bit);
                let find = Extended::Bitmap(Bitmap::Find { key: key(), bit, range }).into();
                prop_assert_eq!(apply(&mut store, find), Reply::Integer(first.map_or(-1, |at| at as i64)));
            }
        }
        let ones = model.iter().map(|byte| i64::from(byte.count_ones())).sum();
        prop_assert_eq!(apply(&mut store, count(key())), Reply::Integer(ones));
        let all = apply(&mut store, Command::Get { key: key() });
        prop_assert!(all == Reply::Value(model.into()));
    }
}

#[test]
fn the_last_bit_of_the_longest_string_takes_one_page() {
    let mut store = Store::in_memory();
    apply(&mut store, set_bit(LAST_BIT, true));
    let beyond = apply(&mut store, set_bit(LAST_BIT + 1, true));
    assert_eq!(beyond, Reply::Refused(Refusal::ValueTooLong));
    let length = apply(&mut store, Command::Length { key: key() });
    assert_eq!(length, Reply::Integer(1 << 29));
    assert!(records(store).iter().sum::<usize>() < PAGE_BYTES / 8);
}

#[test]
fn a_watch_sees_a_bit_that_has_changed_and_no_other() {
    let mut store = Store::in_memory();
    let mut version_after = |offset, bit| {
        apply(&mut store, set_bit(offset, bit));
        apply(&mut store, Command::Version { key: key() })
    };
    let first = version_after(LAST_BIT, true);
    assert_eq!(version_after(5, false), first);
    assert_ne!(version_after(5, true), first);
}

#[test]
fn pages_go_with_their_key_and_into_snapshots() {
    let mut store = Store::in_memory();
    (0..100).for_each(|page| _ = apply(&mut store, set_bit(8 * PAGE_BYTES * page, true)));
    let (copy, moved) = (Bytes::from("copy"), Bytes::from("moved"));
    apply(&mut store, Command::Copy { from: key(), to: copy.clone(), replace: false });
    apply(&mut store, set_bit(1, true));
    apply(&mut store, Command::Rename { from: key(), to: moved.clone(), only_if_missing: false });

    let mut other = Store::in_memory();
    let mut writer = other.import().expect("memory can be written");
    let mut reader = store.snapshot(4096).expect("memory can be read");
    while let Some(chunk) = reader.read().expect("memory can be read") {
        writer.add(&chunk).expect("the chunk is whole");
    }
    other.adopt(writer).expect("the snapshot is whole");
    assert_eq!(apply(&mut other, count(copy.clone())), Reply::Integer(100));
    assert_eq!(apply(&mut other, count(moved.clone())), Reply::Integer(101));

    apply(&mut other, Command::Delete { keys: vec![copy, moved] });
    apply(&mut other, Command::Tick);
    assert_eq!(records(other).len(), records(Store::in_memory()).len());
}

fn combine(operator: Operator, to: &'static str, from: Vec<Bytes>) -> Command {
    Extended::Bitmap(Bitmap::Combine { operator, to: to.into(), from }).into()
}

fn restore(payload: &Bytes, existing: Existing) -> Command {
    Dump::Restore { key: key(), payload: payload.clone(), expiry: Expiry::Never, existing }.into()
}

/// The payloads of all parts of the bitmap.
fn parts(store: &mut Store) -> Vec<Bytes> {
    let (mut payloads, mut next) = (Vec::new(), Reply::Value(Bytes::new()));
    while let Reply::Value(from) = next {
        let Reply::List(part) = apply(store, Dump::Part { key: key(), from }.into()) else {
            panic!("the bitmap is there")
        };
        let [.., Reply::Value(payload), rest] = &part[..] else { panic!("{part:?}") };
        payloads.push(payload.clone());
        next = rest.clone();
    }
    payloads
}

#[test]
fn the_old_limits_and_records_hold_until_the_level_is_raised() {
    let mut store = Store::open(AnyEngine::in_memory()).unwrap();
    store.own(&[SlotRange::ALL]).unwrap();
    apply(&mut store, Command::RaiseLevel(StoreLevel::ShardWide));
    apply(&mut store, set_bit(8 * VALUE_BYTES_MAX - 1, true));
    let mut newer = Store::in_memory();
    apply(&mut newer, set_bit(1 << 20, true));
    let cases = [
        (combine(Operator::Xor, "to", vec![key(); 17]), Refusal::TooManyBytes),
        (set_bit(8 * VALUE_BYTES_MAX, true), Refusal::ValueTooLong),
        (restore(&parts(&mut newer)[0], Existing::Extend), Refusal::PayloadFormat),
    ];
    for (command, refusal) in cases.clone() {
        assert_eq!(apply(&mut store, command), Reply::Refused(refusal));
    }
    apply(&mut store, Command::RaiseLevel(StoreLevel::CrossShard));
    for (command, _) in cases {
        assert!(!matches!(apply(&mut store, command), Reply::Refused(_)));
    }
    assert_eq!(apply(&mut store, count(key())), Reply::Integer(3));
    assert!(records(store).contains(&PAGE_BYTES));
}

#[test]
fn the_longest_bitmaps_cost_only_their_stored_pages() {
    let mut store = Store::in_memory();
    apply(&mut store, Command::Batch(vec![set_bit(LAST_BIT, true), set_bit(7, true)]));
    apply(&mut store, Command::Rename { from: key(), to: "other".into(), only_if_missing: false });
    apply(&mut store, Command::Batch(vec![set_bit(LAST_BIT, true), set_bit(1 << 31, true)]));
    for (operator, ones) in [(Operator::And, 1), (Operator::Or, 3), (Operator::Xor, 2)] {
        let mut commands = vec![count("to".into()); 100];
        commands[0] = combine(operator, "to", vec![key(), "other".into()]);
        let mut replies = vec![Reply::Integer(ones); 100];
        replies[0] = Reply::Integer(1 << 29);
        assert_eq!(apply(&mut store, Command::Transaction(commands)), Reply::List(replies));
    }
    for (command, refusal) in [
        (combine(Operator::Not, "bits", vec![key()]), Refusal::OverBudget),
        (Command::GetAndDelete { key: key() }, Refusal::AnswerTooLong),
        (Command::GetRange { key: key(), start: 0, end: -1 }, Refusal::AnswerTooLong),
    ] {
        assert_eq!(apply(&mut store, command), Reply::Refused(refusal));
    }
    assert_eq!(apply(&mut store, count(key())), Reply::Integer(2));
}

#[test]
fn a_long_bitmap_is_put_together_from_its_parts() {
    let (mut store, mut other) = (Store::in_memory(), Store::in_memory());
    apply(&mut store, Command::Batch(vec![set_bit(LAST_BIT, false), set_bit(1 << 31, true)]));
    assert!(parts(&mut store).concat().len() < 40);
    apply(
        &mut store,
        Command::SetRange { key: key(), offset: 99_999_999, value: vec![1; 5 << 20].into() },
    );
    apply(&mut other, set_bit(3, true));
    let payloads = parts(&mut store);
    let [first, second] = &payloads[..] else { panic!("{} parts", payloads.len()) };
    apply(
        &mut other,
        Command::Transaction(vec![
            restore(first, Existing::Replace),
            restore(second, Existing::Extend),
        ]),
    );
    assert_eq!(apply(&mut other, count(key())), Reply::Integer((5 << 20) + 1));
    assert_eq!(apply(&mut other, Command::Length { key: key() }), Reply::Integer(1 << 29));
    assert!(parts(&mut other) == payloads);
}

/// A store whose bitmap has one bit at the end of each of so many pages.
fn with_sparse_pages(pages: usize) -> Store {
    let mut store = Store::in_memory();
    for page in 1..=pages {
        apply(&mut store, set_bit(8 * PAGE_BYTES * page - 1, true));
    }
    store
}

#[test]
fn sparse_pages_count_as_the_bytes_that_they_decode_to() {
    let mut store = with_sparse_pages(8000);
    assert_eq!(store.read_briefly(UnixMillis(1), &count(key())), Ok(None));
    assert_eq!(
        apply(&mut store, Command::Transaction(vec![set_bit(0, true), count(key())])),
        Reply::Refused(Refusal::Slow)
    );
    let union = Bitmap::Combine { operator: Operator::Or, to: key(), from: vec![key(); 9] };
    assert_eq!(
        apply(&mut store, Extended::Bitmap(union).into()),
        Reply::Refused(Refusal::TooManyBytes)
    );
}
