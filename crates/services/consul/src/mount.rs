//! Consul's HTTP API on the client port of a node.

use std::sync::Arc;

use quorate_admin::console::DataView;
use quorate_admin::metrics::ApiMetrics;
use quorate_agent::Agent;
use quorate_api_consul::{BODY_BYTES_MAX, Config as ApiConfig, Service};
use quorate_api_etcd::Face;
use quorate_frontend::password::Passwords;
use quorate_registry::layout::Section;
use tokio::sync::watch;

use crate::auth_cache::AuthCache;
use crate::config::{Config, HttpUrl};
use crate::node_users::NodeUsers;

/// Adds the API and its metrics to the client port, if it is on. Also returns its view for the console.
pub(crate) fn attach(
    face: Face,
    config: &Config,
    (agent, cluster_id): (Arc<Agent>, u64),
    auth: &Arc<AuthCache>,
    stopped: &watch::Receiver<()>,
) -> (Face, Option<Arc<dyn DataView>>) {
    // Other members may serve the registry, or this one did earlier.
    let face = face.with_reserved_prefix((!config.consul).then(|| Section::Used.key("")));
    if !config.consul {
        return (face, None);
    }
    let url = config.advertise_client_urls.iter().find_map(|url| url.parse::<HttpUrl>().ok());
    let settings = ApiConfig {
        cluster_id,
        host: url.map_or_else(|| config.peer_url.host.clone(), |url| url.host),
        body_bytes_max: config.max_request_bytes.min(BODY_BYTES_MAX),
        audit: config.audit,
        probe_networks: config.probe_networks.clone(),
    };
    let passwords = Passwords::new(config.bcrypt_cost);
    let users = Arc::new(NodeUsers { cache: auth.clone(), passwords });
    let service = Arc::new(Service::new(agent, users, settings, stopped.clone()));
    let face = face.with_api_metrics([service.clone() as Arc<dyn ApiMetrics>]);
    (face.with_other_api(service.clone()), Some(service))
}
