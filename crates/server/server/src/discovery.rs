//! The registry's DNS server and probes on a node.

use std::sync::Arc;

use quorate_admin::metrics::ApiMetrics;
use quorate_admin::metrics::requests::RequestMetrics;
use quorate_agent::{Agent, start_probes};
use quorate_dns::{Server, Sockets};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Config;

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
