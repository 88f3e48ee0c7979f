//! The steps of a backup. A *cut* is a view of each shard, such that the views tear no transaction.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join};
use quorate_core::{SortedMap, StableSort};
use quorate_duties::LocalNode;
use quorate_duties::table::CallTable;
use quorate_kv::request::Level;
use quorate_members::LocalMember;
use quorate_multiraft::directory::{ArchiveOmissions, Kind};
use quorate_root::backup::Backup;
use tokio::sync::mpsc::Sender;

use crate::appendix::frame;
use crate::salvage::SalvageReason;
use crate::session::states_of;
use crate::{
    BackupPart, BackupSession, BackupStep, CutPart, KeptViews, Manifest, MemberView, directory_of,
    text,
};

/// For how long a cut is tried, and the pause between two attempts, in which clients can write.
const CUT_WITHIN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);
/// For how long the first attempt may stop writes. Each later one has twice the time, up to the second value.
const LOCKED_AT_FIRST: Duration = Duration::from_secs(1);
const LOCKED_MAX: Duration = Duration::from_secs(4);
/// After how long without a leader the majority counts as lost.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);

/// What a backup is to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupScope {
    /// The keys, leases and users of the etcd API.
    Etcd,
    /// All keyspaces and settings at one moment. It is [`BackupScope::Salvage`] if the cluster has no leader.
    All,
    /// The newest replicas that can be reached, each as it is.
    Salvage,
}

/// Takes backups through one node. Cheap to clone.
#[derive(Clone)]
pub struct BackupService {
    /// The member that takes the backups. Its survey must run.
    pub member: LocalMember,
    /// The keyspaces that the backups neither have nor wait for.
    pub left_out: ArchiveOmissions,
    pub(crate) views: KeptViews,
    pub(crate) parts: Vec<&'static dyn BackupPart>,
}

/// The views of a backup. The members keep them until this is dropped.
pub struct ClusterBackup {
    /// The keys, leases and users of the etcd API.
    pub root: Backup,
    /// None if etcd's file holds everything.
    pub manifest: Option<Manifest>,
    /// The view of each state in the manifest.
    pub views: Vec<MemberView>,
    /// Keeps the history that `root` reads from shards.
    pub(crate) _session: Option<BackupSession>,
}

impl ClusterBackup {
    /// Sends the [appendix](crate::Appendix) in pieces, and then `Ok(None)` or an error.
    pub async fn send_appendix(&self, pieces: &Sender<Result<Option<Bytes>, String>>) {
        let send = |piece| pieces.send(Ok(Some(piece)));
        let end = async {
            let Some(manifest) = &self.manifest else { return Ok(None) };
            send(manifest.to_frame()).await.map_err(text)?;
            for view in &self.views {
                for number in 0.. {
                    let chunk = view.read(number).await?;
                    send(frame(chunk.as_deref().unwrap_or_default())).await.map_err(text)?;
                    if chunk.is_none() {
                        break;
                    }
                }
            }
            Ok(None)
        };
        // A send fails if the client has left.
        pieces.send(end.await).await.ok();
    }
}

impl BackupService {
    /// Also keeps views for the backups of other members from now on. `parts` take each step in their order.
    pub fn start(
        member: &LocalMember,
        parts: Vec<&'static dyn BackupPart>,
        services: &mut CallTable,
    ) -> Self {
        crate::examination::serve(&member.node, services);
        KeptViews::serve(&member.node, services);
        Self::new(member, parts)
    }

    /// Another service of a member that has [started](BackupService::start) one.
    pub fn new(member: &LocalMember, parts: Vec<&'static dyn BackupPart>) -> Self {
        BackupService {
            member: member.clone(),
            left_out: ArchiveOmissions::default(),
            views: KeptViews::of(&member.node),
            parts,
        }
    }

    /// The node that takes the backups.
    pub fn node(&self) -> &LocalNode {
        &self.views.node
    }

