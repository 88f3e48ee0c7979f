//! A model checker: it visits every state of a small cluster within bounds, breadth first.
//!
//! A simulation tries random runs. An exploration visits every state that any run reaches: every order of messages, every
//! timer, every crash with every loss of unsynced records, every choice. If a promise breaks, it shows a shortest run that
//! breaks it. If none breaks, the promises hold in all runs within the bounds. It uses the same [`quorate_core::Host`] and
//! the same protocol code as production.
//!
//! # What a state is
//!
//! Every node with its disk and its armed timers; the messages under way; past events that the promises refer to
//! ([`Model::History`]); and how much of each bound is used up. Messages are unordered: any of them may arrive next, or
//! never, so loss needs no step of its own. There is no time: an armed timer may fire at any moment.
//!
//! # What a step is
//!
//! A turn of one node (`node` says how it goes): it takes one input, ends its batch, and syncs, or crashes in
//! the middle ([`Syncs`] has the other way). Atomic turns hide no run: a node never has two turns at the same time, and
//! messages may arrive at any later time anyway.
//!
//! # What is kept
//!
//! A 64-bit fingerprint of every state (`fingerprint` states the risk), and the full states of two levels. States that
//! differ only in the ids of their nodes may be treated as one: a state is represented by the smallest of its fingerprints
//! under all renamings. Maps that are sorted by node ids are hashed in that order, so equivalent states look different,
//! unless the maps are hashed by [`quorate_core::NodeId::hash_each`], as Raft's are, except for the sets of votes.
//!
//! # What must come
//!
//! A model may name what every fair run must come to ([`Model::eventually`]): from the start on, or from each state on in
//! which another condition holds. Fairness is weak fairness of each event: a message that stays under way arrives, a timer
//! that stays armed and is not armed again fires, and a disk with unsynced records syncs. So no message is lost for good
//! here. Crashes, repeated messages, requests and hints need not happen. An adversary makes all random choices. A
//! counterexample is a run to a state in which no event has to happen, or a lasso ([`Ending`]). If a bound ends a run that
//! could go on, there is no verdict for it, and [`Awaited::cut`] counts such states. For endless runs there are
//! [`UNBOUNDED`] timers; [`Model::copies_max`], [`Model::counts_records`] and [`Model::is_within`] keep their states few.
//! All states and transitions are kept, with some hundreds of bytes per state, and symmetry is off. `live` explains the
//! method and why it is correct.
//!
//! # Limits
//!
//! Batches of several inputs are not explored. Records that a protocol has released are still folded. A node that stays down
//! is modelled as one that no message reaches. For Raft, compaction and snapshots are not explored, because they need an
//! application; neither are changes of membership and lost disks. A model can name goals, states that some run must reach,
//! to show that the search was not trivial.
//!
//! What must never live here: a clock, or knowledge of a protocol outside the models.
//!
//! Open first: [`model`], [`search`], and `raft` for a model.

mod cluster;
mod fingerprint;
mod live;
pub mod model;
mod node;
#[cfg(feature = "raft")]
pub mod raft;
pub mod report;
pub mod search;
pub mod trace;

pub use model::{
    Bounds, Eventually, Explored, Goal, Happened, Model, Predicate, Snapshot, Syncs, UNBOUNDED,
};
pub use report::{Awaited, Progress, Reached, Report, Stop, Verdict};
pub use search::{Options, explore};
pub use trace::{Action, Counterexample, Ending, Interruption, Letter, Step};
