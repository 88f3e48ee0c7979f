//! Small collections that are one record, beside the same ones with a record for each element.

use bytes::Bytes;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use quorate_engine::{AnyEngine, Engine, View};
use quorate_redis::collection::{
    AddCondition, Aggregate, Collection, Combine, Edge, End, HashAction, How, ListAction, Named,
    PACKED_BYTES_MAX, PACKED_ELEMENTS_MAX, PACKED_FIELDS_MAX, Part, Range, SortedAction, Span,
    Then,
};
use quorate_redis::command::{ExpireCondition, Expiry, Kind, UnixMillis, WORK_BYTES_MAX};
use quorate_redis::cross_shard::{Record, TransactionId, WriteSet};
use quorate_redis::dump::{Dump, Existing};
use quorate_redis::eviction::Eviction;
use quorate_redis::extended::Extended;
use quorate_redis::field_expiry::FieldExpiry;
use quorate_redis::score::Score;
use quorate_redis::sort::{Lookup, Sort, Sorting};
use quorate_redis::{Command, Reply, SlotRange, Store, StoreLevel};

pub(crate) const KINDS: [Kind; 4] = [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet];
pub(crate) const KEYS: [Bytes; 2] = [Bytes::from_static(b"one"), Bytes::from_static(b"other")];
const KEY: Bytes = Bytes::from_static(b"one");

/// A store that counts its bytes.
fn store_at(level: StoreLevel) -> Store {
    let mut store = Store::open(AnyEngine::in_memory()).expect("memory can be read");
    store.own(&[SlotRange::ALL]).expect("memory can be read");
    apply(&mut store, Command::RaiseLevel(level));
    apply(&mut store, Eviction::Configure { bytes_max: Some(1 << 40), policy: None }.into());
    store
}

fn apply(store: &mut Store, command: Command) -> Reply {
    store.apply(store.now().max(UnixMillis(1)), command).expect("memory can be read")
}

/// How many records there are beside that of the store, once all garbage is gone.
fn records(store: &mut Store) -> usize {
    apply(store, Command::Tick);
    store.commit();
    let engine = std::mem::replace(store, Store::in_memory()).into_engine();
    let count = engine.view().scan(..).count() - 1;
    *store = Store::open(engine).expect("memory can be read");
    count
}

/// Whether the only key is one record, beside that of its slot.
fn is_packed(store: &mut Store) -> bool {
    records(store) == 2
}

fn name(number: usize) -> Bytes {
    format!("name {number}").into()
}

fn score(number: usize) -> Score {
    Score::new(number as f64 - 3.0).expect("a number")
}

pub(crate) fn add(kind: Kind, key: Bytes, names: Vec<Bytes>, value: usize) -> Command {
    Command::Collection(match kind {
        Kind::Hash => {
            let fields = names.into_iter().map(|name| (name, value.to_string().into())).collect();
            Collection::Hash { key, action: HashAction::Set { fields, only_if_missing: false } }
        }
        Kind::List => {
            let to = [End::Last, End::First][value % 2];
            let action = ListAction::Push { values: names, to, only_if_exists: false };
            Collection::List { key, action }
        }
        Kind::Set => Collection::Add { key, members: names },
        _ => {
            let members = names.into_iter().map(|name| (score(value * name.len() % 7), name));
            let (members, condition) = (members.collect(), AddCondition::default());
            let action = SortedAction::Add { members, condition, counts_changed: true };
            Collection::Sorted { key, action }
        }
    })
}

fn named(kind: Kind, key: Bytes, action: Named) -> Command {
    Command::Collection(Collection::Named { kind, key, action })
}

fn all(kind: Kind, key: Bytes) -> Command {
    match kind {
        Kind::List => Command::Collection(Collection::List {
            key,
            action: ListAction::Range { start: 0, end: -1 },
        }),
        _ => named(kind, key, Named::All { part: Part::Both }),
    }
}

