//! The program under the name `redis-server` or `valkey-server`: one node with the command line and the `redis.conf` of Redis.
//!
//! | module | what it does |
//! |---|---|
//! | [`arguments`] | turns the command line and the files into directives |
//! | [`options`] | checks the directives, and gives each its verdict |
//! | [`node`] | makes a node's configuration of them, and of the variables `QUORATE_…` |
//! | [`old_data`] | loads the `dump.rdb` in `dir`, or refuses to start beside data of Redis |
//! | [`daemon`] | `daemonize` and `pidfile` |

mod arguments;
mod daemon;
mod node;
mod old_data;
mod options;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::path::PathBuf;
use std::process::ExitCode;

use quorate_api_redis::plugin::StandaloneEvent;
use quorate_server::ServerError;
use tokio::sync::mpsc;

use super::{Purpose, event_loop, run_as_task, start_again, told_to_stop, yield_to_event_loop};
use crate::config::Report;
use crate::error::CliError;
use crate::{print, quoting};
use daemon::{Parent, PidFile};
use node::Node;
use options::Options;

const USAGE: &str = "[/path/to/redis.conf] [--NAME VALUE ...] [-]

Runs one node of Quorate with the settings of Redis or Valkey. The command line wins over the file, and - reads more settings
from the standard input. The data is in the folder redis.quorate of --dir. Variables QUORATE_... set the flags of `quorate serve`.
QUORATE_REQUIREPASS or QUORATE_REQUIREPASS_FILE sets the password. See docs/redis/operators.md.

  redis-server --port 7777 --dir /var/lib/redis --requirepass secret
  redis-server /etc/redis/redis.conf --maxmemory 2gb
";

/// The name of Redis or Valkey that this program was started under.
pub(crate) fn called_as() -> Option<&'static str> {
    ["redis-server", "valkey-server"].into_iter().find(|name| crate::is_called(name))
}

