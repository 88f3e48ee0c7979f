//! A stream of watches for a request that waits until something has changed.

use std::sync::Arc;

use quorate_kv::auth::Principal;
use quorate_kv::request::{Event, KeyRange, Revision};
use quorate_kv::watch::{Notice, StreamId, Watch};
use quorate_root::error::Error;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::watch_server::{Order, WatchServer};

/// Watches some keys until it is dropped.
#[derive(Debug)]
pub struct Subscription<'a> {
    watch_server: &'a WatchServer,
    stream: StreamId,
    notices: UnboundedReceiver<Notice>,
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.watch_server.order(Order::Close { stream: self.stream });
    }
}

impl<'a> Subscription<'a> {
    /// Watches these keys for a user, from a revision on.
    ///
    /// # Errors
    /// If the node cannot read its store.
    pub async fn over(
        watch_server: &'a WatchServer,
        user: Option<&Principal>,
        ranges: impl IntoIterator<Item = KeyRange>,
        start: Revision,
    ) -> Result<Self, Error> {
        let history = watch_server.node().history(None).await?;
        let (stream, notices) = watch_server.open();
        let subscription = Subscription { watch_server, stream, notices };
        for range in ranges {
            let watch = Watch { start, principal: user.cloned(), ..Watch::of(range) };
            let history = history.clone();
            watch_server.order(Order::Create { stream, id: 0, watch, history });
        }
        Ok(subscription)
    }

    /// The next changes, at least one; none if they are no longer known, and the keys must be read again.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn next(&mut self) -> Result<Option<Vec<Arc<Event>>>, Error> {
        while let Some(notice) = self.notices.recv().await {
            let bytes = notice.bytes();
            self.watch_server.order(Order::Sent { stream: self.stream, bytes });
            match notice {
                Notice::Created { .. } | Notice::Progress { .. } => {}
                // A user that may not watch the keys may not read them either, and is told so when it reads them.
                Notice::Refused { .. } | Notice::Canceled { .. } | Notice::Denied { .. } => {
                    return Ok(None);
                }
                Notice::Events { events, .. } => return Ok(Some(events)),
            }
        }
        Err(Error::Stopped)
    }
}
