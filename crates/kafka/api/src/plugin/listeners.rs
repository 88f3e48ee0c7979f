//! Reads a node's listeners from its flags and from Kafka's settings: where each one listens, and where it sends its clients.
//!
//! A node that names no listener has one without a name, beside its client ports. A client speaks TLS to all brokers or to none.
//! So if a client port has TLS, that listener is only beside such ports.

pub(super) mod authorizer;
mod jaas_syntax;
pub(super) mod names;
mod security;
pub(super) mod stores;
#[cfg(test)]
mod tests;
pub(super) mod users;

use std::net::{SocketAddr, ToSocketAddrs};

use quorate_frontend::port_tls::TlsConfig;
use quorate_frontend::ports::Listener;
use quorate_frontend::url::HttpUrl;
use quorate_settings::Review;

use super::flags::{KafkaFlagError, KafkaFlags};
use crate::listener::ListenerRules;
use crate::properties::{Properties, Property, PropertyError, items};
use security::{ListenerTls, SecuritySettings};

/// Root's directory holds the name and the host of each listener, so they are bounded.
const LISTENERS_MAX: usize = 32;
const ENTRY_BYTES_MAX: usize = 320;
const ANY_HOST: &str = "0.0.0.0";

/// The client ports of a node, from which the listeners take their defaults.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClientPorts<'a> {
    /// Where the node listens.
    pub listen: &'a [Listener],
    /// The URLs that it advertises.
    pub urls: &'a [String],
    /// Its certificate for clients, if it has one.
    pub tls: Option<&'a TlsConfig>,
}

/// One listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListenerConfig {
    pub(crate) rules: ListenerRules,
    /// The addresses to listen on; at least one.
    pub(crate) listen: Vec<Listener>,
    /// Where its clients are told to reach this node.
    pub(crate) advertised: HttpUrl,
    pub(super) tls: ListenerTls,
}

/// One `NAME://HOST:PORT` of a list. The name may be empty, and an empty host is [`ANY_HOST`].
#[derive(Clone)]
struct Endpoint<'a> {
    name: String,
    url: HttpUrl,
    has_host: bool,
    list: &'a Property,
}

/// The listeners of a node; at least one.
pub(super) fn read(
    flags: &KafkaFlags,
    properties: &mut Properties,
    clients: ClientPorts<'_>,
    review: &mut Review,
    warnings: &mut Vec<String>,
) -> Result<Vec<ListenerConfig>, KafkaFlagError> {
    let controllers = properties.take("controller.listener.names");
    let controllers = controllers.as_ref().map_or("CONTROLLER", |it| it.value.as_str());
    let [listen, advertise, protocols] = lists(flags, properties, warnings);
    let advertised = endpoints(advertise.as_ref(), controllers)?;
    let mut bound = endpoints(listen.as_ref(), controllers)?;
    if bound.is_empty() && advertised.len() > 1 {
        // Confluent's image derives the listeners in this way, so many compose files do not list them.
        bound.clone_from(&advertised);
        bound.iter_mut().for_each(|it| it.url.host = ANY_HOST.into());
    }
    let names: Vec<&str> = match bound.is_empty() {
        true => vec![advertised.first().map_or("", |it| it.name.as_str())],
        false => bound.iter().map(|it| it.name.as_str()).collect(),
    };
    check_advertised(&advertised, &names)?;
    let security = SecuritySettings::take(protocols, properties);
    let has_tls = clients.listen.iter().any(|client| client.is_tls);
    let mut listeners = Vec::new();
    for (index, name) in names.into_iter().enumerate() {
        let own = bound.get(index);
        let told =
            advertised.iter().find(|it| it.name == name || (it.name.is_empty() && index == 0));
        let named = own.or(told).filter(|_| !name.is_empty());
        let (rules, tls) = match named {
            Some(endpoint) => security.of(endpoint, properties, clients.tls, review)?,
            None => {
                (ListenerRules::default(), ListenerTls { is_on: has_tls, ..Default::default() })
            }
        };
        // A variable may be meant for another program, so it cannot switch TLS off by itself.
        let drops_tls = has_tls && !tls.is_on && flags.kafka_protocols.is_none();
        if let Some(endpoint) = named.filter(|it| drops_tls && it.list.is_variable()) {
            let why = "a client port has TLS, so a listener without TLS needs its protocol in --kafka-protocols";
            return Err(endpoint.refuse(why).into());
        }
        let addresses = match own {
            Some(endpoint) => vec![endpoint.resolve()?],
            None => beside(clients.listen, has_tls, flags.kafka_port_offset)?,
        };
        let listen = Vec::from_iter(
            addresses.into_iter().map(|address| Listener { address, is_tls: tls.is_on }),
        );
        let first = *listen.first().ok_or(KafkaFlagError::NoListener)?;
        let advertised = advertised_address(first, own, told, clients.urls);
        if advertised.is_unspecified() {
            warnings.push(format!(
                "Kafka clients are sent to {}, which works only on this machine; give --kafka-advertise",
                advertised.authority()
            ));
        }
        if own.is_none() && named.is_some() && advertised.port != first.address.port() {
            warnings.push(format!(
                "Kafka clients are sent to {}, but the node listens on {}; unless that port is mapped, set KAFKA_LISTENERS",
                advertised.authority(),
                first.address
            ));
        }
        let rules = ListenerRules { is_additional: index > 0, ..rules };
        listeners.push(ListenerConfig { rules, listen, advertised, tls });
    }
    warnings.extend(security.unused(&listeners, review));
    Ok(listeners)
}

