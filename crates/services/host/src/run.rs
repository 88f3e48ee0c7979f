//! Starts the agent, and stops it.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Response;
use quorate_admin::service_manager::ServiceManager;
use quorate_agent::{Connector, Networks};
use quorate_command::error::CliError;
use quorate_command::waiting_runtime;
use quorate_dns::{Server, Sockets};
use quorate_frontend::dual_stack::Families;
use quorate_frontend::listener::ClientListener;
use quorate_frontend::memory::NodeMemory;
use quorate_frontend::{ports, tasks};
use quorate_http::{HttpConfig, HttpPort, HttpRouter, ServeFuture};
use quorate_runtime::open_files;
use quorate_terminal::Stop;
use serde_json::Value;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::data_dir::DataDir;
use crate::files::Files;
use crate::flags::{AgentFlags, Identity};
use crate::heartbeat::Membership;
use crate::host::{Clock, HostAgent, State};
use crate::local_check::texts;
use crate::members::{Members, json_of, login_of};
use crate::merge::Flights;
use crate::ports::Ports;
use crate::removals::Removals;
use crate::rights::KnownRights;

/// The memory budget of an agent. Requests and unread responses each get three sixteenths of this.
pub const MEMORY_BYTES: usize = 1 << 30;
const CONNECTIONS_MAX: usize = 4096;
const LEAVE_WITHIN: Duration = Duration::from_secs(30);

/// Runs the agent until it is told to stop or to leave.
///
/// # Errors
/// If a flag or a file is invalid, or a port cannot be opened. Members that do not answer are no error.
pub fn run(flags: AgentFlags) -> Result<(), CliError> {
    let runtime = waiting_runtime()?;
    let outcome = runtime.block_on(async {
        let (host, ports) = open(flags)?;
        serve(Arc::new(host), ports).await
    });
    // A name lookup cannot be cancelled.
    runtime.shutdown_background();
    outcome
}

fn open(mut flags: AgentFlags) -> Result<(HostAgent, Ports), CliError> {
    let is_waiting = DataDir::is_waiting(&flags.data_dir) && !flags.adopt_settings;
    // An agent of an earlier release may run on an expired authority, and its upgrade must not cut the host off.
    quorate_tls::refuse_expired_authorities(!is_waiting);
    flags.cluster.ignore_etcdctl();
    let nodes = flags.cluster.nodes()?;
    let networks =
        Networks::parse(&flags.probe_networks).map(Networks::of_host).map_err(|value| {
            CliError::Misuse(format!(
                "--probe-networks {value:?}: write a network as in 10.0.1.0/24"
            ))
        })?;
    let files = Files::read(&flags.config_dir, &networks, is_waiting).map_err(CliError::Misuse)?;
    let tls = flags.tls(&nodes, &files.keys).map_err(CliError::Misuse)?;
    let ports = flags.ports(&files.keys).map_err(CliError::Misuse)?;
    let mut identity =
        Identity::of(&flags, &files.keys, &nodes, login_of(&nodes)).map_err(CliError::Misuse)?;
    let clock = Clock::start();
    let (data_dir, stored) = DataDir::open(&flags.data_dir, is_waiting, clock.now_ms())
        .map_err(|error| CliError::File { action: "use", path: flags.data_dir.clone(), error })?;
    if identity.uuid.is_empty() {
        identity.uuid = stored.uuid;
    }
    // The other files are for DNS, checks and the members.
    let connections_max = (open_files::raise_limit() / 2).min(CONNECTIONS_MAX);
    let port = HttpPort::new(HttpConfig {
        memory: NodeMemory::new(MEMORY_BYTES),
        connections_max,
        calls_per_connection_max: 256,
        // No page has this origin, and an empty list would let all pages read.
        cors: vec!["none".into()],
        ..HttpConfig::default()
    });
    let members = Arc::new(Members::new(
        &nodes,
        &tls,
        identity.name.clone(),
        &identity.uuid,
        port.replies.clone(),
    )?);
    let host = HostAgent {
        flags,
        identity,
        clock,
        connector: Connector::new(networks.clone()),
        networks,
        data_dir: Mutex::new(data_dir),
        is_waiting,
        flights: Flights::new(members.clone()),
        members,
        cache: Default::default(),
        port,
        has_certificate: tls.cert.is_some(),
        state: Mutex::new(State { local: stored.local, is_behind: true, ..State::default() }),
        membership: watch::Sender::new(Membership::Starting),
        absence: Default::default(),
        users_version: Default::default(),
        changes: Default::default(),
        changing: Default::default(),
        beating: Default::default(),
        saving: Default::default(),
        needs_sync: Default::default(),
        needs_tick: Default::default(),
        needs_save: Default::default(),
        log_throttle: Default::default(),
    };
    recall(&host, &stored.cluster);
    host.load(files, stored.absence).map_err(CliError::Misuse)?;
    // The TTLs of the files' checks have begun, and the next start must not begin them again.
    host.needs_save.notify_one();
    Ok((host, ports))
}

