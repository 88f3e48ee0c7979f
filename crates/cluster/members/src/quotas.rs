//! Keeps a node within its disk and within the quotas of its keyspaces.
//!
//! *The reserve.* To free space takes space: tombstones are flushed, and files are rewritten before the old ones go. So the disk
//! counts as full while some is left, and deletions can still make room.
//!
//! *Under pressure*, that is with a full disk or above a quota, replicas free even small amounts of garbage without being asked.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_duties::replicas::{self, LocalReplica};
use quorate_engine::{DiskSpace, Effort};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::{Disk, KeyspaceSize, Vitals};
use quorate_node::directory::{Kind, SLOT_KEYSPACE};
use quorate_node::error::Error;
use quorate_node::service::Alarm;
use quorate_runtime::Metrics;
use quorate_runtime::tasks;
use quorate_tls::LogThrottle;
use tracing::{info, warn};

use crate::config::Config;
use crate::membership::MembershipService;
use crate::own_alarm::OwnAlarm;

const CHECK_DISK_EVERY: Duration = Duration::from_millis(200);
/// A quota is exceeded by what is written in this time.
const CHECK_QUOTA_EVERY: Duration = Duration::from_millis(50);
/// How often a keyspace without a quota is measured, and the least pause between two reclaims.
const REST: Duration = Duration::from_secs(1);
/// How many times as long as a reclaim the pause after it is.
const PAUSE_PER_RECLAIM: u32 = 4;

/// The quota of one data model. That of etcd's keyspace is root's own, and has etcd's alarm.
#[derive(Clone, Copy)]
struct Quota {
    keyspace: &'static str,
    kind: Kind,
    flag: &'static str,
    bytes: Option<u64>,
    remedy: &'static str,
}

/// The background tasks of one node. Each ends with an error when the node has stopped.
struct Space {
    client: NodeClient,
    data_dir: PathBuf,
    quotas: Vec<Quota>,
    metrics: Arc<Metrics>,
    vitals: Vitals,
}

/// Starts the tasks.
pub(crate) fn start(
    config: &Config,
    client: &NodeClient,
    membership: &MembershipService,
    metrics: &Arc<Metrics>,
    vitals: &Vitals,
) {
    // Also without their APIs: the node may have replicas, and an alarm of an earlier start.
    let quotas = vec![
        Quota {
            keyspace: SLOT_KEYSPACE,
            kind: Kind::SLOTS,
            flag: "--redis-quota-bytes",
            bytes: config.redis_quota_bytes,
            remedy: "Delete keys",
        },
        // Coordinators have no quota, so consumers go on committing their offsets.
        Quota {
            keyspace: "kafka",
            kind: Kind::TOPIC,
            flag: "--kafka-quota-bytes",
            bytes: config.kafka_quota_bytes,
            remedy: "Delete topics or records, shorten their retention",
        },
    ];
    let (client, metrics, vitals) = (client.clone(), metrics.clone(), vitals.clone());
    let space =
        Arc::new(Space { client, data_dir: config.data_dir.clone(), quotas, metrics, vitals });
    for &quota in &space.quotas {
        let alarm = OwnAlarm::new(membership, Alarm::OverQuota(quota.kind));
        tasks::spawn("quota", space.clone().keep_quota(quota, alarm));
    }
    tasks::spawn("disk reserve", space.clone().keep_reserve());
    tasks::spawn("reclaim", space.reclaim_under_pressure());
}

impl Quota {
    fn used_bytes(&self, replicas: &[LocalReplica]) -> u64 {
        let own = replicas.iter().filter(|replica| replica.info.kind == Some(self.kind));
        own.map(|it| it.info.size.disk_bytes + it.info.size.unflushed_bytes).sum()
    }

    fn is_exceeded_by(&self, used_bytes: u64) -> bool {
        self.bytes.is_some_and(|bytes| used_bytes > bytes)
    }
}

