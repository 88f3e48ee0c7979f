//! Reads for the console. They run the handlers of Kafka's requests in a session of the user, so the same ACLs apply.

mod details;
mod records;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_access::users::VerifiedLogin;
use quorate_core::NodeId;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::origin::CredentialLabel;
use quorate_kafka_wire::messages::{
    ListGroupsRequest, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
    OffsetFetchRequest, OffsetFetchRequestGroup,
};
use quorate_kafka_wire::{ErrorCode, RequestHeader};

use crate::context::{Context, Session};
use crate::errors::Close;
use crate::listener::ListenerRules;
use crate::offsets::{EARLIEST, LATEST};
use crate::service::Service;
use crate::{groups, metadata, offsets};

/// The version in which the handlers are asked. OffsetFetch takes several groups from this one on.
const VERSION: i16 = 8;

/// The session of one call of the console.
pub struct Browser(Context);

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum BrowseError {
    /// The user may not use the API.
    #[error("the Kafka API needs a user who has logged in with a password")]
    NoLogin,
    /// The user lacks an ACL, or the Redis password for a feed's topic.
    #[error("permission denied: {0}")]
    Denied(ErrorCode),
    /// A handler has answered with another error.
    #[error("{0}")]
    Refused(ErrorCode),
    /// The cluster cannot answer now.
    #[error("{0}")]
    Unavailable(String),
}

/// A partition, as this node knows it.
#[derive(Debug)]
pub struct PartitionSummary {
    /// Its shard.
    pub shard: u32,
    /// Its leader.
    pub leader: Option<NodeId>,
    /// The nodes that have a replica.
    pub replicas: Vec<NodeId>,
}

/// A consumer group.
#[derive(Debug)]
pub struct GroupSummary {
    /// Its id.
    pub name: String,
    /// Its state, by Kafka's name.
    pub state: String,
    /// Its protocol: `classic` or `consumer`.
    pub protocol: String,
    /// The topic, partition and offset of each commit; or the name of the error.
    pub offsets: Result<Vec<(String, i32, i64)>, String>,
}

/// The offsets of a partition that this node leads.
#[derive(Debug)]
pub struct Extent {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset of the first record.
    pub start: i64,
    /// The offset that the next record gets.
    pub end: i64,
}

