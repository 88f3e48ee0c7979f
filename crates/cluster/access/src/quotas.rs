//! Enforces the [quotas](quorate_kv::auth::quota) of users and clients on one node.
//!
//! Each quota is a token bucket that all APIs of the node share. A bucket may go into debt, so no request is too large for its
//! quota, and a reply is counted when its size is known. The client's next request waits until the debt is paid.
//!
//! An API checks [`NodeQuotas::is_active`] for each request, and needs a [`QuotaMeter`] only if that is true.

mod buckets;
mod meter;
#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::lock;
use quorate_duties::LocalNode;
use quorate_kv::auth::quota::QuotaRates;
use quorate_kv::request::Revision;
use quorate_kv::watch::Known;
use quorate_root::error::Error;
use tokio::sync::Notify;

use buckets::QuotaBuckets;
pub use meter::{QuotaClient, QuotaMeter, QuotaRefusal};

const RETRY_EVERY: Duration = Duration::from_millis(50);

/// A node's copy of the quotas, and their buckets. [`LocalNode::state`] holds it. A late change does no harm, so the copy has
/// no lease.
#[derive(Debug, Default)]
pub struct NodeQuotas {
    is_active: AtomicBool,
    /// The version of the users in which the quotas last changed.
    version: AtomicU64,
    changed: Notify,
    buckets: Mutex<QuotaBuckets>,
    throttles: AtomicU64,
    refusals: AtomicU64,
}

impl NodeQuotas {
    /// Keeps the node's copy up to date until the node stops.
    pub fn start(node: &LocalNode) {
        let (local, quotas) = (node.clone(), node.state::<Self>());
        node.spawn("client quotas", async move {
            let mut known = Known { revision: Revision::LAST, auth: 0 };
            loop {
                match local.history(Some(known)).await.map(|it| it.auth) {
                    Ok(table) => {
                        known.auth = table.version();
                        quotas.set_rates(table.version(), table.quotas());
                    }
                    Err(Error::Stopped) => return,
                    Err(_) => local.sleep(RETRY_EVERY).await,
                }
            }
        });
    }

    /// Whether the cluster has any quota.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// How often a client went over its quota.
    pub fn throttles(&self) -> u64 {
        self.throttles.load(Relaxed)
    }

    /// How many requests got a [`QuotaRefusal`].
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Relaxed)
    }

    fn set_rates(&self, version: u64, rates: &Arc<QuotaRates>) {
        let mut buckets = lock(&self.buckets);
        if buckets.rates != *rates {
            buckets.rates = rates.clone();
            self.version.store(version, Release);
            self.is_active.store(!rates.is_empty(), Relaxed);
            self.changed.notify_waiters();
        }
    }

    /// Ends when the quotas are not those of `version`.
    async fn changed_since(&self, version: u64) {
        let changed = self.changed.notified();
        if self.version.load(Acquire) == version {
            changed.await;
        }
    }
}
