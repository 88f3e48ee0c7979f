//! Hides the [private names](PrivateNames) of keyspaces from users that may not see all of them.

use std::collections::HashMap;

use quorate_core::StableSort;
use quorate_frontend::access::OpenTo;
use quorate_frontend::node_client::NodeClient;

use crate::endpoints::Endpoints;
use crate::keyspace::PrivateNames;

/// The private names of all keyspaces.
pub fn of(endpoints: &Endpoints) -> Vec<PrivateNames> {
    endpoints.keyspaces.iter().filter_map(|it| it.private_names()).collect()
}

/// Whether the user of `node` has the role root, or nothing restricts clients.
pub async fn may_see(node: &NodeClient) -> bool {
    OpenTo::Root.check(node).await.is_ok()
        && node.history(None).await.is_ok_and(|it| !it.auth.restricts_anonymous())
}

/// Unless the user of `node` [may see](may_see) them, replaces each private name by its prefix, `#` and its
/// first shard. The renamed items move to the end, in the order of those shards.
pub async fn hide<T>(
    endpoints: &Endpoints,
    node: &NodeClient,
    items: &mut Vec<T>,
    keyspace: fn(&mut T) -> &mut String,
) {
    let private = of(endpoints);
    let prefix_of = |name: &str| private.iter().map(|it| it.prefix).find(|it| name.starts_with(it));
    let is_private = |item: &mut T| prefix_of(keyspace(item)).is_some();
    if !items.iter_mut().any(is_private) || may_see(node).await {
        return;
    }
    let directory = node.cluster(false).await.unwrap_or_default().directory;
    let shards: HashMap<_, _> = directory.keyspaces().map(|it| (it.name, it.shards)).collect();
    let renamed = |mut item: T| {
        let name = keyspace(&mut item);
        // A keyspace that was just deleted is left out.
        let shard = shards.get(name.as_str())?.first()?.group().0;
        *name = format!("{}#{shard}", prefix_of(name)?);
        Some((shard, item))
    };
    let mut hidden: Vec<_> = items.extract_if(.., is_private).filter_map(renamed).collect();
    hidden.stable_sort_by_key(|(shard, _)| *shard);
    items.extend(hidden.into_iter().map(|(_, item)| item));
}