impl Endpoint<'_> {
    fn refuse(&self, why: &str) -> PropertyError {
        let scheme = if self.name.is_empty() { "" } else { "://" };
        self.list.refuse(&format!("{}{scheme}{}: {why}", self.name, self.url.authority()))
    }

    /// The address to bind. A compose file often gives the name of its container.
    fn resolve(&self) -> Result<SocketAddr, PropertyError> {
        if let Some(address) = self.url.socket_addr() {
            return Ok(address);
        }
        let found = (!self.name.is_empty()).then(|| self.url.authority().to_socket_addrs().ok());
        let address = found.flatten().and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
        address
            .ok_or_else(|| self.refuse("write an IP of this machine, or 0.0.0.0 for all of them"))
    }
}

/// The lists of bound addresses, advertised addresses and protocols. A flag wins over its setting, and a `--kafka-listen`
/// without names wins over all three.
fn lists(
    flags: &KafkaFlags,
    properties: &mut Properties,
    warnings: &mut Vec<String>,
) -> [Option<Property>; 3] {
    let is_unnamed = flags.kafka_listen.as_ref().is_some_and(|it| !it.contains("://"));
    let lists = [
        ("--kafka-listen", &flags.kafka_listen, "listeners"),
        ("--kafka-advertise", &flags.kafka_advertise, "advertised.listeners"),
        ("--kafka-protocols", &flags.kafka_protocols, "listener.security.protocol.map"),
    ];
    lists.map(|(flag, value, name)| {
        let mut setting = properties.take(name).filter(|it| !it.value.is_empty());
        if let Some(ignored) = setting.take_if(|_| value.is_some() || is_unnamed) {
            let winner = if value.is_some() { flag } else { "--kafka-listen" };
            warnings.push(ignored.refuse(&format!("it has no effect beside {winner}")).to_string());
        }
        value.as_ref().map(|value| Property::of_flag(flag, value)).or(setting)
    })
}

/// The entries of a list, without those of Kafka's controllers.
fn endpoints<'a>(
    list: Option<&'a Property>,
    controllers: &str,
) -> Result<Vec<Endpoint<'a>>, PropertyError> {
    let Some(list) = list else { return Ok(Vec::new()) };
    let mut found = Vec::<Endpoint<'a>>::new();
    for text in items(&list.value) {
        let (name, address) = text.split_once("://").unwrap_or(("", text));
        if items(controllers).any(|it| it.eq_ignore_ascii_case(name)) {
            continue;
        }
        let has_host = !address.starts_with(':');
        let url = format!("http://{}{address}", if has_host { "" } else { ANY_HOST });
        let is_sound = text.len() <= ENTRY_BYTES_MAX
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it));
        let Some(url) = url.parse::<HttpUrl>().ok().filter(|_| is_sound) else {
            let form = "write HOST:PORT, or NAME://HOST:PORT for each listener, as in PLAINTEXT://10.0.0.1:9092";
            return Err(list.refuse(&format!("{text:?}: {form}")));
        };
        let endpoint = Endpoint { name: name.to_ascii_uppercase(), url, has_host, list };
        if found.iter().any(|it| it.name == endpoint.name || it.name.is_empty() || name.is_empty())
        {
            return Err(endpoint.refuse("each of several listeners needs a name of its own"));
        }
        found.push(endpoint);
    }
    if !(1..=LISTENERS_MAX).contains(&found.len()) {
        let why = format!(
            "give 1 to {LISTENERS_MAX} listeners for clients, or set process.roles=controller"
        );
        return Err(list.refuse(&why));
    }
    Ok(found)
}

fn check_advertised(advertised: &[Endpoint<'_>], names: &[&str]) -> Result<(), PropertyError> {
    for endpoint in advertised {
        if endpoint.has_host && endpoint.url.is_unspecified() {
            return Err(endpoint.refuse("write an address at which clients reach this node"));
        }
        if !endpoint.name.is_empty() && !names.contains(&endpoint.name.as_str()) {
            return Err(endpoint
                .refuse("no listener has this name; add it to --kafka-listen or to listeners"));
        }
    }
    Ok(())
}

/// The addresses beside those client ports that have TLS, or that have none.
fn beside(
    clients: &[Listener],
    is_tls: bool,
    offset: u16,
) -> Result<Vec<SocketAddr>, KafkaFlagError> {
    let beside = |client: &Listener| {
        let port = client.address.port();
        let above = port.checked_add(offset).filter(|_| port != 0);
        let address = above.map(|above| SocketAddr::new(client.address.ip(), above));
        address.ok_or(KafkaFlagError::NoPort { port, offset })
    };
    clients.iter().filter(|client| client.is_tls == is_tls).map(beside).collect()
}

/// What the operator has `told`. A missing host is the listener's `own`, or else the one that etcd clients are given.
fn advertised_address(
    Listener { address, is_tls }: Listener,
    own: Option<&Endpoint<'_>>,
    told: Option<&Endpoint<'_>>,
    client_urls: &[String],
) -> HttpUrl {
    let host = match told.filter(|it| it.has_host).or(own.filter(|it| !it.name.is_empty())) {
        Some(endpoint) if !endpoint.url.is_unspecified() => Some(endpoint.url.host.clone()),
        _ if own.is_some() && !address.ip().is_unspecified() => None,
        _ => {
            let urls = client_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
            urls.min_by_key(|url| url.is_tls != is_tls).map(|url| url.host)
        }
    };
    let host = host.unwrap_or_else(|| address.ip().to_string());
    HttpUrl { is_tls, host, port: told.map_or(address.port(), |it| it.url.port) }
}
