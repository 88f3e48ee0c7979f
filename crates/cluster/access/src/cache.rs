//! A node's copy of the users and roles, by which the Redis and Kafka APIs authorize without a request to root.
//!
//! The copy is valid under a lease (Gray and Cheriton, 1989). A linearizable read of root renews the lease, counted from the
//! start of that read. A change that ends access is acknowledged only when every member has refreshed its copy, or when one lease
//! has passed since the commit ([`crate::auth_barrier`]). From then on, no node has a valid copy without the change.
//!
//! The lease also keeps a member that comes back from serving the old group of a [recovered](quorate_node::recovery) shard.
//!
//! This needs monotonic clocks of about the same rate, and the same `--election-timeout` on all members.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_frontend::clock;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::{AuthAnswer, AuthQuery, AuthResponse};
use quorate_kv::request::{Query, Response};
use quorate_kv::store::AuthTable;
use quorate_node::error::Error;
use quorate_node::recovery;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::event_loops::KnownRecoveries;

const RENEW_EVERY: Duration = Duration::from_millis(500);

/// See the module. The two atomics are read for each Redis command, on all event loops.
#[derive(Debug)]
pub(crate) struct AuthCache {
    node: NodeClient,
    pub(crate) election_timeout: Duration,
    /// None until the store was read.
    table: watch::Sender<Option<Arc<AuthTable>>>,
    version: AtomicU64,
    /// The end of the lease in steady time, which also runs while the machine is suspended.
    valid_until_ms: AtomicU64,
    renewals: watch::Sender<()>,
    recoveries: KnownRecoveries,
}

impl AuthCache {
    pub(crate) fn new(node: NodeClient, election_timeout: Duration) -> Arc<Self> {
        Arc::new(AuthCache {
            node,
            election_timeout,
            table: watch::Sender::new(None),
            version: AtomicU64::new(0),
            valid_until_ms: AtomicU64::new(0),
            renewals: watch::Sender::new(()),
            recoveries: KnownRecoveries::default(),
        })
    }

    pub(crate) fn table(&self) -> Option<Arc<AuthTable>> {
        self.table.borrow().clone()
    }

    /// The [`AuthTable::version`] of the copy, or 0 without one.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub(crate) fn has_lease(&self) -> bool {
        let valid_until_ms = self.valid_until_ms.load(Ordering::Acquire);
        clock::steady().0 < valid_until_ms
    }

    /// Waits until the lease is valid.
    pub(crate) async fn leased(&self) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.renewals.subscribe().wait_for(|()| self.has_lease()).await;
    }

    /// Waits until the copy is newer than `version`.
    pub(crate) async fn changed(&self, version: u64) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.table.subscribe().wait_for(|_| self.version() > version).await;
    }

    /// Renews the lease until the node stops.
    pub(crate) async fn keep_fresh(self: Arc<Self>) {
        loop {
            let next = Instant::now() + RENEW_EVERY;
            // Without a leader, the local store decides who may send commands that need no lease, such as `PING`.
            if self.refresh().await.is_err() && self.load().await == Err(Error::Stopped) {
                return;
            }
            sleep_until(next).await;
        }
    }

    /// Brings the copy up to date with all committed changes, and renews the lease.
    pub(crate) async fn refresh(&self) -> Result<(), Error> {
        let valid_until =
            clock::steady().after(recovery::lease(self.election_timeout).as_millis() as u64);
        // This query needs no user. There is a key if authentication is enabled.
        let read = self.query(AuthQuery::TokenKey).await?;
        let newest = (read.auth_revision, matches!(read.answer, AuthAnswer::TokenKey(Some(_))));
        if self.table().is_none_or(|table| (table.revision(), table.is_enabled()) != newest) {
            self.load().await?;
        }
        self.recoveries.refresh(&self.node).await?;
        self.valid_until_ms.fetch_max(valid_until.0, Ordering::Release);
        self.renewals.send_replace(());
        Ok(())
    }

    /// A linearizable query of root.
    pub(crate) async fn query(&self, query: AuthQuery) -> Result<AuthResponse, Error> {
        match self.node.query(Query::Auth(query), false).await?.1 {
            Response::Auth(response) => Ok(response),
            other => unreachable!("the node answered a query about users with {other:?}"),
        }
    }

    /// Takes the table of the local store, if it is newer than the copy.
    pub(crate) async fn load(&self) -> Result<(), Error> {
        let loaded = self.node.history(None).await?.auth;
        self.table.send_if_modified(|table| {
            let is_newer = loaded.version() > self.version();
            if is_newer {
                self.version.store(loaded.version(), Ordering::Release);
                *table = Some(loaded);
            }
            is_newer
        });
        Ok(())
    }
}
