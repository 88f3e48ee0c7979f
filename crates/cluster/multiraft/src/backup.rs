//! The states of shards in a backup, for any data model.
//!
//! [`Shards::export`] takes views of the replicas on one node, and [`restore`] makes one of them the first state of a shard in a
//! new cluster. [`Directory::restored`](crate::directory::Directory::restored) says which shards that cluster has. A model whose
//! requests span shards must keep them from running while the views are taken.

#![expect(
    clippy::disallowed_types,
    reason = "a view leaves the state machine, and other threads read it"
)]

use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::{GroupId, lock};
use quorate_engine::EngineError;
use quorate_raft::Membership;

use crate::care::Parcel;
use crate::directory::{InitialMember, Kind, ShardEntry, membership_of};
use crate::erased::{AnyExport, AnyPosition, AnyState};
use crate::model::Digest;
use crate::{FIRST_INDEX, Host, Model, Opened, Replica, Shards, first_marker};

/// The size of a chunk. One fits into the answer to a peer's request.
pub const CHUNK_BYTES: usize = 768 << 10;

/// What a data model says about one of its states.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Description {
    /// The first slot that it owns, in a keyspace of slots.
    #[prost(uint32, tag = "1")]
    pub first_slot: u32,
    /// The last one.
    #[prost(uint32, tag = "2")]
    pub last_slot: u32,
    /// How many keys it has.
    #[prost(uint64, tag = "3")]
    pub keys: u64,
    /// The highest fencing token that it may have given out.
    #[prost(uint64, tag = "4")]
    pub last_token: u64,
    /// How many transactions it has prepared, and not ended.
    #[prost(uint64, tag = "5")]
    pub prepared: u64,
    /// In a keyspace of ranges, the revision up to which it has all writes.
    #[prost(int64, tag = "6")]
    pub revision: i64,
    /// In a topic, the offset of the next record. An earlier version gives 0.
    #[prost(int64, tag = "7")]
    pub end_offset: i64,
    /// The id of the last merge that has given it slots. Since level 21.
    #[prost(uint32, tag = "18")]
    pub merged: u32,
    /// Whether it refuses commands, because another shard may have taken all its slots. Since level 21.
    #[prost(bool, tag = "19")]
    pub is_frozen: bool,
}

impl StateInfo {
    /// Of two states with the same slot, the one with the higher number has got it later: by a split, a merge or a recovery.
    pub fn slots_since(&self) -> u32 {
        self.group.max(self.description.merged)
    }
}

/// The state of one replica at one moment.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct StateInfo {
    /// The shard.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// The number of its model's [`Kind`].
    #[prost(uint32, tag = "2")]
    pub kind: u32,
    /// The replica's term.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// The last entry that it had applied.
    #[prost(uint64, tag = "4")]
    pub applied: u64,
    /// The space that it occupied.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// What the model says.
    #[prost(message, required, tag = "6")]
    pub description: Description,
    /// The term of the last applied entry.
    #[prost(uint64, tag = "7")]
    pub applied_term: u64,
}

/// Which replicas are exported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    /// Those that lead, and have applied all entries of earlier terms.
    Leaders,
    /// All that have a state, however old.
    All,
}

/// A view of a replica's state. The replica's volume is not removed while a clone of this exists.
#[derive(Clone)]
pub struct Exported {
    /// What it is a view of.
    pub info: StateInfo,
    /// Whether no other replica has the state.
    is_only_copy: bool,
    reader: Arc<Mutex<Reader>>,
    digest: Option<Parcel<Digest>>,
}

/// The chunks of a state, in order.
pub type ChunkStream<'a> = Box<dyn Iterator<Item = Result<Bytes, EngineError>> + 'a>;

struct Reader {
    export: Box<dyn AnyExport>,
    start: AnyPosition,
    /// The position before the last chunk that was read.
    previous: AnyPosition,
    next: u64,
    _pin: Arc<()>,
}

