//! Detours: a peer that this node cannot reach is reached through a third node.
//!
//! Source: Alfatafta et al., "Toward a Generic Fault Tolerance Technique for Partial Network Partitioning", 2020.
//!
//! If only the link between two nodes is down, each Raft group keeps its majority and elects no other leader. But the two nodes
//! could neither forward requests to each other, nor learn who leads. A detour hides the fault from all protocols:
//!
//! 1. The caller connects to a *relay*, which is a peer that it reaches directly, and names the target.
//! 2. The relay connects to the target, if it reaches that directly too, and answers.
//! 3. The relay copies bytes in both directions. Both ends treat the connection like a direct one.
//!
//! The first two steps use TLS if the relay's port does. That session then ends, and the caller starts its own with the target.
//! So the target checks the caller's certificate, and the relay can read nothing.
//!
//! A link that loses large packets counts as down, although connections over it stand.
//!
//! A node also calls back strangers, at the addresses that they announce. It relays only between members, and only to an address
//! that its protocol names.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::{Bytes, BytesMut};
use quorate_core::{NodeId, SortedMap, SortedSet, lock};
use quorate_tls::{Dialer, Standing, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, copy_buf};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Duration, Instant, timeout};

use super::asking::Dialled;
use super::dialling::DIAL_TIMEOUT;
use super::frame::{self, Kind};
use super::hello::Hello;
use super::screen::Screen;
use super::{connect_tcp, secure};
use crate::memory::{MemoryPool, NodeMemory};
use crate::rpc::{RpcError, converse};

/// A connection that ends sooner may never have reached the peer: a proxy accepts it before it connects to its own target.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(1);
/// A relay's buffer for one direction of one connection.
const BUFFER_BYTES: usize = 16 << 10;
/// How many connections a node relays at a time. Their buffers take 16 MiB together.
const RELAYED_MAX: usize = (16 << 20) / (2 * BUFFER_BYTES);
/// The start of a protocol buffer's field 266 with [`PROBE_BYTES`], which every version skips.
const PROBE_HEAD: [u8; 4] = [0xd2, 0x10, 0x80, 0x50];
/// More than a jumbo frame holds.
const PROBE_BYTES: usize = 10 << 10;

/// How a node connects to the peer ports of other nodes. Clones share what is known of the network.
#[derive(Clone, Debug)]
pub struct Routes {
    dialer: Option<Dialer>,
    /// The present routes of the first event loop.
    in_use: Arc<Mutex<SortedMap<NodeId, Arc<Route>>>>,
    /// The members and their addresses, as the protocol of the first event loop names them.
    members: Arc<Mutex<SortedMap<NodeId, Vec<String>>>>,
    doubts: Arc<Mutex<Doubts>>,
    /// A permit for each connection that this node relays.
    relayed: Arc<Semaphore>,
    /// The memory for the queues of all connections.
    pub(crate) queues: Arc<MemoryPool>,
    /// The memory for the answers to calls.
    pub(crate) answers: Arc<MemoryPool>,
    screen: Arc<OnceLock<Arc<dyn Screen>>>,
}

/// What the process has measured.
#[derive(Debug, Default)]
struct Doubts {
    impaired: SortedSet<NodeId>,
    lossy_links: SortedSet<NodeId>,
}

/// A way to one peer.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    /// The peer's address.
    pub(crate) address: String,
    /// None for a direct connection.
    pub(crate) detour: Option<Detour>,
    chosen_at: Instant,
    /// The connection for calls, while the first event loop uses the route.
    calls: Option<Arc<Dialled>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Detour {
    pub(crate) relay: NodeId,
    relay_address: String,
    /// Names the cluster, the caller and the target.
    request: Hello,
}

/// Keeps a route among those in use, until it is dropped.
pub(crate) struct InUse {
    routes: Routes,
    peer: NodeId,
    route: Arc<Route>,
}

impl Default for Routes {
    fn default() -> Self {
        Routes::new(None)
    }
}

impl Routes {
    /// Without a dialer, no node that listens with TLS can be reached.
    pub fn new(dialer: Option<Dialer>) -> Self {
        let relayed = Arc::new(Semaphore::new(RELAYED_MAX));
        let NodeMemory { peer_queues: queues, replies: answers, .. } = NodeMemory::default();
        let (in_use, members, doubts, screen) = Default::default();
        Routes { dialer, in_use, members, doubts, relayed, queues, answers, screen }
    }

    /// The same routes, for a node with this memory budget.
    pub fn with_memory(self, memory: &NodeMemory) -> Self {
        Routes { queues: memory.peer_queues.clone(), answers: memory.replies.clone(), ..self }
    }

    /// Has all connections between peers pass a screen, in both directions. Only the first call counts.
    pub fn set_screen(&self, screen: Arc<dyn Screen>) {
        self.screen.get_or_init(|| screen);
    }

