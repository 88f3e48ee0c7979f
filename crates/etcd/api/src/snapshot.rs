//! Sends a backup to a client: the file that an etcd would send ([`crate::backend`]), and its SHA-256.
//!
//! A thread for blocking work makes each piece, but only while fewer than [`QUEUED_MAX`] pieces wait for the connection. So a
//! slow client holds no thread, and memory has only a few pieces and the versions that a dump remembers
//! ([`quorate_kv::store::dump`]). Backups that run at the same time take turns, and each new one gets less memory.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_frontend::store_readers::StoreReaders;
use quorate_kv::error::Error as StoreError;
use quorate_kv::store::dump::MEMORY_BYTES;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::backend::{BackendWriter, Written};
use crate::error::Error;
use crate::face::{ETCD_VERSION, Face};
use crate::grpc;
use crate::proto::etcdserverpb as wire;

/// The most pieces that wait for the connection.
const QUEUED_MAX: usize = 1;
/// The longest piece. Clients accept messages of a few megabytes.
const PIECE_BYTES_MAX: usize = 256 << 10;
/// How long a thread reads the store for one backup before it turns to the next. Each turn costs the event loop some time.
const READ_FOR: Duration = Duration::from_millis(10);
/// After this long without a message, an empty one is sent. The whole store is read before the first piece is ready, and clients
/// give up on a silent node.
const SILENT_MAX: Duration = Duration::from_secs(2);

/// The turns of all backups of this process. Each keeps a core busy, and many threads would leave the event loop too little time.
static TURNS: Semaphore = Semaphore::const_new(TURNS_MAX as usize);
const TURNS_MAX: u32 = 2;

impl Face {
    pub(crate) async fn snapshot(&self) -> Result<Receiver<Result<Bytes, Error>>, Error> {
        let readers = self.node.readers().clone();
        let under_way = readers.begin_long_answer()?;
        let backup = self.node.backup().await?;
        let header = self.header(backup.revision(), backup.term());
        let (messages, taken) = channel(QUEUED_MAX);
        let share = Share::take();
        let sending = Sending {
            file: BackendWriter::new(backup.contents(share.memory_bytes), self.config.member_id),
            // The pages of shards are read in the event loop, so only one such backup goes on at a time.
            turns: if backup.is_sharded() { TURNS_MAX } else { 1 },
            header,
            ready: Bytes::new(),
            file_bytes: 1,
            sent: 0,
            digest: Some(Sha256::new()),
            said_at: Instant::now(),
        };
        tokio::spawn(async move {
            let _held = (under_way, share);
            let rest = send(sending, &readers, messages).await;
            // Its many small allocations take too long to free in the event loop. This fails only if the process is ending.
            let _ = readers.run(TURNS.acquire().await, move || drop(rest)).await;
        });
        Ok(taken)
    }
}

/// Sends pieces until the backup is over or its client has left. Returns what is left of the backup.
async fn send(
    mut sending: Sending,
    readers: &StoreReaders,
    messages: Sender<Result<Bytes, Error>>,
) -> Option<Sending> {
    // The next piece is made once the queue has room. The reservation fails if the client has left.
    while let Ok(room) = messages.reserve().await {
        let permits = (TURNS.acquire_many(sending.turns).await, readers.await_permit().await);
        let read = move || (sending.next_within(READ_FOR), sending);
        let next;
        (next, sending) = match readers.run(permits, read).await {
            Ok(done) => done,
            Err(error) => {
                room.send(Err(error.into()));
                return None;
            }
        };
        match next {
            Ok(Next::Message(message)) => room.send(Ok(message)),
            Ok(Next::Nothing) => {}
            Ok(Next::All) => break,
            Err(error) => {
                room.send(Err(error));
                break;
            }
        }
    }
    Some(sending)
}

/// The memory that one backup may use: all of [`MEMORY_BYTES`], or half of it if it is the second that runs, and so on.
struct Share {
    memory_bytes: usize,
}

/// The number of backups that this process is sending.
static SHARES: AtomicUsize = AtomicUsize::new(0);

impl Share {
    fn take() -> Self {
        let others = SHARES.fetch_add(1, Ordering::Relaxed);
        Share { memory_bytes: MEMORY_BYTES / (others + 1) }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        SHARES.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Sending {
    file: BackendWriter,
    /// How many of [`TURNS`] it takes for a piece.
    turns: u32,
    header: Option<wire::ResponseHeader>,
    /// Bytes that are ready and not sent yet.
    ready: Bytes,
    /// The length of the whole file; 1 until it is known, so that clients see that more will come.
    file_bytes: u64,
    sent: u64,
    /// The digest of all bytes that were sent; none once the digest itself was sent.
    digest: Option<Sha256>,
    /// When the last message was made.
    said_at: Instant,
}

enum Next {
    Message(Bytes),
    /// No message yet: the store is being read.
    Nothing,
    All,
}

impl Sending {
    /// Goes on until there is a message, but no longer than this.
    fn next_within(&mut self, time: Duration) -> Result<Next, Error> {
        let began = Instant::now();
        loop {
            match self.next()? {
                Next::Nothing if began.elapsed() < time => {}
                next => return Ok(next),
            }
        }
    }

    fn next(&mut self) -> Result<Next, Error> {
        if self.ready.is_empty() {
            match self.file.step().map_err(StoreError::from)? {
                Written::Some { bytes, file_bytes } => {
                    self.ready = bytes.into();
                    self.file_bytes = file_bytes.unwrap_or(self.file_bytes);
                }
                Written::All => {
                    let Some(digest) = self.digest.take() else { return Ok(Next::All) };
                    return self.message(Bytes::copy_from_slice(&digest.finalize()));
                }
            }
        }
        let piece = self.ready.split_to(self.ready.len().min(PIECE_BYTES_MAX));
        if piece.is_empty() && self.said_at.elapsed() < SILENT_MAX {
            return Ok(Next::Nothing);
        }
        if let Some(digest) = &mut self.digest {
            digest.update(&piece);
        }
        self.message(piece)
    }

    fn message(&mut self, blob: Bytes) -> Result<Next, Error> {
        self.said_at = Instant::now();
        self.sent += blob.len() as u64;
        let message = wire::SnapshotResponse {
            header: self.header,
            // As in etcd, the digest does not count.
            remaining_bytes: self.file_bytes.saturating_sub(self.sent),
            blob,
            version: ETCD_VERSION.to_owned(),
        };
        grpc::frame(&message).map(Next::Message)
    }
}
