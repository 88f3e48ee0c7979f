//! The metrics of the other members, and of their connections to this node.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_core::NodeId;
use quorate_runtime::Metrics;

#[derive(Debug)]
pub(super) struct PeerMetrics {
    pub(super) me: NodeId,
    /// All members, as far as this node knows.
    pub(super) members: Vec<NodeId>,
    pub(super) runtime: Arc<Metrics>,
}

impl Collector for PeerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let labels = |peer: &NodeId| {
            [("Local", format!("{:x}", self.me.0)), ("Remote", format!("{:x}", peer.0))]
        };
        let (name, help) = ("etcd_network_known_peers", "The members, this node among them");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for member in &self.members {
            ConstGauge::new(1_i64).encode(family.encode_family(&labels(member))?)?;
        }

        let mut peers = self.runtime.peers();
        peers.retain(|(peer, _)| self.members.contains(peer));
        let (name, help) =
            ("etcd_network_active_peers", "Whether each peer is connected to this node");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (peer, traffic) in &peers {
            let is_active = ConstGauge::new(i64::from(traffic.calls_from().is_some()));
            is_active.encode(family.encode_family(&labels(peer))?)?;
        }

        let (name, help) = (
            "quorate_peer_detours",
            "The peers that this node reaches through a third member, because the link to them is down",
        );
        let detours = ConstGauge::new(self.runtime.detours.load(Relaxed) as i64);
        detours.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;

        let (name, help) =
            ("etcd_network_disconnected_peers", "How often each peer has disconnected");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (peer, traffic) in &peers {
            let count = ConstCounter::new(traffic.disconnects.load(Relaxed));
            count.encode(family.encode_family(&labels(peer))?)?;
        }
        Ok(())
    }
}
