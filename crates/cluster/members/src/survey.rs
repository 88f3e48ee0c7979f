//! Finds out the [health of all shards](quorate_multiraft::health), and keeps it in the node's [health state](crate::vitals).
//!
//! Root's leader asks every member for its replicas, and the other nodes fetch its result. So the traffic grows only with the
//! number of members. A node that cannot reach a leader asks all members itself. A cluster without shards has no such traffic.
//!
//! A survey reads all replicas. So a cluster with thousands of shards is surveyed less often while it is *calm*: all shards
//! are healthy, and the members, their alarms, their availability and root's leader have not changed lately.
//!
//! The same answers say which members serve the Redis API, so that no cluster client is sent to a closed port. They also have
//! the work of each replica and the size of each disk, for the [balancer](crate::load).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, ok};
use quorate_core::{NodeId, SortedSet};
use quorate_duties::event_loops::{ClusterView, GetReplicas};
use quorate_duties::peers::{PeerCall, PeerError};
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_duties::{BoxFuture, calls};
use quorate_kv::auth::AuthQuery;
use quorate_multiraft::health::{Assessor, Health, LoopReport, NodeReport, ReplicaReport};
use quorate_multiraft::load::{LoadMeter, LoadSettings, Survey};
use quorate_raft::Membership;
use quorate_root::error::Error;
use tokio::sync::{mpsc, oneshot};
use tracing::{info, warn};

use crate::vitals::{ReplicaSurvey, Reports};
use crate::{LocalMember, load};

const PAUSE: Duration = Duration::from_secs(1);
/// The pause while a shard is unavailable. Some requests skip such a shard, so its return must be noticed soon.
const PAUSE_IN_OUTAGE: Duration = Duration::from_millis(250);
/// The surveys of all nodes begin on the same beat. A node fetches the result so much later, or it would get the one before.
const FETCH_DELAY: Duration = Duration::from_millis(100);
/// The pause is at least this for each shard, and the second value in a calm cluster.
const PAUSE_PER_SHARD: Duration = Duration::from_micros(50);
const CALM_PAUSE_PER_SHARD: Duration = Duration::from_micros(500);
/// After so many surveys without trouble or news, the cluster is calm.
const CALM_AFTER_SURVEYS: u32 = 10;
/// The least time that a member gets for its answer, however short the election timeout is.
const ANSWER_TIME_MIN: Duration = Duration::from_secs(1);
/// How many shards a log line names.
const SHARDS_NAMED_MAX: usize = 16;

/// What a node knows of the members without asking them.
#[derive(Default, PartialEq)]
struct MemberNews {
    members: Arc<Membership>,
    unavailable: SortedSet<NodeId>,
    leader: Option<NodeId>,
}

/// What all members have answered.
#[derive(Default)]
struct Answers {
    reports: Reports,
    without_redis: SortedSet<NodeId>,
    disks: Vec<(NodeId, u64)>,
}

/// What a node remembers between the surveys in which it asks the members itself.
struct Surveyor {
    assessor: Assessor,
    meter: LoadMeter,
}

calls! {
    /// Asks for the state of a peer's replicas.
    ReportReplicas = 9 {
        /// Has an earlier version answer with its clock. It would otherwise list the members, which needs a leader.
        #[prost(bool, tag = "7")]
        clock: bool,
    } -> ReplicasReply;
    /// Asks for the result of a peer's last survey.
    FetchSurvey = 10 {
        /// As in [`ReportReplicas`].
        #[prost(bool, tag = "7")]
        clock: bool,
    } -> SurveyReply;
}

#[derive(prost::Message)]
struct ReplicasReply {
    #[prost(message, optional, tag = "9")]
    replicas: Option<WireReplicas>,
}

#[derive(prost::Message)]
struct WireReplicas {
    /// The node that answers.
    #[prost(fixed64, tag = "1")]
    node: u64,
    #[prost(message, repeated, tag = "2")]
    replicas: Vec<ReplicaReport>,
    #[prost(bool, tag = "3")]
    serves_redis: bool,
    /// Whether some of its event loops have not started.
    #[prost(bool, tag = "4")]
    is_partial: bool,
    /// The revision of its users and roles; 0 if it is not known.
    #[prost(uint64, tag = "5")]
    auth_revision: u64,
    /// The size of its disk; 0 if it is not known.
    #[prost(uint64, tag = "16")]
    disk_bytes: u64,
}

