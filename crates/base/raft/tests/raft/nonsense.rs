//! Invalid input: whatever a peer sends or a disk returns, a member neither panics nor breaks its promises.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Input, NodeId, RequestId, Visible};
use quorate_raft as raft;
use quorate_raft::{
    Append, Config, Entry, Handshake, Index, InstallSnapshot, KnownIncarnation, Membership,
    Message, Origin, Outcome, Raft, Record, Request, Snapshot, Standing, Submission, Term, Ticket,
    Timer, VoteKind,
};

use crate::dice::Dice;
use crate::member::{Deeds, Member};
use crate::replica::{Replica, State};

fn three() -> Member {
    started(Config::new(NodeId(1), (1..=3).map(NodeId).collect()))
}

fn started(config: Config) -> Member {
    let mut member = Member::new(config);
    member.boot();
    member.sync(member.unsynced());
    member
}

fn hear(member: &mut Member, from: u64, message: Message) -> Deeds {
    let deeds = member.input(Input::Deliver { from: NodeId(from), message });
    member.sync(member.unsynced());
    deeds
}

fn grant(term: Term, is_pre: bool) -> Message {
    Message::Vote { term, is_pre, is_granted: true, handshake: Handshake::default() }
}

/// Makes it the leader of term 1.
fn elect(member: &mut Member) {
    member.fire(Timer::Election);
    for is_pre in [true, false] {
        hear(member, 2, grant(Term(1), is_pre));
    }
    assert!(member.raft().is_some_and(Raft::is_leader), "two votes of three elect");
}

fn entry(term: u64) -> Entry {
    Entry { term: Term(term), origin: None, payload: Bytes::new(), membership: None }
}

fn append(term: u64, previous: (u64, u64), terms: &[u64], commit: u64) -> Message {
    Message::Append(Append {
        term: Term(term),
        previous_index: Index(previous.0),
        previous_term: Term(previous.1),
        entries: terms.iter().copied().map(entry).collect(),
        commit: Index(commit),
        round: 0,
        handshake: Handshake::default(),
    })
}

#[test]
fn entries_whose_terms_fall_are_not_taken() {
    let mut member = three();
    hear(&mut member, 2, append(5, (0, 0), &[3, 2], 0));
    hear(&mut member, 2, append(5, (0, 0), &[6], 0));
    let raft = member.raft().expect("it is up");
    assert_eq!((raft.log().last_index(), raft.nonsense()), (Index(0), 2));
    hear(&mut member, 2, append(5, (0, 0), &[3, 4], 0));
    hear(&mut member, 2, append(5, (2, 4), &[3], 0));
    let raft = member.raft().expect("it is up");
    assert_eq!((raft.log().last_index(), raft.nonsense()), (Index(2), 3));
}

#[test]
fn what_is_committed_is_not_given_up_for_any_message() {
    let mut member = three();
    hear(&mut member, 2, append(1, (0, 0), &[1, 1], 2));
    hear(&mut member, 3, append(9, (0, 0), &[9], 1));
    let raft = member.raft().expect("it is up");
    assert_eq!((raft.log().term_at(Index(1)), raft.nonsense()), (Some(Term(1)), 1));
}

#[test]
fn repeated_transfers_do_not_keep_a_leader_from_looking_for_its_majority() {
    let mut member = three();
    elect(&mut member);
    let arms = |deeds: Deeds| deeds.armed.iter().any(|(timer, _)| *timer == Timer::Quorum);
    assert!(arms(member.ask(Request::Transfer(NodeId(2))).1), "a transfer has a whole timeout");
    assert!(!arms(member.ask(Request::Transfer(NodeId(3))).1), "its repetition has no more");
}

