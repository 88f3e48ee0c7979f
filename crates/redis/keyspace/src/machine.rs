//! The data model of a Redis keyspace: a replica whose state is a Redis store. Each entry of its log is a command with the time
//! at which the leader took it.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use quorate_core::{GroupId, Mutants, RequestId, SortedMap, UnixMillis};
use quorate_engine::snapshot::Reader;
use quorate_engine::{AnyEngine, BatchNumber, EngineError};
use quorate_multiraft::backup::Description;
use quorate_multiraft::directory::{Directory, Kind, ShardEntry};
use quorate_multiraft::model::{Codec, Committed, Digest, EngineState, StateMachine, Stop};
use quorate_multiraft::router::Access;
use quorate_multiraft::wire::encode_snapshot;
use quorate_multiraft::{FIRST_INDEX, Model, Opened, Replica, Shards};
use quorate_raft::{Index, Raft};
use quorate_redis::blocking::Block;
use quorate_redis::cross_shard::Record;
use quorate_redis::merge::{Merge, MergeStep};
use quorate_redis::message::Message;
use quorate_redis::store::eviction::Evictor;
use quorate_redis::store::snapshot::{SnapshotContents, SnapshotError, SnapshotWriter};
use quorate_redis::{Command, Reply, Store, StoreLevel, wire};

use crate::Answer;
use crate::audience::Attendance;
use crate::blocking::{Blocking, SHARED_POLL_HELD};
use crate::expiry::Expiry;
use crate::feeds::Feeds;
use crate::glances;
use crate::locks::Locks;
use crate::merge::Merging;
use crate::participant::Participant;
use crate::reads::{LongReads, Read};
use crate::receivers::Receivers;
use crate::requests::{Client, Purpose};
use crate::scripts::Scripts;
use crate::size::Growth;
use crate::split::{Child, Split, is_split, slot_range};
use crate::transfer::Transfer;
use crate::waits::{self, Waits};

/// One replica of a shard of the Redis keyspace.
pub type SlotShard = Replica<SlotState>;

/// An entry that holds a command.
const COMMAND: u8 = 1;
/// An entry that splits the shard.
pub(crate) const SPLIT: u8 = 2;
/// An entry that holds what scripts have written, with the last index that they saw (`scripts.rs`).
const ROUND: u8 = 3;
/// An entry that moves the shard's time back (`time.rs`). It needs level 7.
const REWIND: u8 = 4;
/// An entry with a record of a transaction across shards (`participant.rs`). It needs level 9.
const RECORD: u8 = 5;
/// Comes before an entry of another kind while the leader holds locks, with the time of the oldest. It needs level 9.
const LOCKED: u8 = 6;
/// Comes before a command that publishes (`receivers.rs`). It needs level 9.
pub(crate) const RECEIVERS: u8 = 7;

/// The state of such a replica.
pub struct SlotState {
    /// The store.
    pub store: Store,
    pub(crate) mutants: Mutants,
    /// The shards that were split off, until their first states are durable.
    pub(crate) children: Vec<Child>,

    /// The last proposal towards a rewind.
    pub(crate) rewind: Option<RequestId>,
    /// The last proposal that takes slots from the shard, and the last one that takes all.
    pub(crate) split: Option<RequestId>,
    pub(crate) freeze: Option<RequestId>,
    /// The last entry of a split or a merge that it has applied. A frozen shard has no later event.
    pub(crate) frozen_at: u64,
    pub(crate) merging: Merging,
    /// For how many ticks it has flushed for a planned split.
    pub(crate) ticks_before_split: u32,
    /// How many commands it has executed since the node started.
    pub(crate) commands: u64,
    /// Requests that wait for an element.
    pub(crate) waits: Waits,
    pub(crate) blocking: Blocking,
    /// The relays of change feeds that wait for a change.
    pub(crate) outbox_polls: Vec<glances::Poll>,
    /// Requests with scripts, and the writes behind them.
    pub(crate) scripts: Scripts,
    /// The access times of its keys and its evictions in flight, while it leads.
    pub(crate) evictor: Option<Box<Evictor>>,
    /// The nodes that listen for messages and changes.
    pub(crate) feeds: Feeds,
    pub(crate) attendance: Attendance,
    /// Its part in a leader transfer with listeners.
    pub(crate) transfer: Option<Transfer>,
    /// Whether it is to split.
    pub(crate) growth: Growth,
    pub(crate) locks: Locks,
    pub(crate) participant: Participant,
    pub(crate) long_reads: LongReads,
    pub(crate) expiry: Expiry,
    /// Whether it belongs to a standby, which reads at the time of its restore point and logs nothing.
    pub(crate) is_mirror: bool,
    /// The last of its own proposals that it has applied. No earlier one can follow.
    pub(crate) applied_write: Option<RequestId>,
    /// What some requests are answered instead of the store's reply; none if the answer comes later.
    pub(crate) replacements: SortedMap<RequestId, Option<Answer>>,
}

