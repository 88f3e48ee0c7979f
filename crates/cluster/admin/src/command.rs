//! The commands of operators: their names and access rules. `shards.proto` defines the messages.
//!
//! The gRPC service of the port serves every command of [`Command::ALL`], so a new command needs no change there. Its handler
//! and its audit subject are in `quorate-admin-service`.

use bytes::Bytes;
use prost::Message;
use quorate_admin_proto::shards as wire;
use quorate_duties::BoxFuture;
use quorate_frontend::access::{OpenTo, RedisNeed};
use quorate_frontend::node_client::NodeClient;
use quorate_multiraft::directory::SLOT_KEYSPACE;
use quorate_root::error::Error as NodeError;

use crate::endpoints::Endpoints;

/// An administration command. It takes one message and returns one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Lists the shards of the Redis keyspace.
    ShardList,
    /// Creates the Redis keyspace.
    KeyspaceCreate,
    /// Splits a shard of the Redis keyspace.
    ShardSplit,
    /// Moves a replica to another node.
    ReplicaMove,
    /// Reads the balancer's settings.
    Placement,
    /// Changes the balancer's settings.
    PlacementChange,
    /// Lists the shards of the etcd keyspace.
    RangeList,
    /// Splits a shard of the etcd keyspace.
    RangeSplit,
    /// Lists the members with their zones, and the keyspaces.
    Topology,
    /// Lists what the node leaves open.
    Openings,
    /// Sets the replica count of one keyspace.
    ReplicasSet,
    /// Adds a data node.
    DataNodeAdd,
    /// Names the unavailable and the under-replicated shards.
    Health,
    /// Lets shards that have lost their majority go on.
    ShardRecover,
    /// Creates a change feed.
    FeedCreate,
    /// Starts a change feed again, from a new copy of its keys.
    FeedRestart,
    /// Lists the change feeds.
    FeedList,
    /// Deletes a change feed.
    FeedDelete,
    /// Lists the partitions of topics, and their coordinators.
    PartitionList,
    /// Removes a member that may have the last copy of keys that are in no shard.
    MemberGiveUp,
    /// Reads the node's version.
    Version,
    /// Ends the hold of the feature level, and raises the level.
    UpgradeFinalize,
    /// Replaces the quota of a user.
    QuotaSet,
    /// Lists the quotas of clients.
    QuotaList,
    /// Starts, changes or stops the continuous backup.
    ArchiveSet,
    /// Reads the state of the continuous backup.
    ArchiveStatus,
    /// Changes one user on all APIs.
    UserChange,
    /// Lists a user's rights on all APIs.
    UserDescribe,
    /// Says whether a user's request would be allowed.
    UserCheck,
    /// Changes one role on all APIs.
    RoleChange,
    /// Lists a role's grants on all APIs.
    RoleDescribe,
    /// Makes users, roles and grants equal to a list.
    AccessApply,
    /// Lists all users, roles and grants.
    AccessExport,
    /// Lists a user's open connections on one node.
    ConnectionList,
    /// Lists the registry's instances and checks.
    ServiceList,
    /// Replaces the key that signs tokens.
    TokenKeyRotate,
    /// Revokes certificates, or takes that back.
    CertificateRevoke,
    /// Lists the revoked certificates.
    CertificateList,
    /// Ends the hold of time of a restored cluster.
    TimeRelease,
    /// Removes the bytes of deleted data from the node's files.
    Purge,
    /// Lists the changes of behaviour that an upgrade leaves to the operator.
    BehaviourList,
    /// Adopts such changes.
    BehaviourAdopt,
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The request does not parse. Nothing has happened.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    /// The node returned an error.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The request is wrong. Nothing has happened.
    #[error("{0}")]
    Invalid(String),
    /// The cluster's state does not permit the command. Nothing has happened.
    #[error("{0}")]
    Refused(String),
    /// The thing that the command removes does not exist. Nothing has happened.
    #[error("{0}")]
    Missing(String),
    /// The user lacks a permission.
    #[error("{0}")]
    Denied(String),
}

