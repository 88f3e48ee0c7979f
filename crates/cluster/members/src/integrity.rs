//! Finds and reports damage in the replicas of all data models.
//!
//! | part | finds |
//! |---|---|
//! | a replica's own reads | a wrong checksum in a block that a request or a merge needs |
//! | `scrub` | a wrong checksum anywhere in a file |
//! | `comparison` | a replica of root or of a shard whose files are sound, and hold other data than the others |
//!
//! A damaged replica fetches a snapshot by itself. This file only reports that: in the log, in metrics, and with an alarm.

mod comparison;
mod digests;
mod scrub;

use std::time::Duration;

use quorate_core::{GroupId, SortedMap};
use quorate_duties::LocalNode;
use quorate_duties::service::Alarm;
use quorate_multiraft::care::Damage;
use quorate_root::error::Error;
use tracing::{error, info};

use crate::LocalMember;
use crate::vitals::Vitals;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// For how long the alarm stays after a repair. A small replica is repaired before any monitor has asked.
const ALARM_LASTS: Duration = Duration::from_secs(30);

/// Starts the reports, and scrubs files with a pause of `period` if there is one. [`LocalMember::start`] starts the comparisons.
pub fn start(local: &LocalMember, period: Option<Duration>) {
    let LocalMember { node, vitals, .. } = local;
    node.spawn("damage report", report(node.clone(), vitals.clone()));
    node.spawn("damage alarm", keep_alarm(local.clone()));
    if let Some(period) = period {
        node.spawn("scrub", scrub::run(period, local.clone()));
    }
}

/// Logs and counts what the replicas have found. Ends when the node has stopped.
async fn report(node: LocalNode, vitals: Vitals) -> Result<(), Error> {
    let mut known: SortedMap<GroupId, Damage> = SortedMap::new();
    loop {
        let (damaged, mut gone) = (node.disk_usage().await?.damage, Vec::new());
        let suspects = {
            let integrity = vitals.integrity.borrow();
            &integrity.irreplaceable | &integrity.disputed
        };
        for group in suspects {
            if node.replica(group).await?.is_none() {
                gone.push(group);
            }
        }
        vitals.integrity.send_modify(|integrity| {
            let is_here = |group: &GroupId| !gone.contains(group);
            integrity.irreplaceable.retain(is_here);
            integrity.disputed.retain(is_here);
            let before = std::mem::replace(&mut known, damaged.into_iter().collect());
            for (group, damage) in known.iter().filter(|(group, it)| before.get(group) != Some(it)) {
                let new = damage.count.saturating_sub(before.get(group).map_or(0, |it| it.count));
                integrity.damage_found += new;
                if new > 0 {
                    error!(
                        shard = group.0, error = %damage.error,
                        "a replica is damaged, and serves nothing until another replica has sent its data; check the disk"
                    );
                }
                if damage.is_repaired {
                    info!(shard = group.0, "a damaged replica is repaired");
                }
            }
            integrity.unusable = known.iter().filter(|(_, it)| !it.is_repaired).map(|(group, _)| *group).collect();
        });
        node.next_round(CHECK_EVERY).await;
    }
}

/// An alarm that is cleared by hand comes back only while a replica is damaged.
async fn keep_alarm(local: LocalMember) {
    let LocalMember { node, vitals, .. } = &local;
    let (mut reported, mut damaged_at) = (0, None::<Duration>);
    loop {
        let (found, is_damaged) = {
            let integrity = vitals.integrity.borrow();
            (integrity.damage_found, integrity.damaged() > 0)
        };
        let is_raised = local.has_alarm(Alarm::Damaged).await;
        if is_damaged || found > reported {
            if is_raised == Some(true)
                || (is_raised == Some(false) && local.set_alarm(Alarm::Damaged, true).await)
            {
                (reported, damaged_at) = (found, Some(node.uptime()));
            }
        } else if is_raised == Some(true)
            && damaged_at.is_none_or(|at| node.uptime() - at >= ALARM_LASTS)
        {
            local.set_alarm(Alarm::Damaged, false).await;
        }
        node.next_round(CHECK_EVERY).await;
    }
}
