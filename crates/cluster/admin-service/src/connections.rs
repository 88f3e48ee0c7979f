//! Lists a user's open connections on this node. The command line asks each member.

use quorate_admin::endpoints::Endpoints;
use quorate_admin::wire;
use quorate_frontend::connections;
use quorate_root::error::Error;

/// Keeps an answer below a few megabytes.
const LISTED_MAX: usize = 5_000;

pub(crate) async fn list(
    endpoints: &Endpoints,
    wire::ConnectionsRequest { user }: wire::ConnectionsRequest,
) -> Result<wire::ConnectionsResponse, Error> {
    let table = endpoints.node.history(None).await?.auth;
    let is_token = |accessor| table.policies().tokens.get(accessor).is_some();
    let all = connections::of_user(&user);
    // The cluster does not store JAAS users, or people who have roles only by their groups.
    let is_known = !all.is_empty()
        || table.has_user_on_any_api(&user)
        || user.strip_prefix("token:").is_some_and(is_token);
    let omitted = all.len().saturating_sub(LISTED_MAX) as u64;
    let listed = all.into_iter().take(LISTED_MAX).map(|it| wire::OpenConnection {
        api: it.api.into(),
        credential: it.origin.credential.kind.name().into(),
        credential_id: it.origin.credential.id.as_deref().unwrap_or_default().into(),
        address: it.origin.address,
        age_seconds: it.age.as_secs(),
    });
    Ok(wire::ConnectionsResponse {
        member: endpoints.member.0,
        connections: listed.collect(),
        omitted,
        is_known,
    })
}
