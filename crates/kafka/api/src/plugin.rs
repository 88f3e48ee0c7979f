//! The Kafka API of a node: its ports, its users and its audit log.

use std::sync::Arc;
use std::time::Duration;

use quorate_access::password::Passwords;
use quorate_access::{AuthCache, NodeUsers, UsersBarrier};
use quorate_admin::audit::{self, part};
use quorate_admin::console::DataView;
use quorate_admin::metrics::ApiMetrics;
use quorate_admin::metrics::requests::RequestMetrics;
use quorate_api_kafka::admin::KafkaView;
use quorate_api_kafka::audit::Audited;
use quorate_api_kafka::{Config as ApiConfig, Service, Syncing, UserTable};
use quorate_core::NodeId;
use quorate_frontend::listener::{ClientListener, KeepAlive};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::Vitals;
use quorate_kafka_keyspace::brokers::{self, BrokerSettings};
use quorate_kafka_keyspace::{KafkaClient, verdicts};
use quorate_kv::store::AuthTable;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::{Config, HttpUrl};

/// How often a node that starts looks whether it is a broker.
const LOOK_EVERY: Duration = Duration::from_millis(20);

struct NodeUserTable {
    cache: Arc<AuthCache>,
    barrier: UsersBarrier,
}

impl UserTable for NodeUserTable {
    fn current(&self) -> Arc<AuthTable> {
        self.cache.table().expect("clients are served only once the users are read")
    }

    fn refresh(&self) -> Syncing<'_> {
        Box::pin(self.cache.refresh())
    }

    fn await_all_nodes(&self) -> Syncing<'_> {
        self.barrier.pass()
    }
}

/// Serves the Kafka API at its listeners until `stopped` changes or its sender is gone. Returns its metrics and its view for the
/// console, if it is on.
pub(crate) fn serve(
    listeners: Vec<ClientListener>,
    config: &Config,
    connections_max: usize,
    (client, me, cluster, vitals): (NodeClient, NodeId, u64, Vitals),
    (auth, barrier): (Arc<AuthCache>, UsersBarrier),
    stopped: &watch::Receiver<()>,
    serving: &mut JoinSet<Result<(), quorate_api_etcd::Error>>,
) -> Option<(Arc<dyn ApiMetrics>, Arc<dyn DataView>)> {
    let kafka = config.kafka.as_ref()?;
    let timeout = config.keep_alive_timeout;
    let settings = ApiConfig {
        me,
        cluster_id: format!("{cluster:x}"),
        partitions: kafka.partitions,
        creates_topics: kafka.creates_topics,
        connections_max,
        vitals,
        keep_alive: config.keep_alive_interval.map(|interval| KeepAlive { interval, timeout }),
        audit: config.audit.then_some(log),
    };
    let passwords = Passwords::new(config.bcrypt_cost);
    let users = Arc::new(NodeUsers { cache: auth.clone(), passwords });
    let table = Arc::new(NodeUserTable { cache: auth.clone(), barrier });
    let service = Arc::new(Service::new(client.clone(), users, table, settings));
    for listener in listeners {
        let (client, auth) = (client.clone(), auth.clone());
        let (service, mut stopped) = (service.clone(), stopped.clone());
        serving.spawn(async move {
            // Clients wait in the backlog until it is known whether they must log in, and Metadata can name this node.
            let is_ready = async {
                auth.changed(0).await;
                while KafkaClient::new(&client).cached_catalog().broker_of(me).is_none() {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            };
            tokio::select! {
                () = is_ready => {}
                _ = stopped.changed() => return Ok(()),
            }
            let served = quorate_api_kafka::serve(listener, service, stopped);
            served.await.map_err(quorate_api_etcd::Error::Accept)
        });
    }
    let metrics = RequestMetrics { api: "kafka", stats: service.stats().clone() };
    Some((Arc::new(metrics), Arc::new(KafkaView(service))))
}

fn log(Audited { method, user, object, outcome }: &Audited) {
    let subject = object.iter().map(part).collect::<Vec<_>>().join(" ");
    let change = audit::Change { method, user, subject: &subject };
    match outcome {
        Some(code) if code.is_error() => {
            change.log_refused(&code.to_string(), &"the reply is an error");
        }
        Some(_) => change.log_executed(audit::Outcome::default()),
        None => change.log_refused("UNCERTAIN", &"the change may have happened"),
    }
}

/// Starts the duties that every node has for Kafka. The result says whether the node has yet to register as a broker.
pub(crate) fn start_duties(config: &Config, node: &NodeClient) -> impl Fn() -> bool + use<> {
    let address =
        config.kafka.as_ref().and_then(|it| format!("http://{}", it.advertised).parse().ok());
    let (event_loops, has_zone) = (config.event_loops, !config.zone.is_empty());
    let settings =
        |HttpUrl { host, port, .. }| BrokerSettings { host, port, event_loops, has_zone };
    verdicts::start(node);
    brokers::start(node, address.map(settings))
}
