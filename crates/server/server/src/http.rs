//! The HTTP port of a node, with the routes of all its APIs.

use std::sync::Arc;

use quorate_admin::console::Console;
use quorate_admin::endpoints::{Endpoints, Mounts};
use quorate_api_etcd::{ClientListener, Error, EtcdService};
use quorate_http::{HttpConfig, HttpPort, HttpRouter};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Config;

pub(crate) fn port(config: &Config, connections_max: usize) -> Arc<HttpPort> {
    HttpPort::new(HttpConfig {
        connections_max,
        host_whitelist: config.host_whitelist.clone(),
        cors: config.cors.clone(),
        calls_per_connection_max: config.calls_per_connection_max,
        keep_alive_interval: config.keep_alive_interval,
        keep_alive_timeout: config.keep_alive_timeout,
        ..HttpConfig::default()
    })
}

/// Starts the console, and mounts all routes. `etcd` builds the etcd API once the endpoints are complete.
pub(crate) fn router(
    mut endpoints: Endpoints,
    Mounts { apis, metrics, mut views }: Mounts,
    etcd: impl FnOnce(Arc<Endpoints>) -> EtcdService,
) -> HttpRouter {
    endpoints.api_metrics.extend(metrics);
    let (port, endpoints) = (endpoints.port.clone(), Arc::new(endpoints));
    let etcd = Arc::new(etcd(endpoints.clone()));
    views.push(etcd.clone());
    let console = Console::start(endpoints.clone(), etcd.clone(), views);
    HttpRouter { port, grpc: etcd.clone(), apis, routes: vec![etcd, console], fallback: endpoints }
}

/// Serves all listeners, until `stopped` changes or its sender is gone.
pub(crate) fn serve(
    clients: Vec<ClientListener>,
    metrics: Vec<ClientListener>,
    router: &HttpRouter,
    stopped: &watch::Receiver<()>,
    serving: &mut JoinSet<Result<(), Error>>,
) {
    let stop = || {
        let mut stopped = stopped.clone();
        async move {
            let _ = stopped.changed().await;
        }
    };
    let clients = clients.into_iter().map(|listener| router.serve(listener, stop()));
    let metrics = metrics.into_iter().map(|listener| router.serve_metrics(listener, stop()));
    for served in clients.chain(metrics) {
        serving.spawn(async { served.await.map_err(Error::Accept) });
    }
}
