//! Turns the answers of a cluster into findings.
//!
//! The names that clients have chosen and the texts of errors belong only in a finding's details, which a bundle leaves out.

use std::net::IpAddr;

use quorate_client::ClientError;
use quorate_client::proto::shards::Finding;
use quorate_server::hung_disk_in;

use super::facts::{Facts, NodeFacts, OTHER_CLUSTER, cause, not_checked};
use crate::user::grants::IDLE_ACLS;
use crate::{backup, counted};

/// Fewer voters or replicas do not survive the loss of one.
const COPIES_MIN: usize = 3;
const DETAILS_MAX: usize = 10;

/// All findings, with causes before their effects. A problem that several members have is listed once.
pub(super) fn findings(facts: &Facts, is_strict: bool) -> Vec<Finding> {
    let is_production = is_strict || !is_on_loopback(facts);
    let mut all = Vec::from_iter(lost_majority(facts));
    all.extend(super::lost_votes::finding(facts));
    for node in &facts.nodes {
        all.extend(lost_zone(facts, node));
        all.extend(silence(facts, node));
    }
    for node in &facts.nodes {
        all.extend(own_findings(node));
    }
    all.extend(shards_and_feeds(facts));
    all.extend(backups(facts, is_production));
    all.extend(versions(facts));
    all.extend(redundancy(facts, is_production));
    for node in &facts.nodes {
        // A port on a loopback address may be open on purpose. An ACL shows that this one is not meant to be.
        let open = node
            .openings
            .iter()
            .flatten()
            .filter(|it| is_strict || !it.is_local || it.kind == IDLE_ACLS);
        all.extend(open.map(|it| Finding::warning(&it.kind, &it.risk, &it.fix).on(&node.name())));
    }
    all.extend_from_slice(&facts.failures);
    merged(all)
}

fn merged(all: Vec<Finding>) -> Vec<Finding> {
    let extend = |known: &mut Vec<String>, mut more: Vec<String>| {
        more.retain(|it| !known.contains(it));
        known.append(&mut more);
    };
    let mut merged: Vec<Finding> = Vec::new();
    for finding in all {
        match merged.iter_mut().find(|it| it.kind == finding.kind && it.problem == finding.problem)
        {
            Some(known) => {
                extend(&mut known.members, finding.members);
                extend(&mut known.details, finding.details);
            }
            None => merged.push(finding),
        }
    }
    // The operator has to see each setting before accepting it.
    let is_long =
        |it: &&mut Finding| it.details.len() > DETAILS_MAX + 1 && !it.kind.starts_with("settings-");
    for finding in merged.iter_mut().filter(is_long) {
        let omitted = finding.details.split_off(DETAILS_MAX).len();
        finding.details.push(format!("and {omitted} more"));
    }
    merged
}

