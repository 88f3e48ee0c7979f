//! The handlers of the commands that tell a node's version, its checkup and the members' ports of an API, and that
//! finalize an upgrade.

use quorate_admin::endpoints::Endpoints;
use quorate_admin_proto::shards as wire;
use quorate_frontend::node_client::NodeClient;
use quorate_root::error::Error;
use quorate_root::levels::LEVEL;
use quorate_root::members::{MemberChange, MemberInfo};

use crate::checkup;

pub(crate) async fn version(
    endpoints: &Endpoints,
    node: &NodeClient,
    request: wire::VersionRequest,
) -> Result<wire::VersionResponse, Error> {
    let mut ports = Vec::new();
    if !request.ports_of.is_empty() {
        // This list needs no majority.
        for member in endpoints.node.members(false).await?.members {
            let own = endpoints
                .keyspaces
                .iter()
                .flat_map(|it| it.ports(endpoints, &request.ports_of, &member));
            ports.extend(own.map(|port| wire::ApiPort {
                member: member.node.0,
                member_name: member.info.name.clone(),
                ..port
            }));
        }
    }
    let own = endpoints.vitals.version;
    let status = endpoints.node.status().await?;
    let bundle_part = if request.wants_bundle_part {
        checkup::bundle::part(endpoints).await?
    } else {
        String::new()
    };
    let mut checkup =
        if request.wants_checkup { Some(checkup::run(endpoints, &status).await?) } else { None };
    if let Some(checkup) = &mut checkup {
        checkup::space::add(endpoints, node, &mut checkup.findings).await;
        checkup.findings.extend(crate::users::login_names::finding(node, status.level).await);
        checkup.findings.extend(checkup::hot::findings(endpoints, node).await);
        checkup.findings.extend(crate::users::passwords::finding(node).await);
    }
    Ok(wire::VersionResponse {
        number: own.number.into(),
        commit: own.commit.into(),
        feature_level_known: own.feature_level_known,
        has_lab: own.has_lab,
        event_loops: node.event_loops().running().len() as u32 + 1,
        feature_level: Some(status.level.0),
        holds_level: status.holds_level,
        held_time_ms: node.held_time().filter(|_| !node.is_standby()).map(|it| it.0),
        ports,
        checkup,
        bundle_part,
    })
}

/// Makes all members ask for this version's level. It does not wait for the rise.
pub(crate) async fn finalize(
    endpoints: &Endpoints,
    node: &NodeClient,
    leader: &NodeClient,
    request: wire::VersionRequest,
) -> Result<wire::VersionResponse, Error> {
    let before = version(endpoints, node, request).await?;
    if before.feature_level < Some(LEVEL.0) {
        // This number has the bit `MemberInfo::ENDS_HOLD`, and names no run. Each member then announces its own run.
        let run = !MemberInfo::DEMANDS_LEVEL;
        leader
            .change_members(MemberChange::Announce { node: node.me(), level: LEVEL, run })
            .await?;
    }
    Ok(before)
}
