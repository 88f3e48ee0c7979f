//! Requests to a node from a process that is no peer of it, or not yet one: one request and one answer for each connection.
//! Only [probes](crate::ProbeConnections) use a connection again. A connected peer is rather [called](Routes::call).
//!
//! The runtime does not know their content. A node that joins the cluster uses them to ask for its identity, and a follower
//! uses them to have the leader change the membership.

use std::io;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quorate_tls::Stream;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::Routes;
use crate::peer::dialling::DIAL_TIMEOUT;
use crate::peer::frame::{self, FrameError, Kind};

/// Why an enquiry has no answer. Once the other side was reached, what was asked *may have* happened.
#[derive(Debug, Error)]
pub enum RpcError {
    /// The node could not be reached. The request was not sent.
    #[error("cannot connect: {0}")]
    Unreachable(#[source] io::Error),
    /// The connection broke.
    #[error("the connection broke: {0}")]
    Broken(#[from] io::Error),
    /// The other side hung up without an answer.
    #[error("the peer closed the connection without an answer")]
    HungUp,
    /// What came is no answer.
    #[error("the reply is invalid; is that a peer port of Quorate?")]
    Nonsense,
    /// Nothing came in time.
    #[error("no answer came in time")]
    Late,
}

impl RpcError {
    /// Whether it is certain that nothing was asked.
    pub fn did_not_happen(&self) -> bool {
        matches!(self, RpcError::Unreachable(_))
    }
}

impl From<FrameError> for RpcError {
    fn from(_: FrameError) -> Self {
        RpcError::Nonsense
    }
}

/// Asks the node that listens for its peers at `address`, which is `host:port`; in TLS, if that is `https://host:port`. One
/// that can't be reached is given up as soon as a peer is that is dialled: there may be another address to try.
pub async fn enquire(
    address: &str,
    routes: &Routes,
    question: &[u8],
    within: Duration,
) -> Result<Bytes, RpcError> {
    enquire_timed(address, routes, question, within).await.map(|(answer, _)| answer)
}

/// As [`enquire`], with the time from the question to the answer. It does not include the connection's setup.
pub async fn enquire_timed(
    address: &str,
    routes: &Routes,
    question: &[u8],
    within: Duration,
) -> Result<(Bytes, Duration), RpcError> {
    let mut stream = match timeout(within.min(DIAL_TIMEOUT), routes.connect(address)).await {
        Ok(connected) => connected.map_err(RpcError::Unreachable)?,
        Err(_) => return Err(RpcError::Unreachable(io::ErrorKind::TimedOut.into())),
    };
    let began = Instant::now();
    let answer = timeout(within, converse(&mut stream, question)).await;
    Ok((answer.unwrap_or(Err(RpcError::Late))?, began.elapsed()))
}

pub(crate) async fn converse(stream: &mut Stream, question: &[u8]) -> Result<Bytes, RpcError> {
    let mut buffer = BytesMut::new();
    frame::put(&mut buffer, Kind::Enquiry, |buffer| buffer.extend_from_slice(question));
    stream.write_all(&buffer).await?;
    stream.flush().await?;
    buffer.clear();
    loop {
        match frame::take(&mut buffer, frame::ANSWER_BYTES_MAX)? {
            Some((Kind::Answer, answer)) => return Ok(answer),
            Some(_) => return Err(RpcError::Nonsense),
            None if stream.read_buf(&mut buffer).await? == 0 => return Err(RpcError::HungUp),
            None => {}
        }
    }
}
