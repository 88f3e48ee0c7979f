//! A node's checks of itself, for `quorate doctor`. They need no majority. The checks across members are in the command.

pub(crate) mod bundle;
pub(crate) mod hot;
mod losses;
pub(crate) mod progress;
pub(crate) mod space;
mod surroundings;

use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

use quorate_admin::endpoints::Endpoints;
use quorate_admin::wire::{Checkup, Finding};
use quorate_duties::service::{Alarm, Member, Status};
use quorate_frontend::process_stats::ProcessStats;
use quorate_members::progress::Cause;
use quorate_multiraft::clock::ClockStatus;
use quorate_root::error::Error;

use crate::console::events::{alarm_text, name};

/// The use of a disk, a quota or a limit that gives a warning, as in the alerts of `deploy/prometheus`.
const NEARLY_FULL_PERCENT: u64 = 90;
const RENEW_WITHIN_DAYS: u64 = 14;
const DAY_SECONDS: u64 = 86_400;

const FREE_THE_DISK: &str =
    "enlarge the disk, or delete data and run `quorate compact` and `quorate defrag`";
const RAISE_THE_QUOTA: &str = "delete data (for etcd's keys, also run `quorate compact`), or restart the members with a larger quota";

pub(crate) async fn run(endpoints: &Endpoints, status: &Status) -> Result<Checkup, Error> {
    let members = endpoints.node.members(false).await?.members;
    let (mut findings, mut connected) = (Vec::new(), Vec::new());
    findings.extend(progress::findings(endpoints, &members));
    findings.extend(membership(endpoints, status));
    findings.extend(disk(endpoints, status));
    findings.extend(losses::find(endpoints).await);
    findings.extend(damage(endpoints));
    findings.extend(limits(endpoints, status));
    findings.extend(clock(endpoints));
    findings.extend(crate::behaviours::findings(&endpoints.node));
    findings.extend(crate::restored::findings(&endpoints.node, status).await);
    for (usage, expiry) in endpoints.security.expiries().await {
        for (what, end) in [("certificate", expiry.certificate), ("authority", expiry.authority)] {
            findings.extend(
                end.and_then(|end| certificate(&format!("{usage} {what}"), end, SystemTime::now())),
            );
        }
    }
    for (peer, traffic) in endpoints.runtime.peers() {
        let Some(member) = members.iter().find(|it| it.node == peer) else { continue };
        if traffic.calls_from().is_some() {
            connected.push(peer.0);
        }
        // The finding about that peer explains the link.
        let is_explained =
            endpoints.vitals.progress.lock().cause_of(peer) == Some(Cause::LostPackets);
        if traffic.is_detoured.load(Relaxed) && !is_explained {
            let problem = format!(
                "its link to {} is down, so another member relays the messages",
                name(member)
            );
            findings.push(Finding::warning(
                "link-down",
                &problem,
                "repair the network, its MTU or the firewall between the two peer ports",
            ));
        }
    }
    for member in &members {
        findings.extend(member.info.alarms().filter_map(|it| alarm(member, it)));
    }
    findings.extend(surroundings::foreign_disks(endpoints, status, &members, &connected));
    findings.extend(surroundings::dropped_log());
    Ok(Checkup { findings, connected })
}

/// The first reason why the node does not take full part.
fn membership(endpoints: &Endpoints, status: &Status) -> Option<Finding> {
    const WAIT: &str = "keep a majority of the other members running, and stop none until this member's /readyz succeeds";
    Some(if status.awaits_readmission() {
        Finding::warning(
            "lost-state",
            "it has lost its data, and has no vote until it has a new copy",
            WAIT,
        )
    } else if !status.awaited.is_empty() {
        Finding::error(
            "bootstrapping",
            "it waits for the other initial members",
            "start all members of --initial-cluster",
        )
    } else if status.leader.is_none() {
        let fix = "start the members that are down, and check the network and the certificates of the peer ports";
        Finding::error("no-leader", "it has no leader", fix)
    } else if status.is_receiving_snapshot || !endpoints.vitals.missing_votes.borrow().is_empty() {
        Finding::warning("catching-up", "it is still catching up", WAIT)
    } else if status.is_learner && !status.is_data_node {
        Finding::warning(
            "learner",
            "it is a learner, and has no vote",
            "run `quorate member promote NAME` if it stays so",
        )
    } else {
        return None;
    })
}

fn disk(endpoints: &Endpoints, status: &Status) -> Vec<Finding> {
    let (disk, mut findings) = (*endpoints.vitals.disk.borrow(), Vec::new());
    if disk.is_full || endpoints.node.is_disk_full() {
        findings.push(Finding::error(
            "disk-full",
            "its disk is full, so it refuses writes",
            FREE_THE_DISK,
        ));
    } else if let Some(percent) =
        nearly_full(disk.size_bytes.saturating_sub(disk.free_bytes), disk.size_bytes)
    {
        findings.push(Finding::warning(
            "disk-low",
            &format!("its disk is {percent}% full"),
            FREE_THE_DISK,
        ));
    }
    if let Some(trouble) = &status.store_trouble {
        let fix = "check the disk and the permissions of the data directory";
        findings.push(
            Finding::error("disk-error", "it cannot read or write its store", fix)
                .with_details(trouble),
        );
    }
    findings
}

