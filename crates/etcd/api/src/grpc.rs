//! gRPC over HTTP/2, as far as unary calls need it. Streams use the same parts (`inbound.rs`, [`Payload::Stream`]).
//!
//! The naive version is the server that a generator makes. It copies each message into a buffer of its own, boxes one or two
//! futures for each call, and answers with error messages that etcd's clients do not know. A unary call is simple enough to
//! write by hand: one message comes in, after five bytes with its length; one message goes out, followed by trailers with
//! the status.
//!
//! Keys and values are slices of the message.
//!
//! Each call in flight is one future, which is as large as its largest state. So whatever a plain read or write does not need is
//! in a box of its own.

use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderValue, Response, header};
use hyper::body::Body;
use prost::Message;
use quorate_access::quotas::QuotaMeter;
use quorate_admin::command::CommandCall;
use quorate_admin_service::command::execute;
use quorate_frontend::memory::{Reservation, SMALL_BYTES};
use quorate_http::ResponseBodyOf;
use quorate_http::status::trailers;
use quorate_kv::error::Error as StoreError;
use quorate_root::error::Error as NodeError;
use tonic::{Code, Status};

use crate::audit;
use crate::compression::{self, Encoding};
use crate::denials;
use crate::error::Error;
use crate::face::{EtcdService, MESSAGE_OVERHEAD_BYTES};
use crate::fairness;
use crate::inbound::Inbound;
use crate::metadata::Metadata;
use crate::method::{Method, Shape};
use crate::outbound::Outbound;
use crate::proto::{etcdserverpb as wire, health, v3electionpb};
use crate::quota;
use quorate_frontend::access::OpenTo;
use quorate_frontend::backups::{BackupScope, Order};
use quorate_frontend::boxed;
use quorate_frontend::spans::{self, OpenSpan};

/// What stands before a message: whether it is compressed, and its length.
pub(crate) const PREFIX_BYTES: usize = 5;
/// The first byte of a compressed message. That of a plain one is 0.
const COMPRESSED: u8 = 1;

/// The body of a response, with a stream that the gateway and the metrics can still read.
pub(crate) type Payload = ResponseBodyOf<Outbound>;

/// A call whose one request has arrived.
struct UnaryCall<'a> {
    caller: Arc<EtcdService>,
    method: Method,
    metadata: &'a Metadata,
    request: Bytes,
    /// Whether its token was [not looked at](EtcdService::needs_no_look).
    is_unseen: bool,
    meter: Option<Arc<QuotaMeter>>,
    /// What the audit log says of it.
    subject: Option<String>,
}

/// The method at a path. A call of an unknown one is counted.
pub(crate) fn method_at(face: &EtcdService, path: &str) -> Result<Method, Error> {
    Method::at(path).ok_or_else(|| {
        face.grpc_metrics.count_unknown_call();
        Method::absence(path)
    })
}

/// Carries out one call.
pub(crate) async fn call<B>(
    face: &Arc<EtcdService>,
    method: Method,
    metadata: &Metadata,
    body: B,
) -> Result<Payload, Error>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let span = face.node.spans().and_then(|spans| {
        let trace = metadata.trace.as_ref().map(HeaderValue::as_bytes);
        let span = spans.sample(trace, || method.operation())?;
        Some(span.may_wait(method.waits_for_turn() || method.shape() != Shape::Unary))
    });
    let context = span.as_ref().map(OpenSpan::context);
    let call = face.grpc_metrics.open_call(method.index(), span);
    let is_endless = matches!(method, Method::Watch | Method::LeaseKeepAlive | Method::Observe);
    // The watch begins before the user is looked up, so that it misses no change.
    let name_watch = is_endless.then(|| face.name_watch_of(metadata)).flatten().map(Box::new);
    let mut answer = if context.is_none() && !metadata.requires_leader {
        attend_to(face, method, metadata, body).await
    } else {
        boxed(|| spans::within(context, begin(face, method, metadata, body))).await
    };
    match &mut answer {
        Err(error) => call.end(error.code()),
        Ok(Payload::Whole { data, .. }) => {
            call.count_sent(data.len().saturating_sub(PREFIX_BYTES));
            call.end(Code::Ok);
            fairness::note_answer(metadata, data.len());
            *data = face.admin.port.replies.count(std::mem::take(data));
        }
        // The call ends when its last message is sent.
        Ok(Payload::Stream { messages, .. }) => {
            if method.shape() == Shape::Unary {
                call.count_sent(0);
            }
            if let Some(watch) = name_watch {
                messages.end_with_login(*watch);
            }
            if is_endless || method == Method::HealthWatch {
                // It would never end by itself. With this error clients go on at another node; one that is cut off gives up.
                messages.end_when(face.admin.port.stopping(), NodeError::Stopped);
                if let Some(expiry) = face.expiry_of(metadata) {
                    messages.expire_at(expiry);
                }
            }
            messages.answer(call, method.shape());
        }
    }
    answer
}

