//! The requests and answers of clients.

use std::fmt;
use std::time::Duration;

/// One node of the cluster; the first is 0 here and `n1` in messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeIndex(pub u16);

impl NodeIndex {
    /// All nodes of a cluster of that size.
    pub fn all(nodes: u16) -> impl DoubleEndedIterator<Item = NodeIndex> {
        (0..nodes).map(NodeIndex)
    }
}

impl fmt::Display for NodeIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}

/// One client. A client whose request was not answered goes on under a new number, because the old request may still be
/// in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientNumber(pub u64);

impl fmt::Display for ClientNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

/// How a request ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome<A> {
    /// It was answered.
    Answered {
        /// With this.
        answer: A,
        /// At that time since the start of the run.
        at: Duration,
    },
    /// It has not happened and never will.
    Refused,
    /// It may have happened, or may yet.
    Unknown,
}

/// One request of one client.
#[derive(Clone, Debug, PartialEq)]
pub struct Op<Q, A> {
    /// Who asked. A client asks one thing at a time, and nothing any more once it was left without an answer.
    pub client: ClientNumber,
    /// Whom, if that is known.
    pub node: Option<NodeIndex>,
    /// The line of its invocation, if it was read from a file.
    pub line: Option<u64>,
    /// For what.
    pub request: Q,
    /// When, since the start of the run.
    pub invoked: Duration,
    /// Whether it was asked at the end, after the network had healed.
    pub is_final: bool,
    /// What came of it.
    pub outcome: Outcome<A>,
}

impl<Q, A> Op<Q, A> {
    /// The answer, if there was one.
    pub fn answer(&self) -> Option<&A> {
        match &self.outcome {
            Outcome::Answered { answer, .. } => Some(answer),
            Outcome::Refused | Outcome::Unknown => None,
        }
    }

    /// When it was answered, if it was.
    pub fn answered_at(&self) -> Option<Duration> {
        match self.outcome {
            Outcome::Answered { at, .. } => Some(at),
            Outcome::Refused | Outcome::Unknown => None,
        }
    }

    /// Whether it may have happened.
    pub fn is_possible(&self) -> bool {
        !matches!(self.outcome, Outcome::Refused)
    }

    /// Who asked whom and when, for people. For a file, the line stands for the time, which the file need not have.
    pub fn place(&self) -> String {
        let whom = self.node.map_or_else(String::new, |node| format!(" {node}"));
        match self.line {
            Some(line) => format!("process {} asked{whom} in line {line}", self.client.0),
            None => format!("{} asked{whom} at {:.3} s", self.client, self.invoked.as_secs_f64()),
        }
    }
}
