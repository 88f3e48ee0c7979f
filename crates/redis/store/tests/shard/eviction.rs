//! The memory limit: what is counted, what is evicted, and what is refused.

use bytes::Bytes;
use quorate_engine::AnyEngine;
use quorate_redis::collection::{Collection, HashAction, Named};
use quorate_redis::command::{Expiry, Kind, Set, SetCondition, UnixMillis};
use quorate_redis::eviction::{Eviction, Policy};
use quorate_redis::extended::Extended;
use quorate_redis::lock::Lock;
use quorate_redis::message::Message;
use quorate_redis::store::eviction::{Census, Evictor};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, Store, wire};

const OUT_OF_MEMORY: Reply = Reply::Refused(Refusal::OutOfMemory);
/// What a key of [`key`] with a value of [`set`] counts, if it does not expire.
const KEY_BYTES: u64 = 8 + 7 + 1 + 84;

/// A store with its leader's evictor. Each command takes a millisecond.
struct Shard {
    store: Store,
    evictor: Evictor,
    now: UnixMillis,
}

impl Shard {
    fn new(bytes_max: u64, policy: Policy) -> Self {
        let now = UnixMillis(1);
        let mut shard = Shard { store: Store::in_memory(), evictor: Evictor::new(now), now };
        shard.ask(configure(bytes_max, policy));
        shard
    }

    fn ask(&mut self, command: Command) -> Reply {
        assert_eq!(wire::decode_command(wire::encode_command(&command)).as_ref(), Ok(&command));
        self.now = self.now.after(1);
        let reply = self.evictor.carry_out(&mut self.store, self.now, command);
        self.store.commit();
        reply.expect("memory can be read")
    }

    fn has(&self, key: Bytes) -> bool {
        self.store.read(self.now, &Command::Exists { keys: vec![key] }) == Ok(Reply::Integer(1))
    }

    fn used(&self) -> u64 {
        self.store.usage().used_bytes
    }
}

pub(crate) fn configure(bytes_max: u64, policy: Policy) -> Command {
    Eviction::Configure { bytes_max: Some(bytes_max), policy: Some(policy) }.into()
}

fn key(tag: &str, number: u64) -> Bytes {
    format!("{tag}{number:04}").into()
}

fn set(key: Bytes, expiry: Expiry) -> Command {
    let (value, condition) = (vec![b'x'; 84].into(), SetCondition::Always);
    Command::Set(Set { key, value, expiry, condition, gives_old: false })
}

pub(crate) fn set_fields(key: Bytes, fields: u64, bytes: u64) -> Command {
    let field = |number: u64| (number.to_string().into(), vec![0; bytes as usize].into());
    let action =
        HashAction::Set { fields: (0..fields).map(field).collect(), only_if_missing: false };
    Command::Collection(Collection::Hash { key, action })
}

pub(crate) fn copy_of(store: &mut Store, slots: SlotRange) -> Store {
    let mut reader = store.copy(&[slots], (0, b"note"), 1 << 16).unwrap();
    let mut copy = Store::open(AnyEngine::in_memory()).unwrap();
    let mut writer = copy.import().unwrap();
    while let Some(chunk) = reader.read().unwrap() {
        writer.add(&chunk).unwrap();
    }
    copy.adopt(writer).unwrap();
    copy
}

/// The used bytes, once all are counted.
pub(crate) fn counted(store: &mut Store) -> u64 {
    while store.usage().is_counting {
        store.apply(UnixMillis(0), Command::Tick).unwrap();
    }
    store.usage().used_bytes
}

/// A write that depends on a number as if by chance.
pub(crate) fn any_write(number: u64) -> Command {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29).wrapping_mul(number | 1);
    let (one, other) = (key("key", mixed >> 8 & 15), key("key", mixed >> 12 & 15));
    match (mixed >> 20) % 8 {
        0 => set(one, Expiry::In(mixed >> 30 & 31)),
        1 => Command::Delete { keys: vec![one] },
        2 => Command::Copy { from: one, to: other, replace: true },
        3 => Command::Rename { from: one, to: other, only_if_missing: false },
        4 => {
            let action = Named::Remove { names: vec!["0".into(), "1".into()] };
            Command::Collection(Collection::Named { kind: Kind::Hash, key: one, action })
        }
        5 => Command::Batch(vec![set_fields(one.clone(), 70, 120), set(one, Expiry::Never)]),
        // About half of these are packed.
        _ => set_fields(one, mixed >> 30 & 127, mixed >> 40 & 511),
    }
}

