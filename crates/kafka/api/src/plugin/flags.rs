//! The Kafka flags: where a node serves the API, and which address it gives to clients.
//!
//! A Kafka client learns one address for each broker, and speaks TLS to all of them or to none. So if a port for clients has
//! TLS, the Kafka API is served only beside such ports.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{ArgAction, Args};
use quorate_frontend::flags::{BadValue, count};
use quorate_frontend::ports::Listener;
use quorate_frontend::url::HttpUrl;
use quorate_kafka_catalog::SettingValues;
use thiserror::Error;

use crate::configs::startup;
use crate::properties::{Properties, PropertyError};

/// The most partitions of a topic that a client's first use creates.
const PARTITIONS_MAX: u32 = 1024;

/// The flags of `quorate serve` for Kafka.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct KafkaFlags {
    /// The largest size of this node's Kafka partitions on the disk; beyond it, the cluster refuses new records; 0: no limit
    #[arg(long, value_name = "BYTES", env = "QUORATE_KAFKA_QUOTA_BYTES", default_value_t = 0)]
    pub kafka_quota_bytes: u64,

    /// How many topics, and how many consumer groups, /metrics names [default: 1000, or 0 while authentication is on]
    #[arg(long, value_name = "N", env = "QUORATE_KAFKA_METRICS_NAMES")]
    pub kafka_metrics_names: Option<usize>,

    /// Serve the Kafka API too, beside each port for clients: at 9092, if that is 2379
    #[arg(long, env = "QUORATE_KAFKA", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub kafka: bool,

    /// How far above each port for clients that of the Kafka API is
    #[arg(long, value_name = "N", env = "QUORATE_KAFKA_PORT_OFFSET")]
    #[arg(default_value_t = 9092 - 2379)]
    pub kafka_port_offset: u16,

    /// Where to listen for Kafka clients instead; with TLS if a port for clients has it
    #[arg(long, value_name = "IP:PORT", env = "QUORATE_KAFKA_LISTEN")]
    pub kafka_listen: Option<String>,

    /// Where Kafka clients reach this node [default: the host of --advertise-client-urls, and the port that it listens on]
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_KAFKA_ADVERTISE")]
    pub kafka_advertise: Option<String>,

    /// A server.properties with settings under Kafka's names; variables such as KAFKA_NUM_PARTITIONS win over it
    #[arg(long, value_name = "FILE", env = "QUORATE_KAFKA_CONFIG")]
    pub kafka_config: Option<PathBuf>,

    /// How many partitions a topic has if its creator does not say, up to 1,024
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
    /// An address of the Kafka API that cannot be listened on, or not be connected to.
    #[error(
        "--{flag} {value:?}: write HOST:PORT, as in 10.0.0.1:9092; a node listens on an IP, and cannot advertise 0.0.0.0"
    )]
    Address {
        /// The flag's name.
        flag: &'static str,
        /// The value as it was written.
        value: String,
    },
    /// A number is out of range.
    #[error(transparent)]
    BadValue(#[from] BadValue),
    /// A setting under one of Kafka's names is invalid.
    #[error(transparent)]
    Property(#[from] PropertyError),
}

/// A node's configuration of Kafka's topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaKeyspaceConfig {
    /// The Kafka API, if the node serves it.
    pub api: Option<KafkaConfig>,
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
    /// The addresses to listen on; at least one.
    pub listen: Vec<Listener>,
    /// Where clients are told to reach this node.
    pub advertised: HttpUrl,
    /// How many partitions a topic has if its creator does not say.
    pub partitions: u32,
    /// Whether a client's first use of a topic creates it.
    pub creates_topics: bool,
    /// The settings for the cluster, from variables and the file.
    pub settings: SettingValues,
}

impl KafkaFlags {
    /// Checks the flags. `clients` and `client_urls` are the node's client ports and their advertised URLs.
    pub fn check(
        &self,
        clients: &[Listener],
        client_urls: &[String],
        warnings: &mut Vec<String>,
    ) -> Result<KafkaKeyspaceConfig, KafkaFlagError> {
        let quota_bytes = Some(self.kafka_quota_bytes).filter(|bytes| *bytes > 0);
        let mut properties = Properties::read(self.kafka_config.as_deref().filter(|_| self.kafka))?;
        let api = api(self, &mut properties, clients, client_urls, warnings)?;
        let rack = self.kafka.then(|| properties.take("broker.rack")).flatten();
        let rack = rack.map(|it| it.value).filter(|it| !it.is_empty());
        if self.kafka {
            warnings.extend(properties.warnings());
        } else if self.kafka_config.is_some() || !properties.warnings().is_empty() {
            warnings
                .push("KAFKA_… variables and --kafka-config have no effect without --kafka".into());
        }
        Ok(KafkaKeyspaceConfig { api, quota_bytes, rack, metrics_names: self.kafka_metrics_names })
    }
}

