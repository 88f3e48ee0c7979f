//! What job queues and caches do with Redis commands. The full tier gives the tests named `main_…` a long history.

use bytes::Bytes;
use quorate_engine::{AnyEngine, RangeLimits, Size};
use quorate_redis::collection::{
    AddCondition, Collection, End, HashAction, ListAction, Named, Part, SortedAction,
};
use quorate_redis::command::{Expiry, Kind, Scan, Set, UnixMillis};
use quorate_redis::eviction::{Eviction, Policy};
use quorate_redis::score::Score;
use quorate_redis::slot::Position;
use quorate_redis::store::eviction::Evictor;
use quorate_redis::stream::{Action, Event, GroupAction, GroupPosition, Id, NewId, Stream, Trim};
use quorate_redis::{Command, Reply, Slot, SlotRange, Store, StoreLevel};

use super::{FEW, Pattern, SMALL, Setting, Subject, large, scatter};

const KEY: Bytes = Bytes::from_static(b"jobs");
const GROUP: Bytes = Bytes::from_static(b"workers");

/// A store with its leader's evictor.
pub(crate) struct Shard {
    pub(crate) store: Store,
    evictor: Evictor,
}

impl Subject for Shard {
    fn open(engine: AnyEngine) -> Self {
        let mut store = Store::open(engine).expect("the store opens");
        store.own(&[SlotRange::ALL]).expect("the disk is well");
        Shard { evictor: Evictor::new(store.now()), store }
    }

    fn prepare(&mut self, Setting { live, is_old, .. }: Setting) -> u64 {
        self.ask(Command::RaiseLevel(if is_old {
            StoreLevel::CrossShard
        } else {
            StoreLevel::LATEST
        }));
        if is_old || live > FEW { live } else { 0 }
    }

    fn into_engine(mut self) -> AnyEngine {
        self.store.commit();
        self.store.into_engine()
    }

    fn flush(&mut self) {
        self.store.flush();
    }

    fn end_turn(&mut self) -> Size {
        self.store.commit();
        self.store.poll().expect("the disk is well");
        self.store.size()
    }
}

impl Shard {
    pub(crate) fn ask_at(&mut self, now: UnixMillis, command: Command) -> Reply {
        let reply =
            self.evictor.carry_out(&mut self.store, now, command).expect("the disk is well");
        assert!(!matches!(reply, Reply::Refused(_) | Reply::Moved(_)), "{reply:?}");
        reply
    }

    pub(crate) fn ask(&mut self, command: Command) -> Reply {
        self.ask_at(self.store.now(), command)
    }

    fn collection(&mut self, command: Collection) {
        self.ask(Command::Collection(command));
    }

    fn named(&mut self, kind: Kind, action: Named) {
        self.collection(Collection::Named { kind, key: KEY, action });
    }

    fn pop(&mut self, kind: Kind, from: End) {
        self.collection(Collection::Pop { kind, keys: vec![KEY], from, count: 1 });
    }

    fn add_with_equal_score(&mut self, member: Bytes) {
        let members = vec![(Score::new(0.0).expect("a number"), member)];
        let condition = AddCondition::default();
        let action = SortedAction::Add { members, condition, counts_changed: false };
        self.collection(Collection::Sorted { key: KEY, action });
    }

    fn set(&mut self, number: u64, expiry: Expiry) {
        let (key, value, condition) = (key_in_slot(number), "value".into(), Default::default());
        self.ask(Command::Set(Set { key, value, expiry, condition, gives_old: false }));
    }

    fn stream(&mut self, action: Action) {
        self.ask(Stream::Entries { key: KEY, action }.into());
    }

    fn group(&mut self, action: GroupAction) -> Reply {
        self.ask(Stream::Group { key: KEY, group: GROUP, action }.into())
    }

    fn add_entry(&mut self, number: u64) {
        let (id, fields) = (NewId::Exactly(id(number)), vec![("field".into(), "value".into())]);
        self.stream(Action::Add { id, fields, trim: None, creates: true });
    }

    fn read_entries(&mut self, count: u64, reversed: bool) {
        self.stream(Action::Range { from: Id::ZERO, to: Id::MAX, count, reversed });
    }
}