/// Begins to answer a call. A call that requires a leader ends with an error when there is none.
async fn begin<B>(
    face: &Arc<EtcdService>,
    method: Method,
    metadata: &Metadata,
    body: B,
) -> Result<Payload, Error>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    if !metadata.requires_leader {
        return attend_to(face, method, metadata, body).await;
    }
    face.leader_monitor.require().await?;
    let lost = face.leader_monitor.lost();
    if method.waits_for_turn() {
        return tokio::select! {
            biased;
            answer = attend_to(face, method, metadata, body) => answer,
            () = lost => Err(NodeError::NoLeader.into()),
        };
    }
    let mut answer = attend_to(face, method, metadata, body).await?;
    if method.shape() != Shape::Unary
        && let Payload::Stream { messages, .. } = &mut answer
    {
        messages.end_when(lost, NodeError::NoLeader);
    }
    Ok(answer)
}

/// Answers a call as the user that sent it.
async fn attend_to<B>(
    face: &Arc<EtcdService>,
    method: Method,
    metadata: &Metadata,
    body: B,
) -> Result<Payload, Error>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let bytes_max = face.config.request_bytes_max + MESSAGE_OVERHEAD_BYTES;
    let encoding = metadata.encoding;
    let inbound = |body| {
        let metrics = face.grpc_metrics.clone();
        Inbound::new(
            body,
            encoding,
            bytes_max,
            face.admin.port.requests.reservation(),
            metrics,
            method,
        )
    };
    if method == Method::Watch {
        let inbound = inbound(body);
        // The user is checked for each watch of the call. If one watch is refused, the others go on.
        return Ok(Payload::stream(face.watch(metadata.clone(), inbound)));
    }
    let is_unseen = face.needs_no_look(method, metadata);
    let mut caller = match is_unseen {
        true => face.clone(),
        false => match face.on_behalf_of(method, metadata).await {
            Ok(caller) => caller,
            Err(error) => {
                denials::log_call(face, method, metadata, None, &error).await;
                return Err(error);
            }
        },
    };
    if method.shape() != Shape::Unary {
        caller = caller.for_stream(metadata);
    }
    caller.node.user().iter().for_each(|it| metadata.note_user(&it.user));
    if method == Method::LeaseKeepAlive {
        return Ok(Payload::stream(caller.lease_keep_alive(inbound(body))));
    }
    let mut memory = face.admin.port.requests.reservation();
    // The gateway has reserved for its requests.
    let reservation = (!metadata.is_json).then_some(&mut memory);
    let message = read_message(body, encoding, face.config.request_bytes_max, reservation).await?;
    face.grpc_metrics.count_received(method.index(), message.len());
    let meter = match face.quotas.is_active() {
        true => {
            boxed(|| memory.unless_stalled(quota::admit(&caller, method, message.len()))).await??
        }
        false => None,
    };
    let subject = face.config.audit.then(|| audit::subject(method, &message)).flatten();
    let call = UnaryCall { caller, method, metadata, request: message, is_unseen, meter, subject };
    // The block keeps the answer out of the future's state.
    let concluding = {
        let (caller, message) = (&call.caller, call.request.clone());
        let answer = match method.endangers_redis_data() {
            true => boxed(|| carry_out_guarded(caller, method, metadata, message)).await,
            false => carry_out(caller, method, metadata, message).await,
        };
        if answer.is_ok() && call.meter.is_none() && call.subject.is_none() {
            return answer;
        }
        boxed(|| call.conclude(face, answer))
    };
    concluding.await
}

impl UnaryCall<'_> {
    /// Repeats the call if it lacked its user. Then logs a denial, charges the quota, and writes the audit log.
    async fn conclude(
        self,
        face: &Arc<EtcdService>,
        mut answer: Result<Payload, Error>,
    ) -> Result<Payload, Error> {
        let UnaryCall { mut caller, method, metadata, request, is_unseen, meter, subject } = self;
        if is_unseen && answer.as_ref().is_err_and(Error::asks_for_user) {
            caller = face.on_behalf_of(method, metadata).await?;
            caller.node.user().iter().for_each(|it| metadata.note_user(&it.user));
            answer = match method.endangers_redis_data() {
                true => {
                    boxed(|| carry_out_guarded(&caller, method, metadata, request.clone())).await
                }
                false => carry_out(&caller, method, metadata, request.clone()).await,
            };
        }
        if let Err(error) = &answer {
            denials::log_call(&caller, method, metadata, Some(&request), error).await;
        }
        if let (Some(meter), Ok(answer)) = (meter, &mut answer) {
            quota::charge(meter, answer);
        }
        if let Some(subject) = subject {
            let outcome = answer.as_ref().map(|it| {
                (audit::outcome(method, it), metadata.origin_of(method, &request, Some(it)))
            });
            boxed(|| audit::log(&caller, method, (metadata, &request), subject, outcome)).await;
        }
        answer
    }
}

