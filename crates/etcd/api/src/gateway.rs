//! The JSON gateway: each method of the gRPC services as a POST to a path below `/v3/`, as etcd has them.
//!
//! The gateway converts each JSON request into a message, has [`grpc::call`] carry it out as if it had come over gRPC, and
//! converts the answer into JSON. So there is only one implementation of each method, and a new method needs only a line in
//! [`PATHS`].
//!
//! The form of the JSON follows from a generated [`table`] of the messages ([`schema`]). A stream is a sequence
//! of objects, with each answer on a line of its own: `{"result": …}`, and at the end perhaps `{"error": …}`.
//!
//! Departures: a body that is not JSON gives an invalid-argument error for streams too, where etcd gives an unknown error.

mod from_json;
mod long_range;
mod schema;
mod table;
mod to_json;
mod values;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use http::{HeaderValue, Method as Verb, Response, StatusCode, header};
use hyper::body::Body;
use quorate_admin::command::Command;
use quorate_frontend::memory::guarded;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_frontend::tasks;
use quorate_http::status::{http_status, json_error};
use quorate_root::error::WRONG_REPLY;
use serde::Serialize;
use tokio::sync::mpsc::{Sender, channel};
use tonic::Status;

use crate::error::Error;
use crate::face::{EtcdService, MESSAGE_OVERHEAD_BYTES};
use crate::grpc::{self, PREFIX_BYTES, Payload};
use crate::metadata::Metadata;
use crate::method::{Method, Shape};
use crate::outbound::Outbound;
pub(crate) use long_range::listed_bytes;
use schema::Schema;
use values::Values;

/// What all paths begin with. etcd still serves the prefix of its version 3.3, which is the default of some clients.
const PREFIXES: [&str; 2] = ["/v3/", "/v3beta/"];

/// How many messages of a stream may wait each way.
const QUEUED_MAX: usize = 4;

/// Where each method is, below each of the [`PREFIXES`].
const PATHS: &[(&str, Method)] = &[
    ("kv/range", Method::Range),
    ("kv/put", Method::Put),
    ("kv/deleterange", Method::DeleteRange),
    ("kv/txn", Method::Txn),
    ("kv/compaction", Method::Compact),
    ("watch", Method::Watch),
    ("lease/grant", Method::LeaseGrant),
    ("lease/revoke", Method::LeaseRevoke),
    ("kv/lease/revoke", Method::LeaseRevoke),
    ("lease/keepalive", Method::LeaseKeepAlive),
    ("lease/timetolive", Method::LeaseTimeToLive),
    ("kv/lease/timetolive", Method::LeaseTimeToLive),
    ("lease/leases", Method::LeaseLeases),
    ("kv/lease/leases", Method::LeaseLeases),
    ("cluster/member/add", Method::MemberAdd),
    ("cluster/member/remove", Method::MemberRemove),
    ("cluster/member/update", Method::MemberUpdate),
    ("cluster/member/list", Method::MemberList),
    ("cluster/member/promote", Method::MemberPromote),
    ("maintenance/alarm", Method::Alarm),
    ("maintenance/status", Method::Status),
    ("maintenance/defragment", Method::Defragment),
    ("maintenance/hash", Method::Hash),
    ("maintenance/hashkv", Method::HashKv),
    ("maintenance/snapshot", Method::Snapshot),
    ("maintenance/transfer-leadership", Method::MoveLeader),
    ("maintenance/downgrade", Method::Downgrade),
    ("auth/enable", Method::AuthEnable),
    ("auth/disable", Method::AuthDisable),
    ("auth/status", Method::AuthStatus),
    ("auth/authenticate", Method::Authenticate),
    ("auth/user/add", Method::UserAdd),
    ("auth/user/get", Method::UserGet),
    ("auth/user/list", Method::UserList),
    ("auth/user/delete", Method::UserDelete),
    ("auth/user/changepw", Method::UserChangePassword),
    ("auth/user/grant", Method::UserGrantRole),
    ("auth/user/revoke", Method::UserRevokeRole),
    ("auth/role/add", Method::RoleAdd),
    ("auth/role/get", Method::RoleGet),
    ("auth/role/list", Method::RoleList),
    ("auth/role/delete", Method::RoleDelete),
    ("auth/role/grant", Method::RoleGrantPermission),
    ("auth/role/revoke", Method::RoleRevokePermission),
    ("lock/lock", Method::Lock),
    ("lock/unlock", Method::Unlock),
    ("election/campaign", Method::Campaign),
    ("election/proclaim", Method::Proclaim),
    ("election/leader", Method::Leader),
    ("election/observe", Method::Observe),
    ("election/resign", Method::Resign),
];

/// Answers one request to a path below one of the [`PREFIXES`].
pub(crate) async fn respond<B>(
    face: &Arc<EtcdService>,
    verb: &Verb,
    path: &str,
    metadata: Metadata,
    body: B,
) -> Response<Payload>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let Some(method) = method_at(path) else {
        return text(StatusCode::NOT_FOUND, TEXT, "Not Found\n");
    };
    if verb != Verb::POST {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        return response;
    }
    let answer = carry_out(face, method, metadata, body).await;
    answer.unwrap_or_else(|status| json_error(&status))
}

/// [`PATHS`], and the paths of the administration commands.
fn paths() -> impl Iterator<Item = (&'static str, Method)> {
    let commands = Command::ALL.iter().map(|command| (command.path(), Method::Admin(*command)));
    PATHS.iter().copied().chain(commands)
}

/// The rest of a path of the gateway; none for other paths.
pub(crate) fn below_prefix(path: &str) -> Option<&str> {
    PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix))
}

