//! The server's side of HTTP/2 (RFC 9113), made for many short calls on one connection.
//!
//! The naive version is a general library. It gives each request a task, a map of headers and a queue of frames, which
//! together cost more than the node's work on a read. Here one task serves a connection with all its calls, in turns:
//!
//! 1. It reads what the socket has, and takes the frames (`connection.rs`). Each request becomes one future.
//! 2. It polls the futures that are new or were woken (`stream.rs`). So the requests of a turn reach the node together.
//! 3. It puts the replies into one buffer (`output.rs`), and writes that with one system call.
//!
//! Only this file does I/O. Memory is bounded in both directions: a request's unread bytes by the windows of flow control, and
//! the bytes for a client that does not read by the buffer. A reset request is dropped immediately, so resets need no limit.
//!
//! *Omitted.* Priorities, which RFC 9113 deprecates; server push; the method `CONNECT`.

mod backlog;
mod body;
mod connection;
mod frame;
mod head;
mod hpack;
mod huffman;
mod output;
mod stream;

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::Response;
use quorate_frontend::fair::FairConnection;
use quorate_frontend::listener::KeepAlive;
use quorate_frontend::memory::{MemoryPool, StallTimer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, Sleep};

use crate::ResponseBody;
use backlog::GateBacklog;
pub(crate) use body::{Closed, StreamBody};
use connection::Http2Connection;
use frame::Violation;
pub use head::RequestHead;
pub use hpack::ResponseDecoder;

/// The size of the buffer for reading. It grows from the first to the second while reads fill it.
const INPUT_BYTES: std::ops::Range<usize> = 4 << 10..32 << 10;
/// How many bytes a turn reads before other tasks get the thread.
const TURN_BYTES: usize = 64 << 10;
/// The same for a connection with many calls, while calls that pass no gate have left the event loop with a backlog.
const THROTTLED_TURN_BYTES: usize = 1 << 10;
const MANY_CALLS: usize = 16;
/// How long a client may take to hang up after the last reply.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// The limits of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Http2Limits {
    /// How many requests may be in flight.
    pub(crate) streams_max: u32,
    /// When a silent client is sent a ping, and how long it may take to answer.
    pub(crate) keep_alive: Option<KeepAlive>,
}

/// The reply to a request.
#[derive(Debug)]
pub enum Http2Reply {
    /// A gRPC call is answered. All of these have the same headers.
    Call(ResponseBody),
    /// Any other response.
    Other(Box<Response<ResponseBody>>),
}

/// A request in flight. It is dropped if the client resets the request or leaves.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Http2Reply> + Send>>;

/// Begins to reply to a request.
pub(crate) type Http2Service =
    Box<dyn FnMut(&RequestHead<'_>, StreamBody) -> ResponseFuture + Send>;

/// Why a connection broke.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Violation(#[from] Violation),
    #[error("the client did not answer a ping in time")]
    Silent,
}

/// Serves a connection whose preface has been read, until the client leaves. Once `stop` ends, the client is told to send
/// no more requests, and the connection ends after the last reply.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    socket: S,
    limits: Http2Limits,
    replies: Arc<MemoryPool>,
    (service, at_gate): (Http2Service, Arc<FairConnection>),
    stop: impl Future<Output = ()>,
) -> Result<(), Broken> {
    let mut task = Task {
        socket,
        connection: Http2Connection::new(limits.streams_max, service),
        backlog: GateBacklog::new(at_gate),
        input: Vec::with_capacity(INPUT_BYTES.start),
        pinger: limits.keep_alive.map(Pinger::new),
        replies,
        stall_timer: StallTimer::default(),
    };
    let mut stop = pin!(Some(stop));
    loop {
        let turn = poll_fn(|context| {
            if stop.as_mut().as_pin_mut().is_some_and(|stop| stop.poll(context).is_ready()) {
                stop.set(None);
                task.connection.begin_to_close();
            }
            task.poll_turn(context)
        });
        // tokio's own budget would end a turn after 128 replies of the node.
        match tokio::task::coop::unconstrained(turn).await {
            Ok(Next::Again) => tokio::task::yield_now().await,
            Ok(Next::ClientLeft) => return Ok(()),
            Ok(Next::Close) => return Ok(task.close().await?),
            Err(Broken::Violation(violation)) => {
                task.connection.fail(&violation);
                // The client is told why if its socket has room. It is not waited for.
                let _ = poll_fn(|context| Poll::Ready(task.poll_write(context))).await;
                return Err(violation.into());
            }
            Err(broken) => return Err(broken),
        }
    }
}

/// A connection with its socket.
struct Task<S> {
    socket: S,
    connection: Http2Connection,
    backlog: GateBacklog,
    /// Between two reads, the beginning of a frame.
    input: Vec<u8>,
    pinger: Option<Pinger>,
    replies: Arc<MemoryPool>,
    /// Runs once a reply has had to wait for a window.
    stall_timer: StallTimer,
}

