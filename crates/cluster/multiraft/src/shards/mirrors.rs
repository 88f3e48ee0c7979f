//! Creates, feeds and removes the replicas of a [standby](crate::standby).
//!
//! A point's directory is known only after its root was replayed, and takes effect only when all shards have that point. So the
//! feeder creates the replicas, and the directory only removes them.

use quorate_core::{GroupId, Input};
use quorate_raft::Timer;

use super::Shards;
use super::lifecycle::PARTITIONS_REMOVED_MAX;
use crate::directory::ShardEntry;
use crate::standby::{Fed, Feed};
use crate::{Context, Groups};

impl Shards {
    /// Gives a mirror one step towards a restore point.
    pub fn feed(&mut self, group: GroupId, feed: Feed, cx: &mut Context<'_>) -> Fed {
        let started = match feed {
            Feed::BeginBase => self.create(group, None, cx),
            _ => self.recover(group, cx),
        };
        match (started, self.get(group)) {
            (Err(error), _) => return Fed::Failed(error),
            (_, None) if feed == Feed::BeginBase => return Fed::Busy,
            (_, None) => return Fed::At(None),
            (_, Some(replica)) if !replica.raft.is_leader() && !replica.has_had_leader() => {
                self.step(group, Input::Fire(Timer::Election), cx);
            }
            _ => {}
        }
        self.wake(group);
        self.with(group, cx, |replica, cx| replica.feed(feed, cx)).unwrap_or(Fed::At(None))
    }

    /// Has a mirror that has reached a point compare itself with its shard at that point.
    pub fn check_mirror(&mut self, shard: &ShardEntry, cx: &mut Context<'_>) -> Fed {
        let kind = self.kind;
        self.with(shard.group(), cx, |replica, cx| replica.check_slots(kind, shard, cx));
        self.feed(shard.group(), Feed::Position, cx)
    }

    /// Once a point is whole: lets its mirrors serve, and removes the others.
    pub(super) fn follow_point(&mut self, cx: &mut Context<'_>) {
        if cx.host.is_between_points() {
            return;
        }
        let fed = self.replicas.iter_mut().filter_map(|(id, it)| it.reach_point().then_some(*id));
        for group in Vec::from_iter(fed) {
            self.with(group, cx, |_, _| ());
            self.wake(group);
        }
        let (directory, me) = (cx.host.directory().clone(), self.config.raft.me);
        let is_former = |group: &GroupId| directory.shard(*group).is_none_or(|it| !it.is_at(me));
        let groups = self.replicas.keys().copied().filter(is_former).take(PARTITIONS_REMOVED_MAX);
        let mut former = Vec::new();
        for group in Vec::from_iter(groups) {
            let replica = self.replicas.remove(&group);
            former.extend(replica.map(|it| (group, self.model.close(it.into_state()))));
        }
        self.has_pending = former.len() == PARTITIONS_REMOVED_MAX;
        let mut inventory = self.volumes.inventory();
        let unclaimed = inventory.unclaimed.extract_if(.., |group, _| is_former(group));
        former.extend(unclaimed.map(|(group, (volume, _))| (group, volume)));
        drop(inventory);
        self.remove_volumes(former, cx);
        self.volumes.inventory().factory.forget(&|group| directory.was_dropped(group));
    }
}
