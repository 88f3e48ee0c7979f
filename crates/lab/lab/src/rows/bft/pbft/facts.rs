//! The judge of PBFT's safety. It looks at correct replicas alone, and checks no signature.

use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_protocols::bft::pbft::{Operation, Proposal, Replica};

use crate::check::{checked, checked_if};
use crate::harness::Broken;

/// What replicas may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// What clients have asked of any replica.
    pub(super) asked: SortedSet<Operation>,
    /// The requests to correct replicas that have no answer yet. A crash ends them.
    pub(super) open: SortedMap<(NodeId, RequestId), Operation>,
    /// The requests that a correct replica has answered.
    pub(super) due: SortedSet<Operation>,
    /// What was executed, or said to be, by its position; the first is 1.
    executed: SortedMap<u64, Operation>,
    /// What was committed, by sequence number.
    committed: SortedMap<u64, Option<Operation>>,
    /// The correct replicas that have sent a commit for each proposal.
    prepared: SortedMap<Proposal, SortedSet<NodeId>>,
    /// The first proposal of each sequence number for which the Byzantine replicas could complete a quorum of commits.
    pub(super) chosen: SortedMap<u64, Proposal>,
}

impl Facts {
    /// Judges that a replica has executed an operation at a position, or has told a client so.
    pub(super) fn executed(
        &mut self,
        node: NodeId,
        at: u64,
        operation: Operation,
    ) -> Result<(), Broken> {
        checked("validity");
        checked("at_most_once");
        let (claim, why) = match self.executed.get(&at) {
            Some(first) if *first == operation => return Ok(()),
            Some(first) => ("agreement", format!("where {first:?} was executed")),
            None if !self.asked.contains(&operation) => {
                ("validity", "but no client has sent it".to_owned())
            }
            None if self.executed.values().any(|it| *it == operation) => {
                ("at_most_once", "for the second time".to_owned())
            }
            None => {
                self.executed.insert(at, operation);
                return Ok(());
            }
        };
        Err(Broken::new(claim, format!("{node} has executed {operation:?} at {at}, {why}")))
    }

    /// Judges that every request has an answer, and that it or a later one of its client was executed.
    pub(super) fn served(&self) -> Result<(), Broken> {
        if let Some((node, _)) = self.open.keys().next() {
            return Err(Broken::new("termination", format!("a client of {node} has no answer")));
        }
        let is_done = |due: &Operation| {
            self.executed.values().any(|it| it.client == due.client && it.request >= due.request)
        };
        self.due.iter().find(|due| !is_done(due)).map_or(Ok(()), |due| {
            Err(Broken::new("termination", format!("{due:?} was answered, but not executed")))
        })
    }

    /// Whether these operations are all that were executed, in their order.
    pub(super) fn is_all(&self, operations: &[Operation]) -> bool {
        self.executed.values().eq(operations)
    }

    /// Judges what a replica has committed and executed.
    pub(super) fn agree(&mut self, node: NodeId, replica: &Replica) -> Result<(), Broken> {
        for proposal in replica.committed() {
            let first = *self.committed.entry(proposal.seq).or_insert(proposal.operation());
            if first != proposal.operation() {
                let (name, first) = (name(proposal.operation()), name(first));
                let what = format!(
                    "{node} has committed {name} at {}, where {first} was committed",
                    proposal.seq
                );
                return Err(Broken::new("agreement", what));
            }
        }
        replica.executed().iter().zip(1..).try_for_each(|(it, at)| self.executed(node, at, *it))
    }

    /// Judges what a replica has accepted. The commits of `needed` correct replicas may complete a quorum.
    pub(super) fn survive(
        &mut self,
        node: NodeId,
        replica: &Replica,
        needed: usize,
    ) -> Result<(), Broken> {
        for proposal in replica.prepared() {
            let nodes = self.prepared.entry(proposal).or_default();
            if nodes.insert(node) && nodes.len() >= needed {
                self.chosen.entry(proposal.seq).or_insert(proposal);
            }
        }
        let view = replica.view();
        let due = self.chosen.range(replica.stable() + 1..).map(|(_, chosen)| chosen);
        let mut due = due.filter(|chosen| chosen.view < view && !replica.is_changing_view());
        checked_if("survival", || due.clone().next().is_some());
        match due.find(|chosen| replica.accepted().all(|it| it != Proposal { view, ..**chosen })) {
            Some(lost) => {
                let what =
                    format!("({lost:?}) may be committed, and {node} is in {view:?} without it");
                Err(Broken::new("survival", what))
            }
            None => Ok(()),
        }
    }
}

/// An operation or the null request, in words.
pub(super) fn name(operation: Option<Operation>) -> String {
    operation.map_or("the null request".to_owned(), |operation| format!("{operation:?}"))
}
