//! Locks, leases on missing keys and rate limits, at times that the tests choose.

use std::num::NonZeroU32;

use proptest::prelude::*;
use quorate_engine::AnyEngine;
use quorate_redis::command::{Expiry, ONLY_LIVE, UnixMillis};
use quorate_redis::extended::Extended;
use quorate_redis::lock::Lock;
use quorate_redis::rate_limit::{Algorithm, RateLimit};
use quorate_redis::slot::Position;
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, Store, wire};

const KEY: &str = "key";
const YES: Reply = Reply::Integer(1);
const NO: Reply = Reply::Integer(0);

fn apply(store: &mut Store, now: u64, command: Command) -> Reply {
    let command = wire::decode_command(wire::encode_command(&command)).expect("it comes back");
    store.apply(UnixMillis(now), command).expect("memory can be read")
}

fn ask(store: &mut Store, now: u64, command: Lock) -> Reply {
    apply(store, now, Extended::Lock(command).into())
}

fn acquire(store: &mut Store, now: u64, owner: &'static str) -> Option<u64> {
    match ask(store, now, Lock::Acquire { key: KEY.into(), owner: owner.into(), ms: 10 }) {
        Reply::Integer(token) => Some(token as u64),
        _ => None,
    }
}

fn lease(store: &mut Store, now: u64) -> u64 {
    let reply = ask(store, now, Lock::Lease { key: KEY.into(), ms: 10 });
    let Reply::List(parts) = &reply else { panic!("there is no lease, but {reply:?}") };
    let [Reply::Integer(token)] = parts[..] else { panic!("{reply:?} has no token") };
    token as u64
}

fn fill(store: &mut Store, now: u64, token: u64) -> Reply {
    let (key, value) = (KEY.into(), "loaded".into());
    ask(store, now, Lock::Fill { key, token, value, expiry: Expiry::Never })
}

fn delete() -> Command {
    Command::Delete { keys: vec![KEY.into()] }
}

fn flush() -> Command {
    let from = Position::before_slot(Slot::FIRST);
    Command::Clear { from, upto: Slot::LAST, limit: 100 | ONLY_LIVE }
}

/// The new shard of a split.
fn split_off(store: &mut Store) -> Store {
    let slot = Slot::of(KEY.as_bytes());
    let mut copy = store.copy(&[SlotRange { first: slot, last: slot }], (0, b""), 1 << 10).unwrap();
    let mut child = Store::open(AnyEngine::in_memory()).unwrap();
    let mut writer = child.import().unwrap();
    while let Some(chunk) = copy.read().unwrap() {
        writer.add(&chunk).unwrap();
    }
    child.adopt(writer).unwrap();
    child
}

#[test]
fn a_look_at_an_ended_lease_waits_for_the_log() {
    let mut store = Store::in_memory();
    lease(&mut store, 1);
    let peek = Extended::Lock(Lock::Peek { key: KEY.into() }).into();
    assert_eq!([10, 11].map(|at| store.may_see_expiry(UnixMillis(at), &peek)), [false, true]);
}

