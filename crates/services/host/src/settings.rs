//! The settings in Consul's files, other than definitions and ports. A flag wins over a key.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use quorate_agent::Networks;
use quorate_dns::{Domain, HostDns};
use serde_json::{Map, Value};

use crate::file_keys::{FileKeys, as_text, as_time};
use crate::interfaces;
use crate::reports::OUTPUT_BYTES_MAX;
use crate::sync::SYNC_EVERY;
use crate::watches::Watch;

const RECURSOR_TIMEOUT: Duration = Duration::from_secs(2);
const TAGGED_ADDRESSES: [(&str, &str); 5] = [
    ("advertise_addr_wan", "wan"),
    ("advertise_addr_ipv4", "lan_ipv4"),
    ("advertise_addr_ipv6", "lan_ipv6"),
    ("advertise_addr_wan_ipv4", "wan_ipv4"),
    ("advertise_addr_wan_ipv6", "wan_ipv6"),
];
/// The keys by which a file demands TLS towards the servers.
const TLS_DEMANDS: [&str; 7] = [
    "verify_outgoing",
    "verify_server_hostname",
    "auto_encrypt.tls",
    "tls.defaults.verify_outgoing",
    "tls.defaults.verify_server_hostname",
    "tls.internal_rpc.verify_outgoing",
    "tls.internal_rpc.verify_server_hostname",
];

/// The keys that a reload reads again.
#[derive(Default)]
pub(crate) struct FileSettings {
    pub(crate) node_meta: Map<String, Value>,
    pub(crate) tagged_addresses: Map<String, Value>,
    pub(crate) datacenter: Option<String>,
    pub(crate) reap_after: Option<Duration>,
    pub(crate) agent_token: Option<String>,
    pub(crate) default_token: Option<String>,
    pub(crate) dns_token: Option<String>,
    /// The token for the definitions in files that name none.
    pub(crate) files_token: Option<String>,
    /// How long the catalog may lack a check's new output.
    pub(crate) outputs_every: Duration,
    pub(crate) output_bytes_max: usize,
    pub(crate) leaves_on_terminate: bool,
    pub(crate) leaves_on_interrupt: bool,
    pub(crate) dns: Arc<HostDns>,
    pub(crate) dns_only_passing: bool,
    pub(crate) http: Arc<HttpRules>,
    pub(crate) watches: Vec<Watch>,
}

/// The block `http_config`.
#[derive(Default)]
pub(crate) struct HttpRules {
    pub(crate) blocked_paths: Vec<String>,
    /// The only networks whose clients may write, unless there are none.
    pub(crate) writers: Vec<IpNet>,
    pub(crate) response_headers: HeaderMap,
}

impl FileSettings {
    pub(crate) fn read(keys: &FileKeys, networks: &Networks) -> Result<Self, String> {
        let mut tagged_addresses = keys.pairs("tagged_addresses")?;
        for (name, tag) in TAGGED_ADDRESSES {
            tagged_addresses.extend(one_address(keys, name)?.map(|it| (tag.to_owned(), it.into())));
        }
        for (pairs, origin) in keys.objects(&["node_meta", "tagged_addresses"])? {
            if !pairs.values().all(Value::is_string) {
                return Err(format!("{origin}: write each value as a text in quotes"));
            }
        }
        let mut watches = Vec::new();
        for (fields, origin) in keys.objects(&["watches"])? {
            watches.push(Watch::read(fields, networks).map_err(|why| format!("{origin}: {why}"))?);
        }
        let default_token = keys.text(&["acl.tokens.default", "acl_token"])?;
        let or_default = |names: &[&str]| keys.text(names).map(|it| it.or(default_token.clone()));
        let output_bytes_max = match keys.flag(&["discard_check_output"])? {
            Some(true) => 0,
            _ => keys
                .count("check_output_max_size")?
                .map_or(OUTPUT_BYTES_MAX, |it| it.min(OUTPUT_BYTES_MAX)),
        };
        Ok(FileSettings {
            node_meta: keys.pairs("node_meta")?,
            tagged_addresses,
            datacenter: keys.text(&["datacenter"])?,
            reap_after: keys.time("advertise_reconnect_timeout")?.filter(|it| !it.is_zero()),
            agent_token: or_default(&["acl.tokens.agent", "acl_agent_token"])?,
            dns_token: or_default(&["acl.tokens.dns"])?,
            files_token: or_default(&["acl.tokens.config_file_service_registration"])?,
            default_token,
            outputs_every: keys.time("check_update_interval")?.unwrap_or(SYNC_EVERY),
            output_bytes_max,
            leaves_on_terminate: keys.flag(&["leave_on_terminate"])? == Some(true),
            leaves_on_interrupt: keys.flag(&["skip_leave_on_interrupt"])? == Some(false),
            dns: Arc::new(dns(keys)?),
            dns_only_passing: keys.flag(&["dns_config.only_passing"])? == Some(true),
            http: Arc::new(http(keys)?),
            watches,
        })
    }
}

