//! The commands, replies and records of the consumer protocol.

use crate::Membership;

/// The id of a topic, in a form that is cheap to copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct TopicId {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
}

/// Names a partition. A topic that is created again has other partitions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct PartitionId {
    /// The topic.
    #[prost(message, required, tag = "1")]
    pub topic: TopicId,
    /// The partition's number.
    #[prost(int32, tag = "2")]
    pub index: i32,
}

/// A list of partitions that may be absent from a message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PartitionIds {
    /// The partitions, in order.
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<PartitionId>,
}

/// A list of topics that may be absent from a message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Names {
    /// The names, in order.
    #[prost(string, repeated, tag = "1")]
    pub all: Vec<String>,
}

/// What a group knows of a topic.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Topic {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its id, if it exists.
    #[prost(message, required, tag = "2")]
    pub id: TopicId,
    /// The number of its partitions; 0 if it does not exist.
    #[prost(uint32, tag = "3")]
    pub partitions: u32,
    /// Whether a broker has looked the name up.
    #[prost(bool, tag = "4")]
    pub is_known: bool,
}

/// The topics that a regular expression matches, among those that a user may see.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Matches {
    /// The expression.
    #[prost(string, tag = "1")]
    pub pattern: String,
    /// The user.
    #[prost(string, tag = "2")]
    pub user: String,
    /// The topics, in order.
    #[prost(string, repeated, tag = "3")]
    pub names: Vec<String>,
}

/// A way to spread partitions over members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Assignor {
    /// Members get equally many partitions, and few partitions move.
    Uniform = 0,
    /// Members get the same range of each topic.
    Range = 1,
}

/// A partition that a member may be reading.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Claim {
    /// The partition.
    #[prost(message, required, tag = "1")]
    pub partition: PartitionId,
    /// The member's epoch when it got the partition.
    #[prost(int32, tag = "2")]
    pub since: i32,
    /// Whether the member was told to give the partition up.
    #[prost(bool, tag = "3")]
    pub is_revoked: bool,
}

/// The part of a member's record that exists while its group has the consumer protocol.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Consumer {
    /// The group's epoch when the member last had nothing to give up.
    #[prost(int32, tag = "1")]
    pub epoch: i32,
    /// The epoch before. The member still has it if a reply was lost.
    #[prost(int32, tag = "2")]
    pub previous_epoch: i32,
    /// It rises with each entry of this member. See [`Beat::version`].
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// The topics that it has subscribed to by name.
    #[prost(string, repeated, tag = "4")]
    pub names: Vec<String>,
    /// The regular expression that it has subscribed to; empty if there is none.
    #[prost(string, tag = "5")]
    pub pattern: String,
    /// The user who sent the expression.
    #[prost(string, tag = "6")]
    pub user: String,
    /// The [`Assignor`] that it votes for.
    #[prost(enumeration = "Assignor", optional, tag = "7")]
    pub assignor: Option<i32>,
    /// Its zone.
    #[prost(string, optional, tag = "8")]
    pub rack: Option<String>,
    /// Its claims, in the order of their partitions.
    #[prost(message, repeated, tag = "9")]
    pub claims: Vec<Claim>,
    /// The partitions that it should have in the group's epoch, in order.
    #[prost(message, repeated, tag = "10")]
    pub target: Vec<PartitionId>,
    /// Whether it uses JoinGroup and SyncGroup.
    #[prost(bool, tag = "11")]
    pub is_classic: bool,
}

