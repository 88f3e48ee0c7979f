//! Writes configuration keys for `quorate backup restore-part`. It uses Consul's API, so the members check the user's rights.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_command::endpoints::EndpointArgs;
use quorate_command::error::CliError;
use quorate_frontend::memory::MemoryPool;
use quorate_registry::records::Value;
use quorate_registry::write::REGISTRY_BYTES_MAX;
use tokio::task::JoinSet;

use crate::members::{MemberCall, Members, json_of, login_of};

const WRITES_IN_FLIGHT_MAX: usize = 16;
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A client of the configuration keys of a cluster. Its errors are sentences that may quote a member.
#[derive(Clone)]
pub struct KeyWriter {
    members: Arc<Members>,
    login: String,
}

impl KeyWriter {
    /// Connects to nothing yet.
    ///
    /// # Errors
    /// If the flags are wrong.
    pub fn new(cluster: &EndpointArgs) -> Result<Self, CliError> {
        let nodes = cluster.nodes()?;
        let replies = MemoryPool::new("replies", REGISTRY_BYTES_MAX, REGISTRY_BYTES_MAX);
        let members = Members::new(&nodes, &cluster.tls(), String::new(), "", replies)?;
        Ok(KeyWriter { members: Arc::new(members), login: login_of(&nodes) })
    }

    /// The first key or folder with a prefix that the user may read.
    ///
    /// # Errors
    /// If no member answers, or the member refuses.
    pub async fn first_key(&self, prefix: &str) -> Result<Option<String>, String> {
        let response =
            self.members.send(&self.call(Method::GET, prefix, "keys&separator=%2F")).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Ok(json_of(&response)?[0].as_str().map(Into::into))
    }

    /// Writes keys. Unless it `replaces`, a value that a client has written meanwhile stays.
    ///
    /// # Errors
    /// At the first key that fails. Others may have been written.
    pub async fn write(&self, keys: Vec<(String, Value)>, replaces: bool) -> Result<(), String> {
        let (mut keys, mut in_flight) = (keys.into_iter(), JoinSet::new());
        loop {
            for (key, value) in keys.by_ref().take(WRITES_IN_FLIGHT_MAX - in_flight.len()) {
                in_flight.spawn(self.clone().put(key, value, replaces));
            }
            let Some(done) = in_flight.join_next().await else { return Ok(()) };
            done.map_err(|error| error.to_string())??;
        }
    }

    /// Repeats a write that has no answer. A second execution leaves the same value.
    async fn put(self, key: String, value: Value, replaces: bool) -> Result<(), String> {
        let query = format!("flags={}{}", value.flags, if replaces { "" } else { "&cas=0" });
        let (call, began) = (
            MemberCall { body: value.data, ..self.call(Method::PUT, &key, &query) },
            Instant::now(),
        );
        let is_final = |it: &Response<Bytes>| it.status() != StatusCode::TOO_MANY_REQUESTS;
        loop {
            let sent = self.members.send(&call).await;
            if sent.as_ref().is_ok_and(is_final) || began.elapsed() > RETRY_FOR {
                return sent
                    .and_then(|it| json_of(&it))
                    .map(drop)
                    .map_err(|why| format!("key `{key}`: {why}"));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn call(&self, method: Method, key: &str, query: &str) -> MemberCall {
        let path = format!("kv/{}?{query}", utf8_percent_encode(key, NON_ALPHANUMERIC));
        MemberCall::new(method, &path, self.login.clone())
    }
}
