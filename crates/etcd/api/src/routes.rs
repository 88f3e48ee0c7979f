//! The routes of the etcd API on the HTTP port: gRPC, the JSON gateway and its WebSockets.

use std::sync::Arc;

use http::request::Parts;
use http::{HeaderValue, header};
use quorate_core::GroupId;
use quorate_duties::service::{NodeRequest, NodeResponse};
use quorate_frontend::listener::Caller;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::store_readers::StoreReaders;
use quorate_http::{
    GrpcService, Http2Reply, HttpBody, HttpConfig, HttpPort, HttpRoute, HttpRouter, RequestHead,
    ResponseFuture, RouteRequest, RouteResponse,
};
use quorate_runtime::{Handle, Metrics};

use crate::face::{EtcdConfig, EtcdService};
use crate::grpc::{self, Payload};
use crate::metadata::Metadata;
use crate::{gateway, websocket};

impl GrpcService for EtcdService {
    fn call(
        self: Arc<Self>,
        head: &RequestHead<'_>,
        caller: &Caller,
        body: HttpBody,
    ) -> ResponseFuture {
        let refusal = |error| Http2Reply::Other(Box::new(grpc::refusal(error).map(Payload::erase)));
        let method = match grpc::method_at(&self, head.path()) {
            Ok(method) => method,
            Err(error) => return Box::pin(std::future::ready(refusal(error))),
        };
        let metadata = Metadata {
            connection: Some(caller.connection.clone()),
            ..Metadata::of_fields(head.headers(), caller.certified_user())
        };
        Box::pin(async move {
            match grpc::call(&self, method, &metadata, body).await {
                Ok(payload) => Http2Reply::Call(payload.erase()),
                Err(error) => refusal(error),
            }
        })
    }
}

impl HttpRoute for EtcdService {
    fn takes(&self, head: &Parts) -> bool {
        is_grpc(head)
            || (self.config.has_gateway && gateway::below_prefix(head.uri.path()).is_some())
    }

    fn handle(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_> {
        let connection = Some(request.caller.connection.clone());
        let RouteRequest { head, body, certified_user, upgrade, caller } = request;
        Box::pin(async move {
            let path = head.uri.path();
            let response = if is_grpc(&head) {
                let metadata =
                    Metadata { connection, ..Metadata::of(&head.headers, certified_user) };
                let call = async {
                    grpc::call(&self, grpc::method_at(&self, path)?, &metadata, body).await
                };
                call.await.map_or_else(grpc::refusal, grpc::answered)
            } else if let Some((upgrade, in_flight)) = upgrade {
                let metadata =
                    Metadata { connection, ..Metadata::of_json(&head.headers, certified_user) };
                websocket::open(&self, &head, (metadata, &caller.standing), upgrade, in_flight)
            } else {
                let metadata =
                    Metadata { connection, ..Metadata::of_json(&head.headers, certified_user) };
                gateway::respond(&self, &head.method, path, metadata, body).await
            };
            response.map(Payload::erase)
        })
    }
}

/// A port with only the etcd API, probes and metrics. Tests and fuzzers answer the requests of `node` themselves.
pub fn router_without_server(
    config: EtcdConfig,
    http: HttpConfig,
    node: Handle<NodeRequest, NodeResponse>,
) -> HttpRouter {
    let (port, runtime) = (HttpPort::new(http), Arc::<Metrics>::default());
    let node = NodeClient::new(node, GroupId(0), StoreReaders::default(), runtime.clone());
    node.set_key_shards(&quorate_etcd_keyspace::client::RangeReader);
    let endpoints = Arc::new(config.endpoints(node.clone(), port.clone(), runtime));
    let etcd = Arc::new(EtcdService::new(config, endpoints.clone(), node));
    HttpRouter {
        port,
        grpc: etcd.clone(),
        apis: Vec::new(),
        routes: vec![etcd],
        fallback: endpoints,
    }
}

fn is_grpc(head: &Parts) -> bool {
    quorate_http::is_grpc(head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes))
}
