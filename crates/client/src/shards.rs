//! The shards of the Redis keyspace, and those of etcd's.

use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{GrpcMethod, Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::client::{BoxFuture, Client};
use crate::endpoint::ANSWER_BYTES_MAX;
use crate::error::{ClientError, if_implemented};
use crate::login::Connection;
use crate::proto::shards::configure_request::Change;
use crate::proto::shards::{
    AddDataNodeRequest, AdoptBehavioursRequest, BehaviourChange, BehavioursRequest,
    ConfigureRequest, CreateRequest, HealthRequest, KeyspaceHealth, ListRequest, LogPoint,
    MoveRequest, Opening, OpeningsRequest, Partition, PartitionsRequest, PlacementRequest,
    PlacementResponse, PurgeRequest, Range, RangesRequest, RecoverRequest, RecoverResponse,
    RecoveryReport, ReleaseTimeRequest, RotateTokenKeyRequest, ServicesRequest, ServicesResponse,
    SetReplicasRequest, Shard, SplitRangeRequest, SplitRequest, TopologyRequest, TopologyResponse,
    VersionRequest, VersionResponse,
};

impl Client {
    /// Lists the shards, as the node that answers knows them. There are none if there is no Redis keyspace.
    pub fn shards(&self) -> BoxFuture<'_, Result<Vec<Shard>, ClientError>> {
        Box::pin(async move { Ok(self.admin_list(ListRequest {}).await?.shards) })
    }

    /// Lists the shards of etcd's keyspace. There are none if it is not in shards, or the node is of a version without them.
    pub fn ranges(&self) -> BoxFuture<'_, Result<Vec<Range>, ClientError>> {
        Box::pin(async move {
            Ok(if_implemented(self.admin_ranges(RangesRequest {}).await)?
                .unwrap_or_default()
                .ranges)
        })
    }

    /// Lists the partitions of topics, and the coordinators. There are none if no node has been a broker, or the node is too old.
    pub fn partitions(&self) -> BoxFuture<'_, Result<Vec<Partition>, ClientError>> {
        Box::pin(async move {
            Ok(if_implemented(self.admin_partitions(PartitionsRequest {}).await)?
                .unwrap_or_default()
                .partitions)
        })
    }

    /// Splits a shard of etcd's keyspace before a key, or in the middle. Without an id, it is the shard of the key.
    pub fn split_range(
        &self,
        id: Option<u32>,
        key: Option<Vec<u8>>,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        let request =
            SplitRangeRequest { id: id.unwrap_or_default(), key: key.unwrap_or_default().into() };
        Box::pin(async move { self.admin_split_range(request).await.map(|_| ()) })
    }

    /// Makes the Redis keyspace, with so many shards. Each has so many replicas, or five if that is 0.
    pub fn create_hash_keyspace(
        &self,
        shards: u32,
        replicas: u32,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(
            async move { self.admin_create(CreateRequest { shards, replicas }).await.map(|_| ()) },
        )
    }

    /// Moves a replica of a shard from one member to another, and pins the shard.
    pub fn move_replica(
        &self,
        id: u32,
        from: u64,
        to: u64,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        let request = MoveRequest { id, from, to };
        Box::pin(async move { self.admin_move(request).await.map(|_| ()) })
    }

    /// Tells how shards are placed, as far as the node that answers knows.
    pub fn placement(&self) -> BoxFuture<'_, Result<PlacementResponse, ClientError>> {
        self.admin_placement(PlacementRequest {})
    }

    /// Changes how shards are placed.
    pub fn change_placement(&self, change: Change) -> BoxFuture<'_, Result<(), ClientError>> {
        let request = ConfigureRequest { change: Some(change) };
        Box::pin(async move { self.admin_configure(request).await.map(|_| ()) })
    }

    /// Lists the members with their zones, the keyspaces, and the zones that the cluster cannot afford to lose.
    pub fn topology(&self) -> BoxFuture<'_, Result<TopologyResponse, ClientError>> {
        self.admin_topology(TopologyRequest {})
    }

    /// Lists the keyspaces with their unavailable and under-replicated shards. There are none if no keyspace has shards, or
    /// the node is of a version without this call.
    pub fn shard_health(&self) -> BoxFuture<'_, Result<Vec<KeyspaceHealth>, ClientError>> {
        Box::pin(async move {
            Ok(if_implemented(self.admin_health(HealthRequest::default()).await)?
                .unwrap_or_default()
                .keyspaces)
        })
    }

    /// What is left to do until the cluster has settled, in words. `None` if the node is an etcd, or of an earlier release.
    pub fn pending_changes(&self) -> BoxFuture<'_, Result<Option<Vec<String>>, ClientError>> {
        Box::pin(async move {
            let answer = self.admin_health(HealthRequest { wants_settling: true }).await;
            Ok(if_implemented(answer)?.and_then(|it| it.settling).map(|it| it.pending))
        })
    }

    /// One page of the registry's records that the user may read. `None` if the node is an etcd, or of an earlier release.
    pub fn services(
        &self,
        request: ServicesRequest,
    ) -> BoxFuture<'_, Result<Option<ServicesResponse>, ClientError>> {
        Box::pin(async move { if_implemented(self.admin_services(request).await) })
    }

    /// What the node that answers leaves open, such as a port without TLS. An etcd or an earlier release refuses the call.
    pub fn openings(&self) -> BoxFuture<'_, Result<Vec<Opening>, ClientError>> {
        Box::pin(async move { Ok(self.admin_openings(OpeningsRequest {}).await?.openings) })
    }

    /// The version of the node that answers. `None` if that is an etcd, or of a release before 0.4.0.
    pub fn version(&self) -> BoxFuture<'_, Result<Option<VersionResponse>, ClientError>> {
        self.version_with(VersionRequest::default())
    }

    /// As [`Client::version`], with the further parts that the request asks for.
    pub fn version_with(
        &self,
        request: VersionRequest,
    ) -> BoxFuture<'_, Result<Option<VersionResponse>, ClientError>> {
        Box::pin(async move { if_implemented(self.admin_version(request).await) })
    }

    /// Ends the hold of the feature level. The cluster rises to the returned `feature_level_known` once all members know it.
    pub fn finalize_upgrade(&self) -> BoxFuture<'_, Result<VersionResponse, ClientError>> {
        self.admin_finalize_upgrade(VersionRequest::default())
    }

    /// The changes of behaviour that an upgraded cluster leaves to its operator, as the node that answers knows them. An
    /// earlier release knows none.
    pub fn behaviours(&self) -> BoxFuture<'_, Result<Vec<BehaviourChange>, ClientError>> {
        Box::pin(async move {
            Ok(if_implemented(self.admin_behaviours(BehavioursRequest {}).await)?
                .unwrap_or_default()
                .changes)
        })
    }

    /// Adopts changes of behaviour, for good. Returns their names. The members follow within a second.
    pub fn adopt_behaviours(
        &self,
        request: AdoptBehavioursRequest,
    ) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move { Ok(self.admin_adopt_behaviours(request).await?.names) })
    }

    /// Replaces the key that signs tokens. All logins end, and this client logs in again with its next call.
    pub fn rotate_token_key(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(
            async move { self.admin_rotate_token_key(RotateTokenKeyRequest {}).await.map(drop) },
        )
    }

    /// Ends the hold of time with which the cluster was restored. Returns whether there was one.
    pub fn release_time(&self) -> BoxFuture<'_, Result<bool, ClientError>> {
        Box::pin(async move { Ok(self.admin_release_time(ReleaseTimeRequest {}).await?.was_held) })
    }

    /// Has one node apply its groups' entries up to some points, and remove the bytes of deleted data from its files. Returns
    /// where its replicas stand; without points it does nothing else.
    pub fn purge(
        &self,
        points: Vec<LogPoint>,
    ) -> BoxFuture<'_, Result<Vec<LogPoint>, ClientError>> {
        Box::pin(async move { Ok(self.admin_purge(PurgeRequest { points }).await?.points) })
    }

    /// Lets shards that have lost their majority go on from what is left. Without `confirm` it only says how they would.
    pub fn recover_shards(
        &self,
        request: RecoverRequest,
    ) -> BoxFuture<'_, Result<RecoverResponse, ClientError>> {
        Box::pin(async move {
            let report = self.recover_shards_with_report(request).await?;
            Ok(RecoverResponse { shards: report.shards, is_balancing: report.is_balancing })
        })
    }

    /// As [`Client::recover_shards`], and names the keys and partitions that may be inconsistent. An earlier version names none.
    pub fn recover_shards_with_report(
        &self,
        request: RecoverRequest,
    ) -> BoxFuture<'_, Result<RecoveryReport, ClientError>> {
        Box::pin(async move {
            let call = |connection| recover(connection, request.clone());
            if request.confirm { self.change(call).await } else { self.ask(call).await }
        })
    }

    /// Sets the replica count of one keyspace.
    pub fn set_replicas(
        &self,
        keyspace: &str,
        replicas: u32,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        let request = SetReplicasRequest { keyspace: keyspace.into(), replicas };
        Box::pin(async move { self.admin_set_replicas(request).await.map(|_| ()) })
    }

    /// Adds a member that holds replicas but has no vote in the cluster. Returns its id.
    pub fn add_data_node(&self, peer_urls: Vec<String>) -> BoxFuture<'_, Result<u64, ClientError>> {
        let request = AddDataNodeRequest { peer_urls };
        Box::pin(async move { Ok(self.admin_add_data_node(request).await?.id) })
    }

    /// Splits a shard: at a slot, which becomes the first of the new shard, or in the middle.
    pub fn split_shard(&self, id: u32, at: Option<u32>) -> BoxFuture<'_, Result<(), ClientError>> {
        let request = SplitRequest { id, at: at.unwrap_or_default() };
        Box::pin(async move { self.admin_split(request).await.map(|_| ()) })
    }
}

/// Calls `Shards.Recover`, and reads a longer reply than the generated client does.
async fn recover(
    connection: Connection,
    request: RecoverRequest,
) -> Result<Response<RecoveryReport>, Status> {
    let mut grpc = Grpc::new(connection).max_decoding_message_size(ANSWER_BYTES_MAX);
    grpc.ready()
        .await
        .map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    let path = PathAndQuery::from_static("/quorate.shards.Shards/Recover");
    let mut request = Request::new(request);
    // The connection adds the Redis password by the method's name.
    request.extensions_mut().insert(GrpcMethod::new("quorate.shards.Shards", "Recover"));
    grpc.unary(request, path, ProstCodec::default()).await
}
