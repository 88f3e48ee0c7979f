//! A connection's right to use the keyspace.
//!
//! The right is checked when a command arrives, and again for each request to a shard and each push. A pipeline, a blocked
//! command or an export may run for long after it has arrived. While the users do not change, a check takes no lock.

use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_transaction::ScriptSite;
use tokio::time::timeout;

use crate::keyspace::{Asking, Keyspace, Login, Topology, Unavailable, Users};

pub(crate) const NO_AUTH: &str = "NOAUTH Authentication required.";
pub(crate) const REVOKED: &str = "the connection's access was revoked";
const BROKEN: &str = "an earlier write of this pipeline has failed";
const NO_LEASE: &str = "this node cannot confirm access with a majority of the members";
/// How long a request waits for the node's lease on the users.
const LEASE_WITHIN: Duration = Duration::from_secs(5);
/// Differs from every version of the users.
const UNCHECKED: u64 = u64::MAX;

/// The keyspace as one connection may use it.
pub(crate) struct Access {
    keyspace: Arc<dyn Keyspace>,
    users: Option<Arc<dyn Users>>,
    login: Mutex<Option<Login>>,
    /// The version of the users that last permitted the login.
    permitted_at: AtomicU64,
    /// See [`Keyspace::break_pipeline`].
    is_broken: AtomicBool,
}

impl Access {
    pub(crate) fn new(keyspace: Arc<dyn Keyspace>, users: Option<Arc<dyn Users>>) -> Self {
        Access {
            keyspace,
            users,
            login: Mutex::new(None),
            permitted_at: AtomicU64::new(UNCHECKED),
            is_broken: AtomicBool::new(false),
        }
    }

    pub(crate) fn set_login(&self, login: Option<Login>) {
        *self.login() = login;
        self.permitted_at.store(UNCHECKED, Ordering::Relaxed);
    }

    /// Whether the users that this node knows permit the connection. They may be out of date.
    pub(crate) fn is_permitted(&self) -> bool {
        let Some(users) = &self.users else { return true };
        let version = users.version();
        if self.permitted_at.load(Ordering::Relaxed) == version {
            return true;
        }
        let is_permitted = users.permits(self.login().as_ref());
        if is_permitted {
            self.permitted_at.store(version, Ordering::Relaxed);
        }
        is_permitted
    }

    /// Whether the connection may read and write data now.
    pub(crate) fn is_confirmed(&self) -> bool {
        // The lease comes first: a renewal between the two checks may bring other users.
        self.users.as_ref().is_none_or(|users| users.has_lease())
            && self.is_permitted()
            && !self.is_broken()
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    /// All requests that have arrived are answered.
    pub(crate) fn end_pipeline(&self) {
        self.is_broken.store(false, Ordering::Relaxed);
    }

    async fn admit(&self, request: &Command) -> Result<(), Unavailable> {
        self.confirm().await?;
        if self.is_broken() && !request.is_read() {
            Err(Unavailable::NotDone(BROKEN.into()))
        } else {
            Ok(())
        }
    }

    /// Fails unless the connection may read and write data. Waits for the node's lease if that has expired.
    pub(crate) async fn confirm(&self) -> Result<(), Unavailable> {
        if let Some(users) = self.users.as_ref().filter(|users| !users.has_lease()) {
            let leased = timeout(LEASE_WITHIN, users.leased()).await;
            leased.map_err(|_| Unavailable::NotDone(NO_LEASE.into()))?;
        }
        if self.is_permitted() { Ok(()) } else { Err(Unavailable::NotDone(REVOKED.into())) }
    }

    /// Ends when the users have changed since this call.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let known = self.users.clone().map(|users| (users.version(), users));
        async move {
            match known {
                Some((version, users)) => users.changed(version).await,
                None => pending().await,
            }
        }
    }

    /// Ends when the connection is not permitted.
    pub(crate) async fn revoked(&self) {
        loop {
            let change = self.next_change();
            if !self.is_permitted() {
                return;
            }
            change.await;
        }
    }

    pub(crate) fn login(&self) -> MutexGuard<'_, Option<Login>> {
        self.login.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Keyspace for Access {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        if self.is_confirmed() {
            return self.keyspace.ask(slot, command);
        }
        Box::pin(async move {
            self.admit(&command).await?;
            self.keyspace.ask(slot, command).await
        })
    }

    fn transact(&self, request: Command, site: ScriptSite) -> Asking<'_, Reply> {
        Box::pin(async move {
            self.admit(&request).await?;
            self.keyspace.transact(request, site).await
        })
    }

    fn transact_unless(&self, request: Command, cancellation: Cancellation) -> Asking<'_, Reply> {
        Box::pin(async move {
            self.admit(&request).await?;
            self.keyspace.transact_unless(request, cancellation).await
        })
    }

    fn break_pipeline(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }

    fn topology(&self) -> Arc<Topology> {
        self.keyspace.topology()
    }
}
