//! The service registry's DNS server: healthy instances and nodes in the domain `consul`, and reverse lookups.
//!
//! It answers from the node's own view of the registry and asks no other node, so it works without a majority.
//! On a host's agent it answers from a cache of the members' responses, under domains of its own, and can forward other domains.
//!
//! What must never live here: a resolver of its own, or a change of the registry.
//!
//! Open first: `name.rs`, `records.rs`, `message.rs`.

mod cache;
mod datagrams;
mod domain;
mod host;
mod message;
mod name;
mod records;
mod server;

pub use cache::{Upstream, UpstreamError, UpstreamReply};
pub use domain::Domain;
pub use host::HostDns;
pub use message::{QUERY_BYTES_MAX, Response, Transport, respond};
pub use records::{Sight, Source};
pub use server::{RightsSource, Server, Sockets};
