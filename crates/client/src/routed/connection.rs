//! One connection to a Redis port: TLS, login, and `CLIENT TRACKING` for a cache. It neither reconnects nor repeats.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_resp_client::{Resp3Value as Value, RespMultiplexer, RespNotice};
use quorate_tls::{Dialer, Stream};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::Code;

use super::command::{Cmd, Pipeline};
use super::request::{Commit, Request};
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
    wire: RespMultiplexer,
    /// Whether new requests need another connection. Those in flight may still get their replies.
    is_retired: AtomicBool,
    has_user: bool,
    tracking: Option<(Arc<RedisCache>, Source)>,
}

impl Connection {
    /// Connects, and logs in if the node demands it. As with the etcd API, a user has no effect while authentication is off,
    /// and takes precedence over a certificate.
    pub(super) async fn open(
        endpoint: &str,
        dialer: Option<&Dialer>,
        setup: &Setup,
    ) -> Result<Arc<Self>, ClientError> {
        let mut connection = match (Self::greet(endpoint, dialer, setup, None).await, &setup.user) {
            (Err(ClientError::Refused { code: Code::Unauthenticated, .. }), Some(user)) => {
                Self::greet(endpoint, dialer, setup, Some(user)).await?
            }
            (Ok(greeted), Some(user)) if dialer.is_some() => match greeted.is_anonymous().await? {
                true => greeted,
                false => Self::greet(endpoint, dialer, setup, Some(user)).await?,
            },
            (greeted, _) => greeted?,
        };
        let Some(cache) = &setup.cache else { return Ok(Arc::new(connection)) };
        let notified = cache.clone();
        connection.wire.listen(Box::new(move |notice| on_notice(&notified, notice)));
        match connection.send(Cmd::new("CLIENT").arg("TRACKING").arg("ON")).await {
            Ok(Value::Error(error)) => Err(refusal(endpoint, &error.code(), &error.details())),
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
        let wire = RespMultiplexer::new(stream);
        let login = user.map(|user| ("AUTH", (&user.name, &user.password)));
        let mut hello = Pipeline::default();
        hello.add(Cmd::new("HELLO").arg("3").arg(login));
        let greeted = wire.exchange(hello.bytes, hello.count).await;
        if let [Value::Error(error)] = &greeted.map_err(|error| unreachable(error.to_string()))?[..]
        {
            // This is the error of Redis 5 and earlier.
            if error.details().starts_with("unknown command `HELLO`") {
                return Err(unreachable("it does not speak RESP3".into()));
            }
            return Err(refusal(endpoint, &error.code(), &error.details()).of_a_question());
        }
        Ok(Connection {
            endpoint: endpoint.into(),
            wire,
            is_retired: AtomicBool::new(false),
            has_user: setup.user.is_some(),
            tracking: None,
        })
    }

    /// Whether the node serves this connection without a login. If not, a certificate has logged a user in.
    async fn is_anonymous(&self) -> Result<bool, ClientError> {
        let reply = self.send(Cmd::new("ACL").arg("WHOAMI")).await;
        Ok(match reply.map_err(ClientError::of_a_question)? {
            Value::Bulk(name) => name[..] == b"default"[..],
            // The node does not know the command.
            Value::Error(error) => error.code() == "ERR",
            _ => false,
        })
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed) && !self.wire.is_closed()
    }

    /// What the cache calls this connection.
    pub(super) fn source(&self) -> Option<Source> {
        self.tracking.as_ref().map(|(_, source)| *source)
    }

    /// Sends a request once. The only error reply that is returned as a value is `MOVED`.
    pub(super) async fn request(
        &self,
        request: &Request,
        within: Duration,
    ) -> Result<Value, ClientError> {
        let reply = match request {
            Request::Shared(command) => self.in_time(within, self.send(command)).await,
            Request::Blocking(command, wait) => {
                self.in_time(within.saturating_add(*wait), self.send(command)).await
            }
            Request::Commit(commit) => self.commit(commit, within).await,
        };
        match reply.inspect_err(|_| self.retire())? {
            // Authentication was enabled after this connection was made. The next one logs in.
            Value::Error(error) if error.code() == "NOAUTH" && self.has_user => {
                self.retire();
                let message = "the connection has not logged in".into();
                Err(ClientError::NotServing { endpoint: self.endpoint.clone(), message })
            }
            Value::Error(error) if error.code() != "MOVED" => {
                Err(refusal(&self.endpoint, &error.code(), &error.details()))
            }
            reply => Ok(reply),
        }
    }