/// The memory that a request holds until it is answered. A large one is copied into an entry of the log.
fn memory_for(message_bytes: usize) -> usize {
    if message_bytes > SMALL_BYTES { 2 * message_bytes } else { 0 }
}

async fn carry_out(
    face: &Arc<EtcdService>,
    method: Method,
    metadata: &Metadata,
    message: Bytes,
) -> Result<Payload, Error> {
    if method.is_logged() && message.len() > face.config.request_bytes_max {
        return Err(Error::RequestTooLarge);
    }
    if method.open_to() != OpenTo::All {
        boxed(|| admit(face, method)).await?;
    }
    let permit = match face.enter(method, metadata, message.len()) {
        Some(entering) => Some(entering.await),
        None => None,
    };
    let answer = match method {
        Method::Range | Method::RangeStream => {
            return face.range(message, method == Method::RangeStream, metadata, permit).await;
        }
        Method::Put => unary(message, |request| face.put(request)).await.map(Payload::unary),
        Method::DeleteRange => {
            boxed(|| unary(message, |request| face.delete_range(request))).await.map(Payload::unary)
        }
        Method::Txn => {
            boxed(|| unary(message, |request| face.txn(request))).await.map(Payload::unary)
        }
        _ => boxed(|| carry_out_rare(face, method, message)).await,
    };
    fairness::finish(permit, answer.as_ref().err());
    answer
}

/// Carries out a call that may need a Redis password.
async fn carry_out_guarded(
    face: &Arc<EtcdService>,
    method: Method,
    metadata: &Metadata,
    message: Bytes,
) -> Result<Payload, Error> {
    let face = face.admit_to_redis_data(method, metadata, &message).await?;
    carry_out(&face, method, metadata, message).await
}

