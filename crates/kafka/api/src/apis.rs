//! The table of APIs. It decides which requests are served, what ApiVersions says, and what docs/kafka/apis.md lists.

#[cfg(test)]
mod page;

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_core::StableSort;
use quorate_kafka_wire::messages::*;
use quorate_kafka_wire::{ApiKey, ErrorCode, Message, RequestHeader, Response};

use crate::access::{acls, credentials, quotas, sasl};
use crate::context::{Context, Reply};
use crate::errors::Close;
use crate::groups::{consumers, unsupported};
use crate::tools::{self, elections, log_dirs, pages, quorum, reassignments};
use crate::{configs, fetch, groups, metadata, offsets, produce, topics, transactions};

/// Consoles show this feature as the cluster's version. Its levels stand for Kafka 3.3 and 4.0.
const METADATA_VERSION: (&str, i16, i16) = ("metadata.version", 7, 25);

/// The rest of a request that was begun. It gives no reply if the client wants none.
pub(crate) type Replying = BoxFuture<'static, Result<Option<Reply>, Close>>;

/// Decodes a request, and does what must precede the connection's next request.
type Begin = fn(Context, Bytes) -> BoxFuture<'static, Result<Replying, Close>>;

/// One API.
pub(crate) struct Api {
    pub(crate) key: ApiKey,
    pub(crate) versions: RangeInclusive<i16>,
    pub(crate) begin: Begin,
}

/// What a handler returns: its response, or a result that may close the connection instead.
trait Outcome<R> {
    fn into_result(self) -> Result<R, Close>;
}

impl<R: Response> Outcome<R> for R {
    fn into_result(self) -> Result<R, Close> {
        Ok(self)
    }
}

impl<R: Response> Outcome<R> for Result<R, Close> {
    fn into_result(self) -> Result<R, Close> {
        self
    }
}

/// A row: the request, its versions, its handler, and how its items are counted for [`Context::admit_items`].
macro_rules! api {
    ($request:ty, $versions:expr, $handler:path $(, |$it:ident| $items:expr)?) => {
        Api {
            key: <$request as Message>::KEY,
            versions: $versions,
            begin: |cx, body| {
                Box::pin(async move {
                    let request = <$request>::decode(body, cx.version)?;
                    $(
                        let $it = &request;
                        cx.admit_items($items)?;
                    )?
                    let replying: Replying = Box::pin(async move {
                        let outcome = $handler(&cx, request).await;
                        let mut response: <$request as quorate_kafka_wire::Request>::Response =
                            outcome.into_result()?;
                        cx.report_throttle(&mut response);
                        cx.reply(&response)
                    });
                    Ok(replying)
                })
            },
        }
    };
}

