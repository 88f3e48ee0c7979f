//! `timeout`: closes the connections of idle clients.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_core::SortedMap;
use quorate_runtime::beat;

use crate::clients::{Client, Gauge, Wait};
use crate::service::Service;

const CHECK_EVERY: Duration = Duration::from_millis(500);

impl Service {
    /// Closes the connections on which no byte has moved for longer than `timeout`. It never ends.
    pub async fn close_idle_clients(&self) {
        // Each idle client's traffic, and since when it has stood still. So commands pay nothing for this.
        let mut known: SortedMap<u64, (u64, Instant)> = SortedMap::new();
        loop {
            beat::next_round(CHECK_EVERY).await;
            let timeout = Duration::from_secs(self.settings.idle_timeout_s.load(Ordering::Relaxed));
            let before = std::mem::take(&mut known);
            if timeout.is_zero() {
                continue;
            }
            let now = Instant::now();
            for client in self.clients.all().iter().filter(|client| !is_waiting(client)) {
                let traffic = client.gauge(Gauge::ReadBytes) + client.gauge(Gauge::WrittenBytes);
                let unchanged = before.get(&client.id).filter(|(bytes, _)| *bytes == traffic);
                let since = unchanged.map_or(now, |(_, since)| *since);
                if now.duration_since(since) > timeout {
                    client.kill();
                }
                known.insert(client.id, (traffic, since));
            }
        }
    }
}

/// Whether a client waits for the server. As in Redis, it has no timeout then.
fn is_waiting(client: &Client) -> bool {
    let about = client.about();
    let modes = about.modes;
    let listens = modes.is_monitor || modes.is_subscribed() || about.is_replica;
    listens || about.is_paused || !matches!(about.wait, Wait::None) || client.is_writing()
}
