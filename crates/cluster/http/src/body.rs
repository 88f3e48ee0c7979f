//! The bodies of requests and responses, for both versions of HTTP.

use std::fmt::Debug;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tonic::Status;

use crate::http2::{Closed, StreamBody};
use crate::status::trailers;

/// The body of a request.
#[derive(Debug)]
pub enum HttpBody {
    /// The body arrives over HTTP/1.1. The box keeps the futures of gRPC calls small.
    Http1(Box<Incoming>),
    /// The body arrives over HTTP/2.
    Http2(StreamBody),
}

/// The source of a response that is sent in pieces.
pub trait MessageStream: Debug + Send + Unpin + 'static {
    /// The next message or piece of one; none after the last. An error ends the stream.
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>>;
}

/// The stream of any API.
#[derive(Debug)]
pub struct BoxedStream(Box<dyn MessageStream>);

/// The body of a response, as the port takes it.
pub type ResponseBody = ResponseBodyOf<BoxedStream>;

/// The body of a response, with an API's own type of stream.
#[derive(Debug)]
pub enum ResponseBodyOf<S> {
    /// A body that is in memory.
    Whole {
        /// The bytes that are not sent yet.
        data: Bytes,
        /// Whether the trailers of a successful gRPC call follow.
        has_status: bool,
    },
    /// Messages as they come, and then gRPC's status.
    Stream {
        /// The connection takes a message when it has room, and the producer waits until then.
        messages: S,
        /// Whether the status is sent.
        is_over: bool,
    },
}

impl<S: MessageStream> Default for ResponseBodyOf<S> {
    fn default() -> Self {
        Self::plain(Bytes::new())
    }
}

impl<S: MessageStream> From<Bytes> for ResponseBodyOf<S> {
    fn from(data: Bytes) -> Self {
        Self::plain(data)
    }
}

impl<S: MessageStream> ResponseBodyOf<S> {
    /// Data without trailers.
    pub fn plain(data: impl Into<Bytes>) -> Self {
        Self::Whole { data: data.into(), has_status: false }
    }

    /// Messages with their prefixes, and then the status.
    pub fn stream(messages: impl Into<S>) -> Self {
        Self::Stream { messages: messages.into(), is_over: false }
    }

    /// One message with its prefix, and then the status OK.
    pub fn unary(framed: Bytes) -> Self {
        Self::Whole { data: framed, has_status: true }
    }

    /// The same body for the port. Only a stream needs an allocation.
    pub fn erase(self) -> ResponseBody {
        match self {
            Self::Whole { data, has_status } => ResponseBody::Whole { data, has_status },
            Self::Stream { messages, is_over } => {
                ResponseBody::Stream { messages: BoxedStream(Box::new(messages)), is_over }
            }
        }
    }
}

impl<S: MessageStream> Body for ResponseBodyOf<S> {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Self::Whole { data, .. } if !data.is_empty() => {
                Poll::Ready(Some(Ok(Frame::data(std::mem::take(data)))))
            }
            Self::Whole { has_status, .. } => {
                let success = || Ok(Frame::trailers(trailers(&Status::ok(""))));
                Poll::Ready(std::mem::take(has_status).then(success))
            }
            Self::Stream { is_over: true, .. } => Poll::Ready(None),
            Self::Stream { messages, is_over } => {
                let status = match ready!(messages.poll_message(context)) {
                    Some(Ok(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
                    Some(Err(status)) => status,
                    None => Status::ok(""),
                };
                *is_over = true;
                Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole { data, has_status } => data.is_empty() && !has_status,
            Self::Stream { is_over, .. } => *is_over,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole { data, has_status: false } => SizeHint::with_exact(data.len() as u64),
            // A known length becomes the header Content-Length, which only plain HTTP needs.
            Self::Whole { .. } | Self::Stream { .. } => SizeHint::default(),
        }
    }
}

impl MessageStream for BoxedStream {
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        self.0.poll_message(context)
    }
}

impl Body for HttpBody {
    type Data = Bytes;
    type Error = Closed;

    #[inline]
    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Closed>>> {
        match self.get_mut() {
            HttpBody::Http1(body) => Pin::new(body).poll_frame(context).map_err(|_| Closed),
            HttpBody::Http2(body) => Pin::new(body).poll_frame(context),
        }
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        match self {
            HttpBody::Http1(body) => body.is_end_stream(),
            HttpBody::Http2(body) => body.is_end_stream(),
        }
    }
}

/// The next piece of the body, or none at its end. Fails if the client has left.
pub async fn next_piece<B>(mut body: Pin<&mut B>) -> Result<Option<Bytes>, Closed>
where
    B: Body<Data = Bytes>,
{
    loop {
        match std::future::poll_fn(|context| body.as_mut().poll_frame(context)).await {
            None => return Ok(None),
            // Trailers of a request say nothing that a unary call needs.
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => return Ok(Some(data)),
                Err(_) => continue,
            },
            Some(Err(_)) => return Err(Closed),
        }
    }
}
