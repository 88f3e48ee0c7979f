//! The wire format of the etcd v3 API: messages and clients, generated from `proto/`.
//!
//! Field numbers and names are etcd's; that is what makes a stock client understand them.
//!
//! What must never live here: a dependency on the server. `quorate-client` exports this crate as `proto`.
//!
//! Open first: `proto/etcdserverpb.proto`, `build.rs`.

/// The encoded descriptors of all messages and services, for reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("descriptors");

/// What keys hold.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code answers to its generator's style"
)]
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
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
    tonic::include_proto!("authpb");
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
    tonic::include_proto!("etcdserverpb");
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
    tonic::include_proto!("grpc.health.v1");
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
    tonic::include_proto!("v3lockpb");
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
    tonic::include_proto!("v3electionpb");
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
    tonic::include_proto!("quorate");
}
