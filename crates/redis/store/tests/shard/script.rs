//! Rounds of scripts, and the registry.

use std::time::Duration;

use bytes::Bytes;
use quorate_redis::command::UnixMillis;
use quorate_redis::message::Message;
use quorate_redis::script::{Call, Data, Evaluation, Evaluator, REMEMBERED_MAX, Scope, Script};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, Store, StoreLevel, wire};

const NOW: UnixMillis = UnixMillis(1_000);

/// Its one script adds 1 to its key. It is aborted afterwards if it has an argument.
#[derive(Debug)]
pub(crate) struct Counter;

impl Evaluator for Counter {
    fn evaluate(&self, call: &Call, data: &mut dyn Data, _: Duration) -> Evaluation {
        let reply = data.carry_out(Command::Increment { key: call.keys[0].clone(), by: 1 });
        let is_aborted = !call.arguments.is_empty();
        Evaluation { reply: reply.unwrap(), is_aborted, spent: Duration::ZERO }
    }
}

fn count(arguments: Vec<Bytes>) -> Command {
    Script::Call(Call { keys: vec!["n".into()], arguments, ..Call::default() }).into()
}

#[test]
fn a_round_changes_nothing_until_its_writes_are_applied_and_leaves_out_aborted_scripts() {
    let mut store = Store::in_memory();
    let requests = [count(vec![]), count(vec!["abort".into()]), count(vec![])];
    let round = store.evaluate(NOW, &requests, &Counter, Duration::from_secs(1)).unwrap();
    assert_eq!(round.replies, [1, 2, 2].map(Reply::Integer));
    assert_eq!((store.keys(), store.now()), (0, UnixMillis(0)));
    store.apply(round.at, Command::Transaction(round.writes)).unwrap();
    assert_eq!(store.read(NOW, &Command::Get { key: "n".into() }), Ok(Reply::Value("2".into())));
}

#[test]
fn an_aborted_script_does_not_repeat_the_writes_before_it() {
    let mut store = crate::limits::old_store();
    // Repeated for each abort, these would be 100 million writes.
    let mut commands = vec![count(vec![]); 10_000];
    commands.extend(vec![count(vec!["abort".into()]); 10_000]);
    let request = Command::Transaction(commands);
    let round = store.evaluate(NOW, [&request], &Counter, Duration::from_secs(1)).unwrap();
    assert_eq!((round.writes.len(), store.keys()), (10_000, 0));
}

#[test]
fn a_write_to_a_slot_that_has_moved_does_not_undo_its_round() {
    let mut store = Store::in_memory();
    let (home, away) = (Slot::of(b"n"), Slot::of(b"m"));
    store.own(&[SlotRange { first: home, last: home }]).unwrap();
    let moved = Command::Increment { key: "m".into(), by: 1 };
    let request = Command::Batch(vec![Message::Sign { author: 1 }.into(), count(vec![]), moved]);
    let round = store.evaluate(NOW, [&request], &Counter, Duration::from_secs(1)).unwrap();
    let replies = vec![Reply::Done, Reply::Integer(1), Reply::Moved(away)];
    assert_eq!(round.replies, [Reply::List(replies)]);
    store.apply(round.at, Command::Transaction(round.writes)).unwrap();
    assert_eq!(store.keys(), 1);
}

#[test]
fn the_registry_is_no_key_and_is_there_when_the_store_is_opened_again() {
    let mut store = Store::in_memory();
    store.apply(NOW, Script::Keep { digest: "d".into(), source: "text".into() }.into()).unwrap();
    for _ in 0..2 {
        // The empty key is in the registry's slot.
        store.apply(NOW, Command::Increment { key: Bytes::new(), by: 1 }).unwrap();
        store.apply(NOW, Command::Delete { keys: vec![Bytes::new()] }).unwrap();
        store.commit();
        store = Store::open(store.into_engine()).unwrap();
    }
    assert_eq!(store.keys(), 0);
    let fetched = store.read(NOW, &Script::Fetch { digest: "d".into() }.into());
    assert_eq!(fetched, Ok(Reply::Value("text".into())));
}

#[test]
fn an_aborted_script_aborts_its_transaction_and_no_other_request() {
    let transaction = Command::Transaction(vec![count(vec![]), count(vec!["abort".into()])]);
    let requests = [count(vec![]), transaction, count(vec![])];
    let round =
        Store::in_memory().evaluate(NOW, &requests, &Counter, Duration::from_secs(1)).unwrap();
    assert_eq!(
        round.replies,
        [Reply::Integer(1), Reply::Refused(Refusal::ScriptAborted), Reply::Integer(2)]
    );
    assert_eq!(round.writes.len(), 2);
}

#[test]
fn a_round_writes_no_command_above_the_level_of_its_store() {
    let request = Command::Batch(vec![count(vec![]), Command::Watch { key: "n".into() }]);
    for (mut store, writes) in [(crate::limits::old_store(), 1), (Store::in_memory(), 2)] {
        let round = store.evaluate(NOW, [&request], &Counter, Duration::from_secs(1)).unwrap();
        assert_eq!(round.writes.len(), writes);
    }
}

#[test]
fn below_level_8_a_script_is_confined_to_its_slot_or_waits_for_the_upgrade() {
    for (other, cluster, needed) in [("{a}b", 7, 4), ("b", 7, 8), ("{a}b", 8, 8)] {
        let call =
            Call { keys: vec!["a".into(), other.into()], scope: Scope::Shard, ..Call::default() };
        let mut request = Command::Batch(vec![Script::Call(call).into()]);
        request.adapt_to(StoreLevel::of_cluster(cluster));
        assert_eq!(request.level() as u8, needed);
        assert_eq!(wire::decode_command(wire::encode_command(&request)).unwrap(), request);
    }
}

#[test]
fn remembered_scripts_replace_only_each_other_until_a_flush() {
    let mut store = Store::in_memory();
    store.apply(NOW, Script::Keep { digest: "kept".into(), source: "text".into() }.into()).unwrap();
    for number in (0..=REMEMBERED_MAX).chain([2]) {
        let remember =
            Script::Remember { digest: number.to_string().into(), source: "text".into() };
        store.apply(NOW, remember.into()).unwrap();
    }
    let found = |store: &Store| {
        ["kept", "0", "1", "500"].map(|digest| {
            store.read(NOW, &Script::Fetch { digest: digest.into() }.into()) != Ok(Reply::Missing)
        })
    };
    assert_eq!(found(&store), [true, false, true, true]);
    store.apply(NOW, Script::Flush.into()).unwrap();
    assert_eq!(found(&store), [false; 4]);
}

#[test]
fn each_mix_of_the_options_of_a_call_reaches_its_leader() {
    for bits in 0..16u32 {
        let (reports_reads, reports_commands, extra_ms) = (bits & 1 > 0, bits & 2 > 0, bits & 4);
        let call = Call {
            digest: "a1".into(),
            reports_reads,
            reports_commands,
            extra_ms,
            allows_oom: bits & 8 > 0,
            ..Call::default()
        };
        let command = Command::from(Script::Call(call));
        assert_eq!(wire::decode_command(wire::encode_command(&command)), Ok(command));
    }
}
