//! Makes a node a Kafka broker: creates the coordinators, registers the node's address, and keeps its catalog fresh.
//! A node that starts without the Kafka API withdraws its address.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kafka_keyspace::TopicError;
use quorate_members::zones;
use quorate_node::error::Error;
use quorate_node::service::Role;
use quorate_runtime::tasks;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::config::{Config, HttpUrl};

const READ_EVERY: Duration = Duration::from_millis(50);
const CHECK_CLOSED_EVERY: Duration = Duration::from_millis(500);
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

/// Starts the tasks. They end when the node stops. The result says whether it has yet to register.
pub(crate) fn start(config: &Config, client: &NodeClient, me: NodeId) -> impl Fn() -> bool + use<> {
    let address = config.kafka.as_ref().map(|kafka| format!("http://{}", kafka.advertised).parse());
    let registration = address.and_then(Result::ok).map(|address| {
        let (event_loops, has_zone) = (config.event_loops, !config.zone.is_empty());
        tasks::spawn("Kafka catalog", keep_catalog(client.clone()));
        tasks::spawn(
            "broker registration",
            Registration { client: client.clone(), me, address, event_loops, has_zone }.run(),
        )
    });
    if registration.is_none() {
        tasks::spawn("broker closing", keep_closed(client.clone(), me));
    }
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
        if let Some(broker) = KafkaClient::new(&self.client).cached_catalog().broker_of(self.me) {
            info!(
                id = broker.id,
                address = self.address.authority(),
                "this node is a Kafka broker"
            );
        }
    }

    async fn attempt(&self, is_late: bool) -> Result<(), TopicError> {
        let client = &self.client;
        if KafkaClient::new(client).catalog(false).await?.coordinators.is_empty() {
            if !is_late && client.status().await?.role != Role::Leader {
                return Err(TopicError::NotReady);
            }
            if self.has_zone {
                zones::await_all(client).await;
            }
            KafkaClient::new(client).create_coordinators(self.event_loops).await?;
        }
        KafkaClient::new(client)
            .register_broker(self.me, (&self.address.host, self.address.port))
            .await
    }
}

async fn keep_catalog(client: NodeClient) {
    while KafkaClient::new(&client).catalog(false).await.is_ok() {
        sleep(READ_EVERY).await;
    }
}

/// Keeps a node without the Kafka API out of the brokers. It goes on, because a registration of the last run may commit late.
async fn keep_closed(client: NodeClient, me: NodeId) {
    while let Ok(catalog) = KafkaClient::new(&client).catalog(false).await {
        if catalog.broker_of(me).is_some()
            && KafkaClient::new(&client).close_broker(me).await.is_ok()
        {
            info!(
                "this node runs without --kafka; it is no broker any more, and keeps its replicas as a follower"
            );
        }
        sleep(CHECK_CLOSED_EVERY).await;
    }
}
