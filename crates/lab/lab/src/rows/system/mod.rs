//! The rows of the classic systems.

mod bigtable;
mod distributed_cache;
mod gfs;
mod mapreduce;
mod rate_limiters;
mod replicated_log;
mod resilience;
mod rpc;
mod task_scheduler;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<rpc::Rpc>(),
    &Adapter::of::<gfs::Gfs>(),
    &Adapter::of::<bigtable::Bigtable>(),
    &Adapter::of::<mapreduce::MapReduce>(),
    &Adapter::of::<task_scheduler::TaskScheduler>(),
    &Adapter::of::<replicated_log::ReplicatedLog>(),
    &Adapter::of::<distributed_cache::DistributedCache>(),
    &Adapter::of::<resilience::Resilience>(),
    &Adapter::of::<rate_limiters::RateLimiters>(),
];
