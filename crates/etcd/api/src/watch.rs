//! The Watch service: each call is a stream of requests to create and cancel watches, and of their events.
//!
//! All watches of the node are served on one thread ([`quorate_frontend::watch_server`]). A call is one task. It passes requests
//! on to that thread, and sends notices as fast as its client takes them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use hyper::body::Body;
use prost::Message;
use quorate_access::quotas::QuotaMeter;
use quorate_frontend::denials::log_denial;
use quorate_frontend::memory::{MEMORY_WITHIN, Reservation, SMALL_BYTES, guarded};
use quorate_frontend::tasks;
use quorate_frontend::watch_server::{Order, UNCOUNTED_NOTICE_BYTES};
use quorate_kv::auth::{Denial, Principal};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KEY_BYTES_MAX, Revision};
use quorate_kv::watch::{Notice, Refusal, StreamId, Watch};
use quorate_root::error::Error as NodeError;
use tokio::sync::mpsc::{Receiver, Sender, UnboundedReceiver, channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::convert;
use crate::denials;
use crate::error::Error;
use crate::face::{EtcdService, MESSAGE_OVERHEAD_BYTES};
use crate::grpc;
use crate::inbound::Inbound;
use crate::metadata::Metadata;
use crate::proto::etcdserverpb::{self as wire, watch_request::RequestUnion};
use crate::proto::mvccpb;

/// How many messages may wait for the connection.
const QUEUED_MAX: usize = 4;
/// The id in what concerns no watch, or all of them.
const NO_WATCH: i64 = -1;

impl EtcdService {
    /// Begins a call, and returns what its client is sent.
    pub(crate) fn watch<B>(
        self: &Arc<Self>,
        metadata: Metadata,
        inbound: Inbound<B>,
    ) -> Receiver<Result<Bytes, Error>>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
    {
        let (messages, sent) = channel(QUEUED_MAX);
        let (stream, notices) = self.watch_server.open();
        let window = Arc::new(Semaphore::new(SMALL_BYTES));
        let call =
            Call { face: self.clone(), metadata, stream, messages, window, term: 0, meter: None };
        tasks::spawn_unsupervised(call.run(inbound, notices));
        sent
    }
}

/// One call. Its stream ends with it.
struct Call {
    face: Arc<EtcdService>,
    /// Has the client's token. It is checked again for each watch, since it may expire while the call goes on.
    metadata: Metadata,
    stream: StreamId,
    messages: Sender<Result<Bytes, Error>>,
    /// Limits the bytes that the socket has not taken. So a paused client holds one large notice at most.
    window: Arc<Semaphore>,
    /// The term of the node when it was last asked.
    term: u64,
    /// Counts the call for its user's quota, from its first watch on.
    meter: Option<Arc<QuotaMeter>>,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.face.watch_server.order(Order::Close { stream: self.stream });
    }
}

/// Why a call ends.
enum End {
    /// Its client has gone.
    Gone,
    /// Something is wrong, which the client is told.
    Failed(Error),
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        End::Failed(error)
    }
}

impl Call {
    async fn run<B>(mut self, mut inbound: Inbound<B>, mut notices: UnboundedReceiver<Notice>)
    where
        B: Body<Data = Bytes> + Unpin,
    {
        if let Err(End::Failed(error)) = self.converse(&mut inbound, &mut notices).await {
            // If the client has gone, the answer is dropped.
            let _ = self.messages.send(Err(error)).await;
        }
    }

