//! What a data model implements. `docs/internals/models.md` goes through an example.
//!
//! | trait | question |
//! |---|---|
//! | [`StateMachine`] | What does an entry do, and what does a read see? |
//! | [`Storage`] | How is the state made durable, measured, compared and copied? |
//! | [`Model`] | Where does a replica keep its data, and how do requests reach a shard? |
//!
//! A model that keeps rows in an engine implements [`TableState`], and gets its `Storage` from that.
//!
//! A replica calls the first two through a trait object. The items with `where Self: Sized` have the model's own types, and the
//! typed layer converts for them.

mod engine_state;
mod table;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, RequestId};
use quorate_engine::AnyView;
use quorate_engine::snapshot::Remnant;
pub use quorate_engine::{BatchNumber, Effort, EngineError, Reclaim, Scrub, Size};
use quorate_raft::{Entry, Index, Raft, Term};

use crate::backup::Description;
use crate::directory::{Directory, Kind, ShardEntry};
use crate::router::Access;
use crate::{Opened, Shards};
pub use engine_state::EngineState;
pub use table::{Table, TableState};

/// The action in the error of an entry that is [postponed](Stop::postponed).
const POSTPONED: &str = "yet apply";

/// Why a state cannot go on. No later entry is applied.
#[derive(Clone, Debug)]
pub enum Stop {
    /// The storage could not be read. After damage the replica fetches a snapshot; after another error it tries again.
    Storage(EngineError),
    /// The data is from a newer version, as the text explains. The node must stop.
    Unknown(String),
}

impl Stop {
    /// The state has done a bounded part of the work that an entry needs first, and must get the same entry again.
    pub fn postponed(what: &str, why: &str) -> Self {
        Stop::Storage(EngineError::Io { action: POSTPONED, what: what.into(), why: why.into() })
    }

    pub(crate) fn is_postponed(&self) -> bool {
        matches!(self, Stop::Storage(EngineError::Io { action: POSTPONED, .. }))
    }
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Stop::Storage(error)
    }
}

/// A committed entry with a command.
pub struct Committed<'a> {
    /// Its position in the log.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The bytes that were proposed.
    pub payload: Bytes,
    /// The request that awaits the reply on this node.
    pub id: Option<RequestId>,
    /// The Raft member, for the membership at this index.
    pub raft: &'a Raft,
}

/// A state that is a function of the entries that were applied to it.
pub trait StateMachine: Storage {
    /// A read that waits until the state is new enough.
    type Query: Any
    where
        Self: Sized;
    /// The result of an entry or a query.
    type Reply: Any
    where
        Self: Sized;

    /// Whether applying an entry reads the storage, and so may meet damage.
    fn reads_to_apply(&self) -> bool {
        true
    }

