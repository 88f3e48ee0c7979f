//! The Redis API over shards in memory, for trying it out and for tests: nothing is durable.
//!
//! ```sh
//! cargo run -p quorate-api-redis --example standalone -- 6379 6380
//! ```
//!
//! The first port takes any command, and the second one is for cluster clients. Both are of 127.0.0.1 only.

use std::sync::Arc;

use quorate_api_redis::keyspace::{Member, MemberId};
use quorate_api_redis::memory::MemoryKeyspace;
use quorate_api_redis::{Config, Port, Service, serve};
use tokio::net::TcpListener;

const SHARDS: u16 = 8;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let ports: Vec<u16> =
        std::env::args().skip(1).map(|port| port.parse()).collect::<Result<_, _>>()?;
    let [port, cluster_port] = ports[..] else { return Err("give two ports".into()) };
    let member = Member { id: MemberId(1), host: "127.0.0.1".into(), port, cluster_port };
    let keyspace = Arc::new(MemoryKeyspace::new(SHARDS, vec![member]));
    let service = Arc::new(Service::new(keyspace, None, Config::default()));
    let any = TcpListener::bind(("127.0.0.1", port)).await?;
    let cluster = TcpListener::bind(("127.0.0.1", cluster_port)).await?;
    let stopped = || async { drop(tokio::signal::ctrl_c().await) };
    let any = serve(any, Port::Any, service.clone(), stopped());
    let cluster = serve(cluster, Port::Cluster, service, stopped());
    println!("listening on 127.0.0.1:{port} and, for cluster clients, on 127.0.0.1:{cluster_port}");
    tokio::try_join!(any, cluster)?;
    Ok(())
}
