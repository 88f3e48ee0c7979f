//! The text form of the database's messages, records and requests, for the logs of runs.

use std::io::{Cursor, Write};

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_duties::root_calls::{
    ChangeMembers, Execute, ExecuteEvaluated, GetHistory, GetMembers, GetStatus, MoveReplica,
    ReadStore, StoreReply, Tick, TransferLeadership,
};
use quorate_kafka_keyspace::{AskCoordinator, AskPartitions, log};
use quorate_kafka_wire::batch::BatchHeader;
use quorate_kv::request::{
    Command, DeleteRangeRequest, KeyRange, Operation, PutRequest, Query, RangeEnd, Response,
    TxnRequest,
};
use quorate_kv::wire;
use quorate_node::service::{
    Member, MemberChange, Members, NodeRequest, NodeResponse, RequestBody,
};
use quorate_node::{Envelope, Node, Record, Relay, Timer};
use quorate_raft as raft;
use quorate_redis_duties::SlotCommand;
use quorate_sim::Describe;
use quorate_trace::Label;

/// All of it, as one reads it beside a diagram.
pub(crate) fn describe() -> Describe<Node> {
    Describe { message, timer, record, request, response }
}

fn message(envelope: &Envelope) -> Label {
    let messages = envelope.messages.iter().map(|(group, message)| {
        let text = raft::words::message(message, payload);
        in_group(*group, &text)
    });
    let texts: Vec<String> = messages.chain(envelope.relays.iter().map(relay)).collect();
    let text = texts.join("; ");
    let kind = envelope.messages.first().map(|(_, message)| raft::words::message(message, payload));
    let kind = kind.as_deref().and_then(|text| text.split(' ').next()).unwrap_or_default();
    let is_routine = envelope.messages.iter().all(|(_, message)| raft::words::is_routine(message));
    let label = Label::of_kind(kind, &text);
    if is_routine && envelope.relays.is_empty() { label.routine() } else { label }
}

fn relay(relay: &Relay) -> String {
    match relay {
        Relay::Inquiry(inquiry) => format!("inquiry about request {}", inquiry.id),
        Relay::Forward(forward) => {
            format!("request {} for {} in term {}", forward.id, forward.group, forward.term)
        }
        Relay::Answer { id, outcome, .. } => format!("answer to request {id}: {outcome:?}"),
    }
}

fn timer(timer: &Timer) -> Label {
    match timer {
        Timer::Heartbeat => Label::new("heartbeat").routine(),
        Timer::Flush => Label::new("flush").routine(),
        Timer::Batch => Label::new("batch").routine(),
        Timer::Apply => Label::new("apply").routine(),
        Timer::Overdue => Label::new("overdue"),
        Timer::Requests => Label::new("requests").routine(),
        Timer::Model(_) | Timer::Transfers | Timer::Split => Label::new("resume").routine(),
        Timer::Collect => Label::new("collect").routine(),
        Timer::Tick => Label::new("upkeep").routine(),

        Timer::Peers => Label::new("peers").routine(),
        Timer::Group(group, timer) => {
            let name = raft::words::timer(*timer);
            let label = Label::of_kind(name, &in_group(*group, name));
            let is_routine = matches!(timer, raft::Timer::Quorum | raft::Timer::Lease(_));
            if is_routine { label.routine() } else { label }
        }
    }
}

fn record(record: &Record) -> Label {
    match &record.record {
        quorate_node::RecordBody::Raft(body) => {
            in_group(record.group, &raft::words::record(body, payload)).into()
        }
        quorate_node::RecordBody::Guest(body) => format!("eventual, {} bytes", body.len()).into(),
    }
}

/// Most runs have one group, the first, which goes without saying.
fn in_group(group: GroupId, text: &str) -> String {
    if group == GroupId(1) { text.to_owned() } else { format!("{group} {text}") }
}

fn request(request: &NodeRequest) -> Label {
    let label = body(request.shard, &request.body);
    match &request.user {
        Some(principal) => format!("{}: {}", principal.user, label.text).into(),
        None => label,
    }
}

