//! Enquiries that measure a link, on connections that stay open.
//!
//! A TLS handshake has large packets. So on a link that loses those, only a connection from before can show that small ones still
//! arrive. Small and large probes have a connection each, because nothing behind a lost packet arrives either.

use std::sync::Mutex;

use bytes::Bytes;
use quorate_core::{SortedMap, lock};
use quorate_tls::Stream;
use tokio::time::{Duration, Instant, timeout};

use super::dialling::DIAL_TIMEOUT;
use super::routes::Routes;
use crate::rpc::{RpcError, converse};

/// Before an enquiry, it asks the peer to wait for a further one. Earlier versions skip it as a protocol buffer's field 310.
pub(super) const KEEP_OPEN: [u8; 3] = [0xb0, 0x13, 1];
/// How long the peer waits. The caller uses a connection for half as long.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(80);

/// The idle connections of a node's probes. One runtime must make all probes.
#[derive(Default)]
pub struct ProbeConnections(Mutex<SortedMap<Lane, (Box<Stream>, Instant)>>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    address: String,
    is_detour: bool,
    is_large: bool,
}

impl ProbeConnections {
    /// As [`enquire_timed`](crate::enquire_timed), for a question that may be asked twice. It is [`RpcError::Late`] if the peer
    /// has accepted the connection, and the handshake of TLS or the answer has then taken longer than `within`.
    pub async fn enquire(
        &self,
        (address, is_large): (&str, bool),
        routes: &Routes,
        question: &[u8],
        within: Duration,
    ) -> Result<(Bytes, Duration), RpcError> {
        let (route, question) = (routes.route_to(address), [&KEEP_OPEN[..], question].concat());
        let lane = Lane { address: address.into(), is_detour: route.detour.is_some(), is_large };
        let mut kept = self.take(&lane);
        loop {
            let is_new = kept.is_none();
            let mut stream = match kept.take() {
                Some(stream) => stream,
                None => {
                    let dialled = timeout(DIAL_TIMEOUT, routes.dial(&route)).await;
                    let tcp = dialled.unwrap_or_else(|it| Err(it.into()));
                    let secured = routes.secure(tcp.map_err(RpcError::Unreachable)?, &route);
                    let secured = timeout(within, secured).await.map_err(|_| RpcError::Late)?;
                    Box::new(secured.map_err(RpcError::Unreachable)?)
                }
            };
            let began = Instant::now();
            match timeout(within, converse(&mut stream, &question)).await {
                Ok(Ok(answer)) => {
                    lock(&self.0).insert(lane, (stream, Instant::now()));
                    return Ok((answer, began.elapsed()));
                }
                // The peer has restarted, or is of a version that closes each connection.
                Ok(Err(_)) if !is_new => {}
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(RpcError::Late),
            }
        }
    }

    fn take(&self, lane: &Lane) -> Option<Box<Stream>> {
        let mut all = lock(&self.0);
        all.retain(|_, (_, used_at)| used_at.elapsed() < KEPT_FOR / 2);
        all.remove(lane).map(|(stream, _)| stream)
    }
}

impl std::fmt::Debug for ProbeConnections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProbeConnections").finish_non_exhaustive()
    }
}
