//! What the keyspaces keep in root's directory, beside their shards.
//!
//! The directory carries one [`ClusterRecord`], and a [`KeyspaceRecord`] for each keyspace of partitions. They are decoded with
//! the directory, whenever they have changed. `quorate-multiraft` and `quorate-root` read none of their fields. They only ask
//! questions and report events that name no data model:
//!
//! | subject | methods |
//! |---|---|
//! | which members may lead a keyspace | [`ClusterRecord::servers_of`], [`ClusterRecord::may_lead`] |
//! | how the directory indexes it | [`KeyspaceRecord::unique_id`], [`KeyspaceRecord::has_source`] |
//! | how many replicas it has | [`ClusterRecord::wanted_replicas`] |
//! | whether a member may be drained | [`ClusterRecord::check_drain`] |
//! | how far history may be compacted | [`KeyspaceRecord::history_hold`] |
//! | a member is down, or a shard is recovered | [`ClusterRecord::note_health`], [`ClusterRecord::note_recovery`] |
//! | whether time is held | [`ClusterRecord::held_time`] |
//! | the cluster is restored | [`ClusterRecord::restored`], [`ClusterRecord::note_restore`] |
//!
//! What must never live here: a change that a client asks for. Those rules are in the folder of their keyspace.
//!
//! Open first: `lib.rs`, `kind.rs`, `topics.rs`.

pub mod archive;
pub mod broker_settings;
pub mod eventual;
pub mod feeds;
mod kind;
mod time_hold;
pub mod topics;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};

use eventual::EventualCatalog;
use feeds::FeedEntry;
pub use kind::{Kind, RANGE_KEYSPACE, SLOT_KEYSPACE};
pub use time_hold::TimeHold;
use topics::BrokerRegistry;

/// The name of the data of the kind [`Kind::GUEST`].
pub const GUEST_KEYSPACE: &str = "eventual";

/// What the data models keep about the whole cluster. The directory must list the tag of each field.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct ClusterRecord {
    /// Brokers and producer ids. Since level 9.
    #[prost(message, optional, boxed, tag = "16")]
    pub registry: Option<Box<BrokerRegistry>>,
    /// The prefixes of Redis keys that are eventual, and their ring. Since level 12.
    #[prost(message, optional, boxed, tag = "38")]
    pub eventual: Option<Box<EventualCatalog>>,
    /// The settings of the archive. Since level 19.
    #[prost(message, optional, boxed, tag = "81")]
    pub archive: Option<Box<archive::ArchiveSettings>>,
    /// The hold of time. Since level 21.
    #[prost(message, optional, tag = "91")]
    pub time_hold: Option<TimeHold>,
}

/// What a data model keeps about one keyspace. The directory's `Keyspace` must list the tag of each field.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct KeyspaceRecord {
    /// The id of a topic. This and what follows belongs to level 9.
    #[prost(bytes = "bytes", tag = "5")]
    pub id: Bytes,
    /// The settings of a topic that differ from the defaults, by the names that clients use.
    #[prost(btree_map = "string, string", tag = "6")]
    pub settings: BTreeMap<String, String>,
    /// Producers up to this id may have written to an earlier topic of the same name.
    #[prost(uint64, tag = "7")]
    pub producer_id_floor: u64,
    /// How many topics were created up to and with this one.
    #[prost(uint64, tag = "8")]
    pub serial: u64,
    /// The leader epochs of a topic are above this one. Those of earlier topics with its name are not.
    #[prost(uint64, tag = "9")]
    pub epoch_floor: u64,
    /// No other topic has had this name since the topic with this serial was created. None if the name is known to be reused, and
    /// for a topic from below level 18.
    #[prost(uint64, optional, tag = "44")]
    pub unique_since: Option<u64>,
    /// The change feed that writes to a topic. Since level 12.
    #[prost(message, optional, boxed, tag = "24")]
    pub feed: Option<Box<FeedEntry>>,
}

impl ClusterRecord {
    /// Whether the record has the settings of an archive or a hold of time, and nothing of a keyspace.
    pub fn has_only_settings(&self) -> bool {
        self.registry.is_none() && self.eventual.is_none() && self != Self::empty()
    }

    /// The record of a restored cluster, from its members that hold data and its other members.
    pub fn restored(&self, members: (Vec<u64>, Vec<u64>)) -> Self {
        ClusterRecord {
            registry: self.registry.as_ref().map(|it| Box::new(it.restored())),
            eventual: self.eventual.as_ref().map(|it| Box::new(it.restored(members))),
            archive: None,
            time_hold: None,
        }
    }
}

/// A record's fields are encoded among those of the message that carries it. Prost does that only for a `oneof`, so each record
/// has the three functions that prost calls on a `oneof`.
macro_rules! flatten {
    ($record:ident) => {
        impl $record {
            /// The record that a message without any of its fields has.
            pub fn empty() -> &'static Self {
                static EMPTY: LazyLock<$record> = LazyLock::new($record::default);
                &EMPTY
            }

            /// Appends all fields.
            pub fn encode(&self, buffer: &mut impl BufMut) {
                self.encode_raw(buffer);
            }

            /// The length of all fields, in bytes.
            pub fn encoded_len(&self) -> usize {
                Message::encoded_len(self)
            }

            /// Decodes one field, and fails if that is malformed.
            pub fn merge(
                record: &mut Option<Self>,
                tag: u32,
                wire_type: WireType,
                buffer: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                record.get_or_insert_default().merge_field(tag, wire_type, buffer, context)
            }
        }
    };
}

flatten!(ClusterRecord);
flatten!(KeyspaceRecord);
