//! A lease that is renewed in the background.
//!
//! Time counts from before the last renewal that was answered. The cluster began to count later, so it ends the lease later. A
//! session is lost after two thirds of that time, which leaves its holder a third to stop working.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::lock;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::RecipeError;
use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{RangeRequest, TxnRequest};
use crate::proto::mvccpb::KeyValue;
use crate::requests;
use crate::resilience::{Backoff, Policy, pause};

/// The longest lease that etcd grants. It keeps sums of times from overflowing.
const TTL_MAX: Duration = Duration::from_secs(9_000_000_000);

/// A lease that is renewed for as long as the session, a clone of it, or anything acquired through it exists. After that it is
/// revoked in the background; a program that is about to exit calls [`Session::close`].
///
/// Its recipes wait through failures of nodes for as long as the session lives.
#[derive(Clone)]
pub struct Session(Arc<Owner>);

/// Background tasks hold the lease without its owner, so they do not keep it alive.
struct Owner(Arc<Lease>);

pub(super) struct Lease {
    pub(super) client: Client,
    pub(super) id: i64,
    pub(super) ttl: Duration,
    pub(super) runtime: Handle,
    /// When the last renewal that was answered had been sent.
    renewed: Mutex<Instant>,
    state: watch::Sender<State>,
    /// How many keys were made under it.
    keys: AtomicU64,
    /// How many of its keys may still be created by a request with an unknown outcome.
    pub(super) keys_in_doubt: AtomicUsize,
    /// Its keys that were dropped, and are being deleted.
    pub(super) dropped: watch::Sender<BTreeSet<Bytes>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Alive,
    Lost,
    Closed,
}

impl Client {
    /// Opens a session whose lease outlives a dead process by `ttl`, in whole seconds. The cluster may grant more.
    ///
    /// Two thirds of `ttl` should outlast an election and a few timeouts: 10 s is little, and 60 s is usual.
    pub fn session(&self, ttl: Duration) -> BoxFuture<'_, Result<Session, ClientError>> {
        Box::pin(async move {
            let mut renewed = Instant::now();
            let grant = self.grant_lease(ttl).await?;
            let ttl = Duration::from_secs(u64::try_from(grant.ttl).unwrap_or(0)).min(TTL_MAX);
            // Failing over may have taken most of the lease's time, as this process counts it.
            let now = Instant::now();
            if now > renewed + ttl / 3 && self.renew_lease(grant.id).await == Ok(true) {
                renewed = now;
            }
            let lease = Arc::new(Lease {
                client: self.clone(),
                id: grant.id,
                ttl,
                runtime: Handle::current(),
                renewed: Mutex::new(renewed),
                state: watch::Sender::new(State::Alive),
                keys: AtomicU64::new(0),
                keys_in_doubt: AtomicUsize::new(0),
                dropped: watch::Sender::default(),
            });
            tokio::spawn(lease.clone().keep_alive());
            Ok(Session(Arc::new(Owner(lease))))
        })
    }
}

impl Session {
    /// The id of the lease. Keys that are written with it end with the session.
    pub fn lease_id(&self) -> i64 {
        self.lease().id
    }

    /// The time to live that the cluster has granted.
    pub fn ttl(&self) -> Duration {
        self.lease().ttl
    }

    /// The earliest time at which the cluster lets the lease expire, unless it is renewed before.
    pub fn expires_at(&self) -> std::time::Instant {
        (self.lease().renewed() + self.ttl()).into_std()
    }

    /// Whether the session is neither lost nor closed. Once false, it stays false.
    pub fn is_alive(&self) -> bool {
        self.lease().is_alive()
    }

    /// Waits until the session is over: its lease is gone, or was not renewed for two thirds of its time.
    pub fn lost(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.lease().lost())
    }

    /// Revokes the lease, which releases all that the session holds. This ends its clones too.
    ///
    /// # Errors
    /// If no endpoint answers. The lease then expires by itself.
    pub fn close(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let lease = self.lease();
            lease.end(State::Lost);
            lease.client.revoke_lease(lease.id).await?;
            lease.end(State::Closed);
            Ok(())
        })
    }

    pub(super) fn lease(&self) -> &Arc<Lease> {
        &self.0.0
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.close_in_background();
    }
}

impl Lease {
    /// The number of the next key, from 0.
    pub(super) fn next_key(&self) -> u64 {
        self.keys.fetch_add(1, Ordering::Relaxed)
    }

    /// Asks the clock too: after a pause of the process, the renewing task may not have run yet.
    pub(super) fn is_alive(&self) -> bool {
        let renewed = lock(&self.renewed);
        *self.state.borrow() == State::Alive && Instant::now() < *renewed + self.ttl * 2 / 3
    }

    pub(super) async fn lost(&self) {
        // The sender is a field of this lease, so it is not dropped.
        let _ = self.state.subscribe().wait_for(|state| *state != State::Alive).await;
    }

