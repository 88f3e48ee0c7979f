//! Root's ledger: conflicts, batches, reservations and the footprints of leases.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quorate_core::Mutants;
use quorate_engine::AnyEngine;
use quorate_kv::ledger::*;
use quorate_kv::request::*;
use quorate_kv::store::Store;
use quorate_kv::wire;

const LEASE: LeaseId = LeaseId(1);

fn root(level: Level, mutants: Mutants) -> Store {
    let mut store = open(AnyEngine::in_memory(), mutants);
    store
        .apply(&Command::RaiseLevel(RaiseLevelRequest { level, term: 1, kept: Default::default() }))
        .unwrap();
    route(&mut store, false);
    store
}

fn open(engine: AnyEngine, mutants: Mutants) -> Store {
    Store::open(engine, mutants).unwrap()
}

fn restarted(mut store: Store, mutants: Mutants) -> Store {
    store.commit();
    open(store.into_engine(), mutants)
}

fn change(root: &mut Store, command: LedgerCommand) -> Option<Response> {
    root.apply(&wire::decode(wire::encode(&Command::Ledger(command))).unwrap()).ok()
}

fn route(root: &mut Store, is_recovery: bool) {
    let (version, directory) = (root.directory_version() + 1, "some".into());
    let route = Route { version, directory, live: vec![1], is_recovery, ..Route::default() };
    change(root, LedgerCommand::Route(route)).unwrap();
}

fn grant(root: &mut Store, id: LeaseId) {
    root.apply(&Command::LeaseGrant(LeaseGrantRequest { id, ttl_seconds: 60 })).ok();
}

fn forget(root: &mut Store, floor: i64) {
    let applied = vec![Position { shard: 1, revision: floor }];
    change(root, LedgerCommand::Forget(Forget { floor, applied })).unwrap();
}

fn apply(root: &mut Store, batch: Batch) -> Vec<Verdict> {
    match change(root, LedgerCommand::Batch(Box::new(batch))) {
        Some(Response::Judged(verdicts)) => verdicts,
        other => panic!("{other:?}"),
    }
}

fn attempt(root: &mut Store, commit: Commit, holder: Option<Holder>) -> Verdict {
    apply(root, Batch { attempts: vec![Attempt::new(commit, holder, None)], ..Batch::default() })[0]
}

fn only(key: &str) -> Span {
    Span::of(&KeyRange::only(&key.to_owned().into()))
}

/// It compares some keys now, and puts others.
fn txn(root: &Store, compared: &[&str], put: &[&str], lease: LeaseId) -> Commit {
    let write = |key: &&str| Write { span: only(key), is_deletion: false, lease: Some(lease.0) };
    Commit {
        id: root.revision().0.to_be_bytes().to_vec().into(),
        seen: root.revision().0,
        auth_version: root.auth().version(),
        shards: vec![1],
        writes: put.iter().map(write).collect(),
        unchanged: compared.iter().copied().map(only).collect(),
        ..Commit::default()
    }
}

fn put(root: &mut Store, key: &str, lease: LeaseId, holder: Option<Holder>) -> Verdict {
    let commit = txn(root, &[], &[key], lease);
    attempt(root, commit, holder)
}

fn reserve(root: &mut Store, task: u64, reads: &str, writes: &str) -> Holder {
    let holder = Holder { node: 1, run: 1, task };
    let (reads, writes) = (Cover::of([only(reads)], 1), Cover::of([only(writes)], 1));
    let reservation = Reservation { holder, reads, writes, ..Reservation::default() };
    apply(root, Batch { reservations: vec![reservation], ..Batch::default() });
    holder
}

fn is_committed(verdict: Verdict) -> bool {
    matches!(verdict, Verdict::Committed(_))
}

/// A rule holds, and does not with its mutant.
fn holds_but_for(mutant: &'static str, rule: impl Fn(&mut Store) -> bool) {
    assert!(rule(&mut root(BATCHES, Mutants::NONE)));
    assert!(!rule(&mut root(BATCHES, Mutants::only(mutant))), "{mutant} is not caught");
}

#[test]
fn the_cost_of_a_commit_does_not_grow_with_the_writes_since_its_evaluation() {
    let mut root = root(BATCHES, Mutants::NONE);
    let evaluate = |number| {
        let keys: Vec<String> = (0..100).map(|key| format!("/{number}/{key}")).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        txn(&root, &keys, &keys, LeaseId(0))
    };
    for commit in (0..200).map(evaluate).collect::<Vec<_>>() {
        let before = root.ledger().unwrap().examined();
        assert!(is_committed(attempt(&mut root, commit, None)));
        assert!((100..=300).contains(&(root.ledger().unwrap().examined() - before)));
    }
}