/// The entry for a command that the leader took at a time.
pub(crate) fn entry(at: UnixMillis, command: &Command) -> Bytes {
    let mut head = [COMMAND; 1 + size_of::<u64>()];
    head[1..].copy_from_slice(&at.0.to_le_bytes());
    wire::encode_command_after(&head, command)
}

/// The entry for the writes of scripts that saw the state after an index.
pub(crate) fn round_entry(seen: Index, at: UnixMillis, writes: &Command) -> Bytes {
    let mut entry = BytesMut::new();
    entry.put_u8(ROUND);
    entry.put_u64_le(seen.0);
    entry.put_u64_le(at.0);
    entry.put_slice(&wire::encode_command(writes));
    entry.freeze()
}

/// The entry that sets the shard's time to `to`, if it still is `from`.
pub(crate) fn rewind_entry(from: UnixMillis, to: UnixMillis) -> Bytes {
    [&[REWIND][..], &from.0.to_le_bytes(), &to.0.to_le_bytes()].concat().into()
}

pub(crate) fn record_entry(at: UnixMillis, record: &Record) -> Bytes {
    [&[RECORD][..], &at.0.to_le_bytes(), &wire::encode_record(record)].concat().into()
}

/// An entry as a leader with locks proposes it.
pub(crate) fn locked_entry(since: UnixMillis, entry: &[u8]) -> Bytes {
    [&[LOCKED][..], &since.0.to_le_bytes(), entry].concat().into()
}

/// Removes that time from an entry.
fn take_locked_since(entry: &mut Bytes) -> Option<UnixMillis> {
    if entry.first() != Some(&LOCKED) {
        return Some(UnixMillis(u64::MAX));
    }
    entry.advance(1);
    entry.try_get_u64_le().ok().map(UnixMillis)
}

/// What an entry holds.
enum Entry {
    /// A command, which may be meant only for the state after an index.
    Command(UnixMillis, Command, Option<Index>),
    Record(UnixMillis, Record),
    Split(Split),
    Rewind {
        from: UnixMillis,
        to: UnixMillis,
    },
}

fn read_entry(mut entry: Bytes) -> Option<Entry> {
    let time = |entry: &mut Bytes| entry.try_get_u64_le().ok().map(UnixMillis);
    let seen = match entry.try_get_u8().ok()? {
        COMMAND => None,
        ROUND => Some(Index(entry.try_get_u64_le().ok()?)),
        RECORD => return Some(Entry::Record(time(&mut entry)?, wire::decode_record(entry).ok()?)),
        SPLIT => return Split::decode(entry).ok().map(Entry::Split),
        REWIND => return Some(Entry::Rewind { from: time(&mut entry)?, to: time(&mut entry)? }),
        _ => return None,
    };
    Some(Entry::Command(time(&mut entry)?, wire::decode_command(entry).ok()?, seen))
}

/// The time of an entry with a command or a record, and that record. A command is not decoded.
pub(crate) fn time_and_record(mut entry: Bytes) -> Option<(UnixMillis, Option<Record>)> {
    take_locked_since(&mut entry)?;
    let kind = entry.try_get_u8().ok().filter(|kind| [COMMAND, RECORD].contains(kind))?;
    let at = UnixMillis(entry.try_get_u64_le().ok()?);
    Some((at, if kind == RECORD { wire::decode_record(entry).ok() } else { None }))
}

impl SlotState {
    /// Counts the commands of a read that has its reply.
    pub(crate) fn count_reads(&mut self, command: &Command, reply: &Reply) {
        self.commands += match command {
            Command::Batch(reads) => {
                executed(reply).saturating_sub((reads.first() == Some(&Command::KEEP_SHORT)).into())
            }
            _ => u64::from(!is_for_audience(command)),
        };
    }

    /// Ends the store's batch before an entry that reads or drops whole slots. A batch must say how far the log was applied.
    pub(crate) fn commit_before(&mut self, index: Index, raft: &Raft) {
        let Some(before) = raft.snapshot_at(index.previous()) else {
            unreachable!("an entry was compacted before it was applied");
        };
        self.store.commit_with(&encode_snapshot(&before));
        self.frozen_at = index.0;
        self.blocking.waiters.note_split();
    }

