//! Many clients' commands against shards in memory, with what each shard was asked.

use bytes::Bytes;
use quorate_redis::command::{Expiry, SHORT_BATCH_BYTES, Set, SetCondition};

use quorate_redis::reply::Refusal;
use quorate_redis_transaction::Relay;

use super::*;
use crate::keyspace::{Asking, Member, MemberId, Topology};
use crate::memory::MemoryKeyspace;

/// Turns the true reply to a request into the one that is given.
type Distortion = fn(Reply) -> Result<Reply, Unavailable>;

struct Observed {
    shards: MemoryKeyspace,
    asked: Mutex<Vec<Command>>,
    distort: Distortion,
}

impl Keyspace for Observed {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        self.asked.lock().unwrap().push(command.clone());
        Box::pin(async move { (self.distort)(self.shards.ask(slot, command).await?) })
    }

    fn topology(&self) -> Arc<Topology> {
        self.shards.topology()
    }
}

fn keyspace(shards: u16, distort: Distortion) -> Arc<Observed> {
    let member = Member { id: MemberId(1), host: "node".into(), port: 1, cluster_port: 2 };
    let shards = MemoryKeyspace::new(shards, vec![member]);
    Arc::new(Observed { shards, asked: Mutex::default(), distort })
}

fn pool() -> Arc<MemoryPool> {
    MemoryPool::new("replies", 2 * VALUE_BYTES_MAX, 0)
}

fn key(number: i64) -> Bytes {
    number.to_string().into()
}

/// Adds the number to a key of that name.
fn increment(number: i64) -> Command {
    Command::Increment { key: key(number), by: number }
}

fn get(number: i64) -> Command {
    Command::Get { key: key(number) }
}

fn set(number: i64, value: Vec<u8>) -> Command {
    let (expiry, condition) = (Expiry::Never, SetCondition::Always);
    Command::Set(Set { key: key(number), value: value.into(), expiry, condition, gives_old: false })
}

async fn together(
    keyspace: &Arc<Observed>,
    commands: impl IntoIterator<Item = Command>,
) -> Vec<Outcome> {
    let batcher = Batcher::new(keyspace.clone(), pool());
    join_all(commands.into_iter().map(|command| batcher.ask(command))).await
}

fn sizes(keyspace: &Observed) -> Vec<usize> {
    keyspace.asked.lock().unwrap().iter().map(|command| command.parts().len()).collect()
}

#[tokio::test]
async fn each_shard_is_asked_once_and_each_client_gets_its_own_reply() {
    let keyspace = keyspace(3, Ok);
    let outcomes = together(&keyspace, (0..100).map(increment)).await;
    assert_eq!(outcomes, Vec::from_iter((0..100).map(|sum| Some(Ok(Reply::Integer(sum))))));
    assert_eq!(sizes(&keyspace).len(), 3);
}

#[tokio::test]
async fn a_single_command_is_sent_as_it_is_and_a_batch_has_a_limit() {
    let keyspace = keyspace(1, Ok);
    assert_eq!(together(&keyspace, [increment(7)]).await, [Some(Ok(Reply::Integer(7)))]);
    assert_eq!(std::mem::take(&mut *keyspace.asked.lock().unwrap()), [increment(7)]);
    together(&keyspace, (0..600).map(increment)).await;
    assert_eq!(sizes(&keyspace), [256, 256, 88]);
}

#[tokio::test]
async fn a_batch_writes_no_more_than_a_step_of_eviction_frees() {
    let keyspace = keyspace(1, Ok);
    together(&keyspace, (0..8).map(|number| set(number, vec![0; 4000]))).await;
    assert_eq!(sizes(&keyspace), [3, 3, 2]);
}

#[tokio::test]
async fn a_long_value_is_left_out_of_a_batch_even_if_it_is_the_first() {
    let keyspace = keyspace(1, Ok);
    let long = set(1, vec![0; SHORT_BATCH_BYTES + 1]);
    assert!(!Batcher::takes(&long));
    assert_eq!(keyspace.ask(Slot::FIRST, long).await, Ok(Reply::Done));
    assert_eq!(together(&keyspace, [get(1), get(2)]).await, [None, None]);
    assert_eq!(together(&keyspace, [get(2), get(1)]).await, [Some(Ok(Reply::Missing)), None]);
}

