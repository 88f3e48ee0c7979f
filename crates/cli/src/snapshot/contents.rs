//! Describes what a backup holds beside the data of the etcd API.

use quorate_server::backup::{COORDINATOR_KEYSPACE, Manifest, TOPIC_PREFIX};
use serde_json::{Value, json};

use crate::quoting::printable;

/// A line for each keyspace that has shards, and one for eventual keys.
pub(crate) fn keyspaces(manifest: &Manifest, eventual_keys: u64) -> Vec<String> {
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
    let prefixes = Vec::from_iter(
        manifest.eventual_prefixes().into_iter().map(|(prefix, _)| format!("\"{prefix}\"")),
    );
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

/// A line for each thing that is or may be missing.
pub(crate) fn warnings(manifest: &Manifest) -> Vec<String> {
    manifest.warnings().iter().map(|warning| format!("warning: {}", printable(warning))).collect()
}

/// Adds both to a JSON object.
pub(super) fn add_to(object: &mut Value, manifest: Option<&Manifest>, eventual_keys: u64) {
    let keyspaces = manifest.into_iter().flat_map(Manifest::keyspaces);
    object["keyspaces"] = keyspaces
        .map(|it| json!({"name": it.name, "shards": it.shards, "keys": it.keys}))
        .collect();
    object["etcd_shards"] = manifest.map_or(0, Manifest::etcd_shards).into();
    object["eventual_keys"] = eventual_keys.into();
    object["salvaged"] = manifest.is_some_and(Manifest::is_salvaged).into();
    object["warnings"] = manifest.map(Manifest::warnings).unwrap_or_default().into();
}
