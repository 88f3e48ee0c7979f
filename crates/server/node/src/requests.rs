//! Gives each request to the part of the node that it is for, and passes root's answers on.

use quorate_archive::calls::{
    GetRecordedPoints, IsFilling, PauseCommits, RecordPoints, ReportPositions,
};
use quorate_core::{GroupId, RequestId};
use quorate_duties::busy_loops::{
    AnnounceBusy, AnnounceStall, AwaitBusyMembers, ExcuseMembers, SetImpaired,
};
use quorate_duties::call::{CallPayload, Dispatch};
use quorate_duties::cluster_identity::{GetRuns, Runs};
use quorate_duties::disk_pressure::SetDiskPressure;
use quorate_duties::levels::{GetLevels, MemberLevels, NoteEarlierMember};
use quorate_etcd_keyspace::client::{AwaitParcel, DeliverParcel};
use quorate_kafka_keyspace::AskCoordinator;
use quorate_kafka_keyspace::hosting as kafka;
use quorate_kv::request::{Command, Query, RecordPointsRequest};
use quorate_multiraft::GUEST;
use quorate_multiraft::care::Parcel;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{Context, Host, ROOT};
use quorate_raft as raft;
use quorate_redis::Slot;
use quorate_redis_duties::key_counts::{AwaitQuestions, ReportCounts};
use quorate_redis_duties::orphans::GetOrphans;
use quorate_redis_duties::{
    ClientCommand, CopyReplica, CreateSlots, ForkWhole, ListQueues, ListSlotShards, SlotCommand,
    SplitSlots,
};
use quorate_root::error::Error;
use quorate_root::{Admitted, Answer, OWN_REQUESTS, Root, Status};

use crate::event_loops::{
    AwaitHandovers, AwaitRoot, Care, ClusterView, CountUnusable, Drain, Follow, FollowNewest,
    GetCluster, GetDueDirectory, GetReplicas, GetRoot, GetVotes, HandOver, Propose, SetClocks,
    SetLayout,
};
use crate::node::Models;
use crate::service::{MemberChange, NodeRequest, NodeResponse, RequestBody};

const NO_ROOT: Error = Error::Unsupported("this node has no replica of that shard");

impl Models {
    pub(crate) fn ask(&mut self, id: RequestId, request: NodeRequest, cx: &mut Context<'_>) {
        let answer = match request.body {
            RequestBody::Call(call) => self.call(id, call, cx),
            _ => self.ask_root(id, request, cx),
        };
        self.answers.extend(answer.map(|answer| (id, answer)));
    }

    /// Sends root's answer where it belongs: to the client, or to the etcd shards.
    pub(crate) fn pass_on(&mut self, id: RequestId, answer: Answer, cx: &mut Context<'_>) {
        let response = match answer {
            Answer::ForShards(request) => {
                if let Some(root) = self.roots.0.get_mut(&ROOT)
                    && let Err(error) = self.ranges.coordinate(id, request, root)
                {
                    root.submit(id, root.refuse(error), cx);
                }
                return;
            }
            Answer::Done { outcome, .. } if id >= OWN_REQUESTS => {
                return self.ranges.on_root_answer(id, outcome);
            }
            Answer::Done { term, outcome } => NodeResponse::Done { term, outcome },
            Answer::Transfer(outcome) => NodeResponse::Transfer(outcome),
            Answer::Members(members) => NodeResponse::Members(members),
            Answer::Backup(backup) => NodeResponse::Backup(backup.map(Box::new)),
            Answer::LongRead(read) => NodeResponse::LongRead(read),
            Answer::LongAnswer(answer) => NodeResponse::LongAnswer(answer),
            Answer::LongConditions(txn, work) => NodeResponse::LongConditions(txn, work),
            Answer::LongDeletion(delete, work) => NodeResponse::LongDeletion(delete, work),
            Answer::Digest(digest) => NodeResponse::Digest(digest),
            Answer::History(history) => NodeResponse::History(history),
        };
        self.answers.push((id, response));
    }

