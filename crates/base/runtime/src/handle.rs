//! A handle with which any thread sends requests to the node, without locks.

use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use crate::trace::{self, SpanContext};

/// The node has stopped. What was asked *may have* happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the node has stopped")]
pub struct Stopped;

/// One question on its way to the event loop.
#[derive(Debug)]
pub struct Question<Q, A> {
    /// What is asked.
    pub request: Q,
    /// Where the answer goes. Its receiver may be gone: a client that left before it was answered.
    pub answer: oneshot::Sender<A>,
    /// The span of the task that asks, if its request is sampled.
    pub span: Option<SpanContext>,
}

/// Asks the node that an event loop drives. Cheap to clone.
#[derive(Debug)]
pub struct Handle<Q, A> {
    inbox: mpsc::UnboundedSender<Question<Q, A>>,
}

impl<Q, A> Clone for Handle<Q, A> {
    fn clone(&self) -> Self {
        Handle { inbox: self.inbox.clone() }
    }
}

impl<Q, A> Handle<Q, A> {
    /// A handle, and the inbox that its questions arrive in.
    pub fn channel() -> (Self, mpsc::UnboundedReceiver<Question<Q, A>>) {
        let (inbox, questions) = mpsc::unbounded_channel();
        (Handle { inbox }, questions)
    }

    /// Asks, and waits for the answer. How long that may take is the protocol's to bound.
    pub async fn ask(&self, request: Q) -> Result<A, Stopped> {
        self.post(request).await
    }

    /// Asks now; the answer may be waited for later.
    pub fn post(&self, request: Q) -> impl Future<Output = Result<A, Stopped>> + use<Q, A> {
        let answered = self.send(request);
        async { answered.await.map_err(|_| Stopped) }
    }

    /// Asks now, and returns the channel of the answer. The channel closes if the node stops.
    pub fn send(&self, request: Q) -> oneshot::Receiver<A> {
        let (answer, answered) = oneshot::channel();
        crate::intake::count_request();
        // If the inbox is gone, the question is, and with it the other end of the answer.
        let _ = self.inbox.send(Question { request, answer, span: trace::current() });
        answered
    }
}
