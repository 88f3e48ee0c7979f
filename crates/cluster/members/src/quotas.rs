//! Keeps a node within the quotas of its keyspaces.
//!
//! *Under pressure*, that is with a full disk or above a quota, replicas free even small amounts of garbage without being asked.

use std::time::Duration;

use quorate_duties::replicas;
use quorate_duties::rest::Changing;
use quorate_duties::service::Alarm;
use quorate_engine::Effort;
use quorate_multiraft::directory::Kind;
use quorate_root::error::Error;
use tracing::{info, warn};

use crate::LocalMember;
use crate::recent_lines::is_news;
use crate::vitals::KeyspaceSize;

/// A quota is exceeded by what is written in this time.
const CHECK_QUOTA_EVERY: Duration = Duration::from_millis(50);
/// How often a keyspace without a quota is measured, and the least pause between two reclaims.
const REST: Duration = Duration::from_secs(1);
/// How many times as long as a reclaim the pause after it is.
const PAUSE_PER_RECLAIM: u32 = 4;

/// The quota of one data model. That of etcd's keyspace is root's own, and has etcd's alarm.
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceQuota {
    /// The keyspace's name in metrics and logs.
    pub keyspace: &'static str,
    /// The kind of the replicas that count.
    pub kind: Kind,
    /// The flag that sets the quota.
    pub flag: &'static str,
    /// The limit on this node, if there is one.
    pub bytes: Option<u64>,
    /// The start of a sentence that tells an operator how to free space.
    pub remedy: &'static str,
}

pub(crate) fn start(local: &LocalMember, quotas: Vec<KeyspaceQuota>) {
    for &quota in &quotas {
        local.node.spawn("quota", local.clone().keep_quota(quota));
    }
    local.node.spawn("reclaim", local.clone().reclaim_under_pressure(quotas));
}

impl KeyspaceQuota {
    fn is_exceeded_by(&self, used_bytes: u64) -> bool {
        self.bytes.is_some_and(|bytes| used_bytes > bytes)
    }
}

impl LocalMember {
    /// Without a quota it still runs, to clear the alarm of an earlier start.
    async fn keep_quota(self, quota: KeyspaceQuota) -> Result<(), Error> {
        let KeyspaceQuota { keyspace, flag, remedy, bytes: quota_bytes, .. } = quota;
        let alarm = Alarm::OverQuota(quota.kind);
        loop {
            // A size without the shards would clear the alarm.
            self.node.await_loops().await?;
            // In this order, so that an alarm that was cleared after a defragmentation is not raised by an older size.
            let is_raised = self.has_alarm(alarm).await;
            let used_bytes = self.node.disk_usage().await?.bytes_of(quota.kind);
            self.vitals.keyspaces.send_modify(|all| {
                all.insert(keyspace, KeyspaceSize { used_bytes, quota_bytes });
            });
            let mutants = self.node.mutants();
            let is_exceeded = match quota.is_exceeded_by(used_bytes) {
                true => !mutants.has("raises_no_quota_alarm"),
                false => is_raised == Some(true) && mutants.has("keeps_the_quota_alarm"),
            };
            if is_raised == Some(!is_exceeded) && self.set_alarm(alarm, is_exceeded).await {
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
            let period = if quota_bytes.is_some() { CHECK_QUOTA_EVERY } else { REST };
            // Files are deleted in the background, and no write shows that while all are refused.
            let is_within = !is_exceeded && is_raised == Some(false);
            self.node.rest_if(is_within, period, Changing::STORAGE).await;
        }
    }

    async fn reclaim_under_pressure(self, quotas: Vec<KeyspaceQuota>) -> Result<(), Error> {
        loop {
            let began = self.node.uptime();
            let (usage, is_full) = (self.node.disk_usage().await?, self.node.is_disk_full());
            let exceeded = quotas.iter().filter(|it| it.is_exceeded_by(usage.bytes_of(it.kind)));
            let mut kinds: Vec<_> = exceeded.map(|quota| Some(quota.kind)).collect();
            if self.node.status().await?.is_over_quota {
                kinds.extend([None, Some(Kind::RANGES)]);
            }
            let has_pressure = is_full || !kinds.is_empty();
            let mut replicas = if has_pressure { self.node.replicas().await? } else { Vec::new() };
            replicas.retain(|replica| is_full || kinds.contains(&replica.info.kind));
            if let Some(error) = replicas::reclaim(replicas, Effort::IfWorthwhile).await
                && is_news(&self.node, "not reclaimed")
            {
                warn!(%error, "cannot free the space of deleted data yet");
            }
            let pause = REST.max((self.node.uptime() - began) * PAUSE_PER_RECLAIM);
            self.node.rest_if(!has_pressure, pause, Changing::STORAGE).await;
        }
    }
}
