//! Recovers, creates and removes replicas as the directory says.
//!
//! *Creation.* The model's first state is put into a new volume, durably and in the background. Only then does the Raft member
//! start. A crash in between leaves a volume without a state, and creation is repeated; or a state that the log does not know,
//! with which the member starts at the next boot.
//!
//! *The first state* is what a first entry of the log would have led to, so a member that starts late is like one that was down.
//! It names each initial member with its incarnation in root. A node that has lost durable state since then has another
//! incarnation, so its new replica does not count until the others have admitted it again.
//!
//! *Removal* leaves a tombstone. A later replica of that shard does not vote before the others know that it remembers nothing.
//! It numbers its runs from above those of the node's earlier replicas. Otherwise a follower could remember a higher run, and the
//! replica would lose its vote again whenever it first heard from that follower, perhaps in an election.
//!
//! *Old directories.* After a restart, the node's replica of root may be behind, and show a directory from before a replica came
//! here. So the node keeps the version of the newest directory that it has followed, and creates or removes by no older one.

use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, SortedSet};
use quorate_engine::EngineError;
use quorate_raft::{self as raft, Index, Log, Membership, Snapshot, Term};

use super::leadership::Leadership;
use super::{Shards, members};
use crate::directory::{Directory, Kind, ShardEntry};
use crate::erased::{AnyEvent, AnyState, Opaque};
use crate::model::Stop;
use crate::wire::{decode_snapshot, encode_snapshot};
use crate::{Context, Fill, Host, Notice, Opened};

/// The index that the first state of a shard stands for.
pub const FIRST_INDEX: Index = Index(1);

/// How many partitions are removed in one step. Each takes a sync, and a dropped keyspace must not hold up heartbeats.
pub(super) const PARTITIONS_REMOVED_MAX: usize = 8;

/// The marker of a shard's first state.
pub fn first_marker(membership: Arc<Membership>) -> Vec<u8> {
    encode_snapshot(&Snapshot { index: FIRST_INDEX, term: Term(1), membership })
}

impl Shards {
    /// Whether the host's directory is older than one that this node has followed.
    pub fn is_behind(&self, host: &Host) -> bool {
        host.directory().version < self.volumes.inventory().factory.followed()
            && !self.config.mutants().has("follows_old_directories")
    }

    /// Whether a replica of this shard was ever removed here.
    pub fn has_tombstone(&self, group: GroupId) -> bool {
        self.volumes.inventory().factory.has_tombstone(group)
    }

    pub(crate) fn create(
        &mut self,
        group: GroupId,
        fill: Option<Fill<Opaque>>,
        cx: &mut Context<'_>,
    ) -> Result<(), EngineError> {
        // The directory may have moved the replica away meanwhile.
        self.has_pending = true;
        self.recover(group, cx)?;
        if self.replicas.contains_key(&group) {
            return Ok(());
        }
        let needs_state = fill.is_some();
        let volume = self.volumes.inventory().factory.create(group, fill.unwrap_or(Box::new(Ok)));
        let Poll::Ready(volume) = volume? else { return Ok(()) };
        self.start_new(group, volume, needs_state, cx)
    }

    pub(crate) fn create_volume(
        &mut self,
        group: GroupId,
        fill: Fill<Opaque>,
        host: &Host,
    ) -> Poll<Result<Opaque, EngineError>> {
        let is_known = self.replicas.contains_key(&group)
            || self.volumes.inventory().unclaimed.contains_key(&group);
        if is_known || self.is_behind(host) {
            return Poll::Pending;
        }
        self.unstarted.insert(group);
        self.volumes.inventory().factory.create(group, fill)
    }

    pub(crate) fn remove_volume(&mut self, group: GroupId, volume: Opaque) {
        self.unstarted.remove(&group);
        self.volumes.inventory().factory.remove(group, volume);
    }

