//! What replicas say to each other.

use std::fmt;
use std::sync::Arc;

use quorate_core::{NodeId, SortedMap};

use super::{Operation, Signed, State, View};

/// An operation with its client's signature.
pub type Request = Signed<Operation>;

/// A request at a sequence number, in a view.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proposal {
    /// The view.
    pub view: View,
    /// The sequence number; the first is 1.
    pub seq: u64,
    /// None for the null request, which fills a gap.
    pub request: Option<Request>,
}

/// What a replica signs, and what a quorum of signatures proves.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Vote {
    /// I have accepted this. A quorum proves that no other request is prepared at this number in this view.
    Prepare(Proposal),
    /// I have a quorum of prepares for this. A quorum proves that every later view keeps it.
    Commit(Proposal),
    /// This was my state. A quorum proves that it is right.
    Checkpoint(Arc<State>),
}

/// A replica has left all earlier views, and reports what may have been committed in them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ViewChange {
    /// The view that it wants.
    pub view: View,
    /// The certificate of its stable checkpoint, if it has one.
    pub stable: Option<Signed<Vote>>,
    /// Its latest prepared certificate for each sequence number after that.
    pub prepared: Vec<Signed<Vote>>,
}

/// A primary begins its view, and shows why it may.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct NewView {
    /// The view.
    pub view: View,
    /// The view-changes of a quorum.
    pub changes: SortedMap<NodeId, Arc<Signed<ViewChange>>>,
}

/// How far a replica has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Status {
    /// The first view whose new-view message it would still take.
    pub awaits: View,
    /// The last sequence number that it has executed.
    pub executed: u64,
    /// That of its stable checkpoint.
    pub stable: u64,
}

/// The messages. All but a status are signed, so any node may pass them on.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message {
    /// A client's request.
    Request(Request),
    /// The primary's own prepare, which asks the backups for theirs.
    PrePrepare(Signed<Vote>),
    /// A prepare, a commit or a checkpoint; or a certificate of them.
    Vote(Signed<Vote>),
    /// The sender wants a new view.
    ViewChange(Arc<Signed<ViewChange>>),
    /// A view begins.
    NewView(Arc<Signed<NewView>>),
    /// The sender asks for what it lacks.
    Status(Status),
}

impl Proposal {
    /// The operation, unless this is the null request.
    pub fn operation(&self) -> Option<Operation> {
        self.request.map(|request| *request.what())
    }
}

impl Vote {
    /// The sequence number that it is about.
    pub fn seq(&self) -> u64 {
        match self {
            Vote::Prepare(proposal) | Vote::Commit(proposal) => proposal.seq,
            Vote::Checkpoint(state) => state.seq,
        }
    }

    /// What a prepare or a commit is for.
    pub fn proposal(&self) -> Option<Proposal> {
        match self {
            Vote::Prepare(proposal) | Vote::Commit(proposal) => Some(*proposal),
            Vote::Checkpoint(_) => None,
        }
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.request {
            Some(request) => write!(f, "{:?}, {request:?} at {}", self.view, self.seq),
            None => write!(f, "{:?}, null at {}", self.view, self.seq),
        }
    }
}

impl fmt::Debug for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Vote::Prepare(proposal) => write!(f, "Prepare({proposal:?})"),
            Vote::Commit(proposal) => write!(f, "Commit({proposal:?})"),
            Vote::Checkpoint(state) => write!(f, "Checkpoint({})", state.seq),
        }
    }
}

impl fmt::Debug for ViewChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ViewChange({:?}, {} prepared)", self.view, self.prepared.len())
    }
}

impl fmt::Debug for NewView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewView({:?})", self.view)
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Request(request) => write!(f, "Request({request:?})"),
            Message::PrePrepare(vote) => write!(f, "Pre{vote:?}"),
            Message::Vote(vote) => vote.fmt(f),
            Message::ViewChange(change) => change.fmt(f),
            Message::NewView(new_view) => new_view.fmt(f),
            Message::Status(status) => write!(f, "Status(at {})", status.executed),
        }
    }
}
