//! The registry's flags: whether a node serves it, where its DNS listens, and what its probes may reach.

use std::net::SocketAddr;

use clap::{ArgAction, Args};
use quorate_agent::Networks;
use quorate_kv::request::TXN_OPERATIONS_MAX;
use quorate_registry::DEFAULT_DATACENTER;
use thiserror::Error;

use crate::decode::is_uuid;

/// The labels that stand where a DNS name may have its datacenter.
const DNS_KINDS: [&str; 5] = ["service", "node", "query", "addr", "connect"];

/// The flags of `quorate serve` for the service registry.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct RegistryFlags {
    /// Serve Consul's HTTP API under /v1/ of the client port: services, health checks, configuration keys and sessions
    #[arg(long, env = "QUORATE_CONSUL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub consul: bool,

    /// With --consul, where to answer DNS queries for services, over UDP and TCP; Consul's port is 8600
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',', env = "QUORATE_LISTEN_DNS")]
    pub listen_dns: Vec<String>,

    /// With --listen-dns and users enabled, answer only with what the Consul token with this AccessorID may read
    #[arg(long, value_name = "ACCESSOR", env = "QUORATE_DNS_TOKEN")]
    pub dns_token: Option<String>,

    /// With --consul, the networks that HTTP and TCP checks may connect to, as in 10.0.1.0/24; none refuses such checks
    #[arg(long, value_name = "CIDRS", value_delimiter = ',', env = "QUORATE_PROBE_NETWORKS")]
    pub probe_networks: Vec<String>,

    /// With --consul, the datacenter's name in answers, DNS and policies; give all nodes the same
    #[arg(long, value_name = "NAME", default_value = DEFAULT_DATACENTER, env = "QUORATE_DATACENTER")]
    pub datacenter: String,
}

/// Why the registry's flags are invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RegistryFlagError {
    /// A flag of the service registry on a node that does not serve it.
    #[error("--{flag} has no effect without --consul; give both, or neither")]
    NeedsConsul {
        /// The flag's name.
        flag: &'static str,
    },
    /// The registry's own transactions would be refused, so that the locks of a session might never be released.
    #[error("--consul needs --max-txn-ops {needed} or more")]
    ConsulOperations {
        /// The smallest limit that is enough.
        needed: usize,
    },
    /// An address for DNS that cannot be listened on.
    #[error("--listen-dns {value:?}: write IP:PORT, as in 127.0.0.1:8600")]
    DnsAddress {
        /// The value as it was written.
        value: String,
    },
    /// `--dns-token` without DNS, or with a value that no token has.
    #[error("--dns-token needs --listen-dns, and a token's AccessorID, which is a UUID")]
    DnsToken,
    /// A datacenter's name that DNS could not tell from other labels.
    #[error("--datacenter {value:?}: write 1 to 63 letters, digits, _ and -, and none of the words {}", DNS_KINDS.join(", "))]
    Datacenter {
        /// The value as it was written.
        value: String,
    },
    /// A network for probes that cannot be read.
    #[error(
        "--probe-networks {value:?}: write an IPv4 network as in 10.0.1.0/24, or an IPv6 network as in fd00:1::/64"
    )]
    ProbeNetwork {
        /// The value as it was written.
        value: String,
    },
}

/// A node's configuration of the service registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryConfig {
    /// Whether the client port serves Consul's HTTP API.
    pub is_served: bool,
    /// The addresses of the DNS server.
    pub listen_dns: Vec<SocketAddr>,
    /// The accessor of the token whose rights limit the answers of the DNS server.
    pub dns_token: Option<String>,
    /// The networks that HTTP and TCP checks may connect to.
    pub probe_networks: Networks,
    /// The datacenter's name, in lower case.
    pub datacenter: String,
}

impl RegistryFlags {
    /// Checks the flags against each other and against the value of `--max-txn-ops`.
    pub fn check(&self, max_txn_ops: usize) -> Result<RegistryConfig, RegistryFlagError> {
        let RegistryFlags { listen_dns, probe_networks, .. } = self;
        for (flag, values) in [("listen-dns", listen_dns), ("probe-networks", probe_networks)] {
            if !self.consul && !values.is_empty() {
                return Err(RegistryFlagError::NeedsConsul { flag });
            }
        }
        if self.consul && max_txn_ops < TXN_OPERATIONS_MAX {
            return Err(RegistryFlagError::ConsulOperations { needed: TXN_OPERATIONS_MAX });
        }
        if self.dns_token.as_ref().is_some_and(|it| listen_dns.is_empty() || !is_uuid(it)) {
            return Err(RegistryFlagError::DnsToken);
        }
        let address = |value: &String| {
            let address = value.parse().ok().filter(|address: &SocketAddr| address.port() != 0);
            address.ok_or_else(|| RegistryFlagError::DnsAddress { value: value.clone() })
        };
        let datacenter = self.datacenter.to_ascii_lowercase();
        let is_label = (1..=63).contains(&datacenter.len())
            && datacenter.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it));
        if !is_label || DNS_KINDS.contains(&datacenter.as_str()) {
            return Err(RegistryFlagError::Datacenter { value: self.datacenter.clone() });
        }
        Ok(RegistryConfig {
            datacenter,
            is_served: self.consul,
            dns_token: self.dns_token.as_deref().map(str::to_ascii_lowercase),
            listen_dns: listen_dns.iter().map(address).collect::<Result<_, _>>()?,
            probe_networks: Networks::parse(probe_networks)
                .map_err(|value| RegistryFlagError::ProbeNetwork { value: value.into() })?,
        })
    }
}
