//! What one probe connects to and sends, from the definition of its check.

use std::fmt::Write as _;
use std::net::IpAddr;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::uri::{Authority, PathAndQuery};
use http::{Method, Request, Uri};
use quorate_registry::nodes;
use quorate_registry::probing::TIMEOUT_MS_MAX;
use quorate_registry::records::{Check, Pair, Probe};
use quorate_registry::write::Write;

use super::Networks;

/// Services leave requests with this agent out of their logs and metrics.
const USER_AGENT: &str = "Consul Health Check";
const TOO_MANY_HEADERS: &str = "Header: there are too many";
/// The headers that describe the framing of a request, which is the prober's choice.
const FRAMING: [HeaderName; 3] =
    [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::UPGRADE];

/// A valid definition.
#[derive(Debug)]
pub(super) struct Target {
    /// A name, or an IP address without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) tls: Option<Trust>,
    pub(super) exchange: Exchange,
}

/// What a probe does on its connection.
#[derive(Debug)]
pub(super) enum Exchange {
    None,
    Http(Box<Request<Bytes>>),
    Grpc { url: Uri, service: String },
}

/// The certificates that a probe accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    System,
    Anyone,
}

impl Networks {
    /// Checks the probes that a write registers. A host name is evaluated at each probe, since its addresses can change.
    ///
    /// # Errors
    /// A message for the client: the definition is invalid, or its address is not allowed.
    pub fn admit(&self, write: &Write) -> Result<(), String> {
        let admit = |check: &Check| check.probe.as_ref().map_or(Ok(()), |it| self.admit_probe(it));
        match write {
            // The host's agent runs these probes, and no member.
            Write::Register { id, .. } | Write::RegisterCheck(id, _) if nodes::is_on_host(id) => {
                Ok(())
            }
            Write::Register { checks, .. } => checks.iter().try_for_each(|(_, check)| admit(check)),
            Write::RegisterCheck(_, check) => admit(check),
            _ => Ok(()),
        }
    }

    /// Checks one probe, as [`Networks::admit`] does.
    pub fn admit_probe(&self, probe: &Probe) -> Result<(), String> {
        if self.is_empty() {
            let advice = "start the nodes with --probe-networks, or use a TTL check";
            return Err(format!("HTTP, TCP and gRPC checks are off; {advice}"));
        }
        if probe.timeout_ms > TIMEOUT_MS_MAX {
            return Err(format!("Timeout: more than {} s is not supported", TIMEOUT_MS_MAX / 1000));
        }
        match Target::of(probe)?.host.parse::<IpAddr>() {
            Ok(address) if self.allowed(address).is_none() => Err(not_allowed(address)),
            _ => Ok(()),
        }
    }
}

