//! Strings, transactions, locks, [`tasks`] and [`events`] in the Redis keyspace. A command goes to the leader of its key's slot.
//!
//! `slots.rs` has the map, `router.rs` the retry rule, `request.rs` what one attempt sends, and `connection.rs` the wire.

mod command;
mod connection;
pub mod events;
pub mod eventual;
mod leases;
mod replies;
mod request;
mod router;
mod service_error;
mod slots;
pub mod tasks;
mod transaction;

use std::sync::Arc;

use bytes::Bytes;
use quorate_resp_client::Resp3Value as Value;

use crate::cache::{Cache, CacheOptions, CacheStats, Fetched};
use crate::client::{BoxFuture, Options, Repeat};
use crate::endpoint::Endpoint;
use crate::error::ClientError;
use crate::login::Credentials;
use crate::resilience::Policy;
use command::Cmd;
use connection::{RedisCache, Setup};
use request::Request;
use router::{Reply, Router};
pub use service_error::ServiceError;
pub use transaction::Transaction;

/// No node takes a longer word.
const WORD_BYTES_MAX: usize = 128 << 20;
/// The same for all words of a command, each with about the bytes of its header.
const COMMAND_BYTES_MAX: usize = 143 << 20;
const HEADER_BYTES: usize = 32;

/// The settings of a [`RedisClient`]. Begin with the default, and set fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RedisOptions {
    /// How long a connection and a request may take.
    pub timeouts: Options,
    /// Retries, breakers and bulkheads.
    pub policy: Policy,
    /// The user, who needs the role `redis` or `root`. It has no effect while authentication is off.
    pub user: Option<Credentials>,
    /// The cache of [`RedisClient::get`]. By default there is none.
    pub cache: Option<CacheOptions>,
}

/// Reads and writes strings, tasks and events of the Redis keyspace, in database 0. Cheap to clone; clones share their
/// connections and their cache.
///
/// It follows leaders and splits by itself. It repeats a read after any failure of a node, and a write only if that certainly did
/// not happen, or if the cluster recognises the repeat: see [`ClientError::outcome`]. A write whose future is dropped may still
/// happen.
#[derive(Clone)]
pub struct RedisClient(Arc<Router>);

impl RedisClient {
    /// A client that learns the cluster from these Redis ports. Nothing is connected yet. If one of them
    /// [has TLS](Endpoint::with_tls), all connections have it.
    ///
    /// # Errors
    /// If there is no endpoint, one is a Unix socket, or one says `https://` and none has TLS.
    pub fn new(endpoints: &[Endpoint], options: RedisOptions) -> Result<Self, ClientError> {
        if endpoints.is_empty() {
            return Err(ClientError::NoEndpoints);
        }
        let has_tls = endpoints.iter().any(Endpoint::has_tls);
        for endpoint in endpoints {
            let bad = |fault| Err(ClientError::BadEndpoint { value: endpoint.to_string(), fault });
            if endpoint.is_socket() {
                return bad("the Redis API has no Unix socket");
            }
            if endpoint.is_https() && !has_tls {
                return bad("it says https://, but was not given a dialer by `with_tls`");
            }
        }
        let RedisOptions { timeouts, policy, user, cache } = options;
        let setup = Setup { user, cache: cache.map(|options| Arc::new(Cache::new(options))) };
        Ok(RedisClient(Arc::new(Router::new(endpoints, timeouts, policy, setup))))
    }

    /// The value of a key; none if it is missing.
    ///
    /// Without a cache, the read is linearizable. With one it may be stale, but is never older than an earlier read of the key,
    /// or than a write of this client that has returned.
    pub fn get<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Bytes>, ClientError>> {
        Box::pin(async move {
            match self.cache() {
                Some(cache) => cache.get(key, self.fetch(key)).await,
                None => Ok(self.fetch(key).await?.value),
            }
        })
    }

