//! A blocking connection to a server that speaks RESP2, plain or in TLS.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::Credentials;
use quorate_quoting as quoting;
use quorate_redis::number::parse_integer;
use quorate_tls::{Dialer, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Runtime;

use crate::error::MigrateError;

const UNIX_SCHEME: &str = "unix://";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long the other side may neither send nor take a byte.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 64 << 10;
const LINE_BYTES_MAX: u64 = 64 << 10;
/// The longest string that Redis takes by default.
const STRING_BYTES_MAX: i64 = 512 << 20;
/// How deep arrays lie in each other in the replies that are asked for.
const DEPTH_MAX: usize = 4;

/// The words of a command.
pub(crate) type Words = Vec<Bytes>;

/// Where a server is, and how to log in.
#[derive(Clone)]
pub struct Server {
    pub(crate) address: String,
    user: Option<Credentials>,
    dialer: Option<Dialer>,
}

/// What a server sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    Text(Bytes),
    Error(String),
    Integer(i64),
    Array(Vec<Frame>),
    Null,
}

/// A connection that is logged in.
pub(crate) struct Link {
    pub(crate) input: BufReader<Socket>,
}

/// A stream whose reads and writes block, up to a timeout.
pub(crate) struct Socket {
    stream: Stream,
    runtime: Runtime,
    pub(crate) read_timeout: Duration,
}

impl Server {
    /// Fails if the address is neither `HOST:PORT` nor `unix://PATH`.
    pub fn new(
        address: String,
        user: Option<Credentials>,
        dialer: Option<Dialer>,
    ) -> Result<Server, MigrateError> {
        match address.rsplit_once(':') {
            Some((host, port)) if !host.contains('/') && port.parse::<u16>().is_ok() => {
                Ok(Server { address, user, dialer })
            }
            _ if address.starts_with(UNIX_SCHEME) => Ok(Server { address, user, dialer }),
            _ => Err(MigrateError::BadAddress),
        }
    }

    /// Connects and logs in.
    pub(crate) fn connect(&self) -> io::Result<Link> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let stream = within(&runtime, CONNECT_TIMEOUT, async {
            if let Some(path) = self.address.strip_prefix(UNIX_SCHEME) {
                // The system reads and writes both kinds of socket with the same calls.
                let socket = OwnedFd::from(UnixStream::connect(path).await?.into_std()?);
                return Ok(Stream::Plain(TcpStream::from_std(socket.into())?));
            }
            let tcp = TcpStream::connect(&self.address).await?;
            tcp.set_nodelay(true)?;
            let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
            match &self.dialer {
                Some(dialer) => dialer.connect(host, tcp).await,
                None => Ok(Stream::Plain(tcp)),
            }
        })?;
        let socket = Socket { stream, runtime, read_timeout: SILENCE_MAX };
        let mut link = Link { input: BufReader::with_capacity(BUFFER_BYTES, socket) };
        match &self.user {
            // Redis 5 knows no names.
            Some(user) if user.name == "default" => link.ask(&["AUTH", &user.password])?,
            Some(user) => link.ask(&["AUTH", &user.name, &user.password])?,
            None => link.ask(&["PING"])?,
        };
        Ok(link)
    }
}

impl Link {
    pub(crate) fn send(&mut self, requests: &[Words]) -> io::Result<()> {
        let mut bytes = Vec::new();
        for request in requests {
            write!(bytes, "*{}\r\n", request.len())?;
            for word in request {
                write!(bytes, "${}\r\n", word.len())?;
                bytes.extend_from_slice(word);
                bytes.extend_from_slice(b"\r\n");
            }
        }
        let Socket { stream, runtime, .. } = self.input.get_mut();
        for chunk in bytes.chunks(BUFFER_BYTES) {
            within(runtime, SILENCE_MAX, stream.write_all(chunk))?;
        }
        within(runtime, SILENCE_MAX, stream.flush())
    }

    /// The replies to requests that are sent together.
    pub(crate) fn ask_all(&mut self, requests: &[Words]) -> io::Result<Vec<Frame>> {
        self.send(requests)?;
        requests.iter().map(|_| read_frame(&mut self.input)).collect()
    }

    /// The reply to a request, unless it is an error.
    pub(crate) fn ask(&mut self, request: &[&str]) -> io::Result<Frame> {
        self.send(&[words(request)])?;
        match read_frame(&mut self.input)? {
            Frame::Error(text) => Err(io::Error::other(format!("it answers: {text}"))),
            frame => Ok(frame),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        within(&self.runtime, self.read_timeout, self.stream.read(bytes))
    }
}

impl Frame {
    /// An integer, or a text that is one.
    pub(crate) fn integer(&self) -> Option<i64> {
        match self {
            Frame::Integer(number) => Some(*number),
            Frame::Text(text) => parse_integer(text),
            _ => None,
        }
    }

    /// The texts of an array that has nothing else.
    pub(crate) fn texts(self) -> Option<Words> {
        let Frame::Array(frames) = self else { return None };
        let text = |frame| if let Frame::Text(text) = frame { Some(text) } else { None };
        frames.into_iter().map(text).collect()
    }
}

pub(crate) fn words(texts: &[&str]) -> Words {
    texts.iter().map(|text| Bytes::copy_from_slice(text.as_bytes())).collect()
}

pub(crate) fn number(number: impl ToString) -> Bytes {
    number.to_string().into()
}

/// The next line that is not empty, without its end. A server sends empty ones while it prepares a snapshot.
pub(crate) fn read_line(input: &mut dyn BufRead) -> io::Result<Vec<u8>> {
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

pub(crate) fn read_frame(input: &mut dyn BufRead) -> io::Result<Frame> {
    read_nested(input, DEPTH_MAX)
}

fn read_nested(input: &mut dyn BufRead, depth_left: usize) -> io::Result<Frame> {
    let line = read_line(input)?;
    let (kind, rest) = line.split_first().ok_or_else(no_resp)?;
    Ok(match (kind, parse_integer(rest)) {
        (b'+', _) => Frame::Text(Bytes::copy_from_slice(rest)),
        (b'-', _) => Frame::Error(quoting::bytes(rest)),
        (b':', Some(number)) => Frame::Integer(number),
        (b'$' | b'*', Some(-1)) => Frame::Null,
        (b'$', Some(length @ 0..=STRING_BYTES_MAX)) => {
            let mut text = Vec::new();
            if input.take(length as u64 + 2).read_to_end(&mut text)? < length as usize + 2 {
                return Err(closed());
            }
            text.truncate(length as usize);
            Frame::Text(text.into())
        }
        (b'*', Some(count @ 0..)) if depth_left > 0 => {
            let frames = (0..count).map(|_| read_nested(input, depth_left - 1));
            Frame::Array(frames.collect::<io::Result<_>>()?)
        }
        _ => return Err(no_resp()),
    })
}

pub(crate) fn no_resp() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it does not answer as Redis does")
}

pub(crate) fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "it has closed the connection")
}

fn within<T>(
    runtime: &Runtime,
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    runtime.block_on(async { tokio::time::timeout(timeout, work).await? })
}
