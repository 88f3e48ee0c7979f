//! Gives each request to the part of the node that it is for, and passes root's answers on.

use quorate_core::{GroupId, RequestId};
use quorate_kv::request::Command;
use quorate_multiraft::EVENTUAL;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{Context, Host, ROOT};
use quorate_raft as raft;
use quorate_redis::Slot;
use quorate_root::error::Error;
use quorate_root::topology::Topology;
use quorate_root::{Admitted, Answer, OWN_REQUESTS, Status};

use crate::event_loops::LoopRequest;
use crate::node::Models;
use crate::service::{MemberChange, NodeRequest, NodeResponse, RequestBody};

impl Models {
    pub(crate) fn ask(&mut self, id: RequestId, request: NodeRequest, cx: &mut Context<'_>) {
        let answer = match request.body {
            RequestBody::Slot { slot, .. } if !self.slots.is_here(slot, cx.host.directory()) => {
                Some(NodeResponse::OtherLoop(Box::new(request.body)))
            }
            RequestBody::Slot { slot, command, at } => {
                self.slots.note_time(at);
                self.slots
                    .ask(id, slot, command, cx)
                    .err()
                    .map(|it| NodeResponse::Slot(Err(it.into())))
            }
            RequestBody::Shards => Some(NodeResponse::Shards(self.slots.status(cx.host))),
            RequestBody::Kafka(request) => self.ask_kafka(id, *request, cx).map(Into::into),
            RequestBody::Eventual(request) => self.ask_eventual(id, *request, cx).map(Into::into),
            RequestBody::Loops(request) => self.ask_loop(id, request, cx),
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
            Answer::Backup(backup) => NodeResponse::Backup(backup),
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
            .then(|| self.due_directory(cx.host).or_else(|| self.due_ring(cx.host)))
            .flatten();
        let Some(root) = self.roots.0.get_mut(&shard) else {
            let refusal = Error::Unsupported("this node has no replica of that shard");
            return Some(NodeResponse::Done { term: 0, outcome: Err(refusal) });
        };
        let admitted = match body {
            RequestBody::Command(command) => root.command(user, command),
            RequestBody::Judged(txn, findings) => {
                root.judged(user.as_ref(), Command::Txn(txn), &findings)
            }
            RequestBody::Query { query, serializable } => root.query(user, query, serializable),
            RequestBody::Status => return self.status(shard, cx.host).map(NodeResponse::Status),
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
            RequestBody::Ranges(request) => root.refuse(self.ranges.ask(id, request, root).err()?),
            RequestBody::SplitShard { group, at } => {
                root.plan(root.directory().plan_split(group, at.map(Slot::number)))
            }
            RequestBody::MoveReplica { group, from, to } => root.move_replica(group, from, to),
            RequestBody::Placement => {
                return Some(NodeResponse::Placement(root.directory().placement().cloned()));
            }
            RequestBody::ChangePlacement(change) => root.change_placement(change),
            RequestBody::SetReplicas { keyspace, replicas } => {
                root.set_replicas(&keyspace, replicas)
            }
            RequestBody::Topology => {
                let topology = Topology::of(&cx.host.root().members, cx.host.directory());
                return Some(NodeResponse::Topology(topology));
            }
            RequestBody::CreateHashKeyspace { shards, replicas } => {
                root.create_hash_keyspace(shards, replicas)
            }
            RequestBody::Slot { .. }
            | RequestBody::Shards
            | RequestBody::Kafka(_)
            | RequestBody::Eventual(_)
            | RequestBody::Loops(_) => {
                unreachable!("this request is not for root")
            }
        };
        root.submit(id, admitted, cx);
        None
    }

    /// Returns the answer if it is known now.
    fn ask_loop(
        &mut self,
        id: RequestId,
        request: LoopRequest,
        cx: &mut Context<'_>,
    ) -> Option<NodeResponse> {
        Some(match (request, self.roots.0.get_mut(&ROOT)) {
            (LoopRequest::Root, Some(_)) => NodeResponse::Root(cx.host.root().clone()),
            (LoopRequest::Propose(directory), Some(root)) => {
                root.submit(id, root.plan(Ok(directory)), cx);
                return None;
            }
            (LoopRequest::Backup(request), _) => self.ask_for_backup(request, cx.host),
            (LoopRequest::Follow(root), None) => {
                cx.follow(&mut self.owners(), root);
                NodeResponse::DueDirectory(self.due_directory(cx.host))
            }
            (LoopRequest::Clock(reading), _) => {
                self.slots.note_data_times(self.partitions.append_times());
                let status = self.slots.on_clock_reading(reading, cx);
                self.note_eventual_time(reading.steady, cx.host);
                NodeResponse::Clock(status)
            }
            (LoopRequest::Votes { directory_version }, _) => {
                let mut votes = cx.check_votes(&mut self.owners(), directory_version);
                // Until root has caught up, the directory may lack the prefixes.
                if votes.missing != [ROOT] && self.eventual.check_lacks_keys(cx.host) {
                    votes.missing.push(EVENTUAL);
                }
                NodeResponse::Votes(votes)
            }
            (LoopRequest::Replicas, _) => {
                let mut report = cx.report_replicas(&self.owners());
                report.replicas.extend(self.eventual.report(cx.host));
                NodeResponse::Replicas(report)
            }
            (LoopRequest::AwaitParcel { to }, _) => {
                self.ranges.await_parcel(id, to);
                return None;
            }
            (LoopRequest::Parcel(parcel), root) => {
                self.ranges.on_parcel(parcel, root, cx);
                NodeResponse::Parcel(None)
            }
            (LoopRequest::Orphans, _) => NodeResponse::Orphans(self.slots.orphans()),
            (LoopRequest::Census, _) => {
                self.slots.poll_census(id);
                return None;
            }
            (LoopRequest::Report { slot, reply }, _) => {
                self.slots.on_report(slot, reply.as_ref(), cx);
                NodeResponse::Census(Vec::new())
            }
            (LoopRequest::Care(request), _) => return self.care(id, request, cx),
            (LoopRequest::Drain, _) => NodeResponse::Draining(cx.drain(&mut self.owners())),
            (request, _) => unreachable!("the process has sent {request:?} to the wrong loop"),
        })
    }

    fn due_directory(&self, host: &Host) -> Option<Directory> {
        self.slots
            .due_directory(host)
            .or_else(|| self.ranges.due_directory(host))
            .or_else(|| self.partitions.shards.due_directory(host))
            .or_else(|| self.coordinators.shards.due_directory(host))
    }

    fn status(&self, group: GroupId, host: &Host) -> Option<Status> {
        let (messages_unread, messages_nonsense) = (host.unread(), self.invalid_messages(host));
        let status =
            Status { messages_unread, messages_nonsense, ..self.roots.0.get(&group)?.status() };
        Some(self.ranges.add_to(status, host.directory()))
    }
}
