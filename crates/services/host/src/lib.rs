//! `quorate agent`: stands for one host in the service registry. It has no replica, and is an HTTP client of the members.
//!
//! | module | what it does |
//! |---|---|
//! | `flags`, `run` | read the command line, open the ports, and handle signals |
//! | `host` | has the state that the agent's tasks share |
//! | `port` | answers the host's programs, mostly by forwarding their calls |
//! | `members` | sends a call to the first member that can serve it |
//! | `heartbeat` | holds the host's lease, and leaves the catalog |
//! | `definitions` | says which instances and checks the host should have |
//! | `files`, `hcl`, `data_dir` | read definitions from Consul's files, and store those of programs |
//! | `checks` | runs the host's probes |
//! | `sync` | makes the catalog agree with the definitions and the probes |
//! | `keys` | lends the client to `quorate backup restore-part` |
//!
//! What must never live here: a decision about rights. The members make those, with the token of each call.
//!
//! Open first: `port.rs`, `sync.rs`, `members.rs`.

mod checks;
mod data_dir;
mod definitions;
mod files;
mod flags;
mod hcl;
mod heartbeat;
mod host;
mod keys;
mod members;
mod port;
mod run;
mod sync;

pub use flags::AgentFlags;
pub use keys::KeyWriter;
pub use run::run;
