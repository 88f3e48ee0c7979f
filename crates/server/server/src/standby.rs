//! A member of a standby, from its start until its promotion. `docs/internals/standby.md` has the design.
//!
//! The member runs no Raft, and talks to no peer. One thread [follows the archive](follower). The node's own thread answers
//! probes, and writes the member's report to the archive.

mod folder;
mod follower;

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use quorate_admin::service_manager::ServiceManager;
use quorate_archive::{ArchiveError, ObjectStore, StandbyReport, Standbys, StoreError};
use quorate_core::lock;
use quorate_frontend::clock;
use quorate_frontend::ports::{ClientTls, PortError, listen_and_note};
use quorate_http::HttpConfig;
use quorate_storage::data_dir::{self, DataDirError, Origin};
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::config::{ClusterState, Config, StandbyConfig};
use crate::restore::RestoreError;
pub use folder::StandbyFolder;
use follower::Follower;

/// A report is written soon after each change, and at least so often.
const REPORT_EVERY: Duration = Duration::from_secs(10);
const CHANGE_CHECK_EVERY: Duration = Duration::from_millis(200);
/// Only probes and scrapers use the ports.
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
    /// The states cannot be written.
    #[error(transparent)]
    States(#[from] RestoreError),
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

/// How a node's time as a member of a standby has ended.
pub(crate) enum StandbyEnd {
    /// It is none, and starts as usual.
    NoStandby,
    /// Its disk is empty, and its standby was promoted earlier. It joins that cluster.
    Missed,
    /// Its data directory is now that of the new cluster.
    Promoted,
    /// It was told to stop.
    Stopped,
}

/// Follows the archive that the flags name, if the node is a member of a standby.
pub(crate) async fn run(
    config: &Config,
    shutdown: &mut Pin<Box<dyn Future<Output = ()>>>,
) -> Result<StandbyEnd, StandbyError> {
    let Some(standby) = standby_of(config)? else { return Ok(StandbyEnd::NoStandby) };
    let standbys = Standbys(open_store(config, &standby.url)?);
    let report = Arc::new(Mutex::new(StandbyReport {
        standby_id: config.cluster.0,
        standby: config.token.clone(),
        members: config.members.len() as u64,
        member_id: config.node.0,
        member: config.name.clone(),
        url: standby.url.clone(),
        delay_ms: standby.delay_ms,
        ..StandbyReport::default()
    }));
    let (stop, mut tasks) = (watch::Sender::new(()), JoinSet::new());
    serve_probes(config, &report, &stop, &mut tasks)?;
    let (sender, followed) = oneshot::channel();
    let (own_config, own_standby, own_report) = (config.clone(), standby.clone(), report.clone());
    // All that the thread writes survives a crash, so a stop does not wait for it.
    thread::Builder::new().name("standby".into()).spawn(move || {
        drop(sender.send(Follower::run(&own_config, &own_standby, &own_report)));
    })?;
    let manager = async {
        match ServiceManager::of_environment() {
            Some(manager) => manager.attend_standby().await,
            None => std::future::pending().await,
        }
    };
    let end = tokio::select! {
        () = shutdown => Ok(StandbyEnd::Stopped),
        end = followed => end.unwrap_or_else(|_| Err(io::Error::other("its thread has panicked").into())),
        () = keep_reporting(&standbys, &report) => Ok(StandbyEnd::Stopped),
        () = manager => Ok(StandbyEnd::Stopped),
    }?;
    if matches!(end, StandbyEnd::Promoted) {
        let last = lock(&report).clone();
        if let Err(error) = write_report(&standbys, last).await {
            warn!(%error, "cannot report the promotion to the archive");
        }
    }
    drop(stop);
    tasks.join_all().await;
    Ok(end)
}

/// The archive that the node is to follow, by its flags and its data directory.
fn standby_of(config: &Config) -> Result<Option<&StandbyConfig>, StandbyError> {
    let (path, is_standby) =
        (config.data_dir.display(), StandbyFolder::of(&config.data_dir).exists());
    let Some(standby) = &config.standby else {
        return match is_standby
            && !matches!(data_dir::identity_at(&DiskVfs, &config.data_dir), Ok(Some(_)))
        {
            true => Err(StandbyError::Refused(format!(
                "{path} belongs to a standby that was not promoted; start the node with --standby-of, or empty the directory"
            ))),
            false => Ok(None),
        };
    };
    let origin = match data_dir::identity_at(&DiskVfs, &config.data_dir) {
        Err(DataDirError::RestoreUnfinished { .. }) => return Ok(Some(standby)),
        identity => identity?.map(|it| it.origin),
    };
    match origin {
        Some(_) if is_standby => StandbyFolder::of(&config.data_dir).delete_copies()?,
        None if config.cluster_state == ClusterState::New => return Ok(Some(standby)),
        // All members of a promoted cluster may have the same flags, also those that join later.
        None | Some(Origin::Joined) => {
            warn!(
                "--standby-of has no effect on a node that joins a cluster; a standby needs an empty directory"
            );
        }
        Some(Origin::Founded | Origin::Restored) => {
            return Err(StandbyError::Refused(format!(
                "--standby-of needs an empty data directory, but {path} has the data of a cluster; move that data away"
            )));
        }
    }
    Ok(None)
}

/// Each thread opens a store of its own, because the connections of a store belong to one runtime.
fn open_store(config: &Config, url: &str) -> Result<Arc<dyn ObjectStore>, ArchiveError> {
    let opener = config.stores.as_ref();
    Ok(opener.ok_or_else(|| StoreError::Invalid("this program has no stores".into()))?.open(url)?)
}

fn serve_probes(
    config: &Config,
    report: &Arc<Mutex<StandbyReport>>,
    stop: &watch::Sender<()>,
    tasks: &mut JoinSet<io::Result<()>>,
) -> Result<(), PortError> {
    let http = HttpConfig {
        connections_max: CONNECTIONS_MAX,
        host_whitelist: config.host_whitelist.clone(),
        cors: config.cors.clone(),
        ..HttpConfig::default()
    };
    let router = quorate_admin_service::standby::router(http, report.clone());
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
    info!(name = config.name, standby = config.token, "this node is a member of a standby");
    Ok(())
}

/// It never returns.
async fn keep_reporting(standbys: &Standbys, report: &Mutex<StandbyReport>) {
    let (mut written, mut has_failed) = (None::<(StandbyReport, tokio::time::Instant)>, false);
    loop {
        tokio::time::sleep(CHANGE_CHECK_EVERY).await;
        let present = lock(report).clone();
        // A wrong URL must get no objects.
        if present.timeline == 0
            || written.as_ref().is_some_and(|it| it.0 == present && it.1.elapsed() < REPORT_EVERY)
        {
            continue;
        }
        let outcome = write_report(standbys, present.clone()).await;
        if let Some(error) = outcome.as_ref().err().filter(|_| !has_failed) {
            warn!(%error, "cannot write to the archive, so `quorate standby` does not see this node");
        }
        (written, has_failed) = (Some((present, tokio::time::Instant::now())), outcome.is_err());
    }
}

async fn write_report(standbys: &Standbys, report: StandbyReport) -> Result<(), ArchiveError> {
    // A node that is promoted without its store must not wait for that store.
    let limit = if report.promoted_by == Some(0) { CHANGE_CHECK_EVERY } else { REPORT_EVERY };
    let report = StandbyReport { written_ms: clock::read().system.0, ..report };
    let written = tokio::time::timeout(limit, standbys.report(&report)).await;
    written.map_err(|_| StoreError::Unavailable("it does not answer".into()))?
}
