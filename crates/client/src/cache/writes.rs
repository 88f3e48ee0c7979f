//! The etcd keys that a client's own requests may have changed. Its caches drop them before the request returns.

use std::ops::Bound;
use std::sync::{Arc, Mutex, Weak};

use quorate_core::lock;

use super::Cache;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{DeleteRangeRequest, LeaseRevokeRequest, PutRequest, TxnRequest};
use crate::proto::mvccpb::KeyValue;
use crate::proto::v3electionpb::CampaignRequest;
use crate::proto::v3lockpb::LockRequest;

pub(crate) type EtcdCache = Cache<Option<KeyValue>>;

/// A request that changes keys.
pub(crate) trait Write: Sync {
    fn invalidate(&self, cache: &EtcdCache);
}

/// The caches of one client and its clones.
#[derive(Default)]
pub(crate) struct Caches(Mutex<Vec<Weak<EtcdCache>>>);

impl Caches {
    pub(super) fn add(&self, cache: &Arc<EtcdCache>) {
        let mut caches = lock(&self.0);
        caches.retain(|cache| cache.strong_count() > 0);
        caches.push(Arc::downgrade(cache));
    }

    /// Keep the result while the request is in flight.
    pub(crate) fn during<'a>(&'a self, write: &'a dyn Write) -> Writing<'a> {
        Writing { caches: self, write }
    }
}

/// Invalidates the keys of a request when that ends in any way: a failed or dropped one may have happened too.
pub(crate) struct Writing<'a> {
    caches: &'a Caches,
    write: &'a dyn Write,
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        let caches = lock(&self.caches.0);
        caches.iter().filter_map(Weak::upgrade).for_each(|cache| self.write.invalidate(&cache));
    }
}

impl Write for PutRequest {
    fn invalidate(&self, cache: &EtcdCache) {
        cache.invalidate(&self.key);
    }
}

impl Write for DeleteRangeRequest {
    fn invalidate(&self, cache: &EtcdCache) {
        let start = Bound::Included(&self.key[..]);
        match &self.range_end[..] {
            [] => cache.invalidate(&self.key),
            [0] => cache.invalidate_range((start, Bound::Unbounded)),
            end if *end > self.key[..] => cache.invalidate_range((start, Bound::Excluded(end))),
            _ => {}
        }
    }
}

impl Write for TxnRequest {
    fn invalidate(&self, cache: &EtcdCache) {
        for operation in self.success.iter().chain(&self.failure) {
            match &operation.request {
                Some(Request::RequestPut(put)) => put.invalidate(cache),
                Some(Request::RequestDeleteRange(delete)) => delete.invalidate(cache),
                Some(Request::RequestTxn(txn)) => txn.invalidate(cache),
                Some(Request::RequestRange(_)) | None => {}
            }
        }
    }
}

impl Write for LeaseRevokeRequest {
    /// The request does not name the keys of the lease.
    fn invalidate(&self, cache: &EtcdCache) {
        cache.invalidate_all();
    }
}

impl Write for LockRequest {
    fn invalidate(&self, cache: &EtcdCache) {
        invalidate_queue(&self.name, cache);
    }
}

impl Write for CampaignRequest {
    fn invalidate(&self, cache: &EtcdCache) {
        invalidate_queue(&self.name, cache);
    }
}

/// Invalidates the keys under `NAME/`.
fn invalidate_queue(name: &[u8], cache: &EtcdCache) {
    let (start, end) = ([name, b"/"].concat(), [name, b"0"].concat());
    cache.invalidate_range((Bound::Included(&start), Bound::Excluded(&end)));
}
