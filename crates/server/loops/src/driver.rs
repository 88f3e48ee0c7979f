//! The runtime's [`Driver`] for a [`Node`] on a real disk.
//!
//! Generic and `async` functions are compiled by the crate that calls them. These functions are neither, so the event loop and
//! its peer connections are compiled here.

use std::pin::Pin;
use std::sync::Arc;

use quorate_admin::spans::observer;
use quorate_core::NodeId;
use quorate_frontend::spans::Spans;
use quorate_node::{Config, Envelope, Node};
use quorate_runtime::{Driver, DriverError, NodeHandle, Options, PeerPort, Recovered};
use quorate_storage::vfs::DiskVfs;

use crate::codec::NodeCodec;

/// A future that stays on its event loop's thread.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// An event loop that has booted, and has yet to run.
pub struct LoopDriver(Driver<Node, NodeCodec, DiskVfs>);

impl LoopDriver {
    /// Boots a node's first loop, and opens the peer port. It must be called within a tokio runtime.
    pub fn start(
        config: Config,
        recovered: Recovered<Node, DiskVfs>,
        options: Options,
        spans: Option<&Arc<Spans>>,
    ) -> (Self, NodeHandle<Node>) {
        let me = config.raft.me;
        let (driver, handle) = Driver::start(config, recovered, options);
        (LoopDriver(driver).traced(spans, me), handle)
    }

    /// Boots a further loop, which shares the [peer port](Self::peer_port) of the first.
    pub fn start_beside(
        config: Config,
        recovered: Recovered<Node, DiskVfs>,
        port: &PeerPort<Envelope>,
        spans: Option<&Arc<Spans>>,
    ) -> (Self, NodeHandle<Node>) {
        let (me, number) = (config.raft.me, config.event_loop.0);
        let (driver, handle) = Driver::start_beside(config, recovered, port, number);
        (LoopDriver(driver).traced(spans, me), handle)
    }

    /// The port at which all loops of this process meet their peers.
    pub fn peer_port(&self) -> PeerPort<Envelope> {
        self.0.peer_port()
    }

    /// The node as it is before it runs.
    pub fn node(&self) -> &Node {
        self.0.node()
    }

    /// Runs the loop until `shutdown` ends, and returns its node. After an error of the log, the process must end.
    #[inline(never)]
    pub fn run(self, shutdown: LocalFuture<'_, ()>) -> LocalFuture<'_, Result<Node, DriverError>> {
        Box::pin(self.0.run(shutdown))
    }

    fn traced(self, spans: Option<&Arc<Spans>>, me: NodeId) -> Self {
        let observer = spans.map(|it| observer(it, me, Node::set_observer, Node::raft));
        LoopDriver(self.0.with_observer(observer))
    }
}
