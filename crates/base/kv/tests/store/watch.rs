//! A hub under random events: each watch gets exactly the changes that it has requested.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use quorate_check::kv_model::Revision as CheckedRevision;
use quorate_check::watch::{self, Asked, Change, Past, Told};
use quorate_core::Mutants;
use quorate_kv::auth::{Access, AuthCommand, Denial, Permission, Principal, TokenKey};
use quorate_kv::request::*;
use quorate_kv::store::{Portion, Store};
use quorate_kv::watch::{
    History, Hub, Limits, MUTANTS, Notice, Refusal, StreamId, WATCHES_PER_STREAM_MAX, Watch,
};

const STREAMS: u64 = 3;
/// So little that streams run out of room all the time.
const LIMITS: Limits = Limits {
    queued_bytes_max: 400,
    portion: Portion { changes: 3, bytes: 1 << 10 },
    behind_per_step: 2,
};

#[derive(Clone, Debug)]
enum Act {
    Put(u8),
    Delete(u8, u8),
    /// A transaction that writes two keys.
    Both(u8, u8),
    Compact {
        behind: i64,
    },
    Create {
        stream: u64,
        watch: Watch,
        back: Option<i64>,
    },
    Cancel {
        stream: u64,
        nth: usize,
    },
    Inquire(u64),
    Learn,
    Work,
    Tick,
    /// The client takes all that is under way to it.
    Take(u64),
}

fn any_watch() -> impl Strategy<Value = Watch> {
    let range = prop_oneof![
        (0..6u8).prop_map(|key| KeyRange { start: name(key), end: RangeEnd::Single }),
        (0..6u8, 0..6u8).prop_map(|(a, b)| KeyRange {
            start: name(a.min(b)),
            end: RangeEnd::Before(name(a.max(b) + 1)),
        }),
        (0..6u8).prop_map(|key| KeyRange { start: name(key), end: RangeEnd::Unbounded }),
    ];
    (range, any::<[bool; 2]>(), 0..8u8).prop_map(|(range, [prev_kv, progress_notify], filter)| {
        Watch {
            no_put: filter == 0,
            no_delete: filter == 1,
            prev_kv,
            progress_notify,
            ..Watch::of(range)
        }
    })
}

fn any_act() -> impl Strategy<Value = Act> {
    prop_oneof![
        8 => (0..6u8).prop_map(Act::Put),
        2 => (0..6u8, 0..6u8).prop_map(|(a, b)| Act::Delete(a.min(b), a.max(b) + 1)),
        4 => (0..6u8, 0..6u8).prop_map(|(a, b)| Act::Both(a, b)),
        1 => (0..6i64).prop_map(|behind| Act::Compact { behind }),
        3 => (0..STREAMS, any_watch(), prop::option::of(-3..10i64))
            .prop_map(|(stream, watch, back)| Act::Create { stream, watch, back }),
        1 => (0..STREAMS, 0..4usize).prop_map(|(stream, nth)| Act::Cancel { stream, nth }),
        1 => (0..STREAMS).prop_map(Act::Inquire),
        6 => Just(Act::Learn),
        8 => Just(Act::Work),
        1 => Just(Act::Tick),
        3 => (0..STREAMS).prop_map(Act::Take),
    ]
}

fn name(key: u8) -> Bytes {
    Bytes::from(vec![b'a' + key])
}

/// What one watch asked for and was told.
struct Seen {
    asked: Asked,
    responses: Vec<watch::Response>,
    is_over: bool,
}

struct World {
    store: Store,
    hub: Hub,
    past: Past,
    values: u64,
    seen: BTreeMap<(u64, i64), Seen>,
    finished: Vec<Seen>,
    /// Watches asked for and not answered yet, by stream.
    asked: BTreeMap<u64, Vec<Watch>>,
    /// What is under way, by stream, in bytes.
    queued: BTreeMap<u64, usize>,
}

impl World {
    fn new(mutants: Mutants) -> Self {
        let mut store = Store::in_memory();
        let mut hub = Hub::new(History::new(1, store.prepare_changes()), LIMITS, mutants);
        for stream in 0..STREAMS {
            hub.open(StreamId(stream));
        }
        World {
            store,
            hub,
            past: Past::default(),
            values: 0,
            seen: BTreeMap::new(),
            finished: Vec::new(),
            asked: BTreeMap::new(),
            queued: BTreeMap::new(),
        }
    }

    fn history(&mut self) -> History {
        History::new(1, self.store.prepare_changes())
    }

