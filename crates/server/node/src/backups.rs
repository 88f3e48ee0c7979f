//! Gives a [backup](quorate_backup) its views of the replicas of all keyspaces.

use quorate_backup::{ExamineReplica, ExportShards, ExportUnsharded, KeepHistory};
use quorate_duties::table::Handlers;
use quorate_hosting::{Hosts, KeyspaceHost};

pub(crate) fn register(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|keyspaces, ExportShards(selection), step| {
        Some(
            keyspaces.iter_mut().flat_map(|it| it.export_shards(selection, step.cx.host)).collect(),
        )
    });
    calls.on(|keyspaces, ExportUnsharded, _| {
        Some(keyspaces.iter().filter_map(KeyspaceHost::export_unsharded).collect())
    });
    calls.on(|keyspaces, ExamineReplica { group, with_tail }, step| {
        Some(keyspaces.iter().find_map(|it| it.examine(group, with_tail, step)))
    });
    calls.on(|keyspaces, KeepHistory(revision), _| {
        keyspaces.iter_mut().for_each(|it| it.hold_for_backup(revision));
        Some(())
    });
}