fn api(
    settings: &KafkaFlags,
    properties: &mut Properties,
    clients: &[Listener],
    client_urls: &[String],
    warnings: &mut Vec<String>,
) -> Result<Option<KafkaConfig>, KafkaFlagError> {
    if !settings.kafka {
        let addresses =
            [("listen", &settings.kafka_listen), ("advertise", &settings.kafka_advertise)];
        let given = addresses.into_iter().filter(|(_, value)| value.is_some());
        warnings.extend(given.map(|(it, _)| format!("--kafka-{it} has no effect without --kafka")));
        return Ok(None);
    }
    let listen = listeners(settings, clients)?;
    let Some(first) = listen.first() else {
        return Err(KafkaFlagError::NoListener);
    };
    let advertised = match &settings.kafka_advertise {
        Some(value) => address("kafka-advertise", value, |url| !url.is_unspecified())?,
        None => default_address(settings, first, client_urls),
    };
    if advertised.is_unspecified() {
        warnings.push(format!(
            "Kafka clients are sent to {}, which works only on this machine; give --kafka-advertise",
            advertised.authority()
        ));
    }
    Ok(Some(KafkaConfig {
        listen,
        advertised,
        partitions: count("kafka-partitions", settings.kafka_partitions, PARTITIONS_MAX)?,
        creates_topics: settings.kafka_auto_create_topics,
        settings: startup::take(properties, warnings)?,
    }))
}

fn listeners(settings: &KafkaFlags, clients: &[Listener]) -> Result<Vec<Listener>, KafkaFlagError> {
    let is_tls = clients.iter().any(|client| client.is_tls);
    if let Some(value) = &settings.kafka_listen {
        let url = address("kafka-listen", value, |url| url.socket_addr().is_some())?;
        return Ok(Vec::from_iter(url.socket_addr().map(|address| Listener { address, is_tls })));
    }
    let offset = settings.kafka_port_offset;
    let beside = |client: &Listener| {
        let port = client.address.port();
        let above = port
            .checked_add(offset)
            .filter(|_| port != 0)
            .ok_or(KafkaFlagError::NoPort { port, offset })?;
        Ok(Listener { address: SocketAddr::new(client.address.ip(), above), is_tls })
    };
    clients.iter().filter(|client| client.is_tls == is_tls).map(beside).collect()
}

/// The host that etcd clients are given, with the port of the listener. A listener with an address of its own is reached there.
fn default_address(settings: &KafkaFlags, listener: &Listener, client_urls: &[String]) -> HttpUrl {
    let Listener { address, is_tls } = *listener;
    let has_own_host = settings.kafka_listen.is_some() && !address.ip().is_unspecified();
    let urls = client_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
    let told = urls.filter(|_| !has_own_host).min_by_key(|url| url.is_tls != is_tls);
    let host = told.map_or_else(|| address.ip().to_string(), |url| url.host);
    HttpUrl { is_tls, host, port: address.port() }
}

fn address(
    flag: &'static str,
    value: &str,
    is_usable: fn(&HttpUrl) -> bool,
) -> Result<HttpUrl, KafkaFlagError> {
    let url = format!("http://{value}").parse().ok().filter(is_usable);
    url.ok_or_else(|| KafkaFlagError::Address { flag, value: value.into() })
}

#[cfg(test)]
mod tests {
    use quorate_frontend::flags::defaults;

    use super::*;

    type Addresses = Result<(String, String), String>;

    fn beside(client: &str, url: &str, change: impl FnOnce(&mut KafkaFlags)) -> Addresses {
        let mut flags = KafkaFlags { kafka: true, ..defaults() };
        change(&mut flags);
        let client = Listener { address: client.parse().unwrap(), is_tls: false };
        let config = flags.check(&[client], &[url.into()], &mut Vec::new());
        let api = config.map_err(|error| error.to_string())?.api.unwrap();
        Ok((api.listen[0].address.to_string(), api.advertised.authority()))
    }

    fn kafka(change: impl FnOnce(&mut KafkaFlags)) -> Addresses {
        beside("127.0.0.1:2379", "http://127.0.0.1:2379", change)
    }

    #[test]
    fn the_advertised_address_follows_the_listener_unless_it_is_given() {
        let at = |listen: &str, advertised: &str| Ok((listen.into(), advertised.into()));
        assert_eq!(kafka(|_| ()), at("127.0.0.1:9092", "127.0.0.1:9092"));
        assert_eq!(kafka(|it| it.kafka_listen = Some("[::1]:7".into())), at("[::1]:7", "[::1]:7"));
        let everywhere = beside("0.0.0.0:2379", "http://db.example:2379", |_| ());
        assert_eq!(everywhere, at("0.0.0.0:9092", "db.example:9092"));
        let mapped = |it: &mut KafkaFlags| it.kafka_advertise = Some("gate.example:19092".into());
        assert_eq!(kafka(mapped), at("127.0.0.1:9092", "gate.example:19092"));
    }

    #[test]
    fn an_address_without_the_api_gets_a_warning() {
        let settings = KafkaFlags { kafka_listen: Some("[::1]:7".into()), ..defaults() };
        let mut warnings = Vec::new();
        settings.check(&[], &[], &mut warnings).unwrap();
        assert!(warnings.contains(&"--kafka-listen has no effect without --kafka".into()));
    }

    #[test]
    fn an_address_that_cannot_work_is_refused_with_its_flag() {
        for (flag, outcome) in [
            ("--kafka-listen", kafka(|it| it.kafka_listen = Some("db.example:9092".into()))),
            ("--kafka-advertise", kafka(|it| it.kafka_advertise = Some("0.0.0.0:9092".into()))),
            ("--kafka-advertise", kafka(|it| it.kafka_advertise = Some("PLAINTEXT://a:1".into()))),
            ("--kafka-port-offset", kafka(|it| it.kafka_port_offset = 65_000)),
        ] {
            assert!(outcome.unwrap_err().starts_with(flag));
        }
    }
}
