//! Where a node serves the Kafka API, and which address it gives to clients.
//!
//! A Kafka client learns one address for each broker, and speaks TLS to all of them or to none. So if a port for clients has
//! TLS, the Kafka API is served only beside such ports.

use std::net::SocketAddr;

use super::{ConfigError, HttpUrl, Listener, Settings, limits};

/// The most partitions of a topic that a client's first use creates.
const PARTITIONS_MAX: u32 = 1024;

/// The Kafka API of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaConfig {
    /// Where it listens; at least one address.
    pub listen: Vec<Listener>,
    /// Where clients are told to reach this node, as `HOST:PORT`.
    pub advertised: String,
    /// How many partitions a topic has if its creator does not say.
    pub partitions: u32,
    /// Whether a client's first use of a topic creates it.
    pub creates_topics: bool,
}

/// Checks the settings; none without `--kafka`. `clients` and `client_urls` are the ports for clients and their advertised URLs.
pub(super) fn read(
    settings: &Settings,
    clients: &[Listener],
    client_urls: &[String],
    warnings: &mut Vec<String>,
) -> Result<Option<KafkaConfig>, ConfigError> {
    if !settings.kafka {
        let addresses =
            [("listen", &settings.kafka_listen), ("advertise", &settings.kafka_advertise)];
        let given = addresses.into_iter().filter(|(_, value)| value.is_some());
        warnings.extend(given.map(|(it, _)| format!("--kafka-{it} has no effect without --kafka")));
        return Ok(None);
    }
    let listen = listeners(settings, clients)?;
    let Some(first) = listen.first() else {
        return Err(ConfigError::NoUrl { flag: "kafka-listen" });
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
        advertised: advertised.authority(),
        partitions: limits::count("kafka-partitions", settings.kafka_partitions, PARTITIONS_MAX)?,
        creates_topics: settings.kafka_auto_create_topics,
    }))
}

fn listeners(settings: &Settings, clients: &[Listener]) -> Result<Vec<Listener>, ConfigError> {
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
            .ok_or(ConfigError::NoKafkaPort { port, offset })?;
        Ok(Listener { address: SocketAddr::new(client.address.ip(), above), is_tls })
    };
    clients.iter().filter(|client| client.is_tls == is_tls).map(beside).collect()
}

/// The host that etcd clients are given, with the port of the listener. A listener with an address of its own is reached there.
fn default_address(settings: &Settings, listener: &Listener, client_urls: &[String]) -> HttpUrl {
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
) -> Result<HttpUrl, ConfigError> {
    let url = format!("http://{value}").parse().ok().filter(is_usable);
    url.ok_or_else(|| ConfigError::KafkaAddress { flag, value: value.into() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn kafka(change: impl FnOnce(&mut Settings)) -> Result<(String, String), String> {
        let mut settings = Settings { kafka: true, ..Settings::default() };
        change(&mut settings);
        let config = Config::from_settings(settings).map_err(|error| error.to_string())?;
        let kafka = config.kafka.unwrap();
        Ok((kafka.listen[0].address.to_string(), kafka.advertised))
    }

    #[test]
    fn the_advertised_address_follows_the_listener_unless_it_is_given() {
        let at = |listen: &str, advertised: &str| Ok((listen.into(), advertised.into()));
        assert_eq!(kafka(|_| ()), at("127.0.0.1:9092", "127.0.0.1:9092"));
        assert_eq!(kafka(|it| it.kafka_listen = Some("[::1]:7".into())), at("[::1]:7", "[::1]:7"));
        let everywhere = |it: &mut Settings| {
            it.listen_client_urls = vec!["http://0.0.0.0:2379".into()];
            it.advertise_client_urls = vec!["http://db.example:2379".into()];
        };
        assert_eq!(kafka(everywhere), at("0.0.0.0:9092", "db.example:9092"));
        let mapped = |it: &mut Settings| it.kafka_advertise = Some("gate.example:19092".into());
        assert_eq!(kafka(mapped), at("127.0.0.1:9092", "gate.example:19092"));
    }

    #[test]
    fn an_address_without_the_api_gets_a_warning() {
        let settings = Settings { kafka_listen: Some("[::1]:7".into()), ..Settings::default() };
        let warnings = Config::from_settings(settings).unwrap().warnings;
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
