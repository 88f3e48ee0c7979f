//! The leader's part in a promotion: it takes the last point of a planned switch, and fences its cluster at a timeline's end.

use std::time::Duration;

use quorate_multiraft::ROOT;
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::{Directory, Kind};

use super::ArchiveLeader;
use crate::format::POINTS;
use crate::settings::change;
use crate::{ArchiveError, ArchiveSettings, Promotion, WriteFence};

/// A leader that has written no point for so long looks for the timeline's end.
const END_CHECK_EVERY: Duration = Duration::from_secs(8);
const END_CHECK_WITHIN: Duration = Duration::from_secs(1);
/// So many shards are named whose writes the next timeline lacks.
const UNREPLICATED_MAX: usize = 20;

impl ArchiveLeader<'_> {
    /// Whether the cluster knows that its timeline has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.settings.fence.as_ref().is_some_and(|it| it.point > 0)
    }

    /// The fence of a planned switch, if all members have sealed their gates before the last poll; else 0.
    pub(super) fn sealed_by(&self) -> u64 {
        let mut peers = self.roster.peers.values();
        let is_sealed = match self.node.mutants().has("seals_for_any_member") {
            true => peers.any(|it| it.is_sealed),
            false => peers.all(|it| it.is_sealed),
        };
        self.settings.fence.as_ref().filter(|_| is_sealed).map_or(0, |it| it.id)
    }

    /// Whether writes have stopped for a planned switch, and no cut has all of them yet.
    pub(super) fn awaits_last_cut(&self) -> bool {
        let heads = self.cuts.iter().map(|it| &it.head).chain([&self.tracks.point.head]);
        let sealed_by = heads.map(|it| it.sealed_by).find(|it| *it != 0);
        self.settings.fence.as_ref().is_some_and(|it| sealed_by != Some(it.id))
    }

    /// The write of a manifest finds the end. A cluster that writes none, because it cannot cut or has a long interval, reads it.
    pub(super) async fn look_for_end(&mut self) -> Result<(), ArchiveError> {
        let (now, newest) = (self.node.uptime(), self.local.state().progress.newest);
        if self.end_checked.0 != newest {
            self.end_checked = (newest, now);
        }
        let Some(archive) =
            self.archive.as_ref().filter(|_| now >= self.end_checked.1 + END_CHECK_EVERY)
        else {
            return Ok(());
        };
        self.end_checked.1 = now;
        let head = self.node.timeout(END_CHECK_WITHIN, archive.head_in(POINTS, newest + 1)).await;
        match head.and_then(Result::ok).and_then(|it| it.promotion) {
            Some(promotion) => Err(self.stop_at_end(&promotion).await),
            None => Ok(()),
        }
    }

    /// Tells the members which writes this cluster has beyond the point at which its standby has gone on.
    pub(super) async fn find_unreplicated(&mut self) -> Result<(), ArchiveError> {
        let number = self.settings.fence.as_ref().map_or(0, |it| it.point);
        if self.tracks.point.head.number != number {
            self.tracks.point = self.local.archive(self.settings).await?.point(number).await?;
        }
        self.roster.collect(false).await;
        let (directory, reports) =
            (self.node.cluster(false).await?.directory, self.roster.reports());
        let mut lines = Vec::new();
        for replicas in reports.0.chunk_by(|a, b| a.id == b.id) {
            let Some(newest) = replicas.iter().max_by_key(|it| it.position.state.applied) else {
                continue;
            };
            let archived = self.tracks.point.chains.get(&newest.id).map(|it| it.state);
            lines.extend(difference(
                &directory,
                archived.unwrap_or_default(),
                newest.position.state,
            ));
        }
        lines.dedup();
        if lines.len() > UNREPLICATED_MAX {
            let more = lines.split_off(UNREPLICATED_MAX).len();
            lines.push(format!("writes to {more} more shards"));
        }
        let progress = &mut self.local.state().progress;
        (progress.unreplicated, progress.knows_unreplicated) = (lines, true);
        Ok(())
    }

    /// Fences the cluster, unless the operator has released this very fence. The error says why no point follows.
    pub(super) async fn stop_at_end(&mut self, promotion: &Promotion) -> ArchiveError {
        let Promotion { id, standby, point, complete_until_ms, .. } = promotion.clone();
        let why = format!(
            "timeline {} has ended: the standby {standby:?} was promoted at restore point {point}",
            self.settings.timeline()
        );
        if self.settings.released_fence == id {
            self.history.divergence = Some(why.clone());
            return ArchiveError::Refused(why);
        }
        let of_switch = self.settings.fence.as_ref().filter(|it| it.id == id);
        let own_name = of_switch.map(|it| it.own_name.clone()).unwrap_or_default();
        let fence = WriteFence { id, standby, point, complete_until_ms, own_name };
        let edition = self.node.random();
        let set = |it: &mut ArchiveSettings| {
            if (&it.url, it.timeline()) == (&self.settings.url, self.settings.timeline()) {
                (it.fence, it.edition) = (Some(fence.clone()), edition);
            }
            Ok(())
        };
        match change(self.node, &set).await {
            Ok(_) => ArchiveError::Refused(why),
            Err(error) => error,
        }
    }
}

/// What a group has now that it lacked at a point, in words. Only etcd's revisions and Kafka's offsets count writes exactly.
fn difference(directory: &Directory, then: StateInfo, now: StateInfo) -> Option<String> {
    let (group, entries) =
        (quorate_core::GroupId(now.group), now.applied.saturating_sub(then.applied));
    let (old, new) = (then.description, now.description);
    let is = |kind: Kind| now.kind == u32::from(kind.0);
    if group == ROOT {
        span("etcd's revision", old.revision + 1, new.revision)
    } else if is(Kind::GUEST) {
        // Each run of a member counts its records from 1.
        (then.term != now.term || entries > 0)
            .then(|| format!("any later writes of {}", directory.name_of(group)))
    } else if is(Kind::RANGES) || entries == 0 {
        None
    } else if is(Kind::TOPIC) {
        let offsets = span("the offset", old.end_offset, new.end_offset - 1)?;
        Some(format!("{offsets} of {}", directory.name_of(group)))
    } else {
        let noun = if entries == 1 { "entry" } else { "entries" };
        Some(format!("up to {entries} log {noun} of {}", directory.name_of(group)))
    }
}

fn span<T: Ord + std::fmt::Display>(noun: &str, first: T, last: T) -> Option<String> {
    match first.cmp(&last) {
        std::cmp::Ordering::Less => Some(format!("{noun}s {first} to {last}")),
        std::cmp::Ordering::Equal => Some(format!("{noun} {first}")),
        std::cmp::Ordering::Greater => None,
    }
}
