//! A node's way into a standby and out of it. `docs/internals/standby.md` has the design.
//!
//! A member of a standby runs an ordinary node in a folder of its data directory (`folder.rs`). A thread
//! follows the archive (`follower.rs`), and feeds that node (`feeder.rs`).
//! Each change of the member's role is first written to the folder. The process then starts again, and
//! converts the data before any node runs (`transition.rs`).

mod feeder;
mod folder;
mod follower;
mod guests;
mod reading;
mod transition;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use quorate_access::AuthCache;
use quorate_admin::service_manager::ServiceManager;
use quorate_archive::{
    ArchiveError, ArchiveTail, OwnReport, StandbyRecord, StandbyReport, StandbyStep, Standbys,
    StoreError, await_succession,
};
use quorate_core::lock;
use quorate_duties::LocalNode;
use quorate_engine::EngineError;
use quorate_frontend::clock;
use quorate_frontend::ports::{ClientTls, PortError, listen_and_note};
use quorate_http::HttpConfig;
use quorate_storage::data_dir::{DataDirError, Restoring};
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::config::{ClusterState, Config};
use crate::node::ServerError;
use crate::restore::RestoreError;
pub use folder::StandbyFolder;
use follower::Follower;
pub(crate) use guests::ShardResources;
use reading::open_store;
use transition::Prepared;

pub(crate) const BEING_PROMOTED: ServerError = ServerError::RoleChanged("is being promoted");

/// A report is written soon after each change, and at least so often.
const REPORT_EVERY: Duration = Duration::from_secs(10);
const CHANGE_CHECK_EVERY: Duration = Duration::from_millis(200);
/// Only probes use the ports while no node runs.
const CONNECTIONS_MAX: usize = 256;

