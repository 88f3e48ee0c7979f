//! `quorate status`: the state of each node, including those that do not answer.

mod openings;
pub(crate) mod versions;

use std::collections::BTreeSet;

use clap::Args;
use quorate_client::proto::etcdserverpb::StatusResponse;
use quorate_client::{Client, ClientError};
use serde_json::{Value, json};

use crate::backup;
use crate::endpoints::{EndpointArgs, Nodes};
use crate::error::CliError;
use crate::output::{bytes, print_json};
use crate::print;
use crate::quoting::printable;
use crate::shard_health::ShardReport;
use crate::survey::{SurveyedNode, reason, survey};
use crate::table::{self, Align};
use crate::topology::Topology;
use openings::Openings;
use versions::Versions;

/// Show the role, term, revision, size and version of each member, the shards that need attention, and what is open
#[derive(Debug, Args)]
#[command(
    after_help = "The members are those that the nodes behind --endpoints know. The ones that do not answer are listed too, \
with the reason. The exit code is 0 if at least one answered.\n\n\
Example:\n  quorate status --endpoints db1:2379 --user ann"
)]
pub(crate) struct StatusArgs {
    /// Print a JSON array
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// What a node is in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Follower,
    /// It knows of no leader, itself included.
    Leaderless,
    Learner,
}

impl Role {
    /// What the node says it is.
    pub(crate) fn of(status: &StatusResponse) -> Self {
        let own = status.header.as_ref().map_or(0, |header| header.member_id);
        if status.is_learner {
            Role::Learner
        } else if status.leader == 0 {
            Role::Leaderless
        } else if status.leader == own {
            Role::Leader
        } else {
            Role::Follower
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Leaderless => "no leader",
            Role::Learner => "learner",
        }
    }
}

/// `quorate status`
pub(crate) fn run(args: StatusArgs) -> Result<(), CliError> {
    args.endpoints.inspect(async |nodes| {
        let seen = survey(nodes).await?;
        let (versions, openings) =
            tokio::join!(Versions::of(nodes, &seen), Openings::of(nodes, &seen));
        let client = seen.iter().find_map(|it| client_at(nodes, it));
        let shards = match &client {
            Some(client) => ShardReport::of(client).await,
            None => Ok(ShardReport::default()),
        };
        let shards = shards.unwrap_or_else(|error| {
            eprintln!(
                "warning: the health of the shards is not known: {}",
                printable(&error.to_string())
            );
            ShardReport::default()
        });
        let archive = match &client {
            Some(client) => client.archive().await.unwrap_or_default(),
            None => Default::default(),
        };
        if args.json {
            let rows = seen.iter().map(|seen| shards.add_to(as_json(seen, &versions)));
            let mut rows = openings.add_to(rows.collect());
            if archive.is_on {
                rows.iter_mut().for_each(|row| row["backup"] = backup::status::as_json(&archive));
            }
            if let Some(standby) = &archive.standby {
                rows.iter_mut()
                    .for_each(|row| row["standby"] = crate::standby::state_as_json(standby));
            }
            if let Some(at_ms) = versions.held_time_ms() {
                rows.iter_mut()
                    .for_each(|row| row["time_hold"] = backup::time_hold::as_json(at_ms));
            }
            print_json(rows.into())?;
        } else {
            let topology = match &client {
                Some(client) => Topology::of(client).await,
                None => Topology::default(),
            };
            print(&as_table(&seen, &topology, &versions))?;
            print(&(complaints(&seen) + &topology.warnings()))?;
            for line in [shards.outages(), shards.warnings()].concat() {
                print(&(line + "\n"))?;
            }
            print(&backup::status::lines(&archive))?;
            print(&versions.held_time_ms().map(backup::time_hold::line).unwrap_or_default())?;
            print(&openings.lines(&seen))?;
        }
        if seen.iter().any(|seen| seen.status.is_ok()) {
            return Ok(());
        }
        Err(failure(seen).into())
    })
}

/// The error of a survey in which no node has told its status.
pub(crate) fn failure(seen: Vec<SurveyedNode>) -> ClientError {
    let mut failures: Vec<ClientError> =
        seen.into_iter().filter_map(|seen| seen.status.err()).collect();
    // A node that refuses has answered, and its answer says what to do.
    match failures.iter().position(|error| standing(error) == REFUSES) {
        Some(place) => failures.swap_remove(place),
        None => ClientError::AllFailed(failures),
    }
}

