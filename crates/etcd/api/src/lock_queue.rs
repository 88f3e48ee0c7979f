//! Waits in a [queue](quorate_kv::lock_queue): each waiter watches the key of the one before it.

use std::sync::Arc;

use bytes::Bytes;
use quorate_access::logins::{NameWatch, sleep_until};
use quorate_frontend::{spans, tasks};
use quorate_kv::error::Error as StoreError;
use quorate_kv::lock_queue::{self, Joined, Seen, Waiter};
use quorate_kv::request::{KeyRange, KeyValue, LeaseId, Operation, PutRequest, RangeEnd, Revision};
use quorate_root::error::Error as NodeError;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::face::EtcdService;
use crate::proto::etcdserverpb as wire;
use quorate_frontend::subscription::Subscription;

/// The time to live of a lease that the server grants because the client has named none, in seconds.
const TTL_SECONDS: i64 = 60;

/// A place that has become the first of its queue.
#[derive(Clone, Debug)]
pub(crate) struct HeldLock {
    pub(crate) place: Waiter,
    /// The header of the answer that gave the place.
    pub(crate) joined: Option<wire::ResponseHeader>,
    /// The header of the answer that showed it as the first.
    pub(crate) reached: Option<wire::ResponseHeader>,
    is_new: bool,
    has_waited: bool,
}

impl EtcdService {
    /// Takes a place in a queue, with a value, and waits until it is the first. Dropping the future gives the place up.
    pub(crate) async fn line_up(
        self: &Arc<Self>,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<HeldLock, Error> {
        let (answer, turn) = oneshot::channel();
        let (face, prefix) = (self.clone(), lock_queue::prefix(name));
        // If the client leaves, its call is dropped. This task goes on, so that it can delete the key.
        let queueing = async move { face.stand_in_line(prefix, lease, value, answer).await };
        tasks::spawn_unsupervised(spans::within(spans::current(), queueing));
        turn.await.map_err(|_| NodeError::Stopped)?
    }

    async fn stand_in_line(
        &self,
        prefix: Bytes,
        lease: i64,
        value: Bytes,
        mut answer: oneshot::Sender<Result<HeldLock, Error>>,
    ) {
        let outcome = match self.join(prefix, lease, value).await {
            Err(error) => Err(error),
            Ok((Joined { place, is_new, is_first: true, .. }, joined)) => {
                Ok(HeldLock { place, joined, reached: joined, is_new, has_waited: false })
            }
            Ok((Joined { place, is_new, .. }, joined)) => {
                let reached = tokio::select! {
                    biased;
                    () = sleep_until(self.token_expiry) => Err(Error::Store(StoreError::InvalidAuthToken)),
                    () = NameWatch::ended(self.name_watch.as_deref().cloned()) => Err(Error::Store(StoreError::PermissionDenied)),
                    reached = self.wait_for_turn(&place) => reached,
                    () = answer.closed() => Err(Error::Disconnected),
                };
                match reached {
                    Ok(reached) => {
                        Ok(HeldLock { place, joined, reached, is_new, has_waited: true })
                    }
                    Err(error) => {
                        self.leave(&place).await;
                        Err(error)
                    }
                }
            }
        };
        if let Err(Ok(turn)) = answer.send(outcome)
            && (turn.is_new || turn.has_waited)
        {
            // The client has left without the answer. Keep a place that another call got under the same lease.
            self.leave(&turn.place).await;
        }
    }

    /// Takes a place, unless the lease already has one. Returns the result, with the header of the answer.
    async fn join(
        &self,
        prefix: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<(Joined, Option<wire::ResponseHeader>), Error> {
        let lease = if lease == 0 {
            let grant = wire::LeaseGrantRequest { id: 0, ttl: TTL_SECONDS };
            self.lease_grant(grant).await?.id
        } else {
            lease
        };
        let request = lock_queue::join(&prefix, LeaseId(lease), value.clone());
        let (header, txn) = self.carry_out(request).await?;
        let joined = lock_queue::joined(&prefix, LeaseId(lease), &txn);
        if joined.said.as_ref().is_some_and(|said| *said != value) {
            // Replace the old value before this place can be the first. Otherwise observers would see it as the leader's value.
            let Waiter { key, since, .. } = joined.place.clone();
            self.put_created_at(key, since.0, lease, value).await?;
        }
        Ok((joined, header))
    }

    /// Waits until no older place is left. Fails when the place is lost.
    async fn wait_for_turn(&self, place: &Waiter) -> Result<Option<wire::ResponseHeader>, Error> {
        loop {
            let (header, txn) = self.carry_out(lock_queue::look(place)).await?;
            let before = match lock_queue::seen(place, &txn) {
                Seen::First => return Ok(header),
                Seen::Lost => return Err(Error::SessionExpired),
                Seen::Behind(before) => before,
            };
            let keys = [before, place.key.clone()];
            let keys = keys.map(|start| KeyRange { start, end: RangeEnd::Single });
            let mut subscription = Subscription::over(
                &self.watch_server,
                self.node.user(),
                keys,
                Revision(txn.revision.0 + 1),
            )
            .await?;
            while let Some(events) = subscription.next().await? {
                if events.iter().any(|event| event.is_deletion) {
                    break;
                }
            }
        }
    }

    /// Gives a place up. If that fails, the lease ends it.
    async fn leave(&self, place: &Waiter) {
        if let Err(error) = self.delete_created_at(place.key.clone(), place.since.0).await {
            tracing::debug!(%error, "could not remove a waiter's key; it expires with its lease");
        }
    }

    /// Writes a key if it is the one that was created at a revision, and is bound to a lease; 0 is the one that it is bound
    /// to. Returns the header of the answer.
    pub(crate) async fn put_created_at(
        &self,
        key: Bytes,
        since: i64,
        lease: i64,
        value: Bytes,
    ) -> Result<Option<wire::ResponseHeader>, Error> {
        if since == 0 {
            // To a transaction it would say that the key is not there.
            return Err(Error::ElectionNotLeader);
        }
        let put = PutRequest {
            key: key.clone(),
            value,
            lease: LeaseId(lease),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: lease == 0,
        };
        let request = lock_queue::while_held(key, Revision(since), Operation::Put(put));
        let (header, txn) = self.carry_out(request).await?;
        if txn.succeeded { Ok(header) } else { Err(Error::ElectionNotLeader) }
    }

    /// Deletes a key if it is the one that was created at a revision. Returns the header of the answer.
    pub(crate) async fn delete_created_at(
        &self,
        key: Bytes,
        since: i64,
    ) -> Result<Option<wire::ResponseHeader>, Error> {
        Ok(self.carry_out(lock_queue::leave(key, Revision(since))).await?.0)
    }

    /// The first key of a queue, and the header of the answer.
    pub(crate) async fn first_in_line(
        &self,
        prefix: &Bytes,
    ) -> Result<(Option<wire::ResponseHeader>, Option<KeyValue>), Error> {
        let (header, txn) = self.carry_out(lock_queue::ask_first(prefix)).await?;
        Ok((header, lock_queue::first(&txn).cloned()))
    }
}