    fn put(&mut self, key: u8) -> PutRequest {
        self.values += 1;
        PutRequest {
            key: name(key),
            value: self.values.to_string().into(),
            lease: LeaseId(0),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        }
    }

    /// Carries a command out, and notes what it changed by what the store holds before and after.
    fn apply(&mut self, command: &Command) {
        let before = contents(&self.store);
        if self.store.apply(command).is_err() {
            return;
        }
        let after = contents(&self.store);
        let revision = CheckedRevision(self.store.revision().0 as u64);
        for key in before.keys().chain(after.keys()).collect::<std::collections::BTreeSet<_>>() {
            let (old, new) = (before.get(key), after.get(key));
            if old.map(|kv| kv.mod_revision) == new.map(|kv| kv.mod_revision) {
                continue;
            }
            self.past.add(Change {
                revision,
                key: key.to_vec(),
                value: new.map(|kv| kv.value.to_vec()),
                created: CheckedRevision(new.map_or(0, |kv| kv.create_revision.0 as u64)),
            });
        }
    }

    fn write(&mut self, key: u8) {
        let put = self.put(key);
        self.apply(&Command::Put(put));
    }

    fn act(&mut self, act: Act) {
        match act {
            Act::Put(key) => self.write(key),
            Act::Delete(from, to) => {
                let range = KeyRange { start: name(from), end: RangeEnd::Before(name(to)) };
                self.apply(&Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
            }
            Act::Both(a, b) => {
                // In the order of their keys, as the past is noted.
                let keys = [a.min(b), a.max(b)];
                let keys = if a == b { &keys[..1] } else { &keys[..] };
                let success = keys.iter().map(|key| Operation::Put(self.put(*key))).collect();
                self.apply(&Command::Txn(TxnRequest { success, ..Default::default() }));
            }
            Act::Compact { behind } => {
                let revision = Revision(self.store.revision().0 - behind);
                let compact = CompactRequest { revision, physical: true };
                if self.store.apply(&Command::Compact(compact)).is_ok() {
                    self.past.compact(CheckedRevision(revision.0 as u64));
                    while self.store.collect_garbage(2).expect("nothing is damaged") {}
                }
            }
            Act::Create { stream, mut watch, back } => {
                if let Some(back) = back {
                    watch.start = Revision((self.store.revision().0 - back).max(1));
                }
                self.asked.entry(stream).or_default().push(watch.clone());
                let history = self.history();
                self.hub.create(StreamId(stream), 0, watch, history);
            }
            Act::Cancel { stream, nth } => {
                let mine = self.seen.keys().filter(|(of, _)| *of == stream).nth(nth).copied();
                if let Some((_, id)) = mine {
                    self.hub.cancel(StreamId(stream), id);
                }
            }
            Act::Inquire(stream) => {
                let history = self.history();
                self.hub.inquire(StreamId(stream), history);
            }
            Act::Learn => {
                let history = self.history();
                self.hub.learn(history);
            }
            Act::Work => {
                self.hub.work().expect("nothing is damaged");
                self.hub.close_history();
            }
            Act::Tick => self.hub.tick(),
            Act::Take(stream) => self.take(stream),
        }
        self.listen();
    }

    fn take(&mut self, stream: u64) {
        let bytes = self.queued.remove(&stream).unwrap_or(0);
        self.hub.sent(StreamId(stream), bytes);
    }

    fn listen(&mut self) {
        for (StreamId(stream), notice) in self.hub.take_notices() {
            *self.queued.entry(stream).or_default() += notice.bytes();
            self.hear(stream, notice);
        }
    }

    fn hear(&mut self, stream: u64, notice: Notice) {
        match notice {
            Notice::Created { watch: id, revision } => {
                let watch = self.asked.get_mut(&stream).expect("the watch was requested").remove(0);
                let start = if watch.start.0 > 0 { watch.start.0 } else { revision.0 + 1 };
                let to = match &watch.range.end {
                    RangeEnd::Single => Some([&watch.range.start[..], &[0]].concat()),
                    RangeEnd::Before(end) => Some(end.to_vec()),
                    RangeEnd::Unbounded => None,
                };
                let asked = Asked {
                    from: watch.range.start.to_vec(),
                    to,
                    start: CheckedRevision(start as u64),
                    puts: !watch.no_put,
                    deletions: !watch.no_delete,
                    previous: watch.prev_kv,
                };
                let seen = Seen { asked, responses: Vec::new(), is_over: false };
                self.seen.insert((stream, id), seen);
            }
            Notice::Denied { .. } | Notice::Refused { .. } => {
                self.asked.get_mut(&stream).expect("the watch was requested").remove(0);
            }
            Notice::Events { watch, events, revision, prev_kv, .. } => {
                assert!(events.iter().all(|event| event.kv.mod_revision <= revision));
                let told = events.iter().map(|event| told(event, prev_kv)).collect();
                let seen = self.seen.get_mut(&(stream, watch)).expect("a watch that there is");
                seen.responses.push(watch::Response::Changes(told));
            }
            Notice::Progress { watch, revision } => {
                let progress = watch::Response::Progress(CheckedRevision(revision.0 as u64));
                for ((of, id), seen) in &mut self.seen {
                    if *of == stream && watch.is_none_or(|watch| watch == *id) {
                        seen.responses.push(progress.clone());
                    }
                }
            }
            Notice::Canceled { watch, compacted, .. } => {
                let mut seen = self.seen.remove(&(stream, watch)).expect("a watch that there is");
                seen.is_over = true;
                if let Some(compacted) = compacted {
                    assert!(compacted <= self.store.compact_revision());
                }
                self.finished.push(seen);
            }
        }
    }

    /// Lets everything come to rest, and judges.
    fn verdict(mut self) -> Result<(), String> {
        self.act(Act::Learn);
        let mut steps = 0;
        loop {
            let has_more = self.hub.work().map_err(|error| error.to_string())?;
            self.listen();
            for stream in 0..STREAMS {
                self.take(stream);
            }
            if !has_more && self.hub.watches_behind() == 0 {
                break;
            }
            steps += 1;
            if steps > 10_000 {
                return Err("the hub never comes to rest".into());
            }
        }
        let upto = CheckedRevision(self.store.revision().0 as u64);
        for seen in self.seen.into_values().chain(self.finished) {
            let upto = (!seen.is_over).then_some(upto);
            watch::check(&self.past, &seen.asked, &seen.responses, upto)
                .map_err(|broken| broken.to_string())?;
        }
        Ok(())
    }
}

fn told(event: &Event, prev_kv: bool) -> Told {
    let value = (!event.is_deletion).then(|| event.kv.value.to_vec());
    Told {
        change: Change {
            revision: CheckedRevision(event.kv.mod_revision.0 as u64),
            key: event.kv.key.to_vec(),
            value,
            created: CheckedRevision(event.kv.create_revision.0 as u64),
        },
        previous: event.prev_kv.as_ref().filter(|_| prev_kv).map(|kv| kv.value.to_vec()),
    }
}

fn contents(store: &Store) -> BTreeMap<Bytes, KeyValue> {
    let all = RangeRequest {
        serializable: true,
        ..RangeRequest::of(KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Unbounded })
    };
    match store.query(&Query::Range(all)) {
        Ok(Response::Range(range)) => {
            range.kvs.into_iter().map(|kv| (kv.key.clone(), kv)).collect()
        }
        other => panic!("a read was answered with {other:?}"),
    }
}