/// Takes what an earlier run has learned, unless other `--endpoints` may name another cluster.
fn recall(host: &HostAgent, cluster: &Value) {
    let mut roster = host.members.roster();
    if texts(&cluster["Endpoints"]).as_deref() != Some(roster.given()) {
        return;
    }
    if !host.flags.only_endpoints {
        roster.learn(texts(&cluster["Members"]).unwrap_or_default());
    }
    let mut state = host.state();
    state.rights = KnownRights::decode(&cluster["Rights"]);
    state.local.removals = Removals::decode(&cluster["Removed"]);
    state.datacenter = cluster["Datacenter"].as_str().map(String::from);
}

async fn serve(host: Arc<HostAgent>, ports: Ports) -> Result<(), CliError> {
    let (mut stop, hangups) =
        (Stop::listen()?, signal(SignalKind::hangup()).map_err(CliError::Runtime)?);
    let is_stopping = watch::Sender::new(false);
    let mut listeners = listen(&host, ports, &is_stopping)?;
    if let Some(path) = &host.identity.pid_file {
        let written = std::fs::write(path, std::process::id().to_string());
        written.map_err(|error| CliError::File { action: "write", path: path.clone(), error })?;
    }
    host.tick();
    host.update_jobs();
    host.update_watches();
    tasks::spawn("heartbeats", host.clone().hold_lease());
    tasks::spawn("sync", host.clone().keep_synced());
    tasks::spawn("TTLs", host.clone().keep_time());
    tasks::spawn("saving", host.clone().keep_saving());
    tasks::spawn("rights", host.clone().keep_rights_current());
    tasks::spawn("reloads", reload_on(hangups, host.clone()));
    if let Some(manager) = ServiceManager::of_environment() {
        manager.tell("READY=1");
    }
    let mut membership = host.membership.subscribe();
    let has_left = async { membership.wait_for(|it| *it == Membership::Left).await.is_ok() };
    let leaves = tokio::select! {
        signal = stop.asked() => {
            tracing::info!("told to stop");
            let files = &host.state().settings.files;
            let is_terminated = signal == rustix::process::Signal::TERM;
            host.flags.leave_on_stop || if is_terminated { files.leaves_on_terminate } else { files.leaves_on_interrupt }
        }
        _ = has_left => false,
        Some(Ok(Err(error))) = listeners.join_next() => return Err(CliError::not_done(error)),
    };
    is_stopping.send_replace(true);
    while listeners.join_next().await.is_some() {}
    let left = if leaves && host.owns_node() { leave(&host).await } else { Ok(()) };
    if let Some(path) = &host.identity.pid_file {
        // A file that stays names a process that is gone, as it does after a crash.
        let _ = std::fs::remove_file(path);
    }
    host.store(true).await.and(left).map_err(CliError::NotDone)
}

/// Opens all ports. Each is served until `is_stopping`.
fn listen(
    host: &Arc<HostAgent>,
    ports: Ports,
    is_stopping: &watch::Sender<bool>,
) -> Result<JoinSet<io::Result<()>>, CliError> {
    let stopping = || {
        let mut is_stopping = is_stopping.subscribe();
        async move { drop(is_stopping.wait_for(|it| *it).await) }
    };
    let router = HttpRouter {
        port: host.port.clone(),
        grpc: host.clone(),
        apis: Vec::new(),
        routes: Vec::new(),
        fallback: host.clone(),
    };
    let (mut listeners, http) =
        (JoinSet::new(), Vec::from_iter(ports.http.iter().map(|(address, _)| *address)));
    for (address, acceptor) in ports.http {
        let listener =
            ports::listen("programs", "listen", address, Families::among(address, &http))
                .map_err(CliError::not_done)?;
        listeners.spawn(router.serve(ClientListener::with_tls(listener, acceptor), stopping()));
    }
    let server = Server::caching(host.clone(), host.port.config.connections_max / 2);
    for address in &ports.dns {
        let sockets = Sockets::bind(*address, Families::among(*address, &ports.dns))
            .map_err(CliError::not_done)?;
        let (server, stopping) = (server.clone(), stopping());
        let serving: ServeFuture = Box::pin(async move {
            tokio::select! {
                error = server.serve(sockets) => Err(error),
                () = stopping => Ok(()),
            }
        });
        listeners.spawn(serving);
    }
    tracing::info!(node = %host.identity.name, address = %host.identity.address, ?http, dns = ?ports.dns, "the agent is listening");
    if http.iter().any(|it| !it.ip().is_loopback()) {
        tracing::warn!(
            "other hosts can use the default token and register checks here; to stop that, give --listen 127.0.0.1:8500"
        );
    }
    Ok(listeners)
}

/// Fails only if a member refuses the removal.
async fn leave(host: &HostAgent) -> Result<(), String> {
    let leaving = async {
        let _changing = host.changing.lock().await;
        // Another agent may have taken the name meanwhile.
        if host.owns_node() { host.leave(host.agent_token()).await } else { Response::default() }
    };
    let Ok(response) = timeout(LEAVE_WITHIN, leaving).await else {
        host.leave_alone("no member has answered");
        return Ok(());
    };
    json_of(&response).map(drop).map_err(|why| format!("this host is still in the catalog: {why}"))
}

async fn reload_on(mut hangups: Signal, host: Arc<HostAgent>) {
    while hangups.recv().await.is_some() {
        let _changing = host.changing.lock().await;
        if let Err(why) = host.reload().await {
            tracing::error!("{why}");
        }
    }
}
