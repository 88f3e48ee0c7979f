//! Names the hot keys and partitions that a node leads, for `quorate doctor` and the console.

use std::time::Duration;

use quorate_admin::audit::part;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::private_names;
use quorate_admin::wire::Finding;
use quorate_core::GroupId;
use quorate_duties::event_loops::GetHotKey;
use quorate_frontend::node_client::NodeClient;
use quorate_multiraft::load::HotShard;

/// An event loop that hangs must not hold back the node's other findings.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Each finding has one detail. It has the topic only if the user of `node` may see all names. For the key, that user must also
/// have logged in, because Redis may have a password although the cluster has no logins.
pub(crate) async fn findings(endpoints: &Endpoints, node: &NodeClient) -> Vec<Finding> {
    let mut hot = endpoints.vitals.survey.borrow().health.hot.clone();
    hot.retain(|it| it.leader == endpoints.member.0);
    let may_see = !hot.is_empty() && private_names::may_see(node).await;
    let mut findings = Vec::new();
    for HotShard { group, load, slot, .. } in hot {
        let finding = match slot {
            Some(slot) => {
                let key = match may_see && node.user().is_some() {
                    true => hot_key(&endpoints.node, GroupId(group)).await,
                    false => None,
                };
                let key = key.map_or(String::new(), |it| format!(", with the key {},", part(it)));
                Finding::warning(
                    "hot-key",
                    "one key or hash tag has most of the load of a busy shard, and no split can divide it",
                    "spread the data over several keys or tags, or let the clients cache it; the console lists the busiest keys",
                )
                .with_details(&format!("slot {slot}{key} has most of the load of shard {group}, which is {load}"))
            }
            None => {
                let known = endpoints.node.cluster(false).await.ok().filter(|_| may_see);
                let name = known.unwrap_or_default().directory.name_of(GroupId(group));
                Finding::warning(
                    "hot-partition",
                    "one busy partition has far more load than the others of its topic, and cannot be divided",
                    "add partitions, or give the records keys that spread more evenly",
                )
                .with_details(&format!("{name} is a hot partition, with a load of {load}"))
            }
        };
        findings.push(finding);
    }
    findings
}

async fn hot_key(node: &NodeClient, group: GroupId) -> Option<Vec<u8>> {
    let keys = node.timeout(ANSWER_WITHIN, node.call_loops(GetHotKey(group))).await?;
    keys.ok()?.into_iter().flatten().next()
}
