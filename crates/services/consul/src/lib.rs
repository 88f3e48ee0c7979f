//! Consul's HTTP API, under `/v1/` of the client port.
//!
//! | module | what it does |
//! |---|---|
//! | [`plugin`] | declares the flags, and starts the registry with its DNS and probes in a server |
//! | [`decode`] | turns a request into a [`Call`](call::Call), without I/O |
//! | `service` | checks access, executes the call, and builds the response |
//! | `first_sync` | keeps a member with a new disk from answering `stale` reads |
//! | `clean_paths` | answers the paths that have a doubled slash |
//! | `browse`, `listing` | list services and instances for the console, and for the command line |
//! | `access`, `caller` | find the user or the token that has sent a request |
//! | `permissions` | names the rights that a call needs |
//! | `acl` | reads and changes policies and tokens |
//! | `filter` | parses and evaluates filter expressions |
//! | `lookup` | executes prepared queries, and answers `agent/health/service` |
//! | `heartbeat`, `dns` | renew and end the lease of a host, and tell its agent of rights and DNS answers |
//! | [`own_host`] | encodes the answers that an agent gives from its own records |
//! | `roster` | keeps the service `consul`, which lists the members that are up |
//! | `answers` | shares one encoded answer between the requests with the same query |
//! | `select`, `json`, `members` | take a query's records from the view, and encode them |
//!
//! What must never live here: a rule about the registry's data (`quorate-registry`), and anything that DNS needs too
//! (`quorate-agent`).
//!
//! Open first: `decode.rs`, `service.rs`, `select.rs`.

mod access;
mod acl;
mod answers;
mod audit;
mod browse;
pub mod call;
mod caller;
mod clean_paths;
pub mod decode;
mod dns;
mod failure;
mod fairness;
mod filter;
mod first_sync;
mod grants;
mod heartbeat;
mod json;
mod listing;
mod lookup;
mod members;
mod metrics;
pub mod own_host;
mod permissions;
pub mod plugin;
mod quota;
mod reply;
mod roster;
mod select;
mod service;
mod span;

pub use access::token;
pub use caller::ANONYMOUS_SECRET;
pub use clean_paths::{clean_path, redirect_doubled_slash};
pub use dns::DNS_HEADER;
pub use failure::{ConsulError, MAY_HAVE_HAPPENED, NO_LEADER};
pub use service::{BODY_BYTES_MAX, Config, Service};
