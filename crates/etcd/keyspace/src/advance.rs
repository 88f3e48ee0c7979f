//! A shard's leader has the shard apply what root has committed to it.

use quorate_core::GroupId;
use quorate_kv::ledger::Advance;
use quorate_kv::request::Revision;
use quorate_kv::reserved;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::router::{Origin, Replies};
use quorate_multiraft::{Context, FIRST_INDEX};
use quorate_root::Root;

use crate::machine::Entry;
use crate::{KeyMap, RangeShard, Ranges};

/// How many commits one entry names at most.
const COMMITS_MAX: usize = 2048;

impl Ranges {
    /// Root has a new revision: has the shards that are led from here apply the commits that they lack.
    pub(crate) fn advance_led(&mut self, root: Option<&Root>, cx: &mut Context<'_>) {
        let led = self.shards.iter().filter(|(_, replica)| replica.raft.is_leader());
        for group in led.map(|(group, _)| group).collect::<Vec<_>>() {
            self.advance(group, false, root, cx);
        }
    }

    /// At a tick: also has garbage removed, and finds the replicas that their leaders leave behind.
    pub(crate) fn advance_all(&mut self, root: Option<&Root>, cx: &mut Context<'_>) {
        for group in self.shards.iter().map(|(group, _)| group).collect::<Vec<_>>() {
            self.advance(group, true, root, cx);
            let last = self.commits(root).and_then(|it| it.last(group)).unwrap_or_default();
            if let Some(replica) = self.shards.get_mut(group) {
                replica.state.last_commits = [last, replica.state.last_commits[0]];
            }
        }
    }

    /// Whether a replica has yet to learn of root's last compaction, which reaches the shards at the pace of the floor.
    pub fn awaits_compaction(&self, group: GroupId, root: Option<&Root>) -> bool {
        let Some(commits) = self.commits(root).filter(|it| it.is_live(group)) else { return false };
        let is_behind =
            |it: &RangeShard| it.state.store.compact_revision() < commits.head().compacted;
        self.shards.get(group).is_some_and(is_behind)
    }

    /// The proposal has ended. After a refusal the next tick tries again.
    pub(crate) fn on_advanced(
        &mut self,
        group: GroupId,
        is_applied: bool,
        root: Option<&Root>,
        cx: &mut Context<'_>,
    ) {
        if let Some(replica) = self.shards.get_mut(group) {
            replica.state.is_advancing = false;
        }
        if is_applied {
            self.advance(group, false, root, cx);
        }
    }

    /// Advances a shard if it is led from here, or its leader has not done it for a while: that node's replica of root may be
    /// stuck. With `tidies`, also if there is only something to remove.
    fn advance(&mut self, group: GroupId, tidies: bool, root: Option<&Root>, cx: &mut Context<'_>) {
        if cx.host.is_standby() {
            return self.advance_mirror(group, root, cx);
        }
        let Some(advance) = self.due_advance(group, tidies, root, cx.host.directory()) else {
            return;
        };
        if let Some(replica) = self.shards.get_mut(group) {
            replica.state.is_advancing = true;
        }
        let id = self.shards.accept(group, Origin::Own(()));
        self.shards.propose(group, id, Entry::Advance(advance).into_bytes(), Replies::Applied, cx);
    }

    /// At a restore point, root may have commits that the shard has only staged. A standby applies those without an entry. The
    /// source's entry for them comes with a later point, and then changes nothing.
    fn advance_mirror(&mut self, group: GroupId, root: Option<&Root>, cx: &mut Context<'_>) {
        while !cx.host.is_between_points()
            && let Some(advance) = self.due_advance(group, false, root, cx.host.directory())
        {
            let is_applied = self.shards.with(group, cx, |replica, cx| {
                let outcome = replica.state.store.advance(&advance);
                // The new revision lets a watch read its changes, and a watch sees only what the engine has.
                replica.state.store.commit();
                outcome.map_err(|error| replica.fail(error, cx)).is_ok()
            });
            self.shards.wake(group);
            if is_applied != Some(true) {
                return;
            }
        }
    }

    /// Any state of root will do, however old: a commit leaves the ledger only after the shard has applied it, and so before
    /// this entry.
    fn due_advance(
        &self,
        group: GroupId,
        tidies: bool,
        root: Option<&Root>,
        directory: &Directory,
    ) -> Option<Advance> {
        let replica = self.shards.get(group)?;
        let (ledger, store) = (self.commits(root)?, &replica.state.store);
        let (head, last, is_live) = (ledger.head(), ledger.last(group)?, ledger.is_live(group));
        let kept_for_backups = head.kept_for_backups.unwrap_or(Revision::LAST);
        let kept = head.kept.min(kept_for_backups);
        // Like the compaction of all keys, that of the reserved prefix follows the floor. Other shards are spared its entries.
        let kept_in_prefix = Some(head.prefix_compacted.min(head.floor).min(kept_for_backups))
            .filter(|kept| store.prefix_compaction().0 < *kept)
            .filter(|_| directory.keys_of(group).is_some_and(|keys| reserved::meets(&keys)));
        let has_garbage = || {
            store.compact_revision() < kept
                || kept_in_prefix.is_some()
                || store.has_staged_below(head.floor).unwrap_or(false)
        };
        let is_leader = replica.raft().is_leader();
        let is_left_behind = store.revision() < replica.state.last_commits[1];
        let is_ready = (is_leader || is_left_behind)
            && !replica.state.is_advancing
            && replica.applied() >= FIRST_INDEX
            && replica.why_unusable().is_none()
            && root.is_none_or(|root| root.why_unusable().is_none());
        if !is_ready
            || (store.revision() >= last && !(tidies && is_leader && is_live && has_garbage()))
        {
            return None;
        }
        let commits = ledger.due(group, store.revision(), COMMITS_MAX);
        if commits.len() == COMMITS_MAX {
            let upto = commits.last()?.revision;
            return Some(Advance { commits, upto, compacted: -1, ..Advance::default() });
        }
        if commits.is_empty() && self.config.mutants().has("idle_shard_never_settles") {
            return None;
        }
        // The children of a retired shard begin with its revision, and have all commits after it.
        let upto = if is_live { head.revision } else { last };
        let (floor, compacted) = (head.floor.0, kept.0);
        let prefix_compacted = kept_in_prefix.unwrap_or_default().0;
        Some(Advance { commits, upto: upto.0, floor, compacted, prefix_compacted })
    }
}
