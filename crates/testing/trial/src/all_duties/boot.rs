//! Starts the duties of one process as the server's wiring and plug-ins do, on simulated hardware.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_access::quotas::NodeQuotas;
use quorate_access::{AuthCache, token_key};
use quorate_core::{NodeId, UnixMillis};
use quorate_duties::LocalNode;
use quorate_duties::cluster_identity::{DiskIdentity, KnownDisks};
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_engine::DiskSpace;
use quorate_feed::FeedSurvey;
use quorate_kafka_keyspace::KafkaClient;
use quorate_members::address_check::AddressWatch;
use quorate_members::behaviours::{self, Certainty};
use quorate_members::maintenance::MemberMaintenance;
use quorate_members::progress::{Machine, Sample};
use quorate_members::{
    AutoCompaction, DutySettings, Hardware, LocalMember, cluster_identity, drain, readiness,
};
use quorate_node::behaviours::{Behaviours, EARLIER};
use quorate_node::clock::Reading;
use quorate_node::error::Error;

use super::{AllDuties, ballast, skew, slow_replica};
use crate::duties::lock;
use crate::slots::EPOCH_MS;
use crate::zones;

const CORRUPT_CHECK_TIME: Duration = Duration::from_secs(3);
const HISTORY_KEPT_FOR: Duration = Duration::from_secs(4);
const READ_CATALOG_EVERY: Duration = Duration::from_secs(1);
/// Its reserve is 256 MiB.
pub(super) const DISK_BYTES: u64 = 1 << 30;
/// While faults strike, one in so many samples finds a loop busy.
const SAMPLES_PER_BUSY: u64 = 16;

/// What has become of one process. It is a [`LocalNode::state`].
#[derive(Default)]
pub(super) struct ProcessState {
    /// Whether its maintenance has found that the node is no member.
    pub(super) is_removed: AtomicBool,
    is_draining: AtomicBool,
    has_drained: AtomicBool,
}

/// The clocks, disk and addresses of one process.
struct SimulatedHardware {
    duties: AllDuties,
    node: LocalNode,
}

impl AllDuties {
    pub(super) fn boot(&self, member: &LocalMember, services: &mut CallTable) {
        let (node, hazards) = (&member.node, self.hazards);
        self.world().members.insert(node.me(), member.clone());
        lock(&self.gauges).full_disks.remove(&node.me());
        let hardware = Arc::new(SimulatedHardware { duties: self.clone(), node: node.clone() });
        let quota_bytes = match hazards.has_slow_replica {
            true => Some(slow_replica::QUOTA_BYTES),
            false => hazards.has_ballast.then_some(ballast::QUOTA_BYTES),
        };
        let settings = DutySettings {
            corrupt_check_time: (!hazards.begins_idle).then_some(CORRUPT_CHECK_TIME),
            quotas: vec![
                quorate_redis_duties::quota(quota_bytes),
                quorate_kafka_keyspace::quota(None),
            ],
            has_zone: hazards.has_zones,
            reads_by_lease: true,
            load: if hazards.has_skew { skew::SETTINGS } else { Default::default() },
        };
        member.start_all(settings, hardware.clone(), hardware.clone(), services);
        self.start_lifecycle(member, services);
        if hazards.judges_progress {
            member.serve_progress(services);
            let local = member.clone();
            node.spawn("progress", async move { local.judge_progress(&*hardware).await }.boxed());
        }

        NodeQuotas::start(node);
        token_key::replace_restored_key(node, draw_key);
        quorate_redis_duties::start(node, quota_bytes);
        let users = AuthCache::new(node.clone(), member.election_timeout);
        quorate_redis_eventual::start(node, &users, &member.vitals);
        node.spawn("Kafka catalog", self.clone().watch_feeds(node.clone()).boxed());
    }

    /// Starts the duties that decide when a server serves or ends.
    fn start_lifecycle(&self, member: &LocalMember, services: &mut CallTable) {
        let (node, me) = (&member.node, member.node.me());
        // No behaviour changes a simulated node, so a wrong guess needs no new start.
        let guess = (Behaviours::NONE, Certainty::Unknown);
        let duty = behaviours::start(node, guess, EARLIER, Arc::new(|_| Ok(())), services);
        node.spawn("behaviours", duty);

        let saved = self.world().identities.get(&me).copied().unwrap_or(DiskIdentity::Blank);
        node.state::<KnownDisks>().set_own(saved);
        let (saving, refused) = (self.clone(), self.clone());
        let save = move |own| {
            saving.world().identities.insert(me, own);
            Ok(())
        };
        let duty = cluster_identity::start(member, (saved, Arc::new(save)), services);
        let complain =
            move |why| refused.complain(format!("{me} is refused its own disk: {why:?}"));
        node.spawn("identity", duty.map(complain));

        readiness::start(member, || false);
        let maintenance = MemberMaintenance {
            local: member.clone(),
            name: me.to_string(),
            zone: if self.hazards.has_zones { zones::zone_of(me) } else { String::new() },
            client_urls: Vec::new(),
            peer_url: format!("http://{me}"),
            addresses: Vec::new(),
            auto_compaction: Some(AutoCompaction::Period(HISTORY_KEPT_FOR)),
            received: Box::new(Vec::new),
        };
        let state = node.state::<ProcessState>();
        node.spawn(
            "maintenance",
            maintenance.run().map(move |()| state.is_removed.store(true, Relaxed)),
        );
    }

