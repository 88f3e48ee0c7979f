//! Watches: a client gets every change of the keys that it names, in order, once, and from the revision that it names.
//!
//! In the naive version, each write sends its changes to all watches. Then the slowest client sets the pace of writes, or its
//! unread messages fill the memory. Here, writes send nothing. The store keeps its past ([`History`]), and the [`Hub`] reads
//! it, on another thread than the event loop that writes. Most watches are *level*: they have got everything that the hub has
//! read, and one look at a change finds those that it concerns ([`index`]). A watch is *behind* if it begins in the past, or if
//! its client does not take its messages. The hub notes how far it has come, forgets the rest, and reads it again later. So a
//! watch costs a bounded amount of memory, however slow its client is. It can lose only changes that a compaction has dropped,
//! and is told so.
//!
//! What lives here: the hub, as a state machine. Its owner gives it newer histories and lets it [`Hub::work`]. The hub reads the
//! values only of keys that are watched, and holds a view of the store only while it has something to read.
//!
//! Invariants:
//! - A watch gets the changes of one revision in one notice, and of no revision twice.
//! - A level watch has got everything that concerns it up to [`Hub::position`]; one that is behind, everything before `next`.
//! - A progress notice never claims more than was sent before.
//!
//! Departures from etcd: requested progress is sent once every watch of the stream is level and the hub has read everything
//! that this node had applied when it was requested. etcd 3.5.1 answers immediately, with a revision that it may not have sent.
//! A watch from a later revision on counts as having got everything before that, and so does not hold back its stream's
//! progress.

mod history;
mod hub;
pub mod index;
mod notice;

pub use history::{History, Known, Wanted};
pub use hub::{Hub, Limits, MUTANTS, SilentShard, WATCHES_PER_STREAM_MAX};
pub use notice::{Notice, Refusal, StreamId, Watch};
