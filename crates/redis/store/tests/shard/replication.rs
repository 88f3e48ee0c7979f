//! The outboxes of Redis replicas, and their merge into one sequence. `tests/redis/test_replicas.py` checks the edits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use quorate_redis::all_keys::AllKeys;
use quorate_redis::capture::{Capture, Page, Wanted};
use quorate_redis::collection::{Collection, End, ListAction};
use quorate_redis::command::{Expiry, UnixMillis};
use quorate_redis::cross_shard::{Record, TransactionId, WriteSet};
use quorate_redis::extended::Extended;
use quorate_redis::lock::Lock;
use quorate_redis::replication::{Edit, Item, LEASE_MS, REPLICAS_MAX, Sequencer};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, Store};

use crate::eviction::copy_of;
use crate::limits::{apply, reopen, set};
use crate::script::Counter;

const REPLICA: u64 = 1 << 63;
const KEYS: usize = 12;

type Steps = Vec<(Slot, Record)>;

/// Shards under two-phase commit, and a replica that reads them at random.
struct Run {
    random: TestRng,
    shards: BTreeMap<Slot, Store>,
    /// The steps that each transaction has left, last first, and the keys that it has locked.
    open: Vec<(Steps, Vec<Bytes>)>,
    /// The keys of each transaction by its number; none for a flush.
    written: Vec<Vec<Bytes>>,
    /// The number of each key's last transaction, in the shards and in the replica.
    truth: BTreeMap<Bytes, usize>,
    replica: BTreeMap<Bytes, usize>,
    sequencer: Sequencer,
}

fn attach(store: &mut Store, feed: u64, bytes_max: u64) -> Reply {
    apply(store, Capture::Attach { shard: store.first_slot(), feed, bytes_max }.into())
}

fn read(store: &Store, feed: u64, bytes_max: u64) -> Page {
    let read = Capture::Read { shard: store.first_slot(), feed, bytes_max };
    Page::from_reply(&store.read(store.now(), &read.into()).unwrap()).unwrap()
}

fn key(number: usize) -> Bytes {
    format!("key{number}").into()
}