#[test]
fn a_snapshot_of_no_possible_log_is_not_taken() {
    let mut member = three();
    for (index, snapshot_term) in [(Index::END.0, 1), (u64::MAX, 1), (5, 2)] {
        let snapshot = Snapshot {
            index: Index(index),
            term: Term(snapshot_term),
            membership: Default::default(),
        };
        let install = InstallSnapshot {
            term: Term(1),
            transfer: 1,
            snapshot,
            number: 0,
            bytes: Bytes::new(),
            is_last: true,
            handshake: Handshake::default(),
        };
        hear(&mut member, 2, Message::InstallSnapshot(install));
    }
    let raft = member.raft().expect("it is up");
    assert_eq!((raft.term(), raft.nonsense()), (Term(0), 3));
}

/// The chunk of a state at an index and a term. Eight bytes are a whole state.
fn chunk(term: u64, at: (u64, u64), number: u64, bytes: &'static [u8], is_last: bool) -> Message {
    Message::InstallSnapshot(InstallSnapshot {
        term: Term(term),
        transfer: 1,
        snapshot: state_at(at).snapshot,
        number,
        bytes: Bytes::from_static(bytes),
        is_last,
        handshake: Handshake::default(),
    })
}

fn state_at((index, term): (u64, u64)) -> State {
    let membership = Membership::of_voters((1..=3).map(NodeId)).into();
    State { snapshot: Snapshot { index: Index(index), term: Term(term), membership }, digest: 0 }
}

#[test]
fn a_snapshot_of_an_older_term_than_a_committed_entry_is_not_taken() {
    let mut member = three();
    hear(&mut member, 2, append(3, (0, 0), &[3, 3], 2));
    hear(&mut member, 2, chunk(3, (9, 2), 0, b"12345678", true));
    assert!(!member.save_arrived());
    hear(&mut member, 2, chunk(3, (9, 3), 0, b"12345678", true));
    assert!(member.save_arrived());
}

#[test]
fn a_chunk_of_a_newer_snapshot_does_not_complete_one_that_the_log_has_passed() {
    let mut member = three();
    hear(&mut member, 2, chunk(1, (1, 1), 0, b"1234", false));
    hear(&mut member, 2, append(1, (0, 0), &[1, 1], 2));
    hear(&mut member, 2, chunk(1, (9, 1), 1, b"5678", true));
    assert_eq!(member.raft().map(Raft::nonsense), Some(1));
}

#[test]
fn no_grant_elects_a_candidate_before_its_own_vote_is_durable() {
    let mut member = three();
    hear(&mut member, 2, Message::Hello { handshake: Handshake::default() });
    member.fire(Timer::Election);
    for is_pre in [true, false] {
        let message = grant(Term(1), is_pre);
        member.input(Input::Deliver { from: NodeId(2), message });
    }
    assert_eq!(member.raft().map(Raft::is_leader), Some(false));
    member.sync(member.unsynced());
    assert_eq!(member.raft().map(Raft::is_leader), Some(true));
}

#[test]
fn a_stored_state_of_another_history_is_refused_and_the_log_stays() {
    for at in [(1, 1), (2, 4), (9, 2), (9, 0), (0, 3), (u64::MAX, 3), (9, u64::MAX)] {
        let mut member = three();
        hear(&mut member, 2, append(3, (0, 0), &[3, 3], 2));
        hear(&mut member, 2, append(3, (2, 3), &[3], 2));
        member.crash(0);
        member.replace_saved(Some(state_at(at)));
        member.boot();
        let raft = member.raft().expect("it is up");
        assert!(raft.needs_snapshot(), "{at:?}");
        assert_eq!((raft.commit(), raft.log().last_index()), (Index(2), Index(3)), "{at:?}");
    }
}

#[test]
fn an_impossible_record_costs_a_member_its_incarnation() {
    let falling = vec![entry(2), entry(1)];
    for record in [
        Record::Appended { after: Index(0), entries: falling, commit: Index(0) },
        Record::Appended { after: Index(u64::MAX), entries: vec![entry(1)], commit: Index(0) },
        Record::Voted { term: Term(u64::MAX), vote: None },
        Record::Booted { boot: u64::MAX, born: 0 },
    ] {
        let mut member = three();
        member.crash(0);
        let mut disk = member.copy_disk();
        disk.records_mut().push_back(record.clone());
        member.replace_disk(Some(disk), false);
        member.boot();
        let raft = member.raft().expect("it is up");
        assert!(raft.incarnation() != 0 && raft.log().last_index() == Index(0), "{record:?}");
    }
}

