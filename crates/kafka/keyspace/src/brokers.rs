//! Makes a node a Kafka broker: creates the coordinators, registers the node's address, and keeps its catalog fresh.
//! A node that starts without the Kafka API withdraws its address. Each node publishes the settings that it was started with.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use prost::Message as _;
use prost::bytes::Bytes;
use quorate_core::NodeId;
use quorate_duties::behaviours::NodeBehaviours;
use quorate_duties::rest::Changing;
use quorate_duties::service::Role;
use quorate_duties::standby::{GetOwnRecords, OwnRecord, ProposeOwn};
use quorate_duties::{BoxFuture, LocalNode, log_start_wait};
use quorate_kafka_catalog::{BrokerEntry, BrokerIds, BrokerListener, SettingValues};
use quorate_multiraft::directory::PlacementChange;
use quorate_root::error::Error;
use quorate_root::levels::KAFKA;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::{KafkaClient, TopicError};

const READ_EVERY: Duration = Duration::from_millis(50);
const CHECK_CLOSED_EVERY: Duration = Duration::from_millis(500);
const PUBLISH_EVERY: Duration = Duration::from_secs(1);
/// After how long the log says what the node waits for, and how often it says so again.
const WARN_AFTER: Duration = Duration::from_secs(10);
const WARN_EVERY: Duration = Duration::from_secs(300);
/// For how long a node leaves the first shards to root's leader, which may run without the Kafka API.
const LEADER_FIRST: Duration = Duration::from_secs(2);

/// The settings of a node that serves the Kafka API.
#[derive(Clone, Debug)]
pub struct BrokerSettings {
    /// The host that the node advertises.
    pub host: String,
    /// The port that the node advertises.
    pub port: u16,
    /// Its listeners, if they have names. The first has the address above.
    pub listeners: Vec<BrokerListener>,
    /// The number of event loops, if the coordinators are the cluster's first shards.
    pub event_loops: u32,
    /// Whether the node has a zone. The coordinators then wait for the zones of the other members.
    pub has_zone: bool,
    /// The settings for the cluster that the node was started with.
    pub for_cluster: SettingValues,
    /// The ids that the operator has chosen.
    pub ids: BrokerIds,
}

/// Why this node cannot become a broker, once that is known.
#[derive(Default)]
struct Refusal(watch::Sender<Option<String>>);

/// Starts the duty, with settings if the node serves the Kafka API. The result says whether the node has yet to register.
pub fn start(node: &LocalNode, settings: Option<BrokerSettings>) -> impl Fn() -> bool + use<> {
    let (client, is_pending) =
        (KafkaClient::new(node), Arc::new(AtomicBool::new(settings.is_some())));
    if let Some(settings) = settings {
        let is_pending = is_pending.clone();
        node.spawn("Kafka catalog", keep_catalog(client.clone()));
        let behaviours = node.state::<NodeBehaviours>();
        node.spawn("broker registration", async move {
            // The settings may come from variables that the cluster ignores.
            behaviours.known().await;
            if client.is_standby() {
                announce(&client, &settings).await.ok();
                return is_pending.store(false, SeqCst);
            }
            register(&client, &settings).await;
            is_pending.store(false, SeqCst);
            register_listeners(&client, &settings).await;
            keep_published(&client, &settings.for_cluster).await;
        });
    } else if !node.is_standby() {
        node.spawn("broker closing", keep_closed(client, node.me()));
    }
    move || is_pending.load(SeqCst)
}

/// Starts the duty of a node that is only a controller: it gives its replicas to the brokers, and publishes its settings.
pub fn start_controller(node: &LocalNode, settings: SettingValues) {
    let client = KafkaClient::new(node);
    node.spawn("controller", async move {
        let (me, own) = (client.me(), Some(&settings).filter(|it| !it.is_empty()));
        // The operator may undo the drain.
        let mut was_drained = false;
        while let Ok(catalog) = client.catalog(false).await {
            was_drained |= catalog.directory().placement().is_some_and(|it| it.is_draining(me));
            if catalog.broker_of(me).is_some() {
                client.close_broker(me).await.ok();
            } else if was_drained {
                client.publish_settings(own).await.ok();
            } else if !catalog.brokers.is_empty() {
                client.change_placement(PlacementChange::Drain(me)).await.ok();
            }
            client.next_round(if was_drained { CHECK_CLOSED_EVERY } else { READ_EVERY }).await;
        }
    });
}

/// Ends only if this node cannot become a broker with the ids that it was given, and says why.
pub fn refusal(node: &LocalNode) -> BoxFuture<'static, String> {
    let state = node.state::<Refusal>();
    Box::pin(async move {
        let mut refusals = state.0.subscribe();
        let why = refusals.wait_for(Option::is_some).await.ok();
        why.and_then(|it| it.clone()).unwrap_or_default()
    })
}

