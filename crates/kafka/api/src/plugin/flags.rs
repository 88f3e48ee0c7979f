//! The Kafka flags, and the configuration that a node gets from them and from Kafka's settings.

use std::path::PathBuf;

use clap::{ArgAction, Args};
use quorate_frontend::flags::{BadValue, count, units};
use quorate_frontend::url::HttpUrl;
use quorate_kafka_catalog::{BrokerIds, SettingValues};
use quorate_kv::auth::authorizer::Authorizer;
use quorate_kv::auth::quota::ANONYMOUS;
use quorate_root::behaviours::{Behaviours, IGNORES_VARIABLES};
use quorate_settings::{Origin, Place, Review};
use thiserror::Error;

use super::listeners::{self, ClientPorts, ListenerConfig};
use super::shape::{NodeFlags, Role, Shape, host_name};
use crate::configs::startup;
use crate::properties::{Properties, PropertyError};

/// The flags of `quorate serve` for Kafka.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct KafkaFlags {
    /// The largest size of this node's Kafka partitions on the disk; beyond it, the cluster refuses new records; 0: no limit
    #[arg(long, value_name = "BYTES", env = "QUORATE_KAFKA_QUOTA_BYTES", default_value_t = 0)]
    #[arg(value_parser = units::size)]
    pub kafka_quota_bytes: u64,

    /// How many topics, and how many consumer groups, /metrics names [default: 1000, or 0 while authentication is on]
    #[arg(long, value_name = "N", env = "QUORATE_KAFKA_METRICS_NAMES")]
    pub kafka_metrics_names: Option<usize>,

    /// Also serve the Kafka API; with client port 2379, it listens on 9092
    #[arg(long, env = "QUORATE_KAFKA", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub kafka: bool,

    /// The offset from each client port to its Kafka port
    #[arg(long, value_name = "N", env = "QUORATE_KAFKA_PORT_OFFSET")]
    #[arg(default_value_t = 9092 - 2379)]
    pub kafka_port_offset: u16,

    /// Where to listen for Kafka clients instead: IP:PORT, with TLS if a port for clients has it, or a list of NAME://HOST:PORT
    #[arg(long, value_name = "LIST", env = "QUORATE_KAFKA_LISTEN")]
    pub kafka_listen: Option<String>,

    /// Where Kafka clients reach this node, in the same form [default: the host of --advertise-client-urls, and its own port]
    #[arg(long, value_name = "LIST", env = "QUORATE_KAFKA_ADVERTISE")]
    pub kafka_advertise: Option<String>,

    /// NAME:PROTOCOL for each Kafka listener that is not named PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL after its protocol
    #[arg(long, value_name = "LIST", env = "QUORATE_KAFKA_PROTOCOLS")]
    pub kafka_protocols: Option<String>,

    /// A server.properties with settings under Kafka's names; variables such as KAFKA_NUM_PARTITIONS win over it
    #[arg(long, value_name = "FILE", env = "QUORATE_KAFKA_CONFIG")]
    pub kafka_config: Option<PathBuf>,

    /// How many partitions a topic has if its creator does not say, up to 10,000
    #[arg(long, value_name = "N", env = "QUORATE_KAFKA_PARTITIONS")]
    #[arg(default_value_t = 1)]
    pub kafka_partitions: usize,

    /// Create a topic when a client first uses it
    #[arg(long, env = "QUORATE_KAFKA_AUTO_CREATE_TOPICS", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = true, value_name = "BOOL")]
    pub kafka_auto_create_topics: bool,
}