fn run(acts: Vec<Act>, mutants: Mutants) -> Result<(), String> {
    let mut world = World::new(mutants);
    for act in acts {
        world.act(act);
    }
    world.verdict()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 400,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_watch_is_told_what_it_asked_for_and_nothing_else(acts in vec(any_act(), 0..150)) {
        run(acts, Mutants::NONE).map_err(TestCaseError::fail)?;
    }
}

/// Each deliberate bug, and the guarantee that it breaks first.
const CAUGHT: [(&str, &str); 8] = [
    ("watch_drops_what_has_no_room", "reliable"),
    ("watch_repeats_a_revision", "atomic"),
    ("watch_misses_its_first_revision", "resumable"),
    ("watch_is_level_too_early", "reliable"),
    ("watch_progress_runs_ahead", "bookmarkable"),
    ("watch_ignores_its_filter", "filtered"),
    ("watch_parts_a_revision", "atomic"),
    ("watch_survives_compaction", "reliable"),
];

#[test]
fn every_mutant_of_the_hub_is_caught() {
    // Whom it concerns that a permission is taken away is tried below.
    let below = ["watch_survives_revocation"];
    assert_eq!([&CAUGHT.map(|(name, _)| name)[..], &below].concat(), MUTANTS);
    for (name, property) in CAUGHT {
        let mut runner = TestRunner::deterministic();
        let acts = vec(any_act(), 100..150);
        let caught = (0..400).find_map(|_| {
            let acts = acts.new_tree(&mut runner).expect("acts are made").current();
            run(acts, Mutants::only(name)).err()
        });
        let Some(why) = caught else { panic!("{name} is not caught") };
        assert!(why.starts_with(&format!("a watch is not {property}")), "{name}: {why}");
    }
}

