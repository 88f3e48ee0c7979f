//! Builds the node's table of calls, and handles the calls about the event loop as a whole.

use std::any::TypeId;

use quorate_duties::busy_loops::{
    AnnounceBusy, AnnounceStall, AwaitBusyMembers, ExcuseMembers, SetImpaired,
};
use quorate_duties::call::CallPayload;
use quorate_duties::disk_pressure::SetDiskPressure;
use quorate_duties::table::{Handlers, Reach};
use quorate_hosting::{CallTable, Hosts, KeyspaceHost, KeyspaceList, Step};
use quorate_multiraft::{GUEST, ROOT};
use quorate_raft::Index;
use quorate_root::error::Error;

use crate::changing::{self, ChangeWatch};
use crate::event_loops::{
    ClusterView, Drain, GetCluster, GetHotKey, GetLeaders, GetReplicas, GetVotes, SetClocks,
};
use crate::loops::RootWatch;
use crate::{archive, backups, inputs, loops, maintenance, root, standby};

/// The handlers of a node with these keyspaces.
pub fn call_table(keyspaces: KeyspaceList) -> CallTable {
    let mut table = CallTable::default();
    keyspaces.0.iter().for_each(|it| it.register(&mut table));
    loops::register(&mut table);
    changing::register(&mut table);
    let calls = &mut table.of::<Hosts>();
    root::register(calls);
    maintenance::register(calls);
    backups::register(calls);
    archive::register(calls);
    standby::register(calls);
    register_health(calls);
    register_host(calls);
    table
}

/// Gives a call to its handler. Returns whether root and the keyspaces may have to [advance](inputs::advance).
pub(crate) fn handle(
    table: &CallTable,
    (keyspaces, root_watch, change_watch): (&mut Hosts, &mut RootWatch, &mut ChangeWatch),
    call: CallPayload,
    step: &mut Step<'_>,
) -> bool {
    let handler = table.find(&call);
    let reach = handler.map_or(Reach::All, |it| it.reach);
    let applies_first = step.cx.has_deferred()
        && reach != Reach::Router
        && !step.root().is_some_and(|it| it.config().mutants().has("defers_beyond_a_call"));
    if applies_first {
        step.cx.apply_deferred(&mut keyspaces.owners(step.roots));
    }
    let before = (reach == Reach::Root && !applies_first).then(|| quiet_position(step)).flatten();
    match handler {
        Some(it) if it.receiver == TypeId::of::<RootWatch>() => it.run(root_watch, call, step),
        Some(it) if it.receiver == TypeId::of::<ChangeWatch>() => it.run(change_watch, call, step),
        Some(it) if let Some(receiver) = keyspaces.receiver(it.receiver) => {
            it.run(receiver, call, step);
        }
        _ => step
            .answers
            .fail(step.id, Error::Unsupported("a call of a keyspace that this node does not host")),
    }
    before.is_none() || before != quiet_position(step)
}

/// The commit index and the applied index of the root that a call is for; none if it has answers to pass on.
fn quiet_position(step: &Step<'_>) -> Option<(Index, Index)> {
    let root = step.roots.0.get(&step.shard).filter(|it| !it.has_answers())?;
    Some((root.raft().commit(), root.applied()))
}

fn register_health(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|_, GetCluster, step| {
        let host = &step.cx.host;
        Some(ClusterView {
            directory: host.directory().clone(),
            members: host.root().members.clone(),
            level: host.root().level,
            layout: host.layout().cloned(),
            needs_loops: host.needs_loops(),
        })
    });
    calls.on(|keyspaces, SetClocks(reading), Step { cx, .. }| {
        cx.host.note_data_times(keyspaces.iter().flat_map(KeyspaceHost::write_times));
        cx.host.on_clock_reading(reading);
        inputs::adjust_clock(keyspaces, cx);
        cx.host.probe_clocks(reading.steady);
        keyspaces.iter_mut().for_each(|it| it.on_clock_reading(reading.steady, cx));
        let newest = keyspaces.iter_mut().filter_map(KeyspaceHost::latest_shard_time).max();
        let mut status = cx.host.clock().status(newest.unwrap_or_default());
        status.held_time = cx.host.held_time();
        Some(status)
    });
    calls.on(|keyspaces, GetVotes { directory_version }, Step { cx, roots, .. }| {
        let mut votes = cx.check_votes(&mut keyspaces.owners(roots), directory_version);
        // Until root has caught up, the directory may lack what the guest replicates.
        if votes.missing != [ROOT] && keyspaces.iter_mut().any(|it| it.lacks_unsharded(cx.host)) {
            votes.missing.push(GUEST);
        }
        Some(votes)
    });
    calls.on(|keyspaces, GetReplicas, Step { cx, roots, .. }| {
        let mut report = cx.report_replicas(&keyspaces.owners(roots));
        report.replicas.extend(keyspaces.iter().filter_map(|it| it.unsharded_report(cx.host)));
        Some(report)
    });
    calls.on(|keyspaces, GetLeaders(groups), step| {
        // Without a replica here, the shards of any keyspace give the leader that the host has heard of.
        let leader = |group| {
            let owner = keyspaces.shards().find(|it| it.get(group).is_some());
            owner.or_else(|| keyspaces.shards().next())?.leader_of(group, step.cx.host)
        };
        Some(groups.into_iter().filter_map(|group| Some((group, leader(group)?))).collect())
    });
    calls.on(|keyspaces, GetHotKey(group), _| {
        Some(keyspaces.shards().find_map(|it| it.get(group)?.work.keys.hot_key()).map(Vec::from))
    });
    calls.on(|keyspaces, Drain, step| Some(step.cx.drain(&mut keyspaces.owners(step.roots))));
}

/// Adds the calls that concern no replica.
fn register_host(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|_, SetDiskPressure(pressure), step| {
        step.cx.host.disk_pressure = pressure;
        Some(())
    });
    calls.on(|_, SetImpaired(members), step| {
        step.cx.host.set_impaired(members.into_iter().collect());
        Some(())
    });
    calls.on(|_, AnnounceBusy, step| {
        step.cx.host.announce_busy();
        Some(())
    });
    calls.on(|_, AnnounceStall(stalled), step| {
        step.cx.host.announce_stall(stalled);
        Some(())
    });
    calls.on(|_, AwaitBusyMembers, step| {
        step.cx.host.await_busy_news(step.id);
        None
    });
    calls.on(|_, ExcuseMembers(members), step| {
        members.into_iter().for_each(|member| step.cx.host.excuse(member));
        Some(())
    });
}
