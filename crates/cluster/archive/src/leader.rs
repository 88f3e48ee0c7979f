//! The duty of root's leader: it takes cuts, has the members upload, writes the manifests, and prunes.
//!
//! It keeps nothing that the next leader needs, because that one begins with the newest point in the store, and with root's
//! record of it. Two leaders do no harm: only one of them can write the next manifest, and the other begins again.

mod adoption;
mod failures;
mod fencing;
mod hashing;
mod history;
mod losses;
mod orders;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_duties::event_loops::ClusterView;
use quorate_duties::{BoxFuture, LocalNode, until};
use quorate_multiraft::directory::Kind;
use quorate_root::error::Error;

use crate::cut::{ArchiveCut, WantedChain};
use crate::format::point_name;
use crate::member::MemberArchiver;
use crate::roster::Roster;
use crate::tracks::Tracks;
use crate::upload::{no_answer, time_for};
use crate::{
    Archive, ArchiveError, ArchiveSettings, ChainId, Lacking, PointHead, Pruned, RestorePoint,
    StoreError,
};
use adoption::Adoption;
use hashing::Hashing;
use history::HistoryGuard;
use losses::LossSearch;
use orders::OrderedUpload;

const POLL_EVERY: Duration = Duration::from_secs(1);
/// The time between two rounds while a cut has just failed, or the members' memory fills.
const HURRIED_EVERY: Duration = Duration::from_millis(250);
const LOADED_WITHIN: Duration = Duration::from_secs(120);
/// After so long without an answer, a member counts as down.
const DOWN_AFTER: Duration = Duration::from_secs(4);
/// For how long the points wait for a partition although most of its members answer.
const BLOCKED_MAX: Duration = Duration::from_secs(15);
/// How many positions the cuts that wait for the store may have together. Beyond that, the oldest cut is dropped.
const WAITING_POSITIONS_MAX: usize = 50_000;
const WARNINGS_MAX: usize = 8;
/// The progress must fit into a question to a peer, whatever a store's error says.
const MESSAGE_CHARS_MAX: usize = 500;

struct ArchiveLeader<'a> {
    local: &'a MemberArchiver,
    node: &'a LocalNode,
    settings: &'a ArchiveSettings,
    /// Root's term.
    term: u64,
    roster: Roster,
    /// None until the newest point has been read.
    archive: Option<Archive>,
    tracks: Tracks,
    /// The manifest of the newest point, until the store has confirmed it.
    unwritten: Option<Bytes>,
    /// The cuts that wait for their data, oldest first.
    cuts: VecDeque<ArchiveCut>,
    uploads: Vec<OrderedUpload>,
    adoption: Adoption,
    hashing: Hashing,
    /// When the newest successful upload was ordered.
    store_worked_at: Duration,
    /// The replicas that gave no base, by group and member, each with the time until which it is not asked again.
    unreadable: SortedMap<(u32, u64), Duration>,
    /// The chains that the last cut has gone without.
    excused: SortedSet<ChainId>,
    /// Since when only such chains as a cut can go without have kept it from being taken.
    blocked_since: Option<Duration>,
    cut_due_at: Duration,
    /// The newest point, and when the store last showed that no end follows it.
    end_checked: (u64, Duration),
    history: HistoryGuard,
    losses: LossSearch,
}

/// Archives until the store has a manifest of another leader, or is no longer the cluster's.
pub(crate) fn lead<'a>(
    local: &'a MemberArchiver,
    settings: &'a ArchiveSettings,
    term: u64,
) -> BoxFuture<'a, Option<()>> {
    let leader = ArchiveLeader {
        local,
        node: &local.node,
        settings,
        term,
        roster: Roster::new(local.clone(), settings.edition),
        archive: None,
        tracks: Tracks::default(),
        unwritten: None,
        cuts: VecDeque::new(),
        uploads: Vec::new(),
        adoption: Adoption::default(),
        hashing: Hashing::default(),
        store_worked_at: Duration::ZERO,
        unreadable: SortedMap::new(),
        excused: SortedSet::new(),
        blocked_since: None,
        cut_due_at: local.node.uptime(),
        end_checked: (0, local.node.uptime()),
        history: HistoryGuard::default(),
        losses: LossSearch::default(),
    };
    Box::pin(until(keep_pruning(local, settings), leader.run()))
}

