//! The port: accepts connections, in TLS or not, and ends them when the node stops.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use quorate_frontend::listener::ClientListener;
use quorate_tls::LogThrottle;
use tokio::runtime;
use tokio::task::JoinSet;

use crate::connection::Connection;
use crate::port::Port;
use crate::service::Service;
use crate::session::state::Session;

/// What a client is sent that speaks no TLS to a port of TLS.
const NOT_TLS: &[u8] = b"-ERR this port speaks TLS only\r\n";

/// What [`serve`] returns.
pub type Serving = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

/// Serves clients at a listener until `shutdown` is ready, then lets commands under way end for
/// [`Config::drain_timeout`](crate::Config::drain_timeout) and cuts off the rest.
///
/// # Errors
/// If the port is lost.
pub fn serve(
    listener: impl Into<ClientListener>,
    port: Port,
    service: Arc<Service>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Serving {
    Box::pin(accept_all(listener.into(), port, service, Box::pin(shutdown)))
}

async fn accept_all(
    listener: ClientListener,
    port: Port,
    service: Arc<Service>,
    mut shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> io::Result<()> {
    let keep_alive = service.config.keep_alive;
    let log_throttle = Arc::new(LogThrottle::default());
    let accepting = listener.accept_with(service.permits.clone(), keep_alive, log_throttle);
    // Dropping the set ends every connection.
    let mut connections = JoinSet::new();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    loop {
        let (accepted, permit) = tokio::select! {
            () = &mut shutdown => break,
            Some(_) = connections.join_next() => continue,
            accepted = accepting.next() => accepted?,
        };
        let thread = service.loops.next_thread().cloned();
        let is_elsewhere = thread.is_some();
        let (service, stopped) = (service.clone(), stopped.clone());
        let served = async move {
            let _permit = permit;
            let Some((mut stream, caller)) = accepted.open(NOT_TLS).await else { return };
            if is_elsewhere {
                stream.move_to_this_thread();
            }
            let client = service.clients.add(caller.address);
            let _open = Open { service: service.clone(), id: client.id };
            let session = Session::new(service.clone(), port, client);
            let served = Connection::new(&service, session, stream, stopped).serve().await;
            if let Err(error) = served {
                tracing::debug!(address = %caller.address, %error, "a connection of the Redis API broke");
            }
        };
        connections.spawn_on(served, &thread.unwrap_or_else(runtime::Handle::current));
    }
    drop(accepting);
    let _ = stop.send(true);
    let ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(service.config.drain_timeout, ended).await.is_err() {
        tracing::info!("cut off connections of the Redis API with commands under way");
    }
    Ok(())
}

/// Forgets a client when its connection ends.
struct Open {
    service: Arc<Service>,
    id: u64,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.service.clients.remove(self.id);
    }
}
