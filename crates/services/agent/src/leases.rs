//! Carries the heartbeats of hosts from the members to root's leader. [`quorate_registry::leases`] has the rules.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::lock;
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_duties::{LocalNode, calls};
use quorate_kv::request::Revision;
use quorate_registry::leases::{Heartbeats, HostLeases, ROUND_EVERY_MS};
use quorate_registry::view::HostLease;
use quorate_root::error::Error;

use crate::agent::Agent;
use crate::leader;

const ANSWER_WITHIN: Duration = Duration::from_millis(1500);
/// This outlasts a planned change of leader, and leaves the host time to try another member.
const LEADER_WITHIN: Duration = Duration::from_secs(1);

/// The heartbeats that this member has received.
#[derive(Default)]
struct Received(Mutex<Heartbeats>);

calls! {
    /// Asks for the heartbeats that a member has received.
    GetHeartbeats = 83 {
        /// The member whose heartbeats are wanted.
        #[prost(uint64, required, tag = "83")]
        member: u64,
        /// Whether the receiver is to pass the call on to that member.
        #[prost(bool, tag = "84")]
        is_indirect: bool,
    } -> HeartbeatReport;
}

/// The report names no host, because any process may call the peer port.
#[derive(prost::Message)]
struct HeartbeatReport {
    #[prost(uint64, optional, tag = "83")]
    member: Option<u64>,
    #[prost(int64, repeated, tag = "84")]
    leases: Vec<i64>,
    #[prost(uint64, repeated, tag = "85")]
    ages_ms: Vec<u64>,
}

impl Agent {
    /// Notes a host's heartbeat.
    ///
    /// # Errors
    /// `NoLeader` if this member learns of no leader soon. It may be cut off, so the host must try another member.
    pub async fn renew(&self, lease: HostLease) -> Result<(), Error> {
        lock(&self.node().state::<Received>().0).note(lease.began, now_ms(self.node()));
        let mut leadership = self.leadership();
        let led = self.node().timeout(LEADER_WITHIN, leadership.wait_for(|it| it.leader.is_some()));
        if matches!(led.await, Some(Ok(_))) { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// Answers the leader's questions about heartbeats from now on.
    pub fn report_heartbeats(&self, services: &mut CallTable) {
        let node = LocalNode::clone(self.node());
        services.add(move |call: GetHeartbeats| answer(node.clone(), call));
    }
}

/// Ends the leases of silent hosts. Never returns.
pub(crate) async fn expire_hosts(agent: &Arc<Agent>) {
    let mut leases = HostLeases::default();
    loop {
        agent.node().next_round(Duration::from_millis(ROUND_EVERY_MS)).await;
        let has_leases = agent.read(|view| view.nodes().any(|it| view.lease_of(&it.id).is_some()));
        let began_ms = now_ms(agent.node());
        let ages = if has_leases { collect(agent).await.ok() } else { None };
        let Some(ages) = ages else {
            leases = HostLeases::default();
            continue;
        };
        let due = agent.read(|view| leases.round(view, &ages, began_ms));
        leader::execute(agent, due).await;
    }
}

/// The ages of the heartbeats at all members that answer. It fails without a majority: silence proves nothing then.
async fn collect(agent: &Agent) -> Result<Vec<(Revision, u64)>, Error> {
    let node: &LocalNode = agent.node();
    let mut others = node.members(false).await?.members;
    let voters = others.iter().filter(|it| !it.is_learner).count();
    others.retain(|it| it.node != node.me());
    let mut reports = vec![own_report(node)];
    let asked = others.iter().map(|member| ask(node.clone(), member.clone(), member.node.0));
    reports.extend(join_all(Vec::from_iter(asked)).await.into_iter().flatten());
    // A member whose link to the leader is cut still serves its hosts, so a third member asks it.
    let (reached, missed): (Vec<Member>, Vec<Member>) = others
        .into_iter()
        .partition(|member| reports.iter().any(|it| it.member == Some(member.node.0)));
    if !reached.is_empty() {
        let third = || reached[node.random() as usize % reached.len()].clone();
        let asked = missed.iter().map(|member| ask(node.clone(), third(), member.node.0));
        reports.extend(join_all(Vec::from_iter(asked)).await.into_iter().flatten());
    }
    if 2 * reports.len() <= voters {
        return Err(Error::TimedOut);
    }
    agent.sync().await?;
    Ok(reports
        .into_iter()
        .flat_map(|it| it.leases.into_iter().map(Revision).zip(it.ages_ms))
        .collect())
}

/// Asks `receiver` for the report of `member`.
async fn ask(node: LocalNode, receiver: Member, member: u64) -> Option<HeartbeatReport> {
    let call = GetHeartbeats { member, is_indirect: receiver.node.0 != member };
    node.timeout(ANSWER_WITHIN, node.call_member(&receiver, &call)).await?.ok()
}

async fn answer(node: LocalNode, call: GetHeartbeats) -> Result<HeartbeatReport, Error> {
    if !call.is_indirect {
        return Ok(own_report(&node));
    }
    let members = node.members(false).await?.members;
    let member =
        members.into_iter().find(|it| it.node.0 == call.member).ok_or(Error::MemberNotFound)?;
    ask(node, member, call.member).await.ok_or(Error::TimedOut)
}

fn own_report(node: &LocalNode) -> HeartbeatReport {
    let ages = lock(&node.state::<Received>().0).ages(now_ms(node));
    let (leases, ages_ms) = ages.into_iter().map(|(lease, age_ms)| (lease.0, age_ms)).unzip();
    HeartbeatReport { member: Some(node.me().0), leases, ages_ms }
}

fn now_ms(node: &LocalNode) -> u64 {
    node.uptime().as_millis() as u64
}
