//! Reads and changes the membership, for this node's API and for other nodes. It also answers other nodes that ask for this
//! node's data fingerprint, clock or replicas. Only the leader changes the membership, so every other node forwards changes to it
//! over the peer port.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_api_etcd::{ClockReading, Clocks, RunClock};
use quorate_core::NodeId;
use quorate_duties::peers::PeerServices;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, CompactRequest, Revision};
use quorate_node::error::Error;
use quorate_node::service::{
    Member, MemberChange, Members, NodeRequest, NodeResponse, RequestBody, Status,
};
use quorate_runtime::handle::Question;
use quorate_runtime::{Handle, Routes, RpcError, tasks};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::auth_cache::AuthCache;
use crate::backup::views::Views;
use crate::change_tickets::{ChangeTickets, Inquirer};
use crate::config::HttpUrl;
use crate::fingerprint::{Fingerprint, Fingerprints};
use crate::integrity::digests::{ShardDigest, ShardDigests, ShardQuestion};
use crate::peer_rpc::{self, ChangeTicket, Failure, PeerRequest, Reply};
use crate::removal_check::{check_eventual_keys_of, check_shards_of};
use crate::survey::Surveyor;

/// How long a change is tried again that certainly did not happen: while there is no leader, or another is under way.
const CHANGE_WITHIN: Duration = Duration::from_secs(5);
const TRY_EVERY: Duration = Duration::from_millis(50);

/// Reads and changes the membership.
#[derive(Clone, Debug)]
pub(crate) struct MembershipService {
    node: NodeClient,
    pub(crate) me: NodeId,
    cluster: u64,
    pub(crate) routes: Routes,
    fingerprints: Fingerprints,
    pub(crate) digests: ShardDigests,
    tickets: ChangeTickets,
    pub(crate) views: Views,
    /// The tokens that this node issues expire by this clock.
    pub(crate) clock: RunClock,
    pub(crate) auth: Arc<AuthCache>,
    pub(crate) surveyor: Surveyor,
}

impl MembershipService {
    pub(crate) fn new(
        node: NodeClient,
        me: NodeId,
        cluster: u64,
        routes: Routes,
        auth: Arc<AuthCache>,
        surveyor: Surveyor,
    ) -> Self {
        let tickets = ChangeTickets::default();
        MembershipService {
            digests: ShardDigests::new(node.clone()),
            views: Views::new(node.clone(), (me, cluster), routes.clone(), tickets.clone()),
            node,
            me,
            cluster,
            routes,
            fingerprints: Fingerprints::default(),
            tickets,
            clock: RunClock::start(),
            auth,
            surveyor,
        }
    }

    /// Begins to answer requests for the clocks of other members. It ends when all handles are dropped.
    pub(crate) fn tell_clocks(self) -> Clocks {
        let (clocks, mut asked) = Handle::channel();
        tasks::spawn("token clocks", async move {
            while let Some(Question { request, answer, .. }) = asked.recv().await {
                let membership = self.clone();
                tokio::spawn(async move {
                    // The send fails if the caller has left.
                    let _ = answer.send(membership.clock_of(request).await);
                });
            }
        });
        clocks
    }

    async fn clock_of(&self, node: NodeId) -> Option<ClockReading> {
        let members = self.members(false).await.ok()?.members;
        let member = members.into_iter().find(|member| member.node == node)?;
        self.ask_clock(&member).await?.0
    }

