//! Tests of the explorer: the bugs that it must find, the correct protocols that it must accept, and that its results are
//! always the same.

mod coin;
mod live;
mod paxos;
mod raft;
mod sameness;
