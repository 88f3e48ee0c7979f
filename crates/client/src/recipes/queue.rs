//! Locks and semaphores. Each client has a key under `NAME/`, and holds when fewer older keys are left than there are permits.
//! With one permit that is etcd's lock.
//!
//! A waiter watches the keys just before its own, one for each permit. It cannot hold until one of them is gone.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;

use super::place::{Place, deletion, wait_for_change};
use super::session::{Lease, Session};
use super::{RecipeError, check_count, count_value};
use crate::client::BoxFuture;
use crate::error::ClientError;
use crate::proto::etcdserverpb::range_request::SortOrder;
use crate::proto::etcdserverpb::{Compare, RangeRequest, WatchCreateRequest};
use crate::requests;

/// For more keys than this, a waiter watches the whole queue.
const WATCHES_MAX: usize = 8;

/// The revision at which a holder's key was created. Each holder of a lock or a leadership has a larger one than all before.
///
/// A holder can be paused, and act after its lease has ended. A resource is safe if it refuses a token below the largest
/// that it has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(pub i64);

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A lock, or a permit of a semaphore. Dropping it releases it in the background.
#[must_use = "dropping it releases the lock"]
pub struct Guard(pub(super) Place);

impl Session {
    /// Waits for a lock. Waiters get it in the order of their arrival. It excludes `etcdctl lock` and other etcd clients, and
    /// other calls on this session: it is not reentrant.
    ///
    /// Dropping the future leaves the queue, so `tokio::time::timeout` bounds the wait.
    pub fn lock<'a>(&'a self, name: &'a [u8]) -> BoxFuture<'a, Result<Guard, RecipeError>> {
        Box::pin(self.queue(name, Bytes::new(), None))
    }

    /// Waits for one of the `permits` of a semaphore, as for a [lock](Session::lock). All clients must give the same number.
    pub fn acquire<'a>(
        &'a self,
        name: &'a [u8],
        permits: u32,
    ) -> BoxFuture<'a, Result<Guard, RecipeError>> {
        Box::pin(async move { self.queue(name, count_value(permits)?, Some(permits)).await })
    }

    /// As [`Session::lock`], but a node does the waiting. If this process is killed meanwhile, it leaves the queue when its
    /// connection ends, and not only with its lease.
    ///
    /// The node may notice a broken connection late, and then delete a key that holds the lock. So this must be the session's
    /// first recipe, and **the session is closed if the wait fails or is dropped**. Try again with a new one.
    pub fn lock_at_node<'a>(&'a self, name: &'a [u8]) -> BoxFuture<'a, Result<Guard, RecipeError>> {
        Box::pin(self.queue_at_node(async move {
            let lease = self.lease();
            let key = lease.client.lock(name, lease.id).await?.key;
            // The header's revision is the token only if the lock was free.
            let (_, [found]) = lease.read([requests::one(key.clone())]).await?;
            Ok((key, found.first().ok_or(RecipeError::KeyLost)?.create_revision))
        }))
    }

    /// Joins a queue, and waits. `permits` is none for a lock or an election, whose values are no counts.
    pub(super) async fn queue(
        &self,
        name: &[u8],
        value: Bytes,
        permits: Option<u32>,
    ) -> Result<Guard, RecipeError> {
        let prefix = prefix(name);
        let wait = async {
            let place = Place::create(self, &prefix, &value).await?;
            while !await_turn(&place, &prefix, permits).await? {}
            Ok(Guard(place))
        };
        self.lease().while_alive(wait).await
    }

    /// Runs a wait at a node, which returns the key and the revision of its creation.
    pub(super) async fn queue_at_node(
        &self,
        wait: impl Future<Output = Result<(Bytes, i64), RecipeError>>,
    ) -> Result<Guard, RecipeError> {
        if self.lease().next_key() != 0 {
            return Err(RecipeError::SessionInUse);
        }
        let mut unfinished = CloseOnDrop(Some(self.lease()));
        let (key, since) = self.lease().while_alive(wait).await?;
        unfinished.0 = None;
        Ok(Guard(Place::existing(self, key, since)))
    }
}

struct CloseOnDrop<'a>(Option<&'a Lease>);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(lease) = self.0 {
            lease.close_in_background();
        }
    }
}

impl Guard {
    /// The key that exists while this is held.
    pub fn key(&self) -> &[u8] {
        &self.0.key
    }

    /// The token to show to other systems.
    pub fn token(&self) -> FencingToken {
        FencingToken(self.0.since)
    }

    /// A comparison that holds while this is held. A transaction with it cannot write after the loss.
    pub fn is_held(&self) -> Compare {
        self.0.exists()
    }

    /// Waits until this is lost: the session is over, or another client has deleted the key.
    pub fn lost(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (place, lease) = (&self.0, self.0.lease());
            let held = async {
                loop {
                    let (revision, [found]) =
                        lease.read([requests::one(place.key.clone())]).await?;
                    place.find(&found)?;
                    let watches = vec![deletion(place.key.clone())];
                    wait_for_change(lease, revision, watches, |_| true).await?;
                }
            };
            // If the user may no longer read the key, only the session can tell.
            if let Err::<(), _>(RecipeError::Client(ClientError::Refused { .. })) =
                lease.while_alive(held).await
            {
                lease.lost().await;
            }
        })
    }

    /// Releases it, and waits until the cluster knows.
    ///
    /// # Errors
    /// If the session ends first. The key then ends with the lease.
    pub fn release(mut self) -> BoxFuture<'static, Result<(), RecipeError>> {
        Box::pin(async move {
            let lease = self.0.lease().clone();
            lease.while_alive(async { Ok(self.0.delete().await?) }).await
        })
    }
}

/// The prefix of a queue's keys.
pub(super) fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// Returns true if the place holds, or else false when that may have changed.
async fn await_turn(
    place: &Place,
    prefix: &Bytes,
    permits: Option<u32>,
) -> Result<bool, RecipeError> {
    let (lease, limit) = (place.lease(), permits.unwrap_or(1));
    let own = requests::one(place.key.clone());
    let older = RangeRequest {
        max_create_revision: place.since - 1,
        keys_only: true,
        ..requests::by_creation(prefix, SortOrder::Descend, limit)
    };
    // All reads are of one revision, so a place that is lost is never taken for the first.
    let (revision, own, older) = if let Some(permits) = permits {
        let oldest = requests::by_creation(prefix, SortOrder::Ascend, 1);
        let (revision, [own, older, oldest]) = lease.read([own, older, oldest]).await?;
        oldest.iter().try_for_each(|oldest| check_count(permits, &oldest.value))?;
        (revision, own, older)
    } else {
        let (revision, [own, older]) = lease.read([own, older]).await?;
        (revision, own, older)
    };
    place.find(&own)?;
    if older.len() < limit as usize {
        return Ok(true);
    }
    let keys = BTreeSet::from_iter(older.into_iter().chain(own).map(|kv| kv.key));
    let watches = if keys.len() <= WATCHES_MAX {
        keys.iter().cloned().map(deletion).collect()
    } else {
        let (start, range_end) = requests::prefix_range(prefix);
        vec![WatchCreateRequest { range_end, ..deletion(start) }]
    };
    wait_for_change(lease, revision, watches, |key| keys.contains(key)).await?;
    Ok(false)
}