#[tokio::test]
async fn a_lone_read_is_kept_short_only_if_memory_is_scarce() {
    let (keyspace, pool) = (keyspace(1, Ok), pool());
    let (batcher, mut others) = (Batcher::new(keyspace.clone(), pool.clone()), pool.reservation());
    for bytes in [0, VALUE_BYTES_MAX] {
        others.force(bytes);
        assert_eq!(batcher.ask(get(1)).await, Some(Ok(Reply::Missing)));
        assert_eq!(pool.reserved_bytes(), bytes);
    }
    assert_eq!(sizes(&keyspace), [1, 2]);
}

#[test]
fn threads_do_not_share_a_batcher() {
    let (batchers, keyspace) = (Batchers::default(), keyspace(1, Ok) as Arc<dyn Keyspace>);
    let own = || batchers.of_this_thread(&keyspace, &pool());
    let other = thread::scope(|scope| scope.spawn(own).join().unwrap());
    assert!(Arc::ptr_eq(&own(), &own()) && !Arc::ptr_eq(&own(), &other));
}

#[tokio::test]
async fn reads_do_not_share_a_batch_with_writes() {
    let keyspace = keyspace(1, Ok);
    together(&keyspace, [increment(1), get(2), increment(3), get(4)]).await;
    let writes = Command::Batch(vec![increment(1), increment(3)]);
    assert_eq!(
        *keyspace.asked.lock().unwrap(),
        [writes, Command::Batch(vec![Command::KEEP_SHORT, get(2), get(4)])]
    );
}

#[tokio::test]
async fn a_command_that_is_refused_leaves_the_others_alone() {
    let keyspace = keyspace(1, Ok);
    let outcomes = together(&keyspace, [set(1, b"word".into()), increment(1), increment(2)]).await;
    assert!(matches!(outcomes[1], Some(Ok(Reply::Refused(_)))), "{outcomes:?}");
    assert_eq!(outcomes[0], Some(Ok(Reply::Done)));
    assert_eq!(outcomes[2], Some(Ok(Reply::Integer(2))));
}

#[tokio::test]
async fn what_has_moved_or_was_not_reached_is_given_back() {
    let cut = |_| Ok(Reply::List(vec![Reply::Moved(Slot::FIRST), Reply::Integer(2)]));
    let keyspace = keyspace(1, cut);
    let outcomes = together(&keyspace, (1..=3).map(increment)).await;
    assert_eq!(outcomes, [None, Some(Ok(Reply::Integer(2))), None]);
    keyspace.shards.tell(Topology::new(MemberId(1), Vec::new(), Vec::new()));
    assert_eq!(together(&keyspace, [increment(1)]).await, [None]);
}

#[tokio::test]
async fn the_refusal_of_a_whole_batch_is_not_taken_for_the_reply_to_its_first_command() {
    let keyspace = keyspace(1, |_| Ok(Reply::Refused(Refusal::OutOfMemory)));
    assert_eq!(together(&keyspace, (1..=2).map(increment)).await, [None, None]);
}

#[tokio::test]
async fn no_command_of_a_batch_that_may_have_happened_is_given_back() {
    let keyspace = keyspace(1, |_| Err(Unavailable::Unknown("silence".into())));
    let unknown = Some(Err(Unavailable::Unknown("silence".into())));
    assert_eq!(together(&keyspace, (1..=3).map(increment)).await, vec![unknown; 3]);
}