impl StateInfo {
    /// The order of a shard's states. An entry that a deposed leader has never committed comes before those of later terms.
    pub fn recency(&self) -> (u64, u64) {
        (self.applied_term, self.applied)
    }
}

impl Exported {
    /// A view that is read by an export.
    pub fn new(info: StateInfo, export: Box<dyn AnyExport>, pin: Arc<()>) -> Self {
        let (start, previous) = (export.position_any(), export.position_any());
        let reader = Reader { export, start, previous, next: 0, _pin: pin };
        Exported { info, is_only_copy: false, reader: Arc::new(Mutex::new(reader)), digest: None }
    }

    /// Adds the [digest](crate::model::StateMachine::archive_digest) of the same state.
    pub fn with_digest(self, digest: Digest) -> Self {
        Exported { digest: Some(Parcel::new(digest)), ..self }
    }

    /// Computes that digest, once. It reads the whole state, so don't call it in an event loop.
    pub fn compute_digest(&self) -> Option<Result<u64, EngineError>> {
        Some(self.digest.as_ref()?.take()?())
    }

    /// The first chunk, the next one, or the last one again; none after the end. It reads from the disk, so don't call it in an
    /// event loop.
    ///
    /// # Errors
    /// If the storage could not be read, or the number is any other.
    pub fn chunk(&self, number: u64) -> Result<Option<Bytes>, EngineError> {
        let chunk = lock(&self.reader).chunk(number);
        chunk.map_err(|error| if self.is_only_copy { error.in_only_copy() } else { error })
    }

    /// See [`Export::skip_damage`](crate::model::Export::skip_damage).
    pub fn skip_damage(&self) {
        lock(&self.reader).export.skip_damage();
    }

    /// See [`Export::skipped`](crate::model::Export::skipped).
    pub fn skipped(&self) -> Vec<String> {
        lock(&self.reader).export.skipped()
    }

    /// See [`Export::keys_left`](crate::model::Export::keys_left).
    pub fn keys_left(&self) -> Option<u64> {
        lock(&self.reader).export.keys_left()
    }

    /// All chunks, from the first on.
    pub fn chunks(&self) -> ChunkStream<'_> {
        Box::new((0..).map_while(|number| self.chunk(number).transpose()))
    }
}

impl Reader {
    fn chunk(&mut self, number: u64) -> Result<Option<Bytes>, EngineError> {
        match self.next.checked_sub(number) {
            _ if number == 0 => self.export.rewind_any(&self.start),
            Some(0) => {}
            Some(1) => self.export.rewind_any(&self.previous),
            _ => return Err(failed("read", format!("chunk {number} is out of order"))),
        }
        (self.next, self.previous) = (number, self.export.position_any());
        let chunk = self.export.read()?;
        self.next += 1;
        Ok(chunk.map(|(chunk, _)| chunk))
    }
}

impl Shards {
    /// Takes views of some replicas. One that cannot be read is left out.
    pub fn export(&mut self, selection: Selection, host: &Host) -> Vec<Exported> {
        let is_selected = |group: GroupId, replica: &Replica| {
            // Such a replica may stand in for one that was lost with its disk.
            let began_empty =
                host.directory().shard(group).is_some_and(|it| it.bootstrap().is_some());
            let has_state = replica.applied() > FIRST_INDEX
                || (replica.applied() == FIRST_INDEX && !began_empty);
            let leads = replica.raft.is_leader() && replica.has_caught_up();
            has_state && replica.why_unusable().is_none() && (leads || selection == Selection::All)
        };
        let mut views = Vec::new();
        for (group, replica) in
            self.replicas.iter_mut().filter(|(group, it)| is_selected(**group, it))
        {
            // A replica at rest does not poll, so it has not heard of the damage that an earlier backup has met.
            let is_at_rest = !self.busy.contains(group) && !replica.state.is_retained();
            if is_at_rest
                && !replica.is_only_copy()
                && replica.state.poll().is_err_and(|it| it.is_damage())
            {
                self.busy.insert(*group);
            } else {
                views.extend(export(replica, self.kind).ok());
            }
        }
        views
    }

