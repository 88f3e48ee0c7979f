//! Idle workers pop two lists with a timeout. They wait with the server's code, so they form crowds and share polls.
//!
//! A command must not pass over an element that was there from its start to its end: neither by timing out, nor by taking from
//! a later key. Once all is well, offers must reach the workers.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Mutants, NodeId, RequestId, SortedMap, UnixMillis};
use quorate_duties::{BoxFuture, LocalNode};
use quorate_node::Node;
use quorate_node::service::NodeResponse;
use quorate_redis::collection::{Collection, End};
use quorate_redis::command::Kind;
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_duties::SlotsClient;
use quorate_redis_duties::waiting::{BlockedClient, WaitHost, Waiting};
use quorate_redis_transaction::Unavailable;
use quorate_sim::{Clients, Cluster, Outcome, Plan, Workload};

use super::{push, run};
use crate::duties::{Duties, lock};
use crate::ensemble::{Ensemble, Part, Tallies};

const KEYS: [&str; 2] = ["{workers}a", "{workers}b"];
const WORKERS: usize = 10;
/// How many offers must bring an element once all is well.
const SERVED_WHEN_HEALED: u64 = 10;

/// What the clients were told. A time is the number of an event.
#[derive(Default)]
struct Ledger {
    events: u64,
    /// When each element was acknowledged.
    pushed: SortedMap<Bytes, u64>,
    /// Each key that a command has passed over, with the command's start and end.
    passed: Vec<(Bytes, Range<u64>)>,
    served: u64,
    served_before_healing: Option<u64>,
    served_without_attempt: u64,
    timeouts_without_attempt: u64,
    violation: Option<String>,
}

#[derive(Clone, Default)]
struct Workers(Arc<Mutex<Ledger>>);

struct SimulatedWaitHost(LocalNode);

/// Runs one plan with idle workers, and judges it.
pub fn judge_workers(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let workers = Workers::default();
    let shared = workers.clone();
    let duties = Duties::new(mutants, move |node, _| {
        let waiting = Waiting::new(Box::new(SimulatedWaitHost(node.clone())));
        node.spawn("producer", shared.clone().produce(node.clone()));
        for _ in 0..WORKERS {
            node.spawn("worker", shared.clone().work(node.clone(), waiting.clone()));
        }
    });
    run(mutants, plan, None, |_| (), |trial| Ensemble::of(trial).with(duties).with(workers))
}

impl Workers {
    fn now(&self) -> u64 {
        let mut ledger = lock(&self.0);
        ledger.events += 1;
        ledger.events
    }

    fn has_served_enough(&self) -> bool {
        let ledger = lock(&self.0);
        ledger.served_before_healing.is_some_and(|it| ledger.served >= it + SERVED_WHEN_HEALED)
    }

    async fn produce(self, node: LocalNode) {
        while !self.has_served_enough() {
            let element = Bytes::from(self.now().to_string());
            let command = push(KEYS[node.random() as usize % KEYS.len()], &element);
            if let Some(Reply::Integer(_)) = ask(&node, command).await {
                let now = self.now();
                lock(&self.0).pushed.insert(element, now);
            }
            node.sleep(Duration::from_millis(node.random() % 2_000)).await;
        }
    }

    async fn work(self, node: LocalNode, waiting: Arc<Waiting>) {
        while !self.has_served_enough() {
            let mut keys = KEYS.map(Bytes::from).to_vec();
            keys.rotate_left(node.random() as usize % KEYS.len());
            let began = self.now();
            let Some(passed) = self.pop(&node, &waiting, &keys).await else {
                node.sleep(Duration::from_millis(500)).await;
                continue;
            };
            let ended = self.now();
            lock(&self.0).passed.extend(keys.drain(..passed).map(|key| (key, began..ended)));
        }
    }

