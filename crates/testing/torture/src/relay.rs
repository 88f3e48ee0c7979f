//! A TCP relay that stands for a network.
//!
//! A stalled relay keeps its connections open and delivers their bytes late, as TCP does across a partition that heals.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

const CHUNK_BYTES: usize = 16 << 10;
/// How many chunks of one connection may be delayed at a time.
const CHUNKS_MAX: usize = 256;

/// Callers are identified one at a time. Otherwise a slow machine gets a thread for each node that dials again.
static IDENTIFYING: Mutex<()> = Mutex::const_new(());

/// Gives the name of the caller that has connected from this address. It may block.
pub type Identify = Arc<dyn Fn(SocketAddr) -> String + Send + Sync>;

/// Passes connections on to one port, until it is dropped.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    rules: watch::Sender<Rules>,
    task: AbortHandle,
}

#[derive(Debug, Default)]
struct Rules {
    /// Connections are stalled if the name of their caller contains one of these.
    stalled: Vec<String>,
    delay: Duration,
    /// The lasting delay of each caller whose name contains the text. It adds to `delay`.
    distances: Vec<(String, Duration)>,
    /// How many connections were accepted. They are numbered from 0.
    accepted: u64,
    muted_below: u64,
    reset_below: u64,
}

impl Relay {
    /// Listens on a port of loopback, or on any free one for 0. Must be called within a tokio runtime.
    ///
    /// The name of a caller is what `identify` says, or else the first bytes that it sends.
    pub fn start(port: u16, target: SocketAddr, identify: Option<Identify>) -> io::Result<Self> {
        Self::start_at((Ipv4Addr::LOCALHOST, port).into(), target, identify)
    }

    /// As [`Self::start`], at any address.
    pub(crate) fn start_at(
        address: SocketAddr,
        target: SocketAddr,
        identify: Option<Identify>,
    ) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let (address, rules) = (listener.local_addr()?, watch::Sender::default());
        let task =
            tokio::spawn(accept(TcpListener::from_std(listener)?, target, identify, rules.clone()));
        Ok(Relay { address, rules, task: task.abort_handle() })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Holds all bytes back.
    pub fn stall(&self) {
        self.stall_callers(&[""]);
    }

    /// Holds back the bytes of the callers whose name contains one of these texts.
    pub fn stall_callers(&self, texts: &[&str]) {
        self.rules.send_modify(|rules| rules.stalled = texts.iter().map(|&it| it.into()).collect());
    }

    /// Delays all bytes, in each direction.
    pub fn delay(&self, by: Duration) {
        self.rules.send_modify(|rules| rules.delay = by);
    }

    /// Delays the later connections of the callers whose name contains this text, in each direction. Healing keeps this delay.
    pub(crate) fn add_distance(&self, caller: String, one_way: Duration) {
        self.rules.send_modify(|rules| rules.distances.push((caller, one_way)));
    }

    /// Ends a stall and a delay, and delivers what was held back.
    pub fn heal(&self) {
        self.rules.send_modify(|rules| (rules.stalled, rules.delay) = Default::default());
    }

    /// The connections that are open now still deliver requests, but no more replies.
    pub fn mute(&self) {
        self.rules.send_modify(|rules| rules.muted_below = rules.accepted);
    }

    /// Closes the connections that are open now.
    pub fn reset(&self) {
        self.rules.send_modify(|rules| rules.reset_below = rules.accepted);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(
    listener: TcpListener,
    target: SocketAddr,
    identify: Option<Identify>,
    rules: watch::Sender<Rules>,
) {
    let mut connections = JoinSet::new();
    while let Ok((caller, _)) = listener.accept().await {
        let number = rules.borrow().accepted;
        rules.send_modify(|rules| rules.accepted += 1);
        connections.spawn(relay(caller, target, identify.clone(), number, rules.subscribe()));
        while connections.try_join_next().is_some() {}
    }
}

async fn relay(
    mut caller: TcpStream,
    target: SocketAddr,
    identify: Option<Identify>,
    number: u64,
    rules: watch::Receiver<Rules>,
) -> io::Result<()> {
    let mut called = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    called.set_nodelay(true)?;
    let name = match (identify, caller.peer_addr()?) {
        (Some(identify), from) => {
            let _turn = IDENTIFYING.lock().await;
            spawn_blocking(move || identify(from)).await?
        }
        (None, _) => {
            let mut greeting = [0; 512];
            let length = caller.peek(&mut greeting).await?;
            String::from_utf8_lossy(&greeting[..length]).into_owned()
        }
    };
    let distance = rules.borrow().distances.iter().find(|it| name.contains(&it.0)).map(|it| it.1);
    let distance = distance.unwrap_or_default();
    let is_open = |rules: &Rules| !rules.stalled.iter().any(|it| name.contains(it));
    let replies_pass = |rules: &Rules| is_open(rules) && number >= rules.muted_below;
    let ((from_caller, to_caller), (from_called, to_called)) = (caller.split(), called.split());
    let mut resets = rules.clone();
    tokio::select! {
        ended = carry(from_caller, to_called, rules.clone(), distance, is_open) => ended,
        ended = carry(from_called, to_caller, rules.clone(), distance, replies_pass) => ended,
        _ = resets.wait_for(|rules| number < rules.reset_below) => Ok(()),
    }
}

async fn carry(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut rules: watch::Receiver<Rules>,
    distance: Duration,
    may_pass: impl Fn(&Rules) -> bool,
) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_MAX);
    let delays = rules.clone();
    let read = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            // The end of a connection is an empty chunk: it does not cross a partition either.
            let length = from.read(&mut buffer).await.unwrap_or(0);
            let due = Instant::now() + distance + delays.borrow().delay;
            if sender.send((due, buffer[..length].to_vec())).await.is_err() || length == 0 {
                return std::future::pending().await;
            }
        }
    };
    let write = async {
        while let Some((due, chunk)) = in_flight.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            if rules.wait_for(&may_pass).await.is_err() || chunk.is_empty() {
                break;
            }
            to.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = read => ended,
        ended = write => ended,
    }
}
