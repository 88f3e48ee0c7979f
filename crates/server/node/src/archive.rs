//! The node's part in the archive. Each owner of archived data is named here.
//!
//! Bases and entries leave the node only through this file, which [withholds](withhold) the key that signs tokens.

use quorate_archive::calls::{
    CopyEntries, IsFilling, PauseCommits, ReleaseEntries, ReportPositions, TakeBase,
};
use quorate_archive::withhold;
use quorate_core::GroupId;
use quorate_duties::call::Dispatch;
use quorate_kv::wire::without_secrets;
use quorate_multiraft::archive::ArchivedGroups;
use quorate_multiraft::{Context, GUEST, ROOT};

use crate::node::Models;

impl Models {
    pub(crate) fn archived(&mut self) -> [&mut dyn ArchivedGroups; 6] {
        let Models { roots, slots, ranges, partitions, coordinators, guest, .. } = self;
        [
            roots,
            &mut *slots.shards,
            &mut *ranges.shards,
            &mut *partitions.shards,
            &mut *coordinators.shards,
            guest,
        ]
    }

    pub(crate) fn call_for_archive(&mut self, call: &mut Dispatch, cx: &mut Context<'_>) {
        call.on(|IsFilling| Some(cx.host.archive.is_filling()));
        call.on(|PauseCommits(ticks)| Some(cx.host.archive.pause(ticks)));
        call.on(|ReportPositions| {
            let (pause, mut positions) = (cx.host.archive.present_pause(), Vec::new());
            for owner in self.archived() {
                positions.extend(owner.positions(cx.host));
            }
            cx.resume_commits(&mut self.archived());
            let owners = self.owners();
            cx.host.archive.retain(&|group, _| {
                group == GUEST || owners.iter().any(|it| it.raft(group).is_some())
            });
            Some((pause, positions))
        });
        call.on(|TakeBase(group)| {
            Some(self.archived().into_iter().find_map(|it| it.view(group, cx.host, withhold)))
        });
        call.on(|CopyEntries(span)| {
            let (group, owners) = (GroupId(span.group), self.owners());
            let raft = owners.iter().find_map(|it| it.raft(group));
            let mut entries = cx.host.archive.copy(group, raft, span.after, span.last);
            for entry in entries.iter_mut().filter(|_| group == ROOT) {
                if let Some(payload) = without_secrets(&entry.payload, &withhold) {
                    entry.payload = payload;
                }
            }
            Some(entries)
        });
        call.on(|ReleaseEntries(spans)| {
            spans.iter().for_each(|it| cx.host.archive.release(GroupId(it.group), it.last));
            Some(())
        });
    }
}
