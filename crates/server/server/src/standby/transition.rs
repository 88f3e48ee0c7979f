//! What a member of a standby does at its start, before a node runs.
//!
//! | the folder has | the member |
//! |---|---|
//! | nothing | finds the archive and its newest timeline |
//! | a succession, and no record | moves its data of the source aside, and inherits from it what it can |
//! | `begin-again` | moves its mirrors aside |
//! | a promotion | makes the data directory of the new cluster |
//!
//! Each of these is repeated after a crash, and after a failure of the store or the disk.

use std::time::Duration;

use quorate_archive::{
    ArchiveTail, Promotion, StandbyRecord, StandbyReport, Standbys, Succession, claim_timeline,
};
use quorate_core::SortedSet;
use quorate_loops::recovery::draw_log_id;
use quorate_storage::data_dir::{self, DataDirError, Origin, Restoring};
use quorate_storage::vfs::DiskVfs;
use tracing::{info, warn};

use super::guests::GuestMirror;
use super::reading::{ArchiveAccess, Failures};
use super::{REPORT_EVERY, StandbyError, StandbyFolder, StandbyMember, first_report, write_report};
use crate::config::{ClusterState, Config, HttpUrl, Member, cluster_id};
use crate::restore::{Mirrors, RestoreError, clear, identity_of, inherit};
use crate::{private_dir, rebuild};

/// A member that is promoted without its store waits only so long for that store.
const DETACHED_REPORT_WITHIN: Duration = Duration::from_millis(200);

/// The outcome of [`prepare`].
pub(super) enum Prepared {
    /// Its node can run.
    Member(Box<StandbyMember>),
    /// Its disk is empty, and its standby was promoted earlier. It joins that cluster.
    Missed,
    /// Its data directory is now that of the new cluster.
    Promoted,
}

/// Whether the node is a member of a standby, by its flags and its data directory. A former source gets its settings from there.
pub(super) fn is_member(config: &mut Config) -> Result<bool, StandbyError> {
    let (folder, path) =
        (StandbyFolder::of(&config.data_dir), config.data_dir.display().to_string());
    let identity = data_dir::identity_at(&DiskVfs, &config.data_dir);
    if matches!(identity, Ok(Some(_))) && folder.has_record() {
        return folder.delete_copies().map(|()| false);
    }
    if let Some(succession) = folder.succession()? {
        return take_settings(config, &succession).map(|()| true);
    }
    if !config.standby.is_on() {
        return match folder.has_record() {
            true => Err(StandbyError::Refused(format!(
                "{path} belongs to a standby that was not promoted; start the node with --standby-of, or empty the directory"
            ))),
            false => Ok(false),
        };
    }
    let origin = match identity {
        Err(DataDirError::RestoreUnfinished { .. }) => return Ok(true),
        identity => identity?.map(|it| it.origin),
    };
    match origin {
        None if config.cluster_state == ClusterState::New => Ok(true),
        // All members of a promoted cluster may have the same flags, also those that join later.
        None | Some(Origin::Joined) => {
            warn!(
                "--standby-of has no effect on a node that joins a cluster; a standby needs an empty directory"
            );
            Ok(false)
        }
        Some(Origin::Founded | Origin::Restored) => Err(StandbyError::Refused(format!(
            "--standby-of needs an empty data directory, but {path} has the data of a cluster; `quorate standby rejoin` makes a \
             fenced cluster a standby"
        ))),
    }
}

/// See the module. It blocks its thread.
pub(super) fn prepare(config: Config) -> Result<Prepared, StandbyError> {
    let folder = StandbyFolder::of(&config.data_dir);
    let archive = ArchiveAccess::open(&config, &folder)?;
    let mut first = None;
    if let Some(succession) = folder.succession()?.filter(|_| !folder.has_record()) {
        rebuild::move_data(&config.data_dir, &folder.former())?;
        first = Some(succeed(&config, &archive, &succession)?);
    } else if !folder.has_record() {
        let tail = ArchiveTail::new(archive.store.clone(), 0);
        first = until_done(
            &mut || Ok(archive.runtime.block_on(tail.first_record(config.cluster.0))?),
            &|_| {},
        );
        if first.is_none() {
            info!(
                "the archive says that this standby was promoted, so this node joins that cluster; a new standby needs \
                 another --initial-cluster-token"
            );
            return Ok(Prepared::Missed);
        }
    }
    let was_there = config.data_dir.exists();
    let lock = Restoring::begin(&DiskVfs, &config.data_dir, identity_of(&config), draw_log_id())?;
    if !was_there {
        private_dir::restrict(&config.data_dir);
    }
    first.iter().try_for_each(|it| folder.create(it, config.members.len()))?;
    let record = folder.record()?.filter(|it| it.standby_id == config.cluster.0).ok_or_else(|| {
        StandbyError::Refused(format!(
            "{} belongs to a standby with another --initial-cluster or --initial-cluster-token; give the earlier flags, or empty \
             the directory",
            config.data_dir.display()
        ))
    })?;
    let record = folder.finish_beginning_again(record)?;
    let Some(promotion) = folder.promotion()? else {
        drop(archive);
        return Ok(Prepared::Member(Box::new(StandbyMember {
            config,
            folder,
            record,
            _lock: lock,
        })));
    };
    // The restore takes the lock itself.
    drop(lock);
    let report = |report: StandbyReport| {
        let within = if promotion.id == 0 { DETACHED_REPORT_WITHIN } else { REPORT_EVERY };
        let standbys = Standbys(archive.store.clone());
        if let Err(error) =
            archive.runtime.block_on(async { write_report(&standbys, report, within).await })
        {
            warn!(%error, "cannot report the promotion to the archive");
        }
    };
    let failing =
        |error: Option<String>| report(StandbyReport { error, ..first_report(&config, &record) });
    let earlier = folder.earlier();
    let (copy, of_copy) = match earlier.record()?.filter(|it| it.has_point_of(&promotion)) {
        Some(of_earlier) => (&earlier, of_earlier),
        None => (&folder, record.clone()),
    };
    let complete_until_ms =
        until_done(&mut || promote(&config, copy, &of_copy, &promotion), &failing);
    let (point, promoted_by) = (promotion.point, Some(promotion.id));
    info!(point, complete_until_ms, timeline = promotion.next_timeline, "the standby is promoted");
    report(StandbyReport {
        point,
        complete_until_ms,
        promoted_by,
        ..first_report(&config, &record)
    });
    Ok(Prepared::Promoted)
}