    /// Returns the answer if it is known now.
    fn ask_root(
        &mut self,
        id: RequestId,
        request: NodeRequest,
        cx: &mut Context<'_>,
    ) -> Option<NodeResponse> {
        let NodeRequest { shard, user, body } = request;
        let is_tick = matches!(body, RequestBody::Tick) && shard == ROOT;
        let due = is_tick
            .then(|| {
                self.due_directory(cx.host).or_else(|| self.guest.due_ring(&self.roots, cx.host))
            })
            .flatten();
        let Some(root) = self.roots.0.get_mut(&shard) else {
            return Some(NodeResponse::Done { term: 0, outcome: Err(NO_ROOT) });
        };
        let admitted = match body {
            RequestBody::Command(command) => root.command(user, command),
            RequestBody::Judged(txn, findings) => {
                root.judged(user.as_ref(), Command::Txn(txn), &findings)
            }
            RequestBody::Query { query, serializable } => root.query(user, query, serializable),
            RequestBody::Status => {
                return self.status(shard, cx.host).map(Box::new).map(NodeResponse::Status);
            }
            RequestBody::TransferLeadership { to } => {
                Admitted::Control(raft::Request::Transfer(to))
            }
            RequestBody::Backup => Admitted::Answer(root.backup()),
            RequestBody::Digest { upto } => Admitted::Answer(root.digest(upto)),
            RequestBody::History { beyond } => root.history_beyond(id, beyond),
            RequestBody::Tick => match due {
                Some(directory) => root.plan(Ok(directory)),
                None => root.propose_due(),
            },
            RequestBody::Members { is_linearizable } => root.members(id, is_linearizable),
            RequestBody::ChangeMembers(change) => root.change_members(id, change),
            RequestBody::GiveUpMember(node) => {
                root.change_members(id, MemberChange::Remove { node })
            }
            RequestBody::MoveReplica { group, from, to } => root.move_replica(group, from, to),
            RequestBody::ChangePlacement(change) => root.change_placement(change),
            RequestBody::SetReplicas { keyspace, replicas } => {
                root.set_replicas(&keyspace, replicas)
            }
            RequestBody::Call(call) => return self.call(id, call, cx),
        };
        root.submit(id, admitted, cx);
        None
    }

    /// Returns the answer if it is known now.
    fn call(
        &mut self,
        id: RequestId,
        call: CallPayload,
        cx: &mut Context<'_>,
    ) -> Option<NodeResponse> {
        let of_client = call.get().map(|it: &ClientCommand| &it.request);
        if let Some(SlotCommand { slot, .. }) = of_client.or_else(|| call.get())
            && !self.slots.is_here(*slot, cx.host)
        {
            return Some(NodeResponse::OtherLoop(Box::new(RequestBody::Call(call))));
        }
        let mut call = Dispatch::Open(call);
        self.call_slots(id, &mut call, cx);
        // Most calls are Redis commands.
        if let Dispatch::Taken(answer) = call {
            return answer;
        }
        kafka::call(&mut self.partitions, &mut self.coordinators, id, &mut call, cx);
        self.guest.call(id, &mut call, &mut self.roots, cx);
        self.call_ranges(id, &mut call, cx);
        self.call_between_loops(id, &mut call, cx);
        self.call_loop(id, &mut call, cx);
        self.call_for_levels(&mut call);
        call_host(id, &mut call, cx.host);
        self.call_for_backup(&mut call, cx.host);
        self.call_for_archive(&mut call, cx);
        match call {
            Dispatch::Taken(answer) => answer,
            Dispatch::Open(call) => unreachable!("this event loop has no handler for {call:?}"),
        }
    }

