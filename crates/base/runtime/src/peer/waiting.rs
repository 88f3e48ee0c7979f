//! The peer port of a node that has yet to decide how it starts. It answers enquiries, and refuses peers with a reason.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_tls::Stream;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::frame::{self, Kind};
use super::incoming::{FirstFrame, HELLO_TIMEOUT, PeerListener, greet};
use super::unidentified::Unidentified;

/// A node that does not run yet, as its peer port sees it.
pub trait WaitingNode: Send + Sync {
    /// The answer to an enquiry. Without one, the connection is closed.
    fn answer(&self, question: Bytes) -> Option<Bytes>;

    /// Notes that a member of `cluster`, which listens at `address`, has called. Returns the reason for that member's log.
    fn refuse(&self, cluster: u64, address: String) -> String;
}

impl PeerListener {
    /// Serves the port for `node`. It never ends; dropping it closes the port and its connections.
    pub async fn serve_waiting(self, node: Arc<dyn WaitingNode>) {
        let (mut unidentified, mut connections) = (Unidentified::default(), JoinSet::new());
        loop {
            let Ok((tcp, _)) = self.listener.accept().await else {
                // Out of file descriptors, most likely: accepting again immediately would spin.
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            while connections.try_join_next().is_some() {}
            let (tls, node, mut place) =
                (self.tls.clone(), node.clone(), unidentified.admit().await);
            connections.spawn(async move { place.run(reply(tcp, tls, &*node)).await.ok() });
        }
    }
}

/// Replies to the first frame of a connection. A caller that gets no reply reports that itself.
async fn reply(
    tcp: TcpStream,
    tls: Option<quorate_tls::Acceptor>,
    node: &dyn WaitingNode,
) -> Option<()> {
    let mut stream = match tls {
        Some(tls) => tls.accept(tcp).await.ok()?.stream,
        None => Stream::Plain(tcp),
    };
    let mut buffer = BytesMut::new();
    let (kind, body) = match timeout(HELLO_TIMEOUT, greet(&mut stream, &mut buffer)).await.ok()? {
        Ok(FirstFrame::Enquiry(question)) => (Kind::Answer, node.answer(question)?),
        Ok(FirstFrame::Hello(hello) | FirstFrame::Detour(hello)) => {
            (Kind::Reject, node.refuse(hello.cluster, hello.address).into())
        }
        Err(objection) => (Kind::Reject, objection.into()),
    };
    buffer.clear();
    frame::put(&mut buffer, kind, |buffer| buffer.extend_from_slice(&body));
    stream.write_all(&buffer).await.ok()?;
    stream.shutdown().await.ok()
}
