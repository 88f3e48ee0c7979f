//! The sockets.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use quorate_agent::Agent;
use quorate_frontend::dual_stack::Families;
use quorate_frontend::listener::{ClientListener, Connection};
use quorate_frontend::ports::{PortError, cannot_listen, listen};
use quorate_frontend::request_stats::RequestStats;
use quorate_frontend::tasks;
use quorate_kv::request::{Command, LeaseId};
use quorate_registry::rights::Rights;
use quorate_registry::topic::Topic;
use quorate_root::error::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::cache::{Cache, Upstream};
use crate::datagrams::{Datagrams, Route};
use crate::message::{QUERY_BYTES_MAX, Request, Transport, respond};
use crate::records::{Answer, Sight, Source};

/// The most TCP connections. Each may hold a response of 64 KiB.
const CONNECTIONS_MAX: u64 = 512;
/// The most datagrams that wait for a cache.
const WAITING_MAX: usize = 1024;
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

/// Limits a member's answers to what one caller may read.
pub trait RightsSource: Debug + Send + Sync {
    /// The caller's rights now; none if its login has ended.
    fn rights(&self, agent: &Agent) -> Option<Rights>;
}

/// The two sockets of one address.
#[derive(Debug)]
pub struct Sockets {
    udp: Datagrams,
    tcp: TcpListener,
}

/// The DNS server of a node or of a host's agent. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Server {
    backend: Backend,
    files: Arc<Semaphore>,
    stats: Arc<RequestStats>,
}

#[derive(Clone, Debug)]
enum Backend {
    View { agent: Arc<Agent>, has_synced: Arc<AtomicBool>, caller: Option<Arc<dyn RightsSource>> },
    Cache(Arc<Cache>),
}

impl Sockets {
    /// Binds the address of `--listen-dns`.
    pub fn bind(address: SocketAddr, families: Families) -> Result<Sockets, PortError> {
        let (whom, flag) = ("DNS queries", "listen-dns");
        let udp = families.bind_udp(address).and_then(Datagrams::new);
        let udp = udp.map_err(|source| cannot_listen(whom, flag, address, source))?;
        Ok(Sockets { udp, tcp: listen(whom, flag, address, families)? })
    }
}

impl Server {
    /// A server that answers from the agent's view, and whose connections take at most `files_max` files.
    pub fn new(agent: Arc<Agent>, caller: Option<Arc<dyn RightsSource>>, files_max: usize) -> Self {
        let has_synced = Arc::<AtomicBool>::default();
        tasks::spawn("DNS synchronization", await_sync(agent.clone(), has_synced.clone()));
        tasks::spawn("DNS commits", record_commits(agent.clone()));
        Server::with(Backend::View { agent, has_synced, caller }, files_max)
    }

    /// A server that answers from a cache of the members' responses.
    pub fn caching(members: Arc<dyn Upstream>, files_max: usize) -> Self {
        Server::with(Backend::Cache(Arc::new(Cache::new(members))), files_max)
    }

    fn with(backend: Backend, files_max: usize) -> Self {
        let stats = Arc::new(RequestStats::new(ERRORS.iter().map(|(_, label)| *label)));
        let files = Arc::new(Semaphore::new(files_max.min(Semaphore::MAX_PERMITS)));
        Server { backend, files, stats }
    }

    /// Its counters.
    pub fn stats(&self) -> &Arc<RequestStats> {
        &self.stats
    }

    /// Serves one address until the future is dropped. Returns only if the listener is lost.
    pub async fn serve(&self, Sockets { udp, tcp }: Sockets) -> io::Error {
        let accepting =
            ClientListener::from(tcp).accept_with(self.files.clone(), None, Arc::default());
        let datagrams = self.serve_datagrams(Arc::new(udp));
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

    async fn serve_datagrams(&self, socket: Arc<Datagrams>) -> std::convert::Infallible {
        // One byte more, so that a datagram that was cut off is seen to be too long.
        let mut packet = vec![0; QUERY_BYTES_MAX + 1];
        let waiting = Arc::new(Semaphore::new(WAITING_MAX));
        loop {
            let Ok((length, route)) = socket.receive(&mut packet).await else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            if matches!(self.backend, Backend::View { .. }) {
                self.reply(&socket, &packet[..length], route).await;
            } else if let Ok(permit) = waiting.clone().try_acquire_owned() {
                // A query that waits for the members must not hold up those that the cache can answer.
                let (server, socket, packet) =
                    (self.clone(), socket.clone(), packet[..length].to_vec());
                tasks::spawn("DNS query", async move {
                    server.reply(&socket, &packet, route).await;
                    drop(permit);
                });
            }
            // The thread also runs the node, whose heartbeats must not wait for a flood of queries.
            yield_now().await;
        }
    }

    async fn reply(&self, socket: &Datagrams, packet: &[u8], route: Route) {
        if let Some(response) = self.respond(packet, Transport::Udp).await {
            // A client whose response is lost asks again.
            let _ = socket.reply(&response, &route).await;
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
        let response = self.respond(&packet, Transport::Tcp).await?;
        let prefix = u16::try_from(response.len()).ok()?.to_be_bytes();
        stream.write_all(&[&prefix[..], &response].concat()).await.ok()?;
        (length == packet.len()).then_some(())
    }

    async fn respond(&self, packet: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let began = Instant::now();
        let response = match &self.backend {
            Backend::View { agent, has_synced, caller } => agent.read(|view| {
                let rights = caller.as_ref().map(|it| it.rights(agent));
                // Before the view is loaded, the users seem not to be enabled.
                if rights.as_ref().is_some_and(|it| it.is_none() || !view.is_loaded()) {
                    return Request::read(packet, transport)?
                        .respond(&Answer::error(ResponseCode::ServFail));
                }
                let rights = rights.flatten();
                let sight = Sight { rights: rights.as_ref(), only_passing: false };
                respond(
                    packet,
                    transport,
                    Source { view, has_synced: has_synced.load(Relaxed), sight },
                )
            })?,
            Backend::Cache(cache) => {
                Box::pin(cache.upstream.settings().respond(cache, packet, transport)).await?
            }
        };
        self.stats.commands.fetch_add(1, Relaxed);
        self.stats.durations.add(began.elapsed());
        if let Some((_, label)) = ERRORS.iter().find(|(code, _)| *code == response.code) {
            self.stats.count_error(label);
        }
        Some(response.bytes)
    }
}

async fn await_sync(agent: Arc<Agent>, has_synced: Arc<AtomicBool>) {
    while let Err(error) = agent.sync().await {
        if error == Error::Stopped {
            return;
        }
        sleep(ERROR_PAUSE).await;
    }
    has_synced.store(true, Relaxed);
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