    fn call_slots(&mut self, id: RequestId, call: &mut Dispatch, cx: &mut Context<'_>) {
        let slots = &mut self.slots;
        let mut ask = |SlotCommand { slot, command, at }, departure| {
            cx.host.note_time(at);
            slots.advance_time(cx.host);
            slots.ask(id, slot, command, departure, cx).err().map(|it| Err(it.into()))
        };
        call.on(|ClientCommand { request, departure }| ask(request, Some(departure)));
        call.on(|request: SlotCommand| ask(request, None));
        call.on(|CopyReplica { slot, at }| {
            Some(slots.copy_replica(slot, at, cx.host).map(Parcel::new))
        });
        call.on(|ForkWhole { group, applied, at }| {
            Some(slots.fork_whole(group, applied, at).map(Parcel::new))
        });
        call.on(|ListSlotShards| Some(slots.status(cx.host)));
        call.on(|ListQueues { limit }| Some(slots.queues(limit)));
        call.on(|GetOrphans| Some(slots.orphans()));
        call.on(|AwaitQuestions| {
            slots.poll_census(id);
            None
        });
        call.on(|ReportCounts { slot, reply }| {
            slots.on_report(slot, reply.as_ref(), cx);
            Some(())
        });
        call.on(|SplitSlots { group, at }| {
            self.submit(id, cx, |root| {
                root.plan(root.directory().plan_split(group, at.map(Slot::number)))
            })
        });
        call.on(|create: CreateSlots| self.submit(id, cx, |root| create.admit(root)));
    }

    fn call_ranges(&mut self, id: RequestId, call: &mut Dispatch, cx: &mut Context<'_>) {
        if let Some(root) = self.roots.0.get(&ROOT) {
            self.ranges.on_call(id, call, root);
        }
        call.on(|AwaitParcel(to)| {
            self.ranges.await_parcel(id, to);
            None
        });
        call.on(|DeliverParcel(parcel)| {
            self.ranges.on_parcel(parcel, self.roots.0.get_mut(&ROOT), cx);
            Some(())
        });
    }

    fn call_between_loops(&mut self, id: RequestId, call: &mut Dispatch, cx: &mut Context<'_>) {
        call.on(|AwaitHandovers(to)| {
            cx.host.await_handovers(id, to);
            None
        });
        call.on(|HandOver(batch)| {
            batch.take().into_iter().flatten().for_each(|input| self.on_handover(input, cx));
            Some(())
        });
        call.on(|SetLayout(layout)| {
            cx.set_layout(&mut self.owners(), layout);
            self.guest.on_layout(cx.host);
            Some(())
        });
        call.on(|GetRoot| Some(cx.host.root().clone()));
        call.on(|AwaitRoot(known)| {
            self.root_poll = Some((id, known));
            None
        });
        call.on(|Follow(root)| {
            cx.follow(&mut self.owners(), root);
            Some(())
        });
        call.on(|FollowNewest(root)| {
            cx.follow(&mut self.owners(), root.get());
            Some(())
        });
        call.on(|GetDueDirectory| Some(self.due_directory(cx.host)));
        call.on(|CountUnusable| Some([cx.host.unread(), cx.host.invalid_inputs()]));
    }

    fn call_loop(&mut self, id: RequestId, call: &mut Dispatch, cx: &mut Context<'_>) {
        call.on(|Propose(directory)| self.submit(id, cx, |root| root.plan(Ok(directory))));
        call.on(|RecordPoints { term, record }| {
            self.submit(id, cx, |root| root.record_points(RecordPointsRequest { term, record }))
        });
        call.on(|GetRecordedPoints| {
            Some(self.roots.0.get(&ROOT).map_or(Err(NO_ROOT), Root::recorded_points))
        });
        call.on(|GetCluster| {
            let (root, directory) = (cx.host.root(), cx.host.directory().clone());
            Some(ClusterView {
                directory,
                members: root.members.clone(),
                level: root.level,
                layout: cx.host.layout().cloned(),
                needs_loops: cx.host.needs_loops(),
            })
        });
        call.on(|SetClocks(reading)| {
            cx.host.note_data_times(self.partitions.append_times());
            cx.host.on_clock_reading(reading);
            self.adjust_clock(cx);
            cx.host.probe_clocks(reading.steady);
            self.slots.propose_rewinds(cx);
            let mut status =
                cx.host.clock().status(self.slots.shard_times().max().unwrap_or_default());
            status.held_time = cx.host.held_time();
            self.guest.note_time(reading.steady, cx.host);
            Some(status)
        });
        call.on(|GetVotes { directory_version }| {
            let mut votes = cx.check_votes(&mut self.owners(), directory_version);
            // Until root has caught up, the directory may lack the prefixes.
            if votes.missing != [ROOT] && self.guest.check_lacks_keys(cx.host) {
                votes.missing.push(GUEST);
            }
            Some(votes)
        });
        call.on(|GetReplicas| {
            let mut report = cx.report_replicas(&self.owners());
            report.replicas.extend(self.guest.report(cx.host));
            Some(report)
        });
        call.on(|Care(request)| self.care(id, request, cx));
        call.on(|Drain| Some(cx.drain(&mut self.owners())));
    }

