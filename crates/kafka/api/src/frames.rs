//! Reads and writes frames, with bounds on memory and time.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use quorate_frontend::memory_budget::Reservation;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use crate::errors::Close;

/// A frame up to this size is served even if the node's budget is used up, so that heartbeats and metadata go on.
pub(crate) const SMALL_BYTES: usize = 64 << 10;
/// How long a client may pause inside a request, or leave a reply unread.
const PATIENCE: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 4 << 10;

/// The receiving half of a connection.
pub(crate) struct Frames<R>(BufReader<R>);

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(crate) fn new(reader: R) -> Self {
        Frames(BufReader::with_capacity(BUFFER_BYTES, reader))
    }

    /// The length of the next frame; none if the client has closed the connection.
    pub(crate) async fn length(&mut self) -> io::Result<Option<usize>> {
        match self.0.read_u32().await {
            Ok(length) => Ok(Some(length as usize)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The rest of a frame. Memory grows with the bytes that arrive, so a false length takes little.
    pub(crate) async fn body(
        &mut self,
        length: usize,
        memory: &mut Reservation,
    ) -> Result<Bytes, Close> {
        let mut frame = Vec::new();
        while frame.len() < length {
            if frame.len() == frame.capacity() {
                let room = length.min(SMALL_BYTES.max(4 * frame.len()));
                if length > SMALL_BYTES {
                    memory.grow_to(room).map_err(|_| Close::NoMemory)?;
                }
                frame.reserve_exact(room - frame.len());
            }
            let missing = length - frame.len();
            let mut room = (&mut frame).limit(missing);
            let read = timeout(PATIENCE, self.0.read_buf(&mut room)).await;
            if read.map_err(|_| Close::Stalled)?? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(frame.into())
    }
}

/// Writes a whole frame.
pub(crate) async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    mut frame: Bytes,
) -> Result<(), Close> {
    while frame.has_remaining() {
        let written = timeout(PATIENCE, writer.write_buf(&mut frame)).await;
        if written.map_err(|_| Close::Stalled)?? == 0 {
            return Err(io::Error::from(io::ErrorKind::WriteZero).into());
        }
    }
    Ok(timeout(PATIENCE, writer.flush()).await.map_err(|_| Close::Stalled)??)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_frontend::memory_budget::MemoryBudget;

    use super::*;

    #[tokio::test]
    async fn memory_follows_the_bytes_that_arrive_and_small_frames_need_none() {
        let budget = Arc::new(MemoryBudget::new(2 * SMALL_BYTES));
        let input = vec![7; 3 * SMALL_BYTES];
        let read = async |arrived: usize, length| {
            Frames::new(&input[..arrived]).body(length, &mut budget.reservation()).await
        };
        assert!(matches!(read(10, 1 << 30).await, Err(Close::Broken(_))));
        assert!(matches!(read(input.len(), input.len()).await, Err(Close::NoMemory)));
        assert_eq!(read(input.len(), SMALL_BYTES + 1).await.unwrap().len(), SMALL_BYTES + 1);

        let mut all = budget.reservation();
        all.grow_to(2 * SMALL_BYTES).unwrap();
        assert_eq!(read(input.len(), SMALL_BYTES).await.unwrap().len(), SMALL_BYTES);
    }
}
