//! Finds and reports damage in the replicas of all data models.
//!
//! | part | finds |
//! |---|---|
//! | a replica's own reads | a wrong checksum in a block that a request or a merge needs |
//! | [`scrub`] | a wrong checksum anywhere in a file |
//! | [`comparison`] | a replica of a shard whose files are sound, and hold other data than the others |
//!
//! A damaged replica fetches a snapshot by itself. This file only reports that: in the log, in metrics, and with an alarm.

mod comparison;
pub(crate) mod digests;
mod scrub;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_core::GroupId;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::Vitals;
use quorate_node::care::Damage;
use quorate_node::error::Error;
use quorate_node::service::Alarm;
use quorate_runtime::tasks;
use tracing::{error, info};

use crate::membership::MembershipService;
use crate::own_alarm::OwnAlarm;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// For how long the alarm stays after a repair. A small replica is repaired before any monitor has asked.
const ALARM_LASTS: Duration = Duration::from_secs(30);

/// Starts the tasks. Files are scrubbed and replicas compared with a pause of `period`, if there is one.
pub(crate) fn start(
    period: Option<Duration>,
    client: &NodeClient,
    membership: &MembershipService,
    vitals: &Vitals,
) {
    tasks::spawn("damage report", report(client.clone(), vitals.clone()));
    tasks::spawn(
        "damage alarm",
        keep_alarm(OwnAlarm::new(membership, Alarm::Damaged), vitals.clone()),
    );
    tasks::spawn(
        "replica comparison",
        comparison::run(period, client.clone(), membership.clone(), vitals.clone()),
    );
    if let Some(period) = period {
        tasks::spawn("scrub", scrub::run(period, client.clone(), vitals.clone()));
    }
}

/// Logs and counts what the replicas have found. Ends when the node has stopped.
async fn report(client: NodeClient, vitals: Vitals) -> Result<(), Error> {
    let mut known: BTreeMap<GroupId, Damage> = BTreeMap::new();
    loop {
        let replicas = client.replicas().await?;
        vitals.integrity.send_modify(|integrity| {
            let is_here = |group: &GroupId| replicas.iter().any(|it| it.info.group == *group);
            integrity.irreplaceable.retain(is_here);
            integrity.disputed.retain(is_here);
            let damaged = replicas.iter().filter_map(|it| Some((it.info.group, it.info.damage.clone()?)));
            let before = std::mem::replace(&mut known, damaged.collect());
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
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// An alarm that is cleared by hand comes back only while a replica is damaged.
async fn keep_alarm(alarm: OwnAlarm, vitals: Vitals) {
    let (mut reported, mut damaged_at) = (0, None::<Instant>);
    loop {
        let (found, is_damaged) = {
            let integrity = vitals.integrity.borrow();
            (integrity.damage_found, integrity.damaged() > 0)
        };
        let is_raised = alarm.is_raised().await;
        if is_damaged || found > reported {
            if is_raised == Some(true) || (is_raised == Some(false) && alarm.set(true).await) {
                (reported, damaged_at) = (found, Some(Instant::now()));
            }
        } else if is_raised == Some(true) && damaged_at.is_none_or(|at| at.elapsed() >= ALARM_LASTS)
        {
            alarm.set(false).await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
