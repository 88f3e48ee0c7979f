//! A key of a session, which stands for a place in a queue or at a barrier.
//!
//! A forgotten key would block all other clients while the session lives. So it is deleted when its [`Place`] is dropped.
//! A put with an unknown outcome can also create it later. So no name is used twice, and such a key is looked for until it has
//! appeared or the session is over.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::RecipeError;
use super::session::{Lease, Session, backoff};
use crate::error::{ClientError, Outcome};
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::{Compare, PutRequest, WatchCreateRequest};
use crate::proto::mvccpb::KeyValue;
use crate::requests;
use crate::resilience::{Backoff, pause};
use crate::watch::{Heard, Probed};

/// With more keys in doubt a session gives up, which settles them all.
const KEYS_IN_DOUBT_MAX: usize = 4096;
/// How often a waiting client makes sure that the node of its watch still answers.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Place {
    pub(super) session: Session,
    pub(super) key: Bytes,
    /// The revision at which the key was created; 0 while that is unknown.
    pub(super) since: i64,
    /// Whether the key is known to be gone, or never to come.
    is_gone: bool,
}

impl Place {
    /// A key that is known to exist.
    pub(super) fn existing(session: &Session, key: Bytes, since: i64) -> Self {
        Place { session: session.clone(), key, since, is_gone: false }
    }

    /// Creates a key under a prefix. Waits through failures of nodes.
    pub(super) async fn create(
        session: &Session,
        prefix: &[u8],
        value: &Bytes,
    ) -> Result<Self, RecipeError> {
        let (lease, mut backoff) = (session.lease(), backoff());
        loop {
            let place = Place::existing(session, key(prefix, lease.id, lease.next_key()), 0);
            // A task of its own learns the outcome even if this future is dropped. Its result is then dropped too.
            let put = tokio::spawn(place.put(value.clone()));
            let (mut place, result) = put.await.map_err(|_| RecipeError::SessionLost)?;
            match result {
                Ok(()) => return Ok(place),
                Err(ClientError::Refused { code: tonic::Code::NotFound, .. }) => {
                    lease.give_up();
                    return Err(RecipeError::SessionLost);
                }
                Err(error) if !error.is_transient() => return Err(error.into()),
                Err(_) if place.is_gone => {}
                Err(_) => {
                    let (_, [found]) = lease.read([requests::one(place.key.clone())]).await?;
                    if let Some(own) = found.first() {
                        place.since = own.create_revision;
                        return Ok(place);
                    }
                }
            }
            drop(place);
            pause(&mut backoff).await;
        }
    }

    async fn put(mut self, value: Bytes) -> (Self, Result<(), ClientError>) {
        let (key, lease) = (self.key.clone(), self.session.lease_id());
        let request = PutRequest { key, value, lease, ..PutRequest::default() };
        let answer = self.lease().client.put(request).await;
        self.is_gone = answer.as_ref().is_err_and(|it| it.outcome() == Outcome::DidNotHappen);
        let result = answer.map(|put| self.since = put.header.map_or(0, |header| header.revision));
        (self, result)
    }

    pub(super) fn lease(&self) -> &Arc<Lease> {
        self.session.lease()
    }

    /// Holds while the key exists.
    pub(super) fn exists(&self) -> Compare {
        requests::is_created_at(self.key.clone(), self.since)
    }

    /// The key among those that were read.
    pub(super) fn find<'a>(&self, found: &'a [KeyValue]) -> Result<&'a KeyValue, RecipeError> {
        let own = found.iter().find(|kv| kv.key == self.key && kv.create_revision == self.since);
        own.ok_or(RecipeError::KeyLost)
    }

    /// Deletes the key. Waits through failures of nodes.
    pub(super) async fn delete(&mut self) -> Result<(), ClientError> {
        delete(self.session.lease(), &self.key, self.since).await?;
        self.is_gone = true;
        Ok(())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.is_gone {
            return;
        }
        let (lease, key, since) = (self.lease().clone(), self.key.clone(), self.since);
        if since != 0 {
            lease.dropped.send_if_modified(|keys| keys.insert(key.clone()));
        }
        self.lease().runtime.spawn(async move {
            tokio::select! {
                biased;
                () = lease.lost() => {}
                () = remove(&lease, &key, since) => {}
            }
            lease.dropped.send_if_modified(|keys| keys.remove(&key));
        });
    }
}

