//! The metrics that each scrape reads from the counters and the node's status, and their names.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_duties::service::{Role, Status};
use quorate_frontend::process_stats::ProcessStats;
use quorate_root::levels::LEVEL;
use quorate_runtime::metrics::PeerBytes;

use super::encode::{Histogram, counter, gauge};
use super::process;
use crate::endpoints::Endpoints;
use crate::keyspace::MetricsSection;

/// The name, help text and value of a metric without labels.
type Sample<T> = (&'static str, &'static str, T);

/// The sources of one scrape.
#[derive(Debug)]
pub(super) struct Scrape {
    pub(super) endpoints: Endpoints,
    pub(super) status: Status,
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Scrape { endpoints, status } = self;
        let gauges = [replica_gauges(status), store_gauges(status), client_gauges(endpoints)];
        for (name, help, value) in gauges.concat() {
            gauge(&mut encoder, name, help, value)?;
        }
        for (name, help, value) in totals(endpoints, status) {
            counter(&mut encoder, name, help, value)?;
        }
        self.encode_disk(&mut encoder)?;
        self.encode_names(&mut encoder)?;
        self.encode_version(&mut encoder)?;
        self.encode_peers(&mut encoder)?;
        for api in &endpoints.api_metrics {
            api.encode(&mut encoder)?;
        }
        for keyspace in &endpoints.keyspaces {
            keyspace.encode_metrics(endpoints, MetricsSection::Apis, &mut encoder)?;
        }
        process::encode(&ProcessStats::read(), &mut encoder)
    }
}

impl Scrape {
    fn encode_disk(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let histograms = [
            (
                "etcd_disk_wal_fsync_duration_seconds",
                "How long each sync of the log took",
                &self.endpoints.runtime.syncs,
            ),
            (
                "etcd_disk_backend_commit_duration_seconds",
                "How long it took each time to make the store's data durable, for which no request waits",
                &self.endpoints.runtime.flushes,
            ),
        ];
        for (name, help, durations) in histograms {
            let family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
            Histogram::of(durations).encode(family)?;
        }
        Ok(())
    }

    /// The metrics whose information is in a label. Their value is 1.
    fn encode_names(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let (version, release) = (self.endpoints.etcd_version, self.endpoints.etcd_release());
        let member = format!("{:x}", self.endpoints.member.0);
        let names = [
            (
                "etcd_server_version",
                "The version of etcd whose behaviour this server has",
                ("server_version", version),
            ),
            (
                "etcd_cluster_version",
                "The release of etcd whose behaviour the cluster has",
                ("cluster_version", release),
            ),
            ("etcd_server_id", "The member, in hexadecimal", ("server_id", &member)),
        ];
        for (name, help, label) in names {
            let metric = ConstGauge::new(1_i64);
            let mut family = encoder.encode_descriptor(name, help, None, metric.metric_type())?;
            metric.encode(family.encode_family(&[label])?)?;
        }
        Ok(())
    }

