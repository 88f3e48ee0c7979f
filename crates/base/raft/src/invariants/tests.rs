//! The assertions can fire. No input reaches them, so these tests act as a bug in the protocol would.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::{Effect, Input, NodeId, Out, Protocol, Sink};

use super::super::{Config, Entry, Index, Log, Mutants, Outcome, Raft, Snapshot, Term, Timer};

type Bug = fn(&mut Raft, &Config, &mut Out<'_, Raft>);

/// A world that only counts records.
struct Records(u64);

impl Sink<Raft> for Records {
    fn effect(&mut self, effect: Effect<Raft>) {
        self.0 += u64::from(matches!(effect, Effect::Persist(_)));
    }

    fn persisted(&self) -> u64 {
        self.0
    }

    fn choose(&mut self, _: u32) -> u32 {
        0
    }
}

fn entry(term: u64) -> Entry {
    Entry { term: Term(term), origin: None, payload: Default::default(), membership: None }
}

fn state(index: u64, term: u64) -> Snapshot {
    Snapshot { index: Index(index), term: Term(term), ..Snapshot::default() }
}

fn elect(raft: &mut Raft, config: &Config, out: &mut Out<'_, Raft>) {
    raft.step(config, Input::Fire(Timer::Election), out);
    raft.step(config, Input::Synced { upto: out.persisted() }, out);
    assert!(raft.is_leader(), "an only voter elects itself");
}

/// The text of the panic that a bug causes in an only voter. Its log has the entries 2 to 4 of term 2, and 3 is committed.
fn panic_of(bug: Bug, mutants: Mutants) -> Option<String> {
    let config = Config { mutants, ..Config::new(NodeId(1), vec![NodeId(1)]) };
    let mut log = Log::default();
    log.reset(Snapshot { membership: config.bootstrap.clone(), ..state(1, 2) });
    (0..3).for_each(|_| log.push(entry(2)));
    let mut raft = Raft { vote: Some(config.me), ..Raft::from_log(config.me, log, Index(3)) };
    let run = AssertUnwindSafe(|| {
        let before = raft.position();
        bug(&mut raft, &config, &mut Out::new(&mut Records(0)));
        raft.assert_invariants(&config, before);
    });
    catch_unwind(run).err().map(|panic| *panic.downcast::<String>().expect("a panic has a text"))
}

const BUGS: &[(&str, Bug)] = &[
    ("the term never falls", |raft, _, _| raft.term = Term(1)),
    ("a term has one vote", |raft, _, _| raft.vote = Some(NodeId(2))),
    ("the commit index never falls", |raft, _, _| raft.commit = Index(2)),
    ("the base of the log never falls", |raft, _, _| raft.log = Log::default()),
    ("the commit index lies within the log", |raft, config, out| {
        raft.commit_to(config, Index(5), out);
    }),
    ("the durable index lies within the log", |raft, config, out| {
        raft.unsynced.push_back((1, Index(5)));
        raft.step(config, Input::Synced { upto: 1 }, out);
    }),
    ("no entry is of a future term", |raft, config, out| raft.append(config, vec![entry(3)], out)),
    ("terms rise along the log", |raft, config, out| raft.append(config, vec![entry(1)], out)),
    ("a committed entry is never removed", |raft, config, _| raft.truncate_after(config, Index(2))),
    ("a leader only appends", |raft, config, out| {
        elect(raft, config, out);
        raft.truncate_after(config, Index(4));
    }),
    ("only committed entries are compacted", |raft, config, _| {
        raft.compact_log(config, state(4, 2));
    }),
    ("an early acknowledgement claims only durable entries", |raft, config, out| {
        raft.durable = Index(3);
        raft.answer_early(config, NodeId(2), 0, Outcome::Matched(Index(4)), out);
    }),
    ("an offered snapshot is committed", |raft, config, _| {
        raft.offer_snapshot(config, NodeId(2), state(4, 2));
    }),
    ("an installed snapshot reaches the log", |raft, config, out| {
        raft.installed(config, state(0, 0), out);
    }),
];

#[test]
fn a_bug_panics_with_the_rule_that_it_breaks() {
    assert_eq!(panic_of(elect, Mutants::NONE), None);
    for (rule, bug) in BUGS {
        let expected = format!("an invariant of Raft is broken: {rule}");
        assert_eq!(panic_of(*bug, Mutants::NONE), Some(expected));
    }
}

#[test]
fn no_assertion_fires_while_any_mutant_is_on() {
    for (rule, bug) in BUGS {
        assert_eq!(panic_of(*bug, Mutants::only("serves_stale_reads")), None, "{rule}");
    }
}