#[test]
fn tokens_rise_however_a_lock_was_lost() {
    let mut store = Store::in_memory();
    let mut tokens = vec![acquire(&mut store, 1, "a"), acquire(&mut store, 11, "a")];
    for command in [delete(), flush()] {
        apply(&mut store, 11, command);
        tokens.push(acquire(&mut store, 11, "b"));
    }
    apply(&mut store, 11, delete());
    let mut child = split_off(&mut store);
    tokens.push(acquire(&mut child, 11, "a"));
    child.commit();
    let mut restarted = Store::open(child.into_engine()).unwrap();
    assert_eq!(acquire(&mut restarted, 20, "b"), None);
    tokens.push(acquire(&mut restarted, 21, "b"));
    assert!(tokens[0].is_some() && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
fn commands_that_are_repeated_or_late_do_no_harm() {
    let store = &mut Store::in_memory();
    let old = acquire(store, 1, "a").unwrap();
    assert_eq!(acquire(store, 5, "a"), Some(old));
    assert_eq!(ask(store, 6, Lock::Extend { key: KEY.into(), token: old, ms: 1 }), YES);
    assert_eq!(acquire(store, 14, "b"), None);
    let new = acquire(store, 15, "a").unwrap();
    let set = |token| {
        let (lock, key, value) = (KEY.into(), "{key}data".into(), "value".into());
        Lock::SetFenced { lock, token, key, value, expiry: Expiry::Never }
    };
    assert_eq!(ask(store, 15, Lock::Release { key: KEY.into(), token: old }), NO);
    assert_eq!(ask(store, 15, Lock::Extend { key: KEY.into(), token: old, ms: 99 }), NO);
    assert_eq!(ask(store, 15, set(old)), NO);
    assert_eq!(apply(store, 15, Command::Get { key: "{key}data".into() }), Reply::Missing);
    assert_eq!(ask(store, 24, set(new)), YES);
    assert_eq!(ask(store, 25, set(new)), NO);
    let other = ask(store, 25, Lock::Holder { key: "{key}data".into() });
    assert_eq!(other, Reply::Refused(Refusal::WrongType));
}

#[test]
fn a_write_of_the_key_ends_its_lease() {
    let set =
        Command::SetMany { pairs: vec![(KEY.into(), "new".into())], only_if_none_exists: true };
    for write in [delete(), flush(), set] {
        let store = &mut Store::in_memory();
        let token = lease(store, 1);
        assert_eq!(apply(store, 2, Command::Exists { keys: vec![KEY.into()] }), NO);
        assert_eq!(ask(store, 3, Lock::Lease { key: KEY.into(), ms: 99 }), Reply::Integer(8));
        apply(store, 4, write);
        assert_eq!(fill(store, 5, token), NO);
    }
}

#[test]
fn a_lease_moves_with_its_slot_and_ends_by_itself() {
    let store = &mut Store::in_memory();
    let first = lease(store, 1);
    apply(store, 11, Command::Tick);
    assert_eq!(store.keys(), 0);
    let second = lease(store, 11);
    let store = &mut split_off(store);
    assert_eq!((fill(store, 12, first), fill(store, 12, second)), (NO, YES));
    assert_eq!(ask(store, 99, Lock::Peek { key: KEY.into() }), Reply::Value("loaded".into()));
}

fn limit(store: &mut Store, now: u64, limit: u32, cost: u32, algorithm: Algorithm) -> [u64; 3] {
    let request = RateLimit { key: KEY.into(), limit, cost, algorithm };
    let Reply::List(numbers) = apply(store, now, Extended::RateLimit(request).into()) else {
        panic!("a decision is a list");
    };
    [0, 1, 2].map(|at| if let Reply::Integer(number) = numbers[at] { number as u64 } else { 0 })
}

fn requests() -> impl Strategy<Value = Vec<(u64, u32)>> {
    prop::collection::vec((prop_oneof![9 => 0..3_u64, 1 => 0..70_u64], 0..6_u32), 1..150)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_window_allows_exactly_its_limit(most in 5..90_u32, requests in requests()) {
        let window = Algorithm::Window { window_ms: NonZeroU32::new(60).unwrap() };
        let (mut store, mut now, mut allowed) = (Store::in_memory(), 1, Vec::new());
        for (pause, cost) in requests {
            now += pause;
            let left = |at: u64| {
                let inside = allowed.iter().filter(|(time, _)| time + 60 > at);
                most - inside.map(|(_, cost)| cost).sum::<u32>()
            };
            let wait = (0..).find(|wait| left(now + wait) >= cost).unwrap();
            let remaining = left(now) - if wait == 0 { cost } else { 0 };
            let expected = [u64::from(wait == 0), remaining.into(), wait];
            prop_assert_eq!(limit(&mut store, now, most, cost, window), expected);
            allowed.extend((wait == 0).then_some((now, cost)));
        }
        apply(&mut store, now + 60, Command::Tick);
        prop_assert_eq!(store.keys(), 0);
    }

    #[test]
    fn a_bucket_loses_no_fraction_of_a_token(refill in 1..20_u32, requests in requests()) {
        let [rate, period_ms] = [refill, 7].map(|number| NonZeroU32::new(number).unwrap());
        let bucket = Algorithm::Bucket { refill: rate, period_ms };
        // The level is in sevenths of a token.
        let (mut store, mut now, mut level) = (Store::in_memory(), 1, 70);
        for (pause, cost) in requests {
            now += pause;
            level = 70.min(level + pause as u32 * refill);
            let wait = (0..).find(|wait| level + wait * refill >= 7 * cost).unwrap();
            level -= if wait == 0 { 7 * cost } else { 0 };
            let expected = [u32::from(wait == 0), level / 7, wait].map(u64::from);
            prop_assert_eq!(limit(&mut store, now, 10, cost, bucket), expected);
        }
        apply(&mut store, now + 70, Command::Tick);
        prop_assert_eq!(store.keys(), 0);
    }
}

#[test]
fn the_largest_numbers_do_not_overflow() {
    let (most, store) = (u32::MAX, &mut Store::in_memory());
    let slow = Algorithm::Bucket { refill: NonZeroU32::MIN, period_ms: NonZeroU32::MAX };
    assert_eq!(limit(store, 1, most, most, slow), [1, 0, 0]);
    assert_eq!(limit(store, 1, most, most, slow), [0, 0, i64::MAX as u64]);
    let fast = Algorithm::Bucket { refill: NonZeroU32::MAX, period_ms: NonZeroU32::MIN };
    assert_eq!(limit(store, 1, 5, 1, fast), [0, 0, 1]);
}
