//! What a stream shares with its call: the body of the request, and the waker that has the connection poll the call.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use quorate_core::lock;

/// The body of a request. Any task may read it.
#[derive(Debug)]
pub struct StreamBody {
    link: Arc<StreamLink>,
    is_over: bool,
}

/// The stream was closed before its request was read.
#[derive(Debug)]
pub struct Closed;

/// Links a stream with its call.
#[derive(Debug)]
pub(super) struct StreamLink {
    stream: u32,
    woken: Arc<Woken>,
    /// Whether the stream is listed to be polled.
    is_woken: AtomicBool,
    inbox: Mutex<Inbox>,
}

#[derive(Debug, Default)]
struct Inbox {
    unread: Vec<u8>,
    end: Option<Result<(), Closed>>,
    reader: Option<Waker>,
}

/// The streams of a connection that were woken, and the connection's task while it waits for one.
#[derive(Debug, Default)]
pub(super) struct Woken(Mutex<(Vec<u32>, Option<Waker>)>);

impl StreamLink {
    /// The link of a new stream, which the connection polls without being woken.
    pub(super) fn new(stream: u32, woken: Arc<Woken>) -> (Arc<Self>, StreamBody) {
        let is_woken = AtomicBool::new(true);
        let link = Arc::new(StreamLink { stream, woken, is_woken, inbox: Mutex::default() });
        (link.clone(), StreamBody { link, is_over: false })
    }

    /// Call this before the stream is polled: a wake from now on lists it again.
    pub(super) fn begin_poll(&self) {
        self.is_woken.swap(false, Ordering::AcqRel);
    }

    /// Passes bytes of the request to the call.
    pub(super) fn deliver(&self, data: &[u8], is_last: bool) {
        self.tell_reader(|inbox| {
            inbox.unread.extend_from_slice(data);
            inbox.end = is_last.then_some(Ok(()));
        });
    }

    /// Discards the rest of the request.
    pub(super) fn close(&self) {
        self.tell_reader(|inbox| (inbox.unread, inbox.end) = (Vec::new(), Some(Err(Closed))));
    }

    pub(super) fn unread_bytes(&self) -> usize {
        lock(&self.inbox).unread.len()
    }

    fn tell_reader(&self, change: impl FnOnce(&mut Inbox)) {
        let mut inbox = lock(&self.inbox);
        change(&mut inbox);
        let reader = inbox.reader.take();
        drop(inbox);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl Wake for StreamLink {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut woken = lock(&self.woken.0);
        woken.0.push(self.stream);
        let task = woken.1.take();
        drop(woken);
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl Woken {
    /// Moves the woken streams to the end of a list. The task is running, so it needs no wake until it waits again.
    pub(super) fn take(&self, streams: &mut Vec<u32>) {
        let mut woken = lock(&self.0);
        streams.append(&mut woken.0);
        woken.1 = None;
    }

    /// Is ready if a stream was woken.
    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let mut woken = lock(&self.0);
        if !woken.0.is_empty() {
            return Poll::Ready(());
        }
        woken.1 = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Body for StreamBody {
    type Data = Bytes;
    type Error = Closed;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Closed>>> {
        let StreamBody { link, is_over } = self.get_mut();
        let mut inbox = lock(&link.inbox);
        *is_over = matches!(inbox.end, Some(Ok(())));
        if !inbox.unread.is_empty() {
            let data = std::mem::take(&mut inbox.unread);
            drop(inbox);
            if !*is_over {
                // The connection then lets the client send more.
                link.wake_by_ref();
            }
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }
        match inbox.end {
            Some(Ok(())) => Poll::Ready(None),
            Some(Err(Closed)) => Poll::Ready(Some(Err(Closed))),
            None => {
                inbox.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.is_over
    }
}
