//! The connections to all peers: which peers are dialled, and at which addresses.
//!
//! A [`Connection`] is more than a socket: when its TCP connections break, they are dialled again. It begins when the protocol
//! names a peer, or when an unknown node calls. It ends some time after the protocol has stopped naming the peer, or when the
//! unknown node hangs up.
//!
//! A node asks to be called back only if its protocol names the peer. Otherwise two nodes that are no longer peers would call
//! each other back without end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_core::{NodeId, SortedMap};
use quorate_tls::LogThrottle;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;

use super::dialling::{Dialling, dial};
use super::hello::Hello;
use super::outgoing::Outgoing;
use super::port::PeerPort;
use super::routes::Routes;
use super::{Links, PeerEvent};
use crate::Identity;
use crate::metrics::{Metrics, PeerBytes};

/// Distinguishes a connection to a peer from earlier ones to the same peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionNumber(u64);

/// The two TCP connections to a peer, and the task that dials them.
struct Connection {
    number: ConnectionNumber,
    /// For messages that may take long.
    bulk: Outgoing,
    /// For all others.
    urgent: Outgoing,
    /// Where the peer may be, the likeliest first. Dropping it ends the task that dials.
    addresses: watch::Sender<Vec<String>>,
    is_former: Arc<AtomicBool>,
    bytes: Arc<PeerBytes>,
}

impl Connection {
    fn outgoing(&mut self, is_bulk: bool) -> &mut Outgoing {
        if is_bulk { &mut self.bulk } else { &mut self.urgent }
    }
}

/// A peer that is connected to this node.
struct Caller {
    /// Where it says that it is; empty if it doesn't say.
    address: String,
    /// How many TCP connections it has dialled: normally two, one in earlier versions, and briefly more while it reconnects.
    calls: usize,
}

/// The connections to all peers.
pub(crate) struct Connections<M> {
    identity: Arc<Identity>,
    event_loop: u32,
    routes: Routes,
    events: Sender<PeerEvent<M>>,
    metrics: Arc<Metrics>,
    /// Where the protocol says that peers are.
    named: SortedMap<NodeId, Vec<String>>,
    /// Former peers, and when their connections are closed.
    parting: SortedMap<NodeId, Instant>,
    hang_up_after: Duration,
    callers: SortedMap<NodeId, Caller>,
    connections: SortedMap<NodeId, Connection>,
    opened: u64,
}

