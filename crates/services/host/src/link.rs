//! The connection to one member, which carries all calls to it.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate_http_client::Multiplexed;
use quorate_tls::Dialer;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::roster::address_of;

/// A member stops reading a connection on which 4,096 calls wait for their turn. The heartbeats must not wait behind those.
const CALLS_MAX: usize = 4000;

pub(crate) struct Link {
    pub(crate) url: String,
    dialer: Option<Dialer>,
    connect_within: Duration,
    connections: Mutex<Connections>,
    /// Whether a heartbeat has got no answer. Later calls get a new link.
    pub(crate) is_silent: AtomicBool,
}

#[derive(Default)]
struct Connections {
    /// There is a second one only while the first has all the calls that it may have. Each call holds a reference.
    open: Vec<Arc<Multiplexed>>,
    /// The end of the last attempt to connect that has failed, and its reason.
    failure: Option<(Instant, String)>,
}

impl Link {
    pub(crate) fn new(url: &str, dialer: Option<Dialer>, connect_within: Duration) -> Self {
        let (connections, is_silent) = (Mutex::default(), AtomicBool::new(false));
        Link { url: url.into(), dialer, connect_within, connections, is_silent }
    }

    pub(crate) fn address(&self) -> &str {
        address_of(&self.url)
    }

    /// A connection with room for one more call. Other calls leave the last place to a heartbeat.
    pub(crate) async fn connection(&self, is_heartbeat: bool) -> Result<Arc<Multiplexed>, String> {
        let began = Instant::now();
        let mut connections = self.connections.lock().await;
        let mut is_first = true;
        connections.open.retain(|it| {
            it.is_open() && (std::mem::take(&mut is_first) || Arc::strong_count(it) > 1)
        });
        let has_room = |it: &&Arc<Multiplexed>| {
            let calls = Arc::strong_count(it) - 1;
            calls + usize::from(!is_heartbeat) < it.streams_max().min(CALLS_MAX)
        };
        if let Some(connection) = connections.open.iter().find(has_room) {
            return Ok(connection.clone());
        }
        // The calls that have waited for one attempt share its failure.
        if let Some((_, why)) = connections.failure.as_ref().filter(|(at, _)| *at >= began) {
            return Err(why.clone());
        }
        match Multiplexed::open(self.address(), self.dialer.as_ref(), self.connect_within).await {
            Ok(connection) => {
                let connection = Arc::new(connection);
                connections.open.push(connection.clone());
                Ok(connection)
            }
            Err(error) => {
                connections.failure = Some((Instant::now(), error.to_string()));
                Err(error.to_string())
            }
        }
    }
}
