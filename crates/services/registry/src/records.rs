//! The values of the registry's keys: one byte for the format, then a protobuf message.
//!
//! A later version may add fields. A value of another format, or one that cannot be decoded, counts as absent.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{Enumeration, Message};

use crate::nodes;

pub(crate) const FORMAT: u8 = 1;

/// The health of a check. A worse one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[repr(i32)]
pub enum Status {
    /// Healthy.
    Passing = 0,
    /// DNS names the instance, but a query for passing instances does not.
    Warning = 1,
    /// Not healthy.
    Critical = 2,
}

/// The kinds of checks that only an agent runs. The members treat them as TTL checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum CheckKind {
    /// The check's other fields tell its kind.
    Plain = 0,
    /// It runs a program.
    Script = 1,
    /// It follows other checks.
    Alias = 2,
}

/// A host in the catalog, with or without an agent.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Node {
    /// The name, as it was registered.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Tells two agents with the same name apart. It may be empty for a node without an agent.
    #[prost(string, tag = "2")]
    pub uuid: String,
    /// An IP address or a host name.
    #[prost(string, tag = "3")]
    pub address: String,
    /// Further addresses, by name.
    #[prost(message, repeated, tag = "4")]
    pub tagged_addresses: Vec<Pair>,
    /// Pairs by which queries select nodes.
    #[prost(message, repeated, tag = "5")]
    pub meta: Vec<Pair>,
}

/// One instance of a service.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Instance {
    /// The service's name, as it was registered.
    #[prost(string, tag = "1")]
    pub service: String,
    /// Its tags.
    #[prost(string, repeated, tag = "2")]
    pub tags: Vec<String>,
    /// An IP address or a host name; empty for the address of its node.
    #[prost(string, tag = "3")]
    pub address: String,
    /// 0 for none.
    #[prost(uint32, tag = "4")]
    pub port: u32,
    /// Pairs that mean nothing to the registry.
    #[prost(message, repeated, tag = "5")]
    pub meta: Vec<Pair>,
    /// Its weight in SRV records while it is passing.
    #[prost(uint32, tag = "6")]
    pub passing_weight: u32,
    /// The same while it has a warning.
    #[prost(uint32, tag = "7")]
    pub warning_weight: u32,
    /// Further addresses, by name.
    #[prost(btree_map = "string, message", tag = "8")]
    pub tagged_addresses: BTreeMap<String, Address>,
    /// Only stored and shown: nothing but a registration changes tags.
    #[prost(bool, tag = "9")]
    pub enable_tag_override: bool,
}

/// A name with a value.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Pair {
    /// The name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The value.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// A further address of an instance.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Address {
    /// An IP address or a host name.
    #[prost(string, tag = "1")]
    pub address: String,
    /// 0 for none.
    #[prost(uint32, tag = "2")]
    pub port: u32,
}

/// A health check with its status. One with neither a TTL nor a probe marks maintenance, or is from `catalog/register`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Check {
    /// Its name for people.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The [id](crate::nodes) of its instance, or of its node. A node's check counts for all instances on that node.
    #[prost(string, tag = "2")]
    pub instance: String,
    /// The service of that instance.
    #[prost(string, tag = "3")]
    pub service: String,
    /// Text for people.
    #[prost(string, tag = "4")]
    pub notes: String,
    /// A [`Status`].
    #[prost(enumeration = "Status", tag = "5")]
    pub status: i32,
    /// What came with the status.
    #[prost(string, tag = "6")]
    pub output: String,
    /// The revision since which it has been critical, or has not been. Stored as 0 by the write that changes this, or
    /// that restarts its `deregister_after_ms`; a [`View`](crate::view::View) fills that in.
    #[prost(int64, tag = "7")]
    pub since: i64,
    /// It turns critical if it is not updated for so long. 0 for no TTL.
    #[prost(uint64, tag = "8")]
    pub ttl_ms: u64,
    /// How a member or the host's agent probes. [`quorate_kv::reserved::catalog`] hides this field from etcd clients.
    #[prost(message, optional, boxed, tag = "9")]
    pub probe: Option<Box<Probe>>,
    /// Its instance is deregistered when it has been critical for so long. 0 for never.
    #[prost(uint64, tag = "10")]
    pub deregister_after_ms: u64,
    /// The JSON of a definition from `catalog/register`. It is only stored and shown, for an external monitor.
    #[prost(string, tag = "11")]
    pub definition: String,
    /// A [`CheckKind`]. It is only shown.
    #[prost(enumeration = "CheckKind", tag = "12")]
    pub kind: i32,
}

