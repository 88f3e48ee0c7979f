//! The HTTP port of a node. The APIs mount their routes on an [`HttpRouter`], which serves them at any number of listeners.
//!
//! | module | what it does |
//! |---|---|
//! | `router.rs` | chooses the API for a request |
//! | `serve.rs` | accepts connections, and lets calls finish when the node stops |
//! | `port.rs` | has the settings and limits that all listeners share |
//! | `shares.rs` | keeps the clients of one API from taking all connections |
//! | `evictable.rs` | cuts off a client that does not read while memory is short |
//! | `raw_targets.rs` | takes a URL with unescaped quotes |
//! | `http2` | serves HTTP/2, with one task for each connection |
//! | [`pages`] | checks the host and the origin of a request |
//! | `body.rs`, [`status`] | have the bodies of requests and responses, and encode gRPC's status |
//! | `plain_api.rs` | reads the whole request for an API that needs no streams |
//!
//! What must never live here: a path, method or message of one API, or a call to the node.
//!
//! Open first: `router.rs`, `serve.rs`, `http2.rs`.

mod body;
mod evictable;
mod http2;
pub mod pages;
mod plain_api;
mod port;
mod raw_targets;
mod router;
mod serve;
mod shares;
pub mod status;

pub use body::{BoxedStream, HttpBody, MessageStream, ResponseBody, ResponseBodyOf, next_piece};
pub use http2::{Http2Reply, RequestHead, ResponseDecoder, ResponseFuture};
pub use port::{CountedConnection, HttpConfig, HttpPort};
pub use router::{GrpcService, HttpRoute, HttpRouter, RouteRequest, RouteResponse, is_grpc};
pub use serve::{METRICS_CONNECTIONS_MAX, ServeFuture};
