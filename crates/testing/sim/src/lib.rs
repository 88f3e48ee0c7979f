//! Deterministic simulation: a cluster of any protocol, in virtual time, under faults, as a function of one seed.
//!
//! A [`Simulation`] drives one [`quorate_core::Host`] per node, exactly as production does. The environment of the hosts is
//! simulated: a clock that jumps from event to event, a network that loses, repeats, delays and reorders, and disks that
//! forget what was not synced. The same seed gives the same run, byte for byte, on every machine.
//!
//! # A run
//!
//! [`Plan::draw`] draws everything that is decided in advance: a mix (how network, disks and clocks behave throughout) and a
//! schedule (which faults occur when). A run has two phases. During the faults, only safety is checked: the [`Workload`]
//! examines the live nodes after each step. Then everything heals, and the workload may also require progress. At the end it
//! gives its verdict.
//!
//! # A failure
//!
//! A [`Failure`] prints as one line, with the command that replays it. [`shrink()`] repeats the plan with parts removed,
//! until little is left: a few faults, a short time, a few operations. The result has a replay command, too.
//!
//! # Time at a node
//!
//! Inputs of a node wait until its turn. A turn takes the waiting inputs. Then it fires the timers that are due, in the
//! order of their deadlines, and after them those armed without a delay. Then it begins a sync if there are unsynced
//! records. Usually a turn follows its first input immediately. In some runs nodes wait a little, so that inputs gather; a
//! node that was paused finds a backlog. In some runs a node waits for its sync before its next turn, as in production. In
//! others it goes on, which gives orders of events that production would have only with another event loop.
//!
//! # What a crash leaves
//!
//! Every record whose sync was reported, and any prefix of the rest. Messages that were sent stay under way, or are lost
//! with their connection. [`RecordDisk`] keeps records as they are and is fast. [`LogDisk`] runs the write-ahead log of
//! production over a disk that tears and loses writes, and so also finds bugs of the log. Unanswered requests *may have*
//! happened: the workload learns which ones these are.
//!
//! # What a disk loses
//!
//! No synced data, unless [`Bounds::memory_loss`] is set. Then disks rot, misdirect writes, skip them, are replaced by older
//! copies, or are wiped. This happens to one node at a time, and to a minority of all in one run: a node that has lost its
//! memory counts as damaged until the workload reports that it is [whole again](Clients::mark_whole), and until then no
//! other disk is damaged. Use this only for protocols that are made to survive it. [`disk::Loss`] says what such a node can
//! know of its loss.
//!
//! # Mixed versions
//!
//! If [`Bounds::mixed_versions`] is set, messages are encoded on their way, and nodes are restarted as the next version
//! and back, in any order. See [`wire`].
//!
//! # Invariants of this crate
//!
//! - It uses no clock, thread or system randomness, and no order that depends on a hash. Only [`seeds`] runs simulations on
//!   several threads, and measures their time from outside.
//! - The random draws of one part do not affect those of another: the schedule, the run, the workload and the clocks have
//!   separate random streams. So a fault can be removed without changing the rest of the plan.
//! - This crate depends on no particular protocol.
//!
//! # Limits
//!
//! All nodes exist from the start; a node that joins later is one to which the protocol doesn't send messages before. Clock
//! drift and jumps affect only timers, since protocols read no clock. So the difference between two clocks is not simulated.
//! Messages are not corrupted: frames carry checksums.
//!
//! Open first: [`workload`], [`simulation`], [`faults`].

mod by_hand;
pub mod counters;
pub mod disk;
mod disk_faults;
pub mod failure;
pub mod faults;
mod inflict;
pub mod log_disk;
pub mod machines;
pub mod network;
mod node;
pub mod plan;
mod queue;
pub mod rng;
pub mod seeds;
pub mod shrink;
pub mod simulation;
pub mod time;
pub mod trace;
pub mod wire;
pub mod workload;

pub use counters::Counters;
pub use disk::{Damage, DiskFault, DiskMix, Loss, RecordDisk, Recovery, Ruin, SimDisk, SyncEnd};
pub use failure::{Failure, Report, Rule};
pub use faults::{Fault, FaultMix, Scheduled};
pub use log_disk::{LogDisk, LogDiskError, RecordCodec};
pub use machines::Machines;
pub use network::NetworkMix;
pub use plan::{Bounds, Calm, Plan, Reduction, Replay};
pub use rng::{Ppm, Rng};
pub use seeds::{Campaign, Until, run_seeds};
pub use shrink::{Shrunk, shrink, shrink_while};
pub use simulation::{Outcome, Simulation};
pub use time::Time;
pub use trace::{Describe, Digest, Explain, Explanation};
pub use wire::{Encoded, Version, Wire};
pub use workload::{Clients, Cluster, Workload};
