//! Consensus among nodes that may crash, over links that may lose messages. No node is Byzantine.

pub mod ben_or;
pub mod epaxos;
pub mod flexible_paxos;
pub mod flp;
pub mod multi_paxos;
pub mod paxos;
pub mod two_generals;
pub mod viewstamped_replication;
pub mod zab;