#[derive(prost::Message)]
struct SurveyReply {
    #[prost(message, optional, tag = "10")]
    survey: Option<WireSurvey>,
}

#[derive(prost::Message)]
struct WireSurvey {
    /// None if the node has no result of its own.
    #[prost(message, optional, tag = "1")]
    health: Option<Health>,
    #[prost(fixed64, repeated, tag = "2")]
    without_redis: Vec<u64>,
}

impl LocalMember {
    /// Begins the surveys. They end when the node stops.
    pub fn start_survey(&self, load: LoadSettings, services: &mut CallTable) {
        let local = self.clone();
        services.add(move |_: FetchSurvey| ok(SurveyReply { survey: Some(local.last_survey()) }));
        let local = self.clone();
        services.add(move |_: ReportReplicas| {
            let local = local.clone();
            async move { Ok(ReplicasReply { replicas: Some(local.own_replicas().await?) }) }
        });
        self.vitals.survey.send_modify(|survey| survey.is_pending = true);
        let (requests, requested) = mpsc::channel(1);
        self.vitals.surveyor.send_replace(Some(requests));
        self.node.spawn("survey requests", self.clone().serve_requests(requested));
        let surveyor = self.clone();
        self.node.spawn("survey", async move {
            if surveyor.run_surveys(load).await.is_err() {
                surveyor.vitals.survey.send_modify(|survey| survey.is_pending = false);
            }
            surveyor.vitals.surveyor.send_replace(None);
        });
    }

    /// The replicas in all event loops of this node.
    async fn own_replicas(&self) -> Result<WireReplicas, Error> {
        let LoopReport { mut replicas, needs_loops, .. } = self.node.call(GetReplicas).await?;
        let is_partial = needs_loops && self.node.loop_count() == 1;
        for other in self.node.loops().skip(1) {
            replicas.extend(self.node.call_loop(other, GetReplicas).await?.replicas);
        }
        let auth_revision = self.auth_revision(true).await.unwrap_or(0);
        let (node, serves_redis) = (self.node.me().0, self.serves_redis);
        let disk_bytes = self.vitals.disk.borrow().size_bytes;
        Ok(WireReplicas { node, replicas, serves_redis, is_partial, auth_revision, disk_bytes })
    }

    /// The name of a member that knows a change of the users which this node lacks and cannot get. It may have revoked a login
    /// that this node accepts, or have set a password that this node does not ask for.
    pub async fn member_with_newer_users(&self) -> Result<Option<String>, Error> {
        let own = self.auth_revision(true).await?;
        let members = self.node.members(false).await?.members;
        let mut answers = self.ask_each(members.clone()).await.into_iter();
        let newer = answers.find(|(_, it)| it.as_ref().is_ok_and(|it| it.auth_revision > own));
        let Some((node, _)) = newer else { return Ok(None) };
        if self.node.status().await?.leader.is_some() && self.auth_revision(false).await.is_ok() {
            return Ok(None);
        }
        Ok(members.into_iter().find(|it| it.node == node).map(|it| it.info.name))
    }

    /// The revision of the users and roles.
    async fn auth_revision(&self, serializable: bool) -> Result<u64, Error> {
        // This query needs no user.
        Ok(self.node.ask(AuthQuery::TokenKey, serializable).await?.1.auth_revision)
    }

    /// The result of the last survey, for another node. A new leader passes on none of its predecessor's, which would not show
    /// that the predecessor has died.
    fn last_survey(&self) -> WireSurvey {
        let ReplicaSurvey { is_own, health, without_redis, .. } =
            self.vitals.survey.borrow().clone();
        let without_redis = without_redis.iter().map(|node| node.0).collect();
        WireSurvey { health: is_own.then_some(health), without_redis }
    }

