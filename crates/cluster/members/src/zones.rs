//! Logs the zones that the cluster cannot afford to lose.

use std::time::Duration;

use quorate_duties::{LocalNode, START_GRACE, log_start_wait};
use quorate_root::levels::KEYSPACES;
use quorate_root::topology::{MemberLoad, Topology, ZoneRisk};
use tracing::{info, warn};

const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Runs until the node stops. Risks are logged once two checks in a row agree, so not while the balancer removes them.
pub(crate) async fn log_risks(node: LocalNode, has_zone: bool) {
    node.sleep(CHECK_EVERY).await;
    let mut log_at = Duration::ZERO;
    while has_zone && node.status().await.is_ok_and(|status| status.level < KEYSPACES) {
        if node.uptime() >= log_at {
            log_at = node.uptime() + START_GRACE;
            log_start_wait!(
                node.uptime(),
                "--zone has no effect yet; all members must answer, run this version, and not hold the feature level"
            );
        }
        node.sleep(CHECK_EVERY).await;
    }
    let (mut previous, mut logged) = (Vec::new(), Vec::new());
    let mut logged_unzoned = String::new();
    let (mut known, mut topology) = (None, Topology::default());
    while let Ok(cluster) = node.cluster(false).await {
        if known.as_ref() != Some(&cluster) {
            topology = Topology::of(&cluster.members, &cluster.directory);
            known = Some(cluster);
        }
        let members = unzoned(&topology.members).join(", ");
        if !members.is_empty() && members != logged_unzoned {
            warn!(members, "only some members have a zone; restart these with --zone");
        }
        logged_unzoned = members;
        if topology.risks == previous && previous != logged {
            log(&previous);
            logged = previous;
        }
        previous = topology.risks.clone();
        node.sleep(CHECK_EVERY).await;
    }
}

/// The names of the voters and data nodes without a zone, if others have one.
fn unzoned(members: &[MemberLoad]) -> Vec<&str> {
    let started = members.iter().map(|load| &load.member).filter(|it| !it.info.name.is_empty());
    let holders = started.filter(|it| !it.is_learner || it.info.is_data_node);
    let (without, with): (Vec<_>, Vec<_>) = holders.partition(|it| it.info.zone.is_empty());
    if with.is_empty() { Vec::new() } else { without.iter().map(|it| &*it.info.name).collect() }
}

fn log(risks: &[ZoneRisk]) {
    for ZoneRisk { zone, stops_root, shards } in risks {
        warn!(
            zone,
            stops_cluster = stops_root,
            shards = shards.len(),
            "the loss of this zone would leave no majority; see quorate shards topology"
        );
    }
    if risks.is_empty() {
        info!("no majority depends on a single zone any more");
    }
}
