//! The Lease service.
//!
//! To renew a lease, a user needs write permission for all keys that are bound to it. Otherwise another user could keep a lock
//! alive after its holder is gone. The permission is checked before the renewal goes into the log, because members of earlier
//! versions do not check it when they apply the entry.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use hyper::body::Body;
use prost::Message;
use quorate_duties::store_requests::{
    InspectLease, ListLeases, RenewLease, RevokeLease, StoreRequest,
};
use quorate_frontend::tasks;
use quorate_kv::auth::AuthQuery;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{LeaseGrantRequest, LeaseId, Response};
use quorate_root::error::Error as NodeError;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::denials;
use crate::error::Error;
use crate::face::EtcdService;
use crate::grpc;
use crate::inbound::Inbound;
use crate::method::Method;
use crate::proto::etcdserverpb as wire;

/// How many answers may wait for the connection.
const QUEUED_MAX: usize = 16;
/// How many renewals of one stream are under way at one time.
const RENEWALS_MAX: usize = 1024;
/// The time to live of a lease that is not there.
const NO_LEASE: i64 = -1;

impl EtcdService {
    pub(crate) async fn lease_grant(
        &self,
        request: wire::LeaseGrantRequest,
    ) -> Result<wire::LeaseGrantResponse, Error> {
        loop {
            let is_chosen = request.id != 0;
            let id = LeaseId(if is_chosen { request.id } else { draw_id() });
            let grant = LeaseGrantRequest { id, ttl_seconds: request.ttl };
            match self.command(grant).await {
                Ok((term, grant)) => {
                    return Ok(wire::LeaseGrantResponse {
                        header: self.header(grant.revision, term),
                        id: grant.id.0,
                        ttl: grant.ttl_seconds,
                        error: String::new(),
                    });
                }
                // Another request has drawn the same id.
                Err(Error::Store(StoreError::LeaseExists)) if !is_chosen => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) async fn lease_revoke(
        &self,
        request: wire::LeaseRevokeRequest,
    ) -> Result<wire::LeaseRevokeResponse, Error> {
        let (term, revoke) = self.command(RevokeLease(LeaseId(request.id))).await?;
        Ok(wire::LeaseRevokeResponse { header: self.header(revoke.revision, term) })
    }

    pub(crate) async fn lease_time_to_live(
        &self,
        request: wire::LeaseTimeToLiveRequest,
    ) -> Result<wire::LeaseTimeToLiveResponse, Error> {
        let query = InspectLease { id: LeaseId(request.id), keys: request.keys };
        let (term, status) = self.query(query, false).await?;
        Ok(wire::LeaseTimeToLiveResponse {
            header: self.header(status.revision, term),
            id: request.id,
            ttl: status.left_seconds.unwrap_or(NO_LEASE),
            granted_ttl: status.ttl_seconds,
            keys: status.keys,
        })
    }

    pub(crate) async fn lease_leases(
        &self,
        _: wire::LeaseLeasesRequest,
    ) -> Result<wire::LeaseLeasesResponse, Error> {
        let (term, all) = self.query(ListLeases, false).await?;
        let leases = all.leases.iter().map(|id| wire::LeaseStatus { id: id.0 });
        Ok(wire::LeaseLeasesResponse {
            header: self.header(all.revision, term),
            leases: leases.collect(),
        })
    }

    async fn admit_renewal(&self, id: LeaseId) -> Result<(), Error> {
        if self.node.user().is_none() {
            // If authentication is enabled, the node refuses the renewal itself.
            return Ok(());
        }
        let may = |serializable| self.query(AuthQuery::RenewLease(id), serializable);
        match may(true).await {
            Ok(_) => Ok(()),
            // This replica may not have a new permission yet, so ask the leader.
            Err(_) => may(false).await.map(|_| ()),
        }
    }

    /// Begins a stream of renewals, and returns what its client is sent.
    pub(crate) fn lease_keep_alive<B>(
        self: &Arc<Self>,
        inbound: Inbound<B>,
    ) -> Receiver<Result<Bytes, Error>>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
    {
        let (messages, sent) = channel(QUEUED_MAX);
        let face = self.clone();
        tasks::spawn_unsupervised(async move {
            tokio::select! {
                () = messages.closed() => {}
                ended = renew_all(&face, inbound, &messages) => {
                    if let Err(error) = ended {
                        // If the client has gone, the answer is dropped.
                        let _ = messages.send(Err(error)).await;
                    }
                }
            }
        });
        sent
    }
}

/// Answers each renewal in its turn. Those that have arrived together are under way together.
async fn renew_all<B>(
    face: &EtcdService,
    mut inbound: Inbound<B>,
    messages: &Sender<Result<Bytes, Error>>,
) -> Result<(), Error>
where
    B: Body<Data = Bytes> + Unpin,
{
    while let Some(first) = inbound.next().await? {
        let mut under_way = Vec::new();
        let mut next = Some(first);
        let mut refusal = None;
        while let Some(message) = next {
            let id = wire::LeaseKeepAliveRequest::decode(message)?.id;
            if let Err(error) = face.admit_renewal(LeaseId(id)).await {
                denials::log_request(face, Method::LeaseKeepAlive, &id.to_string(), &error);
                // The renewals before this one are under way. Answer them first.
                refusal = Some(error);
                break;
            }
            under_way.push((id, face.node.post(RenewLease(LeaseId(id)).untyped())));
            next = if under_way.len() < RENEWALS_MAX { inbound.next_arrived()? } else { None };
        }
        for (id, answer) in under_way {
            let renewed = renewed(face, id, answer.await).await?;
            if messages.send(Ok(grpc::frame(&renewed)?)).await.is_err() {
                return Ok(());
            }
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
    }
    Ok(())
}

async fn renewed(
    face: &EtcdService,
    id: i64,
    outcome: Result<(u64, Response), NodeError>,
) -> Result<wire::LeaseKeepAliveResponse, Error> {
    let (term, revision, ttl) = match face.verdict(outcome.and_then(RenewLease::typed)) {
        Ok((term, renewal)) => (term, renewal.revision, renewal.ttl_seconds),
        // etcd says so in the answer rather than by an error, and clients look for it there.
        Err(Error::Store(StoreError::LeaseNotFound)) => {
            let status = face.node.status().await?;
            (status.term, status.revision, 0)
        }
        Err(error) => {
            denials::log_request(face, Method::LeaseKeepAlive, &id.to_string(), &error);
            return Err(error);
        }
    };
    Ok(wire::LeaseKeepAliveResponse { header: face.header(revision, term), id, ttl })
}

/// A random id that is very probably free; positive, as in etcd.
fn draw_id() -> i64 {
    let drawn = RandomState::new().hash_one(0) >> 1;
    drawn.max(1).cast_signed()
}