async fn keep_pruning(local: &MemberArchiver, settings: &ArchiveSettings) {
    let period = Duration::from_millis((settings.retention_ms / 8).clamp(1_000, 3_600_000));
    let soon = period.min(Duration::from_secs(60));
    let (mut pause, mut earlier) = (soon, Pruned::default());
    // The points do not wait for this, because a folder takes long to list.
    if let Ok(archive) = local.archive(settings).await
        && let Ok(oldest_ms @ 1..) = archive.oldest_ms().await
    {
        local.state().progress.oldest_ms = oldest_ms;
    }
    loop {
        local.node.sleep(pause).await;
        let was_found = local.state().store.is_some();
        let pruned = match local.archive(settings).await {
            // The archive may be that of another cluster from the same disks.
            Ok(_) if !local.state().progress.is_own() || settings.fence.is_some() => continue,
            Ok(archive) if settings.is_pruned_externally => archive.leave_unpruned().await,
            Ok(archive) => {
                archive
                    .prune_after(earlier, Some(settings.retention_ms), local.node.mutants())
                    .await
            }
            Err(ArchiveError::NoArchive | ArchiveError::OtherCluster) if was_found => {
                local.state().store = None;
                return;
            }
            Err(error) => Err(error),
        };
        pause = if pruned.is_ok() { period } else { soon };
        let mut state = local.state();
        state.progress.prune_error = pruned.as_ref().err().map(|it| shortened(&it.to_string()));
        if let Some(pruned) = pruned.ok().filter(|it| it.oldest_ms > 0) {
            (state.progress.oldest_ms, earlier) = (pruned.oldest_ms, pruned);
        }
    }
}

