//! Kafka's consumer protocol (KIP-848): the coordinator assigns, and each member moves to its target at its own pace.
//!
//! A change of members, subscriptions or topics raises the group's epoch, and gives each member a new *target*. A member has a
//! *claim* on each partition that it may be reading. It gets a claim only while no other member has one, and loses the claim
//! only by saying that it has stopped reading, or by leaving the group. So no partition has two owners.
//!
//! | file | what it does |
//! |---|---|
//! | `messages.rs` | commands, replies and records |
//! | `heartbeat.rs` | members join, stay and leave |
//! | `claims.rs` | moves a member's claims towards its target, and fences its commits |
//! | `targets.rs` | keeps the group's topics, and begins an epoch |
//! | `assignors.rs` | spreads partitions over members |
//! | `migration.rs` | converts a live group, and serves its classic members |
//! | `embedded.rs` | the subscriptions and assignments of classic consumers as bytes |

mod assignors;
mod claims;
mod embedded;
mod heartbeat;
mod messages;
mod migration;
mod targets;
#[cfg(test)]
mod tests;

pub use messages::{
    Assignor, Beat, Claim, Consumer, Matches, Names, PartitionId, PartitionIds, Standing, Survey,
    Topic, TopicId,
};

/// The epoch with which a member joins.
pub const JOINING: i32 = 0;
/// The epoch with which a member leaves.
pub const LEAVING: i32 = -1;
/// The epoch of a static member that has stopped. Its partitions wait for its next instance until its session ends.
pub const PAUSED: i32 = -2;
