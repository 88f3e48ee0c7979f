//! The registry's DNS server and probes on a node, and the settings of Consul's API.

use std::sync::Arc;

use quorate_admin::metrics::ApiMetrics;
use quorate_admin::metrics::requests::RequestMetrics;
use quorate_agent::{Agent, start_probes};
use quorate_api_consul::{BODY_BYTES_MAX, Config as ConsulConfig};
use quorate_dns::{Server, Sockets};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::{Config, HttpUrl};

/// Runs both until `stopped` changes or its sender is gone. They share `files_max` files. Returns their metrics.
pub(crate) fn serve(
    sockets: Vec<Sockets>,
    config: &Config,
    files_max: usize,
    agent: &Arc<Agent>,
    stopped: &watch::Receiver<()>,
    serving: &mut JoinSet<Result<(), quorate_api_etcd::Error>>,
) -> Vec<Arc<dyn ApiMetrics>> {
    if !config.consul {
        return Vec::new();
    }
    let networks = config.probe_networks.clone();
    let probes = start_probes(agent.clone(), networks, files_max / 2, stopped.clone());
    if sockets.is_empty() {
        return vec![probes];
    }
    let server = Server::new(agent.clone(), files_max / 2);
    for sockets in sockets {
        let (server, mut stopped) = (server.clone(), stopped.clone());
        serving.spawn(async move {
            tokio::select! {
                error = server.serve(sockets) => Err(quorate_api_etcd::Error::Accept(error)),
                _ = stopped.changed() => Ok(()),
            }
        });
    }
    vec![probes, Arc::new(RequestMetrics { api: "dns", stats: server.stats().clone() })]
}

/// The settings of Consul's API, if the node serves it.
pub(crate) fn consul_config(config: &Config, cluster_id: u64) -> Option<ConsulConfig> {
    let url = config.advertise_client_urls.iter().find_map(|url| url.parse::<HttpUrl>().ok());
    config.consul.then(|| ConsulConfig {
        cluster_id,
        host: url.map_or_else(|| config.peer_url.host.clone(), |url| url.host),
        body_bytes_max: config.max_request_bytes.min(BODY_BYTES_MAX),
        audit: config.audit,
        probe_networks: config.probe_networks.clone(),
    })
}