    fn apply_merge(&mut self, merge: &Merge, index: Index, raft: &Raft) -> Result<Reply, Stop> {
        if merge.step.needs_upper_slots() && !self.store.reopen_some()? {
            // The store would delete all of them at once. A replica tries again at its next tick.
            let why = "the records that a split has left are still being deleted";
            return Err(Stop::postponed("a merge", why));
        }
        self.commit_before(index, raft);
        self.merging.ticks = 0;
        self.merging.is_unflushed |= matches!(merge.step, MergeStep::Commit { .. });
        Ok(self.store.apply_merge(merge)?)
    }

    /// Applies a command, and notes what it means for blocked clients. `id` is the request that gets the reply, if that is here.
    fn apply_command(
        &mut self,
        at: UnixMillis,
        locked_since: UnixMillis,
        command: Command,
        id: Option<RequestId>,
    ) -> Result<Reply, Stop> {
        self.waits.note(&command);
        let waiters = &mut self.blocking.waiters;
        waiters.note_applied(command.commands(), !matches!(command, Command::Batch(_)), id);
        let request =
            id.filter(|_| waiters.may_share_fence(&command)).map(|id| (id, command.clone()));
        let reply = self.store.apply_locked(at, locked_since, command)?;
        if let Some((id, request)) = request
            && let Some(corrected) = waiters.correct_lengths(&request, &reply, Some(id))
        {
            self.replacements.insert(id, Some(Ok(corrected)));
        }
        Ok(reply)
    }
}

impl StateMachine for SlotState {
    type Query = Read;
    type Reply = Reply;

    fn apply(
        &mut self,
        Committed { index, mut payload, id, raft, .. }: Committed<'_>,
    ) -> Result<Reply, Stop> {
        self.store.feed_mut().begin_entry(index.0);
        let unknown = || {
            Stop::Unknown("this version does not know its Redis command; upgrade the node".into())
        };
        let locked_since = take_locked_since(&mut payload).ok_or_else(unknown)?;
        let receivers = Receivers::take(&mut payload).ok_or_else(unknown)?;
        let entry = read_entry(payload).ok_or_else(unknown)?;
        let is_round = matches!(entry, Entry::Command(_, _, Some(_)));
        let is_batch = matches!(entry, Entry::Command(_, Command::Batch(_), _));
        let is_internal = matches!(
            entry,
            Entry::Command(_, Command::RaiseLevel(_), _)
                | Entry::Record(_, Record::Prepare(_) | Record::Abort { .. } | Record::Forget(_))
        ) || matches!(&entry, Entry::Command(_, command, _) if is_for_audience(command) || command.as_merge().is_some());
        let mut reply = match entry {
            Entry::Command(_, _, Some(seen))
                if seen != index.previous() && !self.mutants.has("applies_stale_scripts") =>
            {
                Reply::Missing
            }
            Entry::Command(at, command, _) => match command.as_merge() {
                Some(merge) => self.apply_merge(merge, index, raft)?,
                None => self.apply_command(at, locked_since, command, id.filter(|_| !is_round))?,
            },
            Entry::Record(at, record) => {
                let applied = match &record {
                    Record::Decide { last, .. } => Some(last),
                    Record::Commit(id) => self.store.journal().write_set(*id),
                    _ => None,
                };
                applied.iter().flat_map(|set| &set.writes).for_each(|write| self.waits.note(write));
                if let Some(set) = applied {
                    self.blocking.waiters.note_applied(&set.writes, false, None);
                }
                self.store.apply_record(at, locked_since, record)?
            }
            Entry::Rewind { from, to } => self.store.rewind(from, to).map(|_| Reply::Done)?,
            Entry::Split(split) => split.apply(self, raft, index).map(|()| Reply::Done)?,
        };
        if id.is_none() || !raft.is_leader() {
            receivers.fill_in(&mut reply);
        }
        self.commands += if is_batch { executed(&reply) } else { u64::from(!is_internal) };
        if let Some(id) = id {
            self.applied_write = Some(id);
            let receipts = self.store.feed_mut().take_receipts();
            if is_round {
                self.feeds.of_round = receipts;
            } else {
                self.feeds.note(id, receipts);
            }
        }
        Ok(reply)
    }

