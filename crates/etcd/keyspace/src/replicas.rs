//! The first states of new shards, and garbage collection in the replicas.
//!
//! The initial members of a new shard are the nodes that have its parent. Each waits until its replica of the parent has applied
//! the parent's last commit. From then on the keys never change there, so they all copy the same first state. A crash in
//! between loses nothing: the parent stays in the directory until every child has committed an entry, which needs a majority
//! with a state. Any other replica begins empty, and gets its state from the shard's leader.

use std::sync::Arc;

use quorate_core::GroupId;
use quorate_engine::AnyEngine;
use quorate_kv::request::Revision;
use quorate_kv::store::{PreparedPart, applied_in};
use quorate_multiraft::directory::{Directory, ShardEntry};
use quorate_multiraft::{Context, Fill, Host, ROOT, first_marker};
use quorate_raft::Membership;
use quorate_root::Root;

use crate::halves::{has_state, may_share};
use crate::{KeyMap, Ranges};

impl Ranges {
    /// Takes a step in removing the garbage of one replica.
    pub fn collect_garbage(&mut self, cx: &mut Context<'_>) {
        self.update_halves(cx);
        // A deletion that is not written holds up watches.
        let is_urgent = |group: &&GroupId| {
            self.shards.get(**group).is_some_and(|it| it.state.store.has_unwritten_deletions())
        };
        let Some(&group) = self.garbage.iter().find(is_urgent).or(self.garbage.first()) else {
            return;
        };
        let replica =
            self.shards.get_mut(group).filter(|it| it.failure().is_none() && !it.is_stalled());
        let has_more = replica.is_some_and(|replica| {
            let collected = replica.state.store.collect_garbage(self.config.collected_at_once);
            collected.map_err(|error| replica.fail(error, cx)) == Ok(true)
        });
        self.shards.wake(group);
        if !has_more {
            self.garbage.remove(&group);
        }
        if !self.garbage.is_empty() {
            cx.arm_collect();
        }
    }

    /// Creates a replica, unless it has to wait for its parent.
    pub(crate) fn create(
        &mut self,
        group: GroupId,
        initial_members: Option<Arc<Membership>>,
        root: Option<&mut Root>,
        cx: &mut Context<'_>,
    ) {
        let parent = cx.host.directory().shard(group).and_then(ShardEntry::parent);
        let last = parent.and_then(|parent| self.commits(root.as_deref())?.last_of_retired(parent));
        if let Some(parent) = parent.filter(|it| *it != ROOT && initial_members.is_some()) {
            self.shards.await_half(group, parent, cx);
        }
        if self.begin_from_half(group, initial_members.as_ref(), last, cx) {
            return;
        }
        let fill = initial_members.map(|it| self.first_state((group, it), last, cx.host, root));
        if !matches!(fill, Some(None)) {
            // After an error the next tick asks again.
            self.shards.create(group, fill.flatten(), cx).ok();
        }
    }

    /// Copies a new shard's keys from its parent; none while the parent is not ready. `last` is the parent's last commit.
    fn first_state(
        &mut self,
        (group, members): (GroupId, Arc<Membership>),
        last: Option<Revision>,
        host: &Host,
        root: Option<&mut Root>,
    ) -> Option<Fill<AnyEngine>> {
        let directory = host.directory();
        let (parent, keys) = (directory.shard(group)?.parent()?, directory.keys_of(group)?);
        let part = if parent == ROOT {
            match root {
                Some(root) => part_of_root(root, group, directory)?,
                None => self.loops.part_of_root(group)?,
            }
        } else {
            let parent = self.shards.get_mut(parent)?;
            let is_frozen = parent.state.store.revision() >= last?
                || self.config.mutants().has("copies_before_the_last_commit");
            (is_frozen && has_state(parent)).then(|| parent.state.store.prepare_part(keys))??
        };
        let marker = first_marker(members);
        let fill = if may_share(host) { PreparedPart::share_with } else { PreparedPart::copy_into };
        Some(Box::new(move |mut engine| {
            if applied_in(&engine)?.is_none() {
                fill(part, &mut engine, &marker)?;
            }
            Ok(engine)
        }))
    }
}

/// Root's keys for one of the first shards; none if root cannot give them now, or has begun to remove them.
pub(crate) fn part_of_root(
    root: &mut Root,
    group: GroupId,
    directory: &Directory,
) -> Option<PreparedPart> {
    let is_kept = directory.shard(group)?.parent() == Some(ROOT) && root.store().ledger().is_some();
    let keys = directory.keys_of(group).filter(|_| is_kept && root.why_unusable().is_none())?;
    root.store_mut().prepare_part(keys)
}
