//! Finds the objects of the newest point that the store has lost, and has their chains begin again.
//!
//! A *pass* goes through the point's [inventory](crate::inventory) with one request in each round.

use std::time::Duration;

use futures_util::future::join;
use quorate_core::SortedSet;

use super::ArchiveLeader;
use crate::format::point_name;
use crate::inventory::Inventory;
use crate::timelines::renew_index;
use crate::upload::{no_answer, time_for};
use crate::{Archive, ArchiveError, StoreError, Timelines};

/// The pause between two passes, unless the retention is short.
const PAUSE_MS_MAX: u64 = 60_000;

#[derive(Default)]
pub(super) struct LossSearch {
    /// The rest of the present pass.
    inventory: Inventory,
    due_at: Duration,
    /// The objects that the present pass has missed, or else the last one.
    lost: SortedSet<String>,
}

impl ArchiveLeader<'_> {
    pub(super) async fn search_losses(&mut self) -> Result<(), ArchiveError> {
        let (node, is_idle) = (self.node, self.unwritten.is_none() && !self.has_failed_itself());
        let Some(archive) = self.archive.clone().filter(|_| is_idle) else { return Ok(()) };
        if std::mem::take(&mut self.roster.has_found_fault) {
            // No listing shows an altered manifest.
            self.tracks.make_next_manifest_full();
            self.losses.due_at = Duration::ZERO;
        }
        if self.losses.inventory.is_done() {
            if node.uptime() >= self.losses.due_at && !node.mutants().has("ignores_lost_objects") {
                self.begin_pass(&archive).await?;
            }
            return Ok(());
        }
        let search = node.timeout(time_for(0), self.losses.inventory.next_lost(&archive));
        let lost = search.await.ok_or_else(no_answer)??;
        if !lost.is_empty() {
            self.losses.lost.extend(lost);
            self.count_losses();
            self.replace_lost_objects();
        }
        if self.losses.inventory.is_done() {
            self.count_losses();
            // A check may have failed during the pass.
            if self.losses.due_at != Duration::ZERO {
                self.losses.due_at = node.uptime() + self.pause_between_passes();
            }
        }
        Ok(())
    }

    /// To be called when a manifest is written.
    pub(super) fn forget_replaced_losses(&mut self) {
        if !self.losses.lost.is_empty() {
            self.count_losses();
        }
    }

    /// A restore reads the highest point of the newest timeline, so each pass also looks for later ones.
    async fn begin_pass(&mut self, archive: &Archive) -> Result<(), ArchiveError> {
        let (node, store) = (self.node, self.local.whole_store(self.settings)?);
        let (timeline, own) = (self.settings.timeline(), self.tracks.point.head.number);
        let listings = join(Timelines::list(store.clone()), archive.highest_number(own));
        let (timelines, highest) =
            node.timeout(time_for(0), listings).await.ok_or_else(no_answer)?;
        let (timelines, highest) = (timelines?, highest?.unwrap_or(0));
        self.local.state().progress.newest_timeline = timelines.newest();
        if highest > own {
            // With this error the leader begins again, and so goes on behind that point or stops.
            return Err(StoreError::AlreadyExists(point_name(highest)).into());
        }
        // A store without points may be a folder whose mount is gone.
        if highest > 0 && timelines.lacks_index(timeline) {
            tracing::warn!(timeline, "the store has lost the timeline's index; writing it again");
            let write = renew_index(store, timeline, node.random());
            node.timeout(time_for(0), write).await.ok_or_else(no_answer)??;
        }
        self.losses = LossSearch {
            inventory: Inventory::of(&self.tracks.point),
            due_at: self.node.uptime() + self.pause_between_passes(),
            lost: SortedSet::new(),
        };
        Ok(())
    }

    fn pause_between_passes(&self) -> Duration {
        Duration::from_millis((self.settings.retention_ms / 8).clamp(1_000, PAUSE_MS_MAX))
    }

    /// Only the objects of the newest point count. The pass began with an earlier point, which may be pruned by now.
    fn count_losses(&mut self) {
        let lost = &mut self.losses.lost;
        if !lost.is_empty() {
            let needed = Inventory::of(&self.tracks.point);
            lost.retain(|it| needed.contains(it));
        }
        self.local.state().progress.lost_objects = lost.len() as u64;
    }

    /// A chain without a track gets a new base. The next point is not left to a long interval.
    fn replace_lost_objects(&mut self) {
        let (lost, tracks) = (&self.losses.lost, &mut self.tracks);
        let Some(object) = lost.iter().next() else { return };
        tracing::warn!(
            object,
            count = lost.len(),
            "the store has lost objects of the newest restore point; uploading their data again"
        );
        for (id, chain) in &tracks.point.chains {
            let mut pieces = chain.base.iter().chain(&chain.changes);
            if tracks.open.get(id).is_some_and(|it| it.is_published)
                && pieces.any(|it| lost.contains(&it.object()))
            {
                tracks.open.remove(id);
            }
        }
        tracks.make_next_manifest_full();
        if !self.history.is_waiting {
            self.cut_due_at = self.cut_due_at.min(self.node.uptime());
        }
    }
}
