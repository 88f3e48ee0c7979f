//! Handles the [calls to root](quorate_duties::root_calls).

use quorate_duties::cluster_identity::{GetRuns, Runs};
use quorate_duties::levels::{GetLevels, MemberLevels, NoteEarlierMember};
use quorate_duties::root_calls::{
    ChangeMembers, ChangePlacement, Execute, ExecuteBeyondQuota, ExecuteEvaluated, GetBackup,
    GetDigest, GetHistory, GetMembers, GetReservedHistory, GetStatus, GiveUpMember, MoveReplica,
    ReadStore, SetReplicas, Tick, TransferLeadership,
};
use quorate_duties::table::{Handlers, Reach};
use quorate_hosting::Hosts;
use quorate_kv::request::Command;
use quorate_multiraft::ROOT;
use quorate_raft as raft;
use quorate_root::members::MemberChange;
use quorate_root::{Admitted, HistoryOf, Quota, Status};

use crate::loops::due_directory;

pub(crate) fn register(calls: &mut Handlers<'_, Hosts>) {
    register_store(calls);
    register_members(calls);
    register_directory(calls);
}

fn register_store(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|_, Execute(command), step| {
        let user = step.user.take();
        step.ask_root(|root, _| root.command(user, command, Quota::Applies))
    });
    calls.on(|_, ExecuteBeyondQuota(command), step| {
        let user = step.user.take();
        step.ask_root(|root, _| root.command(user, command, Quota::Waived))
    });
    calls.on(|_, ExecuteEvaluated { txn, findings }, step| {
        let user = step.user.take();
        step.ask_root(|root, _| root.judged(user.as_ref(), Command::Txn(txn), &findings))
    });
    calls.on(|_, ReadStore { query, serializable }, step| {
        let user = step.user.take();
        step.ask_root(|root, _| root.query(user, query, serializable))
    });
    calls.limit::<Execute>(Reach::Root);
    calls.limit::<ReadStore>(Reach::Root);
    calls.on(|_, GetHistory { beyond }, step| {
        step.ask_root(|root, id| root.history_beyond(id, beyond, HistoryOf::AllKeys))
    });
    calls.on(|_, GetReservedHistory { beyond }, step| {
        step.ask_root(|root, id| root.history_beyond(id, Some(beyond), HistoryOf::ReservedKeys))
    });
    calls.await_point(|it: &ReadStore| quorate_root::reads_keys(&it.query));
    calls.await_point(|it: &GetHistory| it.beyond.is_some());
    calls.await_point(|_: &GetReservedHistory| true);
    calls.on(|_, GetBackup, step| {
        let backup = step.need_root()?.backup();
        step.or_fail(backup)
    });
    calls.on(|_, GetDigest { upto }, step| {
        let digest = step.need_root()?.digest(upto);
        step.or_fail(digest)
    });
    calls.on(|keyspaces, GetStatus, step| {
        let (own, host) = (step.need_root()?.status(), &step.cx.host);
        let own = Status {
            messages_unread: host.unread(),
            messages_nonsense: host.invalid_inputs(),
            ..own
        };
        Some(keyspaces.iter().fold(own, |status, it| it.add_to_status(status, host.directory())))
    });
}

fn register_members(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|_, GetMembers { is_linearizable }, step| {
        step.ask_root(|root, id| root.members(id, is_linearizable))
    });
    calls.on(|_, ChangeMembers(change), step| {
        step.ask_root(|root, id| root.change_members(id, change))
    });
    calls.on(|_, GiveUpMember(node), step| {
        step.ask_root(|root, id| root.change_members(id, MemberChange::Remove { node }))
    });
    calls.on(|_, TransferLeadership { to }, step| {
        step.submit(|_| Admitted::Control(raft::Request::Transfer(to)))
    });
    calls.on(|_, GetLevels {}, step| Some(MemberLevels::of(step.need_root()?)));
    calls.on(|_, GetRuns(peer), step| Some(Runs::of(step.need_root()?, peer)));
    calls.on(|_, NoteEarlierMember(members), step| {
        step.need_root()?.note_earlier_member(members);
        Some(())
    });
}

fn register_directory(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|keyspaces, Tick, step| {
        match (step.shard == ROOT).then(|| due_directory(keyspaces, step)).flatten() {
            Some(directory) => step.submit(|root| root.plan(Ok(directory))),
            None => step.submit(|root| root.propose_due()),
        }
    });
    calls.on(|_, MoveReplica { group, from, to }, step| {
        step.submit(|root| root.move_replica(group, from, to))
    });
    calls.on(|_, ChangePlacement(change), step| step.submit(|root| root.change_placement(change)));
    calls.on(|_, SetReplicas { keyspace, replicas }, step| {
        step.submit(|root| root.set_replicas(&keyspace, replicas))
    });
}