#[test]
fn the_count_does_not_depend_on_when_the_limit_was_set_and_survives_restarts_and_splits() {
    let limit = |bytes| configure(bytes, Policy::NoEviction);
    let (mut always, mut at_times) = (Store::in_memory(), Store::in_memory());
    always.apply(UnixMillis(0), limit(1 << 30)).unwrap();
    let mut looks_while_counting = 0;
    for number in 0..1200 {
        let now = UnixMillis(number);
        always.apply(now, any_write(number)).unwrap();
        at_times.apply(now, any_write(number)).unwrap();
        match number % 60 {
            0 => drop(at_times.apply(now, limit(0))),
            25 => drop(at_times.apply(now, limit(1 << 30))),
            28 => {
                looks_while_counting += u32::from(at_times.usage().is_counting);
                at_times.commit();
                at_times = Store::open(at_times.into_engine()).unwrap();
            }
            29 => at_times = copy_of(&mut at_times, SlotRange::ALL),
            59 => {
                for store in [&mut always, &mut at_times] {
                    store.apply(now, Command::Tick).unwrap();
                }
                assert_eq!(counted(&mut at_times), counted(&mut always), "after {number} writes");
            }
            _ => {}
        }
    }
    assert!(looks_while_counting > 0);
    let whole = always.usage();
    let middle = Slot::new(4096).unwrap();
    let upper = copy_of(&mut always, SlotRange { first: middle, last: Slot::LAST }).usage();
    always.own(&[SlotRange { first: Slot::FIRST, last: Slot::new(4095).unwrap() }]).unwrap();
    assert_eq!(always.usage().used_bytes + upper.used_bytes, whole.used_bytes);
    assert_eq!((always.usage().share_bytes, upper.share_bytes), (1 << 28, 3 << 28));
}

#[test]
fn without_eviction_writes_are_refused_until_a_deletion_makes_room() {
    let mut shard = Shard::new(10_000, Policy::NoEviction);
    assert_eq!(shard.ask(set_fields("large".into(), 1, 10_000)), OUT_OF_MEMORY);
    assert_eq!(shard.ask(set_fields("large".into(), 1000, 0)), Reply::Integer(1000));
    let (write, read) = (set(key("key", 0), Expiry::Never), Command::Get { key: key("key", 0) });
    let delete = Command::Delete { keys: vec!["large".into()] };
    let transaction = Command::Transaction(vec![delete.clone(), write.clone()]);
    assert_eq!(shard.ask(transaction), OUT_OF_MEMORY);
    let replies = shard.ask(Command::Batch(vec![write.clone(), read, delete, write.clone()]));
    assert_eq!(replies, Reply::List(vec![OUT_OF_MEMORY, Reply::Missing, Reply::Integer(1)]));
    assert_eq!(shard.ask(write), Reply::Done);
    assert_eq!(shard.used(), KEY_BYTES, "elements that are left don't count");
}

#[test]
fn keys_in_use_outlive_the_others_also_under_one_tag() {
    for policy in [Policy::AllKeysLru, Policy::AllKeysLfu] {
        let mut shard = Shard::new(200 * KEY_BYTES, policy);
        for number in 0..1000 {
            let hot = key("{a}", number % 30);
            if shard.ask(Command::Get { key: hot.clone() }) == Reply::Missing {
                assert!(number < 30, "{policy:?} has evicted {hot:?}");
                shard.ask(set(hot, Expiry::Never));
            }
            shard.ask(set(key("key", number), Expiry::Never));
            assert!(shard.used() <= 200 * KEY_BYTES);
        }
        assert_eq!((shard.store.keys(), shard.store.usage().evicted_keys), (200, 830));
    }
}

