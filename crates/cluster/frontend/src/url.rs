//! The URLs in a node's configuration.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use thiserror::Error;

/// `http://HOST:PORT` or `https://HOST:PORT`, the only forms of URL that a node takes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HttpUrl {
    /// Whether TLS is spoken there.
    pub is_tls: bool,
    /// A name or an address, in lower case; an IPv6 address without its brackets.
    pub host: String,
    /// Zero only in the flags of a node, where the system is to choose the port.
    pub port: u16,
}

impl HttpUrl {
    /// Where a peer is dialled, as the runtime has it: `HOST:PORT`, with `https://` before it for TLS.
    pub fn address(&self) -> String {
        if self.is_tls { self.to_string() } else { self.authority() }
    }

    /// `HOST:PORT`, as a connection is opened with.
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.authority())
    }
}

impl FromStr for HttpUrl {
    type Err = UrlFault;

    fn from_str(text: &str) -> Result<Self, UrlFault> {
        let url = HttpUrl::with_any_port(text)?;
        if url.port == 0 { Err(UrlFault::Port) } else { Ok(url) }
    }
}

impl HttpUrl {
    /// Parses a URL whose port may be 0, which lets the system choose one.
    pub fn with_any_port(text: &str) -> Result<Self, UrlFault> {
        let (scheme, authority) = text.split_once("://").ok_or(UrlFault::Scheme)?;
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "https" => true,
            "http" => false,
            _ => return Err(UrlFault::Scheme),
        };
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        let (host, port) = authority.rsplit_once(':').ok_or(UrlFault::Port)?;
        let port = port.parse().map_err(|_| UrlFault::Port)?;
        let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(v6) => v6.parse::<std::net::Ipv6Addr>().map_err(|_| UrlFault::Host)?.to_string(),
            None => host.to_ascii_lowercase(),
        };
        let is_v6 = host.contains(':');
        let is_name = host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        // An IPv6 address without brackets would leave it open where the port begins.
        let is_bracketed = authority.starts_with('[');
        if host.is_empty() || is_v6 != is_bracketed || (!is_v6 && !is_name) {
            return Err(UrlFault::Host);
        }
        Ok(HttpUrl { is_tls, host, port })
    }

    /// The address, where the host is one. `localhost` stands for 127.0.0.1.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        let ip = match self.host.as_str() {
            "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            host => host.parse().ok()?,
        };
        Some(SocketAddr::new(ip, self.port))
    }

    /// Whether its address is the unspecified one, `0.0.0.0` or `::`.
    pub fn is_unspecified(&self) -> bool {
        self.socket_addr().is_some_and(|addr| addr.ip().is_unspecified())
    }

    /// Whether its host is a name, which may stand for any address.
    pub fn is_name(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }
}

/// What is wrong with a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum UrlFault {
    /// It begins with neither scheme.
    #[error("it must begin with http:// or https://, as in http://127.0.0.1:2379")]
    Scheme,
    /// It has no port between 1 and 65535, or a path after it.
    #[error("it must end in a port between 1 and 65535, as in http://127.0.0.1:2379")]
    Port,
    /// Its host is neither a name nor an address.
    #[error("its host must be a name, an IPv4 address, or an IPv6 address in brackets")]
    Host,
    /// A Unix socket without a path.
    #[error("write the socket's path behind unix://, as in unix:///run/quorate.sock")]
    NoPath,
    /// A listener was asked to bind a name.
    #[error(
        "a node listens on an address, not on a name; write its IP, or 0.0.0.0 for all of them"
    )]
    NotAnAddress,
    /// An advertised address to which no client can connect.
    #[error("others cannot connect to it; write an address at which they reach this node")]
    Unspecified,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_read_in_every_form_that_names_the_same_place() {
        for (written, read) in [
            ("http://127.0.0.1:2379", "http://127.0.0.1:2379"),
            ("http://127.0.0.1:2379/", "http://127.0.0.1:2379"),
            ("http://Node-1.Example:80", "http://node-1.example:80"),
            ("https://Node-1.Example:80/", "https://node-1.example:80"),
            ("http://[0:0::1]:2379", "http://[::1]:2379"),
            ("HTTP://127.0.0.1:2379", "http://127.0.0.1:2379"),
        ] {
            assert_eq!(written.parse::<HttpUrl>().unwrap().to_string(), read);
        }
    }

    #[test]
    fn a_url_that_is_not_one_says_which_part_is_wrong() {
        for (written, fault) in [
            ("unix://127.0.0.1:2379", UrlFault::Scheme),
            ("127.0.0.1:2379", UrlFault::Scheme),
            ("http://127.0.0.1", UrlFault::Port),
            ("http://127.0.0.1:0", UrlFault::Port),
            ("http://127.0.0.1:65536", UrlFault::Port),
            ("http://127.0.0.1:2379/path", UrlFault::Port),
            ("http://:2379", UrlFault::Host),
            ("http://::1:2379", UrlFault::Host),
            ("http://[n1]:2379", UrlFault::Host),
            ("http://a b:2379", UrlFault::Host),
        ] {
            assert_eq!(written.parse::<HttpUrl>(), Err(fault), "{written}");
        }
    }
}