#[rustfmt::skip]
static APIS: &[Api] = &[
    Api { key: ApiKey::Produce, versions: 3..=12, begin: |cx, body| Box::pin(produce::begin(cx, body)) },
    api!(FetchRequest, 4..=17, fetch::fetch, |it| items(&it.topics, |it| it.partitions.len())),
    api!(ListOffsetsRequest, 1..=10, offsets::list, |it| items(&it.topics, |it| it.partitions.len())),
    api!(MetadataRequest, 0..=13, metadata::metadata, |it| it.topics.as_ref().map_or(0, Vec::len)),
    api!(OffsetCommitRequest, 2..=9, groups::offset_commit, |it| items(&it.topics, |it| it.partitions.len())),
    api!(OffsetFetchRequest, 1..=9, groups::offset_fetch, |it| groups::fetched_items(it)),
    api!(FindCoordinatorRequest, 0..=6, groups::find_coordinator, |it| it.coordinator_keys.len()),
    api!(JoinGroupRequest, 0..=9, groups::join_group),
    api!(HeartbeatRequest, 0..=4, groups::heartbeat),
    api!(LeaveGroupRequest, 0..=5, groups::leave_group, |it| it.members.len()),
    api!(SyncGroupRequest, 0..=5, groups::sync_group, |it| it.assignments.len()),
    api!(DescribeGroupsRequest, 0..=6, groups::describe_groups, |it| it.groups.len()),
    api!(ListGroupsRequest, 0..=5, groups::list_groups),
    api!(SaslHandshakeRequest, 0..=1, sasl::handshake),
    api!(ApiVersionsRequest, 0..=4, api_versions),
    api!(CreateTopicsRequest, 2..=7, topics::create, |it| it.topics.len() * configs::WEIGHT),
    api!(DeleteTopicsRequest, 1..=6, topics::delete, |it| it.topics.len() + it.topic_names.len()),
    api!(DeleteRecordsRequest, 0..=2, offsets::delete_records, |it| items(&it.topics, |it| it.partitions.len())),
    api!(InitProducerIdRequest, 0..=5, produce::init_producer_id),
    api!(OffsetForLeaderEpochRequest, 2..=4, offsets::epoch_ends, |it| items(&it.topics, |it| it.partitions.len())),
    api!(AddPartitionsToTxnRequest, 0..=3, transactions::add_partitions, |it| items(&it.topics, |it| it.partitions.len())),
    api!(AddOffsetsToTxnRequest, 0..=4, transactions::add_offsets),
    api!(EndTxnRequest, 0..=5, transactions::end),
    api!(TxnOffsetCommitRequest, 0..=5, groups::txn_offset_commit, |it| items(&it.topics, |it| it.partitions.len())),
    api!(DescribeAclsRequest, 1..=3, acls::describe),
    api!(CreateAclsRequest, 1..=3, acls::create, |it| it.creations.len()),
    api!(DeleteAclsRequest, 1..=3, acls::delete, |it| it.filters.len() * acls::FILTER_WEIGHT),
    api!(DescribeConfigsRequest, 1..=4, configs::describe, |it| it.resources.len() * configs::WEIGHT),
    api!(AlterConfigsRequest, 0..=2, configs::replace, |it| it.resources.len()),
    api!(DescribeLogDirsRequest, 1..=4, log_dirs::describe, |it| it.topics.as_ref().map_or(0, Vec::len)),
    api!(SaslAuthenticateRequest, 0..=2, sasl::authenticate),
    api!(CreatePartitionsRequest, 0..=3, topics::grow, |it| it.topics.len()),
    api!(DeleteGroupsRequest, 0..=2, groups::delete_groups, |it| it.groups_names.len()),
    api!(IncrementalAlterConfigsRequest, 0..=1, configs::change, |it| it.resources.len()),
    api!(OffsetDeleteRequest, 0..=0, groups::offset_delete, |it| items(&it.topics, |it| it.partitions.len())),
    api!(DescribeClientQuotasRequest, 0..=1, quotas::describe),
    api!(AlterClientQuotasRequest, 0..=1, quotas::alter, |it| items(&it.entries, |it| it.entity.len())),
    api!(DescribeUserScramCredentialsRequest, 0..=0, credentials::describe, |it| it.users.as_ref().map_or(0, Vec::len)),
    api!(AlterUserScramCredentialsRequest, 0..=0, credentials::alter, |it| it.deletions.len() + it.upsertions.len()),
    api!(DescribeClusterRequest, 0..=2, metadata::describe_cluster),
    api!(AlterReplicaLogDirsRequest, 1..=2, log_dirs::alter, |it| items(&it.dirs, |it| tools::items(Some(&it.topics)))),
    api!(ElectLeadersRequest, 0..=2, elections::elect, |it| tools::items(it.topics.as_deref())),
    api!(AlterPartitionReassignmentsRequest, 0..=1, reassignments::alter, |it| items(&it.topics, |it| it.partitions.len())),
    api!(ListPartitionReassignmentsRequest, 0..=0, reassignments::list, |it| tools::items(it.topics.as_deref())),
    api!(SetReplicaCountRequest, 0..=0, reassignments::set_count),
    api!(DescribeQuorumRequest, 0..=2, quorum::describe, |it| items(&it.topics, |it| it.partitions.len())),
    api!(DescribeTopicPartitionsRequest, 0..=0, pages::describe, |it| it.topics.len()),
    api!(CopyRecordsRequest, 0..=0, crate::copies::copy, |it| it.partitions.len()),
    api!(DescribeProducersRequest, 0..=0, transactions::describe_producers,
        |it| items(&it.topics, |it| it.partition_indexes.len())),
    api!(DescribeTransactionsRequest, 0..=0, transactions::describe_transactions, |it| it.transactional_ids.len()),
    api!(ListTransactionsRequest, 0..=1, transactions::list_transactions, |it| it.state_filters.len()),
    api!(ConsumerGroupHeartbeatRequest, 0..=1, consumers::heartbeat, |it| consumers::heartbeat_items(it)),
    api!(ConsumerGroupDescribeRequest, 0..=1, consumers::describe, |it| it.group_ids.len()),
    api!(ShareGroupHeartbeatRequest, 1..=1, unsupported::share),
];

