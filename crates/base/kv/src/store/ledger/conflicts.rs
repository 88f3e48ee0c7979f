//! Whether a later commit has changed what a commit assumes.
//!
//! Members of all versions apply the same entries. So the index must give the verdict of a comparison with every later write.

use super::Ledger;
use crate::ledger::{Commit, LeaseEnd, Write, merged};
use crate::request::{LeaseId, Revision};

impl Ledger {
    /// How many keys, ranges and writes this process has looked at to find conflicts.
    pub fn examined(&self) -> u64 {
        self.examined
    }

    /// Whether a commit after a revision that is not below the floor has bound a key to a lease, or has ended it.
    pub fn has_changed_lease(&self, lease: LeaseId, after: Revision) -> bool {
        self.recent.of_lease(lease.0, after).next().is_some()
    }

    /// The puts after a revision that bind a key to a lease.
    pub(in crate::store) fn bindings_after(
        &self,
        lease: i64,
        seen: i64,
    ) -> impl Iterator<Item = &Write> {
        let writes = self.commits_of_lease(lease, seen).flat_map(|commit| &commit.writes);
        writes.filter(move |write| write.lease == Some(lease))
    }

    pub(super) fn has_conflict(&mut self, commit: &Commit) -> bool {
        let (seen, mut examined) = (Revision(commit.seen), 0);
        // Merged, so that many conditions over one range pass its keys once.
        let unchanged = merged(commit.unchanged.iter().cloned());
        let written = unchanged.iter().flat_map(|span| self.recent.written(span));
        let deleted = commit.present.iter().map(|key| self.recent.deleted(key));
        let has_conflict = written.chain(deleted).inspect(|_| examined += 1).any(|at| at > seen)
            || commit.ending.as_ref().is_some_and(|it| self.opposes_end(commit, it, &mut examined));
        self.examined += examined;
        has_conflict
    }

    /// Whether the witness may have left the lease, or a key was bound that the commit does not name.
    fn opposes_end(&self, commit: &Commit, ending: &LeaseEnd, examined: &mut u64) -> bool {
        let is_gone = ending.witness.as_ref().is_some_and(|key| {
            // The end of another lease deletes no key of this one. But this id may have ended, and been granted again.
            let commits = self.commits_of_lease(ending.lease, commit.seen);
            let ends = commits.filter(|it| it.ending.is_some());
            self.recent.unbound(key, ending.lease).0 > commit.seen
                || ends.flat_map(|it| &it.writes).any(|write| write.span.holds(key))
        });
        let is_named = |put: &Write| commit.writes.iter().any(|it| it.span.holds(&put.span.start));
        let mut bound = self.bindings_after(ending.lease, commit.seen).inspect(|_| *examined += 1);
        is_gone || !bound.all(is_named)
    }

    fn commits_of_lease(&self, lease: i64, seen: i64) -> impl Iterator<Item = &Commit> {
        self.recent.of_lease(lease, Revision(seen)).filter_map(|at| self.commits.get(&at))
    }
}
