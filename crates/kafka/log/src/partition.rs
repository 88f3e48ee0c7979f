//! A partition as a model of `quorate-multiraft`.

use std::cmp::Ordering;

use quorate_core::{GroupId, Mutants, RequestId};
use quorate_engine::EngineError;
use quorate_multiraft::backup::Description;
use quorate_multiraft::directory::{Directory, Kind, ShardEntry};
use quorate_multiraft::model::{Codec, Committed, StateMachine, Stop, Storage};
use quorate_multiraft::router::Access;
use quorate_multiraft::{Model, Opened, Shards};
use quorate_raft::{Raft, Term};

use crate::batch::BLOB_BYTES_MIN;
use crate::entry::Entry;
use crate::followers::FollowerReads;
use crate::log::Stamp;
use crate::{
    CompactionTrouble, Found, Records, Refusal, Reply, Routed, Search, Target, Volume, routed,
};

/// The state of one replica of a partition.
pub struct Partition {
    pub(crate) volume: Volume,
    pub(crate) follower_reads: FollowerReads,
    /// The last term that this replica has led, and the tick at which it began to.
    pub(crate) led_since: (Term, u64),
}

/// A read that waits for a read index.
pub struct Query {
    pub(crate) question: Question,
    /// The epoch that the client knows.
    pub(crate) leader_epoch: i32,
    /// This replica's term when it was asked, and whether it led that term.
    pub(crate) term: Term,
    pub(crate) is_leader: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Question {
    Fetch { offset: i64, bytes_max: u32 },
    Offset(Target),
    EpochEnd(i32),
    Producers,
}

impl Query {
    pub(crate) fn new(question: Question, leader_epoch: i32, raft: &Raft) -> Self {
        Query { question, leader_epoch, term: raft.term(), is_leader: raft.is_leader() }
    }
}

impl Partition {
    /// The offset of the first record that was not deleted.
    pub fn start_offset(&self) -> i64 {
        self.volume.log().start_offset
    }

    /// The offset of the next record.
    pub fn end_offset(&self) -> i64 {
        self.volume.log().end_offset
    }

    /// The size of its record batches.
    pub fn record_bytes(&self) -> u64 {
        self.volume.log().segments.iter().map(|it| it.span.bytes).sum()
    }

    /// Why compaction does not free this replica's space.
    pub fn compaction_trouble(&self) -> Option<CompactionTrouble> {
        self.volume.compaction_trouble()
    }

    pub(crate) fn producers(&self) -> Reply {
        let log = self.volume.log();
        Reply::Producers(log.producers.describe(|id| log.transactions.first_offset_of(id)))
    }

    /// The last stable offset: all transactions below it have ended.
    pub fn stable_offset(&self) -> i64 {
        self.volume.log().stable_offset()
    }

    /// This replica's batches from an offset on, however far it is behind.
    pub fn records(&self, offset: i64, bytes_max: u32) -> Records {
        Records::new(self.volume.log(), offset, bytes_max.into(), self.volume.mutants)
    }

    /// Answers from the state as it is.
    pub(crate) fn answer(&self, query: &Query) -> Reply {
        match self.answer_as_leader(query) {
            // After the first a consumer resets its offset, and after the second it asks the same replica again.
            Reply::Refused(Refusal::OffsetOutOfRange | Refusal::UnknownLeaderEpoch)
                if !query.is_leader =>
            {
                Reply::Refused(Refusal::OnlyLeaderKnows)
            }
            reply => reply,
        }
    }

