//! The client side of RESP, plain or in TLS.
//!
//! | file | what it holds | for |
//! |---|---|---|
//! | `framing.rs` | lines and commands | the load generator, which reads replies without allocating |
//! | `decoder.rs` | whole values, from bytes that arrive in pieces | both connections |
//! | this one | [`RespConnection`], which blocks and speaks RESP2 | migrations, which count the bytes of a replication stream |
//! | `multiplexer.rs` | [`RespMultiplexer`], which many tasks share | the Rust client |
//!
//! What must never live here: a retry, or the meaning of a command.
//!
//! Open first: `framing.rs`, `decoder.rs`, `multiplexer.rs`.

mod decoder;
mod framing;
mod multiplexer;

use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::time::Duration;

use bytes::Bytes;
use quorate_quoting as quoting;
use quorate_tls::{Dialer, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Runtime;

pub use decoder::{ErrorReply, Resp3Value, RespDecoder};
use framing::decimal;
pub use framing::{RespLine, put_command};
pub use multiplexer::{RespMultiplexer, RespNotice};

/// What the address of a Unix socket begins with.
pub const UNIX_SCHEME: &str = "unix://";
const BUFFER_BYTES: usize = 64 << 10;
const LINE_BYTES_MAX: u64 = 64 << 10;
/// How deep arrays lie in each other in the replies that are asked for.
const DEPTH_MAX: usize = 4;

/// The words of a command.
pub type Words = Vec<Bytes>;

/// A reply in RESP2, or a command that a primary sends to its replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RespValue {
    /// A simple string or a bulk string.
    Text(Bytes),
    /// An error reply, quoted for terminals.
    Error(String),
    /// An integer.
    Integer(i64),
    /// An array.
    Array(Vec<RespValue>),
    /// The null string or the null array.
    Null,
}

/// A blocking connection. It has a runtime of its own, so it must not be used within another.
pub struct RespConnection {
    /// The bytes from the server.
    pub input: BufReader<BlockingStream>,
}

/// A stream whose reads and writes block, up to a timeout.
pub struct BlockingStream {
    stream: Stream,
    runtime: Runtime,
    /// How long a read waits for its first byte.
    pub read_timeout: Duration,
    write_timeout: Duration,
}

impl RespConnection {
    /// Connects to `HOST:PORT` or `unix://PATH`. Later, a read or a write fails if it moves no byte for `silence_max`.
    pub fn open(
        address: &str,
        dialer: Option<&Dialer>,
        connect_timeout: Duration,
        silence_max: Duration,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let stream = within(&runtime, connect_timeout, async {
            if let Some(path) = address.strip_prefix(UNIX_SCHEME) {
                // The system reads and writes both kinds of socket with the same calls.
                let socket = OwnedFd::from(UnixStream::connect(path).await?.into_std()?);
                return Ok(Stream::Plain(TcpStream::from_std(socket.into())?));
            }
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            let host = address.rsplit_once(':').map_or("", |(host, _)| host);
            match dialer {
                Some(dialer) => dialer.connect(host, tcp).await,
                None => Ok(Stream::Plain(tcp)),
            }
        })?;
        let socket = BlockingStream {
            stream,
            runtime,
            read_timeout: silence_max,
            write_timeout: silence_max,
        };
        Ok(RespConnection { input: BufReader::with_capacity(BUFFER_BYTES, socket) })
    }

    /// Sends requests without reading their replies.
    pub fn send(&mut self, requests: &[Words]) -> io::Result<()> {
        let mut bytes = Vec::new();
        for request in requests {
            put_command(request, &mut bytes);
        }
        let BlockingStream { stream, runtime, write_timeout, .. } = self.input.get_mut();
        for chunk in bytes.chunks(BUFFER_BYTES) {
            within(runtime, *write_timeout, stream.write_all(chunk))?;
        }
        within(runtime, *write_timeout, stream.flush())
    }

    /// The replies to requests that are sent together.
    pub fn ask_all(&mut self, requests: &[Words]) -> io::Result<Vec<RespValue>> {
        self.send(requests)?;
        requests.iter().map(|_| read_frame(&mut self.input)).collect()
    }

    /// The reply to a request, unless it is an error.
    pub fn ask(&mut self, request: &[&str]) -> io::Result<RespValue> {
        self.send(&[words(request)])?;
        match read_frame(&mut self.input)? {
            RespValue::Error(text) => Err(io::Error::other(format!("it answers: {text}"))),
            frame => Ok(frame),
        }
    }
}

impl Read for BlockingStream {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        within(&self.runtime, self.read_timeout, self.stream.read(bytes))
    }
}

impl RespValue {
    /// An integer, or a text that is one.
    pub fn integer(&self) -> Option<i64> {
        match self {
            RespValue::Integer(number) => Some(*number),
            RespValue::Text(text) => decimal(text),
            _ => None,
        }
    }

    /// The texts of an array that has nothing else.
    pub fn texts(self) -> Option<Words> {
        let RespValue::Array(frames) = self else { return None };
        let text = |frame| if let RespValue::Text(text) = frame { Some(text) } else { None };
        frames.into_iter().map(text).collect()
    }
}

/// A command of these words.
pub fn words(texts: &[&str]) -> Words {
    texts.iter().map(|text| Bytes::copy_from_slice(text.as_bytes())).collect()
}

/// A number as a word of a command.
pub fn number(number: impl ToString) -> Bytes {
    number.to_string().into()
}

/// The next line that is not empty, without its end. A server sends empty ones while it prepares a snapshot.
pub fn read_line(input: &mut dyn BufRead) -> io::Result<Vec<u8>> {
    loop {
        let mut line = Vec::new();
        input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        match &line[..] {
            b"\n" => {}
            [text @ .., b'\r', b'\n'] => return Ok(text.to_vec()),
            _ if line.ends_with(b"\n") || line.len() as u64 == LINE_BYTES_MAX => {
                return Err(no_resp());
            }
            _ => return Err(closed()),
        }
    }
}

/// Reads one value, and consumes no byte beyond it.
pub fn read_frame(input: &mut dyn BufRead) -> io::Result<RespValue> {
    let mut decoder = RespDecoder::new(DEPTH_MAX);
    loop {
        let mut rest = match input.fill_buf() {
            Ok([]) => return Err(closed()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            filled => filled?,
        };
        let available = rest.len();
        let value = decoder.decode(&mut rest)?;
        let used = available - rest.len();
        input.consume(used);
        if let Some(value) = value {
            return in_resp2(value).ok_or_else(no_resp);
        }
    }
}

fn in_resp2(value: Resp3Value) -> Option<RespValue> {
    Some(match value {
        Resp3Value::Simple(text) | Resp3Value::Bulk(text) => RespValue::Text(text),
        Resp3Value::Error(error) => RespValue::Error(quoting::bytes(&error.0)),
        Resp3Value::Integer(number) => RespValue::Integer(number),
        Resp3Value::Null => RespValue::Null,
        Resp3Value::Array(items) => {
            RespValue::Array(items.into_iter().map(in_resp2).collect::<Option<_>>()?)
        }
        Resp3Value::Map(_) | Resp3Value::Push(_) | Resp3Value::Other => return None,
    })
}

/// The error for a malformed or unexpected reply.
pub fn no_resp() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it does not answer as Redis does")
}

/// The error for a connection that the server has closed.
pub fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "it has closed the connection")
}

fn within<T>(
    runtime: &Runtime,
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    runtime.block_on(async { tokio::time::timeout(timeout, work).await? })
}
