//! Asks the members to keep [views](crate::views) for one backup, and reads their chunks.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use quorate_core::NodeId;
use quorate_duties::BoxFuture;
use quorate_duties::peers::PeerError;
use quorate_duties::service::Member;
use quorate_duties::tickets::PeerTicket;
use quorate_engine::NO_OTHER_COPY;
use quorate_multiraft::backup::StateInfo;
use quorate_root::backup::Backup;

use crate::views::{BackupViewRequest, ChunkId, ViewAnswer, ViewCall, ViewOperation};
use crate::{BackupService, BackupStep, KeptViews, LeaseRenewal, text};

/// For how long a backup waits for members that hang. They join it with a later request.
const OPEN_WITHIN: Duration = Duration::from_secs(2);
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// How often a chunk is asked for, and the pause in between.
const READ_TRIES: u32 = 5;
const READ_PAUSE: Duration = Duration::from_secs(1);

/// Leases on all members, for one set of views on each. They end when the session and all its views are dropped.
pub struct BackupSession(Arc<MemberLeases>);

/// A view on some member.
pub struct MemberView {
    /// The state that the view shows.
    pub info: StateInfo,
    /// The damaged data that its chunks leave out, in words.
    pub(crate) skipped: Vec<String>,
    member: Arc<SessionMember>,
    _leases: Arc<MemberLeases>,
}

struct MemberLeases {
    members: Vec<Arc<SessionMember>>,
    renewals: OnceLock<Vec<LeaseRenewal>>,
    _ticket: PeerTicket,
}

struct SessionMember {
    local: KeptViews,
    member: Member,
    renewal: BackupViewRequest,
}

impl BackupSession {
    /// Has the members keep the history that a view of root reads from shards.
    pub async fn open(service: &BackupService, root: &Backup) -> Result<Self, String> {
        let session = Self::new(service, root).await?;
        session.keep_renewing();
        service.node().timeout(OPEN_WITHIN, session.join()).await;
        Ok(session)
    }

    /// Has the members take [views of the data that is in no shard](crate::ExportUnsharded), in a new session.
    ///
    /// A member keeps the data that it has passed on only while it has the lease. So all must have joined or failed before the
    /// first view is taken: a late one could pass a write to members whose views are older, and delete it. For the same reason
    /// no lease is renewed in between, which would hide that a member has restarted.
    pub async fn unsharded_views(
        service: &BackupService,
        root: &Backup,
    ) -> Result<Vec<MemberView>, String> {
        let session = Self::new(service, root).await?;
        let joined = session.join().await;
        let views = session.export(&joined, ViewOperation::ExportUnsharded(())).concat().await;
        session.keep_renewing();
        Ok(views)
    }

    /// Adds the wanted views of leaders until `lack` gives no error. Returns that error if all members have answered or failed.
    pub async fn add_leaders(
        &self,
        views: &mut Vec<MemberView>,
        is_wanted: &(dyn Fn(&StateInfo) -> bool + Sync),
        lack: &(dyn Fn(&[StateInfo]) -> Option<String> + Sync),
    ) -> Result<(), String> {
        let mut exports = self.export(&self.0.members, ViewOperation::Export(true));
        while let Some(error) = lack(&states_of(views)) {
            let more = exports.next().await.ok_or(error)?;
            views.extend(more.into_iter().filter(|view| is_wanted(&view.info)));
        }
        Ok(())
    }

    /// Takes views of all replicas on the members that answer. Fails if a member has yet to open its replicas, because those may
    /// be the newest or the only ones.
    pub(crate) async fn all_replicas(&self) -> Result<Vec<MemberView>, String> {
        let operation = Some(ViewOperation::Export(false));
        let asked: Vec<_> = self.0.members.iter().map(|member| member.ask(operation)).collect();
        let mut views = Vec::new();
        for (answer, member) in join_all(asked).await.into_iter().zip(&self.0.members) {
            let ViewAnswer { states, failure, .. } = answer.unwrap_or_default();
            if let Some(why) = failure {
                let name = &member.member.info.name;
                return Err(format!("member {name} cannot give its replicas: {why}; try again"));
            }
            views.extend(MemberView::all_of(states, member, &self.0));
        }
        Ok(views)
    }

    async fn new(service: &BackupService, root: &Backup) -> Result<Self, String> {
        let (node, kept_revision) = (service.node(), root.compact_revision().0);
        let (ticket, members) =
            (node.open_ticket(), node.members(false).await.map_err(text)?.members);
        let renewal = BackupViewRequest {
            from: node.me().0,
            number: ticket.number,
            kept_revision,
            operation: None,
        };
        let member =
            |member| Arc::new(SessionMember { local: service.views.clone(), member, renewal });
        let members = members.into_iter().map(member).collect();
        Ok(Self(Arc::new(MemberLeases { members, renewals: OnceLock::new(), _ticket: ticket })))
    }

