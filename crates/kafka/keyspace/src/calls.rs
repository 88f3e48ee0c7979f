//! The calls to partitions and coordinators. Each goes to the event loop that has its shards.

use quorate_core::UnixMillis;
use quorate_duties::calls;

use crate::groups::transactions::{Census, Ending, Participant, Ticket};
use crate::{Failure, groups, log};

calls! {
    /// Executes a request in partitions. This node must lead them, unless the request is [routed](log::Request::Routed).
    AskPartitions {
        /// The request.
        request: log::Request,
        /// This node's [steady time](quorate_multiraft::clock).
        at: UnixMillis,
    } -> Result<log::Reply, Failure>;
    /// Executes a request in a coordinator, on the node that leads it.
    AskCoordinator(groups::Request) -> Result<groups::Reply, Failure>, urgent if |it| it.0.command.is_heartbeat();
    /// Asks which transactions need help. Every loop needs this call several times a second.
    GetUnfinished {
        /// Whether participants are asked too. That visits all partitions.
        with_doubts: bool,
    } -> Unfinished;
}

/// The work that the leaders of one event loop have for [the duty](crate::verdicts).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unfinished {
    /// The transactions whose verdicts are to be delivered.
    pub endings: Vec<Ending>,
    /// The participants that have waited long for the verdict of a transaction.
    pub doubts: Vec<(Ticket, Participant)>,
    /// The numbers for metrics.
    pub counts: Census,
}
