//! Keeps etcd clients within their rights in the [registry's catalog](quorate_kv::reserved::catalog).

use quorate_frontend::node_client::{NodeClient, Ranged};
use quorate_kv::auth::{Access, AuthQuery, Principal, ROOT};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KeyRange, Query, RangeRequest, RangeResponse, SortTarget};
use quorate_kv::reserved::catalog;
use quorate_root::error::Error;

/// Refuses a user that lacks one of a command's [further permissions](quorate_kv::request::Command::catalog_needs).
pub(crate) async fn authorize(
    node: &NodeClient,
    user: &Principal,
    needs: Vec<(Access, KeyRange)>,
) -> Result<(), Error> {
    // After a linearizable read, this node has every acknowledged change of the users.
    node.query(Query::Auth(AuthQuery::SomeUser), false).await?;
    require(node, user, &needs).await
}

/// Reads a range that has checks. A user that may read the range, but not the checks' secrets, gets the checks without probes.
pub(crate) async fn read(
    node: &NodeClient,
    user: &Principal,
    request: RangeRequest,
) -> Result<Ranged, Error> {
    // The order of the values would tell something about the secrets.
    let is_sorted_by_value = matches!(request.sort, Some((SortTarget::Value, _)));
    match node.read(request.clone()).await {
        Err(Error::Store(StoreError::PermissionDenied)) if !is_sorted_by_value => {}
        answer => return answer,
    }
    let (term, range) = read_without_probes(node, user, request).await?;
    Ok(Ranged::Answer { term, range })
}

/// Reads a range for a user that may not see the checks' secrets. Returns the term too.
pub(crate) async fn read_without_probes(
    node: &NodeClient,
    user: &Principal,
    request: RangeRequest,
) -> Result<(u64, RangeResponse), Error> {
    let (needs, serializable) = ([(Access::Read, request.range.clone())], request.serializable);
    require(node, user, &needs).await?;
    let root = node.on_behalf_of(Principal::new(ROOT.to_owned(), None));
    let (term, mut range) = root.ask(request, serializable).await?;
    // The answer must have nothing that was written after a revocation.
    require(node, user, &needs).await?;
    range.kvs.iter_mut().for_each(catalog::remove_probe);
    Ok((term, range))
}

async fn require(
    node: &NodeClient,
    user: &Principal,
    needs: &[(Access, KeyRange)],
) -> Result<(), Error> {
    let users = node.history(None).await?.auth;
    let is_allowed = !users.is_enabled()
        || needs.iter().all(|(access, keys)| users.permits_all(user, *access, keys));
    if is_allowed { Ok(()) } else { Err(Error::Store(StoreError::PermissionDenied)) }
}
