//! The clients that are connected, as other clients see and control them.

pub(crate) mod filter;
mod origin;

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::{Duration, Instant};

use quorate_core::{SortedMap, lock};
use quorate_frontend::origin::CredentialLabel;
use quorate_redis::database::Database;
use quorate_tls::Stream;
use tokio::sync::oneshot;

use crate::access::Access;
use crate::batcher::Departure;
use crate::inbox::Inbox;
use crate::monitoring::counters::{Counters, ThreadCounters, Total};
use crate::resp::value::Resp;
use crate::settings::output_limits::ClientClass;

/// A connected client.
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) endpoints: Endpoints,
    /// Where it has reached this node, unless that is a Unix socket.
    pub(crate) local_ip: Option<IpAddr>,
    connected: Instant,
    about: Mutex<About>,
    pub(crate) inbox: Inbox,
    /// Those of the connection's thread.
    pub(crate) counters: Arc<ThreadCounters>,
    /// By [`Gauge`]. Only the connection writes them.
    gauges: [AtomicU64; Gauge::Output as usize + 1],
    is_killed: AtomicBool,
    /// Set by its connection. A session within the node has none.
    pub(crate) departure: OnceLock<Departure>,
    is_writing: AtomicBool,
}

/// The two ends of a connection. Neither text has a space or a control character.
pub(crate) struct Endpoints {
    pub(crate) address: String,
    pub(crate) local_address: String,
    pub(crate) is_unix: bool,
    pub(crate) is_tls: bool,
    /// None for a session within the node, such as the console's.
    pub(crate) descriptor: Option<i32>,
}

/// A number of one connection.
#[derive(Clone, Copy)]
pub(crate) enum Gauge {
    Commands,
    ReadBytes,
    WrittenBytes,
    /// The bytes that are read and not parsed, the room beside them, and the memory of an unfinished request.
    Input,
    InputRoom,
    Arguments,
    /// The bytes of replies that are not written.
    Output,
}

/// What a client has said of itself, and what it does.
pub(crate) struct About {
    pub(crate) name: String,
    pub(crate) user: String,
    /// The login of its present session.
    pub(crate) access: Weak<Access>,
    pub(crate) certificate: CredentialLabel,
    pub(crate) library: String,
    pub(crate) library_version: String,
    /// Whether it has said `CLIENT CAPA redirect`.
    pub(crate) takes_redirects: bool,
    pub(crate) resp: Resp,
    pub(crate) database: Database,
    pub(crate) last_command: &'static str,
    pub(crate) last_seen: Instant,
    /// Whether its shards know that it waits in a command like `BLPOP`.
    pub(crate) is_blocked: bool,
    pub(crate) is_paused: bool,
    pub(crate) is_replica: bool,
    pub(crate) wait: Wait,
    pub(crate) modes: Modes,
}

/// Where a client is in a command that may wait.
#[derive(Default)]
pub(crate) enum Wait {
    #[default]
    None,
    Waiting,
    /// `CLIENT UNBLOCK` has asked it to stop. The sender is dropped if the command gets its own reply first.
    Unblocking {
        with_error: bool,
        unblocked: oneshot::Sender<()>,
    },
}

/// A copy of the state that a connection's commands have set.
#[derive(Clone, Copy, Default)]
pub(crate) struct Modes {
    pub(crate) channels: usize,
    pub(crate) patterns: usize,
    pub(crate) shard_channels: usize,
    /// How many commands wait for `EXEC`; none outside `MULTI`.
    pub(crate) queued: Option<usize>,
    pub(crate) queued_bytes: usize,
    pub(crate) watched: usize,
    /// Who gets its invalidations, or 0 for itself; none if it does not track.
    pub(crate) redirect: Option<u64>,
    pub(crate) is_redirect_broken: bool,
    pub(crate) broadcasts: bool,
    pub(crate) is_monitor: bool,
    pub(crate) no_evict: bool,
    pub(crate) no_touch: bool,
}

/// All connected clients by their numbers, which rise.
pub(crate) struct Clients {
    counters: Arc<Counters>,
    table: Mutex<Table>,
}

struct Table {
    last: u64,
    clients: SortedMap<u64, Arc<Client>>,
}

impl Endpoints {
    /// Those of a connection. One without a port is at the Unix socket with this path, and has that at both ends, as in Redis.
    pub(crate) fn of(stream: &Stream, address: SocketAddr, socket_path: &str) -> Self {
        let local = stream.tcp().local_addr().ok();
        let local = local.map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
        let (address, local_address) = match local {
            Some(local) => (address.to_string(), local.to_string()),
            None => [(); 2].map(|()| format!("{}:0", escaped(socket_path))).into(),
        };
        let descriptor = Some(stream.tcp().as_raw_fd());
        let is_tls = matches!(stream, Stream::Tls(_));
        Endpoints { address, local_address, is_unix: local.is_none(), is_tls, descriptor }
    }
}

impl From<SocketAddr> for Endpoints {
    fn from(address: SocketAddr) -> Self {
        let (address, local_address) = (address.to_string(), String::new());
        Endpoints { address, local_address, is_unix: false, is_tls: false, descriptor: None }
    }
}

