//! The wire format of the administration commands: messages and a client, generated from `proto/`.
//!
//! What must never live here: a dependency on the server. `quorate-client` exports these messages as `proto::shards`.
//!
//! Open first: `proto/shards.proto`. `quorate-codegen` writes `src/generated`.

/// The commands on shards, members and change feeds.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod shards {
    include!("generated/quorate.shards.rs");
}

mod finding;
pub mod unary;
