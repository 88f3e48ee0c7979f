//! The settings and limits that all HTTP listeners of a node share.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use quorate_frontend::memory::{
    MEMORY_WITHIN, MemoryPool, MemoryRefusal, NodeMemory, SMALL_BYTES, guarded,
};
use quorate_tls::LogThrottle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::shares::{Place, Share, Shares};
use crate::{HttpBody, next_piece};

/// The settings of the HTTP port.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// The node's memory budget.
    pub memory: NodeMemory,
    /// How many connections clients may have. Further ones are closed, so that a client tries its next endpoint.
    pub connections_max: usize,
    /// How many calls one connection may have in flight.
    pub calls_per_connection_max: u32,
    /// How often an idle HTTP/2 connection is asked whether its client is still there; none for never. If never, a client
    /// whose machine has vanished keeps its connection open without end.
    pub keep_alive_interval: Option<Duration>,
    /// How long such a question may go unanswered.
    pub keep_alive_timeout: Duration,
    /// How long calls in flight have to end once the node is told to stop, in milliseconds.
    pub drain_timeout_ms: u64,
    /// The hosts that HTTP clients may call the node by where TLS isn't spoken; any if it is empty or has `*`.
    pub host_whitelist: Vec<String>,
    /// The origins whose pages may use the JSON gateway. The node's own always may. Any may if this is empty or has `*`.
    pub cors: Vec<String>,
}

/// The state that all connections share.
#[derive(Debug)]
pub struct HttpPort {
    /// The port's settings.
    pub config: HttpConfig,
    /// The port's access to the node's pool for requests.
    pub requests: Arc<MemoryPool>,
    /// The port's access to the node's pool for replies.
    pub replies: Arc<MemoryPool>,
    /// A permit for each connection that clients may have.
    pub(crate) permits: Arc<Semaphore>,
    pub(crate) shares: Arc<Shares>,
    /// Limits the log lines about refused hosts.
    pub(crate) log_throttle: LogThrottle,
    pub(crate) is_stopping: watch::Sender<bool>,
    connections: AtomicI64,
}

/// Counts a connection for as long as it is open.
#[derive(Debug)]
pub struct CountedConnection {
    port: Arc<HttpPort>,
    _permit: OwnedSemaphorePermit,
    place: Option<Place>,
}

impl Default for HttpConfig {
    fn default() -> Self {
        HttpConfig {
            memory: NodeMemory::default(),
            connections_max: 1 << 16,
            calls_per_connection_max: 1 << 16,
            keep_alive_interval: Some(Duration::from_secs(60)),
            keep_alive_timeout: Duration::from_secs(20),
            drain_timeout_ms: 1_000,
            host_whitelist: Vec::new(),
            cors: Vec::new(),
        }
    }
}

impl HttpPort {
    /// A port without listeners.
    pub fn new(config: HttpConfig) -> Arc<Self> {
        Arc::new(HttpPort {
            requests: config.memory.requests.for_api(),
            replies: config.memory.replies.for_api(),
            permits: Arc::new(Semaphore::new(config.connections_max.min(Semaphore::MAX_PERMITS))),
            shares: Shares::new(config.connections_max),
            log_throttle: LogThrottle::default(),
            is_stopping: watch::Sender::new(false),
            connections: AtomicI64::new(0),
            config,
        })
    }

    /// The number of open connections.
    pub fn connections(&self) -> i64 {
        self.connections.load(Relaxed)
    }

    /// Counts one more connection; none if clients have all that they may have.
    pub fn try_open_connection(self: &Arc<Self>) -> Option<CountedConnection> {
        let mut open = self.open_connection(self.permits.clone().try_acquire_owned().ok()?);
        open.place.replace(self.shares.force(Share::Grpc));
        Some(open)
    }

    /// Ends once the node has been told to stop.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut is_stopping = self.is_stopping.subscribe();
        async move {
            // The wait fails if the port is gone.
            let _ = is_stopping.wait_for(|is_stopping| *is_stopping).await;
        }
    }

    /// Reads a whole body within the memory budget. An error has the status and the text for the client.
    pub async fn read_body(
        &self,
        body: HttpBody,
        bytes_max: usize,
    ) -> Result<Bytes, (StatusCode, String)> {
        let (mut body, mut whole) = (pin!(body), Vec::new());
        let mut reservation = self.requests.reservation();
        let broken = |_| (StatusCode::BAD_REQUEST, "the request's body is incomplete".to_owned());
        let refused = |why: MemoryRefusal| (StatusCode::TOO_MANY_REQUESTS, why.to_string());
        loop {
            let piece =
                reservation.unless_stalled(next_piece(body.as_mut())).await.map_err(refused)?;
            let Some(piece) = piece.map_err(broken)? else { break };
            let bytes = whole.len() + piece.len();
            if bytes > bytes_max {
                let why = format!("Request body too large, max size: {bytes_max} bytes");
                return Err((StatusCode::PAYLOAD_TOO_LARGE, why));
            }
            // A large body waits only once, and for its decoded copy too.
            let needed = if bytes > SMALL_BYTES { 2 * bytes_max } else { bytes };
            reservation.wait_for(needed, MEMORY_WITHIN).await.map_err(refused)?;
            whole.extend_from_slice(&piece);
        }
        Ok(guarded(whole.into(), Box::new(reservation)))
    }

    pub(crate) fn open_connection(
        self: &Arc<Self>,
        permit: OwnedSemaphorePermit,
    ) -> CountedConnection {
        self.connections.fetch_add(1, Relaxed);
        CountedConnection { port: self.clone(), _permit: permit, place: None }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.port.connections.fetch_sub(1, Relaxed);
    }
}
