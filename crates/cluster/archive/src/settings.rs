//! Changes the archive's settings in root's directory. The caller checks the client's permission.

use quorate_age::Recipient;
use quorate_duties::LocalNode;
use quorate_multiraft::directory::Kind;
use quorate_root::levels::{ARCHIVE, ARCHIVE_HASHES, LEAN_ARCHIVE, TIMELINES};

use crate::format::{OWNER, owner_line};
use crate::member::MemberArchiver;
use crate::records::PointRecords;
use crate::timelines::{renew_index, store_of};
use crate::{
    Archive, ArchiveError, ArchiveFuture, ArchiveOmissions, ArchiveSettings, StoreError, Timelines,
    WriteFence,
};

/// Seven days.
pub const DEFAULT_RETENTION_MS: u64 = 7 * 24 * 3_600_000;
/// With this interval, points are less than 10 s apart even if an election delays one.
pub const DEFAULT_INTERVAL_MS: u64 = 5_000;
/// The settings are a part of each change of the directory.
const SETTINGS_BYTES_MAX: usize = 16 << 10;
/// A fence has the name of a standby.
pub const STANDBY_NAME_BYTES_MAX: usize = 256;

/// Checks the values of new settings, without a cluster or a store.
pub fn check_settings(wanted: &ArchiveSettings) -> Result<(), ArchiveError> {
    check_values(wanted).map_err(|why| ArchiveError::Refused(why.into()))?;
    let recipients = recipients_of(wanted)?;
    if !recipients.is_empty() {
        quorate_age::encrypt(&recipients, &[])?;
    }
    Ok(())
}

/// Checks new settings and their store, and writes nothing. Call it before the feature level is raised for an archive.
pub fn check_archive<'a>(
    node: &'a LocalNode,
    wanted: &'a ArchiveSettings,
) -> ArchiveFuture<'a, ()> {
    Box::pin(async move {
        check_settings(wanted)?;
        let cluster = node.cluster(true).await?;
        if wanted.thinning.is_some() && cluster.level < LEAN_ARCHIVE.0 {
            let why = "the archive was not set: thinning needs feature level 21; see `quorate upgrade status`";
            return Err(ArchiveError::Refused(why.into()));
        }
        let owner = cluster.directory.catalog().archive.as_ref().map(|it| it.owner);
        let store = MemberArchiver::of(node).open_store(&wanted.url)?;
        match Archive::open(store).await {
            Ok(archive) if Some(archive.owner) != owner => Err(ArchiveError::OtherCluster),
            Ok(_) | Err(ArchiveError::NoArchive) => Ok(()),
            Err(error) => Err(error),
        }
    })
}

/// Claims the store, and has the cluster archive there. The fields of `wanted` that no operator sets are ignored.
///
/// The cluster must have the level [`ARCHIVE`]. Only after [`ArchiveError::Node`] may the settings have changed despite an error.
pub fn set_archive(node: &LocalNode, mut wanted: ArchiveSettings) -> ArchiveFuture<'_, ()> {
    Box::pin(async move {
        check_archive(node, &wanted).await?;
        if wanted.is_pruned_externally && node.status().await?.level < ARCHIVE_HASHES {
            let why = "external pruning needs feature level 21 on all members; see `quorate upgrade status`";
            return Err(ArchiveError::Refused(why.into()));
        }
        wanted.recipients = recipients_of(&wanted)?.iter().map(Recipient::to_string).collect();
        // Root has the number before the store has, so a failed attempt can be repeated.
        let owner = change_unless_fenced(node, &|it| {
            it.owner = if it.owner == 0 { node.random().max(1) } else { it.owner }
        })
        .await?;
        let store = MemberArchiver::of(node).open_store(&wanted.url)?;
        match store.put_if_absent(OWNER, owner_line(owner)).await {
            Err(StoreError::AlreadyExists(_)) => return Err(ArchiveError::OtherCluster),
            claimed => claimed?,
        }
        let timeline = match PointRecords::read(node).await?.timeline_at(&wanted.url) {
            Some(timeline) => timeline,
            None if node.cluster(false).await?.level < TIMELINES.0 => 1,
            None => Timelines::list(store.clone()).await?.newest(),
        };
        let cluster = node.cluster(false).await?;
        let present =
            cluster.directory.catalog().active_archive().filter(|it| it.url == wanted.url);
        let written = present.map_or(timeline, ArchiveSettings::timeline);
        if written > 1 {
            // The store may have been emptied.
            match store_of(store.clone(), written).put_if_absent(OWNER, owner_line(owner)).await {
                Err(StoreError::AlreadyExists(_)) => return Err(ArchiveError::OtherCluster),
                claimed => claimed?,
            }
            renew_index(store, written, node.random()).await?;
        }
        let set = |it: &mut ArchiveSettings| {
            let (since_ms, later_timeline) = match it.url == wanted.url {
                true => (it.since_ms, it.later_timeline),
                false => (node.cluster_time().0, (timeline > 1).then_some(timeline)),
            };
            let (edition, rebase, released_fence) = (node.random(), it.rebase, it.released_fence);
            *it = ArchiveSettings {
                owner,
                edition,
                since_ms,
                later_timeline,
                rebase,
                released_fence,
                ..wanted.clone()
            };
        };
        change_unless_fenced(node, &set).await.map(drop)
    })
}

