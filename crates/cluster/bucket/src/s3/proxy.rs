//! The proxies that `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` name. No message quotes a proxy's URL, which may hold a password.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{Request, Uri};
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;

use super::Settings;

/// These are always reached directly, because to a proxy they mean another machine.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.0/8", "::1"];

/// The values of the variables. The default has no proxy.
#[derive(Clone, Default)]
pub(super) struct Proxies {
    http: Option<String>,
    https: Option<String>,
    exceptions: String,
}

pub(super) struct Proxy {
    /// HOST:PORT
    address: String,
    /// The value of the header `Proxy-Authorization`.
    pub(super) login: Option<String>,
}

impl Proxies {
    /// A variable in small letters wins, as in curl.
    pub(super) fn of(variables: &Settings) -> Self {
        let value =
            |name: &str| variables.get(name).or(variables.get(&name.to_ascii_uppercase())).cloned();
        let exceptions = value("no_proxy").unwrap_or_default().to_ascii_lowercase();
        Self { http: value("http_proxy"), https: value("https_proxy"), exceptions }
    }

    /// The proxy for a server. A variable is parsed only here, so one that does not apply causes no error.
    pub(super) fn choose(
        &self,
        is_plain: bool,
        host: &str,
        port: u16,
    ) -> io::Result<Option<Proxy>> {
        let (name, url) =
            if is_plain { ("HTTP_PROXY", &self.http) } else { ("HTTPS_PROXY", &self.https) };
        let host = host.to_ascii_lowercase();
        let mut exceptions = self.exceptions.split([',', ' ']).chain(LOOPBACK);
        let is_excepted = exceptions.any(|it| covers(it, &host, port));
        let Some(url) = url.as_ref().filter(|_| !is_excepted) else { return Ok(None) };
        let wrong = || io::Error::other(format!("{name} must be http://[USER:PASSWORD@]HOST:PORT"));
        Proxy::parse(url.trim()).map(Some).ok_or_else(wrong)
    }
}

impl std::fmt::Debug for Proxies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Proxies")
    }
}

impl Proxy {
    fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (login, place) = rest.rsplit_once('@').map_or((None, rest), |it| (Some(it.0), it.1));
        let place = place.trim_end_matches('/');
        let parsed = format!("http://{place}").parse::<Uri>().ok()?;
        let host = parsed.host().filter(|_| scheme.eq_ignore_ascii_case("http"))?;
        let port = parsed.port_u16().or((place == host).then_some(80))?;
        let login = login.map(|login| {
            let mut pair = Vec::from_iter(percent_decode_str(login));
            pair.extend((!login.contains(':')).then_some(b':'));
            format!("Basic {}", BASE64_STANDARD.encode(pair))
        });
        Some(Self { address: format!("{host}:{port}"), login })
    }

    pub(super) async fn connect(&self) -> io::Result<TcpStream> {
        let connected = TcpStream::connect(&self.address).await;
        connected.map_err(|error| io::Error::other(format!("the proxy {}: {error}", self.address)))
    }

    /// A connection that the proxy passes on to HOST:PORT (RFC 9110, section 9.3.6).
    ///
    /// A busy proxy sets `is_reached`, so that commands wait for it as for a busy store.
    pub(super) async fn tunnel(
        &self,
        target: &str,
        is_reached: &AtomicBool,
    ) -> io::Result<TcpStream> {
        let mut head = Request::connect(target).header(HOST, target);
        if let Some(login) = &self.login {
            head = head.header(PROXY_AUTHORIZATION, login);
        }
        let request = head.body(Bytes::new()).map_err(io::Error::other)?;
        let answer = match quorate_http_client::tunnel(self.connect().await?, request).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(status)) if status == 407 => "407; check the login in HTTPS_PROXY".into(),
            Ok(Err(status)) => {
                is_reached.fetch_or(matches!(status.as_u16(), 429 | 503), Ordering::Relaxed);
                status.as_u16().to_string()
            }
            Err(error) => format!("no HTTP: {error}"),
        };
        Err(io::Error::other(format!("the proxy {} answers {answer}", self.address)))
    }
}

/// Whether an entry of `NO_PROXY` names a server: `*`, a network, or an address or a domain with an optional port.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    let address = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let entry = match address(entry) {
        Some(_) => entry,
        None => entry.strip_suffix(format!(":{port}").as_str()).unwrap_or(entry),
    };
    let Some(own) = address(host) else {
        let domain = entry.trim_start_matches(['*', '.']);
        let rest = host.strip_suffix(domain).filter(|_| !domain.is_empty());
        return entry == "*" || rest.is_some_and(|it| it.is_empty() || it.ends_with('.'));
    };
    let (network, length) = entry.split_once('/').unwrap_or((entry, "128"));
    let (difference, width) = match (own, address(network)) {
        (IpAddr::V4(own), Some(IpAddr::V4(it))) => (u128::from(own.to_bits() ^ it.to_bits()), 32),
        (IpAddr::V6(own), Some(IpAddr::V6(it))) => (own.to_bits() ^ it.to_bits(), 128_u32),
        _ => return entry == "*",
    };
    length
        .parse()
        .is_ok_and(|it| difference.checked_shr(width.saturating_sub(it)).unwrap_or(0) == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_the_exceptions_are_reached_directly() {
        let https = Some("http://127.0.0.1:3128".into());
        let proxies = Proxies { http: None, https, exceptions: "a.test, b.test".into() };
        for host in ["localhost", "127.0.0.1", "127.8.9.10", "[::1]", "b.test"] {
            assert!(proxies.choose(false, host, 443).unwrap().is_none(), "{host}");
        }
        assert!(proxies.choose(false, "c.test", 443).unwrap().is_some());
    }

    #[test]
    fn an_exception_covers_its_domain_or_its_network() {
        for (entry, host, is_covered) in [
            ("*", "s3.test", true),
            ("*", "127.0.0.1", true),
            ("", "s3.test", false),
            ("test", "s3.test", true),
            (".s3.test", "s3.test", true),
            ("*.test:443", "s3.test", true),
            ("test:80", "s3.test", false),
            ("3.test", "s3.test", false),
            ("0.0.1", "127.0.0.1", false),
            ("127.0.0.1:443", "127.0.0.1", true),
            ("127.0.0.0/8", "127.1.2.3", true),
            ("127.0.0.0/24", "127.0.1.3", false),
            ("::1", "[::1]", true),
            ("::/0", "[::1]", true),
        ] {
            assert_eq!(covers(entry, host, 443), is_covered, "{entry} and {host}");
        }
    }
}