#[test]
fn no_message_and_no_record_makes_a_member_panic_or_change_a_committed_entry() {
    let mut reached = BTreeMap::new();
    for seed in 0..4000 {
        let mut dice = Dice(seed);
        let config = Config {
            is_thrifty: dice.chance(500),
            states_promises: dice.chance(500),
            early_bytes_max: dice.below(2) << 10,
            entries_kept: dice.below(2) as u64,
            bears_slow_votes: seed % 2 == 0,
            ..three().config
        };
        let mut member = started(config);
        if dice.chance(500) {
            elect(&mut member);
        }
        // Among few wild inputs, a leader lasts for long enough to compact its log and to send snapshots.
        let wild = [50, 500][dice.below(2)];
        for _ in 0..100 {
            if dice.chance(wild / 20) {
                restart_from_any_disk(&mut member, &mut dice);
            }
            let before = member.raft().expect("it is up").clone();
            let did = act(&mut member, wild, &mut dice);
            let after = member.raft().expect("it is up");
            assert!(keeps_committed(&before, after), "seed {seed}, after {did}");
            if after.commit() > before.commit() || after.log().base() != before.log().base() {
                *reached.entry((did, after.is_leader())).or_insert(0) += 1;
            }
        }
    }
    for way in [
        ("a message", true),
        ("a message", false),
        ("a sync", true),
        ("a compaction", true),
        ("an install", false),
    ] {
        assert!(reached.get(&way) > Some(&20), "too little progress by {way:?}: {reached:?}");
    }
}

/// Whether the committed entries that both logs hold are the same. Peers may lie here, so no promise of the group is checked.
fn keeps_committed(before: &Raft, after: &Raft) -> bool {
    let (old, new) = (before.log(), after.log());
    let mut both = (new.base().index.0..=before.commit().0).map(Index);
    after.commit() >= before.commit()
        && new.term_at(after.commit()) >= old.term_at(before.commit())
        && both.all(|at| {
            old.term_at(at) == new.term_at(at)
                && (at == new.base().index || old.get(at) == new.get(at))
        })
}

/// Gives a member one input, and says which kind it was. Of a thousand messages, `wild` have arbitrary numbers.
fn act(member: &mut Member, wild: usize, dice: &mut Dice) -> &'static str {
    let raft = member.raft().expect("it is up");
    let arrived = member.replica().and_then(Replica::arrived);
    let armed: Vec<Timer> = member.armed().collect();
    let (did, deeds) = match dice.below(20) {
        0..4 if arrived.is_some_and(|it| raft.may_install(&it.snapshot)) => {
            member.save_arrived();
            ("an install", member.install())
        }
        0..4 if !armed.is_empty() => ("a timer", member.fire(armed[dice.below(armed.len())])),
        4..7 => {
            ("a sync", member.sync(dice.below(member.unsynced() + 1).max(member.unsynced() / 2)))
        }
        7 if dice.chance(100) => ("damage", member.damage()),
        7 => {
            member.save();
            ("a compaction", if dice.chance(700) { member.compact() } else { member.write_again() })
        }
        8 if dice.chance(700) => ("a proposal", member.ask(Request::Propose("x".into())).1),
        8 => ("a read", member.ask(Request::Read).1),
        _ => {
            let message =
                if dice.chance(wild) { anything(dice) } else { plausible(raft, wild, dice) };
            let from = NodeId([0, 1, 2, 2, 2, 3, 3, 4][dice.below(8)]);
            ("a message", member.input(Input::Deliver { from, message }))
        }
    };
    for visible in deeds.visible {
        assert!(!matches!(visible, Visible::Send { to: NodeId(1), .. }), "it spoke to itself");
    }
    did
}

