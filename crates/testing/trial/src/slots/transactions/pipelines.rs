//! Pipelines across shards take effect in their order, once, and without holes.
//!
//! Each pipeline increments or sets new keys, one after the other. Other pipelines read those keys backwards, at the same time
//! and after healing. So a reader that has found one key must find all further ones.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, RequestId};
use quorate_node::Node;
use quorate_node::service::NodeResponse;
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::{Command, Reply};
use quorate_redis_transaction::{
    Cluster as _, Executed, Leg, Relay, ScriptSite, Series, Transport, Unavailable, execute,
};
use quorate_sim::{Clients, Cluster, Rng, Workload};

use super::client::Client;
use super::workload::Transactions;
use crate::ensemble::Part;

const LENGTH: usize = 8;
const PIPELINES_MAX: usize = 80;
const START_EVERY: Duration = Duration::from_millis(200);
/// How often a pipeline's keys are read while it runs.
const READS: usize = 3;
/// With keys of this length, the entries of a series lie in different sectors, so that a crash can keep only some.
const SERIES_KEY_BYTES: usize = 400;

/// The pipelines of one run. They are tasks beside the transactions, and die with their node.
pub(super) struct Pipelines {
    transactions: Transactions,
    ledgers: Vec<Rc<Ledger>>,
    next_start: Duration,
    is_over: bool,
    has_series: bool,
}

/// What is known of one pipeline.
#[derive(Default)]
struct Ledger {
    keys: Vec<Bytes>,
    /// How many commands were acknowledged or seen.
    certain: Cell<usize>,
    /// How many of the last commands did not happen, as the client was told.
    refused: Cell<usize>,
    is_read_after_healing: Cell<bool>,
    /// How many of its commands, and of those of its readers, were executed in series.
    in_series: Cell<usize>,
    violation: RefCell<Option<String>>,
}

/// How a pipeline is sent.
#[derive(Clone, Copy)]
struct Route {
    /// Whether it begins as a series, and has `SET`s for that.
    is_series: bool,
    /// After so many legs, the rest is a transaction.
    legs_max: u64,
    /// The leg that the node refuses, as it does under overload.
    refused_leg: u64,
}

impl Route {
    const RELAY: Route = Route { is_series: false, legs_max: u64::MAX, refused_leg: u64::MAX };

    fn draw(rng: &mut Rng, has_series: bool) -> Self {
        // The other pipelines lock keys that a series meets.
        let is_series = has_series && rng.below(4) > 0;
        Route {
            is_series,
            legs_max: rng.below(2 * LENGTH as u64),
            refused_leg: rng.below(3 * LENGTH as u64),
        }
    }

    /// The replies to the first commands, and how many further commands may have happened.
    async fn send(
        self,
        client: &Client,
        ledger: &Ledger,
        mut commands: Vec<Command>,
    ) -> (Vec<Reply>, usize) {
        let mut replies = Vec::new();
        if self.is_series {
            let mut series = Series::new(client.shards(), commands[0].is_read());
            series.add(commands.clone());
            match client.send_series(series.send()).await {
                Ok(of_steps) => replies = series.receive(of_steps).concat(),
                Err(_) => return (replies, commands.len()),
            }
            ledger.in_series.update(|count| count + replies.len());
        }
        let (more, unknown) = self.relay(client, commands.split_off(replies.len())).await;
        ([replies, more].concat(), unknown)
    }

    async fn relay(self, client: &Client, commands: Vec<Command>) -> (Vec<Reply>, usize) {
        let shards = client.shards();
        let legs =
            Leg::divide(commands.iter(), |slot| shards.iter().position(|it| it.contains(slot)));
        let mut relay = Relay::new(commands.clone(), legs.unwrap_or_default());
        for number in 0..self.legs_max {
            let Some(leg) = relay.legs().first().copied() else { break };
            let mut batch = Vec::new();
            relay.send_in(&mut batch);
            let outcome = match number == self.refused_leg {
                true => Err(Unavailable::NotDone("the node is overloaded".into())),
                false => client.send(leg.slot, Command::Batch(batch)).await,
            };
            match outcome {
                Ok(Reply::List(replies)) => relay.receive(&mut replies.into_iter()),
                Ok(_) => relay.receive(&mut Vec::new().into_iter()),
                Err(error) => relay.fail(error, client.mutants()),
            }
        }
        let mut replies =
            Vec::from_iter(relay.replies.into_iter().take_while(|it| !it.is_redirect()));
        let rest = &commands[replies.len()..];
        let mut failure = relay.failure;
        if failure.is_none() && !rest.is_empty() {
            match execute(client, &Command::Batch(rest.to_vec()), ScriptSite::Coordinator).await {
                Ok(Executed { reply, completion }) => {
                    if let Reply::List(more) = reply {
                        replies.extend(more);
                    }
                    if let Some(completion) = completion {
                        completion.run(client).await;
                    }
                }
                Err(error) => failure = Some((rest.len(), error)),
            }
        }
        let unknown = failure.filter(|(_, error)| matches!(error, Unavailable::Unknown(_)));
        (replies, unknown.map_or(0, |(count, _)| count))
    }
}

