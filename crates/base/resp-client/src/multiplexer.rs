//! A connection that many tasks share. A server replies in the order of the requests, so one queue pairs them.

use std::io;
use std::sync::{Arc, OnceLock};

use quorate_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;

use crate::decoder::{Resp3Value, RespDecoder};
use crate::{closed, no_resp};

/// A client may have dozens of idle connections to each node, so the buffers are small.
const BUFFER_BYTES: usize = 16 << 10;
/// With so many unwritten requests, further callers wait.
const QUEUED_MAX: usize = 64;
/// Dropping a value recurses to its depth.
const DEPTH_MAX: usize = 100;

/// A connection that pipelines the requests of many tasks. It never reconnects, and is closed when it is dropped.
pub struct RespMultiplexer {
    requests: mpsc::Sender<Request>,
    shared: Arc<Shared>,
    /// The task that reads and writes the socket.
    driver: AbortHandle,
}

/// An event on a connection that is no reply.
#[derive(Clone, Copy, Debug)]
pub enum RespNotice<'a> {
    /// The items of a push.
    Push(&'a [Resp3Value]),
    /// The connection has failed, or the server has closed it.
    Closed,
}

type Listener = Box<dyn Fn(RespNotice<'_>) + Send + Sync>;

#[derive(Default)]
struct Shared {
    listener: OnceLock<Listener>,
    failure: OnceLock<io::Error>,
}

struct Request {
    bytes: Vec<u8>,
    caller: Caller,
}

struct Caller {
    count: usize,
    replies: Vec<Resp3Value>,
    done: oneshot::Sender<Vec<Resp3Value>>,
}

/// The callers whose requests are written, or being written.
struct InFlight {
    oldest: Option<Caller>,
    others: mpsc::UnboundedReceiver<Caller>,
}

impl RespMultiplexer {
    /// Takes over a stream, in a task of the current runtime.
    pub fn new(stream: Stream) -> Self {
        let (requests, queue) = mpsc::channel(QUEUED_MAX);
        let shared = Arc::<Shared>::default();
        let driver = tokio::spawn(drive(stream, queue, shared.clone())).abort_handle();
        Self { requests, shared, driver }
    }

    /// Sets the only listener. It gets each notice before any caller gets a later reply or the failure, and must not block.
    pub fn listen(&self, listener: Listener) {
        assert!(self.shared.listener.set(listener).is_ok(), "a connection has one listener");
    }

    /// Whether all further requests fail.
    pub fn is_closed(&self) -> bool {
        self.shared.failure.get().is_some() || self.requests.is_closed()
    }

    /// Sends `count` encoded commands with no others between them, and returns as many replies. It has no timeout.
    ///
    /// If the future is dropped, either all of the commands are sent or none, and their replies are discarded.
    ///
    /// # Errors
    /// If the connection has ended. The commands may have happened.
    pub async fn exchange(&self, bytes: Vec<u8>, count: usize) -> io::Result<Vec<Resp3Value>> {
        assert!(count > 0, "a request has a command");
        let (done, replies) = oneshot::channel();
        let caller = Caller { count, replies: Vec::with_capacity(count), done };
        self.requests.send(Request { bytes, caller }).await.map_err(|_| self.failure())?;
        replies.await.map_err(|_| self.failure())
    }

    fn failure(&self) -> io::Error {
        let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
        self.shared.failure.get().map_or_else(closed, copy)
    }
}

impl Drop for RespMultiplexer {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Shared {
    fn notify(&self, notice: RespNotice<'_>) {
        if let Some(listener) = self.listener.get() {
            listener(notice);
        }
    }
}

impl InFlight {
    fn deliver(&mut self, reply: Resp3Value) -> io::Result<()> {
        // After a reply without a request, later replies might reach the wrong callers.
        let caller = self.oldest.take().or_else(|| self.others.try_recv().ok());
        let mut caller = caller.ok_or_else(no_resp)?;
        caller.replies.push(reply);
        if caller.replies.len() < caller.count {
            self.oldest = Some(caller);
        } else {
            // The caller may have given up.
            let _ = caller.done.send(caller.replies);
        }
        Ok(())
    }
}

/// Reads while it writes: a server may stop reading until its replies are taken. Callers learn of the end when this returns.
async fn drive(stream: Stream, mut queue: mpsc::Receiver<Request>, shared: Arc<Shared>) {
    let (input, output) = tokio::io::split(stream);
    let (written, others) = mpsc::unbounded_channel();
    let mut in_flight = InFlight { oldest: None, others };
    let ended = tokio::select! {
        // A server may refuse a request and close the connection before it has read all of the request.
        biased;
        ended = read_replies(input, &mut in_flight, &shared) => ended,
        ended = write_requests(output, &mut queue, &written) => ended,
    };
    shared.failure.get_or_init(|| ended.err().unwrap_or_else(closed));
    shared.notify(RespNotice::Closed);
}

async fn read_replies(
    mut input: ReadHalf<Stream>,
    in_flight: &mut InFlight,
    shared: &Shared,
) -> io::Result<()> {
    // A server that refuses a connection speaks first. Its error becomes the reply to the first request.
    in_flight.oldest = in_flight.others.recv().await;
    let (mut decoder, mut buffer) = (RespDecoder::new(DEPTH_MAX), Vec::with_capacity(BUFFER_BYTES));
    while input.read_buf(&mut buffer).await? > 0 {
        let mut rest = &buffer[..];
        while let Some(value) = decoder.decode(&mut rest)? {
            match value {
                Resp3Value::Push(items) => shared.notify(RespNotice::Push(&items)),
                reply => in_flight.deliver(reply)?,
            }
        }
        buffer.clear();
    }
    Ok(())
}

async fn write_requests(
    output: WriteHalf<Stream>,
    queue: &mut mpsc::Receiver<Request>,
    written: &mpsc::UnboundedSender<Caller>,
) -> io::Result<()> {
    let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
    while let Some(Request { bytes, caller }) = queue.recv().await {
        if !caller.done.is_closed() {
            written.send(caller).map_err(|_| closed())?;
            output.write_all(&bytes).await?;
        }
        if queue.is_empty() {
            output.flush().await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use tokio::net::{TcpListener, TcpStream};

    use super::Resp3Value::Integer;
    use super::*;

    async fn connect() -> (RespMultiplexer, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (RespMultiplexer::new(Stream::Plain(client)), listener.accept().await.unwrap().0)
    }

    async fn answer(server: &mut TcpStream, expected: &[u8], replies: &[u8]) {
        let mut request = vec![0; expected.len()];
        server.read_exact(&mut request).await.unwrap();
        assert!(request == expected);
        server.write_all(replies).await.unwrap();
    }

    #[tokio::test]
    async fn replies_reach_their_callers_and_notices_the_listener() {
        let (wire, mut server) = connect().await;
        let (notices, mut noticed) = mpsc::unbounded_channel();
        wire.listen(Box::new(move |notice| notices.send(format!("{notice:?}")).unwrap()));
        let (first, second, third, ()) = tokio::join!(
            wire.exchange(b"ab".into(), 2),
            wire.exchange(b"c".into(), 1),
            wire.exchange(b"de".into(), 2),
            async move { answer(&mut server, b"abcde", b":1\r\n>1\r\n:9\r\n:2\r\n:3\r\n:4\r\n").await },
        );
        assert_eq!(first.unwrap(), [Integer(1), Integer(2)]);
        assert_eq!(second.unwrap(), [Integer(3)]);
        assert_eq!(third.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(noticed.try_recv().unwrap(), "Push([Integer(9)])");
        assert_eq!(noticed.try_recv().unwrap(), "Closed");
        assert!(wire.is_closed() && wire.exchange(b"f".into(), 1).await.is_err());
    }

    #[tokio::test]
    async fn a_dropped_request_is_sent_whole_or_not_at_all() {
        let (wire, mut server) = connect().await;
        let mut context = Context::from_waker(Waker::noop());
        assert!(pin!(wire.exchange(b"unsent".into(), 1)).poll(&mut context).is_pending());
        let large = vec![b'a'; 32 << 20];
        tokio::select! {
            _ = wire.exchange(large.clone(), 1) => panic!("the request has no reply yet"),
            () = answer(&mut server, b"a", b"") => {}
        }
        let rest = [&large[1..], b"b"].concat();
        let (next, ()) = tokio::join!(
            wire.exchange(b"b".into(), 1),
            answer(&mut server, &rest, b":1\r\n:2\r\n")
        );
        assert_eq!(next.unwrap(), [Integer(2)]);
        drop(wire);
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_reply_arrives_while_its_request_is_unread() {
        let (wire, mut server) = connect().await;
        server.write_all(b":1\r\n").await.unwrap();
        tokio::task::yield_now().await;
        assert_eq!(wire.exchange(vec![0; 32 << 20], 1).await.unwrap(), [Integer(1)]);
    }

    #[tokio::test]
    async fn a_surplus_reply_or_another_protocol_ends_the_connection() {
        for replies in [&b":1\r\n:2\r\n"[..], b":1\r\nHTTP"] {
            let (wire, mut server) = connect().await;
            let (first, ()) =
                tokio::join!(wire.exchange(b"a".into(), 1), answer(&mut server, b"a", replies));
            assert_eq!(first.unwrap(), [Integer(1)]);
            assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
            let error = wire.exchange(b"b".into(), 1).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
    }
}