impl Clients {
    pub(crate) fn new(counters: Arc<Counters>) -> Self {
        // An id can reach another node, as in `CLIENT TRACKING ON REDIRECT id` behind a load balancer, where it must name nobody.
        // So each process counts from a number of its own, below 2^53, which JavaScript reads exactly.
        let last = RandomState::new().hash_one(0) >> 12;
        Clients { counters, table: Mutex::new(Table { last, clients: SortedMap::new() }) }
    }

    /// To be called on the thread that serves the client.
    pub(crate) fn add(
        &self,
        endpoints: impl Into<Endpoints>,
        local_ip: Option<IpAddr>,
    ) -> Arc<Client> {
        let (endpoints, counters) = (endpoints.into(), self.counters.of_this_thread());
        counters.add(Total::Connections, 1);
        let now = Instant::now();
        let about = About {
            name: String::new(),
            user: "default".into(),
            access: Weak::new(),
            certificate: CredentialLabel::default(),
            library: String::new(),
            library_version: String::new(),
            takes_redirects: false,
            resp: Resp::V2,
            database: Database::FIRST,
            last_command: "NULL",
            last_seen: now,
            is_blocked: false,
            is_paused: false,
            is_replica: false,
            wait: Wait::None,
            modes: Modes::default(),
        };
        let mut table = lock(&self.table);
        table.last += 1;
        let client = Arc::new(Client {
            id: table.last,
            endpoints,
            local_ip,
            connected: now,
            about: Mutex::new(about),
            inbox: Inbox::default(),
            counters,
            gauges: Default::default(),
            is_killed: AtomicBool::new(false),
            departure: OnceLock::new(),
            is_writing: AtomicBool::new(false),
        });
        table.clients.insert(client.id, client.clone());
        client
    }

    pub(crate) fn remove(&self, id: u64) {
        let removed = lock(&self.table).clients.remove(&id);
        // A connection that has failed does not answer `CLIENT UNBLOCK`, whose client would wait forever.
        removed.iter().for_each(|client| client.about().wait = Wait::None);
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Client>> {
        lock(&self.table).clients.get(&id).filter(|client| !client.is_killed()).cloned()
    }

    /// All but those that were killed, and only get their last replies.
    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        lock(&self.table).clients.values().filter(|client| !client.is_killed()).cloned().collect()
    }

    /// Those that may have a write in flight, killed or not.
    pub(crate) fn writing(&self) -> Vec<Arc<Client>> {
        lock(&self.table).clients.values().filter(|client| client.is_writing()).cloned().collect()
    }

    /// Makes each client in a command like `BLPOP` check whether it may go on waiting.
    pub(crate) fn interrupt_waiting(&self) {
        for client in self.all().iter().filter(|it| matches!(it.about().wait, Wait::Waiting)) {
            client.inbox.interrupt();
        }
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.table).clients.len()
    }
}

