//! The sockets.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use quorate_agent::Agent;
use quorate_frontend::listener::{ClientListener, Connection};
use quorate_frontend::request_stats::RequestStats;
use quorate_frontend::tasks;
use quorate_kv::request::{Command, LeaseId};
use quorate_registry::topic::Topic;
use quorate_root::error::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::datagrams::Datagrams;
use crate::message::{QUERY_BYTES_MAX, Transport, respond};
use crate::records::Source;

/// The most TCP connections. Each may hold a response of 64 KiB.
const CONNECTIONS_MAX: u64 = 512;
/// How long a TCP client may take to send its next query and to read the response.
const EXCHANGE_WITHIN: Duration = Duration::from_secs(5);
/// The pause after an error, so that a lasting one does not keep the thread busy.
const ERROR_PAUSE: Duration = Duration::from_millis(50);
/// The least time between two entries of [`record_commits`].
const RECORD_EVERY: Duration = Duration::from_secs(1);
/// The response codes that metrics count, with their labels.
const ERRORS: [(ResponseCode, &str); 6] = [
    (ResponseCode::FormErr, "FORMERR"),
    (ResponseCode::ServFail, "SERVFAIL"),
    (ResponseCode::NXDomain, "NXDOMAIN"),
    (ResponseCode::NotImp, "NOTIMP"),
    (ResponseCode::Refused, "REFUSED"),
    (ResponseCode::BADVERS, "BADVERS"),
];

/// The two sockets of one address.
#[derive(Debug)]
pub struct Sockets {
    /// For datagrams.
    pub udp: Datagrams,
    /// For connections.
    pub tcp: TcpListener,
}

/// The DNS server of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Server {
    agent: Arc<Agent>,
    has_synced: Arc<AtomicBool>,
    files: Arc<Semaphore>,
    stats: Arc<RequestStats>,
}

impl Server {
    /// A server that answers from the agent's view, and whose connections take at most `files_max` files.
    pub fn new(agent: Arc<Agent>, files_max: usize) -> Self {
        let stats = Arc::new(RequestStats::new(ERRORS.iter().map(|(_, label)| *label)));
        let files = Arc::new(Semaphore::new(files_max.min(Semaphore::MAX_PERMITS)));
        let server = Server { agent, has_synced: Arc::default(), files, stats };
        tasks::spawn("DNS synchronization", server.clone().await_sync());
        tasks::spawn("DNS commits", record_commits(server.agent.clone()));
        server
    }

    /// Its counters.
    pub fn stats(&self) -> &Arc<RequestStats> {
        &self.stats
    }

    /// Serves one address until the future is dropped. Returns only if the listener is lost.
    pub async fn serve(&self, Sockets { udp, tcp }: Sockets) -> io::Error {
        let accepting =
            ClientListener::from(tcp).accept_with(self.files.clone(), None, Arc::default());
        let datagrams = self.serve_datagrams(&udp);
        tokio::pin!(datagrams);
        loop {
            let (connection, file) = tokio::select! {
                never = &mut datagrams => match never {},
                accepted = accepting.next() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => return error,
                },
            };
            if self.stats.connections() < CONNECTIONS_MAX {
                let (server, open) = (self.clone(), self.stats.open_connection());
                tokio::spawn(async move {
                    server.serve_connection(connection).await;
                    drop((open, file));
                });
            }
        }
    }

    async fn await_sync(self) {
        while let Err(error) = self.agent.sync().await {
            if error == Error::Stopped {
                return;
            }
            sleep(ERROR_PAUSE).await;
        }
        self.has_synced.store(true, Relaxed);
    }

    async fn serve_datagrams(&self, socket: &Datagrams) -> std::convert::Infallible {
        // One byte more, so that a datagram that was cut off is seen to be too long.
        let mut packet = vec![0; QUERY_BYTES_MAX + 1];
        loop {
            let Ok((length, route)) = socket.receive(&mut packet).await else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            if let Some(response) = self.respond(&packet[..length], Transport::Udp) {
                // A client whose response is lost asks again.
                let _ = socket.reply(&response, &route).await;
            }
            // The thread also runs the node, whose heartbeats must not wait for a flood of queries.
            yield_now().await;
        }
    }

    async fn serve_connection(&self, connection: Connection) {
        let Some((mut stream, _)) = connection.open(&[]).await else { return };
        while let Ok(Some(())) = timeout(EXCHANGE_WITHIN, self.exchange(&mut stream)).await {
            yield_now().await;
        }
    }

    /// Answers one query. None if the connection is to be closed.
    async fn exchange(&self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Option<()> {
        let length = usize::from(stream.read_u16().await.ok()?);
        let mut packet = vec![0; length.min(QUERY_BYTES_MAX + 1)];
        stream.read_exact(&mut packet).await.ok()?;
        let response = self.respond(&packet, Transport::Tcp)?;
        let prefix = u16::try_from(response.len()).ok()?.to_be_bytes();
        stream.write_all(&[&prefix[..], &response].concat()).await.ok()?;
        (length == packet.len()).then_some(())
    }

    fn respond(&self, packet: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let began = Instant::now();
        let has_synced = self.has_synced.load(Relaxed);
        let response =
            self.agent.read(|view| respond(packet, transport, Source { view, has_synced }))?;
        self.stats.commands.fetch_add(1, Relaxed);
        self.stats.durations.add(began.elapsed());
        if let Some((_, label)) = ERRORS.iter().find(|(code, _)| *code == response.code) {
            self.stats.count_error(label);
        }
        Some(response.bytes)
    }
}

/// A node's log says that an entry is committed only in the record of a later entry. So after a crash, a node without a majority
/// would lack the last change of an idle cluster. This follows changes of the catalog with an entry that has no effect.
async fn record_commits(agent: Arc<Agent>) {
    let mut waiter = agent.waiter(Topic::Checks);
    loop {
        waiter.changed().await;
        sleep(RECORD_EVERY).await;
        // No lease has this id. Without a majority the command fails too, and the next leader's first entry has the same use.
        if let Err(Error::Stopped) = agent.node().command(Command::LeaseRenew(LeaseId(0))).await {
            return;
        }
    }
}
