//! Starts the agent, and stops it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_admin::service_manager::ServiceManager;
use quorate_agent::Networks;
use quorate_command::error::CliError;
use quorate_command::waiting_runtime;
use quorate_dns::{Server, Sockets};
use quorate_frontend::dual_stack::Families;
use quorate_frontend::listener::ClientListener;
use quorate_frontend::memory::NodeMemory;
use quorate_frontend::{ports, tasks};
use quorate_http::{HttpConfig, HttpPort, HttpRouter};
use quorate_runtime::open_files;
use quorate_terminal::Stop;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::checks::Checks;
use crate::data_dir::DataDir;
use crate::files::Files;
use crate::flags::{AgentFlags, Identity, Settings};
use crate::heartbeat::Membership;
use crate::host::{HostAgent, State};
use crate::members::{Member, Members, json_of, login_of};

/// Requests and unread responses each get three sixteenths of this.
const MEMORY_BYTES: usize = 1 << 30;
const CONNECTIONS_MAX: usize = 4096;
const LEAVE_WITHIN: Duration = Duration::from_secs(30);

/// Runs the agent until it is told to stop or to leave.
///
/// # Errors
/// If a flag or a file is invalid, or a port cannot be opened. Members that do not answer are no error.
pub fn run(flags: AgentFlags) -> Result<(), CliError> {
    let runtime = waiting_runtime()?;
    let outcome = runtime.block_on(async { serve(Arc::new(open(flags)?)).await });
    // A name lookup cannot be cancelled.
    runtime.shutdown_background();
    outcome
}

fn open(mut flags: AgentFlags) -> Result<HostAgent, CliError> {
    flags.cluster.ignore_etcdctl();
    let (nodes, tls) = (flags.cluster.nodes()?, flags.cluster.tls());
    let members = Member::all(&nodes, &tls)?;
    let addresses = Vec::from_iter(nodes.endpoints.iter().map(ToString::to_string));
    let networks =
        Networks::parse(&flags.probe_networks).map(Networks::of_host).map_err(|value| {
            CliError::Misuse(format!(
                "--probe-networks {value:?}: write a network as in 10.0.1.0/24"
            ))
        })?;
    let files = Files::read(&flags.config_dir, &networks).map_err(CliError::Misuse)?;
    let name = flags.name(&files).map_err(CliError::Misuse)?;
    let address = flags.address(&files, &addresses).map_err(CliError::Misuse)?;
    let login = login_of(&nodes);
    let (data_dir, uuid, definitions) = DataDir::open(&flags.data_dir)
        .map_err(|error| CliError::File { action: "use", path: flags.data_dir.clone(), error })?;
    // A forwarded call takes two files. The rest is for DNS and probes.
    let connections_max = (open_files::raise_limit() / 4).min(CONNECTIONS_MAX);
    let port = HttpPort::new(HttpConfig {
        memory: NodeMemory::new(MEMORY_BYTES),
        connections_max,
        calls_per_connection_max: 256,
        // No page has this origin, and an empty list would let all pages read.
        cors: vec!["none".into()],
        ..HttpConfig::default()
    });
    let checks = Checks::new(networks.clone());
    let host = HostAgent {
        members: Members::new(members, name.clone(), port.replies.clone()),
        identity: Identity { name, uuid, address, login },
        flags,
        networks,
        data_dir,
        port,
        has_certificate: tls.cert.is_some(),
        state: Mutex::new(State {
            settings: Settings::default(),
            definitions,
            checks,
            is_synced: false,
        }),
        membership: watch::Sender::new(Membership::Outside("no member has answered yet".into())),
        changing: Default::default(),
        beating: Default::default(),
        needs_sync: Default::default(),
        log_throttle: Default::default(),
    };
    host.load(files).map_err(CliError::Misuse)?;
    Ok(host)
}

async fn serve(host: Arc<HostAgent>) -> Result<(), CliError> {
    let (stop, hangups) =
        (Stop::listen()?, signal(SignalKind::hangup()).map_err(CliError::Runtime)?);
    let (http, dns) = (host.flags.listen, host.flags.listen_dns);
    let listener =
        ports::listen("programs", "listen", http, Families::Both).map_err(CliError::not_done)?;
    let listener =
        ClientListener::with_tls(listener, host.flags.acceptor().map_err(CliError::Misuse)?);
    let sockets = (dns.port() != 0)
        .then(|| Sockets::bind(dns, Families::Both))
        .transpose()
        .map_err(CliError::not_done)?;
    tracing::info!(node = %host.identity.name, address = %host.identity.address, %http, %dns, "the agent is listening");
    if !http.ip().is_loopback() {
        tracing::warn!(
            "other hosts can use the default token and register checks here; to stop that, give --listen 127.0.0.1:8500"
        );
    }
    host.update_probes();
    tasks::spawn("heartbeats", host.clone().hold_lease());
    tasks::spawn("sync", host.clone().keep_synced());
    tasks::spawn("reloads", reload_on(hangups, host.clone()));
    if let Some(manager) = ServiceManager::of_environment() {
        manager.tell("READY=1");
    }
    let dns_server = Server::caching(host.clone(), host.port.config.connections_max);
    let serving_dns = async {
        match sockets {
            Some(sockets) => dns_server.serve(sockets).await,
            None => std::future::pending().await,
        }
    };
    let router = HttpRouter {
        port: host.port.clone(),
        grpc: host.clone(),
        apis: Vec::new(),
        routes: Vec::new(),
        fallback: host.clone(),
    };
    tokio::select! {
        served = router.serve(listener, stopping(stop, host.clone())) => served.map_err(CliError::not_done)?,
        error = serving_dns => return Err(CliError::not_done(error)),
    }
    if !host.flags.leave_on_stop || !host.has_lease() {
        return Ok(());
    }
    let leaving = async {
        let _changing = host.changing.lock().await;
        host.leave(host.agent_token()).await.and_then(|response| json_of(&response))
    };
    let left = timeout(LEAVE_WITHIN, leaving)
        .await
        .unwrap_or_else(|_| Err("no member has answered".into()));
    left.map(drop)
        .map_err(|why| CliError::NotDone(format!("this host may still be in the catalog: {why}")))
}

async fn stopping(mut stop: Stop, host: Arc<HostAgent>) {
    let mut membership = host.membership.subscribe();
    let has_left = async { membership.wait_for(|it| *it == Membership::Left).await.is_ok() };
    tokio::select! {
        _ = stop.asked() => tracing::info!("told to stop"),
        _ = has_left => {}
    }
}

async fn reload_on(mut hangups: Signal, host: Arc<HostAgent>) {
    while hangups.recv().await.is_some() {
        let _changing = host.changing.lock().await;
        if let Err(why) = host.reload().await {
            tracing::error!("{why}");
        }
    }
}
