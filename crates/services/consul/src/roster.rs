//! Finds the members that are up, and shows them as the service `consul`.
//!
//! Each member decides by its own peer connections. That needs no majority, and an unused registry still writes nothing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Uri;
use quorate_agent::{Agent, Authority};
use quorate_core::{NodeId, lock};
use quorate_duties::service::Member;
use quorate_kv::request::Revision;
use quorate_registry::nodes::MEMBERS_SERVICE;
use quorate_registry::records::{Instance, Pair};
use quorate_registry::topic::Topic;
use quorate_registry::view::Stored;
use quorate_registry::write::{Duty, KINDS_LEVEL, Write};
use quorate_root::error::Error;
use quorate_runtime::Metrics;
use tokio::task::JoinSet;
use tokio::time::timeout;

const ROUND_EVERY: Duration = Duration::from_secs(1);
/// Members compare their clocks all the time. So a connected member that sends nothing for so many rounds has stalled.
const SILENT_ROUNDS_MAX: u32 = 10;
/// The time between the calls of two learners, and the time for an answer.
const CALL_EVERY: Duration = Duration::from_secs(5);

/// One member's knowledge of the others.
pub(crate) struct Roster {
    agent: Arc<Agent>,
    traffic: Arc<Metrics>,
    /// For each member, the bytes that it has sent, and the rounds since that number has changed.
    received: Mutex<BTreeMap<NodeId, (u64, u32)>>,
    /// On a learner, whether each other learner has answered its last call.
    answered: Mutex<BTreeMap<NodeId, bool>>,
    /// Whether a blocking query has ever asked this member for the service.
    is_watched: AtomicBool,
    /// The client URLs of each member that agents may use.
    client_urls: Mutex<Vec<Vec<String>>>,
    /// Whether the cluster has reached [`KINDS_LEVEL`].
    takes_kinds: AtomicBool,
}

impl Roster {
    pub(crate) fn start(agent: Arc<Agent>, traffic: Arc<Metrics>) -> Arc<Self> {
        let roster = Arc::new(Roster {
            agent,
            traffic,
            received: Mutex::default(),
            answered: Mutex::default(),
            is_watched: AtomicBool::new(false),
            client_urls: Mutex::default(),
            takes_kinds: AtomicBool::new(false),
        });
        quorate_frontend::tasks::spawn("registry members", roster.clone().run());
        quorate_frontend::tasks::spawn("registry learners", roster.clone().call_learners());
        roster
    }

    pub(crate) fn is_up(&self, member: NodeId) -> bool {
        if let Some(has_answered) = lock(&self.answered).get(&member) {
            return *has_answered;
        }
        let has_stalled = lock(&self.received)
            .get(&member)
            .is_some_and(|(_, rounds)| *rounds >= SILENT_ROUNDS_MAX);
        member == self.agent.me()
            || (!has_stalled && self.traffic.peer(member).calls_from().is_some())
    }

    pub(crate) fn client_urls(&self) -> Vec<Vec<String>> {
        lock(&self.client_urls).clone()
    }

    pub(crate) fn takes_kinds(&self) -> bool {
        self.takes_kinds.load(Relaxed)
    }

    pub(crate) fn note_blocking_query(&self, topic: &Topic) {
        if matches!(topic, Topic::Catalog(name) | Topic::Health(name) if name == MEMBERS_SERVICE) {
            self.is_watched.store(true, Relaxed);
        }
    }

    async fn run(self: Arc<Self>) {
        let mut is_index_behind = false;
        loop {
            match self.agent.node().members(false).await {
                Ok(found) => is_index_behind |= self.update(&found.members),
                Err(Error::Stopped) => return,
                Err(_) => {}
            }
            if !self.takes_kinds()
                && let Ok(status) = self.agent.node().status().await
            {
                self.takes_kinds.store(status.level >= KINDS_LEVEL, Relaxed);
            }
            // Only a write raises an index.
            if is_index_behind && self.is_watched.load(Relaxed) {
                is_index_behind = self
                    .agent
                    .write(Write::Duty(Duty::NoteMembers), Authority::Node)
                    .await
                    .is_err();
            }
            self.agent.node().next_round(ROUND_EVERY).await;
        }
    }

    /// Two learners may have nothing to send each other, so their silence proves nothing.
    async fn call_learners(self: Arc<Self>) {
        let (node, me) = (self.agent.node(), self.agent.me());
        loop {
            let members = quorate_members::known_members(node).await;
            let is_learner = members.iter().any(|it| it.node == me && it.is_learner);
            let (mut calls, mut answered) = (JoinSet::new(), BTreeMap::<NodeId, bool>::new());
            for other in members.iter().filter(|it| is_learner && it.is_learner && it.node != me) {
                for address in node.peer_addresses(other) {
                    let (node, other) = (node.clone(), other.node);
                    calls.spawn(async move {
                        // No ticket has this number, and every version answers the call.
                        let answer = timeout(CALL_EVERY, node.confirm_ticket(&address, 0)).await;
                        (other, matches!(answer, Ok(Ok(_))))
                    });
                }
            }
            while let Some(Ok((other, has_answered))) = calls.join_next().await {
                *answered.entry(other).or_default() |= has_answered;
            }
            *lock(&self.answered) = answered;
            node.next_round(CALL_EVERY).await;
        }
    }

    /// Returns whether the service has changed.
    fn update(&self, members: &[Member]) -> bool {
        // Any other learner may be far behind.
        let serving = members.iter().filter(|it| !it.is_learner || it.info.is_data_node);
        *lock(&self.client_urls) = serving.map(|it| it.info.client_urls.clone()).collect();
        for (peer, traffic) in self.traffic.peers() {
            let (mut received, bytes) = (lock(&self.received), traffic.received.load(Relaxed));
            let known = received.entry(peer).or_default();
            *known = (bytes, if known.0 == bytes { known.1.saturating_add(1) } else { 0 });
        }
        let instances =
            Vec::from_iter(members.iter().filter(|it| self.is_up(it.node)).filter_map(instance));
        let has_changed = self.agent.read(|view| view.members() != instances.as_slice());
        if has_changed {
            self.agent.set_members(instances);
        }
        has_changed
    }
}

pub(crate) fn peer_address(member: &Member) -> Option<(String, u16)> {
    let url: Uri = member.info.peer_urls.first()?.parse().ok()?;
    Some((url.host()?.into(), url.port_u16()?))
}

/// As in Consul, the instance has the peer port. With the client port, a gateway for all services would publish the database.
fn instance(member: &Member) -> Option<Arc<Stored<Instance>>> {
    let (host, port) = peer_address(member)?;
    let record = Instance {
        service: MEMBERS_SERVICE.into(),
        address: host.trim_matches(['[', ']']).into(),
        port: port.into(),
        meta: vec![Pair { name: "member".into(), value: member.info.name.clone() }],
        passing_weight: 1,
        warning_weight: 1,
        ..Instance::default()
    };
    let id = format!("{MEMBERS_SERVICE}-{:x}", member.node.0).into();
    Some(Arc::new(Stored { id, record, created: Revision(1), modified: Revision(1) }))
}