    /// Takes a step in removing the volumes of planned shards that the directory no longer has at this node: also those that are
    /// being filled, were closed, or are from before a restart. The caller must have none of them open.
    pub fn remove_unwanted_volumes(&mut self, host: &Host) {
        if self.unstarted.is_empty() || self.is_behind(host) {
            return;
        }
        let here =
            host.directory().shards_of(self.kind).filter(|shard| shard.is_at(self.config.raft.me));
        let wanted: SortedSet<GroupId> = here.flat_map(ShardEntry::all_groups).collect();
        for group in &self.unstarted - &wanted {
            let volume = self.volumes.inventory().factory.create(group, Box::new(Ok));
            if let Poll::Ready(Ok(volume)) = volume {
                self.remove_volume(group, volume);
            }
        }
    }

    pub(crate) fn start_new(
        &mut self,
        group: GroupId,
        volume: Opaque,
        needs_state: bool,
        cx: &mut Context<'_>,
    ) -> Result<(), EngineError> {
        let opened = self.model.open(volume);
        check_readable(&opened)?;
        let is_empty = !has_state(&opened);
        if is_empty && needs_state {
            // This was the outcome of an earlier call.
            return Ok(());
        }
        let memory_lost = self.has_tombstone(group);
        self.start(group, opened, raft::Durable { memory_lost, ..raft::Durable::default() }, cx);
        if is_empty {
            // It knows no member to greet, and a sleeping leader would find it only much later.
            self.notify_replicas(group, Notice::Leaderless { group }, cx.host);
        }
        Ok(())
    }

    pub(super) fn follow_directory(&mut self, cx: &mut Context<'_>) {
        if self.config.is_standby {
            return self.follow_point(cx);
        }
        let directory = cx.host.directory().clone();
        self.unread = None;
        self.place_among_loops =
            cx.host.layout().and_then(|it| it.place_among_data_loops(self.config.event_loop));
        self.follow_recoveries(&directory, cx);
        // The volume of a recovery may be half made, unless its replica has run.
        let is_whole = |shard: &ShardEntry, group| {
            shard.recovery().is_none()
                || self.volumes.has_log(group)
                || self.config.mutants().has("starts_an_unfinished_recovery")
        };
        let origins = self.needed_origins(&directory);
        let mut own = self.volumes.unclaimed();
        own.retain(|(group, noted)| {
            // A shard must not lose this node's vote because the node's replica of root is damaged or behind.
            *noted == Some(self.kind)
                || (self.kind == Kind::RANGES && origins.contains(group))
                || directory
                    .shards_with(*group)
                    .any(|(kind, it)| kind == self.kind && is_whole(it, *group))
        });
        for (group, _) in own {
            self.unread = self.recover(group, cx).err().or(self.unread.take());
        }
        self.has_pending = self.unread.is_some();
        if self.is_behind(cx.host) {
            return;
        }
        if self.volumes.inventory().factory.follow(directory.version).is_err() {
            self.has_pending = true;
            return;
        }
        let earlier = std::mem::replace(&mut self.followed, directory.clone());
        if !Arc::ptr_eq(&earlier, &directory) {
            for (_, group) in
                directory.changed_groups(&earlier).into_iter().filter(|it| it.0 == self.kind)
            {
                self.unsettled.insert(group);
                self.survey.due.insert(group);
            }
        }
        let (me, mut may_work) = (self.config.raft.me, true);
        // Also replicas that are to leave: their shards may need their votes for that.
        let kind = self.kind;
        let wanted = |group, host: &Host| {
            directory.shard(group).filter(|it| it.is_at(me) && host.is_home_of(kind, it))
        };
        let mut groups = std::mem::take(&mut self.unsettled);
        for &group in &groups {
            let Some(shard) = wanted(group, cx.host) else {
                continue;
            };
            if let Some(recovery) = shard.recovery().filter(|_| self.get(group).is_none()) {
                self.rebuild((shard, recovery), &mut may_work, cx);
                self.has_pending = true;
            } else if !self.replicas.contains_key(&group) {
                let members = shard.bootstrap().map(|bootstrap| bootstrap.membership());
                let initial_members =
                    members.filter(|it| it.is_voter(me) && !self.has_tombstone(group));
                self.events.push_back(AnyEvent::Wanted { group, initial_members });
                self.has_pending = true;
            } else if !shard.is_idle() {
                self.wake(group);
            }
        }
        let turn = self.dropped.len().min(PARTITIONS_REMOVED_MAX);
        groups.extend(self.dropped.drain(..turn));
        self.remove_former(&directory, &groups, cx);
        groups.retain(|group| {
            match wanted(*group, cx.host) {
                Some(shard) => !shard.is_idle() || !self.replicas.contains_key(group),
                // Without a layout, the shard may yet turn out to belong here.
                None => {
                    self.replicas.contains_key(group)
                        || (cx.host.layout().is_none() && directory.shard(*group).is_some())
                }
            }
        });
        if self.kind.is_dropped_by_clients() {
            self.dropped.extend(groups.extract_if(.., |group| directory.was_dropped(*group)));
            self.has_pending |= !self.dropped.is_empty();
        }
        self.unsettled.extend(groups);
    }

