//! Shows that a call comes from a member. The peer port accepts any process, and a call can pause all commits.
//!
//! A member sends a random token of its own to each peer. The peer calls the member's peer URL to confirm a new token. Unlike a
//! [ticket](quorate_duties::tickets), a token lasts, and so it must be good for only one receiver. It is never stored.

use quorate_core::{NodeId, SortedMap};
use quorate_duties::BoxFuture;
use quorate_duties::service::Member;
use quorate_raft::Membership;
use quorate_root::error::Error;

use crate::calls::{ArchiveCall, ArchiveReply, Operation};
use crate::member::MemberArchiver;

/// The tokens of one run, by peer.
#[derive(Default)]
pub(crate) struct CallerTokens {
    sent: SortedMap<u64, u64>,
    confirmed: SortedMap<u64, u64>,
}

impl CallerTokens {
    pub(crate) fn forget_former_members(&mut self, members: &Membership) {
        for tokens in [&mut self.sent, &mut self.confirmed] {
            tokens.retain(|node, _| members.get(NodeId(*node)).is_some());
        }
    }
}

impl MemberArchiver {
    /// Sends a call in this member's name.
    pub(crate) fn call_peer<'a>(
        &'a self,
        peer: &'a Member,
        mut call: ArchiveCall,
    ) -> BoxFuture<'a, Result<ArchiveReply, Error>> {
        call.from = self.node.me().0;
        call.token =
            *self.state().tokens.sent.entry(peer.node.0).or_insert_with(|| self.node.random());
        Box::pin(async move {
            let reply = self.node.call_member(peer, &call).await;
            reply.ok().filter(|it| it.run != 0).ok_or(Error::TimedOut)
        })
    }

    /// Answers a call from the peer port, or passes it on to the member that is meant.
    pub(crate) async fn answer_peer(self, call: ArchiveCall) -> Result<ArchiveReply, Error> {
        if let Some(Operation::Confirm(token)) = call.operation {
            let is_own = self.state().tokens.sent.get(&call.from) == Some(&token);
            return Ok(ArchiveReply { run: is_own.into(), ..ArchiveReply::default() });
        }
        let is_confirmed = self.state().tokens.confirmed.get(&call.from) == Some(&call.token);
        if !is_confirmed {
            let operation = Some(Operation::Confirm(call.token));
            self.call_by_id(call.from, ArchiveCall { operation, ..ArchiveCall::default() }).await?;
            self.state().tokens.confirmed.insert(call.from, call.token);
        }
        if call.to == self.node.me().0 {
            self.answer(call).await
        } else {
            self.call_by_id(call.to, call).await
        }
    }

    async fn call_by_id(&self, to: u64, call: ArchiveCall) -> Result<ArchiveReply, Error> {
        let members = self.node.members(false).await?.members;
        let peer = members.iter().find(|it| it.node.0 == to && !call.is_relayed);
        self.call_peer(peer.ok_or(Error::MemberNotFound)?, ArchiveCall { is_relayed: true, ..call })
            .await
    }
}