    async fn converse<B>(
        &mut self,
        inbound: &mut Inbound<B>,
        notices: &mut UnboundedReceiver<Notice>,
    ) -> Result<(), End>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let messages = self.messages.clone();
        let mut has_more = true;
        loop {
            tokio::select! {
                // What waits is written before more is asked for, so that a client that only asks is not heard.
                biased;
                () = messages.closed() => return Err(End::Gone),
                notice = notices.recv() => match notice {
                    Some(notice) => self.pass_on(notice).await?,
                    None => return Err(End::Failed(NodeError::Stopped.into())),
                },
                request = inbound.next(), if has_more => match request? {
                    Some(request) => self.take_all(request, inbound).await?,
                    None => has_more = false,
                },
            }
        }
    }

    /// Takes a request, and those that have arrived with it.
    async fn take_all<B>(&mut self, first: Bytes, inbound: &mut Inbound<B>) -> Result<(), Error>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        // One look at the store is new enough for all requests that were there before.
        let history = self.face.node.history(None).await?;
        self.term = history.term;
        let mut next = Some(first);
        while let Some(message) = next {
            let bytes = message.len();
            let request = wire::WatchRequest::decode(message).map_err(Error::from)?;
            let stream = self.stream;
            let order = match request.request_union {
                Some(RequestUnion::CreateRequest(create)) if create.start_revision < 0 => {
                    Order::Refuse {
                        stream,
                        why: Refusal::NegativeRevision,
                        history: history.clone(),
                    }
                }
                Some(RequestUnion::CreateRequest(create)) => {
                    let history = history.clone();
                    match self.face.principal_of(&self.metadata).await {
                        Ok(principal) => {
                            self.meter.get_or_insert_with(|| {
                                QuotaMeter::of_user(&self.face.quotas, principal.as_ref())
                            });
                            principal.iter().for_each(|it| self.metadata.note_user(&it.user));
                            let (id, watch) = (create.watch_id, watch(create, principal));
                            denials::log_watch(&watch, &history.auth, &self.metadata);
                            Order::Create { stream, id, watch, history }
                        }
                        // Refuse only the watch: then clients log in again. If the whole call ended, they would give up.
                        Err(Error::Store(StoreError::InvalidAuthToken)) => {
                            log_denial(
                                "etcd",
                                "",
                                &self.metadata.origin(),
                                "Watch",
                                &crate::audit::keys(&create.key, &create.range_end),
                            );
                            let why = Refusal::Denied(Denial::InvalidToken);
                            Order::Refuse { stream, why, history }
                        }
                        Err(error) => return Err(error),
                    }
                }
                Some(RequestUnion::CancelRequest(cancel)) => {
                    Order::Cancel { stream, id: cancel.watch_id }
                }
                Some(RequestUnion::ProgressRequest(_)) => {
                    Order::Inquire { stream, history: history.clone() }
                }
                // Of a later version; etcd passes over it.
                None => {
                    next = inbound.next_arrived()?;
                    continue;
                }
            };
            self.meter().inspect(|meter| meter.charge(1, bytes));
            self.face.watch_server.order(order);
            next = inbound.next_arrived()?;
        }
        Ok(())
    }

    fn meter(&self) -> Option<&QuotaMeter> {
        self.meter.as_deref().filter(|_| self.face.quotas.is_active())
    }

    /// Waits while the user is over its quota, and counts a notice. The watches fall behind, as those of a slow client do.
    async fn await_quota(&self, bytes: usize) -> Result<(), End> {
        let Some(meter) = self.meter() else { return Ok(()) };
        tokio::select! {
            () = meter.unmuted() => meter.charge(0, bytes),
            () = self.messages.closed() => return Err(End::Gone),
        }
        Ok(())
    }

    async fn pass_on(&self, notice: Notice) -> Result<(), End> {
        let bytes = notice.bytes();
        self.await_quota(bytes).await?;
        let memory = match bytes > UNCOUNTED_NOTICE_BYTES {
            true => Some(Arc::new(Box::pin(self.reserve(bytes)).await?)),
            false => None,
        };
        // etcd never cancels an open watch for its permissions, so some JSON clients ignore `canceled`. Patroni 3 would keep a
        // stale cache without noticing. An error that ends the stream makes such a client read again.
        let denied = match &notice {
            Notice::Denied { why, .. } if self.metadata.is_json => Some(*why),
            _ => None,
        };
        for response in self.responses(notice) {
            let mut framed = grpc::frame(&response)?;
            if let Some(memory) = &memory {
                framed = guarded(framed, Box::new(memory.clone()));
            }
            self.messages.send(Ok(framed)).await.map_err(|_| End::Gone)?;
        }
        self.face.watch_server.order(Order::Sent { stream: self.stream, bytes });
        match denied {
            Some(why) => Err(End::Failed(self.denial_error(why))),
            None => Ok(()),
        }
    }

    /// Waits until a notice may be encoded, for as long as the client stays. Its watches fall behind meanwhile.
    async fn reserve(&self, bytes: usize) -> Result<(OwnedSemaphorePermit, Reservation), End> {
        let replies = &self.face.admin.port.replies;
        // The gateway keeps the message beside its line in base64.
        let needed = if self.metadata.is_json { bytes / 2 * 5 } else { bytes }.min(replies.bytes());
        let reserving = async {
            let share = self.window.clone().acquire_many_owned(bytes.min(SMALL_BYTES) as u32).await;
            let mut memory = replies.reservation();
            while bytes.min(needed) > SMALL_BYTES
                && memory.wait_for(needed, MEMORY_WITHIN).await.is_err()
            {}
            memory.force(needed);
            Ok((share.map_err(|_| End::Gone)?, memory))
        };
        tokio::select! {
            biased;
            reserved = reserving => reserved,
            () = self.messages.closed() => Err(End::Gone),
        }
    }

    /// What the client is sent: one response, or more if the notice is too long for one and may be parted.
    fn responses(&self, notice: Notice) -> Vec<wire::WatchResponse> {
        // What there is to tell may come long after the client's last request, under another leader.
        let term = self.term.max(self.face.watch_server.watched().term.load(Relaxed));
        let response = |revision: Revision, watch_id| wire::WatchResponse {
            header: self.face.header(revision, term),
            watch_id,
            ..Default::default()
        };
        match notice {
            Notice::Created { watch, revision } => {
                vec![wire::WatchResponse { created: true, ..response(revision, watch) }]
            }
            Notice::Refused { why, revision } => vec![wire::WatchResponse {
                created: true,
                canceled: true,
                cancel_reason: self.reason(why),
                ..response(revision, NO_WATCH)
            }],
            Notice::Progress { watch, revision } => {
                vec![response(revision, watch.unwrap_or(NO_WATCH))]
            }
            Notice::Canceled { watch, compacted: None, revision } => {
                vec![wire::WatchResponse { canceled: true, ..response(revision, watch) }]
            }
            // etcd leaves the revision out of this one.
            Notice::Canceled { watch, compacted: Some(compacted), .. } => {
                vec![wire::WatchResponse {
                    canceled: true,
                    compact_revision: compacted.0,
                    ..response(Revision(0), watch)
                }]
            }
            Notice::Denied { watch, why, revision } => vec![wire::WatchResponse {
                canceled: true,
                cancel_reason: self.denial(why),
                ..response(revision, watch)
            }],
            Notice::Events { watch, events, revision, prev_kv, fragment } => {
                let events = events.iter().map(|event| convert::event(event, prev_kv)).collect();
                let whole = wire::WatchResponse { events, ..response(revision, watch) };
                let bytes_max = self.face.config.request_bytes_max + MESSAGE_OVERHEAD_BYTES;
                if fragment { part(whole, bytes_max) } else { vec![whole] }
            }
        }
    }

    fn reason(&self, why: Refusal) -> String {
        let reason = match why {
            Refusal::EmptyRange => "mvcc: watcher range is empty",
            Refusal::NegativeRevision => "etcdserver: mvcc: required revision has been compacted",
            Refusal::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
            Refusal::TooMany => "etcdserver: too many watches on one stream; open another",
            Refusal::Denied(why) => return self.denial(why),
        };
        reason.to_owned()
    }

    /// A denial as clients look for it: in the words in which etcd's server prints a gRPC error.
    fn denial(&self, why: Denial) -> String {
        let error = self.denial_error(why);
        format!("rpc error: code = {:?} desc = {error}", error.code())
    }

    fn denial_error(&self, why: Denial) -> Error {
        Error::from(match why {
            Denial::OldRevision => self.face.tokens.outdated(),
            why => why.into(),
        })
    }
}