/// What follows a turn.
enum Next {
    /// There is work for another turn.
    Again,
    ClientLeft,
    /// The last reply is written.
    Close,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Task<S> {
    /// Runs one turn. It is pending if there is nothing left to do.
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Result<Next, Broken>> {
        let has_more_input = match self.poll_read(context)? {
            Poll::Ready(Next::Again) => true,
            Poll::Ready(end) => return Poll::Ready(Ok(end)),
            Poll::Pending => false,
        };
        if let Some(pinger) = &mut self.pinger
            && pinger.is_due(context)?
        {
            self.connection.ping();
        }
        self.connection.run();
        self.evict_stalled(context);
        let is_written = self.poll_write(context)?.is_ready();
        if is_written && self.connection.is_over() {
            return Poll::Ready(Ok(Next::Close));
        }
        if !(has_more_input && self.takes_input(context)) {
            ready!(self.connection.poll_work(context));
        }
        Poll::Ready(Ok(Next::Again))
    }

    /// Whether more may be read. A flood stays in its socket while enough of its calls wait at the gate.
    fn takes_input(&mut self, context: &mut Context<'_>) -> bool {
        self.connection.takes_input() && self.backlog.poll_pause(context).is_ready()
    }

    /// Resets the streams whose windows stay closed while memory is short. The other calls of the connection go on.
    fn evict_stalled(&mut self, context: &mut Context<'_>) {
        while (self.stall_timer.is_running() || self.connection.suspect_blocked())
            && self.stall_timer.poll(&self.replies, context).is_ready()
        {
            self.connection.reset_suspects();
        }
    }

    /// Ends the output, and discards the input until the client hangs up.
    ///
    /// A client sends window updates and pings while it reads. A closed socket would answer them with a TCP reset, which
    /// destroys the replies that the kernel has not sent yet.
    async fn close(&mut self) -> io::Result<()> {
        let closing = async {
            self.socket.shutdown().await?;
            // The replies are written, so it does not matter how the client leaves.
            let _ = tokio::io::copy(&mut self.socket, &mut tokio::io::sink()).await;
            Ok(())
        };
        tokio::time::timeout(CLOSE_WITHIN, closing).await.unwrap_or(Ok(()))
    }

    /// Reads and takes frames. It is pending if the socket has no more.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Result<Next, Broken>> {
        if self.backlog.poll_pause(context).is_pending() {
            // The answer to a ping may lie unread in the socket.
            self.pinger.iter_mut().for_each(Pinger::hear);
            return Poll::Ready(Ok(Next::Again));
        }
        self.backlog.end_pause();
        let mut total = 0;
        let is_throttled =
            self.connection.calls() >= MANY_CALLS && quorate_runtime::intake::is_backlogged();
        let bytes_max = if is_throttled { THROTTLED_TURN_BYTES } else { TURN_BYTES };
        while total < bytes_max && self.connection.takes_input() {
            let mut room = bytes::BufMut::limit(&mut self.input, bytes_max);
            let read = ready!(pin!(self.socket.read_buf(&mut room)).poll(context))?;
            if read == 0 {
                return Poll::Ready(Ok(Next::ClientLeft));
            }
            total += read;
            if let Some(pinger) = &mut self.pinger {
                pinger.hear();
            }
            if self.input.len() == self.input.capacity() && self.input.len() < INPUT_BYTES.end {
                self.input.reserve_exact(self.input.len());
            }
            let taken = self.connection.receive(&self.input)?;
            self.input.drain(..taken);
        }
        Poll::Ready(Ok(Next::Again))
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let output = &mut self.connection.output;
        while !output.unwritten().is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, output.unwritten()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => output.advance(written),
            }
        }
        Pin::new(&mut self.socket).poll_flush(context)
    }
}

/// Finds a client that is gone without a word. Any bytes from the client count as the answer to a ping.
struct Pinger {
    keep_alive: KeepAlive,
    heard_at: Instant,
    awaits_answer: bool,
    timer: Pin<Box<Sleep>>,
}

impl Pinger {
    fn new(keep_alive: KeepAlive) -> Self {
        let timer = Box::pin(tokio::time::sleep(keep_alive.interval));
        Pinger { keep_alive, heard_at: Instant::now(), awaits_answer: false, timer }
    }

    /// The client has sent something.
    fn hear(&mut self) {
        self.heard_at = Instant::now();
        // Otherwise the timer is left alone, and is set again when it fires.
        if std::mem::take(&mut self.awaits_answer) {
            self.timer.set(tokio::time::sleep(self.keep_alive.interval));
        }
    }

    /// Whether a ping is to be sent now.
    fn is_due(&mut self, context: &mut Context<'_>) -> Result<bool, Broken> {
        if self.timer.as_mut().poll(context).is_pending() {
            return Ok(false);
        }
        if self.awaits_answer {
            return Err(Broken::Silent);
        }
        let KeepAlive { interval, timeout } = self.keep_alive;
        let left = interval.checked_sub(self.heard_at.elapsed());
        self.awaits_answer = left.is_none();
        self.timer.set(tokio::time::sleep(left.unwrap_or(timeout)));
        // The next turn polls the new timer.
        context.waker().wake_by_ref();
        Ok(self.awaits_answer)
    }
}

#[cfg(test)]
mod tests;