fn name(number: u64) -> Bytes {
    format!("{number:020}").into()
}

fn key_in_slot(number: u64) -> Bytes {
    format!("{{jobs}}{number:010}").into()
}

fn id(number: u64) -> Id {
    Id { ms: number + 1, sequence: 0 }
}

const SET: Pattern<Shard> = Pattern {
    add: |shard, number| {
        shard.collection(Collection::Add { key: KEY, members: vec![name(number)] });
    },
    remove: |shard, oldest, _| {
        shard.collection(Collection::Draw { key: KEY, count: 1, seed: scatter(oldest) });
    },
};

#[test]
fn main_sadd_and_spop() {
    SET.check_all_forms();
}

#[test]
fn spop_of_a_backlog() {
    SET.check_drained();
}

const SORTED_SET: Pattern<Shard> = Pattern {
    add: |shard, number| shard.add_with_equal_score(name(number)),
    remove: |shard, _, _| shard.pop(Kind::SortedSet, End::First),
};

#[test]
fn main_zadd_and_zpopmin_with_equal_scores() {
    SORTED_SET.check_all_forms();
    SORTED_SET.check_in(Setting { is_old: true, ..large() });
}

#[test]
fn zpopmin_of_a_backlog() {
    SORTED_SET.check_drained();
}

#[test]
fn zadd_and_zpopmax_with_equal_scores_and_names_in_no_order() {
    Pattern::<Shard> {
        add: |shard, number| shard.add_with_equal_score(name(scatter(number))),
        remove: |shard, _, _| shard.pop(Kind::SortedSet, End::Last),
    }
    .check();
}

#[test]
fn main_hset_hdel_and_hgetall_or_hscan() {
    Pattern::<Shard> {
        add: |shard, number| {
            let fields = vec![(name(number), vec![b'v'; 40].into())];
            let action = HashAction::Set { fields, only_if_missing: false };
            shard.collection(Collection::Hash { key: KEY, action });
        },
        remove: |shard, oldest, live| {
            shard.named(Kind::Hash, Named::Remove { names: vec![name(oldest)] });
            let page = Named::Page { from: scatter(oldest) >> 32, limit: 10, pattern: None };
            shard.named(
                Kind::Hash,
                if live == FEW { Named::All { part: Part::Both } } else { page },
            );
        },
    }
    .check_all_forms();
}

fn add_and_deliver(shard: &mut Shard, number: u64) {
    shard.add_entry(number);
    if number == 0 {
        let position = GroupPosition { id: Some(Id::ZERO), entries_read: None };
        shard.group(GroupAction::Create { position, creates_stream: false });
    }
    let (consumer, streams) = ("ann".into(), vec![(KEY, None)]);
    shard.ask(
        Stream::ReadGroup { group: GROUP, consumer, streams, count: 1, needs_ack: true }.into(),
    );
}

/// The first entry is never acknowledged.
fn acknowledge_and_list(shard: &mut Shard, oldest: u64) {
    assert_eq!(shard.group(GroupAction::Acknowledge(vec![id(oldest + 1)])), Reply::Integer(1));
    shard.group(GroupAction::PendingSummary);
    let (from, to) = (Id::ZERO, Id::MAX);
    shard.group(GroupAction::Pending { from, to, count: 10, idle_ms_min: 0, consumer: None });
}

/// A log only grows, so a round appends an event, repeats an old one, and reads it.
#[test]
fn event_append_and_read() {
    fn stream(number: u64) -> Bytes {
        name(scatter(number / 4))
    }
    fn append(shard: &mut Shard, number: u64) {
        let events = vec![Event { id: name(number), kind: "type".into(), data: "data".into() }];
        shard.stream(Action::Append { stream: stream(number), expected: Some(number % 4), events });
    }
    Pattern::<Shard> {
        add: append,
        remove: |shard, oldest, _| {
            append(shard, oldest / 2);
            shard.stream(Action::Events { stream: stream(oldest / 2), from: 1, count: 1 });
        },
    }
    .check_in(SMALL);
}