    pub(crate) fn screen(&self) -> Option<&dyn Screen> {
        self.screen.get().map(|it| &**it)
    }

    /// Names the members that should not relay, and the peers whose links lose large packets.
    pub fn set_doubts(&self, impaired: SortedSet<NodeId>, lossy_links: SortedSet<NodeId>) {
        *lock(&self.doubts) = Doubts { impaired, lossy_links };
    }

    /// Asks a peer on the connection that the first event loop has to it, if that leads to one of `addresses`. Returns none if
    /// nothing was sent, because no connection can take the call now. The caller then makes an [enquiry](crate::enquire).
    pub async fn call(
        &self,
        (peer, addresses): (NodeId, &[String]),
        question: &[u8],
        within: Duration,
    ) -> Option<Result<Bytes, RpcError>> {
        // A node also dials the address that a caller has announced, and any process may announce one.
        let route =
            lock(&self.in_use).get(&peer).filter(|it| addresses.contains(&it.address)).cloned()?;
        route.calls.as_ref()?.call(question, within).await
    }

    pub(super) fn standing(&self, stream: &Stream) -> Standing {
        self.dialer.as_ref().map(|it| it.standing(stream)).unwrap_or_default()
    }

    pub(crate) fn is_link_lossy(&self, peer: NodeId) -> bool {
        lock(&self.doubts).lossy_links.contains(&peer)
    }

    pub(crate) fn set_members(&self, members: SortedMap<NodeId, Vec<String>>) {
        *lock(&self.members) = members;
    }

    /// Connects to a peer port: at `host:port`, or in TLS at `https://host:port`. It takes the detour that is in use, if any.
    pub(crate) async fn connect(&self, address: &str) -> io::Result<Stream> {
        self.open(&self.route_to(address)).await
    }

    /// The route that the first event loop uses to an address, or else the direct one.
    pub(super) fn route_to(&self, address: &str) -> Arc<Route> {
        let known = lock(&self.in_use).values().find(|it| it.address == address).cloned();
        known.unwrap_or_else(|| Arc::new(Route::direct(address)))
    }

    /// Connects by one route.
    pub(crate) async fn open(&self, route: &Route) -> io::Result<Stream> {
        self.secure(self.dial(route).await?, route).await
    }

    /// The first half of [`Routes::open`].
    pub(super) async fn dial(&self, route: &Route) -> io::Result<TcpStream> {
        match &route.detour {
            Some(detour) => self.ask_relay(detour).await,
            None => connect_tcp(&route.address).await,
        }
    }

    /// The second half: the handshake of TLS, if the route's target uses it.
    pub(super) async fn secure(&self, tcp: TcpStream, route: &Route) -> io::Result<Stream> {
        secure(tcp, &route.address, self.dialer.as_ref()).await
    }

    /// Whether the peer itself answers by a route. A connection does not show that, because a proxy may have accepted it.
    /// Every version answers the empty enquiry. It is padded, so the route must carry large packets.
    pub(crate) async fn answers(&self, route: &Route) -> bool {
        let probe = [&PROBE_HEAD[..], &vec![0; PROBE_BYTES]].concat();
        let asked = async { converse(&mut self.open(route).await.ok()?, &probe).await.ok() };
        matches!(timeout(DIAL_TIMEOUT, asked).await, Ok(Some(_)))
    }

    /// A detour to the receiver of a hello. The members that are reached directly take turns as its relay.
    pub(crate) fn detour(&self, hello: &Hello, address: &str, turn: usize) -> Option<Route> {
        let in_use = lock(&self.in_use);
        let relays = in_use
            .iter()
            .filter(|(peer, it)| **peer != hello.to && self.reaches_member(**peer, it));
        let relays = Vec::from_iter(relays);
        let mut sound = relays.clone();
        sound.retain(|(peer, _)| !lock(&self.doubts).impaired.contains(peer));
        // The impaired members get every fourth turn, because the others may not reach the target.
        let (relays, turn) = match turn % 4 {
            _ if sound.is_empty() || sound.len() == relays.len() => (relays, turn),
            0 => (relays, turn / 4),
            _ => (sound, turn - turn / 4),
        };
        let (relay, route) = *relays.get(turn % relays.len().max(1))?;
        let detour =
            Detour { relay: *relay, relay_address: route.address.clone(), request: hello.clone() };
        Some(Route { detour: Some(detour), ..Route::direct(address) })
    }

    pub(crate) fn note_in_use(&self, peer: NodeId, route: Route) -> InUse {
        let route = Arc::new(route);
        lock(&self.in_use).insert(peer, route.clone());
        InUse { routes: self.clone(), peer, route }
    }