    fn call_for_levels(&mut self, call: &mut Dispatch) {
        let Some(root) = self.roots.0.get_mut(&ROOT) else { return };
        call.on(|GetLevels| Some(MemberLevels::of(root)));
        call.on(|GetRuns(peer)| Some(Runs::of(root, peer)));
        call.on(|NoteEarlierMember(members)| {
            root.note_earlier_member(members);
            Some(())
        });
    }

    /// Leaves a call to root, which answers it later.
    fn submit(
        &mut self,
        id: RequestId,
        cx: &mut Context<'_>,
        admit: impl FnOnce(&Root) -> Admitted,
    ) -> Option<()> {
        match self.roots.0.get_mut(&ROOT) {
            Some(root) => root.submit(id, admit(root), cx),
            None => self.answers.push((id, NodeResponse::Done { term: 0, outcome: Err(NO_ROOT) })),
        }
        None
    }

    fn due_directory(&self, host: &Host) -> Option<Directory> {
        self.slots
            .due_directory(host)
            .or_else(|| self.ranges.due_directory(host))
            .or_else(|| self.partitions.shards.due_directory(host))
            .or_else(|| self.coordinators.shards.due_directory(host))
    }

    fn status(&self, group: GroupId, host: &Host) -> Option<Status> {
        let (messages_unread, messages_nonsense) = (host.unread(), host.invalid_inputs());
        let status =
            Status { messages_unread, messages_nonsense, ..self.roots.0.get(&group)?.status() };
        Some(self.ranges.add_to(status, host.directory()))
    }
}

/// Whether a request goes first under overload, because a lease, a session, a probe or the cluster itself depends on it.
pub fn is_urgent(body: &RequestBody) -> bool {
    match body {
        RequestBody::Command(Command::LeaseRenew(_))
        | RequestBody::Query { query: Query::Auth(_), .. }
        | RequestBody::Status
        | RequestBody::Tick
        | RequestBody::Members { .. }
        | RequestBody::ChangeMembers(_) => true,
        RequestBody::Call(call) => {
            call.get::<AnnounceBusy>().is_some()
                || call.get::<AwaitBusyMembers>().is_some()
                || call.get::<ExcuseMembers>().is_some()
                || call.get::<SetImpaired>().is_some()
                || call.get::<SetDiskPressure>().is_some()
                || call.get::<SetClocks>().is_some()
                || call.get::<GetRoot>().is_some()
                || call.get::<Follow>().is_some()
                || call.get::<AwaitRoot>().is_some()
                || call.get::<FollowNewest>().is_some()
                || call.get::<AwaitHandovers>().is_some()
                || call.get::<HandOver>().is_some()
                || call.get::<PauseCommits>().is_some()
                || call.get::<ReportPositions>().is_some()
                || call.get::<IsFilling>().is_some()
                || call.get::<GetReplicas>().is_some()
                || matches!(call.get(), Some(AskCoordinator(it)) if it.command.is_heartbeat())
        }
        _ => false,
    }
}

/// Takes the calls that concern no replica.
fn call_host(id: RequestId, call: &mut Dispatch, host: &mut Host) {
    call.on(|SetDiskPressure(pressure)| {
        host.disk_pressure = pressure;
        Some(())
    });
    call.on(|SetImpaired(members)| {
        host.set_impaired(members.into_iter().collect());
        Some(())
    });
    call.on(|AnnounceBusy| {
        host.announce_busy();
        Some(())
    });
    call.on(|AnnounceStall(stalled)| {
        host.announce_stall(stalled);
        Some(())
    });
    call.on(|AwaitBusyMembers| {
        host.await_busy_news(id);
        None
    });
    call.on(|ExcuseMembers(members)| {
        members.into_iter().for_each(|member| host.excuse(member));
        Some(())
    });
}