    /// Starts a replica from before the node's start, if there is one.
    pub(super) fn recover(
        &mut self,
        group: GroupId,
        cx: &mut Context<'_>,
    ) -> Result<(), EngineError> {
        let Some((volume, log)) = self.volumes.inventory().unclaimed.remove(&group) else {
            return Ok(());
        };
        let opened = self.model.open(volume);
        if let Err(error) = check_readable(&opened) {
            self.volumes.inventory().unclaimed.insert(group, (self.model.close(opened.state), log));
            return Err(error);
        }
        // The log may have some records of a replica that has left. One that came back and has no state yet has promised nothing
        // that it needs, and is created again. One that has dropped its state for a snapshot has voted and acknowledged entries.
        let needs_log = !self.has_tombstone(group) || opened.state.why_yielded().is_some();
        if has_state(&opened) || (log.is_some() && needs_log) {
            self.start(group, opened, log.unwrap_or_default(), cx);
        } else {
            cx.host.releases.remove(group);
            self.unstarted.extend(self.model.prepares_volumes().then_some(group));
        }
        Ok(())
    }

    pub(super) fn start(
        &mut self,
        group: GroupId,
        opened: Opened<Box<dyn AnyState>>,
        mut durable: raft::Durable,
        cx: &mut Context<'_>,
    ) {
        if self.config.is_standby {
            // A mirror is alone in its group and logs no command, so it needs nothing of its earlier runs.
            durable = raft::Durable::default();
        } else {
            let (me, root) = (self.config.raft.me, cx.host.root());
            set_incarnation(opened.state.marker(), me, root.incarnation, root.run, &mut durable);
            if durable.memory_lost && !self.config.mutants().has("returns_with_an_earlier_run") {
                durable.boot = durable.boot.max(first_boot(cx.host.directory().version));
            }
        }
        cx.host.releases.begin(group);
        let mut replica = self.model.recover(group, self.config.clone(), durable, opened, cx);
        replica.has_space_alarm = self.space.is_used_up(&replica.raft);
        self.replicas.insert(group, replica);
        self.unsettled.insert(group);
        self.unstarted.remove(&group);
        self.volumes.inventory().factory.note_kind(group, self.kind);
        self.leadership.insert(group, Leadership::new(self.ticks));
        self.note_half_started(group, cx);
        self.yield_first_election(group, cx);
        self.with(group, cx, |_, _| ());
        self.wake(group);
    }