/// Why the Kafka flags are invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KafkaFlagError {
    /// The node has no client port that the API could be served beside.
    #[error("--kafka-listen is empty; give at least one URL such as http://127.0.0.1:2379")]
    NoListener,
    /// There is no port for the Kafka API beside a port for clients.
    #[error(
        "--kafka-port-offset {offset}: there is no port so far above {port}, which is for clients; give --kafka-listen"
    )]
    NoPort {
        /// The port for clients.
        port: u16,
        /// The distance from that port.
        offset: u16,
    },
    /// A number is out of range.
    #[error(transparent)]
    BadValue(#[from] BadValue),
    /// A listener, or a setting under one of Kafka's names, is invalid.
    #[error(transparent)]
    Property(#[from] PropertyError),
}

/// A node's configuration of Kafka's topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaKeyspaceConfig {
    /// The Kafka API, if the node serves it.
    pub api: Option<KafkaConfig>,
    /// The settings for the cluster, if the node is only a controller.
    pub controller: Option<SettingValues>,
    /// The largest total size of this node's replicas of partitions.
    pub quota_bytes: Option<u64>,
    /// The value of `broker.rack`, which is the zone of a node without `--zone`.
    pub rack: Option<String>,
    /// How many topics and groups have metrics of their own.
    pub metrics_names: Option<usize>,
}

/// The Kafka API of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaConfig {
    /// At least one.
    pub(crate) listeners: Vec<ListenerConfig>,
    /// The ids that the operator has chosen.
    pub(crate) ids: BrokerIds,
    /// The node's authorizer.
    pub(crate) authorizer: Option<Authorizer>,
    /// Whether the settings that earlier releases ignored still wait.
    pub(crate) is_waiting: bool,
    /// How many partitions a topic has if its creator does not say.
    pub partitions: u32,
    /// Whether a client's first use of a topic creates it.
    pub creates_topics: bool,
    /// The settings for the cluster, from variables and the file.
    pub settings: SettingValues,
}

impl KafkaFlags {
    /// The flags of the node that Kafka's settings stand for. Call it before [`KafkaFlags::check`], with the same review.
    pub fn shape(
        &self,
        node: NodeFlags<'_>,
        kept: Behaviours,
        review: &mut Review,
    ) -> Result<Shape, KafkaFlagError> {
        if self.kafka {
            return Ok(Shape::read(&self.properties(kept)?, node, review));
        }
        self.refuse_lost_shape(node, kept, review);
        Ok(Shape::default())
    }

    /// Without `--kafka`, the node has no Kafka port, so most settings cannot matter. But those for the data directory and the
    /// members hold for all APIs. Variables may be meant for another program, unless the folder that they name has a node's data.
    fn refuse_lost_shape(&self, node: NodeFlags<'_>, kept: Behaviours, review: &mut Review) {
        let of_file = Properties::read(self.kafka_config.as_deref()).unwrap_or_default();
        let shape = |properties: &Properties| Shape::read(properties, node, &mut Review::default());
        let flag = |name| Origin::new(name, Place::Flag);
        if shape(&of_file) != Shape::default() {
            let why = "it names the data directory or the members, but is read only with --kafka; give both flags, or neither";
            review.refuse(flag("--kafka-config"), why);
        } else if !kept.has(IGNORES_VARIABLES)
            && let Some(dir) = shape(&of_file.with_variables()).data_dir
            && (node.data_in)(&dir).is_some()
        {
            let dir = dir.display();
            let why = format!(
                "without this flag, Kafka's log directory does not count, and the node would start without its data; give --kafka, or --data-dir {dir}"
            );
            review.refuse(flag("--kafka"), &why);
        }
    }