/// Draws commands on two keys of one type.
pub(crate) struct Commands {
    pub(crate) random: TestRng,
    pub(crate) kind: Kind,
}

impl Commands {
    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u32() as usize % limit
    }

    fn index(&mut self) -> i64 {
        self.below(240) as i64 - 120
    }

    /// A few names are so long that two of them outgrow a pack, or one alone.
    fn name(&mut self) -> Bytes {
        match self.below(24) {
            0 => vec![b'x'; [200, PACKED_BYTES_MAX / 2, PACKED_BYTES_MAX][self.below(3)]].into(),
            1..12 => name(self.below(4)),
            _ => name(self.below(150)),
        }
    }

    fn span(&mut self) -> Span {
        let [is_excluded, other] = [self.below(2) == 0, self.below(2) == 0];
        match self.below(3) {
            0 => Span::Ranks { start: self.index(), end: self.index() },
            1 => Span::Scores {
                min: Edge { at: score(self.below(7)), is_excluded },
                max: Edge { at: score(self.below(7)), is_excluded: other },
            },
            _ => Span::Names {
                min: Some(Edge { at: self.name(), is_excluded }),
                max: other.then(|| Edge { at: self.name(), is_excluded }),
            },
        }
    }

    pub(crate) fn next(&mut self) -> Command {
        let (first, kind) = (self.below(2), self.kind);
        let (key, to) = (KEYS[first].clone(), KEYS[1 - first].clone());
        match self.below(32) {
            0 | 1 => Command::Delete { keys: vec![key] },
            2 => Command::Copy { from: key, to, replace: true },
            3 => Command::Rename { from: key, to, only_if_missing: false },
            4 => Command::Describe { key },
            5..8 => {
                let most = if kind == Kind::Hash { PACKED_FIELDS_MAX } else { PACKED_ELEMENTS_MAX };
                let count = [3, 70, most - self.below(3)][self.below(3)];
                add(kind, key, (0..count).map(name).collect(), self.below(7))
            }
            8..14 => add(kind, key, vec![self.name(), self.name()], self.below(7)),
            _ if kind == Kind::List => Command::Collection(self.on_list(key, to)),
            14..17 => named(kind, key, Named::Remove { names: vec![self.name(), self.name()] }),
            17 | 18 => named(kind, key, Named::Get { names: vec![self.name(), self.name()] }),
            _ if kind == Kind::Hash => self.on_hash(key),
            _ => Command::Collection(self.on_set(key, to)),
        }
    }

    fn on_hash(&mut self, key: Bytes) -> Command {
        let (field, condition) = (self.name(), ExpireCondition::default());
        if self.below(4) > 0 {
            let action = HashAction::Increment { field, by: 1000 };
            return Command::Collection(Collection::Hash { key, action });
        }
        let expiry = [Expiry::Never, Expiry::In(0), Expiry::In(3)][self.below(3)];
        Extended::FieldExpiry(FieldExpiry::Expire { key, names: vec![field], expiry, condition })
            .into()
    }

    fn on_list(&mut self, key: Bytes, to: Bytes) -> Collection {
        let [from, put] = [0; 2].map(|_| [End::First, End::Last][self.below(2)]);
        let (value, count) = (self.name(), self.below(5) as i64 - 2);
        let action = match self.below(9) {
            0 => return Collection::Pop { kind: Kind::List, keys: vec![key], from, count: 2 },
            1 => return Collection::MoveItem { from: key, to, taken: from, put },
            2 => return Collection::MoveItem { from: key.clone(), to: key, taken: from, put },
            3 => ListAction::Insert { pivot: self.name(), value, is_behind: count > 0 },
            4 => ListAction::Remove { count, value },
            5 => ListAction::Set { index: count, value },
            6 => ListAction::Trim { start: self.index(), end: self.index() },
            7 => ListAction::Find { value, rank: count | 1, count: 2, limit: 100 },
            _ => ListAction::Get { index: self.index() },
        };
        Collection::List { key, action }
    }

    fn on_set(&mut self, key: Bytes, to: Bytes) -> Collection {
        let (kind, member, reversed) = (self.kind, self.name(), self.below(2) == 0);
        let (count, seed) = (self.below(4) as u64, self.random.next_u64());
        let range = Range { span: self.span(), reversed, offset: count, limit: 90 };
        let action = match (kind, self.below(9)) {
            (_, 0) => {
                let how = [How::Union, How::Intersection, How::Difference][self.below(3)];
                let (keys, weights, then) = (KEYS.into(), Vec::new(), Then::Keep { to });
                let aggregate = Aggregate::Sum;
                return Collection::Combine(Combine { kind, how, keys, weights, aggregate, then });
            }
            (Kind::Set, 1..5) => return Collection::Draw { key, count, seed },
            (Kind::Set, _) => return Collection::MoveMember { from: key, to, member },
            (_, 1) => {
                let from = if reversed { End::Last } else { End::First };
                return Collection::Pop { kind, keys: vec![key], from, count };
            }
            (_, 2) => return Collection::KeepRange { from: key, to, range },
            (_, 3) => {
                SortedAction::Increment { member, by: score(5), condition: Default::default() }
            }
            (_, 4) => SortedAction::Rank { member, reversed },
            (_, 5) => SortedAction::Count { span: range.span },
            (_, 6) => SortedAction::Remove { span: range.span },
            _ => SortedAction::Range(range),
        };
        Collection::Sorted { key, action }
    }
}

