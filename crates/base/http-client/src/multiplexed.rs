//! One HTTP/2 connection to a server, which carries many requests at a time.

use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use h2::client::{Builder, SendRequest};
use h2::{Ping, Reason, RecvStream};
use http::Request;
use http::response::Parts;
use quorate_tls::Dialer;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::connection::dial;

/// The unread bytes that one response may have. All responses together may have four times as many.
const WINDOW_BYTES: u32 = 1 << 20;
const HEAD_BYTES_MAX: u32 = 64 << 10;

/// An HTTP/2 connection. Dropping it closes the socket. Only [`Multiplexed::open`] has a time limit.
#[derive(Debug)]
pub struct Multiplexed {
    sender: SendRequest<Bytes>,
    /// The task that reads and writes the socket. Its errors reach the requests in flight.
    driver: JoinHandle<()>,
}

/// The unread body of a response. Dropping it cancels the request, and leaves the connection open.
#[derive(Debug)]
pub struct StreamedBody(RecvStream);

/// Why a request has got no response.
#[derive(Debug)]
pub struct StreamError {
    /// If this is false, the server has not begun the request, so it is safe to repeat.
    pub may_have_happened: bool,
    /// The reason.
    pub cause: io::Error,
}

impl Multiplexed {
    /// Connects to `HOST:PORT`, with TLS if there is a dialer, which must offer `h2`. It returns once the server has answered
    /// a ping, so no request goes to a server that is paused or full. TCP, TLS and the ping may each take the time `within`.
    pub fn open<'a>(
        address: &'a str,
        dialer: Option<&'a Dialer>,
        within: Duration,
    ) -> BoxFuture<'a, io::Result<Self>> {
        Box::pin(async move {
            let mut builder = Builder::new();
            builder.enable_push(false).max_header_list_size(HEAD_BYTES_MAX);
            builder.initial_window_size(WINDOW_BYTES);
            builder.initial_connection_window_size(4 * WINDOW_BYTES);
            // Responses cross the resets of cancelled requests, and must not end a connection that lasts for months.
            builder.max_local_error_reset_streams(None);
            let stream = dial(address, dialer, within).await?;
            let (sender, mut driver) = builder.handshake(stream).await.map_err(in_words)?;
            let mut pings = driver.ping_pong().expect("nothing else has taken the pings");
            let opened = Self { sender, driver: tokio::spawn(async { drop(driver.await) }) };
            timeout(within, pings.ping(Ping::opaque())).await?.map_err(|_| {
                io::Error::other("it has closed the connection, or does not speak HTTP/2")
            })?;
            Ok(opened)
        })
    }

    /// Whether the connection takes further requests.
    pub fn is_open(&self) -> bool {
        let polled = self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        !self.driver.is_finished() && !matches!(polled, Poll::Ready(Err(_)))
    }

    /// How many requests the server takes at a time. Further ones wait.
    pub fn streams_max(&self) -> usize {
        self.sender.current_max_send_streams()
    }

    /// Sends a request with an absolute URL. Dropping the future cancels the request.
    pub fn send(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<(Parts, StreamedBody), StreamError>> {
        Box::pin(async move {
            let unsent = |error| StreamError { may_have_happened: false, cause: in_words(error) };
            let (head, body) = request.into_parts();
            let mut sender = self.sender.clone().ready().await.map_err(unsent)?;
            let (response, mut sending) = sender
                .send_request(Request::from_parts(head, ()), body.is_empty())
                .map_err(unsent)?;
            if !body.is_empty() {
                // If the stream has ended already, the response says why.
                let _ = sending.send_data(body, true);
            }
            let response = response.await.map_err(|error| StreamError {
                may_have_happened: error.reason() != Some(Reason::REFUSED_STREAM),
                cause: in_words(error),
            })?;
            let (head, body) = response.into_parts();
            Ok((head, StreamedBody(body)))
        })
    }
}

impl StreamedBody {
    /// The next piece, or none at the end. A body that is cut off is an error.
    pub fn next_piece(&mut self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        Box::pin(async move {
            let piece = self.0.data().await.transpose().map_err(in_words)?;
            let bytes = piece.as_ref().map_or(0, Bytes::len);
            self.0.flow_control().release_capacity(bytes).map_err(in_words)?;
            Ok(piece)
        })
    }
}

impl Drop for Multiplexed {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

fn in_words(error: h2::Error) -> io::Error {
    io::Error::other(error.to_string())
}