    fn remove_former(
        &mut self,
        directory: &Directory,
        groups: &SortedSet<GroupId>,
        cx: &mut Context<'_>,
    ) {
        let origins = self.needed_origins(directory);
        let is_former = |group: &GroupId| {
            let Some(replica) = self.replicas.get(group) else { return false };
            let is_unwanted = match directory.shard(*group) {
                Some(shard) => !shard.is_at(self.config.raft.me),
                None => directory.was_dropped(*group),
            };
            // The view of a backup reads the volume's files.
            let is_pinned = Arc::strong_count(&replica.pins) > 1;
            let is_needed = is_pinned || replica.state.is_retained() || origins.contains(group);
            self.has_pending |= is_unwanted && is_needed;
            is_unwanted
                && !is_needed
                && !members::is_outdated(&self.config, &replica.raft, directory.version)
        };
        let most =
            if self.kind.is_dropped_by_clients() { PARTITIONS_REMOVED_MAX } else { usize::MAX };
        let former: Vec<GroupId> = groups.iter().copied().filter(is_former).take(most).collect();
        let close =
            |group| Some((group, self.model.close(self.replicas.remove(&group)?.into_state())));
        let mut former: Vec<_> = former.into_iter().filter_map(close).collect();
        self.has_pending |= former.len() == most;
        let mut inventory = self.volumes.inventory();
        let is_useless =
            |group: &GroupId| directory.was_dropped(*group) && !origins.contains(group);
        let dropped = inventory.unclaimed.extract_if(.., |group, _| is_useless(group));
        former.extend(dropped.map(|(group, (volume, _))| (group, volume)));
        drop(inventory);
        self.remove_volumes(former, cx);
        self.volumes.inventory().factory.forget(&|group| directory.was_dropped(group));
        self.router.forget_dropped(directory, groups);
    }

    pub(super) fn remove_volumes(&mut self, former: Vec<(GroupId, Opaque)>, cx: &mut Context<'_>) {
        for (group, volume) in former {
            // The tombstone comes first: without it, the log must still have all that this replica has promised.
            self.volumes.inventory().factory.remove(group, volume);
            cx.forget(group);
            self.measured.stale.insert(group);
            self.leadership.remove(&group);
            self.give_up_accepted(group, cx);
        }
    }
}

/// The lowest run of a replica that begins without memory under a directory. A node leaves and rejoins a shard in two versions at
/// least, and each version has room for eight of Raft's leaps. Any number would be safe: the replica draws a new incarnation.
fn first_boot(directory_version: u64) -> u64 {
    directory_version.min(1 << 27) << 34
}

/// A state that cannot be read counts too: its replica reports the damage.
fn has_state(opened: &Opened<Box<dyn AnyState>>) -> bool {
    opened.stop.is_some() || !opened.state.marker().is_empty()
}

/// Fails after a transient error. If all replicas of a shard gave up their states for one, none would have a snapshot to send.
pub(super) fn check_readable(opened: &Opened<Box<dyn AnyState>>) -> Result<(), EngineError> {
    match &opened.stop {
        Some(Stop::Storage(error)) if !error.is_damage() => Err(error.clone()),
        _ => Ok(()),
    }
}

/// A member with an empty log takes the node's incarnation in root. If the marker of its state names another, the node has lost
/// durable state since then, and perhaps what it promised in this shard.
fn set_incarnation(
    marker: &[u8],
    me: NodeId,
    incarnation: u64,
    root_boot: u64,
    durable: &mut raft::Durable,
) {
    if durable.log != Log::default() || durable.memory_lost || durable.incarnation > 0 {
        return;
    }
    let state = decode_snapshot(Bytes::copy_from_slice(marker)).ok();
    let member = state.and_then(|state| state.membership.get(me).cloned());
    if member.is_none_or(|member| member.incarnation == incarnation) {
        durable.incarnation = incarnation;
        // A forgotten replica may have named its proposals and reads by boot 1, and no reachable peer need remember that.
        // Root's boot has leapt with the incarnation.
        if incarnation > 0 {
            durable.boot = durable.boot.max(root_boot);
        }
    } else {
        durable.memory_lost = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_created_after_a_lost_disk_reuses_no_boot() {
        let boots_before = |incarnation, root_boot, boot| {
            let mut durable = raft::Durable { boot, ..raft::Durable::default() };
            set_incarnation(&[], NodeId(1), incarnation, root_boot, &mut durable);
            durable.boot
        };
        assert_eq!(boots_before(0, 3, 0), 0, "nothing was lost");
        assert_eq!(boots_before(7, 5_000, 0), 5_000);
        assert_eq!(boots_before(7, 5_000, 9_000), 9_000, "boots never go back");
    }
}
