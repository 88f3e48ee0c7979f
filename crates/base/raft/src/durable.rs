//! What a member writes, and what it knows of it after a crash.

use std::hash::{Hash, Hasher};

use quorate_core::{NodeId, SortedMap};

use super::invariants::STORED_END;
use super::log::{Entry, Index, Log, Term};
use super::memory::KnownIncarnation;
use super::snapshot::{Needed, Snapshot};

/// A durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The member started for the `boot`-th time.
    Booted {
        /// Counted from 1.
        boot: u64,
        /// The run in which its incarnation began; 0 for the first. Who has written none says its newest run: it doesn't
        /// know whom it told of which.
        born: u64,
    },
    /// The member lost its memory, and goes on under another incarnation.
    Reborn {
        /// The incarnation.
        incarnation: u64,
        /// The run, instead of [`Record::Booted`].
        boot: u64,
    },
    /// The member heard of a newer run of another, or was told, for the first time in a run, what that one knew.
    Known {
        /// The other.
        peer: NodeId,
        /// What it remembers of it from now on.
        known: KnownIncarnation,
    },
    /// The member entered a term, or voted in it.
    Voted {
        /// The term.
        term: Term,
        /// The candidate that it voted for, if any.
        vote: Option<NodeId>,
    },
    /// Entries follow the one at `after`; what was there before is gone.
    Appended {
        /// The index before the first of them.
        after: Index,
        /// The entries.
        entries: Vec<Entry>,
        /// What is known to be committed. Older records may say more than newer ones; the largest counts.
        commit: Index,
    },
    /// The log begins behind `snapshot`. Repeats all that older records said, entries apart: they may be released.
    Compacted {
        /// What stands for the entries before.
        snapshot: Snapshot,
        /// Whether the entries behind it stay; else they are gone as well.
        keeps_tail: bool,
        /// As in [`Record::Reborn`].
        incarnation: u64,
        /// As in [`Record::Booted`].
        born: u64,
        /// As in [`Record::Booted`].
        boot: u64,
        /// All that [`Record::Known`] ever said.
        known: SortedMap<NodeId, KnownIncarnation>,
        /// As in [`Record::Voted`].
        term: Term,
        /// As in [`Record::Voted`].
        vote: Option<NodeId>,
        /// As in [`Record::Appended`].
        commit: Index,
    },
}

/// What a member knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durable {
    /// How often it has started, with a leap for each incarnation begun.
    pub boot: u64,
    /// The incarnation of its memory; 0 is that of a member that never lost it.
    pub incarnation: u64,
    /// The run in which that incarnation began; 0 for the first.
    pub born: u64,
    /// Whether something that was durable is lost. For the world to say, if it knows; the rest may then be nothing.
    pub memory_lost: bool,
    /// What it has heard of the others.
    pub known: SortedMap<NodeId, KnownIncarnation>,
    /// The newest term it has seen.
    pub term: Term,
    /// Its vote in that term.
    pub vote: Option<NodeId>,
    /// An index that was committed.
    pub commit: Index,
    /// Its log.
    pub log: Log,
    /// Which records say all this.
    pub needed: Needed,
    /// What the application's own durable state stands for, for it to fill in before the start. The state may be ahead
    /// of the log; if it is behind the log's beginning, or there is none, a snapshot is asked for.
    pub applied: Option<Snapshot>,
}

impl Hash for Durable {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Durable {
            boot, incarnation, born, memory_lost, known, term, vote, commit, log, ..
        } = self;
        let Durable { needed, applied, .. } = self;
        NodeId::hash_each(known, state);
        (boot, incarnation, born, memory_lost, term, vote, commit, log, needed, applied)
            .hash(state);
    }
}

impl Record {
    /// The largest term, index or run in it.
    fn largest_number(&self) -> u64 {
        match self {
            Record::Booted { boot, .. } | Record::Reborn { boot, .. } => *boot,
            Record::Known { known, .. } => known.boot,
            Record::Voted { term, .. } => term.0,
            Record::Appended { after, entries, commit } => {
                entries.iter().map(|entry| entry.term.0).fold(after.0.max(commit.0), u64::max)
            }
            Record::Compacted { snapshot, boot, known, term, commit, .. } => {
                let own = [snapshot.index.0, snapshot.term.0, *boot, term.0, commit.0];
                known.values().map(|known| known.boot).chain(own).fold(0, u64::max)
            }
        }
    }
}

impl Durable {
    /// The record that repeats all but the entries, and begins an empty log behind a snapshot.
    pub fn into_record_at(self, snapshot: Snapshot) -> Record {
        Record::Compacted {
            commit: snapshot.index,
            snapshot,
            keeps_tail: false,
            incarnation: self.incarnation,
            born: self.born,
            boot: self.boot,
            known: self.known,
            term: self.term,
            vote: self.vote,
        }
    }

