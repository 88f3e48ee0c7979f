//! A connection's commands on eventual keys.
//!
//! The commands on one key take effect in their order. Writes to different keys that follow each other in a pipeline are in
//! flight together, so that they share their syncs.

use bytes::Bytes;
use quorate_frontend::memory::MEMORY_WITHIN;
use quorate_frontend::spans;
use quorate_redis::SlotRange;
use quorate_redis::command::SHORT_BATCH_BYTES;
use quorate_redis::database::Database;
use quorate_redis::reserved::Prefixes;
use quorate_redis_eventual::PrefixDirectory;
use tokio::task::JoinHandle;

use super::state::Session;
use crate::answer;
use crate::commands::spec::Spec;
use crate::error_code::MAY_HAVE_HAPPENED;
use crate::eventual::{self, EventualKeys, Plan};
use crate::inbox::Push;
use crate::keyspace::{Keyspace, Unavailable};
use crate::operation::{Blocking, Control, Keyed, Operation, Walk};
use crate::output::Output;
use crate::parse::words::Parsed;
use crate::port::Port;
use crate::resp::value::Value;
use crate::router::Pipeline;
use crate::walk;

/// The most writes of one connection that are in flight.
const IN_FLIGHT_MAX: usize = 64;
const TRANSACTION: &str = "a transaction needs agreement between the replicas";

/// What a connection keeps for eventual keys.
#[derive(Default)]
pub(super) struct Eventual {
    /// A copy of the active prefixes, so that a command on other keys takes no lock.
    prefixes: Prefixes,
    /// Those whose keys may expire, and the version of both copies.
    expiring: Prefixes,
    version: u64,
    /// The keys of the writes that are in flight.
    pub(super) in_flight: Vec<Bytes>,
    /// The lowest W of the connection's writes.
    w_min: Option<u32>,
}

impl Session {
    /// The eventual keys, if the cluster has a prefix.
    pub(super) fn eventual_keys(&self) -> Option<EventualKeys> {
        self.planned_keys().filter(|keys| keys.client.active_count() > 0)
    }

    /// The eventual keys for a plan. Its prefix may have been undeclared since it was made.
    fn planned_keys(&self) -> Option<EventualKeys> {
        let client = self.service.eventual.as_ref()?;
        Some(EventualKeys {
            client: client.clone(),
            access: self.access.clone(),
            reply_bytes_max: self.service.reply_bytes_max(),
        })
    }

    /// The active prefixes; none on a node that cannot have any.
    #[inline]
    pub(super) fn eventual_prefixes(&mut self) -> Option<&Prefixes> {
        let client = self.service.eventual.as_ref()?;
        if client.version() != self.eventual.version {
            self.eventual.version = client.version();
            self.eventual.expiring = client.expiring_prefixes();
            self.eventual.prefixes = client.prefixes();
        }
        Some(&self.eventual.prefixes)
    }

    /// The plan of a request, if it names an eventual key.
    #[inline]
    pub(super) fn plan_eventual(
        &mut self,
        spec: &Spec,
        request: &[Bytes],
        operation: &Operation,
    ) -> Parsed<Option<Box<Plan>>> {
        let Some(prefixes) = self.eventual_prefixes() else { return Ok(None) };
        match operation {
            Operation::Keyed(keyed) | Operation::Blocking(Blocking { attempt: keyed, .. })
                if prefixes.are_named_by(&keyed.command) =>
            {
                self.plan_named(spec, keyed).map(Some)
            }
            Operation::Transaction(Control::Watch)
                if request[1..].iter().any(|key| prefixes.contains(key)) =>
            {
                Err(eventual::refusal(spec, TRANSACTION))
            }
            _ => Ok(None),
        }
    }

    /// Any node serves an eventual key, also on the cluster port.
    fn plan_named(&mut self, spec: &Spec, keyed: &Keyed) -> Parsed<Box<Plan>> {
        if self.is_in_transaction() {
            return Err(eventual::refusal(spec, TRANSACTION));
        }
        let plan = Plan::of(spec, keyed, &self.eventual.prefixes, &self.eventual.expiring)?;
        self.port.check_together(&keyed.command)?;
        plan.others.iter().try_for_each(|others| self.check_keys(others))?;
        if let Some(client) = self.service.eventual.as_ref().filter(|_| plan.is_write()) {
            let directory = client.directory();
            let quorums = plan.keys().filter_map(|key| Some(directory.eventual_overlap(key)?.w));
            self.eventual.w_min = quorums.chain(self.eventual.w_min).min();
        }
        Ok(Box::new(plan))
    }

    /// Whether a plan may begin before the earlier writes in flight have ended.
    pub(super) fn may_join_in_flight(&self, plan: &Plan) -> bool {
        let in_flight = &self.eventual.in_flight;
        in_flight.len() < IN_FLIGHT_MAX
            && plan.only_written_key().is_some_and(|key| !in_flight.contains(key))
    }

