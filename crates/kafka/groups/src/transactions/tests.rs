//! The rules of transactions in one replica, without Raft.
