//! Connections from peers, on which messages arrive.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use quorate_core::{NodeId, Protocol};
use quorate_tls::{Accepted, Certificate, LogThrottle, Refusal, Standing, Stream, looks_like_tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::Sender;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Duration, timeout};
use tracing::{debug, info, warn};

use super::PeerEvent;
use super::answering::{Answerer, CallQueue};
use super::frame::{self, Kind};
use super::hello::Hello;
use super::port::{Inbox, PeerPort};
use super::probes::{KEEP_OPEN, KEPT_FOR};
use super::screen::Badge;
use super::unidentified::{Place, Unidentified};
use crate::Identity;
use crate::codec::Codec;
use crate::handle::Handle;
use crate::metrics::Metrics;

/// How long a connection may take to say who it is.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the answer to an enquiry may take; the caller has given up by then.
pub(super) const ENQUIRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The most connections from peers for each event loop. There must be a limit, because any process that knows the cluster's id
/// may connect. It is far above the number of members that a cluster can have.
pub(crate) const CALLS_MAX: usize = 256;

/// A permit for each connection that waits for a further [probe](super::probes). Beyond them, none is kept.
static KEPT_CONNECTIONS: Semaphore = Semaphore::const_new(2 * CALLS_MAX);

/// The start of the only HTTP request that a peer port takes. It is passed on as an enquiry with these bytes, and the answer is
/// sent without a frame. No frame begins so, and no protocol buffer.
pub const GET_MEMBERS: &[u8] = b"GET /members";

/// The messages for a mismatch: one side of the connection uses TLS, and the other does not.
const SPEAKS_TLS: &str = "it speaks TLS and this port does not; write http:// where this node is named as a peer, or give \
                          this node --peer-cert-file, --peer-key-file and https:// in --listen-peer-urls";
const SPEAKS_NO_TLS: &str = "it does not speak TLS and this port does; write https:// where this node is named as a peer, \
                             and give the one that calls --peer-cert-file and --peer-key-file";

/// Accepts connections until the event loop is gone.
pub(crate) struct Acceptor<M> {
    pub(crate) port: PeerPort<M>,
    /// Of the loop that is served.
    pub(crate) events: Sender<PeerEvent<M>>,
    pub(crate) metrics: Arc<Metrics>,
    /// Answers enquiries and calls, and has the [level](crate::Roster::level) that peers must know.
    pub(crate) answerer: Answerer,
    /// Who says whether a certificate is that of the peer that shows it.
    pub(crate) callers: Handle<Caller, Result<(), String>>,
    pub(crate) loop_starts_within: Duration,
    pub(crate) log_throttle: Arc<LogThrottle>,
}

impl<M> Clone for Acceptor<M> {
    fn clone(&self) -> Self {
        Acceptor {
            port: self.port.clone(),
            events: self.events.clone(),
            metrics: self.metrics.clone(),
            answerer: self.answerer.clone(),
            callers: self.callers.clone(),
            loop_starts_within: self.loop_starts_within,
            log_throttle: self.log_throttle.clone(),
        }
    }
}

/// A process that says that it is a peer, and has shown a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Who it says it is.
    pub node: NodeId,
    /// What it has shown.
    pub certificate: Certificate,
}

/// Where a node listens for its peers.
#[derive(Debug)]
pub struct PeerListener {
    pub(super) listener: TcpListener,
    pub(super) tls: Option<quorate_tls::Acceptor>,
}

impl PeerListener {
    /// One whose peers speak TLS.
    pub fn with_tls(listener: TcpListener, tls: quorate_tls::Acceptor) -> Self {
        PeerListener { listener, tls: Some(tls) }
    }
}

impl From<TcpListener> for PeerListener {
    fn from(listener: TcpListener) -> Self {
        PeerListener { listener, tls: None }
    }
}

/// What a connection begins with.
pub(super) enum FirstFrame {
    Hello(Hello),
    Enquiry(Bytes),
    Detour(Hello),
}

/// Which callers are accepted.
enum Admitted {
    Peer(OwnedSemaphorePermit, Hello),
    Enquirer(Bytes),
    /// It wants a detour to another peer. Detours have their own bound, so they keep no peer out.
    Relayed {
        from: NodeId,
        target: NodeId,
    },
}

