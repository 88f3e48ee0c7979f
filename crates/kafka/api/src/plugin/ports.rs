//! Binds the ports of a listener, reports what they leave open, and serves them once the node is a broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::security::OpenWhile;
use quorate_duties::behaviours::NodeBehaviours;
use quorate_frontend::ports::{BoundPort, ClientTls, NodeSockets, PortError, listen};
use quorate_kafka_catalog::SettingValues;
use quorate_kafka_keyspace::KafkaClient;
use quorate_plugin::{NodeParts, PluginHost};

use super::listeners::ListenerConfig;
use crate::Service;
use crate::listener::ListenerRules;
use crate::serve::serve;

/// How often a starting node checks whether it is a broker.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// A listener whose ports are bound, and whose certificates are loaded.
pub(super) struct BoundListener {
    config: ListenerConfig,
    ports: Vec<BoundPort>,
    /// It has no acceptor if the listener shares the TLS of the client ports.
    own_tls: ClientTls,
}

impl BoundListener {
    /// `all` has the addresses of all listeners.
    pub(super) fn bind(
        config: &ListenerConfig,
        all: &[SocketAddr],
        sockets: &NodeSockets,
    ) -> Result<Self, PortError> {
        let mut ports = Vec::<BoundPort>::new();
        for at in &config.listen {
            let families = sockets.families(at.address, all);
            let listener =
                listen("clients of the Kafka API", "kafka-listen", at.address, families)?;
            ports.push((listener.into(), at.is_tls));
        }
        Ok(BoundListener {
            config: config.clone(),
            ports,
            own_tls: ClientTls::load(&config.tls.own)?,
        })
    }

    pub(super) fn start(
        self,
        service: &Arc<Service>,
        settings: &SettingValues,
        node: &PluginHost,
        parts: &mut NodeParts,
    ) {
        let BoundListener { config, ports, own_tls } = self;
        let rules = Arc::new(config.rules);
        if let Some(acceptor) = own_tls.acceptor.clone() {
            let usage: &'static str = format!("kafka-{}", rules.name.to_ascii_lowercase()).leak();
            parts.security.acceptors.push((usage, acceptor));
        }
        let tls = if own_tls.acceptor.is_some() { own_tls } else { node.tls.clone() };
        let name_rules = config.tls.name_rules.unwrap_or_else(|| node.tls.name_rules.clone());
        let tls = tls.with_name_rules(name_rules);
        for at in config.listen {
            let needs_no_login = match rules.demands_sasl {
                true => OpenWhile::ApiSays(Arc::new(|| false)),
                false => OpenWhile::AuthenticationIsOff,
            };
            parts.security.add_client_port(at, tls.demands_certificate, needs_no_login);
        }
        for listener in ports.into_iter().map(|port| tls.listener(port)) {
            let (users, rules, settings) = (node.users.clone(), rules.clone(), settings.clone());
            let (service, mut stopped) = (service.clone(), node.stopped.clone());
            parts.listeners.spawn(async move {
                // Clients wait in the backlog until it is known whether they must log in, and Metadata can name this node.
                let is_ready = async {
                    users.changed(0).await;
                    service.node.state::<NodeBehaviours>().known().await;
                    while !is_registered(&service.topics, &rules, &settings) {
                        tokio::time::sleep(CHECK_EVERY).await;
                    }
                    service.topics.loops_started().await;
                };
                tokio::select! {
                    () = is_ready => {}
                    _ = stopped.changed() => return Ok(()),
                }
                if rules.demands_sasl && service.users.permits(None) {
                    tracing::warn!(
                        listener = %rules.name,
                        "this Kafka listener demands a login; no user can log in before `quorate auth enable`"
                    );
                }
                serve(listener, rules, service, stopped).await
            });
        }
    }
}

/// Whether this node is a broker, with its settings, and with as much of a listener as the feature level allows.
fn is_registered(client: &KafkaClient, listener: &ListenerRules, settings: &SettingValues) -> bool {
    let catalog = client.cached_catalog();
    let broker = catalog.broker_of(client.me());
    broker.is_some_and(|it| listener.address_of(it).is_some() || !catalog.has_extensions())
        && !catalog.awaits_settings(client.me(), Some(settings))
}