/// Returns the start of the promotion's point.
fn promote(
    config: &Config,
    folder: &StandbyFolder,
    present: &StandbyRecord,
    promotion: &Promotion,
) -> Result<u64, StandbyError> {
    let archive = ArchiveAccess::open(config, folder)?;
    let (mut record, mut is_related) = (present.clone(), true);
    if !present.has_point_of(promotion) {
        let tail = ArchiveTail::new(archive.store.clone(), 0);
        let next =
            archive.runtime.block_on(tail.read(present, (promotion.timeline, promotion.point)))?;
        (record, is_related) = (next.record, !next.is_unrelated);
    }
    let point =
        record.point.as_ref().filter(|_| record.has_point_of(promotion)).ok_or_else(|| {
            StandbyError::Refused(format!(
                "restore point {} has changed since the promotion",
                promotion.point
            ))
        })?;
    archive.runtime.block_on(claim_timeline(&archive.store, record.owner, promotion))?;
    let mirrors = Mirrors {
        node_dir: folder.node(),
        chains: SortedSet::from_iter(
            point.chains.keys().copied().filter(|it| !record.outdated.contains(it)),
        ),
        guests: GuestMirror::engine_at(&folder.guests(), point, &record.outdated),
    };
    let mirrors = if is_related { mirrors } else { Mirrors::default() };
    archive.with_source(&record, &mut |source| match mirrors.promote(source, config.clone(), promotion) {
        Err(RestoreError::Engine(error)) if error.is_damage() => {
            warn!(%error, "the promotion cannot use this member's copy, and loads its point from the archive");
            Ok(Mirrors::default().promote(source, config.clone(), promotion).map(drop)?)
        }
        promoted => Ok(promoted.map(drop)?),
    })?;
    point.head.warnings().iter().for_each(|warning| warn!("{warning}"));
    Ok(point.head.start_ms)
}

/// Takes what a former source can keep of its data, and returns its first record as a member of a standby.
fn succeed(
    config: &Config,
    archive: &ArchiveAccess<'_>,
    Succession { owner, promotion, .. }: &Succession,
) -> Result<StandbyRecord, StandbyError> {
    let folder = StandbyFolder::of(&config.data_dir);
    let mut old = StandbyRecord::new(config.cluster.0, *owner, promotion.timeline);
    clear(&folder.inherited())?;
    // Only the timeline after a switch has the entries that lead on from those states.
    if promotion.is_switch {
        let timeline = old.archive_in(&archive.store);
        old.point = Some(until_done(
            &mut || Ok(archive.runtime.block_on(timeline.point(promotion.point))?),
            &|_| {},
        ));
        let inherited = archive.with_source(&old, &mut |source| {
            let (kept, shards) = inherit(source, config, (&folder.former(), &folder.inherited()))?;
            info!(kept, shards, "the standby keeps the shards that the new cluster has begun with");
            Ok(())
        });
        if let Err(error) = inherited {
            warn!(%error, "the standby keeps no shard, and loads them all from the archive");
            clear(&folder.inherited())?;
        }
    }
    Ok(old.in_timeline(promotion.next_timeline.unwrap_or(promotion.timeline)))
}

/// Makes the settings those of a member of the succession's standby.
fn take_settings(config: &mut Config, succession: &Succession) -> Result<(), StandbyError> {
    let mut urls = Vec::new();
    for member in &succession.members {
        let parsed = member.peer_urls.iter().filter_map(|it| it.parse::<HttpUrl>().ok());
        urls.extend(parsed.map(|url| (&member.name[..], url)));
    }
    let members = Member::all(&succession.name, &urls);
    let own = succession.members.iter().find(|it| it.is_own);
    let own = own.and_then(|own| members.iter().find(|it| it.name == own.name)).cloned();
    let own = own.filter(|_| members.len() == succession.members.len()).ok_or_else(|| {
        StandbyError::Refused(
            "the members of the former cluster lack distinct names or peer URLs, so it cannot become a standby; empty the data \
             directory, and start the node with --standby-of".into(),
        )
    })?;
    (config.node, config.name, config.peer_url) = (own.id, own.name, own.peer_url);
    (config.cluster, config.token) =
        (cluster_id(&succession.name, &members), succession.name.clone());
    (config.members, config.standby.url) = (members, succession.url.clone());
    Ok(())
}

/// Repeats an attempt until it succeeds. `on_failure` is told each error.
fn until_done<T>(
    attempt: &mut dyn FnMut() -> Result<T, StandbyError>,
    on_failure: &dyn Fn(Option<String>),
) -> T {
    let mut failures = Failures::default();
    loop {
        match attempt() {
            Ok(done) => return done,
            Err(error) => failures.note(&error),
        }
        on_failure(failures.last.clone());
        failures.pause();
    }
}