/// Carries out what is called less often than reads and writes.
async fn carry_out_rare(
    face: &Arc<EtcdService>,
    method: Method,
    message: Bytes,
) -> Result<Payload, Error> {
    let framed = match method {
        Method::Snapshot => {
            wire::SnapshotRequest::decode(message)?;
            return Ok(Payload::stream(face.snapshot(Order::anonymous(BackupScope::Etcd)).await?));
        }
        Method::BackupSave => {
            let order = crate::snapshot::order(crate::proto::backup::SelectiveSaveRequest::decode(
                message,
            )?);
            return Ok(Payload::stream(face.snapshot(order).await?));
        }
        Method::Observe => {
            let messages = face.observe(v3electionpb::LeaderRequest::decode(message)?);
            return Ok(Payload::stream(messages));
        }
        Method::HealthWatch => {
            let messages = face.health_watch(health::HealthCheckRequest::decode(message)?);
            return Ok(Payload::stream(messages));
        }
        Method::HealthCheck => unary(message, |request| face.health_check(request)).await,
        Method::Compact => unary(message, |request| face.compact(request)).await,
        Method::LeaseGrant => unary(message, |request| face.lease_grant(request)).await,
        Method::LeaseRevoke => unary(message, |request| face.lease_revoke(request)).await,
        Method::LeaseTimeToLive => unary(message, |request| face.lease_time_to_live(request)).await,
        Method::LeaseLeases => unary(message, |request| face.lease_leases(request)).await,
        Method::Range | Method::RangeStream | Method::Put | Method::DeleteRange | Method::Txn => {
            unreachable!("{method:?} is called often")
        }
        Method::Watch | Method::LeaseKeepAlive => {
            unreachable!("in {method:?} both sides say as much as they like")
        }
        Method::AuthEnable => unary(message, |request| face.auth_enable(request)).await,
        Method::AuthDisable => unary(message, |request| face.auth_disable(request)).await,
        Method::AuthStatus => unary(message, |request| face.auth_status(request)).await,
        Method::Authenticate => unary(message, |request| face.authenticate(request)).await,
        Method::UserAdd => unary(message, |request| face.user_add(request)).await,
        Method::UserGet => unary(message, |request| face.user_get(request)).await,
        Method::UserList => unary(message, |request| face.user_list(request)).await,
        Method::UserDelete => unary(message, |request| face.user_delete(request)).await,
        Method::UserChangePassword => {
            unary(message, |request| face.user_change_password(request)).await
        }
        Method::UserGrantRole => unary(message, |request| face.user_grant_role(request)).await,
        Method::UserRevokeRole => unary(message, |request| face.user_revoke_role(request)).await,
        Method::RoleAdd => unary(message, |request| face.role_add(request)).await,
        Method::RoleGet => unary(message, |request| face.role_get(request)).await,
        Method::RoleList => unary(message, |request| face.role_list(request)).await,
        Method::RoleDelete => unary(message, |request| face.role_delete(request)).await,
        Method::RoleGrantPermission => {
            unary(message, |request| face.role_grant_permission(request)).await
        }
        Method::RoleRevokePermission => {
            unary(message, |request| face.role_revoke_permission(request)).await
        }
        Method::MemberAdd => unary(message, |request| face.member_add(request)).await,
        Method::MemberRemove => unary(message, |request| face.member_remove(request)).await,
        Method::MemberUpdate => unary(message, |request| face.member_update(request)).await,
        Method::MemberList => unary(message, |request| face.member_list(request)).await,
        Method::MemberPromote => unary(message, |request| face.member_promote(request)).await,
        Method::Alarm => unary(message, |request| face.alarm(request)).await,
        Method::Status => unary(message, |request| face.maintenance_status(request)).await,
        Method::Defragment => unary(message, |request| face.defragment(request)).await,
        Method::Hash => unary(message, |request| face.hash(request)).await,
        Method::HashKv => unary(message, |request| face.hash_kv(request)).await,
        Method::MoveLeader => unary(message, |request| face.move_leader(request)).await,
        Method::Lock => unary(message, |request| face.lock(request)).await.map_err(Error::relayed),
        Method::Unlock => {
            unary(message, |request| face.unlock(request)).await.map_err(Error::relayed)
        }
        Method::Campaign => {
            unary(message, |request| face.campaign(request)).await.map_err(Error::relayed)
        }
        Method::Proclaim => {
            unary(message, |request| face.proclaim(request)).await.map_err(Error::relayed)
        }
        Method::Leader => {
            unary(message, |request| face.leader(request)).await.map_err(Error::relayed)
        }
        Method::Resign => {
            unary(message, |request| face.resign(request)).await.map_err(Error::relayed)
        }
        Method::Downgrade => unary(message, |request| face.downgrade(request)).await,
        Method::Admin(command) => {
            let (endpoints, redis_user) = (&face.admin, face.redis_user.as_deref());
            let call = CommandCall { command, message, endpoints, node: &face.node, redis_user };
            frame_encoded(&execute(&call, &face.leading_node, face.auth_barrier.as_ref()).await?)
        }
    };
    Ok(Payload::unary(framed?))
}

/// Refuses a user that may not call a method. A node that can't read its users answers `Status` without this check: operators
/// call it to see what is wrong.
async fn admit(face: &EtcdService, method: Method) -> Result<(), Error> {
    match face.admit(method.open_to()).await {
        Err(Error::Store(StoreError::Storage(_)) | Error::Node(NodeError::NoLeader))
            if method == Method::Status =>
        {
            Ok(())
        }
        admitted => admitted,
    }
}

/// Decodes the request, has it answered, and encodes the answer.
async fn unary<Q, A, F>(message: Bytes, answer: impl FnOnce(Q) -> F) -> Result<Bytes, Error>
where
    Q: Message + Default,
    A: Message,
    F: Future<Output = Result<A, Error>>,
{
    let answering = answer(Q::decode(message)?);
    frame(&answering.await?)
}

/// A message with what stands before it.
pub(crate) fn frame(message: &impl Message) -> Result<Bytes, Error> {
    let bytes = message.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX_BYTES + bytes);
    put_prefix(bytes, &mut framed)?;
    message.encode_raw(&mut framed);
    Ok(framed.into())
}

/// As [`frame`], for a message that is already encoded.
fn frame_encoded(message: &[u8]) -> Result<Bytes, Error> {
    let mut framed = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    put_prefix(message.len(), &mut framed)?;
    framed.extend_from_slice(message);
    Ok(framed.freeze())
}

/// Puts what stands before a message of so many bytes.
pub(crate) fn put_prefix(bytes: usize, buffer: &mut impl BufMut) -> Result<(), Error> {
    let length = u32::try_from(bytes).map_err(|_| Error::AnswerTooLarge { bytes })?;
    buffer.put_u8(0);
    buffer.put_u32(length);
    Ok(())
}

