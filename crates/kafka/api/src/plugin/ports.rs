//! Binds the ports of a listener, reports what they leave open, and serves them once the node is a broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::security::{OpenWhile, Risk};
use quorate_duties::behaviours::NodeBehaviours;
use quorate_frontend::certificate_names::NameRules;
use quorate_frontend::ports::{BoundPort, ClientTls, NodeSockets, PortError, listen};
use quorate_kafka_catalog::SettingValues;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kv::store::AuthTable;
use quorate_plugin::{NodeParts, PluginHost};

use super::listeners::ListenerConfig;
use super::listeners::stores::StoreReaders;
use crate::Service;
use crate::access::authorizer;
use crate::listener::ListenerRules;
use crate::serve::serve;

/// How often a starting node checks whether it is a broker.
const CHECK_EVERY: Duration = Duration::from_millis(20);

const IDLE_ACLS: Risk = Risk {
    kind: "acls-not-enforced",
    text: "Kafka's ACLs are stored, but not enforced",
    fix: "run `quorate user add root && quorate auth enable`, or start the nodes with authorizer.class.name",
};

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
        stores: StoreReaders,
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
            own_tls: ClientTls::load_decoded(
                &config.tls.own,
                Some(config.tls.passwords.decoders(stores)),
            )?,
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
        let has_name_rules =
            config.tls.name_rules.is_some() || *node.tls.name_rules != NameRules::default();
        let rules = Arc::new(ListenerRules { has_name_rules, ..config.rules });
        if let Some(acceptor) = own_tls.acceptor.clone() {
            let usage: &'static str = format!("kafka-{}", rules.name.to_ascii_lowercase()).leak();
            parts.security.acceptors.push((usage, acceptor));
        }
        let tls = if own_tls.acceptor.is_some() { own_tls } else { node.tls.clone() };
        let name_rules = match config.tls.name_rules {
            Some(own) => own,
            // The ACLs and the super users of such a node were written for Kafka's default.
            None if !has_name_rules && service.config.authorizer.is_some() => {
                Arc::new(NameRules::default().keeping_subjects())
            }
            None => node.tls.name_rules.clone(),
        };
        let tls = tls.with_name_rules(name_rules);
        for at in config.listen {
            let needs_no_login = match rules.demands_sasl {
                true => OpenWhile::ApiSays(Arc::new(|| false)),
                false => OpenWhile::AuthenticationIsOff,
            };
            parts.security.add_client_port(at, tls.demands_certificate, needs_no_login);
            if service.config.authorizer.is_none() {
                let users = node.users.clone();
                let is_open = move || users.table().is_some_and(|it| has_idle_acls(&it));
                parts.security.add(IDLE_ACLS, at.address, OpenWhile::ApiSays(Arc::new(is_open)));
            }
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
                    // After a failure the node goes by the stricter settings, and its duty tries again.
                    if authorizer::publish(&service.node, service.config.authorizer.as_ref())
                        .await
                        .is_ok()
                    {
                        users.load().await.ok();
                    }
                };
                tokio::select! {
                    () = is_ready => {}
                    _ = stopped.changed() => return Ok(()),
                }
                serve(listener, rules, service, stopped).await
            });
        }
    }
}

fn has_idle_acls(table: &AuthTable) -> bool {
    !table.is_enabled() && table.authorizers().is_empty() && table.acls().iter().next().is_some()
}

/// Whether this node is a broker, with its settings, and with as much of a listener as the feature level allows. A standby
/// has the settings of its source, and publishes its own only after a promotion.
fn is_registered(client: &KafkaClient, listener: &ListenerRules, settings: &SettingValues) -> bool {
    let catalog = client.cached_catalog();
    let broker = catalog.broker_of(client.me());
    broker.is_some_and(|it| listener.address_of(it).is_some() || !catalog.has_extensions())
        && (client.is_standby() || !catalog.awaits_settings(client.me(), Some(settings)))
}
