//! The table of APIs: each one's key, versions and messages.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::codec::{Field, REQUEST_ELEMENTS_MAX, Reader, Writer};
use crate::{DecodeError, Message, Request, Response, messages};

macro_rules! apis {
    ($($name:ident = $key:literal, $versions:expr, $flexible_from:expr, $request:ident => $response:ident;)*) => {
        /// An API whose messages this crate knows.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {$(
            #[doc = concat!("See [`messages::", stringify!($request), "`].")]
            $name = $key,
        )*}

        /// A request of any API.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum AnyRequest {$(
            #[doc = concat!("API ", $key, ".")]
            $name(messages::$request),
        )*}

        /// A response of any API.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum AnyResponse {$(
            #[doc = concat!("API ", $key, ".")]
            $name(messages::$response),
        )*}

        impl ApiKey {
            /// All APIs, ordered by key.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The API that has this number on the wire.
            pub const fn from_code(code: i16) -> Option<Self> {
                match code {
                    $($key => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Kafka's name for the API.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// The versions that this crate encodes and decodes.
            pub const fn versions(self) -> RangeInclusive<i16> {
                match self {
                    $(Self::$name => $versions,)*
                }
            }

            const fn flexible_from(self) -> Option<i16> {
                match self {
                    $(Self::$name => $flexible_from,)*
                }
            }
        }

        impl AnyRequest {
            /// Decodes the bytes that follow a request's header.
            ///
            /// # Errors
            /// As [`Message::decode`].
            pub fn decode(key: ApiKey, body: Bytes, version: i16) -> Result<Self, DecodeError> {
                match key {
                    $(ApiKey::$name => Message::decode(body, version).map(Self::$name),)*
                }
            }

            /// As [`Request::to_frame`].
            pub fn to_frame(&self, version: i16, correlation_id: i32, client_id: &str) -> Bytes {
                match self {
                    $(Self::$name(request) => request.to_frame(version, correlation_id, client_id),)*
                }
            }
        }

        impl AnyResponse {
            /// As [`Response::from_frame`].
            ///
            /// # Errors
            /// As [`Message::decode`].
            pub fn from_frame(key: ApiKey, frame: Bytes, version: i16) -> Result<(i32, Self), DecodeError> {
                match key {
                    $(ApiKey::$name => Response::from_frame(frame, version).map(|(id, body)| (id, Self::$name(body))),)*
                }
            }

            /// As [`Response::to_frame`].
            pub fn to_frame(&self, version: i16, correlation_id: i32) -> Bytes {
                match self {
                    $(Self::$name(response) => response.to_frame(version, correlation_id),)*
                }
            }
        }

        $(
            message!($name, $request, REQUEST_ELEMENTS_MAX);
            // The metadata of a large cluster has more elements than any request.
            message!($name, $response, usize::MAX);

            impl Request for messages::$request {
                type Response = messages::$response;
            }

            impl Response for messages::$response {
                throttle_time!($name);
            }
        )*
    };
}

macro_rules! message {
    ($name:ident, $message:ident, $elements_max:expr) => {
        impl Message for messages::$message {
            const KEY: ApiKey = ApiKey::$name;

            fn decode(body: Bytes, version: i16) -> Result<Self, DecodeError> {
                Self::read(&mut Self::KEY.reader(body, version, $elements_max)?)
            }

            fn encode(&self, version: i16, output: &mut Vec<u8>) {
                self.write(&mut Writer::new(output, version, Self::KEY.is_flexible(version)));
            }
        }
    };
}

macro_rules! throttle_time {
    (SaslHandshake) => {};
    (SaslAuthenticate) => {};
    (CopyRecords) => {};
    (DescribeQuorum) => {};
    ($name:ident) => {
        fn set_throttle_time_ms(&mut self, time_ms: i32) {
            self.throttle_time_ms = time_ms;
        }
    };
}

// Name = key, versions, the first flexible version, messages.
apis! {
    Produce = 0, 3..=12, Some(9), ProduceRequest => ProduceResponse;
    Fetch = 1, 4..=17, Some(12), FetchRequest => FetchResponse;
    ListOffsets = 2, 1..=10, Some(6), ListOffsetsRequest => ListOffsetsResponse;
    Metadata = 3, 0..=13, Some(9), MetadataRequest => MetadataResponse;
    OffsetCommit = 8, 2..=9, Some(8), OffsetCommitRequest => OffsetCommitResponse;
    OffsetFetch = 9, 1..=9, Some(6), OffsetFetchRequest => OffsetFetchResponse;
    FindCoordinator = 10, 0..=6, Some(3), FindCoordinatorRequest => FindCoordinatorResponse;
    JoinGroup = 11, 0..=9, Some(6), JoinGroupRequest => JoinGroupResponse;
    Heartbeat = 12, 0..=4, Some(4), HeartbeatRequest => HeartbeatResponse;
    LeaveGroup = 13, 0..=5, Some(4), LeaveGroupRequest => LeaveGroupResponse;
    SyncGroup = 14, 0..=5, Some(4), SyncGroupRequest => SyncGroupResponse;
    DescribeGroups = 15, 0..=6, Some(5), DescribeGroupsRequest => DescribeGroupsResponse;
    ListGroups = 16, 0..=5, Some(3), ListGroupsRequest => ListGroupsResponse;
    SaslHandshake = 17, 0..=1, None, SaslHandshakeRequest => SaslHandshakeResponse;
    ApiVersions = 18, 0..=4, Some(3), ApiVersionsRequest => ApiVersionsResponse;
    CreateTopics = 19, 2..=7, Some(5), CreateTopicsRequest => CreateTopicsResponse;
    DeleteTopics = 20, 1..=6, Some(4), DeleteTopicsRequest => DeleteTopicsResponse;
    DeleteRecords = 21, 0..=2, Some(2), DeleteRecordsRequest => DeleteRecordsResponse;
    InitProducerId = 22, 0..=5, Some(2), InitProducerIdRequest => InitProducerIdResponse;
    OffsetForLeaderEpoch = 23, 2..=4, Some(4), OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse;
    AddPartitionsToTxn = 24, 0..=3, Some(3), AddPartitionsToTxnRequest => AddPartitionsToTxnResponse;
    AddOffsetsToTxn = 25, 0..=4, Some(3), AddOffsetsToTxnRequest => AddOffsetsToTxnResponse;
    EndTxn = 26, 0..=5, Some(3), EndTxnRequest => EndTxnResponse;
    TxnOffsetCommit = 28, 0..=5, Some(3), TxnOffsetCommitRequest => TxnOffsetCommitResponse;
    DescribeAcls = 29, 1..=3, Some(2), DescribeAclsRequest => DescribeAclsResponse;
    CreateAcls = 30, 1..=3, Some(2), CreateAclsRequest => CreateAclsResponse;
    DeleteAcls = 31, 1..=3, Some(2), DeleteAclsRequest => DeleteAclsResponse;
    DescribeConfigs = 32, 1..=4, Some(4), DescribeConfigsRequest => DescribeConfigsResponse;
    AlterConfigs = 33, 0..=2, Some(2), AlterConfigsRequest => AlterConfigsResponse;
    AlterReplicaLogDirs = 34, 1..=2, Some(2), AlterReplicaLogDirsRequest => AlterReplicaLogDirsResponse;
    DescribeLogDirs = 35, 1..=4, Some(2), DescribeLogDirsRequest => DescribeLogDirsResponse;
    SaslAuthenticate = 36, 0..=2, Some(2), SaslAuthenticateRequest => SaslAuthenticateResponse;
    CreatePartitions = 37, 0..=3, Some(2), CreatePartitionsRequest => CreatePartitionsResponse;
    DeleteGroups = 42, 0..=2, Some(2), DeleteGroupsRequest => DeleteGroupsResponse;
    ElectLeaders = 43, 0..=2, Some(2), ElectLeadersRequest => ElectLeadersResponse;
    IncrementalAlterConfigs = 44, 0..=1, Some(1), IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse;
    AlterPartitionReassignments = 45, 0..=1, Some(0), AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse;
    ListPartitionReassignments = 46, 0..=0, Some(0), ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse;
    OffsetDelete = 47, 0..=0, None, OffsetDeleteRequest => OffsetDeleteResponse;
    DescribeClientQuotas = 48, 0..=1, Some(1), DescribeClientQuotasRequest => DescribeClientQuotasResponse;
    AlterClientQuotas = 49, 0..=1, Some(1), AlterClientQuotasRequest => AlterClientQuotasResponse;
    DescribeUserScramCredentials = 50, 0..=0, Some(0), DescribeUserScramCredentialsRequest
        => DescribeUserScramCredentialsResponse;
    AlterUserScramCredentials = 51, 0..=0, Some(0), AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse;
    DescribeQuorum = 55, 0..=2, Some(0), DescribeQuorumRequest => DescribeQuorumResponse;
    DescribeCluster = 60, 0..=2, Some(0), DescribeClusterRequest => DescribeClusterResponse;
    DescribeProducers = 61, 0..=0, Some(0), DescribeProducersRequest => DescribeProducersResponse;
    DescribeTransactions = 65, 0..=0, Some(0), DescribeTransactionsRequest => DescribeTransactionsResponse;
    ListTransactions = 66, 0..=1, Some(0), ListTransactionsRequest => ListTransactionsResponse;
    ConsumerGroupHeartbeat = 68, 0..=1, Some(0), ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe = 69, 0..=1, Some(0), ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse;
    DescribeTopicPartitions = 75, 0..=0, Some(0), DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse;
    ShareGroupHeartbeat = 76, 1..=1, Some(0), ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse;
    CopyRecords = 10100, 0..=0, Some(0), CopyRecordsRequest => CopyRecordsResponse;
    SetReplicaCount = 10101, 0..=0, Some(0), SetReplicaCountRequest => SetReplicaCountResponse;
}

impl ApiKey {
    /// The API's number on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Whether the API is Quorate's own. ApiVersions does not name those.
    pub const fn is_private(self) -> bool {
        self.code() >= 10_000
    }

    /// Whether the version has compact lengths and tagged fields.
    pub fn is_flexible(self, version: i16) -> bool {
        self.flexible_from().is_some_and(|first| version >= first)
    }

    fn reader(self, body: Bytes, version: i16, elements_max: usize) -> Result<Reader, DecodeError> {
        if !self.versions().contains(&version) {
            return Err(DecodeError::UnsupportedVersion(version));
        }
        Ok(Reader::new(body, version, self.is_flexible(version), elements_max))
    }
}
