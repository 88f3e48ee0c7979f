//! Transactions and deletions that are prepared before they go through the log.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use quorate_kv::error::Error;
use quorate_kv::request::*;
use quorate_kv::store::{
    Allowance, Findings, GUARD_BYTES_MAX, Judgement, Store, answer_of_guarded, answer_of_narrowed,
};
use quorate_kv::wire;

use crate::arbitrary::{any_command, any_compare, any_range, any_txn};
use crate::ask::*;

/// With this, a condition is long if its range has a key.
const NOTHING: Allowance = Allowance { keys: 0, bytes: usize::MAX };

fn findings(store: &mut Store, txn: &TxnRequest, earlier: &Findings) -> Option<Findings> {
    match store.judge(txn, earlier, NOTHING).expect("it is in order") {
        Judgement::Long(prepared) => Some(prepared.compute().expect("nothing is damaged")),
        Judgement::Short | Judgement::Guarded(_) => None,
    }
}

/// The guarded transaction, if the findings can be brought up to date by passing so many keys.
fn guarded(store: &mut Store, txn: &TxnRequest, found: &Findings, keys: usize) -> TxnRequest {
    match store.judge(txn, found, Allowance { keys, ..NOTHING }).expect("it is in order") {
        Judgement::Guarded(guarded) => guarded,
        other => panic!("{other:?}"),
    }
}

/// Two stores that are given the same commands.
fn apply(stores: &mut [Store; 2], commands: &[Command]) {
    for command in commands {
        assert_eq!(stores[0].apply(command), stores[1].apply(command));
    }
}

proptest! {
    #![proptest_config(Config {
        cases: 6000,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..Config::default()
    })]

    #[test]
    fn a_guarded_transaction_does_what_the_original_would_or_nothing(
        before in vec(any_command(), 0..30),
        while_judged in vec(any_command(), 0..4),
        while_proposed in vec(any_command(), 0..3),
        (mut txn, more) in (any_txn(), vec(any_compare(), 1..3)),
        keys in prop::sample::select(vec![127, 1000]),
    ) {
        txn.compare.extend(more);
        let mut stores = [Store::in_memory(), Store::in_memory()];
        apply(&mut stores, &before);
        let Some(found) = findings(&mut stores[0], &txn, &Findings::default()) else { return Ok(()) };
        apply(&mut stores, &while_judged);
        let first = guarded(&mut stores[0], &txn, &found, keys);
        apply(&mut stores, &while_proposed);
        let [store, other] = &mut stores;
        let mut answer = store.txn(first).map(answer_of_guarded);
        if answer == Ok(None) {
            prop_assert!(!while_proposed.is_empty(), "nothing has changed");
            prop_assert_eq!(store.digest(), other.digest(), "it did something");
            let second = guarded(store, &txn, &found, keys);
            answer = store.txn(second).map(answer_of_guarded);
        }
        prop_assert_eq!(answer, other.txn(txn).map(Some));
        prop_assert_eq!(store.digest(), other.digest());
    }

    #[test]
    fn a_narrowed_deletion_does_what_the_original_would(
        before in vec(any_command(), 0..30),
        (earlier, range, prev_kv) in (any_range(), any_range(), any::<bool>()),
        meanwhile in vec(any_command(), 0..4),
    ) {
        let mut stores = [Store::in_memory(), Store::in_memory()];
        apply(&mut stores, &before);
        stores[0].write_deletions_later(0);
        apply(&mut stores, &[Command::DeleteRange(delete(earlier))]);
        let request = DeleteRangeRequest { range, prev_kv };
        let Some(prepared) = stores[0].prepare_deletion(&request, NOTHING) else { return Ok(()) };
        apply(&mut stores, &meanwhile);
        let [store, other] = &mut stores;
        let answer = store.txn(prepared.narrow().expect("nothing is damaged"));
        prop_assert_eq!(answer.map(answer_of_narrowed), other.apply(&Command::DeleteRange(request)));
        prop_assert_eq!(store.digest(), other.digest());
    }
}

fn writes_if(compare: Vec<Compare>) -> TxnRequest {
    TxnRequest { compare, ..always(vec![Operation::Put(put("written", "v"))]) }
}

fn is_not_2(range: KeyRange) -> Compare {
    compare(range, Relation::NotEqual, CompareTarget::Value(bytes("2")))
}

fn is_short(store: &mut Store, txn: &TxnRequest, keys: usize) -> bool {
    let judgement = store.judge(txn, &Findings::default(), Allowance { keys, ..NOTHING });
    matches!(judgement, Ok(Judgement::Short))
}

