//! The archiver's calls to the event loops of its node, and the calls of root's leader to the members.

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_duties::calls;
use quorate_multiraft::archive::LogPosition;
use quorate_multiraft::backup::Exported;
use quorate_raft::Entry;
use quorate_root::error::Error;

use crate::{ArchiveProgress, Piece, StateHash};

/// So many spans fit into one question to a peer.
pub(crate) const SPANS_MAX: usize = 1024;

quorate_duties::calls! {
    /// Asks whether a loop's kept entries should be uploaded before the next point.
    IsFilling -> bool, urgent;
    /// Pauses a loop's commits for at most so many ticks. The reply is the number of the pause.
    PauseCommits(u32) -> u64, urgent;
    /// Asks for the number of the present pause and for all positions, and then ends the pause.
    ReportPositions -> (Option<u64>, Vec<LogPosition>), urgent;
    /// Takes a view of a replica.
    TakeBase(GroupId) -> Option<Exported>;
    /// Asks for the first entries of a span.
    CopyEntries(EntrySpan) -> Vec<Entry>;
    /// Drops the kept entries up to the ends of some spans.
    ReleaseEntries(Vec<EntrySpan>) -> ();
    /// Replaces root's record of the newest points.
    RecordPoints {
        /// The term in which this node must lead root.
        term: u64,
        /// The encoded record.
        record: Bytes,
    } -> ();
    /// Asks this node's replica of root for that record.
    GetRecordedPoints -> Result<Bytes, Error>;
}

/// Consecutive entries of a group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct EntrySpan {
    /// The group.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// The index before the first entry.
    #[prost(uint64, tag = "2")]
    pub after: u64,
    /// The index of the last entry.
    #[prost(uint64, tag = "3")]
    pub last: u64,
}

calls! {
    /// A request to a member. It can be repeated.
    #[derive(Clone)]
    pub(crate) ArchiveCall = 181 {
        #[prost(fixed64, required, tag = "181")]
        pub(crate) edition: u64,
        /// The member that is meant. Another member passes the call on, around a cut link.
        #[prost(fixed64, tag = "182")]
        pub(crate) to: u64,
        #[prost(bool, tag = "183")]
        pub(crate) is_relayed: bool,
        /// The run of the member that has answered the last poll. Another run takes only polls.
        #[prost(fixed64, tag = "184")]
        pub(crate) run: u64,
        /// The member that has sent the call or passed it on, and its [token](crate::callers).
        #[prost(fixed64, tag = "192")]
        pub(crate) from: u64,
        #[prost(fixed64, tag = "193")]
        pub(crate) token: u64,
        /// A random number that a pause shares with its report.
        #[prost(fixed64, tag = "194")]
        pub(crate) round: u64,
        #[prost(oneof = "Operation", tags = "185, 186, 187, 188, 189, 190, 191, 195")]
        pub(crate) operation: Option<Operation>,
    } -> ArchiveReply;
}

#[derive(Clone, prost::Oneof)]
pub(crate) enum Operation {
    #[prost(message, boxed, tag = "185")]
    Poll(Box<Poll>),
    /// Pause commits for at most so many ticks.
    #[prost(uint32, tag = "186")]
    Pause(u32),
    /// End the pause, and give the positions that differ from those of the report with this id.
    #[prost(fixed64, tag = "187")]
    Report(u64),
    #[prost(message, tag = "188")]
    UploadBases(Order),
    #[prost(message, tag = "189")]
    UploadChanges(Order),
    #[prost(message, tag = "190")]
    Release(Order),
    /// Say whether the caller was sent this token. If not, the reply's `run` is 0.
    #[prost(fixed64, tag = "191")]
    Confirm(u64),
    /// Give the sum of the hashes of each span's entries. Since level 21.
    #[prost(message, tag = "195")]
    Sum(Order),
}

#[derive(Clone, prost::Message)]
pub(crate) struct Poll {
    /// The uploads that the leader waits for. The member ends all others.
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) uploads: Vec<u64>,
    #[prost(message, required, tag = "2")]
    pub(crate) progress: ArchiveProgress,
    /// The finished uploads of bases that no point names yet. The member keeps them for the next leader.
    #[prost(fixed64, repeated, tag = "9")]
    pub(crate) unnamed: Vec<u64>,
    /// The members that keep all their bases, and [offer](crate::offers) them to this leader.
    #[prost(fixed64, repeated, tag = "10")]
    pub(crate) asked_for_offers: Vec<u64>,
}

