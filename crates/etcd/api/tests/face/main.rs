//! The face on a real port, over a node that is a map in memory: with the clients that this crate generates, with a
//! stock client, and with bare sockets.

mod clients;
mod disconnects;
mod endpoints;
mod fairness;
mod fake_node;
mod gateway;
mod generated_client;
mod pages;
mod refusals;
mod stock_client;
mod unfinished;

use std::net::SocketAddr;

use quorate_api_etcd::proto::etcdserverpb::kv_client::KvClient;
use quorate_api_etcd::{EtcdConfig, router_without_server};
use quorate_core::NodeId;
use quorate_frontend::memory::{MemoryPool, NodeMemory};
use quorate_http::{HttpConfig, HttpRouter};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

use fake_node::Node;

/// A face that is being served.
struct Served {
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    ended: JoinHandle<std::io::Result<()>>,
}

impl Served {
    /// Serves a face of the node on a port of its own, as the first of two members.
    async fn start(node: Node) -> Served {
        Served::start_as(NodeId(1), node).await
    }

    /// Serves a face of a member whose node this is.
    async fn start_as(member: NodeId, node: Node) -> Served {
        Served::start_with(config(member), node).await
    }

    async fn start_with(config: EtcdConfig, node: Node) -> Served {
        Served::listen(config, http_config(), node).await
    }

    async fn start_with_http(http: HttpConfig, node: Node) -> Served {
        Served::listen(config(NodeId(1)), http, node).await
    }

    async fn listen(config: EtcdConfig, http: HttpConfig, node: Node) -> Served {
        Served::serve(router_without_server(config, http, node)).await
    }

    async fn serve(router: HttpRouter) -> Served {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let address = listener.local_addr().expect("the listener is bound");
        let (stop, stopped) = oneshot::channel();
        let ended = tokio::spawn(router.serve(listener, async {
            // A test that ends without stopping the face stops it by dropping the sender.
            let _ = stopped.await;
        }));
        Served { address, stop, ended }
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    async fn channel(&self) -> Channel {
        let endpoint = Channel::from_shared(self.url()).expect("the address makes a URL");
        endpoint.connect().await.expect("the face accepts connections")
    }

    async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel().await)
    }
}

/// How much the face takes of requests that are not whole: a few of the longest.
const UNFINISHED_BYTES_MAX: usize = 4 << 20;

fn config(member: NodeId) -> EtcdConfig {
    EtcdConfig::new(99, member)
}

fn http_config() -> HttpConfig {
    HttpConfig { drain_timeout_ms: 50, ..HttpConfig::default() }
}

fn memory_for_requests(bytes: usize) -> NodeMemory {
    let mut memory = NodeMemory::default();
    memory.requests = MemoryPool::new("requests", bytes, memory.bytes());
    memory
}
