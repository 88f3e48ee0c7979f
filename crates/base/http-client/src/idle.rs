//! Connections that wait for their next request.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::lock;
use tokio::time::{Instant, timeout};

use crate::Connection;

/// A connection may still be writing a request that the server has answered early.
const READY_WITHIN: Duration = Duration::from_secs(5);

/// The connections that can be used again, each with the name of its server.
#[derive(Debug)]
pub struct IdleConnections {
    idle_for_max: Duration,
    count_max: usize,
    all: Mutex<Vec<Idle>>,
}

#[derive(Debug)]
struct Idle {
    server: String,
    connection: Connection,
    since: Instant,
}

impl IdleConnections {
    /// Keeps at most `count_max` connections, and uses none again that was idle for `idle_for_max`.
    pub fn new(idle_for_max: Duration, count_max: usize) -> Self {
        Self { idle_for_max, count_max, all: Mutex::default() }
    }

    /// Keeps a connection whose response was read to its end.
    pub fn keep(&self, server: &str, connection: Connection) {
        let mut all = lock(&self.all);
        if all.len() < self.count_max {
            all.push(Idle { server: server.to_owned(), connection, since: Instant::now() });
        }
    }

    /// The newest connection to a server that is not known to be closed.
    pub fn take<'a>(&'a self, server: &'a str) -> BoxFuture<'a, Option<Connection>> {
        Box::pin(async move {
            loop {
                let mut connection = self.take_newest(server)?;
                if timeout(READY_WITHIN, connection.ready()).await == Ok(true) {
                    return Some(connection);
                }
            }
        })
    }

    fn take_newest(&self, server: &str) -> Option<Connection> {
        let mut all = lock(&self.all);
        all.retain(|it| it.since.elapsed() < self.idle_for_max);
        let newest = all.iter().rposition(|it| it.server == server)?;
        Some(all.remove(newest).connection)
    }
}