    async fn send(&self, command: &Cmd) -> Result<Value, ClientError> {
        let mut pipeline = Pipeline::default();
        pipeline.add(command);
        Ok(self.send_all(pipeline).await?.swap_remove(0))
    }

    /// Returns the reply of `EXEC`, or nil if a key has changed, or the first error before that.
    async fn commit(&self, commit: &Commit, within: Duration) -> Result<Value, ClientError> {
        if !commit.reads.is_empty() {
            let watched = self.in_time(within, self.send_all(commit.watch())).await;
            let mut watched = watched.map_err(ClientError::of_a_question)?.into_iter();
            let error = watched.as_slice().iter().find(|it| is_error(it)).cloned();
            watched.next();
            if error.is_some() || !commit.is_current(watched) {
                // The keys are still watched, which would abort the next transaction.
                self.retire();
                return Ok(error.unwrap_or(Value::Null));
            }
        }
        let mut replies = self.in_time(within, self.send_all(commit.transaction())).await?;
        let Some(place) = replies.iter().position(is_error) else {
            let reply = match replies.pop() {
                Some(Value::Array(mut replies)) if commit.is_one_command => replies.pop(),
                reply => reply,
            };
            return reply.ok_or_else(|| self.uncertain("EXEC has no reply".into()));
        };
        if !commit.reads.is_empty() {
            self.retire();
        }
        Ok(replies.swap_remove(place))
    }

    async fn send_all(&self, pipeline: Pipeline) -> Result<Vec<Value>, ClientError> {
        let replies = self.wire.exchange(pipeline.bytes, pipeline.count).await;
        replies.map_err(|error| self.uncertain(error.to_string()))
    }

    async fn in_time<T>(
        &self,
        within: Duration,
        reply: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let late = |_| Err(self.uncertain(format!("no answer within {} ms", within.as_millis())));
        timeout(within, reply).await.unwrap_or_else(late)
    }

    fn uncertain(&self, message: String) -> ClientError {
        ClientError::Uncertain { endpoint: self.endpoint.clone(), message }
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
    }
}

fn is_error(reply: &Value) -> bool {
    matches!(reply, Value::Error(_))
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
        match timeout_at(asked + silence_max * 2 / 3, connection.send(&Cmd::new("PING"))).await {
            Ok(Ok(Value::Simple(_))) => cache.confirm(*source, asked.into_std()),
            _ => return connection.retire(),
        }
    }
}

fn on_notice(cache: &RedisCache, notice: RespNotice<'_>) {
    match notice {
        RespNotice::Push([Value::Bulk(kind) | Value::Simple(kind), data @ ..])
            if kind == "invalidate" =>
        {
            let [Value::Array(keys)] = data else { return cache.invalidate_all() };
            keys.iter().for_each(|key| match key {
                Value::Bulk(key) => cache.invalidate(key),
                _ => cache.invalidate_all(),
            });
        }
        RespNotice::Push(_) => {}
        RespNotice::Closed => cache.invalidate_all(),
    }
}

/// What an error reply says about its command. A code that is not known here leaves the outcome open.
fn refusal(endpoint: &str, code: &str, details: &str) -> ClientError {
    let (endpoint, message) = (endpoint.into(), format!("{code} {details}"));
    if let Some(message) = message.strip_suffix("; the command may have happened") {
        return ClientError::Uncertain { endpoint, message: message.into() };
    }
    let code = match code {
        "CLUSTERDOWN" | "TRYAGAIN" | "BUSY" | "LOADING" => {
            return ClientError::NotServing { endpoint, message };
        }
        // The node has refused the connection, and has not read the command.
        "ERR" if details == "max number of clients reached" => {
            return ClientError::NotServing { endpoint, message };
        }
        "NOAUTH" | "WRONGPASS" => Code::Unauthenticated,
        "NOPERM" => Code::PermissionDenied,
        "OOM" | "MISCONF" => Code::ResourceExhausted,
        "READONLY" | "WRONGTYPE" | "WRONGVERSION" | "EVENTCONFLICT" | "STALETOKEN" | "TOOLATE" => {
            Code::FailedPrecondition
        }
        "NOTASK" => Code::NotFound,
        "ERR" | "EXECABORT" | "CROSSSLOT" => Code::InvalidArgument,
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
            ("ERR", "max number of clients reached", DidNotHappen, true),
            ("ERR", "timed out; the command may have happened", MayHaveHappened, true),
            ("NEWS", "from a later version", MayHaveHappened, true),
        ] {
            let error = refusal("n1:1", code, details);
            assert_eq!((error.outcome(), error.is_transient()), (outcome, is_transient), "{error}");
        }
    }
}
