//! Starts the tasks of a node: the duties of every member, the keyspaces' plug-ins, and the HTTP port.
//!
//! Nothing here awaits, and the runtime has one thread. So no task runs before all of them are connected.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_access::logins::NodeLogins;
use quorate_access::quotas::NodeQuotas;
use quorate_access::{AuthCache, UsersBarrier, token_key};
use quorate_admin::service_manager::{self, ServiceManager};
use quorate_admin_service::address_check::{AddressLog, Whereabouts};
use quorate_admin_service::certificates;
use quorate_duties::BoxFuture;
use quorate_duties::behaviours::NodeBehaviours;
use quorate_frontend::listener::BUDGET_BYTES_PER_CONNECTION;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::port_tls::TlsConfig;
use quorate_http::{HttpConfig, HttpPort};
use quorate_members::cluster_identity::Refusal;
use quorate_members::maintenance::MemberMaintenance;
use quorate_members::vitals::Vitals;
use quorate_members::{DutySettings, LoadSettings, LocalMember, behaviours, readiness};
use quorate_node::behaviours::{IGNORES_LOAD, RECENT, TRUSTS_EXPIRED};
use quorate_plugin::{NodeParts, PluginHost};
use quorate_runtime::{Metrics, tasks};
use quorate_storage::data_dir::Origin;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::startup::StartedNode;
use crate::callers::Callers;
use crate::config::{Config, HttpUrl, StartBehaviours};
use crate::hardware::ThisHardware;
use crate::keyspaces::KEYSPACES;
use crate::keyspaces::Keyspaces;
use crate::node_identity::NodeIdentity;
use crate::ports::Ports;
use crate::stand_in::StandIn;
use crate::{backup, cluster_identity, progress};

/// The tasks that take part in the node's stop.
pub(super) struct NodeTasks {
    /// Writes an RDB file if one is due when the node stops.
    pub(super) last_save: BoxFuture<'static, ()>,
    pub(super) listeners: JoinSet<io::Result<()>>,
    /// The listeners stop when this sender is dropped.
    pub(super) stop: watch::Sender<()>,
    /// The duty that ends when the node is removed. It has yet to run.
    pub(super) maintenance: MemberMaintenance,
    /// The duty that ends if the node has started with the wrong behaviours. It has yet to run.
    pub(super) wrong_guess: BoxFuture<'static, ()>,
    /// The duty that ends if the node has the disk of another cluster. It has yet to run.
    pub(super) refused: BoxFuture<'static, Refusal>,
    pub(super) manager: Option<Arc<ServiceManager>>,
    pub(super) users: Arc<AuthCache>,
}

