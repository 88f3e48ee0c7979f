//! The last step of every restore: it separates the new cluster from the secrets and from the clock of the old one.

use quorate_archive::withhold;
use quorate_core::{Mutants, UnixMillis};
use quorate_engine::AnyEngine;
use quorate_kv::store::Store;
use quorate_kv::store::snapshot::SnapshotInfo;
use quorate_node::directory::Directory;
use quorate_node::restore::hold_time;

use super::RestoreError;
use crate::config::Config;

/// The time that the data of a backup has reached. That is an earlier one if its cluster was holding time.
pub(super) fn data_time(old: &Directory, taken_at_ms: u64) -> UnixMillis {
    old.catalog().held_time().unwrap_or(UnixMillis(taken_at_ms))
}

/// Gives root its [provisional key](quorate_access::token_key), and has it hold time if there is a time for that.
pub(super) fn separate(
    (info, engine): (SnapshotInfo, AnyEngine),
    config: &Config,
    held_time: Option<UnixMillis>,
) -> Result<(SnapshotInfo, AnyEngine), RestoreError> {
    let mut root = Store::open(engine, Mutants::NONE)?;
    // The backup of an earlier version has the key itself. With the cluster's id, two copies get different keys.
    root.disown_token_key(&|key| withhold(&[key, &config.cluster.0.to_be_bytes()[..]].concat()));
    if let Some(at) = held_time {
        hold_time(&mut root, at)?;
    }
    root.commit();
    Ok((SnapshotInfo { level: root.level(), ..info }, root.into_engine()))
}
