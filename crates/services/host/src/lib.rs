//! `quorate agent`: stands for one host in the service registry. It has no replica, and is an HTTP client of the members.
//!
//! These modules decide. They do no I/O, and get the time as an argument.
//!
//! | module | what it decides |
//! |---|---|
//! | `definitions`, `local_check` | which instances and checks the host has |
//! | `reports` | the status of each check, and when its TTL ends |
//! | `rights` | whether the remembered rights of a token still count |
//! | `local` | whether a program may read or change those records, while the members are away |
//! | `plan`, `removals` | which writes make the catalog agree with them |
//! | `roster` | which member gets a call |
//! | `hcl`, `file_keys`, `template` | what the text of Consul's files means |
//!
//! These modules act.
//!
//! | module | what it does |
//! |---|---|
//! | `flags`, `files`, `settings`, `ports`, `interfaces` | read the command line, Consul's files and the machine's addresses |
//! | `run`, `host`, `data_dir` | start the tasks, and keep and store the state that they share |
//! | `port`, `own_calls` | answer the host's programs |
//! | `merge`, `cache` | let equal blocking queries share one call, and serve `?cached` |
//! | `members`, `link` | send a call to the first member that can serve it |
//! | `heartbeat`, `sync` | hold the host's lease, and execute the plan |
//! | `checks`, `watches`, `script` | run the host's checks, and the handlers of watches |
//! | `keys` | lends the client to `quorate backup restore-part` |
//!
//! What must never live here: the evaluation of users, roles or policies. The members do that, and tell the agent the result.
//!
//! Open first: `own_calls.rs`, `local.rs`, `members.rs`.

mod cache;
mod checks;
mod data_dir;
mod definitions;
mod file_keys;
mod files;
mod flags;
mod hcl;
mod heartbeat;
mod host;
mod interfaces;
mod keys;
mod link;
mod local;
mod local_check;
mod members;
mod merge;
mod own_calls;
mod plan;
mod port;
mod ports;
mod removals;
mod reports;
mod rights;
mod roster;
mod run;
mod script;
mod settings;
mod sync;
mod template;
mod watches;

pub use files::check_files;
pub use flags::AgentFlags;
pub use keys::KeyWriter;
pub use run::{MEMORY_BYTES, run};
