//! The commands and metrics of topics, transactions and change feeds, and Kafka's view in the console.

mod console;
mod feed_metrics;
mod feeds;
mod fetches;
mod space;
mod topic_metrics;
mod transactions;

use std::fmt;

use bytes::Bytes;
use prometheus_client::encoding::DescriptorEncoder;
use quorate_admin::command::{Command, CommandCall, Executing};
use quorate_admin::endpoints::Endpoints;
use quorate_admin::keyspace::{
    BackupPart, Collecting, KeyspaceAdmin, MetricsSection, PrivateNames,
};
use quorate_admin::wire;
use quorate_duties::BoxFuture;
use quorate_feed::FeedSurvey;
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_catalog::{FeedDirectory, TOPIC_PREFIX};
use quorate_kafka_keyspace::{KafkaBackup, KafkaClient};
use quorate_kv::request::Level;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::health::ShardHealth;
use quorate_root::error::Error;
use quorate_root::members::Member;
use serde_json::Value;

use crate::plugin::ListenerConfig;
pub use console::KafkaView;
pub(crate) use fetches::FetchMetrics;
pub use transactions::TransactionMetrics;

/// The administration of topics and change feeds.
#[derive(Debug)]
pub struct KafkaAdmin {
    /// The feeds as this node last found them.
    pub feeds: FeedSurvey,
    /// `--kafka-metrics-names`
    pub metrics_names: Option<usize>,
    /// This node's listeners; none if it does not serve the API.
    pub(crate) listeners: Vec<ListenerConfig>,
}

impl KeyspaceAdmin for KafkaAdmin {
    fn kind_name(&self, kind: Kind) -> Option<&'static str> {
        match kind {
            Kind::TOPIC => Some("topic"),
            Kind::COORDINATORS => Some("coordinators"),
            _ => None,
        }
    }

    fn fed_redis_prefix(&self, directory: &Directory, topic: &str) -> Option<Bytes> {
        directory.fed_redis_prefix(topic)
    }

    fn ports(&self, endpoints: &Endpoints, api: &str, member: &Member) -> Vec<wire::ApiPort> {
        let catalog = KafkaClient::new(&endpoints.node).cached_catalog();
        let broker = catalog.broker_of(member.node);
        let port_of = |it: &ListenerConfig| {
            // A starting node has its ports before it is registered.
            let (host, port) = match member.node == endpoints.member {
                true => (it.advertised.host.as_str(), i32::from(it.advertised.port)),
                false => it.rules.address_of(broker?)?,
            };
            Some(wire::ApiPort {
                broker: broker.map_or(0, |broker| broker.id),
                host: host.into(),
                port: port.unsigned_abs(),
                has_tls: it.listen.first()?.is_tls,
                ..wire::ApiPort::default()
            })
        };
        self.listeners.iter().filter(|_| api == "kafka").filter_map(port_of).collect()
    }

    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        Some(&KafkaBackup)
    }

    fn execute<'a>(&self, call: &'a CommandCall<'_>) -> Option<Executing<'a>> {
        Some(match call.command {
            Command::FeedCreate | Command::FeedRestart => call.run(|it| feeds::create(call, it)),
            Command::FeedList => call.run(|it| feeds::list(call.node, it)),
            Command::FeedDelete => call.run(|it| feeds::delete(call.node, it)),
            _ => return None,
        })
    }

    fn shard_metrics<'a>(&self, endpoints: &'a Endpoints, _: Level) -> Option<Collecting<'a>> {
        Some(Box::pin(topic_metrics::collect(&endpoints.node, self.metrics_names)))
    }

    fn encode_metrics(
        &self,
        _: &Endpoints,
        section: MetricsSection,
        encoder: &mut DescriptorEncoder,
    ) -> fmt::Result {
        match section {
            MetricsSection::Apis => feed_metrics::encode(&self.feeds.feeds(), encoder),
            MetricsSection::Readiness => Ok(()),
        }
    }

    fn check_space<'a>(
        &self,
        endpoints: &'a Endpoints,
        node: &'a NodeClient,
        findings: &'a mut Vec<wire::Finding>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(space::check(endpoints, node, findings))
    }

    fn private_names(&self) -> Option<PrivateNames> {
        Some(PrivateNames { prefix: TOPIC_PREFIX, placeholder: "a topic" })
    }

    fn describe_health(&self, shard: &ShardHealth, message: &mut wire::ShardHealth) {
        message.without_kafka.clone_from(&shard.without_api);
    }

    fn report_health(&self, shard: &ShardHealth, report: &mut Value) {
        report["without_kafka"] = shard.without_api.iter().map(u64::to_string).collect();
    }
}
