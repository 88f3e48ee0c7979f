//! The registers in Consul's KV API, with its default consistency. Each HTTP request has its own TCP connection.

use std::net::SocketAddr;

use serde_json::Value;
use tokio::net::TcpStream;

use super::{Failure, stored, unsupported};
use crate::http::{self, Answer};
use crate::run::PATIENCE;
use crate::run::workload::{Request, key_name};

/// A node that has accepted a connection.
pub(super) struct Connection {
    address: SocketAddr,
    /// Whether a register is read without asking the leader.
    reads_stale: bool,
}

impl Connection {
    pub(super) async fn open(address: SocketAddr, reads_stale: bool) -> Result<Self, Failure> {
        TcpStream::connect(address).await.map_err(Failure::refused)?;
        Ok(Connection { address, reads_stale })
    }

    /// Executes the request, and completes `value` with what was read.
    pub(super) async fn perform(
        &self,
        request: &Request,
        value: &mut Value,
    ) -> Result<(), Failure> {
        match *request {
            Request::Read { key } => {
                let query = if self.reads_stale { "?raw&stale" } else { "?raw" };
                value[1] =
                    self.get(key, query).await?.map_or(Value::Null, |it| stored(it.as_bytes()));
                Ok(())
            }
            Request::Write { key, value } => self.put(key, "", value).await,
            Request::Cas { key, old, new } => match self.index_with(key, old).await {
                Ok(Some(index)) => self.put(key, &format!("?cas={index}"), new).await,
                Ok(None) => Err(Failure::unmatched("it has another value")),
                Err(failure) => Err(Failure::refused(failure.why)),
            },
            Request::Delete { key } => {
                let answer = http::delete(self.address, &path(key, ""), PATIENCE).await;
                let answer = answer.map_err(Failure::unknown)?;
                if answer.status == 200 { Ok(()) } else { Err(unexpected(&answer)) }
            }
            _ => Err(unsupported(request)),
        }
    }

    /// The key's `ModifyIndex`, if the key has this value. Consul compares only indexes. The index is read first, so a write
    /// that still finds that index also finds the value.
    async fn index_with(&self, key: u64, value: u64) -> Result<Option<u64>, Failure> {
        let Some(entries) = self.get(key, "").await? else { return Ok(None) };
        let entries: Value = serde_json::from_str(&entries).map_err(Failure::refused)?;
        let index = entries[0]["ModifyIndex"].as_u64();
        let index = index.ok_or_else(|| Failure::refused("the key has no ModifyIndex"))?;
        Ok((self.get(key, "?raw").await? == Some(value.to_string())).then_some(index))
    }

    /// The answer's body, or `None` if the key is absent.
    async fn get(&self, key: u64, query: &str) -> Result<Option<String>, Failure> {
        let answer =
            http::get(self.address, &path(key, query), PATIENCE).await.map_err(Failure::unknown)?;
        match answer.status {
            200 => Ok(Some(answer.body)),
            404 if answer.body.is_empty() => Ok(None),
            _ => Err(unexpected(&answer)),
        }
    }

    async fn put(&self, key: u64, query: &str, value: u64) -> Result<(), Failure> {
        let answer = http::put(self.address, &path(key, query), &value.to_string(), PATIENCE).await;
        let answer = answer.map_err(Failure::unknown)?;
        match (answer.status, answer.body.trim()) {
            (200, "true") => Ok(()),
            (200, "false") if !query.is_empty() => Err(Failure::unmatched("it has another index")),
            _ => Err(unexpected(&answer)),
        }
    }
}

fn path(key: u64, query: &str) -> String {
    format!("/v1/kv/{}{query}", key_name(key))
}

fn unexpected(answer: &Answer) -> Failure {
    Failure::unknown(format!("{} {}", answer.status, answer.body.trim()))
}
