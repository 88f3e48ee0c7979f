//! Sends a backup to a client: the file that an etcd would send ([`crate::backend`]), the appendix of a [`Cut`] if there is
//! one, and the SHA-256 of both.
//!
//! A thread for blocking work makes each piece, but only while fewer than [`QUEUED_MAX`] pieces wait for the connection. So a
//! slow client holds no thread, and memory has only a few pieces and the versions that a dump remembers
//! ([`quorate_kv::store::dump`]). Backups that run at the same time take turns, and each new one gets less memory.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_frontend::access::{OpenTo, RedisLogin};
use quorate_frontend::backups::{BackupScope, Cut, Order};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::origin::{ClientOrigin, CredentialKind};
use quorate_frontend::tasks;
use quorate_kv::error::Error as StoreError;
use quorate_kv::store::dump::MEMORY_BYTES;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::backend::{BackendWriter, Written, mark};
use crate::error::Error;
use crate::face::{ETCD_RELEASE, EtcdService};
use crate::grpc;
use crate::proto::backup::SelectiveSaveRequest;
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

/// etcd's tools find the digest of a file only after a multiple of so many bytes.
const SECTOR_BYTES: u64 = 512;

/// The turns of all backups of this process. Each keeps a core busy, and many threads would leave the event loop too little time.
static TURNS: Semaphore = Semaphore::const_new(TURNS_MAX as usize);
const TURNS_MAX: u32 = 2;

type Messages = Sender<Result<Bytes, Error>>;

impl EtcdService {
    pub(crate) async fn snapshot(
        &self,
        order: Order,
    ) -> Result<Receiver<Result<Bytes, Error>>, Error> {
        let mut order = Order { origin: self.origin(), ..order };
        if order.origin.credential.kind == CredentialKind::None
            && !order.redis_login.password.is_empty()
        {
            order.origin.credential = CredentialKind::Password.into();
        }
        let readers = self.node.readers().clone();
        let under_way = readers.begin_long_answer()?;
        // A node without a usable store refuses the call, so that the client tries another.
        let local = self.node.backup().await?;
        let (messages, taken) = channel(QUEUED_MAX);
        let face = self.clone();
        tasks::spawn_unsupervised(async move {
            let share = Share::take(face.node.memory().bytes());
            let header = face.header(local.revision(), local.term());
            // The hashes of Redis passwords are only for a client that the server has admitted to Redis data.
            let (mut cut, has_redis_users) =
                (None, order.scope != BackupScope::Etcd && face.backups.is_some());
            if let Some(backups) = &face.backups {
                let asked = async { backups.ask(order).await.map_err(|it| it.to_string())? };
                let Some(taken) = wait_for(asked, &messages, header).await else { return };
                // The node may have caught up meanwhile. Then the cut is newer than the users that have admitted the call.
                if let Err(error) = face.admit(OpenTo::Root).await {
                    return drop(messages.send(Err(error)).await);
                }
                cut = Some(taken);
            }
            let backup = cut.as_ref().map_or(local, |cut| cut.root.clone());
            let contents =
                backup.contents(share.memory_bytes.min(face.admin.port.replies.bytes() / 2));
            let sending = Sending {
                file: BackendWriter::new(contents, face.config.member_id, has_redis_users),
                // The pages of shards are read in the event loop, so only one such backup goes on at a time.
                turns: if backup.is_sharded() { TURNS_MAX } else { 1 },
                header: face.header(backup.revision(), backup.term()),
                ready: Bytes::new(),
                file_bytes: 1,
                appendix_bytes: cut.as_ref().and_then(|cut| cut.appendix_bytes),
                sent: 0,
                digest: Some(Sha256::new()),
                said_at: Instant::now(),
            };
            let _held = (under_way, share);
            let rest = send(sending, cut, &face.node, messages).await;
            // Its many small allocations take too long to free in the event loop. This fails only if the process is ending.
            let _ = readers.run(TURNS.acquire().await, move || drop(rest)).await;
        });
        Ok(taken)
    }
}

