//! Gives the [requests about disk space and integrity](quorate_multiraft::care) to the replicas of all data models.

use quorate_core::RequestId;
use quorate_multiraft::care::{Answer, DiskUsage, Request, Task};
use quorate_multiraft::{Context, GUEST, ROOT};
use quorate_redis::Command;
use quorate_root::Root;

use crate::node::Models;

impl Models {
    /// Returns the answer if it is known now.
    pub(crate) fn care(
        &mut self,
        id: RequestId,
        request: Request,
        cx: &mut Context<'_>,
    ) -> Option<Answer> {
        let Models { roots, slots, ranges, partitions, coordinators, guest, .. } = self;
        let answer = match request {
            Request::Usage => {
                let mut usage = DiskUsage::default();
                roots.0.values().map(Root::info).chain(guest.info()).for_each(|it| usage.add(it));
                slots.shards.add_usage(&mut usage);
                ranges.shards.add_usage(&mut usage);
                partitions.shards.add_usage(&mut usage);
                coordinators.shards.add_usage(&mut usage);
                Answer::Usage(usage)
            }
            Request::List | Request::Find(_) => {
                let only = if let Request::Find(group) = request { Some(group) } else { None };
                let roots = roots.0.values().map(Root::info);
                let all = roots.chain(slots.shards.infos(only)).chain(ranges.shards.infos(only));
                let all =
                    all.chain(partitions.shards.infos(only)).chain(coordinators.shards.infos(only));
                let all = all.chain(guest.info());
                Answer::Replicas(
                    all.filter(|it| only.is_none_or(|only| it.group == only)).collect(),
                )
            }
            Request::Replica(GUEST, task) => guest.care(task, cx.host),
            Request::Replica(group, Task::Collect)
                if ranges.awaits_compaction(group, roots.0.get(&ROOT)) =>
            {
                Answer::NotYet
            }
            Request::Replica(group, task) => {
                let answer = roots.0.get_mut(&group).map(|root| root.care(task, cx));
                let answer = answer
                    .or_else(|| slots.shards.care(group, task, cx))
                    .or_else(|| ranges.shards.care(group, task, cx))
                    .or_else(|| partitions.shards.care(group, task, cx))
                    .or_else(|| coordinators.shards.care(group, task, cx));
                // A Redis shard removes its garbage only through its log, and slowly while it is idle.
                if (task, &answer) == (Task::Collect, &Some(Answer::NotYet))
                    && let Some(own) =
                        slots.shards.get(group).and_then(|it| it.state.store.slots().first())
                {
                    if slots.ask(id, own.first, Command::Tick, None, cx).is_err() {
                        return Some(Answer::Unusable);
                    }
                    self.collections.insert(id);
                    return None;
                }
                answer.unwrap_or(Answer::Unusable)
            }
        };
        Some(answer)
    }
}