    /// Blocks as a connection of the API does. Returns how many keys the reply has passed over; none after a failure.
    async fn pop(&self, node: &LocalNode, waiting: &Arc<Waiting>, keys: &[Bytes]) -> Option<usize> {
        let pop =
            Collection::Pop { kind: Kind::List, keys: keys.into(), from: End::First, count: 1 };
        let (attempt, timeout) =
            (Command::Collection(pop), Duration::from_millis(200 + node.random() % 2_500));
        let (client, until) =
            (BlockedClient::new(waiting, &attempt, Some(timeout)), node.uptime() + timeout);
        let (mut is_first, mut has_attempted) = (!client.is_unchecked(), false);
        loop {
            let chance = match std::mem::take(&mut is_first) {
                true => Some(None),
                false => {
                    node.timeout(until.saturating_sub(node.uptime()), client.wait(&attempt, &|| ()))
                        .await
                }
            };
            if chance.is_none() && client.may_time_out() {
                lock(&self.0).timeouts_without_attempt += u64::from(!has_attempted);
                return Some(keys.len());
            }
            let (reservation, sent) = (chance.flatten(), self.now());
            let command = reservation.as_ref().map_or(&attempt, |it| &it.take).clone();
            has_attempted |= reservation.is_none();
            match ask(node, command).await? {
                Reply::List(found) => {
                    let [Reply::Value(key), Reply::List(elements)] = &found[..] else {
                        return None;
                    };
                    let [Reply::Value(element)] = &elements[..] else { return None };
                    let mut ledger = lock(&self.0);
                    ledger.served += u64::from(reservation.is_some());
                    ledger.served_without_attempt += u64::from(!has_attempted);
                    ledger.check(key, element, sent);
                    return keys.iter().position(|it| it == key);
                }
                Reply::Missing if reservation.is_none() => client.note_empty(),
                Reply::Missing => {}
                _ => return None,
            }
            if node.uptime() >= until && !client.is_unchecked() {
                return Some(keys.len());
            }
        }
    }
}

impl Ledger {
    /// An element was taken by an attempt that began at `sent`.
    fn check(&mut self, key: &Bytes, element: &Bytes, sent: u64) {
        let Some(&pushed) = self.pushed.get(element) else { return };
        if self.passed.iter().any(|(it, time)| it == key && pushed < time.start && time.end < sent)
        {
            self.violation =
                Some(format!("a blocked client has passed over {element:?} in {key:?}"));
        }
    }
}

async fn ask(node: &LocalNode, command: Command) -> Option<Reply> {
    SlotsClient(node).command(command.slot()?, command).await.ok()
}

impl WaitHost for SimulatedWaitHost {
    fn ask(&self, slot: Slot, command: Command) -> BoxFuture<'_, Result<Reply, Unavailable>> {
        Box::pin(async move { Ok(SlotsClient(&self.0).command(slot, command).await?) })
    }

    fn transact(&self, _: Command) -> BoxFuture<'_, Result<Reply, Unavailable>> {
        unreachable!("the keys are in one slot")
    }

    fn shard_of(&self, slot: Slot) -> Option<SlotRange> {
        Some(SlotRange { first: slot, last: slot })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(duration)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.spawn("blocked clients", task);
    }

    fn random(&self) -> u64 {
        self.0.random()
    }

    fn now(&self) -> UnixMillis {
        self.0.cluster_time()
    }
}

impl Part for Workers {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let ledger = lock(&self.0);
        vec![
            ("hidden workers served", ledger.served_without_attempt),
            ("timeouts without an attempt", ledger.timeouts_without_attempt),
        ]
    }
}

impl Workload<Node> for Workers {
    fn start(&mut self, _: &mut Clients<'_, Node>) {}

    fn wake(&mut self, _: u64, _: &mut Clients<'_, Node>) {}

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        let mut ledger = lock(&self.0);
        ledger.served_before_healing = Some(ledger.served);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        lock(&self.0).violation.take().map_or(Ok(()), Err)
    }

    /// The replicas are compared once all tasks have ended. Only this part and the boot code have the ledger then.
    fn is_done(&self) -> bool {
        self.has_served_enough() && Arc::strong_count(&self.0) == 2
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.invariant(NodeId(0), cluster)?;
        self.is_done()
            .then_some(())
            .ok_or_else(|| "all has been well for long, yet idle workers get no offers".into())
    }
}
