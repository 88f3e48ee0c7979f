//! Keeps the connections to one peer open: directly if that works, and else by a [detour](super::routes).

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::NodeId;
use quorate_tls::{Link, LogThrottle, Standing};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::{Duration, Instant, sleep, timeout};
use tracing::{info, warn};

use super::asking::Dialled;
use super::connections::ConnectionNumber;
use super::frame::Kind;
use super::hello::Hello;
use super::routes::{Route, Routes, STABLE_AFTER};
use super::{Links, PeerEvent};
use crate::beat;
use crate::metrics::{Metrics, PeerBytes};

/// How long it may take to connect to an address, in TLS if that is spoken there.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const DIAL_PAUSE_MIN: Duration = Duration::from_millis(20);
const DIAL_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long a peer is out of reach until the log says so: nodes that are started together find each other by then.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// How long until the log repeats it.
const UNREACHABLE_AGAIN_AFTER: Duration = Duration::from_secs(600);
/// For how long a peer is out of reach until a detour is tried, and the pause between two such attempts. Usually it is down.
const DETOUR_EVERY: Duration = Duration::from_secs(1);
/// The pause between two attempts to end a detour.
const DIRECT_EVERY: Duration = Duration::from_secs(1);
/// How often a direct connection is looked at, to see whether the peer has gone silent.
const WATCH_EVERY: Duration = Duration::from_secs(2);

/// Whom to dial, and how.
pub(crate) struct Dialling {
    pub(crate) hello: Hello,
    pub(crate) connection: ConnectionNumber,
    pub(crate) routes: Routes,
    /// Whether it is no peer any more. Then it may well be gone.
    pub(crate) is_former: Arc<AtomicBool>,
    /// A link that flaps begins a detour every few seconds.
    pub(crate) log_throttle: LogThrottle,
}

/// Why the use of two connections has ended.
enum Ended {
    /// They broke, or the peer has another address.
    Broken,
    /// The peer has refused this node, for this reason.
    Refused(String),
    /// These connections by another route are better.
    Replaced((Route, Links)),
}

/// Decides when a detour is tried.
#[derive(Debug, Default)]
struct Detours {
    /// None while the direct connection is not known to fail.
    due: Option<Instant>,
    /// Whether the last direct connection was made, and ended soon. The next one would seem to succeed too.
    is_direct_unstable: bool,
    turn: usize,
}

