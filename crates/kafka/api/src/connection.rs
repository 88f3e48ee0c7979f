//! One connection from its first request to its last.
//!
//! Replies leave in the order of the requests, and each request sees the effects of those before it. Only Produce requests
//! overlap: each is handed to its partitions before the next one is read, so their records keep their order and share a sync.
//!
//! A window bounds what is in flight. A Produce request takes its size of it, and any other request takes all of it. So a client
//! that reads no replies holds one large reply at most.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_access::logins::sleep_until;
use quorate_duties::until;
use quorate_frontend::memory::Reservation;
use quorate_frontend::spans::{self, OpenSpan, Operation};
use quorate_kafka_wire::{ApiKey, REQUEST_BYTES_MAX, RequestHeader};
use quorate_tls::Stream;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, watch};
use tokio::time::sleep;

use crate::access::sasl;
use crate::apis::{self, Replying};
use crate::context::{Context, Reply, Session};
use crate::errors::Close;
use crate::frames::{self, Frames, SMALL_BYTES};
use crate::long_requests::{self, FieldStream};
use crate::throttle::WorkTimer;

/// How long requests in flight may take after the client has closed its side, or the node has begun to stop.
pub(crate) const LAST_REPLIES_WITHIN: Duration = Duration::from_secs(2);
/// The largest request without records. Decoding one takes several times its size.
const OTHER_BYTES_MAX: usize = 4 << 20;
/// The window, and the least that a request takes of it.
const WINDOW_BYTES: usize = 16 << 20;
const SHARE_BYTES_MIN: usize = WINDOW_BYTES / 128;

/// A request that was begun.
struct InFlight<'a> {
    reply: Replying,
    /// Whether the reply may tell about data, so that it needs the connection's access.
    needs_access: bool,
    /// When it began; none if it may wait for other clients.
    began: Option<Instant>,
    _share: SemaphorePermit<'a>,
    memory: Reservation,
}

/// Serves a client until it leaves or the node stops.
pub(crate) async fn serve(
    stream: Stream,
    session: Arc<Session>,
    mut stopped: watch::Receiver<()>,
) -> Result<(), Close> {
    let (reader, writer) = tokio::io::split(stream);
    let window = Semaphore::new(WINDOW_BYTES);
    let (begun, in_flight) = mpsc::unbounded_channel();
    let mut replies = std::pin::pin!(async {
        tokio::select! {
            biased;
            () = session.revoked() => Err(Close::Revoked),
            () = session.login_overdue() => Err(Close::NoLogin),
            outcome = write_replies(writer, &session, in_flight) => outcome,
        }
    });
    let outcome = tokio::select! {
        biased;
        outcome = &mut replies => return outcome,
        _ = stopped.changed() => Ok(()),
        outcome = read_requests(Frames::new(reader), &session, &window, begun) => outcome,
    };
    // The requests before a malformed one are answered too.
    tokio::select! {
        last = replies => outcome.and(last),
        () = sleep(LAST_REPLIES_WITHIN) => outcome,
    }
}

async fn read_requests<'a>(
    mut frames: Frames<ReadHalf<Stream>>,
    session: &Arc<Session>,
    window: &'a Semaphore,
    begun: mpsc::UnboundedSender<InFlight<'a>>,
) -> Result<(), Close> {
    while let Some(length) = frames.length().await? {
        let is_permitted = session.is_permitted();
        if length > if is_permitted { REQUEST_BYTES_MAX } else { SMALL_BYTES } {
            return Err(Close::TooLarge);
        }
        session.throttle.before_reading(length).await;
        let mut memory = session.service.request_memory.reservation();
        if long_requests::is_long(session, length) {
            let Ok(_share) = window.acquire_many(WINDOW_BYTES as u32).await else { break };
            let (fields, began) =
                (FieldStream::new(&mut frames, length, &mut memory), Some(Instant::now()));
            // The box keeps the state of this rare path out of each connection.
            let reply = Box::pin(long_requests::begin(session, fields)).await?;
            if begun.send(InFlight { reply, needs_access: true, began, _share, memory }).is_err() {
                break;
            }
            continue;
        }
        let frame = frames.body(length, &mut memory).await?;
        let is_produce = is_permitted && frame.starts_with(&ApiKey::Produce.code().to_be_bytes());
        let is_copy = is_permitted && frame.starts_with(&ApiKey::CopyRecords.code().to_be_bytes());
        if !is_produce && !is_copy && length > OTHER_BYTES_MAX {
            return Err(Close::TooLarge);
        }
        // Without memory, small requests are still served, but one at a time.
        let share = match is_produce && (length > SMALL_BYTES || memory.grow_to(length).is_ok()) {
            true => length.clamp(SHARE_BYTES_MIN, WINDOW_BYTES),
            false => WINDOW_BYTES,
        };
        let Ok(share) = window.acquire_many(share as u32).await else { break };
        if begun.send(begin(session, frame, share, memory).await?).is_err() {
            break;
        }
    }
    Ok(())
}

