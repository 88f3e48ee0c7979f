//! Answers at the HTTP ports while root's event loop hangs, so that probes and `doctor` learn the cause.
//!
//! That loop's thread accepts the connections. So another thread takes them from copies of the listeners until it is back.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use std::{io, thread};

use quorate_admin_service::hung;
use quorate_core::lock;
use quorate_frontend::ports::{BoundPort, ClientTls};
use quorate_http::HttpConfig;
use quorate_plugin::PluginHost;
use quorate_runtime::tasks;
use quorate_tls::PortOrSocket;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tracing::debug;

/// If root's thread runs a task within this time, the loop that hangs is another one.
const RUNS_WITHIN: Duration = Duration::from_secs(1);

/// See the module.
pub(crate) struct StandIn {
    /// They are gone once the node stops, or they would keep its ports open.
    ports: Weak<Ports>,
    thread: Mutex<Option<thread::JoinHandle<()>>>,
}

struct Ports {
    listeners: Vec<Listener>,
    tls: ClientTls,
    config: HttpConfig,
    root_thread: Handle,
}

/// A copy of a listener that belongs to no runtime.
struct Listener {
    socket: OwnedFd,
    is_file: bool,
    is_tls: bool,
}

impl StandIn {
    /// Must be called on root's thread.
    pub(crate) fn new(
        node: &PluginHost,
        config: HttpConfig,
        bound: &[&BoundPort],
    ) -> io::Result<Self> {
        let listeners = bound.iter().copied().map(Listener::copy_of).collect::<io::Result<_>>()?;
        let ports = Arc::new(Ports {
            listeners,
            tls: node.tls.clone(),
            config,
            root_thread: Handle::current(),
        });
        let (stand_in, stopping) =
            (StandIn { ports: Arc::downgrade(&ports), thread: Mutex::default() }, node.stopping());
        tasks::spawn("copies of the listeners", async move {
            stopping.await;
            drop(ports);
        });
        Ok(stand_in)
    }

    /// An event loop hangs. This does not wait.
    pub(crate) fn on_hung(&self) {
        let mut thread = lock(&self.thread);
        let is_free = thread.as_ref().is_none_or(thread::JoinHandle::is_finished);
        let Some(ports) = self.ports.upgrade().filter(|_| is_free) else { return };
        let run = move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            if let Err(error) = runtime.and_then(|it| it.block_on(ports.serve())) {
                debug!(%error, "cannot answer in the place of a loop that hangs");
            }
        };
        // If the system refuses a thread, the next call tries again.
        *thread = thread::Builder::new().name("stand-in".into()).spawn(run).ok();
    }
}

impl Ports {
    async fn serve(&self) -> io::Result<()> {
        let (sender, mut is_back) = watch::channel(());
        {
            let _root = self.root_thread.enter();
            tasks::spawn("sign of life", async move { drop(sender) });
        }
        if tokio::time::timeout(RUNS_WITHIN, is_back.changed()).await.is_ok() {
            return Ok(());
        }
        let (router, mut serving) = (hung::router(self.config.clone()), Vec::new());
        for listener in &self.listeners {
            let mut is_back = is_back.clone();
            let served = router.serve(self.tls.listener(listener.open()?), async move {
                _ = is_back.changed().await
            });
            serving.push(tasks::spawn("stand-in", served));
        }
        for task in serving {
            task.await?;
        }
        Ok(())
    }
}

impl Listener {
    fn copy_of((listener, is_tls): &BoundPort) -> io::Result<Self> {
        let (socket, is_file) = match listener {
            PortOrSocket::Port(it) => (it.as_fd(), false),
            PortOrSocket::Socket(it) => (it.as_fd(), true),
        };
        Ok(Listener { socket: socket.try_clone_to_owned()?, is_file, is_tls: *is_tls })
    }

    /// A listener in the current runtime.
    fn open(&self) -> io::Result<BoundPort> {
        let socket = self.socket.try_clone()?;
        let listener = match self.is_file {
            true => UnixListener::from_std(socket.into())?.into(),
            false => TcpListener::from_std(socket.into())?.into(),
        };
        Ok((listener, self.is_tls))
    }
}
