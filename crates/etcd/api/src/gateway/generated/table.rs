// Do not edit. `QUORATE_RECORD=1 cargo test -p quorate-codegen` writes this @generated file.
pub(super) static METHODS: &[Signature] = &[
    Signature { service: "etcdserverpb.KV", name: "Range", input: &ETCDSERVERPB__RANGE_REQUEST, output: &ETCDSERVERPB__RANGE_RESPONSE },
    Signature { service: "etcdserverpb.KV", name: "RangeStream", input: &ETCDSERVERPB__RANGE_REQUEST, output: &ETCDSERVERPB__RANGE_STREAM_RESPONSE },
    Signature { service: "etcdserverpb.KV", name: "Put", input: &ETCDSERVERPB__PUT_REQUEST, output: &ETCDSERVERPB__PUT_RESPONSE },
    Signature { service: "etcdserverpb.KV", name: "DeleteRange", input: &ETCDSERVERPB__DELETE_RANGE_REQUEST, output: &ETCDSERVERPB__DELETE_RANGE_RESPONSE },
    Signature { service: "etcdserverpb.KV", name: "Txn", input: &ETCDSERVERPB__TXN_REQUEST, output: &ETCDSERVERPB__TXN_RESPONSE },
    Signature { service: "etcdserverpb.KV", name: "Compact", input: &ETCDSERVERPB__COMPACTION_REQUEST, output: &ETCDSERVERPB__COMPACTION_RESPONSE },
    Signature { service: "etcdserverpb.Watch", name: "Watch", input: &ETCDSERVERPB__WATCH_REQUEST, output: &ETCDSERVERPB__WATCH_RESPONSE },
    Signature { service: "etcdserverpb.Lease", name: "LeaseGrant", input: &ETCDSERVERPB__LEASE_GRANT_REQUEST, output: &ETCDSERVERPB__LEASE_GRANT_RESPONSE },
    Signature { service: "etcdserverpb.Lease", name: "LeaseRevoke", input: &ETCDSERVERPB__LEASE_REVOKE_REQUEST, output: &ETCDSERVERPB__LEASE_REVOKE_RESPONSE },
    Signature { service: "etcdserverpb.Lease", name: "LeaseKeepAlive", input: &ETCDSERVERPB__LEASE_KEEP_ALIVE_REQUEST, output: &ETCDSERVERPB__LEASE_KEEP_ALIVE_RESPONSE },
    Signature { service: "etcdserverpb.Lease", name: "LeaseTimeToLive", input: &ETCDSERVERPB__LEASE_TIME_TO_LIVE_REQUEST, output: &ETCDSERVERPB__LEASE_TIME_TO_LIVE_RESPONSE },
    Signature { service: "etcdserverpb.Lease", name: "LeaseLeases", input: &ETCDSERVERPB__LEASE_LEASES_REQUEST, output: &ETCDSERVERPB__LEASE_LEASES_RESPONSE },
    Signature { service: "etcdserverpb.Cluster", name: "MemberAdd", input: &ETCDSERVERPB__MEMBER_ADD_REQUEST, output: &ETCDSERVERPB__MEMBER_ADD_RESPONSE },
    Signature { service: "etcdserverpb.Cluster", name: "MemberRemove", input: &ETCDSERVERPB__MEMBER_REMOVE_REQUEST, output: &ETCDSERVERPB__MEMBER_REMOVE_RESPONSE },
    Signature { service: "etcdserverpb.Cluster", name: "MemberUpdate", input: &ETCDSERVERPB__MEMBER_UPDATE_REQUEST, output: &ETCDSERVERPB__MEMBER_UPDATE_RESPONSE },
    Signature { service: "etcdserverpb.Cluster", name: "MemberList", input: &ETCDSERVERPB__MEMBER_LIST_REQUEST, output: &ETCDSERVERPB__MEMBER_LIST_RESPONSE },
    Signature { service: "etcdserverpb.Cluster", name: "MemberPromote", input: &ETCDSERVERPB__MEMBER_PROMOTE_REQUEST, output: &ETCDSERVERPB__MEMBER_PROMOTE_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "AuthEnable", input: &ETCDSERVERPB__AUTH_ENABLE_REQUEST, output: &ETCDSERVERPB__AUTH_ENABLE_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "AuthDisable", input: &ETCDSERVERPB__AUTH_DISABLE_REQUEST, output: &ETCDSERVERPB__AUTH_DISABLE_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "AuthStatus", input: &ETCDSERVERPB__AUTH_STATUS_REQUEST, output: &ETCDSERVERPB__AUTH_STATUS_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "Authenticate", input: &ETCDSERVERPB__AUTHENTICATE_REQUEST, output: &ETCDSERVERPB__AUTHENTICATE_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "UserAdd", input: &ETCDSERVERPB__AUTH_USER_ADD_REQUEST, output: &ETCDSERVERPB__AUTH_USER_ADD_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "UserGet", input: &ETCDSERVERPB__AUTH_USER_GET_REQUEST, output: &ETCDSERVERPB__AUTH_USER_GET_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "UserList", input: &ETCDSERVERPB__AUTH_USER_LIST_REQUEST, output: &ETCDSERVERPB__AUTH_USER_LIST_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "UserDelete", input: &ETCDSERVERPB__AUTH_USER_DELETE_REQUEST, output: &ETCDSERVERPB__AUTH_USER_DELETE_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "UserChangePassword", input: &ETCDSERVERPB__AUTH_USER_CHANGE_PASSWORD_REQUEST, output: &ETCDSERVERPB__AUTH_USER_CHANGE_PASSWORD_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "UserGrantRole", input: &ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST, output: &ETCDSERVERPB__AUTH_USER_GRANT_ROLE_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "UserRevokeRole", input: &ETCDSERVERPB__AUTH_USER_REVOKE_ROLE_REQUEST, output: &ETCDSERVERPB__AUTH_USER_REVOKE_ROLE_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "RoleAdd", input: &ETCDSERVERPB__AUTH_ROLE_ADD_REQUEST, output: &ETCDSERVERPB__AUTH_ROLE_ADD_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "RoleGet", input: &ETCDSERVERPB__AUTH_ROLE_GET_REQUEST, output: &ETCDSERVERPB__AUTH_ROLE_GET_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "RoleList", input: &ETCDSERVERPB__AUTH_ROLE_LIST_REQUEST, output: &ETCDSERVERPB__AUTH_ROLE_LIST_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "RoleDelete", input: &ETCDSERVERPB__AUTH_ROLE_DELETE_REQUEST, output: &ETCDSERVERPB__AUTH_ROLE_DELETE_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "RoleGrantPermission", input: &ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_REQUEST, output: &ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_RESPONSE },
    Signature { service: "etcdserverpb.Auth", name: "RoleRevokePermission", input: &ETCDSERVERPB__AUTH_ROLE_REVOKE_PERMISSION_REQUEST, output: &ETCDSERVERPB__AUTH_ROLE_REVOKE_PERMISSION_RESPONSE },
    Signature { service: "etcdserverpb.Maintenance", name: "Alarm", input: &ETCDSERVERPB__ALARM_REQUEST, output: &ETCDSERVERPB__ALARM_RESPONSE },
    Signature { service: "etcdserverpb.Maintenance", name: "Status", input: &ETCDSERVERPB__STATUS_REQUEST, output: &ETCDSERVERPB__STATUS_RESPONSE },
    Signature { service: "etcdserverpb.Maintenance", name: "Defragment", input: &ETCDSERVERPB__DEFRAGMENT_REQUEST, output: &ETCDSERVERPB__DEFRAGMENT_RESPONSE },
    Signature { service: "etcdserverpb.Maintenance", name: "Hash", input: &ETCDSERVERPB__HASH_REQUEST, output: &ETCDSERVERPB__HASH_RESPONSE },
    Signature { service: "etcdserverpb.Maintenance", name: "HashKV", input: &ETCDSERVERPB__HASH_K_V_REQUEST, output: &ETCDSERVERPB__HASH_K_V_RESPONSE },
    Signature { service: "etcdserverpb.Maintenance", name: "Snapshot", input: &ETCDSERVERPB__SNAPSHOT_REQUEST, output: &ETCDSERVERPB__SNAPSHOT_RESPONSE },
    Signature { service: "etcdserverpb.Maintenance", name: "MoveLeader", input: &ETCDSERVERPB__MOVE_LEADER_REQUEST, output: &ETCDSERVERPB__MOVE_LEADER_RESPONSE },
    Signature { service: "etcdserverpb.Maintenance", name: "Downgrade", input: &ETCDSERVERPB__DOWNGRADE_REQUEST, output: &ETCDSERVERPB__DOWNGRADE_RESPONSE },
    Signature { service: "quorate.Backup", name: "Save", input: &QUORATE__SAVE_REQUEST, output: &ETCDSERVERPB__SNAPSHOT_RESPONSE },
    Signature { service: "grpc.health.v1.Health", name: "Check", input: &GRPC_HEALTH_V1__HEALTH_CHECK_REQUEST, output: &GRPC_HEALTH_V1__HEALTH_CHECK_RESPONSE },
    Signature { service: "grpc.health.v1.Health", name: "Watch", input: &GRPC_HEALTH_V1__HEALTH_CHECK_REQUEST, output: &GRPC_HEALTH_V1__HEALTH_CHECK_RESPONSE },
    Signature { service: "v3lockpb.Lock", name: "Lock", input: &V3LOCKPB__LOCK_REQUEST, output: &V3LOCKPB__LOCK_RESPONSE },
    Signature { service: "v3lockpb.Lock", name: "Unlock", input: &V3LOCKPB__UNLOCK_REQUEST, output: &V3LOCKPB__UNLOCK_RESPONSE },
    Signature { service: "v3electionpb.Election", name: "Campaign", input: &V3ELECTIONPB__CAMPAIGN_REQUEST, output: &V3ELECTIONPB__CAMPAIGN_RESPONSE },
    Signature { service: "v3electionpb.Election", name: "Proclaim", input: &V3ELECTIONPB__PROCLAIM_REQUEST, output: &V3ELECTIONPB__PROCLAIM_RESPONSE },
    Signature { service: "v3electionpb.Election", name: "Leader", input: &V3ELECTIONPB__LEADER_REQUEST, output: &V3ELECTIONPB__LEADER_RESPONSE },
    Signature { service: "v3electionpb.Election", name: "Observe", input: &V3ELECTIONPB__LEADER_REQUEST, output: &V3ELECTIONPB__LEADER_RESPONSE },
    Signature { service: "v3electionpb.Election", name: "Resign", input: &V3ELECTIONPB__RESIGN_REQUEST, output: &V3ELECTIONPB__RESIGN_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "List", input: &QUORATE_SHARDS__LIST_REQUEST, output: &QUORATE_SHARDS__LIST_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Create", input: &QUORATE_SHARDS__CREATE_REQUEST, output: &QUORATE_SHARDS__CREATE_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Split", input: &QUORATE_SHARDS__SPLIT_REQUEST, output: &QUORATE_SHARDS__SPLIT_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Move", input: &QUORATE_SHARDS__MOVE_REQUEST, output: &QUORATE_SHARDS__MOVE_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Placement", input: &QUORATE_SHARDS__PLACEMENT_REQUEST, output: &QUORATE_SHARDS__PLACEMENT_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Configure", input: &QUORATE_SHARDS__CONFIGURE_REQUEST, output: &QUORATE_SHARDS__CONFIGURE_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Ranges", input: &QUORATE_SHARDS__RANGES_REQUEST, output: &QUORATE_SHARDS__RANGES_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "SplitRange", input: &QUORATE_SHARDS__SPLIT_RANGE_REQUEST, output: &QUORATE_SHARDS__SPLIT_RANGE_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Topology", input: &QUORATE_SHARDS__TOPOLOGY_REQUEST, output: &QUORATE_SHARDS__TOPOLOGY_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Openings", input: &QUORATE_SHARDS__OPENINGS_REQUEST, output: &QUORATE_SHARDS__OPENINGS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "SetReplicas", input: &QUORATE_SHARDS__SET_REPLICAS_REQUEST, output: &QUORATE_SHARDS__SET_REPLICAS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "AddDataNode", input: &QUORATE_SHARDS__ADD_DATA_NODE_REQUEST, output: &QUORATE_SHARDS__ADD_DATA_NODE_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Health", input: &QUORATE_SHARDS__HEALTH_REQUEST, output: &QUORATE_SHARDS__HEALTH_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Recover", input: &QUORATE_SHARDS__RECOVER_REQUEST, output: &QUORATE_SHARDS__RECOVER_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "CreateFeed", input: &QUORATE_SHARDS__CREATE_FEED_REQUEST, output: &QUORATE_SHARDS__CREATE_FEED_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "RestartFeed", input: &QUORATE_SHARDS__CREATE_FEED_REQUEST, output: &QUORATE_SHARDS__CREATE_FEED_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Feeds", input: &QUORATE_SHARDS__FEEDS_REQUEST, output: &QUORATE_SHARDS__FEEDS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "DeleteFeed", input: &QUORATE_SHARDS__DELETE_FEED_REQUEST, output: &QUORATE_SHARDS__DELETE_FEED_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Partitions", input: &QUORATE_SHARDS__PARTITIONS_REQUEST, output: &QUORATE_SHARDS__PARTITIONS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "GiveUpMember", input: &QUORATE_SHARDS__GIVE_UP_MEMBER_REQUEST, output: &QUORATE_SHARDS__GIVE_UP_MEMBER_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Version", input: &QUORATE_SHARDS__VERSION_REQUEST, output: &QUORATE_SHARDS__VERSION_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "FinalizeUpgrade", input: &QUORATE_SHARDS__VERSION_REQUEST, output: &QUORATE_SHARDS__VERSION_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Behaviours", input: &QUORATE_SHARDS__BEHAVIOURS_REQUEST, output: &QUORATE_SHARDS__BEHAVIOURS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "AdoptBehaviours", input: &QUORATE_SHARDS__ADOPT_BEHAVIOURS_REQUEST, output: &QUORATE_SHARDS__ADOPT_BEHAVIOURS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "RotateTokenKey", input: &QUORATE_SHARDS__ROTATE_TOKEN_KEY_REQUEST, output: &QUORATE_SHARDS__ROTATE_TOKEN_KEY_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "RevokeCertificates", input: &QUORATE_SHARDS__REVOKE_CERTIFICATES_REQUEST, output: &QUORATE_SHARDS__REVOKE_CERTIFICATES_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "RevokedCertificates", input: &QUORATE_SHARDS__REVOKED_CERTIFICATES_REQUEST, output: &QUORATE_SHARDS__REVOKED_CERTIFICATES_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "ReleaseTime", input: &QUORATE_SHARDS__RELEASE_TIME_REQUEST, output: &QUORATE_SHARDS__RELEASE_TIME_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Purge", input: &QUORATE_SHARDS__PURGE_REQUEST, output: &QUORATE_SHARDS__PURGE_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "ChangeUser", input: &QUORATE_SHARDS__CHANGE_USER_REQUEST, output: &QUORATE_SHARDS__CHANGE_USER_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "DescribeUser", input: &QUORATE_SHARDS__DESCRIBE_USER_REQUEST, output: &QUORATE_SHARDS__DESCRIBE_USER_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "CheckUser", input: &QUORATE_SHARDS__CHECK_USER_REQUEST, output: &QUORATE_SHARDS__CHECK_USER_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "ChangeRole", input: &QUORATE_SHARDS__CHANGE_ROLE_REQUEST, output: &QUORATE_SHARDS__CHANGE_USER_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "DescribeRole", input: &QUORATE_SHARDS__DESCRIBE_ROLE_REQUEST, output: &QUORATE_SHARDS__DESCRIBE_ROLE_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "ApplyAccess", input: &QUORATE_SHARDS__APPLY_ACCESS_REQUEST, output: &QUORATE_SHARDS__APPLY_ACCESS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "ExportAccess", input: &QUORATE_SHARDS__EXPORT_ACCESS_REQUEST, output: &QUORATE_SHARDS__EXPORT_ACCESS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Connections", input: &QUORATE_SHARDS__CONNECTIONS_REQUEST, output: &QUORATE_SHARDS__CONNECTIONS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Services", input: &QUORATE_SHARDS__SERVICES_REQUEST, output: &QUORATE_SHARDS__SERVICES_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "SetQuota", input: &QUORATE_SHARDS__SET_QUOTA_REQUEST, output: &QUORATE_SHARDS__SET_QUOTA_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Quotas", input: &QUORATE_SHARDS__QUOTAS_REQUEST, output: &QUORATE_SHARDS__QUOTAS_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "SetArchive", input: &QUORATE_SHARDS__SET_ARCHIVE_REQUEST, output: &QUORATE_SHARDS__ARCHIVE_RESPONSE },
    Signature { service: "quorate.shards.Shards", name: "Archive", input: &QUORATE_SHARDS__ARCHIVE_REQUEST, output: &QUORATE_SHARDS__ARCHIVE_RESPONSE },
];
pub(super) static AUTHPB__PERMISSION: Message = Message { fields: &[
    Field { number: 1, name: "permType", json_name: "permType", kind: Kind::Enum(&AUTHPB__PERMISSION__TYPE), label: Label::Single },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, label: Label::Single },
] };
static AUTHPB__PERMISSION__TYPE: Enum = Enum { values: &[
    ("READ", 0),
    ("WRITE", 1),
    ("READWRITE", 2),
] };
pub(super) static AUTHPB__USER_ADD_OPTIONS: Message = Message { fields: &[
    Field { number: 1, name: "no_password", json_name: "noPassword", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__ALARM_MEMBER: Message = Message { fields: &[
    Field { number: 1, name: "memberID", json_name: "memberID", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "alarm", json_name: "alarm", kind: Kind::Enum(&ETCDSERVERPB__ALARM_TYPE), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__ALARM_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(&ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION), label: Label::Single },
    Field { number: 2, name: "memberID", json_name: "memberID", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 3, name: "alarm", json_name: "alarm", kind: Kind::Enum(&ETCDSERVERPB__ALARM_TYPE), label: Label::Single },
] };
static ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION: Enum = Enum { values: &[
    ("GET", 0),
    ("ACTIVATE", 1),
    ("DEACTIVATE", 2),
] };
pub(super) static ETCDSERVERPB__ALARM_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "alarms", json_name: "alarms", kind: Kind::Message(&ETCDSERVERPB__ALARM_MEMBER), label: Label::Repeated },
] };
static ETCDSERVERPB__ALARM_TYPE: Enum = Enum { values: &[
    ("NONE", 0),
    ("NOSPACE", 1),
    ("CORRUPT", 2),
] };
pub(super) static ETCDSERVERPB__AUTHENTICATE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTHENTICATE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "token", json_name: "token", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_DISABLE_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__AUTH_DISABLE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ENABLE_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__AUTH_ENABLE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_ADD_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_ADD_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_DELETE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_DELETE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_GET_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_GET_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "perm", json_name: "perm", kind: Kind::Message(&AUTHPB__PERMISSION), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "perm", json_name: "perm", kind: Kind::Message(&AUTHPB__PERMISSION), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_LIST_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_LIST_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "roles", json_name: "roles", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_REVOKE_PERMISSION_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_ROLE_REVOKE_PERMISSION_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_STATUS_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__AUTH_STATUS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "enabled", json_name: "enabled", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "authRevision", json_name: "authRevision", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_ADD_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "options", json_name: "options", kind: Kind::Message(&AUTHPB__USER_ADD_OPTIONS), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_ADD_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_CHANGE_PASSWORD_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_CHANGE_PASSWORD_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_DELETE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_DELETE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_GET_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_GET_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "roles", json_name: "roles", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "role", json_name: "role", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_GRANT_ROLE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_LIST_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__AUTH_USER_LIST_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "users", json_name: "users", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_REVOKE_ROLE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "role", json_name: "role", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__AUTH_USER_REVOKE_ROLE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__COMPACTION_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 2, name: "physical", json_name: "physical", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__COMPACTION_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__COMPARE: Message = Message { fields: &[
    Field { number: 1, name: "result", json_name: "result", kind: Kind::Enum(&ETCDSERVERPB__COMPARE__COMPARE_RESULT), label: Label::Single },
    Field { number: 2, name: "target", json_name: "target", kind: Kind::Enum(&ETCDSERVERPB__COMPARE__COMPARE_TARGET), label: Label::Single },
    Field { number: 3, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Integer(Integer::I64), label: Label::Oneof("target_union") },
    Field { number: 5, name: "create_revision", json_name: "createRevision", kind: Kind::Integer(Integer::I64), label: Label::Oneof("target_union") },
    Field { number: 6, name: "mod_revision", json_name: "modRevision", kind: Kind::Integer(Integer::I64), label: Label::Oneof("target_union") },
    Field { number: 7, name: "value", json_name: "value", kind: Kind::Bytes, label: Label::Oneof("target_union") },
    Field { number: 8, name: "lease", json_name: "lease", kind: Kind::Integer(Integer::I64), label: Label::Oneof("target_union") },
    Field { number: 64, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, label: Label::Single },
] };
static ETCDSERVERPB__COMPARE__COMPARE_RESULT: Enum = Enum { values: &[
    ("EQUAL", 0),
    ("GREATER", 1),
    ("LESS", 2),
    ("NOT_EQUAL", 3),
] };
static ETCDSERVERPB__COMPARE__COMPARE_TARGET: Enum = Enum { values: &[
    ("VERSION", 0),
    ("CREATE", 1),
    ("MOD", 2),
    ("VALUE", 3),
    ("LEASE", 4),
] };
pub(super) static ETCDSERVERPB__DEFRAGMENT_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__DEFRAGMENT_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__DELETE_RANGE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__DELETE_RANGE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "deleted", json_name: "deleted", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 3, name: "prev_kvs", json_name: "prevKvs", kind: Kind::Message(&MVCCPB__KEY_VALUE), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__DOWNGRADE_INFO: Message = Message { fields: &[
    Field { number: 1, name: "enabled", json_name: "enabled", kind: Kind::Bool, label: Label::Single },
    Field { number: 2, name: "targetVersion", json_name: "targetVersion", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__DOWNGRADE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(&ETCDSERVERPB__DOWNGRADE_REQUEST__DOWNGRADE_ACTION), label: Label::Single },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, label: Label::Single },
] };
static ETCDSERVERPB__DOWNGRADE_REQUEST__DOWNGRADE_ACTION: Enum = Enum { values: &[
    ("VALIDATE", 0),
    ("ENABLE", 1),
    ("CANCEL", 2),
] };
pub(super) static ETCDSERVERPB__DOWNGRADE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__HASH_K_V_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__HASH_K_V_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "hash", json_name: "hash", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 3, name: "compact_revision", json_name: "compactRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "hash_revision", json_name: "hashRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__HASH_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__HASH_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "hash", json_name: "hash", kind: Kind::Integer(Integer::U32), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_GRANT_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "TTL", json_name: "TTL", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_GRANT_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "error", json_name: "error", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_KEEP_ALIVE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_KEEP_ALIVE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_LEASES_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__LEASE_LEASES_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "leases", json_name: "leases", kind: Kind::Message(&ETCDSERVERPB__LEASE_STATUS), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__LEASE_REVOKE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_REVOKE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_STATUS: Message = Message { fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_TIME_TO_LIVE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 2, name: "keys", json_name: "keys", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__LEASE_TIME_TO_LIVE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "grantedTTL", json_name: "grantedTTL", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 5, name: "keys", json_name: "keys", kind: Kind::Bytes, label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__MEMBER: Message = Message { fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, label: Label::Repeated },
    Field { number: 4, name: "clientURLs", json_name: "clientURLs", kind: Kind::String, label: Label::Repeated },
    Field { number: 5, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__MEMBER_ADD_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, label: Label::Repeated },
    Field { number: 2, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__MEMBER_ADD_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "member", json_name: "member", kind: Kind::Message(&ETCDSERVERPB__MEMBER), label: Label::Single },
    Field { number: 3, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB__MEMBER), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__MEMBER_LIST_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "linearizable", json_name: "linearizable", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__MEMBER_LIST_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB__MEMBER), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__MEMBER_PROMOTE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__MEMBER_PROMOTE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB__MEMBER), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__MEMBER_REMOVE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__MEMBER_REMOVE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB__MEMBER), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__MEMBER_UPDATE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__MEMBER_UPDATE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB__MEMBER), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__MOVE_LEADER_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "targetID", json_name: "targetID", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__MOVE_LEADER_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__PUT_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "lease", json_name: "lease", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "ignore_value", json_name: "ignoreValue", kind: Kind::Bool, label: Label::Single },
    Field { number: 6, name: "ignore_lease", json_name: "ignoreLease", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__PUT_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "prev_kv", json_name: "prevKv", kind: Kind::Message(&MVCCPB__KEY_VALUE), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__RANGE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "limit", json_name: "limit", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "revision", json_name: "revision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 5, name: "sort_order", json_name: "sortOrder", kind: Kind::Enum(&ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER), label: Label::Single },
    Field { number: 6, name: "sort_target", json_name: "sortTarget", kind: Kind::Enum(&ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET), label: Label::Single },
    Field { number: 7, name: "serializable", json_name: "serializable", kind: Kind::Bool, label: Label::Single },
    Field { number: 8, name: "keys_only", json_name: "keysOnly", kind: Kind::Bool, label: Label::Single },
    Field { number: 9, name: "count_only", json_name: "countOnly", kind: Kind::Bool, label: Label::Single },
    Field { number: 10, name: "min_mod_revision", json_name: "minModRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 11, name: "max_mod_revision", json_name: "maxModRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 12, name: "min_create_revision", json_name: "minCreateRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 13, name: "max_create_revision", json_name: "maxCreateRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
static ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER: Enum = Enum { values: &[
    ("NONE", 0),
    ("ASCEND", 1),
    ("DESCEND", 2),
] };
static ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET: Enum = Enum { values: &[
    ("KEY", 0),
    ("VERSION", 1),
    ("CREATE", 2),
    ("MOD", 3),
    ("VALUE", 4),
] };
pub(super) static ETCDSERVERPB__RANGE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "kvs", json_name: "kvs", kind: Kind::Message(&MVCCPB__KEY_VALUE), label: Label::Repeated },
    Field { number: 3, name: "more", json_name: "more", kind: Kind::Bool, label: Label::Single },
    Field { number: 4, name: "count", json_name: "count", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__RANGE_STREAM_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "range_response", json_name: "rangeResponse", kind: Kind::Message(&ETCDSERVERPB__RANGE_RESPONSE), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__REQUEST_OP: Message = Message { fields: &[
    Field { number: 1, name: "request_range", json_name: "requestRange", kind: Kind::Message(&ETCDSERVERPB__RANGE_REQUEST), label: Label::Oneof("request") },
    Field { number: 2, name: "request_put", json_name: "requestPut", kind: Kind::Message(&ETCDSERVERPB__PUT_REQUEST), label: Label::Oneof("request") },
    Field { number: 3, name: "request_delete_range", json_name: "requestDeleteRange", kind: Kind::Message(&ETCDSERVERPB__DELETE_RANGE_REQUEST), label: Label::Oneof("request") },
    Field { number: 4, name: "request_txn", json_name: "requestTxn", kind: Kind::Message(&ETCDSERVERPB__TXN_REQUEST), label: Label::Oneof("request") },
] };
pub(super) static ETCDSERVERPB__RESPONSE_HEADER: Message = Message { fields: &[
    Field { number: 1, name: "cluster_id", json_name: "clusterId", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "member_id", json_name: "memberId", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "raft_term", json_name: "raftTerm", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__RESPONSE_OP: Message = Message { fields: &[
    Field { number: 1, name: "response_range", json_name: "responseRange", kind: Kind::Message(&ETCDSERVERPB__RANGE_RESPONSE), label: Label::Oneof("response") },
    Field { number: 2, name: "response_put", json_name: "responsePut", kind: Kind::Message(&ETCDSERVERPB__PUT_RESPONSE), label: Label::Oneof("response") },
    Field { number: 3, name: "response_delete_range", json_name: "responseDeleteRange", kind: Kind::Message(&ETCDSERVERPB__DELETE_RANGE_RESPONSE), label: Label::Oneof("response") },
    Field { number: 4, name: "response_txn", json_name: "responseTxn", kind: Kind::Message(&ETCDSERVERPB__TXN_RESPONSE), label: Label::Oneof("response") },
] };
pub(super) static ETCDSERVERPB__SNAPSHOT_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__SNAPSHOT_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "remaining_bytes", json_name: "remainingBytes", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 3, name: "blob", json_name: "blob", kind: Kind::Bytes, label: Label::Single },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::String, label: Label::Single },
] };
pub(super) static ETCDSERVERPB__STATUS_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__STATUS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "dbSize", json_name: "dbSize", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "leader", json_name: "leader", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 5, name: "raftIndex", json_name: "raftIndex", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 6, name: "raftTerm", json_name: "raftTerm", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 7, name: "raftAppliedIndex", json_name: "raftAppliedIndex", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 8, name: "errors", json_name: "errors", kind: Kind::String, label: Label::Repeated },
    Field { number: 9, name: "dbSizeInUse", json_name: "dbSizeInUse", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 10, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, label: Label::Single },
    Field { number: 11, name: "storageVersion", json_name: "storageVersion", kind: Kind::String, label: Label::Single },
    Field { number: 12, name: "dbSizeQuota", json_name: "dbSizeQuota", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 13, name: "downgradeInfo", json_name: "downgradeInfo", kind: Kind::Message(&ETCDSERVERPB__DOWNGRADE_INFO), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__TXN_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "compare", json_name: "compare", kind: Kind::Message(&ETCDSERVERPB__COMPARE), label: Label::Repeated },
    Field { number: 2, name: "success", json_name: "success", kind: Kind::Message(&ETCDSERVERPB__REQUEST_OP), label: Label::Repeated },
    Field { number: 3, name: "failure", json_name: "failure", kind: Kind::Message(&ETCDSERVERPB__REQUEST_OP), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__TXN_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "succeeded", json_name: "succeeded", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "responses", json_name: "responses", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_OP), label: Label::Repeated },
] };
pub(super) static ETCDSERVERPB__WATCH_CANCEL_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "watch_id", json_name: "watchId", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static ETCDSERVERPB__WATCH_CREATE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "start_revision", json_name: "startRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "progress_notify", json_name: "progressNotify", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "filters", json_name: "filters", kind: Kind::Enum(&ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE), label: Label::Repeated },
    Field { number: 6, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, label: Label::Single },
    Field { number: 7, name: "watch_id", json_name: "watchId", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 8, name: "fragment", json_name: "fragment", kind: Kind::Bool, label: Label::Single },
] };
static ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE: Enum = Enum { values: &[
    ("NOPUT", 0),
    ("NODELETE", 1),
] };
pub(super) static ETCDSERVERPB__WATCH_PROGRESS_REQUEST: Message = Message { fields: &[
] };
pub(super) static ETCDSERVERPB__WATCH_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "create_request", json_name: "createRequest", kind: Kind::Message(&ETCDSERVERPB__WATCH_CREATE_REQUEST), label: Label::Oneof("request_union") },
    Field { number: 2, name: "cancel_request", json_name: "cancelRequest", kind: Kind::Message(&ETCDSERVERPB__WATCH_CANCEL_REQUEST), label: Label::Oneof("request_union") },
    Field { number: 3, name: "progress_request", json_name: "progressRequest", kind: Kind::Message(&ETCDSERVERPB__WATCH_PROGRESS_REQUEST), label: Label::Oneof("request_union") },
] };
pub(super) static ETCDSERVERPB__WATCH_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "watch_id", json_name: "watchId", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 3, name: "created", json_name: "created", kind: Kind::Bool, label: Label::Single },
    Field { number: 4, name: "canceled", json_name: "canceled", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "compact_revision", json_name: "compactRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 6, name: "cancel_reason", json_name: "cancelReason", kind: Kind::String, label: Label::Single },
    Field { number: 7, name: "fragment", json_name: "fragment", kind: Kind::Bool, label: Label::Single },
    Field { number: 11, name: "events", json_name: "events", kind: Kind::Message(&MVCCPB__EVENT), label: Label::Repeated },
] };
pub(super) static GRPC_HEALTH_V1__HEALTH_CHECK_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "service", json_name: "service", kind: Kind::String, label: Label::Single },
] };
pub(super) static GRPC_HEALTH_V1__HEALTH_CHECK_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "status", json_name: "status", kind: Kind::Enum(&GRPC_HEALTH_V1__HEALTH_CHECK_RESPONSE__SERVING_STATUS), label: Label::Single },
] };
static GRPC_HEALTH_V1__HEALTH_CHECK_RESPONSE__SERVING_STATUS: Enum = Enum { values: &[
    ("UNKNOWN", 0),
    ("SERVING", 1),
    ("NOT_SERVING", 2),
    ("SERVICE_UNKNOWN", 3),
] };
pub(super) static MVCCPB__EVENT: Message = Message { fields: &[
    Field { number: 1, name: "type", json_name: "type", kind: Kind::Enum(&MVCCPB__EVENT__EVENT_TYPE), label: Label::Single },
    Field { number: 2, name: "kv", json_name: "kv", kind: Kind::Message(&MVCCPB__KEY_VALUE), label: Label::Single },
    Field { number: 3, name: "prev_kv", json_name: "prevKv", kind: Kind::Message(&MVCCPB__KEY_VALUE), label: Label::Single },
] };
static MVCCPB__EVENT__EVENT_TYPE: Enum = Enum { values: &[
    ("PUT", 0),
    ("DELETE", 1),
] };
pub(super) static MVCCPB__KEY_VALUE: Message = Message { fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "create_revision", json_name: "createRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 3, name: "mod_revision", json_name: "modRevision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 5, name: "value", json_name: "value", kind: Kind::Bytes, label: Label::Single },
    Field { number: 6, name: "lease", json_name: "lease", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__ACCESS_DIFFERENCE: Message = Message { fields: &[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "is_role", json_name: "isRole", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "grant", json_name: "grant", kind: Kind::Message(&QUORATE_SHARDS__GRANT), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__ACCESS_HOLDER: Message = Message { fields: &[
    Field { number: 1, name: "is_role", json_name: "isRole", kind: Kind::Bool, label: Label::Single },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "grants", json_name: "grants", kind: Kind::Message(&QUORATE_SHARDS__GRANT), label: Label::Repeated },
    Field { number: 4, name: "source", json_name: "source", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__ADD_DATA_NODE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "peer_urls", json_name: "peerUrls", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__ADD_DATA_NODE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__ADOPT_BEHAVIOURS_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "names", json_name: "names", kind: Kind::String, label: Label::Repeated },
    Field { number: 2, name: "all", json_name: "all", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__ADOPT_BEHAVIOURS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "names", json_name: "names", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__API_PORT: Message = Message { fields: &[
    Field { number: 1, name: "member", json_name: "member", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "member_name", json_name: "memberName", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "broker", json_name: "broker", kind: Kind::Integer(Integer::I32), label: Label::Single },
    Field { number: 4, name: "host", json_name: "host", kind: Kind::String, label: Label::Single },
    Field { number: 5, name: "port", json_name: "port", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 6, name: "has_tls", json_name: "hasTls", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__APPLY_ACCESS_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "holders", json_name: "holders", kind: Kind::Message(&QUORATE_SHARDS__ACCESS_HOLDER), label: Label::Repeated },
    Field { number: 2, name: "digest", json_name: "digest", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__APPLY_ACCESS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "differences", json_name: "differences", kind: Kind::Message(&QUORATE_SHARDS__ACCESS_DIFFERENCE), label: Label::Repeated },
    Field { number: 2, name: "digest", json_name: "digest", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 3, name: "notes", json_name: "notes", kind: Kind::String, label: Label::Repeated },
    Field { number: 4, name: "users_without_password", json_name: "usersWithoutPassword", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__ARCHIVE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "check", json_name: "check", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__ARCHIVE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "is_on", json_name: "isOn", kind: Kind::Bool, label: Label::Single },
    Field { number: 2, name: "url", json_name: "url", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "retention_ms", json_name: "retentionMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 4, name: "interval_ms", json_name: "intervalMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 5, name: "is_encrypted", json_name: "isEncrypted", kind: Kind::Bool, label: Label::Single },
    Field { number: 6, name: "recipients", json_name: "recipients", kind: Kind::String, label: Label::Repeated },
    Field { number: 7, name: "excluded", json_name: "excluded", kind: Kind::String, label: Label::Repeated },
    Field { number: 8, name: "newest", json_name: "newest", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 9, name: "newest_start_ms", json_name: "newestStartMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 10, name: "newest_end_ms", json_name: "newestEndMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 11, name: "oldest_ms", json_name: "oldestMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 12, name: "age_ms", json_name: "ageMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 13, name: "is_late", json_name: "isLate", kind: Kind::Bool, label: Label::Single },
    Field { number: 14, name: "gap_start_ms", json_name: "gapStartMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 15, name: "gap_end_ms", json_name: "gapEndMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 16, name: "pending_bases", json_name: "pendingBases", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 17, name: "uploaded_bytes", json_name: "uploadedBytes", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 18, name: "error", json_name: "error", kind: Kind::String, label: Label::Single },
    Field { number: 19, name: "warnings", json_name: "warnings", kind: Kind::String, label: Label::Repeated },
    Field { number: 20, name: "timeline", json_name: "timeline", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 21, name: "has_diverged", json_name: "hasDiverged", kind: Kind::Bool, label: Label::Single },
    Field { number: 22, name: "check_error", json_name: "checkError", kind: Kind::String, label: Label::Single },
    Field { number: 23, name: "thin_after_ms", json_name: "thinAfterMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 24, name: "thin_to_ms", json_name: "thinToMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 26, name: "is_pruned_externally", json_name: "isPrunedExternally", kind: Kind::Bool, label: Label::Single },
    Field { number: 27, name: "fence", json_name: "fence", kind: Kind::Message(&QUORATE_SHARDS__FENCE), label: Label::Single },
    Field { number: 28, name: "standby", json_name: "standby", kind: Kind::Message(&QUORATE_SHARDS__STANDBY_STATE), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__BEHAVIOURS_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__BEHAVIOURS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "changes", json_name: "changes", kind: Kind::Message(&QUORATE_SHARDS__BEHAVIOUR_CHANGE), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__BEHAVIOUR_CHANGE: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "summary", json_name: "summary", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "is_adopted", json_name: "isAdopted", kind: Kind::Bool, label: Label::Single },
    Field { number: 4, name: "needs_restart", json_name: "needsRestart", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "awaits_restart", json_name: "awaitsRestart", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CATALOG_RECORD: Message = Message { fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CHANGE_ROLE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "action", json_name: "action", kind: Kind::Enum(&QUORATE_SHARDS__USER_ACTION), label: Label::Single },
    Field { number: 3, name: "grants", json_name: "grants", kind: Kind::Message(&QUORATE_SHARDS__GRANT), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__CHANGE_USER_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "action", json_name: "action", kind: Kind::Enum(&QUORATE_SHARDS__USER_ACTION), label: Label::Single },
    Field { number: 3, name: "grants", json_name: "grants", kind: Kind::Message(&QUORATE_SHARDS__GRANT), label: Label::Repeated },
    Field { number: 4, name: "password", json_name: "password", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CHANGE_USER_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "notes", json_name: "notes", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__CHECKUP: Message = Message { fields: &[
    Field { number: 1, name: "findings", json_name: "findings", kind: Kind::Message(&QUORATE_SHARDS__FINDING), label: Label::Repeated },
    Field { number: 2, name: "connected", json_name: "connected", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__CHECK_USER_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "kind", json_name: "kind", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "words", json_name: "words", kind: Kind::String, label: Label::Repeated },
    Field { number: 4, name: "host", json_name: "host", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CHECK_USER_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "is_allowed", json_name: "isAllowed", kind: Kind::Bool, label: Label::Single },
    Field { number: 2, name: "grants", json_name: "grants", kind: Kind::Message(&QUORATE_SHARDS__GRANT), label: Label::Repeated },
    Field { number: 3, name: "reason", json_name: "reason", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CLIENT_QUOTA: Message = Message { fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "client_id", json_name: "clientId", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "kind", json_name: "kind", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "per_second", json_name: "perSecond", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CONFIGURE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "replicas", json_name: "replicas", kind: Kind::Integer(Integer::U32), label: Label::Oneof("change") },
    Field { number: 2, name: "is_balancing", json_name: "isBalancing", kind: Kind::Bool, label: Label::Oneof("change") },
    Field { number: 3, name: "split_bytes", json_name: "splitBytes", kind: Kind::Integer(Integer::U64), label: Label::Oneof("change") },
    Field { number: 4, name: "drain", json_name: "drain", kind: Kind::Integer(Integer::U64), label: Label::Oneof("change") },
    Field { number: 5, name: "undrain", json_name: "undrain", kind: Kind::Integer(Integer::U64), label: Label::Oneof("change") },
    Field { number: 6, name: "unpin", json_name: "unpin", kind: Kind::Integer(Integer::U32), label: Label::Oneof("change") },
    Field { number: 17, name: "split_load", json_name: "splitLoad", kind: Kind::Integer(Integer::U32), label: Label::Oneof("change") },
    Field { number: 18, name: "move_bytes_per_second", json_name: "moveBytesPerSecond", kind: Kind::Integer(Integer::U64), label: Label::Oneof("change") },
    Field { number: 19, name: "merge_after_seconds", json_name: "mergeAfterSeconds", kind: Kind::Integer(Integer::U32), label: Label::Oneof("change") },
    Field { number: 20, name: "merge", json_name: "merge", kind: Kind::Integer(Integer::U32), label: Label::Oneof("change") },
    Field { number: 21, name: "cancel", json_name: "cancel", kind: Kind::Integer(Integer::U32), label: Label::Oneof("change") },
    Field { number: 22, name: "move_to_loop", json_name: "moveToLoop", kind: Kind::Message(&QUORATE_SHARDS__LOOP_MOVE), label: Label::Oneof("change") },
] };
pub(super) static QUORATE_SHARDS__CONFIGURE_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__CONNECTIONS_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CONNECTIONS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "member", json_name: "member", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "connections", json_name: "connections", kind: Kind::Message(&QUORATE_SHARDS__OPEN_CONNECTION), label: Label::Repeated },
    Field { number: 3, name: "omitted", json_name: "omitted", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 4, name: "is_known", json_name: "isKnown", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CREATE_FEED_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "topic", json_name: "topic", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "keyspace", json_name: "keyspace", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "prefix", json_name: "prefix", kind: Kind::Bytes, label: Label::Single },
    Field { number: 4, name: "has_contents", json_name: "hasContents", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "partitions", json_name: "partitions", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 6, name: "backlog_max", json_name: "backlogMax", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CREATE_FEED_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CREATE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "shards", json_name: "shards", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "replicas", json_name: "replicas", kind: Kind::Integer(Integer::U32), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__CREATE_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__DELETE_FEED_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "topic", json_name: "topic", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__DELETE_FEED_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__DESCRIBE_ROLE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__DESCRIBE_ROLE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "grants", json_name: "grants", kind: Kind::Message(&QUORATE_SHARDS__GRANT), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__DESCRIBE_USER_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "lists_separate_users", json_name: "listsSeparateUsers", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__DESCRIBE_USER_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "grants", json_name: "grants", kind: Kind::Message(&QUORATE_SHARDS__GRANT), label: Label::Repeated },
    Field { number: 2, name: "is_cluster_user", json_name: "isClusterUser", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "has_other_records", json_name: "hasOtherRecords", kind: Kind::Bool, label: Label::Single },
    Field { number: 4, name: "has_separate_password", json_name: "hasSeparatePassword", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "has_level", json_name: "hasLevel", kind: Kind::Bool, label: Label::Single },
    Field { number: 6, name: "separate_users", json_name: "separateUsers", kind: Kind::String, label: Label::Repeated },
    Field { number: 7, name: "effective_rights", json_name: "effectiveRights", kind: Kind::Message(&QUORATE_SHARDS__GRANT), label: Label::Repeated },
    Field { number: 8, name: "has_old_password", json_name: "hasOldPassword", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__EXPORT_ACCESS_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__EXPORT_ACCESS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "holders", json_name: "holders", kind: Kind::Message(&QUORATE_SHARDS__ACCESS_HOLDER), label: Label::Repeated },
    Field { number: 2, name: "kept", json_name: "kept", kind: Kind::Message(&QUORATE_SHARDS__ACCESS_DIFFERENCE), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__FEED: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "topic", json_name: "topic", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "keyspace", json_name: "keyspace", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "prefix", json_name: "prefix", kind: Kind::Bytes, label: Label::Single },
    Field { number: 5, name: "has_contents", json_name: "hasContents", kind: Kind::Bool, label: Label::Single },
    Field { number: 6, name: "partitions", json_name: "partitions", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 7, name: "state", json_name: "state", kind: Kind::String, label: Label::Single },
    Field { number: 8, name: "lag", json_name: "lag", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 9, name: "backlog", json_name: "backlog", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 10, name: "backlog_max", json_name: "backlogMax", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 11, name: "error", json_name: "error", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__FEEDS_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "topic", json_name: "topic", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__FEEDS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "feeds", json_name: "feeds", kind: Kind::Message(&QUORATE_SHARDS__FEED), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__FENCE: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "standby", json_name: "standby", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "point", json_name: "point", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 4, name: "complete_until_ms", json_name: "completeUntilMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 5, name: "own_name", json_name: "ownName", kind: Kind::String, label: Label::Single },
    Field { number: 6, name: "unreplicated", json_name: "unreplicated", kind: Kind::String, label: Label::Repeated },
    Field { number: 7, name: "knows_unreplicated", json_name: "knowsUnreplicated", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__FINDING: Message = Message { fields: &[
    Field { number: 1, name: "kind", json_name: "kind", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "is_error", json_name: "isError", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "members", json_name: "members", kind: Kind::String, label: Label::Repeated },
    Field { number: 4, name: "problem", json_name: "problem", kind: Kind::String, label: Label::Single },
    Field { number: 5, name: "fix", json_name: "fix", kind: Kind::String, label: Label::Single },
    Field { number: 6, name: "details", json_name: "details", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__GIVE_UP_MEMBER_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__GIVE_UP_MEMBER_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__GRANT: Message = Message { fields: &[
    Field { number: 1, name: "kind", json_name: "kind", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "rights", json_name: "rights", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "source", json_name: "source", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__HEALTH_REQUEST: Message = Message { fields: &[
    Field { number: 11, name: "wants_settling", json_name: "wantsSettling", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__HEALTH_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "keyspaces", json_name: "keyspaces", kind: Kind::Message(&QUORATE_SHARDS__KEYSPACE_HEALTH), label: Label::Repeated },
    Field { number: 12, name: "settling", json_name: "settling", kind: Kind::Message(&QUORATE_SHARDS__SETTLING), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__KEYSPACE: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "kind", json_name: "kind", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "replicas", json_name: "replicas", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 4, name: "shards", json_name: "shards", kind: Kind::Integer(Integer::U32), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__KEYSPACE_HEALTH: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "shards", json_name: "shards", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 3, name: "unavailable", json_name: "unavailable", kind: Kind::Message(&QUORATE_SHARDS__SHARD_HEALTH), label: Label::Repeated },
    Field { number: 4, name: "under_replicated", json_name: "underReplicated", kind: Kind::Message(&QUORATE_SHARDS__SHARD_HEALTH), label: Label::Repeated },
    Field { number: 26, name: "emptied", json_name: "emptied", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__LIST_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__LIST_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "shards", json_name: "shards", kind: Kind::Message(&QUORATE_SHARDS__SHARD), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__LOG_POINT: Message = Message { fields: &[
    Field { number: 1, name: "group", json_name: "group", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "index", json_name: "index", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 3, name: "is_leader", json_name: "isLeader", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__LOOP_MOVE: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "data_loop", json_name: "dataLoop", kind: Kind::Integer(Integer::U32), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__MOVE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "from", json_name: "from", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 3, name: "to", json_name: "to", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__MOVE_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__NODE: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "zone", json_name: "zone", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "is_learner", json_name: "isLearner", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "is_data_node", json_name: "isDataNode", kind: Kind::Bool, label: Label::Single },
    Field { number: 6, name: "replicas", json_name: "replicas", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 7, name: "bytes", json_name: "bytes", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 18, name: "load", json_name: "load", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__OPENING: Message = Message { fields: &[
    Field { number: 1, name: "kind", json_name: "kind", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "risk", json_name: "risk", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "fix", json_name: "fix", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "addresses", json_name: "addresses", kind: Kind::String, label: Label::Repeated },
    Field { number: 5, name: "is_local", json_name: "isLocal", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__OPENINGS_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__OPENINGS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "openings", json_name: "openings", kind: Kind::Message(&QUORATE_SHARDS__OPENING), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__OPEN_CONNECTION: Message = Message { fields: &[
    Field { number: 1, name: "api", json_name: "api", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "address", json_name: "address", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "credential", json_name: "credential", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "credential_id", json_name: "credentialId", kind: Kind::String, label: Label::Single },
    Field { number: 5, name: "age_seconds", json_name: "ageSeconds", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__PARTITION: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "keyspace", json_name: "keyspace", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "number", json_name: "number", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 4, name: "leader", json_name: "leader", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 5, name: "members", json_name: "members", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 6, name: "leaving", json_name: "leaving", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 7, name: "is_moving", json_name: "isMoving", kind: Kind::Bool, label: Label::Single },
    Field { number: 8, name: "is_pinned", json_name: "isPinned", kind: Kind::Bool, label: Label::Single },
    Field { number: 9, name: "preferred_leader", json_name: "preferredLeader", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__PARTITIONS_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__PARTITIONS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "partitions", json_name: "partitions", kind: Kind::Message(&QUORATE_SHARDS__PARTITION), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__PLACEMENT_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__PLACEMENT_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "replicas", json_name: "replicas", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "is_balancing", json_name: "isBalancing", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "split_bytes", json_name: "splitBytes", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 4, name: "draining", json_name: "draining", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 15, name: "split_load", json_name: "splitLoad", kind: Kind::Integer(Integer::U32), label: Label::Oneof("_split_load") },
    Field { number: 16, name: "move_bytes_per_second", json_name: "moveBytesPerSecond", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 17, name: "merge_after_seconds", json_name: "mergeAfterSeconds", kind: Kind::Integer(Integer::U32), label: Label::Oneof("_merge_after_seconds") },
] };
pub(super) static QUORATE_SHARDS__PURGE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "points", json_name: "points", kind: Kind::Message(&QUORATE_SHARDS__LOG_POINT), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__PURGE_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "points", json_name: "points", kind: Kind::Message(&QUORATE_SHARDS__LOG_POINT), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__QUOTAS_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__QUOTAS_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "quotas", json_name: "quotas", kind: Kind::Message(&QUORATE_SHARDS__CLIENT_QUOTA), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__RANGE: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "start", json_name: "start", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "end", json_name: "end", kind: Kind::Bytes, label: Label::Single },
    Field { number: 4, name: "are_keys_hidden", json_name: "areKeysHidden", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "leader", json_name: "leader", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 6, name: "members", json_name: "members", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 7, name: "leaving", json_name: "leaving", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 8, name: "keys", json_name: "keys", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 9, name: "bytes", json_name: "bytes", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 10, name: "is_beginning", json_name: "isBeginning", kind: Kind::Bool, label: Label::Single },
    Field { number: 11, name: "is_moving", json_name: "isMoving", kind: Kind::Bool, label: Label::Single },
    Field { number: 12, name: "is_pinned", json_name: "isPinned", kind: Kind::Bool, label: Label::Single },
    Field { number: 13, name: "preferred_leader", json_name: "preferredLeader", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 24, name: "load", json_name: "load", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 25, name: "is_split_off_automatically", json_name: "isSplitOffAutomatically", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__RANGES_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__RANGES_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "ranges", json_name: "ranges", kind: Kind::Message(&QUORATE_SHARDS__RANGE), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__RANGE_RECOVERY: Message = Message { fields: &[
    Field { number: 1, name: "start", json_name: "start", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "end", json_name: "end", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "last_commit", json_name: "lastCommit", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__RECOVERY_CONCERN: Message = Message { fields: &[
    Field { number: 1, name: "kind", json_name: "kind", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "text", json_name: "text", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "shards", json_name: "shards", kind: Kind::Integer(Integer::U32), label: Label::Repeated },
    Field { number: 4, name: "places", json_name: "places", kind: Kind::String, label: Label::Repeated },
    Field { number: 5, name: "keys", json_name: "keys", kind: Kind::Bytes, label: Label::Repeated },
    Field { number: 6, name: "transaction", json_name: "transaction", kind: Kind::String, label: Label::Oneof("_transaction") },
    Field { number: 7, name: "first_offset", json_name: "firstOffset", kind: Kind::Integer(Integer::I64), label: Label::Oneof("_first_offset") },
    Field { number: 8, name: "is_cut", json_name: "isCut", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__RECOVERY_REPORT: Message = Message { fields: &[
    Field { number: 1, name: "shards", json_name: "shards", kind: Kind::Message(&QUORATE_SHARDS__SHARD_RECOVERY), label: Label::Repeated },
    Field { number: 2, name: "is_balancing", json_name: "isBalancing", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "concerns", json_name: "concerns", kind: Kind::Message(&QUORATE_SHARDS__RECOVERY_CONCERN), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__RECOVER_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "ids", json_name: "ids", kind: Kind::Integer(Integer::U32), label: Label::Repeated },
    Field { number: 2, name: "all", json_name: "all", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "confirm", json_name: "confirm", kind: Kind::Bool, label: Label::Single },
    Field { number: 4, name: "allow_empty", json_name: "allowEmpty", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__RECOVER_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "shards", json_name: "shards", kind: Kind::Message(&QUORATE_SHARDS__SHARD_RECOVERY), label: Label::Repeated },
    Field { number: 2, name: "is_balancing", json_name: "isBalancing", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__RELEASE_TIME_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__RELEASE_TIME_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "was_held", json_name: "wasHeld", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__REVOKED_CERTIFICATE: Message = Message { fields: &[
    Field { number: 1, name: "serial", json_name: "serial", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "issuer", json_name: "issuer", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "expires_ms", json_name: "expiresMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 5, name: "revoked_ms", json_name: "revokedMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__REVOKED_CERTIFICATES_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__REVOKED_CERTIFICATES_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "certificates", json_name: "certificates", kind: Kind::Message(&QUORATE_SHARDS__REVOKED_CERTIFICATE), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__REVOKE_CERTIFICATES_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "certificates", json_name: "certificates", kind: Kind::Message(&QUORATE_SHARDS__REVOKED_CERTIFICATE), label: Label::Repeated },
    Field { number: 2, name: "undo", json_name: "undo", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__REVOKE_CERTIFICATES_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "down", json_name: "down", kind: Kind::String, label: Label::Repeated },
    Field { number: 2, name: "unconfirmed", json_name: "unconfirmed", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__ROTATE_TOKEN_KEY_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__ROTATE_TOKEN_KEY_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__SERVICES_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "after", json_name: "after", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "revision", json_name: "revision", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SERVICES_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "records", json_name: "records", kind: Kind::Message(&QUORATE_SHARDS__CATALOG_RECORD), label: Label::Repeated },
    Field { number: 2, name: "revision", json_name: "revision", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 3, name: "has_more", json_name: "hasMore", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SETTLING: Message = Message { fields: &[
    Field { number: 1, name: "pending", json_name: "pending", kind: Kind::String, label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__SET_ARCHIVE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "stop", json_name: "stop", kind: Kind::Bool, label: Label::Single },
    Field { number: 2, name: "url", json_name: "url", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "retention_ms", json_name: "retentionMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 4, name: "interval_ms", json_name: "intervalMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 5, name: "recipients", json_name: "recipients", kind: Kind::String, label: Label::Repeated },
    Field { number: 6, name: "no_encryption", json_name: "noEncryption", kind: Kind::Bool, label: Label::Single },
    Field { number: 7, name: "excluded", json_name: "excluded", kind: Kind::String, label: Label::Repeated },
    Field { number: 8, name: "new_timeline", json_name: "newTimeline", kind: Kind::Bool, label: Label::Single },
    Field { number: 9, name: "rebase", json_name: "rebase", kind: Kind::Bool, label: Label::Single },
    Field { number: 11, name: "thin_after_ms", json_name: "thinAfterMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 12, name: "thin_to_ms", json_name: "thinToMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 13, name: "no_thinning", json_name: "noThinning", kind: Kind::Bool, label: Label::Single },
    Field { number: 14, name: "pruning", json_name: "pruning", kind: Kind::String, label: Label::Single },
    Field { number: 15, name: "switch_to", json_name: "switchTo", kind: Kind::String, label: Label::Single },
    Field { number: 16, name: "release_fence", json_name: "releaseFence", kind: Kind::Message(&QUORATE_SHARDS__FENCE), label: Label::Single },
    Field { number: 17, name: "own_name", json_name: "ownName", kind: Kind::String, label: Label::Single },
    Field { number: 18, name: "followed_owner", json_name: "followedOwner", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 19, name: "followed_timeline", json_name: "followedTimeline", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SET_QUOTA_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "requests_per_second", json_name: "requestsPerSecond", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 3, name: "bytes_per_second", json_name: "bytesPerSecond", kind: Kind::Integer(Integer::U64), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SET_QUOTA_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__SET_REPLICAS_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "keyspace", json_name: "keyspace", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "replicas", json_name: "replicas", kind: Kind::Integer(Integer::U32), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SET_REPLICAS_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__SHARD: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "first_slot", json_name: "firstSlot", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 3, name: "last_slot", json_name: "lastSlot", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 4, name: "leader", json_name: "leader", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 5, name: "members", json_name: "members", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 6, name: "keys", json_name: "keys", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 7, name: "bytes", json_name: "bytes", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 8, name: "commands", json_name: "commands", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 9, name: "is_being_split", json_name: "isBeingSplit", kind: Kind::Bool, label: Label::Single },
    Field { number: 10, name: "is_moving", json_name: "isMoving", kind: Kind::Bool, label: Label::Single },
    Field { number: 11, name: "is_pinned", json_name: "isPinned", kind: Kind::Bool, label: Label::Single },
    Field { number: 12, name: "preferred_leader", json_name: "preferredLeader", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 13, name: "leaving", json_name: "leaving", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 14, name: "is_catching_up", json_name: "isCatchingUp", kind: Kind::Bool, label: Label::Single },
    Field { number: 25, name: "load", json_name: "load", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 26, name: "is_split_off_automatically", json_name: "isSplitOffAutomatically", kind: Kind::Bool, label: Label::Single },
    Field { number: 35, name: "is_being_merged", json_name: "isBeingMerged", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SHARD_HEALTH: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "working_replicas", json_name: "workingReplicas", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 3, name: "wanted_replicas", json_name: "wantedReplicas", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 4, name: "missing", json_name: "missing", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 5, name: "without_kafka", json_name: "withoutKafka", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
] };
pub(super) static QUORATE_SHARDS__SHARD_RECOVERY: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "keyspace", json_name: "keyspace", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "slots", json_name: "slots", kind: Kind::String, label: Label::Single },
    Field { number: 4, name: "lost", json_name: "lost", kind: Kind::Integer(Integer::U64), label: Label::Repeated },
    Field { number: 5, name: "refusal", json_name: "refusal", kind: Kind::String, label: Label::Single },
    Field { number: 6, name: "new_id", json_name: "newId", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 7, name: "member", json_name: "member", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 8, name: "is_empty", json_name: "isEmpty", kind: Kind::Bool, label: Label::Single },
    Field { number: 9, name: "keys", json_name: "keys", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 10, name: "unapplied_entries", json_name: "unappliedEntries", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 11, name: "prepared_transactions", json_name: "preparedTransactions", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 12, name: "last_token", json_name: "lastToken", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 13, name: "range", json_name: "range", kind: Kind::Message(&QUORATE_SHARDS__RANGE_RECOVERY), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SPLIT_RANGE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SPLIT_RANGE_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__SPLIT_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 2, name: "at", json_name: "at", kind: Kind::Integer(Integer::U32), label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__SPLIT_RESPONSE: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__STANDBY_STATE: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "url", json_name: "url", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "timeline", json_name: "timeline", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 4, name: "point", json_name: "point", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 5, name: "complete_until_ms", json_name: "completeUntilMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 6, name: "lag_ms", json_name: "lagMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 7, name: "delay_ms", json_name: "delayMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 8, name: "interval_ms", json_name: "intervalMs", kind: Kind::Integer(Integer::U64), label: Label::Single },
    Field { number: 9, name: "is_late", json_name: "isLate", kind: Kind::Bool, label: Label::Single },
    Field { number: 10, name: "error", json_name: "error", kind: Kind::String, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__TOPOLOGY_REQUEST: Message = Message { fields: &[
] };
pub(super) static QUORATE_SHARDS__TOPOLOGY_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "nodes", json_name: "nodes", kind: Kind::Message(&QUORATE_SHARDS__NODE), label: Label::Repeated },
    Field { number: 2, name: "keyspaces", json_name: "keyspaces", kind: Kind::Message(&QUORATE_SHARDS__KEYSPACE), label: Label::Repeated },
    Field { number: 3, name: "risks", json_name: "risks", kind: Kind::Message(&QUORATE_SHARDS__ZONE_RISK), label: Label::Repeated },
] };
static QUORATE_SHARDS__USER_ACTION: Enum = Enum { values: &[
    ("NO_ACTION", 0),
    ("GRANT", 1),
    ("REVOKE", 2),
    ("REVOKE_ALL", 3),
    ("DELETE", 4),
    ("SET_SEPARATE_PASSWORD", 5),
    ("KEEP_OLD_PASSWORD", 6),
    ("DROP_OLD_PASSWORD", 7),
] };
pub(super) static QUORATE_SHARDS__VERSION_REQUEST: Message = Message { fields: &[
    Field { number: 10, name: "ports_of", json_name: "portsOf", kind: Kind::String, label: Label::Single },
    Field { number: 20, name: "wants_checkup", json_name: "wantsCheckup", kind: Kind::Bool, label: Label::Single },
    Field { number: 21, name: "wants_bundle_part", json_name: "wantsBundlePart", kind: Kind::Bool, label: Label::Single },
] };
pub(super) static QUORATE_SHARDS__VERSION_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "number", json_name: "number", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "commit", json_name: "commit", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "feature_level_known", json_name: "featureLevelKnown", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 4, name: "has_lab", json_name: "hasLab", kind: Kind::Bool, label: Label::Single },
    Field { number: 5, name: "event_loops", json_name: "eventLoops", kind: Kind::Integer(Integer::U32), label: Label::Single },
    Field { number: 6, name: "feature_level", json_name: "featureLevel", kind: Kind::Integer(Integer::U32), label: Label::Oneof("_feature_level") },
    Field { number: 7, name: "holds_level", json_name: "holdsLevel", kind: Kind::Bool, label: Label::Single },
    Field { number: 10, name: "ports", json_name: "ports", kind: Kind::Message(&QUORATE_SHARDS__API_PORT), label: Label::Repeated },
    Field { number: 20, name: "checkup", json_name: "checkup", kind: Kind::Message(&QUORATE_SHARDS__CHECKUP), label: Label::Single },
    Field { number: 21, name: "bundle_part", json_name: "bundlePart", kind: Kind::String, label: Label::Single },
    Field { number: 31, name: "held_time_ms", json_name: "heldTimeMs", kind: Kind::Integer(Integer::U64), label: Label::Oneof("_held_time_ms") },
] };
pub(super) static QUORATE_SHARDS__ZONE_RISK: Message = Message { fields: &[
    Field { number: 1, name: "zone", json_name: "zone", kind: Kind::String, label: Label::Single },
    Field { number: 2, name: "stops_cluster", json_name: "stopsCluster", kind: Kind::Bool, label: Label::Single },
    Field { number: 3, name: "shards", json_name: "shards", kind: Kind::Integer(Integer::U32), label: Label::Repeated },
] };
pub(super) static QUORATE__SAVE_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "salvage", json_name: "salvage", kind: Kind::Bool, label: Label::Single },
    Field { number: 2, name: "redis_user", json_name: "redisUser", kind: Kind::String, label: Label::Single },
    Field { number: 3, name: "redis_password", json_name: "redisPassword", kind: Kind::String, label: Label::Single },
] };
pub(super) static V3ELECTIONPB__CAMPAIGN_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "lease", json_name: "lease", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 3, name: "value", json_name: "value", kind: Kind::Bytes, label: Label::Single },
] };
pub(super) static V3ELECTIONPB__CAMPAIGN_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB__LEADER_KEY), label: Label::Single },
] };
pub(super) static V3ELECTIONPB__LEADER_KEY: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
    Field { number: 3, name: "rev", json_name: "rev", kind: Kind::Integer(Integer::I64), label: Label::Single },
    Field { number: 4, name: "lease", json_name: "lease", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static V3ELECTIONPB__LEADER_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, label: Label::Single },
] };
pub(super) static V3ELECTIONPB__LEADER_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "kv", json_name: "kv", kind: Kind::Message(&MVCCPB__KEY_VALUE), label: Label::Single },
] };
pub(super) static V3ELECTIONPB__PROCLAIM_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB__LEADER_KEY), label: Label::Single },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, label: Label::Single },
] };
pub(super) static V3ELECTIONPB__PROCLAIM_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static V3ELECTIONPB__RESIGN_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB__LEADER_KEY), label: Label::Single },
] };
pub(super) static V3ELECTIONPB__RESIGN_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
pub(super) static V3LOCKPB__LOCK_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, label: Label::Single },
    Field { number: 2, name: "lease", json_name: "lease", kind: Kind::Integer(Integer::I64), label: Label::Single },
] };
pub(super) static V3LOCKPB__LOCK_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
] };
pub(super) static V3LOCKPB__UNLOCK_REQUEST: Message = Message { fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, label: Label::Single },
] };
pub(super) static V3LOCKPB__UNLOCK_RESPONSE: Message = Message { fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB__RESPONSE_HEADER), label: Label::Single },
] };