    /// Applies an entry. After an error the state must be unchanged.
    fn apply(&mut self, entry: Committed<'_>) -> Result<Self::Reply, Stop>
    where
        Self: Sized;

    /// Answers a read from the state as it is.
    fn query(&mut self, query: &Self::Query, raft: &Raft) -> Result<Self::Reply, EngineError>
    where
        Self: Sized;

    /// Whether the only copy may take an entry out of its log, if the entry meets damage. That is wrong for a write that another
    /// group has committed.
    fn may_withdraw(&self, _payload: &Bytes) -> bool {
        true
    }

    /// Whether a follower without a reader may [defer](crate::deferral) an entry. That is right for an entry whose effect shows
    /// only to calls, timers and routed requests, and that no other group waits for.
    fn may_defer(&self, _payload: &[u8]) -> bool {
        false
    }

    /// A hint that these entries are applied next. The state may load what they need together, in less time than one by one.
    fn prefetch(&self, _entries: &[Entry]) {}

    /// Passes over an entry that has no command to apply.
    fn skip(&mut self, _index: Index) {}

    /// Whether an entry has no effect unless it is [bound to its term](Model::BINDS_TO_TERM).
    fn requires_term(&self) -> bool {
        false
    }

    /// What a [backup](crate::backup) and a report note about the state. It must be cheap.
    fn describe(&self) -> Description {
        Description::default()
    }

    /// Adapts a state from a backup or a survivor, or an empty one, to a shard of a new cluster or to a
    /// [recovered](crate::recovery) one. Later fencing tokens must be above `last_token`.
    fn restored(&mut self, _shard: &ShardEntry, _last_token: u64) -> Result<(), EngineError> {
        Ok(())
    }

    /// Whether an entry may give a part of the state to another shard.
    fn is_split(&self, _payload: &Bytes) -> bool {
        false
    }

    /// Applies such an entry for the recovery of a shard, and creates no other. Returns whether later entries concern that shard.
    fn replay_split(
        &mut self,
        _entry: Committed<'_>,
        _shard: &ShardEntry,
    ) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// Whether the model is busy with an [`Event::Transfer`](crate::Event::Transfer). Changes of members wait meanwhile.
    fn is_transferring(&self) -> bool {
        false
    }

    /// The only copy has found damage, and is about to be flushed: writes again from memory what the next start must read.
    fn secure_next_start(&mut self) {}

    /// After damage at the start: makes the rest of the state usable, if `is_only_copy` says so of its marker. Returns whether
    /// it has.
    fn open_despite_damage(&mut self, _is_only_copy: &dyn Fn(&[u8]) -> bool) -> bool {
        false
    }

    /// What the known damage has cost, in words; empty once that data is deleted. None if the model cannot tell.
    fn losses(&self) -> Option<Vec<String>> {
        None
    }

    /// A hash of the contents that earlier versions leave out of the [digest](Storage::digest). It is compared only among the
    /// replicas that give one.
    fn second_digest(&mut self) -> Option<Digest> {
        None
    }

    /// The hash that the archive records of a state, and that a drill computes again. Later versions must compute the same.
    fn archive_digest(&mut self) -> Digest {
        joined_digest(self.digest(), self.second_digest())
    }

    /// Whether the model is still removing what is out of reach, in steps of its own. A defragmentation waits for that.
    fn has_garbage(&self) -> bool {
        false
    }

    /// Whether the data on the disk is still needed as it is. Then the replica is neither flushed nor removed.
    fn is_retained(&self) -> bool {
        false
    }
}

/// Computes a digest. It reads the whole state, so it runs off the event loop.
pub type Digest = Box<dyn FnOnce() -> Result<u64, EngineError> + Send>;

/// One digest that depends on both.
pub fn joined_digest(first: Digest, second: Option<Digest>) -> Digest {
    Box::new(move || Ok(first()? ^ second.map_or(Ok(0), |it| it())?.rotate_left(1)))
}

/// Keeps a state in batches. A crash leaves the state after some batch, with that batch's *marker*: opaque bytes that say how
/// far the log was applied.
pub trait Storage: Any {
    /// A copy of the state, in chunks.
    type Export: Export
    where
        Self: Sized;
    /// Another replica's state, while it arrives.
    type Import: Import
    where
        Self: Sized;

    /// Whether a snapshot leaves out what its follower [holds](Storage::held). The leader then asks before each one.
    fn is_incremental(&self) -> bool {
        false
    }

    /// Whether a snapshot can leave out the records that the follower has from one that broke off. [`Storage::export_beyond`] is
    /// then given what that [`Remnant`] holds.
    fn is_resumable(&self) -> bool {
        false
    }

    /// The records that such a snapshot has left, also before a restart.
    fn partial_import(&self) -> Option<AnyView> {
        None
    }

    /// Frees their space.
    fn discard_partial_imports(&mut self) {}

    /// The last marker; empty if there is no state yet.
    fn marker(&self) -> &[u8];

    /// Ends the batch, with a new marker or with the last one. Returns the newest batch that changed anything.
    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber;

    /// Begins to make all batches durable. A storage may also do so by itself.
    fn flush(&mut self);

    /// The newest durable batch. The log before it is dropped.
    fn poll(&mut self) -> Result<BatchNumber, EngineError>;

    /// As [`Storage::poll`], for a state that has no other copy. It reports damage only if the state cannot go on beside it.
    /// See [`quorate_engine::Engine::poll_despite_damage`] for `may_move`.
    fn poll_despite_damage(&mut self, _may_move: bool) -> Result<BatchNumber, EngineError> {
        self.poll()
    }

    /// The space that the state occupies: for quotas, placement and the timing of flushes.
    fn size(&self) -> Size;

    /// A hash of the contents, which is equal on all replicas that have applied the same entries, in all versions that can
    /// run together. A replica that differs from the majority is replaced.
    fn digest(&mut self) -> Digest;