    fn query(&mut self, read: &Read, raft: &Raft) -> Result<Reply, EngineError> {
        if self.postpone(read) {
            return Ok(Reply::Missing);
        }
        let reply = self.read(read, raft)?.unwrap_or(Reply::Missing);
        self.count_reads(&read.command, &reply);
        Ok(reply)
    }

    fn skip(&mut self, index: Index) {
        self.store.feed_mut().begin_entry(index.0);
    }

    /// The shard that a split creates waits for its replicas.
    fn may_defer(&self, payload: &[u8]) -> bool {
        let kind_at = if payload.first() == Some(&LOCKED) { 1 + size_of::<u64>() } else { 0 };
        matches!(payload.get(kind_at), Some(&(COMMAND | ROUND | RECORD | RECEIVERS)))
    }

    fn requires_term(&self) -> bool {
        self.store.rules() >= StoreLevel::CrossShard
            && !self.mutants.has("binds_no_entry_to_its_term")
    }

    fn describe(&self) -> Description {
        Description {
            first_slot: self.store.first_slot().number().into(),
            last_slot: self.store.slots().last().map_or(0, |slots| slots.last.number().into()),
            keys: self.store.keys(),
            last_token: self.store.last_token(),
            prepared: self.store.journal().prepared().count() as u64,
            merged: self.store.last_merge(),
            is_frozen: self.store.frozen_for().is_some(),
            ..Description::default()
        }
    }

    /// Prepared transactions stay. The new leader takes over their locks, and recovery ends them as after a crash.
    fn restored(&mut self, shard: &ShardEntry, last_token: u64) -> Result<(), EngineError> {
        self.store.skip_tokens(last_token);
        self.store.restart_lineage(shard.group().0, shard.recovery().is_some());
        self.store.own(&[slot_range(shard.slots())])
    }

    fn is_split(&self, payload: &Bytes) -> bool {
        let mut entry = payload.clone();
        take_locked_since(&mut entry).is_some() && entry.first() == Some(&SPLIT)
    }

    fn replay_split(
        &mut self,
        entry: Committed<'_>,
        shard: &ShardEntry,
    ) -> Result<bool, EngineError> {
        let Committed { mut payload, raft, index, .. } = entry;
        match (
            take_locked_since(&mut payload).and_then(|_| read_entry(payload)),
            raft.snapshot_at(index),
        ) {
            (Some(Entry::Split(split)), Some(at)) => {
                split.replay(&mut self.store, &at.membership, slot_range(shard.slots()))
            }
            _ => Ok(false),
        }
    }

    fn is_transferring(&self) -> bool {
        self.transfer.is_some() || self.attendance.delays_transfer()
    }

    fn secure_next_start(&mut self) {
        self.store.rewrite_counts();
    }

    fn open_despite_damage(&mut self, is_only_copy: &dyn Fn(&[u8]) -> bool) -> bool {
        self.store.open_despite_damage(is_only_copy)
    }

    fn losses(&self) -> Option<Vec<String>> {
        self.store.losses()
    }

    fn second_digest(&mut self) -> Option<Digest> {
        self.store.commit();
        Some(Box::new(self.store.prepare_outbox_digest()))
    }

    fn has_garbage(&self) -> bool {
        // A `FLUSHALL` is answered when it is decided, which is before the other shards have applied it.
        self.store.journal().prepared().any(|set| set.footprint.is_whole)
            || self.store.next_removal().is_some_and(|due| due <= self.store.now())
    }

    /// The store must not be durable without the slots that it gave up, before they are durable elsewhere.
    fn is_retained(&self) -> bool {
        !self.children.is_empty()
    }
}

impl EngineState for SlotState {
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
        self.store.commit();
        Box::new(self.store.prepare_digest())
    }

    fn export(&mut self, chunk_bytes: usize) -> Result<Reader, EngineError> {
        self.store.snapshot(chunk_bytes)
    }

    fn new_contents(&self) -> SnapshotContents {
        SnapshotContents::default()
    }

    fn install(&mut self, import: SnapshotWriter) -> Result<bool, EngineError> {
        match self.store.adopt(import) {
            Err(SnapshotError::Engine(error)) if self.store.is_unread() => Err(error),
            adopted => Ok(adopted.is_ok()),
        }
    }

    fn note_unflushed(&mut self, bytes: u64) {
        self.store.note_unflushed(bytes);
    }

    fn is_saturated(&self) -> bool {
        self.store.is_saturated()
    }
}