    fn answer_as_leader(&self, query: &Query) -> Reply {
        let log = self.volume.log();
        let (start_offset, end_offset) = (log.start_offset, log.end_offset);
        let current = log.leader_epoch(query.term.0);
        match query.leader_epoch.cmp(&current) {
            Ordering::Less if query.leader_epoch >= 0 => {
                return Reply::Refused(Refusal::FencedLeaderEpoch);
            }
            Ordering::Greater => return Reply::Refused(Refusal::UnknownLeaderEpoch),
            _ => {}
        }
        let at = |offset| {
            let leader_epoch = log.epoch_at(offset).unwrap_or(current);
            Reply::Offset(Found { offset, timestamp: -1, leader_epoch })
        };
        match query.question {
            Question::Fetch { offset, .. } if !(start_offset..=end_offset).contains(&offset) => {
                Reply::Refused(Refusal::OffsetOutOfRange)
            }
            Question::Fetch { offset, bytes_max } => Reply::Fetched {
                start_offset,
                end_offset,
                records: self.records(offset, bytes_max),
            },
            Question::Offset(Target::Earliest) => at(start_offset),
            Question::Offset(Target::Latest) => at(end_offset),
            Question::Offset(Target::Stable) => at(log.stable_offset()),
            Question::Producers => self.producers(),
            Question::Offset(Target::MaxTimestamp) => Reply::Search(Search::new(log, None)),
            Question::Offset(Target::Time(time)) => Reply::Search(Search::new(log, Some(time))),
            Question::EpochEnd(epoch) => {
                let (epoch, end_offset) = log.epoch_end(epoch, current);
                Reply::EpochEnd { epoch, end_offset }
            }
        }
    }
}

impl StateMachine for Partition {
    type Query = Query;
    /// None for a compaction, and for a read whose leader has lost its term.
    type Reply = Option<Reply>;

    fn reads_to_apply(&self) -> bool {
        false
    }

    fn apply(&mut self, entry: Committed<'_>) -> Result<Option<Reply>, Stop> {
        let unknown = || Stop::Unknown("this version does not know the partition's entry".into());
        if entry.payload.len() >= BLOB_BYTES_MIN && entry.index > entry.raft.durable_index() {
            self.volume.expect_blob(entry.index);
        }
        let (time_ms, change) = Entry::read(entry.payload).ok_or_else(unknown)?;
        let (stamp, mutants) = (Stamp { term: entry.term.0, time_ms }, self.volume.mutants);
        let result = self.volume.change(|log, folder| log.apply(change, stamp, folder, mutants));
        Ok(result.map(|it| it.unwrap_or_else(Reply::Refused)))
    }

    fn query(&mut self, query: &Query, raft: &Raft) -> Result<Option<Reply>, EngineError> {
        // In a later term the state may not reach to the end of the query's epoch.
        Ok((raft.term() == query.term).then(|| self.answer(query)))
    }

    fn describe(&self) -> Description {
        Description {
            keys: self.end_offset().abs_diff(self.start_offset()),
            end_offset: self.end_offset(),
            ..Description::default()
        }
    }

    fn restored(&mut self, shard: &ShardEntry, _: u64) -> Result<(), EngineError> {
        self.volume.change(|log, _| {
            log.epoch_base = shard.epoch_base();
            // The entries up to a trim that was applied ahead of the log are lost. Their offsets are not used again.
            log.end_offset = log.end_offset.max(log.start_offset);
        });
        Ok(())
    }

    fn open_despite_damage(&mut self, is_only_copy: &dyn Fn(&[u8]) -> bool) -> bool {
        self.volume.is_loaded && is_only_copy(self.marker())
    }

    fn losses(&self) -> Option<Vec<String>> {
        self.volume.losses()
    }
}

/// The requests of clients are not routed: see [`Request`](crate::Request).
impl Model for Partition {
    const KIND: Kind = Kind::TOPIC;
    const COMMAND: Codec<Routed> = Codec { encode: routed::encode, decode: routed::decode };
    const REPLY: Codec<Option<Reply>> =
        Codec { encode: routed::encode_reply, decode: routed::decode_reply };

    type Volume = Volume;
    type Options = Mutants;
    type Command = Routed;
    type Caller = (RequestId, GroupId);
    type Purpose = ();

    fn open(mut volume: Volume, mutants: &Mutants) -> Opened<Self> {
        volume.mutants = *mutants;
        let stop = volume.load().err();
        Opened {
            state: Partition {
                volume,
                follower_reads: FollowerReads::default(),
                led_since: (Term(0), 0),
            },
            stop,
        }
    }

    fn close(self) -> Volume {
        self.volume
    }

    /// This access lets the router repeat a command.
    fn access(_: &Routed) -> Access {
        Access::Read
    }

    fn locate((_, group): &Self::Caller, directory: &Directory, _: &Shards) -> Option<GroupId> {
        directory.shard(*group).map(ShardEntry::group)
    }
}
