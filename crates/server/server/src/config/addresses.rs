//! The addresses at which a node listens, and those that it advertises.

use std::path::PathBuf;

use quorate_core::SortedSet;

use super::{ConfigError, HttpUrl, Listener, UrlFault};

/// The scheme of a Unix socket's URL, as in etcd.
const UNIX_SCHEME: &str = "unix://";

/// The ports and Unix sockets at which a node listens for clients.
#[derive(Debug, Default)]
pub(super) struct ClientListeners {
    pub(super) ports: Vec<Listener>,
    pub(super) sockets: Vec<PathBuf>,
}

/// Parses a URL of a flag.
pub(super) fn parse_url(flag: &'static str, value: &str) -> Result<HttpUrl, ConfigError> {
    HttpUrl::with_any_port(value).map_err(|fault| ConfigError::Url {
        flag,
        value: value.into(),
        fault,
    })
}

/// Parses the URLs of a flag that name ports, and skips those of Unix sockets.
pub(super) fn ports_of(flag: &'static str, urls: &[String]) -> Result<Vec<HttpUrl>, ConfigError> {
    let ports = urls.iter().filter(|url| !url.starts_with(UNIX_SCHEME));
    ports.map(|url| parse_url(flag, url)).collect()
}

/// Parses `--listen-client-urls`, the only flag that may name Unix sockets.
pub(super) fn client_listeners(
    flag: &'static str,
    urls: &[String],
) -> Result<ClientListeners, ConfigError> {
    let mut listeners = ClientListeners::default();
    let mut ports = Vec::new();
    for url in urls {
        match url.strip_prefix(UNIX_SCHEME) {
            None => ports.push(url.clone()),
            Some("") => {
                let (value, fault) = (url.clone(), UrlFault::NoPath);
                return Err(ConfigError::Url { flag, value, fault });
            }
            Some(path) if listeners.sockets.iter().any(|known| known.as_os_str() == path) => {}
            Some(path) => listeners.sockets.push(path.into()),
        }
    }
    if !ports.is_empty() || listeners.sockets.is_empty() {
        listeners.ports = parse_listeners(flag, &ports, &[])?;
    }
    Ok(listeners)
}

/// Parses the addresses to listen on. None may be `taken` by another flag. A repeated URL counts once.
pub(super) fn parse_listeners(
    flag: &'static str,
    urls: &[String],
    taken: &[(&'static str, &[Listener])],
) -> Result<Vec<Listener>, ConfigError> {
    let mut listeners: Vec<Listener> = Vec::new();
    for value in urls {
        let url = parse_url(flag, value)?;
        let address = url.socket_addr().ok_or_else(|| ConfigError::Url {
            flag,
            value: value.clone(),
            fault: UrlFault::NotAnAddress,
        })?;
        let listener = Listener { address, is_tls: url.is_tls };
        if listeners.contains(&listener) {
            continue;
        }
        let has = |listeners: &[Listener]| {
            url.port != 0 && listeners.iter().any(|known| known.address == address)
        };
        let other = taken.iter().find(|(_, listeners)| has(listeners)).map(|(other, _)| *other);
        if let Some(other) = other.or_else(|| has(&listeners).then_some(flag)) {
            return Err(ConfigError::AddressTwice { flag, url: value.clone(), other });
        }
        listeners.push(listener);
    }
    if listeners.is_empty() { Err(ConfigError::NoUrl { flag }) } else { Ok(listeners) }
}

/// The URLs that clients are told to connect to. The default is where the node listens. An address such as `0.0.0.0` is
/// advertised unchanged, as in etcd, with a warning.
pub(super) fn client_urls(
    urls: &[String],
    listened_on: &[String],
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, ConfigError> {
    const FLAG: &str = "advertise-client-urls";
    let urls = if urls.is_empty() { listened_on } else { urls };
    let mut told: Vec<String> = Vec::new();
    for value in urls {
        let url = if value.starts_with(UNIX_SCHEME) {
            value.clone()
        } else {
            let url = parse_url(FLAG, value)?;
            if url.is_unspecified() {
                warnings.push(format!(
                    "--{FLAG} {url}: clients that ask the cluster for its addresses reach this node there only from its own \
                     machine; write an address at which all of them reach it"
                ));
            }
            url.to_string()
        };
        if !told.contains(&url) {
            told.push(url);
        }
    }
    Ok(told)
}

/// Parses `--initial-advertise-peer-urls`. A repeated URL counts once.
pub(super) fn peer_urls(urls: &[String]) -> Result<SortedSet<HttpUrl>, ConfigError> {
    urls.iter().map(|value| parse_url("initial-advertise-peer-urls", value)).collect()
}
