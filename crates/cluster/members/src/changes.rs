//! Changes the members. Only root's leader can, so every other node forwards its changes over the peer port.
//!
//! A forwarded change has a [ticket](quorate_duties::tickets). Members of earlier versions send none, so the leader accepts
//! changes without a ticket while the cluster has such a member.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_core::NodeId;
use quorate_duties::BoxFuture;
use quorate_duties::peers::PeerError;
use quorate_duties::service::{MemberChange, Members};
use quorate_duties::table::CallTable;
use quorate_kv::error::Error as StoreError;
use quorate_root::error::Error;
use quorate_root::members::MemberInfo;
use tracing::warn;

use crate::LocalMember;
use crate::calls::{ForwardChange, ListMembers, MemberList};

/// The refusal of a change that would raise the feature level on demand.
const LEVEL_IS_HELD: Error = Error::Unsupported(
    "this change while the feature level is held. Nothing was changed; `quorate upgrade finalize` ends the hold",
);
/// How long a change is retried that certainly did not happen: while there is no leader, or another change is in flight.
const CHANGE_WITHIN: Duration = Duration::from_secs(5);
const TRY_EVERY: Duration = Duration::from_millis(50);

impl LocalMember {
    /// Has root's leader make a change, and returns the members after it.
    ///
    /// # Errors
    /// Only after [`Error::TimedOut`] and [`Error::Stopped`] the change may have happened.
    pub fn change(&self, change: MemberChange) -> BoxFuture<'_, Result<Members, Error>> {
        Box::pin(self.change_at_leader(change, false))
    }

    /// Removes a member, also if it is down and may have the last copy of keys that are in no shard.
    pub fn give_up(&self, node: NodeId) -> BoxFuture<'_, Result<Members, Error>> {
        Box::pin(self.change_at_leader(MemberChange::Remove { node }, true))
    }

    pub(crate) fn serve_changes(&self, services: &mut CallTable) {
        let (node, local) = (self.node.clone(), self.clone());
        services.add(move |_: ListMembers| {
            let node = node.clone();
            async move { node.members(true).await.map(MemberList::from) }
        });
        services.add(move |call: ForwardChange| local.clone().on_forwarded(call));
    }

    async fn change_at_leader(
        &self,
        change: MemberChange,
        may_lose_keys: bool,
    ) -> Result<Members, Error> {
        if let MemberChange::Remove { node } = change {
            for check in &*self.removal_checks {
                check.check_unsharded(self, node, may_lose_keys).await?;
            }
        }
        if matches!(change, MemberChange::Announce { run, .. } if run & MemberInfo::DEMANDS_LEVEL != 0)
            && self.node.status().await?.holds_level
        {
            return Err(LEVEL_IS_HELD);
        }
        let deadline = self.node.uptime() + CHANGE_WITHIN;
        loop {
            let outcome = match self.change_here(change.clone()).await {
                Err(Error::NotLeader) => self.forward(&change).await,
                outcome => outcome,
            };
            let did_not_happen =
                matches!(outcome, Err(Error::NotLeader | Error::NoLeader | Error::ChangeUnderWay));
            if !did_not_happen || self.node.uptime() >= deadline {
                return outcome.map_err(|error| match error {
                    Error::NotLeader => Error::NoLeader,
                    other => other,
                });
            }
            self.node.sleep(TRY_EVERY).await;
        }
    }

    /// Has this node make a change, if it leads.
    async fn change_here(&self, change: MemberChange) -> Result<Members, Error> {
        if let MemberChange::Remove { node } = change
            && self.node.status().await?.leader == Some(self.node.me())
        {
            self.check_shards_of(node).await?;
        }
        self.node.change_members(change).await
    }

    async fn forward(&self, change: &MemberChange) -> Result<Members, Error> {
        let node = &self.node;
        let leader =
            node.status().await?.leader.filter(|it| *it != node.me()).ok_or(Error::NoLeader)?;
        let members = node.members(false).await?.members;
        let leader = members.iter().find(|it| it.node == leader).ok_or(Error::NoLeader)?;
        let ticket = node.open_ticket();
        let call =
            ForwardChange { change: change.into(), from: node.me().0, ticket: ticket.number };
        let reply = node
            .call_until(leader, &call, |it| !matches!(it, Err(PeerError::Unreachable(_))))
            .await;
        if let (Err(PeerError::Unanswered(_)), MemberChange::Update { node: moved, peer_urls }) =
            (&reply, change)
            && *moved == leader.node
        {
            return self.await_urls(*moved, peer_urls).await;
        }
        reply.map(Members::from).map_err(|error| match error {
            // Permissions were checked before, so the leader could not confirm the ticket.
            PeerError::Refused(Error::Store(StoreError::PermissionDenied)) => Error::Unsupported(
                "a change through a node that the leader does not reach at its peer URL; ask another member",
            ),
            PeerError::Refused(error) => error,
            PeerError::Unreachable(_) => Error::NoLeader,
            PeerError::Unanswered(_) | PeerError::OtherCluster(_) => Error::TimedOut,
        })
    }

    /// Waits until a member has these peer URLs. New URLs of the leader end the connection on which its answer would come.
    async fn await_urls(&self, moved: NodeId, urls: &[String]) -> Result<Members, Error> {
        let deadline = self.node.uptime() + CHANGE_WITHIN;
        while self.node.uptime() < deadline {
            if let Ok(now) = self.node.members(true).await
                && now.members.iter().any(|it| it.node == moved && it.info.peer_urls == urls)
            {
                return Ok(now);
            }
            self.node.sleep(TRY_EVERY).await;
        }
        Err(Error::TimedOut)
    }

    /// A change is not forwarded a second time: two nodes that each take the other for the leader would never stop.
    async fn on_forwarded(self, call: ForwardChange) -> Result<MemberList, Error> {
        let unknown = |_| Error::Unsupported("a change of the members from a later version");
        let change = MemberChange::try_from(call.change).map_err(unknown)?;
        if self.node.status().await?.leader != Some(self.node.me()) {
            return Err(Error::NotLeader);
        }
        self.check_ticket((call.ticket != 0).then_some(NodeId(call.from)), call.ticket).await?;
        Ok(self.change_here(change).await?.into())
    }

    /// Refuses a change unless its sender confirms the ticket. Without a sender, some member must be too old to know tickets.
    async fn check_ticket(&self, from: Option<NodeId>, number: u64) -> Result<(), Error> {
        // All addresses are asked at the same time, because the sender gives up before a dead address times out.
        let (node, mut asked) = (&self.node, FuturesUnordered::new());
        for member in node.members(false).await?.members {
            if from.map_or(member.node != node.me(), |from| member.node == from) {
                for address in node.peer_addresses(&member) {
                    asked.push(async move { node.confirm_ticket(&address, number).await });
                }
            }
        }
        while let Some(answer) = asked.next().await {
            if answer == Ok(from.and(Some(true))) {
                return Ok(());
            }
        }
        warn!(
            from = from.map(|it| it.to_string()).unwrap_or_default(),
            "refused to change the members: the request came through the peer port, and no member answers for it at its \
             peer URL"
        );
        Err(Error::Store(StoreError::PermissionDenied))
    }
}