    /// How many committed entries the usable replicas have yet to apply. One that must retain its data counts as one more.
    pub fn backlog(&self) -> u64 {
        let usable = self.replicas.values().filter(|it| it.why_unusable().is_none());
        let backlog = |it: &Replica| {
            it.raft.commit().0.saturating_sub(it.applied().0) + u64::from(it.state.is_retained())
        };
        usable.map(|it| backlog(it)).sum()
    }
}

impl Replica {
    pub(crate) fn state_info(&self, kind: Kind, description: Description) -> StateInfo {
        StateInfo {
            group: self.group.0,
            kind: kind.0.into(),
            term: self.raft.term().0,
            applied: self.applied().0,
            bytes: self.occupied_bytes(),
            description,
            applied_term: self.raft.log().term_at(self.applied()).map_or(0, |term| term.0),
        }
    }
}

fn export(replica: &mut Replica, kind: Kind) -> Result<Exported, EngineError> {
    let export = replica.state.export_any(None, CHUNK_BYTES)?;
    let info = replica.state_info(kind, replica.state.describe());
    let is_only_copy = replica.is_only_copy();
    Ok(Exported { is_only_copy, ..Exported::new(info, export, replica.pins.clone()) })
}

/// Gives a volume the first state of a shard in a new cluster: an exported one, or else its replayed or empty one. All
/// later fencing tokens are above `last_token`. The volume is being flushed when this returns.
///
/// # Errors
/// If the chunks cannot be read, are no state of this model, or cannot be written.
pub fn restore<M: Model>(
    volume: M::Volume,
    options: &M::Options,
    shard: &ShardEntry,
    chunks: Option<ChunkStream<'_>>,
    last_token: u64,
) -> Result<M::Volume, EngineError> {
    let Opened { mut state, .. } = M::open(volume, options);
    restore_state(&mut state, shard, chunks, last_token)?;
    Ok(state.close())
}

fn restore_state(
    state: &mut dyn AnyState,
    shard: &ShardEntry,
    chunks: Option<ChunkStream<'_>>,
    last_token: u64,
) -> Result<(), EngineError> {
    if let Some(chunks) = chunks {
        install_chunks(state, chunks)?;
    }
    state.restored(shard, last_token)?;
    state.commit(Some(&first_marker(Arc::new(restored_members(shard)))));
    state.flush();
    Ok(())
}

/// Replaces a state with an exported one.
pub(crate) fn install_chunks(
    state: &mut dyn AnyState,
    chunks: ChunkStream<'_>,
) -> Result<(), EngineError> {
    let refused = || failed("restore", "it is damaged, or the disk has no room for it".into());
    let mut import = state.import_any().ok_or_else(refused)?;
    for chunk in chunks {
        if !import.add(&chunk?).map_err(|why| failed("restore", why))? {
            return Err(refused());
        }
    }
    if !state.install_any(import)? {
        return Err(refused());
    }
    Ok(())
}

/// The members that a shard of a restored cluster begins with.
pub fn restored_members(shard: &ShardEntry) -> Membership {
    let members = shard.nodes().map(|node| InitialMember { node: node.0, incarnation: 0 });
    membership_of(&members.collect::<Vec<_>>())
}

pub(crate) fn failed(action: &'static str, why: String) -> EngineError {
    EngineError::Io { action, what: "the state of a shard".into(), why }
}

impl fmt::Debug for Exported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exported").field("info", &self.info).finish_non_exhaustive()
    }
}

/// Two views are equal if one is a clone of the other.
impl PartialEq for Exported {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.reader, &other.reader)
    }
}

impl Eq for Exported {}