/// What bob, who watches `a`, is told when he is not permitted to read it any more, and `a` is written after that.
fn told_after_revocation(mutants: Mutants) -> Vec<Notice> {
    let mut store = Store::in_memory();
    let (named, password) = (str::to_owned, None);
    let range = KeyRange { start: self::name(0), end: RangeEnd::Single };
    let access = Access::Read;
    let permission = Some(Permission { range: range.clone(), access });
    let role = || named("reader");
    let steps = [
        AuthCommand::AddUser { name: named("root"), password: password.clone() },
        AuthCommand::GrantRole { user: named("root"), role: named("root") },
        AuthCommand::AddUser { name: named("bob"), password },
        AuthCommand::AddRole(role()),
        AuthCommand::GrantPermission { role: role(), permission },
        AuthCommand::GrantRole { user: named("bob"), role: role() },
        AuthCommand::Enable(TokenKey(Bytes::from_static(b"key"))),
    ];
    for step in steps {
        store.apply(&Command::Auth(step)).expect("each step is in order");
    }
    let history = |store: &mut Store| History::new(1, store.prepare_changes());
    let mut hub = Hub::new(history(&mut store), LIMITS, mutants);
    hub.open(StreamId(1));
    let watch = |range, user: &str| Watch {
        principal: Some(Principal::new(user.to_owned(), None)),
        ..Watch::of(range)
    };
    let wider = KeyRange { start: self::name(0), end: RangeEnd::Unbounded };
    hub.create(StreamId(1), 8, watch(wider, "bob"), history(&mut store));
    hub.create(StreamId(1), 9, watch(range.clone(), "bob"), history(&mut store));
    let put = |store: &mut Store| {
        let (key, value, lease) = (self::name(0), Bytes::from_static(b"v"), LeaseId(0));
        let (prev_kv, ignore_value, ignore_lease) = (false, false, false);
        let put = PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease };
        store.apply(&Command::Put(put)).expect("a put");
    };
    put(&mut store);
    hub.learn(history(&mut store));
    while hub.work().expect("nothing is damaged") {}
    let revoke = AuthCommand::RevokePermission { role: role(), range };
    store.apply(&Command::Auth(revoke)).expect("it was granted");
    put(&mut store);
    hub.learn(history(&mut store));
    while hub.work().expect("nothing is damaged") {}
    hub.take_notices().into_iter().map(|(_, notice)| notice).collect()
}

#[test]
fn a_watch_ends_when_its_range_may_no_longer_be_read_and_is_told_of_nothing_after_that() {
    let why = Denial::PermissionDenied;
    let told = told_after_revocation(Mutants::NONE);
    let [refused, created, events, denied] = &told[..] else { panic!("{told:?}") };
    let revision = Revision(1);
    assert_eq!(*refused, Notice::Refused { why: Refusal::Denied(why), revision });
    assert_eq!(*created, Notice::Created { watch: 9, revision });
    assert!(matches!(events, Notice::Events { watch: 9, revision: Revision(2), .. }), "{told:?}");
    assert_eq!(*denied, Notice::Denied { watch: 9, why, revision: Revision(3) });
    let told = told_after_revocation(Mutants::only("watch_survives_revocation"));
    let last = told.last();
    assert!(matches!(last, Some(Notice::Events { .. })), "the mutant is not noticed: {told:?}");
}

