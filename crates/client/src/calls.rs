//! The calls that need no rule of their own, one method each.

use crate::client::{BoxFuture, Client};
use crate::endpoint::ANSWER_BYTES_MAX;
use crate::error::ClientError;
use crate::login::Connection;
use crate::proto::{etcdserverpb as pb, shards};

type KvClient = pb::kv_client::KvClient<Connection>;
type LeaseClient = pb::lease_client::LeaseClient<Connection>;
type ClusterClient = pb::cluster_client::ClusterClient<Connection>;
type MaintenanceClient = pb::maintenance_client::MaintenanceClient<Connection>;
type AuthClient = pb::auth_client::AuthClient<Connection>;
type ShardsClient = shards::shards_client::ShardsClient<Connection>;

/// The usual limit of gRPC for an answer.
const USUAL_BYTES_MAX: usize = 4 << 20;

/// `ask` is for calls that change nothing, and may be sent twice. `change` is for all others.
/// `[caches]` marks those that change keys. The first line names the module of the messages, and the longest answer.
macro_rules! calls {
    (
        $messages:ident, $bytes_max:ident;
        $($(#[$doc:meta])* $vis:vis $name:ident: $kind:ident $service:ident.$method:ident($request:ident) -> $answer:ident $([$caches:ident])?;)*
    ) => {
        impl Client {
            $(
                $(#[$doc])*
                $vis fn $name(
                    &self,
                    request: $messages::$request,
                ) -> BoxFuture<'_, Result<$messages::$answer, ClientError>> {
                    Box::pin(async move {
                        $(let _writing = self.$caches().during(&request);)?
                        self.$kind(|connection| {
                            let request = request.clone();
                            async move {
                                let service = $service::new(connection);
                                service.max_decoding_message_size($bytes_max).$method(request).await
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
    pb, ANSWER_BYTES_MAX;
    /// Reads keys. Tries every endpoint before it fails.
    pub range: ask KvClient.range(RangeRequest) -> RangeResponse;
    /// Writes a key.
    pub put: change KvClient.put(PutRequest) -> PutResponse [caches];
    /// Carries out a transaction.
    pub txn: change KvClient.txn(TxnRequest) -> TxnResponse [caches];
    /// Removes keys.
    pub delete_range: change KvClient.delete_range(DeleteRangeRequest) -> DeleteRangeResponse [caches];
    /// Removes the history before a revision.
    pub compact: change KvClient.compact(CompactionRequest) -> CompactionResponse;
    /// Grants a lease under an id of the caller's choice, or, with 0, of the server's.
    pub lease_grant: change LeaseClient.lease_grant(LeaseGrantRequest) -> LeaseGrantResponse;
    /// Ends a lease. If there is no such lease, this fails; [`Client::revoke_lease`] does not.
    pub lease_revoke: change LeaseClient.lease_revoke(LeaseRevokeRequest) -> LeaseRevokeResponse [caches];
    /// The remaining time to live of a lease, and its keys.
    pub lease_time_to_live: ask LeaseClient.lease_time_to_live(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse;
    /// Lists the leases.
    pub leases: ask LeaseClient.lease_leases(LeaseLeasesRequest) -> LeaseLeasesResponse;
    /// Lists the members: linearizable, or as one node knows them, which needs no majority.
    pub member_list: ask ClusterClient.member_list(MemberListRequest) -> MemberListResponse;
    /// Adds a member. It begins without a vote.
    pub member_add: change ClusterClient.member_add(MemberAddRequest) -> MemberAddResponse;
    /// Removes a member.
    pub member_remove: change ClusterClient.member_remove(MemberRemoveRequest) -> MemberRemoveResponse;
    /// Changes the peer URLs of a member.
    pub member_update: change ClusterClient.member_update(MemberUpdateRequest) -> MemberUpdateResponse;
    /// Gives a learner a vote.
    pub member_promote: change ClusterClient.member_promote(MemberPromoteRequest) -> MemberPromoteResponse;
    /// Lists, raises or clears alarms.
    pub alarm: change MaintenanceClient.alarm(AlarmRequest) -> AlarmResponse;
    /// A hash of the keys of one node at a revision.
    pub hash_kv: ask MaintenanceClient.hash_kv(HashKvRequest) -> HashKvResponse;
    /// Makes one node return free space to its disk.
    pub defragment: change MaintenanceClient.defragment(DefragmentRequest) -> DefragmentResponse;
    /// Enables authentication.
    pub auth_enable: change AuthClient.auth_enable(AuthEnableRequest) -> AuthEnableResponse;
    /// Disables authentication.
    pub auth_disable: change AuthClient.auth_disable(AuthDisableRequest) -> AuthDisableResponse;
    /// Whether authentication is enabled.
    pub auth_status: ask AuthClient.auth_status(AuthStatusRequest) -> AuthStatusResponse;
    /// Adds a user.
    pub user_add: change AuthClient.user_add(AuthUserAddRequest) -> AuthUserAddResponse;
    /// The roles of a user.
    pub user_get: ask AuthClient.user_get(AuthUserGetRequest) -> AuthUserGetResponse;
    /// Lists the users.
    pub user_list: ask AuthClient.user_list(AuthUserListRequest) -> AuthUserListResponse;
    /// Removes a user.
    pub user_delete: change AuthClient.user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
    /// Changes the password of a user.
    pub user_change_password: change AuthClient.user_change_password(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse;
    /// Grants a role to a user.
    pub user_grant_role: change AuthClient.user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
    /// Revokes a role from a user.
    pub user_revoke_role: change AuthClient.user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
    /// Adds a role.
    pub role_add: change AuthClient.role_add(AuthRoleAddRequest) -> AuthRoleAddResponse;
    /// The permissions of a role.
    pub role_get: ask AuthClient.role_get(AuthRoleGetRequest) -> AuthRoleGetResponse;
    /// Lists the roles.
    pub role_list: ask AuthClient.role_list(AuthRoleListRequest) -> AuthRoleListResponse;
    /// Removes a role.
    pub role_delete: change AuthClient.role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
    /// Grants a permission to a role.
    pub role_grant_permission: change AuthClient.role_grant_permission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
    /// Revokes a permission from a role.
    pub role_revoke_permission: change AuthClient.role_revoke_permission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
}

calls! {
    shards, ANSWER_BYTES_MAX;
    /// Grants or revokes a role's rights on all APIs in one step.
    pub change_role: change ShardsClient.change_role(ChangeRoleRequest) -> ChangeUserResponse;
    /// Lists a role's grants on all APIs, and its groups.
    pub describe_role: ask ShardsClient.describe_role(DescribeRoleRequest) -> DescribeRoleResponse;
    /// Makes users, roles and grants equal to a list in one step, or only tells the difference.
    pub apply_access: change ShardsClient.apply_access(ApplyAccessRequest) -> ApplyAccessResponse;
    /// Lists all users, roles and grants.
    pub export_access: ask ShardsClient.export_access(ExportAccessRequest) -> ExportAccessResponse;
}

calls! {
    shards, USUAL_BYTES_MAX;
    /// Grants or revokes rights, or deletes a user, on all APIs in one step.
    pub change_user: change ShardsClient.change_user(ChangeUserRequest) -> ChangeUserResponse;
    /// Lists a user's rights on all APIs.
    pub describe_user: ask ShardsClient.describe_user(DescribeUserRequest) -> DescribeUserResponse;
    /// Says whether a user's request would be allowed, and by which grants.
    pub check_user: ask ShardsClient.check_user(CheckUserRequest) -> CheckUserResponse;
    /// Starts, changes or stops the continuous backup. The node may wait 20 s for the store, so allow a longer timeout.
    pub set_archive: change ShardsClient.set_archive(SetArchiveRequest) -> ArchiveResponse;
    /// Revokes certificates, or takes that back. The change is in force on the members that the answer does not name.
    pub revoke_certificates: change ShardsClient.revoke_certificates(RevokeCertificatesRequest) -> RevokeCertificatesResponse;

    // Other modules give these calls simpler arguments and results.
    pub(crate) admin_archive: ask ShardsClient.archive(ArchiveRequest) -> ArchiveResponse;
    pub(crate) admin_revoked_certificates: ask ShardsClient.revoked_certificates(RevokedCertificatesRequest) -> RevokedCertificatesResponse;
    pub(crate) admin_connections: ask ShardsClient.connections(ConnectionsRequest) -> ConnectionsResponse;
    pub(crate) admin_create_feed: change ShardsClient.create_feed(CreateFeedRequest) -> CreateFeedResponse;
    pub(crate) admin_restart_feed: change ShardsClient.restart_feed(CreateFeedRequest) -> CreateFeedResponse;
    pub(crate) admin_feeds: ask ShardsClient.feeds(FeedsRequest) -> FeedsResponse;
    pub(crate) admin_delete_feed: change ShardsClient.delete_feed(DeleteFeedRequest) -> DeleteFeedResponse;
    pub(crate) admin_set_quota: change ShardsClient.set_quota(SetQuotaRequest) -> SetQuotaResponse;
    pub(crate) admin_quotas: ask ShardsClient.quotas(QuotasRequest) -> QuotasResponse;
    pub(crate) admin_list: ask ShardsClient.list(ListRequest) -> ListResponse;
    pub(crate) admin_ranges: ask ShardsClient.ranges(RangesRequest) -> RangesResponse;
    pub(crate) admin_partitions: ask ShardsClient.partitions(PartitionsRequest) -> PartitionsResponse;
    pub(crate) admin_split_range: change ShardsClient.split_range(SplitRangeRequest) -> SplitRangeResponse;
    pub(crate) admin_create: change ShardsClient.create(CreateRequest) -> CreateResponse;
    pub(crate) admin_move: change ShardsClient.r#move(MoveRequest) -> MoveResponse;
    pub(crate) admin_placement: ask ShardsClient.placement(PlacementRequest) -> PlacementResponse;
    pub(crate) admin_configure: change ShardsClient.configure(ConfigureRequest) -> ConfigureResponse;
    pub(crate) admin_topology: ask ShardsClient.topology(TopologyRequest) -> TopologyResponse;
    pub(crate) admin_health: ask ShardsClient.health(HealthRequest) -> HealthResponse;
    pub(crate) admin_services: ask ShardsClient.services(ServicesRequest) -> ServicesResponse;
    pub(crate) admin_openings: ask ShardsClient.openings(OpeningsRequest) -> OpeningsResponse;
    pub(crate) admin_version: ask ShardsClient.version(VersionRequest) -> VersionResponse;
    pub(crate) admin_finalize_upgrade: change ShardsClient.finalize_upgrade(VersionRequest) -> VersionResponse;
    pub(crate) admin_behaviours: ask ShardsClient.behaviours(BehavioursRequest) -> BehavioursResponse;
    pub(crate) admin_adopt_behaviours: change ShardsClient.adopt_behaviours(AdoptBehavioursRequest) -> AdoptBehavioursResponse;
    pub(crate) admin_rotate_token_key: change ShardsClient.rotate_token_key(RotateTokenKeyRequest) -> RotateTokenKeyResponse;
    pub(crate) admin_release_time: change ShardsClient.release_time(ReleaseTimeRequest) -> ReleaseTimeResponse;
    pub(crate) admin_purge: change ShardsClient.purge(PurgeRequest) -> PurgeResponse;
    pub(crate) admin_set_replicas: change ShardsClient.set_replicas(SetReplicasRequest) -> SetReplicasResponse;
    pub(crate) admin_add_data_node: change ShardsClient.add_data_node(AddDataNodeRequest) -> AddDataNodeResponse;
    pub(crate) admin_give_up_member: change ShardsClient.give_up_member(GiveUpMemberRequest) -> GiveUpMemberResponse;
    pub(crate) admin_split: change ShardsClient.split(SplitRequest) -> SplitResponse;
}
