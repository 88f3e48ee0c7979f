//! A node's copy of the users and roles, by which APIs authorize without a request to root.
//!
//! The copy is valid under a lease (Gray and Cheriton, 1989). A linearizable read of root renews the lease, counted from the
//! start of that read. A change that ends access is acknowledged only when every member has refreshed its copy, or when one lease
//! has passed since the commit ([`crate::UsersBarrier`]). From then on, no node has a valid copy without the change.
//!
//! The lease also keeps a member that comes back from serving the old group of a [recovered](quorate_multiraft::recovery) shard.
//!
//! This needs monotonic clocks of about the same rate, and the same `--election-timeout` on all members.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_duties::LocalNode;
use quorate_kv::auth::{AuthAnswer, AuthQuery, AuthResponse};
use quorate_kv::store::AuthTable;
use quorate_multiraft::recovery;
use quorate_root::error::Error;
use tokio::sync::watch;

use crate::logins::NodeLogins;
use crate::recoveries::KnownRecoveries;
use crate::users::AccessFuture;

const RENEW_EVERY: Duration = Duration::from_millis(500);
/// For how long renewals must fail, and at least for one lease, until no election explains it.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

/// A node's copy of the users, with its lease. Version and lease are read for each request, on all event loops.
#[derive(Debug)]
pub struct AuthCache {
    pub(crate) node: LocalNode,
    pub(crate) election_timeout: Duration,
    /// None until the store was read.
    table: watch::Sender<Option<Arc<AuthTable>>>,
    version: AtomicU64,
    /// The end of the lease in steady time, which also runs while the machine is suspended.
    valid_until_ms: AtomicU64,
    /// When the first renewal began that has failed since the last success, in steady time; `u64::MAX` without one.
    failing_since_ms: AtomicU64,
    renewals: watch::Sender<()>,
    recoveries: KnownRecoveries,
}

impl AuthCache {
    /// An empty copy without a lease.
    pub fn new(node: LocalNode, election_timeout: Duration) -> Arc<Self> {
        Arc::new(AuthCache {
            node,
            election_timeout,
            table: watch::Sender::new(None),
            version: AtomicU64::new(0),
            valid_until_ms: AtomicU64::new(0),
            failing_since_ms: AtomicU64::new(u64::MAX),
            renewals: watch::Sender::new(()),
            recoveries: KnownRecoveries::default(),
        })
    }

    /// The logins that all APIs of the node share.
    pub fn logins(&self) -> Arc<NodeLogins> {
        self.node.state()
    }

    /// The users; none until the store was read.
    pub fn table(&self) -> Option<Arc<AuthTable>> {
        self.table.borrow().clone()
    }

    /// The [`AuthTable::version`] of the copy, or 0 without one.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Whether the copy is known to have every change that has passed its barrier.
    pub fn has_lease(&self) -> bool {
        let valid_until_ms = self.valid_until_ms.load(Ordering::Acquire);
        self.node.steady_time().0 < valid_until_ms
    }

    /// Waits until the lease is valid.
    pub async fn leased(&self) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.renewals.subscribe().wait_for(|()| self.has_lease()).await;
    }

    /// Ends when the majority is known to be gone: renewals have failed for long, and root still has no leader. An expired
    /// lease alone shows nothing, because this process may have been paused.
    pub fn cut_off(&self) -> AccessFuture<'_> {
        let patience_ms =
            CUT_OFF_AFTER.max(recovery::lease(self.election_timeout)).as_millis() as u64;
        Box::pin(async move {
            loop {
                let since_ms = self.failing_since_ms.load(Ordering::Relaxed);
                if self.node.steady_time().0.saturating_sub(since_ms) >= patience_ms
                    && self.node.status().await.is_ok_and(|status| status.leader.is_none())
                {
                    return;
                }
                self.node.sleep(RENEW_EVERY).await;
            }
        })
    }

    /// Waits until the copy is newer than `version`.
    pub async fn changed(&self, version: u64) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.table.subscribe().wait_for(|_| self.version() > version).await;
    }

    /// Renews the lease until the node stops.
    pub(crate) async fn keep_fresh(self: Arc<Self>) {
        loop {
            let next = self.node.next_round(RENEW_EVERY);
            let began = self.node.steady_time();
            if self.refresh().await.is_err() {
                self.failing_since_ms.fetch_min(began.0, Ordering::Relaxed);
                // Without a leader, the local store decides who may send commands that need no lease, such as `PING`.
                if self.load().await == Err(Error::Stopped) {
                    return;
                }
            }
            next.await;
        }
    }

    /// Brings the copy up to date with all committed changes, and renews the lease.
    pub async fn refresh(&self) -> Result<(), Error> {
        // A barrier waits only for the members whose addition is committed, but the leader answers a learner's reads earlier.
        if self.valid_until_ms.load(Ordering::Acquire) == 0
            && !self.node.mutants().has("leases_before_it_is_added")
            && !self.node.members(true).await?.members.iter().any(|it| it.node == self.node.me())
        {
            return Err(Error::NoLeader);
        }
        let valid_until = self
            .node
            .steady_time()
            .after(recovery::lease(self.election_timeout).as_millis() as u64);
        // This query needs no user. There is a key if authentication is enabled.
        let read = self.query(AuthQuery::TokenKey).await?;
        let known = |table: Arc<AuthTable>| {
            (table.revision(), AuthAnswer::TokenKey(table.token_key().cloned()))
        };
        if self.table().map(known) != Some((read.auth_revision, read.answer)) {
            self.load().await?;
        }
        self.recoveries.refresh(&self.node).await?;
        self.valid_until_ms.fetch_max(valid_until.0, Ordering::Release);
        self.failing_since_ms.store(u64::MAX, Ordering::Relaxed);
        self.renewals.send_replace(());
        Ok(())
    }

    /// A linearizable query of root.
    pub(crate) async fn query(&self, query: AuthQuery) -> Result<AuthResponse, Error> {
        let is_local = self.node.mutants().has("renews_the_lease_without_a_majority");
        Ok(self.node.ask(query, is_local).await?.1)
    }

    /// Takes the table of the local store, if it is newer than the copy.
    pub async fn load(&self) -> Result<(), Error> {
        let loaded = self.node.history(None).await?.auth;
        // The connections of revoked certificates must be told before the lease is renewed.
        self.logins().take(loaded.clone());
        self.table.send_if_modified(|table| {
            // The first key of a restored cluster is no change of the users.
            let age = |it: &Arc<AuthTable>| (it.version(), it.has_rotated_key());
            let is_newer = Some(age(&loaded)) > table.as_ref().map(age);
            if is_newer {
                self.version.store(loaded.version(), Ordering::Release);
                *table = Some(loaded);
            }
            is_newer
        });
        Ok(())
    }
}
