//! The threads of the event loops beside the first.
//!
//! [`quorate_node::event_loops`] says what the loops are, and `layout.rs` has their files. A node without a layout chooses one
//! when its replica of root first shows shards that need it.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_frontend::event_loops::RunningLoop;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::spans::Spans;
use quorate_loops::driver::LoopDriver;
use quorate_loops::engines::{self, EngineResources, EnginesError, NewEngines};
use quorate_loops::recovery;
use quorate_node::event_loops::{
    ClusterView, EventLoop, Follow, GetCluster, LoopLayout, RootState, SetLayout, TELL_EVERY,
};
use quorate_node::service::NodeRequest;
use quorate_node::{self as node, DEFAULT_GROUP, Envelope, LAYOUT_LEVEL, VolumeFactory};
use quorate_runtime::{Metrics, PeerPort, beat, run_as_task};
use quorate_storage::data_dir::DataDir;
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;
use tokio::runtime;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::info;

use crate::layout;
use crate::node::ServerError;

/// How often a node with the uniform layout checks the feature level.
const CHECK_LEVEL_EVERY: Duration = Duration::from_secs(1);

/// How long a loop's thread for blocking work may be idle before it ends.
///
/// Tokio gives each job to the thread that has waited longest. So a burst's threads, and their memory, stay for as long as each
/// gets a job within this time.
pub const IDLE_THREAD_ENDS_AFTER: Duration = Duration::from_secs(1);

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
    /// A migration could not be finished.
    #[error(
        "cannot finish moving this node's replicas between its event loops, at {}: {source}; check that the disk is mounted and \
         has room, and start again",
        path.display()
    )]
    Migration {
        /// The file or folder.
        path: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
    /// The system has refused a thread or a file.
    #[error("cannot start the event loops: {0}")]
    Io(#[from] io::Error),
}

/// What all loops of a node start with.
#[derive(Clone)]
pub(crate) struct Setup {
    /// The number of data loops, if the node has yet to choose its layout.
    pub(crate) data_loops: u32,
    pub(crate) wal_dir: Option<PathBuf>,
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
    /// The threads that have no loop yet, in their order. Such a thread ends when its sender is dropped.
    waiting: Vec<oneshot::Sender<Assignment>>,
    /// The loops stop when it is dropped.
    stop: watch::Sender<()>,
    /// A loop sends why it cannot go on.
    failed: mpsc::UnboundedSender<ServerError>,
    failures: mpsc::UnboundedReceiver<ServerError>,
}

/// The loop that a thread is to run.
struct Assignment {
    layout: LoopLayout,
    data_dir: DataDir<DiskVfs>,
    root: RootState,
    started: oneshot::Sender<RunningLoop>,
}

impl Threads {
    /// None yet.
    pub(crate) fn new(setup: Setup) -> Self {
        let (failed, failures) = mpsc::unbounded_channel();
        Threads {
            setup,
            threads: Vec::new(),
            waiting: Vec::new(),
            stop: watch::Sender::new(()),
            failed,
            failures,
        }
    }

    /// Starts the threads of the expected data loops, for the clients that connect before those loops run.
    pub(crate) fn spawn_early(&mut self) -> Result<Vec<runtime::Handle>, EventLoopError> {
        let (range_loops, data_loops) = match &self.setup.config.layout {
            Some(LoopLayout::Own { range_loops, first_slots }) => (*range_loops, first_slots.len()),
            Some(LoopLayout::Uniform) => (0, 0),
            None => (0, self.setup.data_loops as usize),
        };
        for _ in 0..range_loops {
            self.spawn()?;
        }
        (0..data_loops).map(|_| self.spawn()).collect()
    }

    /// Starts the loops when a keyspace needs them. Ends only if one of them cannot go on.
    pub(crate) async fn run(
        &mut self,
        node: NodeClient,
        data_dir: &mut DataDir<DiskVfs>,
    ) -> ServerError {
        match self.start(&node, data_dir).await {
            Ok(LoopLayout::Uniform) if !node.is_standby() => {
                node.spawn("layout advice", advise_restart(node.clone()));
            }
            Ok(_) => {}
            Err(error) => return error,
        }
        self.failure().await
    }

    /// Stops the loops, and waits until their logs and engines are closed.
    pub(crate) fn stop(self) -> Result<(), ServerError> {
        let Threads { threads, waiting, stop, mut failures, .. } = self;
        drop((waiting, stop));
        for thread in threads {
            thread.join().expect("a loop catches its panics");
        }
        failures.try_recv().map_or(Ok(()), Err)
    }

    async fn failure(&mut self) -> ServerError {
        self.failures.recv().await.expect("this holds a sender itself")
    }

    /// Waits until the layout is known, and starts the loops. They read their logs at the same time.
    async fn start(
        &mut self,
        node: &NodeClient,
        data_dir: &mut DataDir<DiskVfs>,
    ) -> Result<LoopLayout, ServerError> {
        if node.root_state().await.is_ok_and(|root| is_only_voter(&root, &self.setup.config)) {
            // This read waits for root's replay. A loop with a damaged log must know whether data nodes have its shards.
            node.members(true).await.ok();
        }
        let (layout, count, root) = loop {
            if let Ok(cluster) = node.call(GetCluster).await
                && let Some(layout) = self.layout_in(&cluster)
                && let Ok(root) = node.root_state().await
            {
                let count = layout.loops(&cluster.directory);
                break (layout, count, root);
            }
            beat::next_round(TELL_EVERY).await;
        };
        let directories = layout::open(data_dir, self.setup.wal_dir.as_deref(), &layout, count)?;
        if self.setup.config.layout.is_none() {
            // The call fails only if the node is stopping.
            node.call(SetLayout(layout.clone())).await.ok();
        }
        while self.threads.len() < directories.len() {
            self.spawn()?;
        }
        let mut starting = Vec::new();
        for (thread, data_dir) in self.waiting.drain(..directories.len()).zip(directories) {
            let (started, running) = oneshot::channel();
            // A thread that has ended has reported its failure.
            let _ = thread.send(Assignment {
                layout: layout.clone(),
                data_dir,
                root: root.clone(),
                started,
            });
            starting.push(running);
        }
        let mut running = Vec::new();
        for started in starting {
            match started.await {
                Ok(started) => running.push(started),
                Err(_) => return Err(self.failure().await),
            }
        }
        if count > 1 {
            info!(beside_root = count - 1, "the event loops of the shards run");
        }
        node.event_loops().set(layout.clone(), running);
        Ok(layout)
    }

    /// The node's layout, once the number of its loops is known.
    fn layout_in(&self, ClusterView { directory, level, .. }: &ClusterView) -> Option<LoopLayout> {
        match &self.setup.config.layout {
            None => LoopLayout::choose(*level, directory, self.setup.data_loops),
            Some(LoopLayout::Uniform) if !directory.has_event_loops() => None,
            stored => stored.clone(),
        }
    }

    /// Starts the thread of the next loop. It runs tasks while it waits for its assignment.
    fn spawn(&mut self) -> Result<runtime::Handle, EventLoopError> {
        let (number, setup) = (self.threads.len() as u32 + 1, self.setup.clone());
        let (stopped, failed) = (self.stop.subscribe(), self.failed.clone());
        let ((assign, assigned), (built, handle)) =
            (oneshot::channel(), std::sync::mpsc::channel());
        let run = move || {
            let mut builder = runtime::Builder::new_current_thread();
            builder.thread_keep_alive(IDLE_THREAD_ENDS_AFTER);
            let runtime = match builder.enable_all().build_local(runtime::LocalOptions::default()) {
                Ok(runtime) => runtime,
                Err(error) => return drop(built.send(Err(error))),
            };
            drop(built.send(Ok(runtime.handle().clone())));
            let Ok(assignment) = runtime.block_on(assigned) else { return };
            let serve = || serve(runtime, setup, EventLoop(number), assignment, stopped);
            // A panic ends the process, as one in the first loop does.
            let served = catch_unwind(AssertUnwindSafe(serve));
            if let Err(error) = served.unwrap_or(Err(EventLoopError::Panicked(number).into())) {
                // If the receiver is gone, the process ends anyway.
                let _ = failed.send(error);
            }
        };
        self.threads.push(thread::Builder::new().name(format!("loop-{number}")).spawn(run)?);
        self.waiting.push(assign);
        Ok(handle.recv().map_err(|_| EventLoopError::Panicked(number))??)
    }
}

/// Tells the operator of a node with the uniform layout when a restart would migrate it.
async fn advise_restart(node: NodeClient) {
    while let Ok(cluster) = node.call(GetCluster).await {
        if cluster.level >= LAYOUT_LEVEL {
            info!(
                "root shares its event loop with shards; the next restart of this node gives root a loop of its own"
            );
            return;
        }
        beat::next_round(CHECK_LEVEL_EVERY).await;
    }
}

/// Whether the only voter's state of root is older than the directory version that a loop has followed. After a kill, that state
/// may lack the loop's shards.
fn may_hide_only_copy(root: &RootState, config: &node::Config, followed: u64) -> bool {
    root.directory_version < followed && is_only_voter(root, config)
}

fn is_only_voter(root: &RootState, config: &node::Config) -> bool {
    let is_unknown = root.members.members.is_empty();
    let voters = if is_unknown { config.raft.bootstrap.voters() } else { root.members.voters() };
    voters.iter().eq([&config.raft.me])
}

/// Runs one loop on this thread, until the sender of `stopped` is gone.
fn serve(
    runtime: runtime::LocalRuntime,
    setup: Setup,
    event_loop: EventLoop,
    Assignment { layout, mut data_dir, root, started }: Assignment,
    mut stopped: watch::Receiver<()>,
) -> Result<(), ServerError> {
    let Setup { config, port, metrics, resources, spans, .. } = setup;
    let config =
        node::Config { groups: Vec::new(), event_loop, layout: Some(layout.clone()), ..config };
    let is_alone = |dir: &DataDir<DiskVfs>| -> Result<bool, EnginesError> {
        let followed = NewEngines::new(dir.path(), &resources)?.followed();
        Ok(root.has_only_copy(config.raft.me, &layout, event_loop)
            || may_hide_only_copy(&root, &config, followed))
    };
    let recovered = recovery::recover(&mut data_dir, &config, &metrics, &resources, &is_alone)?;
    let node = run_as_task(&runtime, async move {
        let (driver, node) = LoopDriver::start_beside(config, recovered, &port, spans.as_ref());
        // It is taken before any request of a client.
        drop(node.post(NodeRequest::new(DEFAULT_GROUP, Follow(root).into())));
        // If the receiver is gone, the node stops already.
        let _ = started.send(RunningLoop { node, thread: runtime::Handle::current() });
        driver.run(Box::pin(async { _ = stopped.changed().await })).await
    })?;
    // Its tasks may hold views of the engines.
    drop(runtime);
    engines::close(node);
    Ok(())
}
