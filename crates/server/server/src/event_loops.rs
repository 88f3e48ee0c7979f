//! The event loops beside the first: their directories and their threads.
//!
//! [`quorate_node::event_loops`] says what the loops are. They start once the node's replica of root shows a keyspace that
//! has several. Loop N keeps its log and engines in `loop-N` in the data directory, which is laid out as a data directory itself.
//!
//! A loop whose directory was removed would begin its shards again, and vote as if it had never voted. So a mark says that the
//! directories were made, and a node that has the mark and lacks one of them does not run.

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use quorate_admin::spans::observer;
use quorate_frontend::event_loops::RunningLoop;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::spans::Spans;
use quorate_node::event_loops::{EventLoop, Follow, RootState, TELL_EVERY};
use quorate_node::service::NodeRequest;
use quorate_node::{self as node, DEFAULT_GROUP, Envelope, Node};

use quorate_runtime::{Driver, Metrics, PeerPort};
use quorate_storage::data_dir::{self, DataDir, Identity};
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;
use tokio::runtime;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::info;

use crate::codec::NodeCodec;
use crate::engines::{self, EngineResources};
use crate::node::ServerError;
use crate::recovery::{self, draw_log_id};
use crate::wal_dir;

/// The file that says that the directories of all loops were made.
pub(crate) const MARK: &str = "event-loops";

/// Why an event loop cannot run.
#[derive(Debug, Error)]
pub enum EventLoopError {
    /// Its directory was there once.
    #[error(
        "{} is missing or empty, and this node has kept shards there; put it back. If it is lost, empty the whole data \
         directory: the node then fetches everything from the other members",
        .0.display()
    )]
    Missing(PathBuf),
    /// It has met a bug.
    #[error(
        "event loop {0} has failed with the panic above, which is a bug; start the node again, and report it"
    )]
    Panicked(u32),
    /// The system has refused a thread, or the mark.
    #[error("cannot start the event loops: {0}")]
    Io(#[from] io::Error),
}

/// What all loops of a node start with.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) data_dir: PathBuf,
    pub(crate) wal_dir: Option<PathBuf>,
    pub(crate) identity: Identity,
    /// That of the first loop.
    pub(crate) config: node::Config,
    pub(crate) port: PeerPort<Envelope>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) resources: EngineResources,
    pub(crate) spans: Option<Arc<Spans>>,
}

/// The threads of the loops.
pub(crate) struct Threads {
    setup: Setup,
    threads: Vec<JoinHandle<()>>,
    /// The loops stop when it is dropped.
    stop: watch::Sender<()>,
    /// A loop sends why it cannot go on.
    failed: mpsc::UnboundedSender<ServerError>,
    failures: mpsc::UnboundedReceiver<ServerError>,
}

impl Threads {
    /// None yet.
    pub(crate) fn new(setup: Setup) -> Self {
        let (failed, failures) = mpsc::unbounded_channel();
        Threads { setup, threads: Vec::new(), stop: watch::Sender::new(()), failed, failures }
    }

    /// Starts the loops when a keyspace needs them. Ends only if one of them cannot go on.
    pub(crate) async fn run(&mut self, node: NodeClient) -> ServerError {
        let running = match self.start(&node).await {
            Ok(running) => running,
            Err(error) => return error,
        };
        node.event_loops().set(running);
        self.failure().await
    }

    /// Stops the loops, and waits until their logs and engines are closed.
    pub(crate) fn stop(self) -> Result<(), ServerError> {
        let Threads { threads, stop, mut failures, .. } = self;
        drop(stop);
        for thread in threads {
            thread.join().expect("a loop catches its panics");
        }
        failures.try_recv().map_or(Ok(()), Err)
    }

    async fn failure(&mut self) -> ServerError {
        self.failures.recv().await.expect("this holds a sender itself")
    }