impl Browser {
    /// Opens a session for a client at this address. A certificate logs in as it does on a connection, in place of `login`.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn open(
        service: Arc<Service>,
        (address, credential): (SocketAddr, CredentialLabel),
        login: Option<VerifiedLogin>,
        certificate: Option<Arc<CertificateNames>>,
    ) -> Result<Self, BrowseError> {
        let rules = ListenerRules { is_console: true, ..ListenerRules::default() };
        let session = Session::new(service, Arc::new(rules), address);
        session.show(credential);
        if let Some(names) = certificate {
            session.admission.show_certificate(names).await;
        } else if let Some(login) = login {
            session.set_login(login);
        }
        // Like Java's client, the console asks any broker for all groups.
        session.is_java.store(true, Relaxed);
        let header =
            RequestHeader { api_key: 0, api_version: VERSION, correlation_id: 0, client_id: None };
        let mut browser = Browser(Context::new(Arc::new(session), header));
        browser.0.counts_errors = false;
        browser.confirm().await.map(|()| browser)
    }

    /// Fails unless the user has access now. An answer is sent only after this check, as on a connection.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn confirm(&self) -> Result<(), BrowseError> {
        self.0.session.confirm().await.map_err(BrowseError::from)
    }

    /// The first `count` topics that the user may see, from a name on, with their partitions.
    pub async fn topics(&self, from: &str, count: usize) -> Vec<(String, Vec<PartitionSummary>)> {
        let (cx, catalog) = (&self.0, self.0.cluster().await);
        let rest = catalog.topics.values_from(from.as_bytes());
        let visible =
            Vec::from_iter(rest.filter(|it| metadata::is_visible(cx, &it.name)).take(count));
        let mut topics = Vec::new();
        for topic in visible {
            let leaders = cx.node().leaders(Vec::from_iter(&topic.partitions)).await;
            let partitions = topic.partitions.iter().map(|shard| PartitionSummary {
                shard: shard.group.0,
                leader: leaders.get(&shard.group).map(|leader| leader.node),
                replicas: shard.replicas.clone(),
            });
            topics.push((topic.name.clone(), partitions.collect()));
        }
        topics
    }

    /// The first `count` groups that the user may see, from a name on, and the name of the next one.
    ///
    /// # Errors
    /// [`BrowseError::Unavailable`] if a coordinator does not answer.
    pub async fn groups(
        &self,
        from: &str,
        count: usize,
    ) -> Result<(Vec<GroupSummary>, Option<String>), BrowseError> {
        let listing = groups::list_groups(&self.0, ListGroupsRequest::default()).await;
        if listing.error_code.is_error() {
            let why = format!("the consumer groups cannot be listed: {}", listing.error_code);
            return Err(BrowseError::Unavailable(why));
        }
        let mut listed = listing.groups;
        listed.retain(|group| group.group_id.as_str() >= from);
        listed.sort_unstable_by(|one, other| one.group_id.cmp(&other.group_id));
        let next = listed.get(count).map(|group| group.group_id.clone());
        listed.truncate(count);
        let mut request = OffsetFetchRequest::default();
        request.groups.extend(listed.iter().map(|group| OffsetFetchRequestGroup {
            group_id: group.group_id.clone(),
            topics: None,
            ..Default::default()
        }));
        let fetched = groups::offset_fetch(&self.0, request).await.groups;
        let summaries = listed.into_iter().zip(fetched).map(|(group, fetched)| {
            let commits = fetched.topics.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|it| (topic.name.clone(), it.partition_index, it.committed_offset))
            });
            let offsets = match fetched.error_code {
                code if code.is_error() => Err(code.to_string()),
                _ => Ok(commits.collect()),
            };
            GroupSummary {
                name: group.group_id,
                state: group.group_state,
                protocol: group.group_type,
                offsets,
            }
        });
        Ok((summaries.collect(), next))
    }

    /// The offsets of those partitions of some topics that this node leads. Only a partition's leader knows them.
    pub async fn extents(&self, mut topics: Vec<String>) -> Vec<Extent> {
        // ListOffsets refuses a partition that is named twice.
        topics.sort_unstable();
        topics.dedup();
        let catalog = self.0.node().cached_catalog();
        let request = |timestamp: i64| {
            let wanted = topics.iter().filter_map(|name| {
                let numbers = (0..).take(catalog.topic(name)?.partitions.len());
                let partitions = numbers.map(|partition_index| ListOffsetsPartition {
                    partition_index,
                    timestamp,
                    ..Default::default()
                });
                Some(ListOffsetsTopic { name: name.clone(), partitions: partitions.collect() })
            });
            ListOffsetsRequest { topics: wanted.collect(), ..Default::default() }
        };
        let (first, last) = (request(EARLIEST), request(LATEST));
        let starts = offsets::list(&self.0, first).await.topics;
        let ends = offsets::list(&self.0, last).await.topics;
        let mut extents = Vec::new();
        for (starts, ends) in starts.into_iter().zip(ends) {
            for (start, end) in starts.partitions.iter().zip(&ends.partitions) {
                if [start.error_code, end.error_code] == [ErrorCode::NONE; 2] {
                    let (topic, partition) = (ends.name.clone(), end.partition_index);
                    extents.push(Extent { topic, partition, start: start.offset, end: end.offset });
                }
            }
        }
        extents
    }
}

impl From<Close> for BrowseError {
    fn from(close: Close) -> Self {
        match close {
            Close::NoLogin | Close::Revoked => BrowseError::NoLogin,
            other => BrowseError::Unavailable(other.to_string()),
        }
    }
}

fn check(code: ErrorCode) -> Result<(), BrowseError> {
    match code {
        ErrorCode::NONE => Ok(()),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::GROUP_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(BrowseError::Denied(code)),
        _ => Err(BrowseError::Refused(code)),
    }
}
