//! etcd's keyspace in a server: its flags, its duties and its API.

mod flags;
mod peers;
mod shards;
mod tokens;

use std::sync::Arc;

use quorate_access::quotas::NodeQuotas;
use quorate_admin::endpoints::Mounts;
use quorate_admin_service::console::Console;
use quorate_etcd_keyspace::client::{RangeReader, connect_loops};
use quorate_frontend::backups::Backups;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::store_readers::StoreReaders;
use quorate_http::{HttpPort, HttpRouter};
use quorate_multiraft::ROOT;
use quorate_plugin::{KeyspacePlugin, NodeParts, PluginHost, PluginNeeds};
use quorate_root::levels;
use quorate_runtime::tasks;

use crate::{EtcdAdmin, EtcdConfig, EtcdService, TokenKind};
pub use flags::{AuthToken, EtcdFlags, EtcdKeyspaceConfig};
pub use tokens::TokenFlagError;

/// The plug-in for etcd's keys. Its API has no port of its own, and is served on the node's HTTP port.
pub struct EtcdPlugin {
    config: EtcdKeyspaceConfig,
    tokens: TokenKind,
}

impl EtcdPlugin {
    /// Reads the keys that sign tokens.
    pub fn new(config: EtcdKeyspaceConfig) -> Result<Self, TokenFlagError> {
        Ok(EtcdPlugin { tokens: tokens::kind(&config)?, config })
    }

    /// Builds the routes of the HTTP port from the parts of all plug-ins. Administration and the console use etcd's logins, and
    /// the probes have etcd's formats.
    pub fn router(
        &self,
        node: &PluginHost,
        parts: &mut NodeParts,
        port: Arc<HttpPort>,
        backups: Backups,
    ) -> HttpRouter {
        let config = EtcdConfig {
            auth_token: self.tokens.clone(),
            bcrypt_cost: node.bcrypt_cost,
            audit: node.audit,
            has_gateway: self.config.has_gateway,
            request_bytes_max: node.request_bytes_max,
            progress_notify_interval: self.config.progress_notify_interval,
            election_timeout: node.member.election_timeout,
            ..EtcdConfig::new(node.cluster_id, node.client.me())
        };
        let Mounts { apis, metrics, mut views } = std::mem::take(&mut parts.mounts);
        let mut endpoints =
            config.endpoints(node.client.clone(), port.clone(), node.metrics.clone());
        endpoints.vitals = node.member.vitals.clone();
        endpoints.security = parts.security.clone();
        endpoints.keyspaces = std::mem::take(&mut parts.admins);
        endpoints.grant_languages.append(&mut parts.grant_languages);
        endpoints.api_metrics.extend(metrics);
        endpoints.api_metrics.push(node.users.logins());
        endpoints.api_metrics.push(node.client.state::<NodeQuotas>());
        let endpoints = Arc::new(endpoints);

        let leader = peers::forward_changes(node.member.clone());
        let leader = NodeClient::new(leader, ROOT, StoreReaders::default(), node.metrics.clone());
        let (clock, clocks) = peers::token_clocks(node.client.local(), &mut parts.peer_services);
        let (redis_guard, redis_passwords) = parts.redis_access().serve();
        let etcd = EtcdService::new(config, endpoints.clone(), leader)
            .with_clocks(clock, clocks)
            .with_auth_barrier(node.barrier.clone())
            .with_redis_passwords(redis_passwords)
            .with_scram(parts.needs_scram)
            .with_backups(backups)
            .with_redis_guard(redis_guard)
            .with_reserved_prefix(parts.reserved_marker.clone());
        let etcd = Arc::new(etcd);
        views.push(etcd.clone());
        let console = Console::start(endpoints.clone(), etcd.clone(), views);
        HttpRouter {
            port,
            grpc: etcd.clone(),
            apis,
            routes: vec![etcd, console],
            fallback: endpoints,
        }
    }
}

impl KeyspacePlugin for EtcdPlugin {
    fn needs(&self) -> PluginNeeds {
        let level = (self.config.shards > 0).then_some(levels::WITH_SHARDS);
        PluginNeeds { level, has_connections: true, ..PluginNeeds::default() }
    }

    fn start(&mut self, node: &PluginHost, parts: &mut NodeParts) {
        node.client.set_key_shards(&RangeReader);
        connect_loops(&node.client);
        let (client, wanted) = (node.client.clone(), self.config.shards);
        tasks::spawn(
            "etcd shards",
            shards::maintain(client, wanted, node.event_loops, node.has_zone),
        );
        parts.admins.push(Arc::new(EtcdAdmin));
    }
}
