//! A TCP relay on loopback that stands for a network.
//!
//! A stalled relay keeps its connections open and delivers their bytes late, as TCP does across a partition that heals.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

const CHUNK_BYTES: usize = 16 << 10;

/// Passes connections on to one port, until it is dropped.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    rules: watch::Sender<Rules>,
    task: AbortHandle,
}

#[derive(Debug, Default)]
struct Rules {
    /// Connections are stalled if their first bytes contain this text.
    stalled: Option<String>,
    /// How many connections were accepted. They are numbered from 0.
    accepted: u64,
    muted_below: u64,
    reset_below: u64,
}

impl Relay {
    /// Listens on a port, or on any free one for 0. Must be called within a tokio runtime.
    pub fn start(port: u16, target: SocketAddr) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        listener.set_nonblocking(true)?;
        let (address, rules) = (listener.local_addr()?, watch::Sender::default());
        let task = tokio::spawn(accept(TcpListener::from_std(listener)?, target, rules.clone()));
        Ok(Relay { address, rules, task: task.abort_handle() })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Holds all bytes back.
    pub fn stall(&self) {
        self.stall_callers("");
    }

    /// Holds back the bytes of the connections whose caller names this text in its greeting.
    pub fn stall_callers(&self, text: &str) {
        self.rules.send_modify(|rules| rules.stalled = Some(text.into()));
    }

    /// Ends a stall, and delivers what was held back.
    pub fn heal(&self) {
        self.rules.send_modify(|rules| rules.stalled = None);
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

async fn accept(listener: TcpListener, target: SocketAddr, rules: watch::Sender<Rules>) {
    let mut connections = JoinSet::new();
    while let Ok((caller, _)) = listener.accept().await {
        let number = rules.borrow().accepted;
        rules.send_modify(|rules| rules.accepted += 1);
        connections.spawn(relay(caller, target, number, rules.subscribe()));
        while connections.try_join_next().is_some() {}
    }
}

async fn relay(
    mut caller: TcpStream,
    target: SocketAddr,
    number: u64,
    rules: watch::Receiver<Rules>,
) -> io::Result<()> {
    let mut called = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    called.set_nodelay(true)?;
    let mut greeting = [0; 256];
    let length = caller.peek(&mut greeting).await?;
    let greeting = String::from_utf8_lossy(&greeting[..length]);
    let is_open = |rules: &Rules| rules.stalled.as_ref().is_none_or(|it| !greeting.contains(it));
    let replies_pass = |rules: &Rules| is_open(rules) && number >= rules.muted_below;
    let ((from_caller, to_caller), (from_called, to_called)) = (caller.split(), called.split());
    let mut resets = rules.clone();
    tokio::select! {
        ended = carry(from_caller, to_called, rules.clone(), is_open) => ended,
        ended = carry(from_called, to_caller, rules.clone(), replies_pass) => ended,
        _ = resets.wait_for(|rules| number < rules.reset_below) => Ok(()),
    }
}

async fn carry(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut rules: watch::Receiver<Rules>,
    may_pass: impl Fn(&Rules) -> bool,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        // The end of a connection does not cross a partition either.
        let length = from.read(&mut chunk).await.unwrap_or(0);
        if rules.wait_for(&may_pass).await.is_err() || length == 0 {
            return Ok(());
        }
        to.write_all(&chunk[..length]).await?;
    }
}
