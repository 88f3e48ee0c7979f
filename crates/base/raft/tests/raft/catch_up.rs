//! A follower catches up with one snapshot while writes go on, and the leader's memory stays bounded if it cannot.
//!
//! An entry is as large as a chunk, and a connection carries 100 of them in a second.

use quorate_core::{Mutants, NodeId};
use quorate_raft::{Config, Entry, Index, Raft};

use crate::member::{Deeds, Member};
use crate::replica::PADDING;
use crate::timed::{Cluster, MEMBERS, Millis};

pub(crate) const MUTANT_DROPS: &str = "drops_backlog_after_transfer";

const CHUNK_TAKES: Millis = 10;
const COMPACTS_EVERY: Millis = 100;
const CHUNKS: u64 = 600;
/// The documented time after which a follower without progress loses its backlog, and a few election timeouts.
const STALL: Millis = 62_000;

struct Load {
    cluster: Cluster,
    leader: NodeId,
    follower: NodeId,
    /// The write rate, in percent of a connection's rate.
    percent: u64,
    compact: fn(&mut Member) -> Deeds,
    backlog_peak: usize,
}

impl Load {
    /// Starts a follower that needs a snapshot of `chunks` chunks.
    fn start(chunks: u64, set: impl Fn(&mut Config)) -> Self {
        let mut cluster = Cluster::start(PADDING.len() as u64 * 1000 / CHUNK_TAKES, |config| {
            config.append_bytes_max = 160;
            config.bytes_in_flight_max = 320;
            config.entries_kept = 4;
            config.bytes_kept = 1_000;
            set(config);
        });
        let leader = cluster.leader().expect("there is one");
        let follower = (1..=MEMBERS).map(NodeId).find(|id| *id != leader).expect("others");
        cluster.crash(follower);
        cluster.act(leader, |member| member.pad(chunks));
        let compact = Member::compact;
        let mut load = Load { cluster, leader, follower, percent: 33, compact, backlog_peak: 0 };
        load.run(10_000);
        load.cluster.act(follower, Member::boot);
        load
    }

    fn leader(&self) -> &Raft {
        self.cluster.raft(self.leader)
    }

    fn snapshots(&self) -> usize {
        self.cluster.transfers.len()
    }

    fn run(&mut self, time: Millis) {
        for _ in 0..time {
            self.cluster.run(1);
            if self.cluster.now * self.percent % (100 * CHUNK_TAKES) < self.percent {
                self.cluster.propose(self.leader, PADDING.len());
            }
            if self.cluster.now.is_multiple_of(COMPACTS_EVERY) {
                self.cluster.member(self.leader).save();
                self.cluster.act(self.leader, self.compact);
                self.backlog_peak = self.backlog_peak.max(self.leader().backlog_bytes());
            }
        }
    }

    fn run_until(&mut self, what: &str, is_so: impl Fn(&Load) -> bool) {
        let deadline = self.cluster.now + 200_000;
        while !is_so(self) {
            assert!(
                self.cluster.now < deadline,
                "{what}: not after {} snapshots",
                self.snapshots()
            );
            self.run(1);
        }
    }

    fn run_until_installed(&mut self) {
        self.run_until("installed", |it| {
            it.cluster.raft(it.follower).log().base().index > Index(0)
        });
    }

    /// Writes until the follower has the leader's state, and a little longer. Returns the number of snapshots.
    fn catch_up(&mut self) -> usize {
        self.run_until("caught up", |it| {
            let state =
                |id: NodeId| it.cluster.members[id.0 as usize - 1].replica().map(|it| it.state());
            state(it.follower) == state(it.leader)
        });
        self.run(1_000);
        assert_eq!(self.leader().backlog_bytes(), 0);
        assert!(!self.leader().has_follower_catching_up());
        self.snapshots()
    }
}

#[test]
fn one_snapshot_is_enough_at_any_size_and_any_rate_below_the_connections() {
    for (chunks, percent) in [(100, 33), (5_000, 33), (CHUNKS, 66), (CHUNKS, 90)] {
        let mut load = Load { percent, ..Load::start(chunks, |_| {}) };
        assert_eq!(load.catch_up(), 1, "{chunks} chunks, writes at {percent}%");
    }
}

#[test]
fn the_backlog_outlives_the_transfer() {
    for (mutants, snapshots) in [(Mutants::NONE, 1), (Mutants::only(MUTANT_DROPS), 2)] {
        let mut load = Load::start(CHUNKS, |config| config.mutants = mutants);
        load.run_until_installed();
        load.run(3_000);
        assert_eq!(load.snapshots(), snapshots);
    }
}

#[test]
fn a_shared_log_is_shortened_while_a_follower_catches_up() {
    let mut load = Load { compact: Member::write_again, ..Load::start(CHUNKS, |_| {}) };
    load.run_until_installed();
    let log = load.leader().log();
    assert!(log.last_index().0 - log.base().index.0 < 10, "the follower holds back the log");
    assert_eq!(load.catch_up(), 1);
}

#[test]
fn a_follower_may_pause_during_the_transfer_the_install_and_the_replay() {
    let transfer = CHUNKS * CHUNK_TAKES;
    for (after, pause) in [(transfer / 2, 30_000), (transfer, 30_000), (transfer + 500, 7_000)] {
        let mut load = Load::start(CHUNKS, |_| {});
        load.run_until("a transfer", |it| it.snapshots() == 1);
        load.run(after);
        load.cluster.paused = Some(load.follower);
        load.run(pause);
        load.cluster.paused = None;
        assert_eq!(load.catch_up(), 1, "a pause after {after} ms");
    }
}