/// The elements under a key, in an order that does not depend on the form.
pub(crate) fn contents(store: &mut Store, kind: Kind, key: Bytes) -> Vec<Vec<Reply>> {
    let Reply::List(replies) = apply(store, all(kind, key)) else { panic!("elements are a list") };
    let width = if matches!(kind, Kind::Hash | Kind::SortedSet) { 2 } else { 1 };
    let mut elements: Vec<_> = replies.chunks(width).map(<[Reply]>::to_vec).collect();
    if kind != Kind::List {
        elements.sort_by_cached_key(|it| {
            if let Reply::Value(name) = &it[0] { name.clone() } else { KEY }
        });
    }
    elements
}

/// One store stays below the level, one begins at it, and one is raised to it on the way.
fn compare_levels(seed: u8, steps: u64) {
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let kind = KINDS[usize::from(seed) % KINDS.len()];
    let mut commands = Commands { random, kind };
    let mut stores =
        [StoreLevel::CrossShard, StoreLevel::Packed, StoreLevel::CrossShard].map(store_at);
    for step in 0..steps {
        if step == steps / 2 {
            apply(&mut stores[2], Command::RaiseLevel(StoreLevel::Packed));
        }
        let command = commands.next();
        let [expected, packed, raised] = stores.each_mut().map(|store| {
            let reply = store.apply(UnixMillis(1 + step), command.clone());
            store.commit();
            (reply, (step % 8 == 0).then(|| KEYS.map(|key| contents(store, kind, key))))
        });
        assert!(packed == expected && raised == expected, "seed {seed}, step {step}: {command:?}");
    }
    // Fencing tokens come from the counter of ids and versions. A transaction may be evaluated below the level and commit at it.
    let [expected, packed, raised] = stores.each_mut().map(|store| {
        apply(store, add(kind, KEY, vec![name(999)], 0));
        let part = apply(store, Dump::Part { key: KEY, from: Bytes::new() }.into());
        if let Reply::List(part) = part { part[1..3].to_vec() } else { panic!("a part is a list") }
    });
    assert!(packed == expected && raised == expected, "seed {seed}");
    for store in &mut stores {
        apply(store, Command::Delete { keys: KEYS.into() });
        assert_eq!((records(store), store.usage().used_bytes), (0, 0), "seed {seed}");
    }
}