/// Parts a response that is too long. All but the last say that more follows.
fn part(whole: wire::WatchResponse, bytes_max: usize) -> Vec<wire::WatchResponse> {
    if whole.encoded_len() < bytes_max || whole.events.len() < 2 {
        return vec![whole];
    }
    let mut parts: Vec<wire::WatchResponse> = Vec::new();
    let (mut bytes, mut events): (usize, Vec<mvccpb::Event>) = (0, Vec::new());
    let empty = wire::WatchResponse { events: Vec::new(), ..whole.clone() };
    for event in whole.events {
        let next = event.encoded_len() + 8;
        if bytes + next >= bytes_max && !events.is_empty() {
            let events = std::mem::take(&mut events);
            parts.push(wire::WatchResponse { events, fragment: true, ..empty.clone() });
            bytes = 0;
        }
        bytes += next;
        events.push(event);
    }
    parts.push(wire::WatchResponse { events, ..empty });
    parts
}

/// A watch as a client asks for it. An empty key stands for the first one, which is one zero byte.
fn watch(request: wire::WatchCreateRequest, principal: Option<Principal>) -> Watch {
    use wire::watch_create_request::FilterType;
    let filters = |kind: FilterType| request.filters.contains(&(kind as i32));
    let (no_put, no_delete) = (filters(FilterType::Noput), filters(FilterType::Nodelete));
    let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key };
    Watch {
        range: convert::key_range(bound(key), bound(request.range_end)),
        start: Revision(request.start_revision),
        no_put,
        no_delete,
        prev_kv: request.prev_kv,
        progress_notify: request.progress_notify,
        fragment: request.fragment,
        principal,
    }
}