pub(super) fn start(
    config: &Config,
    mut keyspaces: Keyspaces,
    identity: &NodeIdentity,
    started: StartedNode,
    ports: &mut Ports,
) -> io::Result<NodeTasks> {
    let mut parts =
        NodeParts { security: std::mem::take(&mut ports.security), ..NodeParts::default() };
    let (node, stop) = host(config, &mut keyspaces, identity, &started, ports, &mut parts);
    let PluginHost { client, member, metrics, .. } = &node;
    let wrong_guess = start_behaviours(config, client, &mut parts);
    let refused = start_identity(config, member, &mut parts);
    quorate_duties::event_loops::start(client);
    config.enrolment.serve(member, &mut parts.peer_services);
    quorate_duties::tickets::serve(client, &mut parts.peer_services);
    start_duties(config, &mut keyspaces, &node, started.whereabouts, &mut parts);
    let (runtime, dirs) =
        ((metrics.clone(), started.routes), [config.data_dir.clone(), started.log_dir]);
    let port = http_port(config, &node);
    let bound = Vec::from_iter(ports.sockets.http.iter().chain(&ports.metrics));
    let stand_in = StandIn::new(&node, port.config.clone(), &bound)?;
    progress::start(member, runtime, dirs, stand_in, &mut parts.peer_services)?;
    tasks::spawn("peer admission", callers(config, identity, client).serve(started.callers));

    for keyspace in keyspaces.all() {
        keyspace.start(&node, &mut parts);
    }
    NodeLogins::start(client, &config.logins, parts.security.blocklists());
    certificates::serve(client, parts.security.clone(), &mut parts.peer_services);
    let redis_access = parts.redis_access();
    let backups = backup::start(
        member,
        &mut parts.peer_services,
        redis_access,
        (client.local(), &config.data_dir),
    );
    quorate_archive::start(&client.local(), config.stores.clone(), &mut parts.peer_services);
    quorate_archive::limit_transfers(&client.local(), client.memory().bytes());
    if let Some(wanted) = config.archive.as_ref().filter(|_| !client.is_standby()) {
        quorate_admin_service::archive::follow_flags(client, wanted.clone());
    }
    let router = keyspaces.etcd.router(&node, &mut parts, port, backups);

    let NodeParts { peer_services, pending, mut listeners, security, .. } = parts;
    readiness::start(member, move || pending.iter().any(|is_pending| is_pending()));
    tasks::spawn(
        "ready message",
        service_manager::announce(member.vitals.clone(), config.listen_client.clone()),
    );
    tasks::spawn("open ports", security.log(member.clone()));
    let manager = ServiceManager::start(member, keyspaces.redis.is_loading());
    node.answer_peers(started.peer_calls, peer_services);
    for port in ports.sockets.http.drain(..) {
        listeners.spawn(router.serve(node.tls.listener(port), node.stopping()));
    }
    for port in ports.metrics.drain(..) {
        listeners.spawn(router.serve_metrics(node.tls.listener(port), node.stopping()));
    }
    let maintenance = maintenance(config, node.member, node.metrics);
    let last_save = keyspaces.redis.take_last_save();
    let users = node.users;
    Ok(NodeTasks { listeners, last_save, stop, maintenance, wrong_guess, refused, manager, users })
}

fn start_duties(
    config: &Config,
    keyspaces: &mut Keyspaces,
    PluginHost { member, metrics, has_zone, .. }: &PluginHost,
    whereabouts: Whereabouts,
    parts: &mut NodeParts,
) {
    let settings = DutySettings {
        corrupt_check_time: config.corrupt_check_time,
        quotas: keyspaces.needs().iter().filter_map(|it| it.quota).collect(),
        has_zone: *has_zone,
        reads_by_lease: config.reads_by_lease,
        load: LoadSettings::default(),
    };
    let (data_dir, mutants) = (config.data_dir.clone(), member.node.mutants());
    let hardware = ThisHardware { metrics: metrics.clone(), data_dir, mutants };
    let addresses = AddressLog::new(metrics.clone(), whereabouts, &config.peer_url);
    member.start_all(settings, Arc::new(hardware), Arc::new(addresses), &mut parts.peer_services);
}

fn start_behaviours(
    config: &Config,
    client: &NodeClient,
    parts: &mut NodeParts,
) -> BoxFuture<'static, ()> {
    let (StartBehaviours { kept, certainty }, dir) = (config.behaviours, config.data_dir.clone());
    let save = move |kept| {
        let known = StartBehaviours::known(kept);
        known.apply_to_tls();
        known.write(&dir).map_err(|it| it.to_string())
    };
    let state = client.state::<NodeBehaviours>();
    state.waiting.get_or_init(|| config.waiting.clone());
    // No part of a node's start depends on the balancer's rules, or on the expiry of authorities.
    let irrelevant =
        if config.is_same_if_waiting { RECENT } else { IGNORES_LOAD.with(TRUSTS_EXPIRED) };
    parts.pending.push(Box::new(move || state.kept().is_none()));
    behaviours::start(
        client,
        (kept, certainty),
        irrelevant,
        Arc::new(save),
        &mut parts.peer_services,
    )
}

fn start_identity(
    config: &Config,
    member: &LocalMember,
    parts: &mut NodeParts,
) -> BoxFuture<'static, Refusal> {
    let (saved, dir) = (cluster_identity::read(&config.data_dir), config.data_dir.clone());
    let save = move |own| cluster_identity::write(&dir, own).map_err(|it| it.to_string());
    let services = &mut parts.peer_services;
    quorate_members::cluster_identity::start(member, (saved, Arc::new(save)), services)
}

