//! `quorate serve`: one node, in the foreground.
//!
//! Open first: [`Settings`] for the flags, [`flags`] for the sources of their values, and [`foreign`] for etcd's settings.

pub(crate) mod flags;
pub(crate) mod foreign;
pub(crate) mod logging;
#[cfg(test)]
mod page;
pub(crate) mod redis_server;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::{ArgAction, Args};
use quorate_runtime::run_as_task;
use quorate_server::{Config, ConfigError, ServerError, Settings};
use tokio::runtime::{LocalOptions, LocalRuntime};
use tokio::signal::unix::{SignalKind, signal};

use crate::error::CliError;
use foreign::ForeignFlags;
use logging::LogArgs;

/// Run one node of a cluster
///
/// Flags are named and written as etcd's are; docs/reference/flags.md tells where they differ. Each can also be set by an
/// environment variable (QUORATE_ or ETCD_ and its name) or in a file; a flag wins over a variable, and a variable over the file.
#[derive(Debug, Args)]
#[command(after_help = "Example, the first of three nodes:\n  \
quorate serve --name n1 --data-dir n1 --listen-client-urls http://10.0.0.1:2379 \\\n    \
--listen-peer-urls http://10.0.0.1:2380 \\\n    \
--initial-cluster n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380")]
#[command(mut_args = quorate_server::keyspaces::help_order())]
pub(crate) struct ServeArgs {
    /// A file with the same names as keys, in TOML or in etcd's YAML
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG")]
    config: Option<PathBuf>,

    /// The same, under etcd's name
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG_FILE", conflicts_with = "config")]
    config_file: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) settings: Settings,

    /// Make this node the only member of a new cluster, as `quorate recover --yes` does; for a majority that is lost for good
    #[arg(long, env = "QUORATE_FORCE_NEW_CLUSTER", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    force_new_cluster: bool,

    #[command(flatten)]
    log: LogArgs,

    #[command(flatten)]
    _foreign: ForeignFlags,

    /// Stop when the standard input ends: how the nodes of `quorate up` end with it, however it ends
    #[arg(long, hide = true)]
    exit_with_stdin: bool,

    /// Run with this deliberate bug, for `quorate torture`; only a build with the feature `mutants` can
    #[arg(long, hide = true, value_name = "NAME")]
    mutant: Option<String>,

    /// Where the flags come from.
    #[arg(skip)]
    pub(crate) sources: flags::Sources,

    /// Warnings about variables, and keys of the file, that have no effect.
    #[arg(skip)]
    pub(crate) warnings: Vec<String>,

    #[arg(skip)]
    purpose: Purpose,
}

/// Why the flags are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A node is to start.
    #[default]
    Start,
    /// They are only checked.
    Check { reads_variables: bool },
}

impl ServeArgs {
    /// Checks settings. An error names the variable or the file that is to blame.
    pub(crate) fn config(&self, settings: Settings) -> Result<Config, CliError> {
        let checked = match self.purpose {
            Purpose::Start => Config::for_start(settings, &|| {
                self.log.start().map_err(|error| error.to_string())?;
                let told = told_to_stop(self.exit_with_stdin);
                Ok(Box::pin(told.map_err(|error| CliError::Runtime(error).to_string())?))
            }),
            Purpose::Check { reads_variables } => Config::for_check(settings, reads_variables),
        };
        let mut config = checked.map_err(|error| match error {
            ConfigError::Refused(lines) => CliError::Misuse(lines),
            ConfigError::CannotWait(why) => CliError::NotDone(why),
            // The node has written nothing, so nothing is left to do.
            ConfigError::Stopped => {
                quorate_runtime::log_output::flush_all();
                std::process::exit(0)
            }
            error => {
                let blamed = self.sources.blame(&error.to_string());
                blamed.map_or_else(|| CliError::misuse(error), CliError::Misuse)
            }
        })?;
        config.version = crate::version::own();
        config.stores = Some(std::sync::Arc::new(quorate_bucket::Opener));
        if let Some(name) = &self.mutant {
            config.mutants = quorate_server::mutant(name).map_err(CliError::Misuse)?;
            config.warnings.push(format!("this node has the deliberate bug {name}; it loses data"));
        }
        config.warnings.extend(self.warnings.iter().cloned());
        Ok(config)
    }
}