/// Crashes a member, and starts it again from a disk that may have lost, gained or exchanged records, or have any marker.
fn restart_from_any_disk(member: &mut Member, dice: &mut Dice) {
    member.crash(dice.below(member.unsynced() + 1));
    let mut disk = member.copy_disk();
    let records = disk.records_mut();
    for _ in 0..dice.below(3) {
        let at = dice.below(records.len() + 1);
        if dice.chance(500) {
            records.remove(at);
        }
        if dice.chance(700) {
            records.insert(at, record(dice));
        }
    }
    member.replace_disk(Some(disk), dice.chance(50));
    if dice.chance(300) {
        member.replace_saved(Some(State { snapshot: snapshot(dice), digest: 0 }));
    }
    member.boot();
}

/// A message whose numbers are close to the member's own, so that it passes the first checks.
fn plausible(raft: &Raft, wild: usize, dice: &mut Dice) -> Message {
    let mut near = |own: u64| {
        if dice.chance(wild) { (own + dice.below(3) as u64).saturating_sub(1) } else { own }
    };
    let (term, last) = (near(raft.term().0), near(raft.log().last_index().0));
    let (older, earlier) = (near(raft.log().last_term().0), near(raft.commit().0));
    let index = if dice.chance(700) { last } else { earlier };
    let held = raft.log().term_at(Index(index)).map_or(older, |term| term.0);
    let answer = |outcome| Message::Appended {
        term: Term(term),
        round: raft.read_round(),
        outcome,
        handshake: Handshake::default(),
    };
    match dice.below(8) {
        0 => grant(Term(term + u64::from(raft.is_pre_candidate())), raft.is_pre_candidate()),
        1 | 2 => append(term, (index, held), &[older, term, term][dice.below(4)..], last + 1),
        3 => {
            let bytes = if dice.chance(500) { &b"1234"[..] } else { b"12345678" };
            let at = (index + dice.below(3) as u64, older);
            chunk(term, at, dice.below(2) as u64, bytes, dice.chance(700))
        }
        4 => {
            answer(Outcome::Conflict { rejected: Index(index), term: None, first: Index(earlier) })
        }
        5 => answer(outcome(dice)),
        _ => answer(Outcome::Matched(Index(index))),
    }
}

fn snapshot(dice: &mut Dice) -> Snapshot {
    Snapshot { index: Index(number(dice)), term: term(dice), membership: membership(dice).into() }
}

fn record(dice: &mut Dice) -> Record {
    let (peer, boot, commit) = (NodeId(number(dice)), number(dice), Index(number(dice)));
    let known = KnownIncarnation { incarnation: number(dice), boot: number(dice), told_in: boot };
    let vote = dice.chance(500).then_some(peer);
    match dice.below(8) {
        0 => Record::Booted { boot, born: number(dice) },
        1 => Record::Reborn { incarnation: number(dice), boot },
        2 => Record::Known { peer, known },
        3 => Record::Voted { term: term(dice), vote },
        4 | 5 => Record::Appended { after: Index(number(dice)), entries: entries(dice), commit },
        _ => Record::Compacted {
            snapshot: snapshot(dice),
            keeps_tail: dice.chance(500),
            incarnation: dice.below(2) as u64,
            born: number(dice),
            boot,
            known: [(peer, known)].into_iter().collect(),
            term: term(dice),
            vote,
            commit,
        },
    }
}

/// Mostly small numbers, which have the best chance to be nearly right.
fn number(dice: &mut Dice) -> u64 {
    match dice.below(20) {
        0 => u64::MAX >> dice.below(3),
        1 => dice.roll() >> dice.below(64),
        _ => dice.below(6) as u64,
    }
}

fn term(dice: &mut Dice) -> Term {
    Term(number(dice))
}

