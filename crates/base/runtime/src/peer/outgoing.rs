//! Connections to peers, on which messages are sent.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BytesMut};
use quorate_core::NodeId;
use quorate_tls::{Dialer, Link};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::{Duration, Instant, sleep, timeout};
use tracing::{debug, info, warn};

use super::connections::ConnectionNumber;
use super::frame::{self, Kind};
use super::hello::Hello;
use super::{Links, PeerEvent};
use crate::metrics::{Metrics, PeerBytes};

/// How long it may take to connect to an address, in TLS if that is spoken there.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const DIAL_PAUSE_MIN: Duration = Duration::from_millis(20);
const DIAL_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long a peer is out of reach until the log says so: nodes that are started together find each other by then.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// How long until the log repeats it.
const UNREACHABLE_AGAIN_AFTER: Duration = Duration::from_secs(600);
/// The bytes that may wait for a slow peer; what comes on top is dropped.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// The sending end of a connection to a peer, as the event loop holds it.
#[derive(Debug)]
pub(crate) struct Outgoing {
    /// Whether it is for messages that may take long.
    is_bulk: bool,
    stream: Option<Arc<Link>>,
    queue: BytesMut,
    /// Whether the connection was full, and [`PeerEvent::Writable`] is to come.
    is_blocked: bool,
}

impl Outgoing {
    pub(crate) fn new(is_bulk: bool) -> Self {
        Outgoing { is_bulk, stream: None, queue: BytesMut::new(), is_blocked: false }
    }

    pub(crate) fn connect(&mut self, stream: Arc<Link>) {
        *self = Outgoing { stream: Some(stream), ..Outgoing::new(self.is_bulk) };
    }

    pub(crate) fn disconnect(&mut self) {
        *self = Outgoing::new(self.is_bulk);
    }

    /// Queues a message whose bytes `write` adds, or drops it. Returns whether it is queued.
    pub(crate) fn push(&mut self, metrics: &Metrics, write: impl FnOnce(&mut BytesMut)) -> bool {
        if self.stream.is_none() || self.queue.len() > QUEUE_BYTES_MAX {
            Metrics::count(&metrics.messages_dropped);
            return false;
        }
        Metrics::count(&metrics.messages_sent);
        frame::put(&mut self.queue, Kind::Message, write);
        true
    }

    /// Writes as much as the connection takes.
    pub(crate) fn flush<M: Send + 'static>(
        &mut self,
        peer: NodeId,
        events: &Sender<PeerEvent<M>>,
        metrics: &Metrics,
        bytes: &PeerBytes,
    ) {
        if self.is_blocked {
            return;
        }
        let Some(stream) = &self.stream else { return };
        loop {
            let attempt = match self.queue.is_empty() {
                true => stream.try_flush().map(|()| None),
                false => stream.try_write(&self.queue).map(Some),
            };
            match attempt {
                Ok(None) => return,
                Ok(Some(written)) => {
                    Metrics::add(&metrics.bytes_sent, written);
                    Metrics::add(&bytes.sent, written);
                    self.queue.advance(written);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.is_blocked = true;
                    let (stream, events) = (stream.clone(), events.clone());
                    let is_bulk = self.is_bulk;
                    tokio::spawn(async move {
                        // Broken or writable: the next write tells.
                        let _ = stream.writable().await;
                        let _ = events.send(PeerEvent::Writable { peer, is_bulk }).await;
                    });
                    return;
                }
                Err(error) => {
                    debug!(%peer, %error, "cannot write to a peer");
                    self.disconnect();
                    return;
                }
            }
        }
    }

    pub(crate) fn unblock(&mut self) {
        self.is_blocked = false;
    }
}

/// Whom to dial, and how.
pub(crate) struct Dialling {
    pub(crate) hello: Hello,
    pub(crate) connection: ConnectionNumber,
    pub(crate) dialer: Option<Dialer>,
    /// Whether it is no peer any more. Then it may well be gone.
    pub(crate) is_former: Arc<AtomicBool>,
}

