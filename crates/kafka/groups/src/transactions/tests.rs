//! The rules of transactions in one replica, without Raft.

use quorate_core::{Mutants, SortedSet};
use quorate_engine::AnyEngine;
use quorate_multiraft::Model;
use quorate_multiraft::directory::ShardEntry;
use quorate_multiraft::model::{StateMachine, Storage};

use super::duties::Duties;
use super::*;
use crate::entry::{self, Entry};
use crate::store::Store;
use crate::{Command, Commit, Fetch, GroupState, Membership, Offset, Options, Refusal, Reply};

const DONE: Reply = Reply::Done(());
const FENCED: Reply = Reply::Refused(Refusal::PRODUCER_FENCED);
const CONCURRENT: Reply = Reply::Refused(Refusal::CONCURRENT_TRANSACTIONS);
const TIMEOUT_MS: u32 = 1_000;

/// It is opened again after each entry, so all that counts must be in its records.
struct Shard {
    state: GroupState,
    now_ms: u64,
    last_id: i64,
}

impl Shard {
    fn new() -> Self {
        Shard {
            state: GroupState::open(AnyEngine::in_memory(), &Mutants::NONE).state,
            now_ms: 0,
            last_id: 0,
        }
    }

    fn apply(&mut self, entry: Entry) -> Reply {
        let reply = self
            .state
            .apply_payload(&entry::encode(&Entry { now_ms: self.now_ms, ..entry }))
            .unwrap();
        self.state.commit(Some(b"marker"));
        self.state.store.load().unwrap();
        reply
    }

    fn ask(&mut self, command: Command) -> Reply {
        self.apply(Entry { group: "name".into(), command: Some(command), ..Entry::default() })
    }

    fn init(&mut self, expected: Option<Producer>) -> Reply {
        self.last_id += 1;
        self.ask(Command::Init(Init { timeout_ms: TIMEOUT_MS, expected, spare_id: self.last_id }))
    }

    fn producer(&mut self) -> Producer {
        let Reply::Producer(producer) = self.init(None) else { panic!("a transaction is open") };
        producer
    }

    fn enlist(&mut self, producer: Producer) -> Reply {
        self.ask(Command::Enlist(Enlist {
            producer,
            participants: vec![Participant::of_group("name")],
            time_ms: 0,
        }))
    }

    fn begin(&mut self, producer: Producer) -> Ticket {
        let Reply::Ticket(ticket) = self.enlist(producer) else { panic!("it is refused") };
        ticket
    }

    fn end(&mut self, producer: Producer, commits: bool) -> Reply {
        self.ask(Command::End(End { producer, commits, raises_epoch: true, spare_id: Some(1_000) }))
    }

    fn finish(&mut self, ending: Reply) -> Ending {
        let Reply::Ending(ending) = ending else { panic!("{ending:?}") };
        assert_eq!(self.ask(Command::Settle(ending.verdict)), DONE);
        assert_eq!(self.ask(Command::Complete(ending.verdict.ticket)), DONE);
        ending
    }

    /// Lets time pass under a leader.
    fn wait(&mut self, time_ms: u64) {
        let (mut duties, options) =
            (Duties::start(self.now_ms, &Options::default()), Options::default());
        self.now_ms += time_ms;
        for (group, timeout) in duties.due(&self.state.store, self.now_ms, &options) {
            self.apply(Entry { group, timeout: Some(timeout), ..Entry::default() });
        }
    }

    fn stage(&mut self, ticket: Ticket, offset: i64) -> Reply {
        self.ask(Command::Stage(Box::new(Stage { ticket, commit: commit(offset) })))
    }

    /// The offset, and whether it is stable.
    fn offset(&mut self) -> (Option<i64>, bool) {
        let Reply::Offsets(it) = self.ask(Command::Fetch(Fetch::default())) else {
            panic!("it is refused")
        };
        (it.offsets.first().map(|it| it.offset), it.unstable.is_empty())
    }
}

fn commit(offset: i64) -> Commit {
    let membership = Membership { generation: -1, ..Membership::default() };
    Commit {
        membership,
        offsets: vec![Offset { offset, ..Offset::default() }],
        ..Commit::default()
    }
}

#[test]
fn a_repeated_end_gets_the_same_reply_and_a_late_one_is_fenced() {
    let mut shard = Shard::new();
    let first = shard.producer();
    shard.begin(first);
    let ending = shard.end(first, true);
    assert_eq!(shard.end(first, true), ending);
    assert_eq!(shard.end(first, false), Reply::Refused(Refusal::INVALID_TXN_STATE));
    assert_eq!(shard.enlist(Producer { epoch: 1, ..first }), CONCURRENT);
    let second = shard.finish(ending).next;
    assert_eq!(shard.end(first, true), Reply::Producer(second));
    shard.begin(second);
    assert_eq!([shard.end(first, true), shard.init(Some(first))], [FENCED, FENCED]);
}