    /// Begins a write to one key.
    pub(super) fn start_eventual(&mut self, plan: Plan) -> Option<JoinHandle<Value>> {
        self.eventual.in_flight.extend(plan.only_written_key().cloned());
        let keys = self.planned_keys()?;
        Some(tokio::spawn(spans::within(
            spans::current(),
            async move { keys.run(&plan, None).await },
        )))
    }

    /// The reply to a write that was begun.
    pub(super) async fn finish_eventual(&self, write: JoinHandle<Value>) -> Value {
        let reply = write.await.unwrap_or_else(|_| {
            Value::error(format!("ERR the node is stopping; {MAY_HAVE_HAPPENED}"))
        });
        self.note_eventual_write(&reply);
        reply
    }

    /// Executes a plan by itself.
    pub(super) async fn execute_eventual(&self, mut plan: Plan, output: &mut Output) -> Value {
        let Some(keys) = self.planned_keys() else { unreachable!("a plan needs a client") };
        let others = match plan.others.take() {
            Some(others) => {
                Some(Pipeline::of_client(self.port, vec![others]).next(self.keyspace()).await)
            }
            None => None,
        };
        if let Some(error @ Value::Error(_)) = others {
            return error;
        }
        let is_write = plan.is_write();
        // No node tells of a change of an eventual key, so a client must not cache one. It gets this behind the reply.
        if !is_write && self.subscriber.tracking.is_some() {
            for key in plan.keys() {
                self.client
                    .inbox
                    .add(Push::Invalidation(Some(key.clone())), &self.service.hub.limits);
            }
        }
        let reply = keys.run(&plan, others.clone()).await;
        if is_write {
            self.note_eventual_write(&reply);
            return reply;
        }
        let (bytes, pool) = (string_bytes(&reply), &self.service.reply_memory);
        if bytes <= SHORT_BATCH_BYTES || pool.reservation().grow_to(bytes).is_ok() {
            return reply;
        }
        // The read waits for room without its reply, and is then repeated.
        drop(reply);
        let mut memory = pool.reservation();
        let repeated = async move {
            if let Err(refusal) = memory.wait_for(bytes, MEMORY_WITHIN).await {
                return answer::unavailable(&Unavailable::NotDone(refusal.to_string()));
            }
            keys.run(&plan, others).await
        };
        output.write_during(Box::pin(repeated)).await
    }

    /// Executes a command on all keys, if it concerns eventual ones. Otherwise it is given back.
    pub(super) async fn walk_with_eventual(
        &self,
        database: Database,
        walk: Walk,
    ) -> Result<Value, Walk> {
        let Some(keys) =
            self.eventual_keys().filter(|_| database == Database::FIRST || walk == Walk::ClearAll)
        else {
            return Err(walk);
        };
        let slots = self.slots(&walk);
        if !matches!(walk, Walk::Clear | Walk::ClearAll) {
            return Ok(keys.walk(&slots, walk).await);
        }
        let flushed = walk::flush_unreserved(&*self.access, walk == Walk::ClearAll).await;
        Ok(if flushed == Value::OK { self.flush_eventual(&keys, &slots).await } else { flushed })
    }

    /// Flushes only the slots that this node leads, with their eventual keys.
    pub(super) async fn flush_own_shards(&self, database: Database, walk: Walk) -> Value {
        let topology = self.access.topology();
        let slots = topology.led_by(topology.me());
        let keys =
            self.eventual_keys().filter(|_| database == Database::FIRST || walk == Walk::ClearAll);
        let flushed = walk::run(&*self.access, &slots, database, walk).await;
        match keys {
            Some(keys) if flushed == Value::OK => self.flush_eventual(&keys, &slots).await,
            _ => flushed,
        }
    }

    async fn flush_eventual(&self, keys: &EventualKeys, slots: &[SlotRange]) -> Value {
        let reply = keys.flush(slots).await;
        self.service.count_eventual_write();
        reply
    }

    /// How many copies beyond the first each of the connection's writes has.
    pub(super) fn guaranteed_replicas(&self) -> usize {
        let eventual = self.eventual.w_min.map_or(usize::MAX, |w| w.saturating_sub(1) as usize);
        self.access.topology().guaranteed_replicas().min(eventual)
    }

    /// After an outage, the writes that have not begun must not overtake this one.
    fn note_eventual_write(&self, reply: &Value) {
        self.service.count_eventual_write();
        let Value::Error(text) = reply else { return };
        let is_outage = text.starts_with("CLUSTERDOWN") || text.ends_with(MAY_HAVE_HAPPENED);
        if is_outage && self.port == Port::Any {
            self.access.break_eventual_pipeline();
        }
    }
}

/// The bytes of the strings in the reply to a read of eventual keys.
fn string_bytes(reply: &Value) -> usize {
    match reply {
        Value::Bulk(string) => string.len(),
        Value::Array(values) | Value::Set(values) => values.iter().map(string_bytes).sum(),
        Value::Map(pairs) => {
            pairs.iter().map(|(field, value)| string_bytes(field) + string_bytes(value)).sum()
        }
        _ => 0,
    }
}
