//! The guarantees, as checks of what clients have recorded. They compare revisions and the order of events, never durations.

use std::collections::BTreeMap;

use quorate_check::register::{PerKey, Register, RegisterInput, RegisterOutput, StartingAt};
use quorate_check::{ClientId, History, Verdict};

/// A client has held something from one revision to another: it made a fenced write at both.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tenure {
    pub(super) token: i64,
    pub(super) first: i64,
    pub(super) last: i64,
}

/// What a participant of a barrier notes: `Arrives` and `Finishes` before its calls, the others after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Arrives,
    Passed,
    Finishes,
    Left,
}

/// A read or an acknowledged write through a client with a cache. The values of a key only rise.
#[derive(Clone, Copy, Debug)]
pub(super) struct Access {
    pub(super) cache: usize,
    pub(super) key: u64,
    pub(super) value: u64,
    pub(super) is_write: bool,
    pub(super) began: u64,
    pub(super) ended: u64,
}

/// A missing key counts as 0, and a deletion as a write of 0.
pub(super) type Registers = History<(usize, RegisterInput), RegisterOutput>;

/// At no revision are there more holders than permits.
pub(super) fn at_most(permits: usize, tenures: &[Tenure]) -> Result<(), String> {
    let mut tenures = tenures.to_vec();
    tenures.sort_by_key(|tenure| tenure.first);
    let mut holders: Vec<Tenure> = Vec::new();
    for tenure in tenures {
        holders.retain(|holder| holder.last > tenure.first);
        holders.push(tenure);
        if holders.len() > permits {
            return Err(format!("too many holders: {holders:?}"));
        }
    }
    Ok(())
}

/// There is one holder at a time, with a larger token than the one before.
pub(super) fn exclusive(tenures: &[Tenure]) -> Result<(), String> {
    at_most(1, tenures)?;
    let tokens = BTreeMap::from_iter(tenures.iter().map(|tenure| (tenure.first, tenure.token)));
    match tokens.values().is_sorted_by(|earlier, later| earlier < later) {
        true => Ok(()),
        false => Err(format!("tokens do not rise: {tokens:?}")),
    }
}

/// An observer sees leaders in the order of their tokens.
pub(super) fn in_order(observed: &[i64]) -> Result<(), String> {
    if observed.is_sorted() { Ok(()) } else { Err(format!("an old leader returned: {observed:?}")) }
}

/// In each round, participants pass only after all have arrived, and leave only after all have finished. All of them leave.
pub(super) fn together(count: usize, stages: &[(u64, Stage)]) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for &(round, stage) in stages {
        let awaited = match stage {
            Stage::Passed => Some(Stage::Arrives),
            Stage::Left => Some(Stage::Finishes),
            Stage::Arrives | Stage::Finishes => None,
        };
        if awaited.is_some_and(|awaited| seen.get(&(round, awaited)) != Some(&count)) {
            return Err(format!("{stage:?} early in round {round}"));
        }
        *seen.entry((round, stage)).or_default() += 1;
    }
    match stages.iter().find(|(round, _)| seen.get(&(*round, Stage::Left)) != Some(&count)) {
        Some((round, _)) => Err(format!("not all have left round {round}")),
        None => Ok(()),
    }
}

/// No read of a cache is older than a read or a write through it that had ended before. Each cache ends with the last value.
pub(super) fn coherent(accesses: &[Access]) -> Result<(), String> {
    let events =
        accesses.iter().flat_map(|access| [(access.began, access), (access.ended, access)]);
    let mut newest: BTreeMap<(usize, u64), &Access> = BTreeMap::new();
    for (time, access) in BTreeMap::from_iter(events) {
        let known = newest.get(&(access.cache, access.key));
        if time == access.ended {
            if known.is_none_or(|known| known.value < access.value) {
                newest.insert((access.cache, access.key), access);
            }
        } else if let Some(known) = known.filter(|known| known.value > access.value) {
            let fault = if known.is_write { "misses its own write" } else { "goes back" };
            return Err(format!("{access:?} {fault}: {known:?}"));
        }
    }
    let last =
        accesses.iter().filter(|it| it.is_write).max_by_key(|it| it.ended).ok_or("no write")?;
    let is_stale = |cache| newest.get(&(cache, last.key)).is_none_or(|it| it.value < last.value);
    match newest.keys().find(|(cache, _)| is_stale(*cache)) {
        Some((cache, _)) => Err(format!("cache {cache} never converges to {last:?}")),
        None => Ok(()),
    }
}

