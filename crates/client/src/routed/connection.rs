//! One connection to a Redis port: TLS, login, and `CLIENT TRACKING` for a cache. The crate `redis` encodes and decodes; it
//! neither reconnects nor repeats.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_tls::{Dialer, Stream};
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Cmd, ProtocolVersion, PushInfo, PushKind, RedisConnectionInfo, Value,
};
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::Code;

use crate::cache::{Cache, Source};
use crate::error::ClientError;
use crate::login::Credentials;

pub(super) type RedisCache = Cache<Option<Bytes>>;

/// What all connections of a client have in common.
pub(super) struct Setup {
    pub(super) user: Option<Credentials>,
    pub(super) cache: Option<Arc<RedisCache>>,
}

/// It is closed when it is dropped.
pub(super) struct Connection {
    endpoint: String,
    wire: MultiplexedConnection,
    /// The task that reads and writes the socket.
    driver: AbortHandle,
    /// Whether new requests need another connection. Those in flight may still get their replies.
    is_retired: AtomicBool,
    has_user: bool,
    tracking: Option<(Arc<RedisCache>, Source)>,
}

impl Connection {
    /// Connects, and logs in if the node demands it. As with the etcd API, a user has no effect while authentication is off.
    pub(super) async fn open(
        endpoint: &str,
        dialer: Option<&Dialer>,
        setup: &Setup,
    ) -> Result<Arc<Self>, ClientError> {
        let mut connection = match (Self::greet(endpoint, dialer, setup, None).await, &setup.user) {
            (Err(ClientError::Refused { code: Code::Unauthenticated, .. }), Some(user)) => {
                Self::greet(endpoint, dialer, setup, Some(user)).await?
            }
            (greeted, _) => greeted?,
        };
        let Some(cache) = &setup.cache else { return Ok(Arc::new(connection)) };
        match connection.send(redis::cmd("CLIENT").arg("TRACKING").arg("ON")).await {
            Ok(Value::ServerError(error)) => Err(refusal(endpoint, error.code(), error.details())),
            sent => sent,
        }
        .map_err(ClientError::of_a_question)?;
        connection.tracking = Some((cache.clone(), cache.add_source()));
        let connection = Arc::new(connection);
        tokio::spawn(probe(Arc::downgrade(&connection), cache.silence_max));
        Ok(connection)
    }

    async fn greet(
        endpoint: &str,
        dialer: Option<&Dialer>,
        setup: &Setup,
        user: Option<&Credentials>,
    ) -> Result<Self, ClientError> {
        let unreachable = |reason| ClientError::Unreachable { endpoint: endpoint.into(), reason };
        let stream =
            dial(endpoint, dialer).await.map_err(|error| unreachable(error.to_string()))?;
        let mut info = RedisConnectionInfo::default()
            .set_protocol(ProtocolVersion::RESP3)
            .set_skip_set_lib_name();
        if let Some(user) = user {
            info = info.set_username(&user.name).set_password(&user.password);
        }
        let mut config = AsyncConnectionConfig::new().set_response_timeout(None);
        if let Some(cache) = setup.cache.clone() {
            config = config.set_push_sender(move |push: PushInfo| {
                on_push(&cache, &push);
                Ok::<(), Infallible>(())
            });
        }
        let greeted = MultiplexedConnection::new_with_config(&info, stream, config).await;
        let (wire, driver) = greeted.map_err(|error| match error.code() {
            Some(code) => refusal(endpoint, code, error.detail()).of_a_question(),
            None => unreachable(error.to_string()),
        })?;
        Ok(Connection {
            endpoint: endpoint.into(),
            wire,
            driver: tokio::spawn(driver).abort_handle(),
            is_retired: AtomicBool::new(false),
            has_user: setup.user.is_some(),
            tracking: None,
        })
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed) && !self.driver.is_finished()
    }

    /// What the cache calls this connection.
    pub(super) fn source(&self) -> Option<Source> {
        self.tracking.as_ref().map(|(_, source)| *source)
    }

    /// Sends a command once. The only error reply that is returned as a value is `MOVED`.
    pub(super) async fn request(
        &self,
        command: &Cmd,
        within: Duration,
    ) -> Result<Value, ClientError> {
        let reply = timeout(within, self.send(command)).await.unwrap_or_else(|_| {
            let message = format!("no answer within {} ms", within.as_millis());
            Err(ClientError::Uncertain { endpoint: self.endpoint.clone(), message })
        });
        match reply.inspect_err(|_| self.retire())? {
            // Authentication was enabled after this connection was made. The next one logs in.
            Value::ServerError(error) if error.code() == "NOAUTH" && self.has_user => {
                self.retire();
                let message = "the connection has not logged in".into();
                Err(ClientError::NotServing { endpoint: self.endpoint.clone(), message })
            }
            Value::ServerError(error) if error.code() != "MOVED" => {
                Err(refusal(&self.endpoint, error.code(), error.details()))
            }
            reply => Ok(reply),
        }
    }

    async fn send(&self, command: &Cmd) -> Result<Value, ClientError> {
        self.wire.clone().send_packed_command(command).await.map_err(|error| {
            ClientError::Uncertain { endpoint: self.endpoint.clone(), message: error.to_string() }
        })
    }

    fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
        if let Some((cache, source)) = &self.tracking {
            cache.lose(*source);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.retire();
        self.driver.abort();
    }
}

