//! Followers behind slow connections: they catch up in the time that the data takes, and keep their leader meanwhile.
//!
//! Sizes and speeds are a thousandth of those that are meant: values of 10 MB over connections of 20 MB/s.

use quorate_core::{Input, Mutants, NodeId};
use quorate_raft::{EARLY_BYTES, Index};

use crate::member::Member;
use crate::replica::PADDING;
use crate::timed::{Cluster, MEMBERS, Millis};

/// The bug that is looked for here.
pub(crate) const MUTANT_REPEATS: &str = "repeats_what_is_unanswered";

const VALUE_BYTES: usize = 10_000;
const VALUES: usize = 8;
const BYTES_PER_SECOND: u64 = 20_000;
/// How long a member that starts may take to hear a leader: a few heartbeats.
const FINDS_LEADER_WITHIN: Millis = 200;

/// A follower was down while `VALUES` were written. Returns how long it takes to catch up, and how many bytes were sent to it;
/// nothing if it doesn't in time, or not under one leader.
fn catch_up(mutants: Mutants, time_max: Millis) -> Option<(Millis, usize)> {
    let mut cluster = Cluster::start(BYTES_PER_SECOND, |config| config.mutants = mutants);
    let leader = cluster.leader().expect("there is one");
    let follower = (1..=MEMBERS).map(NodeId).find(|id| *id != leader).expect("there are others");
    cluster.crash(follower);
    for _ in 0..VALUES {
        cluster.propose(leader, VALUE_BYTES);
    }
    let last = cluster.raft(leader).log().last_index();
    cluster.run_until("all is committed", 20_000, |c| c.raft(leader).commit() == last);
    cluster.run(1000);
    let (began, sent) = (cluster.now, cluster.bytes_sent);
    cluster.act(follower, Member::boot);
    while cluster.raft(follower).commit() < last {
        if cluster.now - began > time_max {
            return None;
        }
        cluster.run(1);
        let has_leader = cluster.raft(follower).leader(&cluster.members[0].config).is_some();
        if !has_leader && cluster.now - began > FINDS_LEADER_WITHIN {
            println!("it loses its leader after {} ms", cluster.now - began);
            return None;
        }
    }
    assert_eq!(cluster.leader(), Some(leader));
    Some((cluster.now - began, cluster.bytes_sent - sent))
}

#[test]
fn a_follower_that_missed_large_values_is_sent_each_once() {
    let fastest = (VALUES * VALUE_BYTES) as Millis * 1000 / BYTES_PER_SECOND;
    let (took, sent) = catch_up(Mutants::NONE, 2 * fastest).expect("it catches up in time");
    println!("{took} ms, {sent} bytes");
    assert_eq!(sent, VALUES * VALUE_BYTES);
    let repeated = catch_up(Mutants::only(MUTANT_REPEATS), 2 * fastest);
    assert_eq!(repeated, None, "{MUTANT_REPEATS} goes unnoticed");
}

#[test]
fn a_leader_leads_on_while_large_values_are_on_their_way_to_all() {
    let mut cluster = Cluster::start(BYTES_PER_SECOND, |_| {});
    let leader = cluster.leader().expect("there is one");
    let term = cluster.raft(leader).term();
    for _ in 0..VALUES {
        cluster.propose(leader, VALUE_BYTES);
    }
    let last = cluster.raft(leader).log().last_index();
    cluster.run_until("all is committed", 6_000, |c| c.raft(leader).commit() == last);
    assert_eq!((cluster.leader(), cluster.raft(leader).term()), (Some(leader), term));
}

/// It is no larger than others, but takes longer than an election timeout.
#[test]
fn a_leader_leads_on_while_one_message_is_on_its_way() {
    let mut cluster = Cluster::start(1_000, |_| {});
    let leader = cluster.leader().expect("there is one");
    let term = cluster.raft(leader).term();
    cluster.propose(leader, 900);
    let last = cluster.raft(leader).log().last_index();
    let took = cluster.run_until("it is committed", 1_000, |c| c.raft(leader).commit() == last);
    assert!(took >= 900, "it took {took} ms");
    assert_eq!((cluster.leader(), cluster.raft(leader).term()), (Some(leader), term));
}

/// Once to the leader, and from there to both followers. Sizes are those that are meant.
#[test]
fn a_large_proposal_is_submitted_once() {
    let bytes = 1000 * VALUE_BYTES;
    let sent_for_one = |mutants| {
        let mut cluster = Cluster::start(1000 * BYTES_PER_SECOND, |config| {
            config.append_bytes_max *= 1000;
            config.bytes_in_flight_max *= 1000;
            config.mutants = mutants;
        });
        let leader = cluster.leader().expect("there is one");
        let follower = (1..=MEMBERS).map(NodeId).find(|id| *id != leader).expect("others");
        let (last, sent) = (cluster.raft(leader).log().last_index(), cluster.bytes_sent);
        cluster.propose(follower, bytes);
        cluster.run_until("it is committed", 3_000, |c| c.raft(follower).commit() > last);
        cluster.bytes_sent - sent
    };
    assert_eq!(sent_for_one(Mutants::NONE), 3 * bytes);
    assert!(sent_for_one(Mutants::only(MUTANT_REPEATS)) > 3 * bytes, "the bug goes unnoticed");
}

