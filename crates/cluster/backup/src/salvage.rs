//! Takes a backup without locks and without a majority, from the newest replicas that can be read.

use std::cmp::Reverse;

use quorate_core::{GroupId, SortedMap, StableSort};
use quorate_multiraft::directory::Kind;
use quorate_root::backup::Backup;

use crate::session::states_of;
use crate::{
    BackupService, BackupSession, ClusterBackup, Manifest, MemberView, directory_of, text,
};

pub(crate) enum SalvageReason {
    Asked,
    /// This node may only be cut off. So it gives no backup that lacks a shard, which could replace a whole one.
    NoLeader,
    /// Some member does not know the cut yet. A backup that lacks a shard gets this warning.
    Upgrade(&'static str),
}

impl BackupService {
    pub(crate) async fn salvage(
        &self,
        mut root: Backup,
        reason: SalvageReason,
    ) -> Result<ClusterBackup, String> {
        // A survivor is often asked just after its start.
        self.node().await_loops().await.map_err(text)?;
        let session = BackupSession::open(self, &root).await?;
        let time_ms = self.node().cluster_time().0;
        let mut views = session.all_replicas().await?;
        for part in &self.parts {
            part.salvage(self.node(), &mut root).await?;
        }
        if matches!(reason, SalvageReason::Asked) {
            root = self.without_damage(root).await?;
        }
        self.drop_omitted(&directory_of(&root)?, &mut views);
        let views = newest_readable(views).await;
        let mut manifest = Manifest::salvaged(&root, &states_of(&views));
        (manifest.left_out, manifest.time_ms) = (self.left_out.clone(), time_ms);
        let damaged = views.iter().find(|it| !it.skipped.is_empty());
        let damaged = damaged.map(|it| manifest.directory.name_of(GroupId(it.info.group)));
        views.iter().for_each(|view| manifest.note_skipped(view.info.group, &view.skipped));
        let damaged = damaged.or(root.gaps().damaged.as_ref().map(|_| "some etcd keys".into()));
        let missing = manifest.missing().next().or(damaged);
        match (missing, reason) {
            (Some(what), SalvageReason::NoLeader) => {
                return Err(format!(
                    "this node finds no leader, and no replica of {what}; ask another node, or save what is left with --salvage"
                ));
            }
            (Some(_), SalvageReason::Upgrade(warning)) => manifest.notes.push(warning.into()),
            _ => {}
        }
        // Other members have given their newest data, and only this node's copy of the users has admitted the client.
        if let Some(name) = self.member.member_with_newer_users().await.map_err(text)? {
            return Err(format!("member {name} has newer users than this node; ask that member"));
        }
        Ok(ClusterBackup { root, manifest: Some(manifest), views, _session: Some(session) })
    }

    /// See [`Backup::without_damage`].
    pub(crate) async fn without_damage(&self, root: Backup) -> Result<Backup, String> {
        self.node().run_blocking(move || root.without_damage()).await.map_err(text)?.map_err(text)
    }
}

/// One view of each shard: the one that has applied most, of those that can be read to their end. If all views of a shard are
/// damaged, one may leave out its damaged data.
async fn newest_readable(mut views: Vec<MemberView>) -> Vec<MemberView> {
    views.stable_sort_by_key(|view| Reverse(view.info.recency()));
    let mut by_group = SortedMap::new();
    for skips_damage in [false, true] {
        for mut view in std::mem::take(&mut views) {
            if by_group.contains_key(&view.info.group) {
                continue;
            }
            if view.check(skips_damage).await {
                by_group.insert(view.info.group, view);
            } else if [Kind::TOPIC, Kind::SLOTS].iter().any(|it| view.info.kind == u32::from(it.0))
            {
                views.push(view);
            }
        }
    }
    by_group.into_values().collect()
}
