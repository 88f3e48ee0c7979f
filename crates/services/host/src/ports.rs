//! The addresses at which the agent listens, by Consul's files.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use quorate_tls::{Acceptor, Authorities, PairFiles, Port};
use serde_json::Value;

use crate::file_keys::{FileKeys, as_text};
use crate::interfaces;

pub(crate) struct Ports {
    /// The addresses of the HTTP API, each with its TLS.
    pub(crate) http: Vec<(SocketAddr, Option<Acceptor>)>,
    pub(crate) dns: Vec<SocketAddr>,
}

impl Ports {
    /// `listen` replaces the plain HTTP ports of the files.
    pub(crate) fn of_files(keys: &FileKeys, listen: Option<SocketAddr>) -> Result<Self, String> {
        let plain = match listen {
            Some(address) => vec![address],
            None => addresses(keys, "addresses.http", "ports.http", Some(8500))?,
        };
        let mut http = Vec::from_iter(plain.into_iter().map(|it| (it, None)));
        for address in addresses(keys, "addresses.https", "ports.https", None)? {
            http.push((address, Some(https_acceptor(keys)?)));
        }
        Ok(Ports { http, dns: addresses(keys, "addresses.dns", "ports.dns", Some(8600))? })
    }
}

/// With `authorities`, each client must show a certificate that one of them has signed.
pub(crate) fn acceptor(
    cert: PathBuf,
    key: PathBuf,
    authorities: Option<PathBuf>,
) -> Result<Acceptor, String> {
    let port = Port {
        pair: PairFiles { cert, key },
        dialing_pair: None,
        demands_certificate: authorities.is_some(),
        authorities: authorities.map_or(Authorities::Anyone, Authorities::File),
        allowed: Default::default(),
        versions: Default::default(),
        cipher_suites: Default::default(),
        protocols: &["h2", "http/1.1"],
    };
    Acceptor::new(&port).map_err(|error| error.to_string())
}

fn https_acceptor(keys: &FileKeys) -> Result<Acceptor, String> {
    let cert = keys.text(&["tls.https.cert_file", "tls.defaults.cert_file", "cert_file"])?;
    let key = keys.text(&["tls.https.key_file", "tls.defaults.key_file", "key_file"])?;
    let (cert, key) = cert
        .zip(key)
        .ok_or("ports.https needs cert_file and key_file; the members issue no certificates")?;
    let verifies = keys.flag(&["tls.https.verify_incoming", "tls.defaults.verify_incoming"])?;
    let verifies_earlier = keys.flag(&["verify_incoming_https"])? == Some(true)
        || keys.flag(&["verify_incoming"])? == Some(true);
    let authorities = match verifies.unwrap_or(verifies_earlier) {
        true => Some(
            keys.text(&["tls.https.ca_file", "tls.defaults.ca_file", "ca_file"])?
                .ok_or("verify_incoming needs ca_file")?,
        ),
        false => None,
    };
    acceptor(cert.into(), key.into(), authorities.map(Into::into))
        .map_err(|why| format!("cert_file: {why}"))
}

/// As in Consul, a port that is not positive is off.
fn addresses(
    keys: &FileKeys,
    hosts: &str,
    port: &str,
    usual_port: Option<u16>,
) -> Result<Vec<SocketAddr>, String> {
    let read_port = |value: &Value| match value.as_i64() {
        Some(..=0) => Ok(None),
        number => number
            .and_then(|it| u16::try_from(it).ok())
            .map(Some)
            .ok_or_else(|| "write a port, or -1".to_owned()),
    };
    let Some(port) = keys.last(&[port], &read_port)?.unwrap_or(usual_port) else {
        return Ok(Vec::new());
    };
    let read_hosts = |value: &Value| {
        let mut all = Vec::new();
        for word in interfaces::addresses(&as_text(value)?)? {
            let ip: IpAddr = word
                .trim_matches(['[', ']'])
                .parse()
                .map_err(|_| "write IP addresses; the agent has no Unix socket")?;
            all.extend(Some(SocketAddr::new(ip, port)).filter(|it| !all.contains(it)));
        }
        Ok(all)
    };
    let mut found = keys.last(&[hosts], &read_hosts)?.filter(|it| !it.is_empty());
    if found.is_none() {
        found = keys.last(&["client_addr"], &read_hosts)?;
    }
    Ok(found.unwrap_or_else(|| vec![(Ipv4Addr::LOCALHOST, port).into()]))
}
