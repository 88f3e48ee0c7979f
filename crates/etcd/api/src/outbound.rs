//! The messages to a client in a stream. They are counted as they leave.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_access::logins::{NameWatch, has_passed, sleep_until};
use quorate_access::quotas::QuotaMeter;
use quorate_admin::metrics::grpc::OpenCall;
use quorate_core::UnixMillis;
use quorate_duties::BoxFuture;
use quorate_frontend::store_readers::ReaderTurns;
use quorate_http::MessageStream;
use quorate_kv::error::Error as StoreError;
use quorate_root::error::Error as NodeError;
use tokio::sync::mpsc::Receiver;
use tonic::{Code, Status};

use crate::error::Error;
use crate::grpc::PREFIX_BYTES;
use crate::method::Shape;

/// Messages with what stands before them, or pieces of one, as they come.
pub(crate) struct Outbound {
    messages: Receiver<Result<Bytes, Error>>,
    /// The call that they answer; none if it is not counted, or is over.
    call: Option<(OpenCall, Shape)>,
    /// What is still to come of what stands before the one message of a unary call.
    prefix_left: usize,
    /// When one of these ends, so does the call, with that error.
    ends: Vec<Pin<Box<dyn Future<Output = NodeError> + Send>>>,
    /// The expiry of the call's token. Messages that still wait then are not sent.
    expiry: Option<UnixMillis>,
    /// Ends with the call's login. Messages that still wait then are not sent either.
    login_end: Option<BoxFuture<'static, ()>>,
    /// Counts the messages for their user's quota.
    pub(crate) meter: Option<Arc<QuotaMeter>>,
    /// The turns of a long answer, for further work on its pieces.
    pub(crate) turns: Option<Arc<ReaderTurns>>,
}

impl fmt::Debug for Outbound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbound").field("call", &self.call).finish_non_exhaustive()
    }
}

impl From<Receiver<Result<Bytes, Error>>> for Outbound {
    fn from(messages: Receiver<Result<Bytes, Error>>) -> Self {
        Outbound {
            messages,
            call: None,
            prefix_left: PREFIX_BYTES,
            ends: Vec::new(),
            expiry: None,
            login_end: None,
            meter: None,
            turns: None,
        }
    }
}

impl Outbound {
    /// Counts the messages for this call's method. The call ends after the last one.
    pub(crate) fn answer(&mut self, call: OpenCall, shape: Shape) {
        self.call = Some((call, shape));
    }

    /// Ends the call with an error once `end` ends.
    pub(crate) fn end_when(
        &mut self,
        end: impl Future<Output = ()> + Send + 'static,
        error: NodeError,
    ) {
        self.ends.push(Box::pin(async {
            end.await;
            error
        }));
    }

    /// Ends the call when its token expires.
    pub(crate) fn expire_at(&mut self, expiry: UnixMillis) {
        self.expiry = Some(expiry);
        self.end_when(sleep_until(Some(expiry)), NodeError::Store(StoreError::InvalidAuthToken));
    }

    /// Ends the call when its user no longer takes its certificate or token.
    pub(crate) fn end_with_login(&mut self, watch: NameWatch) {
        self.login_end = Some(NameWatch::ended(Some(watch)));
    }

    pub(crate) async fn recv(&mut self) -> Option<Result<Bytes, Error>> {
        std::future::poll_fn(|context| self.poll_recv(context)).await
    }

    pub(crate) fn poll_recv(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Error>>> {
        if self.login_end.take_if(|end| end.as_mut().poll(context).is_ready()).is_some() {
            self.expiry = Some(UnixMillis(0));
            self.ends = vec![Box::pin(async { NodeError::Store(StoreError::PermissionDenied) })];
        }
        let mut polled = match self.expiry.is_some_and(has_passed) {
            true if self.ends.is_empty() => Poll::Ready(None),
            true => Poll::Pending,
            false => self.messages.poll_recv(context),
        };
        if polled.is_pending()
            && let Some(Poll::Ready(error)) =
                self.ends.iter_mut().map(|end| end.as_mut().poll(context)).find(Poll::is_ready)
        {
            self.ends.clear();
            self.messages.close();
            polled = Poll::Ready(Some(Err(error.into())));
        }
        match &polled {
            Poll::Ready(Some(Ok(framed))) => self.count(framed.len()),
            Poll::Ready(Some(Err(error))) => self.end(error.code()),
            Poll::Ready(None) => self.end(Code::Ok),
            Poll::Pending => {}
        }
        polled
    }

    fn count(&mut self, bytes: usize) {
        if let Some(meter) = &self.meter {
            meter.charge(0, bytes);
        }
        let Some((call, shape)) = &self.call else { return };
        match shape {
            // These are pieces of one message, whose length is known only after the last piece.
            Shape::Unary => {
                let prefix = self.prefix_left.min(bytes);
                self.prefix_left -= prefix;
                call.count_sent_piece(bytes - prefix);
            }
            Shape::ServerStream | Shape::BidiStream => {
                call.count_sent(bytes.saturating_sub(PREFIX_BYTES));
            }
        }
    }

    fn end(&mut self, code: Code) {
        if let Some((call, _)) = self.call.take() {
            call.end(code);
        }
    }
}

impl MessageStream for Outbound {
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        self.poll_recv(context).map_err(Status::from)
    }
}
