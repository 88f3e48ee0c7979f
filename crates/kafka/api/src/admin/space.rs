//! The findings of `quorate doctor` about the disk space of topics. Only details name topics, because a bundle leaves those out.

use std::cmp::Reverse;

use quorate_admin::endpoints::Endpoints;
use quorate_admin::private_names;
use quorate_admin::wire::Finding;
use quorate_core::{SortedMap, StableSort};
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_catalog::TOPIC_PREFIX;
use quorate_kafka_keyspace::progress::GetSpace;
use quorate_kafka_keyspace::{KafkaClient, quota};
use quorate_kafka_log::CompactionTrouble;
use quorate_root::error::Error;

const MIB: u64 = 1 << 20;
/// How many of the largest topics are named.
const LARGEST_MAX: usize = 3;

/// The replicas of one topic on this node.
struct TopicSpace {
    /// The name of its keyspace.
    name: String,
    bytes: u64,
    /// By the numbers of the partitions.
    troubles: Vec<(usize, CompactionTrouble)>,
}

/// Adds the largest topics to the findings about a lack of space, and adds findings about compactions.
pub(super) async fn check(
    endpoints: &Endpoints,
    node: &NodeClient,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let mut topics = topics_here(node).await?;
    if topics.is_empty() {
        return Ok(());
    }
    private_names::hide(endpoints, node, &mut topics, |it| &mut it.name).await;
    topics.stable_sort_by_key(|it| Reverse(it.bytes));
    let members = node.members(false).await?.members;
    let me = members.iter().find(|it| it.node == endpoints.member);
    let me = me.map_or("this member", |it| &it.info.name);
    let usage = endpoints.vitals.keyspaces.borrow().get(quota(None).keyspace).copied();
    // The findings about quotas may be those of other keyspaces.
    let is_near_quota =
        usage.is_some_and(|it| it.quota_bytes.is_some_and(|quota| it.used_bytes > quota / 2));
    for finding in findings.iter_mut().filter(|it| match it.kind.as_str() {
        "quota-low" | "quota-full" => is_near_quota,
        kind => ["disk-low", "disk-full"].contains(&kind),
    }) {
        for TopicSpace { name, bytes, .. } in topics.iter().take(LARGEST_MAX) {
            let detail = format!("{name} takes {} MiB on {me}", bytes / MIB);
            finding.details.extend((*bytes >= MIB).then_some(detail));
        }
    }
    for TopicSpace { name, troubles, .. } in &topics {
        for (number, trouble) in troubles {
            findings.push(finding_of(trouble, &format!("{name}, partition {number}, on {me}")));
        }
    }
    Ok(())
}

async fn topics_here(node: &NodeClient) -> Result<Vec<TopicSpace>, Error> {
    let (client, mut replicas) = (KafkaClient::new(node), SortedMap::new());
    let catalog = client.cached_catalog();
    if catalog.topics.values().next().is_some() {
        let found = client.call_loops(GetSpace).await?.into_iter().flatten();
        replicas.extend(found.map(|it| (it.group, it)));
    }
    let mut topics = Vec::new();
    for topic in catalog.topics.values() {
        let name = format!("{TOPIC_PREFIX}{}", topic.name);
        let mut space = TopicSpace { name, bytes: 0, troubles: Vec::new() };
        for (number, partition) in topic.partitions.iter().enumerate() {
            let Some(replica) = replicas.remove(&partition.group) else { continue };
            space.bytes += replica.bytes;
            space.troubles.extend(replica.trouble.map(|it| (number, it)));
        }
        topics.extend((space.bytes >= MIB || !space.troubles.is_empty()).then_some(space));
    }
    Ok(topics)
}

fn finding_of(trouble: &CompactionTrouble, place: &str) -> Finding {
    match trouble {
        CompactionTrouble::Behind => Finding::warning(
            "compaction-behind",
            "producers write faster than a topic is compacted",
            "limit the producers with a quota, or spread the topic over more members",
        )
        .with_details(place),
        CompactionTrouble::NoRoom { missing_bytes } => Finding::error(
            "compaction-stuck",
            "the compaction of a topic waits for disk space",
            "enlarge the disk, or delete other data; it goes on by itself, and needs less space while no backup or snapshot is read",
        )
        .with_details(&format!("{place} needs {} MiB more", missing_bytes.div_ceil(MIB))),
        CompactionTrouble::Failed(error) => Finding::error(
            "compaction-stuck",
            "the compaction of a topic has failed",
            "check the disk and the permissions of the data directory; the member tries again",
        )
        .with_details(&format!("{place}: {error}")),
    }
}
