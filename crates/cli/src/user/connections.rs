//! `quorate user connections`: asks every member for the open connections of a user.

use futures_util::future::join_all;
use quorate_client::ClientError;
use quorate_client::proto::shards::{ConnectionsResponse, OpenConnection};
use serde_json::{Value, json};

use crate::complain;
use crate::endpoints::Nodes;
use crate::error::CliError;
use crate::output::CallArgs;
use crate::quoting::printable;
use crate::survey::{SurveyedNode, reason, survey};
use crate::table::{self, Align};

/// A member's name, with its answer or the reason why there is none.
type MemberAnswer = (String, Result<ConnectionsResponse, String>);

pub(super) fn run(user: &str, flags: &CallArgs) -> Result<(), CliError> {
    let answers = flags.endpoints.inspect(async |nodes| ask_all(nodes, user).await)?;
    let (mut listed, mut missing, mut is_known) = (Vec::new(), Vec::new(), false);
    for (member, answer) in answers {
        match answer {
            Ok(answer) => {
                is_known |= answer.is_known;
                listed.extend(answer.connections.into_iter().map(|it| (member.clone(), it)));
                if answer.omitted > 0 {
                    missing.push((
                        member,
                        format!("it has {} more connections than it lists", answer.omitted),
                    ));
                }
            }
            Err(why) => missing.push((member, why)),
        }
    }
    let unanswered = missing.iter().map(|(member, why)| json!({ "member": member, "error": why }));
    let fields = json!({
        "user": user,
        "connections": listed.iter().map(as_json).collect::<Value>(),
        "unanswered": unanswered.collect::<Value>(),
    });
    flags.output.show(None, fields, || as_table(&listed))?;
    if !is_known {
        complain("note: the cluster has no such user");
    }
    if missing.is_empty() {
        return Ok(());
    }
    let lines = missing
        .iter()
        .map(|(member, why)| format!("\n  {}: {}", printable(member), printable(why)));
    Err(CliError::NotDone(format!(
        "the list lacks the connections of these members:{}",
        String::from_iter(lines)
    )))
}

async fn ask_all(nodes: &Nodes, user: &str) -> Result<Vec<MemberAnswer>, CliError> {
    // A refusal ends the command here, with its advice.
    nodes.client()?.user_connections(user).await?;
    let mut seen = survey(nodes).await?;
    // An endpoint without a member is a second address of one, or no part of the cluster.
    seen.retain(|it| it.member.is_some());
    if seen.is_empty() {
        return Err(CliError::not_done("no node has listed the members; see `quorate status`"));
    }
    let answers = join_all(seen.iter().map(|it| ask(nodes, it, user))).await;
    let names = seen.into_iter().filter_map(|it| it.member).map(|it| match it.name.is_empty() {
        true => format!("{:x}", it.id),
        false => it.name,
    });
    Ok(names.zip(answers).collect())
}

async fn ask(
    nodes: &Nodes,
    seen: &SurveyedNode,
    user: &str,
) -> Result<ConnectionsResponse, String> {
    let why = |error: &ClientError| reason(&seen.endpoint, error);
    seen.status.as_ref().map_err(why)?;
    let answer = async {
        let endpoints = nodes.at(std::slice::from_ref(&seen.endpoint))?;
        nodes.client_of_found(&endpoints, nodes.options)?.user_connections(user).await
    };
    let answer = answer.await.map_err(|error| why(&error))?.ok_or("it runs an earlier version")?;
    match seen.member.as_ref().is_some_and(|it| it.id == answer.member) {
        true => Ok(answer),
        false => Err(format!("another node answers at {}", seen.endpoint)),
    }
}

fn as_json((member, it): &(String, OpenConnection)) -> Value {
    json!({
        "member": member,
        "api": it.api,
        "address": it.address,
        "age_seconds": it.age_seconds,
        "credential": it.credential,
        "credential_id": it.credential_id,
    })
}

fn as_table(listed: &[(String, OpenConnection)]) -> String {
    let row = |(member, it): &(String, OpenConnection)| {
        let credential = format!("{} {}", it.credential, it.credential_id);
        let cells = [
            member.as_str(),
            &it.api,
            &it.address,
            &format!("{}s", it.age_seconds),
            credential.trim_end(),
        ];
        cells.map(printable).to_vec()
    };
    let header = [
        ("member", Align::Left),
        ("api", Align::Left),
        ("address", Align::Left),
        ("age", Align::Right),
        ("credential", Align::Left),
    ];
    table::render(&header, &Vec::from_iter(listed.iter().map(row)))
}