    /// Sets a key to a value, without expiry.
    pub fn put<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            check_length("value", value, WORD_BYTES_MAX)?;
            let mut command = command("SET", key)?;
            command.arg(value);
            match self.write(key, command).await? {
                reply if reply.value.is_ok() => Ok(()),
                reply => Err(unexpected(reply.endpoint)),
            }
        })
    }

    /// Deletes a key. Returns whether it was there.
    pub fn delete<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move {
            match self.write(key, command("DEL", key)?).await? {
                Reply { value: Value::Integer(deleted), .. } => Ok(deleted > 0),
                reply => Err(unexpected(reply.endpoint)),
            }
        })
    }

    /// What the cache has done, and what it holds. All is zero if there is none.
    pub fn cache_stats(&self) -> CacheStats {
        self.cache().map(Cache::stats).unwrap_or_default()
    }

    fn cache(&self) -> Option<&RedisCache> {
        self.0.setup.cache.as_deref()
    }

    async fn fetch(&self, key: &[u8]) -> Result<Fetched<Option<Bytes>>, ClientError> {
        let reply = self.0.call(key, Request::Shared(command("GET", key)?), Repeat::Harmless).await;
        let Reply { value, source, endpoint } = reply.map_err(ClientError::of_a_question)?;
        let value = match value {
            Value::Bulk(value) => Some(value),
            Value::Null => None,
            _ => return Err(unexpected(endpoint).of_a_question()),
        };
        Ok(Fetched { bytes: value.as_ref().map_or(0, Bytes::len), value, source })
    }

    async fn write(&self, key: &[u8], command: Cmd) -> Result<Reply, ClientError> {
        let _writing = self.cache().map(|cache| Writing { cache, key });
        self.0.call(key, Request::Shared(command), Repeat::OnlyIfItDidNotHappen).await
    }

    /// Sends a command about a key, and reads its reply. [`Repeat::Harmless`] says that it only reads.
    async fn ask<T>(
        &self,
        key: &[u8],
        request: Request,
        repeat: Repeat,
        read: impl FnOnce(Value) -> Option<T>,
    ) -> Result<T, ServiceError> {
        check_length("key", key, WORD_BYTES_MAX)?;
        request.commands().try_for_each(check_command)?;
        let reply = self.0.call(key, request, repeat).await;
        let read =
            reply.and_then(|reply| read(reply.value).ok_or_else(|| unexpected(reply.endpoint)));
        Ok(if repeat == Repeat::Harmless {
            read.map_err(ClientError::of_a_question)
        } else {
            read
        }?)
    }
}

/// Invalidates a key when its write ends in any way: a failed or dropped one may have happened too.
struct Writing<'a> {
    cache: &'a RedisCache,
    key: &'a [u8],
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.cache.invalidate(self.key);
    }
}

fn command(name: &str, key: &[u8]) -> Result<Cmd, ClientError> {
    check_length("key", key, WORD_BYTES_MAX)?;
    let mut command = Cmd::new(name);
    command.arg(key);
    Ok(command)
}

fn words(command: &Cmd) -> impl Iterator<Item = &[u8]> {
    command.words().iter().map(Vec::as_slice)
}

fn bytes_of(command: &Cmd) -> usize {
    words(command).map(|word| word.len() + HEADER_BYTES).sum()
}

fn check_command(command: &Cmd) -> Result<(), ClientError> {
    words(command).try_for_each(|word| check_length("value", word, WORD_BYTES_MAX))?;
    let bytes = bytes_of(command);
    if bytes > COMMAND_BYTES_MAX {
        return Err(invalid(format!(
            "a command has at most {COMMAND_BYTES_MAX} bytes, and this one has {bytes}"
        )));
    }
    Ok(())
}

fn check_length(what: &str, bytes: &[u8], bytes_max: usize) -> Result<(), ClientError> {
    if bytes.len() <= bytes_max {
        return Ok(());
    }
    Err(invalid(format!(
        "a {what} has at most {bytes_max} bytes, and this one has {}",
        bytes.len()
    )))
}

fn invalid(message: String) -> ClientError {
    ClientError::Refused {
        endpoint: "the client".into(),
        code: tonic::Code::InvalidArgument,
        message,
    }
}

fn unexpected(endpoint: String) -> ClientError {
    ClientError::Uncertain { endpoint, message: "its reply does not fit the command".into() }
}