fn body(group: GroupId, body: &RequestBody) -> Label {
    let text = match body {
        _ if let Some(Execute(command)) = body.call() => self::command(command),
        _ if let Some(ExecuteEvaluated { txn, .. }) = body.call() => self::txn(txn),
        _ if let Some(ReadStore { query, .. }) = body.call() => match query {
            Query::Range(range) => format!("get {}", keys(&range.range)),
            Query::Txn(txn) => self::txn(txn),
            Query::LeaseStatus { id, .. } => format!("lease {}", id.0),
            Query::Leases => "leases".into(),
            Query::Auth(query) => format!("{query:?}"),
        },
        _ if let Some(GetHistory { beyond }) = body.call() => {
            beyond.map_or("history".into(), |it| format!("history beyond {}", it.revision.0))
        }
        _ if let Some(Tick) = body.call() => "tick".into(),
        _ if let Some(GetStatus) = body.call() => format!("status {group}"),
        _ if let Some(TransferLeadership { to }) = body.call() => {
            format!("transfer {group} to {to}")
        }
        _ if let Some(ChangeMembers(change)) = body.call() => {
            in_group(group, &self::change(change))
        }
        _ if let Some(MoveReplica { group, from, to }) = body.call() => {
            format!("move {group} from {from} to {to}")
        }
        _ if let Some(SlotCommand { slot, command, .. }) = body.call() => {
            format!("slot {slot}: {command:?}")
        }
        _ if let Some(AskPartitions { request, .. }) = body.call() => partitions(request),
        _ if let Some(AskCoordinator(request)) = body.call() => {
            format!("{}: {:?}", request.group, request.command)
        }
        _ => return abridged(&body.call),
    };
    text.into()
}

/// Some calls and replies hold a whole directory, so only their beginning is shown.
fn abridged(payload: &quorate_duties::call::CallPayload) -> Label {
    let mut text = Cursor::new([0; 400]);
    // The formatting fails, and so stops, when the buffer is full.
    write!(text, "{payload:?}").ok();
    String::from_utf8_lossy(&text.get_ref()[..text.position() as usize]).into_owned().into()
}

fn partitions(request: &log::Request) -> String {
    match request {
        log::Request::Partition(group, command) => {
            let log::Command::Append(batch) = command else {
                return format!("{group} {command:?}");
            };
            match BatchHeader::parse(batch) {
                Ok(BatchHeader { record_count, producer_id: -1, .. }) => {
                    format!("{group} append of {record_count} records")
                }
                Ok(BatchHeader {
                    record_count,
                    producer_id,
                    producer_epoch,
                    base_sequence,
                    ..
                }) => format!(
                    "{group} append of {record_count} records, producer {producer_id}.{producer_epoch} from {base_sequence}"
                ),
                Err(_) => format!("{group} append of {} bytes", batch.len()),
            }
        }
        _ => format!("{request:?}"),
    }
}

fn response(response: &NodeResponse) -> Label {
    match response {
        NodeResponse::Failed(error) => Label::of_kind("refused", &error.to_string()),
        NodeResponse::OtherLoop(_) => "another event loop".into(),
        _ if let Some(reply) = response.reply::<Execute>() => match reply {
            StoreReply::Done { response, .. } => self::done(response).into(),
            StoreReply::LongRead(_) | StoreReply::LongReadOfShards(_) => "a long read".into(),
            StoreReply::LongConditions(..) | StoreReply::LongDeletion(..) => "a long write".into(),
            StoreReply::LongAnswer(_) => "a long answer".into(),
        },
        _ if let Some(reply) = response.reply::<SlotCommand>() => match reply {
            Ok(reply) => format!("{reply:?}").into(),
            Err(error) => Label::of_kind("refused", &error.to_string()),
        },
        _ if let Some(members) = response.reply::<GetMembers>() => self::members(members).into(),
        _ if let Some(history) = response.reply::<GetHistory>() => {
            format!("history up to {}", history.now.0).into()
        }
        _ if let Some(()) = response.reply::<Tick>() => "done".into(),
        NodeResponse::Reply(reply) => abridged(reply),
    }
}

fn change(change: &MemberChange) -> String {
    match change {
        MemberChange::Add { node, is_learner: true, .. } => format!("add learner {node}"),
        MemberChange::Add { node, is_learner: false, .. } => format!("add {node}"),
        MemberChange::AddDataNode { node, .. } => format!("add data node {node}"),
        MemberChange::Remove { node } => format!("remove {node}"),
        MemberChange::Update { node, .. } => format!("update {node}"),
        MemberChange::Promote { node } => format!("promote {node}"),
        MemberChange::Introduce { node, .. } => format!("introduce {node}"),
        MemberChange::DrawIdentity { identity } => format!("draw the identity {identity:x}"),
        MemberChange::HoldIdentity { node } => format!("{node} holds the identity"),
        MemberChange::Announce { node, level, run } => {
            format!("{node} knows level {} in run {run}", level.0)
        }
        MemberChange::SetAlarm { node, alarm, is_raised: true } => {
            format!("alarm {alarm:?} {node}")
        }
        MemberChange::SetAlarm { node, alarm, is_raised: false } => {
            format!("disarm {alarm:?} {node}")
        }
    }
}

