//! The calls by which a member of a [standby](quorate_multiraft::standby) feeds its node.

use std::sync::Arc;

use quorate_core::{GroupId, UnixMillis};
use quorate_multiraft::directory::{Directory, Kind, ShardEntry};
pub use quorate_multiraft::standby::{Fed, Feed, OwnRecord};
pub use quorate_root::standby::OwnRecords;

use crate::calls;

calls! {
    /// Keeps reads out until the next [`OpenPoint`].
    ClosePoint -> ();
    /// Is answered once the node has a whole restore point.
    AwaitPoint -> ();
    /// Gives a mirror one step towards a restore point.
    FeedMirror {
        /// The shard's data model; none for root.
        kind: Option<Kind>,
        /// The group.
        group: GroupId,
        /// The step.
        feed: Feed,
    } -> Fed;
    /// Compares a mirror with its shard at the point that it has reached. Gives its position if it fits.
    CheckMirror {
        /// The shard's data model.
        kind: Kind,
        /// The shard.
        shard: Box<ShardEntry>,
    } -> Fed;
    /// Asks for the source's directory, as root's mirror has it.
    GetSourceDirectory -> Arc<Directory>;
    /// All mirrors have a whole restore point.
    OpenPoint {
        /// The start of the point.
        time: UnixMillis,
        /// Its shards at the standby's members.
        directory: Arc<Directory>,
    } -> ();
    /// Asks for the standby's own records.
    GetOwnRecords -> OwnRecords;
    /// Proposes such a record. Only [`GetOwnRecords`] tells the outcome.
    ProposeOwn(OwnRecord) -> ();
}
