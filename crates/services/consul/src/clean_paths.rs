//! Paths with a doubled slash, as programs make them when they join an address, a prefix and a key.
//!
//! Consul redirects them to the *clean* path, which has single slashes. A 404 in its place would pass for a missing key.
//!
//! | path | here |
//! |---|---|
//! | `//v1/…` | It is redirected. |
//! | `kv//?recurse`, `kv/config//app` | A key may have such a name. A read gives the named keys if there are any, or else the clean ones. |

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, Uri, header};
use quorate_frontend::plain_http::{HttpApi, HttpRequest, Responding, TEXT, text};

use crate::call::{Query, ReadOptions};
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::fairness::GatedRequest;
use crate::service::{BODY_BYTES_MAX, Service};

const DOUBLED_PREFIX: &str = "//v1/";

/// Redirects the calls of a client whose address ends with a slash.
#[derive(Debug)]
pub(crate) struct DoubledPrefix;

impl HttpApi for DoubledPrefix {
    fn prefix(&self) -> &'static str {
        DOUBLED_PREFIX
    }

    fn body_bytes_max(&self) -> usize {
        BODY_BYTES_MAX
    }

    fn is_urgent(&self, _: &Parts) -> bool {
        false
    }

    fn respond(&self, request: Result<HttpRequest, (StatusCode, String)>) -> Responding<'_> {
        Box::pin(std::future::ready(match request {
            Ok(request) => redirect_doubled_prefix(&request.head.uri)
                .unwrap_or_else(|| text(StatusCode::BAD_REQUEST, TEXT, "the path is invalid")),
            Err((status, why)) => text(status, TEXT, why),
        }))
    }
}

impl Service {
    /// Executes a read for which [`clean_query`] has given `clean`.
    pub(crate) async fn read_named_or_clean(
        &self,
        [named, clean]: [&Query; 2],
        options: ReadOptions,
        caller: &Caller,
        gated: GatedRequest<'_>,
    ) -> Result<Response<Bytes>, ConsulError> {
        let read = |query, options| Box::pin(self.read(query, options, caller, gated));
        let mut empty = Vec::new();
        for query in [named, clean] {
            match read(query, ReadOptions { seen: None, ..options }).await {
                Ok(response) if response.status() != StatusCode::OK => empty.push(query),
                Ok(_) if options.seen.is_some() => return read(query, options).await,
                // The choice must not tell whether a key exists that the caller may not read.
                Err(error) if error.status == StatusCode::FORBIDDEN => {}
                outcome => return outcome,
            }
        }
        match empty[..] {
            [_, _] if options.seen.is_some() => tokio::select! {
                outcome = read(named, options) => outcome,
                outcome = read(clean, options) => outcome,
            },
            _ => read(empty.first().unwrap_or(&named), options).await,
        }
    }
}

/// The redirect for a path that begins with `//v1/`. Unlike Consul's 301, it lets no client turn a write into a read.
pub fn redirect_doubled_prefix(uri: &Uri) -> Option<Response<Bytes>> {
    let target = uri.path_and_query()?.as_str();
    let location = HeaderValue::from_str(target.strip_prefix('/')?).ok();
    let location = location.filter(|_| target.starts_with(DOUBLED_PREFIX))?;
    let mut response = text(StatusCode::PERMANENT_REDIRECT, TEXT, "the path has a doubled slash\n");
    response.headers_mut().insert(header::LOCATION, location);
    Some(response)
}

/// The same read with a clean key; none if it reads no keys, or its key is clean.
pub(crate) fn clean_query(query: &Query) -> Option<Query> {
    let clean = |key: &str| (key.starts_with('/') || key.contains("//")).then(|| clean_path(key));
    Some(match query {
        Query::Key(key) => Query::Key(clean(key)?),
        Query::RawKey(key) => Query::RawKey(clean(key)?),
        Query::Tree(prefix) => Query::Tree(clean(prefix)?),
        Query::Keys { prefix, separator } => {
            Query::Keys { prefix: clean(prefix)?, separator: separator.clone() }
        }
        _ => return None,
    })
}

/// A path without a leading slash and without doubled ones.
pub fn clean_path(path: &str) -> String {
    path.split_inclusive('/').filter(|part| *part != "/").collect()
}