    async fn run_surveys(&self, load: LoadSettings) -> Result<(), Error> {
        let (mut surveyor, mut news, mut quiet_surveys) = (None, MemberNews::default(), 0_u32);
        loop {
            let cluster = self.node.cluster(false).await?;
            let directory = &cluster.directory;
            let members = match self.node.members(false).await {
                Ok(members) => members.members,
                Err(Error::Stopped) => return Err(Error::Stopped),
                Err(_) => Vec::new(),
            };
            let previous = self.vitals.survey.borrow().clone();
            let survey = if directory.keyspaces().next().is_none() || members.is_empty() {
                ReplicaSurvey::default()
            } else if let Some(survey) = self.fetch_from_leader(&members).await {
                surveyor = None;
                survey
            } else {
                let answers = self.ask_all(members, &previous).await;
                let surveyor = surveyor.get_or_insert_with(|| Surveyor {
                    // A lost leader is noticed within two election timeouts, and the election follows.
                    assessor: Assessor::new(3 * self.election_timeout),
                    meter: load::new_meter(&self.node, load),
                });
                self.assess(surveyor, &cluster, answers, &previous.health)
            };
            let pause =
                if survey.health.unavailable().is_empty() { PAUSE } else { PAUSE_IN_OUTAGE };
            for check in &*self.removal_checks {
                check.note_health(&self.node, directory, &survey.health);
            }
            quiet_surveys = if survey.troubled.keyspaces.is_empty() {
                quiet_surveys.saturating_add(1)
            } else {
                0
            };
            if survey != previous {
                log_change(&previous.health, &survey.health);
                self.vitals.survey.send_replace(survey);
            }
            let shards = directory.shard_count() as u32;
            let calm_until = self.node.uptime() + CALM_PAUSE_PER_SHARD * shards;
            self.node.next_round(pause.max(PAUSE_PER_SHARD * shards)).await;
            if pause == PAUSE && surveyor.is_none() && shards > 0 {
                self.node.next_round(FETCH_DELAY).await;
            }
            while self.node.uptime() < calm_until {
                let newest = self.member_news().await?;
                if newest != news {
                    (news, quiet_surveys) = (newest, 0);
                }
                if quiet_surveys < CALM_AFTER_SURVEYS {
                    break;
                }
                self.node.next_round(PAUSE).await;
            }
        }
    }

    fn assess(
        &self,
        Surveyor { assessor, meter }: &mut Surveyor,
        cluster: &ClusterView,
        Answers { reports, without_redis, disks }: Answers,
        previous: &Health,
    ) -> ReplicaSurvey {
        let (directory, now) = (&*cluster.directory, self.node.uptime());
        let mut health = assessor.assess((directory, &cluster.members), &reports, previous, now);
        for check in &*self.removal_checks {
            health.keyspaces.extend(check.assess_unsharded(directory, &reports));
        }
        let able_members = &|| load::able_members(&self.vitals, cluster);
        let survey = Survey { nodes: &reports, disks: &disks, able_members };
        if let Some(change) = meter.observe(directory, &survey, now) {
            load::record(&self.node, cluster, change);
        }
        health.hot = meter.hot_shards().to_vec();
        let troubled = health.troubled();
        ReplicaSurvey { is_pending: false, is_own: true, troubled, health, without_redis }
    }

    async fn member_news(&self) -> Result<MemberNews, Error> {
        let ClusterView { directory, members, .. } = self.node.cluster(false).await?;
        let mut unavailable = members.nodes();
        unavailable.retain(|node| directory.is_unavailable(*node));
        Ok(MemberNews { members, unavailable, leader: self.node.status().await?.leader })
    }

    /// Answers `Vitals::ask_members`. A replica that such an answer lacks counts as lost, so a partial one is none.
    async fn serve_requests(self, mut requested: mpsc::Receiver<oneshot::Sender<Reports>>) {
        while let Some(request) = requested.recv().await {
            let Ok(members) = self.node.members(false).await else { continue };
            let report = |(node, answer): (NodeId, Result<WireReplicas, NodeReport>)| match answer {
                Ok(answer) if answer.is_partial => (node, NodeReport::Late),
                Ok(answer) => (node, NodeReport::Replicas(answer.replicas)),
                Err(report) => (node, report),
            };
            let answers = self.ask_each(members.members).await;
            // The client may have gone.
            let _ = request.send(answers.into_iter().map(report).collect());
        }
    }

