//! A follower without a reader applies its entries in large batches, and each kind of reader ends that.

use quorate_kv::watch::Known;
use quorate_node::DeferralLimits;
use quorate_node::root_calls::GetHistory;

use super::edges::append;
use super::*;

const ROOT: GroupId = GROUPS[0];
const LEADER: NodeId = NodeId(2);
const LIMITS: DeferralLimits = DeferralLimits { entries_per_tick_min: 0, ..DeferralLimits::USUAL };

impl Driven {
    /// A follower that has deferred a put.
    fn deferring() -> Self {
        let mut node = Driven::follower(LIMITS);
        node.commit_put(1);
        assert_eq!(node.deferred(), 1);
        node
    }

    fn follower(limits: DeferralLimits) -> Self {
        let durable = Durable::in_memory(&GROUPS);
        let mut node = Driven::boot_with(3, durable, |it| it.deferral = Some(limits));
        node.settle();
        node
    }

    fn last_index(&self) -> u64 {
        self.host.state().raft(ROOT).expect("it is hosted").log().last_index().0
    }

    fn commit(&mut self, command: &Command) {
        let last = self.last_index();
        self.hear(LEADER, ROOT, append(last, &[wire::encode(command)], last + 1));
        self.settle();
    }

    fn commit_put(&mut self, value_bytes: usize) {
        self.commit(&put_of("k".into(), vec![0; value_bytes].into()));
    }

    fn deferred(&self) -> u64 {
        self.host.state().backlog()
    }
}

#[test]
fn entries_are_acknowledged_before_the_timer_applies_them_together() {
    let mut node = Driven::deferring();
    (0..9).for_each(|_| node.commit_put(1));
    let (_, last) = node.deeds.sent.last().expect("it has answered");
    assert!(matches!(
        last.messages[..],
        [(ROOT, Message::Appended { outcome: Outcome::Matched(Index(10)), .. })]
    ));
    assert_eq!(node.deferred(), 10);
    node.fire(Timer::Apply);
    assert_eq!(node.deferred(), 0);
    assert!(!node.deeds.timers.contains(&Timer::Apply));
}

#[test]
fn no_step_applies_more_than_the_limit_and_one_message() {
    let mut node = Driven::follower(LIMITS);
    let deferred = [(); 8].map(|()| {
        node.commit_put(LIMITS.bytes_max / 4);
        node.deferred()
    });
    assert_eq!(deferred, [1, 2, 3, 0, 1, 2, 3, 0]);
}

#[test]
fn a_few_writes_are_not_deferred_and_need_no_timer() {
    let mut node = Driven::follower(DeferralLimits { entries_per_tick_min: 3, ..LIMITS });
    let mut interval = |writes| {
        (0..writes).for_each(|_| node.commit_put(1));
        let seen = (node.deferred(), node.deeds.timers.contains(&Timer::Apply));
        node.fire(Timer::Tick);
        seen
    };
    assert_eq!([2, 2].map(&mut interval), [(0, false); 2]);
    assert_eq!([4, 2, 2].map(|writes| interval(writes).0), [2, 2, 0]);
}

#[test]
fn each_input_that_may_read_finds_the_committed_entries_applied() {
    type Give = fn(&mut Driven);
    let inputs: [(&str, Give); 7] = [
        ("a stale read", |it| it.ask(1, get(ROOT, "k", true))),
        ("the status", |it| it.ask(1, NodeRequest::new(ROOT, GetStatus.into()))),
        ("a tick", |it| it.fire(Timer::Tick)),
        ("an election", |it| it.fire(Timer::Group(ROOT, raft::Timer::Election))),
        ("a broken connection", |it| it.step(Input::Lost { peer: NodeId(3) })),
        ("a notice", |it| {
            let notices = vec![quorate_node::Notice::Busy];
            let message = Envelope { notices, ..Envelope::default() };
            it.step(Input::Deliver { from: LEADER, message });
        }),
        ("an entry that is no plain write", |it| {
            it.commit(&Command::LeaseRevoke(quorate_kv::request::LeaseId(1)));
        }),
    ];
    for (name, give) in inputs {
        let mut node = Driven::deferring();
        give(&mut node);
        assert_eq!(node.deferred(), 0, "{name}");
    }
}

#[test]
fn a_watch_ends_the_deferral_and_a_wait_for_new_users_does_not() {
    for (revision, deferred) in [(Revision(2), 0), (Revision::LAST, 1)] {
        let mut node = Driven::deferring();
        let beyond = Some(Known { revision, auth: u64::MAX });
        node.ask(1, NodeRequest::new(ROOT, GetHistory { beyond }.into()));
        assert!(node.deeds.answers.is_empty());
        node.commit_put(1);
        assert_eq!(node.deferred(), deferred);
        assert_eq!(node.reply::<GetHistory>(1).is_some(), deferred == 0);
    }
}

#[test]
fn an_own_write_is_answered_in_the_step_that_commits_it() {
    let mut node = Driven::deferring();
    node.ask(1, put(ROOT, "own", "v"));
    node.settle();
    let mut sent = node.deeds.sent.iter().flat_map(|(_, it)| &it.messages);
    let submitted = sent.find_map(|(_, message)| match message {
        Message::Submit(it) => Some((it.boot, it.proposals[0].clone())),
        _ => None,
    });
    let (boot, (request, payload)) = submitted.expect("it is submitted");
    let Message::Append(mut own) = append(1, &[payload], 2) else { panic!("it is an append") };
    own.entries[0].origin = Some(Origin { node: NodeId(1), boot, request });
    node.hear(LEADER, ROOT, Message::Append(own));
    assert!(node.reply::<Execute>(1).is_some());
}
