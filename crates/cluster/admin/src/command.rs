//! The commands of operators: their names, access rules and audit subjects. `shards.proto` defines the messages.
//!
//! The gRPC service of the port serves every command of [`Command::ALL`], so a new command needs no change there.

use bytes::Bytes;
use prost::Message;
use quorate_access::UsersBarrier;
use quorate_admin_proto::shards::{self as wire, configure_request::Change};
use quorate_duties::BoxFuture;
use quorate_frontend::access::{OpenTo, RedisNeed};
use quorate_frontend::node_client::NodeClient;
use quorate_multiraft::directory::SLOT_KEYSPACE;
use quorate_root::error::Error as NodeError;

use crate::audit::{member, part};
use crate::endpoints::Endpoints;
use crate::{
    archive, behaviours, health, quotas, recovery, security, shards, topology, users, version,
};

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
    /// Lists the registry's instances and checks.
    ServiceList,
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
        Command::ServiceList,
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
            Command::ServiceList => "Services",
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
            Command::ServiceList => "services/list",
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
                | Command::Placement
                | Command::RangeList
                | Command::PartitionList
                | Command::Topology
                | Command::Openings
                | Command::ServiceList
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
        let is_on_feed = matches!(self, Command::FeedCreate | Command::FeedDelete);
        let needs_root = (self.is_change() && !is_on_feed) || self == Command::QuotaList;
        if needs_root { OpenTo::Root } else { OpenTo::Users }
    }

    /// What the Redis users must permit to the client of a change, if anything.
    pub fn redis_need(self, node: &NodeClient, message: &Bytes) -> Option<RedisNeed> {
        match self {
            Command::FeedCreate => {
                let feed = wire::CreateFeedRequest::decode(message.clone()).ok()?;
                (feed.keyspace == SLOT_KEYSPACE)
                    .then(|| RedisNeed::Prefix(feed.prefix, node.user().cloned()))
            }
            _ => Some(RedisNeed::Administration),
        }
    }

    /// The subject of a request in the audit log; none if it changes nothing or does not parse.
    pub fn subject(self, message: Bytes) -> Option<String> {
        Some(match self {
            Command::KeyspaceCreate => {
                let create = wire::CreateRequest::decode(message).ok()?;
                format!("{} shards, {} replicas", create.shards, create.replicas)
            }
            Command::ShardSplit => {
                let split = wire::SplitRequest::decode(message).ok()?;
                format!("shard {} at {}", split.id, split.at)
            }
            Command::RangeSplit => {
                let split = wire::SplitRangeRequest::decode(message).ok()?;
                format!("shard {} before {}", split.id, part(&split.key))
            }
            Command::ReplicasSet => {
                let set = wire::SetReplicasRequest::decode(message).ok()?;
                format!("replicas {} in {}", set.replicas, part(&set.keyspace))
            }
            Command::DataNodeAdd => {
                let add = wire::AddDataNodeRequest::decode(message).ok()?;
                add.peer_urls.iter().map(part).collect::<Vec<_>>().join(" ")
            }
            Command::UpgradeFinalize => format!("level {}", quorate_root::levels::LEVEL.0),
            Command::MemberGiveUp => member(wire::GiveUpMemberRequest::decode(message).ok()?.id),
            Command::ShardRecover => {
                recovery::subject(&wire::RecoverRequest::decode(message).ok()?)
            }
            Command::ReplicaMove => {
                let moved = wire::MoveRequest::decode(message).ok()?;
                format!("shard {} from {} to {}", moved.id, member(moved.from), member(moved.to))
            }
            Command::PlacementChange => match wire::ConfigureRequest::decode(message).ok()?.change?
            {
                Change::Replicas(count) => format!("replicas {count}"),
                Change::IsBalancing(is_on) => format!("balancing {is_on}"),
                Change::SplitBytes(bytes) => format!("split bytes {bytes}"),
                Change::Drain(id) => format!("drain {}", member(id)),
                Change::Undrain(id) => format!("undrain {}", member(id)),
                Change::Unpin(shard) => format!("unpin shard {shard}"),
            },
            Command::FeedCreate => {
                let feed = wire::CreateFeedRequest::decode(message).ok()?;
                format!("{} {} to {}", part(&feed.keyspace), part(&feed.prefix), part(&feed.topic))
            }
            Command::QuotaSet => {
                let set = wire::SetQuotaRequest::decode(message).ok()?;
                format!(
                    "{} requests {} bytes {}",
                    part(&set.user),
                    set.requests_per_second,
                    set.bytes_per_second
                )
            }
            Command::ArchiveSet => {
                archive::subject(&wire::SetArchiveRequest::decode(message).ok()?)
            }
            Command::BehaviourAdopt => {
                behaviours::subject(&wire::AdoptBehavioursRequest::decode(message).ok()?)
            }
            Command::UserChange => users::subject(&wire::ChangeUserRequest::decode(message).ok()?),
            Command::FeedDelete => part(&wire::DeleteFeedRequest::decode(message).ok()?.topic),
            Command::ShardList
            | Command::FeedList
            | Command::UserDescribe
            | Command::UserCheck
            | Command::Placement
            | Command::RangeList
            | Command::PartitionList
            | Command::Topology
            | Command::Openings
            | Command::ServiceList
            | Command::BehaviourList
            | Command::Version
            | Command::QuotaList
            | Command::ArchiveStatus
            | Command::Health => {
                return None;
            }
        })
    }
}

