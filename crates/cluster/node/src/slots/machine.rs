//! The data model of a hash keyspace: a replica whose state is a Redis store. Each entry of its log is a command with the time at
//! which the leader took it.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_core::{Out, RequestId};
use quorate_engine::{BatchNumber, Engine, EngineError, Size, View};
use quorate_kv::wire::WireError;
use quorate_raft::{self as raft, Index, Raft};
use quorate_redis::command::UnixMillis;
use quorate_redis::store::eviction::Evictor;
use quorate_redis::store::snapshot::{SnapshotError, SnapshotMark, SnapshotReader, SnapshotWriter};
use quorate_redis::{Command, Reply, Store, wire};

use super::feeds::Feeds;
use super::leaders::Leading;
use super::scripts::Scripts;
use super::split::{Child, Split};
use super::transfer::Transfer;
use super::waits::Waits;
use crate::node::{Config, Node};
use crate::replica::Replica;
use crate::replica::state_machine::{Incoming, Outgoing, StateMachine, Stop};
use crate::service::NodeResponse;

/// One replica of a shard of the hash keyspace.
pub type SlotShard<E> = Replica<Store<E>>;

/// An entry that holds a command.
const COMMAND: u8 = 1;
/// An entry that splits the shard.
pub(super) const SPLIT: u8 = 2;
/// An entry that holds what scripts have written, with the last index that they saw (`scripts.rs`).
const ROUND: u8 = 3;
/// An entry that moves the shard's time back (`time.rs`). It needs level 7.
const REWIND: u8 = 4;

/// What such a replica has beside its store.
pub struct Own<E: Engine> {
    /// Answers that the node has yet to take.
    pub(super) answered: Vec<(RequestId, NodeResponse)>,
    /// Shards that were split off this one in this step.
    pub(super) children: Vec<Child<E>>,
    /// The change of members that is proposed.
    pub(super) change: Option<RequestId>,
    /// The last proposal towards a rewind.
    pub(super) rewind: Option<RequestId>,
    /// Whether a split is proposed.
    pub(super) is_splitting: bool,
    /// How many commands it has carried out since the node started.
    pub(super) commands: u64,
    /// Requests that wait for an element.
    pub(super) waits: Waits,
    /// Requests with scripts, and the writes behind them.
    pub(super) scripts: Scripts,
    /// What it has for eviction, while it leads and there is a memory limit.
    pub(super) evictor: Option<Box<Evictor>>,
    /// The nodes that listen for messages and changes.
    pub(super) feeds: Feeds,
    /// Its part in a leader transfer with listeners.
    pub(super) transfer: Option<Transfer>,
    /// When it has handed over, and whether it is to split.
    pub(super) leading: Leading,
}

/// A read, and the time at which it is answered.
pub struct Read {
    at: UnixMillis,
    command: Command,
    /// Whether it was made to wait for the entries that were in the log before it.
    is_postponed: bool,
}

impl Read {
    pub(super) fn new(at: UnixMillis, command: Command) -> Self {
        Read { at, command, is_postponed: false }
    }
}

/// The entry for a command that the leader took at a time.
pub(super) fn entry(at: UnixMillis, command: &Command) -> Bytes {
    let command = wire::encode_command(command);
    let mut entry = BytesMut::with_capacity(1 + size_of::<u64>() + command.len());
    entry.put_u8(COMMAND);
    entry.put_u64_le(at.0);
    entry.put_slice(&command);
    entry.freeze()
}

/// The entry for the writes of scripts that saw the state after an index.
pub(super) fn round_entry(seen: Index, at: UnixMillis, writes: &Command) -> Bytes {
    let mut entry = BytesMut::new();
    entry.put_u8(ROUND);
    entry.put_u64_le(seen.0);
    entry.put_u64_le(at.0);
    entry.put_slice(&wire::encode_command(writes));
    entry.freeze()
}

/// The entry that sets the shard's time to `to`, if it still is `from`.
pub(super) fn rewind_entry(from: UnixMillis, to: UnixMillis) -> Bytes {
    [&[REWIND][..], &from.0.to_le_bytes(), &to.0.to_le_bytes()].concat().into()
}

