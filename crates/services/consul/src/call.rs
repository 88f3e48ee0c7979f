//! A decoded request.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use quorate_kv::auth::policy::{Policy, Token};
use quorate_kv::auth::roles::ConsulRole;
use quorate_registry::records::Status;
use quorate_registry::topic::Topic;
use quorate_registry::write::{Heartbeat, Write};

/// What a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// A read of the registry.
    Read(Query, ReadOptions),
    /// A read of the registry that never blocks, and whose answer is not shared.
    Lookup(Lookup, ReadOptions),
    /// A read of what this node knows about the cluster.
    Cluster(ClusterQuery),
    /// A write.
    Write(Write),
    /// An agent's sign of life. It is a write only if the node is new, has changed, or has lost its lease.
    Heartbeat {
        /// The host.
        heartbeat: Box<Heartbeat>,
        /// What the agent asks for.
        options: HeartbeatOptions,
    },
    /// An agent's question for the rights of a program on the node with this key.
    Rights(String),
    /// The removal of the dead host with this key.
    ForceLeave(String),
    /// A DNS message from an agent's cache.
    Dns(DnsQuery),
    /// A read of policies or tokens.
    AclRead(AclQuery, ReadOptions),
    /// A change of a policy, a role or a token.
    AclWrite(Box<AclWrite>),
}

/// The parameters of a [`Call::Heartbeat`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatOptions {
    /// Whether the reply also describes the cluster. An earlier agent would sync after each change of that part.
    pub(crate) describes_cluster: bool,
    /// Whether a dead host stays dead, so that its agent can bring the host's records up to date first.
    pub(crate) syncs_first: bool,
}

/// The question of a [`Call::Dns`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsQuery {
    pub(crate) message: Vec<u8>,
    /// Whether a caller that may not read all records gets a part of them. Otherwise it is denied.
    pub(crate) is_filtered: bool,
    pub(crate) only_passing: bool,
}

/// The question of a [`Call::Lookup`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// `agent/health/service/`
    AgentHealth {
        /// The instances whose health is asked for.
        instances: Instances,
        /// Whether the answer is one word instead of JSON.
        is_text: bool,
    },
    /// `query/NAME/execute`
    Execute(Execution),
    /// `query/NAME/explain`
    Explain(String),
}

/// Instances on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Instances {
    /// The instance with this id.
    WithId(String),
    /// The node's instances of a service.
    OfService {
        /// The node's key.
        node: String,
        /// The service.
        service: String,
    },
}

/// A request to execute a prepared query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Execution {
    /// The query's id or name.
    pub(crate) name: String,
    pub(crate) instances_max: usize,
    /// Replaces the query's `Near`, unless it is empty.
    pub(crate) near: String,
    /// The key of the node that `_agent` stands for.
    pub(crate) agent: String,
    /// The address that `_ip` stands for.
    pub(crate) caller: IpAddr,
}

/// A read of policies or tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclQuery {
    /// `acl/token/self`
    OwnToken,
    /// `acl/token/ACCESSOR`
    Token(String),
    /// `acl/tokens`, only those with the policy and the role that have these ids. An empty id matches all.
    Tokens(String, String),
    /// `acl/role/ID`
    Role(String),
    /// `acl/role/name/NAME`
    RoleNamed(String),
    /// `acl/roles`, only those with this policy unless the id is empty
    Roles(String),
    /// `acl/policy/ID`
    Policy(String),
    /// `acl/policy/name/NAME`
    PolicyNamed(String),
    /// `acl/policies`
    Policies,
}

/// A change of a policy or a token. New records have their ids already.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclWrite {
    /// `PUT acl/bootstrap`
    Bootstrap(TokenRequest),
    /// `PUT acl/token`
    CreateToken(TokenRequest),
    /// `PUT acl/token/ACCESSOR`
    UpdateToken(TokenRequest),
    /// `PUT acl/token/ACCESSOR/clone`
    CloneToken(String, TokenRequest),
    /// `DELETE acl/token/ACCESSOR`
    DeleteToken(String),
    /// `PUT acl/policy`
    CreatePolicy(Policy),
    /// `PUT acl/policy/ID`
    UpdatePolicy(Policy),
    /// `DELETE acl/policy/ID`
    DeletePolicy(String),
    /// `PUT acl/role`
    CreateRole(RoleRequest),
    /// `PUT acl/role/ID`
    UpdateRole(RoleRequest),
    /// `DELETE acl/role/ID`
    DeleteRole(String),
}

/// A role as its client describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleRequest {
    pub(crate) name: String,
    /// The fields that are stored as they are.
    pub(crate) role: ConsulRole,
    /// As [`TokenRequest::policies`].
    pub(crate) policies: Vec<(String, String)>,
}

/// A token as its client describes it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TokenRequest {
    /// The fields that are stored as they are.
    pub(crate) token: Token,
    pub(crate) secret: String,
    /// The id and the name of each policy. The name counts if the id is empty.
    pub(crate) policies: Vec<(String, String)>,
    /// The same for each role.
    pub(crate) roles: Vec<(String, String)>,
    /// 0 for none.
    pub(crate) ttl_ms: u64,
}