/// The host's address, if the files name one.
pub(crate) fn address(keys: &FileKeys) -> Result<Option<String>, String> {
    if let Some(advertised) = one_address(keys, "advertise_addr")? {
        return Ok(Some(advertised));
    }
    let is_any = |it: &String| {
        it.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    };
    Ok(one_address(keys, "bind_addr")?.filter(|it| !is_any(it)))
}

/// The first key that demands TLS towards the members.
pub(crate) fn tls_demand(keys: &FileKeys) -> Result<Option<&'static str>, String> {
    for name in TLS_DEMANDS {
        if keys.flag(&[name])? == Some(true) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// The file with the authorities of the members' certificates.
pub(crate) fn members_authorities(keys: &FileKeys) -> Result<Option<String>, String> {
    keys.text(&["tls.internal_rpc.ca_file", "tls.defaults.ca_file", "ca_file"])
}

fn one_address(keys: &FileKeys, name: &str) -> Result<Option<String>, String> {
    let read = |value: &Value| match as_text(value)? {
        text if text.is_empty() => Ok(None),
        text => interfaces::one_address(&text).map(Some),
    };
    Ok(keys.last(&[name], &read)?.flatten())
}

fn dns(keys: &FileKeys) -> Result<HostDns, String> {
    let mut dns = HostDns {
        domain: domain(keys, "domain")?.unwrap_or_default(),
        alt_domain: domain(keys, "alt_domain")?,
        node_ttl: keys.time("dns_config.node_ttl")?.unwrap_or_default(),
        addresses_max: keys.count("dns_config.a_record_limit")?.unwrap_or(0),
        recursor_timeout: keys.time("dns_config.recursor_timeout")?.unwrap_or(RECURSOR_TIMEOUT),
        ..HostDns::default()
    };
    for (pairs, origin) in keys.objects(&["dns_config.service_ttl"])? {
        for (name, time) in pairs {
            dns.service_ttls.push((
                name.to_ascii_lowercase(),
                as_time(&time).map_err(|why| format!("{origin}: {why}"))?,
            ));
        }
    }
    for (text, origin) in keys.list("recursors")? {
        for word in interfaces::addresses(&text).map_err(|why| format!("{origin}: {why}"))? {
            let found = word
                .to_socket_addrs()
                .or_else(|_| (word.trim_matches(['[', ']']), 53).to_socket_addrs());
            let found: Option<SocketAddr> = found.ok().and_then(|mut all| all.next());
            dns.recursors.push(found.ok_or_else(|| {
                format!("{origin}: write IP or IP:PORT, or a name that resolves")
            })?);
        }
    }
    Ok(dns)
}

fn domain(keys: &FileKeys, name: &str) -> Result<Option<Domain>, String> {
    let read = |value: &Value| match as_text(value)? {
        text if text.is_empty() => Ok(None),
        text => {
            Domain::parse(&text).map(Some).ok_or_else(|| "write a name like \"consul\"".to_owned())
        }
    };
    Ok(keys.last(&[name], &read)?.flatten())
}

fn http(keys: &FileKeys) -> Result<HttpRules, String> {
    let blocked_paths =
        keys.list("http_config.block_endpoints")?.into_iter().map(|(it, _)| it).collect();
    let mut rules = HttpRules { blocked_paths, ..HttpRules::default() };
    for (text, origin) in keys.list("http_config.allow_write_http_from")? {
        rules
            .writers
            .push(text.parse().map_err(|_| format!("{origin}: write networks as in 10.0.1.0/24"))?);
    }
    for (pairs, origin) in keys.objects(&["http_config.response_headers"])? {
        for (name, value) in pairs {
            let header =
                name.parse::<HeaderName>().ok().zip(value.as_str().and_then(|it| it.parse().ok()));
            let (name, value) =
                header.ok_or_else(|| format!("{origin}: a header's name or value is invalid"))?;
            rules.response_headers.insert(name, value);
        }
    }
    Ok(rules)
}