impl ArchiveLeader<'_> {
    async fn run(mut self) {
        loop {
            let outcome = self.round().await;
            let now = self.node.uptime();
            let pause = match outcome {
                Err(ArchiveError::Store(StoreError::AlreadyExists(_))) => return,
                Err(
                    error @ (ArchiveError::Store(_)
                    | ArchiveError::NoArchive
                    | ArchiveError::OtherCluster),
                ) => {
                    self.note_failure(self.node.me().0, &error.to_string(), Duration::ZERO);
                    HURRIED_EVERY
                }
                Err(error) => {
                    self.note_error(&error.to_string());
                    POLL_EVERY
                }
                Ok(()) if self.has_ended() => POLL_EVERY,
                Ok(()) if self.is_filling() || self.awaits_last_cut() => HURRIED_EVERY,
                Ok(()) if now < self.cut_due_at => POLL_EVERY.min(self.cut_due_at - now),
                Ok(()) if now < self.cut_due_at + DOWN_AFTER => HURRIED_EVERY,
                Ok(()) => POLL_EVERY,
            };
            self.node.sleep(pause).await;
        }
    }

    async fn round(&mut self) -> Result<(), ArchiveError> {
        let node = self.node;
        self.roster.set_members(node.members(false).await?.members);
        let all = self.roster.peers.keys().copied().collect();
        self.poll(all).await;
        if self.has_ended() {
            return node
                .timeout(LOADED_WITHIN, self.find_unreplicated())
                .await
                .ok_or_else(no_answer)?;
        }
        self.look_for_end().await?;
        self.refuse_if_diverged().await?;
        self.transfer_if_shut_out().await;
        self.order_probes().await;
        if self.archive.is_none() {
            if self.has_failed_itself() {
                return Ok(());
            }
            node.timeout(LOADED_WITHIN, self.load()).await.ok_or_else(no_answer)??;
        }
        let began = node.uptime();
        let is_cut = began >= self.cut_due_at || (self.sealed_by() != 0 && self.awaits_last_cut());
        if !is_cut && !self.is_filling() && self.cuts.is_empty() {
            if self.is_comparison_due() {
                self.roster.collect(false).await;
                self.compare_logs().await?;
            }
            self.publish(false).await?;
            return self.search_losses().await;
        }
        if is_cut && !self.has_failed_itself() {
            self.end_wait().await?;
        }
        let (start_ms, before) = (node.cluster_time().0, node.cluster(false).await?);
        self.roster.collect(is_cut).await;
        let after = node.cluster(true).await?;
        self.compare_logs().await?;
        self.order_bases(&after.directory).await;
        self.begin_hashes();
        if is_cut {
            match self.cut(start_ms, &before, &after) {
                Ok(()) => {
                    self.cut_due_at = began + Duration::from_millis(self.settings.interval_ms)
                }
                // Elections, splits and new shards delay a cut briefly.
                Err(_) if began < self.cut_due_at + DOWN_AFTER => {}
                Err(why) => {
                    let cause = self.failures().next().map(|it| format!("{why}; {}", it.why));
                    self.note_error(&cause.unwrap_or(why));
                }
            }
        }
        let has_uploaded = self.upload_changes().await;
        self.publish(has_uploaded).await?;
        self.release_entries().await;
        self.search_losses().await
    }

    /// Goes on from the newest point in the store.
    async fn load(&mut self) -> Result<(), ArchiveError> {
        let archive = self.local.archive(self.settings).await?;
        let (known, mut point) = (self.local.state().progress.newest, RestorePoint::default());
        if let Some(newest) = archive.highest_number(known).await? {
            match archive.point(newest).await {
                Err(
                    error @ (ArchiveError::Damaged(_)
                    | ArchiveError::Store(StoreError::NotFound(_))),
                ) => {
                    tracing::warn!(%error, "cannot read the newest restore point; the archive goes on with new bases");
                    point = archive.stand_in(newest).await?;
                }
                read => point = read?,
            }
        }
        if let Some(promotion) = &point.head.promotion
            && !self.node.mutants().has("writes_behind_the_end")
        {
            return Err(self.stop_at_end(promotion).await);
        }
        self.inherit(&archive, &mut point).await?;
        if point.head.number > 0
            && let Ok(head) = archive.head(point.head.first_after_gap).await
        {
            self.note_point(&head);
        }
        self.note_point(&point.head);
        // One key must open all data of a point.
        if point.head.recipients != self.settings.recipients {
            point.chains.clear();
        }
        (self.tracks, self.archive) = (Tracks::after(point), Some(archive));
        if self.tracks.point.head.rebase != self.settings.rebase {
            self.tracks.open.clear();
        }
        self.tracks.mutants = self.node.mutants();
        // That count was of an earlier leader's point. The first pass counts again.
        self.local.state().progress.lost_objects = 0;
        Ok(())
    }

    /// Adds a cut from this round's reports. `before` and `after` were read around the pause.
    fn cut(
        &mut self,
        start_ms: u64,
        before: &ClusterView,
        after: &ClusterView,
    ) -> Result<(), String> {
        let (reports, now) = (self.roster.reports(), self.node.uptime());
        let wanted = reports.wanted(&after.directory, &self.settings.left_out);
        if before.directory.version != after.directory.version {
            let earlier = reports.wanted(&before.directory, &self.settings.left_out);
            // A topic that was created and deleted in between is in neither list.
            if after.directory.has_new_groups_since(&before.directory)
                || !earlier.iter().map(|it| it.id).eq(wanted.iter().map(|it| it.id))
            {
                return Err("shards were created or removed during the cut".into());
            }
        }
        let mut cut =
            ArchiveCut { head: self.head(start_ms, after.level), positions: SortedMap::new() };
        let is_overdue = self.blocked_since.is_some_and(|since| now >= since + BLOCKED_MAX);
        let (mut excused, mut blocker) = (SortedSet::new(), None);
        for chain in &wanted {
            let is_stranded = reports.is_stranded(chain.id);
            let why = match reports.position(chain, self.node.mutants()) {
                Ok(_) if is_stranded => "is only on members that cannot upload",
                Ok(state) if self.tracks.leading_to(chain.id, &state).is_some() => {
                    cut.positions.insert(chain.id, Some(state));
                    continue;
                }
                Ok(_) => "has no base in the archive yet",
                Err(why) => why,
            };
            let ((group, member), is_down) = (chain.id, self.is_down(chain));
            let name = self
                .roster
                .peers
                .get(&member)
                .map_or(chain.keyspace, |it| it.member.info.name.as_str());
            let why = || match member {
                0 => format!("shard {group} of {name} {why}"),
                _ => format!("member {name} has not given its keys from outside the shards"),
            };
            if chain.kind != Kind::GUEST && !chain.kind.is_dropped_by_clients() {
                self.blocked_since = None;
                return Err(why());
            }
            if !(is_down || is_stranded || is_overdue || self.excused.contains(&chain.id)) {
                blocker.get_or_insert_with(why);
            }
            // Only while a member is down do the others keep the tombstones that its earlier data needs.
            if member == 0 || is_down {
                cut.positions.insert(chain.id, None);
            }
            excused.insert(chain.id);
            match cut.head.lacking.last_mut().filter(|it| it.member == member && it.name == name) {
                Some(lacking) => lacking.groups.push(group),
                None => cut.head.lacking.push(Lacking {
                    name: name.into(),
                    member,
                    groups: vec![group],
                    complete_until_ms: 0,
                }),
            }
        }
        if let Some(why) = blocker {
            self.blocked_since.get_or_insert(now);
            return Err(why);
        }
        if self.node.mutants().has("hides_lacking_shards") {
            cut.head.lacking.clear();
        }
        (self.excused, self.blocked_since) = (excused, None);
        while self.cuts.len() * wanted.len().max(100) > WAITING_POSITIONS_MAX {
            self.cuts.pop_front();
        }
        self.cuts.push_back(cut);
        Ok(())
    }

    fn head(&self, start_ms: u64, level: u32) -> PointHead {
        let ArchiveSettings { owner, interval_ms, retention_ms, recipients, left_out, .. } =
            self.settings.clone();
        let (cluster, end_ms) =
            (self.node.cluster_id(), self.node.cluster_time().0.max(start_ms) + 1);
        let head = PointHead {
            thinning: self.settings.thinning,
            level,
            owner,
            cluster,
            start_ms,
            end_ms,
            rebase: self.settings.rebase,
            sealed_by: self.sealed_by(),
            ..PointHead::default()
        };
        PointHead { interval_ms, retention_ms, recipients, left_out, ..head }
    }

    /// Writes the manifests of the cuts whose data is stored. With `has_uploaded`, entries that are still missing are lost.
    async fn publish(&mut self, has_uploaded: bool) -> Result<(), ArchiveError> {
        if self.has_failed_itself() {
            return Ok(());
        }
        self.write_manifest().await?;
        // A later cut that is complete need not wait for the base of a shard that is gone.
        let after_complete =
            self.cuts.iter().rev().position(|it| self.tracks.has_data_of(it) == Some(true));
        while let Some(mut cut) = self.cuts.pop_front() {
            let is_overtaken = after_complete.is_some_and(|count| self.cuts.len() > count);
            let has_data = self.tracks.has_data_of(&cut);
            if has_data == Some(true) {
                let uploading = self.uploads.iter().map(|it| it.number).min();
                let uploading =
                    uploading.filter(|_| !self.node.mutants().has("prunes_uploads_in_flight"));
                cut.head.stamp = self.next_stamp(cut.head.level);
                self.unwritten = Some(self.tracks.publish(cut, uploading));
                self.write_manifest().await?;
            } else if !is_overtaken && (has_data.is_some() || !has_uploaded) {
                self.cuts.push_front(cut);
                break;
            } else if self.cuts.is_empty() {
                self.cut_due_at = self.cut_due_at.min(self.node.uptime() + POLL_EVERY);
            }
        }
        Ok(())
    }

    async fn write_manifest(&mut self) -> Result<(), ArchiveError> {
        let (Some(archive), Some(bytes)) = (self.archive.clone(), self.unwritten.clone()) else {
            return Ok(());
        };
        self.record_point().await?;
        // The number of a leader that was deposed long ago may have been pruned, and so be free again.
        self.confirm_term().await?;
        let (name, limit) = (point_name(self.tracks.point.head.number), time_for(bytes.len()));
        let write = match self.node.mutants().has("overwrites_manifests") {
            true => archive.store.put(&name, bytes),
            false => archive.store.put_if_absent(&name, bytes),
        };
        self.node.timeout(limit, write).await.ok_or_else(no_answer)??;
        self.unwritten = None;
        self.note_point(&self.tracks.point.head);
        self.forget_replaced_losses();
        let progress = &mut self.local.state().progress;
        (progress.is_inherited, progress.is_unproved) = (false, false);
        Ok(())
    }

    async fn confirm_term(&self) -> Result<(), ArchiveError> {
        match self.node.members(true).await?.term == self.term {
            true => Ok(()),
            false => Err(Error::NotLeader.into()),
        }
    }

    fn is_filling(&self) -> bool {
        self.roster.peers.values().any(|it| it.is_filling && it.failure.is_none())
    }

    /// Whether the members that are up cannot give a chain's position.
    fn is_down(&self, chain: &WantedChain<'_>) -> bool {
        chain.shard.map_or_else(
            || self.is_member_down(chain.id.1),
            |shard| {
                2 * shard.nodes().filter(|it| self.is_member_down(it.0)).count()
                    >= shard.nodes().len()
            },
        )
    }

    fn is_member_down(&self, node: u64) -> bool {
        self.roster
            .peers
            .get(&node)
            .is_none_or(|it| it.run.is_none() && self.node.uptime() >= it.heard_at + DOWN_AFTER)
    }

    fn note_point(&self, head: &PointHead) {
        let mut state = self.local.state();
        let progress = &mut state.progress;
        (progress.newest, progress.newest_start_ms, progress.newest_end_ms) =
            (head.number, head.start_ms, head.end_ms);
        if head.number <= 1 {
            progress.oldest_ms = head.end_ms;
        } else if head.first_after_gap == head.number {
            (progress.gap_start_ms, progress.gap_end_ms) = (head.previous_end_ms, head.end_ms);
        }
        let failures = self.failures().map(|it| it.why.clone());
        progress.warnings = head
            .warnings()
            .into_iter()
            .chain(failures)
            .take(WARNINGS_MAX)
            .map(|it| shortened(&it))
            .collect();
        progress.lacking = head.lacking.len() as u64;
        if progress.error.take().is_some() {
            tracing::info!(point = head.number, "the archive goes on");
        }
    }

    fn note_error(&self, why: &str) {
        if self.local.state().progress.error.replace(shortened(why)).is_none() {
            tracing::warn!(why, "the next restore point is delayed; see `quorate backup status`");
        }
    }
}

fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}
