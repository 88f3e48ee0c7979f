//! A node from its start to its stop. `startup.rs` recovers its data, and `wiring.rs` starts its tasks.

mod error;
mod lease_reads;
mod startup;
mod wiring;

use std::io;
use std::pin::Pin;

use quorate_admin::spans::Exporter;
use quorate_api_redis::plugin::Standalone;
use quorate_loops::engines;
use quorate_members::drain;
use quorate_runtime::{Routes, open_files};
use quorate_storage::vfs::DiskVfs;
use tokio::task::JoinError as TaskError;
use tracing::{info, warn};

use crate::cluster_identity::StartCheck;
use crate::config::Config;
use crate::event_loops::EventLoopError;
use crate::keyspaces::Keyspaces;
use crate::lone_volume::LoneCheck;
use crate::node_identity;
use crate::ports::Ports;
use crate::standby::{self, Role, StandbyMember};
pub use error::ServerError;
use wiring::NodeTasks;

/// Runs one node until `shutdown` ends, or until it cannot go on.
///
/// Everything runs as tasks of the current runtime, which must have one thread (see [`quorate_runtime`]).
pub fn serve(config: Config, shutdown: impl Future<Output = ()> + 'static) -> Serving {
    boxed(config, None, Box::pin(shutdown))
}

/// Runs a node that stands in for a Redis server, as [`serve`] does.
pub fn serve_standalone(
    config: Config,
    standalone: Standalone,
    shutdown: impl Future<Output = ()> + 'static,
) -> Serving {
    boxed(config, Some(standalone), Box::pin(shutdown))
}

/// What [`serve`] returns.
pub type Serving = Pin<Box<dyn Future<Output = Result<(), ServerError>>>>;

/// An `async fn` is compiled by each crate that awaits it, with all that it awaits. Behind a box it is compiled here, once.
#[inline(never)]
fn boxed(
    config: Config,
    standalone: Option<Standalone>,
    shutdown: Pin<Box<dyn Future<Output = ()>>>,
) -> Serving {
    let refuse = |refusal: fn(String) -> ServerError| {
        Box::pin(std::future::ready(Err(refusal(config.data_dir.display().to_string()))))
    };
    if crate::rebuild::is_unfinished(&config.data_dir) {
        return refuse(ServerError::RecoveryUnfinished);
    }
    if crate::rebuild::is_superseded(&config.data_dir) {
        return refuse(ServerError::Superseded);
    }
    Box::pin(run(config, standalone, shutdown))
}

async fn run(
    mut config: Config,
    standalone: Option<Standalone>,
    mut shutdown: Pin<Box<dyn Future<Output = ()>>>,
) -> Result<(), ServerError> {
    config.warnings.iter().for_each(|warning| warn!("{warning}"));
    let member = match standby::prepare(&mut config, &mut shutdown).await? {
        Role::Ordinary => None,
        Role::Member(member) => Some(member),
        Role::Promoted => return Err(ServerError::RoleChanged("is promoted")),
        Role::Stopped => return Ok(()),
    };
    let outcome = Box::pin(run_node(config, standalone, shutdown, member.as_deref())).await;
    match (outcome, member) {
        (Err(error @ (ServerError::RoleChanged(_) | ServerError::MustStartAgain)), _) => Err(error),
        // The other members refuse this one if they were promoted first.
        (Err(_), Some(member)) if member.finds_promotion().await => Err(standby::BEING_PROMOTED),
        (outcome, _) => outcome,
    }
}