    /// The state as it is now, with its marker: for snapshots and backups. Later entries must not change it.
    fn export(&mut self, chunk_bytes: usize) -> Result<Self::Export, EngineError>
    where
        Self: Sized;

    /// Begins to receive an export, beside the present state. None if that is not possible now.
    fn import(&mut self) -> Option<Self::Import>
    where
        Self: Sized;

    /// What a snapshot need not send, in the model's own format: the sound parts of this state, and what earlier imports have
    /// stored. It is asked between two imports.
    fn held(&mut self) -> Bytes {
        Bytes::new()
    }

    /// Drops the state, if the last snapshot has found no room beside it and cannot use all of it. Returns the reason if it has.
    /// It is asked before [`Storage::held`].
    fn yield_to_snapshot(&mut self) -> Option<EngineError> {
        None
    }

    /// Why there is no state, if it has [yielded](Storage::yield_to_snapshot) to a snapshot that is not installed yet. The answer
    /// must outlast a restart, or the replica would be taken for a damaged one, or for a new one that needs no log.
    fn why_yielded(&self) -> Option<EngineError> {
        None
    }

    /// As [`Storage::export`], for a replica that [holds](Storage::held) a part of the state.
    fn export_beyond(
        &mut self,
        _held: Bytes,
        chunk_bytes: usize,
    ) -> Result<Self::Export, EngineError>
    where
        Self: Sized,
    {
        self.export(chunk_bytes)
    }

    /// As [`Storage::import`], but the import takes what the export leaves out from what is held. It refuses a chunk if that
    /// is no longer there.
    fn import_beyond(&mut self) -> Option<Self::Import>
    where
        Self: Sized,
    {
        self.import()
    }

    /// The state is wrong though its checksums are right, so no part of it counts as [held](Storage::held).
    fn distrust(&mut self, _why: &EngineError) {}

    /// How many bytes of entries a leader may keep in memory for a follower that gets a snapshot. Beyond them the snapshot
    /// begins again, which costs little if it is incremental.
    fn backlog_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Replaces the state with a complete import, durably. Returns false if the state is as it was, and an error if the old
    /// state is gone and the new one could not be read.
    fn install(&mut self, import: Self::Import) -> Result<bool, EngineError>
    where
        Self: Sized;

    /// Flushes, and begins to free the space of deleted data. The state is polled while it [merges](Size::is_merging).
    fn reclaim(&mut self, _effort: Effort) -> Reclaim {
        Reclaim::done()
    }

    /// The check of the state's next file, as [`Engine::scrub`](quorate_engine::Engine::scrub).
    fn scrub(&self, _below: u64) -> Option<Scrub> {
        None
    }

    /// Whether further entries must wait for a later step, to bound the memory and the time of this one.
    fn is_saturated(&self) -> bool {
        false
    }
}

/// A state as a stream of chunks.
pub trait Export: Any + Send {
    /// A position between two chunks.
    type Position: Any + Clone + Send
    where
        Self: Sized;

    /// The position before the next chunk.
    fn position(&self) -> Self::Position
    where
        Self: Sized;

    /// Goes back to an earlier position.
    fn rewind(&mut self, position: Self::Position)
    where
        Self: Sized;

    /// Whether [`Export::read`] would not wait for the disk. An export may read ahead in the background once it is asked this.
    fn is_ready(&mut self) -> bool {
        true
    }

    /// The next chunk, and whether it is the last; none after that. An error leaves the position as it was.
    fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError>;

    /// Has all reads from the first chunk on leave out damaged data, if the model can give a valid state without it.
    fn skip_damage(&mut self) {}

    /// What the chunks before the position have left out, in words.
    fn skipped(&self) -> Vec<String> {
        Vec::new()
    }

    /// How many keys the chunks have, if they leave some out.
    fn keys_left(&self) -> Option<u64> {
        None
    }
}

/// Takes the chunks of an [`Export`].
pub trait Import: Any {
    /// Takes the next chunk. Returns whether it is valid, or the text of a [`Stop::Unknown`].
    fn add(&mut self, chunk: &[u8]) -> Result<bool, String>;

    /// Whether [`Import::add`] would not wait for the disk. An import may write in the background once it is asked this. The
    /// next call of `add` then reports a failure.
    fn is_ready(&mut self) -> bool {
        true
    }

