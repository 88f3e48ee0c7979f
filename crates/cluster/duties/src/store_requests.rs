//! Requests to root's store whose types name their responses.
//!
//! The log needs all commands in one enum, and so the store has one enum of responses. The table below says once which response
//! belongs to which request, so that no caller matches on that enum.

use quorate_kv::auth::{AuthCommand, AuthQuery, AuthResponse};
use quorate_kv::request::{
    Command, CompactRequest, CompactResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseId, LeaseRenewResponse, LeaseRevokeResponse,
    LeaseStatus, LeasesResponse, PutRequest, PutResponse, Query, RangeRequest, RangeResponse,
    Response, TxnRequest, TxnResponse,
};
use quorate_root::error::{Error, WRONG_REPLY};

/// A request that becomes a [`Command`] or a [`Query`], as `Kind` says.
pub trait StoreRequest<Kind> {
    /// The store's answer.
    type Response;

    /// The request as the store takes it.
    fn untyped(self) -> Kind;

    /// The answer in the store's response, with the replica's term.
    ///
    /// # Errors
    /// [`WRONG_REPLY`] if the response belongs to another request.
    fn typed(response: (u64, Response)) -> Result<(u64, Self::Response), Error>;
}

/// Ends a lease, and deletes its keys.
#[derive(Clone, Copy, Debug)]
pub struct RevokeLease(pub LeaseId);

/// Gives a lease its whole time to live again.
#[derive(Clone, Copy, Debug)]
pub struct RenewLease(pub LeaseId);

/// Asks how long a lease still lives.
#[derive(Clone, Copy, Debug)]
pub struct InspectLease {
    /// The lease.
    pub id: LeaseId,
    /// Whether its keys are listed.
    pub keys: bool,
}

/// Lists all leases.
#[derive(Clone, Copy, Debug)]
pub struct ListLeases;

macro_rules! store_requests {
    ($($kind:ident: $request:ty => $untyped:expr, $variant:ident($response:ty);)*) => {$(
        impl StoreRequest<$kind> for $request {
            type Response = $response;

            #[inline]
            fn untyped(self) -> $kind {
                ($untyped as fn(Self) -> $kind)(self)
            }

            #[inline]
            fn typed((term, response): (u64, Response)) -> Result<(u64, $response), Error> {
                if let Response::$variant(it) = response { Ok((term, it)) } else { Err(WRONG_REPLY) }
            }
        }
    )*};
}

store_requests! {
    Command: PutRequest => Command::Put, Put(PutResponse);
    Command: DeleteRangeRequest => Command::DeleteRange, DeleteRange(DeleteRangeResponse);
    Command: TxnRequest => Command::Txn, Txn(TxnResponse);
    Command: CompactRequest => Command::Compact, Compact(CompactResponse);
    Command: LeaseGrantRequest => Command::LeaseGrant, LeaseGrant(LeaseGrantResponse);
    Command: RevokeLease => |it| Command::LeaseRevoke(it.0), LeaseRevoke(LeaseRevokeResponse);
    Command: RenewLease => |it| Command::LeaseRenew(it.0), LeaseRenew(LeaseRenewResponse);
    Command: AuthCommand => Command::Auth, Auth(AuthResponse);
    Query: RangeRequest => Query::Range, Range(RangeResponse);
    Query: TxnRequest => Query::Txn, Txn(TxnResponse);
    Query: InspectLease => |it| Query::LeaseStatus { id: it.id, keys: it.keys }, LeaseStatus(LeaseStatus);
    Query: ListLeases => |_| Query::Leases, Leases(LeasesResponse);
    Query: AuthQuery => Query::Auth, Auth(AuthResponse);
}