pub(super) async fn greet(
    stream: &mut Stream,
    buffer: &mut BytesMut,
) -> Result<FirstFrame, String> {
    let (kind, body) = loop {
        // No greeting of ours begins so: it would be longer than any is.
        if looks_like_tls(buffer) {
            return Err(SPEAKS_TLS.into());
        }
        if buffer.starts_with(GET_MEMBERS) {
            return read_http_head(stream, buffer).await;
        }
        let taken = frame::take(buffer, frame::HELLO_BYTES_MAX);
        if let Some(frame) = taken.map_err(|error| error.to_string())? {
            break frame;
        }
        match stream.read_buf(buffer).await {
            Ok(0) => return Err("the caller disconnected before its greeting".into()),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    };
    let greeting = match kind {
        Kind::Hello => Hello::decode(body).map(FirstFrame::Hello),
        Kind::Enquiry => Some(FirstFrame::Enquiry(body)),
        Kind::Detour => Hello::decode(body).map(FirstFrame::Detour),
        Kind::Reject | Kind::Message | Kind::Answer | Kind::Offer | Kind::Call | Kind::Part => None,
    };
    greeting.ok_or_else(|| "the first frame is not a peer's greeting".into())
}

/// Reads the rest of [`GET_MEMBERS`]. Closing a connection with unread bytes would reset it, and lose the answer.
async fn read_http_head(stream: &mut Stream, buffer: &mut BytesMut) -> Result<FirstFrame, String> {
    while !buffer.ends_with(b"\r\n\r\n") {
        let read = stream.read_buf(buffer).await.map_err(|error| error.to_string())?;
        if read == 0 || buffer.len() > frame::HELLO_BYTES_MAX {
            return Err("its HTTP request has no end".into());
        }
    }
    match buffer.get(GET_MEMBERS.len()).copied() {
        Some(b' ' | b'?') => Ok(FirstFrame::Enquiry(Bytes::from_static(GET_MEMBERS))),
        _ => Err("the only HTTP path of a peer port is /members".into()),
    }
}

impl<M: Send + 'static> Acceptor<M> {
    pub(crate) async fn run<P, C>(self, PeerListener { listener, tls }: PeerListener)
    where
        P: Protocol<Message = M> + 'static,
        C: Codec<P> + 'static,
    {
        let mut unidentified = Unidentified::default();
        loop {
            tokio::select! {
                () = self.events.closed() => return,
                accepted = listener.accept() => match accepted {
                    Ok((stream, mut address)) => {
                        address.set_ip(address.ip().to_canonical());
                        let (tls, place) = (tls.clone(), unidentified.admit().await);
                        tokio::spawn(self.clone().open::<P, C>(stream, address, tls, place));
                    }
                    Err(error) => {
                        // Out of file descriptors, most likely: accepting again immediately would spin.
                        if self.log_throttle.is_news("not accepted") {
                            warn!(%error, "cannot accept a connection on the peer port");
                        }
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                },
            }
        }
    }

    async fn open<P, C>(
        self,
        tcp: TcpStream,
        address: SocketAddr,
        tls: Option<quorate_tls::Acceptor>,
        mut place: Place,
    ) where
        P: Protocol<Message = M> + 'static,
        C: Codec<P> + 'static,
    {
        if let Err(error) = super::limit_silence(&tcp) {
            // It serves as well as ever; only its end may go unnoticed.
            warn!(%address, %error, "cannot limit the silence on a peer's connection");
        }
        let Some(tls) = tls else {
            let (stream, standing) = (Stream::Plain(tcp), Standing::default());
            return self.serve::<P, C>(stream, address, (None, standing), place).await;
        };
        match place.run(tls.accept(tcp)).await.unwrap_or_else(|why| Err(Refusal::Failed(why))) {
            Ok(Accepted { stream, certificate, .. }) => {
                let standing = tls.blocklist().standing(certificate.as_ref());
                tokio::select! {
                    biased;
                    () = standing.revoked() => {}
                    () = self.serve::<P, C>(stream, address, (certificate, standing.clone()), place) => {}
                }
            }
            Err(Refusal::NotTls(tcp)) => {
                self.reject(Stream::Plain(tcp), address, SPEAKS_NO_TLS.into()).await
            }
            Err(Refusal::Failed(objection)) => self.object(address, &objection),
            Err(Refusal::Gone) => Metrics::count(&self.metrics.strangers),
        }
    }

    fn object(&self, address: SocketAddr, objection: &str) {
        Metrics::count(&self.metrics.strangers);
        if self.log_throttle.is_news(&format!("{} {objection}", address.ip())) {
            warn!(%address, objection, "closed a connection on the peer port");
        }
    }

    /// The other side is wrong and is told why, if it listens.
    async fn reject(&self, mut stream: Stream, address: SocketAddr, objection: String) {
        self.object(address, &objection);
        let mut reply = BytesMut::new();
        frame::put(&mut reply, Kind::Reject, |buffer| {
            buffer.extend_from_slice(objection.as_bytes());
        });
        if stream.write_all(&reply).await.is_ok() {
            // It may be gone by now, which is as well.
            let _ = stream.shutdown().await;
        }
    }

    async fn serve<P, C>(
        self,
        mut stream: Stream,
        address: SocketAddr,
        (certificate, standing): (Option<Certificate>, Standing),
        mut place: Place,
    ) where
        P: Protocol<Message = M> + 'static,
        C: Codec<P> + 'static,
    {
        let mut buffer = BytesMut::with_capacity(frame::READ_BYTES);
        let greeted = timeout(HELLO_TIMEOUT, place.run(greet(&mut stream, &mut buffer))).await;
        drop(place);
        let greeting =
            greeted.unwrap_or_else(|_| Err("it did not say who it is in time".into())).flatten();
        let admitted = match greeting {
            Ok(FirstFrame::Hello(hello)) => match self.admit(&hello, certificate).await {
                Ok(permit) => self.screen(&hello).map(|()| Admitted::Peer(permit, hello)),
                Err(objection) => Err(objection),
            },
            Ok(FirstFrame::Enquiry(question)) => Ok(Admitted::Enquirer(question)),
            Ok(FirstFrame::Detour(hello)) => {
                // The caller is checked as if it wanted this node.
                let (target, hello) = (hello.to, Hello { to: self.port.identity.me, ..hello });
                self.admit(&hello, certificate)
                    .await
                    .map(|_| Admitted::Relayed { from: hello.from, target })
            }
            Err(objection) => Err(objection),
        };
        match admitted {
            Ok(Admitted::Peer(permit, hello)) => {
                // If the loop has not started by then, the peer dials again.
                let inbox =
                    timeout(self.loop_starts_within, self.port.inbox(hello.event_loop)).await;
                let Ok(Some(Inbox { events, thread })) = inbox else { return };
                let acceptor = Acceptor { events, ..self };
                thread.spawn(async move {
                    let _permit = permit;
                    if hello.event_loop > 0 {
                        stream.move_to_this_thread();
                    }
                    acceptor
                        .converse::<P, C>(hello, address, &standing, &mut stream, &mut buffer)
                        .await;
                });
            }
            Ok(Admitted::Enquirer(question)) => {
                drop(buffer);
                self.answer_all(question, stream, address).await;
            }
            Ok(Admitted::Relayed { from, target }) => {
                drop(buffer);
                let relayed = async {
                    stream.tcp().set_nodelay(true)?;
                    self.port.routes.relay(stream, from, target).await
                };
                tokio::select! {
                    outcome = relayed => debug!(%address, %target, ?outcome, "a detour has ended"),
                    () = self.events.closed() => {}
                }
            }
            Err(objection) => self.reject(stream, address, objection).await,
        }
    }

    /// Accepts a peer if it means this node, if its certificate is its own, and if there are not too many connections.
    async fn admit(
        &self,
        hello: &Hello,
        certificate: Option<Certificate>,
    ) -> Result<OwnedSemaphorePermit, String> {
        let Identity { cluster, me, .. } = &*self.port.identity;
        let needed = self.answerer.level.load(Ordering::Relaxed);
        if let Some(objection) = hello.objection(*cluster, *me, needed) {
            return Err(objection);
        }
        let permit = self.port.calls.clone().try_acquire_owned();
        let permit =
            permit.map_err(|_| format!("{CALLS_MAX} peers' connections are open already"))?;
        if let Some(certificate) = certificate {
            let caller = Caller { node: hello.from, certificate };
            let answer = timeout(ENQUIRY_TIMEOUT, self.callers.ask(caller)).await;
            answer.map_or(
                Err("it cannot be told in time whose certificate it shows".into()),
                |answer| answer.unwrap_or_else(|stopped| Err(stopped.to_string())),
            )?;
        }
        Ok(permit)
    }

    /// A relay does not screen a detour: its target does.
    fn screen(&self, hello: &Hello) -> Result<(), String> {
        let screen = self.port.routes.screen();
        screen.and_then(|it| it.objection(hello.from, hello.badge)).map_or(Ok(()), Err)
    }

    /// Takes a peer's messages until it hangs up.
    async fn converse<P, C>(
        &self,
        hello: Hello,
        address: SocketAddr,
        standing: &Standing,
        stream: &mut Stream,
        buffer: &mut BytesMut,
    ) where
        P: Protocol<Message = M> + 'static,
        C: Codec<P> + 'static,
    {
        let Hello { from: peer, address: calls_from, badge, makes_calls, .. } = hello;
        if self.log_throttle.is_news(&format!("{peer} connected")) {
            info!(%peer, %address, "peer connected");
        }
        // If the loop is gone, so will be this connection.
        let _ = self.events.send(PeerEvent::Called { peer, address: calls_from }).await;
        let ((mut reader, mut writer), (queue, calls)) =
            (tokio::io::split(stream), CallQueue::new());
        let queue = makes_calls.then_some(&queue);
        let outcome = tokio::select! {
            biased;
            () = standing.revoked() => Err("its certificate is revoked".to_owned()),
            outcome = self.read::<P, C>((peer, badge), queue, &mut reader, buffer) => outcome,
            // If an answer cannot be written, the connection has broken. The reader takes what is left, and then ends.
            () = self.answerer.run(calls, &mut writer).then(|_| pending()), if makes_calls => Ok(()),
        };
        if let Err(error) = outcome
            && self.log_throttle.is_news(&format!("{peer} {error}"))
        {
            warn!(%peer, %address, error, "closed a peer's connection");
        }
        let _ = self.events.send(PeerEvent::HungUp { peer }).await;
    }

    /// Answers an enquiry, and further ones for as long as they ask for that.
    async fn answer_all(&self, mut question: Bytes, mut stream: Stream, address: SocketAddr) {
        while question.starts_with(&KEEP_OPEN) {
            let is_answered =
                self.answer(question.split_off(KEEP_OPEN.len()), &mut stream, address).await;
            let Some(_permit) = KEPT_CONNECTIONS.try_acquire().ok().filter(|_| is_answered) else {
                return;
            };
            let mut buffer = BytesMut::new();
            let next = tokio::select! {
                next = timeout(KEPT_FOR, greet(&mut stream, &mut buffer)) => next,
                () = self.events.closed() => return,
            };
            let Ok(Ok(FirstFrame::Enquiry(next))) = next else { return };
            question = next;
        }
        self.answer(question, &mut stream, address).await;
    }

    /// Returns whether the answer was sent.
    async fn answer(&self, question: Bytes, stream: &mut Stream, address: SocketAddr) -> bool {
        let is_http = question == GET_MEMBERS;
        let answer = timeout(ENQUIRY_TIMEOUT, self.answerer.enquiries.ask(question)).await;
        // Closing the connection is enough: the caller then asks another node.
        let Ok(Ok(answer)) = answer else { return false };
        let mut reply = BytesMut::new();
        if is_http {
            reply.extend_from_slice(&answer);
        } else {
            frame::put(&mut reply, Kind::Answer, |buffer| buffer.extend_from_slice(&answer));
        }
        let written = match stream.write_all(&reply).await {
            Ok(()) => stream.flush().await,
            Err(error) => Err(error),
        };
        // After an error the caller has given up, and asks again.
        written
            .inspect_err(
                |error| debug!(%address, %error, "the answer to an enquiry could not be sent"),
            )
            .is_ok()
    }

    async fn read<P, C>(
        &self,
        (peer, badge): (NodeId, Badge),
        calls: Option<&CallQueue>,
        stream: &mut ReadHalf<&mut Stream>,
        buffer: &mut BytesMut,
    ) -> Result<(), String>
    where
        P: Protocol<Message = M> + 'static,
        C: Codec<P> + 'static,
    {
        let bytes = self.metrics.peer(peer);
        loop {
            if self.port.routes.screen().is_some_and(|it| it.is_revoked(badge)) {
                return Err("this node no longer accepts the peer's greeting".into());
            }
            while let Some((kind, body)) =
                frame::take(buffer, frame::MESSAGE_BYTES_MAX).map_err(|error| error.to_string())?
            {
                if let (Kind::Call, Some(calls)) = (kind, calls) {
                    calls.push(body)?;
                    continue;
                }
                if kind != Kind::Message {
                    return Err("a greeting in the middle of a conversation".into());
                }
                let message = C::decode_message(body).map_err(|error| error.to_string())?;
                if self.events.send(PeerEvent::Message { from: peer, message }).await.is_err() {
                    return Ok(());
                }
            }
            let in_message = (!buffer.is_empty()).then(std::time::Instant::now);
            let read = stream.read_buf(buffer).await;
            if let Some(since) = in_message {
                Metrics::add(&bytes.waited_micros, since.elapsed().as_micros() as usize);
            }
            match read {
                Ok(0) => return Ok(()),
                Ok(read) => Metrics::add(&bytes.received, read),
                // TLS reports the exit of a peer in this way.
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(()),
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}