    fn encode_version(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let own = self.endpoints.vitals.version;
        let lab = if own.has_lab { "true" } else { "false" };
        let labels = [("version", own.number), ("commit", own.commit), ("lab", lab)];
        let help = "The version and commit of this binary, and whether it has the lab";
        let mut family =
            encoder.encode_descriptor("quorate_build_info", help, None, MetricType::Gauge)?;
        ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)
    }

    fn encode_peers(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let peers = self.endpoints.runtime.peers();
        let sent: fn(&PeerBytes) -> &AtomicU64 = |bytes| &bytes.sent;
        let families = [
            ("etcd_network_peer_sent_bytes", "Bytes sent to each peer", "To", sent),
            (
                "etcd_network_peer_received_bytes",
                "Bytes received from each peer",
                "From",
                |bytes: &PeerBytes| &bytes.received,
            ),
            (
                "etcd_network_peer_sent_failures",
                "Messages that were not sent to each peer, because it was not connected or too slow",
                "To",
                |bytes: &PeerBytes| &bytes.messages_dropped,
            ),
        ];
        for (name, help, label, counter) in families {
            let kind = ConstCounter::new(0_u64).metric_type();
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (peer, bytes) in &peers {
                let labels = [(label, format!("{:x}", peer.0))];
                let metric = ConstCounter::new(counter(bytes).load(Relaxed));
                metric.encode(family.encode_family(&labels)?)?;
            }
        }
        let name = "etcd_network_peer_round_trip_time_seconds";
        let help = "The round-trip time to each peer";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (peer, bytes) in &peers {
            let labels = [("To", format!("{:x}", peer.0))];
            Histogram::of(&bytes.round_trips).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// The counters. The encoder appends `_total` to their names.
fn totals(endpoints: &Endpoints, status: &Status) -> Vec<Sample<u64>> {
    let Endpoints { counters, runtime, .. } = endpoints;
    let (watched, stats) = (endpoints.watch_server.watched(), status.stats);
    vec![
        (
            "etcd_server_leader_changes_seen",
            "How often the leader has changed",
            status.leader_changes,
        ),
        (
            "etcd_server_proposals_failed",
            "Commands that found no leader, timed out or were cut off by a stop",
            counters.proposals_failed.load(Relaxed),
        ),
        (
            "etcd_server_read_indexes_failed",
            "Linearizable reads that found no leader, or timed out",
            runtime.reads_failed.load(Relaxed),
        ),
        (
            "etcd_server_slow_read_indexes",
            "Linearizable reads that timed out",
            runtime.reads_timed_out.load(Relaxed),
        ),
        ("etcd_debugging_lease_granted", "Leases that were granted", stats.leases_granted),
        (
            "etcd_debugging_lease_revoked",
            "Leases that were revoked or came to their end",
            stats.leases_revoked,
        ),
        ("etcd_debugging_lease_renewed", "Leases that were renewed", stats.leases_renewed),
        ("etcd_mvcc_put", "Puts applied here; with shards, asked here", stats.puts),
        ("etcd_mvcc_delete", "Deletions, counted as puts are", stats.deletes),
        ("etcd_mvcc_range", "Ranges that this node has read", stats.ranges),
        ("etcd_mvcc_txn", "Requests that were more than one put, deletion or read", stats.txns),
        (
            "etcd_debugging_mvcc_events",
            "Events sent to this node's watches",
            watched.events.load(Relaxed),
        ),
        (
            "quorate_disk_syncs_put_off",
            "Syncs of the log that waited for room on the disk",
            runtime.syncs_put_off.load(Relaxed),
        ),
        ("quorate_loop_turns", "Turns of the event loop", runtime.turns.load(Relaxed)),
        (
            "quorate_peer_strangers",
            "Connections on the peer port that were closed because no peer was at the other end",
            runtime.strangers.load(Relaxed),
        ),
        (
            "quorate_peer_disconnects",
            "Connections to peers that were lost",
            runtime.disconnects.load(Relaxed),
        ),
        (
            "quorate_peer_messages_sent",
            "Messages sent to peers",
            runtime.messages_sent.load(Relaxed),
        ),
        (
            "quorate_peer_messages_dropped",
            "Messages that were not sent because the peer was not connected, or too slow",
            runtime.messages_dropped.load(Relaxed),
        ),
        ("quorate_peer_sent_bytes", "Bytes sent to peers", runtime.bytes_sent.load(Relaxed)),
        (
            "quorate_peer_messages_unread",
            "Messages of peers of kinds that only another version knows",
            status.messages_unread,
        ),
        (
            "quorate_peer_messages_nonsense",
            "Peer messages that were invalid, or came for shards that are not here",
            status.messages_nonsense,
        ),
    ]
}

/// The gauges of root's replica. The log indexes are gauges in etcd too, despite their names.
fn replica_gauges(status: &Status) -> Vec<Sample<i64>> {
    vec![
        (
            "etcd_server_has_leader",
            "Whether the node knows of a leader",
            i64::from(status.leader.is_some()),
        ),
        ("etcd_server_is_leader", "Whether the node leads", i64::from(status.role == Role::Leader)),
        ("etcd_server_is_learner", "Whether the node has no vote", i64::from(status.is_learner)),
        (
            "quorate_member_is_data_node",
            "Whether the node is a data node",
            i64::from(status.is_data_node),
        ),
        (
            "quorate_member_is_counted",
            "Whether the node's vote and copies count: 0 for a learner, or after a loss of durable state",
            i64::from(status.is_counted),
        ),
        (
            "quorate_member_has_lost_memory",
            "Whether the node has ever lost its durable state, and runs as a new incarnation",
            i64::from(status.incarnation != 0),
        ),
        (
            "quorate_etcd_ledger_commits",
            "Recent commits to etcd shards that the node's replica of root still keeps",
            saturate(status.ledger_commits as u64),
        ),
        (
            "quorate_raft_log_base",
            "The log index behind which the node's log begins",
            saturate(status.log_base),
        ),
        (
            "etcd_server_proposals_committed_total",
            "The newest log index known to be committed",
            saturate(status.commit_index),
        ),
        (
            "etcd_server_proposals_applied_total",
            "The newest log index whose effect is in the store",
            saturate(status.applied_index),
        ),
        ("quorate_feature_level", "The cluster's feature level", status.level.0.into()),
        (
            "quorate_feature_level_known",
            "The highest feature level that this version knows",
            LEVEL.0.into(),
        ),
        (
            "quorate_upgrade_held",
            "Whether this node holds the feature level until the upgrade is finalized",
            i64::from(status.holds_level),
        ),
        (
            "quorate_time_held",
            "Whether the restored cluster holds time, so that nothing expires",
            i64::from(quorate_frontend::clock::held().is_some()),
        ),
        ("quorate_raft_term", "The term of the node's replica", saturate(status.term)),
    ]
}

/// The gauges of the etcd store.
fn store_gauges(status: &Status) -> Vec<Sample<i64>> {
    // Without a quota the metric is absent: a share of 0 would be infinite, and an alert would fire.
    let quota = status.quota_bytes.map(|quota| {
        ("etcd_server_quota_backend_bytes", "What the store may occupy", saturate(quota))
    });
    let gauges = [
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "What the store occupies: what the quota limits",
            saturate(status.occupied_bytes),
        ),
        (
            "etcd_debugging_mvcc_db_total_size_in_bytes",
            "What the store occupies, under the name that older dashboards have",
            saturate(status.occupied_bytes),
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Keys and values in the store, old versions included, or what it occupies if that is less",
            saturate(status.bytes.min(status.occupied_bytes)),
        ),
        ("etcd_debugging_mvcc_keys_total", "Keys in the store", saturate(status.keys as u64)),
        ("etcd_debugging_mvcc_current_revision", "The revision of the store", status.revision.0),
        (
            "etcd_debugging_mvcc_compact_revision",
            "The oldest revision that can still be read",
            status.compact_revision.0,
        ),
    ];
    gauges.into_iter().chain(quota).collect()
}

/// The gauges of clients. Health checks are among them because etcd names those counters without `_total`.
fn client_gauges(endpoints: &Endpoints) -> Vec<Sample<i64>> {
    let (counters, watched) = (&endpoints.counters, endpoints.watch_server.watched());
    vec![
        (
            "etcd_server_proposals_pending",
            "Commands under way",
            counters.proposals_pending.load(Relaxed),
        ),
        ("etcd_debugging_mvcc_watcher_total", "Watches", saturate(watched.watches.load(Relaxed))),
        (
            "etcd_debugging_mvcc_slow_watcher_total",
            "Watches that are behind the store's revision",
            saturate(watched.behind.load(Relaxed)),
        ),
        (
            "etcd_debugging_mvcc_watch_stream_total",
            "Streams of watches",
            saturate(watched.streams.load(Relaxed)),
        ),
        (
            "etcd_server_health_success",
            "Health checks that passed",
            saturate(counters.health_checks_passed.load(Relaxed)),
        ),
        (
            "etcd_server_health_failures",
            "Health checks that failed",
            saturate(counters.health_checks_failed.load(Relaxed)),
        ),
        (
            "quorate_client_connections",
            "Open connections on the ports of the etcd API",
            endpoints.port.connections(),
        ),
    ]
}

fn saturate(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