#[test]
fn a_dense_shard_evicts_its_older_keys() {
    let tagged = |number: u64| key(&format!("{{{:03}}}", number / 3), number);
    let mut shard = Shard::new(2400 * (KEY_BYTES + 2), Policy::AllKeysLru);
    for number in 0..3000 {
        assert_eq!(shard.ask(set(tagged(number), Expiry::Never)), Reply::Done);
    }
    assert_eq!(shard.store.keys(), 2400);
    // Random victims would include about 270 of these.
    let lost = (1500..3000).filter(|number| !shard.has(tagged(*number))).count();
    assert!(lost < 30, "{lost} of the newer keys were evicted");
}

#[test]
fn volatile_policies_take_only_keys_that_expire_and_then_refuse() {
    use Policy::{VolatileLfu, VolatileLru, VolatileRandom, VolatileTtl};
    for policy in [VolatileLru, VolatileLfu, VolatileRandom, VolatileTtl] {
        let mut shard = Shard::new(100 * KEY_BYTES, policy);
        for number in 0..60 {
            shard.ask(set(key("ttl", number), Expiry::In(100_000 - 100 * number)));
        }
        for number in 0..=100 {
            assert_eq!(shard.ask(set(key("key", number), Expiry::Never)), Reply::Done);
            if number == 60 && policy == VolatileTtl {
                assert!((0..15).all(|number| shard.has(key("ttl", number))));
            }
        }
        assert_eq!(shard.ask(set(key("key", 101), Expiry::Never)), OUT_OF_MEMORY);
        assert!((0..=100).all(|number| shard.has(key("key", number))));
    }
}

#[test]
fn locks_and_leases_are_never_evicted() {
    let mut shard = Shard::new(10 * KEY_BYTES, Policy::AllKeysLru);
    let acquire = |owner: &'static str| {
        Extended::Lock(Lock::Acquire { key: "lock".into(), owner: owner.into(), ms: 9000 }).into()
    };
    let lease = Command::from(Extended::Lock(Lock::Lease { key: "lease".into(), ms: 9000 }));
    shard.ask(acquire("first"));
    shard.ask(lease.clone());
    for number in 0..100 {
        assert_eq!(shard.ask(set(key("key", number), Expiry::Never)), Reply::Done);
    }
    assert_eq!(shard.ask(acquire("second")), Reply::Missing);
    assert!(matches!(shard.ask(lease), Reply::Integer(_)), "a second client has got the lease");
}

#[test]
fn a_victim_stays_if_it_has_changed_or_the_settings_spare_it() {
    let mut shard = Shard::new(1 << 20, Policy::AllKeysRandom);
    let key = key("key", 0);
    shard.ask(set(key.clone(), Expiry::Never));
    let Reply::Value(version) = shard.ask(Command::Version { key: key.clone() }) else { panic!() };
    let evict = Command::from(Eviction::Evict { victims: vec![(key.clone(), Some(version))] });
    let spare = [(0, Policy::AllKeysLru), (999, Policy::VolatileLru), (999, Policy::NoEviction)];
    for (bytes_max, policy) in spare {
        shard.ask(configure(bytes_max, policy));
        assert_eq!(shard.ask(evict.clone()), Reply::Integer(0));
    }
    shard.ask(configure(999, Policy::AllKeysLru));
    shard.ask(set(key.clone(), Expiry::In(1000)));
    assert_eq!(shard.ask(evict.clone()), Reply::Integer(0));
    shard.ask(set(key.clone(), Expiry::Never));
    assert_eq!(shard.ask(evict), Reply::Integer(1));
    assert!(!shard.has(key));
}

/// Two shards with a limit of 200 keys. The tag `{b}` is in the first, and `{a}` in the second.
struct Pair {
    shards: [Shard; 2],
    census: Census,
}

impl Pair {
    /// Splits a shard that the census knows.
    fn split(mut whole: Shard) -> Self {
        let mut census = Census::default();
        census.add(whole.evictor.report(&mut whole.store, whole.now));
        let shards = [(0, 8191), (8192, 16_383)].map(|(first, last)| {
            let slots =
                SlotRange { first: Slot::new(first).unwrap(), last: Slot::new(last).unwrap() };
            let (store, mut evictor) = (copy_of(&mut whole.store, slots), Evictor::new(whole.now));
            evictor.share_limit(&store);
            Shard { store, evictor, now: whole.now }
        });
        Pair { shards, census }
    }

