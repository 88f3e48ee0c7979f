//! Keeps the data objects that a command has fetched, so that a second pass or a second run need not fetch them again.

use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;

use crate::format::{DATA, digest_of};
use crate::{ObjectStore, Page, StoreError, StoreFuture};

struct KeepingStore {
    remote: Arc<dyn ObjectStore>,
    local: Arc<dyn ObjectStore>,
}

/// A store that is `remote`, but reads each data object only once, and then from `local`.
///
/// The name of such an object ends with its digest. So no copy is ever stale, and a damaged one is fetched again.
pub fn keeping_downloads(
    remote: Arc<dyn ObjectStore>,
    local: Arc<dyn ObjectStore>,
) -> Arc<dyn ObjectStore> {
    Arc::new(KeepingStore { remote, local })
}

impl ObjectStore for KeepingStore {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        self.remote.put(name, bytes)
    }

    fn put_if_absent<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        self.remote.put_if_absent(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        if !name.contains(DATA) {
            return self.remote.get(name);
        }
        Box::pin(async move {
            match self.local.get(name).await {
                Ok(kept) if is_named_by_digest(name, &kept) => return Ok(kept),
                Ok(_) | Err(StoreError::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
            let fetched = self.remote.get(name).await?;
            self.local.put(name, fetched.clone()).await?;
            Ok(fetched)
        })
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> StoreFuture<'a, Page> {
        self.remote.list(folder, after)
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        self.remote.delete(name)
    }
}

fn is_named_by_digest(name: &str, content: &[u8]) -> bool {
    let mut digest = String::new();
    for byte in digest_of(content) {
        write!(digest, "{byte:02x}").expect("a string takes any text");
    }
    name.ends_with(&digest)
}