/// Runs the server until it stops. `words` are the command line without the program.
pub(crate) fn run(name: &str, words: Vec<OsString>) -> Result<ExitCode, CliError> {
    match words.first().and_then(|word| word.to_str()) {
        Some("-v" | "--version") => print(&format!(
            "Redis server v={} quorate={} bits={}\n",
            quorate_api_redis::REDIS_VERSION,
            env!("CARGO_PKG_VERSION"),
            usize::BITS
        )),
        Some("-h" | "--help") => print(&format!("Usage: {name} {USAGE}")),
        _ => {
            let parent = Parent::of_this_process();
            let outcome = start(name, &words, parent.clone());
            if let (Err(error), Some(parent)) = (&outcome, parent) {
                parent.tell(error.exit_code(), &error.to_string());
            }
            return outcome;
        }
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Checks a command line as a start does, and fills the report as far as it gets.
pub(crate) fn check(
    words: &[OsString],
    purpose: Purpose,
    report: &mut Report,
) -> Result<(), CliError> {
    let options = Options::of(arguments::read(words, working_dir()?).map_err(CliError::Misuse)?);
    report.review = options.review.clone();
    // A wrong directive would cause further errors.
    if options.review.refusal().is_none() {
        let config = Node::new(options, &*node::flags_of_variables(purpose)?)?.config;
        *report = Report { review: config.review, warnings: config.warnings };
    }
    Ok(())
}

fn working_dir() -> Result<PathBuf, CliError> {
    std::env::current_dir().map_err(|error| CliError::File {
        action: "use",
        path: ".".into(),
        error,
    })
}

fn start(name: &str, words: &[OsString], parent: Option<Parent>) -> Result<ExitCode, CliError> {
    let input = arguments::read(words, working_dir()?).map_err(CliError::Misuse)?;
    let is_repeatable = input.is_repeatable;
    let mut options = Options::of(input);
    if let Some(why) = options.review.refusal() {
        return Err(CliError::Misuse(why));
    }
    if options.runs_in_background() && parent.is_none() {
        if !is_repeatable {
            let why = "daemonize: the configuration must be in a file, and cannot come from a pipe";
            return Err(CliError::Misuse(why.into()));
        }
        return daemon::spawn(name, words);
    }
    let mut args = node::flags_of_variables(Purpose::Start)?;
    let started_in = is_repeatable.then(working_dir).transpose()?;
    let dir = options.dir.clone();
    std::env::set_current_dir(&dir).map_err(|error| CliError::File {
        action: "use the dir",
        path: dir.clone(),
        error,
    })?;
    options.dir = working_dir().unwrap_or(dir);
    args.log.follow_redis(options.log_filter(), options.log_file.clone(), &args.sources);
    let node = Node::new(options, &args)?;
    args.log.start()?;
    quorate_allocator::return_freed_memory(
        node.config.memory_bytes,
        quorate_frontend::process_stats::resident_bytes,
    );
    quorate_frontend::process_stats::return_freed_memory_by(quorate_allocator::purge);
    let outcome =
        lock_dir().and_then(|_lock| serve(node, args.force_new_cluster, parent, started_in));
    outcome.inspect_err(|error| tracing::error!("{error}")).map(|()| ExitCode::SUCCESS)
}

/// Keeps a second server out of the working directory, also while there is no data directory yet. Some file systems cannot lock
/// a directory; the data directory has a lock of its own.
fn lock_dir() -> Result<Option<File>, CliError> {
    let Ok(dir) = File::open(".") else { return Ok(None) };
    if let Err(TryLockError::WouldBlock) = dir.try_lock() {
        let dir = quoting::path(std::env::current_dir().unwrap_or_default());
        return Err(CliError::NotDone(format!(
            "another server uses {dir}; give each its own --dir"
        )));
    }
    Ok(Some(dir))
}

/// `started_in` is the directory in which the command line can be repeated, unless the configuration came from a pipe.
fn serve(
    node: Node,
    force_new_cluster: bool,
    parent: Option<Parent>,
    started_in: Option<PathBuf>,
) -> Result<(), CliError> {
    let dir = &node.options.dir;
    let beside = [dir.clone(), dir.join(node::ADMIN_SOCKET), dir.join(&node.options.rdb_file)];
    quorate_server::ownership::check(&node.config, &beside).map_err(CliError::not_done)?;
    let stop_asked = old_data::take_over(&node)?;
    let runtime = event_loop(start_thread)?;
    let outcome = run_as_task(&runtime, async move {
        if force_new_cluster {
            crate::recover::force_new_cluster(&node.config.data_dir)?;
        }
        let told_to_stop = told_to_stop(false).map_err(CliError::Runtime)?;
        if stop_asked.is_set() {
            return Ok(());
        }
        let (events, mut received) = mpsc::unbounded_channel();
        let pid_file = PidFile::new(node.options.pid_file.clone());
        let (standalone, own_pid_file) = (node.standalone(events), pid_file.clone());
        let client_asked = async move {
            while received.recv().await == Some(StandaloneEvent::Serving) {
                own_pid_file.write();
                parent.iter().for_each(|parent| parent.tell(0, ""));
            }
        };
        let shutdown = async {
            tokio::select! {
                () = told_to_stop => {}
                () = client_asked => {}
            }
        };
        let served = quorate_server::serve_standalone(node.config, standalone, shutdown).await;
        pid_file.remove();
        match served {
            Err(why @ ServerError::RoleChanged(_))
                if started_in
                    .as_ref()
                    .is_some_and(|dir| std::env::set_current_dir(dir).is_ok()) =>
            {
                Err(start_again(&why))
            }
            served => served.map_err(CliError::not_done),
        }
    });
    // What was acknowledged is on the disk.
    runtime.shutdown_background();
    outcome
}

/// Debian's unit for Redis has systemd kill a process that changes its priority.
fn start_thread() {
    let has_filter = || {
        fs::read_to_string("/proc/self/status").is_ok_and(|status| status.contains("Seccomp:\t2"))
    };
    if std::env::var_os("INVOCATION_ID").is_none() || !has_filter() {
        yield_to_event_loop();
    }
}