#[test]
fn main_xpending_with_one_stuck_entry() {
    Pattern::<Shard> {
        add: add_and_deliver,
        remove: |shard, oldest, _| {
            acknowledge_and_list(shard, oldest);
            shard.stream(Action::Delete { ids: vec![id(oldest + 1)] });
        },
    }
    .check();
}

/// A merge rewrites the live entries of its level, however small the flushed tables are. A stream that only grows pays that too,
/// so its cost is taken off.
#[test]
fn main_xpending_while_the_stream_grows() {
    let growing = Pattern::<Shard> {
        add: add_and_deliver,
        remove: |shard, oldest, _| acknowledge_and_list(shard, oldest),
    };
    growing.check_in(large());
    let setting = Setting { is_flushed: true, ..large() };
    let (early, late) = growing.costs(RangeLimits::default(), setting);
    let without_removals = Pattern::<Shard> { add: Shard::add_entry, remove: |_, _, _| {} };
    let (_, merges) = without_removals.costs(RangeLimits::default(), setting);
    assert!(
        late - merges <= 2.0 * early,
        "{early} steps, and later {late}, of which {merges} for growth"
    );
}

#[test]
fn main_scan_after_deletions_in_one_slot() {
    Pattern::<Shard> {
        add: |shard, number| shard.set(number, Expiry::Never),
        remove: |shard, oldest, _| {
            shard.ask(Command::Delete { keys: vec![key_in_slot(oldest)] });
            let (from, upto) = (Position::START, Slot::LAST);
            shard.ask(Command::Scan(Scan { from, upto, limit: 10, pattern: None, kind: None }));
        },
    }
    .check();
}

#[test]
fn rpush_lpop_and_lrange() {
    Pattern::<Shard> {
        add: |shard, number| {
            let values = vec![name(number)];
            let action = ListAction::Push { values, to: End::Last, only_if_exists: false };
            shard.collection(Collection::List { key: KEY, action });
        },
        remove: |shard, _, _| {
            shard.pop(Kind::List, End::First);
            let action = ListAction::Range { start: 0, end: 9 };
            shard.collection(Collection::List { key: KEY, action });
        },
    }
    .check();
}

#[test]
fn xtrim_and_xrange() {
    Pattern::<Shard> {
        add: Shard::add_entry,
        remove: |shard, _, live| {
            shard.stream(Action::Trim(Trim { length: live, min_id: None, limit: u64::MAX }));
            shard.read_entries(10, false);
        },
    }
    .check();
}

#[test]
fn xdel_of_the_newest_entry_and_xrevrange() {
    Pattern::<Shard> {
        add: Shard::add_entry,
        remove: |shard, oldest, live| {
            shard.stream(Action::Delete { ids: vec![id(oldest + live)] });
            shard.read_entries(10, true);
        },
    }
    .check();
}

#[test]
fn keys_that_expire_in_one_slot() {
    Pattern::<Shard> {
        add: |shard, number| shard.set(number, Expiry::At(UnixMillis(number + 1))),
        remove: |shard, oldest, live| {
            shard.ask_at(UnixMillis(oldest + 1), Command::Tick);
            assert_eq!(shard.store.keys(), live);
        },
    }
    .check();
}

/// The first round sets a limit for about `live` keys. Once it is reached, each new key evicts another.
fn evict(shard: &mut Shard, oldest: u64, live: u64, policy: Policy) {
    if oldest == 0 {
        shard.ask(Eviction::Configure { bytes_max: Some(live * 50), policy: Some(policy) }.into());
    }
    assert!(shard.store.keys() <= 2 * live);
}

#[test]
fn keys_that_are_evicted_by_their_last_use() {
    Pattern::<Shard> {
        add: |shard, number| shard.set(number, Expiry::Never),
        remove: |shard, oldest, live| evict(shard, oldest, live, Policy::AllKeysLru),
    }
    .check();
}

#[test]
fn keys_that_are_evicted_by_their_deadline() {
    Pattern::<Shard> {
        add: |shard, number| shard.set(number, Expiry::In(1_000_000 + number)),
        remove: |shard, oldest, live| evict(shard, oldest, live, Policy::VolatileTtl),
    }
    .check();
}