impl Target {
    pub(super) fn of(probe: &Probe) -> Result<Self, String> {
        let trust = if probe.tls_skip_verify { Trust::Anyone } else { Trust::System };
        let tls = probe.uses_tls.then_some(trust);
        let parts =
            |address: &str| address.parse().ok().and_then(|it: Authority| host_and_port(&it, None));
        if !probe.grpc.is_empty() {
            let invalid = "GRPC: write HOST:PORT or HOST:PORT/SERVICE, as in 10.0.0.1:50051";
            let (address, service) =
                probe.grpc.split_once('/').unwrap_or((probe.grpc.as_str(), ""));
            let (host, port) = parts(address).ok_or(invalid)?;
            let scheme = if probe.uses_tls { "https" } else { "http" };
            let url = format!("{scheme}://{address}/grpc.health.v1.Health/Check")
                .parse::<Uri>()
                .map_err(|_| invalid)?;
            return Ok(Target {
                host,
                port,
                tls,
                exchange: Exchange::Grpc { url, service: service.into() },
            });
        }
        if probe.http.is_empty() {
            let (host, port) =
                parts(&probe.tcp).ok_or("TCP: write HOST:PORT, as in 10.0.0.1:5432")?;
            return Ok(Target { host, port, tls, exchange: Exchange::None });
        }
        let invalid =
            "HTTP: write a URL with http:// or https://, as in http://10.0.0.1:8080/health";
        let url: Uri = probe.http.parse().map_err(|_| invalid)?;
        let (tls, usual_port) = match url.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => (Some(trust), 443),
            _ => return Err(invalid.into()),
        };
        let authority = url.authority().filter(|it| !it.as_str().contains('@')).ok_or(invalid)?;
        let (host, port) = host_and_port(authority, Some(usual_port)).ok_or(invalid)?;
        let mut request = Request::new(probe.body.clone().into());
        // A URL such as `http://host?query` has an empty path, which is sent as a slash.
        let path = url.query().map_or(url.path().into(), |query| format!("{}?{query}", url.path()));
        *request.uri_mut() = path.parse::<PathAndQuery>().map_err(|_| invalid)?.into();
        *request.method_mut() = method(&probe.method)?;
        *request.headers_mut() = headers(probe, authority)?;
        // hyper names no length for an empty body, and some servers answer that with 411.
        if [Method::POST, Method::PUT, Method::PATCH].contains(request.method()) {
            let (headers, length) = (request.headers_mut(), probe.body.len().into());
            headers.try_insert(header::CONTENT_LENGTH, length).map_err(|_| TOO_MANY_HEADERS)?;
        }
        Ok(Target { host, port, tls, exchange: Exchange::Http(Box::new(request)) })
    }
}

/// A URL, or a reference to one, with escapes for the bytes that no request line may hold. They are often unescaped.
pub fn escaped_url(url: &[u8]) -> String {
    let mut escaped = String::new();
    for &byte in url {
        match byte {
            b' ' | b'"' | b'<' | b'>' | b'`' | 0x80.. => _ = write!(escaped, "%{byte:02X}"),
            _ => escaped.push(byte.into()),
        }
    }
    escaped
}

pub(super) fn not_allowed(address: IpAddr) -> String {
    if address.to_canonical().is_unspecified() {
        return format!("{address} is no host's address, and --probe-networks never allows it");
    }
    format!("{address} is not in --probe-networks")
}

fn host_and_port(authority: &Authority, usual_port: Option<u16>) -> Option<(String, u16)> {
    // `Authority::port` does not tell a missing port from an invalid one.
    let port = match authority.as_str().strip_prefix(authority.host())? {
        "" => usual_port?,
        rest => rest.strip_prefix(':')?.parse().ok()?,
    };
    let host = authority.host().trim_start_matches('[').trim_end_matches(']');
    (!host.is_empty() && port != 0).then(|| (host.into(), port))
}

fn method(name: &str) -> Result<Method, String> {
    let method = if name.is_empty() { Ok(Method::GET) } else { name.parse() };
    let method = method.ok().filter(|method| method != Method::CONNECT);
    method.ok_or_else(|| format!("Method: {name:?} is not supported"))
}

fn headers(probe: &Probe, authority: &Authority) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for Pair { name, value } in
        probe.headers.iter().filter(|it| it.name != Probe::FOLLOWS_REDIRECTS)
    {
        let refused = || format!("Header: {name:?} is not supported, or its value is invalid");
        let parsed = name.parse().ok().filter(|name: &HeaderName| !FRAMING.contains(name));
        let value = HeaderValue::from_str(value).map_err(|_| refused())?;
        headers.try_append(parsed.ok_or_else(refused)?, value).map_err(|_| refused())?;
    }
    for (name, usual) in [
        (header::HOST, authority.as_str()),
        (header::USER_AGENT, USER_AGENT),
        (header::ACCEPT, "text/plain, text/*, */*"),
        (header::CONNECTION, "close"),
    ] {
        if !headers.contains_key(&name) {
            let value = HeaderValue::from_str(usual).map_err(|error| error.to_string())?;
            headers.try_insert(name, value).map_err(|_| TOO_MANY_HEADERS)?;
        }
    }
    Ok(headers)
}
