//! Eventual keys in a node. `quorate-eventual` has their protocol.
//!
//! | part | what it does |
//! |---|---|
//! | [`PrefixDirectory`] | declares prefixes in root's directory, and keeps the ring current |
//! | [`EventualHost`] | runs the machine on the node's log, envelopes and timers |
//! | [`EventualClient`] | calls the machine, and knows the prefixes |
//! | [`start`] | starts the duties that follow the prefixes and the free space |
//! | [`RingHealth`] | says which members lack keys, and whether a member may be removed |
//!
//! What must never live here: RESP, how values merge, or reading a clock, a socket, a file or randomness.
//!
//! Open first: `prefixes.rs`, `host.rs`, `client.rs`.

mod backup_part;
mod client;
mod duties;
mod host;
mod prefixes;
mod removal;
mod ring_health;
pub mod standby;

pub use quorate_catalog::eventual::{EventualCatalog, EventualPrefix, PrefixState};
pub use quorate_eventual as machine;
pub use quorate_multiraft::GUEST as EVENTUAL;
pub use quorate_multiraft::directory::Directory;
pub use quorate_root::error::Error;

pub use backup_part::EventualBackup;
pub use client::{EventualClient, PrefixChangeError};
pub use duties::{EventualStatus, start};
pub use host::EventualHost;
pub use host::archive::replay_archived;
pub use host::backup::{count_keys, restore};
pub use host::calls::{AskMachine, AwaitDirectory, DeclarationStep, GetMachineStats};
pub use host::hosting::{EventualSettings, EventualSpec};
pub use prefixes::{EventualRefusal, PrefixDirectory, check_prefix};
pub use removal::RingRemovalCheck;
pub use ring_health::{EVENTUAL_KEYSPACE, Holding, RingGaps, RingHealth, RingMemory};