fn damage(endpoints: &Endpoints) -> Option<Finding> {
    let integrity = endpoints.vitals.integrity.borrow();
    let (problem, fix) = if !integrity.disputed.is_empty() {
        (
            "the replicas of a shard differ, and no majority agrees",
            "start the shard's missing members; the log names the shard",
        )
    } else if !integrity.unusable.is_empty() {
        (
            alarm_text(Alarm::Damaged),
            "check the disk. The member fetches a new copy; if the shard has none, restore a backup",
        )
    } else {
        let problem = "it has found damaged data since its start, which is repaired or deleted";
        let fix = "check the disk and the memory; a restart of the member ends this warning";
        return (integrity.damage_found > 0 && integrity.irreplaceable.is_empty())
            .then(|| Finding::warning("damage-repaired", problem, fix));
    };
    Some(Finding::error("damage", problem, fix))
}

/// Checks the quotas, the memory budget and the limit on open files.
fn limits(endpoints: &Endpoints, status: &Status) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut quotas = vec![("etcd", status.occupied_bytes, status.quota_bytes)];
    quotas.extend(
        endpoints
            .vitals
            .keyspaces
            .borrow()
            .iter()
            .map(|(name, it)| (*name, it.used_bytes, it.quota_bytes)),
    );
    for (keyspace, used, quota) in quotas {
        if let Some(percent) = nearly_full(used, quota.unwrap_or(0)) {
            let problem = format!("the keyspace {keyspace} uses {percent}% of its quota");
            findings.push(Finding::warning("quota-low", &problem, RAISE_THE_QUOTA));
        }
    }
    let process = ProcessStats::read();
    let [open, allowed] =
        [process.open_files, process.files_max].map(|it| it.map_or(0, i64::unsigned_abs));
    if nearly_full(open, allowed).is_some() {
        let problem = format!("it has {open} of at most {allowed} files open");
        findings.push(Finding::warning(
            "files-low",
            &problem,
            "raise `ulimit -n` or LimitNOFILE, and restart the member",
        ));
    }
    if process
        .resident_bytes
        .is_some_and(|it| i128::from(it) > endpoints.node.memory().bytes() as i128)
    {
        let fix = "restart the member with a larger --memory, or add members";
        findings.push(Finding::warning("memory-low", "it uses more memory than its budget", fix));
    }
    findings
}

/// The used percentage of a limit, if it is high. The limit 0 is none.
fn nearly_full(used: u64, limit: u64) -> Option<u64> {
    used.saturating_mul(100).checked_div(limit).filter(|percent| *percent >= NEARLY_FULL_PERCENT)
}

fn clock(endpoints: &Endpoints) -> Option<Finding> {
    let ClockStatus { is_agreed, mut offsets, .. } = endpoints.vitals.clocks.borrow().clone();
    offsets.retain(|(_, offset)| offset.exceeds_tolerance());
    if !is_agreed && !offsets.is_empty() {
        let problem = "the members' clocks differ, and no majority of them agrees";
        return Some(Finding::error(
            "clocks-disagree",
            problem,
            "repair the time service of each member",
        ));
    }
    let (_, own) = offsets.iter().find(|(member, _)| *member == endpoints.member)?;
    let side = if own.ms > 0 { "ahead of" } else { "behind" };
    let problem =
        format!("its clock is {:.1} s {side} cluster time", own.ms.unsigned_abs() as f64 / 1e3);
    Some(Finding::warning(
        "clock-wrong",
        &problem,
        "repair its time service before a second clock fails",
    ))
}

fn certificate(what: &str, end: SystemTime, now: SystemTime) -> Option<Finding> {
    let fix = "replace the files, for example with `quorate cert`; the member reads them without a restart";
    let Ok(left) = end.duration_since(now) else {
        return Some(Finding::error(
            "certificate-expired",
            &format!("its {what} has expired"),
            fix,
        ));
    };
    let problem = match left.as_secs().div_ceil(DAY_SECONDS) {
        0 | 1 => format!("its {what} expires within a day"),
        days @ 2..=RENEW_WITHIN_DAYS => format!("its {what} expires within {days} days"),
        _ => return None,
    };
    Some(Finding::warning("certificate-expires", &problem, fix))
}

/// An alarm that makes all members refuse writes. Each node reports it, because the alarm's member may be down.
fn alarm(member: &Member, alarm: Alarm) -> Option<Finding> {
    let (kind, fix) = match alarm {
        Alarm::NoSpace | Alarm::OverQuota(_) => ("quota-full", RAISE_THE_QUOTA),
        Alarm::Corrupt => (
            "corrupt",
            "compare `quorate endpoint hashkv --cluster`, and replace the member that differs",
        ),
        Alarm::DiskFull | Alarm::Damaged => return None,
    };
    let problem = format!("{}, so all members refuse some writes", alarm_text(alarm));
    Some(
        Finding::error(
            kind,
            &problem,
            &format!("{fix}; if the alarm stays, run `quorate alarm disarm`"),
        )
        .on(&name(member)),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_certificate_gives_a_warning_in_its_last_two_weeks_and_then_an_error() {
        let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * DAY_SECONDS);
        let verdicts = [85, 86, 100, 101]
            .map(|now| certificate("peer certificate", day(100), day(now)).map(|it| it.is_error));
        assert_eq!(verdicts, [None, Some(false), Some(false), Some(true)]);
    }

    #[test]
    fn an_unknown_limit_is_never_nearly_full() {
        assert_eq!(
            [nearly_full(5, 0), nearly_full(89, 100), nearly_full(90, 100)],
            [None, None, Some(90)]
        );
    }
}
