//! Makes a node a Kafka broker: creates the coordinators, registers the node's address, and keeps its catalog fresh.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_frontend::kafka::TopicError;
use quorate_frontend::node_client::NodeClient;
use quorate_node::error::Error;
use quorate_node::service::Role;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::config::{Config, HttpUrl};
use crate::zones;

const READ_EVERY: Duration = Duration::from_millis(50);
/// After how long the log says what the node waits for, and how often it says so again.
const WARN_AFTER: Duration = Duration::from_secs(10);
const WARN_EVERY: Duration = Duration::from_secs(300);
/// For how long a node leaves the first shards to root's leader, which may run without the Kafka API.
const LEADER_FIRST: Duration = Duration::from_secs(2);

struct Registration {
    client: NodeClient,
    me: NodeId,
    address: HttpUrl,
    event_loops: u32,
    has_zone: bool,
}

/// Starts the tasks, if the node serves Kafka clients. They end when it stops. The result says whether it has yet to register.
pub(crate) fn start(config: &Config, client: &NodeClient, me: NodeId) -> impl Fn() -> bool + use<> {
    let address = config.kafka.as_ref().map(|kafka| format!("http://{}", kafka.advertised).parse());
    let registration = address.and_then(Result::ok).map(|address| {
        let (event_loops, has_zone) = (config.event_loops, !config.zone.is_empty());
        tokio::spawn(keep_catalog(client.clone()));
        tokio::spawn(
            Registration { client: client.clone(), me, address, event_loops, has_zone }.run(),
        )
    });
    move || registration.as_ref().is_some_and(|task| !task.is_finished())
}

impl Registration {
    async fn run(self) {
        let (began, mut warn_at) = (Instant::now(), Instant::now() + WARN_AFTER);
        loop {
            match self.attempt(began.elapsed() > LEADER_FIRST).await {
                Ok(()) => break,
                Err(TopicError::Node(Error::Stopped)) => return,
                Err(why) if Instant::now() >= warn_at => {
                    warn!(%why, "this node is no Kafka broker yet");
                    warn_at = Instant::now() + WARN_EVERY;
                }
                Err(_) => {}
            }
            sleep(READ_EVERY).await;
        }
        if let Some(broker) = self.client.cached_catalog().broker_of(self.me) {
            info!(
                id = broker.id,
                address = self.address.authority(),
                "this node is a Kafka broker"
            );
        }
    }

    async fn attempt(&self, is_late: bool) -> Result<(), TopicError> {
        let client = &self.client;
        if client.catalog(false).await?.coordinators.is_empty() {
            if !is_late && client.status().await?.role != Role::Leader {
                return Err(TopicError::NotReady);
            }
            if self.has_zone {
                zones::await_all(client).await;
            }
            client.create_coordinators(self.event_loops).await?;
        }
        client.register_broker(self.me, (&self.address.host, self.address.port)).await
    }
}

async fn keep_catalog(client: NodeClient) {
    let (mut check_at, mut previous) = (Instant::now(), Vec::new());
    while let Ok(catalog) = client.catalog(false).await {
        if Instant::now() >= check_at {
            // A member that has just joined needs a moment to register.
            let nodes = catalog.holders_without_broker();
            let lasting: Vec<_> = nodes.iter().filter(|node| previous.contains(*node)).collect();
            for node in &lasting {
                warn!(
                    member = format_args!("{:x}", node.0),
                    "Kafka clients cannot reach the partitions that a member leads; start it with --kafka, or drain it"
                );
            }
            check_at = Instant::now() + if lasting.is_empty() { WARN_AFTER } else { WARN_EVERY };
            previous = nodes;
        }
        sleep(READ_EVERY).await;
    }
}