impl Ledger {
    async fn write(self: Rc<Self>, client: Client, route: Route) {
        // Both have another reply if they are repeated.
        let write = |key: Bytes| match route.is_series {
            true => {
                let (value, expiry, condition) = ("1".into(), Expiry::Never, SetCondition::Missing);
                Command::Set(Set { key, value, expiry, condition, gives_old: false })
            }
            false => Command::Increment { key, by: 1 },
        };
        let writes = self.keys.iter().cloned().map(write).collect();
        let (replies, unknown) = route.send(&client, &self, writes).await;
        self.demand(
            replies.iter().all(|it| matches!(it, Reply::Done | Reply::Integer(1))),
            "has a wrong reply",
            &replies,
        );
        self.certain.set(self.certain.get().max(replies.len()));
        self.refused.set(LENGTH - replies.len() - unknown);
    }

    /// Reads and checks the keys. Returns whether all reads were answered.
    async fn read(&self, client: &Client, route: Route) -> bool {
        let certain = self.certain.get();
        let reads = self.keys.iter().rev().map(|key| Command::Get { key: key.clone() });
        let (mut found, _) = route.send(client, self, reads.collect()).await;
        if found.len() < LENGTH {
            return false;
        }
        found.reverse();
        let once = Reply::Value(Bytes::from_static(b"1"));
        let happened = found.iter().take_while(|it| **it == once).count();
        let is_prefix = found[happened..].iter().all(|it| *it == Reply::Missing);
        self.demand(is_prefix, "has a hole or a repeated write", &found);
        self.demand(happened >= certain, "has lost a write", &found);
        self.demand(
            happened + self.refused.get() <= LENGTH,
            "has a write that was refused",
            &found,
        );
        self.certain.set(self.certain.get().max(happened));
        true
    }

    fn demand(&self, holds: bool, fault: &str, found: &[Reply]) {
        if !holds {
            let violation = format!("a pipeline {fault}: {:?} are {found:?}", self.keys);
            self.violation.borrow_mut().get_or_insert(violation);
        }
    }
}

impl Pipelines {
    pub(super) fn beside(transactions: Transactions) -> Self {
        let (ledgers, next_start) = Default::default();
        Pipelines { transactions, ledgers, next_start, is_over: false, has_series: false }
    }

    pub(super) fn in_series(transactions: Transactions) -> Self {
        Pipelines { has_series: true, ..Pipelines::beside(transactions) }
    }

    /// Starts a pipeline and its reader, each at some node.
    fn start_pipeline(&mut self, clients: &mut Clients<'_, Node>) {
        let number = self.ledgers.len();
        let padding = "_".repeat(if self.has_series { SERIES_KEY_BYTES } else { 0 });
        let keys = (0..LENGTH).map(|it| Bytes::from(format!("{it}:pipeline:{number}{padding}")));
        let ledger = Rc::new(Ledger { keys: keys.collect(), ..Ledger::default() });
        let (writes, reads): (Route, Route) =
            [(); 2].map(|()| Route::draw(clients.rng(), self.has_series)).into();
        if self.transactions.start_client(clients, |client| ledger.clone().write(client, writes)) {
            self.ledgers.push(ledger.clone());
            self.transactions.start_client(clients, move |client| async move {
                for _ in 0..READS {
                    ledger.read(&client, reads).await;
                }
            });
        }
    }

    /// Reads some of the pipelines that were not read since all faults have ended.
    fn read_after_healing(&mut self, clients: &mut Clients<'_, Node>) {
        let unread = self.ledgers.iter().filter(|it| !it.is_read_after_healing.get());
        let unread: Vec<Rc<Ledger>> = unread.take(PIPELINES_MAX / 8).cloned().collect();
        self.is_over = unread.is_empty();
        for ledger in unread {
            self.transactions.start_client(clients, move |client| async move {
                if ledger.read(&client, Route::RELAY).await {
                    ledger.is_read_after_healing.set(true);
                }
            });
        }
    }
}

impl Part for Pipelines {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let lengths = self.ledgers.iter().map(|it| it.certain.get());
        let in_series = self.ledgers.iter().map(|it| it.in_series.get() as u64).sum();
        vec![
            ("commands in series", in_series),
            ("whole pipelines", lengths.clone().filter(|it| *it == LENGTH).count() as u64),
            ("pipelines cut short", lengths.filter(|it| (1..LENGTH).contains(it)).count() as u64),
        ]
    }

    fn handles_locks(&self) -> bool {
        true
    }
}

impl Workload<Node> for Pipelines {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.transactions.start(clients);
    }

    /// The ticks of the transactions also wake the pipelines.
    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        self.transactions.wake(token, clients);
        let now = clients.now().since_start();
        if now < self.next_start || self.is_over {
            return;
        }
        self.next_start = now + START_EVERY;
        if clients.is_calm() {
            self.read_after_healing(clients);
        } else if self.ledgers.len() < PIPELINES_MAX {
            self.start_pipeline(clients);
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.transactions.reply(node, id, response, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        lost: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.transactions.crashed(node, lost, clients);
    }

    fn is_done(&self) -> bool {
        self.is_over && self.transactions.is_done()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        match self.ledgers.iter().find_map(|it| it.violation.take()) {
            Some(violation) => Err(violation),
            None if !self.is_over => Err("the keys of a pipeline cannot be read".into()),
            None => self.transactions.verdict(cluster),
        }
    }
}
