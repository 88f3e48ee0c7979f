//! RDB files of all databases and functions, from one [cut](ExportCut) of all shards.
//!
//! | module | what it does |
//! |---|---|
//! | `shards.rs` | writes the functions and the keys of the cut, on another thread |
//! | `eventual.rs` | adds the eventual keys, which are in no shard and have no cut |
//! | `saves.rs` | writes the file to this node's disk: on request, by the rules of `save`, and when the node stops |

mod eventual;
pub(crate) mod saves;
mod shards;

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use quorate_duties::LocalNode;
use quorate_engine::{AnyEngine, EngineOptions, Limits, LsmEngine, Resources};
use quorate_members::LocalMember;
use quorate_rdb::read::Payload;
use quorate_rdb::write::{Dialect, Writer};
use quorate_rdb::{Element, Kind};
use quorate_redis_duties::{EventualWrites, ExportCut};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::eventual::EventualKeys;
use crate::output::Output;
use crate::resp::value::{Resp, Value};
use crate::service::Service;

/// How many bytes are collected before they are sent.
const CHUNK_BYTES: usize = 256 << 10;
/// The folder in the data directory for the copies of other nodes' shards, and for each [`SpooledFile`].
const SCRATCH_DIR: &str = "rdb-scratch";
/// The memory for reading those copies, and for writing one.
const SCRATCH_BYTES: u64 = 8 << 20;

/// The node that takes the cuts.
pub(crate) struct ExportSource {
    member: LocalMember,
    scratch_dir: PathBuf,
    eventual_writes: Arc<EventualWrites>,
}

/// All shards at one moment. Reading it needs no other member, and holds up no write.
pub(crate) struct RdbCut(Option<Arc<HeldCut>>);

struct HeldCut {
    cut: ExportCut,
    /// Declared last, so that it is removed after its engines are closed.
    scratch: Arc<Scratch>,
}

/// The engines for one cut's copies. The first copy creates their folder.
struct Scratch {
    parent: PathBuf,
    opened: AtomicU64,
    place: OnceLock<io::Result<(Resources, TempDir)>>,
}

/// What a replica must be able to load, whether the keys need it yet or not.
#[derive(Clone, Copy)]
pub(crate) struct ReplicaFile {
    pub(crate) dialect: Dialect,
    pub(crate) last_database: u8,
}

/// A whole RDB file on this node's disk. It has no name, so even a crash leaves nothing behind.
pub(crate) struct SpooledFile {
    file: File,
    pub(crate) bytes: u64,
}

/// The destination of an RDB file.
pub(crate) enum ExportSink<'a> {
    Client(&'a mut Output),
    File(&'a File),
}

impl ExportSource {
    /// Removes the copies that a crash has left.
    pub(crate) fn new(member: &LocalMember, data_dir: &Path) -> Self {
        let scratch_dir = data_dir.join(SCRATCH_DIR);
        // Usually there is no such folder.
        let _ = fs::remove_dir_all(&scratch_dir);
        let eventual_writes = EventualWrites::of(&member.node);
        ExportSource { member: member.clone(), scratch_dir, eventual_writes }
    }

    fn node(&self) -> &LocalNode {
        &self.member.node
    }
}

impl RdbCut {
    /// Takes a cut that has each write that was acknowledged before the call. The error is a sentence for the client.
    pub(crate) async fn take(service: &Service) -> Result<Self, String> {
        let source = service.export_source.as_ref().ok_or("this server has no shards on disk")?;
        let (parent, opened) = (source.scratch_dir.clone(), AtomicU64::new(0));
        let scratch = Arc::new(Scratch { parent, opened, place: OnceLock::new() });
        let engines = scratch.clone();
        let cut = ExportCut::take(&source.member, Arc::new(move || engines.open())).await?;
        Ok(RdbCut(Some(Arc::new(HeldCut { cut, scratch }))))
    }

    /// Runs `read` on another thread. It gets the cut's time, and its shards with their slots and views.
    pub(crate) fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ExportCut) -> T + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        let held = self.held().clone();
        spawn_blocking(move || read(&held.cut))
    }

    /// The cut's time, and its shards with their slots. Use [`RdbCut::read`] to read a shard.
    pub(crate) fn cut(&self) -> &ExportCut {
        &self.held().cut
    }

    /// Writes the whole file, with the eventual keys as they are when the shards are written.
    pub(crate) async fn write(
        &self,
        eventual: Option<EventualKeys>,
        sink: &mut ExportSink<'_>,
    ) -> io::Result<()> {
        let mut file = self.write_shards(None, sink).await?;
        if let Some(keys) = eventual {
            eventual::write(&keys, &mut file, sink).await?;
        }
        sink.send(file.end()).await
    }

    /// Writes a file with the functions, and without keys.
    pub(crate) async fn write_functions(&self, sink: &mut ExportSink<'_>) -> io::Result<()> {
        let mut file = Writer::new(false);
        let writing =
            self.read(move |cut| shards::add_libraries(cut, &mut file).map(|()| file.end()));
        sink.send(writing.await??).await
    }

    /// Writes the whole file for a replica. Its first bytes need not wait for a search of all hashes.
    /// Without a [`ReplicaFile`] they do, and the file has the version that most servers load.
    pub(crate) async fn write_for_replica(
        &self,
        replica: Option<ReplicaFile>,
        sink: &mut ExportSink<'_>,
    ) -> io::Result<()> {
        let file = self.write_shards(replica, sink).await?;
        sink.send(file.end()).await
    }

    /// Writes that file to the disk, for a replica that needs its length first.
    pub(crate) async fn spool_for_replica(
        &self,
        replica: Option<ReplicaFile>,
    ) -> io::Result<SpooledFile> {
        let dir = self.held().scratch.parent.clone();
        let creating = move || fs::create_dir_all(&dir).and_then(|()| tempfile::tempfile_in(&dir));
        let file = spawn_blocking(creating).await??;
        self.write_for_replica(replica, &mut ExportSink::File(&file)).await?;
        let rewinding = |file: &mut File| file.rewind().and_then(|()| file.metadata());
        let (file, metadata) = on_disk(file, rewinding).await?;
        Ok(SpooledFile { file, bytes: metadata.len() })
    }

    async fn write_shards(
        &self,
        replica: Option<ReplicaFile>,
        sink: &mut ExportSink<'_>,
    ) -> io::Result<Writer> {
        let (chunks, mut written) = mpsc::channel(1);
        let writing = self.read(move |cut| shards::write(cut, replica, chunks));
        while let Some(chunk) = written.recv().await {
            sink.send(chunk).await?;
        }
        writing.await?
    }

    fn held(&self) -> &Arc<HeldCut> {
        self.0.as_ref().expect("only the drop takes it")
    }
}