    /// Checks the flags, for a cluster that keeps these earlier behaviours.
    pub fn check(
        &self,
        clients: ClientPorts<'_>,
        kept: Behaviours,
        review: &mut Review,
        warnings: &mut Vec<String>,
    ) -> Result<KafkaKeyspaceConfig, KafkaFlagError> {
        let given = self.properties(kept)?;
        let mut config = KafkaKeyspaceConfig {
            api: None,
            controller: None,
            quota_bytes: Some(self.kafka_quota_bytes).filter(|bytes| *bytes > 0),
            rack: None,
            metrics_names: self.kafka_metrics_names,
        };
        if !self.kafka {
            self.warn_of_unused(&given, warnings);
            return Ok(config);
        }
        if kept.has(IGNORES_VARIABLES) && !Properties::default().with_variables().is_empty() {
            warnings.push(
                "the KAFKA_… variables are ignored, as they were before this cluster's upgrade; see `quorate upgrade status`".into(),
            );
        }
        let mut properties = given.clone();
        if !review.is_waiting() && Role::read(&given, &mut Review::default()).is_only_controller {
            let has_file = self.kafka_config.is_some();
            config.controller = Some(startup::take(
                &mut properties.take_for_controller(),
                has_file,
                review,
                warnings,
            ));
        } else {
            config.api = Some(api(self, &mut properties, clients, review, warnings)?);
        }
        config.rack = properties.take("broker.rack").map(|it| it.value).filter(|it| !it.is_empty());
        given.judge(&properties, review);
        Ok(config)
    }

    fn properties(&self, kept: Behaviours) -> Result<Properties, PropertyError> {
        let of_file = Properties::read(self.kafka_config.as_deref().filter(|_| self.kafka))?;
        Ok(if kept.has(IGNORES_VARIABLES) { of_file } else { of_file.with_variables() })
    }

    fn warn_of_unused(&self, properties: &Properties, warnings: &mut Vec<String>) {
        let addresses = [
            ("listen", &self.kafka_listen),
            ("advertise", &self.kafka_advertise),
            ("protocols", &self.kafka_protocols),
        ];
        let given = addresses.into_iter().filter(|(_, value)| value.is_some());
        warnings.extend(given.map(|(it, _)| format!("--kafka-{it} has no effect without --kafka")));
        if self.kafka_config.is_some() || !properties.is_empty() {
            warnings
                .push("KAFKA_… variables and --kafka-config have no effect without --kafka".into());
        }
    }
}

fn api(
    settings: &KafkaFlags,
    properties: &mut Properties,
    clients: ClientPorts<'_>,
    review: &mut Review,
    warnings: &mut Vec<String>,
) -> Result<KafkaConfig, KafkaFlagError> {
    let (is_waiting, has_file) = (review.is_waiting(), settings.kafka_config.is_some());
    let ids = if is_waiting {
        BrokerIds::default()
    } else {
        Role::read(properties, &mut Review::default()).ids
    };
    let urls = if is_waiting { None } else { follow_images(settings, properties, clients) };
    let clients = ClientPorts { urls: urls.as_ref().map_or(clients.urls, |it| &it[..]), ..clients };
    // Earlier releases started in spite of unusable variables. An open port never stands in for a secured one, though.
    let may_ignore = is_waiting
        && !has_file
        && settings.kafka_protocols.is_none()
        && !properties.secures_listeners();
    let client_auth = properties
        .get("ssl.client.auth")
        .filter(|it| it.value.eq_ignore_ascii_case("required"))
        .cloned();
    let mut listeners = match listeners::read(settings, properties, clients, review, warnings) {
        Err(error) if may_ignore => {
            let of_flags =
                listeners::read(settings, &mut Properties::default(), clients, review, warnings)?;
            warnings.push(format!("{error}; the KAFKA_… variables for listeners are ignored"));
            of_flags
        }
        outcome => outcome?,
    };
    if let Some(setting) = client_auth.filter(|_| {
        listeners.iter().any(|it| it.rules.name.is_empty() && it.listen.iter().any(|at| at.is_tls))
    }) {
        review.refuse(
            setting.origin(),
            "it holds only for a listener with a name; give listeners, or --client-cert-auth",
        );
    }
    listeners::users::take(&mut listeners, properties, review);
    let authorizer = listeners::authorizer::take(properties, review);
    if authorizer.as_ref().is_some_and(|it| it.allows_without_acl && !it.is_super_user(ANONYMOUS))
        && listeners.iter().any(|it| !it.rules.demands_sasl)
    {
        warnings.push(
            "allow.everyone.if.no.acl.found gives nothing to a client without a login; name User:ANONYMOUS in ACLs or in super.users"
                .into(),
        );
    }
    Ok(KafkaConfig {
        ids,
        listeners,
        authorizer,
        is_waiting: review.is_waiting(),
        partitions: count(
            "kafka-partitions",
            settings.kafka_partitions,
            quorate_kafka_catalog::TOPIC_PARTITIONS_MAX,
        )?,
        creates_topics: settings.kafka_auto_create_topics,
        settings: startup::take(properties, has_file, review, warnings),
    })
}