/// A read of the registry. Equal queries have equal answers. Names of services are [folded](quorate_registry::topic::fold).
/// A node is named by its [key](quorate_registry::nodes).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Query {
    /// `agent/services` of a node
    AgentServices(String),
    /// `agent/service/ID`
    AgentService(String),
    /// `agent/checks` of a node
    AgentChecks(String),
    /// `catalog/nodes`
    Nodes,
    /// `catalog/node/NODE`
    Node(String),
    /// `catalog/node-services/NODE`
    NodeServices(String),
    /// `health/node/NODE`
    NodeChecks(String),
    /// `catalog/services`
    Services,
    /// `catalog/service/NAME`
    Catalog {
        /// The service.
        service: String,
        /// Only instances with all these tags.
        tags: Vec<String>,
    },
    /// `health/service/NAME`
    Health {
        /// The service.
        service: String,
        /// Only instances with all these tags.
        tags: Vec<String>,
        /// Only instances whose checks all pass.
        is_passing: bool,
    },
    /// `health/checks/NAME`
    ServiceChecks(String),
    /// `health/state/STATE`
    Checks(Option<Status>),
    /// `kv/KEY`
    Key(String),
    /// `kv/KEY?raw`
    RawKey(String),
    /// `kv/PREFIX?recurse`
    Tree(String),
    /// `kv/PREFIX?keys`
    Keys {
        /// The beginning of the keys.
        prefix: String,
        /// Keys are cut after its first occurrence behind the prefix, unless it is empty.
        separator: String,
    },
    /// `session/info/ID`
    Session(String),
    /// `session/list`
    Sessions,
    /// `session/node/NODE`
    NodeSessions(String),
    /// `query`
    AllPrepared,
    /// `query/ID`
    Prepared(String),
    /// A query with a valid `filter`. A blocking query keeps only the text, which is far smaller than its compiled patterns.
    WithFilter(Box<Query>, String),
    /// A query with `node-meta`: only the nodes with all these pairs count.
    WithNodeMeta(Box<Query>, Vec<(String, String)>),
    /// A query with `near`: the records of this node come first.
    Near(Box<Query>, String),
}

/// A read that needs no majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterQuery {
    /// `agent/self` of the node with this key
    Agent(String),
    /// `agent/members`
    Members {
        /// With `wan`, Consul lists only its servers.
        has_hosts: bool,
    },
    /// `catalog/datacenters`
    Datacenters,
    /// `status/leader`
    Leader,
    /// `status/peers`
    Peers,
}

/// How a query is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadOptions {
    /// How new the answer must be.
    pub consistency: Consistency,
    /// What the client has seen, if the query blocks.
    pub seen: Option<Seen>,
    /// How long it blocks at most.
    pub wait: Duration,
    /// Whether the JSON is indented.
    pub is_pretty: bool,
}

/// How new an answer must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// It has every write that was committed before the request.
    Linearizable,
    /// It is from the node's view, if the node knows a leader. Otherwise it is linearizable.
    Bounded,
    /// It is from the node's view.
    Stale,
}

/// What a blocking query waits to see changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    /// It waits for a greater index.
    Index(u64),
    /// It waits for another content hash. The hash of an instance is its index.
    Hash(u64),
}

impl fmt::Debug for TokenRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.token, f)
    }
}

impl Query {
    /// What its answer depends on.
    pub fn topic(&self) -> Topic {
        match self {
            Query::WithNodeMeta(query, _) | Query::WithFilter(query, _) | Query::Near(query, _) => {
                query.topic()
            }
            Query::AllPrepared | Query::Prepared(_) => Topic::Queries,
            Query::Nodes => Topic::Nodes,
            Query::AgentServices(_) | Query::Node(_) | Query::NodeServices(_) | Query::Services => {
                Topic::Instances
            }
            Query::AgentService(id) => Topic::Instance(id.clone()),
            Query::AgentChecks(_) | Query::NodeChecks(_) | Query::Checks(_) => Topic::Checks,
            Query::Catalog { service, .. } => Topic::Catalog(service.clone()),
            Query::Health { service, .. } | Query::ServiceChecks(service) => {
                Topic::Health(service.clone())
            }
            Query::Key(key) | Query::RawKey(key) => Topic::Key(key.clone()),
            Query::Tree(prefix) | Query::Keys { prefix, .. } => Topic::Prefix(prefix.clone()),
            Query::Session(id) => Topic::Session(id.clone()),
            Query::Sessions | Query::NodeSessions(_) => Topic::Sessions,
        }
    }
}

impl Seen {
    /// Whether an answer with this index is news.
    pub fn is_older_than(self, index: u64) -> bool {
        match self {
            Seen::Index(seen) => seen < index,
            Seen::Hash(seen) => seen != index,
        }
    }
}