/// A request for all keyspaces, as the server takes it.
pub(crate) fn order(request: SelectiveSaveRequest) -> Order {
    let SelectiveSaveRequest { salvage, redis_user, redis_password, excluded } = request;
    let scope = if salvage { BackupScope::Salvage } else { BackupScope::All };
    Order {
        scope,
        excluded,
        redis_login: RedisLogin { user: redis_user, password: redis_password },
        origin: ClientOrigin::default(),
    }
}

/// Waits for the server, and sends empty messages meanwhile. None if the client has left, or was sent the server's error.
async fn wait_for<T>(
    answer: impl Future<Output = Result<T, String>>,
    messages: &Messages,
    header: Option<wire::ResponseHeader>,
) -> Option<T> {
    let mut answer = std::pin::pin!(answer);
    loop {
        let message = match tokio::time::timeout(SILENT_MAX, &mut answer).await {
            Ok(Ok(answer)) => return Some(answer),
            Ok(Err(why)) => Err(Error::Backup(why)),
            Err(_) => frame(header, Bytes::new(), 1),
        };
        let has_failed = message.is_err();
        if messages.send(message).await.is_err() || has_failed {
            return None;
        }
    }
}

/// Sends pieces until the backup is over or its client has left. Returns what is left of the backup.
async fn send(
    mut sending: Sending,
    mut cut: Option<Cut>,
    node: &NodeClient,
    messages: Messages,
) -> Option<Sending> {
    let readers = node.readers();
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
            Ok(Next::Message(message)) => {
                let bytes = message.len();
                room.send(Ok(message));
                node.pace_repair(bytes).await;
            }
            Ok(Next::Nothing) => {}
            Ok(Next::Appendix) => {
                drop(room);
                let appendix = &mut cut.as_mut()?.appendix;
                let piece = async { appendix.recv().await.ok_or("the node has stopped")? };
                let Some(piece) = wait_for(piece, &messages, sending.header).await else { break };
                sending.append(piece);
            }
            Ok(Next::All) => break,
            Err(error) => {
                room.send(Err(error));
                break;
            }
        }
    }
    Some(sending)
}

/// The memory that one backup may use: at most [`MEMORY_BYTES`], or half as much if it is the second that runs, and so on.
struct Share {
    memory_bytes: usize,
}

/// The number of backups that this process is sending.
static SHARES: AtomicUsize = AtomicUsize::new(0);

impl Share {
    fn take(budget_bytes: usize) -> Self {
        let others = SHARES.fetch_add(1, Ordering::Relaxed);
        // Later passes over a large store take up to sixteen times as much.
        Share { memory_bytes: MEMORY_BYTES.min(budget_bytes / 128) / (others + 1) }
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
    /// The length of etcd's file; 1 until it is known, so that clients see that more will come.
    file_bytes: u64,
    /// About how long the appendix is; none if there is none, or after its end.
    appendix_bytes: Option<u64>,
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
    /// The next piece of the appendix is needed.
    Appendix,
    All,
}

impl Sending {
    /// Takes the next piece of the appendix, or its end.
    fn append(&mut self, piece: Option<Bytes>) {
        self.ready = piece.unwrap_or_else(|| {
            self.appendix_bytes = None;
            vec![0; (self.sent.next_multiple_of(SECTOR_BYTES) - self.sent) as usize].into()
        });
    }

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
                Written::Some { mut bytes, file_bytes } => {
                    self.file_bytes = file_bytes.unwrap_or(self.file_bytes);
                    if self.sent == 0 && !bytes.is_empty() && self.appendix_bytes.is_some() {
                        mark(&mut bytes, self.file_bytes);
                    }
                    self.ready = bytes.into();
                }
                Written::All if self.appendix_bytes.is_some() => return Ok(Next::Appendix),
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
        // As in etcd, the digest does not count.
        let remaining_bytes = match self.appendix_bytes {
            Some(bytes) => self.file_bytes.saturating_add(bytes).saturating_sub(self.sent).max(1),
            None => self.file_bytes.saturating_sub(self.sent),
        };
        frame(self.header, blob, remaining_bytes).map(Next::Message)
    }
}

fn frame(
    header: Option<wire::ResponseHeader>,
    blob: Bytes,
    remaining_bytes: u64,
) -> Result<Bytes, Error> {
    let version = ETCD_RELEASE.to_owned();
    grpc::frame(&wire::SnapshotResponse { header, remaining_bytes, blob, version })
}
