//! The files that Redis has left in `dir`. A start only reads them.
//!
//! | in `dir` | what happens |
//! |---|---|
//! | an RDB file, and no data directory | It is loaded before any client is served. |
//! | the RDB file that was last loaded or saved | The log says that it is not read. |
//! | any other RDB file, or an append-only file | The server refuses to start: the file may have newer data. |
//!
//! A node of its own loads the file into another directory, which is then renamed. So a start that fails or is killed leaves no
//! part of the data behind, and the next one begins again.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{Args, Command, FromArgMatches};
use quorate_api_redis::RdbFingerprint;
use quorate_api_redis::plugin::Standalone;
use quorate_redis_migrate::{self as migrate, Choice, Contents, Server};
use quorate_server::Config;
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::sync::{mpsc, oneshot};
use tracing::info;

use super::node::{DATA_DIR, Node, private_socket};
use super::start_thread;
use crate::error::CliError;
use crate::quoting;
use crate::serve::{event_loop, run_as_task, told_to_stop};

const LOADING_DIR: &str = "redis.quorate.loading";
const LOADING_SOCKET: &str = "redis.quorate.loading.sock";

/// Whether a signal has asked the process to stop while no node listened for it.
#[derive(Debug, Default)]
pub(super) struct StopAsked(Arc<AtomicBool>);

impl StopAsked {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Does what the table above says. The working directory must be `dir`, and locked.
pub(super) fn take_over(node: &Node) -> Result<StopAsked, CliError> {
    let options = &node.options;
    let has_data = has_content(&node.config.data_dir)?;
    let rdb_path = options.dir.join(&options.rdb_file);
    let (rdb, data) = (quoting::path(&rdb_path), quoting::path(&node.config.data_dir));
    for path in [&options.aof_dir, &options.aof_file].map(|name| options.dir.join(name)) {
        if has_content(&path)? {
            let aof = quoting::path(&path);
            let data = if has_data { format!(" and {data}") } else { String::new() };
            return Err(CliError::NotDone(format!(
                "{aof} holds append-only data of Redis, which is not read here. To keep that data, start the old server once \
                 more, run `redis-cli save`, stop it, and move {aof}{data} elsewhere: {rdb} is then loaded. If the data is not \
                 needed, only move {aof} elsewhere"
            )));
        }
    }
    if options.rdb_file.as_os_str().is_empty() || !has_content(&rdb_path)? {
        return Ok(StopAsked::default());
    }
    let file = File::open(&rdb_path).map_err(failed("read", &rdb_path))?;
    let print = RdbFingerprint::of(&file).map_err(failed("read", &rdb_path))?;
    if print.is_known_in(&node.config.data_dir) {
        info!("{rdb} is not read, because this server has loaded or saved it before");
        return Ok(StopAsked::default());
    }
    if has_data {
        return Err(CliError::NotDone(format!(
            "{rdb} was never loaded, and {data} has data of its own. Move the one that is out of date elsewhere: without \
             {DATA_DIR}, the file is loaded"
        )));
    }
    let config = &node.config;
    let joins = config.cluster_state == quorate_server::config::ClusterState::Existing
        || config.standby.is_on();
    if config.members.len() > 1 || joins || config.wal_dir.is_some() {
        return Err(CliError::NotDone(format!(
            "{rdb} is loaded only by a server without other members, QUORATE_STANDBY_OF or QUORATE_WAL_DIR. Move it elsewhere, \
             start the server, and run `quorate redis import`"
        )));
    }
    load(node, file, &rdb, &print)
}

fn load(
    node: &Node,
    file: File,
    name: &str,
    print: &RdbFingerprint,
) -> Result<StopAsked, CliError> {
    info!("loading {name}; clients are served after that");
    let no_flags = Choice::augment_args(Command::new("")).get_matches_from([""]);
    let choice = Choice::from_arg_matches(&no_flags).expect("each flag has a default");
    let contents = migrate::check(&file, name, &choice).map_err(|error| {
        CliError::NotDone(format!(
            "{error} To load a part of it, move it elsewhere, start the server, and run `quorate redis import`"
        ))
    })?;
    let dir = node.options.dir.join(LOADING_DIR);
    if dir.exists() {
        fs::remove_dir_all(&dir).map_err(failed("remove", &dir))?;
    }
    let stop_asked = StopAsked::default();
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, stop_asked.0.clone()).map_err(CliError::Runtime)?;
    }
    if import(node, &dir, file, contents, choice)? {
        let finish = || -> io::Result<()> {
            print.store_in(&dir)?;
            fs::rename(&dir, &node.config.data_dir)?;
            File::open(&node.options.dir)?.sync_all()
        };
        finish().map_err(failed("rename", &dir))?;
        info!("{name} is loaded, and stays as it is until the next save");
    }
    Ok(stop_asked)
}

/// Runs a node that no client can reach, and imports the file into it. Returns false if a signal has ended that.
fn import(
    node: &Node,
    dir: &Path,
    file: File,
    contents: Contents,
    choice: Choice,
) -> Result<bool, CliError> {
    let (events, mut received) = mpsc::unbounded_channel();
    let standalone = Standalone {
        settings: Vec::new(),
        tls: None,
        clients_max: None,
        admin_socket: None,
        is_loading: true,
        ..node.standalone(events)
    };
    let config = closed_config(&node.config, dir);
    let runtime = event_loop(start_thread)?;
    // The runtime is dropped at the end, so that no task keeps a file of the directory open.
    run_as_task(&runtime, async move {
        let told_to_stop = told_to_stop(false).map_err(CliError::Runtime)?;
        let (report, mut reported) = oneshot::channel();
        let (done, is_done) = oneshot::channel::<()>();
        std::thread::spawn(move || {
            received.blocking_recv()?;
            let server = Server::new(format!("unix://{LOADING_SOCKET}"), None, None);
            let target = server.and_then(|server| migrate::connect(vec![server], &choice));
            let sent = report
                .send(target.and_then(|target| migrate::import(&file, &contents, target, &choice)));
            drop(done);
            sent.ok()
        });
        let shutdown = async {
            tokio::select! {
                () = told_to_stop => {}
                _ = is_done => {}
            }
        };
        quorate_server::serve_standalone(config, standalone, shutdown)
            .await
            .map_err(CliError::not_done)?;
        match reported.try_recv() {
            Ok(imported) => Ok(imported.map(|()| true)?),
            Err(oneshot::error::TryRecvError::Empty) => Ok(false),
            Err(_) => Err(CliError::NotDone("the RDB file was not loaded".into())),
        }
    })
}

/// The same member in another directory, with only a private socket for Redis clients.
fn closed_config(config: &Config, dir: &Path) -> Config {
    Config {
        archive: None,
        data_dir: dir.into(),
        keyspaces: config.keyspaces.clone().for_loading(private_socket(LOADING_SOCKET)),
        listen_client: Vec::new(),
        listen_client_sockets: Vec::new(),
        listen_peer: Vec::new(),
        listen_metrics: Vec::new(),
        client_tls: None,
        peer_tls: None,
        audit: false,
        spans: None,
        warnings: Vec::new(),
        ..config.clone()
    }
}

/// Whether there is a file with bytes, or a directory with entries.
fn has_content(path: &Path) -> Result<bool, CliError> {
    let found = fs::metadata(path).and_then(|file| match file.is_dir() {
        true => Ok(fs::read_dir(path)?.next().is_some()),
        false => Ok(file.len() > 0),
    });
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.map_err(failed("read", path)),
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CliError {
    let path = path.to_owned();
    move |error| CliError::File { action, path, error }
}
