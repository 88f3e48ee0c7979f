//! What a member says of its own progress.

use std::time::Duration;

/// Why a member is impaired. If it has several causes, the first one counts. The numbers travel between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// An event loop waits in one turn, and makes no progress.
    HungDisk = 1,
    /// Its links carry small packets, and lose large ones.
    LargePackets = 2,
    /// A disk has no inodes for new files.
    NoInodes = 3,
    /// The separate disk of the log is full.
    FullLogDisk = 4,
    /// The syncs of its log take long.
    SlowDisk = 5,
    /// The whole process stands still again and again.
    Pauses = 6,
    /// Its round trips to a majority take long.
    SlowLink = 7,
    /// Its links lose packets of any size.
    LostPackets = 8,
}

/// A member's figures and its verdict.
///
/// A *lasting* figure has been at least so bad for a while, and counts against the member. A *latest* figure is that of the
/// last moments, and is what other members compare themselves with. So a trouble that strikes all members blames none of them.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Report {
    /// The member.
    #[prost(fixed64, tag = "1")]
    pub(super) node: u64,
    /// The number of its [`Cause`]; 0 if it is not impaired.
    #[prost(uint32, tag = "2")]
    pub(super) verdict: u32,
    /// For how long an event loop has waited without progress.
    #[prost(uint64, tag = "3")]
    pub(super) blocked_ms: u64,
    /// The lasting time of a sync; 0 after too few syncs.
    #[prost(uint64, tag = "4")]
    pub sync_ms: u64,
    #[prost(uint64, tag = "5")]
    pub(super) latest_sync_ms: u64,
    /// The pauses of the last two minutes.
    #[prost(uint64, tag = "6")]
    pub pauses: u64,
    /// The lasting time of a round trip to a majority; 0 after too few probes.
    #[prost(uint64, tag = "7")]
    pub round_trip_ms: u64,
    /// None while no majority answers.
    #[prost(uint64, optional, tag = "8")]
    pub(super) latest_round_trip_ms: Option<u64>,
    /// The peers that its large probes do not reach.
    #[prost(fixed64, repeated, tag = "9")]
    pub(super) lossy_links: Vec<u64>,
    /// Whether its latest large probes have reached a majority.
    #[prost(bool, tag = "10")]
    pub(super) carries_large: bool,
    #[prost(bool, tag = "11")]
    pub(super) lacks_inodes: bool,
    #[prost(bool, tag = "12")]
    pub(super) is_log_disk_full: bool,
    /// The peers that call themselves impaired, for the members that do not probe those.
    #[prost(fixed64, repeated, tag = "13")]
    pub(super) impaired_peers: Vec<u64>,
    /// The peers to which its round trips are lastingly slow.
    #[prost(fixed64, repeated, tag = "14")]
    pub(super) slow_links: Vec<u64>,
    /// The peers whose connections wait for the rest of a message most of the time.
    #[prost(fixed64, repeated, tag = "30")]
    pub(super) saturated_links: Vec<u64>,
    /// The peers to which its round trips are often late.
    #[prost(fixed64, repeated, tag = "31")]
    pub(super) late_links: Vec<u64>,
    /// By how much a few of its round trips to a majority were late. None while no majority answers.
    #[prost(uint64, optional, tag = "32")]
    pub(super) rare_delay_ms: Option<u64>,
}

impl Cause {
    /// All causes, in their order.
    pub const ALL: [Cause; 8] = [
        Cause::HungDisk,
        Cause::LargePackets,
        Cause::NoInodes,
        Cause::FullLogDisk,
        Cause::SlowDisk,
        Cause::Pauses,
        Cause::SlowLink,
        Cause::LostPackets,
    ];

    /// The label in the metrics, and the kind of the finding of `doctor`.
    pub fn name(self) -> &'static str {
        match self {
            Cause::HungDisk => "disk-hung",
            Cause::LargePackets => "large-packets-lost",
            Cause::NoInodes => "inodes-full",
            Cause::FullLogDisk => "log-disk-full",
            Cause::SlowDisk => "disk-slow",
            Cause::Pauses => "member-pauses",
            Cause::SlowLink => "link-slow",
            Cause::LostPackets => "packets-lost",
        }
    }

    /// A sentence about the member.
    pub fn text(self) -> &'static str {
        match self {
            Cause::HungDisk => "an event loop hangs in its disk",
            Cause::LargePackets => "its network loses large packets",
            Cause::NoInodes => "its disk has no inodes for new files",
            Cause::FullLogDisk => "the disk of its log (--wal-dir) is full",
            Cause::SlowDisk => "its disk takes long to sync",
            Cause::Pauses => "its process freezes again and again",
            Cause::SlowLink => {
                "its links to a majority are much slower than those of the other members"
            }
            Cause::LostPackets => "its network loses packets",
        }
    }
}

impl Report {
    /// Why the member is impaired; none if it is not, or for a cause that only a later version knows.
    pub fn cause(&self) -> Option<Cause> {
        Cause::ALL.into_iter().find(|it| *it as u32 == self.verdict)
    }

    /// For how long an event loop has waited without progress.
    pub fn blocked(&self) -> Duration {
        Duration::from_millis(self.blocked_ms)
    }
}
