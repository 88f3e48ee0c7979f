//! More clients beside those of the trial, for all that depends on time: locks, keys and fields that expire, and rate limits.
//!
//! A node reads its clock when a request arrives, from a client or from another node. All simulated nodes have one clock. So a
//! shard's time for an operation lies between its call and its answer, and `rules.rs` judges by that.

mod rules;

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use bytes::Bytes;
use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_node::Node;
use quorate_node::error::Error;
use quorate_node::service::NodeResponse;
use quorate_redis::collection::{self, Collection, Named};
use quorate_redis::command::{Expiry, Kind, Set, SetCondition, UnixMillis};
use quorate_redis::extended::Extended;
use quorate_redis::field_expiry::FieldExpiry;
use quorate_redis::lock::Lock;
use quorate_redis::rate_limit::{Algorithm, RateLimit};
use quorate_redis::{Command, Reply};
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Clients, Cluster, Outcome, Plan, Workload};

use super::{SlotTrial, ask, has_keyspace, has_moved, run_beside};
use crate::ensemble::{Part, Tallies};
use crate::replicas::Replicas;
use rules::{Action, LIMIT, Operation, PERIOD_MS};

/// The tokens of these clients' wake-ups.
const CLIENTS: std::ops::Range<u64> = 0..4;
const OPERATIONS: u32 = 240;
/// In slots at which the trial splits shards.
const LOCK: &str = "{a}lock";
const HASH: &str = "{b}hash";
const BUCKET: &str = "{c}bucket";
const WINDOW: &str = "{c}window";

/// Runs one plan with these clients, and judges it.
pub fn judge_timed(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run_beside(mutants, plan, |_| (), Timed::new())
}

/// The workload of one run.
pub(crate) struct Timed {
    history: Vec<Operation>,
    /// The place of each unanswered operation in the history.
    open: SortedMap<(NodeId, RequestId), usize>,
    /// The last token of each client. It is used also when the lock has long been another's.
    tokens: SortedMap<u64, u64>,
    /// How many keys and fields were written. Each is written once.
    written: u32,
    operations_left: u32,
}

impl Timed {
    pub(crate) fn new() -> Self {
        Timed {
            history: Vec::new(),
            open: SortedMap::new(),
            tokens: SortedMap::new(),
            written: 0,
            operations_left: OPERATIONS,
        }
    }

    fn draw(&mut self, client: u64, clients: &mut Clients<'_, Node>) -> Action {
        let token = self.tokens.get(&client).copied().unwrap_or_default();
        let ms = *clients.rng().pick(&[20, 150, 600]);
        match clients.rng().below(24) {
            0..5 => Action::Acquire { ms },
            5 | 6 => Action::Extend { token, ms },
            7 | 8 => Action::Release { token },
            9 => Action::Break,
            10..13 => {
                self.written += 1;
                Action::Write { number: self.written - 1, ms }
            }
            13..16 => Action::Read { numbers: self.written },
            16..20 => Action::Bucket,
            _ => Action::Window,
        }
    }

    fn act(&mut self, client: u64, clients: &mut Clients<'_, Node>) {
        if self.operations_left == 0 {
            return;
        }
        if !has_keyspace(clients) {
            return SlotTrial::think(client, clients);
        }
        let action = self.draw(client, clients);
        let command = command(client, action);
        let slot = command.slot().expect("each of the commands has a key");
        let node = clients.any_node();
        let Some(id) = ask(node, slot, command, clients) else {
            return SlotTrial::think(client, clients);
        };
        self.operations_left -= 1;
        self.open.insert((node, id), self.history.len());
        self.history.push(Operation::new(client, action, clients.now().0));
    }

    /// Replicas that have applied the same have the same versions of the values, whatever each has removed of them.
    fn check_replicas(cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let versions = [LOCK, HASH, BUCKET, WINDOW].map(|key| Command::Version { key: key.into() });
        let versions = Command::Batch(versions.into());
        let mut states = SortedMap::new();
        for (id, node) in cluster.live() {
            for (group, shard) in node.slot_shards() {
                let state = shard.state.store.read(UnixMillis(0), &versions);
                if *states.entry((group, shard.applied())).or_insert(state.clone()) != state {
                    return Err(format!("{id} differs from another replica of {group}"));
                }
            }
        }
        Ok(())
    }
}

fn command(client: u64, action: Action) -> Command {
    let key = Bytes::from(LOCK);
    let lock = |command| Extended::Lock(command).into();
    let numbered = |number: u32| Bytes::from(format!("{HASH}{number}"));
    let hash = |action| {
        Command::Collection(Collection::Named { kind: Kind::Hash, key: HASH.into(), action })
    };
    let limit = |key: &'static str, algorithm| {
        Extended::RateLimit(RateLimit { key: key.into(), limit: LIMIT, cost: 1, algorithm }).into()
    };
    let [refill, period_ms] =
        [LIMIT, PERIOD_MS].map(|it| NonZeroU32::new(it).expect("it is not 0"));
    match action {
        Action::Acquire { ms } => lock(Lock::Acquire { key, owner: client.to_string().into(), ms }),
        Action::Extend { token, ms } => lock(Lock::Extend { key, token, ms }),
        Action::Release { token } => lock(Lock::Release { key, token }),
        Action::Break => Command::Delete { keys: vec![key] },
        Action::Write { number, ms } => {
            let (value, expiry) = (Bytes::from(number.to_string()), Expiry::In(ms.into()));
            let (key, condition) = (numbered(number), SetCondition::Always);
            let (fields, if_key, if_fields) =
                (vec![(key.clone(), value.clone())], condition, condition);
            let field = FieldExpiry::Set { key: HASH.into(), fields, expiry, if_key, if_fields };
            let string = Command::Set(Set { key, value, expiry, condition, gives_old: false });
            Command::Transaction(vec![string, Extended::FieldExpiry(field).into()])
        }
        Action::Read { numbers } => Command::Transaction(vec![
            Command::Exists { keys: vec![HASH.into()] },
            hash(Named::Length),
            hash(Named::All { part: collection::Part::Values }),
            Command::GetMany { keys: (0..numbers).map(numbered).collect() },
        ]),
        Action::Bucket => limit(BUCKET, Algorithm::Bucket { refill, period_ms }),
        Action::Window => limit(WINDOW, Algorithm::Window { window_ms: period_ms }),
    }
}

impl Part for Timed {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        rules::tally(&self.history).map(|(name, count)| (name, count as u64)).into()
    }
}

impl Workload<Node> for Timed {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        CLIENTS.for_each(|client| SlotTrial::think(client, clients));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        self.act(token, clients);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(place) = self.open.remove(&(node, id)) else { return };
        let operation = &mut self.history[place];
        match response.into_reply::<SlotCommand>().ok() {
            Some(Ok(reply)) if !has_moved(&reply) => {
                if let (Action::Acquire { .. }, Reply::Integer(token)) = (operation.action, &reply)
                {
                    self.tokens.insert(operation.client, *token as u64);
                }
                operation.answer(reply, clients.now().0);
            }
            Some(Err(Error::TimedOut)) => {}
            _ => operation.is_refused = true,
        }
        SlotTrial::think(operation.client, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for place in orphans.iter().filter_map(|id| self.open.remove(&(node, *id))) {
            SlotTrial::think(self.history[place].client, clients);
        }
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        self.operations_left = self.operations_left.min(20);
    }

    fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        rules::check(&self.history)?;
        Timed::check_replicas(cluster)
    }
}