async fn run_node(
    mut config: Config,
    standalone: Option<Standalone>,
    mut shutdown: Pin<Box<dyn Future<Output = ()>>>,
    member: Option<&StandbyMember>,
) -> Result<(), ServerError> {
    let files_max = open_files::raise_limit();
    config.behaviours.apply_to_tls();
    let mut keyspaces = Keyspaces::new(config.keyspaces.clone(), standalone)?;
    let mut ports = Ports::open(&mut config, &mut keyspaces)?;
    let routes = Routes::new(ports.dialer.clone());

    let (vfs, was_there) = (DiskVfs, config.data_dir.exists());
    let node_identity = tokio::select! {
        // If the node need not ask others, a shutdown must not prevent the report of a wrong directory.
        biased;
        node_identity = node_identity::find(&config, &routes, &vfs) => node_identity?,
        // It was still looking for a member to join.
        () = &mut shutdown => return Ok(()),
    };
    let mut data_dir = startup::open_data_dir(&config, &node_identity, was_there)?;
    member.map_or(Ok(()), StandbyMember::take_inherited)?;
    tokio::select! {
        biased;
        kept = lease_reads::keep_promises(&config) => kept?,
        () = &mut shutdown => return Ok(()),
    }

    // The exporter is dropped after all that records spans, and sends the last ones then.
    let exporter =
        config.spans.as_ref().map(|it| Exporter::start(it, &config.name, node_identity.node()));
    let exporter = exporter.transpose().map_err(ServerError::Exporter)?;
    let spans = exporter.as_ref().map(|exporter| exporter.spans().clone());
    let (driver, mut threads, mut started) = startup::start(
        &config,
        &mut keyspaces,
        &node_identity,
        &mut data_dir,
        (std::mem::take(&mut ports.peers), routes.clone()),
        spans,
        files_max,
    )?;
    let check = StartCheck::new(started.client.local(), driver.node(), data_dir.path(), &routes);
    let verdict = check.run(&mut started.peer_calls, &started.enquiries).await;
    verdict.map_err(|refusal| ServerError::refused(&config, refusal))?;
    let mut lone =
        LoneCheck::new(&config, &node_identity.identity, driver.node(), started.client.local());
    lone.ask().await?;
    let (local, loop_failed) =
        (started.client.local(), threads.run(started.client.clone(), &mut data_dir));
    // The handlers of peer calls end with the last such handle. A node without a peer port needs them too, for its own calls.
    let _own_calls = started.enquiries.clone();
    let tasks = wiring::start(&config, keyspaces, &node_identity, started, &mut ports)
        .map_err(EventLoopError::Io)?;
    let removed = tasks.maintenance.run();
    let role_changed = standby::await_change(&config, &local, tasks.users, member);
    let NodeTasks { mut listeners, last_save, stop, wrong_guess, refused, manager, .. } = tasks;

    let mut end = End::Asked;
    let run = driver.run(Box::pin(async {
        tokio::select! {
            () = &mut shutdown => {}
            () = removed => end = End::Removed,
            () = wrong_guess => end = End::WrongGuess,
            change = role_changed => end = End::Refused(change),
            refusal = refused => end = End::Refused(ServerError::refused(&config, refusal)),
            error = lone.watch() => end = End::Refused(error),
            error = loop_failed => end = End::LoopFailed(error),
            // A listener ends before it is told to only if its port is lost.
            Some(ended) = listeners.join_next() => end = End::Lost(ended),
        }
        // A service manager would end a process that goes on after this message.
        let goes_on = matches!(end, End::WrongGuess | End::Refused(ServerError::RoleChanged(_)));
        if let Some(manager) = manager.filter(|_| !goes_on) {
            manager.tell("STOPPING=1");
        }
        if matches!(end, End::Asked) {
            last_save.await;
        }
        drop(stop);
        // Answers first, then the log: requests in flight get a moment to finish while the node still runs. At a removed
        // member they can't, and clients are not to wait for them.
        if !matches!(end, End::Removed | End::Refused(_)) {
            let are_clients_gone = || {
                while listeners.try_join_next().is_some() {}
                listeners.is_empty()
            };
            drain::run(&local, are_clients_gone).await;
        }
    }));
    let node = run.await?;
    while listeners.join_next().await.is_some() {}
    let loops_stopped = threads.stop();
    engines::close(node);
    why_it_ended(&config, end).and(loops_stopped)?;
    info!(name = config.name, "node stopped");
    Ok(())
}

/// Why a node stops in good order.
enum End {
    /// It was asked to.
    Asked,
    /// It is no member any more.
    Removed,
    /// It has the disk of another cluster, or leaves its cluster for a new one.
    Refused(ServerError),
    /// It has not started with the behaviours that its cluster keeps.
    WrongGuess,
    /// A listener ended before it was told to.
    Lost(Result<io::Result<()>, TaskError>),
    /// Another event loop cannot go on.
    LoopFailed(ServerError),
}

/// The result of a node's run for its caller. A node that can serve no requests any more, or that was removed, must not look
/// like one that was stopped.
fn why_it_ended(config: &Config, end: End) -> Result<(), ServerError> {
    match end {
        End::Asked => Ok(()),
        End::WrongGuess => Err(ServerError::MustStartAgain),
        End::Refused(error) | End::LoopFailed(error) => Err(error),
        End::Removed => Err(ServerError::Removed {
            name: config.name.clone(),
            data_dir: config.data_dir.display().to_string(),
            peer_url: config.peer_url.to_string(),
        }),
        End::Lost(Ok(outcome)) => outcome.map_err(|error| match error.downcast() {
            Ok(unfit) => ServerError::Unfit(unfit),
            Err(error) => ServerError::PortLost(quorate_api_etcd::Error::Accept(error)),
        }),
        End::Lost(Err(failed)) => match failed.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_cancelled) => Ok(()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_client_port_is_lost_does_not_pass_for_one_that_was_stopped() {
        let lost = io::Error::other("the port is gone");
        let config = Config::from_settings(crate::Settings::default()).unwrap();
        let said =
            why_it_ended(&config, End::Lost(Ok(Err(lost)))).expect_err("it was lost").to_string();
        assert!(said.contains("the port is gone"), "{said}");
        assert!(
            why_it_ended(&config, End::Asked).is_ok(),
            "a node that was told to stop has done its work"
        );
    }
}
