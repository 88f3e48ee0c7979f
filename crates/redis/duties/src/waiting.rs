//! Blocked clients on their own node. `docs/internals/redis-blocking.md` has the protocol.
//!
//! | file | what it has |
//! |---|---|
//! | `client.rs` | the wait of one command, up to an offer |
//! | `registration.rs` | a waiter's requests to its shards |
//! | `shared_polls.rs` | one held request for many waiters of a shard |
//! | `crowds.rs` | idle workers that come and go without a request |

mod client;
mod crowds;
mod registration;
mod shared_polls;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::{Mutants, UnixMillis};
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_transaction::Unavailable;

pub use client::{BlockedClient, Reservation};

/// The names of the deliberate bugs of crowds.
pub const MUTANTS: &[&str] = &["times_out_unchecked", "shares_an_earlier_check"];

/// All that blocked clients need from their node. The Redis API and the simulator implement it.
pub trait WaitHost: Send + Sync {
    /// Sends a command to the shard of a slot.
    fn ask(&self, slot: Slot, command: Command) -> BoxFuture<'_, Result<Reply, Unavailable>>;

    /// Executes a command atomically whose keys are in several shards.
    fn transact(&self, command: Command) -> BoxFuture<'_, Result<Reply, Unavailable>>;

    /// The slots of the shard that has a slot, as far as the node knows.
    fn shard_of(&self, slot: Slot) -> Option<SlotRange>;

    /// Waits for at least `duration`.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    /// Runs a task, unless the node is stopping.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// A number that no other node draws.
    fn random(&self) -> u64;

    /// Cluster time, as this node knows it.
    fn now(&self) -> UnixMillis;

    /// The deliberate bug that is switched on, if any.
    fn mutants(&self) -> Mutants {
        Mutants::NONE
    }
}

/// What the blocked clients of a node share.
pub struct Waiting {
    host: Box<dyn WaitHost>,
    unsent: Mutex<shared_polls::Unsent>,
    crowds: Mutex<crowds::Crowds>,
}

impl Waiting {
    /// Begins without clients and tasks.
    pub fn new(host: Box<dyn WaitHost>) -> Arc<Self> {
        Arc::new(Waiting { host, unsent: Mutex::default(), crowds: Mutex::default() })
    }
}