    /// Reads the clock of a member, if its version has one, and measures the round trip; none if the member can't be reached.
    pub(crate) async fn ask_clock(
        &self,
        member: &Member,
    ) -> Option<(Option<ClockReading>, Duration)> {
        for url in member.info.peer_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok()) {
            let routes = &self.routes;
            if let Ok(told) = peer_rpc::ask_clock(&url.address(), routes, self.cluster).await {
                return Some(told);
            }
        }
        None
    }

    /// Has a member refresh its copy of the users. Returns whether it has confirmed that.
    pub(crate) async fn refresh_auth_of(&self, member: &Member) -> bool {
        if member.node == self.me {
            return self.auth.refresh().await.is_ok();
        }
        for url in member.info.peer_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok()) {
            let routes = &self.routes;
            let answer = peer_rpc::refresh_auth(&url.address(), routes, self.cluster).await;
            if answer.is_ok_and(|node| node == Some(member.node)) {
                return true;
            }
        }
        false
    }

    /// Asks a member, which may be this node, about its replica of a shard.
    pub(crate) async fn ask_about_shard(
        &self,
        node: NodeId,
        question: ShardQuestion,
    ) -> ShardDigest {
        if node == self.me {
            return self.digests.answer(question);
        }
        let members = self.members(false).await.map(|it| it.members).unwrap_or_default();
        let member = members.into_iter().find(|member| member.node == node);
        for url in member.map(|member| member.info.peer_urls).unwrap_or_default() {
            let (Ok(url), routes) = (url.parse::<HttpUrl>(), &self.routes) else {
                continue;
            };
            if let Ok(digest) =
                peer_rpc::ask_about_shard(&url.address(), routes, self.cluster, question).await
            {
                return digest;
            }
        }
        ShardDigest::Unavailable
    }

    /// Whether this very node answers at one of these peer URLs.
    pub(crate) async fn is_found_at(&self, urls: &[HttpUrl]) -> bool {
        let under_way = self.tickets.begin(self.me);
        let (routes, number) = (&self.routes, under_way.ticket.number);
        for url in urls {
            let answer = peer_rpc::ask_back(&url.address(), routes, self.cluster, number).await;
            if matches!(answer, Ok(Some(true))) {
                return true;
            }
        }
        false
    }

    /// Whether no connection is possible to any of these peer URLs.
    pub(crate) async fn is_away_from(&self, urls: &[HttpUrl]) -> bool {
        for url in urls {
            let routes = &self.routes;
            let answer = peer_rpc::ask_clock(&url.address(), routes, self.cluster).await;
            if !matches!(answer, Err(Failure::Transport(RpcError::Unreachable(_)))) {
                return false;
            }
        }
        true
    }

    /// Answers the requests of other nodes, and the changes that this node's API asks for. It ends when all handles are dropped.
    pub(crate) fn serve(
        self,
        services: PeerServices,
        mut enquiries: UnboundedReceiver<Question<Bytes, Bytes>>,
        mut requests: UnboundedReceiver<Question<NodeRequest, NodeResponse>>,
    ) {
        let membership = Arc::new(self);
        let for_nodes = membership.clone();
        tasks::spawn("peer requests", async move {
            while let Some(Question { request, answer, .. }) = enquiries.recv().await {
                let membership = for_nodes.clone();
                let answering = services.answer(membership.cluster, request.clone());
                tokio::spawn(async move {
                    if let Some(answering) = answering {
                        let _ = answer.send(answering.await);
                    } else if let Some(peer_request) = peer_rpc::read(membership.cluster, request) {
                        let outcome = membership.answer(peer_request).await;
                        // Who asked may have left.
                        let _ = answer.send(peer_rpc::answer(membership.cluster, outcome));
                    }
                });
            }
        });
        tasks::spawn("member changes", async move {
            while let Some(Question { request, answer, .. }) = requests.recv().await {
                let membership = membership.clone();
                tokio::spawn(async move {
                    let response = match request.body {
                        RequestBody::ChangeMembers(change) => {
                            Ok(NodeResponse::Members(membership.change(change).await))
                        }
                        RequestBody::GiveUpMember(node) => {
                            Ok(NodeResponse::Members(membership.give_up(node).await))
                        }
                        body => {
                            membership
                                .node
                                .send_to(quorate_node::event_loops::EventLoop::FIRST, body)
                                .await
                        }
                    };
                    if let Ok(response) = response {
                        let _ = answer.send(response);
                    }
                });
            }
        });
    }

    /// Answers another node. A change is not passed on a second time: two nodes that each take the other for the leader would
    /// never stop passing it on.
    async fn answer(&self, peer_request: PeerRequest) -> Result<Reply, Error> {
        Ok(match peer_request {
            PeerRequest::Roll => Reply::Members(self.members(true).await?),
            PeerRequest::Change { change, ticket } => {
                self.check_ticket(ticket).await?;
                Reply::Members(self.change_here(change).await?)
            }
            PeerRequest::RefreshAuth => {
                self.auth.refresh().await?;
                Reply::AuthRefreshed(self.me)
            }
            PeerRequest::Confirm(number) => Reply::Confirmed(self.tickets.has(number)),
            PeerRequest::Fingerprint(upto) => Reply::Fingerprint(self.fingerprint(upto).await?),
            PeerRequest::Shard(question) => Reply::Shard(self.digests.answer(question)),
            PeerRequest::Views(request) => Reply::Views(self.views.answer(request).await?),
            PeerRequest::Clock => Reply::Clock(self.clock.read()),
            PeerRequest::Replicas => Reply::Replicas(self.surveyor.own_replicas().await?),
            PeerRequest::Survey => Reply::Survey(self.surveyor.last_survey()),
        })
    }

    /// Refuses a change that no member has requested. Only the leader checks that, since the others change nothing.
    async fn check_ticket(&self, ticket: Option<ChangeTicket>) -> Result<(), Error> {
        if self.status().await?.leader != Some(self.me) {
            return Err(Error::NotLeader);
        }
        let members = self.members(false).await?.members;
        let MembershipService { me, cluster, routes, .. } = self;
        Inquirer { me: *me, cluster: *cluster, members: &members, routes }.check(ticket).await
    }

    /// The fingerprint of this node's data up to a revision, if it is there; else it is being computed.
    pub(crate) async fn fingerprint(&self, upto: Revision) -> Result<Option<Fingerprint>, Error> {
        if let Some(known) = self.fingerprints.known(upto) {
            return known;
        }
        self.fingerprints.begin(self.node.digest(Some(upto)).await?);
        Ok(None)
    }

    /// Who the members are: as all have agreed, or as far as this node knows.
    pub(crate) async fn members(&self, is_linearizable: bool) -> Result<Members, Error> {
        self.node.members(is_linearizable).await
    }

    /// Has the leader make a change, wherever that is.
    pub(crate) async fn change(&self, mut change: MemberChange) -> Result<Members, Error> {
        normalize(&mut change)?;
        if let MemberChange::Remove { node } = change {
            check_eventual_keys_of(node, false, &self.surveyor).await?;
        }
        self.change_at_leader(change).await
    }

    /// Removes a member, also if it is down and may have the last copy of eventual keys.
    async fn give_up(&self, node: NodeId) -> Result<Members, Error> {
        check_eventual_keys_of(node, true, &self.surveyor).await?;
        self.change_at_leader(MemberChange::Remove { node }).await
    }

    async fn change_at_leader(&self, change: MemberChange) -> Result<Members, Error> {
        let deadline = Instant::now() + CHANGE_WITHIN;
        loop {
            let outcome = match self.change_here(change.clone()).await {
                Err(Error::NotLeader) => self.change_there(&change).await,
                outcome => outcome,
            };
            let did_not_happen =
                matches!(outcome, Err(Error::NotLeader | Error::NoLeader | Error::ChangeUnderWay));
            if !did_not_happen || Instant::now() >= deadline {
                return outcome.map_err(|error| match error {
                    Error::NotLeader => Error::NoLeader,
                    other => other,
                });
            }
            tokio::time::sleep(TRY_EVERY).await;
        }
    }

    /// Has this node make a change, if it leads.
    pub(crate) async fn change_here(&self, change: MemberChange) -> Result<Members, Error> {
        if let MemberChange::Remove { node } = change
            && self.status().await?.leader == Some(self.me)
        {
            check_shards_of(node, &self.surveyor).await?;
        }
        self.node.change_members(change).await
    }

    async fn change_there(&self, change: &MemberChange) -> Result<Members, Error> {
        let leader = self.status().await?.leader.filter(|leader| *leader != self.me);
        let leader = leader.ok_or(Error::NoLeader)?;
        let members = self.members(false).await?.members;
        let urls = members.into_iter().find(|member| member.node == leader);
        let urls = urls.map(|member| member.info.peer_urls).unwrap_or_default();
        let addresses = urls.iter().filter_map(|url| Some(url.parse::<HttpUrl>().ok()?.address()));
        let under_way = self.tickets.begin(self.me);
        let ticket = Some(under_way.ticket);
        for address in addresses {
            let peer_request = PeerRequest::Change { change: change.clone(), ticket };
            return match peer_rpc::ask(&address, &self.routes, Some(self.cluster), &peer_request)
                .await
            {
                Ok((_, members)) => Ok(members),
                // Permissions were checked before. The leader has asked back, and this node was not there.
                Err(Failure::Refused(Error::Store(StoreError::PermissionDenied))) => {
                    Err(Error::Unsupported(
                        "a change through a node that the leader does not reach at its peer URL; ask another member",
                    ))
                }
                Err(Failure::Refused(error)) => Err(error),
                Err(Failure::Transport(RpcError::Unreachable(_))) => continue,
                // The connection may have broken on the way back.
                Err(Failure::Transport(_) | Failure::OtherCluster(_)) => Err(Error::TimedOut),
            };
        }
        Err(Error::NoLeader)
    }

    /// Has the shard's history forgotten up to a revision. While users are asked who they are, only root may, and the
    /// cluster's own settings ask for this.
    pub(crate) async fn compact(&self, revision: Revision) -> Result<(), Error> {
        let root = Principal { user: ROOT.to_owned(), checked_at: None };
        let command = Command::Compact(CompactRequest { revision, physical: false });
        self.node.on_behalf_of(root).command(command).await?;
        self.node.follow_compaction(revision, Duration::ZERO).await.map(|_| ())
    }

    pub(crate) async fn status(&self) -> Result<Status, Error> {
        self.node.status().await
    }

    /// Tells the node that time has passed.
    ///
    /// # Errors
    /// Only if the node has stopped.
    pub(crate) async fn tick(&self) -> Result<(), Error> {
        self.node.tick().await
    }
}

/// Writes peer URLs as all nodes write them, so that they can be compared.
fn normalize(change: &mut MemberChange) -> Result<(), Error> {
    let (MemberChange::Add { peer_urls, .. }
    | MemberChange::AddDataNode { peer_urls, .. }
    | MemberChange::Update { peer_urls, .. }) = change
    else {
        return Ok(());
    };
    for url in peer_urls {
        let normal: HttpUrl = url.parse().map_err(|_| Error::MemberBadUrls)?;
        *url = normal.to_string();
    }
    Ok(())
}
