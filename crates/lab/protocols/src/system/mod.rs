//! The classic systems in small.

pub mod bigtable;
pub mod distributed_cache;
pub mod gfs;
pub mod mapreduce;
mod numbered;
pub mod rate_limiters;
pub mod replicated_log;
pub mod resilience;
pub mod rpc;
pub mod task_scheduler;
