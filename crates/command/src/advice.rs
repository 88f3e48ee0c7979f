//! What a keyspace adds to the output of the commands that are about the whole cluster.

use quorate_client::proto::shards::{KeyspaceHealth, ShardHealth};

/// A reason why members do not serve a shard although they have a working replica.
pub struct Obstacle<'a> {
    /// The reason, in words that "on n1, n2" can follow.
    pub text: &'static str,
    /// The JSON field that lists the members.
    pub field: &'static str,
    /// The members that the reason applies to, which may be none.
    pub members: &'a [u64],
}

/// Advice for operators about one kind of keyspace. Each method is called for the keyspaces of all kinds.
pub trait Adviser {
    /// Whether a keyspace is a topic. Topics are numerous, so a report names only a few.
    fn is_topic(&self, _keyspace: &str) -> bool {
        false
    }

    /// Why members with a working replica may not serve a shard.
    fn obstacle<'a>(&self, _shard: &'a ShardHealth) -> Option<Obstacle<'a>> {
        None
    }

    /// What to do about a keyspace's unavailable shards.
    fn outage(&self, health: &KeyspaceHealth) -> Option<&'static str>;

    /// A note on a keyspace's under-replicated shards.
    fn under_replication(&self, _health: &KeyspaceHealth) -> Option<&'static str> {
        None
    }

    /// The flags that a new member needs in a cluster with this keyspace, as a sentence.
    fn new_member(&self, _keyspace: &str) -> Option<&'static str> {
        None
    }

    /// Why the drain of a member is not over, in words that follow the member's name.
    fn drain(&self, _health: &KeyspaceHealth, _member: u64) -> Option<&'static str> {
        None
    }

    /// What the recovery of a keyspace's shard means for clients.
    fn recovery(&self, _keyspace: &str) -> &'static [&'static str] {
        &[]
    }
}
