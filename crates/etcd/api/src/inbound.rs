//! A client's side of a stream: any number of messages, one after the other.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use hyper::body::Body;
use quorate_admin::metrics::grpc::GrpcMetrics;
use quorate_frontend::memory::{Reservation, SMALL_BYTES};

use crate::compression::Encoding;
use crate::error::Error;
use crate::grpc::{PREFIX_BYTES, message_bytes, next_piece, unframed};
use crate::method::Method;

/// The messages of a stream.
pub(crate) struct Inbound<B> {
    body: B,
    /// What has arrived and was not taken.
    arrived: BytesMut,
    encoding: Encoding,
    message_bytes_max: usize,
    /// What of a message that has not arrived whole takes room.
    reservation: Reservation,
    metrics: Arc<GrpcMetrics>,
    method: Method,
}

impl<B> Inbound<B>
where
    B: Body<Data = Bytes> + Unpin,
{
    /// What a call's body holds, of messages of at most so many bytes.
    pub(crate) fn new(
        body: B,
        encoding: Encoding,
        message_bytes_max: usize,
        reservation: Reservation,
        metrics: Arc<GrpcMetrics>,
        method: Method,
    ) -> Self {
        let arrived = BytesMut::new();
        Inbound { body, arrived, encoding, message_bytes_max, reservation, metrics, method }
    }

    /// The next message; none once the client has ended its stream. This is cancel-safe: dropping the future loses
    /// no data.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(message) = self.next_arrived()? {
                self.reservation.shrink_to(0);
                return Ok(Some(message));
            }
            self.reservation.grow_to(self.arrived.len())?;
            let piece = next_piece(std::pin::Pin::new(&mut self.body));
            match self.reservation.unless_stalled(piece).await?? {
                Some(piece) => self.arrived.extend_from_slice(&piece),
                None if self.arrived.is_empty() => return Ok(None),
                None => return Err(Error::CutShort),
            }
        }
    }

    /// The next message, if all of it has arrived.
    pub(crate) fn next_arrived(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(bytes) = message_bytes(&self.arrived)? else { return Ok(None) };
        if bytes > self.message_bytes_max {
            return Err(Error::MessageTooLarge { bytes, bytes_max: self.message_bytes_max });
        }
        if self.arrived.len() < PREFIX_BYTES + bytes {
            return Ok(None);
        }
        let whole = self.arrived.split_to(PREFIX_BYTES + bytes).freeze();
        if bytes > SMALL_BYTES {
            // The rest would keep the whole buffer.
            self.arrived = BytesMut::from(&self.arrived[..]);
        }
        let message = unframed(whole, self.encoding, self.message_bytes_max)?;
        self.metrics.count_received(self.method.index(), message.len());
        Ok(Some(message))
    }
}
