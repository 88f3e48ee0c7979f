//! What every client protocol needs to serve clients of a node.
//!
//! A client protocol is a crate such as `quorate-api-etcd`. It reads requests, turns them into the node's
//! ([`quorate_duties::service`]), and turns the answers and errors back.
//!
//! | module | what it does |
//! |---|---|
//! | [`flags`], [`url`], [`port_tls`] | check the numbers, addresses and TLS settings in flags |
//! | [`ports`], [`socket_file`] | bind ports and Unix sockets |
//! | [`listener`] | accepts connections, in TLS or not, and identifies the caller |
//! | [`certificate_names`] | maps the subject of a client certificate to a name |
//! | [`head_timeout`] | closes a connection whose client is too slow with the head of a request |
//! | [`memory`] | has the pools that requests and replies are reserved from |
//! | [`fair`] | shares an event loop among APIs, users and connections |
//! | [`access`] | checks that a user may send a request that names no keys |
//! | [`denials`] | logs each denied request, within bounds |
//! | [`origin`], [`connections`] | name the address and the credential of a client, and list the connections of a user |
//! | [`plain_http`] | builds HTTP responses, and lets another API share the client port |
//! | [`duration`] | parses durations like `1h30m` |
//! | [`node_client`] | runs calls and duties in the real process |
//! | [`backups`] | asks the server for a backup of all keyspaces |
//! | [`event_loops`] | says which event loop takes a request, and which thread serves a connection |
//! | [`store_readers`] | reads long answers from the store, on other threads than the event loop |
//! | [`watch_server`], [`subscription`] | serve all watches of the node |
//! | [`clock`] | reads steady time and cluster time |
//! | [`vitals`] | the node's votes, the members' clocks and the health of shards, for probes and metrics |
//! | [`version`] | the version of the binary |
//! | [`request_stats`] | counts the commands, errors and latencies of a protocol |
//! | [`load_samples`] | samples the keys and users of requests, to find the busiest |
//! | [`spans`] | samples requests, and records their spans |
//! | [`process_stats`], [`memory_size`] | memory, files and processor time of this process |
//!
//! What must never live here: the bytes, codes or texts of one protocol, a rule about data (`quorate-kv`, `quorate-node`), and
//! anything that only one protocol uses.
//!
//! Open first: `node_client.rs`, `listener.rs`, `watch_server.rs`.

pub mod access;
pub mod backups;
mod blocking;
pub mod certificate_names;
pub mod clock;
pub mod connections;
pub mod denials;
pub mod dual_stack;
pub mod duration;
pub mod event_loops;
pub mod flags;
pub mod head_timeout;
pub mod listener;
pub mod load_samples;
pub mod memory_size;
pub mod node_client;
pub mod origin;
pub mod plain_http;
pub mod port_tls;
pub mod ports;
pub mod process_stats;
pub mod request_stats;
pub mod socket_file;
pub mod spans;
pub mod store_readers;
pub mod subscription;
pub mod url;
pub mod watch_server;

pub use quorate_duties::boxed;
pub use quorate_members::{version, vitals};
pub use quorate_runtime::{fair, memory, tasks};