    /// Takes in one more record, of this number. A record that no member can have written stands in the place of a lost one.
    ///
    /// A record is not compared with earlier ones. It may write committed entries again, or be of a later replica of the group.
    pub(super) fn fold(&mut self, number: u64, record: Record) {
        if record.largest_number() >= STORED_END {
            self.memory_lost = true;
            return;
        }
        match record {
            Record::Booted { boot, born } => {
                self.boot = boot;
                self.born = born;
            }
            Record::Reborn { incarnation, boot } => {
                self.incarnation = incarnation;
                self.born = boot;
                self.boot = boot;
                self.memory_lost = false;
            }
            Record::Known { peer, known } => {
                self.known.insert(peer, known);
            }
            Record::Voted { term, vote } => {
                self.term = term;
                self.vote = vote;
            }
            Record::Appended { after, entries, commit } => {
                self.makes_room_after(after);
                for entry in entries {
                    self.log.push(entry);
                }
                self.needed.appended(number, self.log.last_index());
                self.commit = self.commit.max(commit);
            }
            Record::Compacted {
                snapshot,
                keeps_tail,
                incarnation,
                born,
                boot,
                known,
                term,
                vote,
                commit,
            } => {
                self.incarnation = incarnation;
                self.born = born;
                self.boot = boot;
                self.known = known;
                self.term = term;
                self.vote = vote;
                self.commit = self.commit.max(commit);
                // As in the records that it repeats: a member begins a new incarnation, if it has to, before it writes this.
                self.memory_lost = false;
                self.compacted(number, snapshot, keeps_tail);
            }
        }
    }

    /// Makes what the records say together keep the [invariants](super::invariants), whatever the disk has returned.
    ///
    /// What is lost may be the very record that stood for the beginning of the log, when those before it had been
    /// released: a disk that answers a sync and writes nothing loses the newest record. What follows an unknown beginning
    /// is then of no use, and the votes that the record repeated are lost with it. The same holds if the lost record had the
    /// entries of released ones, so that the log ends before what an older record calls committed, and if the log's terms fall.
    ///
    /// A salvaged log may begin at a state whose term no record has entered. `take_in_applied` says why that term has no vote.
    pub(super) fn make_consistent(&mut self) {
        if !self.log.is_possible() || self.commit > self.log.last_index() {
            self.memory_lost = true;
            self.log = Log::default();
            self.commit = Index(0);
            self.needed = Needed::default();
        }
        self.commit = self.commit.max(self.log.base().index);
        if self.log.last_term() > self.term {
            (self.term, self.vote) = (self.log.last_term(), None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_whose_beginning_was_lost_is_dropped_and_memory_is_lost_with_it() {
        let entry =
            Entry { term: Term(2), origin: None, payload: Default::default(), membership: None };
        let record = Record::Appended { after: Index(7), entries: vec![entry], commit: Index(8) };
        let mut durable = Durable { boot: 3, ..Durable::default() };
        durable.fold(9, record);
        durable.make_consistent();
        let nothing = Durable { boot: 3, memory_lost: true, ..Durable::default() };
        assert_eq!(durable, nothing);
    }

    #[test]
    fn a_log_that_ends_before_its_commit_is_dropped_and_memory_is_lost_with_it() {
        let compacted = Record::Compacted {
            snapshot: Snapshot { index: Index(57), term: Term(3), ..Snapshot::default() },
            keeps_tail: true,
            incarnation: 0,
            born: 0,
            boot: 3,
            known: SortedMap::new(),
            term: Term(3),
            vote: None,
            commit: Index(67),
        };
        let mut durable = Durable::default();
        durable.fold(9, compacted);
        durable.make_consistent();
        let nothing = Durable { boot: 3, term: Term(3), memory_lost: true, ..Durable::default() };
        assert_eq!(durable, nothing);
    }

    /// The older records were released after all of the log had been written again; a part of them is still there.
    #[test]
    fn what_was_written_again_holds_whatever_is_left_of_older_records() {
        let entry =
            Entry { term: Term(2), origin: None, payload: Default::default(), membership: None };
        let appended = |after: u64, count: usize| Record::Appended {
            after: Index(after),
            entries: vec![entry.clone(); count],
            commit: Index(0),
        };
        let mut durable = Durable::default();
        durable.fold(8, appended(51, 1));
        durable.fold(9, appended(49, 3));
        let snapshot = Snapshot { index: Index(49), term: Term(2), ..Snapshot::default() };
        let (incarnation, born, boot, known) = (0, 0, 1, SortedMap::new());
        let (term, vote, commit) = (Term(2), None, Index(52));
        durable.fold(
            10,
            Record::Compacted {
                snapshot,
                keeps_tail: true,
                incarnation,
                born,
                boot,
                known,
                term,
                vote,
                commit,
            },
        );
        durable.make_consistent();
        assert!(!durable.memory_lost);
        assert_eq!((durable.log.base().index, durable.log.last_index()), (Index(49), Index(52)));
    }

    #[test]
    fn a_loss_that_was_taken_note_of_stays_so_once_the_log_is_compacted() {
        let mut durable = Durable { memory_lost: true, ..Durable::default() };
        durable.fold(9, Record::Booted { boot: 1, born: 0 });
        assert!(durable.memory_lost, "nobody has taken note");
        // The record of the new incarnation is released; this one repeats it.
        let compacted = Record::Compacted {
            snapshot: Snapshot::default(),
            keeps_tail: false,
            incarnation: 7,
            born: 3,
            boot: 3,
            known: SortedMap::new(),
            term: Term(1),
            vote: None,
            commit: Index(0),
        };
        durable.fold(10, compacted);
        assert_eq!((durable.memory_lost, durable.incarnation), (false, 7));
    }
}
