//! The event loop's [cluster time](crate::clock), which all keyspaces share.

use quorate_core::{NodeId, UnixMillis};

use crate::clock::{Clock, ProbeReply, Reading};
use crate::{Host, Notice};

/// How long a starting node waits for agreement before it makes do with the clocks that it has sampled. Data with a stamp that
/// is behind would expire early.
const GUESS_AFTER_MS: u64 = 5_000;
/// Without stamped data, nothing shows which of two clocks is wrong. The earlier clock then counts only within this difference.
const DOUBT_MS_MAX: i64 = 600_000;

pub(super) struct Timekeeping {
    clock: Clock,
    has_readings: bool,
    /// Whether a keyspace stamps its entries already, by a rule of its own.
    is_in_use: bool,
    /// The time that the data with stamps of [`Host::cluster_time`] has reached here.
    data_time: UnixMillis,
}

impl Timekeeping {
    pub(super) fn new(me: NodeId) -> Self {
        Timekeeping {
            clock: Clock::new(me),
            has_readings: false,
            is_in_use: false,
            data_time: UnixMillis(0),
        }
    }
}

impl Host {
    /// Says whether the process gives the host clock readings. Without readings, steady time counts as cluster time.
    pub fn expect_clock_readings(&mut self, has_readings: bool) {
        self.time.has_readings = has_readings;
    }

    /// The clock, which may not have been compared with others yet.
    pub fn clock(&self) -> &Clock {
        &self.time.clock
    }

    /// Cluster time; none until enough clocks were compared.
    pub fn cluster_time(&self) -> Option<UnixMillis> {
        let Timekeeping { clock, has_readings, is_in_use, data_time } = &self.time;
        let is_sampled = || self.root.members.has_majority(|it| clock.has_sampled(it));
        let is_bounded = || data_time.0 > 0 || clock.latest_ahead_ms() <= DOUBT_MS_MAX;
        let may_guess = || clock.uptime_ms() >= GUESS_AFTER_MS && is_bounded();
        let is_known =
            !has_readings || clock.is_checked() || (may_guess() && (*is_in_use || is_sampled()));
        is_known.then(|| clock.now())
    }

    /// The time at which the data stands still, in a standby and while a restored cluster holds time. Cluster time goes on.
    #[inline]
    pub fn held_time(&self) -> Option<UnixMillis> {
        self.point_time().or_else(|| self.directory.catalog().held_time())
    }

    /// Whether the loop has no directory. If it has data nevertheless, it cannot tell whether time is held.
    pub fn lacks_directory(&self) -> bool {
        self.directory.version == 0
    }

    /// Notes the steady time of a request or an envelope.
    pub fn note_time(&mut self, steady: UnixMillis) {
        self.time.clock.advance(steady);
    }

    /// Notes the times of local shards that use [`Host::cluster_time`]. They count until the clocks have first agreed.
    pub fn note_data_times(&mut self, mut times: impl Iterator<Item = UnixMillis>) {
        if !self.time.clock.was_agreed() {
            self.time.data_time = median(&mut times);
        }
    }

    /// Notes whether a keyspace has compared enough clocks by a rule of its own.
    pub fn note_clock_in_use(&mut self, is_in_use: bool) {
        self.time.is_in_use = is_in_use;
    }

    /// Takes a reading of this process's clocks.
    pub fn on_clock_reading(&mut self, reading: Reading) {
        self.time.clock.on_reading(reading);
    }

    /// Answers a peer's probe.
    pub fn on_clock_probe(&mut self, from: NodeId, sent: UnixMillis) {
        if let Some(reply) = self.time.clock.reply(sent) {
            self.notify(from, Notice::ClockReply(reply));
        }
    }

    /// Takes a peer's answer to a probe.
    pub fn on_clock_reply(&mut self, from: NodeId, reply: ProbeReply) {
        self.time.clock.on_reply(from, reply);
    }

    /// Corrects the clock after a reading or a reply. `times` are those of the local shards that keep a time of their own.
    pub fn adjust_clock(&mut self, times: &mut dyn Iterator<Item = UnixMillis>) {
        // The data counts only until the clocks have first agreed.
        let data_time = match self.time.clock.was_agreed() {
            true => self.time.data_time,
            false => median(times).max(self.time.data_time),
        };
        self.time.clock.adjust(&self.root.members, data_time, self.config.mutants());
    }

    /// Probes the peers whose clocks are due to be read.
    pub fn probe_clocks(&mut self, sent: UnixMillis) {
        let (me, root) = (self.config.raft.me, &self.root.members);
        // Only the clocks of voters count. Voters read all clocks to report wrong ones, and a starting node may need any peer's.
        let probes_all = root.is_voter(me) || !self.time.clock.is_checked();
        let peers = if probes_all { root.nodes() } else { root.voters() };
        for peer in peers {
            if self.time.clock.needs_probe(peer) && !self.peers.is_stopping(me) {
                self.notify(peer, Notice::ClockProbe { sent });
            }
        }
    }
}

/// The time that most shards have reached. Some may have been idle for long, and others may be in the future.
fn median(times: &mut dyn Iterator<Item = UnixMillis>) -> UnixMillis {
    let mut times: Vec<_> = times.collect();
    times.sort_unstable();
    times.iter().rev().nth(times.len() / 2).copied().unwrap_or_default()
}