#[test]
fn a_write_of_a_batch_is_judged_after_those_before_it() {
    holds_but_for("judges_a_batch_at_its_start", |root| {
        let commits = ["a", "a", "b"].map(|key| txn(root, &[key], &[key], LeaseId(0)));
        let attempts = commits.map(|commit| Attempt::new(commit, None, None)).to_vec();
        apply(root, Batch { attempts, ..Batch::default() })
            == [Verdict::Committed(Revision(2)), Verdict::Conflict, Verdict::Committed(Revision(3))]
    });
}

#[test]
fn a_write_that_its_shards_may_have_dropped_is_not_committed() {
    holds_but_for("commits_what_was_staged_below_the_floor", |root| {
        let staged = txn(root, &[], &["a"], LeaseId(0));
        put(root, "b", LeaseId(0), None);
        forget(root, 2);
        attempt(root, Commit { seen: 2, ..staged }, None) == Verdict::Conflict
    });
}

#[test]
fn a_holder_is_checked_for_conflicts_like_any_other() {
    holds_but_for("trusts_a_reservation", |root| {
        let holder = reserve(root, 1, "a", "b");
        let evaluated = txn(root, &["a"], &["b"], LeaseId(0));
        apply(root, Batch { released: vec![holder], ..Batch::default() });
        assert!(is_committed(put(root, "a", LeaseId(0), None)));
        attempt(root, evaluated, Some(holder)) == Verdict::Conflict
    });
}

#[test]
fn reservations_are_served_in_order_also_after_a_restart() {
    let mut root = root(BATCHES, Mutants::NONE);
    let (first, second) = (reserve(&mut root, 9, "a", "b"), reserve(&mut root, 2, "b", "a"));
    let apart = reserve(&mut root, 3, "c", "c");
    reserve(&mut root, first.task, "a", "b");
    let root = &mut restarted(root, Mutants::NONE);
    let awaited = [first, second, apart].map(|holder| root.ledger().unwrap().awaited_by(holder));
    assert_eq!(awaited, [None, Some(first), None]);
    assert_eq!(put(root, "a", LeaseId(0), Some(second)), Verdict::Blocked(first));
    assert_eq!(put(root, "b", LeaseId(0), None), Verdict::Blocked(second));
    assert!(is_committed(put(root, "b", LeaseId(0), Some(first))));
    assert!(is_committed(put(root, "a", LeaseId(0), Some(second))));
    assert!(root.ledger().unwrap().holders().eq([apart]));
    let old = LedgerCommand::Commit(Box::new(txn(root, &[], &["c"], LeaseId(0))));
    assert!(change(root, old).is_some(), "an entry of the old kind keeps its verdict");
    (10..2000).for_each(|task| _ = reserve(root, task, "d", "d"));
    assert_eq!(root.ledger().unwrap().holders().count(), RESERVATIONS_MAX);
}

#[test]
fn a_footprint_is_unknown_from_a_recovery_until_the_next_survey() {
    holds_but_for("keeps_footprints_in_a_recovery", |root| {
        let survey = |root: &mut Store, seen: Revision| {
            let survey = Survey { lease: LEASE.0, seen: seen.0, keys: Cover::of([only("b")], 1) };
            apply(root, Batch { surveys: vec![survey], ..Batch::default() });
        };
        grant(root, LEASE);
        put(root, "a", LEASE, None);
        let before = root.revision();
        route(root, true);
        survey(root, before);
        let is_unknown = root.footprint(LEASE).is_none();
        let now = root.revision();
        survey(root, now);
        assert_eq!(root.footprint(LEASE).unwrap().spans(), [only("a"), only("b")]);
        is_unknown
    });
}

#[test]
fn footprints_are_stored_from_level_twelve_on() {
    for (level, footprint) in [(Level(11), None), (BATCHES, Some(Cover::of([only("a")], 1)))] {
        let mut root = root(level, Mutants::NONE);
        grant(&mut root, LEASE);
        let commit = LedgerCommand::Commit(Box::new(txn(&root, &[], &["a"], LEASE)));
        change(&mut root, commit).unwrap();
        root.apply(&Command::RaiseLevel(RaiseLevelRequest {
            level: BATCHES,
            term: 1,
            kept: Default::default(),
        }))
        .unwrap();
        assert_eq!(restarted(root, Mutants::NONE).footprint(LEASE), footprint);
    }
}

