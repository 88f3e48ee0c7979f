//! What an event loop does in a member of a standby. `docs/internals/standby.md` has the design.
//!
//! Each replica is a *mirror*: its state is [fed](Feed) from the archive, and keeps the marker of the source's log. Its own Raft
//! log changes no state, and is never compacted. A shard's mirror is the only voter of its group, so each one serves reads.
//!
//! The *gate* keeps those reads out while the mirrors go from one restore point to the next.

use bytes::Bytes;
use prost::Message;
use quorate_core::UnixMillis;
use quorate_engine::EngineError;
use quorate_raft::{Entry, Index};

use crate::Host;
use crate::directory::ShardEntry;
use crate::host::{Context, Owners, Signal};

/// One step of a mirror towards a restore point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Feed {
    /// Changes nothing.
    Position,
    /// Begins a base beside the state. It creates the replica if there is none.
    BeginBase,
    /// The next chunk of that base.
    Chunk(Bytes),
    /// Replaces the state with that base.
    InstallBase,
    /// Applies as many of the entries that follow the mirror's position as its memory allows.
    Entries {
        /// They are consecutive.
        entries: Vec<Entry>,
        /// The shard at the restore point; none for root.
        shard: Option<Box<ShardEntry>>,
    },
    /// Makes the state durable.
    Flush,
}

/// The outcome of a [`Feed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fed {
    /// It is done. The state has the source's entries up to this index; there is none without a sound state.
    At(Option<Index>),
    /// Nothing was done, because the disk is behind. The caller repeats the step.
    Busy,
    /// The step has failed. After damage, the mirror needs a base.
    Failed(EngineError),
}

/// An entry in the own log of root's mirror.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct OwnRecord {
    /// Random bytes for the key of tokens. Only the first record with them counts.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub secret: Option<Bytes>,
    /// What the proposing member announces to clients, in a format that the catalog knows.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub announcement: Option<Bytes>,
}

/// The restore point that the mirrors have, and whether they have it whole.
#[derive(Default)]
pub(crate) struct PointGate {
    /// The start of the last whole point. It is the standby's time, and names the point among the members.
    time: UnixMillis,
    is_open: bool,
}

impl OwnRecord {
    /// The payload of its entry.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// The reverse of [`Self::to_bytes`]; none for any other payload.
    pub fn from_bytes(payload: &[u8]) -> Option<Self> {
        Self::decode(payload).ok()
    }
}

impl std::fmt::Debug for OwnRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnRecord")
    }
}

impl Host {
    /// Whether the node is a member of a standby.
    #[inline]
    pub fn is_standby(&self) -> bool {
        self.point_gate.is_some()
    }

    /// Whether reads must wait, because the node is a member of a standby and has no whole restore point now.
    #[inline]
    pub fn is_between_points(&self) -> bool {
        self.point_gate.as_ref().is_some_and(|it| !it.is_open)
    }

    /// The start of a standby's last whole restore point, or 0 before the first.
    #[inline]
    pub fn point_time(&self) -> Option<UnixMillis> {
        self.point_gate.as_ref().map(|it| it.time)
    }

    /// Keeps reads out from now on. This must precede each [`Feed`] that changes a state.
    pub fn close_point(&mut self) {
        self.point_gate.iter_mut().for_each(|it| it.is_open = false);
    }
}

impl Context<'_> {
    /// All mirrors have the point that began at `time`, and the host has that point's directory.
    pub fn open_point(&mut self, owners: &mut Owners<'_>, time: UnixMillis) {
        self.host.point_gate.iter_mut().for_each(|it| *it = PointGate { time, is_open: true });
        self.signal(owners, &Signal::Directory);
    }
}