/// Whether the members advertise only addresses that other machines cannot reach, as those of `quorate up` do.
fn is_on_loopback(facts: &Facts) -> bool {
    let is_local = |url: &String| {
        let address = url.rsplit('/').next().unwrap_or_default();
        let host =
            address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        url.starts_with("unix")
            || host == "localhost"
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    let mut members = facts.nodes.iter().filter_map(|it| it.seen.member.as_ref());
    members.all(|it| it.peer_ur_ls.iter().chain(&it.client_ur_ls).all(is_local))
}

/// Whether a member is silent, and no other member has a connection from it. This command alone may just lack a route.
fn is_down(facts: &Facts, node: &NodeFacts) -> bool {
    let mut witnesses = facts.nodes.iter().filter_map(NodeFacts::checkup).peekable();
    !node.seen.answers()
        && witnesses.peek().is_some()
        && node.id().is_some_and(|id| witnesses.all(|it| !it.connected.contains(&id)))
}

fn lost_majority(facts: &Facts) -> Option<Finding> {
    let voters = || facts.nodes.iter().filter(|it| it.seen.votes());
    let (all, answering) = (voters().count(), voters().filter(|it| it.seen.answers()).count());
    if all == 0 || answering > all / 2 || facts.has_leader() {
        return None;
    }
    let problem = format!(
        "there is no majority: {} of {all} voters must answer, and {} did not",
        all / 2 + 1,
        all - answering
    );
    let fix =
        "start the members that are down; if they are lost for good, see `quorate recover --help`";
    Some(Finding::error("no-majority", &problem, fix))
}

/// Blames the zone if it has several members, and all are down.
fn lost_zone(facts: &Facts, node: &NodeFacts) -> Option<Finding> {
    let zone = facts.topology.zone(node.id()?)?;
    let members = || {
        facts.nodes.iter().filter(|it| it.id().and_then(|id| facts.topology.zone(id)) == Some(zone))
    };
    let fix = "check the power and the network of that zone, and stop no other member";
    (members().count() > 1 && members().all(|it| is_down(facts, it))).then(|| {
        Finding::error("zone-down", &format!("all members of zone {zone} are down"), fix)
            .on(&node.name())
    })
}

fn silence(facts: &Facts, node: &NodeFacts) -> Option<Finding> {
    let error = node.seen.status.as_ref().err()?;
    let finding = if matches!(error, ClientError::Refused { .. }) {
        not_checked("member", error)
    } else if let Some(hung) = hung_disk_in(&error.to_string()) {
        hung
    } else if is_down(facts, node) && cause(error).ends_with(OTHER_CLUSTER) {
        let fix = "stop it; give it its right volume, or start it with an empty data directory and --initial-cluster-state existing";
        Finding::error("foreign-disk", "it serves the data of another cluster", fix)
            .with_details(&cause(error))
    } else if is_down(facts, node) {
        let fix = "start it, or repair its network; if it is lost for good, run `quorate member remove NAME` and add another";
        Finding::error("member-down", "the member is down or cut off", fix)
            .with_details(&cause(error))
    } else {
        let fix = "restart it if it hangs; otherwise check its certificate and --advertise-client-urls, and your --endpoints";
        Finding::error("unreachable", "it does not answer this command, but may be running", fix)
            .with_details(&cause(error))
    };
    Some(finding.on(&node.name()))
}

fn own_findings(node: &NodeFacts) -> Vec<Finding> {
    let Ok(status) = &node.seen.status else { return Vec::new() };
    let mut findings = match (node.checkup(), &node.version) {
        (Some(checkup), _) => checkup.findings.clone(),
        (None, Err(error)) => vec![not_checked("member", error)],
        (None, Ok(_)) => {
            let finding = Finding::warning(
                "not-checked",
                "its version cannot check itself",
                "upgrade it, or see `quorate status`",
            );
            vec![finding.with_details(&status.errors.join("\n"))]
        }
    };
    findings.extend(node.openings.as_ref().err().map(|error| not_checked("ports", error)));
    for finding in findings.iter_mut().filter(|it| it.members.is_empty()) {
        finding.members.push(node.name());
    }
    findings
}

fn shards_and_feeds(facts: &Facts) -> Vec<Finding> {
    let outage = Finding::error(
        "shards-unavailable",
        "some shards do not serve",
        &facts.shards.remedies().join("; "),
    );
    let fix = "repair or replace the named members, and stop no other; a new replica catches up by itself";
    let shortage = Finding::warning("under-replicated", "some shards lack replicas", fix);
    let fix = "remove the cause, and run `quorate feed restart` with its topic";
    let stop = Finding::error("feed-stopped", "a change feed has stopped", fix);
    let stopped = facts.feeds.iter().filter(|it| it.state == "stopped");
    let mut findings = vec![
        Finding { details: facts.shards.unavailable(), ..outage },
        shortage.with_details(&without_severity(&facts.shards.warnings().join("\n"))),
        Finding {
            details: stopped.map(|it| format!("{}: {}", it.topic, it.error)).collect(),
            ..stop
        },
    ];
    findings.retain(|it| !it.details.is_empty());
    findings
}

fn backups(facts: &Facts, is_production: bool) -> Option<Finding> {
    let archive = facts.archive.as_ref()?;
    let fix = "check the shards, the archive's store, and each member's credentials for it; see `quorate backup status`";
    let finding = if let Some(standby) = &archive.standby {
        let fix = "check the first cluster, the archive's store, and this member's credentials; see `quorate standby status`";
        let finding =
            Finding::error("standby-late", "this standby does not follow its archive on time", fix);
        return (standby.is_late || !standby.error.is_empty())
            .then(|| finding.with_details(&standby.error));
    } else if !archive.is_on {
        let fix =
            "run `quorate backup set URL`; if you save snapshots instead, use --ignore no-backup";
        let copies = "a copy of the folder `member` is no backup, because it holds no data; use `quorate snapshot save FILE`";
        let finding = Finding::warning("no-backup", "the cluster has no continuous backup", fix);
        return is_production.then(|| finding.with_details(copies));
    } else if archive.fence.is_some() {
        let fix = "send the clients to the standby; `quorate standby rejoin` makes this cluster a standby of that one";
        Finding::error(
            "fenced",
            "the cluster takes no writes, because a standby takes its place",
            fix,
        )
    } else if archive.has_diverged {
        let what = "archiving has stopped, because the archive has another history";
        Finding::error("backup-diverged", what, backup::status::AFTER_DIVERGENCE)
    } else if archive.is_late {
        Finding::error("backup-late", "the backup has no recent restore point", fix)
    } else if !archive.error.is_empty() || !archive.warnings.is_empty() {
        Finding::warning("backup-trouble", "the backup is delayed or incomplete", fix)
    } else {
        return None;
    };
    Some(finding.with_details(&backup::status::lines(archive)))
}

fn versions(facts: &Facts) -> Vec<Finding> {
    let builds = Vec::from_iter(facts.nodes.iter().filter_map(|it| Some((it.name(), it.build()?))));
    let mut findings = Vec::new();
    if builds.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        let fix = "restart the members with one version, one at a time";
        let finding = Finding::warning("mixed-versions", "the members run different versions", fix);
        findings.push(Finding {
            details: builds.iter().map(|(name, build)| format!("{name}: {build}")).collect(),
            ..finding
        });
    }
    for node in facts.nodes.iter().filter(|it| it.known_version().is_some_and(|it| it.holds_level))
    {
        let fix = "run `quorate upgrade finalize` once no member needs to go back";
        findings.push(
            Finding::warning(
                "upgrade-held",
                "it holds the feature level, so new features are off",
                fix,
            )
            .on(&node.name()),
        );
    }
    findings
}

