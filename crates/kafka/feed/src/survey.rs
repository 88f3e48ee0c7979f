//! What each node knows of all feeds, for its metrics. It asks the shards, so the lag shows while a relay is stuck.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::lock;
use quorate_duties::LocalNode;
use quorate_duties::rest::Changing;
use quorate_kafka_catalog::FeedDirectory;
use quorate_kafka_keyspace::KafkaClient;

use crate::commands::{self, FeedSnapshot};

const SURVEY_EVERY: Duration = Duration::from_secs(1);

/// The feeds as this node last found them.
#[derive(Clone, Debug, Default)]
pub struct FeedSurvey(Arc<Mutex<Vec<FeedSnapshot>>>);

impl FeedSurvey {
    /// Surveys the feeds until the node stops.
    pub fn start(node: &LocalNode) -> Self {
        let survey = FeedSurvey::default();
        node.spawn("feed survey", survey.clone().run(crate::as_root(node)));
        survey
    }

    /// See the type.
    pub fn feeds(&self) -> Vec<FeedSnapshot> {
        lock(&self.0).clone()
    }

    /// The supervisor keeps the catalog fresh.
    async fn run(self, node: KafkaClient) {
        loop {
            let catalog = node.cached_catalog();
            let feeds =
                commands::inspect(&node, catalog.directory().feeds().collect(), false).await;
            let has_none = feeds.is_empty();
            *lock(&self.0) = feeds;
            node.rest_if(has_none, SURVEY_EVERY, Changing::CLUSTER).await;
        }
    }
}
