//! The port: accepts connections, in TLS or not, and ends them when the node stops.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_frontend::connections;
use quorate_frontend::listener::ClientListener;
use quorate_runtime::beat;
use quorate_tls::{LogThrottle, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime;
use tokio::task::JoinSet;

use crate::clients::{Client, Endpoints};
use crate::connection::Connection;
use crate::monitoring::counters::Total;
use crate::monitoring::rates::SAMPLE_EVERY;
use crate::port::Port;
use crate::service::Service;
use crate::session::state::Session;

/// What a client is sent that speaks no TLS to a port of TLS.
const NOT_TLS: &[u8] = b"-ERR this port speaks TLS only\r\n";

/// What a client beyond `maxclients` is sent. Clients know it by these words.
const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// What protected mode answers. Clients know it by its first word.
const DENIED: &[u8] = b"-DENIED Running in protected mode: the default user has no password, so only clients on the server's own \
    machine are served. Set a password with requirepass. If the network can be trusted, start the server with --protected-mode no, \
    or send CONFIG SET protected-mode no from its machine.\r\n";
const DENIED_WITHIN: Duration = Duration::from_secs(1);
const DENIED_READ_BYTES: u64 = 64 << 10;
/// How long the client of a revoked certificate may take to read its last replies.
const REVOKED_WITHIN: Duration = Duration::from_millis(500);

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
    boxed(listener.into(), port, service, Box::pin(shutdown))
}

/// Not generic, so that the connection's loop is compiled here and not in the caller's crate.
#[inline(never)]
fn boxed(
    listener: ClientListener,
    port: Port,
    service: Arc<Service>,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> Serving {
    Box::pin(accept_all(listener, port, service, shutdown))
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
    let accepting = accepting.refusing_with(TOO_MANY);
    // Dropping the set ends every connection.
    let mut connections = JoinSet::new();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let mut sampling = Box::pin(beat::next_round(SAMPLE_EVERY));
    service.monitoring.rates.sample(&service.monitoring.counters);
    loop {
        let (accepted, permit) = tokio::select! {
            () = &mut shutdown => break,
            Some(_) = connections.join_next() => continue,
            accepted = accepting.next() => accepted?,
            () = &mut sampling => {
                sampling.set(beat::next_round(SAMPLE_EVERY));
                let counters = &service.monitoring.counters;
                counters.of_this_thread().add(Total::RejectedConnections, accepting.take_refused());
                service.monitoring.rates.sample(counters);
                continue;
            }
        };
        let thread = service.loops.next_thread();
        let gate = service.gates.of(thread.map_or(0, |it| service.loops.number_of(it)));
        let thread = thread.cloned();
        let is_elsewhere = thread.is_some();
        let (service, stopped) = (service.clone(), stopped.clone());
        let served = async move {
            let _permit = permit;
            let Some((mut stream, caller)) = accepted.open(NOT_TLS).await else { return };
            // The cluster may keep the behaviours that would treat this client otherwise.
            if caller.address.is_ipv6() || caller.certified_user().is_some() {
                service.behaviours.known().await;
            }
            if service.is_protected_from(caller.address.ip()) {
                return deny(stream, caller.address, &service).await;
            }
            if is_elsewhere {
                stream.move_to_this_thread();
            }
            let socket =
                service.settings.startup.facts.iter().find(|(name, _)| *name == "unixsocket");
            let endpoints =
                Endpoints::of(&stream, caller.address, socket.map_or("", |(_, path)| path));
            let local_ip = stream.tcp().local_addr().ok().map(|it| it.ip().to_canonical());
            let client = service.clients.add(endpoints, local_ip);
            let _open = Open { service: service.clone(), id: client.id };
            client.about().certificate = caller.connection.certificate.clone();
            connections::register(client.clone());
            let mut session = Session::new(service.clone(), port, client.clone());
            session.show_certificate(caller.certified_user()).await;
            let served = tokio::select! {
                biased;
                () = cut_off(caller.standing.revoked(), &client) => Ok(()),
                served = Connection::new(&service, session, stream, gate, stopped).serve() => served,
            };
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

/// Kills a client once its certificate is `revoked`, and ends when its commands have had their time.
async fn cut_off(revoked: impl Future<Output = ()>, client: &Client) {
    revoked.await;
    client.kill();
    tokio::time::sleep(REVOKED_WITHIN).await;
}

/// Tells a client of protected mode, and closes its connection.
async fn deny(mut stream: Stream, address: SocketAddr, service: &Service) {
    if service.log_throttle.is_news("protected mode") {
        tracing::warn!(%address, "protected mode has refused a client; set requirepass, or protected-mode no");
    }
    let told = async {
        stream.write_all(DENIED).await?;
        stream.shutdown().await?;
        // A close with unread input would reset the connection, and the client might never see the error.
        tokio::io::copy(&mut stream.take(DENIED_READ_BYTES), &mut tokio::io::sink()).await
    };
    // The connection ends either way.
    let _ = tokio::time::timeout(DENIED_WITHIN, told).await;
}

/// Forgets a client when its connection ends.
pub(crate) struct Open {
    pub(crate) service: Arc<Service>,
    pub(crate) id: u64,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.service.clients.remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::keyspace::{Member, MemberId};
    use crate::memory::MemoryKeyspace;
    use crate::settings::Setting;

    #[tokio::test]
    async fn protected_mode_tells_another_machine_why_it_is_refused() {
        let member = Member { id: MemberId(1), host: "127.0.0.1".into(), port: 1, cluster_port: 2 };
        let keyspace = Arc::new(MemoryKeyspace::new(1, vec![member]));
        let service = Service::new(keyspace, None, crate::Config::default());
        let address: SocketAddr = "192.0.2.1:1".parse().unwrap();
        assert!(!service.is_protected_from(address.ip()) && service.is_open_to_all());
        service.configure(&[Setting::ProtectedMode(true)]).await.unwrap();
        assert!(service.is_protected_from(address.ip()) && !service.is_open_to_all());

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(b"PING\r\n").await.unwrap();
        client.shutdown().await.unwrap();
        deny(Stream::Plain(listener.accept().await.unwrap().0), address, &service).await;
        let mut reply = String::new();
        client.read_to_string(&mut reply).await.unwrap();
        assert!(reply.starts_with("-DENIED ") && reply.lines().count() == 1, "{reply}");
    }
}