    /// Gives each member a lease, and returns the members that have confirmed it.
    async fn join(&self) -> Vec<Arc<SessionMember>> {
        let asked: Vec<_> = self.0.members.iter().map(|member| member.ask(None)).collect();
        let answers = join_all(asked).await.into_iter().zip(&self.0.members);
        answers.filter(|(answer, _)| answer.is_ok()).map(|(_, member)| member.clone()).collect()
    }

    fn keep_renewing(&self) {
        let renewals = self.0.members.iter().cloned().map(|member| {
            let node = member.local.node.clone();
            LeaseRenewal::start(
                &node,
                RENEW_EVERY,
                Box::new(move || member.ask(None).map_ok(drop).boxed()),
            )
        });
        self.0.renewals.get_or_init(|| renewals.collect());
    }

    /// The views of each member, in the order of the answers. A member that fails has none.
    fn export(
        &self,
        members: &[Arc<SessionMember>],
        operation: ViewOperation,
    ) -> FuturesUnordered<BoxFuture<'static, Vec<MemberView>>> {
        let export = |member: Arc<SessionMember>| {
            let (answer, leases) = (member.ask(Some(operation)), self.0.clone());
            answer
                .map(move |it| MemberView::all_of(it.unwrap_or_default().states, &member, &leases))
                .boxed()
        };
        members.iter().cloned().map(export).collect()
    }
}

impl MemberView {
    fn all_of(
        states: Vec<StateInfo>,
        member: &Arc<SessionMember>,
        leases: &Arc<MemberLeases>,
    ) -> Vec<Self> {
        let view = |info| MemberView {
            info,
            skipped: Vec::new(),
            member: member.clone(),
            _leases: leases.clone(),
        };
        states.into_iter().map(view).collect()
    }

    /// The member that has the view.
    pub fn node(&self) -> NodeId {
        self.member.member.node
    }

    /// A chunk of the view; none after the last. Chunks must be read in order.
    pub async fn read(&self, number: u64) -> Result<Option<Bytes>, String> {
        let answer = self.ask_for_chunk(number, !self.skipped.is_empty()).await?;
        if answer.chunk.is_none() && answer.skipped != self.skipped {
            let group = self.info.group;
            return Err(format!("shard {group} is damaged in other places than before; try again"));
        }
        Ok(answer.chunk)
    }

    /// Whether the view can be read to its end. With `skips_damage` it may leave out damaged data from now on, and notes which.
    pub(crate) async fn check(&mut self, skips_damage: bool) -> bool {
        let mut number = 0;
        while let Ok(answer) = self.ask_for_chunk(number, skips_damage).await {
            if answer.chunk.is_none() {
                self.skipped = answer.skipped;
                self.info.description.keys = answer.keys_left.unwrap_or(self.info.description.keys);
                return true;
            }
            number += 1;
        }
        false
    }

    async fn ask_for_chunk(&self, number: u64, skips_damage: bool) -> Result<ViewAnswer, String> {
        let (group, mut tries) = (self.info.group, 1);
        let wanted = ViewOperation::Read(ChunkId { group, number, skips_damage });
        let why = loop {
            match self.member.ask(Some(wanted)).await {
                Ok(ViewAnswer { failure: Some(why), .. }) => break why,
                Ok(answer) => return Ok(answer),
                Err(why) if tries == READ_TRIES => break why,
                Err(_) => self.member.local.node.sleep(READ_PAUSE).await,
            }
            tries += 1;
        };
        let name = &self.member.member.info.name;
        let advice = match why.ends_with(NO_OTHER_COPY) {
            true => "save what is left with --salvage",
            false => "try again",
        };
        Err(format!("shard {group} cannot be read from {name}: {why}; {advice}"))
    }
}

impl Drop for MemberLeases {
    fn drop(&mut self) {
        for member in &self.members {
            // A member that does not hear this drops its views when the lease ends.
            member.local.node.spawn("backup lease", member.ask(Some(ViewOperation::Close(()))));
        }
    }
}

impl SessionMember {
    fn ask(self: &Arc<Self>, operation: Option<ViewOperation>) -> BackupStep<'static, ViewAnswer> {
        let (this, request) = (self.clone(), BackupViewRequest { operation, ..self.renewal });
        Box::pin(async move {
            let SessionMember { local, member, .. } = &*this;
            // A call would copy each chunk of this node's own views to encode it.
            if member.node == local.node.me() {
                return local.answer(request).await.map_err(text);
            }
            let reply = local.node.call_member(member, &ViewCall { request }).await;
            reply.and_then(|it| it.answer.ok_or_else(PeerError::invalid_answer)).map_err(text)
        })
    }
}

pub(crate) fn states_of(views: &[MemberView]) -> Vec<StateInfo> {
    views.iter().map(|view| view.info).collect()
}