async fn dial(endpoint: &str, dialer: Option<&Dialer>) -> std::io::Result<Stream> {
    let tcp = TcpStream::connect(endpoint).await?;
    tcp.set_nodelay(true)?;
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    match dialer {
        Some(dialer) => dialer.connect(host, tcp).await,
        None => Ok(Stream::Plain(tcp)),
    }
}

/// Pings a tracking connection until it is dropped or silent. Invalidations and the reply share the connection, in order.
async fn probe(connection: std::sync::Weak<Connection>, silence_max: Duration) {
    let mut asked = Instant::now();
    loop {
        sleep_until(asked + silence_max / 3).await;
        let Some(connection) = connection.upgrade() else { return };
        let Some((cache, source)) = &connection.tracking else { return };
        asked = Instant::now();
        match timeout_at(asked + silence_max * 2 / 3, connection.send(&redis::cmd("PING"))).await {
            Ok(Ok(Value::SimpleString(_))) => cache.confirm(*source, asked.into_std()),
            _ => return connection.retire(),
        }
    }
}

fn on_push(cache: &RedisCache, push: &PushInfo) {
    match (&push.kind, &push.data[..]) {
        (PushKind::Invalidate, [Value::Array(keys)]) => keys.iter().for_each(|key| match key {
            Value::BulkString(key) => cache.invalidate(key),
            _ => cache.invalidate_all(),
        }),
        (PushKind::Invalidate | PushKind::Disconnection, _) => cache.invalidate_all(),
        _ => {}
    }
}

/// What an error reply says about its command. A code that is not known here leaves the outcome open.
fn refusal(endpoint: &str, code: &str, details: Option<&str>) -> ClientError {
    let (endpoint, message) = (endpoint.into(), format!("{code} {}", details.unwrap_or_default()));
    if let Some(message) = message.strip_suffix("; the command may have happened") {
        return ClientError::Uncertain { endpoint, message: message.into() };
    }
    let code = match code {
        "CLUSTERDOWN" | "TRYAGAIN" | "BUSY" | "LOADING" => {
            return ClientError::NotServing { endpoint, message };
        }
        "NOAUTH" | "WRONGPASS" => Code::Unauthenticated,
        "NOPERM" => Code::PermissionDenied,
        "OOM" | "MISCONF" => Code::ResourceExhausted,
        "WRONGTYPE" => Code::FailedPrecondition,
        "ERR" => Code::InvalidArgument,
        _ => return ClientError::Uncertain { endpoint, message },
    };
    ClientError::Refused { endpoint, code, message }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome::{DidNotHappen, MayHaveHappened};

    #[test]
    fn an_error_reply_says_whether_its_command_happened_and_may_be_repeated() {
        for (code, details, outcome, is_transient) in [
            ("CLUSTERDOWN", "no leader; the command did not happen", DidNotHappen, true),
            ("TRYAGAIN", "slot 7 is moving; the command did not happen", DidNotHappen, true),
            ("OOM", "command not allowed", DidNotHappen, false),
            ("ERR", "a key has at most 32768 bytes", DidNotHappen, false),
            ("ERR", "timed out; the command may have happened", MayHaveHappened, true),
            ("NEWS", "from a later version", MayHaveHappened, true),
        ] {
            let error = refusal("n1:1", code, Some(details));
            assert_eq!((error.outcome(), error.is_transient()), (outcome, is_transient), "{error}");
        }
    }
}
