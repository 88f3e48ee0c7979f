//! All that relays and duties need of the world.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use quorate_core::{GroupId, Mutants, UnixMillis};
use quorate_duties::event_loops::EventLoop;
use quorate_duties::service::Status;
use quorate_kafka_catalog::Feed;
use quorate_kafka_log::{self as log, Routed};
use quorate_kv::request::{Command, Query, Response};
use quorate_kv::watch::{History, Known};
use quorate_multiraft::Failure;
use quorate_multiraft::directory::Directory;
use quorate_redis::Slot;
use quorate_root::error::Error;

use crate::Interruption;

/// Makes the next directory from the newest one, or none if nothing is to change. It may be called several times.
pub type DirectoryChange<'a> = &'a (dyn Fn(&Directory) -> Option<Directory> + Sync);

/// One node, with timers and threads. A request that has failed may have happened, or may yet happen.
pub trait Host: Sync {
    /// The deliberate bugs that are switched on.
    fn mutants(&self) -> Mutants;

    /// Cluster time.
    fn now(&self) -> UnixMillis;

    /// Waits.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send;

    /// Runs work that must not hold up the event loop, or that reads a [`History`]. It may be run several times.
    fn off_loop<T: Send + 'static>(
        &self,
        work: impl Fn() -> Result<T, Interruption> + Send + 'static,
    ) -> impl Future<Output = Result<T, Interruption>> + Send;

    /// The directory: with every change that was acknowledged before, or as far as the node knows.
    fn directory(
        &self,
        is_linearizable: bool,
    ) -> impl Future<Output = Result<Arc<Directory>, Error>> + Send;

    /// Commits a change of the directory, and returns whether there was one.
    fn change_directory(
        &self,
        change: DirectoryChange<'_>,
    ) -> impl Future<Output = Result<bool, Error>> + Send;

    /// The state of the node's replica of root.
    fn status(&self) -> impl Future<Output = Result<Status, Error>> + Send;

    /// Executes a command in etcd's keyspace.
    fn command(&self, command: Command) -> impl Future<Output = Result<Response, Error>> + Send;

    /// Reads etcd's keyspace, linearizably.
    fn query(&self, query: Query) -> impl Future<Output = Result<Response, Error>> + Send;

    /// The changes of etcd's keyspace: immediately, or once there is more than `beyond`.
    fn history(&self, beyond: Option<Known>)
    -> impl Future<Output = Result<History, Error>> + Send;

    /// Executes a command in the Redis shard of a slot.
    fn command_slot(
        &self,
        slot: Slot,
        command: quorate_redis::Command,
    ) -> impl Future<Output = Result<quorate_redis::Reply, Error>> + Send;

    /// Sends a command to the leader of a partition.
    fn command_partition(
        &self,
        partition: (EventLoop, GroupId),
        command: Routed,
    ) -> impl Future<Output = Result<log::Reply, Failure>> + Send;

    /// Checks the permissions of a feed's creator. It is called between each read and the delivery of its records.
    fn check_access(&self, feed: &Feed) -> impl Future<Output = Result<(), Interruption>> + Send;

    /// Tells the operator why a relay tries again.
    fn report_retry(&self, feed: u64, why: &str);

    /// Tells the operator why a feed has stopped for good.
    fn report_stop(&self, feed: u64, why: &str);
}

/// The result of some work, unless `end` comes first.
pub(crate) async fn until<T>(
    end: impl Future<Output = ()>,
    work: impl Future<Output = T>,
) -> Option<T> {
    match select(pin!(work), pin!(end)).await {
        Either::Left((result, _)) => Some(result),
        Either::Right(_) => None,
    }
}
