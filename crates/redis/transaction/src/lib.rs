//! Redis transactions across shards: two-phase locking, and two-phase commit with the decision in a participant's log.
//!
//! Source: Gray, "Notes on data base operating systems", 1978; Corbett et al., "Spanner", 2012, section 4.2.1.
//! Model: asynchronous; any node may crash; each shard is a Raft group.
//! Safety: transactions are atomic, and strictly serializable together with single commands.
//! Liveness: every transaction ends. Needs: its shards keep their leaders for long enough.
//! Departures: locks are leases in the leaders' memory. A participant that only reads logs nothing. Aborts are presumed.
//! Omitted: snapshot reads without locks.
//! Cost: three round trips before the reply, two of them with a commit. A read has two, and no log entry.
//! Read next: `docs/internals/redis-transactions.md`.
//!
//! What lives here: the coordinator, and the recovery of the transactions that a coordinator has left. Both are `async` functions
//! that need no particular executor, so the server and the simulator run the same code.
//! `relay.rs` and `series.rs` keep the order of a pipeline across shards without a transaction. `patience.rs` ends a client's
//! wait for a lock.
//!
//! What must never live here: the participant (`quorate-redis-keyspace`), and a clock, a socket, a thread or randomness.
//!
//! Open first: `coordinator.rs`, `attempt.rs`, `commands.rs`.

mod attempt;
mod commands;
mod completion;
mod concurrency;
mod coordinator;
mod guesses;
mod pages;
mod patience;
mod predictor;
mod relay;
mod scripts;
mod series;
mod unavailable;
mod undeclared;
mod values;
mod waiters;

use std::time::Duration;

use quorate_core::{Mutants, UnixMillis};
use quorate_redis::script::{Call, Evaluation, ScriptMemory};
use quorate_redis::{Command, Reply, Slot, SlotRange};

pub use completion::{Completion, recover};
pub use coordinator::{Executed, ScriptSite, execute, execute_unless};
pub use patience::{Holder, Patience, SHARED_GRACE, Wait, WaitLimits};
pub use predictor::Predictor;
pub use relay::{Leg, RELAY_MUTANTS, Relay};
pub use series::Series;
pub use unavailable::{ABANDONED, DAMAGED, DISK_FULL, OVER_QUOTA, REDUCED, Unavailable};
pub use undeclared::{ExpectedKeys, FoundKeys};

/// The names of the deliberate bugs in the coordinator and in recovery.
pub const MUTANTS: &[&str] = &[
    "locks_in_any_order",
    "presumes_a_lost_decision_aborted",
    "forgets_before_all_have_committed",
    "recovers_without_asking",
    "trusts_predictions",
    "runs_an_abandoned_transaction",
];

/// The way to the shards' leaders.
pub trait Transport {
    /// Sends a command to the shard of a slot, and follows its leader for some seconds. The error says why there is no reply.
    fn ask(&self, slot: Slot, command: Command) -> impl Future<Output = Result<Reply, String>>;

    /// The deliberate bugs that are switched on.
    fn mutants(&self) -> Mutants {
        Mutants::default()
    }
}

/// All that a coordinator needs from its world.
pub trait Cluster: Transport {
    /// A running script. Dropping it stops the script.
    type Script: Script;

    /// The slots of each shard, in order. The list may be old; it must become current some time after a `Moved`.
    fn shards(&self) -> Vec<SlotRange>;

    /// As [`Transport::ask`], in the background.
    fn tell(&self, slot: Slot, command: Command);

    /// Ends after some time.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    /// A monotonic time.
    fn uptime(&self) -> Duration;

    /// A number that no other coordinator draws.
    fn random(&self) -> u64;

    /// Computes something that may take seconds. None if the process stops.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>>;

    /// Waits for something scarce. Only a transaction that has all its locks asks.
    fn reserve(&self, _: Resource) -> impl Future<Output = Option<Permit>> {
        async { None }
    }

    /// Reserves memory for work that can be left undone. None if the node has little room.
    fn spare_memory(&self, _bytes: usize) -> Option<Permit> {
        None
    }

    /// An empty reservation for the long replies to a script. Without one, they have the limits of commands.
    fn script_memory(&self) -> Option<Box<dyn ScriptMemory>> {
        None
    }

    /// A copy of this node's replica of a shard, if it has one. The replica may be behind its leader.
    fn copy_replica(
        &self,
        _shard: Slot,
        _at: UnixMillis,
    ) -> impl Future<Output = Option<ReplicaCopy>> {
        async { None }
    }

    /// What a call will probably use beyond its declared keys. A wrong answer costs time, and never safety.
    fn expect_keys(&self, _call: &Call) -> ExpectedKeys {
        ExpectedKeys::default()
    }

    /// Learns what a call has used.
    fn learn_keys(&self, _call: &Call, _found: &FoundKeys) {}

    /// Starts a script at a time. `has_restarted` says whether an earlier run ended with [`ScriptEvent::Restart`].
    fn start(&self, call: &Call, now: UnixMillis, has_restarted: bool) -> Self::Script;
}

/// What only some transactions of a node have at one time. They are reserved in this order, so there is no deadlock.
#[derive(Clone, Copy, Debug)]
pub enum Resource {
    /// A thread with an interpreter, here or at a leader.
    Interpreter,
    /// Memory for the first parts of values, whose size is not known yet.
    FirstParts,
    /// Memory for copies of large values.
    Copies,
}

/// Gives a [`Resource`] back when it is dropped.
pub type Permit = Box<dyn Send + Sync>;

/// Executes commands on a private copy of a replica, as [`Fork::predict`](quorate_redis::store::Fork::predict) does.
pub type ReplicaCopy = Box<dyn FnMut(&[Command]) -> Option<Reply> + Send + Sync>;

/// A script as a coroutine.
pub trait Script {
    /// Runs the script up to its next event. A command that it has the predictor answer is no event.
    fn next(&mut self, predictor: &mut Predictor) -> impl Future<Output = ScriptEvent>;

    /// Gives it the reply to its command. One that is [beyond a limit](Reply::is_beyond_limit) must abort it.
    fn reply(&mut self, reply: Reply);
}

/// Why a script has paused.
#[derive(Debug)]
pub enum ScriptEvent {
    /// It waits for the reply to a command.
    Command(Command),
    /// It must start again, without its writes.
    Restart,
    /// It has ended.
    Done(Evaluation),
}
