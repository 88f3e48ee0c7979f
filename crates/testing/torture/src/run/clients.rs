//! One client: its connection to a node, and the record of its requests. No request is repeated behind the history's back.

mod consul;
pub(super) mod etcd;
pub(super) mod kafka;
pub(super) mod redis;

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;

use super::recorder::{Ending, History};
use super::workload::Request;
use super::{ANSWER_WITHIN, Api};
use crate::NodeIndex;

/// Where clients reach the nodes.
pub(super) struct Endpoints {
    pub(super) api: Api,
    pub(super) addresses: Vec<SocketAddr>,
    /// Whether a client has to look for the one node that serves.
    pub(super) has_one_primary: bool,
    /// Whether the nodes are a standby, which answers only stale reads.
    pub(super) is_standby: bool,
}

/// Why a request was not acknowledged.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) why: String,
    pub(super) ending: Ending,
}

pub(super) struct Client<'a> {
    endpoints: &'a Endpoints,
    /// Where its requests are recorded. The audits of a ledger are in no history.
    history: Option<&'a History>,
    node: NodeIndex,
    /// Its number in the history. It takes a new one after a request that may still be in flight.
    process: u64,
    connection: Option<Connection>,
}

enum Connection {
    Etcd(etcd::Connection),
    Redis(redis::Connection),
    Kafka(kafka::Connection),
    Consul(consul::Connection),
}

impl Failure {
    /// The request has certainly not happened.
    fn refused(why: impl Display) -> Self {
        Failure { why: why.to_string(), ending: Ending::Failed }
    }

    /// The cluster has answered that the request's condition does not hold.
    fn unmatched(why: &str) -> Self {
        Failure { why: why.into(), ending: Ending::Unmatched }
    }

    fn unknown(why: impl Display) -> Self {
        Failure { why: why.to_string(), ending: Ending::Unknown }
    }
}

impl<'a> Client<'a> {
    pub(super) fn new(
        endpoints: &'a Endpoints,
        node: NodeIndex,
        history: Option<&'a History>,
    ) -> Self {
        let process = history.map_or(0, History::new_process);
        Client { endpoints, history, node, process, connection: None }
    }

    /// Connects, unless it is connected. A client stays with its node, so that nodes which are cut off get requests too.
    pub(super) async fn connect(&mut self) -> Result<(), Failure> {
        if self.connection.is_some() {
            return Ok(());
        }
        let Endpoints { ref addresses, has_one_primary, is_standby, api } = *self.endpoints;
        let address = addresses[self.node.0];
        let connect = async {
            match api {
                Api::Etcd => {
                    etcd::Connection::open(address, is_standby).await.map(Connection::Etcd)
                }
                Api::Redis => redis::connect(address, has_one_primary).await.map(Connection::Redis),
                Api::Kafka => {
                    kafka::Connection::open(address, addresses).await.map(Connection::Kafka)
                }
                Api::Consul => {
                    consul::Connection::open(address, is_standby).await.map(Connection::Consul)
                }
            }
        };
        let connected = within(ANSWER_WITHIN, connect).await;
        connected.map(|connection| self.connection = Some(connection))
    }

    pub(super) fn next_node(&mut self) {
        self.node = NodeIndex((self.node.0 + 1) % self.endpoints.addresses.len());
        self.connection = None;
    }

    /// Sends a request once, and records it. Returns the value of its completion.
    pub(super) async fn ask(
        &mut self,
        request: &Request,
        limit: Duration,
        is_final: bool,
    ) -> Result<Value, Failure> {
        let (function, mut value) = request.event();
        let node = self.node.to_string();
        let mut event =
            json!({ "process": self.process, "node": node, "f": function, "value": value });
        if is_final && matches!(request, Request::Poll { .. }) {
            event["final"] = true.into();
        }
        let record = |ending, event: &mut Value| {
            if let Some(history) = self.history.filter(|_| request.is_recorded()) {
                history.record(ending, event);
            }
        };
        record(None, &mut event);
        let perform = async {
            match &mut self.connection {
                Some(Connection::Etcd(it)) => it.perform(request, &mut value).await,
                Some(Connection::Redis(it)) => redis::perform(it, request, &mut value).await,
                Some(Connection::Kafka(it)) => it.perform(request, &mut value).await,
                Some(Connection::Consul(it)) => it.perform(request, &mut value).await,
                None => Err(Failure::refused("there is no connection")),
            }
        };
        let Err(failure) = within(limit, perform).await else {
            event["value"] = value;
            record(Some(Ending::Ok), &mut event);
            return Ok(event["value"].take());
        };
        event["error"] = failure.why.as_str().into();
        let ending = if request.is_read() { Ending::Failed } else { failure.ending };
        record(Some(ending), &mut event);
        if ending == Ending::Unknown {
            self.process = self.history.map_or(0, History::new_process);
        }
        if failure.ending == Ending::Unknown {
            self.connection = None;
        }
        Err(failure)
    }
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(Failure::unknown("no answer in time")))
}

/// What a server has stored, for the history: a number, as it was written. Anything else stays text, and the judge objects.
fn stored(bytes: &[u8]) -> Value {
    let text = String::from_utf8_lossy(bytes);
    text.parse::<i64>().map_or_else(|_| text.into(), Value::from)
}

/// The error for a request that `Options::check` rules out.
fn unsupported(request: &Request) -> Failure {
    Failure::refused(format!("this API has no `{}`", request.function()))
}
