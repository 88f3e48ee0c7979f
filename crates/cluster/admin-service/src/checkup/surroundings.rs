//! What a node notices around it: members with the disks of another cluster, and a log that takes no lines.

use quorate_admin::endpoints::Endpoints;
use quorate_admin::wire::Finding;
use quorate_duties::cluster_identity::KnownDisks;
use quorate_duties::service::{Member, Status};
use quorate_runtime::log_output;

use crate::console::events::name;

/// The members that this node has refused, and that have not come back with another disk.
pub(super) fn foreign_disks(
    endpoints: &Endpoints,
    status: &Status,
    members: &[Member],
    connected: &[u64],
) -> Vec<Finding> {
    let disks = endpoints.node.state::<KnownDisks>();
    let is_foreign = |it: &&Member| disks.was_foreign(it.node) && !connected.contains(&it.node.0);
    // If it has never had a leader, this node may be the one with the wrong disk.
    let finding = match status.leader {
        Some(_) => refused,
        None if disks.has_served() => refused_and_needed,
        None => undecided,
    };
    members.iter().filter(is_foreign).map(|it| finding(&name(it))).collect()
}

fn refused(member: &str) -> Finding {
    let problem = "it has started with the disk of another cluster, and is refused";
    let fix = "give it its right volume, or start it with an empty data directory and --initial-cluster-state existing";
    Finding::error("foreign-disk", problem, fix).on(member)
}

fn refused_and_needed(member: &str) -> Finding {
    let fix = "give it its right volume. If that is lost and no majority is left, run `quorate recover` on another member; use \
               neither this disk nor a backup of it";
    Finding { fix: fix.into(), ..refused(member) }
}

fn undecided(member: &str) -> Finding {
    let problem =
        format!("its disk and that of {member} are of different clusters with the same flags");
    let fix = "start the other members, whose majority decides; or stop the member that has the wrong volume, and \
               give it the right one";
    Finding::error("foreign-disk", &problem, fix)
}

pub(super) fn dropped_log() -> Option<Finding> {
    let lines = log_output::dropped_since_working();
    let fix = "repair the log's collector or make room for its file; if the collector has ended, restart the member";
    (lines > 0).then(|| {
        Finding::warning(
            "log-dropped",
            "it drops log lines, because its log is closed, full or stalled",
            fix,
        )
        .with_details(&format!("lines dropped since the log last worked: {lines}"))
    })
}