impl Model for SlotState {
    const KIND: Kind = Kind::SLOTS;
    const BINDS_TO_TERM: bool = true;
    const COMMAND: Codec<Command> =
        Codec { encode: wire::encode_command, decode: |bytes| wire::decode_command(bytes).ok() };
    const REPLY: Codec<Reply> =
        Codec { encode: wire::encode_reply, decode: |bytes| wire::decode_reply(bytes).ok() };

    type Volume = AnyEngine;
    type Options = Mutants;
    type Command = Command;
    type Caller = Client;
    type Purpose = Purpose;

    fn open(engine: AnyEngine, mutants: &Mutants) -> Opened<Self> {
        let (mut store, failed) = Store::open_anyway(engine);
        store.set_mutants(*mutants);
        let state = SlotState {
            store,
            mutants: *mutants,
            children: Vec::new(),
            rewind: None,
            split: None,
            freeze: None,
            frozen_at: 0,
            merging: Merging::default(),
            ticks_before_split: 0,
            commands: 0,
            waits: Waits::default(),
            blocking: Blocking::default(),
            outbox_polls: Vec::new(),
            scripts: Scripts::default(),
            evictor: None,
            feeds: Feeds::default(),
            attendance: Attendance::default(),
            transfer: None,
            growth: Growth::default(),
            locks: Locks::default(),
            participant: Participant::default(),
            long_reads: LongReads::default(),
            expiry: Expiry::default(),
            is_mirror: false,
            applied_write: None,
            replacements: SortedMap::new(),
        };
        Opened { state, stop: failed.map(Stop::Storage) }
    }

    fn close(self) -> AnyEngine {
        self.store.into_engine()
    }

    fn access(command: &Command) -> Access {
        if command.is_read() { Access::Read } else { Access::Write }
    }

    fn held_for(command: &Command) -> Duration {
        match command.as_block() {
            Some(Block::SharedPoll(_)) => SHARED_POLL_HELD,
            _ if glances::is_poll(command) => glances::HELD_AT_MOST,
            _ => Duration::ZERO,
        }
    }

    fn may_be_slow(command: &Command) -> bool {
        match command {
            Command::Batch(commands)
            | Command::Transaction(commands)
            | Command::Guarded { commands, .. } => commands.iter().any(Self::may_be_slow),
            Command::InDatabase(_, command) => Self::may_be_slow(command),
            Command::Collection(_) | Command::Extended(_) => {
                waits::waiter(command).is_none()
                    && !glances::is_poll(command)
                    && command.as_message().is_none()
                    && command.as_cross_shard().is_none()
                    && (command.as_block().is_none() || command.gives_values())
            }
            _ => false,
        }
    }

    /// While root does not know yet that a shard was split, its replica here may.
    ///
    /// An abandoned request has no shard. The router asks only while a write certainly has not happened.
    fn locate(client: &Client, directory: &Directory, shards: &Shards) -> Option<GroupId> {
        if client.is_abandoned(shards.ticks()) {
            return None;
        }
        let shard = directory.shard_of(client.slot.number())?;
        client.owner.set(Some(shard.group()));
        let has_moved = client.moved_from == Some(shard.group());
        let is_split = |replica: &SlotShard| {
            replica.applied() >= FIRST_INDEX && is_split(&replica.state.store, shard)
        };
        let plan = shard.plan().filter(|plan| {
            // A shard that is replaced keeps its requests until the directory has the new one.
            plan.at > u32::from(*shard.slots().start())
                && u32::from(client.slot.number()) >= plan.at
                && !plan.is_cancelled
                && (has_moved || shards.get_as(shard.group()).is_some_and(is_split))
        });
        Some(plan.map_or(shard.group(), |plan| GroupId(plan.group)))
    }

    fn take_back(client: &mut Client, command: &Command) {
        client.returned = Some(Box::new(command.clone()));
    }

    fn is_redirect(client: &mut Client, reply: &Reply) -> bool {
        let has_moved = matches!(reply, Reply::Moved(slot) if *slot == client.slot);
        if has_moved {
            // If the planned shard says so too, the owner is asked again.
            client.moved_from = client.owner.get().filter(|it| client.moved_from != Some(*it));
        }
        has_moved
    }
}

/// Whether nodes send a command by themselves, to keep their subscribers.
fn is_for_audience(command: &Command) -> bool {
    matches!(command.as_message(), Some(Message::Enroll { .. } | Message::AwaitListeners))
}

/// How many commands of a batch were executed, by its reply.
fn executed(reply: &Reply) -> u64 {
    let Reply::List(replies) = reply else { return 0 };
    replies.iter().filter(|reply| !matches!(reply, Reply::Moved(_))).count() as u64
}