    /// Takes the views of a backup.
    pub fn take(&self, scope: BackupScope) -> BackupStep<'_, ClusterBackup> {
        Box::pin(async move {
            let mut backup = self.take_shards(scope).await?;
            for part in &self.parts {
                part.complete(self, &mut backup, scope).await?;
            }
            Ok(backup)
        })
    }

    /// Takes a cut of only the Redis shards, with these parts. It never salvages, so it fails below the level that they need.
    pub fn cut_slots<'a>(
        &'a self,
        level: Level,
        parts: &'a [&'a dyn BackupPart],
    ) -> BackupStep<'a, Vec<MemberView>> {
        Box::pin(async move {
            if !finds_leader(self.node()).await {
                return Err("this node reaches no majority of the cluster".into());
            }
            let root = self.node().backup().await.map_err(text)?;
            if root.level() < level {
                return Err("the cluster's feature level is too low; complete the upgrade".into());
            }
            let kinds = [Kind::TOPIC, Kind::COORDINATORS].map(|it| u32::from(it.0)).to_vec();
            let service = self.clone().leaving_out(ArchiveOmissions { kinds, topics: Vec::new() });
            Ok(service.cut(&root, parts).await?.views)
        })
    }

    async fn take_shards(&self, scope: BackupScope) -> Result<ClusterBackup, String> {
        let (node, is_etcd) = (self.node(), scope == BackupScope::Etcd);
        let mut root = node.backup().await.map_err(text)?;
        let status = node.status().await.map_err(text)?;
        let mut has_leader = status.leader.is_some();
        // An empty file from a new disk could replace a whole backup, and etcd's file has no place for a warning.
        if scope != BackupScope::Salvage
            && (status.applied_index == 0 || status.awaits_readmission())
        {
            if node.members(true).await.is_err() {
                return Err(
                    "this member has not received the cluster's data yet; ask another member"
                        .into(),
                );
            }
            (root, has_leader) = (node.backup().await.map_err(text)?, true);
        }
        let mut is_confirmed = has_leader || is_etcd;
        // A replica of root that lags may not know of the other keyspaces yet.
        if scope == BackupScope::All && directory_of(&root)?.is_unused() {
            is_confirmed =
                (has_leader || finds_leader(node).await) && node.cluster(true).await.is_ok();
            root = node.backup().await.map_err(text)?;
        }
        let directory = directory_of(&root)?;
        if !root.is_sharded() && (is_etcd || directory.is_unused()) {
            if scope == BackupScope::Salvage {
                root = self.without_damage(root).await?;
            }
            let is_salvaged = !is_confirmed || root.gaps().damaged.is_some();
            let manifest = is_salvaged.then(|| Manifest::salvaged(&root, &[]));
            return Ok(ClusterBackup { root, manifest, views: Vec::new(), _session: None });
        }
        if is_etcd {
            let session = BackupSession::open(self, &root).await?;
            // The shards may be compacted as far as the newest root was. Without a leader, this node's root has to do.
            if has_leader {
                node.members(true).await.ok();
            }
            let root = node.backup().await.map_err(text)?;
            return Ok(ClusterBackup {
                root,
                manifest: None,
                views: Vec::new(),
                _session: Some(session),
            });
        }
        let upgrade = self.parts.iter().find_map(|part| part.upgrade_warning(&root, &directory));
        let reason = match scope {
            BackupScope::Salvage => Some(SalvageReason::Asked),
            _ if !finds_leader(node).await => Some(SalvageReason::NoLeader),
            _ => upgrade.map(SalvageReason::Upgrade),
        };
        if let Some(reason) = reason {
            return self.salvage(root, reason).await;
        }
        let cut = self.cut(&root, &self.parts).await;
        cut.map_err(|why| format!("{why}; try again, or save what is left with --salvage"))
    }

    async fn cut(&self, root: &Backup, parts: &[&dyn BackupPart]) -> Result<ClusterBackup, String> {
        let node = self.node();
        let (deadline, mut locked_max) = (node.uptime() + CUT_WITHIN, LOCKED_AT_FIRST);
        loop {
            match self.try_cut(root, parts, &mut locked_max).await {
                Err(_) if node.uptime() < deadline => node.sleep(PAUSE).await,
                backup => return backup,
            }
        }
    }

    async fn try_cut(
        &self,
        before: &Backup,
        keyspaces: &[&dyn BackupPart],
        locked_max: &mut Duration,
    ) -> Result<ClusterBackup, String> {
        let mut parts = Vec::new();
        let prepare = async {
            for part in keyspaces {
                parts.extend(part.prepare(self).await?);
            }
            Ok(())
        };
        let (session, ()) = try_join(BackupSession::open(self, before), prepare).await?;
        let cut = async {
            let mut views = Vec::new();
            for part in &mut parts {
                views.extend(part.begin().await?);
            }
            let locked = cut_under_locks(self, session, &mut parts, views);
            let backup = self.node().timeout(*locked_max, locked).await;
            *locked_max = (*locked_max * 2).min(LOCKED_MAX);
            backup.ok_or("the shards could not be locked together in time")?
        };
        let backup = cut.await;
        let endings: Vec<_> = parts.into_iter().map(CutPart::end).collect();
        let ended: Result<(), String> = join_all(endings).await.into_iter().collect();
        backup.and_then(|backup| ended.map(|()| backup))
    }
}

/// Takes the views of root and of the leaders that `views` lacks.
async fn cut_under_locks(
    service: &BackupService,
    session: BackupSession,
    parts: &mut [Box<dyn CutPart>],
    mut views: Vec<MemberView>,
) -> Result<ClusterBackup, String> {
    let (node, time_ms) = (service.node(), service.node().cluster_time().0);
    for part in &mut *parts {
        part.lock().await?;
    }
    node.members(true).await.map_err(text)?;
    let root = node.backup().await.map_err(text)?;
    let directory = directory_of(&root)?;
    session
        .add_leaders(&mut views, &|state| parts.iter().all(|part| part.admits(state)), &|states| {
            service.lack(&directory, states)
        })
        .await?;
    service.drop_omitted(&directory, &mut views);
    // Of several views of a shard, the one that has applied most stays.
    views.stable_sort_by_key(|view| view.info.applied);
    let by_group: SortedMap<_, _> =
        views.into_iter().map(|it| (it.info.group, it)).collect::<SortedMap<_, _>>();
    let views = Vec::from_iter(by_group.into_values());
    for part in &*parts {
        part.inspect(&views).await?;
    }
    for part in &*parts {
        part.unlock().await?;
    }
    let mut manifest = Manifest::of(&root, &states_of(&views));
    (manifest.left_out, manifest.time_ms) = (service.left_out.clone(), time_ms);
    Ok(ClusterBackup { root, manifest: Some(manifest), views, _session: Some(session) })
}

async fn finds_leader(node: &LocalNode) -> bool {
    let found = async {
        while node.members(true).await.is_err() {
            node.sleep(PAUSE).await;
        }
    };
    node.timeout(LEADERLESS_MAX, found).await.is_some()
}
