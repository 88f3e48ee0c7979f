//! What a correct replica keeps on disk. A replica that forgot a vote could contradict it, and would count as Byzantine.

use std::sync::Arc;

use quorate_core::SortedMap;

use super::{NewView, Proposal, Signed, View, Vote};

/// One durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The replica has accepted a pre-prepare, or made one.
    Accepted(Proposal),
    /// It has a quorum of signatures for a vote.
    Certified(Signed<Vote>),
    /// It has left all views before this one.
    Left(View),
    /// It has entered a view, which begins with these proposals.
    Entered(Arc<Signed<NewView>>, Vec<Proposal>),
}

/// What a replica knows after a crash. The maps are its log, by sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    pub(super) view: View,
    pub(super) is_changing: bool,
    /// What began the last view that it has entered.
    pub(super) new_view: Option<Arc<Signed<NewView>>>,
    /// The certificate of its stable checkpoint.
    pub(super) stable: Option<Signed<Vote>>,
    /// The proposals of this view.
    pub(super) accepted: SortedMap<u64, Proposal>,
    /// The prepared certificates, each of the latest view that had one.
    pub(super) prepared: SortedMap<u64, Signed<Vote>>,
    /// The commit certificates.
    pub(super) committed: SortedMap<u64, Signed<Vote>>,
}

impl Durable {
    /// The low watermark: the sequence number of the stable checkpoint.
    pub(super) fn low(&self) -> u64 {
        self.stable.as_ref().map_or(0, |stable| stable.what().seq())
    }

    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::Accepted(proposal) => {
                self.accepted.insert(proposal.seq, proposal);
            }
            Record::Certified(certificate) => {
                let seq = certificate.what().seq();
                match certificate.what() {
                    Vote::Prepare(_) => drop(self.prepared.insert(seq, certificate)),
                    Vote::Commit(_) => drop(self.committed.insert(seq, certificate)),
                    Vote::Checkpoint(_) => {
                        self.accepted.retain(|at, _| *at > seq);
                        self.prepared.retain(|at, _| *at > seq);
                        self.committed.retain(|at, _| *at > seq);
                        self.stable = Some(certificate);
                    }
                }
            }
            Record::Left(view) => {
                (self.view, self.is_changing) = (view, true);
                self.accepted.clear();
            }
            Record::Entered(new_view, proposals) => {
                (self.view, self.is_changing) = (new_view.what().view, false);
                self.new_view = Some(new_view);
                self.accepted = proposals.into_iter().map(|it| (it.seq, it)).collect();
            }
        }
    }
}
