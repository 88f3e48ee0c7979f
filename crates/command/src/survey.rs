//! The status of all members of a cluster. The nodes that answer say who the members are.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::proto::etcdserverpb::{Member, MemberListRequest, StatusResponse};
use quorate_client::{ClientError, Endpoint, Options};

use crate::endpoints::Nodes;

/// The timeout for a member that is not behind an endpoint.
const MEMBER_WITHIN: Duration = Duration::from_secs(2);

/// One node: a member, or an endpoint that no known member has.
pub struct SurveyedNode {
    /// The endpoint that was asked; `-` for a member without a client URL.
    pub endpoint: String,
    /// The member at that endpoint, if it is known.
    pub member: Option<Member>,
    /// The node's answer.
    pub status: Result<StatusResponse, ClientError>,
}

impl SurveyedNode {
    /// Whether the node runs. It may refuse to tell this user its status.
    pub fn answers(&self) -> bool {
        matches!(self.status, Ok(_) | Err(ClientError::Refused { .. }))
    }

    /// Whether it counts for a majority.
    pub fn votes(&self) -> bool {
        self.member.as_ref().is_some_and(|member| !member.is_learner)
    }
}

/// Asks the endpoints, and then the members that are behind none of them. The endpoints come first, in their order. A default
/// endpoint is left out if it has no node of its own.
pub async fn survey(nodes: &Nodes) -> Result<Vec<SurveyedNode>, ClientError> {
    let asked = nodes.client()?.statuses().await;
    let cluster_of = |status: &Result<StatusResponse, ClientError>| {
        Some(status.as_ref().ok()?.header?.cluster_id)
    };
    let cluster = main_cluster(&Vec::from_iter(asked.iter().filter_map(|(_, it)| cluster_of(it))));
    let answering = asked.iter().filter(|(_, it)| it.is_ok() && cluster_of(it) == cluster);
    let answering: Vec<Endpoint> = answering.map(|(at, _)| at.clone()).collect();
    let mut members = members(nodes, &answering).await;
    let is_known = !members.is_empty();
    let mut seen = Vec::new();
    for (endpoint, status) in asked {
        let id = status.as_ref().ok().and_then(|status| status.header).map(|one| one.member_id);
        let is_it = |member: &Member| match id {
            Some(id) => member.id == id,
            None => nodes.at(&member.client_ur_ls).is_ok_and(|urls| urls.contains(&endpoint)),
        };
        let member = members.iter().position(is_it).map(|place| members.remove(place));
        // A node of another cluster.
        let is_stranger = || {
            let is_it = |one: &SurveyedNode| one.member.as_ref().map(|member| member.id) == id;
            id.is_some() && !seen.iter().any(is_it)
        };
        if member.is_some() || nodes.are_named || !is_known || is_stranger() {
            seen.push(SurveyedNode { endpoint: endpoint.to_string(), member, status });
        }
    }
    seen.extend(join_all(members.into_iter().map(|member| find(nodes, member))).await);
    Ok(seen)
}

/// The id of the cluster that most nodes have answered for. Of equals it is the first.
pub fn main_cluster(answered: &[u64]) -> Option<u64> {
    answered.iter().rev().copied().max_by_key(|id| answered.iter().filter(|it| *it == id).count())
}

/// The members as one of these nodes knows them; none if no node answers.
async fn members(nodes: &Nodes, answering: &[Endpoint]) -> Vec<Member> {
    // A linearizable list needs a majority, which may be missing.
    let request = MemberListRequest { linearizable: false };
    match nodes.client_of(answering, nodes.options) {
        Ok(client) => {
            let list = client.member_list(request).await;
            let mut members = list.map_or(Vec::new(), |list| list.members);
            members.sort_by(|one, other| one.name.cmp(&other.name));
            members
        }
        Err(_) => Vec::new(),
    }
}

/// Asks a member at its client URLs.
async fn find(nodes: &Nodes, member: Member) -> SurveyedNode {
    let urls = nodes.at(&member.client_ur_ls).unwrap_or_default();
    let timeout = nodes.options.timeout.min(MEMBER_WITHIN);
    let answers = match nodes.client_of_found(&urls, Options { connect_timeout: timeout, timeout })
    {
        Ok(client) => client.statuses().await,
        Err(_) => Vec::new(),
    };
    let endpoint = urls.first().map_or("-".to_string(), Endpoint::to_string);
    let mut silence = ClientError::Unreachable {
        endpoint: endpoint.clone(),
        reason: "it has not started yet".into(),
    };
    for (at, status) in answers {
        match status {
            Ok(status) => {
                return SurveyedNode {
                    endpoint: at.to_string(),
                    member: Some(member),
                    status: Ok(status),
                };
            }
            Err(error) => silence = error,
        }
    }
    SurveyedNode { endpoint, member: Some(member), status: Err(silence) }
}

/// The error without the endpoint, for a line that begins with the endpoint.
pub fn reason(endpoint: &str, error: &ClientError) -> String {
    let said = match error {
        // A question about the status changes nothing, so it does not matter whether it was heard.
        ClientError::Uncertain { message, .. } => message.clone(),
        other => other.to_string(),
    };
    said.strip_prefix(endpoint).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(&said).into()
}