#[test]
fn a_watch_that_keeps_up_outlives_compactions_at_the_newest_revision() {
    const PUTS: i64 = 1000;
    let mut store = Store::in_memory();
    let history = |store: &mut Store| History::new(1, store.prepare_changes());
    let mut hub = Hub::new(history(&mut store), LIMITS, Mutants::NONE);
    let stream = StreamId(1);
    hub.open(stream);
    let range = KeyRange { start: name(0), end: RangeEnd::Single };
    let watch = Watch { prev_kv: true, ..Watch::of(range) };
    hub.create(stream, 1, watch, history(&mut store));
    let mut told = Vec::new();
    let mut listen = |hub: &mut Hub| {
        for (_, notice) in hub.take_notices() {
            hub.sent(stream, notice.bytes());
            match notice {
                Notice::Created { .. } => {}
                Notice::Events { events, .. } => {
                    assert!(events.iter().all(|event| {
                        event.prev_kv.is_some() || event.kv.mod_revision == Revision(2)
                    }));
                    told.extend(events.iter().map(|event| event.kv.mod_revision.0));
                }
                other => panic!("{other:?}"),
            }
        }
    };
    for number in 0..PUTS {
        let put = PutRequest {
            key: name(0),
            value: number.to_string().into(),
            lease: LeaseId(0),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        store.apply(&Command::Put(put)).expect("a put");
        if number % 8 == 0 {
            let compact = CompactRequest { revision: store.revision(), physical: false };
            store.apply(&Command::Compact(compact)).expect("it is the newest revision");
            while store.collect_garbage(3).expect("nothing is damaged") {}
        }
        // The hub learns of what is new late, and more may be new before it has told of that.
        if number % 5 == 0 {
            hub.learn(history(&mut store));
        }
        if number % 3 == 0 {
            hub.work().expect("nothing is damaged");
            hub.close_history();
            listen(&mut hub);
        }
    }
    hub.learn(history(&mut store));
    while hub.work().expect("nothing is damaged") {
        listen(&mut hub);
    }
    listen(&mut hub);
    assert_eq!(told, Vec::from_iter(2..=PUTS + 1));
    while store.collect_garbage(100).expect("nothing is damaged") {}
    assert!(!store.has_garbage(), "once all is told, nothing is kept for the watch");
}

#[test]
fn a_watch_of_the_past_that_comes_with_an_older_history_than_the_closed_one_waits_for_another() {
    let mut world = World::new(Mutants::NONE);
    let stream = StreamId(0);
    let watch = |key| Watch::of(KeyRange { start: name(key), end: RangeEnd::Single });
    let first = world.history();
    world.hub.create(stream, 1, watch(1), first);
    world.write(0);
    let older = world.history();
    world.write(0);
    let newer = world.history();
    world.hub.learn(newer);
    while world.hub.work().expect("nothing is damaged") {}
    world.hub.close_history();
    assert!(!world.hub.needs_history());

    world.hub.create(stream, 2, Watch { start: Revision(2), ..watch(0) }, older);
    assert!(!world.hub.work().expect("nothing is damaged"), "it can do nothing now");
    assert!(world.hub.needs_history());
    let present = world.history();
    world.hub.learn(present);
    while world.hub.work().expect("nothing is damaged") {}
    let told = world.hub.take_notices().into_iter().flat_map(|(_, notice)| match notice {
        Notice::Events { events, .. } => events,
        _ => Vec::new(),
    });
    assert_eq!(told.map(|event| event.kv.mod_revision.0).collect::<Vec<_>>(), [2, 3]);
    assert!(!world.hub.needs_history());
}

#[test]
fn nothing_is_kept_for_a_watch_that_was_refused() {
    let mut store = Store::in_memory();
    let history = History::new(1, store.prepare_changes());
    let mut hub = Hub::new(history.clone(), LIMITS, Mutants::NONE);
    hub.open(StreamId(1));
    let watch = Watch::of(KeyRange { start: name(1), end: RangeEnd::Before(name(0)) });
    hub.create(StreamId(1), 0, watch, history);
    let told = hub.take_notices();
    assert!(
        matches!(told[..], [(_, Notice::Refused { why: Refusal::EmptyRange, .. })]),
        "{told:?}"
    );
    for _ in 0..3 {
        let put = PutRequest {
            key: name(0),
            value: "v".into(),
            lease: LeaseId(0),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        store.apply(&Command::Put(put)).expect("a put");
    }
    let compact = CompactRequest { revision: store.revision(), physical: true };
    store.apply(&Command::Compact(compact)).expect("it is the newest revision");
    while store.collect_garbage(100).expect("nothing is damaged") {}
    assert!(!store.has_garbage(), "there is no watch");
}

#[test]
fn a_stream_with_the_most_watches_is_refused_another_until_one_ends() {
    let mut world = World::new(Mutants::NONE);
    let create = |world: &mut World, stream| {
        let history = world.history();
        let watch = Watch::of(KeyRange { start: name(0), end: RangeEnd::Single });
        world.hub.create(StreamId(stream), 0, watch, history);
        world.hub.take_notices().pop().expect("it is answered").1
    };
    for _ in 0..WATCHES_PER_STREAM_MAX {
        assert!(matches!(create(&mut world, 0), Notice::Created { .. }));
    }
    assert!(matches!(create(&mut world, 0), Notice::Refused { why: Refusal::TooMany, .. }));
    assert!(matches!(create(&mut world, 1), Notice::Created { .. }));
    world.hub.cancel(StreamId(0), 0);
    assert!(matches!(create(&mut world, 0), Notice::Created { .. }));
}
