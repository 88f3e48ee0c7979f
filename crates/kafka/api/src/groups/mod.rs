//! Consumer groups. `quorate-kafka-groups` has their rules; these handlers only translate.
//!
//! Any broker takes any group's requests, and the node forwards them. So a client keeps its connection when a shard gets
//! another leader.

mod admin;
pub(crate) mod consumers;
mod members;
mod offsets;
mod subscriptions;
pub(crate) mod unsupported;

use quorate_kafka_groups::{Command, Refusal, Reply, Request, shard_of};
use quorate_kafka_keyspace::{CatalogBroker, TopicCatalog};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse};
use quorate_root::error::Certainty;

use crate::access::{Operation, Resource};
use crate::context::Context;
pub(crate) use admin::{delete_groups, describe_groups, is_lister, list_groups};
pub(crate) use members::{heartbeat, join_group, leave_group, sync_group};
pub(crate) use offsets::{
    fetched_items, offset_commit, offset_delete, offset_fetch, txn_offset_commit,
};

/// Kafka's numbers for a group and a transactional id among the keys of coordinators.
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;
/// After about so many bytes of groups in one response, further groups get an error.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Names the leader of the key's shard. That saves a hop, and a node that is cut off from the others is not named for long.
pub(crate) async fn find_coordinator(
    cx: &Context,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let catalog = cx.node().cached_catalog();
    let leaders = cx.node().leaders(&catalog.coordinators).await;
    let broker_of = |key: &str| {
        let resource = match request.key_type {
            TRANSACTION_KEY => Resource::TransactionalId(key),
            _ => Resource::Group(key),
        };
        cx.check(Operation::Describe, resource).map_err(|code| (code, None))?;
        match request.key_type {
            GROUP_KEY => {}
            TRANSACTION_KEY if catalog.has_transactions() => {}
            TRANSACTION_KEY => {
                let why = "transactions begin once all members run a version that has them";
                return Err((ErrorCode::COORDINATOR_NOT_AVAILABLE, Some(why)));
            }
            _ => return Err((ErrorCode::INVALID_REQUEST, Some("Quorate has no share groups"))),
        }
        let shard = shard_of(key);
        let leader = catalog.coordinators.get(shard as usize).and_then(|it| leaders.get(&it.group));
        let reach = |broker: &CatalogBroker| Some((broker.id, cx.address_of(broker)?));
        let broker = leader.and_then(|it| {
            catalog
                .broker_of(it.node)
                .and_then(reach)
                .or_else(|| reach(stand_in(cx, &catalog, shard)?))
        });
        broker.ok_or((ErrorCode::COORDINATOR_NOT_AVAILABLE, None))
    };
    let find = |key: String| match broker_of(&key) {
        Ok((node_id, (host, port))) => {
            Coordinator { key, node_id, host, port, ..Default::default() }
        }
        Err((error_code, message)) => {
            cx.count(error_code);
            let error_message = message.map(Into::into);
            Coordinator {
                key,
                node_id: -1,
                host: String::new(),
                port: -1,
                error_code,
                error_message,
            }
        }
    };
    if cx.version >= 4 {
        let coordinators = request.coordinator_keys.into_iter().map(find).collect();
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let Coordinator { node_id, host, port, error_code, error_message, .. } = find(request.key);
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() }
}

/// The broker that answers for a shard whose leader the client cannot reach. All brokers with the same catalog agree on it.
fn stand_in<'a>(cx: &Context, catalog: &'a TopicCatalog, shard: u32) -> Option<&'a CatalogBroker> {
    let mut brokers =
        Vec::from_iter(catalog.brokers.iter().filter(|it| cx.address_of(it).is_some()));
    if brokers.iter().any(|it| it.is_available) {
        brokers.retain(|it| it.is_available);
    }
    brokers.get(shard as usize % brokers.len().max(1)).copied()
}

/// Has a group's coordinator execute a command, if the connection may. A refusal is an error.
async fn ask(cx: &Context, group: &str, command: Command) -> Result<Reply, ErrorCode> {
    let operation = match command {
        Command::Describe(()) | Command::Fetch(_) => Operation::Describe,
        Command::Delete(()) | Command::DeleteOffsets(_) => Operation::Delete,
        _ => Operation::Read,
    };
    let may_wait = matches!(command, Command::AwaitJoin(_) | Command::AwaitAssignment(_));
    cx.check(operation, Resource::Group(group))?;
    let reply = send(cx, Request::new(group, command)).await;
    if may_wait {
        cx.check(operation, Resource::Group(group))?;
    }
    reply
}

/// Has a coordinator execute a command. A refusal is an error.
pub(crate) async fn send(cx: &Context, request: Request) -> Result<Reply, ErrorCode> {
    let deletes = matches!(request.command, Command::Delete(()) | Command::DeleteOffsets(_));
    match cx.node().ask_coordinator(request).await {
        Ok(Reply::Refused(refusal)) => {
            log_limit(cx, refusal);
            Err(code_of(refusal))
        }
        Ok(reply) => Ok(reply),
        Err(failure) if deletes && failure.certainty() != Certainty::DidNotHappen => {
            Err(ErrorCode::REQUEST_TIMED_OUT)
        }
        // As in Kafka, this is also the answer to a member whose request may have happened. It may be repeated.
        Err(_) => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
    }
}

/// Fails unless a response that has so many bytes may take another group.
pub(crate) fn check_room(cx: &Context, bytes: usize) -> Result<(), ErrorCode> {
    match bytes < RESPONSE_BYTES_MAX {
        true if cx.reserve(bytes).is_ok() => Ok(()),
        true => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        false => Err(ErrorCode::MESSAGE_TOO_LARGE),
    }
}

/// Most responses of a coordinator have no room for a text, so the log names the limits.
fn log_limit(cx: &Context, refusal: Refusal) {
    let of_limits = [
        Refusal::GROUP_MAX_SIZE_REACHED,
        Refusal::MESSAGE_TOO_LARGE,
        Refusal::INVALID_COMMIT_OFFSET_SIZE,
        Refusal::POLICY_VIOLATION,
    ];
    if of_limits.contains(&refusal) && cx.session.service.log_throttle.is_news("coordinator limit")
    {
        tracing::warn!(
            error_code = refusal.code,
            "a group or transaction has met a fixed limit, or its coordinator has used up 1/128 of its leader's --memory"
        );
    }
}

fn code_of(refusal: Refusal) -> ErrorCode {
    i16::try_from(refusal.code).map_or(ErrorCode::UNKNOWN_SERVER_ERROR, ErrorCode)
}

/// The error of a request that did not get the reply that it wanted. It is counted.
fn failed(cx: &Context, answer: Result<Reply, ErrorCode>) -> ErrorCode {
    let code = answer.err().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR);
    cx.count(code);
    code
}

/// The code for a command whose reply is `Done`.
fn outcome(cx: &Context, answer: Result<Reply, ErrorCode>) -> ErrorCode {
    match answer {
        Ok(Reply::Done(())) => ErrorCode::NONE,
        other => failed(cx, other),
    }
}
