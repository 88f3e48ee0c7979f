//! One request on a connection of its own, for commands and tests.

use std::error::Error;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Request;
use http::header::{CONNECTION, HOST};
use quorate_tls::Dialer;
use tokio::time::timeout;

use crate::{Connection, SendError};

/// Sends text to a server, and reads text.
#[derive(Clone, Copy, Debug)]
pub struct TextClient<'a> {
    /// `HOST:PORT`
    pub address: &'a str,
    /// With a dialer, the connection has TLS.
    pub dialer: Option<&'a Dialer>,
    /// The time for a whole call.
    pub within: Duration,
    /// A longer body is cut off.
    pub body_bytes_max: usize,
}

/// The status and the body of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The status code, such as 200.
    pub status: u16,
    /// Bytes that are not UTF-8 are replaced.
    pub body: String,
}

impl<'a> TextClient<'a> {
    /// Sends one request. An answer that is late, incomplete or not HTTP is an error.
    pub fn call(self, method: &str, path: &str, body: &str) -> BoxFuture<'a, io::Result<Answer>> {
        let head = Request::builder().method(method).uri(path);
        let head = head.header(HOST, self.address).header(CONNECTION, "close");
        let request = head.body(Bytes::from(body.to_owned())).map_err(io::Error::other);
        Box::pin(async move {
            match timeout(self.within, self.exchange(request?)).await {
                Ok(Err(error)) if error.kind() == io::ErrorKind::TimedOut => Err(silence()),
                Ok(outcome) => outcome,
                Err(_) => Err(silence()),
            }
        })
    }

    async fn exchange(self, request: Request<Bytes>) -> io::Result<Answer> {
        let mut connection = Connection::open(self.address, self.dialer, self.within).await?;
        let head = connection.send(request).await.map_err(|error| in_words(&error))?;
        let mut body = connection.read_body(self.body_bytes_max).await?;
        body.truncate(self.body_bytes_max);
        Ok(Answer { status: head.status.as_u16(), body: String::from_utf8_lossy(&body).into() })
    }
}

fn silence() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "it does not answer")
}

/// hyper's own text would hide the cause, such as a refused certificate, behind "connection error".
fn in_words(error: &SendError) -> io::Error {
    if error.cause.is_parse() {
        return io::Error::new(io::ErrorKind::InvalidData, "its answer is not HTTP");
    }
    io::Error::other(error.cause.source().unwrap_or(&error.cause).to_string())
}