#[test]
fn the_last_epoch_is_followed_by_a_new_producer_id() {
    for has_timed_out in [false, true] {
        let mut shard = Shard::new();
        let last = Producer { epoch: EPOCH_MAX, ..shard.producer() };
        shard.state.store.ids.all.values_mut().for_each(|it| it.producer = last);
        shard.begin(last);
        shard.wait(if has_timed_out { TIMEOUT_MS.into() } else { 0 });
        let ending = shard.end(last, !has_timed_out);
        let Ending { verdict, next, .. } = shard.finish(ending);
        assert_eq!(verdict.ticket.producer, Producer { epoch: EPOCH_MAX + 1, ..last });
        assert_eq!(
            shard.end(last, !has_timed_out),
            Reply::Producer(Producer { id: 1_000, epoch: 0 })
        );
        shard.begin(next);
    }
}

#[test]
fn a_transaction_times_out_and_then_its_id_expires() {
    let (mut shard, week_ms) = (Shard::new(), 7 * 24 * 3_600_000);
    let producer = shard.producer();
    let ticket = shard.begin(producer);
    shard.wait(u64::from(TIMEOUT_MS) - 1);
    assert_eq!(shard.stage(ticket, 5), DONE);
    assert_eq!(shard.enlist(producer), Reply::Ticket(ticket));
    shard.wait(1);
    assert_eq!(shard.enlist(producer), FENCED);
    shard.wait(week_ms);
    let endings = Duties::start(0, &Options::default()).endings(&shard.state.store, shard.now_ms);
    assert!(!shard.finish(Reply::Ending(endings[0].clone())).verdict.commits);
    assert_eq!(shard.offset(), (None, true));
    shard.wait(week_ms - 1);
    assert_eq!(shard.init(Some(producer)), Reply::Producer(Producer { epoch: 1, ..producer }));
    shard.wait(week_ms);
    assert!(shard.state.store.ids.all.is_empty() && shard.state.store.stakes.is_empty());
}

#[test]
fn each_of_many_stuck_transactions_gets_its_turn_and_a_new_one_does_not_wait() {
    const STUCK: i64 = 3_000;
    let (mut shard, options) = (Shard::new(), Options::default());
    let (store, mut duties) = (&mut shard.state.store, Duties::start(0, &options));
    let begin = |store: &mut Store, number: i64| {
        let id = format!("{number:04}");
        let init = Init { timeout_ms: TIMEOUT_MS, expected: None, spare_id: number };
        let Ok(Reply::Producer(producer)) = store.init_producer(&id, init) else {
            panic!("it is refused")
        };
        let enlist = Enlist { producer, participants: Vec::new(), time_ms: 0 };
        let Ok(Reply::Ticket(ticket)) = store.enlist(&id, enlist) else { panic!("it is refused") };
        (id, ticket)
    };
    let stuck = Vec::from_iter((0..STUCK).map(|number| begin(store, number)));
    let mut times = (u64::from(TIMEOUT_MS)..).step_by(200);
    // No timeout is committed, and then no verdict arrives.
    for _ in 0..2 {
        let due = times.by_ref().take(24).flat_map(|now_ms| duties.due(store, now_ms, &options));
        assert_eq!(SortedSet::from_iter(due.map(|it| it.0)).len(), stuck.len());
    }
    stuck.iter().for_each(|(id, ticket)| store.time_out_transaction(id, *ticket));
    for _ in 0..2 {
        let endings = times.by_ref().take(24).flat_map(|now_ms| duties.endings(store, now_ms));
        assert_eq!(SortedSet::from_iter(endings.map(|it| it.id)).len(), stuck.len());
    }
    let (id, ticket) = begin(store, STUCK);
    store.time_out_transaction(&id, ticket);
    assert!(duties.endings(store, times.next().unwrap()).iter().any(|it| it.id == id));
}

#[test]
fn staged_offsets_count_at_the_commit_unless_a_later_one_has_come() {
    let mut shard = Shard::new();
    let mut producer = shard.producer();
    for (staged, plain, expected) in [(5, None, 5), (6, Some(7), 7), (8, None, 8)] {
        let ticket = shard.begin(producer);
        assert_eq!(shard.stage(ticket, staged), DONE);
        plain.into_iter().for_each(|it| assert_eq!(shard.ask(Command::Commit(commit(it))), DONE));
        assert!(!shard.offset().1);
        let ending = shard.end(producer, true);
        producer = shard.finish(ending).next;
        assert_ne!(shard.stage(ticket, 99), DONE);
        assert_eq!(shard.offset(), (Some(expected), true));
    }
    assert_eq!(shard.state.store.group("name").head.staged_bytes, 0);
}