/// Dials one peer, and again each time a TCP connection breaks, until the [`Connections`](super::connections::Connections) drop
/// the peer. If one address fails, the next one is tried. The addresses may change meanwhile.
pub(crate) async fn dial<M: Send + 'static>(
    dialling: Dialling,
    mut addresses: watch::Receiver<Vec<String>>,
    events: Sender<PeerEvent<M>>,
    metrics: Arc<Metrics>,
) {
    let (peer, connection) = (dialling.hello.to, dialling.connection);
    let (mut pause, mut attempt) = (DIAL_PAUSE_MIN, 0_usize);
    let (mut outage, mut detours) = (Outage::default(), Detours::default());
    let (mut last_objection, mut replacement) = (String::new(), None);
    let mut is_first_attempt = true;
    while !events.is_closed() {
        let address = {
            let addresses = addresses.borrow_and_update();
            addresses.get(attempt % addresses.len().max(1)).cloned().unwrap_or_default()
        };
        let reached = match replacement.take() {
            Some(better) => Ok(better),
            None => dialling.reach(&address, &mut detours).await,
        };
        if std::mem::take(&mut is_first_attempt) && reached.is_err() {
            // If the event loop is gone, this loop ends too.
            let _ = events.send(PeerEvent::Disconnected { peer, connection }).await;
        }
        match reached {
            Ok((route, links)) => {
                if outage.end() {
                    info!(%peer, address, "reached a peer again");
                }
                let connected = PeerEvent::Connected { peer, connection, links: links.clone() };
                if events.send(connected).await.is_err() {
                    return;
                }
                let (began, is_direct) = (Instant::now(), route.detour.is_none());
                let ended = dialling.use_route(route, &links, &mut addresses, &metrics).await;
                Metrics::count(&metrics.disconnects);
                if events.send(PeerEvent::Disconnected { peer, connection }).await.is_err() {
                    return;
                }
                match ended {
                    Ended::Refused(objection) => {
                        (attempt, detours) = (attempt + 1, Detours::default());
                        let what = "the node there does not take this one for a peer";
                        complain(&mut last_objection, objection, what, peer, &address);
                    }
                    Ended::Replaced(better) => {
                        (replacement, detours) = (Some(better), Detours::default());
                        continue;
                    }
                    Ended::Broken => {
                        pause = DIAL_PAUSE_MIN;
                        if is_direct {
                            detours.note_break(began);
                        }
                    }
                }
            }
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                attempt += 1;
                let what = "cannot agree with a peer on how to speak";
                complain(&mut last_objection, error.to_string(), what, peer, &address);
            }
            Err(error) => {
                attempt += 1;
                // All loops miss the same peer, so only the first says it.
                if !dialling.is_former.load(Ordering::Relaxed) && dialling.hello.event_loop == 0 {
                    outage.tell(peer, &address, &error.to_string());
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

impl Dialling {
    /// Connects directly, or by a detour if that has failed for a while.
    async fn reach(&self, address: &str, detours: &mut Detours) -> io::Result<(Route, Links)> {
        if detours.is_direct_unstable
            && let Some(reached) = self.try_detour(address, detours).await
        {
            return Ok(reached);
        }
        let (began, direct) = (Instant::now(), Route::direct(address));
        match self.connect(&direct).await {
            Ok(links) => Ok((direct, links)),
            Err(error) if error.kind() == ErrorKind::InvalidData => Err(error),
            Err(error) => {
                detours.note_failure(began);
                self.try_detour(address, detours).await.ok_or(error)
            }
        }
    }

    async fn try_detour(&self, address: &str, detours: &mut Detours) -> Option<(Route, Links)> {
        let turn = detours.take_turn().filter(|_| !self.is_former.load(Ordering::Relaxed))?;
        let route = self.routes.detour(&self.hello, address, turn)?;
        let links = self.connect(&route).await.ok()?;
        Some((route, links))
    }

    /// Waits until the connections of a route are of no use any more.
    async fn use_route(
        &self,
        route: Route,
        links: &Links,
        addresses: &mut watch::Receiver<Vec<String>>,
        metrics: &Metrics,
    ) -> Ended {
        let (peer, is_first_loop) = (self.hello.to, self.hello.event_loop == 0);
        let (address, relay) = (route.address.clone(), route.detour.as_ref().map(|it| it.relay));
        // The first loop speaks for all.
        let _in_use = is_first_loop
            .then(|| self.routes.note_in_use(peer, route.with_calls(links.urgent.clone())));
        let is_counted = is_first_loop && relay.is_some();
        let is_told = is_counted && self.log_throttle.is_news("detour");
        if let Some(relay) = relay.filter(|_| is_told) {
            warn!(%peer, address, %relay, "the link to a peer is down; reaching it through another member");
        }
        if is_counted {
            metrics.detours.fetch_add(1, Ordering::Relaxed);
        }
        let (all, traffic) = (addresses.clone(), metrics.peer(peer));
        if is_first_loop {
            traffic.is_detoured.store(is_counted, Ordering::Relaxed);
        }
        let better = async {
            match relay {
                Some(_) => self.await_direct(&all).await,
                None => self.await_stall(&address, &traffic).await,
            }
        };
        let ended = tokio::select! {
            objection = listen_to_both(links) => objection.map_or(Ended::Broken, Ended::Refused),
            () = moved(addresses, &address) => Ended::Broken,
            better = better => Ended::Replaced(better),
        };
        if is_counted {
            metrics.detours.fetch_sub(1, Ordering::Relaxed);
            traffic.is_detoured.store(false, Ordering::Relaxed);
            if is_told && let Ended::Replaced(_) = ended {
                info!(%peer, address, "the link to a peer works again");
            }
        }
        ended
    }

    /// Waits until the peer answers at one of its addresses, and direct connections to that have proved stable.
    async fn await_direct(&self, addresses: &watch::Receiver<Vec<String>>) -> (Route, Links) {
        loop {
            sleep(DIRECT_EVERY).await;
            let addresses = addresses.borrow().clone();
            for address in &addresses {
                let direct = Route::direct(address);
                if self.routes.answers(&direct).await
                    && let Ok(links) = self.connect(&direct).await
                    && timeout(STABLE_AFTER, listen_to_both(&links)).await.is_err()
                {
                    return (direct, links);
                }
            }
        }
    }

    /// Waits until the peer answers only by a detour, although the direct connections stand. They may end at a proxy.
    ///
    /// The peer is asked only if there is a doubt: the connections are new, it has not answered what was sent, the link loses
    /// large packets, or it has called anew, perhaps by a detour of its own.
    async fn await_stall(&self, address: &str, traffic: &PeerBytes) -> (Route, Links) {
        let counters = [&traffic.sent, &traffic.received, &traffic.calls];
        let count = || counters.map(|it| it.load(Ordering::Relaxed));
        let (direct, mut before) = (Route::direct(address), count());
        let (mut is_in_doubt, mut turn) = (true, 0);
        loop {
            beat::next_round(WATCH_EVERY).await;
            let now = count();
            let [has_sent, has_received, has_called] = [0, 1, 2].map(|it| now[it] > before[it]);
            is_in_doubt |= (has_sent && !has_received) || has_called;
            is_in_doubt |= self.routes.is_link_lossy(self.hello.to);
            (before, turn) = (now, turn + 1);
            let detour = self.routes.detour(&self.hello, address, turn);
            let Some(detour) = detour.filter(|_| is_in_doubt) else { continue };
            is_in_doubt = !self.routes.answers(&direct).await;
            // Both are asked at once, or a peer that has only paused would seem to answer by the detour alone.
            if is_in_doubt
                && tokio::join!(self.routes.answers(&direct), self.routes.answers(&detour))
                    == (false, true)
                && let Ok(links) = self.connect(&detour).await
            {
                return (detour, links);
            }
        }
    }

    async fn connect(&self, route: &Route) -> io::Result<Links> {
        let both = async {
            let (urgent, standing) = self.greet(route, self.hello.event_loop == 0).await?;
            Ok(Links { urgent, standing, bulk: self.greet(route, false).await?.0 })
        };
        let late = || io::Error::new(ErrorKind::TimedOut, "no answer in time");
        timeout(DIAL_TIMEOUT, both).await.unwrap_or_else(|_| Err(late()))
    }

    async fn greet(
        &self,
        route: &Route,
        makes_calls: bool,
    ) -> io::Result<(Arc<Dialled>, Standing)> {
        let mut stream = self.routes.open(route).await?;
        let badge = self.routes.screen().map(|it| it.badge_for(self.hello.to)).unwrap_or_default();
        stream
            .write_all(&Hello { badge, makes_calls, ..self.hello.clone() }.encode_as(Kind::Hello))
            .await?;
        stream.flush().await?;
        let standing = self.routes.standing(&stream);
        let link =
            Link::of(stream).ok_or_else(|| io::Error::other("it was accepted, not dialled"))?;
        Ok((Dialled::new(link, &self.routes.answers), standing))
    }
}

impl Detours {
    /// A direct attempt that began at this time has failed.
    fn note_failure(&mut self, began: Instant) {
        self.due.get_or_insert(began + DETOUR_EVERY);
    }

    /// A direct connection that began at this time has broken.
    fn note_break(&mut self, began: Instant) {
        self.is_direct_unstable = began.elapsed() < STABLE_AFTER;
        match self.is_direct_unstable {
            true => self.note_failure(began),
            false => self.due = None,
        }
    }

    /// The number of the next attempt, if one is due.
    fn take_turn(&mut self) -> Option<usize> {
        let now = Instant::now();
        self.due.is_some_and(|due| due <= now).then(|| {
            (self.due, self.turn) = (Some(now + DETOUR_EVERY), self.turn + 1);
            self.turn
        })
    }
}

/// Since when a peer cannot be reached, and when that was said.
#[derive(Debug, Default)]
struct Outage {
    since: Option<Instant>,
    said_at: Option<Instant>,
    /// Whether the peer was ever reached. If not, it may be about to start, so the first line is no warning.
    was_reached: bool,
}

impl Outage {
    fn tell(&mut self, peer: NodeId, address: &str, why: &str) {
        const TEXT: &str = "cannot reach a peer; this node goes on trying";
        let is_fault = self.was_reached || self.said_at.is_some();
        match self.is_to_be_said(Instant::now()) {
            true if is_fault => warn!(%peer, address, why, "{TEXT}"),
            true => info!(%peer, address, why, "{TEXT}"),
            false => {}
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
        (self.since, self.was_reached) = (None, true);
        self.said_at.take().is_some()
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

/// Waits until the other side ends one of the two connections. Returns its reason, if it gives one.
async fn listen_to_both(links: &Links) -> Option<String> {
    tokio::select! {
        objection = links.urgent.listen() => objection,
        objection = links.bulk.listen() => objection,
        () = links.standing.revoked() => Some("its certificate is revoked".into()),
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