    /// Waits until the dropped keys with a prefix are deleted.
    pub(super) async fn await_deletions(&self, prefix: &Bytes) {
        let is_done = |keys: &BTreeSet<Bytes>| {
            keys.range(prefix.clone()..).next().is_none_or(|key| !key.starts_with(prefix))
        };
        let _ = self.dropped.subscribe().wait_for(is_done).await;
    }

    /// Stops renewing. The lease is not revoked: holders have until it expires to stop.
    pub(super) fn give_up(&self) {
        self.end(State::Lost);
    }

    pub(super) fn close_in_background(&self) {
        if self.end(State::Closed) {
            let (client, id) = (self.client.clone(), self.id);
            // If this fails, the lease expires.
            self.runtime.spawn(async move { client.revoke_lease(id).await });
        }
    }

    /// Runs a step of a recipe, unless the session ends first.
    pub(super) async fn while_alive<T>(
        &self,
        step: impl Future<Output = Result<T, RecipeError>>,
    ) -> Result<T, RecipeError> {
        let result = tokio::select! {
            biased;
            () = self.lost() => return Err(RecipeError::SessionLost),
            result = step => result,
        };
        if self.is_alive() { result } else { Err(RecipeError::SessionLost) }
    }

    /// Reads ranges at one revision, which it returns too. Waits through failures of nodes.
    pub(super) async fn read<const N: usize>(
        &self,
        ranges: [RangeRequest; N],
    ) -> Result<(i64, [Vec<KeyValue>; N]), ClientError> {
        let (request, mut backoff) = (requests::read_all(ranges), backoff());
        let answer = loop {
            match self.client.read_txn(request.clone()).await {
                Err(error) if error.is_transient() => pause(&mut backoff).await,
                answer => break answer?,
            }
        };
        let found = answer.responses.into_iter().filter_map(|op| match op.response {
            Some(Response::ResponseRange(range)) => Some(range.kvs),
            _ => None,
        });
        match (answer.header, <[_; N]>::try_from(Vec::from_iter(found))) {
            (Some(header), Ok(found)) => Ok((header.revision, found)),
            _ => Err(ClientError::NotServing {
                endpoint: self.client.preferred_endpoint(),
                message: "its answer does not fit the transaction".into(),
            }),
        }
    }

    /// Sends a conditional write once, and pauses if a node fails. The caller reads to learn what has happened.
    pub(super) async fn try_write(
        &self,
        request: TxnRequest,
        backoff: &mut Backoff,
    ) -> Result<(), ClientError> {
        match self.client.txn(request).await {
            Err(error) if error.is_transient() => pause(backoff).await,
            answer => drop(answer?),
        }
        Ok(())
    }

    fn renewed(&self) -> Instant {
        *lock(&self.renewed)
    }

    /// Returns whether the state has changed.
    fn end(&self, end: State) -> bool {
        self.state.send_if_modified(|state| {
            let is_later = end > *state;
            *state = end.max(*state);
            is_later
        })
    }

    async fn keep_alive(self: Arc<Self>) {
        let renew = async {
            loop {
                sleep_until(self.renewed() + self.ttl / 3).await;
                let last_moment = self.renewed() + self.ttl * 2 / 3;
                let Ok(Some(sent)) = tokio::time::timeout_at(last_moment, self.renew()).await
                else {
                    return;
                };
                // Under the lock, so that a session that was seen as lost does not return.
                let mut renewed = lock(&self.renewed);
                if Instant::now() >= last_moment {
                    return;
                }
                *renewed = sent;
            }
        };
        tokio::select! {
            () = self.lost() => {}
            () = renew => self.give_up(),
        }
    }

    /// Renews the lease. Returns when the successful request was sent; none if the lease is gone.
    ///
    /// A hanging node would take all the time that there is. So the next endpoint is asked too, while the first request goes on.
    async fn renew(&self) -> Option<Instant> {
        // A full bulkhead must not cost the session.
        let client = self.client.without_policy();
        let (mut requests, mut next) = (JoinSet::new(), Instant::now());
        let mut asked = client.preferred();
        loop {
            tokio::select! {
                biased;
                Some(Ok((sent, answer))) = requests.join_next() => match answer {
                    Ok(is_there) => return bool::then_some(is_there, sent),
                    Err(_) => next = next.min(Instant::now() + self.ttl / 30),
                },
                () = sleep_until(next) => {
                    if !requests.is_empty() {
                        client.suspect(asked);
                    }
                    asked = client.preferred();
                    let (client, id, sent) = (client.clone(), self.id, Instant::now());
                    requests.spawn(async move { (sent, client.renew_lease(id).await) });
                    next = sent + self.ttl / 12;
                }
            }
        }
    }
}

/// The pauses of a recipe after failures.
pub(super) fn backoff() -> Backoff {
    Backoff::new(Policy::default().backoff)
}
