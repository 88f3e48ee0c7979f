//! A cache of the etcd keys under a prefix, which a watch invalidates.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::lock;
use tokio::task::AbortHandle;

use super::writes::EtcdCache;
use super::{Cache, CacheOptions, CacheStats, Fetched, Source};
use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::etcdserverpb::WatchCreateRequest;
use crate::proto::mvccpb::KeyValue;
use crate::requests;
use crate::resilience::{Backoff, Policy, pause};
use crate::watch::{Heard, Probed};

/// Reads etcd keys under a prefix, and keeps them until they change. Cheap to clone; clones share their keys.
///
/// A read may be stale. It never returns an older value than an earlier read of the same key, and it sees all writes that have
/// returned through the [`Client`] that made the cache, or through a clone of it.
#[derive(Clone)]
pub struct PrefixCache {
    shared: Arc<Shared>,
    _task: Arc<Task>,
}

struct Shared {
    client: Client,
    prefix: Bytes,
    cache: Arc<EtcdCache>,
    /// The latest watch.
    source: Mutex<Option<Source>>,
}

/// Ends the watch with the last clone.
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Client {
    /// Makes an empty cache of the keys that begin with `prefix`, and begins to watch them.
    ///
    /// # Errors
    /// If no endpoint answers, or the user may not watch the prefix. A watch that breaks later is replaced.
    pub fn cache<'a>(
        &'a self,
        prefix: &'a [u8],
        options: CacheOptions,
    ) -> BoxFuture<'a, Result<PrefixCache, ClientError>> {
        Box::pin(async move {
            let shared = Arc::new(Shared {
                client: self.clone(),
                prefix: Bytes::copy_from_slice(prefix),
                cache: Arc::new(Cache::new(options)),
                source: Mutex::default(),
            });
            self.caches().add(&shared.cache);
            let watch = shared.watch().await?;
            let task = tokio::spawn(shared.clone().keep_watching(watch));
            Ok(PrefixCache { shared, _task: Arc::new(Task(task.abort_handle())) })
        })
    }
}

impl PrefixCache {
    /// The key with its value and revisions; none if it is missing.
    ///
    /// # Errors
    /// If the key is outside the prefix, or is not cached and cannot be read.
    pub fn get<'a>(
        &'a self,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<KeyValue>, ClientError>> {
        Box::pin(async move {
            let Shared { prefix, cache, .. } = &*self.shared;
            if !key.starts_with(prefix) {
                let (key, prefix) = (key.escape_ascii(), prefix.escape_ascii());
                return Err(ClientError::Refused {
                    endpoint: "the cache".into(),
                    code: tonic::Code::InvalidArgument,
                    message: format!(
                        "\"{key}\" does not begin with \"{prefix}\"; use `Client::range`"
                    ),
                });
            }
            cache.get(key, self.shared.fetch(key)).await
        })
    }

    /// What the cache has done, and what it holds.
    pub fn stats(&self) -> CacheStats {
        self.shared.cache.stats()
    }
}

impl Shared {
    async fn fetch(&self, key: &[u8]) -> Result<Fetched<Option<KeyValue>>, ClientError> {
        // Only a watch that is older than the read is sure to tell of all later changes.
        let source = *lock(&self.source);
        let found = self.client.range(requests::one(Bytes::copy_from_slice(key))).await?;
        // The answer's bytes are slices of a larger buffer, which the cache must not keep alive.
        let value = found.kvs.first().map(|kv| KeyValue {
            key: Bytes::copy_from_slice(&kv.key),
            value: Bytes::copy_from_slice(&kv.value),
            ..kv.clone()
        });
        let bytes = value.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
        Ok(Fetched { value, bytes, source })
    }

    async fn watch(&self) -> Result<(Probed, Source), ClientError> {
        let (key, range_end) = requests::prefix_range(&self.prefix);
        let request = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
        let watch = self.client.created_watch(request).await?;
        let source = self.cache.add_source();
        *lock(&self.source) = Some(source);
        let silence_max = self.cache.silence_max;
        Ok((Probed::new(watch, silence_max / 3, silence_max * 2 / 3), source))
    }

    async fn keep_watching(self: Arc<Self>, (mut watch, mut source): (Probed, Source)) {
        loop {
            while let Some(heard) = watch.next().await {
                match heard {
                    Heard::Events(events) => {
                        let changed = events.iter().filter_map(|event| event.kv.as_ref());
                        changed.for_each(|kv| self.cache.invalidate(&kv.key));
                    }
                    Heard::Alive { asked } => self.cache.confirm(source, asked.into_std()),
                }
            }
            self.cache.lose(source);
            let mut backoff = Backoff::new(Policy::default().backoff);
            (watch, source) = loop {
                pause(&mut backoff).await;
                if let Ok(next) = self.watch().await {
                    break next;
                }
            };
        }
    }
}
