//! The names that Kafka uses for its own topics. The directory has such a topic only if an earlier version has created it.

/// The topic that shows the changes of the coordinators.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Its id. The first bits differ from those of all ids that are drawn.
pub const OFFSETS_TOPIC_ID: [u8; 16] = *b"\x01consumeroffsets";

/// Whether no client may create a topic with this name.
pub fn is_reserved_name(name: &str) -> bool {
    matches!(
        name,
        OFFSETS_TOPIC | "__transaction_state" | "__share_group_state" | "__cluster_metadata"
    )
}