fn proposals(dice: &mut Dice) -> Vec<(RequestId, Bytes)> {
    (0..dice.below(3)).map(|_| (RequestId(number(dice)), Bytes::from_static(b"y"))).collect()
}

fn entries(dice: &mut Dice) -> Vec<Entry> {
    let entries = (0..dice.below(4)).map(|_| {
        let origin = Origin {
            node: NodeId(number(dice)),
            boot: number(dice),
            request: RequestId(number(dice)),
        };
        Entry {
            origin: dice.chance(500).then_some(origin),
            membership: dice.chance(200).then(|| membership(dice).into()),
            ..entry(term(dice).0)
        }
    });
    entries.collect()
}

fn handshake(dice: &mut Dice) -> Handshake {
    if dice.chance(700) {
        return Handshake::default();
    }
    Handshake { incarnation: dice.below(2) as u64, boot: number(dice), known: number(dice) }
}

fn membership(dice: &mut Dice) -> Membership {
    let members = |dice: &mut Dice| {
        let members = (0..dice.below(4)).map(|_| {
            let standing =
                [Standing::Voter, Standing::Learner, Standing::Recovering][dice.below(3)];
            let incarnation = dice.below(2) as u64;
            (NodeId(number(dice)), raft::Member { standing, incarnation, context: Bytes::new() })
        });
        members.collect()
    };
    Membership { members: members(dice), outgoing: members(dice) }
}

fn outcome(dice: &mut Dice) -> Outcome {
    match dice.below(5) {
        0 => Outcome::Matched(Index(number(dice))),
        3 => Outcome::NeedsSnapshot(Index(number(dice))),
        4 => Outcome::ChunksTaken { transfer: number(dice), next: number(dice) },
        1 => Outcome::Conflict {
            rejected: Index(number(dice)),
            term: dice.chance(500).then_some(term(dice)),
            first: Index(number(dice)),
        },
        _ => Outcome::Stale,
    }
}

fn anything(dice: &mut Dice) -> Message {
    let ticket = Ticket { boot: number(dice), number: number(dice) };
    match dice.below(13) {
        0 => Message::RequestVote {
            term: term(dice),
            last_term: term(dice),
            last_index: Index(number(dice)),
            kind: [VoteKind::Pre, VoteKind::Real, VoteKind::Handover][dice.below(3)],
            handshake: handshake(dice),
        },
        1 => Message::Vote {
            term: term(dice),
            is_pre: dice.chance(500),
            is_granted: dice.chance(500),
            handshake: handshake(dice),
        },
        2 => Message::Append(Append {
            term: term(dice),
            previous_index: Index(number(dice)),
            previous_term: term(dice),
            entries: entries(dice),
            commit: Index(number(dice)),
            round: number(dice),
            handshake: handshake(dice),
        }),
        3 => Message::Appended {
            term: term(dice),
            round: number(dice),
            outcome: outcome(dice),
            handshake: handshake(dice),
        },
        4 => Message::TimeoutNow { term: term(dice) },
        5 => Message::Submit(Submission {
            term: term(dice),
            boot: number(dice),
            settled_below: RequestId(number(dice)),
            proposals: proposals(dice),
        }),
        6 => Message::ReadIndex { ticket },
        7 => Message::InstallSnapshot(InstallSnapshot {
            term: term(dice),
            transfer: number(dice),
            snapshot: snapshot(dice),
            number: number(dice),
            bytes: Bytes::from_static(b"12345678"),
            is_last: dice.chance(200),
            handshake: handshake(dice),
        }),
        8 => Message::Hello { handshake: handshake(dice) },
        9 => Message::Sleep { term: term(dice), index: Index(number(dice)) },
        10 => Message::Asleep { term: term(dice), index: Index(number(dice)) },
        11 => Message::Promised { term: term(dice), round: number(dice), length_ms: number(dice) },
        _ => Message::ReadIndexAnswer { ticket, index: Index(number(dice)) },
    }
}