/// One request of a user that has met [`Command::open_to`].
#[derive(Debug)]
pub struct CommandCall<'a> {
    /// The command.
    pub command: Command,
    /// The encoded request.
    pub message: Bytes,
    /// The node's health and keyspaces.
    pub endpoints: &'a Endpoints,
    /// Calls the node as the request's user.
    pub node: &'a NodeClient,
    /// The Redis user that has met [`Command::redis_need`].
    pub redis_user: Option<&'a str>,
}

/// A command in flight. Its result is the encoded response.
pub type Executing<'a> = BoxFuture<'a, Result<Vec<u8>, CommandError>>;

impl Command {
    /// The protobuf service that declares the commands.
    pub const SERVICE: &str = "quorate.shards.Shards";

    /// All commands, in the order of their discriminants.
    pub const ALL: &[Command] = &[
        Command::ShardList,
        Command::KeyspaceCreate,
        Command::ShardSplit,
        Command::ReplicaMove,
        Command::Placement,
        Command::PlacementChange,
        Command::RangeList,
        Command::RangeSplit,
        Command::Topology,
        Command::Openings,
        Command::ReplicasSet,
        Command::DataNodeAdd,
        Command::Health,
        Command::ShardRecover,
        Command::FeedCreate,
        Command::FeedRestart,
        Command::FeedList,
        Command::FeedDelete,
        Command::PartitionList,
        Command::MemberGiveUp,
        Command::Version,
        Command::UpgradeFinalize,
        Command::QuotaSet,
        Command::QuotaList,
        Command::ArchiveSet,
        Command::ArchiveStatus,
        Command::UserChange,
        Command::UserDescribe,
        Command::UserCheck,
        Command::RoleChange,
        Command::RoleDescribe,
        Command::AccessApply,
        Command::AccessExport,
        Command::ConnectionList,
        Command::ServiceList,
        Command::TokenKeyRotate,
        Command::CertificateRevoke,
        Command::CertificateList,
        Command::TimeRelease,
        Command::Purge,
        Command::BehaviourList,
        Command::BehaviourAdopt,
    ];