impl Drop for RdbCut {
    /// Closing and removing the copies would hold up the event loop.
    fn drop(&mut self) {
        if let (Some(held), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn_blocking(move || drop(held));
        }
    }
}

impl Scratch {
    fn open(&self) -> Result<AnyEngine, String> {
        let place = self.place.get_or_init(|| {
            fs::create_dir_all(&self.parent)?;
            let limits = Limits {
                cache_bytes: SCRATCH_BYTES,
                merge_bytes: SCRATCH_BYTES,
                ..Limits::default()
            };
            Ok((Resources::new(limits), TempDir::new_in(&self.parent)?))
        });
        let failed = |error| format!("cannot create {}: {error}", self.parent.display());
        let (resources, dir) = place.as_ref().map_err(failed)?;
        let dir = dir.path().join(self.opened.fetch_add(1, Ordering::Relaxed).to_string());
        let options = EngineOptions { resources: resources.clone(), ..EngineOptions::default() };
        LsmEngine::open(dir, options).map(AnyEngine::from).map_err(|error| error.to_string())
    }
}

impl SpooledFile {
    pub(crate) async fn send_to(self, sink: &mut ExportSink<'_>) -> io::Result<()> {
        let (chunks, mut read) = mpsc::channel(1);
        // That thread also closes the file, which takes long if it is large.
        let reading = spawn_blocking(move || {
            loop {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                (&self.file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
                if chunk.is_empty() || chunks.blocking_send(chunk).is_err() {
                    return Ok(());
                }
            }
        });
        while let Some(chunk) = read.recv().await {
            sink.send(chunk).await?;
        }
        reading.await?
    }
}

impl ExportSink<'_> {
    /// Waits until the client or the file has taken the bytes.
    pub(crate) async fn send(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        match self {
            ExportSink::Client(output) => {
                output.put(&Value::Raw(bytes.into()), Resp::V2).await?;
                while !output.is_done() {
                    output.write_in_time().await?;
                }
                Ok(())
            }
            ExportSink::File(file) => {
                on_disk(file.try_clone()?, move |file| file.write_all(&bytes)).await.map(drop)
            }
        }
    }
}

/// 40 random hexadecimal digits, as in the mark at both ends of a file.
pub(crate) fn random_name() -> io::Result<String> {
    let mut random = [0; 20];
    getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(random.iter().map(|byte| format!("{byte:02x}")).collect())
}

fn elements(payload: &[u8]) -> io::Result<(Kind, Vec<Element>)> {
    let payload = Payload::open(payload).map_err(io::Error::other)?;
    let mut elements = Vec::new();
    let read = payload.elements(quorate_redis::large::LARGE_TOTAL_BYTES_MAX, &mut |element| {
        elements.push(element);
        Ok::<(), quorate_rdb::Error>(())
    });
    read.map(|()| (payload.kind(), elements)).map_err(io::Error::other)
}

/// Works on a file in another thread, since the disk may be slow and this one serves other clients.
async fn on_disk<T: Send + 'static>(
    mut file: File,
    work: impl FnOnce(&mut File) -> io::Result<T> + Send + 'static,
) -> io::Result<(File, T)> {
    spawn_blocking(move || work(&mut file).map(|done| (file, done))).await?
}
