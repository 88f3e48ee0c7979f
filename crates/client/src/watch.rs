//! Watches: changes of keys, from one node.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Streaming};

use crate::client::{BoxFuture, Client, Repeat};
use crate::error::ClientError;
use crate::proto::etcdserverpb::watch_client::WatchClient;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use crate::proto::mvccpb::Event;

/// Requests that wait to be sent.
const REQUESTS_MAX: usize = 16;

impl Client {
    /// Watches keys through one node, which must have a leader. The first answer says that the watch is created, or why not.
    ///
    /// When the stream breaks, watch again from the revision after the last one seen. The client then begins with another
    /// endpoint.
    pub fn watch(&self, request: WatchCreateRequest) -> BoxFuture<'_, Result<Watch, ClientError>> {
        Box::pin(async move {
            let first = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
            let begin = self.call(Repeat::Harmless, |connection| {
                let (requests, outgoing) = mpsc::channel(REQUESTS_MAX);
                let first = first.clone();
                async move {
                    // There is room for it, and its receiver is here.
                    let _ = requests.send(first).await;
                    let mut call = Request::new(ReceiverStream::new(outgoing));
                    call.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
                    let answers = WatchClient::new(connection).watch(call).await?;
                    Ok(answers.map(|answers| (requests, answers)))
                }
            });
            let (requests, answers) = begin.await.map_err(ClientError::of_a_question)?;
            let (client, index) = (self.clone(), self.preferred());
            Ok(Watch { requests, answers, endpoint: self.preferred_endpoint(), client, index })
        })
    }

    /// As [`Client::watch`], and waits until the node has created the watch.
    pub(crate) async fn created_watch(
        &self,
        request: WatchCreateRequest,
    ) -> Result<Watch, ClientError> {
        let mut watch = self.watch(request).await?;
        let endpoint = watch.endpoint.clone();
        match timeout(self.timeout(), watch.next()).await {
            Ok(Ok(Some(answer))) if !answer.canceled => Ok(watch),
            Ok(Ok(Some(answer))) if answer.cancel_reason.contains("PermissionDenied") => {
                let message = "etcdserver: permission denied".into();
                Err(ClientError::Refused { endpoint, code: tonic::Code::PermissionDenied, message })
            }
            Ok(Err(error)) => Err(error),
            Ok(Ok(_)) | Err(_) => {
                self.suspect(watch.index);
                Err(ClientError::NotServing { endpoint, message: "it created no watch".into() })
            }
        }
    }
}

/// A watch that one node serves. Drop it to end it.
pub struct Watch {
    requests: mpsc::Sender<WatchRequest>,
    answers: Streaming<WatchResponse>,
    endpoint: String,
    client: Client,
    /// The place of the endpoint among the client's.
    index: usize,
}

impl Watch {
    /// The next response; none when the node has ended the stream. If the node refuses the watch because the client's token is
    /// outdated, this is an error like a broken connection: the next watch has a new token.
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot be awaited")]
    pub fn next(&mut self) -> BoxFuture<'_, Result<Option<WatchResponse>, ClientError>> {
        Box::pin(async move {
            let next = self.answers.message().await;
            match &next {
                Ok(Some(answer))
                    if answer.canceled
                        && self.client.drop_outdated_token(&answer.cancel_reason) =>
                {
                    let (endpoint, message) = (self.endpoint.clone(), answer.cancel_reason.clone());
                    return Err(ClientError::NotServing { endpoint, message });
                }
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => self.client.turn_from(self.index),
            }
            next.map_err(|status| ClientError::from_status(&self.endpoint, &status).of_a_question())
        })
    }

    /// Adds another watch to the stream.
    pub(crate) async fn add(&self, request: WatchCreateRequest) {
        let request = RequestUnion::CreateRequest(request);
        // If the stream has ended, `next` says so.
        let _ = self.requests.send(WatchRequest { request_union: Some(request) }).await;
    }

    /// Asks up to which revision the watch is complete. The node answers with a response without events.
    pub fn ask_progress(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
            // If the stream has ended, `next` says so.
            let _ = self.requests.send(WatchRequest { request_union: Some(request) }).await;
        })
    }
}

/// A watch that notices a silent node, by asking for progress.
pub(crate) struct Probed {
    watch: Watch,
    interval: Duration,
    patience: Duration,
    /// When the last probe was sent.
    asked: Instant,
    is_answered: bool,
}

/// What a probed watch has received.
pub(crate) enum Heard {
    Events(Vec<Event>),
    /// The node has sent all events that it had when it got the probe that was sent at this time.
    Alive {
        asked: Instant,
    },
}

impl Probed {
    /// Probes once in each `interval`, and gives the node `patience` to answer.
    pub(crate) fn new(watch: Watch, interval: Duration, patience: Duration) -> Self {
        Probed { watch, interval, patience, asked: Instant::now(), is_answered: true }
    }

    /// None when the watch is broken, cancelled or silent.
    pub(crate) async fn next(&mut self) -> Option<Heard> {
        loop {
            // A steady stream of events must not put the probe off.
            if self.is_answered && self.asked.elapsed() >= self.interval {
                (self.asked, self.is_answered) = (Instant::now(), false);
                self.watch.ask_progress().await;
            }
            let wait = if self.is_answered { self.interval } else { self.patience };
            match timeout(wait.saturating_sub(self.asked.elapsed()), self.watch.next()).await {
                Ok(answer) => match answer.ok().flatten().filter(|answer| !answer.canceled)? {
                    answer if answer.created => {}
                    answer if !answer.events.is_empty() => {
                        return Some(Heard::Events(answer.events));
                    }
                    _ => {
                        self.is_answered = true;
                        return Some(Heard::Alive { asked: self.asked });
                    }
                },
                Err(_) if self.is_answered => {}
                Err(_) => {
                    self.watch.client.suspect(self.watch.index);
                    return None;
                }
            }
        }
    }
}
