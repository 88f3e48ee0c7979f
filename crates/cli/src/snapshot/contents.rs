//! Describes what a backup holds beside the data of the etcd API.

use quorate_kafka_catalog::{COORDINATOR_KEYSPACE, TOPIC_PREFIX};
use quorate_keyspaces::exports::BackupSummary;
use serde_json::{Value, json};

use crate::concerns;
use crate::quoting::printable;

/// A line for each keyspace that has shards, and one for eventual keys.
pub(crate) fn keyspaces(summary: &BackupSummary) -> Vec<String> {
    let BackupSummary { manifest, eventual_keys, eventual_prefixes, .. } = summary;
    let keyspaces = manifest.keyspaces().into_iter();
    let others = keyspaces.map(|it| {
        let bound = if it.is_overcounted { "at most " } else { "" };
        format!(
            "{}: {bound}{} {} in {} shards",
            printable(&it.name),
            it.keys,
            unit(&it.name),
            it.shards
        )
    });
    let shards = manifest.etcd_shards();
    let etcd = (shards > 0).then(|| format!("etcd: {shards} shards"));
    let prefixes =
        Vec::from_iter(eventual_prefixes.iter().map(|(prefix, _)| format!("\"{prefix}\"")));
    let eventual = (!prefixes.is_empty())
        .then(|| format!("eventual: {eventual_keys} keys under {}", prefixes.join(", ")));
    etcd.into_iter().chain(others).chain(eventual).collect()
}

/// What a keyspace counts. A compacted topic has fewer records than offsets.
pub(crate) fn unit(keyspace: &str) -> &'static str {
    match keyspace {
        COORDINATOR_KEYSPACE => "groups",
        _ if keyspace.starts_with(TOPIC_PREFIX) => "offsets",
        _ => "keys",
    }
}

/// A line for each thing that is or may be missing or inconsistent.
pub(crate) fn warnings(summary: &BackupSummary) -> Vec<String> {
    let warnings =
        summary.warnings.iter().map(|warning| format!("warning: {}", printable(warning)));
    warnings.chain(summary.manifest.concerns.iter().map(concerns::line)).collect()
}

/// Adds both to a JSON object.
pub(crate) fn add_to(object: &mut Value, summary: &BackupSummary) {
    let keyspaces = summary.manifest.keyspaces().into_iter();
    object["keyspaces"] = keyspaces
        .map(|it| json!({"name": it.name, "shards": it.shards, "keys": it.keys}))
        .collect();
    object["etcd_shards"] = summary.manifest.etcd_shards().into();
    object["eventual_keys"] = summary.eventual_keys.into();
    object["salvaged"] = summary.manifest.is_salvaged().into();
    object["warnings"] = summary.warnings.clone().into();
    if summary.manifest.is_salvaged() {
        object["concerns"] = summary.manifest.concerns.iter().map(concerns::as_json).collect();
    }
}

/// Warns of the keys that take no writes in a restored cluster with so many members.
pub(crate) fn warn_of_cluster_size(summary: &BackupSummary, members: usize) {
    for (prefix, w) in summary.eventual_prefixes.iter().filter(|(_, w)| *w as usize > members) {
        eprintln!(
            "warning: the eventual keys under \"{prefix}\" take no writes until the cluster has {w} members"
        );
    }
}