/// Has the cluster go on in a new timeline of its store, which begins with new bases. The earlier timelines stay as they are.
pub fn begin_timeline(node: &LocalNode) -> ArchiveFuture<'_, ()> {
    Box::pin(async move {
        let present = active_settings(node, "no timeline was begun").await?;
        check_unfenced(&present)?;
        check_archive(node, &present).await?;
        let timelines = Timelines::list(MemberArchiver::of(node).open_store(&present.url)?).await?;
        let timeline = timelines.add(present.owner, node.random(), present.timeline()).await?;
        let set = |it: &mut ArchiveSettings| {
            if it.url == present.url && it.timeline() < timeline {
                (it.later_timeline, it.edition) = (Some(timeline), node.random());
                it.since_ms = node.cluster_time().0;
            }
        };
        change_unless_fenced(node, &set).await.map(drop)
    })
}

/// Has all chains begin again, so that the next point needs no object that the store has now.
pub fn request_bases(node: &LocalNode) -> ArchiveFuture<'_, ()> {
    Box::pin(async move {
        active_settings(node, "no base is uploaded").await?;
        if MemberArchiver::of(node).state().progress.has_diverged {
            let why =
                "no base is uploaded: the archive has another history; see `quorate backup status`";
            return Err(ArchiveError::Refused(why.into()));
        }
        change_unless_fenced(node, &|it| (it.rebase, it.edition) = (node.random(), node.random()))
            .await
            .map(drop)
    })
}

/// Stops archiving and pruning. The archive stays as it is, and the cluster can go on with it later.
pub fn stop_archive(node: &LocalNode) -> ArchiveFuture<'_, ()> {
    Box::pin(async move { change_unless_fenced(node, &|it| it.url.clear()).await.map(drop) })
}

/// Begins a planned switch: the cluster takes no more writes, and uploads a point that has all acknowledged ones.
///
/// The standby follows the timeline `followed` of the archive `owner`. The cluster then becomes the standby `own_name`.
pub fn begin_switch<'a>(
    node: &'a LocalNode,
    (standby, own_name): (&'a str, &'a str),
    (owner, followed): (u64, u64),
) -> ArchiveFuture<'a, ()> {
    Box::pin(async move {
        let refused = |why: &str| Err(ArchiveError::Refused(format!("no switch was begun: {why}")));
        let present = active_settings(node, "no switch was begun").await?;
        if standby.len().max(own_name.len()) > STANDBY_NAME_BYTES_MAX {
            return refused("a standby's name is too long");
        }
        if (present.owner, present.timeline()) != (owner, followed) {
            return refused(
                "the standby follows another archive or timeline than this cluster writes; check --endpoints",
            );
        }
        // A member that is cut off could still acknowledge writes, so the last point would wait for it in vain.
        if let Some((member, _)) = node.ask_levels().await?.iter().find(|it| it.1.is_none()) {
            return refused(&format!(
                "the member {:?} does not answer; start it, or remove it",
                member.info.name
            ));
        }
        if MemberArchiver::of(node).state().progress.has_diverged {
            return refused("the archive has another history; see `quorate backup status`");
        }
        let set = |it: &mut ArchiveSettings| match &it.fence {
            Some(fence) if fence.standby == standby && fence.point == 0 => Ok(()),
            Some(_) => refused("the cluster is fenced already; see `quorate status`"),
            None if it.url.is_empty() => refused("archiving is off"),
            None if it.left_out != ArchiveOmissions::default() => refused(&format!(
                "the archive leaves out {}; run `quorate backup set --exclude none`",
                it.left_out.names().join(", ")
            )),
            None => {
                let (id, standby, own_name) =
                    (node.random().max(1), standby.into(), own_name.into());
                it.fence = Some(WriteFence { id, standby, own_name, ..WriteFence::default() });
                it.edition = node.random();
                Ok(())
            }
        };
        change(node, &set).await.map(drop)
    })
}

/// Has a cluster whose timeline has ended become a standby with a name. That gives up the writes that the archive lacks.
pub fn name_successor<'a>(node: &'a LocalNode, name: &'a str) -> ArchiveFuture<'a, ()> {
    Box::pin(async move {
        let set = |it: &mut ArchiveSettings| match it.fence.as_mut().filter(|it| it.point > 0) {
            _ if name.len() > STANDBY_NAME_BYTES_MAX => Err("the standby's name is too long"),
            Some(fence) if fence.own_name.is_empty() || fence.own_name == name => {
                fence.own_name = name.into();
                Ok(())
            }
            Some(_) => Err("the cluster is becoming a standby already"),
            None => Err("no standby has taken this cluster's place; see `quorate status`"),
        };
        change(node, &|it| set(it).map_err(|why| ArchiveError::Refused(why.into()))).await.map(drop)
    })
}