#[test]
fn a_follower_that_restarts_after_the_install_needs_no_other_snapshot() {
    // After 0 ms, the crash also loses the acknowledgement of the snapshot.
    for after in [0, 500] {
        let mut load = Load::start(CHUNKS, |_| {});
        load.run_until_installed();
        load.run(after);
        load.cluster.crash(load.follower);
        load.run(2_000);
        load.cluster.act(load.follower, Member::boot);
        assert_eq!(load.catch_up(), 1, "a crash after {after} ms");
    }
}

#[test]
fn a_dead_follower_loses_its_backlog_before_the_group_sleeps() {
    for after in [CHUNKS * CHUNK_TAKES / 2, CHUNKS * CHUNK_TAKES + 500] {
        let mut load = Load::start(CHUNKS, |config| config.sleeps_after = Some(10));
        load.run(after);
        assert!(load.leader().backlog_bytes() > 0);
        load.cluster.crash(load.follower);
        load.percent = 0;
        load.run(STALL);
        assert_eq!((load.leader().backlog_bytes(), load.leader().transfers().count()), (0, 0));
        assert!(load.leader().sleeps_under(&load.cluster.members[0].config).is_some());
        load.percent = 33;
        load.cluster.act(load.follower, Member::boot);
        assert_eq!(load.catch_up(), 2);
    }
}

#[test]
fn a_follower_that_answers_only_heartbeats_loses_its_backlog() {
    let mut load = Load::start(CHUNKS, |_| {});
    load.run(1_000);
    load.cluster.slowed = Some((load.follower, 1_000_000));
    load.run(STALL);
    assert_eq!(load.snapshots(), 2);
    assert!(load.leader().backlog_bytes() < load.backlog_peak / 10);
}

#[test]
fn a_follower_that_is_slower_than_the_writes_gets_a_new_snapshot() {
    let mut load = Load::start(CHUNKS, |_| {});
    load.run_until_installed();
    let installed = load.backlog_peak;
    load.cluster.slowed = Some((load.follower, 6));
    load.run_until("another snapshot", |it| it.snapshots() == 2);
    assert!((2 * installed..3 * installed).contains(&load.backlog_peak));
    load.cluster.slowed = None;
    assert_eq!(load.catch_up(), 2);
}

#[test]
fn a_host_can_take_the_memory_of_a_backlog() {
    let mut load = Load::start(CHUNKS, |_| {});
    load.run(1_000);
    let mut leader = load.leader().clone();
    let bytes = leader.backlog_bytes();
    leader.limit_backlog(bytes);
    assert_eq!((leader.backlog_bytes(), leader.transfers().count()), (bytes, 1));
    leader.limit_backlog(bytes - 1);
    assert_eq!((leader.backlog_bytes(), leader.transfers().count()), (0, 0));
}

#[test]
fn writes_go_on_at_the_memory_limit() {
    let mut load = Load::start(CHUNKS, |config| config.backlog_bytes_max = 10_000);
    let commit = load.leader().commit();
    load.run(10_000);
    assert!((9_000..=10_000).contains(&load.backlog_peak), "{} bytes", load.backlog_peak);
    assert_eq!(load.leader().commit().0 - commit.0, 330);
    load.percent = 5;
    assert!(load.catch_up() > 1);
}

#[test]
fn a_damaged_follower_gets_a_limited_amount_of_entries_until_it_is_repaired() {
    const BYTES_MAX: usize = 400 * (PADDING.len() + size_of::<Entry>());
    for is_needed_for_a_majority in [false, true] {
        let mut load = Load::start(1, |config| config.backlog_bytes_max = BYTES_MAX);
        load.catch_up();
        if is_needed_for_a_majority {
            let is_third = |id: &NodeId| ![load.leader, load.follower].contains(id);
            let third = (1..=MEMBERS).map(NodeId).find(is_third).expect("there are three");
            load.cluster.crash(third);
        }
        load.cluster.act(load.leader, |member| member.pad(3 * CHUNKS));
        load.cluster.act(load.follower, Member::damage);
        let last = |load: &Load| load.cluster.raft(load.follower).log().last_index().0 as usize;
        let before = last(&load);
        load.run(15_000);
        assert!(load.cluster.raft(load.follower).needs_snapshot());
        let held = last(&load) - before;
        assert!((400..410).contains(&held), "{held} entries");
        load.percent = 1;
        load.run_until("repaired", |it| !it.cluster.raft(it.follower).needs_snapshot());
        load.catch_up();
    }
}

#[test]
fn spare_entries_are_kept_only_for_a_follower_that_lacks_them() {
    let mut cluster = Cluster::start(1 << 20, |config| config.spare_bytes_kept = 0);
    let leader = cluster.leader().expect("there is one");
    let followers: Vec<NodeId> = (1..=MEMBERS).map(NodeId).filter(|id| *id != leader).collect();
    let write_and_compact = |cluster: &mut Cluster| {
        for _ in 0..3 {
            cluster.propose(leader, PADDING.len());
        }
        cluster.run(2_000);
        [leader, followers[0]].map(|id| {
            cluster.member(id).save();
            cluster.act(id, Member::compact);
            let log = cluster.raft(id).log();
            log.last_index().0 - log.base().index.0
        })
    };
    assert_eq!(write_and_compact(&mut cluster), [0, 0]);
    cluster.crash(followers[1]);
    assert_eq!(write_and_compact(&mut cluster), [3, 0]);
}