    /// Whether no chunk is still to be written. The import begins to write those that are.
    fn is_settled(&mut self) -> bool {
        true
    }

    /// Has the [partial import](Storage::partial_import) include all chunks so far.
    fn checkpoint(&mut self) {}

    /// Takes the records that a [resumed](Storage::is_resumable) export leaves out from a remnant.
    fn reuse(&mut self, _remnant: Arc<Remnant>) {}

    /// How many bytes it has taken from there.
    fn reused_bytes(&self) -> u64 {
        0
    }

    /// The marker of the state, once all chunks were taken and the import [is settled](Import::is_settled).
    fn marker(&self) -> Option<Bytes>;
}

/// Converts between a value and its bytes in a message.
pub struct Codec<T> {
    /// Encodes.
    pub encode: fn(&T) -> Bytes,
    /// Decodes; none if the bytes are invalid.
    pub decode: fn(Bytes) -> Option<T>,
}

impl<T: prost::Message + Default> Codec<T> {
    /// Protocol buffers.
    pub const PROTOBUF: Self = Codec {
        encode: |value| value.encode_to_vec().into(),
        decode: |bytes| T::decode(bytes).ok(),
    };
}

/// A data model: the state of one shard's replica, and the requests to it.
pub trait Model: StateMachine + Sized {
    /// The kind of the keyspaces that have this model.
    const KIND: Kind;
    /// Whether an entry takes effect only in the term of the leader that proposed it. A model needs that if its leader checks
    /// requests against its memory, because Raft submits the proposals of a deposed leader to the next one.
    const BINDS_TO_TERM: bool = false;
    /// Whether root's log commits the model's writes. Then root fences the old group of a [recovered](crate::recovery) shard, and
    /// the model must call [`catch_up_rebuilds`](crate::TypedShards::catch_up_rebuilds) at each tick.
    const COMMITS_IN_ROOT: bool = false;
    /// Whether the model may use the disk space that is [kept for root](crate::disk_pressure). Its followers then never stop.
    const SHARES_SPACE_OF_ROOT: bool = false;
    /// Whether the model [fills volumes](crate::TypedShards::create_volume) for shards that are only planned. A volume without a
    /// state is then one of those, and the model must call [`Shards::remove_unwanted_volumes`].
    const PREPARES_VOLUMES: bool = false;
    /// The encoding of forwarded commands.
    const COMMAND: Codec<Self::Command>;
    /// The encoding of their replies.
    const REPLY: Codec<Self::Reply>;

    /// Where a replica keeps its data: an engine, a folder, a file.
    type Volume: Any;
    /// What [`Model::open`] needs besides.
    type Options: Any;
    /// What a shard is asked to do.
    type Command: Any + Clone;
    /// The part of a request that stays on its sender: who waits for the reply, and which key it concerns.
    type Caller: Any;
    /// Why the model proposes an entry by itself.
    type Purpose: Any + Copy;

    /// The state in a volume.
    fn open(volume: Self::Volume, options: &Self::Options) -> Opened<Self>;

    /// Gives the volume back.
    fn close(self) -> Self::Volume;

    /// Which replicas may execute a command, and how often.
    fn access(command: &Self::Command) -> Access;

    /// For how long a leader may hold a read that is a long poll. Until then, its silence is no reason to doubt it.
    fn held_for(_command: &Self::Command) -> Duration {
        Duration::ZERO
    }

    /// Whether a read may keep its leader busy for so long that another is elected. It is not sent to that one right away.
    fn may_be_slow(_command: &Self::Command) -> bool {
        false
    }

    /// The shard for a request. It is asked before each attempt. [`Shards::get_as`] gives the replicas here.
    fn locate(caller: &Self::Caller, directory: &Directory, shards: &Shards) -> Option<GroupId>;

    /// Takes back a command that has not happened, because its shard is in another event loop now. The request then fails with
    /// [`Failure::NoShard`](crate::Failure::NoShard). Only shards with slots change their loops.
    fn take_back(_caller: &mut Self::Caller, _command: &Self::Command) {}

    /// Whether a reply says that the request is for another shard, and did not happen.
    fn is_redirect(_caller: &mut Self::Caller, _reply: &Self::Reply) -> bool {
        false
    }
}
