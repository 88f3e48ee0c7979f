//! HTTP/1.1 for `object_store`, on our client and our TLS. It follows no redirect.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use http::header::{CONTENT_LENGTH, HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Method, Request, Uri};
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use quorate_http_client::{Connection, HeadOptions, IdleConnections};
use quorate_tls::{Allowed, Authorities, Caller, Dialer, Stream, Versions};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::proxy::{Proxies, Proxy};

const CONNECT_WITHIN: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The timeout of an upload grows with its size, by this rate.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// A firewall may have dropped a connection that was idle for longer.
const IDLE_FOR_MAX: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug)]
pub(super) struct Transport {
    ca_file: Option<String>,
    proxies: Proxies,
    /// The first connection sets it.
    is_reached: Arc<AtomicBool>,
    /// The first TLS connection creates the dialer, so plain HTTP works on a host without authorities.
    dialer: OnceLock<Dialer>,
    idle: IdleConnections,
}

impl Transport {
    pub(super) fn new(
        ca_file: Option<String>,
        proxies: Proxies,
        is_reached: Arc<AtomicBool>,
    ) -> Self {
        let idle = IdleConnections::new(IDLE_FOR_MAX, usize::MAX);
        Self { ca_file, proxies, is_reached, dialer: OnceLock::new(), idle }
    }

    async fn exchange(&self, origin: &str, mut request: HttpRequest) -> io::Result<HttpResponse> {
        let url = request.uri().clone();
        let (is_plain, host, port) = server_of(&url);
        let proxy = self.proxies.choose(is_plain, host, port)?;
        let mut connection = match self.idle.take(origin).await {
            Some(connection) => connection,
            None => timeout(CONNECT_WITHIN, self.dial(&url, proxy.as_ref())).await??,
        };
        let bytes = request.body().content_length() as u64;
        if [Method::PUT, Method::POST].contains(request.method()) {
            request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(bytes));
        }
        let host = HeaderValue::from_str(authority(&url)).map_err(io::Error::other)?;
        request.headers_mut().entry(HOST).or_insert(host);
        request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static("quorate"));
        // Without TLS there is no tunnel: the proxy gets the request itself, with the whole URL.
        match proxy.filter(|_| is_plain).map(|it| it.login) {
            Some(Some(login)) => {
                let login = HeaderValue::from_str(&login).map_err(io::Error::other)?;
                request.headers_mut().insert(PROXY_AUTHORIZATION, login);
            }
            Some(None) => {}
            None => {
                let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
                *request.uri_mut() =
                    format!("{}{query}", url.path()).parse::<Uri>().map_err(io::Error::other)?;
            }
        }

        let within = SILENCE_MAX + Duration::from_secs(bytes / UPLOAD_BYTES_PER_SECOND_MIN);
        let (head, body) = request.into_parts();
        // An object is in one piece, so this copies nothing.
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let head = timeout(within, connection.send(Request::from_parts(head, body))).await??;
        let body = read_body(&mut connection).await?;
        self.idle.keep(origin, connection);
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    async fn dial(&self, url: &Uri, proxy: Option<&Proxy>) -> io::Result<Connection> {
        let (is_plain, host, port) = server_of(url);
        let tcp = match proxy {
            None => TcpStream::connect(format!("{host}:{port}")).await?,
            Some(proxy) if is_plain => proxy.connect().await?,
            Some(proxy) => proxy.tunnel(&format!("{host}:{port}"), &self.is_reached).await?,
        };
        tcp.set_nodelay(true)?;
        let stream =
            if is_plain { Stream::Plain(tcp) } else { self.dialer()?.connect(host, tcp).await? };
        self.is_reached.store(true, Ordering::Relaxed);
        Connection::over(stream, HeadOptions::default()).await
    }

    fn dialer(&self) -> io::Result<&Dialer> {
        if let Some(dialer) = self.dialer.get() {
            return Ok(dialer);
        }
        let authorities =
            self.ca_file.as_deref().map_or(Authorities::System, |it| Authorities::File(it.into()));
        let (allowed, versions) = (Allowed::default(), Versions::default());
        let caller =
            Caller { pair: None, authorities, allowed, versions, protocols: &["http/1.1"] };
        let dialer = Dialer::new(&caller)
            .map_err(|error| io::Error::other(format!("{error}; see AWS_CA_BUNDLE")))?;
        Ok(self.dialer.get_or_init(|| dialer))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Self::new(
            self.ca_file.clone(),
            self.proxies.clone(),
            self.is_reached.clone(),
        )))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let origin = format!(
            "{}://{}",
            request.uri().scheme_str().unwrap_or_default(),
            authority(request.uri())
        );
        let outcome = self.exchange(&origin, request).await;
        // `object_store` always retries this kind. That is safe even for a conditional write, which recognises its own bytes.
        outcome.map_err(|error| {
            HttpError::new(HttpErrorKind::Request, io::Error::other(format!("{origin}: {error}")))
        })
    }
}

async fn read_body(connection: &mut Connection) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while connection.announced_bytes().saturating_add(bytes.len() as u64) <= RESPONSE_BYTES_MAX {
        bytes.reserve_exact(connection.announced_bytes() as usize);
        let Some(piece) = timeout(SILENCE_MAX, connection.next_piece()).await?? else {
            return Ok(bytes);
        };
        bytes.extend_from_slice(&piece);
    }
    Err(io::Error::other("the answer is larger than any object of an archive"))
}

/// Whether a URL is without TLS, and its host and port.
fn server_of(url: &Uri) -> (bool, &str, u16) {
    let is_plain = url.scheme_str() == Some("http");
    let port = url.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
    (is_plain, url.host().unwrap_or_default(), port)
}

fn authority(url: &Uri) -> &str {
    url.authority().map_or("", |authority| authority.as_str())
}