/// Checks a request's access, and begins it.
async fn begin<'a>(
    session: &Arc<Session>,
    frame: Bytes,
    _share: SemaphorePermit<'a>,
    memory: Reservation,
) -> Result<InFlight<'a>, Close> {
    if sasl::awaits_bare_token(session) {
        let reply = Box::pin(sasl::bare_token(session.clone(), frame));
        return Ok(InFlight { reply, needs_access: false, began: None, _share, memory });
    }
    let (header, body) = RequestHeader::decode(frame)?;
    let api = apis::find(&header)?;
    let needs_access =
        !matches!(api.key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
    if needs_access && let Err(close) = session.confirm().await {
        if !matches!(close, Close::NoLease) {
            session.log_denial(api.key.name(), "cluster");
        }
        return Err(close);
    }
    let mut cx = Context::new(session.clone(), header);
    memory.unless_stalled(cx.await_quota(api.key, body.len())).await??;
    let may_wait = matches!(api.key, ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup);
    let began = (!may_wait).then(Instant::now);
    let operation = || Operation { system: "kafka", service: "kafka", method: api.key.name() };
    let span = session.service.node.spans().and_then(|spans| spans.sample(None, operation));
    let timer = cx.timer.clone();
    let beginning = WorkTimer::count(timer.as_ref(), (api.begin)(cx, body));
    let reply = match span {
        None => beginning.await?,
        Some(span) => {
            let reply = spans::within(Some(span.context()), beginning).await?;
            Box::pin(reply_sampled(session.clone(), reply, span.may_wait(may_wait)))
        }
    };
    let reply = WorkTimer::count(timer.as_ref(), reply);
    Ok(InFlight { reply, needs_access, began, _share, memory })
}

/// Ends a request's span with its reply. A connection makes one reply at a time, so the errors meanwhile are this request's.
async fn reply_sampled(
    session: Arc<Session>,
    reply: Replying,
    span: OpenSpan,
) -> Result<Option<Reply>, Close> {
    session.take_error();
    let reply = spans::within(Some(span.context()), reply).await;
    span.end(session.take_error().or(reply.is_err().then_some("connection closed")));
    reply
}

async fn write_replies(
    mut writer: WriteHalf<Stream>,
    session: &Session,
    mut in_flight: mpsc::UnboundedReceiver<InFlight<'_>>,
) -> Result<(), Close> {
    let stats = &session.service.stats;
    loop {
        let next = match session.admission.expiry() {
            None => in_flight.recv().await,
            expiry => until(sleep_until(expiry), in_flight.recv()).await.ok_or(Close::Revoked)?,
        };
        let Some(mut request) = next else { break };
        let reply = request.reply.as_mut().await?;
        request.memory.shrink_to(0);
        stats.commands.fetch_add(1, Relaxed);
        if let Some(began) = request.began {
            stats.durations.add(began.elapsed());
        }
        // A request may have waited for longer than the node's lease on the users.
        if request.needs_access {
            session.confirm().await?;
        }
        if let Some(reply) = reply {
            frames::write(&mut writer, reply.frame, reply.memory).await?;
        }
        if sasl::has_failed(session) {
            return Err(Close::LoginFailed);
        }
    }
    Ok(())
}
