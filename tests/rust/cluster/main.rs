//! Nodes as processes, and what their clients and operators see: `cargo test -p quorate --test cluster NAME`.
//!
//! These are modules of one program, because each program compiles the clients again, and cargo runs one program
//! after another. `open_files.rs` stands apart, because it changes a limit of its own process.

mod auth;
mod bad_input;
mod client;
mod compaction;
mod corruption;
mod crash;
mod founding;
mod frames;
mod gateway;
mod half_done;
#[cfg(target_os = "linux")]
mod interrupted_backup;
mod lock;
mod log_ends;
mod logs;
mod long_reads;
mod long_writes;
mod members;
mod mirror;
mod multitudes;
mod operators;
mod overload;
mod peer_port;
mod quoting;
mod recovery;
mod restore;
mod slow_peer;
mod snapshots;
mod stock_client;
mod tls;
mod watches;
