//! The data model of a shard of etcd's keyspace: a store that stages writes, and applies them as root has committed them.

use std::sync::Arc;

use bytes::Bytes;
use prost::{Message, Oneof};
use quorate_core::GroupId;
use quorate_engine::snapshot::Reader;
use quorate_engine::{AnyEngine, BatchNumber, EngineError};
use quorate_kv::ledger::{Advance, Stage};
use quorate_kv::request::{LeaseId, Revision};
use quorate_kv::store::snapshot::{SnapshotContents, SnapshotWriter};
use quorate_kv::store::{Binding, Store};
use quorate_kv::wire::WireError;
use quorate_multiraft::backup::Description;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::model::{Codec, Committed, Digest, EngineState, StateMachine, Stop};
use quorate_multiraft::router::Access;
use quorate_multiraft::{Model, Opened, Replica, Shards};
use quorate_raft::Raft;
use quorate_root::Config;
use quorate_root::storage;

use crate::loops::Caller;
use crate::messages::{Question, Reply, Stages};

/// One replica of a shard of etcd's keyspace.
pub type RangeShard = Replica<RangeState>;

/// The state of such a replica.
pub struct RangeState {
    /// The store.
    pub store: Store,
    config: Arc<Config>,
    /// Whether it has proposed to advance, and has no answer.
    pub(crate) is_advancing: bool,
    /// The shard's last commit in the ledger, at the last tick and at the one before.
    pub(crate) last_commits: [Revision; 2],
    /// The store's revision after the last step.
    pub(crate) spread: Revision,
    /// How many snapshots it has installed.
    pub(crate) adoptions: u64,
    /// While it is made from a survivor: the first binding whose lease is yet to be looked up in root.
    pub(crate) unchecked: Binding,
}

#[derive(Clone, PartialEq, Message)]
struct Payload {
    #[prost(oneof = "Entry", tags = "1, 2, 3")]
    entry: Option<Entry>,
}

/// What an entry of a shard's log holds.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Entry {
    #[prost(message, tag = "1")]
    Stage(Stage),
    #[prost(message, tag = "2")]
    Advance(Advance),
    /// Since level 12.
    #[prost(message, tag = "3")]
    Stages(Stages),
}

impl Entry {
    pub(crate) fn into_bytes(self) -> Bytes {
        Payload { entry: Some(self) }.encode_to_vec().into()
    }

    fn read(bytes: Bytes) -> Result<Self, WireError> {
        let length = bytes.len();
        let payload = Payload::decode(bytes)?;
        match length.saturating_sub(payload.encoded_len()) {
            0 => payload.entry.ok_or(WireError::Missing("kind of command")),
            unknown => Err(WireError::UnknownFields(unknown)),
        }
    }
}

impl StateMachine for RangeState {
    /// Raft is asked for a read only to find out that the leader still leads.
    type Query = ();
    type Reply = Reply;

    fn apply(&mut self, entry: Committed<'_>) -> Result<Reply, Stop> {
        // Damage in the only copy must fail a write before root commits it.
        let is_alone = entry.raft.membership().has_one_voter();
        let probe = |stages: &[Stage]| {
            stages.iter().filter(|_| is_alone).try_for_each(|it| self.store.probe(it))
        };
        match Entry::read(entry.payload).map_err(|error| Stop::Unknown(error.to_string()))? {
            Entry::Stage(stage) => {
                probe(std::slice::from_ref(&stage))?;
                self.store.stage([stage])?;
            }
            Entry::Stages(all) => {
                probe(&all.stages)?;
                self.store.stage(all.stages)?;
            }
            Entry::Advance(advance) => self.store.advance(&advance)?,
        }
        Ok(Reply::default())
    }

    fn may_withdraw(&self, payload: &Bytes) -> bool {
        !matches!(Entry::read(payload.clone()), Ok(Entry::Advance(_)))
    }

    /// A read that waits for a revision is an open request of its replica.
    fn may_defer(&self, _: &[u8]) -> bool {
        true
    }

    fn query(&mut self, (): &(), _: &Raft) -> Result<Reply, EngineError> {
        Ok(Reply::default())
    }

    fn describe(&self) -> Description {
        let (keys, revision) = (self.store.live_keys() as u64, self.store.revision().0);
        Description { keys, revision, ..Description::default() }
    }

    fn has_garbage(&self) -> bool {
        self.store.has_garbage()
    }
}

impl EngineState for RangeState {
    type Contents = SnapshotContents;

    fn engine(&self) -> &AnyEngine {
        self.store.engine()
    }

    fn engine_mut(&mut self) -> &mut AnyEngine {
        self.store.engine_mut()
    }

    fn marker(&self) -> &[u8] {
        self.store.applied()
    }

    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber {
        match marker {
            Some(marker) => self.store.commit_with(marker),
            None => self.store.commit(),
        }
    }

    fn digest(&mut self) -> Digest {
        storage::digest(&mut self.store)
    }

    fn export(&mut self, chunk_bytes: usize) -> Result<Reader, EngineError> {
        self.store.snapshot(chunk_bytes)
    }

    fn new_contents(&self) -> SnapshotContents {
        storage::new_contents(&self.config)
    }

    fn install(&mut self, import: SnapshotWriter) -> Result<bool, EngineError> {
        let is_installed = self.store.adopt(import).is_ok();
        self.adoptions += u64::from(is_installed);
        Ok(is_installed)
    }
}

impl Model for RangeState {
    const KIND: Kind = Kind::RANGES;
    const COMMITS_IN_ROOT: bool = true;
    const SHARES_SPACE_OF_ROOT: bool = true;
    const PREPARES_VOLUMES: bool = true;
    const COMMAND: Codec<Question> = Codec::PROTOBUF;
    const REPLY: Codec<Reply> = Codec::PROTOBUF;

    type Volume = AnyEngine;
    type Options = Arc<Config>;
    type Command = Question;
    type Caller = Caller;
    /// The model's only own entry is an [`Advance`].
    type Purpose = ();

    fn open(engine: AnyEngine, config: &Arc<Config>) -> Opened<Self> {
        storage::open(engine, config, |store| RangeState {
            spread: store.revision(),
            store,
            config: config.clone(),
            is_advancing: false,
            last_commits: Default::default(),
            adoptions: 0,
            unchecked: (LeaseId(0), Bytes::new()),
        })
    }

    fn close(self) -> AnyEngine {
        self.store.into_engine()
    }

    fn access(_: &Question) -> Access {
        Access::AnyReplica
    }

    fn locate(call: &Caller, directory: &Directory, _: &Shards) -> Option<GroupId> {
        directory.ranges().iter().any(|shard| shard.group() == call.group).then_some(call.group)
    }
}
