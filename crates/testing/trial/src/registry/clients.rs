//! The requests of the registry's clients. Each calls the agent as the HTTP API does, and gives up at the first error.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use quorate_agent::{Agent, Authority, WriteError};
use quorate_duties::BoxFuture;
use quorate_node::levels::HOSTS;
use quorate_registry::records::{Check, Instance, Node, Session, Status, Value};
use quorate_registry::rights::Rights;
use quorate_registry::write::{Heartbeat, KeyOperation, Outcome, Refusal, Verb, Write};

use super::ledger::{
    COUNTER, Count, Health, Kind, Known, LEASE, LOCK, Ledger, SERVICE, Stage, id_of, topic,
};
use crate::access::grants::Grants;
use crate::administrator::Administrator;
use crate::duties::lock;

const LEASE_MS: u64 = LEASE.as_millis() as u64;
/// The lock delay, and the time until a dead instance or host is removed.
const DELAY_MS: u64 = 150;
/// How long a blocking read waits.
const WAIT: Duration = Duration::from_millis(500);

/// One request at one machine.
pub(super) struct Client {
    pub(super) agent: Arc<Agent>,
    pub(super) ledger: Arc<Mutex<Ledger>>,
}

impl Client {
    pub(super) async fn create(self, number: usize) -> Option<()> {
        let ((began, before), id) = (self.begin(), id_of(number));
        let write = match before.tenants[number].kind {
            Kind::Host => return self.heartbeat(number).await,
            Kind::Session => {
                // A session's lease is twice its TTL.
                let (ttl_ms, lock_delay_ms) = (LEASE_MS / 2, number as u64 % 2 * DELAY_MS);
                Write::CreateSession(id, Session { ttl_ms, lock_delay_ms, ..Session::default() })
            }
            kind => {
                let deregister_after_ms = u64::from(kind == Kind::ReapedInstance) * DELAY_MS;
                let check = Check { ttl_ms: LEASE_MS, deregister_after_ms, ..Check::default() };
                let instance =
                    Box::new(Instance { service: SERVICE.into(), ..Instance::default() });
                Write::Register {
                    checks: vec![(id.clone(), check)],
                    id,
                    instance,
                    replaces_checks: false,
                }
            }
        };
        self.write(write).await.ok()?;
        lock(&self.ledger).renewed(number, began);
        Some(())
    }

    pub(super) async fn renew(self, number: usize) -> Option<()> {
        let ((began, before), id) = (self.begin(), id_of(number));
        let write = match before.tenants[number].kind {
            Kind::Host => return self.heartbeat(number).await,
            Kind::Session => Write::RenewSession(id),
            _ => Write::UpdateCheck { id, status: Status::Passing, output: String::new() },
        };
        match self.write(write).await {
            Ok(_) => lock(&self.ledger).renewed(number, began),
            Err(WriteError::Refused(Refusal::UnknownSession(_) | Refusal::UnknownCheck(_))) => {
                lock(&self.ledger).check_tenant(number, &before, Health::Absent);
            }
            Err(_) => {}
        }
        Some(())
    }

    /// Removes a tenant. A host only falls silent.
    pub(super) async fn end(self, number: usize) -> Option<()> {
        let write = match lock(&self.ledger).known.tenants[number].kind {
            Kind::Host => return None,
            Kind::Session => Write::DestroySession(id_of(number)),
            _ => Write::Deregister(id_of(number)),
        };
        lock(&self.ledger).known.tenants[number].stage = Stage::Ending;
        self.write(write).await.ok()?;
        let mut ledger = lock(&self.ledger);
        ledger.known.tenants[number].stage = Stage::Ended;
        ledger.count(Count::Removed);
        Some(())
    }

    /// Acquires or releases the lock for a session.
    pub(super) async fn use_lock(self, number: usize, releases: bool) -> Option<()> {
        lock(&self.ledger).known.tenants[number].has_released |= releases;
        let ((_, before), id) = (self.begin(), id_of(number));
        let verb = if releases { Verb::Unlock(id) } else { Verb::Lock(id) };
        let operation = KeyOperation { verb, key: LOCK.into(), value: Value::default() };
        let outcome = self.write(Write::Transaction(vec![operation])).await.ok()?;
        let Outcome::Entries(entries) = outcome else { return None };
        match releases {
            true => lock(&self.ledger).count(Count::Released),
            false => lock(&self.ledger).acquired(number, &before, entries[0].lock.as_ref()?.index),
        }
        Some(())
    }

    /// Adds one to the counter, by a stale read and a check-and-set.
    pub(super) async fn count_up(self) -> Option<()> {
        let old = self.agent.read(|view| view.entry(COUNTER)).map(|it| it.value);
        let (index, count) = old.map_or((0, 1), |it| (it.modified.0.unsigned_abs(), it.flags + 1));
        let value = Value { flags: count, ..Value::default() };
        let operation = KeyOperation { verb: Verb::Cas(index), key: COUNTER.into(), value };
        match self.write(Write::Key(operation)).await.ok()? {
            Outcome::Failed(_) => lock(&self.ledger).count(Count::NotSwapped),
            _ => lock(&self.ledger).swapped(count),
        }
        Some(())
    }

    /// Reads the whole registry linearizably, and then blocks on one topic.
    pub(super) async fn read(self, place: usize, grants: Grants, is_healed: bool) -> Option<()> {
        let (Client { agent, ledger }, (_, before)) = (&self, self.begin());
        let in_force = grants.in_force_at(agent.me());
        agent.sync().await.ok()?;
        grants.check_registry(agent.me(), in_force, &agent.table());
        let mut waiter = agent.waiter(topic(place));
        let first = agent.read(|view| {
            let mut ledger = lock(ledger);
            ledger.check_view(&before, view);
            if is_healed {
                ledger.settle(agent.me(), view);
            }
            ledger.answer(view, place)
        });
        let is_woken = agent.node().timeout(WAIT, waiter.changed()).await.is_some();
        let second = agent.read(|view| lock(ledger).answer(view, place));
        lock(ledger).check_wait(&first, &second, is_woken);
        Some(())
    }

    /// As `PUT agent/heartbeat`: the host joins, unless it has its lease.
    fn heartbeat(self, number: usize) -> BoxFuture<'static, Option<()>> {
        let node = Node { name: id_of(number), address: "10.0.0.1".into(), ..Node::default() };
        let heartbeat = Heartbeat { node, ttl_ms: LEASE_MS, reap_after_ms: DELAY_MS };
        Box::pin(async move {
            let lease = || self.agent.read(|view| view.lease_for(&heartbeat));
            if lease().is_none() && self.agent.node().status().await.ok()?.level >= HOSTS {
                self.write(Write::Join(Box::new(heartbeat.clone()))).await.ok()?;
            }
            self.agent.renew(lease()?).await.ok()?;
            lock(&self.ledger).renewed(number, Duration::ZERO);
            Some(())
        })
    }

    /// Writes without a user, or as root once authentication is enabled.
    fn write(&self, write: Write) -> BoxFuture<'_, Result<Outcome, WriteError>> {
        let agent = &self.agent;
        let writing = async move {
            let mut authority = Authority::Anonymous;
            if agent.table().is_enabled() {
                agent.sync().await?;
                let root = Administrator::principal();
                authority =
                    Authority::Client(Rights::of_user(agent.table(), &root, agent.datacenter()));
            }
            agent.write(write, authority).await
        };
        writing.boxed()
    }

    /// The time, and all that is known at the start of a request.
    fn begin(&self) -> (Duration, Known) {
        let ledger = lock(&self.ledger);
        (ledger.now, ledger.known.clone())
    }
}