    /// The command's name in its service.
    pub fn name(self) -> &'static str {
        match self {
            Command::ShardList => "List",
            Command::KeyspaceCreate => "Create",
            Command::ShardSplit => "Split",
            Command::ReplicaMove => "Move",
            Command::Placement => "Placement",
            Command::PlacementChange => "Configure",
            Command::RangeList => "Ranges",
            Command::RangeSplit => "SplitRange",
            Command::Topology => "Topology",
            Command::Openings => "Openings",
            Command::ReplicasSet => "SetReplicas",
            Command::DataNodeAdd => "AddDataNode",
            Command::Health => "Health",
            Command::ShardRecover => "Recover",
            Command::FeedCreate => "CreateFeed",
            Command::FeedRestart => "RestartFeed",
            Command::FeedList => "Feeds",
            Command::FeedDelete => "DeleteFeed",
            Command::PartitionList => "Partitions",
            Command::MemberGiveUp => "GiveUpMember",
            Command::Version => "Version",
            Command::UpgradeFinalize => "FinalizeUpgrade",
            Command::QuotaSet => "SetQuota",
            Command::QuotaList => "Quotas",
            Command::ArchiveSet => "SetArchive",
            Command::ArchiveStatus => "Archive",
            Command::UserChange => "ChangeUser",
            Command::UserDescribe => "DescribeUser",
            Command::UserCheck => "CheckUser",
            Command::RoleChange => "ChangeRole",
            Command::RoleDescribe => "DescribeRole",
            Command::AccessApply => "ApplyAccess",
            Command::AccessExport => "ExportAccess",
            Command::ConnectionList => "Connections",
            Command::ServiceList => "Services",
            Command::TokenKeyRotate => "RotateTokenKey",
            Command::CertificateRevoke => "RevokeCertificates",
            Command::CertificateList => "RevokedCertificates",
            Command::TimeRelease => "ReleaseTime",
            Command::Purge => "Purge",
            Command::BehaviourList => "Behaviours",
            Command::BehaviourAdopt => "AdoptBehaviours",
        }
    }

    /// The command's path in the JSON API, below `/v3/`.
    pub fn path(self) -> &'static str {
        match self {
            Command::ShardList => "shards/list",
            Command::KeyspaceCreate => "shards/create",
            Command::ShardSplit => "shards/split",
            Command::ReplicaMove => "shards/move",
            Command::Placement => "shards/placement",
            Command::PlacementChange => "shards/configure",
            Command::RangeList => "shards/ranges",
            Command::RangeSplit => "shards/splitrange",
            Command::Topology => "shards/topology",
            Command::Openings => "shards/openings",
            Command::ReplicasSet => "shards/setreplicas",
            Command::DataNodeAdd => "shards/adddatanode",
            Command::Health => "shards/health",
            Command::ShardRecover => "shards/recover",
            Command::FeedCreate => "feeds/create",
            Command::FeedRestart => "feeds/restart",
            Command::FeedList => "feeds/list",
            Command::FeedDelete => "feeds/delete",
            Command::PartitionList => "shards/partitions",
            Command::MemberGiveUp => "shards/giveupmember",
            Command::Version => "shards/version",
            Command::UpgradeFinalize => "upgrade/finalize",
            Command::QuotaSet => "quotas/set",
            Command::QuotaList => "quotas/list",
            Command::ArchiveSet => "archive/set",
            Command::ArchiveStatus => "archive/status",
            Command::UserChange => "users/change",
            Command::UserDescribe => "users/describe",
            Command::UserCheck => "users/check",
            Command::RoleChange => "roles/change",
            Command::RoleDescribe => "roles/describe",
            Command::AccessApply => "access/apply",
            Command::AccessExport => "access/export",
            Command::ConnectionList => "users/connections",
            Command::ServiceList => "services/list",
            Command::TokenKeyRotate => "users/rotatekey",
            Command::CertificateRevoke => "certificates/revoke",
            Command::CertificateList => "certificates/revoked",
            Command::TimeRelease => "time/release",
            Command::Purge => "space/purge",
            Command::BehaviourList => "upgrade/behaviours",
            Command::BehaviourAdopt => "upgrade/adopt",
        }
    }

    /// Whether the command changes the cluster.
    pub fn is_change(self) -> bool {
        !matches!(
            self,
            Command::ShardList
                | Command::FeedList
                | Command::UserDescribe
                | Command::UserCheck
                | Command::RoleDescribe
                | Command::AccessExport
                | Command::Placement
                | Command::RangeList
                | Command::PartitionList
                | Command::Topology
                | Command::Openings
                | Command::ConnectionList
                | Command::ServiceList
                | Command::CertificateList
                | Command::BehaviourList
                | Command::Version
                | Command::QuotaList
                | Command::ArchiveStatus
                | Command::Health
        )
    }

    /// The users that may send the command.
    pub fn open_to(self) -> OpenTo {
        // Those on feeds check the permissions for their keys and their topic.
        let is_on_feed =
            matches!(self, Command::FeedCreate | Command::FeedRestart | Command::FeedDelete);
        let needs_root = (self.is_change() && !is_on_feed)
            || matches!(
                self,
                Command::QuotaList
                    | Command::AccessExport
                    | Command::CertificateList
                    | Command::ConnectionList
            );
        if needs_root { OpenTo::Root } else { OpenTo::Users }
    }

    /// What the Redis users must permit to the client of a change, if anything.
    pub fn redis_need(self, node: &NodeClient, message: &Bytes) -> Option<RedisNeed> {
        match self {
            Command::FeedCreate | Command::FeedRestart => {
                let feed = wire::CreateFeedRequest::decode(message.clone()).ok()?;
                (feed.keyspace == SLOT_KEYSPACE)
                    .then(|| RedisNeed::Prefix(feed.prefix, node.user().cloned()))
            }
            _ => Some(RedisNeed::Administration),
        }
    }
}

impl CommandCall<'_> {
    /// Decodes the request, runs its handler, and encodes the response.
    pub fn run<'a, Q, A, E, F>(&self, handler: impl FnOnce(Q) -> F) -> Executing<'a>
    where
        Q: Message + Default,
        A: Message,
        E: Into<CommandError>,
        F: Future<Output = Result<A, E>> + Send + 'a,
    {
        let handling = Q::decode(self.message.clone()).map(handler);
        Box::pin(async move { Ok(handling?.await.map_err(E::into)?.encode_to_vec()) })
    }
}