#[test]
fn a_follower_catches_up_in_a_few_rounds_though_messages_overtake_each_other() {
    const MISSED: usize = 100;
    let sent_with = |early_bytes_max| {
        let mut cluster = Cluster::start(u64::MAX, |config| {
            config.append_bytes_max = 1;
            config.early_bytes_max = early_bytes_max;
        });
        let leader = cluster.leader().expect("there is one");
        let follower = (1..=MEMBERS).map(NodeId).find(|id| *id != leader).expect("others");
        cluster.crash(follower);
        (0..MISSED).for_each(|_| cluster.propose(leader, 1));
        cluster.run(100);
        let (last, sent, began) = (cluster.raft(leader).commit(), cluster.bytes_sent, cluster.now);
        cluster.act(follower, Member::boot);
        while cluster.raft(follower).commit() < last {
            assert!(cluster.now < began + 5_000, "it does not catch up");
            cluster.run(1);
            let connection = cluster.connections.entry((leader, follower, true)).or_default();
            connection.messages.make_contiguous().reverse();
        }
        cluster.bytes_sent - sent
    };
    assert!(sent_with(EARLY_BYTES) <= 2 * MISSED);
    let (with_little_room, with_none) = (sent_with(EARLY_BYTES / 256), sent_with(0));
    assert!(2 * MISSED < with_little_room && with_little_room < with_none / 2);
}

/// A cluster, its leader, and a follower that is down and lacks entries that the leader has compacted.
fn needing_a_snapshot(bytes_per_second: u64, mutants: Mutants) -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::start(bytes_per_second, |config| {
        config.mutants = mutants;
        config.append_bytes_max = 1;
        config.entries_kept = 0;
    });
    let leader = cluster.leader().expect("there is one");
    let follower = (1..=MEMBERS).map(NodeId).find(|id| *id != leader).expect("others");
    cluster.crash(follower);
    cluster.propose(leader, 0);
    cluster.run(100);
    cluster.member(leader).save();
    cluster.act(leader, Member::compact);
    assert!(cluster.raft(leader).log().base().index > Index(1), "nothing was compacted");
    (cluster, leader, follower)
}

/// A state leaves in pieces of 3 bytes, which take 300 ms each.
#[test]
fn a_slow_snapshot_is_sent_once() {
    let snapshot_of = |mutants| {
        let (mut cluster, leader, follower) = needing_a_snapshot(10, mutants);
        let base = cluster.raft(leader).log().base().index;
        let sent = cluster.bytes_sent;
        cluster.act(follower, Member::boot);
        cluster.run_until("it has the state", 5_000, |c| c.raft(follower).commit() >= base);
        cluster.bytes_sent - sent
    };
    assert_eq!(snapshot_of(Mutants::NONE), 8);
    assert!(snapshot_of(Mutants::only(MUTANT_REPEATS)) > 8, "{MUTANT_REPEATS} goes unnoticed");
}

/// The chunks of a long snapshot: many more than are under way at a time.
const LONG: u64 = 200;

/// Sends a long snapshot, each chunk of which takes so long. `fault` is injected after some chunks.
/// Returns how many chunks were sent.
fn long_snapshot(chunk_takes: Millis, fault: impl Fn(&mut Cluster, NodeId, NodeId)) -> u64 {
    let bytes_per_second = PADDING.len() as u64 * 1000 / chunk_takes;
    let (mut cluster, leader, follower) = needing_a_snapshot(bytes_per_second, Mutants::NONE);
    cluster.act(leader, |member| member.pad(LONG));
    let (base, sent) = (cluster.raft(leader).log().base().index, cluster.bytes_sent);
    cluster.act(follower, Member::boot);
    cluster.run(FINDS_LEADER_WITHIN + 5 * chunk_takes);
    fault(&mut cluster, leader, follower);
    let within = 20 * LONG * chunk_takes;
    cluster.run_until("it has the state", within, |c| c.raft(follower).commit() >= base);
    ((cluster.bytes_sent - sent) / PADDING.len()) as u64
}

/// The leader asks what has arrived, and the answer comes when it has asked again.
#[test]
fn a_long_snapshot_is_sent_once_though_its_connection_stalls() {
    for (chunk_takes, between) in [(10, 50), (10, 120), (40, 200), (400, 2_000)] {
        let sent = long_snapshot(chunk_takes, |cluster, leader, follower| {
            for _ in 0..2 {
                let bulk = cluster.connections.entry((leader, follower, true)).or_default();
                bulk.free_at += 300;
                bulk.messages.iter_mut().for_each(|(at, _)| *at += 300);
                cluster.run(300 + between);
            }
        });
        assert_eq!(sent, LONG + 2, "a chunk takes {chunk_takes} ms");
    }
}

/// The leader takes the connection for lost, and sends again what arrives all the same. Each copy is answered.
#[test]
fn copies_of_chunks_do_not_keep_a_snapshot_from_arriving() {
    for (chunk_takes, sent_max) in [(10, LONG + 20), (40, LONG + 20), (400, LONG + 80)] {
        let sent = long_snapshot(chunk_takes, |cluster, leader, follower| {
            cluster.act(leader, |member| member.input(Input::Lost { peer: follower }));
        });
        assert!(sent <= sent_max, "{sent} chunks of {chunk_takes} ms were sent for {LONG}");
    }
}
