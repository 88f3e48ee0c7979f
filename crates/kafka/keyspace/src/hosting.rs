//! Partitions and coordinators in an event loop.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_backup::BackupPart;
use quorate_core::{GroupId, SortedMap};
use quorate_hosting::{
    CallTable, Config, Durable, Found, Hosts, KeyspaceHost, KeyspaceSpec, OfflineModel, Shards,
    Step, Times,
};
use quorate_kafka_catalog::TopicKeyspace;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::evidence::Evidence;
use quorate_multiraft::{Context, NoVolumes, Timer};
use quorate_root::levels::{KAFKA_FAR_TIMESTAMPS, KAFKA_TRANSACTIONS, KAFKA_VERDICTS};

use crate::groups::transactions::{Participant, Ticket};
use crate::groups::{Command, Coordinators, GroupState, Options};
use crate::log::{FarTimestamps, Partitions, Request, Routed};
use crate::{AskCoordinator, AskPartitions, Failure, GetUnfinished, KafkaBackup, Unfinished};

/// Batches that follow each other so closely on average are a stream: see `stream_batches` in Raft's settings.
const STREAM_GAP: Duration = Duration::from_millis(4);
/// How many bytes of proposals a partition takes, in a node without a pool for requests.
const PROPOSAL_BYTES_MAX: usize = 256 << 20;

/// The topics, for a node's list.
#[derive(Debug)]
pub struct TopicSpec;

/// The coordinators of groups and transactions, for a node's list. They need [`TopicSpec`] there too.
#[derive(Debug)]
pub struct CoordinatorSpec;

/// A node's settings for topics and coordinators.
#[derive(Clone, Debug, Default)]
pub struct KafkaSettings {
    /// The settings that this node was started with. Its leaders delete nothing that these settings keep.
    pub own: BTreeMap<String, String>,
    /// The memory for the consumer groups and transactions of one coordinator that this node leads; none for no limit.
    pub coordinator_bytes_max: Option<usize>,
}

/// The partitions of an event loop.
pub struct TopicHost(pub Partitions);

/// The coordinators of an event loop.
pub struct CoordinatorHost(pub Coordinators);

impl KeyspaceSpec for TopicSpec {
    fn kind(&self) -> Kind {
        Kind::TOPIC
    }

    /// A node has thousands of partitions, so each gets fewer heartbeats and less memory than another shard.
    fn open(
        &self,
        config: &Config,
        found: &mut Found,
        _: &mut Context<'_>,
    ) -> Box<dyn KeyspaceHost> {
        let mut hosting = config.of_shards();
        let raft = &mut hosting.raft;
        raft.heartbeat_interval = raft.heartbeat_interval.max(raft.election_timeout / 5);
        raft.spare_bytes_kept = 1 << 20;
        if raft.is_thrifty_with_reads && raft.stream_batches.is_none() {
            // Producers gather their records themselves, so even a busy partition gets one entry at a time.
            raft.stream_batches = Some(raft.heartbeat_interval.div_duration_f64(STREAM_GAP) as u32);
        }
        // Producers wait in the API, below this size. After a refusal here, a later batch could overtake the refused one.
        raft.proposal_bytes_max =
            config.request_bytes_max.map_or(PROPOSAL_BYTES_MAX, |it| it.saturating_mul(2));
        let KafkaSettings { own, .. } = config.settings.get();
        Box::new(TopicHost(Partitions::new(hosting, own, found.take())))
    }

    fn register(&self, calls: &mut CallTable) {
        calls.of::<TopicHost>().on(
            |TopicHost(partitions), AskPartitions { mut request, at }, step| {
                let cx = &mut step.cx;
                if let Request::Routed(_, Routed::Settle(verdict)) = &mut request {
                    verdict.is_stored = cx.host.root().level >= KAFKA_VERDICTS.0;
                }
                cx.host.note_time(at);
                let Some(now) = cx.host.cluster_time() else {
                    return Some(Err(Failure::Unavailable));
                };
                partitions.ask(step.id, request, now, cx);
                None
            },
        );
        calls.of::<TopicHost>().await_point(|_: &AskPartitions| true);
        crate::progress::register(calls);
    }

    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        Some(&KafkaBackup)
    }
}

impl KeyspaceSpec for CoordinatorSpec {
    fn kind(&self) -> Kind {
        Kind::COORDINATORS
    }

    fn open(
        &self,
        config: &Config,
        found: &mut Found,
        _: &mut Context<'_>,
    ) -> Box<dyn KeyspaceHost> {
        let KafkaSettings { own, coordinator_bytes_max } = config.settings.get();
        let state_bytes_max = coordinator_bytes_max.unwrap_or(usize::MAX);
        let options = Options { state_bytes_max, ..Options::default() };
        let engines = found.engines.clone();
        Box::new(CoordinatorHost(Coordinators::new(config.of_shards(), options, own, engines)))
    }