    fn new(policy: Policy) -> Self {
        Pair::split(Shard::new(200 * KEY_BYTES, policy))
    }

    /// Takes a census of the first `answering` shards, and lets them evict.
    fn take_census(&mut self, answering: usize) {
        for Shard { store, evictor, now } in &mut self.shards[..answering] {
            self.census.add(evictor.report(store, *now));
        }
        for shard in &mut self.shards[..answering] {
            shard.evictor.end_census(&mut shard.store, &self.census);
            shard.ask(Command::Tick);
            shard.evictor.share_limit(&shard.store);
        }
    }

    /// Sets 300 keys of a tag, and returns how many were accepted.
    fn fill(&mut self, tag: &str, expiry: Expiry, answering: usize) -> usize {
        let place = usize::from(tag == "{a}");
        let is_accepted = |number: &u64| {
            let command = set(key(tag, *number), expiry);
            for censuses in 0..100 {
                let now = self.shards[0].now.max(self.shards[1].now);
                self.shards.iter_mut().for_each(|shard| shard.now = now);
                assert!(self.shards.iter().map(Shard::used).sum::<u64>() < 215 * KEY_BYTES);
                let shard = &mut self.shards[place];
                if !shard.evictor.defers(&shard.store, &command, censuses > 0) {
                    return shard.ask(command) == Reply::Done;
                }
                self.take_census(answering);
            }
            panic!("a write is deferred without end")
        };
        (0..300).filter(is_accepted).count()
    }
}

#[test]
fn one_shard_may_use_the_whole_limit_and_another_what_it_frees() {
    let mut pair = Pair::new(Policy::NoEviction);
    assert_eq!(pair.fill("{a}", Expiry::Never, 2), 201);
    assert_eq!(pair.fill("{b}", Expiry::Never, 2), 0);
    pair.shards[1].ask(Command::Delete { keys: (0..150).map(|it| key("{a}", it)).collect() });
    assert_eq!(pair.fill("{b}", Expiry::Never, 2), 150);
    assert!(pair.shards[0].has(key("{b}", 0)), "the first write was refused by an old census");
}

#[test]
fn a_full_shard_evicts_for_an_empty_one() {
    use Policy::{AllKeysLfu, AllKeysLru, AllKeysRandom, VolatileTtl};
    for (policy, keys_min) in
        [(AllKeysLru, 120), (AllKeysLfu, 120), (AllKeysRandom, 90), (VolatileTtl, 200)]
    {
        let mut pair = Pair::new(policy);
        assert_eq!(pair.fill("{a}", Expiry::In(100_000), 2), 300);
        assert!(pair.shards[1].used() > 195 * KEY_BYTES);
        pair.fill("{b}", Expiry::Never, 2);
        assert!(pair.shards[0].store.keys() >= keys_min, "{policy:?}");
    }
}

#[test]
fn a_shard_that_was_split_off_counts_before_it_answers() {
    let mut whole = Shard::new(200 * KEY_BYTES, Policy::NoEviction);
    (0..150).for_each(|number| _ = whole.ask(set(key("{a}", number), Expiry::Never)));
    assert_eq!(Pair::split(whole).fill("{b}", Expiry::Never, 1), 51);
}

#[test]
fn a_signed_batch_is_cut_and_refused_as_an_unsigned_one() {
    let mut shard = Shard::new(KEY_BYTES * 3 / 2, Policy::NoEviction);
    let writes = (0..3).map(|number| set(key("{a}", number), Expiry::Never));
    let batch =
        Command::Batch([Message::Sign { author: 1 }.into()].into_iter().chain(writes).collect());
    assert_eq!(shard.ask(batch.clone()), Reply::List(vec![Reply::Done; 3]));
    assert_eq!(
        shard.ask(batch),
        Reply::List(vec![Reply::Done, OUT_OF_MEMORY, OUT_OF_MEMORY, OUT_OF_MEMORY])
    );
}