    /// Waits for a keyspace that fixes their number, and starts the loops. They read their logs at the same time.
    async fn start(&mut self, node: &NodeClient) -> Result<Vec<RunningLoop>, ServerError> {
        let (root, count) = loop {
            let root = node.root_state().await.ok();
            match root.and_then(|root| root.event_loops().map(|count| (root, count))) {
                Some(found) => break found,
                None => tokio::time::sleep(TELL_EVERY).await,
            }
        };
        if count == 1 {
            return Ok(Vec::new());
        }
        let mut starting = Vec::new();
        for (data_dir, number) in open_directories(&self.setup, count)?.into_iter().zip(1..) {
            let (started, running) = oneshot::channel();
            let (setup, root) = (self.setup.clone(), root.clone());
            let (stopped, failed) = (self.stop.subscribe(), self.failed.clone());
            let run = move || {
                let serve = || serve(setup, EventLoop(number), data_dir, root, started, stopped);
                // A panic ends the process, as one in the first loop does.
                let served = catch_unwind(AssertUnwindSafe(serve));
                if let Err(error) = served.unwrap_or(Err(EventLoopError::Panicked(number).into())) {
                    // If the receiver is gone, the process ends anyway.
                    let _ = failed.send(error);
                }
            };
            let thread = thread::Builder::new().name(format!("loop-{number}")).spawn(run);
            self.threads.push(thread.map_err(EventLoopError::Io)?);
            starting.push(running);
        }
        let mut running = Vec::new();
        for started in starting {
            match started.await {
                Ok(started) => running.push(started),
                Err(_) => return Err(self.failure().await),
            }
        }
        info!(event_loops = count, "the event loops of the hash keyspace run");
        Ok(running)
    }
}

/// Takes the directories of all loops but the first. They are made if this is the first time.
fn open_directories(setup: &Setup, count: u32) -> Result<Vec<DataDir<DiskVfs>>, ServerError> {
    let mark = setup.data_dir.join(MARK);
    let were_made = mark.try_exists().map_err(EventLoopError::Io)?;
    let mut directories = Vec::new();
    for number in 1..count {
        let path = loop_dir(&setup.data_dir, number);
        if were_made && data_dir::identity_at(&DiskVfs, &path)?.is_none() {
            return Err(EventLoopError::Missing(path).into());
        }
        let directory = DataDir::open(&DiskVfs, &path, &setup.identity, draw_log_id())?;
        wal_dir::prepare(&directory, setup.wal_dir.as_deref())?;
        directories.push(directory);
    }
    if !were_made {
        write_mark(&setup.data_dir, &mark).map_err(EventLoopError::Io)?;
    }
    Ok(directories)
}

/// The directory of a loop other than the first.
pub(crate) fn loop_dir(data_dir: &Path, number: u32) -> PathBuf {
    data_dir.join(format!("loop-{number}"))
}

/// Makes the loops' directories durable, and then the mark.
pub(crate) fn write_mark(data_dir: &Path, mark: &Path) -> io::Result<()> {
    let data_dir = File::open(data_dir)?;
    data_dir.sync_all()?;
    File::create(mark)?.sync_all()?;
    data_dir.sync_all()
}

/// Runs one loop on this thread, until the sender of `stopped` is gone.
fn serve(
    setup: Setup,
    event_loop: EventLoop,
    mut data_dir: DataDir<DiskVfs>,
    root: RootState,
    started: oneshot::Sender<RunningLoop>,
    mut stopped: watch::Receiver<()>,
) -> Result<(), ServerError> {
    let Setup { config, port, metrics, resources, spans, .. } = setup;
    let observer =
        spans.map(|spans| observer(&spans, config.raft.me, Node::set_observer, Node::raft));
    let config = node::Config { groups: Vec::new(), event_loop, ..config };
    let is_alone = |_: &DataDir<DiskVfs>| Ok(root.has_only_copy(config.raft.me, event_loop));
    let recovered =
        recovery::recover(&mut data_dir, &DiskVfs, &config, &metrics, &resources, is_alone)?;
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    let node = runtime.map_err(EventLoopError::Io)?.block_on(async {
        let (driver, node) =
            Driver::<_, NodeCodec, _>::start_beside(config, recovered, &port, event_loop.0);
        // It is taken before any request of a client. The answer is of no use: the next one says the same.
        drop(node.post(NodeRequest::new(DEFAULT_GROUP, Follow(root).into())));
        // If the receiver is gone, the node stops already.
        let _ = started.send(RunningLoop { node, thread: runtime::Handle::current() });
        driver
            .with_observer(observer)
            .run(async {
                let _ = stopped.changed().await;
            })
            .await
    })?;
    engines::close(node);
    Ok(())
}