impl Client {
    pub(crate) fn about(&self) -> MutexGuard<'_, About> {
        lock(&self.about)
    }

    pub(crate) fn address(&self) -> &str {
        &self.endpoints.address
    }

    /// Whose limit of `client-output-buffer-limit` it has.
    pub(crate) fn class(&self) -> ClientClass {
        let about = self.about();
        match about.last_command {
            "psync" | "replconf" | "sync" => ClientClass::Replica,
            _ if about.modes.is_subscribed() => ClientClass::Subscriber,
            _ => ClientClass::Normal,
        }
    }

    fn age(&self) -> Duration {
        self.connected.elapsed()
    }

    pub(crate) fn set(&self, gauge: Gauge, number: usize) {
        self.gauges[gauge as usize].store(number as u64, Ordering::Relaxed);
    }

    pub(crate) fn raise(&self, gauge: Gauge, by: usize) {
        self.gauges[gauge as usize].store(self.gauge(gauge) + by as u64, Ordering::Relaxed);
    }

    pub(crate) fn gauge(&self, gauge: Gauge) -> u64 {
        self.gauges[gauge as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn count_read(&self, bytes: usize) {
        self.raise(Gauge::ReadBytes, bytes);
        self.counters.add(Total::InputBytes, bytes as u64);
    }

    pub(crate) fn count_written(&self, bytes: usize) {
        self.raise(Gauge::WrittenBytes, bytes);
        self.counters.add(Total::OutputBytes, bytes as u64);
    }

    /// Has the connection closed. It still gets the replies to the commands in flight, so no popped element is lost.
    /// Those that wait for a lock or a leader are refused.
    pub(crate) fn kill(&self) {
        self.is_killed.store(true, Ordering::Release);
        self.departure.get().into_iter().for_each(Departure::announce);
        self.inbox.interrupt();
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed.load(Ordering::Acquire)
    }

    /// Ends the wait of a command like `BLPOP`. Returns whether that has given the command its reply.
    pub(crate) async fn unblock(&self, with_error: bool) -> bool {
        let (unblocked, outcome) = oneshot::channel();
        match &mut self.about().wait {
            wait @ Wait::Waiting => *wait = Wait::Unblocking { with_error, unblocked },
            _ => return false,
        }
        self.inbox.interrupt();
        outcome.await.is_ok()
    }

    /// The request of `CLIENT UNBLOCK`, if there is one.
    pub(crate) fn take_unblocking(&self) -> Wait {
        match &mut self.about().wait {
            wait @ Wait::Unblocking { .. } => std::mem::take(wait),
            _ => Wait::None,
        }
    }

    /// Says whether it may have a write in flight: see [`pause`](crate::monitoring::pause).
    pub(crate) fn set_writing(&self, is_writing: bool) {
        if self.is_writing.load(Ordering::Relaxed) != is_writing {
            self.is_writing.store(is_writing, Ordering::SeqCst);
        }
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.is_writing.load(Ordering::SeqCst)
    }

    /// The letters of its state, as Redis has them.
    fn flags(&self, about: &About) -> String {
        let modes = &about.modes;
        let flags = [
            ('O', modes.is_monitor),
            ('S', about.is_replica),
            ('P', modes.is_subscribed()),
            ('x', modes.queued.is_some()),
            ('b', about.is_blocked || about.is_paused),
            ('t', modes.redirect.is_some()),
            ('R', modes.is_redirect_broken),
            ('B', modes.broadcasts),
            ('U', self.endpoints.is_unix),
            ('e', modes.no_evict),
            ('T', modes.no_touch),
        ];
        let flags: String = flags.iter().filter(|(_, is_set)| *is_set).map(|it| it.0).collect();
        if flags.is_empty() { "N".into() } else { flags }
    }

    /// Its line in `CLIENT LIST`.
    pub(crate) fn line(&self) -> String {
        let (pushes, pushed_bytes) = self.inbox.size();
        let [input, room, arguments, output] =
            [Gauge::Input, Gauge::InputRoom, Gauge::Arguments, Gauge::Output]
                .map(|it| self.gauge(it));
        let (about, Endpoints { address, local_address, descriptor, .. }) =
            (self.about(), &self.endpoints);
        let Modes { channels, patterns, shard_channels, queued_bytes, watched, .. } = about.modes;
        let descriptor = descriptor.unwrap_or(-1);
        let unsent = output + pushed_bytes as u64;
        format!(
            "id={} addr={address} laddr={local_address} fd={descriptor} name={} age={} idle={} flags={}{} db={} \
             sub={channels} psub={patterns} ssub={shard_channels} multi={} watch={watched} qbuf={input} qbuf-free={room} \
             argv-mem={arguments} multi-mem={queued_bytes} obl={output} oll={pushes} omem={unsent} tot-mem={} events={} \
             cmd={} user={} redir={} resp={} lib-name={} lib-ver={} tot-net-in={} tot-net-out={} tot-cmds={}\n",
            self.id,
            about.name,
            self.age().as_secs(),
            about.last_seen.elapsed().as_secs(),
            self.flags(&about),
            // Libraries that were written for Redis refuse a field that only Valkey has.
            if about.takes_redirects { " capa=r" } else { "" },
            about.database,
            about.modes.queued.map_or(-1, |count| count as i64),
            input + room + arguments + queued_bytes as u64 + unsent,
            if output > 0 { "rw" } else { "r" },
            about.last_command,
            escaped(&about.user),
            about.modes.redirect.map_or(-1, |id| id as i64),
            if about.resp == Resp::V2 { 2 } else { 3 },
            about.library,
            about.library_version,
            self.gauge(Gauge::ReadBytes),
            self.gauge(Gauge::WrittenBytes),
            self.gauge(Gauge::Commands),
        )
    }
}

impl Modes {
    pub(crate) fn is_subscribed(&self) -> bool {
        self.channels + self.patterns + self.shard_channels > 0
    }
}

/// A user's name or a path as one field of a line. The other fields need no escapes: they are checked when they are set.
fn escaped(name: &str) -> String {
    let escape = |character: char| match character {
        ' ' => r"\x20".to_owned(),
        '"' | '\'' => character.to_string(),
        _ => character.escape_debug().to_string(),
    };
    name.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_id_of_a_client_of_another_node_names_nobody() {
        let nodes = [(); 2].map(|()| Clients::new(Arc::default()));
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let [first, second] = nodes.each_ref().map(|clients| clients.add(address, None).id);
        assert!(nodes[0].get(first).is_some() && nodes[0].get(second).is_none());
        assert!(first.max(second) < 1 << 53);
    }

    #[test]
    fn unblock_returns_when_the_blocked_connection_fails() {
        let clients = Clients::new(Arc::default());
        let client = clients.add(SocketAddr::from(([127, 0, 0, 1], 1)), None);
        client.about().wait = Wait::Waiting;
        let mut unblocking = Box::pin(client.unblock(false));
        assert_eq!((&mut unblocking).now_or_never(), None);
        clients.remove(client.id);
        assert_eq!(unblocking.now_or_never(), Some(false));
    }
}
