//! The requests of Kafka's tools for operators.

pub(crate) mod elections;
pub(crate) mod log_dirs;
pub(crate) mod pages;
pub(crate) mod quorum;
pub(crate) mod reassignments;

use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_wire::messages::{PartitionOutcome, TopicIndexes};

use crate::context::Context;
use crate::errors::Refused;

/// The number of topics and their partitions in a request.
pub(crate) fn items(topics: Option<&[TopicIndexes]>) -> usize {
    crate::apis::items(topics.unwrap_or_default(), |it| it.partitions.len())
}

/// The meaning of a null list of topics.
fn all_partitions(catalog: &TopicCatalog) -> Vec<TopicIndexes> {
    let all = catalog.topics.values().chain(&catalog.offsets_topic).map(|topic| TopicIndexes {
        name: topic.name.clone(),
        partitions: (0..).take(topic.partitions.len()).collect(),
    });
    all.collect()
}

fn outcome(cx: &Context, partition_index: i32, refused: Option<Refused>) -> PartitionOutcome {
    let (error_code, error_message) = cx.report(refused);
    PartitionOutcome { partition_index, error_code, error_message }
}
