//! The metrics of the queues of tasks in the shards that this node leads.

use std::fmt;

use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_access::AuthCache;
use quorate_redis::task::State;
use quorate_redis_duties::QueueStatus;

/// A key may have any bytes, and different keys need different labels.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'"').add(b'\\').add(b'%');
/// A queue with a longer key has no metrics.
const KEY_BYTES_MAX: usize = 256;
/// The default of `--redis-metrics-queues`.
const QUEUES_MAX: usize = 256;

/// How many queues are named without the flag. A scraper has no login, so it sees no key that a login guards.
pub(super) fn default_limit(users: &AuthCache) -> usize {
    let is_open = users.table().is_some_and(|it| !it.is_enabled() && !it.redis().is_guarded);
    if is_open { QUEUES_MAX } else { 0 }
}

pub(super) fn encode(
    queues: &[QueueStatus],
    limit: usize,
    encoder: &mut DescriptorEncoder,
) -> fmt::Result {
    let shown = || queues.iter().take(limit).filter(|(_, key, _)| key.len() <= KEY_BYTES_MAX);
    quorate_admin::metrics::encode::gauge(
        encoder,
        "quorate_task_queues_omitted",
        "1 if a queue of tasks has no series; see --redis-metrics-queues",
        (shown().count() < queues.len()).into(),
    )?;
    if shown().next().is_none() {
        return Ok(());
    }
    let gauge = |value: u64| ConstGauge::new(value.cast_signed());

    let (name, help) = (
        "quorate_tasks",
        "Tasks of a queue in each state; undos that have failed for long also count as stuck",
    );
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for queue @ (_, _, figures) in shown() {
        for (state, count) in State::ALL.into_iter().zip(figures.counts) {
            // Such an undo used to end as stuck, and operators have their alerts on that.
            gauge(count + if state == State::Stuck { figures.failing_undos } else { 0 })
                .encode(family.encode_family(&labels(queue, Some(("state", state.name()))))?)?;
        }
    }
    let (name, help) = ("quorate_task_tries", "Tries that have ended in a queue of tasks");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for queue @ (_, _, figures) in shown() {
        for (outcome, count) in [("done", figures.tries_done), ("failed", figures.tries_failed)] {
            ConstCounter::new(count)
                .encode(family.encode_family(&labels(queue, Some(("outcome", outcome))))?)?;
        }
    }
    let (name, help) = (
        "quorate_task_queue_delay_seconds",
        "The longest time for which a task of a queue has been due",
    );
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for queue @ (_, _, figures) in shown() {
        gauge(figures.delay_ms / 1000).encode(family.encode_family(&labels(queue, None))?)?;
    }
    let (name, help) = ("quorate_task_queue_paused", "Whether a queue of tasks is paused");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for queue @ (_, _, figures) in shown() {
        gauge(figures.limits.is_paused.into())
            .encode(family.encode_family(&labels(queue, None))?)?;
    }
    Ok(())
}

fn labels(
    (database, key, _): &QueueStatus,
    other: Option<(&'static str, &str)>,
) -> Vec<(&'static str, String)> {
    let mut labels = vec![
        ("db", database.number().to_string()),
        ("queue", percent_encode(key, ESCAPED).to_string()),
    ];
    labels.extend(other.map(|(name, value)| (name, value.to_owned())));
    labels
}