/// The response that carries the answer to a call.
pub(crate) fn answered(payload: Payload) -> Response<Payload> {
    let mut response = Response::new(payload);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// The response to a call that has failed before its first message.
pub(crate) fn refusal(error: Error) -> Response<Payload> {
    let mut response = answered(Payload::default());
    if matches!(error, Error::UnknownEncoding) {
        let accepted = HeaderValue::from_static(compression::ACCEPTED);
        response.headers_mut().insert("grpc-accept-encoding", accepted);
    }
    response.headers_mut().extend(trailers(&Status::from(error)));
    response
}

/// Reads the one message of a unary call, up to the end of what the client sends.
///
/// A large message does not wait for memory: the windows of HTTP/2 would let it arrive meanwhile, and then block other calls.
async fn read_message<B>(
    body: B,
    encoding: Encoding,
    request_bytes_max: usize,
    mut reservation: Option<&mut Reservation>,
) -> Result<Bytes, Error>
where
    B: Body<Data = Bytes>,
{
    let bytes_max = request_bytes_max + MESSAGE_OVERHEAD_BYTES;
    let mut body = pin!(body);
    let mut whole = Bytes::new();
    loop {
        let piece = match reservation.as_deref().filter(|it| it.bytes() > SMALL_BYTES) {
            Some(large) => Box::pin(large.unless_stalled(next_piece(body.as_mut()))).await?,
            None => next_piece(body.as_mut()).await,
        };
        let Some(piece) = piece? else { break };
        if piece.is_empty() {
            continue;
        }
        whole = if whole.is_empty() { piece } else { join(whole, piece, bytes_max) };
        if let Some(bytes) = message_bytes(&whole)?
            && bytes > bytes_max
        {
            return Err(Error::MessageTooLarge { bytes, bytes_max });
        }
        if whole.len() > PREFIX_BYTES + bytes_max {
            return Err(Error::Framing("there is more than one"));
        }
        if body.is_end_stream() {
            break;
        }
        if let Some(reservation) = &mut reservation {
            reservation.grow_to(message_bytes(&whole)?.map_or(0, memory_for).max(whole.len()))?;
        }
    }
    let bytes = message_bytes(&whole)?.ok_or(Error::Framing("there is none"))?;
    let message = match whole.len().cmp(&(PREFIX_BYTES + bytes)) {
        std::cmp::Ordering::Less => Err(Error::Framing("it is cut short")),
        std::cmp::Ordering::Equal => unframed(whole, encoding, bytes_max),
        std::cmp::Ordering::Greater => Err(Error::Framing("there is more than one")),
    }?;
    if let Some(reservation) = reservation {
        reservation.grow_to(memory_for(message.len()))?;
        reservation.shrink_to(memory_for(message.len()));
    }
    Ok(message)
}

/// Takes the prefix off a message, and decompresses it if necessary.
pub(crate) fn unframed(
    mut whole: Bytes,
    encoding: Encoding,
    bytes_max: usize,
) -> Result<Bytes, Error> {
    let is_compressed = whole.first() == Some(&COMPRESSED);
    whole.advance(PREFIX_BYTES);
    if is_compressed { encoding.decompress(&whole, bytes_max) } else { Ok(whole) }
}

/// How long the message is, once enough has arrived to know.
pub(crate) fn message_bytes(whole: &[u8]) -> Result<Option<usize>, Error> {
    match whole {
        [flags, ..] if *flags > COMPRESSED => Err(Error::Framing("its first byte must be 0 or 1")),
        [_, a, b, c, d, ..] => Ok(Some(u32::from_be_bytes([*a, *b, *c, *d]) as usize)),
        _ => Ok(None),
    }
}

/// Puts a piece behind what has arrived, with room for the rest so that each byte is copied once.
fn join(whole: Bytes, piece: Bytes, bytes_max: usize) -> Bytes {
    let mut joined = whole.try_into_mut().unwrap_or_else(|shared| {
        let bytes = message_bytes(&shared).ok().flatten().unwrap_or(0).min(bytes_max);
        let room = (PREFIX_BYTES + bytes).max(shared.len() + piece.len());
        let mut joined = BytesMut::with_capacity(room);
        joined.extend_from_slice(&shared);
        joined
    });
    joined.extend_from_slice(&piece);
    joined.freeze()
}

/// The next piece of the body, or none at its end.
pub(crate) async fn next_piece<B: Body<Data = Bytes>>(
    body: Pin<&mut B>,
) -> Result<Option<Bytes>, Error> {
    quorate_http::next_piece(body).await.map_err(|_| Error::Disconnected)
}

#[cfg(test)]
mod tests;
