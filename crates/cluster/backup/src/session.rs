//! Asks the members to keep [views](super::views) for one backup, and reads their chunks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_kv::request::Revision;
use quorate_node::exports::{Selection, StateInfo};
use quorate_node::service::Member;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::views::{ChunkId, Operation, ViewAnswer, ViewRequest, Views, addresses_of};
use crate::change_tickets::UnderWay;
use crate::peer_rpc;

/// For how long a backup waits for members that hang. They join it with a later request.
const OPEN_WITHIN: Duration = Duration::from_secs(2);
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// How often a chunk is asked for, and the pause in between.
const READ_TRIES: u32 = 5;
const READ_PAUSE: Duration = Duration::from_secs(1);

/// One backup's leases on all members. Dropping it ends them.
pub(super) struct Session {
    members: Vec<Arc<Peer>>,
    _ticket: UnderWay,
    renewals: JoinSet<()>,
    /// A session whose views belong to the same backup.
    earlier: Option<Box<Session>>,
}

/// A view on some member.
pub(super) struct View {
    pub(super) info: StateInfo,
    member: Arc<Peer>,
}

/// The members' answers to [`Session::export`].
pub(super) struct Exports(JoinSet<Vec<View>>);

struct Peer {
    views: Views,
    member: Member,
    renewal: ViewRequest,
}

impl Session {
    /// Has the members keep the history of etcd's shards from a revision on.
    pub(super) async fn open(views: &Views, kept: Revision) -> Result<Self, String> {
        let mut session = Session::new(views, kept).await?;
        session.keep_renewing();
        timeout(OPEN_WITHIN, session.join()).await.ok();
        Ok(session)
    }

    /// Has the members take a view of their eventual keys, and returns those.
    ///
    /// A member keeps its hints only while it has the lease. So all must have joined or failed before the first view is taken:
    /// a late one could hand a write to homes whose views are older, and delete it. For the same reason no lease is renewed
    /// in between, which would hide that a member has restarted.
    pub(super) async fn of_eventual(
        views: &Views,
        kept: Revision,
    ) -> Result<(Self, Vec<View>), String> {
        let mut session = Session::new(views, kept).await?;
        let joined = session.join().await;
        let Exports(exports) = Exports::ask(&joined, Operation::ExportEventual(()));
        let found = exports.join_all().await.into_iter().flatten().collect();
        session.keep_renewing();
        Ok((session, found))
    }

    async fn new(views: &Views, kept: Revision) -> Result<Self, String> {
        let ticket = views.tickets.begin(views.me);
        let (from, number) = (views.me.0, ticket.ticket.number);
        let renewal = ViewRequest { from, number, kept_revision: kept.0, operation: None };
        let peer =
            |member| Arc::new(Peer { views: views.clone(), member, renewal: renewal.clone() });
        let members = views.node.members(false).await.map_err(|error| error.to_string())?;
        let members: Vec<Arc<Peer>> = members.members.into_iter().map(peer).collect();
        Ok(Session { members, _ticket: ticket, renewals: JoinSet::new(), earlier: None })
    }

    /// Gives each member a lease, and returns those that have confirmed it.
    async fn join(&self) -> Vec<Arc<Peer>> {
        let join = async |member: Arc<Peer>| member.ask(None).await.is_ok().then_some(member);
        let joining: JoinSet<_> = self.members.iter().cloned().map(join).collect();
        joining.join_all().await.into_iter().flatten().collect()
    }

    fn keep_renewing(&mut self) {
        for member in &self.members {
            let member = member.clone();
            self.renewals.spawn(async move {
                loop {
                    sleep(RENEW_EVERY).await;
                    member.ask(None).await.ok();
                }
            });
        }
    }

    /// The same, which also keeps the views of another session. A member keeps one set of views for each.
    pub(super) fn with(mut self, earlier: Option<Session>) -> Self {
        self.earlier = earlier.map(Box::new);
        self
    }

    /// Has all members take views.
    pub(super) fn export(&self, selection: Selection) -> Exports {
        Exports::ask(&self.members, Operation::Export(selection == Selection::Leaders))
    }

    /// A chunk of a view; none after the last. They must be read in order.
    pub(super) async fn read(&self, view: &View, number: u64) -> Result<Option<Bytes>, String> {
        let (group, mut tries) = (view.info.group, 1);
        let why = loop {
            match view.member.ask(Some(Operation::Read(ChunkId { group, number }))).await {
                Ok(ViewAnswer { failure: None, chunk, .. }) => return Ok(chunk),
                Ok(ViewAnswer { failure: Some(why), .. }) => break why,
                Err(why) if tries == READ_TRIES => break why,
                Err(_) => sleep(READ_PAUSE).await,
            }
            tries += 1;
        };
        let name = &view.member.member.info.name;
        Err(format!("shard {group} cannot be read from {name}: {why}; try again"))
    }
}

impl View {
    /// The member that has it.
    pub(super) fn node(&self) -> quorate_core::NodeId {
        self.member.member.node
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        for member in self.members.drain(..) {
            // A member that does not hear this drops its views when the lease ends.
            tokio::spawn(async move { member.ask(Some(Operation::Close(()))).await.is_ok() });
        }
    }
}

impl Exports {
    fn ask(members: &[Arc<Peer>], operation: Operation) -> Self {
        let export = |member: Arc<Peer>| async move {
            let answer = member.ask(Some(operation)).await;
            let states = answer.unwrap_or_default().states;
            states.into_iter().map(|info| View { info, member: member.clone() }).collect()
        };
        Exports(members.iter().cloned().map(export).collect())
    }

    /// The views of the next member that answers or fails; none after the last.
    pub(super) async fn next(&mut self) -> Option<Vec<View>> {
        Some(self.0.join_next().await?.unwrap_or_default())
    }
}

impl Peer {
    async fn ask(&self, operation: Option<Operation>) -> Result<ViewAnswer, String> {
        let (views, request) = (&self.views, ViewRequest { operation, ..self.renewal.clone() });
        if self.member.node == views.me {
            return views.answer(request).await.map_err(|error| error.to_string());
        }
        let mut why = "it has no peer URL".to_owned();
        for address in addresses_of(&self.member) {
            let routes = &views.routes;
            match peer_rpc::ask_views(&address, routes, views.cluster, request.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => why = failure.to_string(),
            }
        }
        Err(why)
    }
}
