//! What thrifty members save, and that no request is much slower for it. A message takes one millisecond.

use bytes::Bytes;
use quorate_core::{Input, Mutants, NodeId, Visible};
use quorate_raft::thrift::LATE_AFTER;
use quorate_raft::{Append, Entry, Index, Message, Outcome, Request, Timer};

use crate::member::Deeds;
use crate::mutants::MUTANTS_TOLD;
use crate::scenarios::read;
use crate::script;
use crate::timed::{Cluster, MEMBERS, Millis};

/// A cluster, its leader, the follower that gets batches first, and the spare one.
fn start() -> (Cluster, NodeId, NodeId, NodeId) {
    let cluster = Cluster::start(u64::MAX, |config| {
        (config.is_thrifty, config.is_thrifty_with_reads) = (true, true);
        config.stream_batches = Some(8);
    });
    let leader = cluster.leader().expect("one was elected");
    let followers: Vec<NodeId> = (1..=MEMBERS).map(NodeId).filter(|it| *it != leader).collect();
    (cluster, leader, followers[0], followers[1])
}

fn last(cluster: &Cluster, id: NodeId) -> Index {
    cluster.raft(id).log().last_index()
}

/// Proposes a batch, and returns how long its commit takes.
fn commit(cluster: &mut Cluster, leader: NodeId, entries: usize) -> Millis {
    (0..entries).for_each(|_| cluster.propose(leader, 1));
    cluster.act(leader, |member| member.fire(Timer::Batch));
    cluster.run_until("the commit", 100, |it| it.raft(leader).commit() == last(it, leader))
}

#[test]
fn a_spare_follower_gets_committed_entries_several_batches_at_a_time() {
    let (mut cluster, leader, _, spare) = start();
    let mut deliveries = 0;
    for _ in 0..40 {
        let before = last(&cluster, spare);
        assert_eq!(commit(&mut cluster, leader, 2), 2);
        deliveries += usize::from(last(&cluster, spare) > before);
        assert!(cluster.raft(spare).may_sync_late());
    }
    assert!((10..=12).contains(&deliveries), "{deliveries} for 40 batches");
    cluster.run(LATE_AFTER.as_millis() as Millis);
    assert_eq!(last(&cluster, spare), last(&cluster, leader), "it catches up when the load ends");
}

#[test]
fn the_entry_of_a_lone_client_goes_to_all_followers() {
    let (mut cluster, leader, _, spare) = start();
    commit(&mut cluster, leader, 2);
    commit(&mut cluster, leader, 1);
    assert_eq!(last(&cluster, spare), last(&cluster, leader));
    assert!(!cluster.raft(spare).may_sync_late());
}

#[test]
fn single_entries_spare_a_follower_while_they_are_a_stream() {
    let (mut cluster, leader, _, spare) = start();
    for (batches, is_spared) in [(8, false), (8, true), (1, true), (1, false)] {
        cluster.act(leader, |member| member.fire(Timer::Heartbeat));
        for _ in 0..batches {
            assert_eq!(commit(&mut cluster, leader, 1), 2);
            assert_eq!(last(&cluster, spare) < last(&cluster, leader), is_spared);
        }
    }
}

#[test]
fn a_spare_follower_steps_in_for_a_late_one_and_keeps_its_place() {
    let (mut cluster, leader, fast, _) = start();
    commit(&mut cluster, leader, 2);
    cluster.paused = Some(fast);
    assert_eq!(commit(&mut cluster, leader, 2), LATE_AFTER.as_millis() as Millis + 2);
    for _ in 0..20 {
        assert_eq!(commit(&mut cluster, leader, 2), 2);
    }
}

/// Asks for some reads, and returns how long their confirmation takes.
fn confirm(cluster: &mut Cluster, leader: NodeId, reads: usize) -> Millis {
    (0..reads).for_each(|_| cluster.act(leader, |member| member.ask(Request::Read).1));
    cluster.act(leader, |member| member.fire(Timer::Batch));
    cluster.run_until("the reads", 100, |it| it.raft(leader).requests_in_flight() == 0)
}