#[test]
fn offsets_that_have_lost_their_verdict_stay_in_doubt_while_their_producer_goes_on() {
    let mut shard = Shard::new();
    let producer = shard.producer();
    let lost = shard.begin(producer);
    assert_eq!(shard.stage(lost, 5), DONE);
    assert_eq!(shard.state.store.doubts(shard.now_ms).count(), 0);
    for number in 2..5 {
        shard.now_ms += DOUBT_AFTER_MS - 1;
        let later = Verdict::new(Ticket { number, ..lost }, true);
        assert_eq!(shard.ask(Command::Settle(later)), DONE);
        assert_eq!(Vec::from_iter(shard.state.store.doubts(shard.now_ms)), [lost]);
    }
    assert_eq!(shard.ask(Command::Settle(Verdict::new(lost, false))), DONE);
    assert_eq!(shard.offset(), (None, true));
}

#[test]
fn a_hold_puts_off_both_steps_of_a_commit_until_it_runs_out() {
    let mut shard = Shard::new();
    let producer = shard.producer();
    shard.begin(producer);
    let hold = Command::Hold(Hold { holder: 1, time_ms: 100 });
    assert_eq!([shard.ask(hold.clone()), shard.end(producer, true)], [Reply::Count(0), CONCURRENT]);
    shard.wait(100);
    let Reply::Ending(ending) = shard.end(producer, true) else { panic!("it is held") };
    let complete = Command::Complete(ending.verdict.ticket);
    assert_eq!([shard.ask(hold), shard.ask(complete.clone())], [Reply::Count(1), CONCURRENT]);
    assert_eq!(
        [shard.ask(Command::Hold(Hold { holder: 1, time_ms: 0 })), shard.ask(complete)],
        [Reply::Count(1), DONE]
    );
}

#[test]
fn a_restore_keeps_verdicts_aborts_the_rest_and_retires_the_producer() {
    for is_decided in [false, true] {
        let mut shard = Shard::new();
        let producer = shard.producer();
        let ticket = shard.begin(producer);
        is_decided.then(|| shard.end(producer, true));
        shard.state.restored(&ShardEntry::default(), 0).unwrap();
        assert_eq!(shard.ask(Command::Inquire(ticket)), Reply::Pending(()));
        let lost = Ticket { number: 2, ..ticket };
        assert_eq!(shard.ask(Command::Inquire(lost)), Reply::Verdict(Verdict::new(lost, false)));
        let ending = shard.init(None);
        let ending = shard.finish(ending);
        assert_eq!((ending.verdict.commits, shard.enlist(ending.next)), (is_decided, FENCED));
        assert_ne!(shard.producer().id, producer.id);
        assert_eq!(shard.ask(Command::Inquire(ticket)), Reply::Verdict(ending.verdict));
    }
}

#[test]
fn a_shard_stores_the_first_verdict_of_the_newest_transaction_if_it_is_told_to() {
    let mut shard = Shard::new();
    let [first, second] = [1, 2].map(|number| Ticket { number, ..Ticket::default() });
    let stored = |ticket, commits| Command::Settle(Verdict { ticket, commits, is_stored: true });
    shard.ask(Command::Settle(Verdict::new(first, true)));
    assert_eq!(shard.ask(Command::Recall(first)), Reply::Pending(()));
    for settle in [stored(second, false), stored(second, true), stored(first, true)] {
        shard.ask(settle);
    }
    assert_eq!(
        [first, second].map(|it| shard.ask(Command::Recall(it))),
        [Reply::Pending(()), Reply::Verdict(Verdict::new(second, false))]
    );
}

#[test]
fn a_recovered_verdict_yields_to_that_of_a_participant_and_the_first_confirmation_counts() {
    for commits in [false, true] {
        let mut shard = Shard::new();
        let producer = shard.producer();
        let ticket = shard.begin(producer);
        commits.then(|| shard.end(producer, true));
        shard.state.restored(&ShardEntry::default(), 0).unwrap();
        let Reply::Ending(own) = shard.init(None) else { panic!("it has ended") };
        assert!(own.is_tentative);
        assert_eq!(own.verdict_after(&[Some(None), None]), None);
        assert_eq!(own.verdict_after(&[Some(None), Some(None)]), Some(own.verdict));
        let other = own.verdict_after(&[None, Some(Some(!commits))]).unwrap();
        assert_eq!(other.commits, !commits);

        let hold = |time_ms| Command::Hold(Hold { holder: 1, time_ms });
        shard.ask(hold(100));
        assert_eq!(shard.ask(Command::Confirm(other)), CONCURRENT);
        shard.ask(hold(0));
        let last = Reply::Ending(Ending { verdict: other, is_tentative: false, ..own.clone() });
        for verdict in [other, own.verdict] {
            assert_eq!(shard.ask(Command::Confirm(verdict)), last);
        }
        shard.state.restored(&ShardEntry::default(), 0).unwrap();
        assert!(matches!(shard.init(None), Reply::Ending(it) if it.is_tentative));
        let ending = shard.ask(Command::Confirm(other));
        shard.finish(ending);
        assert_eq!(shard.ask(Command::Confirm(own.verdict)), DONE);
        assert_eq!(shard.ask(Command::Inquire(ticket)), Reply::Verdict(other));
    }
}