/// Why a node cannot be a member of a standby, or cannot follow the archive at present.
#[derive(Debug, Error)]
pub enum StandbyError {
    /// The flags do not fit the data directory.
    #[error("{0}")]
    Refused(String),
    /// The archive cannot be read.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// A state cannot be read or written.
    #[error(transparent)]
    State(#[from] EngineError),
    /// The data cannot be converted.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A port cannot be opened.
    #[error(transparent)]
    Port(#[from] PortError),
    /// The system has refused something else.
    #[error("cannot run as a standby: {0}")]
    Io(#[from] io::Error),
}

/// How a process goes on after [`prepare`].
pub(crate) enum Role {
    /// It runs a node of an ordinary cluster.
    Ordinary,
    /// It runs the node of a standby's member.
    Member(Box<StandbyMember>),
    /// Its data directory is now that of the promoted cluster.
    Promoted,
    /// It was told to stop.
    Stopped,
}

/// A member of a standby whose node is about to run, or runs.
pub(crate) struct StandbyMember {
    /// The settings, with the whole data directory.
    config: Config,
    folder: StandbyFolder,
    record: StandbyRecord,
    /// Keeps other processes out of the data directory, and keeps an ordinary node from starting with it.
    _lock: Restoring<DiskVfs>,
}

/// Finishes a change of the node's role, if one has begun. `config` then has the settings for the node that is to run.
pub(crate) async fn prepare(
    config: &mut Config,
    shutdown: &mut Pin<Box<dyn Future<Output = ()>>>,
) -> Result<Role, StandbyError> {
    if !transition::is_member(config)? {
        config.standby.url.clear();
        return Ok(Role::Ordinary);
    }
    let (stop, mut probes) = (watch::Sender::new(()), JoinSet::new());
    serve_probes(config, &stop, &mut probes)?;
    let own = config.clone();
    let manager = async {
        match ServiceManager::of_environment() {
            Some(manager) => manager.attend_standby().await,
            None => std::future::pending().await,
        }
    };
    let prepared = tokio::select! {
        () = shutdown => None,
        prepared = on_thread(move || transition::prepare(own)) => Some(prepared?),
        () = manager => None,
    };
    drop(stop);
    probes.join_all().await;
    Ok(match prepared {
        None => Role::Stopped,
        Some(Prepared::Promoted) => Role::Promoted,
        Some(Prepared::Missed) => {
            (config.cluster_state, config.standby.url) = (ClusterState::Existing, String::new());
            Role::Ordinary
        }
        Some(Prepared::Member(member)) => {
            info!(name = config.name, standby = config.token, "this node is a member of a standby");
            // Its own log is tiny, and the promoted cluster begins a new one.
            (config.data_dir, config.wal_dir) = (member.folder.node(), None);
            config.cluster_state = ClusterState::New;
            Role::Member(member)
        }
    })
}

/// Ends when a running node's role has changed, with the reason to start again or to stop. A member follows meanwhile.
pub(crate) async fn await_change(
    config: &Config,
    node: &LocalNode,
    users: Arc<AuthCache>,
    member: Option<&StandbyMember>,
) -> ServerError {
    let changed = match member {
        Some(member) => member.follow(node, users).await,
        None => {
            let succession = await_succession(node.clone()).await;
            let written = StandbyFolder::of(&config.data_dir).begin_succession(&succession);
            written
                .map(|()| ServerError::RoleChanged("becomes a member of a standby"))
                .map_err(Into::into)
        }
    };
    changed.unwrap_or_else(ServerError::from)
}

impl StandbyMember {
    /// Gives the node's data directory the states that were left from the member's time in the source.
    pub(crate) fn take_inherited(&self) -> Result<(), StandbyError> {
        Ok(self.folder.take_inherited()?)
    }

    /// Asks the store once whether the standby is promoted, and notes that in the folder.
    pub(crate) async fn finds_promotion(&self) -> bool {
        let (Ok(store), Ok(Some(record))) =
            (open_store(&self.config, &self.config.standby.url), self.folder.record())
        else {
            return false;
        };
        let mut tail = ArchiveTail::new(store, 0);
        match tokio::time::timeout(REPORT_EVERY, tail.step(&record, clock::read().system.0)).await {
            Ok(Ok(StandbyStep::Promote(promotion))) => {
                self.folder.set_promotion(&promotion).is_ok()
            }
            _ => false,
        }
    }

    async fn follow(
        &self,
        node: &LocalNode,
        users: Arc<AuthCache>,
    ) -> Result<ServerError, StandbyError> {
        let (standbys, report) = (
            Standbys(open_store(&self.config, &self.config.standby.url)?),
            node.state::<OwnReport>(),
        );
        *lock(&report.0) = first_report(&self.config, &self.record);
        let (config, record, node) = (self.config.clone(), self.record.clone(), node.clone());
        tokio::select! {
            changed = on_thread(move || Follower::run(&config, &node, &users, record)) => changed.map(ServerError::RoleChanged),
            never = keep_reporting(&standbys, &report) => match never {},
        }
    }
}

/// All that such a thread writes survives a crash, so a stop does not wait for it.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StandbyError> + Send + 'static,
) -> Result<T, StandbyError> {
    let (sender, outcome) = oneshot::channel();
    thread::Builder::new().name("standby".into()).spawn(move || drop(sender.send(work())))?;
    outcome.await.unwrap_or_else(|_| Err(io::Error::other("its thread has panicked").into()))
}

fn serve_probes(
    config: &Config,
    stop: &watch::Sender<()>,
    tasks: &mut JoinSet<io::Result<()>>,
) -> Result<(), PortError> {
    let router = quorate_admin_service::standby::router(HttpConfig {
        connections_max: CONNECTIONS_MAX,
        host_whitelist: config.host_whitelist.clone(),
        cors: config.cors.clone(),
        ..HttpConfig::default()
    });
    let clients =
        listen_and_note("clients", "listen-client-urls", &mut config.listen_client.clone())?;
    let metrics =
        listen_and_note("metrics", "listen-metrics-urls", &mut config.listen_metrics.clone())?;
    let (tls, client_ports) = (ClientTls::load(&config.client_tls)?, clients.len());
    for (place, (listener, is_tls)) in clients.into_iter().chain(metrics).enumerate() {
        let (listener, mut stopping) = (tls.listener((listener.into(), is_tls)), stop.subscribe());
        let stopping = async move { _ = stopping.changed().await };
        tasks.spawn(match place < client_ports {
            true => router.serve(listener, stopping),
            false => router.serve_metrics(listener, stopping),
        });
    }
    Ok(())
}

/// The report of a member that has no point in this process.
fn first_report(config: &Config, record: &StandbyRecord) -> StandbyReport {
    StandbyReport {
        standby_id: config.cluster.0,
        standby: config.token.clone(),
        members: config.members.len() as u64,
        member_id: config.node.0,
        member: config.name.clone(),
        url: config.standby.url.clone(),
        delay_ms: config.standby.delay_ms,
        timeline: record.timeline,
        ..StandbyReport::default()
    }
}

async fn keep_reporting(standbys: &Standbys, report: &OwnReport) -> std::convert::Infallible {
    let (mut written, mut has_failed) = (None::<(StandbyReport, tokio::time::Instant)>, false);
    loop {
        tokio::time::sleep(CHANGE_CHECK_EVERY).await;
        let present = lock(&report.0).clone();
        if written.as_ref().is_some_and(|it| it.0 == present && it.1.elapsed() < REPORT_EVERY) {
            continue;
        }
        let outcome = write_report(standbys, present.clone(), REPORT_EVERY).await;
        if let Some(error) = outcome.as_ref().err().filter(|_| !has_failed) {
            warn!(%error, "cannot write to the archive, so `quorate standby` does not see this node");
        }
        (written, has_failed) = (Some((present, tokio::time::Instant::now())), outcome.is_err());
    }
}

async fn write_report(
    standbys: &Standbys,
    report: StandbyReport,
    within: Duration,
) -> Result<(), ArchiveError> {
    let report = StandbyReport { written_ms: clock::read().system.0, ..report };
    let written = tokio::time::timeout(within, standbys.report(&report)).await;
    written.map_err(|_| StoreError::Unavailable("it does not answer".into()))?
}