/// A client of one node if that has answered, so that a silent node is not waited for twice.
pub(crate) fn client_at(nodes: &Nodes, node: &SurveyedNode) -> Option<Client> {
    node.status.as_ref().ok()?;
    let endpoints = nodes.at(std::slice::from_ref(&node.endpoint)).ok()?;
    nodes.client_of_found(&endpoints, nodes.options).ok()
}

/// The text instead of a role for a node whose answer has none.
const REFUSES: &str = "refuses";

/// What is known of a node that has not told its status, in a word.
fn standing(error: &ClientError) -> &'static str {
    match error {
        ClientError::Refused { .. } => REFUSES,
        ClientError::NotServing { .. } => "not serving",
        _ => "unreachable",
    }
}

fn as_table(seen: &[SurveyedNode], topology: &Topology, versions: &Versions) -> String {
    let rows: Vec<Vec<String>> = seen
        .iter()
        .map(|SurveyedNode { endpoint, member, status }| {
            let name = member.as_ref().map(|member| member.name.clone());
            let name = name.filter(|name| !name.is_empty()).unwrap_or("-".into());
            let mut row = vec![endpoint.clone(), name];
            match status {
                Ok(status) => {
                    let header = status.header.unwrap_or_default();
                    row.extend([
                        format!("{:x}", header.member_id),
                        match topology.is_data_node(header.member_id) {
                            true => "data node".into(),
                            false => Role::of(status).name().into(),
                        },
                        status.raft_term.to_string(),
                        status.raft_index.to_string(),
                        header.revision.to_string(),
                        bytes(status.db_size),
                        match versions.event_loops(endpoint) {
                            None => "-".into(),
                            Some(1) => "1".into(),
                            Some(loops) => format!("1+{}", loops - 1),
                        },
                        versions.cell(endpoint, &status.version),
                    ]);
                }
                Err(error) => {
                    let id =
                        member.as_ref().map_or("-".into(), |member| format!("{:x}", member.id));
                    row.extend([id, standing(error).into()]);
                    row.extend(["-"; 5].map(String::from));
                    row.push(reason(endpoint, error));
                }
            }
            row
        })
        .collect();
    let header = [
        ("endpoint", Align::Left),
        ("name", Align::Left),
        ("id", Align::Left),
        ("role", Align::Left),
        ("term", Align::Right),
        ("raft index", Align::Right),
        ("revision", Align::Right),
        ("db size", Align::Right),
        ("loops", Align::Right),
        ("version", Align::Left),
    ];
    table::render(&header, &rows)
}

const NO_SPACE_ADVICE: &str = "a disk is full, or a keyspace is above its quota; the member's log says which. Delete data, or give it room\n";

/// What the nodes say is wrong, each thing once, a line each.
fn complaints(seen: &[SurveyedNode]) -> String {
    let answered = seen.iter().filter_map(|seen| seen.status.as_ref().ok());
    let said: BTreeSet<&str> =
        answered.flat_map(|status| status.errors.iter().map(|said| said.trim())).collect();
    let lines = said.iter().map(|said| printable(&in_words(said, seen)) + "\n");
    let lacks_space = said.iter().any(|said| said.ends_with("alarm:NOSPACE"));
    lines.chain(lacks_space.then(|| NO_SPACE_ADVICE.into())).collect()
}

/// An alarm names its member in decimal, as etcd does; the table has names, and ids in hexadecimal.
fn in_words(said: &str, seen: &[SurveyedNode]) -> String {
    let name = |id| {
        let mut members = seen.iter().filter_map(|seen| seen.member.as_ref());
        let named = members.find(|member| member.id == id && !member.name.is_empty());
        named.map_or(String::new(), |member| format!(" ({})", member.name))
    };
    let alarm = said.strip_prefix("memberID:").and_then(|rest| rest.split_once(" alarm:"));
    match alarm.and_then(|(member, kind)| Some((member.parse::<u64>().ok()?, kind))) {
        Some((member, kind)) => format!("alarm {kind} of member {member:x}{}", name(member)),
        None => said.into(),
    }
}

