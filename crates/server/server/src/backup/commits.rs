//! Keeps Kafka's transactions from committing while the views of a backup are taken.
//!
//! A transaction that was decided before has all its records in the views, and the restored coordinator sends its markers again.
//! No other has a commit marker in any view, and the restored cluster aborts it.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use quorate_frontend::node_client::NodeClient;
use quorate_kafka_keyspace::KafkaClient;
use tokio::time::sleep;

use super::text;

/// For how long commits wait after the last request, if this node stops or its client leaves.
const HOLD: Duration = Duration::from_secs(4);
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// Runs `take` while no transaction commits. It fails if one has.
pub(super) async fn held<T>(
    node: &NodeClient,
    take: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let overtaken = || "a Kafka transaction has committed while the shards were read".to_owned();
    if !has_transactions(node).await? {
        let taken = take.await?;
        return if has_transactions(node).await? { Err(overtaken()) } else { Ok(taken) };
    }
    let holder = RandomState::new().hash_one(0);
    let hold = |time| async move {
        let count = KafkaClient::new(node).hold_commits(holder, time).await;
        count.map_err(|_| "a shard of Kafka's coordinators does not answer".to_owned())
    };
    let renew = async {
        loop {
            sleep(RENEW_EVERY).await;
            // The counts show whether a hold that has ended mattered.
            hold(HOLD).await.ok();
        }
    };
    let taken = match hold(HOLD).await {
        Ok(before) => tokio::select! {
            taken = take => taken.map(|taken| (taken, before)),
            never = renew => never,
        },
        Err(why) => Err(why),
    };
    let after = hold(Duration::ZERO).await;
    let (taken, before) = taken?;
    if after? == before { Ok(taken) } else { Err(overtaken()) }
}

async fn has_transactions(node: &NodeClient) -> Result<bool, String> {
    let catalog = KafkaClient::new(node).catalog(true).await.map_err(text)?;
    Ok(catalog.has_transactions() && !catalog.coordinators.is_empty())
}