    async fn fetch_from_leader(&self, members: &[Member]) -> Option<ReplicaSurvey> {
        let leader =
            self.node.status().await.ok()?.leader.filter(|leader| *leader != self.node.me())?;
        let leader = members.iter().find(|member| member.node == leader)?;
        let asked = self.ask(leader, FetchSurvey { clock: true });
        let answer = self.node.timeout(self.answer_time(), asked).await;
        let WireSurvey { health, without_redis } = answer?.ok()?.survey?;
        let without_redis = without_redis.into_iter().map(NodeId).collect();
        let health = health?;
        Some(ReplicaSurvey {
            is_pending: false,
            is_own: false,
            troubled: health.troubled(),
            health,
            without_redis,
        })
    }

    async fn ask_each(
        &self,
        members: Vec<Member>,
    ) -> Vec<(NodeId, Result<WireReplicas, NodeReport>)> {
        let ask = |member: Member| async move {
            let answer = self.node.timeout(self.answer_time(), self.ask_member(&member)).await;
            (member.node, answer.unwrap_or(Err(NodeReport::Late)))
        };
        join_all(Vec::from_iter(members.into_iter().map(ask))).await
    }

    async fn ask_all(&self, members: Vec<Member>, previous: &ReplicaSurvey) -> Answers {
        let mut all = Answers::default();
        for (node, answer) in self.ask_each(members).await {
            let serves_redis = match &answer {
                Ok(answer) => answer.serves_redis,
                // A busy member keeps its clients.
                Err(NodeReport::Late) => !previous.without_redis.contains(&node),
                Err(report) => *report == NodeReport::EarlierVersion,
            };
            all.without_redis.extend((!serves_redis).then_some(node));
            all.disks.extend(answer.iter().map(|it| (node, it.disk_bytes)));
            all.reports
                .insert(node, answer.map_or_else(|it| it, |it| NodeReport::Replicas(it.replicas)));
        }
        all
    }

    /// Whether a member answers now.
    pub(crate) fn is_running<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            matches!(self.ask_member(member).await, Ok(_) | Err(NodeReport::EarlierVersion))
        })
    }

    /// The error says why the member has given no replicas.
    async fn ask_member(&self, member: &Member) -> Result<WireReplicas, NodeReport> {
        match self.ask(member, ReportReplicas { clock: true }).await?.replicas {
            Some(answer) if answer.node == member.node.0 => Ok(answer),
            // Another member has its address now.
            Some(_) => Err(NodeReport::Down),
            None => Err(NodeReport::EarlierVersion),
        }
    }

    async fn ask<C: PeerCall>(&self, member: &Member, call: C) -> Result<C::Reply, NodeReport> {
        let is_up = |it: &PeerError| matches!(it, PeerError::Unanswered(_) | PeerError::Refused(_));
        let reply =
            self.node.call_until(member, &call, |it| it.as_ref().err().is_none_or(is_up)).await;
        reply.map_err(|error| if is_up(&error) { NodeReport::Late } else { NodeReport::Down })
    }

    fn answer_time(&self) -> Duration {
        self.election_timeout.max(ANSWER_TIME_MIN)
    }
}

fn log_change(before: &Health, now: &Health) {
    let (before, now) = (before.unavailable(), now.unavailable());
    let new: Vec<u32> = now.difference(&before).take(SHARDS_NAMED_MAX).map(|it| it.0).collect();
    if !new.is_empty() {
        warn!(
            ?new,
            count = now.len(),
            "shards are unavailable; quorate status names the members that they need"
        );
    } else if now.is_empty() && !before.is_empty() {
        info!("all shards are available again");
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::calls::{ClockReply, ReadClock};

    #[test]
    fn the_calls_of_a_survey_keep_their_bytes_and_outrank_the_clock() {
        assert_eq!(ReportReplicas { clock: true }.to_question(), b"\x38\x01\x48\x01");
        assert_eq!(FetchSurvey { clock: true }.to_question(), b"\x38\x01\x50\x01");
        let mut services = CallTable::default();
        services.add(|_: ReadClock| ok(ClockReply::default()));
        services.add(|_: FetchSurvey| ok(SurveyReply { survey: Some(WireSurvey::default()) }));
        let ask = |question: &'static [u8]| {
            services.answer(5, question.into()).unwrap().now_or_never().unwrap().to_vec()
        };
        assert_eq!(ask(b"\x08\x05\x38\x01"), b"\x08\x05");
        assert_eq!(ask(b"\x08\x05\x38\x01\x50\x01"), b"\x52\0\x08\x05");
    }
}
