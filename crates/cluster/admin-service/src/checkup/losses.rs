//! Names the damaged data that has no other copy.

use quorate_admin::endpoints::Endpoints;
use quorate_admin::wire::Finding;

const FIX: &str = "check the disk, and restore a backup; `quorate snapshot save --salvage` saves all that is left. To give up a \
                   topic's damaged records instead, delete the records up to their end";

pub(super) async fn find(endpoints: &Endpoints) -> Option<Finding> {
    let damaged = endpoints.vitals.integrity.borrow().irreplaceable.clone();
    if damaged.is_empty() {
        return None;
    }
    let directory = endpoints.node.cluster(false).await.map(|it| it.directory).unwrap_or_default();
    let mut finding = Finding::error("damage", "the only replica of a shard is damaged", FIX);
    for (group, losses) in damaged {
        let name = directory.name_of(group);
        finding.details.extend(losses.iter().map(|lost| format!("{name}: {lost}")));
        if directory.shard(group).is_some_and(|it| it.is_damaged()) {
            finding.details.push(format!(
                "{name} cannot be copied, so it gets no other replica, and a drain waits for it"
            ));
        }
    }
    Some(finding)
}
