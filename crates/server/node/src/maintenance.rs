//! Gives the [requests about disk space and integrity](quorate_multiraft::care) to the replicas of all keyspaces.

use std::task::Poll;

use quorate_core::GroupId;
use quorate_duties::table::Handlers;
use quorate_hosting::{Hosts, KeyspaceHost, Step};
use quorate_multiraft::care::{Answer, DiskUsage, ReplicaInfo, Request, Task};
use quorate_root::{Root, Roots};

use crate::event_loops::Care;

pub(crate) fn register(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|keyspaces, Care(request), step| match request {
        Request::Usage => Some(Answer::Usage(usage(keyspaces, step.roots))),
        Request::List => Some(Answer::Replicas(list(keyspaces, step.roots, None))),
        Request::Find(group) => Some(Answer::Replicas(list(keyspaces, step.roots, Some(group)))),
        Request::RewriteLog => {
            step.cx.rewrite_whole_log();
            Some(Answer::Done)
        }
        Request::ReleaseLog => {
            step.cx.release_log_again();
            Some(Answer::Done)
        }
        Request::Replica(group, task) => tend(keyspaces, group, task, step),
    });
}

fn usage(keyspaces: &mut Hosts, roots: &Roots) -> DiskUsage {
    let mut usage = DiskUsage::default();
    let unsharded = keyspaces.iter().filter_map(KeyspaceHost::unsharded_info);
    roots.0.values().map(Root::info).chain(unsharded).for_each(|it| usage.add(it));
    keyspaces.shards_mut().for_each(|it| it.add_usage(&mut usage));
    usage
}

fn list(keyspaces: &Hosts, roots: &Roots, only: Option<GroupId>) -> Vec<ReplicaInfo> {
    let shards = keyspaces.shards().flat_map(|it| it.infos(only));
    let unsharded = keyspaces.iter().filter_map(KeyspaceHost::unsharded_info);
    let all = roots.0.values().map(Root::info).chain(shards).chain(unsharded);
    all.filter(|it| only.is_none_or(|only| it.group == only)).collect()
}

/// Returns the answer if it is known now.
fn tend(keyspaces: &mut Hosts, group: GroupId, task: Task, step: &mut Step<'_>) -> Option<Answer> {
    if let Some(root) = step.roots.0.get_mut(&group) {
        return Some(root.care(task, &mut step.cx));
    }
    match keyspaces.iter_mut().find_map(|it| it.tend(group, task, step)) {
        Some(Poll::Ready(answer)) => Some(answer),
        Some(Poll::Pending) => None,
        None => Some(Answer::Unusable),
    }
}
