//! The leader's part in a promotion: it takes the last point of a planned switch, and fences its cluster at a timeline's end.

use super::ArchiveLeader;
use crate::settings::change;
use crate::{ArchiveError, ArchiveSettings, Promotion, WriteFence};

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
        let fence = WriteFence { id, standby, point, complete_until_ms };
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