/// Shortens a bound that is longer than any key, so that a watch does not keep it in memory. The range has the same keys.
fn bound(key: Bytes) -> Bytes {
    match key.get(..=KEY_BYTES_MAX) {
        Some(beginning) => Bytes::copy_from_slice(beginning),
        None => key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_that_is_longer_than_any_key_is_kept_only_in_part() {
        let longest = Bytes::from(vec![b'k'; KEY_BYTES_MAX]);
        assert_eq!(bound(longest.clone()), longest);
        let kept = bound(vec![b'k'; 3 * KEY_BYTES_MAX].into());
        assert!(kept.len() == KEY_BYTES_MAX + 1 && kept > longest, "{} bytes", kept.len());
    }

    fn event(value_bytes: usize) -> mvccpb::Event {
        let kv = mvccpb::KeyValue { value: vec![7; value_bytes].into(), ..Default::default() };
        mvccpb::Event { kv: Some(kv), ..Default::default() }
    }

    #[test]
    fn a_long_response_is_parted_and_all_parts_but_the_last_say_that_more_follows() {
        let events: Vec<_> = (0..10).map(|_| event(100)).collect();
        let whole = wire::WatchResponse { watch_id: 3, events, ..Default::default() };
        let parts = part(whole.clone(), 350);
        assert!(parts.len() > 2, "{}", parts.len());
        assert!(parts.iter().all(|part| part.encoded_len() < 350 && part.watch_id == 3));
        let follows: Vec<bool> = parts.iter().map(|part| part.fragment).collect();
        assert!(follows[..parts.len() - 1].iter().all(|follows| *follows));
        assert!(!follows[parts.len() - 1]);
        let events: usize = parts.iter().map(|part| part.events.len()).sum();
        assert_eq!(events, 10);
        assert_eq!(part(whole.clone(), 10_000), vec![whole]);
    }

    #[test]
    fn an_event_that_is_too_long_alone_is_sent_alone() {
        let events = vec![event(1), event(1000), event(1)];
        let parts = part(wire::WatchResponse { events, ..Default::default() }, 100);
        let sizes: Vec<usize> = parts.iter().map(|part| part.events.len()).collect();
        assert_eq!(sizes, [1, 1, 1]);
    }
}
