//! Checks that a request to change the membership comes from a member.
//!
//! The peer port accepts requests from any client. So a member that asks the leader for a change sends a ticket: its id and a
//! random number. The leader calls that member at its peer URL, and asks whether the number is one of its open tickets.
//!
//! Members of earlier versions send no ticket. While the cluster has such a member, the leader accepts changes without one.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::NodeId;
use quorate_kv::error::Error as StoreError;
use quorate_node::error::Error;
use quorate_node::service::Member;
use quorate_runtime::Routes;
use tokio::task::JoinSet;
use tracing::warn;

use crate::config::HttpUrl;
use crate::peer_rpc::{self, ChangeTicket};

/// The numbers of this node's open tickets.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChangeTickets(Arc<Mutex<BTreeSet<u64>>>);

/// A ticket that is open until this is dropped.
#[derive(Debug)]
pub(crate) struct UnderWay {
    tickets: ChangeTickets,
    pub(crate) ticket: ChangeTicket,
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.tickets.numbers().remove(&self.ticket.number);
    }
}

impl ChangeTickets {
    fn numbers(&self) -> std::sync::MutexGuard<'_, BTreeSet<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a ticket. `from` is this node.
    pub(crate) fn begin(&self, from: NodeId) -> UnderWay {
        // The system's hash seeds are random, and secret.
        let number = RandomState::new().hash_one(from.0).max(1);
        self.numbers().insert(number);
        UnderWay { tickets: self.clone(), ticket: ChangeTicket { from, number } }
    }

    /// Whether this node has an open ticket with that number.
    pub(crate) fn has(&self, number: u64) -> bool {
        self.numbers().contains(&number)
    }
}

/// Asks the members about a ticket.
pub(crate) struct Inquirer<'a> {
    pub(crate) me: NodeId,
    pub(crate) cluster: u64,
    pub(crate) members: &'a [Member],
    pub(crate) routes: &'a Routes,
}

impl Inquirer<'_> {
    /// Refuses a change if no member confirms its ticket.
    pub(crate) async fn check(&self, ticket: Option<ChangeTicket>) -> Result<(), Error> {
        let is_sent = match ticket {
            Some(ChangeTicket { from, number }) => {
                self.is_answered(|member| member.node == from, number, Some(true)).await
            }
            // No ticket has the number 0, so members of this version deny it. Those of earlier versions can't answer.
            None => self.is_answered(|member| member.node != self.me, 0, None).await,
        };
        if is_sent {
            return Ok(());
        }
        let from = ticket.map(|ticket| ticket.from.to_string()).unwrap_or_default();
        warn!(
            from,
            "refused to change the members: the request came through the peer port, and no member answers for it at its \
             peer URL"
        );
        Err(Error::Store(StoreError::PermissionDenied))
    }

    /// Whether any of these members gives this answer at one of its peer URLs. All are asked at the same time: the one that
    /// waits for the change has given up by the time that a dead address is known to be dead.
    async fn is_answered(
        &self,
        is_asked: impl Fn(&Member) -> bool,
        number: u64,
        awaited: Option<bool>,
    ) -> bool {
        let members = self.members.iter().filter(|member| is_asked(member));
        let urls = members.flat_map(|member| &member.info.peer_urls);
        let mut asked = JoinSet::new();
        for url in urls.filter_map(|url| url.parse::<HttpUrl>().ok()) {
            let (routes, cluster) = (self.routes.clone(), self.cluster);
            asked.spawn(async move {
                peer_rpc::ask_back(&url.address(), &routes, cluster, number).await
            });
        }
        while let Some(answer) = asked.join_next().await {
            if matches!(answer, Ok(Ok(answer)) if answer == awaited) {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_known_for_as_long_as_it_is_open() {
        let tickets = ChangeTickets::default();
        let (first, second) = (tickets.begin(NodeId(1)), tickets.begin(NodeId(1)));
        assert_ne!(first.ticket.number, second.ticket.number);
        assert!(tickets.has(first.ticket.number) && !tickets.has(0));
        let number = first.ticket.number;
        drop(first);
        assert!(!tickets.has(number) && tickets.has(second.ticket.number));
    }
}