#[test]
fn several_reads_ask_only_a_majority_and_a_spare_follower_steps_in_for_a_late_one() {
    let (mut cluster, leader, fast, spare) = start();
    // The next heartbeat comes after this test.
    cluster.act(leader, |member| member.fire(Timer::Heartbeat));
    cluster.run(2);
    for (reads, is_asked) in [(1, true), (2, false)] {
        assert_eq!(confirm(&mut cluster, leader, reads), 2);
        assert_eq!(cluster.raft(spare).read_round() == cluster.raft(leader).read_round(), is_asked);
    }
    cluster.paused = Some(fast);
    assert_eq!(confirm(&mut cluster, leader, 2), LATE_AFTER.as_millis() as Millis + 2);
    assert_eq!(confirm(&mut cluster, leader, 2), 2);
}

#[test]
fn proposals_wait_for_their_batch_while_other_messages_leave() {
    let (mut cluster, leader, ..) = start();
    let before = last(&cluster, leader);
    cluster.propose(leader, 1);
    cluster.act(leader, |member| member.fire(Timer::Heartbeat));
    assert_eq!((last(&cluster, leader), cluster.raft(leader).held_requests()), (before, 1));
    cluster.act(leader, |member| member.fire(Timer::Batch));
    let raft = cluster.raft(leader);
    assert_eq!((raft.held_requests(), raft.requests_in_flight()), (0, 1));
}

/// Or a Redis key could expire for the read, and come back with an earlier write that extends its deadline.
#[test]
fn a_read_is_not_confirmed_before_earlier_proposals_are_in_the_log() {
    let (mut cluster, leader, ..) = start();
    let seen = |cluster: &Cluster| (last(cluster, leader), cluster.raft(leader).read_round());
    let (index, round) = seen(&cluster);
    cluster.propose(leader, 1);
    cluster.act(leader, |member| member.ask(Request::Read).1);
    cluster.act(leader, |member| member.fire(Timer::Heartbeat));
    assert_eq!(seen(&cluster), (index, round));
    cluster.act(leader, |member| member.fire(Timer::Batch));
    assert_eq!(seen(&cluster), (index.next(), round + 1));
}

#[test]
fn mutants_of_durability_and_reads_break_a_promise_in_their_scenarios() {
    for mutant in
        ["votes_before_durable", "counts_itself_before_durable", "counts_answers_to_earlier_terms"]
    {
        let (_, name) = MUTANTS_TOLD.iter().find(|(it, _)| *it == mutant).expect("a scenario");
        assert_eq!(script::run_thrifty(&read(name), Mutants::NONE).err(), None, "{name}");
        assert!(script::run_thrifty(&read(name), Mutants::only(mutant)).is_err(), "{mutant}");
    }
}

/// The rounds and the indexes that a member has acknowledged in one step.
fn acknowledged(deeds: Deeds) -> Vec<(u64, Index)> {
    let answers = deeds.visible.into_iter().filter_map(|visible| match visible {
        Visible::Send {
            message: Message::Appended { round, outcome: Outcome::Matched(index), .. },
            ..
        } => Some((round, index)),
        _ => None,
    });
    answers.collect()
}

#[test]
fn a_follower_confirms_reads_before_its_sync_and_does_not_answer_a_commit_index() {
    let (mut cluster, leader, follower, _) = start();
    cluster.act(leader, |member| member.ask(Request::Read).1);
    cluster.act(leader, |member| member.fire(Timer::Heartbeat));
    let sent =
        cluster.connections.get_mut(&(leader, follower, true)).map(|it| it.messages.pop_back());
    let Some(Some((_, Message::Append(heartbeat)))) = sent else {
        panic!("no heartbeat: {sent:?}")
    };
    let (old, round) = (heartbeat.previous_index, heartbeat.round);
    let (term, new, payload) = (heartbeat.term, Index(old.0 + 1), Bytes::new());
    let entries = vec![Entry { term, origin: None, payload, membership: None }];
    let deliver = |append| Input::Deliver { from: leader, message: Message::Append(append) };

    let member = cluster.member(follower);
    let deeds = member.input(deliver(Append { entries, ..heartbeat.clone() }));
    assert_eq!(acknowledged(deeds), [(round, old)], "the entry is not durable yet");
    assert_eq!(acknowledged(member.sync(member.unsynced())), [(round, new)]);

    let notice = Append { previous_index: new, commit: new, ..heartbeat };
    assert_eq!(acknowledged(member.input(deliver(notice.clone()))), []);
    assert_eq!(
        acknowledged(member.input(deliver(notice))),
        [(round, new)],
        "this one is a heartbeat"
    );
}
