//! Where a node serves the registry's DNS, and what its probes may reach.

use std::net::SocketAddr;

use quorate_agent::Networks;
use quorate_kv::request::TXN_OPERATIONS_MAX;

use super::{ConfigError, Settings};

/// Reads `--listen-dns` and `--probe-networks`.
pub(super) fn read(settings: &Settings) -> Result<(Vec<SocketAddr>, Networks), ConfigError> {
    let Settings { listen_dns, probe_networks, .. } = settings;
    for (flag, values) in [("listen-dns", listen_dns), ("probe-networks", probe_networks)] {
        if !settings.consul && !values.is_empty() {
            return Err(ConfigError::NeedsConsul { flag });
        }
    }
    if settings.consul && settings.max_txn_ops < TXN_OPERATIONS_MAX {
        return Err(ConfigError::ConsulOperations { needed: TXN_OPERATIONS_MAX });
    }
    let address = |value: &String| {
        let address = value.parse().ok().filter(|address: &SocketAddr| address.port() != 0);
        address.ok_or_else(|| ConfigError::DnsAddress { value: value.clone() })
    };
    let networks = Networks::parse(probe_networks);
    Ok((
        listen_dns.iter().map(address).collect::<Result<_, _>>()?,
        networks.map_err(|value| ConfigError::ProbeNetwork { value: value.into() })?,
    ))
}
