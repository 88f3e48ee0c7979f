//! Elections: a lock whose key has a value. The oldest key under `NAME/` leads, as in etcd.

use std::collections::VecDeque;

use bytes::Bytes;

use super::RecipeError;
use super::place::{PROBE_INTERVAL, changes};
use super::queue::{Guard, prefix};
use super::session::{Session, backoff};
use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::etcdserverpb::WatchCreateRequest;
use crate::proto::etcdserverpb::range_request::SortOrder;
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::v3electionpb::CampaignRequest;
use crate::requests;
use crate::resilience::pause;
use crate::watch::{Heard, Probed};

/// The lead of an election. Dropping it resigns in the background.
#[must_use = "dropping it resigns"]
pub struct Leadership(Guard);

/// Follows the leaders of an election. When its node goes away, is silent or is cut off, it asks another.
pub struct Observer {
    client: Client,
    prefix: Bytes,
    /// Watches the leader's key, or all of the election while there is no leader.
    watch: Option<Probed>,
    has_leader: bool,
    /// Leaders and values that have yet to be returned.
    news: VecDeque<KeyValue>,
    /// The revision at which the last leader that was returned had written its value.
    seen: Option<i64>,
}

impl Session {
    /// Waits to lead an election, with a value for its observers, such as an address. Candidates lead in the order of their
    /// arrival, including those of `etcdctl elect`. Dropping the future withdraws.
    pub fn campaign<'a>(
        &'a self,
        name: &'a [u8],
        value: &'a [u8],
    ) -> BoxFuture<'a, Result<Leadership, RecipeError>> {
        let value = Bytes::copy_from_slice(value);
        Box::pin(async move { self.queue(name, value, None).await.map(Leadership) })
    }

    /// As [`Session::campaign`], with the benefit and the rules of [`Session::lock_at_node`].
    pub fn campaign_at_node<'a>(
        &'a self,
        name: &'a [u8],
        value: &'a [u8],
    ) -> BoxFuture<'a, Result<Leadership, RecipeError>> {
        Box::pin(async move {
            let (name, value) = (Bytes::copy_from_slice(name), Bytes::copy_from_slice(value));
            let request = CampaignRequest { name, lease: self.lease_id(), value };
            let wait = async {
                let leader = self.lease().client.campaign(request).await?.leader;
                leader.map(|leader| (leader.key, leader.rev)).ok_or(RecipeError::KeyLost)
            };
            self.queue_at_node(wait).await.map(Leadership)
        })
    }
}

impl Leadership {
    /// The key, the fencing token, and the news of a loss.
    pub fn guard(&self) -> &Guard {
        &self.0
    }

    /// Replaces the leader's value.
    ///
    /// # Errors
    /// [`RecipeError::KeyLost`] if it no longer leads. A request with an unknown outcome is not repeated.
    pub fn proclaim<'a>(&'a self, value: &'a [u8]) -> BoxFuture<'a, Result<(), RecipeError>> {
        Box::pin(async move {
            let (place, value) = (&self.0.0, Bytes::copy_from_slice(value));
            let lease = place.lease();
            let request =
                requests::put_if(vec![place.exists()], place.key.clone(), value, lease.id);
            lease.client.txn(request).await?.succeeded.then_some(()).ok_or(RecipeError::KeyLost)
        })
    }

    /// Lets the next candidate lead. See [`Guard::release`].
    pub fn resign(self) -> BoxFuture<'static, Result<(), RecipeError>> {
        self.0.release()
    }
}

impl Client {
    /// The key and the value of an election's leader; none if there is no candidate. The read is linearizable.
    pub fn leader<'a>(
        &'a self,
        name: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<KeyValue>, ClientError>> {
        let oldest = requests::by_creation(&prefix(name), SortOrder::Ascend, 1);
        Box::pin(async move { Ok(self.range(oldest).await?.kvs.into_iter().next()) })
    }

    /// An observer of an election. Nothing is connected yet.
    pub fn observer(&self, name: &[u8]) -> Observer {
        let (client, prefix, news) = (self.clone(), prefix(name), VecDeque::new());
        Observer { client, prefix, watch: None, has_leader: false, news, seen: None }
    }
}

impl Observer {
    /// The present leader at first, and then each new leader or value. Leaders that come and go quickly may be skipped.
    ///
    /// # Errors
    /// If no endpoint answers, or the user may not read the election. It can be called again.
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot be awaited")]
    pub fn next(&mut self) -> BoxFuture<'_, Result<KeyValue, ClientError>> {
        Box::pin(async move {
            let mut backoff = backoff();
            loop {
                while let Some(leader) = self.news.pop_front() {
                    // A new watch begins with what the one before may have told.
                    if self.seen.replace(leader.mod_revision) != Some(leader.mod_revision) {
                        return Ok(leader);
                    }
                }
                let Some(watch) = &mut self.watch else {
                    match self.begin().await {
                        Err(error)
                            if error.is_transient() && is_any_node_there(&self.client).await =>
                        {
                            pause(&mut backoff).await;
                        }
                        begun => begun?,
                    }
                    continue;
                };
                match watch.next().await {
                    Some(Heard::Events(events)) => self.on_events(events),
                    Some(Heard::Alive { .. }) => {}
                    None => {
                        self.watch = None;
                        pause(&mut backoff).await;
                    }
                }
            }
        })
    }

    /// Reads who leads, and watches from there.
    async fn begin(&mut self) -> Result<(), ClientError> {
        let oldest = requests::by_creation(&self.prefix, SortOrder::Ascend, 1);
        let all = WatchCreateRequest {
            range_end: oldest.range_end.clone(),
            ..changes(oldest.key.clone())
        };
        let found = self.client.range(oldest).await?;
        let keys = found.kvs.first().map_or(all, |leader| changes(leader.key.clone()));
        let start_revision = found.header.map_or(0, |header| header.revision + 1);
        let watch =
            self.client.created_watch(WatchCreateRequest { start_revision, ..keys }).await?;
        self.watch = Some(Probed::new(watch, PROBE_INTERVAL, self.client.timeout()));
        self.has_leader = !found.kvs.is_empty();
        self.news.extend(found.kvs);
        Ok(())
    }

    fn on_events(&mut self, events: Vec<Event>) {
        for event in events {
            let is_put = event.r#type() == EventType::Put;
            self.news.extend(event.kv.filter(|_| is_put));
            // The leader has gone, or the first candidate has come: another key must be watched.
            if !is_put || !self.has_leader {
                self.watch = None;
                return;
            }
        }
    }
}

/// Whether waiting can help. A node without a leader may let a read time out, as a hanging one does, but it tells its status.
async fn is_any_node_there(client: &Client) -> bool {
    let statuses = client.statuses().await;
    statuses.iter().any(|(_, status)| matches!(status, Ok(_) | Err(ClientError::Refused { .. })))
}
