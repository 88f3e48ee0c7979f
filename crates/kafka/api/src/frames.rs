//! Reads and writes frames, with bounds on memory and time.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
pub(crate) use quorate_frontend::memory::SMALL_BYTES;
use quorate_frontend::memory::{MEMORY_WITHIN, Reservation};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use crate::errors::Close;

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

    /// The rest of a frame. A large one waits for its memory once its beginning has arrived, so a false length takes little.
    pub(crate) async fn body(
        &mut self,
        length: usize,
        memory: &mut Reservation,
    ) -> Result<Bytes, Close> {
        let mut frame = Vec::new();
        while frame.len() < length {
            if frame.len() == frame.capacity() {
                let room = if frame.is_empty() { length.min(SMALL_BYTES) } else { length };
                if room > SMALL_BYTES {
                    // The records are copied into an entry of the log.
                    memory.wait_for(2 * length, MEMORY_WITHIN).await?;
                }
                frame.reserve_exact(room - frame.len());
            }
            let missing = length - frame.len();
            let mut room = (&mut frame).limit(missing);
            let read = memory.unless_stalled(timeout(PATIENCE, self.0.read_buf(&mut room))).await?;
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
    memory: Reservation,
) -> Result<(), Close> {
    while frame.has_remaining() {
        let written =
            memory.unless_stalled(timeout(PATIENCE, writer.write_buf(&mut frame))).await?;
        if written.map_err(|_| Close::Stalled)?? == 0 {
            return Err(io::Error::from(io::ErrorKind::WriteZero).into());
        }
    }
    drop((frame, memory));
    Ok(timeout(PATIENCE, writer.flush()).await.map_err(|_| Close::Stalled)??)
}

#[cfg(test)]
mod tests {
    use quorate_frontend::memory::MemoryPool;

    use super::*;

    #[tokio::test]
    async fn memory_follows_the_bytes_that_arrive_and_small_frames_need_none() {
        let budget = MemoryPool::new("requests", 2 * SMALL_BYTES, 0);
        let input = vec![7; 3 * SMALL_BYTES];
        let read = async |arrived: usize, length| {
            Frames::new(&input[..arrived]).body(length, &mut budget.reservation()).await
        };
        assert!(matches!(read(10, 1 << 30).await, Err(Close::Broken(_))));
        assert!(matches!(read(input.len(), input.len()).await, Err(Close::NoMemory(_))));
        assert_eq!(read(input.len(), SMALL_BYTES + 1).await.unwrap().len(), SMALL_BYTES + 1);

        let mut all = budget.reservation();
        all.grow_to(2 * SMALL_BYTES).unwrap();
        assert_eq!(read(input.len(), SMALL_BYTES).await.unwrap().len(), SMALL_BYTES);
    }
}