/// Answers an ApiVersions request that is too new, in the format that every client reads.
static TOO_NEW: Api = Api {
    key: ApiKey::ApiVersions,
    versions: 0..=0,
    begin: |mut cx, _| {
        cx.version = 0;
        let response =
            ApiVersionsResponse { error_code: ErrorCode::UNSUPPORTED_VERSION, ..versions(false) };
        Box::pin(async move { Ok(Box::pin(async move { cx.reply(&response) }) as Replying) })
    },
};

/// The row for a request. No response has a format for an unknown API or version, so Kafka closes the connection too.
pub(crate) fn find(header: &RequestHeader) -> Result<&'static Api, Close> {
    let (key, version) = (header.api_key, header.api_version);
    match APIS.iter().find(|api| api.key.code() == key) {
        Some(api) if api.versions.contains(&version) => Ok(api),
        Some(api) if api.key == ApiKey::ApiVersions => Ok(&TOO_NEW),
        _ => Err(Close::Unsupported { key, version }),
    }
}

/// The number of topics and their partitions.
pub(crate) fn items<T>(topics: &[T], partitions: fn(&T) -> usize) -> usize {
    topics.len() + topics.iter().map(partitions).sum::<usize>()
}

async fn api_versions(cx: &Context, request: ApiVersionsRequest) -> ApiVersionsResponse {
    let name = &request.client_software_name;
    cx.session.is_java.store(name == "apache-kafka-java", Relaxed);
    let is_librdkafka = name.contains("rdkafka") || name.starts_with("confluent-kafka");
    // Each feature has its name, its lowest level and its present one.
    let features = [METADATA_VERSION, (TRANSACTION_VERSION, 0, 2), (GROUP_VERSION, 0, 1)];
    // Older clients cannot read a feature whose lowest level is 0.
    let supported = features.into_iter().filter(|it| cx.version >= 4 || it.1 > 0).map(
        |(name, min_version, max_version)| SupportedFeatureKey {
            name: name.into(),
            min_version,
            max_version,
        },
    );
    let has_extensions = cx.node().cached_catalog().has_extensions();
    let enabled = features.into_iter().filter(|it| has_extensions || it.0 != GROUP_VERSION);
    let finalized = enabled.map(|(name, _, level)| FinalizedFeatureKey {
        name: name.into(),
        min_version_level: level,
        max_version_level: level,
    });
    ApiVersionsResponse {
        supported_features: supported.collect(),
        finalized_features: finalized.collect(),
        finalized_features_epoch: 1 + i64::from(has_extensions),
        ..versions(is_librdkafka)
    }
}

fn versions(names_unsupported: bool) -> ApiVersionsResponse {
    let advertised = |api: &Api| ApiVersion {
        api_key: api.key.code(),
        // Older librdkafka compresses only for a broker that names version 0. It sends the newest version that both know.
        min_version: if api.key == ApiKey::Produce { 0 } else { *api.versions.start() },
        max_version: *api.versions.end(),
    };
    let mut api_keys: Vec<_> =
        APIS.iter().filter(|api| !api.key.is_private()).map(advertised).collect();
    api_keys.retain(|api| {
        names_unsupported || unsupported::APIS.iter().all(|it| it.code() != api.api_key)
    });
    api_keys.stable_sort_by_key(|api| api.api_key);
    ApiVersionsResponse { api_keys, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_api_has_one_row_with_versions_that_the_codec_knows() {
        for api in APIS {
            let (known, name) = (api.key.versions(), api.key.name());
            assert!(known.contains(api.versions.start()), "{name}");
            assert!(known.contains(api.versions.end()), "{name}");
            assert_eq!(APIS.iter().filter(|other| other.key == api.key).count(), 1, "{name}");
        }
    }
}