impl<M: Send + 'static> Connections<M> {
    pub(crate) fn new(
        port: &PeerPort<M>,
        event_loop: u32,
        events: Sender<PeerEvent<M>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Connections {
            identity: port.identity.clone(),
            event_loop,
            routes: port.routes.clone(),
            events,
            metrics,
            named: SortedMap::new(),
            parting: SortedMap::new(),
            hang_up_after: port.hang_up_after,
            callers: SortedMap::new(),
            connections: SortedMap::new(),
            opened: 0,
        }
    }

    /// The protocol says that the peers are these, and no others.
    pub(crate) fn name(&mut self, peers: SortedMap<NodeId, Vec<String>>) {
        if self.event_loop == 0 {
            self.routes.set_members(peers.clone());
        }
        let before = std::mem::replace(&mut self.named, peers);
        let gone = before.into_keys().filter(|peer| !self.named.contains_key(peer));
        let until = Instant::now() + self.hang_up_after;
        self.parting.extend(gone.map(|peer| (peer, until)));
        for (peer, connection) in &self.connections {
            connection.is_former.store(!self.named.contains_key(peer), Ordering::Relaxed);
        }
        let named: Vec<NodeId> = self.named.keys().copied().collect();
        for peer in named {
            self.parting.remove(&peer);
            self.line_up(peer);
        }
    }

    /// Closes the connections to former peers whose time is over.
    fn part(&mut self) {
        let now = Instant::now();
        let (connections, callers) = (&mut self.connections, &mut self.callers);
        self.parting.retain(|peer, until| {
            if *until > now {
                return true;
            }
            connections.remove(peer);
            // Should it call again, it will be called back.
            if let Some(caller) = callers.get_mut(peer) {
                caller.address.clear();
            }
            false
        });
    }

    /// A peer has called, and says that it is to be called back at `address`.
    pub(crate) fn called(&mut self, peer: NodeId, address: String) {
        let calls = self.callers.get(&peer).map_or(0, |caller| caller.calls);
        Metrics::count(&self.metrics.peer(peer).calls);
        self.note_calls_from(peer, Some(address.clone()));
        self.callers.insert(peer, Caller { address, calls: calls + 1 });
        self.line_up(peer);
    }

    /// One of a peer's calls has ended. Returns whether it was the last one.
    pub(crate) fn hung_up(&mut self, peer: NodeId) -> bool {
        let Some(caller) = self.callers.get_mut(&peer) else { return false };
        caller.calls -= 1;
        if caller.calls > 0 {
            return false;
        }
        self.callers.remove(&peer);
        self.note_calls_from(peer, None);
        self.line_up(peer);
        true
    }

    /// The loops share their metrics, and the first speaks for all.
    fn note_calls_from(&self, peer: NodeId, address: Option<String>) {
        if self.event_loop == 0 {
            self.metrics.peer(peer).note_calls_from(address);
        }
    }

    /// Opens, changes or closes the connection to a peer, by the addresses that are known now.
    fn line_up(&mut self, peer: NodeId) {
        if peer == self.identity.me || self.parting.contains_key(&peer) {
            return;
        }
        // What all have agreed on comes first: what a node says of itself may be out of date.
        let mut wanted: Vec<String> = self.named.get(&peer).cloned().unwrap_or_default();
        // A further address must not end a working connection: the acknowledgement of that very change may be about to leave.
        if let Some(connection) = self.connections.get(&peer)
            && let Some(first) = connection.addresses.borrow().first()
            && let Some(place) = wanted.iter().position(|address| address == first)
        {
            wanted[..=place].rotate_right(1);
        }
        let said = self.callers.get(&peer).map(|caller| caller.address.clone());
        wanted.extend(said.filter(|address| !address.is_empty() && !wanted.contains(address)));
        if wanted.is_empty() {
            self.connections.remove(&peer);
            return;
        }
        if let Some(connection) = self.connections.get(&peer) {
            connection.addresses.send_if_modified(|addresses| {
                let is_other = *addresses != wanted;
                *addresses = wanted;
                is_other
            });
            return;
        }
        self.opened += 1;
        let number = ConnectionNumber(self.opened);
        let (addresses, found_at) = watch::channel(wanted);
        let is_named = self.named.contains_key(&peer);
        let hello = Hello {
            cluster: self.identity.cluster,
            from: self.identity.me,
            to: peer,
            address: if is_named { self.identity.address.clone() } else { String::new() },
            level: self.identity.level,
            event_loop: self.event_loop,
            badge: Default::default(),
            makes_calls: false,
        };
        let is_former = Arc::<AtomicBool>::default();
        let (routes, former) = (self.routes.clone(), is_former.clone());
        let dialling = Dialling {
            hello,
            connection: number,
            routes,
            is_former: former,
            log_throttle: LogThrottle::default(),
        };
        let bytes = self.metrics.peer(peer);
        tokio::spawn(dial(dialling, found_at, self.events.clone(), self.metrics.clone()));
        let [bulk, urgent] = [true, false].map(|it| Outgoing::new(it, &self.routes.queues));
        let connection = Connection { number, bulk, urgent, addresses, is_former, bytes };
        self.connections.insert(peer, connection);
    }

    pub(crate) fn connected(&mut self, peer: NodeId, number: ConnectionNumber, links: Links) {
        if let Some(connection) =
            self.connections.get_mut(&peer).filter(|connection| connection.number == number)
        {
            connection.bulk.connect(links.bulk);
            connection.urgent.connect(links.urgent);
        }
    }

    pub(crate) fn disconnected(&mut self, peer: NodeId, number: ConnectionNumber) {
        if let Some(connection) =
            self.connections.get_mut(&peer).filter(|connection| connection.number == number)
        {
            connection.bulk.disconnect();
            connection.urgent.disconnect();
        }
    }

    pub(crate) fn writable(&mut self, peer: NodeId, is_bulk: bool) {
        if let Some(connection) = self.connections.get_mut(&peer) {
            connection.outgoing(is_bulk).unblock();
        }
    }

    /// Queues a message whose bytes `write` adds, or drops it.
    pub(crate) fn push(&mut self, peer: NodeId, is_bulk: bool, write: impl FnOnce(&mut BytesMut)) {
        match self.connections.get_mut(&peer) {
            Some(connection) => {
                if !connection.outgoing(is_bulk).push(&self.metrics, write) {
                    Metrics::count(&connection.bytes.messages_dropped);
                }
            }
            None => Metrics::count(&self.metrics.messages_dropped),
        }
    }

    /// Writes as much as the connections take.
    pub(crate) fn flush(&mut self) {
        if !self.parting.is_empty() {
            self.part();
        }
        for (peer, connection) in &mut self.connections {
            for outgoing in [&mut connection.urgent, &mut connection.bulk] {
                outgoing.flush(*peer, &self.events, &self.metrics, &connection.bytes);
            }
        }
    }
}
