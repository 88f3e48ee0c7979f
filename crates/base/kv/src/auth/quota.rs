//! The quotas of users and clients, as the store keeps them. Each node enforces them by itself, in `quorate-access`.

use prost::{Enumeration, Message};

use super::shared_map::SharedMap;
use crate::request::Level;

/// The feature level from which on a store may have quotas.
pub const LEVEL: Level = Level(17);
/// The feature that a cluster below [`LEVEL`] names in its refusal.
pub const BEFORE_LEVEL: &str = "quotas before all members are upgraded to feature level 17";
/// The feature level from which on a store may have quotas of [time](QuotaKind::RequestMicros).
pub const TIME_LEVEL: Level = Level(21);
/// The most quotas of a cluster. Every node has all of them in memory.
pub const QUOTAS_MAX: usize = 16_384;
/// The user of a client that has not logged in.
pub const ANONYMOUS: &str = "ANONYMOUS";
/// How operators see the empty name of a default quota.
pub const DEFAULT_LABEL: &str = "<default>";
/// The longest user name or client id in a quota.
const NAME_BYTES_MAX: usize = 1024;

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum QuotaKind {
    /// Requests on all APIs.
    Requests = 1,
    /// The bytes of requests and replies on all APIs.
    Bytes = 2,
    /// The bytes that are written to topics.
    ProducedBytes = 3,
    /// The bytes that are read from topics.
    FetchedBytes = 4,
    /// The microseconds that a node works on the requests of a client of topics.
    RequestMicros = 21,
}

/// Names a quota. An empty name makes it the default for each user or client id that has no quota of its own.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct QuotaKey {
    /// None if all users share the quota.
    #[prost(string, optional, tag = "1")]
    pub user: Option<String>,
    /// None if all clients of the user share the quota.
    #[prost(string, optional, tag = "2")]
    pub client_id: Option<String>,
    /// What the quota limits.
    #[prost(enumeration = "QuotaKind", required, tag = "3")]
    pub kind: i32,
}

/// One limit.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Quota {
    /// The clients that the limit is for, and its kind.
    #[prost(message, required, tag = "1")]
    pub key: QuotaKey,
    /// The rate on each node. In a change, 0 removes the quota.
    #[prost(uint64, tag = "2")]
    pub per_second: u64,
}

/// Quotas that are set or removed together.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct QuotaChange {
    /// The new rates.
    #[prost(message, repeated, tag = "1")]
    pub quotas: Vec<Quota>,
}

/// The rates of all quotas. No rate is 0.
pub type QuotaRates = SharedMap<QuotaKey, u64>;

impl QuotaKind {
    /// The name in commands and in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            QuotaKind::Requests => "requests",
            QuotaKind::Bytes => "bytes",
            QuotaKind::ProducedBytes => "producer_byte_rate",
            QuotaKind::FetchedBytes => "consumer_byte_rate",
            QuotaKind::RequestMicros => "request_microseconds",
        }
    }

    /// Whether the kind limits only the clients of topics. Only those clients have ids.
    pub fn is_for_topics(self) -> bool {
        matches!(
            self,
            QuotaKind::ProducedBytes | QuotaKind::FetchedBytes | QuotaKind::RequestMicros
        )
    }
}

impl QuotaKey {
    /// Describes the quota if it cannot be stored.
    pub fn fault(&self) -> Option<&'static str> {
        let longest = self.user.iter().chain(&self.client_id).map(String::len).max();
        match (QuotaKind::try_from(self.kind), longest) {
            (Err(_), _) => Some("a quota of an unknown kind"),
            (_, None) => Some("a quota without a user or a client id"),
            (_, Some(bytes)) if bytes > NAME_BYTES_MAX => {
                Some("a quota for a name of more than 1,024 bytes")
            }
            (Ok(kind), _) if self.client_id.is_some() && !kind.is_for_topics() => {
                Some("a quota on all APIs for a client id")
            }
            _ => None,
        }
    }
}

/// A user or client id of a [`QuotaKey`], as operators see it. It is empty if the key has none.
pub fn label(name: Option<&str>) -> &str {
    name.map_or("", |name| if name.is_empty() { DEFAULT_LABEL } else { name })
}