fn method_at(path: &str) -> Option<Method> {
    let at = below_prefix(path)?;
    paths().find(|(known, _)| *known == at).map(|(_, method)| method)
}

/// Whether a path names a method.
pub(crate) fn has(path: &str) -> bool {
    method_at(path).is_some()
}

async fn carry_out<B>(
    face: &Arc<EtcdService>,
    method: Method,
    metadata: Metadata,
    body: B,
) -> Result<Response<Payload>, Status>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let schema = Schema::of(method);
    let metadata = Metadata { is_json: true, ..metadata };
    // Base64 makes four bytes of three.
    let bytes_max = (face.config.request_bytes_max + MESSAGE_OVERHEAD_BYTES) / 3 * 4;
    let mut values = Values::new(body, bytes_max, face.admin.port.requests.reservation());
    let first = values.next().await?;
    let is_stream = method.shape() == Shape::BidiStream;
    let first = match first {
        Some(json) => Some(schema.request(&json)?),
        None if is_stream => None,
        // A message without fields may be left out altogether.
        None => Some(schema.request(b"{}")?),
    };
    let (requests, sent) = channel(QUEUED_MAX);
    if let Some(first) = first {
        // The queue has room for one.
        let _ = requests.send(Ok(first)).await;
    }
    let request = Payload::stream(sent);
    if is_stream {
        let answer = grpc::call(face, method, &metadata, request).await?;
        let sending = send_all(values, requests, schema.clone());
        return Ok(stream(schema, sending, messages_of(answer)?));
    }
    drop(requests);
    let answer = grpc::call(face, method, &metadata, request).await?;
    if method.shape() == Shape::ServerStream {
        return Ok(stream(schema, std::future::ready(Ok(())), messages_of(answer)?));
    }
    let mut response = match answer {
        Payload::Whole { data, .. } => {
            // The message keeps its reservation until the JSON is counted.
            let json = schema.answer(unprefixed(data.clone()))?;
            Response::new(Payload::plain(face.admin.port.replies.count(json)))
        }
        Payload::Stream { messages, .. } => long_range::response(schema, messages).await?,
    };
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    Ok(response)
}

const JSON: &str = "application/json";

fn unprefixed(mut framed: Bytes) -> Bytes {
    framed.advance(PREFIX_BYTES.min(framed.len()));
    framed
}

/// The messages that are answered, as they come.
fn messages_of(answer: Payload) -> Result<Outbound, Error> {
    match answer {
        Payload::Stream { messages, .. } => Ok(messages),
        Payload::Whole { .. } => Err(WRONG_REPLY.into()),
    }
}

/// Passes on what the client goes on to say.
async fn send_all<B>(
    mut values: Values<B>,
    requests: Sender<Result<Bytes, Error>>,
    schema: Schema,
) -> Result<(), Status>
where
    B: Body<Data = Bytes> + Unpin,
{
    while let Some(json) = values.next().await? {
        let request = schema.request(&json)?;
        if requests.send(Ok(request)).await.is_err() {
            // The call is over.
            return Ok(());
        }
    }
    Ok(())
}

/// An answer of lines. Both directions are one task's, which ends with the call or when the client has gone.
fn stream(
    schema: Schema,
    sending: impl Future<Output = Result<(), Status>> + Send + 'static,
    mut answers: Outbound,
) -> Response<Payload> {
    let (lines, sent) = channel(QUEUED_MAX);
    tasks::spawn_unsupervised(async move {
        let mut sending = std::pin::pin!(sending);
        let mut is_sending = true;
        loop {
            let line = tokio::select! {
                biased;
                () = lines.closed() => return,
                answer = answers.recv() => match answer {
                    Some(answer) => answer.map_err(Status::from).and_then(|framed| {
                        // The message carries the reservation for its line.
                        Ok(guarded(schema.result(unprefixed(framed.clone()))?, Box::new(framed)))
                    }),
                    None => return,
                },
                ended = &mut sending, if is_sending => {
                    is_sending = false;
                    match ended {
                        Ok(()) => continue,
                        Err(status) => Err(status),
                    }
                }
            };
            let (line, is_last) = match line {
                Ok(line) => (line, false),
                Err(status) => (error_line(&status), true),
            };
            if lines.send(Ok(line)).await.is_err() || is_last {
                return;
            }
        }
    });
    let mut response = Response::new(Payload::stream(sent));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

/// The line that ends a failed stream.
#[derive(Serialize)]
struct LastLine<'a> {
    error: Broken<'a>,
}

/// Since etcd 3.6 it has only `code` and `message`, and before that no `code`.
#[derive(Serialize)]
struct Broken<'a> {
    code: i32,
    grpc_code: i32,
    http_code: u16,
    message: &'a str,
    http_status: &'a str,
}

fn error_line(status: &Status) -> Bytes {
    let http = http_status(status.code());
    let error = Broken {
        code: status.code() as i32,
        grpc_code: status.code() as i32,
        http_code: http.as_u16(),
        message: status.message(),
        http_status: http.canonical_reason().unwrap_or_default(),
    };
    let mut json = serde_json::to_vec(&LastLine { error }).expect("text and numbers make JSON");
    json.push(b'\n');
    json.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_has_a_path_and_every_path_a_schema() {
        // etcd offers these only over gRPC too, or not at all.
        let of_grpc =
            [Method::BackupSave, Method::RangeStream, Method::HealthCheck, Method::HealthWatch];
        for method in Method::all().filter(|method| !of_grpc.contains(method)) {
            assert!(paths().any(|(_, at)| at == method), "{} has none", method.name());
            Schema::of(method);
        }
        for (place, (path, _)) in paths().enumerate() {
            assert!(paths().take(place).all(|(other, _)| other != path), "{path} is there twice");
        }
    }
}
