//! The findings of a node's [measure](quorate_members::progress).

use quorate_admin::endpoints::Endpoints;
use quorate_admin::wire::Finding;
use quorate_duties::service::Member;
use quorate_members::progress::{Cause, Measure};

use super::nearly_full;
use crate::console::events::name;

/// These symptoms are a fault whatever the other members have. The others are one only in comparison.
const OWN_FAULTS: [Cause; 4] =
    [Cause::HungDisk, Cause::NoInodes, Cause::FullLogDisk, Cause::SlowDisk];
const LEADS_NOTHING: &str = "it leaves leadership to the other members until that is over";

/// The troubles of this node, and the verdicts of its peers: an impaired member may not answer `doctor` itself.
pub(super) fn findings(endpoints: &Endpoints, members: &[Member]) -> Vec<Finding> {
    let (measure, mut findings) = (endpoints.vitals.progress.lock(), Vec::new());
    for cause in own_causes(&measure) {
        findings.push(finding(cause).with_details(&figure(&measure, cause)));
    }
    let (lossy_links, own) = (measure.lossy_links(), measure.report().cause());
    for member in members {
        let cause = measure.cause_of(member.node);
        if measure.has_ended(member.node) {
            let problem = "it has ended, because an event loop hung in its disk".into();
            findings.push(Finding { problem, ..finding(Cause::HungDisk) }.on(&name(member)));
        } else if let Some(cause) = cause {
            findings.push(finding(cause).with_details(LEADS_NOTHING).on(&name(member)));
        }
        if lossy_links.contains(&member.node) && ![own, cause].contains(&Some(Cause::LargePackets))
        {
            let problem = format!("its link to {} loses large packets", name(member));
            findings.push(Finding { problem, ..finding(Cause::LargePackets) });
        }
    }
    let room = *endpoints.vitals.room.borrow();
    let used = |(free, all): (u64, u64)| nearly_full(all.saturating_sub(free), all);
    if let Some(percent) = room.inodes.and_then(used).filter(|_| !room.lacks_inodes()) {
        let problem = format!("its disk uses {percent}% of its inodes");
        findings.push(Finding::warning("inodes-low", &problem, fix(Cause::NoInodes)));
    }
    if let Some(percent) = room.log_bytes.and_then(used).filter(|_| !room.is_log_disk_full()) {
        let problem = format!("the disk of its log (--wal-dir) is {percent}% full");
        findings.push(Finding::warning("disk-low", &problem, fix(Cause::FullLogDisk)));
    }
    findings
}

/// The troubles that a node reports of itself.
pub(crate) fn own_causes(measure: &Measure) -> impl Iterator<Item = Cause> {
    Cause::ALL.into_iter().filter(|it| {
        measure.report().cause() == Some(*it)
            || (OWN_FAULTS.contains(it) && measure.has_symptom(*it))
    })
}

pub(crate) fn finding(cause: Cause) -> Finding {
    let is_error =
        !matches!(cause, Cause::SlowDisk | Cause::Pauses | Cause::SlowLink | Cause::LostPackets);
    Finding { is_error, ..Finding::warning(cause.name(), cause.text(), fix(cause)) }
}

fn figure(measure: &Measure, cause: Cause) -> String {
    let report = measure.report();
    match cause {
        _ if !measure.has_symptom(cause) => String::new(),
        Cause::HungDisk => format!("the loop has waited for {} s", report.blocked().as_secs()),
        Cause::SlowDisk => format!("its recent syncs take {} ms", report.sync_ms),
        Cause::Pauses => format!("it has stood still {} times in two minutes", report.pauses),
        Cause::SlowLink if measure.is_saturated() => {
            format!(
                "its network is saturated, and a round trip to a majority takes {} ms",
                report.round_trip_ms
            )
        }
        Cause::SlowLink => format!("a round trip to a majority takes {} ms", report.round_trip_ms),
        Cause::LargePackets | Cause::LostPackets | Cause::NoInodes | Cause::FullLogDisk => {
            String::new()
        }
    }
}

fn fix(cause: Cause) -> &'static str {
    match cause {
        Cause::HungDisk => {
            "see the kernel's log, repair or replace the disk, and start the member again"
        }
        Cause::LargePackets => {
            "give its interfaces and the network between the peer ports the same MTU"
        }
        Cause::LostPackets => {
            "check its interface, its cable and its port of the switch; see `ip -s link`"
        }
        Cause::NoInodes => "delete other files from that file system, or enlarge it; see `df -i`",
        Cause::FullLogDisk => "delete other files from that disk, or enlarge it",
        Cause::SlowDisk => "give the member a faster disk, or a disk of its own",
        Cause::Pauses => "check its machine for swapping, CPU limits, snapshots and migrations",
        Cause::SlowLink => {
            "repair its network; if it is far away on purpose, use --ignore link-slow"
        }
    }
}
