//! The trait by which a keyspace gives its changes to change feeds, so that neither imports the other.
//!
//! A [`ChangeSource`] is a keyspace whose shards keep each feed's changes until the feed acknowledges them. The Redis keyspace is
//! one. etcd's keys need none, because each node reads their history. `docs/internals/feeds.md` has the design.
//!
//! What must never live here: a type of one keyspace, or reading a clock, a socket, a file or randomness.
//!
//! Open first: this file, then `json.rs`.

pub mod json;

use std::ops::RangeInclusive;
use std::sync::OnceLock;

use bytes::Bytes;
use quorate_catalog::feeds::FeedEntry;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_multiraft::Failure;
use quorate_multiraft::directory::Directory;
use quorate_root::error::Error;

/// The answer of a [`ChangeSource`]. Each request may be repeated.
pub type Answering<'a, T> = BoxFuture<'a, Result<T, Interruption>>;

/// A keyspace whose shards keep changes for feeds. A shard is named by its first slot, and a feed by its id.
///
/// A shard numbers the changes of a feed without gaps, and a change has the same number on every replica. When a shard splits,
/// it keeps the earlier changes of all its keys, and the new shard begins with none.
pub trait ChangeSource: Sync {
    /// The keyspace's shards in a directory.
    fn shards(&self, directory: &Directory) -> Vec<u16>;

    /// Makes all shards keep changes for these feeds and no others. A shard that has had a higher `version` ignores the request.
    fn subscribe<'a>(
        &self,
        node: &'a LocalNode,
        directory: &'a Directory,
        version: u64,
        feeds: &[&FeedEntry],
    ) -> Answering<'a, ()>;

    /// Reads the oldest changes that a shard keeps, linearizably. It stops the feed if the shard has lost its changes.
    fn read<'a>(&self, node: &'a LocalNode, shard: u16, feed: u64) -> Answering<'a, ChangePage>;

    /// Lets a shard drop the changes below a number. The shard may use the room for more of the feed's contents.
    fn acknowledge<'a>(
        &self,
        node: &'a LocalNode,
        shard: u16,
        feed: u64,
        below: u64,
    ) -> Answering<'a, ()>;

    /// Returns when a shard may have changes. The shard can sleep meanwhile.
    fn await_changes<'a>(&self, node: &'a LocalNode, shard: u16, feed: u64) -> Answering<'a, ()>;

    /// Measures a feed in all shards: linearizably, or without waking an idle shard.
    fn lag<'a>(&self, node: &'a LocalNode, feed: u64, is_linearizable: bool) -> Answering<'a, Lag>;

    /// Makes the record for one of [`ChangePage::changes`], which can take long. Returns none if this version cannot read it.
    fn render(&self, feed: u64, change: Bytes) -> Option<ChangeRecord>;
}

/// The oldest changes that a shard keeps for a feed.
#[derive(Clone, Debug)]
pub struct ChangePage {
    /// The slots of the shard that has answered.
    pub slots: RangeInclusive<u16>,
    /// The number of the first change.
    pub first: u64,
    /// The changes, in the source's own encoding.
    pub changes: Vec<Bytes>,
    /// What follows these changes.
    pub rest: Rest,
    /// Whether the shard was split off, and another shard may still keep earlier changes of its keys.
    pub has_predecessor: bool,
    /// Whether the page reaches the shard's last split, so that no later change has a key of another shard.
    pub reaches_split: bool,
}

/// What follows a [`ChangePage`] in its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rest {
    /// Nothing, until a key is written.
    Nothing,
    /// More changes, which the shard has now or adds when the page is acknowledged.
    More,
    /// A gap: the backlog has passed its bound, and the shard has kept no change since.
    Overflow,
}

/// A change as a feed's consumers get it.
#[derive(Clone, Debug)]
pub struct ChangeRecord {
    /// The key that has changed, or none if the change concerns many keys.
    pub key: Option<Bytes>,
    /// The change as [JSON](json).
    pub value: Vec<u8>,
    /// The time of the change, since the Unix epoch.
    pub time_ms: u64,
}

/// How far a feed is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The changes that a source's shards keep, or the revisions of etcd's keyspace that it has not passed.
    pub changes: u64,
    /// The bytes of the largest backlog of a shard.
    pub bytes: u64,
    /// Whether some of the keys that it begins with are still to be read.
    pub is_copying: bool,
    /// Whether a shard has passed the bound. The feed stops once that shard has delivered what it has.
    pub has_overflowed: bool,
}

/// Why a relay does not go on.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    /// It begins again after a pause.
    #[error("{0}")]
    Retry(String),
    /// The feed stops for good, because it would skip changes, or has lost a permission.
    #[error("{0}")]
    Stop(String),
    /// The feed was stopped or deleted.
    #[error("the feed has ended")]
    Ended,
}

#[derive(Default)]
struct Registered(OnceLock<&'static dyn ChangeSource>);

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        Interruption::Retry(error.to_string())
    }
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Error::from(failure).into()
    }
}

/// Gives the feeds of this node and all its clones their source. A keyspace calls this before any task runs.
pub fn register(node: &LocalNode, source: &'static dyn ChangeSource) {
    node.state::<Registered>().0.get_or_init(|| source);
}

/// The source that a keyspace has [registered](register).
///
/// # Errors
/// [`Error::Unsupported`] if the node has no such keyspace.
pub fn source(node: &LocalNode) -> Result<&'static dyn ChangeSource, Error> {
    let registered = node.state::<Registered>().0.get().copied();
    registered.ok_or(Error::Unsupported("a feed of a keyspace that this node lacks"))
}
