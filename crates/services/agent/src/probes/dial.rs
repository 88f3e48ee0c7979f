//! Runs one probe.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::response::Parts;
use http::{Request, StatusCode};
use quorate_http_client::{Connection, HeadOptions};
use quorate_registry::records::{Probe, Status};
use quorate_tls::{Allowed, Authorities, Caller, Dialer, Stream, Versions};
use rustix::io::Errno;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use super::target::{Exchange, Target, Trust, not_allowed};
use super::{Networks, grpc, redirect};

/// The longest head of a response, and how much of its body is read and dropped.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// How long the body may take. A connection that is closed before it would fill the service's log with errors.
const BODY_WITHIN: Duration = Duration::from_millis(100);
/// As in Consul.
const REDIRECTS_MAX: usize = 10;
/// The most name lookups in flight. Each takes a thread, and cannot be cancelled.
const LOOKUPS_MAX: usize = 256;
/// The errors that mean that this machine is short of files or memory.
const SHORTAGES: [Errno; 4] = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM];

/// The status that a probe has found, and the check's output. The output has no text that the service chose.
pub(super) type Finding = (Status, String);

/// What all probes of a node share.
#[derive(Debug)]
pub struct Connector {
    networks: Networks,
    lookups: Arc<Semaphore>,
    /// One for each [`Trust`], without and with HTTP/2. The system's authorities are read when a check first needs them.
    dialers: [[OnceLock<Result<Dialer, String>>; 2]; 2],
}

impl Connector {
    /// A connector that reaches only these networks.
    pub fn new(networks: Networks) -> Self {
        let lookups = Arc::new(Semaphore::new(LOOKUPS_MAX));
        Connector { networks, lookups, dialers: Default::default() }
    }

    /// Probes once. None if this machine lacks the resources, which says nothing about the service.
    pub async fn probe(&self, probe: &Probe, limit: Duration) -> Option<Finding> {
        let target = match Target::of(probe) {
            Ok(target) => target,
            Err(why) => return Some((Status::Critical, why)),
        };
        let what = match &target.exchange {
            Exchange::None => format!("TCP connect {}", probe.tcp),
            Exchange::Http(request) => format!("HTTP {} {}", request.method(), probe.http),
            Exchange::Grpc { .. } => format!("gRPC check {}", probe.grpc),
        };
        let (status, detail) = match self.run(probe, target, Instant::now() + limit).await {
            Ok(finding) => finding,
            Err(error)
                if Errno::from_io_error(&error).is_some_and(|it| SHORTAGES.contains(&it)) =>
            {
                return None;
            }
            Err(error) => (Status::Critical, error.to_string()),
        };
        Some((status, format!("{what}: {detail}")))
    }

    async fn run(
        &self,
        first: &Probe,
        mut target: Target,
        deadline: Instant,
    ) -> io::Result<Finding> {
        let mut redirected: Option<Probe> = None;
        for _ in 0..=REDIRECTS_MAX {
            let probe = redirected.as_ref().unwrap_or(first);
            let stream = self.open(&target, &probe.tls_server_name, deadline).await?;
            let response = match target.exchange {
                Exchange::None => return Ok((Status::Passing, "Success".into())),
                Exchange::Http(request) => exchange(stream, *request, deadline).await?,
                Exchange::Grpc { url, service } => {
                    return timeout_at(deadline, Box::pin(grpc::check(stream, url, service)))
                        .await?;
                }
            };
            let Some(next) = redirect::follow(probe, &response) else {
                let status = match response.status {
                    code if code.is_success() => Status::Passing,
                    StatusCode::TOO_MANY_REQUESTS => Status::Warning,
                    _ => Status::Critical,
                };
                return Ok((status, response.status.to_string()));
            };
            target = Target::of(&next)
                .map_err(|_| io::Error::other("a redirect names no valid HTTP URL"))?;
            redirected = Some(next);
        }
        Err(io::Error::other(format!("more than {REDIRECTS_MAX} redirects")))
    }

    async fn open(
        &self,
        target: &Target,
        server_name: &str,
        deadline: Instant,
    ) -> io::Result<Stream> {
        let addresses = timeout_at(deadline, self.resolve(&target.host)).await??;
        let tcp = self.connect(addresses, target.port, deadline).await?;
        let Some(trust) = target.tls else { return Ok(Stream::Plain(tcp)) };
        let dialer = self.dialer(trust, matches!(target.exchange, Exchange::Grpc { .. }))?;
        let name = if server_name.is_empty() { target.host.as_str() } else { server_name };
        timeout_at(deadline, dialer.connect(name, tcp)).await?
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![address]);
        }
        let permit = self.lookups.clone().acquire_owned().await.map_err(io::Error::other)?;
        let host = host.to_owned();
        let lookup = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            Ok((host, 0).to_socket_addrs()?.map(|address| address.ip()).collect())
        });
        lookup.await?
    }

    /// Connects to the first allowed address that accepts. The name is not resolved again, so it cannot change in between.
    async fn connect(
        &self,
        all: Vec<IpAddr>,
        port: u16,
        deadline: Instant,
    ) -> io::Result<TcpStream> {
        let allowed: Vec<_> = all.iter().filter_map(|it| self.networks.allowed(*it)).collect();
        let why = all.first().map_or("the name has no address".into(), |it| not_allowed(*it));
        let mut error = io::Error::other(why);
        for (tried, address) in allowed.iter().enumerate() {
            // An address that does not answer must leave time for the others.
            let left = deadline.saturating_duration_since(Instant::now());
            let share = left.div_f64((allowed.len() - tried) as f64);
            match timeout(share, TcpStream::connect(SocketAddr::new(*address, port))).await {
                Ok(Ok(tcp)) => return Ok(tcp),
                Ok(Err(refused)) => error = refused,
                Err(elapsed) => error = elapsed.into(),
            }
        }
        Err(error)
    }

    /// A dialer that shows no certificate: the node's own would let any user who may register a check act as the node.
    fn dialer(&self, trust: Trust, is_http2: bool) -> io::Result<&Dialer> {
        let dialer = self.dialers[trust as usize][usize::from(is_http2)].get_or_init(|| {
            let authorities = match trust {
                Trust::System => Authorities::System,
                Trust::Anyone => Authorities::Anyone,
            };
            let (allowed, versions) = (Allowed::default(), Versions::default());
            // A server that is offered no protocol takes HTTP/1.1, and the server of a TCP check might refuse an offer.
            let protocols: &'static [&'static str] = if is_http2 { &["h2"] } else { &[] };
            let caller = Caller { pair: None, authorities, allowed, versions, protocols };
            Dialer::new(&caller).map_err(|error| error.to_string())
        });
        dialer.as_ref().map_err(|why| io::Error::other(why.clone()))
    }
}

async fn exchange(stream: Stream, request: Request<Bytes>, deadline: Instant) -> io::Result<Parts> {
    let options =
        HeadOptions { has_title_case: true, bytes_max: Some(RESPONSE_BYTES_MAX), is_lenient: true };
    let mut connection = Connection::over(stream, options).await?;
    let head = timeout_at(deadline, connection.send(request)).await??;
    // The status is known, whatever becomes of the body.
    let _ = timeout(BODY_WITHIN, discard_body(connection)).await;
    Ok(head)
}

async fn discard_body(mut connection: Connection) {
    let mut bytes = 0;
    while bytes < RESPONSE_BYTES_MAX
        && let Ok(Some(piece)) = connection.next_piece().await
    {
        bytes += piece.len();
    }
}
