//! The calls that need no rule of their own, one method each.

use crate::client::{BoxFuture, Client};
use crate::endpoint::ANSWER_BYTES_MAX;
use crate::error::ClientError;
use crate::login::Connection;
use crate::proto::etcdserverpb as pb;

type KvClient = pb::kv_client::KvClient<Connection>;
type LeaseClient = pb::lease_client::LeaseClient<Connection>;
type ClusterClient = pb::cluster_client::ClusterClient<Connection>;
type MaintenanceClient = pb::maintenance_client::MaintenanceClient<Connection>;
type AuthClient = pb::auth_client::AuthClient<Connection>;

/// `ask` is for calls that change nothing, and may be sent twice. `change` is for all others.
/// `[caches]` marks those that change keys.
macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident: $kind:ident $service:ident.$method:ident($request:ident) -> $answer:ident $([$caches:ident])?;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub fn $name(
                    &self,
                    request: pb::$request,
                ) -> BoxFuture<'_, Result<pb::$answer, ClientError>> {
                    Box::pin(async move {
                        $(let _writing = self.$caches().during(&request);)?
                        self.$kind(|connection| {
                            let request = request.clone();
                            async move {
                                let service = $service::new(connection);
                                service.max_decoding_message_size(ANSWER_BYTES_MAX).$method(request).await
                            }
                        })
                        .await
                    })
                }
            )*
        }
    };
}

impl Client {
    /// Executes a transaction that only reads, and so may be sent twice.
    pub(crate) async fn read_txn(
        &self,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, ClientError> {
        self.ask(|connection| {
            let request = request.clone();
            let service = KvClient::new(connection);
            async move { service.max_decoding_message_size(ANSWER_BYTES_MAX).txn(request).await }
        })
        .await
    }
}

calls! {
    /// Reads keys. Tries every endpoint before it fails.
    range: ask KvClient.range(RangeRequest) -> RangeResponse;
    /// Writes a key.
    put: change KvClient.put(PutRequest) -> PutResponse [caches];
    /// Carries out a transaction.
    txn: change KvClient.txn(TxnRequest) -> TxnResponse [caches];
    /// Removes keys.
    delete_range: change KvClient.delete_range(DeleteRangeRequest) -> DeleteRangeResponse [caches];
    /// Removes the history before a revision.
    compact: change KvClient.compact(CompactionRequest) -> CompactionResponse;
    /// Grants a lease under an id of the caller's choice, or, with 0, of the server's.
    lease_grant: change LeaseClient.lease_grant(LeaseGrantRequest) -> LeaseGrantResponse;
    /// Ends a lease. If there is no such lease, this fails; [`Client::revoke_lease`] does not.
    lease_revoke: change LeaseClient.lease_revoke(LeaseRevokeRequest) -> LeaseRevokeResponse [caches];
    /// The remaining time to live of a lease, and its keys.
    lease_time_to_live: ask LeaseClient.lease_time_to_live(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse;
    /// Lists the leases.
    leases: ask LeaseClient.lease_leases(LeaseLeasesRequest) -> LeaseLeasesResponse;
    /// Lists the members: linearizable, or as one node knows them, which needs no majority.
    member_list: ask ClusterClient.member_list(MemberListRequest) -> MemberListResponse;
    /// Adds a member. It begins without a vote.
    member_add: change ClusterClient.member_add(MemberAddRequest) -> MemberAddResponse;
    /// Removes a member.
    member_remove: change ClusterClient.member_remove(MemberRemoveRequest) -> MemberRemoveResponse;
    /// Changes the peer URLs of a member.
    member_update: change ClusterClient.member_update(MemberUpdateRequest) -> MemberUpdateResponse;
    /// Gives a learner a vote.
    member_promote: change ClusterClient.member_promote(MemberPromoteRequest) -> MemberPromoteResponse;
    /// Lists, raises or clears alarms.
    alarm: change MaintenanceClient.alarm(AlarmRequest) -> AlarmResponse;
    /// A hash of the keys of one node at a revision.
    hash_kv: ask MaintenanceClient.hash_kv(HashKvRequest) -> HashKvResponse;
    /// Makes one node return free space to its disk.
    defragment: change MaintenanceClient.defragment(DefragmentRequest) -> DefragmentResponse;
    /// Enables authentication.
    auth_enable: change AuthClient.auth_enable(AuthEnableRequest) -> AuthEnableResponse;
    /// Disables authentication.
    auth_disable: change AuthClient.auth_disable(AuthDisableRequest) -> AuthDisableResponse;
    /// Whether authentication is enabled.
    auth_status: ask AuthClient.auth_status(AuthStatusRequest) -> AuthStatusResponse;
    /// Adds a user.
    user_add: change AuthClient.user_add(AuthUserAddRequest) -> AuthUserAddResponse;
    /// The roles of a user.
    user_get: ask AuthClient.user_get(AuthUserGetRequest) -> AuthUserGetResponse;
    /// Lists the users.
    user_list: ask AuthClient.user_list(AuthUserListRequest) -> AuthUserListResponse;
    /// Removes a user.
    user_delete: change AuthClient.user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
    /// Changes the password of a user.
    user_change_password: change AuthClient.user_change_password(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse;
    /// Grants a role to a user.
    user_grant_role: change AuthClient.user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
    /// Revokes a role from a user.
    user_revoke_role: change AuthClient.user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
    /// Adds a role.
    role_add: change AuthClient.role_add(AuthRoleAddRequest) -> AuthRoleAddResponse;
    /// The permissions of a role.
    role_get: ask AuthClient.role_get(AuthRoleGetRequest) -> AuthRoleGetResponse;
    /// Lists the roles.
    role_list: ask AuthClient.role_list(AuthRoleListRequest) -> AuthRoleListResponse;
    /// Removes a role.
    role_delete: change AuthClient.role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
    /// Grants a permission to a role.
    role_grant_permission: change AuthClient.role_grant_permission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
    /// Revokes a permission from a role.
    role_revoke_permission: change AuthClient.role_revoke_permission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
}