    /// Connects one member with another, until one of them hangs up. It refuses by hanging up, and the caller asks another relay.
    pub(crate) async fn relay(
        &self,
        mut caller: Stream,
        from: NodeId,
        to: NodeId,
    ) -> io::Result<()> {
        let route = lock(&self.in_use).get(&to).filter(|it| self.reaches_member(to, it)).cloned();
        let route = route.filter(|_| lock(&self.members).contains_key(&from));
        let (Some(route), Ok(_permit)) = (route, self.relayed.try_acquire()) else {
            return Err(ErrorKind::ConnectionRefused.into());
        };
        let mut called = timeout(DIAL_TIMEOUT, connect_tcp(&route.address)).await??;
        let mut answer = BytesMut::new();
        frame::put(&mut answer, Kind::Answer, |_| {});
        caller.write_all(&answer).await?;
        caller.flush().await?;
        let mut caller = caller.into_tcp();
        let ((from_caller, mut to_caller), (from_called, mut to_called)) =
            (caller.split(), called.split());
        let [mut from_caller, mut from_called] =
            [from_caller, from_called].map(|it| BufReader::with_capacity(BUFFER_BYTES, it));
        // The first end suffices: a target that hangs would never close its side.
        let copied = tokio::select! {
            copied = copy_buf(&mut from_caller, &mut to_called) => copied,
            copied = copy_buf(&mut from_called, &mut to_caller) => copied,
        };
        copied.map(drop)
    }

    /// A connection whose bytes the relay copies. Neither side sends anything between the relay's answer and its use.
    async fn ask_relay(&self, detour: &Detour) -> io::Result<TcpStream> {
        let tcp = connect_tcp(&detour.relay_address).await?;
        let mut stream = secure(tcp, &detour.relay_address, self.dialer.as_ref()).await?;
        stream.write_all(&detour.request.encode_as(Kind::Detour)).await?;
        stream.flush().await?;
        let mut answer = BytesMut::zeroed(frame::HEADER_BYTES);
        stream.read_exact(&mut answer).await?;
        match frame::take(&mut answer, 0) {
            Ok(Some((Kind::Answer, _))) => Ok(stream.into_tcp()),
            _ => Err(io::Error::new(ErrorKind::ConnectionRefused, "the relay has refused")),
        }
    }

    /// Whether a route that is in use leads directly to a member, at one of that member's own addresses.
    fn reaches_member(&self, peer: NodeId, route: &Route) -> bool {
        route.is_proven()
            && lock(&self.members).get(&peer).is_some_and(|it| it.contains(&route.address))
    }
}

impl Route {
    pub(crate) fn direct(address: &str) -> Self {
        Route { address: address.into(), detour: None, chosen_at: Instant::now(), calls: None }
    }

    pub(super) fn with_calls(self, connection: Arc<Dialled>) -> Self {
        Route { calls: Some(connection), ..self }
    }

    /// Whether a route that is in use shows that its peer is reached directly.
    fn is_proven(&self) -> bool {
        self.detour.is_none() && self.chosen_at.elapsed() >= STABLE_AFTER
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        self.route.calls.iter().for_each(|it| it.close());
        let mut in_use = lock(&self.routes.in_use);
        // A newer connection to the peer may have replaced it.
        if in_use.get(&self.peer).is_some_and(|it| Arc::ptr_eq(it, &self.route)) {
            in_use.remove(&self.peer);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const CALLER: NodeId = NodeId(1);
    const TARGET: NodeId = NodeId(2);

    /// The caller's connection, if the relay consents.
    async fn ask(routes: &Routes) -> Option<TcpStream> {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut caller = TcpStream::connect(port.local_addr().unwrap()).await.unwrap();
        let (routes, (accepted, _)) = (routes.clone(), port.accept().await.unwrap());
        tokio::spawn(async move { routes.relay(Stream::Plain(accepted), CALLER, TARGET).await });
        let answer = caller.read_exact(&mut [0; frame::HEADER_BYTES]).await;
        answer.is_ok().then_some(caller)
    }

    #[tokio::test]
    async fn a_relay_connects_only_members_at_their_addresses_and_within_its_bound() {
        let target = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = target.local_addr().unwrap().to_string();
        let routes = Routes { relayed: Arc::new(Semaphore::new(1)), ..Routes::default() };
        let route = Route { chosen_at: Instant::now() - STABLE_AFTER, ..Route::direct(&address) };
        let _in_use = routes.note_in_use(TARGET, route);
        for (why, members) in [
            ("the target is no member", vec![(CALLER, vec![])]),
            ("the caller is no member", vec![(TARGET, vec![address.clone()])]),
            ("the address was only announced", vec![(CALLER, vec![]), (TARGET, vec![])]),
        ] {
            routes.set_members(members.into_iter().collect());
            assert!(ask(&routes).await.is_none(), "{why}");
        }
        routes.set_members([(CALLER, vec![]), (TARGET, vec![address])].into());
        let first = ask(&routes).await;
        assert!(first.is_some());
        assert!(ask(&routes).await.is_none(), "the bound is reached");
    }
}
