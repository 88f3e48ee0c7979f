//! What `/metrics` shows: counters that the client APIs keep, and gauges that are computed from the node's status at each
//! scrape.
//!
//! Metrics with etcd's names have etcd's meaning, so that dashboards for etcd keep working. Metrics that etcd does not have
//! begin with `quorate_`.

mod archive;
mod certificates;
pub mod encode;
pub mod grpc;
mod health;
mod memory;
mod peers;
mod process;
mod progress;
pub mod requests;
mod scrape;
mod spans;
mod storage;
mod vitals;

use std::borrow::Cow;
use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use prometheus_client::encoding::{DescriptorEncoder, text};
use prometheus_client::registry::Registry;
use quorate_duties::BoxFuture;
use quorate_frontend::request_stats::BUCKETS;
use quorate_members::progress::SAMPLE_EVERY;
use quorate_root::error::Error;
use quorate_runtime::metrics::Durations;

use crate::endpoints::Endpoints;
use scrape::Scrape;

/// The metric families that a client API adds to `/metrics`.
pub trait ApiMetrics: fmt::Debug + Send + Sync {
    /// Encodes the current values.
    ///
    /// # Errors
    /// Only those of the encoder.
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result;

    /// The series that the console draws. They are the same in each call, and their buckets are [`BUCKETS`].
    fn traffic(&self) -> Vec<Traffic> {
        Vec::new()
    }
}

/// The requests of one kind since the node started.
#[derive(Clone, Debug)]
pub struct Traffic {
    /// The name of the series.
    pub name: &'static str,
    /// How many were answered.
    pub requests: u64,
    /// The upper bound of each bucket of their durations in seconds, and the count in it.
    pub buckets: Vec<(f64, u64)>,
}

impl Traffic {
    /// One request for each duration.
    pub fn of(name: &'static str, durations: &Durations) -> Self {
        let (buckets, _) = durations.read();
        Traffic { name, requests: buckets.iter().map(|(_, count)| count).sum(), buckets }
    }

    /// No requests.
    pub fn none(name: &'static str) -> Self {
        Traffic::of(name, &Durations::new(&BUCKETS))
    }

    /// Adds the requests of another series with the same buckets.
    pub fn add(&mut self, other: &Traffic) {
        self.requests += other.requests;
        self.buckets.iter_mut().zip(&other.buckets).for_each(|(sum, bucket)| sum.1 += bucket.1);
    }
}

/// The counters that do not depend on a wire protocol.
#[derive(Debug, Default)]
pub struct Counters {
    proposals_pending: AtomicI64,
    proposals_failed: AtomicU64,
    health_checks_passed: AtomicU64,
    health_checks_failed: AtomicU64,
}

/// A command in flight.
#[derive(Debug)]
pub struct Proposal<'a> {
    counters: &'a Counters,
}

impl Counters {
    /// Counts a command as in flight until the returned value is dropped.
    pub fn proposal(&self) -> Proposal<'_> {
        self.proposals_pending.fetch_add(1, Relaxed);
        Proposal { counters: self }
    }

    pub(crate) fn count_health_check(&self, passed: bool) {
        let counter = if passed { &self.health_checks_passed } else { &self.health_checks_failed };
        counter.fetch_add(1, Relaxed);
    }
}

impl Proposal<'_> {
    /// Counts an error if the cluster caused it. An invalid request is not a failed proposal.
    pub fn count_failure(&self, error: &Error) {
        let failed = matches!(error, Error::NoLeader | Error::TimedOut | Error::Stopped);
        self.counters.proposals_failed.fetch_add(u64::from(failed), Relaxed);
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        self.counters.proposals_pending.fetch_sub(1, Relaxed);
    }
}

/// The text of `/metrics`, in OpenMetrics.
pub fn open_metrics(endpoints: &Endpoints) -> BoxFuture<'_, Result<String, Error>> {
    Box::pin(collect(endpoints))
}