/// What an entry holds.
enum Entry {
    /// A command, which may be meant only for the state after an index.
    Command(UnixMillis, Command, Option<Index>),
    Split(Split),
    Rewind {
        from: UnixMillis,
        to: UnixMillis,
    },
}

fn read_entry(mut entry: Bytes) -> Result<Entry, WireError> {
    let seen = match entry.try_get_u8().map_err(|_| WireError::Missing("kind of command"))? {
        COMMAND => None,
        ROUND => Some(Index(entry.try_get_u64_le().map_err(|_| WireError::Missing("index"))?)),
        SPLIT => return Split::read(entry).map(Entry::Split),
        REWIND => {
            return Ok(Entry::Rewind { from: read_time(&mut entry)?, to: read_time(&mut entry)? });
        }
        kind => {
            return Err(WireError::Unknown { field: "kind of command", value: u64::from(kind) });
        }
    };
    let at = read_time(&mut entry)?;
    let command = wire::decode_command(entry)
        .map_err(|_| WireError::Unknown { field: "command of a hash keyspace", value: 0 })?;
    Ok(Entry::Command(at, command, seen))
}

fn read_time(entry: &mut Bytes) -> Result<UnixMillis, WireError> {
    entry.try_get_u64_le().map(UnixMillis).map_err(|_| WireError::Missing("time"))
}

impl<E: Engine> StateMachine for Store<E> {
    type Engine = E;
    type Own = Own<E>;
    type Query = Read;
    type Outgoing = SnapshotReader<E::View>;
    type Incoming = SnapshotWriter<E>;

    fn open(engine: E, _: &Config) -> (Self, Option<EngineError>) {
        Store::open_anyway(engine)
    }

    fn own(_: &Raft) -> Own<E> {
        Own {
            answered: Vec::new(),
            children: Vec::new(),
            change: None,
            rewind: None,
            transfer: None,
            is_splitting: false,
            commands: 0,
            waits: Waits::default(),
            scripts: Scripts::default(),
            evictor: None,
            feeds: Feeds::default(),
            leading: Leading::default(),
        }
    }

    fn into_engine(self) -> E {
        Store::into_engine(self)
    }

    fn applied(&self) -> &[u8] {
        Store::applied(self)
    }

    fn commit_with(&mut self, applied: &[u8]) {
        Store::commit_with(self, applied);
    }

    fn commit(&mut self) -> BatchNumber {
        Store::commit(self)
    }

    fn flush(&mut self) {
        Store::flush(self);
    }

    fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        Store::poll(self)
    }

    fn size(&self) -> Size {
        Store::size(self)
    }

    fn is_saturated(&self) -> bool {
        Store::is_saturated(self)
    }

    fn outgoing(&mut self, chunk_bytes: usize) -> Result<SnapshotReader<E::View>, EngineError> {
        self.snapshot(chunk_bytes)
    }

    fn incoming(&mut self) -> Option<SnapshotWriter<E>> {
        self.import().ok()
    }

    fn adopt(&mut self, incoming: SnapshotWriter<E>) -> Result<bool, EngineError> {
        match Store::adopt(self, incoming) {
            Err(SnapshotError::Engine(error)) if self.is_unread() => Err(error),
            adopted => Ok(adopted.is_ok()),
        }
    }

    fn apply(
        shard: &mut SlotShard<E>,
        config: &Config,
        index: Index,
        id: Option<RequestId>,
        _: &mut Out<'_, Node<E>>,
    ) -> Result<(), Stop> {
        shard.store.feed_mut().begin_entry(index.0);
        let payload = match shard.raft.log().get(index) {
            Some(entry) if entry.origin.is_some() => entry.payload.clone(),
            // It opens a term, or changes the members.
            Some(_) => return Ok(()),
            None => unreachable!("an entry was compacted before it was applied"),
        };
        let entry = read_entry(payload).map_err(Stop::Unknown)?;
        let is_round = matches!(entry, Entry::Command(_, _, Some(_)));
        let is_batch = matches!(entry, Entry::Command(_, Command::Batch(_), _));
        let is_raise = matches!(entry, Entry::Command(_, Command::RaiseLevel(_), _));
        let reply = match entry {
            Entry::Command(_, _, Some(seen))
                if seen != index.previous() && !config.mutants().has("applies_stale_scripts") =>
            {
                Reply::Missing
            }
            Entry::Command(at, command, _) => {
                shard.own.waits.note(&command);
                shard.store.apply(at, command).map_err(Stop::Engine)?
            }
            Entry::Rewind { from, to } => {
                shard.store.rewind(from, to).map_err(Stop::Engine)?;
                Reply::Done
            }
            Entry::Split(split) => {
                split.apply(shard, config.mutants(), index)?;
                Reply::Done
            }
        };
        shard.own.commands += if is_batch { carried_out(&reply) } else { u64::from(!is_raise) };
        if let Some(id) = id {
            let receipts = shard.store.feed_mut().take_receipts();
            if is_round {
                shard.own.feeds.of_round = receipts;
            } else {
                shard.own.feeds.note(id, receipts);
            }
            shard.own.answered.push((id, NodeResponse::Slot(Ok(reply))));
        }
        Ok(())
    }

    /// An entry that is not committed yet has an earlier time than the read. It may extend a deadline that has passed for the
    /// read, and the key would be gone and then come back. So a read that may find something expired waits for the log.
    fn postpone(shard: &SlotShard<E>, read: &mut Read) -> Option<Index> {
        let last = shard.raft.log().last_index();
        let waits = !read.is_postponed
            && last > shard.applied
            && shard.store.may_see_expiry(read.at, &read.command);
        read.is_postponed |= waits;
        waits.then_some(last)
    }

    fn answer(shard: &mut SlotShard<E>, read: &Read) -> NodeResponse {
        let reply = match shard.store.read(read.at, &read.command) {
            Ok(reply) => reply,
            Err(error) => return shard.refused(error),
        };
        shard.own.commands += match &read.command {
            Command::Batch(_) => {
                carried_out(&reply).saturating_sub(read.command.is_short_batch().into())
            }
            _ => 1,
        };
        NodeResponse::Slot(Ok(reply))
    }

    fn take_answer(
        own: &mut Own<E>,
        id: RequestId,
        response: raft::Response,
    ) -> Option<(RequestId, raft::Response)> {
        if own.change.take_if(|change| *change == id).is_none() {
            return Some((id, response));
        }
        // What came of it shows in the membership. If nothing did, it is proposed again.
        own.answered.push((id, NodeResponse::Slot(Ok(Reply::Done))));
        None
    }

    fn reply(own: &mut Own<E>, id: RequestId, response: NodeResponse, _: &mut Out<'_, Node<E>>) {
        own.answered.push((id, response));
    }
}

impl<V: View> Outgoing for SnapshotReader<V> {
    type Mark = SnapshotMark;

    fn mark(&self) -> SnapshotMark {
        SnapshotReader::mark(self)
    }

    fn chunk_at(mark: &SnapshotMark) -> u64 {
        mark.chunk()
    }

    fn rewind(&mut self, mark: SnapshotMark) {
        SnapshotReader::rewind(self, mark);
    }

    fn read(&mut self) -> Result<Option<Bytes>, EngineError> {
        SnapshotReader::read(self)
    }

    fn is_over(&self) -> bool {
        SnapshotReader::is_over(self)
    }
}

impl<E: Engine> Incoming for SnapshotWriter<E> {
    fn add(&mut self, chunk: &[u8]) -> bool {
        SnapshotWriter::add(self, chunk).is_ok()
    }

    fn level(&self) -> Option<quorate_kv::request::Level> {
        self.info().map(|_| Default::default())
    }

    fn applied(&self) -> Option<Bytes> {
        self.info().map(|info| info.applied.clone())
    }
}

/// How many commands of a batch were carried out, by its reply.
fn carried_out(reply: &Reply) -> u64 {
    let Reply::List(replies) = reply else { return 0 };
    replies.iter().filter(|reply| !matches!(reply, Reply::Moved(_))).count() as u64
}

/// Whether a reply says that the shard does not own the command's slots, so that nothing has happened.
pub(super) fn is_moved(response: &NodeResponse) -> bool {
    matches!(response, NodeResponse::Slot(Ok(Reply::Moved(_))))
}
