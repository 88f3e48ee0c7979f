//! The flags of `serve` for the Kafka API.

use clap::{ArgAction, Args};
use quorate_server::Settings;

#[derive(Debug, Args)]
pub(super) struct KafkaFlags {
    /// Serve the Kafka API too, beside each port for clients: at 9092, if that is 2379
    #[arg(long, env = "QUORATE_KAFKA", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub(super) kafka: bool,

    /// How far above each port for clients that of the Kafka API is
    #[arg(long, value_name = "N", env = "QUORATE_KAFKA_PORT_OFFSET")]
    #[arg(default_value_t = Settings::default().kafka_port_offset)]
    pub(super) kafka_port_offset: u16,

    /// Where to listen for Kafka clients instead; with TLS if a port for clients has it
    #[arg(long, value_name = "IP:PORT", env = "QUORATE_KAFKA_LISTEN")]
    pub(super) kafka_listen: Option<String>,

    /// Where Kafka clients reach this node [default: the host of --advertise-client-urls, and the port that it listens on]
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_KAFKA_ADVERTISE")]
    pub(super) kafka_advertise: Option<String>,

    /// How many partitions a topic has if its creator does not say, up to 1,024
    #[arg(long, value_name = "N", env = "QUORATE_KAFKA_PARTITIONS")]
    #[arg(default_value_t = Settings::default().kafka_partitions)]
    pub(super) kafka_partitions: usize,

    /// Create a topic when a client first uses it
    #[arg(long, env = "QUORATE_KAFKA_AUTO_CREATE_TOPICS", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = true, value_name = "BOOL")]
    pub(super) kafka_auto_create_topics: bool,
}
