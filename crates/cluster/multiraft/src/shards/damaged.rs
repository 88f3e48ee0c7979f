//! The leader of a shard reports to the directory that it is the only copy and is damaged.
//!
//! No snapshot of such a state can be completed. So the report cancels the copy that is in flight, and the balancer leaves the
//! shard alone. The leader takes the report back once it keeps no damage. A restart forgets damage, and the next copy finds it.

use quorate_core::GroupId;

use crate::directory::{Directory, ShardEntry};
use crate::{DAMAGE_LEVEL, Host, Shards};

impl Shards {
    pub(super) fn survey_damage(&mut self, groups: &[GroupId], host: &Host) {
        let placed = groups.iter().filter_map(|group| host.directory().placed_shard(*group));
        let due = placed.filter(|it| host.root().level >= DAMAGE_LEVEL && self.has_damage_news(it));
        self.unreported_damage = due.map(ShardEntry::group).collect();
    }

    /// The next directory, if damage has come or gone.
    pub(super) fn due_damage(&self, directory: &Directory) -> Option<Directory> {
        let mut due = self.unreported_damage.iter().filter_map(|it| directory.placed_shard(*it));
        let shard = due.find(|it| self.has_damage_news(it))?;
        Some(directory.with_damage(shard.group(), !shard.is_damaged()))
    }

    fn has_damage_news(&self, shard: &ShardEntry) -> bool {
        // A copy to this node is complete, and must not be cancelled.
        let is_joining = shard.is_joining(self.config.raft.me);
        self.get(shard.group()).filter(|_| !is_joining).is_some_and(|it| {
            it.raft.is_leader() && shard.is_damaged() != (it.keeps_damage() && it.is_only_copy())
        })
    }
}