#[test]
fn replies_do_not_depend_on_the_level_or_on_when_it_is_raised() {
    (0..8).for_each(|seed| compare_levels(seed, 300));
}

#[test]
#[ignore = "too long for the main tier; the full tier runs it"]
fn replies_do_not_depend_on_the_level_with_many_seeds() {
    (8..=u8::MAX).for_each(|seed| compare_levels(seed, 400));
}

#[test]
fn a_collection_is_one_record_up_to_its_bounds_and_is_never_packed_again() {
    for kind in KINDS {
        let most = if kind == Kind::Hash { PACKED_FIELDS_MAX } else { PACKED_ELEMENTS_MAX };
        let mut store = store_at(StoreLevel::Packed);
        apply(&mut store, add(kind, KEY, (0..most).map(name).collect(), 0));
        assert!(is_packed(&mut store), "{kind:?}");
        apply(&mut store, add(kind, KEY, vec![name(most)], 0));
        apply(
            &mut store,
            named(kind, KEY, Named::Remove { names: (1..=most).map(name).collect() }),
        );
        assert!(!is_packed(&mut store), "{kind:?}");

        let beside =
            3 + [1, 0, 0, 8][KINDS.iter().position(|it| *it == kind).expect("one of them")];
        for (bytes, fits) in [(PACKED_BYTES_MAX, true), (PACKED_BYTES_MAX + 1, false)] {
            let mut store = store_at(StoreLevel::Packed);
            apply(&mut store, add(kind, KEY, vec![vec![0; bytes - beside].into()], 0));
            assert_eq!(is_packed(&mut store), fits, "{kind:?}");
        }
        let mut store = store_at(StoreLevel::CrossShard);
        apply(&mut store, add(kind, KEY, vec![name(0)], 0));
        assert!(!is_packed(&mut store), "{kind:?} below the level");
    }
}

#[test]
fn a_small_hash_keeps_the_order_of_insertion_through_copies_and_dumps() {
    let mut store = store_at(StoreLevel::Packed);
    apply(&mut store, add(Kind::Hash, KEY, [5, 3, 9, 1, 7].map(name).into(), 0));
    apply(&mut store, named(Kind::Hash, KEY, Named::Remove { names: vec![name(3)] }));
    apply(&mut store, add(Kind::Hash, KEY, [3, 5, 9, 1, 7].map(name).into(), 10));
    let fields = [5, 9, 1, 7, 3].map(|it| [name(it), "10".into()].map(Reply::Value));
    let fields = Reply::List(fields.concat());

    let Reply::Value(payload) = apply(&mut store, Dump::Whole { key: KEY }.into()) else {
        panic!("a payload is a string")
    };
    let (key, expiry, existing) = ("restored".into(), Expiry::Never, Existing::Refuse);
    apply(&mut store, Dump::Restore { key, payload, expiry, existing }.into());
    apply(&mut store, Command::Copy { from: KEY, to: "copied".into(), replace: false });
    for key in [KEY, "restored".into(), "copied".into()] {
        assert_eq!(apply(&mut store, all(Kind::Hash, key)), fields);
    }
    // A cursor may be left from a large value that was under the key.
    for from in [0, 1 << 31] {
        let page = apply(
            &mut store,
            named(Kind::Hash, KEY, Named::Page { from, limit: 1, pattern: None }),
        );
        assert_eq!(page, Reply::List(vec![Reply::Value("0".into()), fields.clone()]));
    }
}

#[test]
fn the_form_of_a_copy_does_not_depend_on_whether_an_expired_field_was_removed() {
    let [late, early] = [false, true].map(|is_removed| {
        let mut store = store_at(StoreLevel::Packed);
        apply(&mut store, add(Kind::Hash, KEY, (0..9).map(name).collect(), 0));
        let (names, condition) = (vec![name(0)], ExpireCondition::default());
        let expire = FieldExpiry::Expire { key: KEY, names, expiry: Expiry::In(1), condition };
        apply(&mut store, Extended::FieldExpiry(expire).into());
        let copy = Command::Copy { from: KEY, to: "copy".into(), replace: false };
        for command in is_removed.then_some(Command::Tick).into_iter().chain([copy]) {
            store.apply(UnixMillis(2), command).expect("memory can be read");
        }
        store.commit();
        store.prepare_digest()().expect("memory can be read")
    });
    assert_eq!(late, early);
}

