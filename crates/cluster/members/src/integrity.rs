//! Finds and reports damage in the replicas of all data models.
//!
//! | part | finds |
//! |---|---|
//! | a replica's own reads | a wrong checksum in a block that a request or a merge needs |
//! | `scrub` | a wrong checksum anywhere in a file |
//! | `comparison` | a replica of root or of a shard whose files are sound, and hold other data than the others |
//!
//! A damaged replica fetches a snapshot by itself, or goes on beside the damage if it is the only copy. This file only reports
//! that: in the log, in metrics, and with an alarm.

mod comparison;
mod digests;
mod scrub;

use std::time::Duration;

use quorate_core::{GroupId, SortedMap};
use quorate_duties::LocalNode;
use quorate_duties::rest::Changing;
use quorate_duties::service::Alarm;
use quorate_duties::until;
use quorate_multiraft::care::Damage;
use quorate_root::error::Error;
use tracing::{error, info};

use crate::LocalMember;
use crate::vitals::{IntegrityResults, Vitals};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// For how long the alarm stays after a repair. A small replica is repaired before any monitor has asked.
const ALARM_LASTS: Duration = Duration::from_secs(30);

/// Starts the reports, and scrubs files with a pause of `period` if there is one. [`LocalMember::start`] starts the comparisons.
pub(crate) fn start(local: &LocalMember, period: Option<Duration>) {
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
        let suspects: Vec<GroupId> = {
            let integrity = vitals.integrity.borrow();
            integrity.irreplaceable.keys().chain(&integrity.disputed).copied().collect()
        };
        for group in suspects {
            if node.replica(group).await?.is_none() {
                gone.push(group);
            }
        }
        vitals.integrity.send_modify(|integrity| {
            integrity.irreplaceable.retain(|group, _| !gone.contains(group));
            integrity.disputed.retain(|group| !gone.contains(group));
            let before = std::mem::replace(&mut known, damaged.into_iter().collect());
            for (group, damage) in known.iter().filter(|(group, it)| before.get(group) != Some(it))
            {
                note_change(*group, before.get(group), damage, integrity);
            }
            let unusable = known.iter().filter(|(_, it)| !it.is_repaired && it.losses.is_empty());
            integrity.unusable = unusable.map(|(group, _)| *group).collect();
        });
        let is_sound = vitals.integrity.borrow().damaged() == 0;
        node.rest_if(is_sound, CHECK_EVERY, Changing::STORAGE).await;
    }
}

fn note_change(
    group: GroupId,
    before: Option<&Damage>,
    damage: &Damage,
    integrity: &mut IntegrityResults,
) {
    let new = damage.count.saturating_sub(before.map_or(0, |it| it.count));
    integrity.damage_found += new;
    if !damage.losses.is_empty() {
        error!(
            shard = group.0,
            lost = damage.losses.join("; "),
            "the only replica of a shard is damaged, and refuses the requests for that data; check the disk, and run quorate doctor"
        );
        integrity.irreplaceable.insert(group, damage.losses.clone());
        return;
    }
    if new > 0 {
        error!(
            shard = group.0, error = %damage.error,
            "a replica is damaged, and serves nothing until another replica has sent its data; check the disk"
        );
    }
    let was_kept = before.is_some_and(|it| !it.losses.is_empty());
    if was_kept {
        integrity.irreplaceable.remove(&group);
    }
    if damage.is_repaired && was_kept && new == 0 {
        info!(shard = group.0, "the damaged data of a shard is deleted");
    } else if damage.is_repaired {
        info!(shard = group.0, "a damaged replica is repaired");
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
        if is_damaged || (found > reported && !node.mutants().has("overlooks_repaired_damage")) {
            if is_raised == Some(true)
                || (is_raised == Some(false) && local.set_alarm(Alarm::Damaged, true).await)
            {
                (reported, damaged_at) = (found, Some(node.uptime()));
            }
        } else if is_raised == Some(true)
            && !node.mutants().has("keeps_the_damage_alarm")
            && damaged_at.is_none_or(|at| node.uptime() - at >= ALARM_LASTS)
        {
            local.set_alarm(Alarm::Damaged, false).await;
        }
        // A comparison of replicas finds damage while nothing changes.
        let mut results = vitals.integrity.subscribe();
        let damage = async {
            node.next_round(CHECK_EVERY).await;
            results.wait_for(|it| it.damage_found > reported || it.damaged() > 0).await.is_ok()
        };
        until(damage, node.rest_if(is_raised == Some(false), CHECK_EVERY, Changing::CLUSTER)).await;
    }
}
