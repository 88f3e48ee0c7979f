//! Reads the provider's keys from a file or over HTTP.
//!
//! Only the flags and the provider's discovery document name a URL. A token never does, and redirects are not followed.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use http::header::{ACCEPT, HOST, USER_AGENT};
use http::{Request, Uri};
use quorate_http_client::{Connection, HeadOptions};
use quorate_tls::{Allowed, Authorities, Caller, Dialer, Stream, Versions};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;

use super::flags::ProviderConfig;
use super::jwt::PublicKey;

const DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// A token without a key id is tried with each key.
const KEYS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeySource {
    File(PathBuf),
    Url(Uri),
    /// The URL of the document that names the keys' URL (OpenID Connect Discovery).
    Discovery(Uri),
}

pub(super) async fn keys(config: &ProviderConfig) -> io::Result<Vec<PublicKey>> {
    let url = match config.keys.clone() {
        KeySource::File(path) => return spawn_blocking(move || keys_in_file(&path)).await?,
        KeySource::Url(url) => url,
        KeySource::Discovery(discovery) => {
            let document = get(&discovery, config).await?;
            if document["issuer"].as_str() != Some(config.issuer.as_str()) {
                return Err(io::Error::other(
                    "the discovery document has another issuer than --oidc-issuer",
                ));
            }
            let found = document["jwks_uri"]
                .as_str()
                .and_then(url)
                .filter(|it| is_https(it) || !is_https(&discovery));
            found.ok_or_else(|| {
                io::Error::other("the discovery document has no https:// URL in jwks_uri")
            })?
        }
    };
    key_set(&get(&url, config).await?)
}

pub(super) fn keys_in_file(path: &Path) -> io::Result<Vec<PublicKey>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(DOCUMENT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    key_set(&json(&bytes)?)
}

/// An `http` or `https` URL without a user.
pub(super) fn url(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    (matches!(url.scheme_str()?, "http" | "https") && !url.authority()?.as_str().contains('@'))
        .then_some(url)
}

pub(super) fn dialer(ca_file: Option<&Path>) -> io::Result<Dialer> {
    let authorities = ca_file.map_or(Authorities::System, |it| Authorities::File(it.into()));
    let (allowed, versions) = (Allowed::default(), Versions::default());
    let caller = Caller { pair: None, authorities, allowed, versions, protocols: &["http/1.1"] };
    Dialer::new(&caller).map_err(|error| io::Error::other(error.to_string()))
}

async fn get(url: &Uri, config: &ProviderConfig) -> io::Result<Value> {
    let host = url.host().unwrap_or_default();
    let port = url.port_u16().unwrap_or(if is_https(url) { 443 } else { 80 });
    let tcp = TcpStream::connect(format!("{host}:{port}")).await?;
    let stream = if is_https(url) {
        let ca_file = config.ca_file.clone();
        spawn_blocking(move || dialer(ca_file.as_deref())).await??.connect(host, tcp).await?
    } else {
        Stream::Plain(tcp)
    };
    let request = Request::get(url.path_and_query().map_or("/", |it| it.as_str()))
        .header(HOST, url.authority().map_or(host, |it| it.as_str()))
        .header(ACCEPT, "application/json, */*")
        .header(USER_AGENT, "quorate")
        .body(Bytes::new())
        .map_err(io::Error::other)?;
    let mut connection = Connection::over(stream, HeadOptions::default()).await?;
    let status = connection.send(request).await?.status;
    if !status.is_success() {
        return Err(io::Error::other(format!("{url} answers {status}")));
    }
    json(&connection.read_body(DOCUMENT_BYTES_MAX).await?)
}

fn json(bytes: &[u8]) -> io::Result<Value> {
    if bytes.len() > DOCUMENT_BYTES_MAX {
        return Err(io::Error::other("the document is larger than 256 KiB"));
    }
    serde_json::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes))
        .map_err(io::Error::other)
}

/// Keys of unknown types, and keys for encryption, are left out.
fn key_set(document: &Value) -> io::Result<Vec<PublicKey>> {
    let keys = document["keys"].as_array().filter(|it| it.len() <= KEYS_MAX);
    let keys =
        keys.ok_or_else(|| io::Error::other("the document is no JWK set with up to 64 keys"))?;
    Ok(keys.iter().filter_map(PublicKey::of_jwk).collect())
}

fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}