async fn collect(endpoints: &Endpoints) -> Result<String, Error> {
    let Endpoints { node, member, vitals, .. } = endpoints;
    let status = node.status().await?;
    let mut shards = Vec::new();
    // These wait for all event loops. One may be found to hang only after the scrape has begun.
    for keyspace in &endpoints.keyspaces {
        if let Some(collecting) = keyspace.shard_metrics(endpoints, status.level) {
            tokio::select! {
                biased;
                () = until_a_loop_hangs(endpoints) => break,
                collected = collecting => shards.push(collected),
            }
        }
    }
    let critical_zones = match status.level >= quorate_root::levels::KEYSPACES {
        true => node.topology().await.map_or(0, |topology| topology.risks.len()),
        false => 0,
    };
    // A scraper has no user.
    let mut health = vitals.survey.borrow().health.clone();
    crate::private_names::hide(endpoints, node, &mut health.keyspaces, |it| &mut it.name).await;
    let members = node.members(false).await.map(|it| it.members).unwrap_or_default();
    let members = Vec::from_iter(members.iter().map(|member| member.node));
    let progress =
        progress::ProgressMetrics { me: *member, members: members.clone(), vitals: vitals.clone() };
    let peers = peers::PeerMetrics { me: *member, members, runtime: endpoints.runtime.clone() };
    let certificates = certificates::CertificateMetrics(endpoints.security.expiries().await);
    let archive = crate::archive::state(node, false).await.unwrap_or_default();
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Scrape { endpoints: endpoints.clone(), status }));
    registry.register_collector(Box::new(peers));
    registry.register_collector(Box::new(certificates));
    registry.register_collector(Box::new(archive::ArchiveMetrics(archive)));
    registry.register_collector(Box::new(memory::MemoryMetrics(node.memory().clone())));
    shards.into_iter().for_each(|it| registry.register_collector(it));
    registry.register_collector(Box::new(health::CriticalZones(critical_zones)));
    registry.register_collector(Box::new(health::HealthMetrics(health)));
    registry.register_collector(Box::new(vitals::VitalsMetrics(endpoints.clone())));
    registry.register_collector(Box::new(storage::StorageMetrics(vitals.clone())));
    registry.register_collector(Box::new(progress));
    registry.register_collector(Box::new(spans::SpanMetrics(node.spans().cloned())));
    let mut text = String::with_capacity(16 * 1024);
    text::encode(&mut text, &registry).expect("a string takes what is written to it");
    Ok(text.lines().flat_map(|line| [with_bound_last(line), "\n".into()]).collect())
}

async fn until_a_loop_hangs(endpoints: &Endpoints) {
    while !endpoints.vitals.progress.lock().is_hung() {
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
}

/// Moves the label `le` of a histogram's line behind all other labels. Scripts that were written for etcd expect it there.
fn with_bound_last(line: &str) -> Cow<'_, str> {
    let bucket = || {
        let (name, labels) = line.split_once("_bucket{le=")?;
        let (bound, labels) = labels.split_once(',')?;
        let (labels, count) = labels.rsplit_once('}')?;
        Some(format!("{name}_bucket{{{labels},le={bound}}}{count}"))
    };
    is_bucket(line).then(bucket).flatten().map_or(Cow::Borrowed(line), Cow::Owned)
}

fn is_bucket(line: &str) -> bool {
    line.split_once('{').is_some_and(|(name, _)| name.ends_with("_bucket"))
}

/// Converts OpenMetrics to Prometheus' older text format, which is the default, as in etcd. There, the `HELP` and `TYPE`
/// lines of a counter have its full name.
pub(crate) fn plain_text(open_metrics: &str) -> String {
    let counters: Vec<&str> = open_metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"))
        .collect();
    let mut text = String::with_capacity(open_metrics.len() + 16 * counters.len());
    for line in open_metrics.lines().filter(|line| *line != "# EOF") {
        let named = ["# HELP ", "# TYPE "].into_iter().find_map(|what| {
            let (name, rest) = line.strip_prefix(what)?.split_once(' ')?;
            counters.contains(&name).then_some((what, name, rest))
        });
        match named {
            Some((what, name, rest)) => text.push_str(&format!("{what}{name}_total {rest}")),
            // In the older format, whole numbers have no decimal point.
            None if is_bucket(line) => text.push_str(&line.replace(".0\"}", "\"}")),
            None => text.push_str(line),
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_of_a_bucket_is_its_last_label() {
        for (line, expected) in [
            (r#"a_bucket{le="0.5",b="c",d="e"} 7"#, r#"a_bucket{b="c",d="e",le="0.5"} 7"#),
            (r#"a_bucket{le="+Inf"} 7"#, r#"a_bucket{le="+Inf"} 7"#),
            (r#"a{b="c"} 7"#, r#"a{b="c"} 7"#),
        ] {
            assert_eq!(with_bound_last(line), expected);
        }
    }

    #[test]
    fn the_older_format_names_counters_in_full_and_has_no_end() {
        let open = "# HELP a Of a.\n# TYPE a counter\na_total 1\n# HELP b Of b.\n# TYPE b gauge\nb 2\n# EOF\n";
        let plain = "# HELP a_total Of a.\n# TYPE a_total counter\na_total 1\n# HELP b Of b.\n# TYPE b gauge\nb 2\n";
        assert_eq!(plain_text(open), plain);
    }
}