    fn register(&self, calls: &mut CallTable) {
        calls.of::<CoordinatorHost>().on(|host, AskCoordinator(mut request), step| {
            let level = step.cx.host.root().level;
            // Partitions need no such check: they take nothing for a transaction without a coordinator's ticket or verdict.
            if request.command.is_of_transactions() && level < KAFKA_TRANSACTIONS.0 {
                let what = "transactions, until all members are upgraded";
                return Some(Err(Failure::Unsupported(what)));
            }
            if let Command::Settle(verdict) = &mut request.command {
                verdict.is_stored = level >= KAFKA_VERDICTS.0;
            }
            host.0.send(step.id, request, &mut step.cx);
            None
        });
        calls.of::<Hosts>().on(|hosts, GetUnfinished { with_doubts }, step| {
            let (partitions, coordinators) = both(hosts);
            let doubts = match with_doubts {
                true => with_participants(
                    partitions.doubts().into_iter().chain(coordinators.doubts()),
                    step.cx.host.directory(),
                ),
                false => Vec::new(),
            };
            let counts = coordinators.census();
            let endings = hosts.get_mut().map(|it: &mut CoordinatorHost| it.0.endings());
            Some(Unfinished { endings: endings.unwrap_or_default(), doubts, counts })
        });
    }

    fn offline(&self) -> Option<OfflineModel> {
        Some(OfflineModel::of::<GroupState>())
    }
}

impl KeyspaceHost for TopicHost {
    fn shards(&self) -> Option<&Shards> {
        Some(&self.0.shards)
    }

    fn shards_mut(&mut self) -> Option<&mut Shards> {
        Some(&mut self.0.shards)
    }

    fn advance(&mut self, step: &mut Step<'_>) {
        while let Some((id, reply)) = self.0.run(&mut step.cx) {
            step.answers.give::<AskPartitions>(id, reply);
        }
    }

    fn close(self: Box<Self>, volumes: &mut Durable) {
        volumes.put(NoVolumes, self.0.shards.into_volumes().collect());
    }

    /// Applies retention. That goes by cluster time, so it waits until this node's clock was compared with others.
    fn fire(&mut self, timer: Timer, Step { cx, .. }: &mut Step<'_>) {
        if timer == Timer::Tick
            && let Some(now) = cx.host.cluster_time()
        {
            let far = match cx.host.root().level >= KAFKA_FAR_TIMESTAMPS.0 {
                true => FarTimestamps::Ignored,
                false => FarTimestamps::Trusted,
            };
            self.0.tick(now, far, cx);
        }
    }

    fn write_times(&self) -> Times<'_> {
        Box::new(self.0.append_times())
    }

    fn examine(&self, group: GroupId, _: bool, _: &Step<'_>) -> Option<Evidence> {
        self.0.evidence(group)
    }
}

impl KeyspaceHost for CoordinatorHost {
    fn shards(&self) -> Option<&Shards> {
        Some(&self.0.shards)
    }

    fn shards_mut(&mut self) -> Option<&mut Shards> {
        Some(&mut self.0.shards)
    }

    fn advance(&mut self, step: &mut Step<'_>) {
        while let Some((id, reply)) = self.0.run(&mut step.cx) {
            step.answers.give::<AskCoordinator>(id, reply);
        }
    }

    fn close(self: Box<Self>, volumes: &mut Durable) {
        volumes.engines.extend(self.0.shards.into_volumes());
    }

    fn examine(&self, group: GroupId, _: bool, step: &Step<'_>) -> Option<Evidence> {
        self.0.evidence(group, step.cx.host.directory())
    }
}

fn both(hosts: &Hosts) -> (&Partitions, &Coordinators) {
    let (TopicHost(partitions), CoordinatorHost(coordinators)) = hosts
        .get()
        .zip(hosts.get())
        .expect("a list of keyspaces has topics and coordinators together");
    (partitions, coordinators)
}

fn with_participants(
    doubts: impl Iterator<Item = (GroupId, Ticket)>,
    directory: &Directory,
) -> Vec<(Ticket, Participant)> {
    let mut participants = SortedMap::new();
    let named = doubts.filter_map(|(group, ticket)| {
        let participant = participants.entry(group).or_insert_with(|| {
            let (keyspace, index) = directory.partition_of(group)?;
            let topic = keyspace.topic_name().unwrap_or_default().into();
            Some(Participant { serial: keyspace.serial, index, topic })
        });
        Some((ticket, participant.clone()?))
    });
    named.collect()
}