impl Run {
    fn new(seed: u8) -> Run {
        let mut store = Store::in_memory();
        attach(&mut store, REPLICA, u64::MAX);
        Run {
            random: TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]),
            shards: BTreeMap::from([(Slot::FIRST, store)]),
            open: Vec::new(),
            written: Vec::new(),
            truth: BTreeMap::new(),
            replica: BTreeMap::new(),
            // With so little room, most reads happen only because a shard is awaited.
            sequencer: Sequencer::new(&[(Slot::FIRST, 0)], 1),
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u32() as usize % limit
    }

    fn shard_of(&self, key: &[u8]) -> Slot {
        *self.shards.range(..=Slot::of(key)).next_back().unwrap().0
    }

    /// Whether a transaction holds a lock on a key. It does until its last step in the key's shard.
    fn is_locked(&self, key: &Bytes) -> bool {
        let has_step = |steps: &[(Slot, Record)]| steps.iter().any(|it| it.0 == self.shard_of(key));
        self.open.iter().any(|(steps, keys)| keys.contains(key) && has_step(steps))
    }

    fn begin_write(&mut self) {
        let keys: BTreeSet<Bytes> = (0..=self.below(4)).map(|_| key(self.below(KEYS))).collect();
        if keys.iter().any(|key| self.is_locked(key)) {
            return;
        }
        let (number, mut writes) = (self.written.len(), BTreeMap::<_, Vec<_>>::new());
        for key in &keys {
            let pairs = vec![(key.clone(), number.to_string().into())];
            let write = Command::SetMany { pairs, only_if_none_exists: false };
            writes.entry(self.shard_of(key)).or_default().push(write);
            self.truth.insert(key.clone(), number);
        }
        self.written.push(keys.iter().cloned().collect());
        if writes.len() > 1 {
            return self.begin(writes, keys.into_iter().collect());
        }
        let (shard, writes) = writes.pop_first().unwrap();
        apply(self.shards.get_mut(&shard).unwrap(), Command::Transaction(writes));
    }

    fn begin_flush(&mut self) {
        if self.open.is_empty() {
            self.written.push(Vec::new());
            self.truth.clear();
            let writes = self.shards.keys().map(|it| (*it, vec![AllKeys::ClearAll.into()]));
            self.begin(writes.collect(), (0..KEYS).map(key).collect());
        }
    }

    fn begin(&mut self, writes: BTreeMap<Slot, Vec<Command>>, keys: Vec<Bytes>) {
        let (id, shards) = (TransactionId(self.written.len() as u64), writes.keys().copied());
        let (decider, peers) = (shards.clone().next().unwrap(), shards.skip(1).collect::<Vec<_>>());
        let set = |writes| WriteSet { id, decider, writes, ..WriteSet::default() };
        let (mut steps, mut commits, mut last) = (Vec::new(), Vec::new(), Vec::new());
        for (shard, writes) in writes {
            // A decider with many writes logs them first, and applies them after its decision.
            if shard == decider && self.below(2) == 0 {
                last = writes;
                continue;
            }
            steps.push((shard, Record::Prepare(set(writes))));
            commits.insert(self.below(commits.len() + 1), (shard, Record::Commit(id)));
        }
        steps.push((decider, Record::Decide { last: set(last), peers }));
        self.open.push((steps.into_iter().chain(commits).rev().collect(), keys));
    }

    fn step(&mut self) {
        let place = self.below(self.open.len().max(1));
        let Some((steps, _)) = self.open.get_mut(place) else { return };
        let (shard, record) = steps.pop().unwrap();
        let store = self.shards.get_mut(&shard).unwrap();
        store.apply_record(UnixMillis(1), UnixMillis(1), record).unwrap();
        self.open.retain(|(steps, _)| !steps.is_empty());
    }

    fn split(&mut self) {
        let key = key(self.below(KEYS));
        let (shard, first) = (self.shard_of(&key), Slot::of(&key));
        let is_locked = self.open.iter().flat_map(|it| &it.0).any(|step| step.0 == shard);
        if first > shard && !is_locked && self.shards.len() < 5 {
            let store = self.shards.get_mut(&shard).unwrap();
            let upper = copy_of(store, SlotRange { first, last: store.slots()[0].last });
            let last = Slot::new(first.number() - 1).unwrap();
            store.own(&[SlotRange { first: shard, last }]).unwrap();
            self.shards.insert(first, upper);
        }
    }

    /// Reads a page of one of the wanted shards, and applies the next round. Returns false if none has changes.
    fn follow(&mut self) -> bool {
        let has_changes = |shard: &Slot| {
            let outbox = read(&self.shards[shard], REPLICA, 0).outbox.unwrap();
            self.sequencer.wants(*shard) && outbox.first < outbox.next
        };
        let known = self.sequencer.positions().map(|(shard, _)| shard);
        let wanted: Vec<Slot> = known.filter(has_changes).collect();
        let Some(&shard) = wanted.get(self.below(wanted.len().max(1))) else { return false };
        let bytes_max = 3 + self.below(120) as u64;
        let store = self.shards.get_mut(&shard).unwrap();
        let page = read(store, REPLICA, bytes_max);
        let delivered = page.outbox.as_ref().unwrap().first + page.changes.len() as u64;
        apply(store, Capture::Advance { shard, feed: REPLICA, delivered }.into());
        self.sequencer.add(shard, page).unwrap();
        let mut seen = BTreeMap::<usize, BTreeSet<Bytes>>::new();
        for item in self.sequencer.next_round().unwrap() {
            let Item::Key { key, edits, .. } = item else {
                self.replica.clear();
                continue;
            };
            let [Edit::String { value }] = &edits[..] else { panic!("{edits:?}") };
            let number = str::from_utf8(value).unwrap().parse().unwrap();
            assert!(self.replica.insert(key.clone(), number) < Some(number), "out of order");
            seen.entry(number).or_default().insert(key);
        }
        for (number, keys) in seen {
            assert!(keys.iter().eq(&self.written[number]), "half of transaction {number}");
        }
        true
    }
}

#[test]
fn a_replica_gets_whole_transactions_in_the_order_of_each_key() {
    for seed in 0..24 {
        let mut run = Run::new(seed);
        for step in 0..1_200 {
            match run.below(100) {
                0 => run.split(),
                1..4 => run.begin_flush(),
                4..24 => run.begin_write(),
                // The replica stalls now and then.
                24..60 if step % 300 > 100 => drop(run.follow()),
                _ => run.step(),
            }
        }
        while !run.open.is_empty() {
            run.step();
        }
        while run.follow() {}
        assert!(run.shards.len() > 1, "seed {seed} has no split");
        assert_eq!((run.replica, run.sequencer.held_bytes()), (run.truth, 0), "seed {seed}");
    }
}