#[test]
fn an_aborted_transaction_takes_the_unpacking_back() {
    let mut store = store_at(StoreLevel::Packed);
    apply(&mut store, add(Kind::Set, KEY, vec![name(0)], 0));
    let grow = add(Kind::Set, KEY, (0..=PACKED_ELEMENTS_MAX).map(name).collect(), 0);
    let too_many =
        named(Kind::Set, KEY, Named::Sample { count: i64::MIN, seed: 0, part: Part::Names });
    let reply = apply(&mut store, Command::Transaction(vec![grow, too_many]));
    assert!(matches!(reply, Reply::Refused(_)), "{reply:?}");
    assert_eq!(contents(&mut store, Kind::Set, KEY), [[Reply::Value(name(0))]]);
    assert!(is_packed(&mut store));
}

/// A name that nearly fills a pack.
fn long_name() -> Bytes {
    vec![b'x'; PACKED_BYTES_MAX - 100].into()
}

#[test]
fn a_sorting_may_read_short_fields_of_many_full_packs() {
    // The packs have more than the 256 MiB that the patterns may read of strings.
    const ELEMENTS: usize = 100;
    const PATTERNS: usize = 340;
    let mut store = store_at(StoreLevel::Packed);
    apply(&mut store, add(Kind::Hash, KEY, vec![long_name(), name(0)], 7));
    apply(&mut store, add(Kind::List, "list".into(), vec![KEY; ELEMENTS], 0));
    let field = Lookup::Key { prefix: Bytes::new(), suffix: Bytes::new(), field: Some(name(0)) };
    let sorting = Sorting {
        key: "list".into(),
        by: Some(field.clone()),
        is_alphabetic: false,
        is_descending: false,
        offset: 0,
        limit: u64::MAX,
        get: vec![field; PATTERNS],
        to: None,
    };
    let reply = apply(&mut store, Extended::Sort(Sort::Elements(sorting)).into());
    assert!(reply == Reply::List(vec![Reply::Value("7".into()); ELEMENTS * PATTERNS]));
}

#[test]
fn a_prepared_transaction_commits_whole_although_it_costs_more_after_the_level_has_risen() {
    let mut store = store_at(StoreLevel::CrossShard);
    // The empty set comes first, so no member is read. But each pack is read whole.
    let mut keys = vec![KEY; WORK_BYTES_MAX as usize / long_name().len()];
    keys[0] = "empty".into();
    let (kind, how, then) = (Kind::Set, How::Difference, Then::Keep { to: KEY });
    let combine = Combine { kind, how, keys, weights: Vec::new(), aggregate: Aggregate::Sum, then };
    let commands =
        [add(kind, KEY, vec![long_name()], 0), Command::Collection(Collection::Combine(combine))];
    let (now, id) = (store.now(), TransactionId(1));
    let mut fork = store.fork(now, false);
    assert_eq!(fork.run(&commands, None), Ok(Reply::List([1, 0].map(Reply::Integer).into())));
    let writes = WriteSet { id, writes: commands.into(), ..fork.write_set(0) };
    store.apply_record(now, now, Record::Prepare(writes)).expect("memory can be read");
    apply(&mut store, Command::RaiseLevel(StoreLevel::Packed));
    assert_eq!(store.apply_record(now, now, Record::Commit(id)), Ok(Reply::Integer(0)));
    assert_eq!(apply(&mut store, Command::Exists { keys: vec![KEY] }), Reply::Integer(0));
}