/// A standby cannot change its directory, so its brokers are in its own log. Ends when that log has this one, or the node stops.
async fn announce(client: &KafkaClient, settings: &BrokerSettings) -> Result<(), Error> {
    let BrokerSettings { host, port, listeners, ids, .. } = settings.clone();
    let mut own = BrokerEntry {
        node: client.me().0,
        host,
        port: port.into(),
        listeners,
        ..BrokerEntry::default()
    };
    loop {
        if let Ok(members) = client.members(true).await {
            let place = members.members.iter().filter(|it| it.node <= client.me()).count();
            own.id = ids.broker.unwrap_or(place as u32);
            let announcement = Bytes::from(own.encode_to_vec());
            if client.call(GetOwnRecords).await?.announcements.get(&client.me())
                == Some(&announcement)
            {
                return Ok(());
            }
            client
                .call(ProposeOwn(OwnRecord { announcement: Some(announcement), secret: None }))
                .await
                .ok();
        }
        client.sleep(READ_EVERY).await;
        client.status().await?;
    }
}

async fn register(client: &KafkaClient, settings: &BrokerSettings) {
    let (began, mut warn_at) = (client.uptime(), client.uptime() + WARN_AFTER);
    while let Err(why) = attempt(client, settings, client.uptime() - began > LEADER_FIRST).await {
        if why == TopicError::Node(Error::Stopped) {
            return;
        } else if client.uptime() >= warn_at {
            log_start_wait!(client.uptime(), %why, "this node is no Kafka broker yet");
            warn_at = client.uptime() + WARN_EVERY;
        }
        client.sleep(READ_EVERY).await;
    }
    let catalog = client.cached_catalog();
    if let Some(broker) = catalog.broker_of(client.me()) {
        if let Some(why) =
            settings.ids.conflict(catalog.directory(), client.me(), &catalog.cluster.members)
        {
            warn!("this broker keeps the ids that it has: {why}");
        }
        let BrokerSettings { host, port, .. } = settings;
        let address =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        info!(id = broker.id, address, "this node is a Kafka broker");
    }
}

/// Registers again when the feature level allows names of listeners, if the first registration had to leave them out.
async fn register_listeners(client: &KafkaClient, settings: &BrokerSettings) {
    if client
        .cached_catalog()
        .broker_of(client.me())
        .is_none_or(|it| it.listeners == settings.listeners)
    {
        return;
    }
    if settings.listeners.len() > 1 {
        warn!("only the first Kafka listener is served until all members know feature level 18");
    }
    while !client.cached_catalog().has_extensions() {
        client.next_round(PUBLISH_EVERY).await;
    }
    register(client, settings).await;
}

async fn attempt(
    client: &KafkaClient,
    settings: &BrokerSettings,
    is_late: bool,
) -> Result<(), TopicError> {
    if client.catalog(false).await?.coordinators.is_empty() {
        if !is_late && client.status().await?.role != Role::Leader {
            return Err(TopicError::NotReady);
        }
        if !client.flags_allow(KAFKA).await? {
            return Err(TopicError::NotReady);
        }
        if settings.has_zone {
            client.await_zones().await;
        }
        client.await_own_layouts().await;
        client.create_coordinators(settings.event_loops).await?;
    }
    client.publish_settings(Some(&settings.for_cluster)).await?;
    let BrokerSettings { host, port, listeners, ids, .. } = settings;
    client.register_broker(client.me(), (host, *port), listeners, ids).await?.map_err(|why| {
        client.state::<Refusal>().0.send_replace(Some(why));
        TopicError::NotReady
    })
}

async fn keep_catalog(client: KafkaClient) {
    while client.catalog(false).await.is_ok() {
        client.rest(READ_EVERY, Changing::CLUSTER).await;
    }
}

/// Publishes the settings again when the feature level rises, or when the members that must agree change.
/// A node without settings only has to withdraw those of its last run.
async fn keep_published(client: &KafkaClient, own: &SettingValues) {
    loop {
        let is_published = client.publish_settings(Some(own)).await.is_ok();
        if is_published && own.is_empty() {
            return;
        }
        client.rest_if(is_published, PUBLISH_EVERY, Changing::CLUSTER).await;
    }
}

/// Keeps a node without the Kafka API out of the brokers. It goes on, because a registration of the last run may commit late.
async fn keep_closed(client: KafkaClient, me: NodeId) {
    while let Ok(catalog) = client.catalog(false).await {
        if catalog.broker_of(me).is_some() && client.close_broker(me).await.is_ok() {
            info!(
                "this node runs without --kafka; it is no broker any more, and keeps its replicas as a follower"
            );
        }
        let is_done =
            client.publish_settings(None).await.is_ok() && catalog.broker_of(me).is_none();
        client.rest_if(is_done, CHECK_CLOSED_EVERY, Changing::CLUSTER).await;
    }
}
