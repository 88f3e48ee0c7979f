//! The service registry in a server: its flags, its agent and probes, Consul's API and the DNS server.

mod flags;

use std::sync::Arc;

use quorate_admin::metrics::requests::RequestMetrics;
use quorate_admin::security::{OpenWhile, Risk};
use quorate_agent::{Agent, ViewRunner, compare_datacenters, start_probes};
use quorate_dns::{RightsSource, Server, Sockets};
use quorate_frontend::dual_stack::Families;
use quorate_frontend::ports::{NodeSockets, PortError};
use quorate_plugin::{KeyspacePlugin, NodeParts, PluginHost, PluginNeeds};
use quorate_registry::layout::Section;
use quorate_root::levels;

use crate::clean_paths::DoubledPrefix;
use crate::dns::DnsToken;
use crate::grants::RegistryGrants;
use crate::listing::RegistryAdmin;
use crate::metrics::Probes;
use crate::{BODY_BYTES_MAX, Config, Service};
pub use flags::{RegistryConfig, RegistryFlagError, RegistryFlags};

const OPEN_DNS: Risk = Risk {
    kind: "dns",
    text: "DNS tells the addresses of services without a login",
    fix: "restart without `--listen-dns`, or `quorate up` with `--consul=false`",
};

/// The plug-in for the service registry. Its probes and its DNS server each get half of its open files.
pub struct RegistryPlugin {
    config: RegistryConfig,
    dns: Vec<Sockets>,
}

impl RegistryPlugin {
    /// A plug-in that has no ports yet.
    pub fn new(config: RegistryConfig) -> Self {
        RegistryPlugin { config, dns: Vec::new() }
    }

    fn serve_dns(&mut self, agent: Arc<Agent>, node: &PluginHost, parts: &mut NodeParts) {
        let token =
            self.config.dns_token.clone().map(|it| Arc::new(DnsToken(it)) as Arc<dyn RightsSource>);
        let server = Server::new(agent, token, node.connections_max / 2);
        for sockets in self.dns.drain(..) {
            let (server, stopping) = (server.clone(), node.stopping());
            parts.listeners.spawn(async move {
                tokio::select! {
                    error = server.serve(sockets) => Err(error),
                    () = stopping => Ok(()),
                }
            });
        }
        for address in self.config.listen_dns.iter().filter(|_| self.config.dns_token.is_none()) {
            parts.security.add(OPEN_DNS, *address, OpenWhile::Running);
        }
        let metrics = RequestMetrics { api: "dns", stats: server.stats().clone() };
        parts.mounts.metrics.push(Arc::new(metrics));
    }
}

impl KeyspacePlugin for RegistryPlugin {
    fn listen(&mut self, _: &mut NodeSockets) -> Result<(), PortError> {
        for address in &self.config.listen_dns {
            let families = Families::among(*address, &self.config.listen_dns);
            self.dns.push(Sockets::bind(*address, families)?);
        }
        Ok(())
    }

    fn needs(&self) -> PluginNeeds {
        let RegistryConfig { is_served, listen_dns, probe_networks, .. } = &self.config;
        PluginNeeds {
            level: is_served.then_some(levels::REGISTRY),
            has_connections: !listen_dns.is_empty() || !probe_networks.is_empty(),
            ..PluginNeeds::default()
        }
    }

    fn start(&mut self, node: &PluginHost, parts: &mut NodeParts) {
        // Every answer borrows the name, and a process starts this plug-in once.
        let datacenter: &'static str = self.config.datacenter.clone().leak();
        parts.grant_languages.push(Arc::new(RegistryGrants { datacenter }));
        parts.admins.push(Arc::new(RegistryAdmin { datacenter }));
        let agent =
            Agent::start(&node.client, ViewRunner::Thread, self.config.is_served, datacenter);
        agent.report_heartbeats(&mut parts.peer_services);
        if !self.config.is_served {
            // Other members may serve the registry, or this one did earlier. This key exists then.
            parts.reserved_marker = Some(Section::Used.key(""));
            return;
        }
        let (networks, files_max) = (self.config.probe_networks.clone(), node.connections_max / 2);
        let probes = start_probes(agent.clone(), networks.clone(), files_max, node.stopped.clone());
        parts.mounts.metrics.push(Arc::new(Probes(probes)));
        if !self.dns.is_empty() {
            self.serve_dns(agent.clone(), node, parts);
        }
        let config = Config {
            cluster_id: node.cluster_id,
            host: node.advertised_host.clone(),
            body_bytes_max: node.request_bytes_max.min(BODY_BYTES_MAX),
            audit: node.audit,
            probe_networks: networks,
        };
        compare_datacenters(&agent, &mut parts.peer_services);
        let service = Arc::new(Service::new(
            agent,
            node.client.clone(),
            node.member.clone(),
            node.logins(),
            node.metrics.clone(),
            config,
            node.stopped.clone(),
        ));
        parts.mounts.apis.push(service.clone());
        parts.mounts.apis.push(Arc::new(DoubledPrefix));
        parts.mounts.metrics.insert(0, service.clone());
        parts.mounts.views.push(service);
    }
}
