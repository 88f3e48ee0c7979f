//! Finishes the Kafka transactions that no client's request finishes: after a timeout, a crash or a restore.
//!
//! It also runs without the Kafka API, because such a node may lead a coordinator for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_api_kafka::admin::TransactionMetrics;
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_keyspace::KafkaClient;
use quorate_node::kafka::groups::transactions::{DOUBT_AFTER_MS, Participant, Ticket};
use quorate_runtime::tasks;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const LOOK_FOR_COORDINATORS_EVERY: Duration = Duration::from_secs(1);
const ASK_EVERY: Duration = Duration::from_millis(200);
const DOUBT_EVERY: Duration = Duration::from_millis(DOUBT_AFTER_MS / 4);
/// How many doubts are resolved at a time with one coordinator.
const INQUIRIES_MAX: usize = 32;

/// Starts the task, which ends when the node stops.
pub(crate) fn start(client: &NodeClient) -> Arc<TransactionMetrics> {
    let metrics = Arc::<TransactionMetrics>::default();
    tasks::spawn("Kafka verdicts", run(client.clone(), metrics.clone()));
    metrics
}

async fn run(client: NodeClient, metrics: Arc<TransactionMetrics>) {
    let (mut endings, mut in_flight) = (JoinSet::new(), BTreeSet::new());
    let (mut inquiries, mut doubt_at) = (JoinSet::new(), Instant::now());
    let mut asked = BTreeSet::new();
    while KafkaClient::new(&client).catalog(false).await.is_ok_and(|it| it.coordinators.is_empty())
    {
        sleep(LOOK_FOR_COORDINATORS_EVERY).await;
    }
    loop {
        let with_doubts = doubt_at <= Instant::now();
        let Some(unfinished) = KafkaClient::new(&client).unfinished_transactions(with_doubts).await
        else {
            return;
        };
        metrics.set(unfinished.census);
        for ending in
            unfinished.endings.into_iter().filter(|it| in_flight.insert(it.verdict.ticket))
        {
            let client = client.clone();
            endings.spawn(tasks::supervised("Kafka verdicts", async move {
                // After a failure, the coordinator gives it out again.
                if let Ok(completion) = KafkaClient::new(&client).finish_transaction(&ending).await
                {
                    completion.await.ok();
                }
                ending.verdict.ticket
            }));
        }
        if with_doubts {
            doubt_at = Instant::now() + DOUBT_EVERY;
        }
        // A coordinator that does not answer holds up only its own transactions.
        let mut by_coordinator = BTreeMap::<_, Vec<_>>::new();
        for doubt in unfinished.doubts {
            by_coordinator.entry(doubt.0.coordinator).or_default().push(doubt);
        }
        for (coordinator, doubts) in by_coordinator.into_iter().filter(|it| asked.insert(it.0)) {
            let client = client.clone();
            inquiries.spawn(tasks::supervised("Kafka inquiries", async move {
                resolve(client, doubts).await;
                coordinator
            }));
        }
        sleep(ASK_EVERY).await;
        while let Some(Ok(coordinator)) = inquiries.try_join_next() {
            asked.remove(&coordinator);
        }
        while let Some(Ok(ticket)) = endings.try_join_next() {
            in_flight.remove(&ticket);
        }
    }
}

/// A doubt that is not resolved comes again.
async fn resolve(client: NodeClient, doubts: Vec<(Ticket, Participant)>) {
    let mut tasks = JoinSet::new();
    for (ticket, participant) in doubts {
        if tasks.len() >= INQUIRIES_MAX {
            tasks.join_next().await;
        }
        let client = client.clone();
        tasks.spawn(
            async move { KafkaClient::new(&client).resolve_doubt(ticket, participant).await },
        );
    }
    while tasks.join_next().await.is_some() {}
}
