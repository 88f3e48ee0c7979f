//! The metrics of Kafka's transactions. Each node counts those of the coordinators that it leads, so they add up.

use std::fmt;
use std::sync::Arc;

use prometheus_client::encoding::DescriptorEncoder;
use quorate_admin::metrics::ApiMetrics;
use quorate_admin::metrics::encode::{counter, gauge};
use quorate_kafka_keyspace::verdicts::TransactionCounts;

/// The families `quorate_kafka_transaction…`.
#[derive(Debug)]
pub struct TransactionMetrics(pub Arc<TransactionCounts>);

impl ApiMetrics for TransactionMetrics {
    #[rustfmt::skip]
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let it = self.0.get();
        for (name, value, help) in [
            ("quorate_kafka_transactional_ids", it.ids, "Transactional ids of the coordinators that this node leads"),
            ("quorate_kafka_transactions_ongoing", it.ongoing, "Transactions that are not decided"),
            ("quorate_kafka_transactions_ending", it.ending, "Decided transactions that wait for their markers"),
            ("quorate_kafka_transaction_ending_seconds", it.ending_ms_max / 1000, "The longest wait for markers now"),
        ] {
            gauge(encoder, name, help, value as i64)?;
        }
        for (name, value, help) in [
            ("quorate_kafka_transactions_committed", it.committed, "Transactions that this node has completed with a commit"),
            ("quorate_kafka_transactions_aborted", it.aborted, "Transactions that this node has completed with an abort"),
            ("quorate_kafka_transactions_timed_out", it.timed_out, "Transactions that this node has aborted for their timeout"),
        ] {
            counter(encoder, name, help, value)?;
        }
        Ok(())
    }
}