#[tokio::test]
async fn pipelines_share_a_batch_whole_and_each_gets_the_replies_that_there_are() {
    let pipeline = |first, last| Command::Batch((first..=last).map(increment).collect());
    let sums = |first, last| Some(Ok(Reply::List((first..=last).map(Reply::Integer).collect())));
    let whole = keyspace(1, Ok);
    let asked = [pipeline(1, 128), increment(129), pipeline(130, 257)];
    let outcomes = together(&whole, asked).await;
    assert_eq!(outcomes, [sums(1, 128), Some(Ok(Reply::Integer(129))), sums(130, 257)]);
    assert_eq!(sizes(&whole), [129, 128]);

    let cut = keyspace(1, |_| Ok(Reply::List((1..=3).map(Reply::Integer).collect())));
    let outcomes = together(&cut, [pipeline(1, 2), pipeline(3, 4), pipeline(5, 6)]).await;
    assert_eq!(outcomes, [sums(1, 2), sums(3, 3), None]);
}

#[tokio::test]
async fn a_long_pipeline_has_a_batch_of_its_own() {
    let keyspace = keyspace(1, Ok);
    let long = || Command::Batch((0..1_000).map(increment).collect());
    together(&keyspace, [long(), increment(1), increment(2), long()]).await;
    assert_eq!(sizes(&keyspace), [1_000, 2, 1_000]);
}

#[tokio::test]
async fn on_a_busy_node_short_pipelines_across_shards_share_a_batch_for_each_run() {
    let keyspace = keyspace(2, Ok);
    let batcher = Batcher::new(keyspace.clone(), pool());
    // A lone client has fewer rounds in a transaction.
    relay(&batcher, 6, true).await;
    assert!(sizes(&keyspace).is_empty());

    let _others: Vec<Presence> = (0..BUSY_CLIENTS).map(|_| batcher.presence()).collect();
    join_all((0..10).map(|_| relay(&batcher, 6, true))).await;
    assert_eq!(sizes(&keyspace), [10; 6]);
}

/// Relays increments that alternate between two shards.
async fn relay(batcher: &Arc<Batcher>, legs: usize, may_go_on: bool) -> Relay {
    let keys = ["a", "b"].into_iter().cycle().take(legs);
    let commands = Vec::from_iter(keys.map(|key| Command::Increment { key: key.into(), by: 1 }));
    let relay = Batcher::plan_relay(commands, &batcher.keyspace.topology()).unwrap();
    let _presence = batcher.presence();
    batcher.relay(relay, Box::new(move || may_go_on)).await.unwrap()
}

#[tokio::test]
async fn long_relays_begin_only_among_many_clients_and_share_each_leg() {
    let keyspace = keyspace(2, Ok);
    let batcher = Batcher::new(keyspace.clone(), pool());
    for (clients, replies) in [(10, 0), (24, 12)] {
        let relays = join_all((0..clients).map(|_| relay(&batcher, 12, true))).await;
        assert!(relays.iter().all(|it| it.replies.len() == replies));
    }
    assert_eq!(sizes(&keyspace), [24; 12]);
}

#[tokio::test]
async fn a_relay_sends_no_leg_after_a_failure_a_move_a_lock_or_a_revocation() {
    let cases: [(Distortion, bool, usize); 4] = [
        (|_| Err(Unavailable::Unknown("silence".into())), true, 0),
        (|_| Ok(Reply::Moved(Slot::FIRST)), true, 1),
        (|_| Ok(Reply::Refused(Refusal::Locked)), true, 0),
        (Ok, false, 1),
    ];
    for (distort, may_go_on, replies) in cases {
        let keyspace = keyspace(2, distort);
        let ended = relay(&Batcher::new(keyspace.clone(), pool()), 3, may_go_on).await;
        assert_eq!((ended.replies.len(), sizes(&keyspace)), (replies, vec![1]));
    }
}

#[test]
fn only_a_short_pipeline_of_alike_commands_shares_a_batch() {
    let takes = |commands: &[Command]| Batcher::takes_all(commands.iter());
    assert!(takes(&[get(1), get(2)]) && takes(&[increment(1), set(2, vec![0; 4000])]));
    assert!(!takes(&[get(1), increment(2)]));
    assert!(!takes(&[increment(1), Command::Tick]));
    assert!(!takes(&[set(1, vec![0; 4000]), set(2, vec![0; 4000])]));
    assert!(!takes(&vec![get(1); COMMANDS_MAX]));
}