fn as_json(SurveyedNode { endpoint, member, status }: &SurveyedNode, versions: &Versions) -> Value {
    let mut fields = match status {
        Ok(status) => {
            let header = status.header.unwrap_or_default();
            json!({
                "endpoint": endpoint,
                "cluster_id": header.cluster_id,
                "member_id": header.member_id,
                "role": Role::of(status).name(),
                "leader": status.leader,
                "raft_term": status.raft_term,
                "raft_index": status.raft_index,
                "raft_applied_index": status.raft_applied_index,
                "revision": header.revision,
                "db_size": status.db_size,
                "db_size_in_use": status.db_size_in_use,
                "event_loops": versions.event_loops(endpoint),
                "errors": status.errors,
                "version": status.version,
                "quorate_version": versions.as_json(endpoint),
            })
        }
        Err(error) => json!({ "endpoint": endpoint, "error": reason(endpoint, error) }),
    };
    if let Some(member) = member {
        fields["name"] = member.name.clone().into();
        fields["member_id"] = member.id.into();
    }
    fields
}

#[cfg(test)]
mod tests {
    use quorate_client::proto::etcdserverpb::{Member, ResponseHeader};

    use super::*;

    fn node(own: u64, leader: u64) -> StatusResponse {
        let header = ResponseHeader { member_id: own, revision: 42, ..ResponseHeader::default() };
        StatusResponse {
            header: Some(header),
            leader,
            db_size: 20_480,
            ..StatusResponse::default()
        }
    }

    #[test]
    fn a_role_is_what_the_node_says_of_itself() {
        assert_eq!(Role::of(&node(7, 7)), Role::Leader);
        assert_eq!(Role::of(&node(7, 8)), Role::Follower);
        assert_eq!(Role::of(&node(7, 0)), Role::Leaderless);
        assert_eq!(Role::of(&StatusResponse { is_learner: true, ..node(7, 8) }), Role::Learner);
    }

    #[test]
    fn a_node_that_does_not_answer_has_a_row_with_the_reason() {
        let dead = ClientError::Unreachable { endpoint: "b:2".into(), reason: "refused".into() };
        let member = Member { id: 254, name: "n2".into(), ..Member::default() };
        let text = as_table(
            &[
                SurveyedNode { endpoint: "a:1".into(), member: None, status: Ok(node(255, 255)) },
                SurveyedNode { endpoint: "b:2".into(), member: Some(member), status: Err(dead) },
            ],
            &Topology::default(),
            &Versions::default(),
        );
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("a:1       -     ff  leader "), "{text}");
        assert!(lines[1].contains("42") && lines[1].contains("20.0 KiB"), "{text}");
        assert!(lines[2].starts_with("b:2       n2    fe  unreachable "), "{text}");
        assert!(lines[2].ends_with("  cannot connect: refused"), "{text}");
    }

    #[test]
    fn a_node_that_refuses_is_not_called_unreachable() {
        let message = "etcdserver: user name is empty".to_string();
        let code = tonic::Code::InvalidArgument;
        let refused = ClientError::Refused { endpoint: "a:1".into(), code, message };
        let text = as_table(
            &[SurveyedNode { endpoint: "a:1".into(), member: None, status: Err(refused) }],
            &Topology::default(),
            &Versions::default(),
        );
        let line = text.lines().nth(1).expect("it has a row");
        assert!(line.contains(" refuses ") && line.ends_with("  etcdserver: user name is empty"));
    }

    #[test]
    fn what_is_wrong_is_said_once_and_names_the_member_as_the_table_does() {
        let errors = vec!["memberID:255 alarm:NOSPACE ".to_string()];
        let seen = |at: &str, errors: &Vec<String>| {
            let status = StatusResponse { errors: errors.clone(), ..node(7, 8) };
            SurveyedNode { endpoint: at.into(), member: None, status: Ok(status) }
        };
        let said = |at: &str| seen(at, &errors);
        let lost = seen("c:3", &vec!["etcdserver: no leader".to_string()]);
        let text = complaints(&[said("a:1"), said("b:2"), lost]);
        assert_eq!(
            text,
            format!("etcdserver: no leader\nalarm NOSPACE of member ff\n{NO_SPACE_ADVICE}")
        );
        let member = Some(Member { id: 255, name: "n2".into(), ..Member::default() });
        assert_eq!(
            complaints(&[SurveyedNode { member, ..said("a:1") }]),
            format!("alarm NOSPACE of member ff (n2)\n{NO_SPACE_ADVICE}")
        );
    }
}