/// Gives a broker's listeners the defaults of Kafka's images: they listen on all addresses, and advertise the machine's name.
/// Returns the client URLs from which they are to take that name.
fn follow_images(
    flags: &KafkaFlags,
    properties: &mut Properties,
    clients: ClientPorts<'_>,
) -> Option<[String; 1]> {
    if !properties.describes_broker() || flags.kafka_listen.is_some() {
        return None;
    }
    properties.derive_listeners();
    properties.get("listeners")?;
    let urls = clients.urls.iter().filter_map(|it| it.parse::<HttpUrl>().ok());
    let mut addresses = urls.map(|it| it.socket_addr().map(|it| it.ip()));
    let are_local =
        addresses.all(|it| it.is_some_and(|ip| ip.is_loopback() || ip.is_unspecified()));
    Some([format!("http://{}:1", host_name().filter(|_| are_local)?)])
}

#[cfg(test)]
mod tests {
    use quorate_frontend::flags::defaults;
    use quorate_frontend::ports::Listener;

    use super::*;

    #[test]
    fn unusable_variables_for_listeners_wait_unless_they_ask_for_security() {
        let flags = KafkaFlags {
            kafka: true,
            kafka_listen: Some("PLAINTEXT://127.0.0.1:7".into()),
            ..defaults()
        };
        let starts = |advertised: &str, is_waiting| {
            let mut properties = Properties::default();
            properties.add_variable("KAFKA_ADVERTISED_LISTENERS", advertised);
            api(
                &flags,
                &mut properties,
                ClientPorts::default(),
                &mut Review::new(is_waiting),
                &mut Vec::new(),
            )
            .is_ok()
        };
        assert!(starts("OTHER://127.0.0.1:8", true) && !starts("SSL://127.0.0.1:8", true));
        assert!(!starts("OTHER://127.0.0.1:8", false));
    }

    #[test]
    fn a_variable_alone_does_not_switch_tls_off() {
        let listen = [Listener { address: "127.0.0.1:2379".parse().unwrap(), is_tls: true }];
        let clients = ClientPorts { listen: &listen, urls: &[], tls: None };
        for variable in ["KAFKA_ADVERTISED_LISTENERS", "KAFKA_CFG_LISTENERS"] {
            for protocols in [None, Some("PLAINTEXT:PLAINTEXT")] {
                let kafka_protocols = protocols.map(str::to_owned);
                let flags = KafkaFlags { kafka: true, kafka_protocols, ..defaults() };
                let (mut properties, mut warnings) = (Properties::default(), Vec::new());
                properties.add_variable(variable, "PLAINTEXT://127.0.0.1:9092");
                let config =
                    api(&flags, &mut properties, clients, &mut Review::new(true), &mut warnings)
                        .unwrap();
                assert_eq!(config.listeners[0].listen[0].is_tls, protocols.is_none());
                assert_eq!(warnings.iter().any(|it| it.starts_with(variable)), protocols.is_none());
            }
        }
    }

    #[test]
    fn an_address_without_the_api_gets_a_warning() {
        let settings = KafkaFlags { kafka_listen: Some("[::1]:7".into()), ..defaults() };
        let mut warnings = Vec::new();
        settings
            .check(ClientPorts::default(), Behaviours::NONE, &mut Review::default(), &mut warnings)
            .unwrap();
        assert!(warnings.contains(&"--kafka-listen has no effect without --kafka".into()));
    }
}
