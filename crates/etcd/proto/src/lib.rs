//! The wire format of the etcd v3 API: messages and clients, generated from `proto/`.
//!
//! Field numbers and names are etcd's; that is what makes a stock client understand them.
//!
//! What must never live here: a dependency on the server. `quorate-client` exports this crate as `proto`.
//!
//! Open first: `proto/etcdserverpb.proto`. `quorate-codegen` writes `src/generated`.

/// The encoded descriptors of all messages and services, for reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptors.bin");

/// What keys hold.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// Permissions.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod authpb {
    include!("generated/authpb.rs");
}

/// The requests, the answers, and the clients of each service.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// Whether a server serves.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod health {
    include!("generated/grpc.health.v1.rs");
}

/// Locks.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// Elections.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

pub use quorate_admin_proto::shards;

/// Backups of all keyspaces, which etcd does not have.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod backup {
    include!("generated/quorate.rs");
}