#[test]
fn only_conditions_over_many_keys_are_long_whether_they_are_reached_now_or_not() {
    let store = &mut store_with(&["a=1", "b=1", "c=1"]);
    let values = writes_if(vec![is_not_2(from("a"))]);
    assert!(!is_short(store, &values, 2) && is_short(store, &values, 3));
    let unreached = TxnRequest { failure: vec![Operation::Txn(values)], ..always(Vec::new()) };
    assert!(!is_short(store, &unreached, 2) && is_short(store, &unreached, 3));
    let first_fails = compare(from("a"), Relation::Equal, CompareTarget::Value(bytes("2")));
    assert!(is_short(store, &writes_if(vec![first_fails]), 1));
    let any_key = compare(from("a"), Relation::Greater, CompareTarget::Version(0));
    assert!(is_short(store, &writes_if(vec![any_key]), 1));
    assert!(is_short(store, &writes_if(vec![is_not_2(key("a"))]), 0));
}

#[test]
fn a_guarded_transaction_passes_no_keys_and_names_all_that_the_original_names() {
    let store = &mut store_with(&["a=1", "b=1", "c=1"]);
    let failure = vec![Operation::DeleteRange(delete(key("secret")))];
    let txn = TxnRequest { failure, ..writes_if(vec![is_not_2(from("a")); 100]) };
    let found = findings(store, &txn, &Findings::default()).expect("it is long");
    let entry = guarded(store, &txn, &found, 100);
    assert!(is_short(store, &entry, 0), "{entry:?}");
    assert_eq!(entry.compare.len(), 2, "equal guards stand once");
    let [Operation::Txn(inner)] = &entry.success[..] else { panic!("{entry:?}") };
    assert_eq!((&inner.success, &inner.failure), (&txn.success, &txn.failure));
    assert!(inner.compare.iter().all(|compare| compare.range == from("a")));
}

#[test]
fn only_a_write_to_the_range_of_a_long_condition_has_the_transaction_proposed_again() {
    let puts: Vec<String> = (0..200).map(|number| format!("a{number}=1")).collect();
    let puts: Vec<&str> = puts.iter().map(String::as_str).chain(["small=1"]).collect();
    let store = &mut store_with(&puts);
    let txn = writes_if(vec![is_not_2(between("a", "d")), is_not_2(between("s", "t"))]);
    let found = match store.judge(&txn, &Findings::default(), Allowance { keys: 128, ..NOTHING }) {
        Ok(Judgement::Long(prepared)) => prepared.compute().expect("nothing is damaged"),
        other => panic!("{other:?}"),
    };
    let mut outcome_after = |name, value| {
        let entry = guarded(store, &txn, &found, 128);
        store.put(put(name, value)).expect("it is in order");
        answer_of_guarded(store.txn(entry).expect("it is in order")).map(|answer| answer.succeeded)
    };
    assert_eq!(outcome_after("other", "2"), Some(true));
    assert_eq!(outcome_after("small", "2"), Some(false));
    assert_eq!(outcome_after("small", "1"), Some(true));
    assert_eq!(outcome_after("b", "2"), None);
    assert_eq!(outcome_after("c", "2"), Some(false));

    let mut found = found;
    found.give_up_guards();
    assert_eq!(guarded(store, &txn, &found, 0), always(vec![Operation::Txn(txn)]));
}

#[test]
fn no_entry_is_deeper_or_much_longer_than_a_request_may_be() {
    let store = &mut store_with(&["a=1"]);
    let nest = |txn, _| always(vec![Operation::Txn(txn)]);
    let txn = (2..TXN_DEPTH_MAX).fold(writes_if(vec![is_not_2(from("a"))]), nest);
    let found = findings(store, &txn, &Findings::default()).expect("it is long");
    let entry = Command::Txn(guarded(store, &txn, &found, 100));
    assert_eq!(wire::decode(wire::encode(&entry)), Ok(entry));
    let too_deep = store.judge(&nest(txn, 0), &Findings::default(), NOTHING);
    assert!(matches!(too_deep, Err(Error::Unsupported(_))), "{too_deep:?}");

    let long = "z".repeat(GUARD_BYTES_MAX / 32);
    let txn = writes_if((0..32).map(|n| is_not_2(between("a", &format!("{long}{n}")))).collect());
    let found = findings(store, &txn, &Findings::default()).expect("it is long");
    let too_long = store.judge(&txn, &found, Allowance { keys: 100, ..NOTHING });
    assert!(matches!(too_long, Err(Error::Unsupported(_))));
}