/// Gives way to the event loop, on a thread for blocking work. Many clients may ask for long answers at the same time, and as
/// many threads read them from the store. With the same priority, the event loop would have to wait for all of them.
fn yield_to_event_loop() {
    /// Each step is about a quarter less time where there is too little for all.
    const NICER_BY: i32 = 10;
    // Elsewhere this is about the whole process. If it fails, long answers only take more from the others.
    if cfg!(target_os = "linux") {
        let _ = rustix::process::nice(NICER_BY);
    }
}

/// Runs a node until it stops. An error goes to the log, once that has started.
pub(crate) fn run(args: ServeArgs) -> Result<ExitCode, CliError> {
    let config = args.config(args.settings.clone())?;
    let is_seen = args.log.start()?;
    quorate_allocator::return_freed_memory(
        config.memory_bytes,
        quorate_frontend::process_stats::resident_bytes,
    );
    quorate_frontend::process_stats::return_freed_memory_by(quorate_allocator::purge);
    let runtime = event_loop(yield_to_event_loop)?;
    let (force_new_cluster, exit_with_stdin) = (args.force_new_cluster, args.exit_with_stdin);
    let outcome = run_as_task(&runtime, async move {
        quorate_server::ownership::check(&config, &[]).map_err(CliError::not_done)?;
        if force_new_cluster {
            crate::recover::force_new_cluster(&config.data_dir)?;
        }
        let told_to_stop = told_to_stop(exit_with_stdin).map_err(CliError::Runtime)?;
        match quorate_server::serve(config, told_to_stop).await {
            Err(why @ (ServerError::MustStartAgain | ServerError::RoleChanged(_))) => {
                Err(start_again(&why))
            }
            outcome => outcome.map_err(CliError::not_done),
        }
    });
    // Whatever is still running holds nothing that must be kept: what was acknowledged is on the disk.
    runtime.shutdown_background();
    let Err(error) = outcome else { return Ok(ExitCode::SUCCESS) };
    tracing::error!("{error}");
    if is_seen { Ok(ExitCode::from(error.exit_code())) } else { Err(error) }
}

/// Replaces the process with a new start of the same command. It returns only if that fails.
fn start_again(why: &ServerError) -> CliError {
    tracing::info!("{why}; starting again");
    quorate_runtime::log_output::flush_all();
    let mut words = std::env::args_os();
    let error = match std::env::current_exe() {
        Ok(program) => {
            Command::new(program).arg0(words.next().unwrap_or_default()).args(words).exec()
        }
        Err(error) => error,
    };
    CliError::NotDone(format!("{why}; start it again, because it cannot do so itself: {error}"))
}

/// One thread: what a node does for a request is less than handing it to another thread would cost.
fn event_loop(on_thread_start: fn()) -> Result<LocalRuntime, CliError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_start(on_thread_start)
        .thread_keep_alive(quorate_server::IDLE_THREAD_ENDS_AFTER)
        .build_local(LocalOptions::default())
        .map_err(CliError::Runtime)
}

/// Ends when the process is asked to stop: by Ctrl-C, by SIGTERM, or by the end of its standard input.
/// A node outlives its terminal, and ignores the SIGHUP of a log rotation.
fn told_to_stop(exit_with_stdin: bool) -> std::io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let (parent_lives, parent_ended) = tokio::sync::oneshot::channel::<()>();
    if exit_with_stdin {
        // A thread of its own, as a read of the standard input cannot be cancelled.
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
            drop(parent_lives);
        });
    } else {
        // Nothing watches the standard input, so its end must never be reported.
        std::mem::forget(parent_lives);
    }
    let hangups = async move {
        while hangup.recv().await.is_some() {
            tracing::info!("SIGHUP has no effect; SIGTERM stops the node");
        }
        std::future::pending().await
    };
    Ok(async move {
        tokio::select! {
            () = hangups => {}
            _ = interrupt.recv() => tracing::info!("interrupted"),
            _ = terminate.recv() => tracing::info!("told to stop"),
            _ = parent_ended => tracing::info!("the standard input ended, and so does this node"),
        }
    })
}
