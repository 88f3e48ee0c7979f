//! The commands for the quotas of clients.

use std::sync::Arc;

use quorate_access::level::{await_level, demand};
use quorate_admin::audit::part;
use quorate_admin::command::CommandError;
use quorate_admin::consent::check_change_of_users;
use quorate_admin_proto::shards as wire;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::acl::{AccessChange, AccessCommand};
use quorate_kv::auth::quota::{
    DEFAULT_LABEL, LEVEL, Quota, QuotaChange, QuotaKey, QuotaKind, label,
};
use quorate_kv::auth::{AuthCommand, AuthQuery};
use quorate_kv::request::{Command, Query};
use quorate_kv::store::AuthTable;
use quorate_root::error::Error;

pub(crate) async fn list(
    node: &NodeClient,
    _: wire::QuotasRequest,
) -> Result<wire::QuotasResponse, Error> {
    let users = newest_users(node).await?;
    let quotas = users.quotas().iter().map(|(key, per_second)| wire::ClientQuota {
        user: label(key.user.as_deref()).into(),
        client_id: label(key.client_id.as_deref()).into(),
        kind: key.kind().name().into(),
        per_second: *per_second,
    });
    Ok(wire::QuotasResponse { quotas: quotas.collect() })
}

pub(crate) async fn set(
    node: &NodeClient,
    leader: &NodeClient,
    request: wire::SetQuotaRequest,
) -> Result<wire::SetQuotaResponse, CommandError> {
    let wire::SetQuotaRequest { user: name, requests_per_second, bytes_per_second } = request;
    let user = match name.as_str() {
        "" => return Err(CommandError::Invalid("a quota needs the name of a user".into())),
        DEFAULT_LABEL => "",
        user => user,
    };
    let quotas = [(QuotaKind::Requests, requests_per_second), (QuotaKind::Bytes, bytes_per_second)]
        .map(|(kind, per_second)| Quota {
            key: QuotaKey { user: Some(user.into()), client_id: None, kind: kind.into() },
            per_second,
        });
    if let Some(fault) = quotas[0].key.fault() {
        return Err(Error::Unsupported(fault).into());
    }
    let users = newest_users(node).await?;
    check_change_of_users(node, &users)?;
    if !quotas.iter().any(|it| users.quotas().contains_key(&it.key)) {
        let is_removal = quotas.iter().all(|it| it.per_second == 0);
        if !user.is_empty() && !users.has_user_on_any_api(user) {
            let advice = if is_removal { "" } else { "; add the user first" };
            return Err(CommandError::Refused(format!("there is no user {}{advice}", part(user))));
        } else if is_removal {
            return Ok(wire::SetQuotaResponse {});
        }
    }
    raise_level(node, leader).await?;
    let change = Some(AccessChange::Quotas(QuotaChange { quotas: quotas.into() }));
    node.command(Command::Auth(AuthCommand::Access(Box::new(AccessCommand {
        host: String::new(),
        change,
    }))))
    .await?;
    Ok(wire::SetQuotaResponse {})
}

/// The users with every acknowledged change.
async fn newest_users(node: &NodeClient) -> Result<Arc<AuthTable>, Error> {
    node.query(Query::Auth(AuthQuery::Root), false).await?;
    Ok(node.history(None).await?.auth)
}

/// Beside earlier versions, a cluster that has only etcd's keys stays at its feature level until it gets its first quota.
async fn raise_level(node: &NodeClient, leader: &NodeClient) -> Result<(), CommandError> {
    if node.status().await?.level < LEVEL {
        leader.change_members(demand(node)).await?;
    }
    let why = "the quota was not set: the first one needs all members to run, with feature level 17; see `quorate status`. \
               The members keep asking for that level. Once it is reached, they cannot go back to an earlier version";
    if await_level(node, LEVEL).await? { Ok(()) } else { Err(CommandError::Refused(why.into())) }
}