impl CommandCall<'_> {
    /// Executes the command. `leader` passes changes of members on to root's leader.
    pub fn execute<'a>(
        &'a self,
        leader: &'a NodeClient,
        barrier: Option<&'a UsersBarrier>,
    ) -> Executing<'a> {
        let CommandCall { endpoints, node, .. } = *self;
        match self.command {
            Command::ReplicaMove => self.run(|it| shards::replica_move(node, it)),
            Command::Placement => self.run(|it| shards::placement(node, it)),
            Command::PlacementChange => self.run(|it| shards::placement_change(node, it)),
            Command::Topology => self.run(|it| topology::topology(endpoints, node, it)),
            Command::Openings => self.run(|it| security::openings(endpoints, it)),
            Command::ReplicasSet => self.run(|it| topology::set_replicas(node, it)),
            Command::DataNodeAdd => self.run(|it| topology::add_data_node(leader, it)),
            Command::Health => self.run(|it| health::health(endpoints, node, it)),
            Command::ShardRecover => self.run(|it| recovery::recover(endpoints, node, it)),
            Command::MemberGiveUp => self.run(|it| topology::give_up_member(leader, it)),
            Command::Version => self.run(|it| version::version(endpoints, node, it)),
            Command::UpgradeFinalize => {
                self.run(|it| version::finalize(endpoints, node, leader, it))
            }
            Command::BehaviourList => self.run(|it| std::future::ready(behaviours::list(node, it))),
            Command::BehaviourAdopt => self.run(|it| behaviours::adopt(node, it)),
            Command::UserChange => self.run(|it| users::change(self, leader, barrier, it)),
            Command::UserDescribe => self.run(|it| users::describe(self, it)),
            Command::UserCheck => self.run(|it| users::check(self, it)),
            Command::QuotaSet => self.run(|it| quotas::set(node, leader, it)),
            Command::QuotaList => self.run(|it| quotas::list(node, it)),
            Command::ArchiveSet => self.run(|it| archive::set(endpoints, node, leader, it)),
            Command::ArchiveStatus => self.run(|it| archive::show(endpoints, node, it)),
            _ => endpoints.keyspaces.iter().find_map(|it| it.execute(self)).unwrap_or_else(|| {
                Box::pin(async { Err(NodeError::Unsupported("this command's keyspace").into()) })
            }),
        }
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_shards_have_a_subject() {
        let split = wire::SplitRangeRequest { id: 7, key: "k\n".into() };
        let subject = Command::RangeSplit.subject(split.encode_to_vec().into());
        assert_eq!(subject.as_deref(), Some(r#"shard 7 before "k\n""#));
        let drain = wire::ConfigureRequest { change: Some(Change::Drain(0xab)) };
        let subject = Command::PlacementChange.subject(drain.encode_to_vec().into());
        assert_eq!(subject.as_deref(), Some("drain ab"));
    }
}