/// Checks that the cluster would survive the loss of a member or a zone.
fn redundancy(facts: &Facts, is_production: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    let voters = facts.nodes.iter().filter(|it| it.seen.votes()).count();
    if is_production && (1..COPIES_MIN).contains(&voters) {
        let problem =
            format!("the cluster has {}, so one failure stops it", counted(voters as u64, "voter"));
        findings.push(Finding::warning(
            "few-voters",
            &problem,
            "grow it to three voters with `quorate member add`",
        ));
    }
    let thin = facts
        .topology
        .keyspaces()
        .iter()
        .filter(|it| (1..COPIES_MIN).contains(&(it.replicas as usize)));
    let details = Vec::from_iter(
        thin.map(|it| format!("{} has {}", it.name, counted(it.replicas.into(), "replica"))),
    );
    if facts.topology.0.nodes.len() >= COPIES_MIN && !details.is_empty() {
        let fix = "run `quorate shards placement --keyspace NAME --replicas 3`";
        findings.push(Finding {
            details,
            ..Finding::warning("few-replicas", "one failure would stop a keyspace", fix)
        });
    }
    let risks = without_severity(&facts.topology.warnings());
    if !risks.is_empty() {
        let fix = "spread the members evenly over three zones; see `quorate shards topology`";
        findings.push(
            Finding::warning("zone-risk", "the cluster may not survive the loss of a zone", fix)
                .with_details(&risks),
        );
    }
    findings
}

/// Turns lines of `quorate status` into details.
fn without_severity(lines: &str) -> String {
    lines.replace("warning: ", "")
}

#[cfg(test)]
mod tests {
    use quorate_client::proto::etcdserverpb::{Member, StatusResponse};
    use quorate_client::proto::shards::{ArchiveResponse, Checkup, VersionResponse};

    use super::*;
    use crate::survey::SurveyedNode;

    /// The kinds of findings in a cluster of three, of which only member 1 answers.
    fn kinds(host: &str, leader: u64, connected: &[u64]) -> Vec<String> {
        let silent = |id| {
            let member = Some(Member {
                id,
                peer_ur_ls: vec![format!("http://{host}:{id}")],
                ..Member::default()
            });
            NodeFacts::unasked(SurveyedNode {
                endpoint: "-".into(),
                member,
                status: Err(ClientError::NoEndpoints),
            })
        };
        let mut nodes = Vec::from([1_u64, 2, 3].map(silent));
        let checkup = Some(Checkup { findings: Vec::new(), connected: connected.to_vec() });
        nodes[0].seen.status = Ok(StatusResponse { leader, ..StatusResponse::default() });
        nodes[0].version = Ok(Some(VersionResponse { checkup, ..VersionResponse::default() }));
        let facts = Facts { nodes, archive: Some(ArchiveResponse::default()), ..Facts::default() };
        findings(&facts, false).into_iter().map(|it| it.kind).collect()
    }

    #[test]
    fn members_that_only_the_command_cannot_reach_are_not_called_down() {
        assert_eq!(kinds("localhost", 2, &[2, 3]), ["unreachable"]);
        assert_eq!(kinds("[::1]", 2, &[2]), ["unreachable", "member-down"]);
        assert_eq!(kinds("127.0.0.1", 0, &[]), ["no-majority", "member-down"]);
    }

    #[test]
    fn a_timeout_does_not_warn_of_an_effect() {
        let error = ClientError::Uncertain { endpoint: "a:1".into(), message: "no answer".into() };
        assert_eq!(not_checked("member", &error).details, ["a:1: no answer"]);
    }

    #[test]
    fn a_cluster_on_the_network_needs_a_backup() {
        assert_eq!(kinds("db.example", 2, &[2, 3]), ["unreachable", "no-backup"]);
    }
}
