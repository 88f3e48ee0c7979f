//! What `quorate health`, `status`, `member add` and `shards recover` say about the Kafka API.

use quorate_client::proto::shards::{KeyspaceHealth, ShardHealth};
use quorate_command::advice::{Adviser, Obstacle};
use quorate_kafka_catalog::{COORDINATOR_KEYSPACE, TOPIC_PREFIX};

const KAFKA_ADVICE: &str =
    "a partition needs a member that runs with --kafka: give that flag to one that has a replica";

/// Advice about topics and coordinators.
pub struct KafkaAdviser;

impl Adviser for KafkaAdviser {
    fn is_topic(&self, keyspace: &str) -> bool {
        keyspace.starts_with(TOPIC_PREFIX)
    }

    fn obstacle<'a>(&self, shard: &'a ShardHealth) -> Option<Obstacle<'a>> {
        Some(Obstacle {
            text: "no Kafka API",
            field: "without_kafka",
            members: &shard.without_kafka,
        })
    }

    fn outage(&self, health: &KeyspaceHealth) -> Option<&'static str> {
        health.unavailable.iter().any(|it| !it.without_kafka.is_empty()).then_some(KAFKA_ADVICE)
    }

    fn new_member(&self, keyspace: &str) -> Option<&'static str> {
        (keyspace == COORDINATOR_KEYSPACE)
            .then_some("This cluster serves Kafka: also give --kafka.")
    }

    fn recovery(&self, keyspace: &str) -> &'static [&'static str] {
        const TORN: &str = "a committed Kafka transaction may stay in only some of its partitions, or without its group offsets; \
                            compare the last records with what their producers have sent";
        match keyspace {
            COORDINATOR_KEYSPACE => &[
                TORN,
                "below feature level 14, a Kafka transaction whose abort was lost may be committed where it had no marker yet",
                "Kafka groups may go back to earlier offsets; undecided transactions are aborted, so restart transactional producers",
            ],
            name if name.starts_with(TOPIC_PREFIX) => &[
                TORN,
                "the offsets of lost Kafka records are used again, so run quorate group reset-offsets for their readers",
            ],
            _ => &[],
        }
    }
}
