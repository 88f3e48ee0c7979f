//! The state that two-phase commit must remember, separate from the messages: [`Branches`] at a participant, [`Commits`] at
//! a coordinator.
//!
//! Each is folded from records. Here the records come from a node's write-ahead log. They may also be the entries of a
//! replicated log: then a participant or a coordinator is a group of nodes, and survives the failure of some of them. If two
//! records contradict each other, the first wins, so that several nodes may propose records.
//!
//! The user defines the content of a participant's work, of its vote and of a commit. This module treats them as opaque.
//!
//! If a group decides instead of the coordinator's own log, the user must ensure this:
//! - The group takes a commit only while its own branch is prepared. [`Commits`] does not know what was aborted.
//! - A participant in doubt asks that group and no other. The group checks its [`Commits`] before its [`Branches`].
//! - A coordinator that has crashed does not know the decisions about its transactions. It declares its earlier transactions
//!   finished ([`BranchRecord::OpenFrom`]) only when the deciding groups confirm that they are.
//! - [`Commits::acknowledge`] is not a record, so replicas differ in it. They must ignore it when they compare their states.

use std::fmt;

use quorate_core::{NodeId, SortedMap, SortedSet};

/// The name of a transaction. Of one coordinator, a later transaction has a greater name, also after a crash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId {
    /// Its coordinator.
    pub of: NodeId,
    /// How often that had started.
    pub run: u64,
    /// How many transactions it had begun since.
    pub number: u64,
}

impl fmt::Debug for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.of, self.run, self.number)
    }
}

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome<D> {
    /// All participants do their parts.
    Committed(D),
    /// None does.
    Aborted,
}

/// One thing that a participant must remember.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BranchRecord<W, V, D> {
    /// It has voted to commit, and can do its part whatever happens.
    Prepared(TransactionId, W, V),
    /// The transaction has ended. For one that was never prepared: this participant will not vote to commit it.
    Ended(TransactionId, Outcome<D>),
    /// All transactions of the same coordinator before this one are over: they were aborted, or every participant knows of the
    /// commit.
    OpenFrom(TransactionId),
}

/// What a participant knows of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Status<'a, W, V, D> {
    /// Nothing.
    Unknown,
    /// It has voted to commit, and does not know the outcome: it is in doubt.
    Prepared(&'a W, &'a V),
    /// The outcome.
    Ended(&'a Outcome<D>),
    /// It is over, and forgotten.
    Over,
}

/// The memory of a participant. `W` is what it is to do, `V` what it votes with, and `D` what is decided with a commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Branches<W, V, D> {
    prepared: SortedMap<TransactionId, (W, V)>,
    /// A participant that forgets an outcome too early takes a late copy of the request to prepare for a new one.
    ended: SortedMap<TransactionId, Outcome<D>>,
    /// Of each coordinator, the first transaction that may not be over.
    open_from: SortedMap<NodeId, TransactionId>,
}

impl<W, V, D> Default for Branches<W, V, D> {
    fn default() -> Self {
        Branches {
            prepared: SortedMap::new(),
            ended: SortedMap::new(),
            open_from: SortedMap::new(),
        }
    }
}

impl<W, V, D> Branches<W, V, D> {
    /// What is known of a transaction.
    pub fn status(&self, id: TransactionId) -> Status<'_, W, V, D> {
        if let Some((work, vote)) = self.prepared.get(&id) {
            Status::Prepared(work, vote)
        } else if let Some(outcome) = self.ended.get(&id) {
            Status::Ended(outcome)
        } else if self.is_over(id) {
            Status::Over
        } else {
            Status::Unknown
        }
    }

    /// The transactions in doubt, each with what is to be done. That must stay possible, so its locks are held.
    pub fn prepared(&self) -> impl Iterator<Item = (TransactionId, &W)> {
        self.prepared.iter().map(|(id, (work, _))| (*id, work))
    }

    /// The transactions whose outcome is remembered.
    pub fn ended(&self) -> impl Iterator<Item = (TransactionId, &Outcome<D>)> {
        self.ended.iter().map(|(id, outcome)| (*id, outcome))
    }

    /// Whether a transaction of this coordinator before that one may still be remembered.
    pub fn is_news(&self, open_from: TransactionId) -> bool {
        self.open_from.get(&open_from.of).is_none_or(|known| *known < open_from)
    }

    /// Adds a record. One that comes too late changes nothing.
    pub fn apply(&mut self, record: BranchRecord<W, V, D>) {
        match record {
            BranchRecord::Prepared(id, work, vote) => {
                if matches!(self.status(id), Status::Unknown) {
                    self.prepared.insert(id, (work, vote));
                }
            }
            BranchRecord::Ended(id, outcome) => {
                self.prepared.remove(&id);
                if !self.is_over(id) {
                    self.ended.entry(id).or_insert(outcome);
                }
            }
            BranchRecord::OpenFrom(first) if self.is_news(first) => {
                self.ended.retain(|id, _| id.of != first.of || *id >= first);
                self.open_from.insert(first.of, first);
            }
            BranchRecord::OpenFrom(_) => {}
        }
    }

    fn is_over(&self, id: TransactionId) -> bool {
        self.open_from.get(&id.of).is_some_and(|first| id < *first)
    }
}

/// One thing that a coordinator must remember.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CommitRecord<P, D> {
    /// The transaction is committed: this record is the commit point. Its participants have to hear of it.
    Committed(TransactionId, D, SortedSet<P>),
    /// They all have.
    Forgotten(TransactionId),
}