/// Has the cluster take writes again, if its fence still has this id and point. It cannot continue a timeline that has ended.
pub fn release_fence(node: &LocalNode, id: u64, point: u64) -> ArchiveFuture<'_, ()> {
    Box::pin(async move {
        let release = |it: &mut ArchiveSettings| {
            if it.fence.as_ref().is_some_and(|it| (it.id, it.point) != (id, point)) {
                let why =
                    "the fence was not released, because it has just changed; see `quorate status`";
                return Err(ArchiveError::Refused(why.into()));
            }
            if let Some(fence) = it.fence.take() {
                it.edition = node.random();
                // The end of a planned switch may still be on its way, and must then fence the cluster again.
                if fence.point > 0 {
                    it.released_fence = id;
                }
            }
            Ok(())
        };
        change(node, &release).await?;
        MemberArchiver::of(node).follow_settings().await?;
        Ok(())
    })
}

pub(crate) fn recipients_of(
    settings: &ArchiveSettings,
) -> Result<Vec<Recipient>, quorate_age::Error> {
    settings.recipients.iter().map(|it| it.parse()).collect()
}

/// The settings, for a change that needs [`TIMELINES`]. A refusal begins with `outcome`.
async fn active_settings(node: &LocalNode, outcome: &str) -> Result<ArchiveSettings, ArchiveError> {
    let cluster = node.cluster(true).await?;
    let why = match cluster.directory.catalog().active_archive() {
        None => "archiving is off; `quorate backup set URL` starts it",
        Some(_) if cluster.level < TIMELINES.0 => {
            "that needs feature level 21; finish the upgrade, or name another URL with `quorate backup set`"
        }
        Some(settings) => return Ok(settings.clone()),
    };
    Err(ArchiveError::Refused(format!("{outcome}: {why}")))
}

/// A fenced cluster keeps its settings, so that it finds and reports the end of its timeline.
fn check_unfenced(settings: &ArchiveSettings) -> Result<(), ArchiveError> {
    let why = "the archive was not changed: the cluster is fenced; see `quorate status`";
    settings.fence.as_ref().map_or(Ok(()), |_| Err(ArchiveError::Refused(why.into())))
}

async fn change_unless_fenced(
    node: &LocalNode,
    edit: &(dyn Fn(&mut ArchiveSettings) + Sync),
) -> Result<u64, ArchiveError> {
    change(node, &|it| check_unfenced(it).map(|()| edit(it))).await
}

/// Returns the cluster's random number.
pub(crate) fn change<'a>(
    node: &'a LocalNode,
    edit: &'a (dyn Fn(&mut ArchiveSettings) -> Result<(), ArchiveError> + Sync),
) -> ArchiveFuture<'a, u64> {
    Box::pin(node.change_directory(move |cluster| {
        let mut next = cluster.directory.successor();
        let settings: &mut ArchiveSettings = next.catalog_mut().archive.get_or_insert_default();
        let before = settings.clone();
        edit(settings)?;
        let (owner, has_changed) = (settings.owner, *settings != before);
        if has_changed && cluster.level < ARCHIVE.0 {
            let why = "the archive was not set: it needs feature level 19 on all members; see `quorate upgrade status`";
            return Err(ArchiveError::Refused(why.into()));
        }
        Ok((has_changed.then_some(next), owner))
    }))
}

fn check_values(wanted: &ArchiveSettings) -> Result<(), &'static str> {
    let lacks = |kind: Kind| wanted.left_out.kinds.contains(&u32::from(kind.0));
    if wanted.url.is_empty() {
        Err("the archive needs a URL, such as s3://BUCKET/PREFIX or /FOLDER")
    } else if !(100..=24 * 3_600_000).contains(&wanted.interval_ms) {
        Err("the interval must be between 100 ms and 24 h")
    } else if wanted.retention_ms < wanted.interval_ms {
        Err("the retention must be at least as long as the interval")
    } else if wanted.thinning.is_some_and(|it| it.after_ms == 0) {
        Err("thinning needs the age from which on it applies, such as --thin-after 2d")
    } else if wanted.thinning.is_some_and(|it| it.after_ms >= wanted.retention_ms) {
        Err("thinning must begin within the retention; lower --thin-after, or use --no-thinning")
    } else if wanted.thinning.is_some_and(|it| it.every_ms <= wanted.interval_ms) {
        Err("thinned points must be further apart than the interval; raise --thin-to")
    } else if lacks(Kind::RANGES) {
        Err(
            "an archive cannot leave out etcd's keys, because they share a log with the users and the directory",
        )
    } else if lacks(Kind::COORDINATORS) && !lacks(Kind::TOPIC) {
        Err("an archive with topics needs their coordinators, which decide their transactions")
    } else if prost::Message::encoded_len(wanted) > SETTINGS_BYTES_MAX {
        Err("the settings are longer than 16 KiB; name topics by a prefix with *")
    } else {
        Ok(())
    }
}