#[derive(Clone, prost::Message)]
pub(crate) struct Order {
    #[prost(fixed64, tag = "1")]
    pub(crate) id: u64,
    /// The number for the names of the objects.
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
    /// For a base, only the group counts.
    #[prost(message, repeated, tag = "3")]
    pub(crate) spans: Vec<EntrySpan>,
    /// For bases: whether the member only [hashes](crate::hashes) their views. Since feature level 21.
    #[prost(bool, tag = "10")]
    pub(crate) only_hashes: bool,
}

#[derive(prost::Message)]
pub(crate) struct ArchiveReply {
    /// A random number for the member's run; never 0.
    #[prost(fixed64, tag = "181")]
    pub(crate) run: u64,
    #[prost(bool, tag = "182")]
    pub(crate) is_filling: bool,
    #[prost(message, repeated, tag = "183")]
    pub(crate) uploads: Vec<UploadState>,
    /// The sum of the numbers of the loops' pauses; none unless all loops were paused. Those numbers only rise.
    #[prost(uint64, optional, tag = "184")]
    pub(crate) pause: Option<u64>,
    /// The id of this report.
    #[prost(fixed64, tag = "185")]
    pub(crate) report: u64,
    /// Whether the report has only the differences from the one that the leader has named.
    #[prost(bool, tag = "186")]
    pub(crate) is_difference: bool,
    #[prost(message, repeated, tag = "187")]
    pub(crate) positions: Vec<LogPosition>,
    #[prost(uint32, repeated, tag = "188")]
    pub(crate) removed: Vec<u32>,
    /// The entries that an upload will cover. Those of a base end at its view.
    #[prost(message, repeated, tag = "189")]
    pub(crate) accepted: Vec<EntrySpan>,
    /// A span whose entries are gone has no sum.
    #[prost(message, repeated, tag = "190")]
    pub(crate) sums: Vec<SpanSum>,
    /// Whether this member has found a fault in the newest point since the last poll.
    #[prost(bool, tag = "191")]
    pub(crate) has_found_fault: bool,
    /// Whether this member has [sealed](quorate_duties::WriteGate) its gate. Since level 21.
    #[prost(bool, tag = "192")]
    pub(crate) is_sealed: bool,
}

#[derive(prost::Message)]
pub(crate) struct SpanSum {
    #[prost(uint32, tag = "1")]
    pub(crate) group: u32,
    #[prost(fixed64, tag = "2")]
    pub(crate) sum: u64,
}

#[derive(Clone, prost::Message)]
pub(crate) struct UploadState {
    #[prost(fixed64, tag = "1")]
    pub(crate) id: u64,
    #[prost(bool, tag = "2")]
    pub(crate) is_over: bool,
    #[prost(string, optional, tag = "3")]
    pub(crate) error: Option<String>,
    /// A base that could not be read is absent. Changes end early if the replica no longer has them.
    #[prost(message, repeated, tag = "4")]
    pub(crate) groups: Vec<UploadedGroup>,
    /// The failure of the store that a base is waiting out.
    #[prost(string, optional, tag = "11")]
    pub(crate) waits_for: Option<String>,
    /// The term of the view of the member's own chain, if the upload has one.
    #[prost(uint64, tag = "12")]
    pub(crate) own_term: u64,
    /// Only for a leader that has asked for offers.
    #[prost(message, optional, tag = "13")]
    pub(crate) offer: Option<BaseOffer>,
}

/// What a new leader needs to go on with an upload of bases.
#[derive(Clone, prost::Message)]
pub(crate) struct BaseOffer {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) spans: Vec<EntrySpan>,
    /// For each span, the consecutive entries after it that this member has uploaded.
    #[prost(message, repeated, tag = "3")]
    pub(crate) changes: Vec<UploadedGroup>,
}

#[derive(Clone, prost::Message)]
pub(crate) struct UploadedGroup {
    #[prost(uint32, tag = "1")]
    pub(crate) group: u32,
    #[prost(message, repeated, tag = "2")]
    pub(crate) pieces: Vec<Piece>,
    /// The hash of a base's view. Since feature level 21.
    #[prost(message, optional, tag = "9")]
    pub(crate) hash: Option<StateHash>,
}