/// Each write has a value of its own, so one that takes effect twice around another is a violation.
pub(super) fn linearizable(history: &Registers) -> Result<(), String> {
    match quorate_check::check(&PerKey::new(StartingAt::new(Register, Some(0))), history) {
        Verdict::Linearizable { .. } => Ok(()),
        Verdict::Violation(counterexample) => Err(format!("not linearizable: {counterexample}")),
        Verdict::Undecided { steps } => Err(format!("undecided after {steps} steps")),
    }
}

#[track_caller]
pub(super) fn assert_finds(fault: &str, verdict: Result<(), String>) {
    assert!(verdict.as_ref().is_err_and(|found| found.contains(fault)), "{verdict:?}");
}

#[test]
fn the_checks_of_holders_find_wrong_histories() {
    let held = |token, first, last| Tenure { token, first, last };
    assert_eq!(exclusive(&[held(1, 5, 6), held(2, 7, 8)]), Ok(()));
    assert_finds("too many", exclusive(&[held(1, 5, 8), held(2, 6, 7)]));
    assert_finds("do not rise", exclusive(&[held(2, 5, 6), held(1, 7, 8)]));
    assert_finds("do not rise", exclusive(&[held(2, 5, 6), held(2, 7, 8)]));
    assert_eq!(at_most(2, &[held(1, 4, 9), held(2, 5, 6), held(3, 7, 8)]), Ok(()));
    assert_finds("too many", at_most(2, &[held(1, 4, 9), held(2, 5, 7), held(3, 6, 8)]));
    assert_finds("old leader", in_order(&[3, 5, 3]));
}

#[test]
fn the_check_of_a_barrier_finds_wrong_histories() {
    use Stage::{Arrives as A, Finishes as F, Left as L, Passed as P};
    let round = |stages: &[Stage]| together(2, &Vec::from_iter(stages.iter().map(|it| (0, *it))));
    assert_eq!(round(&[A, A, P, F, P, F, L, L]), Ok(()));
    assert_finds("Passed early", round(&[A, P, A, F, P, F, L, L]));
    assert_finds("Left early", round(&[A, A, P, F, L, P, F, L]));
    assert_finds("not all have left", round(&[A, A, P, F]));
}

#[test]
fn the_check_of_caches_finds_wrong_histories() {
    // Cache 0 writes 1 and 2. Then come reads, as cache and value.
    let after_writes = |reads: &[(usize, u64)]| {
        let access = |(at, &(cache, value)): (u64, &(usize, u64))| Access {
            cache,
            key: 0,
            value,
            is_write: at < 2,
            began: 2 * at,
            ended: 2 * at + 1,
        };
        coherent(&Vec::from_iter((0..).zip([(0, 1), (0, 2)].iter().chain(reads)).map(access)))
    };
    assert_eq!(after_writes(&[(0, 2), (1, 0), (1, 1), (1, 2)]), Ok(()));
    assert_finds("misses its own write", after_writes(&[(0, 1)]));
    assert_finds("goes back", after_writes(&[(1, 2), (1, 1), (1, 2)]));
    assert_finds("never converges", after_writes(&[(1, 1), (1, 1)]));
}

#[test]
fn the_check_of_keys_finds_a_repeated_write() {
    let mut history = Registers::new();
    history.invoke(ClientId(0), (0, RegisterInput::Write(1)), 0);
    let read = |value| (RegisterInput::Read, RegisterOutput::Value(Some(value)));
    let write = (RegisterInput::Write(2), RegisterOutput::Written);
    for (at, (input, output)) in (1..).zip([read(1), write, read(1)]) {
        assert_eq!(linearizable(&history), Ok(()));
        let operation = history.invoke(ClientId(1), (0, input), 2 * at);
        history.complete(operation, output, 2 * at + 1);
    }
    assert_finds("not linearizable", linearizable(&history));
}