/// See [`Command::Beat`](crate::Command::Beat). An absent field has not changed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Beat {
    /// The member, with its epoch as the generation.
    #[prost(message, required, tag = "1")]
    pub membership: Membership,
    /// Without it, the heartbeat only reads. With the [`Standing::version`] of that read, the heartbeat is an entry. An entry
    /// that was overtaken is refused: it could release a partition that the member has got since.
    #[prost(uint64, optional, tag = "2")]
    pub version: Option<u64>,
    /// The client's name for itself.
    #[prost(string, tag = "3")]
    pub client_id: String,
    /// The client's address.
    #[prost(string, tag = "4")]
    pub client_host: String,
    /// The client's user.
    #[prost(string, tag = "5")]
    pub user: String,
    /// After how long a silent member is removed.
    #[prost(uint32, tag = "6")]
    pub session_timeout_ms: u32,
    /// How long the member may take to give a partition up.
    #[prost(uint32, optional, tag = "7")]
    pub rebalance_timeout_ms: Option<u32>,
    /// See [`Consumer::names`].
    #[prost(message, optional, tag = "8")]
    pub names: Option<Names>,
    /// See [`Consumer::pattern`].
    #[prost(string, optional, tag = "9")]
    pub pattern: Option<String>,
    /// The [`Assignor`] that the member votes for.
    #[prost(enumeration = "Assignor", optional, tag = "10")]
    pub assignor: Option<i32>,
    /// The member's zone.
    #[prost(string, optional, tag = "11")]
    pub rack: Option<String>,
    /// The partitions that the member reads.
    #[prost(message, optional, tag = "12")]
    pub owned: Option<PartitionIds>,
    /// The topics in which the broker's catalog differs from the group's [`Survey`].
    #[prost(message, repeated, tag = "13")]
    pub topics: Vec<Topic>,
    /// What the member's expression matches.
    #[prost(message, optional, tag = "14")]
    pub matches: Option<Matches>,
}

/// See [`Reply::Standing`](crate::Reply::Standing).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Standing {
    /// Whether the heartbeat changes something, and must be repeated with the version. The epoch does not count then.
    #[prost(bool, tag = "1")]
    pub needs_entry: bool,
    /// The member's [`Consumer::version`]; 0 for a new member.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The member's epoch.
    #[prost(int32, tag = "3")]
    pub epoch: i32,
    /// The partitions that the member may read, unless it knows them.
    #[prost(message, optional, tag = "4")]
    pub assignment: Option<PartitionIds>,
    /// Whether the member waits for partitions that others still have.
    #[prost(bool, tag = "5")]
    pub is_waiting: bool,
    /// Whether the group has a topic that no broker has looked up.
    #[prost(bool, tag = "6")]
    pub needs_topics: bool,
}

/// See [`Reply::Survey`](crate::Reply::Survey).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Survey {
    /// The topics of all members.
    #[prost(message, repeated, tag = "1")]
    pub topics: Vec<Topic>,
    /// What the asking member's expression has matched so far.
    #[prost(message, optional, tag = "2")]
    pub matches: Option<Matches>,
}

impl From<[u8; 16]> for TopicId {
    fn from(bytes: [u8; 16]) -> Self {
        let number = u128::from_be_bytes(bytes);
        TopicId { high: (number >> 64) as u64, low: number as u64 }
    }
}

impl TopicId {
    /// The id as clients have it.
    pub fn to_bytes(self) -> [u8; 16] {
        ((u128::from(self.high) << 64) | u128::from(self.low)).to_be_bytes()
    }
}

impl Topic {
    pub(super) fn unknown(name: &str) -> Self {
        Topic { name: name.into(), ..Topic::default() }
    }

    /// A topic pays for the claims and targets of its partitions, so no limit can stop a reconciliation.
    pub(crate) fn bytes(&self) -> usize {
        let each = size_of::<Claim>() + size_of::<PartitionId>();
        size_of::<Topic>() + self.name.len() + self.partitions as usize * each
    }
}

impl Matches {
    pub(super) fn is_for(&self, consumer: &Consumer) -> bool {
        self.pattern == consumer.pattern && self.user == consumer.user
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Matches>() + self.pattern.len() + self.user.len() + bytes_of(&self.names)
    }
}

impl Assignor {
    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }
}

impl Consumer {
    pub(crate) fn bytes(&self) -> usize {
        let texts = self.pattern.len() + self.user.len() + self.rack().len();
        size_of::<Consumer>() + texts + bytes_of(&self.names)
    }
}

impl Beat {
    /// Whether the heartbeat says what the member subscribes to.
    pub fn has_subscription(&self) -> bool {
        self.names.is_some() || self.pattern.is_some()
    }

    /// About how many bytes its subscription and its topics can add to a group.
    pub(crate) fn bytes(&self) -> usize {
        self.names.as_ref().map_or(0, |it| bytes_of(&it.all))
            + self.pattern().len()
            + self.matches.as_ref().map_or(0, Matches::bytes)
            + self.topics.iter().map(Topic::bytes).sum::<usize>()
    }
}

fn bytes_of(names: &[String]) -> usize {
    size_of_val(names) + names.iter().map(String::len).sum::<usize>()
}