/// Starts the node's copy of the users. Returns the node as its plug-ins see it, and the sender that stops their listeners.
fn host(
    config: &Config,
    keyspaces: &mut Keyspaces,
    identity: &NodeIdentity,
    started: &StartedNode,
    ports: &Ports,
    parts: &mut NodeParts,
) -> (PluginHost, watch::Sender<()>) {
    let users = AuthCache::new(started.client.local(), config.election_timeout);
    NodeQuotas::start(&started.client);
    if identity.identity.origin == Origin::Restored {
        token_key::replace_restored_key(&started.client, token_key::system_key);
    } else if started.client.is_standby() {
        token_key::draw_standby_secret(&started.client);
    }
    let keeps_lease = keyspaces.needs().iter().any(|it| it.keeps_users_lease);
    let url = config.advertise_client_urls.iter().find_map(|url| url.parse::<HttpUrl>().ok());
    let (stop, stopped) = watch::channel(());
    let host = PluginHost {
        client: started.client.clone(),
        member: LocalMember {
            node: started.client.local(),
            vitals: Vitals { version: config.version, ..Vitals::default() },
            election_timeout: config.election_timeout,
            serves_redis: keyspaces.redis.is_served(),
            removal_checks: KEYSPACES.removal_checks().into(),
        },
        cluster_id: identity.identity.cluster_id,
        is_restart: started.is_restart,
        metrics: started.metrics.clone(),
        barrier: UsersBarrier::start(users.clone(), &mut parts.peer_services, keeps_lease, true),
        users,
        stopped,
        tls: ports.client_tls.clone().with_name_rules(config.logins.name_rules.clone()),
        connections_max: started
            .connections_max
            .min(started.client.memory().bytes() / BUDGET_BYTES_PER_CONNECTION),
        advertised_host: url.map_or_else(|| config.peer_url.host.clone(), |url| url.host),
        data_dir: config.data_dir.clone(),
        has_zone: !config.zone.is_empty(),
        event_loops: config.event_loops,
        request_bytes_max: config.max_request_bytes,
        keep_alive_interval: config.keep_alive_interval,
        keep_alive_timeout: config.keep_alive_timeout,
        bcrypt_cost: config.bcrypt_cost,
        audit: config.audit,
    };
    (host, stop)
}

fn http_port(config: &Config, node: &PluginHost) -> Arc<HttpPort> {
    HttpPort::new(HttpConfig {
        connections_max: node.connections_max,
        memory: node.client.memory().clone(),
        host_whitelist: config.host_whitelist.clone(),
        cors: config.cors.clone(),
        calls_per_connection_max: config.calls_per_connection_max,
        keep_alive_interval: config.keep_alive_interval,
        keep_alive_timeout: config.keep_alive_timeout,
        ..HttpConfig::default()
    })
}

/// Where the other nodes are, as this one was told.
fn others(config: &Config) -> Vec<String> {
    let others = config.members.iter().filter(|member| member.peer_url != config.peer_url);
    others.flat_map(|member| member.peer_urls()).map(|url| url.address()).collect()
}

fn callers(config: &Config, node_identity: &NodeIdentity, client: &NodeClient) -> Callers {
    let is_told = |tls: &TlsConfig| tls.skips_callers_hosts || !tls.port.allowed.is_everyone();
    Callers {
        node: client.local(),
        // A node that joins was told of more members than it was started with.
        addresses: node_identity
            .addresses
            .values()
            .flatten()
            .cloned()
            .chain(others(config))
            .collect(),
        is_told: config.peer_tls.as_ref().is_some_and(is_told),
    }
}

fn maintenance(config: &Config, local: LocalMember, metrics: Arc<Metrics>) -> MemberMaintenance {
    MemberMaintenance {
        local,
        name: config.name.clone(),
        zone: config.zone.clone(),
        client_urls: config.advertise_client_urls.clone(),
        peer_url: config.peer_url.to_string(),
        addresses: others(config),
        auto_compaction: config.auto_compaction,
        received: Box::new(move || {
            let peers = metrics.peers().into_iter();
            peers.map(|(peer, bytes)| (peer, bytes.received.load(Relaxed))).collect()
        }),
    }
}
