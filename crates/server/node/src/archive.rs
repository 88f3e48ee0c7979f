//! The node's part in the archive.
//!
//! Bases and entries leave the node only through this file, which [withholds](withhold) the key that signs tokens.

use quorate_archive::calls::{
    CopyEntries, GetRecordedPoints, IsFilling, PauseCommits, RecordPoints, ReleaseEntries,
    ReportPositions, TakeBase,
};
use quorate_archive::withhold;
use quorate_core::GroupId;
use quorate_duties::table::Handlers;
use quorate_hosting::{Hosts, Step};
use quorate_kv::request::RecordPointsRequest;
use quorate_kv::wire::without_secrets;
use quorate_multiraft::{GUEST, ROOT};

pub(crate) fn register(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|_, IsFilling, step| Some(step.cx.host.archive.is_filling()));
    calls.on(|_, PauseCommits(ticks), step| Some(step.cx.host.archive.pause(ticks)));
    calls.on(|keyspaces, ReportPositions, Step { cx, roots, .. }| {
        let (pause, mut archived) = (cx.host.archive.present_pause(), keyspaces.archived(roots));
        let positions = archived.iter().flat_map(|it| it.positions(cx.host)).collect();
        cx.resume_commits(&mut archived);
        let owners = keyspaces.owners(roots);
        cx.host
            .archive
            .retain(&|group, _| group == GUEST || owners.iter().any(|it| it.raft(group).is_some()));
        Some((pause, positions))
    });
    calls.on(|keyspaces, TakeBase(group), Step { cx, roots, .. }| {
        Some(keyspaces.archived(roots).into_iter().find_map(|it| it.view(group, cx.host, withhold)))
    });
    calls.on(|keyspaces, CopyEntries(span), Step { cx, roots, .. }| {
        let (group, owners) = (GroupId(span.group), keyspaces.owners(roots));
        let raft = owners.iter().find_map(|it| it.raft(group));
        let mut entries = cx.host.archive.copy(group, raft, span.after, span.last);
        for entry in entries.iter_mut().filter(|_| group == ROOT) {
            if let Some(payload) = without_secrets(&entry.payload, &withhold) {
                entry.payload = payload;
            }
        }
        Some(entries)
    });
    calls.on(|_, ReleaseEntries(spans), step| {
        spans.iter().for_each(|it| step.cx.host.archive.release(GroupId(it.group), it.last));
        Some(())
    });
    calls.on(|_, RecordPoints { term, record }, step| {
        step.submit(|root| root.record_points(RecordPointsRequest { term, record }))
    });
    calls.on(|_, GetRecordedPoints, step| Some(step.need_root()?.recorded_points()));
}
