//! Leases, and the nodes' services for locks and elections. A [`Session`](crate::Session) renews a lease, and has recipes on it.
//!
//! Waiting for a lock has no timeout: it takes as long as the clients ahead in the queue need. **If the connection breaks
//! during the wait, do not wait again under the same lease.** The node removes the client's place in the queue when it
//! notices that the client has gone. That may happen late, after another node has already granted the lock. A new lease gets
//! a new place.

use std::time::Duration;

use tonic::codegen::tokio_stream;
use tonic::{Response, Status, Streaming};

use crate::client::{BoxFuture, Client, Repeat};
use crate::error::ClientError;
use crate::proto::etcdserverpb::lease_client::LeaseClient;
use crate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseRevokeRequest,
};
use crate::proto::v3electionpb::election_client::ElectionClient;
use crate::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse,
};
use crate::proto::v3lockpb::lock_client::LockClient;
use crate::proto::v3lockpb::{LockRequest, LockResponse};

impl Client {
    /// Grants a lease for so many seconds, under an id that the server chooses. If the request is carried out twice, one
    /// of the two leases is unknown to the client, and ends by itself.
    pub fn grant_lease(
        &self,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseGrantResponse, ClientError>> {
        Box::pin(async move {
            let ttl = i64::try_from(ttl.as_secs().max(1)).unwrap_or(i64::MAX);
            let request = LeaseGrantRequest { ttl, id: 0 };
            let grant = self.call(Repeat::HarmlessButTakesSpace, |channel| async move {
                LeaseClient::new(channel).lease_grant(request).await
            });
            grant.await
        })
    }

    /// Renews a lease. Returns whether it is still there.
    pub fn renew_lease(&self, id: i64) -> BoxFuture<'_, Result<bool, ClientError>> {
        Box::pin(async move { Ok(self.keep_lease(id).await?.ttl > 0) })
    }

    /// Renews a lease. The answer has its time to live in seconds, or 0 if it is not there any more.
    pub fn keep_lease(
        &self,
        id: i64,
    ) -> BoxFuture<'_, Result<LeaseKeepAliveResponse, ClientError>> {
        Box::pin(async move {
            let renewal = self.call(Repeat::Harmless, |channel| async move {
                let requests = tokio_stream::once(LeaseKeepAliveRequest { id });
                let answers = LeaseClient::new(channel).lease_keep_alive(requests).await?;
                let answer = answers.into_inner().message().await?;
                answer.map(Response::new).ok_or_else(|| Status::unknown("no answer to a renewal"))
            });
            renewal.await
        })
    }

    /// Ends a lease, and with it whatever is bound to it. One that has ended is well.
    pub fn revoke_lease(&self, id: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request = LeaseRevokeRequest { id };
            let _writing = self.caches().during(&request);
            let revocation = self.call(Repeat::Harmless, |channel| async move {
                LeaseClient::new(channel).lease_revoke(request).await
            });
            match revocation.await {
                Err(ClientError::Refused { code: tonic::Code::NotFound, .. }) => Ok(()),
                other => other.map(|_| ()),
            }
        })
    }

    /// Waits for a lock.
    pub fn lock<'a>(
        &'a self,
        name: &'a [u8],
        lease: i64,
    ) -> BoxFuture<'a, Result<LockResponse, ClientError>> {
        Box::pin(async move {
            let request = LockRequest { name: name.to_vec().into(), lease };
            let _writing = self.caches().during(&request);
            let waiting = self.wait(|channel| {
                let request = request.clone();
                async move { LockClient::new(channel).lock(request).await }
            });
            waiting.await
        })
    }

    /// Waits to be the leader.
    pub fn campaign(
        &self,
        request: CampaignRequest,
    ) -> BoxFuture<'_, Result<CampaignResponse, ClientError>> {
        Box::pin(async move {
            let _writing = self.caches().during(&request);
            let waiting = self.wait(|channel| {
                let request = request.clone();
                async move { ElectionClient::new(channel).campaign(request).await }
            });
            waiting.await
        })
    }

    /// Who leads, and what they proclaim, as it changes: from one node, until the connection to it breaks.
    pub fn observe<'a>(&'a self, name: &'a [u8]) -> BoxFuture<'a, Result<Leaders, ClientError>> {
        Box::pin(async move {
            let begin = self.call(Repeat::Harmless, |channel| {
                let request = LeaderRequest { name: name.to_vec().into() };
                async move { ElectionClient::new(channel).observe(request).await }
            });
            Ok(Leaders { answers: begin.await?, endpoint: self.preferred_endpoint() })
        })
    }
}

/// The leaders of an election, as one node tells of them.
pub struct Leaders {
    answers: Streaming<LeaderResponse>,
    endpoint: String,
}

impl Leaders {
    /// The next leader, or the next thing that the leader proclaims; none if the node says no more.
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot be awaited")]
    pub fn next(&mut self) -> BoxFuture<'_, Result<Option<LeaderResponse>, ClientError>> {
        Box::pin(async move {
            let next = self.answers.message().await;
            next.map_err(|status| ClientError::from_status(&self.endpoint, &status))
        })
    }
}
