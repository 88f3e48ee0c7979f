//! A replicated log in small, in the place of Raft: terms, an opening entry, commits and rounds, each by a majority.

use std::fmt;

use quorate_core::quorum::{majority, reached_by_majority};
use quorate_core::{NodeId, SortedMap, SortedSet};

use super::{Event, Revision, Round, Term, Write};

/// An entry of a group's log. One without a write is a reservation in root, and a repeated write in a shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry(pub Revision, pub Option<Write>);

impl Entry {
    pub(super) fn event(&self) -> Option<Event> {
        self.1.map(|write| Event(self.0, write))
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.event() {
            Some(event) => event.fmt(f),
            None => write!(f, "up to {:?}", self.0),
        }
    }
}

/// What the leader of a term and the voters of its group tell each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Replicate {
    /// To all nodes: I want to lead.
    Campaign,
    /// I follow no earlier term. This is my log, with the term in which I stored it.
    Vote(Term, Vec<Entry>),
    /// Store this log.
    Store(Vec<Entry>),
    /// I have stored so many entries of your log.
    Stored(usize),
    /// Do you know a newer term?
    Confirm(Round),
    /// I know none.
    Confirmed(Round),
    /// Your term is over; this one is newer.
    Outdated,
}

/// What a node keeps of a group on its disk. One without a vote keeps only the term.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Voter {
    /// The newest term that it knows.
    pub(super) term: Term,
    /// The term whose leader sent the log.
    pub(super) stored_in: Term,
    pub(super) log: Vec<Entry>,
}

impl Voter {
    /// Takes a log from the leader of its newest term. Returns whether that has changed anything.
    pub(super) fn store(&mut self, log: Vec<Entry>) -> bool {
        let is_newer = (self.term, log.len()) > (self.stored_in, self.log.len());
        if is_newer {
            (self.stored_in, self.log) = (self.term, log);
        }
        is_newer
    }
}

/// The log of a node that leads a group, or wants to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replication {
    /// While it campaigns: the votes, and the term in which the newest of their logs was stored.
    election: Option<(SortedSet<NodeId>, Term)>,
    log: Vec<Entry>,
    /// How many entries are committed. None until a majority has stored the log in this term.
    committed: Option<usize>,
    stored: SortedMap<NodeId, usize>,
    /// The round that is under way, with the voters that have answered it.
    round: Option<(Round, SortedSet<NodeId>)>,
}

impl Replication {
    pub(super) fn candidate() -> Self {
        let election = Some((SortedSet::new(), Term::default()));
        Replication { election, committed: None, ..Replication::founder(Vec::new()) }
    }

    /// The leader of term 0, whose log all voters have from the start.
    pub(super) fn founder(log: Vec<Entry>) -> Self {
        let committed = Some(log.len());
        Replication { election: None, log, committed, stored: SortedMap::new(), round: None }
    }

    pub(super) fn is_open(&self) -> bool {
        self.committed.is_some()
    }

    pub(super) fn committed(&self) -> &[Entry] {
        &self.log[..self.committed.unwrap_or(0)]
    }

    /// Appends entries, and returns the message for the voters. A write that the log has already only uses up its revision.
    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = Entry>) -> Replicate {
        for Entry(revision, write) in entries {
            let write = write.filter(|_| self.log.iter().all(|entry| entry.1 != write));
            self.log.push(Entry(revision, write));
        }
        Replicate::Store(self.log.clone())
    }

    /// Begins a round, and returns the message for the voters.
    pub(super) fn begin(&mut self, round: Round) -> Replicate {
        self.round = Some((round, SortedSet::new()));
        Replicate::Confirm(round)
    }

    /// The messages that no majority has answered yet.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = Replicate> {
        let log = match self.election {
            Some(_) => Some(Replicate::Campaign),
            None if self.committed == Some(self.log.len()) => None,
            None => Some(Replicate::Store(self.log.clone())),
        };
        log.into_iter().chain(self.round.as_ref().map(|(round, _)| Replicate::Confirm(*round)))
    }

    /// Counts a vote. With the one that wins the election, returns the message that opens the term.
    pub(super) fn on_vote(
        &mut self,
        voters: &[NodeId],
        from: NodeId,
        (stored_in, log): (Term, Vec<Entry>),
    ) -> Option<Replicate> {
        let (votes, newest) = self.election.as_mut()?;
        if (stored_in, log.len()) > (*newest, self.log.len()) {
            (*newest, self.log) = (stored_in, log);
        }
        votes.insert(from);
        (votes.len() >= majority(voters.len())).then(|| {
            self.election = None;
            Replicate::Store(self.log.clone())
        })
    }

    /// Counts a copy of the log. Returns whether it has committed something.
    pub(super) fn on_stored(&mut self, voters: &[NodeId], from: NodeId, count: usize) -> bool {
        let count = count.min(self.log.len());
        if Some(count) <= self.committed {
            return false;
        }
        let stored = self.stored.entry(from).or_default();
        *stored = count.max(*stored);
        let mut copies: Vec<_> = voters.iter().map(|node| self.stored.get(node).copied()).collect();
        let reached = reached_by_majority(&mut copies);
        if reached <= self.committed {
            return false;
        }
        self.committed = reached;
        self.stored.retain(|_, count| Some(*count) > reached);
        true
    }

    /// Counts an answer to a round. Returns whether it is the one that makes `needed` of them.
    pub(super) fn on_confirmed(&mut self, needed: usize, from: NodeId, round: Round) -> bool {
        let is_complete = |(open, answers): &mut (Round, SortedSet<NodeId>)| {
            *open == round && answers.insert(from) && answers.len() >= needed
        };
        self.round.take_if(is_complete).is_some()
    }
}