impl Space {
    async fn keep_reserve(self: Arc<Self>) -> Result<(), Error> {
        let mut was_full = false;
        loop {
            let replicas = self.client.replicas().await?;
            let unflushed_bytes = replicas.iter().map(|it| it.info.size.unflushed_bytes).sum();
            let dir = self.data_dir.clone();
            // A disk that hangs must not stop the event loop.
            let disk = tokio::task::spawn_blocking(move || DiskSpace::at(&dir)).await;
            let disk = disk.ok().flatten();
            let is_full = replicas.iter().any(|replica| replica.info.is_disk_full)
                || disk.is_some_and(|it| is_short(it, unflushed_bytes, was_full));
            if std::mem::replace(&mut was_full, is_full) != is_full {
                self.metrics.note_disk_full(is_full);
            }
            let (free_bytes, size_bytes) =
                disk.map_or((0, 0), |it| (it.free_bytes, it.total_bytes));
            self.vitals.disk.send_replace(Disk {
                free_bytes,
                size_bytes,
                is_full: self.metrics.is_disk_full(),
            });
            tokio::time::sleep(CHECK_DISK_EVERY).await;
        }
    }

    /// Without a quota it still runs, to clear the alarm of an earlier start.
    async fn keep_quota(self: Arc<Self>, quota: Quota, alarm: OwnAlarm) -> Result<(), Error> {
        let Quota { keyspace, flag, remedy, bytes: quota_bytes, .. } = quota;
        loop {
            // In this order, so that an alarm that was cleared after a defragmentation is not raised by an older size.
            let is_raised = alarm.is_raised().await;
            let used_bytes = quota.used_bytes(&self.client.replicas().await?);
            self.vitals.keyspaces.send_modify(|all| {
                all.insert(keyspace, KeyspaceSize { used_bytes, quota_bytes });
            });
            let is_exceeded = quota.is_exceeded_by(used_bytes);
            if is_raised == Some(!is_exceeded) && alarm.set(is_exceeded).await {
                match is_exceeded {
                    true => warn!(
                        keyspace,
                        used_bytes,
                        "a keyspace is larger than its quota: all members refuse writes that grow it. {remedy}, or start the \
                         members with a larger {flag}"
                    ),
                    false => info!(keyspace, used_bytes, "a keyspace is within its quota again"),
                }
            }
            tokio::time::sleep(if quota_bytes.is_some() { CHECK_QUOTA_EVERY } else { REST }).await;
        }
    }

    async fn reclaim_under_pressure(self: Arc<Self>) -> Result<(), Error> {
        let log_throttle = LogThrottle::default();
        loop {
            let began = Instant::now();
            let mut replicas = self.client.replicas().await?;
            if !self.metrics.is_disk_full() {
                let exceeded =
                    self.quotas.iter().filter(|it| it.is_exceeded_by(it.used_bytes(&replicas)));
                let mut kinds: Vec<_> = exceeded.map(|quota| Some(quota.kind)).collect();
                if self.client.status().await?.is_over_quota {
                    kinds.extend([None, Some(Kind::RANGES)]);
                }
                replicas.retain(|replica| kinds.contains(&replica.info.kind));
            }
            if let Some(error) = replicas::reclaim(replicas, Effort::IfWorthwhile).await
                && log_throttle.is_news("not reclaimed")
            {
                warn!(%error, "cannot free the space of deleted data yet");
            }
            tokio::time::sleep(REST.max(began.elapsed() * PAUSE_PER_RECLAIM)).await;
        }
    }
}

/// Whether the reserve would be touched once all is flushed. A full disk must gain a little more, so that the alarm
/// does not flap.
fn is_short(disk: DiskSpace, unflushed_bytes: u64, was_full: bool) -> bool {
    let reserve = disk.reserve_bytes();
    disk.free_bytes < unflushed_bytes + reserve + if was_full { reserve / 16 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_when_what_is_unflushed_would_touch_its_reserve() {
        let is_short = |free: u64, total: u64, unflushed: u64, was_full| {
            let disk = DiskSpace { free_bytes: free << 20, total_bytes: total << 20 };
            is_short(disk, unflushed << 20, was_full)
        };
        assert!(!is_short(260, 10_000, 0, false));
        assert!(is_short(260, 10_000, 5, false));
        assert!(is_short(260, 10_000, 0, true));
        assert!(!is_short(100, 400, 0, false), "a small disk has a smaller reserve");
    }
}
