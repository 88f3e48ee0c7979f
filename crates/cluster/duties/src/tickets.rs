//! Shows that a call on the peer port comes from a member.
//!
//! The peer port accepts calls from any process. So a member sends a ticket with its call: its id and a random number. The
//! receiver calls that member at its peer URL, and asks whether the number is one of its open tickets.

use std::future::ready;
use std::sync::{Arc, Mutex};

use quorate_core::{SortedSet, lock};

use crate::peers::PeerError;
use crate::table::CallTable;
use crate::{LocalNode, calls};

/// A ticket that is open until it is dropped.
#[derive(Debug)]
pub struct PeerTicket {
    /// The ticket's secret number, which is never 0.
    pub number: u64,
    open: Arc<OpenTickets>,
}

#[derive(Debug, Default)]
struct OpenTickets(Mutex<SortedSet<u64>>);

calls! {
    /// Asks a process whether it has an open ticket with a number.
    ConfirmTicket = 6 {
        #[prost(fixed64, required, tag = "6")]
        number: u64,
    } -> Confirmation;
}

#[derive(prost::Message)]
struct Confirmation {
    #[prost(bool, optional, tag = "6")]
    is_open: Option<bool>,
}

impl LocalNode {
    /// Opens a ticket.
    pub fn open_ticket(&self) -> PeerTicket {
        let ticket = PeerTicket { number: self.random().max(1), open: self.state() };
        lock(&ticket.open.0).insert(ticket.number);
        ticket
    }

    /// Whether this node has an open ticket with a number.
    pub fn has_ticket(&self, number: u64) -> bool {
        lock(&self.state::<OpenTickets>().0).contains(&number)
    }

    /// Asks the process at an address whether it has an open ticket with a number. Earlier versions cannot say.
    pub async fn confirm_ticket(
        &self,
        address: &str,
        number: u64,
    ) -> Result<Option<bool>, PeerError> {
        match self.call_address(address, &ConfirmTicket { number }).await {
            Ok((reply, _)) => Ok(reply.is_open),
            // An earlier version takes the call for another one, and may refuse that.
            Err(PeerError::Refused(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Drop for PeerTicket {
    fn drop(&mut self) {
        lock(&self.open.0).remove(&self.number);
    }
}

/// Answers the peers that ask about this node's tickets.
pub fn serve(node: &LocalNode, services: &mut CallTable) {
    let node = node.clone();
    services.add(move |ConfirmTicket { number }| {
        ready(Ok(Confirmation { is_open: Some(node.has_ticket(number)) }))
    });
}