/// The definition of an HTTP, TCP or gRPC check. Exactly one of `http`, `tcp` and `grpc` is set.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Probe {
    /// A URL.
    #[prost(string, tag = "1")]
    pub http: String,
    /// `HOST:PORT`.
    #[prost(string, tag = "2")]
    pub tcp: String,
    /// The time between two probes.
    #[prost(uint64, tag = "3")]
    pub interval_ms: u64,
    /// 0 for the default.
    #[prost(uint64, tag = "4")]
    pub timeout_ms: u64,
    /// Empty for GET.
    #[prost(string, tag = "5")]
    pub method: String,
    /// A name may occur several times.
    #[prost(message, repeated, tag = "6")]
    pub headers: Vec<Pair>,
    /// The request's body.
    #[prost(string, tag = "7")]
    pub body: String,
    /// Whether any certificate is accepted.
    #[prost(bool, tag = "8")]
    pub tls_skip_verify: bool,
    /// How many successes in a row make the check pass. 0 counts as 1.
    #[prost(uint32, tag = "9")]
    pub success_before_passing: u32,
    /// How many failures in a row make it critical. 0 counts as 1.
    #[prost(uint32, tag = "10")]
    pub failures_before_critical: u32,
    /// `HOST:PORT`, or `HOST:PORT/SERVICE`.
    #[prost(string, tag = "11")]
    pub grpc: String,
    /// Whether a TCP or gRPC check uses TLS.
    #[prost(bool, tag = "12")]
    pub uses_tls: bool,
    /// The name that the certificate must have; empty for the target's host.
    #[prost(string, tag = "13")]
    pub tls_server_name: String,
    /// How many failures in a row give the check a warning. 0 for no warning.
    #[prost(uint32, tag = "14")]
    pub failures_before_warning: u32,
}

/// The value of a configuration key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Value {
    /// The client's bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    /// The client's number.
    #[prost(uint64, tag = "2")]
    pub flags: u64,
}

/// The lock of a configuration key that was acquired at least once.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Lock {
    /// How often it was acquired.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The holder; empty if there is none.
    #[prost(string, tag = "2")]
    pub session: String,
    /// A copy from the session, whose record is gone when this is needed.
    #[prost(bool, tag = "3")]
    pub deletes_key: bool,
    /// The same.
    #[prost(uint64, tag = "4")]
    pub delay_ms: u64,
}

/// A lock delay that has begun.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Delay {
    /// How long it lasts at least.
    #[prost(uint64, tag = "1")]
    pub delay_ms: u64,
}

/// A session, which can hold locks.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Session {
    /// Its name for people.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Whether its end deletes its keys. Otherwise they are released.
    #[prost(bool, tag = "2")]
    pub deletes_keys: bool,
    /// For how long after its end its keys cannot be acquired.
    #[prost(uint64, tag = "3")]
    pub lock_delay_ms: u64,
    /// It ends if it is not renewed for twice as long. 0 for no TTL.
    #[prost(uint64, tag = "4")]
    pub ttl_ms: u64,
    /// The TTL as the client wrote it.
    #[prost(string, tag = "5")]
    pub ttl_text: String,
    /// It ends when one of these checks turns critical or is removed.
    #[prost(string, repeated, tag = "6")]
    pub checks: Vec<String>,
    /// Whether the client has also named the shared node's own check, which always passes.
    #[prost(bool, tag = "7")]
    pub names_node_check: bool,
    /// The name of its node; empty for the shared node. The session ends when that node is removed.
    #[prost(string, tag = "8")]
    pub node: String,
}

impl Status {
    /// Consul's word for it.
    pub fn word(self) -> &'static str {
        match self {
            Status::Passing => "passing",
            Status::Warning => "warning",
            Status::Critical => "critical",
        }
    }

    /// The status with this [word](Status::word).
    pub fn of_word(word: &str) -> Option<Status> {
        [Status::Passing, Status::Warning, Status::Critical]
            .into_iter()
            .find(|it| it.word() == word)
    }
}

impl CheckKind {
    /// Consul's word for the check's type; empty for a plain check.
    pub fn word(self) -> &'static str {
        match self {
            CheckKind::Plain => "",
            CheckKind::Script => "script",
            CheckKind::Alias => "alias",
        }
    }

    /// The kind with this [word](CheckKind::word).
    pub fn of_word(word: &str) -> Option<CheckKind> {
        [CheckKind::Plain, CheckKind::Script, CheckKind::Alias]
            .into_iter()
            .find(|it| it.word() == word)
    }
}

impl Check {
    /// Whether it belongs to a node, and not to one instance.
    pub fn is_of_node(&self) -> bool {
        nodes::local_id(&self.instance).is_empty()
    }

    /// Whether the members run its probe. The checks of a host are run by the host's agent.
    pub fn is_probed_by_members(&self) -> bool {
        self.probe.is_some() && !nodes::is_on_host(&self.instance)
    }

    /// Whether its status is critical.
    pub fn is_critical(&self) -> bool {
        self.status() == Status::Critical
    }
}

impl Probe {
    /// The header that marks a check which follows redirects. Earlier versions keep a header, but would drop a field. Their own
    /// checks lack it, and may have had `DisableRedirects`.
    pub const FOLLOWS_REDIRECTS: &str = "X-Quorate-Follows-Redirects";

    /// Whether it has a field that members below feature level 19 would drop.
    pub fn is_extended(&self) -> bool {
        !self.grpc.is_empty()
            || self.uses_tls
            || !self.tls_server_name.is_empty()
            || self.failures_before_warning > 0
    }
}

/// The stored bytes of a record.
pub fn encode(record: &impl Message) -> Bytes {
    let mut bytes = Vec::with_capacity(1 + record.encoded_len());
    bytes.push(FORMAT);
    record.encode_raw(&mut bytes);
    bytes.into()
}

/// The record in stored bytes. It shares no memory with them.
pub fn decode<T: Message + Default>(bytes: &[u8]) -> Option<T> {
    T::decode(bytes.strip_prefix(&[FORMAT])?).ok()
}