    /// Has a machine's process drain, if it has yet to begin. Returns whether it has drained.
    pub(crate) fn drain(&self, machine: NodeId) -> bool {
        let Some(LocalMember { node, .. }) = self.member(machine) else { return false };
        let state = node.state::<ProcessState>();
        if !state.is_draining.swap(true, Relaxed) {
            let (local, state) = (node.clone(), state.clone());
            // A client stays, so that the duty reminds the peers until the machine stops.
            let are_clients_gone = move || {
                state.has_drained.store(true, Relaxed);
                false
            };
            node.spawn("drain", async move { drain::run(&local, are_clients_gone).await }.boxed());
        }
        state.has_drained.load(Relaxed)
    }

    /// Keeps the catalog fresh for the survey of feeds. The supervisor does that in a server, and runs in another part here.
    async fn watch_feeds(self, node: LocalNode) {
        let (survey, kafka) = (FeedSurvey::start(&node), KafkaClient::new(&node));
        loop {
            kafka.catalog(false).await.ok();
            if survey.feeds().iter().any(|feed| matches!(feed.lag, Some(Ok(_)))) {
                self.count("lags of feeds measured");
            }
            node.sleep(READ_CATALOG_EVERY).await;
        }
    }
}

impl Hardware for SimulatedHardware {
    fn read_clocks(&self) -> Reading {
        let steady = self.node.steady_time();
        let ahead_ms = self.duties.world().clocks_ahead_ms.get(&self.node.me()).copied();
        let system = (EPOCH_MS + steady.0).saturating_add_signed(ahead_ms.unwrap_or(0));
        Reading { steady, system: UnixMillis(system) }
    }

    /// The simulated process has the exact time.
    fn correct_clock(&self, _: i64) {}

    /// No run holds the time.
    fn hold_time(&self, _: Option<UnixMillis>) {}

    fn sample_busy(&self) -> bool {
        let has_faults = !self.duties.hazards.is_calm && !self.duties.world().is_healed;
        let is_busy = has_faults && self.node.random().is_multiple_of(SAMPLES_PER_BUSY);
        if is_busy {
            self.duties.count("busy loops announced");
        }
        is_busy
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        let free_bytes = self.duties.world().free_bytes.get(&self.node.me()).copied();
        Some(DiskSpace { free_bytes: free_bytes.unwrap_or(DISK_BYTES), total_bytes: DISK_BYTES })
    }

    fn note_disk_full(&self, is_full: bool) {
        let (mut gauges, me) = (lock(&self.duties.gauges), self.node.me());
        if is_full {
            gauges.full_disks.insert(me);
        } else {
            gauges.full_disks.remove(&me);
        }
    }

    fn is_first_log_full(&self) -> bool {
        false
    }
}

impl AddressWatch for SimulatedHardware {
    fn is_listening(&self) -> bool {
        true
    }

    /// So a member that is down looks as if it had moved.
    fn is_calling(&self, _: NodeId) -> bool {
        self.duties.count("peer addresses checked");
        true
    }

    fn known_addresses(&self, member: &Member) -> Vec<String> {
        self.node.peer_addresses(member)
    }

    fn on_unreachable(&self, _: &Member) {
        self.duties.count("peers found unreachable");
    }

    /// A pause of the process can outlast its call to itself.
    fn on_own_unreachable(&self, own: &Member) {
        if self.duties.hazards.is_calm {
            self.duties.complain(format!("{} does not find itself at its address", own.node));
        }
    }
}

impl Machine for SimulatedHardware {
    fn sample(&self) -> Sample {
        Sample::default()
    }

    fn note_round_trip(&self, _: NodeId, _: Duration) {
        self.duties.count("links probed");
    }
}

#[expect(clippy::unnecessary_wraps, reason = "the duty asks for this signature")]
fn draw_key(node: &LocalNode, key: &mut [u8]) -> Result<(), Error> {
    key.fill_with(|| node.random() as u8);
    Ok(())
}