#[test]
fn an_outbox_that_is_not_renewed_leaves_nothing_behind() {
    let mut store = Store::in_memory();
    attach(&mut store, REPLICA, u64::MAX);
    apply(&mut store, set(0, 1 << 20, Expiry::Never));
    apply(&mut store, Command::Delete { keys: vec![crate::limits::key(0)] });
    let renew = Command::from(Capture::Renew { shard: Slot::FIRST, feed: REPLICA });
    assert!(matches!(store.apply(UnixMillis(LEASE_MS), renew.clone()), Ok(Reply::Integer(_))));
    let mut store = reopen(store);
    assert!(store.backlog_bytes() > 1 << 20);
    assert_eq!(store.next_removal(), Some(UnixMillis(2 * LEASE_MS)));
    store.apply(UnixMillis(2 * LEASE_MS), Command::Tick).unwrap();
    assert_eq!((apply(&mut store, renew), store.next_removal()), (Reply::Missing, None));
    assert!(store.snapshot(4 << 20).unwrap().read().unwrap().unwrap().len() < 1_000);
}

#[test]
fn the_end_of_a_lease_does_not_change_the_token_that_a_round_has_seen() {
    let mut store = Store::in_memory();
    attach(&mut store, REPLICA, u64::MAX);
    apply(&mut store, set(0, 1, Expiry::Never));
    let acquire = Lock::Acquire { key: key(1), owner: "me".into(), ms: 10 };
    let requests = [Extended::Lock(acquire).into()];
    let round =
        store.evaluate(UnixMillis(2 * LEASE_MS), &requests, &Counter, Duration::MAX).unwrap();
    let applied = store.apply(round.at, Command::Transaction(round.writes));
    assert_eq!(applied, Ok(Reply::List(round.replies)));
}

#[test]
fn an_outbox_beyond_its_bound_stops_growing_and_is_a_gap() {
    let mut store = Store::in_memory();
    attach(&mut store, REPLICA, 10_000);
    (0..100).for_each(|it| drop(apply(&mut store, set(it, 1_000, Expiry::Never))));
    assert!(store.backlog_bytes() < 12_000);
    let mut sequencer = Sequencer::new(&[(Slot::FIRST, 0)], usize::MAX);
    assert!(sequencer.add(Slot::FIRST, read(&store, REPLICA, u64::MAX)).is_err());
}

#[test]
fn replicas_are_few_and_neither_disturb_feeds_nor_follow_eventual_keys() {
    let (mut store, shard) = (Store::in_memory(), Slot::FIRST);
    for number in 0..=REPLICAS_MAX {
        let reply = attach(&mut store, REPLICA + number as u64, u64::MAX);
        assert_eq!(reply == Reply::Missing, number == REPLICAS_MAX);
    }
    let (prefix, bytes_max) = (Bytes::new(), u64::MAX);
    let feeds = vec![Wanted { id: 1, prefix, bytes_max, has_contents: false, may_begin: true }];
    apply(&mut store, Capture::Configure { shard, version: 1, feeds }.into());
    apply(&mut store, Capture::Detach { shard, feed: REPLICA + 1 }.into());
    apply(&mut store, set(0, 1, Expiry::Never));
    let changes = |feed| read(&store, feed, u64::MAX).outbox.map(|it| it.next);
    assert_eq!([1, REPLICA, REPLICA + 1].map(changes), [Some(1), Some(1), None]);
    apply(&mut store, AllKeys::Reserve { version: 1, prefixes: vec!["cart:".into()] }.into());
    let has_ended = |feed| read(&store, feed, 0).outbox.unwrap().has_overflowed;
    assert_eq!([1, REPLICA].map(has_ended), [false, true]);
    assert_eq!(attach(&mut store, REPLICA + 1, u64::MAX), Reply::Refused(Refusal::Eventual));
}

#[test]
fn a_change_of_a_large_list_costs_its_own_size() {
    let mut store = Store::in_memory();
    let (from, to) = (Bytes::from("list"), Bytes::from("renamed"));
    let list = |action| Command::Collection(Collection::List { key: from.clone(), action });
    let values = (0..5_000).map(key).collect();
    apply(&mut store, list(ListAction::Push { values, to: End::Last, only_if_exists: false }));
    attach(&mut store, REPLICA, u64::MAX);
    apply(
        &mut store,
        list(ListAction::Insert { pivot: key(2_000), value: key(0), is_behind: true }),
    );
    apply(&mut store, list(ListAction::Remove { count: 0, value: key(3_000) }));
    apply(&mut store, list(ListAction::Trim { start: 1_000, end: -1_000 }));
    apply(&mut store, Command::Rename { from: from.clone(), to, only_if_missing: false });
    assert_eq!(read(&store, REPLICA, 0).outbox.unwrap().next, 4);
    assert!(store.backlog_bytes() < 200);
}