/// Learners in brackets.
fn members(members: &Members) -> String {
    let name = |member: &Member| {
        if member.is_learner { format!("({})", member.node) } else { member.node.to_string() }
    };
    let names: Vec<String> = members.members.iter().map(name).collect();
    format!("members {}", names.join(","))
}

fn done(response: &Response) -> String {
    match response {
        Response::Range(range) => {
            let kvs: Vec<String> = range
                .kvs
                .iter()
                .map(|kv| format!("{}={}", text(&kv.key), text(&kv.value)))
                .collect();
            format!("[{}] at {}", kvs.join(" "), range.revision.0)
        }
        Response::Put(put) => format!("put at {}", put.revision.0),
        Response::DeleteRange(deleted) => {
            format!("deleted {} at {}", deleted.deleted, deleted.revision.0)
        }
        Response::Txn(txn) => {
            let responses: Vec<String> = txn.responses.iter().map(done).collect();
            let branch = if txn.succeeded { "then" } else { "else" };
            format!("{branch} {{{}}} at {}", responses.join("; "), txn.revision.0)
        }
        Response::Compact(compact) => format!("compacted at {}", compact.revision.0),
        Response::LeaseGrant(grant) => format!("granted {}", grant.id.0),
        Response::LeaseRevoke(revoke) => format!("revoked at {}", revoke.revision.0),
        Response::LeaseRenew(renewal) => format!("renewed for {} s", renewal.ttl_seconds),
        Response::LeaseStatus(status) => match status.left_seconds {
            Some(left) => format!("{left} s left"),
            None => "no such lease".to_owned(),
        },
        Response::Leases(all) => format!("{} leases", all.leases.len()),
        Response::Ticked => "ticked".to_owned(),
        Response::Judged(verdicts) => format!("{} writes judged", verdicts.len()),
        Response::Committed(revision) => format!("committed at {}", revision.0),
        Response::Auth(auth) => format!("{:?}", auth.answer),
    }
}

/// What an entry of the log holds.
fn payload(payload: &Bytes) -> String {
    match wire::decode(payload.clone()) {
        Ok(command) => self::command(&command),
        Err(_) => format!("{} bytes", payload.len()),
    }
}

fn command(command: &Command) -> String {
    match command {
        Command::Put(put) => self::put(put),
        Command::DeleteRange(delete) => self::delete(delete),
        Command::Txn(txn) => self::txn(txn),
        Command::Compact(compact) => format!("compact({})", compact.revision.0),
        Command::LeaseGrant(grant) => format!("grant({},{} s)", grant.id.0, grant.ttl_seconds),
        Command::LeaseRevoke(id) => format!("revoke({})", id.0),
        Command::LeaseRenew(id) => format!("renew({})", id.0),
        Command::CompactPrefix(revision) => format!("compact_prefix({})", revision.0),
        Command::Tick(tick) => format!("tick({} ms from {})", tick.by_ms, tick.from_ms),
        Command::Auth(change) => format!("{change:?}"),
        Command::RaiseLevel(raise) => format!("raise to level {}", raise.level.0),
        Command::SetDirectory(set) => format!("directory {}", set.version),
        Command::RecordPoints(_) => "restore point".into(),
        Command::Ledger(_) => "ledger".into(),
    }
}

fn put(put: &PutRequest) -> String {
    format!("put({},{})", text(&put.key), text(&put.value))
}

fn delete(delete: &DeleteRangeRequest) -> String {
    format!("del({})", keys(&delete.range))
}

fn txn(txn: &TxnRequest) -> String {
    let block = |operations: &[Operation]| {
        let operations: Vec<String> = operations.iter().map(operation).collect();
        operations.join(";")
    };
    let conditions = txn.compare.len();
    format!("txn({conditions}?{{{}}}:{{{}}})", block(&txn.success), block(&txn.failure))
}

fn operation(operation: &Operation) -> String {
    match operation {
        Operation::Range(range) => format!("get({})", keys(&range.range)),
        Operation::Put(put) => self::put(put),
        Operation::DeleteRange(delete) => self::delete(delete),
        Operation::Txn(txn) => self::txn(txn),
    }
}

fn keys(range: &KeyRange) -> String {
    let start = text(&range.start);
    match &range.end {
        RangeEnd::Single => start,
        RangeEnd::Before(end) => format!("{start}..{}", text(end)),
        RangeEnd::Unbounded => format!("{start}.."),
    }
}

fn text(bytes: &Bytes) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => {
            format!("0x{}", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
        }
    }
}