/// The rule by which versions without an index judge a commit against each later write.
fn conflicts(commit: &Commit, earlier: &Commit, write: &Write) -> bool {
    let deletes = |key: &Bytes| write.is_deletion && write.span.holds(key);
    commit.unchanged.iter().any(|span| span.meets(&write.span))
        || commit.present.iter().any(deletes)
        || commit.ending.as_ref().is_some_and(|ending| {
            let is_witness = ending.witness.as_ref().is_some_and(|key| write.span.holds(key));
            match write.lease {
                _ if write.is_deletion => {
                    is_witness && earlier.ending.as_ref().is_none_or(|it| it.lease == ending.lease)
                }
                Some(lease) if lease == ending.lease => {
                    !commit.writes.iter().any(|covered| covered.span.holds(&write.span.start))
                }
                Some(_) => is_witness,
                None => false,
            }
        })
}

fn any_key() -> impl Strategy<Value = Bytes> {
    vec(prop::sample::select(&[0, b'a', u8::MAX][..]), 1..3).prop_map(Bytes::from)
}

fn any_span(
    key: impl Strategy<Value = Bytes>,
    end: impl Strategy<Value = Bytes>,
) -> impl Strategy<Value = Span> {
    (key, end, 0..8).prop_map(|(start, end, kind)| {
        let end = match kind {
            0 => RangeEnd::Unbounded,
            1..4 => RangeEnd::Before(end),
            _ => RangeEnd::Single,
        };
        Span::of(&KeyRange { start, end })
    })
}

/// Its `seen` says how many revisions ago it was evaluated.
fn any_commit() -> impl Strategy<Value = Commit> {
    let span = || any_span(any_key(), any_key());
    let put = (any_key(), option::of(0..3i64)).prop_map(|(key, lease)| Write {
        span: Span::of(&KeyRange::only(&key)),
        is_deletion: false,
        lease,
    });
    let deletion = || span().prop_map(|span| Write { span, is_deletion: true, lease: None });
    let txn = (vec(prop_oneof![put, deletion()], 1..3), vec(span(), 0..3), vec(any_key(), 0..2))
        .prop_map(|(writes, unchanged, present)| Commit {
            writes,
            unchanged,
            present,
            ..Commit::default()
        });
    let end = (vec(deletion(), 0..3), 1..3i64, option::of(any_key())).prop_map(
        |(writes, lease, witness)| Commit {
            writes,
            ending: Some(LeaseEnd { lease, witness, is_expiry: false }),
            ..Commit::default()
        },
    );
    (prop_oneof![txn, end], 0..6i64).prop_map(|(commit, seen)| Commit {
        seen,
        shards: vec![1],
        ..commit
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_index_gives_the_verdicts_of_earlier_versions(commits in vec(any_commit(), 60)) {
        let (mut root, mut made) = (root(Level(11), Mutants::NONE), Vec::<Commit>::new());
        for (number, commit) in commits.into_iter().enumerate() {
            (1..3).for_each(|id| grant(&mut root, LeaseId(id)));
            let now = root.revision().0;
            let commit = Commit { seen: (now - commit.seen).max(1), auth_version: root.auth().version(), ..commit };
            let later = &made[commit.seen as usize - 1..];
            let holds = !later.iter().any(|it| it.writes.iter().any(|write| conflicts(&commit, it, write)));
            prop_assert_eq!(change(&mut root, LedgerCommand::Commit(Box::new(commit.clone()))).is_some(), holds);
            made.extend((holds && !commit.writes.is_empty()).then_some(commit));
            match number % 16 {
                3 | 9 => forget(&mut root, now - 5),
                15 => root = restarted(root, Mutants::NONE),
                _ => {}
            }
        }
    }

    #[test]
    fn a_cover_is_short_and_has_every_key_of_its_spans(
        spans in vec(any_span(any_long_key(), any_long_key()), 0..20),
        keys in vec(any_long_key(), 20),
        most in 1..6usize,
    ) {
        let cover = Cover::of(spans.clone(), most);
        prop_assert!(cover.spans().len() <= most && cover.spans().iter().all(|it| it.start.len() <= 128));
        for key in keys.iter().chain(spans.iter().map(|span| &span.start)) {
            let is_covered = cover.spans().iter().any(|span| span.holds(key));
            prop_assert!(is_covered || !spans.iter().any(|span| span.holds(key)));
        }
        for span in &spans {
            prop_assert_eq!(cover.meets(span), cover.spans().iter().any(|it| it.meets(span)));
        }
    }
}

/// Some are longer than a cover keeps.
fn any_long_key() -> impl Strategy<Value = Bytes> {
    let middle = prop::sample::select(&[0, 0, 125][..]);
    (any_key(), middle, any_key())
        .prop_map(|(a, middle, b)| Bytes::from([&a[..], &vec![u8::MAX; middle], &b].concat()))
}