/// Dials one peer, and again each time a TCP connection breaks, until the [`Connections`](super::connections::Connections) drop
/// the peer. If one address fails, the next one is tried. The addresses may change meanwhile.
pub(crate) async fn dial<M: Send + 'static>(
    Dialling { hello, connection, dialer, is_former }: Dialling,
    mut addresses: watch::Receiver<Vec<String>>,
    events: Sender<PeerEvent<M>>,
    metrics: Arc<Metrics>,
) {
    let peer = hello.to;
    let mut pause = DIAL_PAUSE_MIN;
    let mut last_objection = String::new();
    let mut outage = Outage::default();
    let mut attempt: usize = 0;
    while !events.is_closed() {
        let address = {
            let addresses = addresses.borrow_and_update();
            addresses.get(attempt % addresses.len().max(1)).cloned().unwrap_or_default()
        };
        match timeout(DIAL_TIMEOUT, connect_both(&hello, &address, dialer.as_ref())).await {
            Ok(Ok(links)) => {
                if outage.end() {
                    info!(%peer, address, "reached a peer again");
                }
                let connected = PeerEvent::Connected { peer, connection, links: links.clone() };
                if events.send(connected).await.is_err() {
                    return;
                }
                let ended = tokio::select! {
                    objection = listen(&links.urgent) => objection,
                    objection = listen(&links.bulk) => objection,
                    () = moved(&mut addresses, &address) => None,
                };
                Metrics::count(&metrics.disconnects);
                if events.send(PeerEvent::Disconnected { peer, connection }).await.is_err() {
                    return;
                }
                match ended {
                    Some(objection) => {
                        attempt += 1;
                        let what = "the node there does not take this one for a peer";
                        complain(&mut last_objection, objection, what, peer, &address);
                    }
                    None => pause = DIAL_PAUSE_MIN,
                }
            }
            Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => {
                attempt += 1;
                let what = "cannot agree with a peer on how to speak";
                complain(&mut last_objection, error.to_string(), what, peer, &address);
            }
            failed => {
                attempt += 1;
                // All loops miss the same peer, so only the first says it.
                if !is_former.load(Ordering::Relaxed) && hello.event_loop == 0 {
                    let why = match failed {
                        Ok(Err(error)) => error.to_string(),
                        _ => "no answer in time".to_owned(),
                    };
                    outage.tell(peer, &address, &why);
                }
            }
        }
        tokio::select! {
            () = sleep(pause) => pause = (pause * 2).min(DIAL_PAUSE_MAX),
            changed = addresses.changed() => match changed {
                Ok(()) => (attempt, pause) = (0, DIAL_PAUSE_MIN),
                // The peer was dropped.
                Err(_) => return,
            },
        }
    }
}

/// Since when a peer cannot be reached, and when that was said.
#[derive(Debug, Default)]
struct Outage {
    since: Option<Instant>,
    said_at: Option<Instant>,
}

impl Outage {
    fn tell(&mut self, peer: NodeId, address: &str, why: &str) {
        if self.is_to_be_said(Instant::now()) {
            warn!(%peer, address, why, "cannot reach a peer; this node goes on trying");
        }
    }

    /// An attempt has failed. Returns whether the log is to say so.
    fn is_to_be_said(&mut self, now: Instant) -> bool {
        let lasts = now - *self.since.get_or_insert(now);
        let is_news = self.said_at.is_none_or(|at| now - at >= UNREACHABLE_AGAIN_AFTER);
        let is_said = lasts >= UNREACHABLE_AFTER && is_news;
        if is_said {
            self.said_at = Some(now);
        }
        is_said
    }

    /// The peer was reached. Returns whether the log had said that it was not.
    fn end(&mut self) -> bool {
        std::mem::take(self).said_at.is_some()
    }
}

/// Says what is wrong, unless it was said before.
fn complain(last: &mut String, now: String, what: &str, peer: NodeId, address: &str) {
    if now != *last {
        warn!(%peer, address, objection = now, "{what}");
        *last = now;
    }
}

/// Waits until the peer is likelier to be found elsewhere than at `address`.
async fn moved(addresses: &mut watch::Receiver<Vec<String>>, address: &String) {
    // An error means that the peer was dropped.
    while addresses.changed().await.is_ok()
        && addresses.borrow_and_update().first() == Some(address)
    {}
}

async fn connect_both(hello: &Hello, address: &str, dialer: Option<&Dialer>) -> io::Result<Links> {
    let urgent = Arc::new(connect(hello, address, dialer).await?);
    let bulk = Arc::new(connect(hello, address, dialer).await?);
    Ok(Links { bulk, urgent })
}

pub(super) async fn connect(
    hello: &Hello,
    address: &str,
    dialer: Option<&Dialer>,
) -> io::Result<Link> {
    let mut stream = super::connect(address, dialer).await?;
    stream.write_all(&hello.encode()).await?;
    stream.flush().await?;
    Link::of(stream).ok_or_else(|| io::Error::other("it was accepted, not dialled"))
}

/// Waits until the other side hangs up. Returns its reason, if it gives one.
async fn listen(stream: &Link) -> Option<String> {
    let mut buffer = BytesMut::new();
    loop {
        stream.readable().await.ok()?;
        match stream.try_read(&mut buffer) {
            Ok(0) => return None,
            Ok(_) => match frame::take(&mut buffer, frame::HELLO_BYTES_MAX) {
                Ok(Some((Kind::Reject, reason))) => {
                    return Some(String::from_utf8_lossy(&reason).into_owned());
                }
                Ok(Some(_)) | Err(_) => return Some("what it says makes no sense".into()),
                Ok(None) => {}
            },
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            // Of a handshake in TLS 1.3 the one who dials learns only now that it failed.
            Err(error) if error.kind() == ErrorKind::InvalidData => return Some(error.to_string()),
            Err(_) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_stays_out_of_reach_is_mentioned_now_and_then_and_so_is_its_return() {
        let began = Instant::now();
        let mut outage = Outage::default();
        let said = |outage: &mut Outage, seconds: std::ops::Range<u64>| {
            let attempts =
                seconds.filter(|second| outage.is_to_be_said(began + Duration::from_secs(*second)));
            attempts.collect::<Vec<_>>()
        };
        assert_eq!(said(&mut outage, 0..3), [], "it may be about to start");
        assert!(!outage.end(), "what was not said is not taken back");
        assert_eq!(said(&mut outage, 10..1500), [13, 613, 1213]);
        assert!(outage.end());
        assert!(!outage.end());
    }
}