/// etcd's name for the first key of a lease. Later ones have a number too, so that tasks of one session exclude each other.
fn key(prefix: &[u8], lease: i64, number: u64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    let suffix = if number == 0 { String::new() } else { format!("-{number}") };
    [prefix, format!("{sign}{:x}{suffix}", lease.unsigned_abs()).as_bytes()].concat().into()
}

async fn delete(lease: &Lease, key: &Bytes, since: i64) -> Result<(), ClientError> {
    let mut backoff = backoff();
    loop {
        let request = requests::delete_if(requests::is_created_at(key.clone(), since));
        match lease.client.txn(request).await {
            Err(error) if error.is_transient() => pause(&mut backoff).await,
            answer => return answer.map(drop),
        }
        let (_, [found]) = lease.read([requests::one(key.clone())]).await?;
        if found.first().is_none_or(|kv| kv.create_revision != since) {
            return Ok(());
        }
    }
}

/// Deletes a dropped key. No caller is left to hear of a refusal, so it keeps trying.
async fn remove(lease: &Lease, key: &Bytes, mut since: i64) {
    // The longest pause is about a quarter of the lease's time.
    let mut patience = Backoff::new(lease.ttl.min(Duration::from_secs(60)) / 64);
    if since == 0 {
        if lease.keys_in_doubt.fetch_add(1, Ordering::Relaxed) >= KEYS_IN_DOUBT_MAX {
            return lease.give_up();
        }
        since = loop {
            if let Ok((_, [found])) = lease.read([requests::one(key.clone())]).await
                && let Some(own) = found.first()
            {
                break own.create_revision;
            }
            pause(&mut patience).await;
        };
        lease.keys_in_doubt.fetch_sub(1, Ordering::Relaxed);
    }
    while delete(lease, key, since).await.is_err() {
        pause(&mut patience).await;
    }
}

/// A watch of all changes of one key.
pub(super) fn changes(key: Bytes) -> WatchCreateRequest {
    WatchCreateRequest { key, ..WatchCreateRequest::default() }
}

/// A watch of the deletion of one key.
pub(super) fn deletion(key: Bytes) -> WatchCreateRequest {
    WatchCreateRequest { filters: vec![FilterType::Noput.into()], ..changes(key) }
}

/// Waits until the watches have an event after `revision` whose key `matters`, or until one may have been missed.
pub(super) async fn wait_for_change(
    lease: &Lease,
    revision: i64,
    watches: Vec<WatchCreateRequest>,
    matters: impl Fn(&Bytes) -> bool,
) -> Result<(), ClientError> {
    let start_revision = revision + 1;
    let mut watches = watches.into_iter().map(|it| WatchCreateRequest { start_revision, ..it });
    let Some(first) = watches.next() else { return Ok(()) };
    match lease.client.created_watch(first).await {
        Ok(watch) => {
            for request in watches {
                watch.add(request).await;
            }
            let mut watch = Probed::new(watch, PROBE_INTERVAL, lease.client.timeout());
            while let Some(heard) = watch.next().await {
                if let Heard::Events(events) = heard
                    && events.iter().filter_map(|it| it.kv.as_ref()).any(|kv| matters(&kv.key))
                {
                    return Ok(());
                }
            }
        }
        Err(error) if error.is_transient() => {}
        Err(error) => return Err(error),
    }
    pause(&mut backoff()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_key_of_a_lease_is_named_as_in_etcd() {
        let keys = [(255, 0), (-255, 0), (255, 12)].map(|(id, number)| key(b"l/", id, number));
        assert_eq!(keys, ["l/ff", "l/-ff", "l/ff-12"]);
    }
}
