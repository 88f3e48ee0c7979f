//! The settings that all brokers share. They belong to feature level 18.

use std::collections::BTreeMap;

/// The settings from each source. A value in an earlier field wins.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct SettingsRecord {
    /// The values that clients have set under the id of some broker.
    #[prost(btree_map = "string, string", tag = "1")]
    pub set_for_one: BTreeMap<String, String>,
    /// The values that clients have set for all brokers.
    #[prost(btree_map = "string, string", tag = "2")]
    pub set_for_all: BTreeMap<String, String>,
    /// The values that were chosen from those of the members. They outlast the members.
    #[prost(btree_map = "string, string", tag = "3")]
    pub agreed: BTreeMap<String, String>,
    /// The members that have settings or are no brokers.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<MemberSettings>,
    /// The values that count only for one consumer group, and win there. A key is a name, a slash and the group's id.
    #[prost(btree_map = "string, string", tag = "9")]
    pub of_groups: BTreeMap<String, String>,
    /// Whether this record is older than all topics. Otherwise an upgrade or a restore has brought topics, whose owners do not
    /// expect the first settings of the members.
    #[prost(bool, tag = "5")]
    pub precedes_topics: bool,
}

/// The settings that a member was last started with.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct MemberSettings {
    /// The member.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// The settings; empty if the member is no broker.
    #[prost(btree_map = "string, string", tag = "2")]
    pub values: BTreeMap<String, String>,
}

impl SettingsRecord {
    /// The record of a restored cluster, which has the same values and other members.
    pub(crate) fn restored(&self) -> Self {
        SettingsRecord { members: Vec::new(), precedes_topics: false, ..self.clone() }
    }
}