/// A transaction that is committed, and that some participants may not know of.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Commit<P, D> {
    /// What was decided.
    pub decision: D,
    /// The participants that have not acknowledged it.
    pub unacknowledged: SortedSet<P>,
}

/// The memory of a coordinator, whose participants are named by `P`. What it neither finds here nor is still collecting votes for
/// was aborted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Commits<P, D> {
    commits: SortedMap<TransactionId, Commit<P, D>>,
}

impl<P, D> Default for Commits<P, D> {
    fn default() -> Self {
        Commits { commits: SortedMap::new() }
    }
}

impl<P: Ord, D> Commits<P, D> {
    /// A commit that not all participants have acknowledged.
    pub fn get(&self, id: TransactionId) -> Option<&Commit<P, D>> {
        self.commits.get(&id)
    }

    /// All of them, the first that began first.
    pub fn iter(&self) -> impl Iterator<Item = (TransactionId, &Commit<P, D>)> {
        self.commits.iter().map(|(id, commit)| (*id, commit))
    }

    /// Notes that a participant knows of a commit, and cannot forget it in a crash. Returns whether that was the last, and the
    /// commit can be forgotten. After a crash all are asked again, so this needs no record.
    pub fn acknowledge(&mut self, id: TransactionId, participant: &P) -> bool {
        self.commits.get_mut(&id).is_some_and(|commit| {
            commit.unacknowledged.remove(participant) && commit.unacknowledged.is_empty()
        })
    }

    /// Adds a record.
    pub fn apply(&mut self, record: CommitRecord<P, D>) {
        match record {
            CommitRecord::Committed(id, decision, unacknowledged) => {
                self.commits.entry(id).or_insert(Commit { decision, unacknowledged });
            }
            CommitRecord::Forgotten(id) => {
                self.commits.remove(&id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::GroupId;

    use super::*;

    /// The log of a group that decides: it is one of the participants, and any node may propose any record.
    #[derive(Default)]
    struct Home {
        branches: Branches<&'static str, bool, u64>,
        commits: Commits<GroupId, u64>,
    }

    impl Home {
        /// A commit counts only if the group has no earlier abort.
        fn commit(&mut self, id: TransactionId, decision: u64) {
            if let Status::Prepared(..) = self.branches.status(id) {
                let others = SortedSet::from([GroupId(2), GroupId(3)]);
                self.commits.apply(CommitRecord::Committed(id, decision, others));
                self.end(id, Outcome::Committed(decision));
            }
        }

        fn end(&mut self, id: TransactionId, outcome: Outcome<u64>) {
            self.branches.apply(BranchRecord::Ended(id, outcome));
        }
    }

    fn id(number: u64) -> TransactionId {
        TransactionId { of: NodeId(1), run: 1, number }
    }

    #[test]
    fn the_first_of_a_commit_and_an_abort_in_a_log_wins() {
        for is_commit_first in [true, false] {
            let mut home = Home::default();
            home.branches.apply(BranchRecord::Prepared(id(1), "write a", true));
            if is_commit_first {
                home.commit(id(1), 7);
                home.end(id(1), Outcome::Aborted);
            } else {
                home.end(id(1), Outcome::Aborted);
                home.commit(id(1), 7);
            }
            let outcome = if is_commit_first { Outcome::Committed(7) } else { Outcome::Aborted };
            assert_eq!(home.branches.status(id(1)), Status::Ended(&outcome));
            assert_eq!(home.commits.get(id(1)).is_some(), is_commit_first);
        }
    }

    #[test]
    fn an_abort_that_comes_before_the_request_to_prepare_forbids_it() {
        let mut home = Home::default();
        home.end(id(1), Outcome::Aborted);
        home.branches.apply(BranchRecord::Prepared(id(1), "write a", true));
        home.commit(id(1), 7);
        assert_eq!(home.branches.status(id(1)), Status::Ended(&Outcome::Aborted));
    }

    #[test]
    fn the_group_that_decides_knows_a_commit_even_when_its_own_branch_is_over() {
        let mut home = Home::default();
        home.branches.apply(BranchRecord::Prepared(id(1), "write a", true));
        home.commit(id(1), 7);
        home.branches.apply(BranchRecord::OpenFrom(id(2)));
        assert_eq!(home.branches.status(id(1)), Status::Over);
        assert_eq!(home.commits.get(id(1)).map(|commit| commit.decision), Some(7));
    }

    #[test]
    fn a_commit_is_forgotten_when_the_last_participant_has_acknowledged_it() {
        let mut commits = Commits::default();
        commits.apply(CommitRecord::Committed(id(1), 7, SortedSet::from([GroupId(2), GroupId(3)])));
        let acknowledged = [2, 2, 3, 3].map(|group| commits.acknowledge(id(1), &GroupId(group)));
        assert_eq!(acknowledged, [false, false, true, false]);
    }

    #[test]
    fn a_transaction_that_is_over_is_not_prepared_again() {
        let mut branches: Branches<&str, bool, u64> = Branches::default();
        branches.apply(BranchRecord::Prepared(id(1), "write a", true));
        branches.apply(BranchRecord::Ended(id(1), Outcome::Committed(7)));
        branches.apply(BranchRecord::OpenFrom(id(3)));
        branches.apply(BranchRecord::OpenFrom(id(2)));
        branches.apply(BranchRecord::Prepared(id(1), "write a", true));
        assert_eq!(branches.status(id(1)), Status::Over);
        assert_eq!(branches.status(id(2)), Status::Over);
        assert_eq!(branches.status(id(3)), Status::Unknown);
        assert_eq!(branches.ended().count(), 0);
    }
}
