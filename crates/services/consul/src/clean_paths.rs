//! Paths with a doubled slash, as programs make them when they join an address, a prefix and a key.
//!
//! Consul redirects them to the *clean* path, which has single slashes. A 404 or an empty list would pass for missing records.
//!
//! | path | here |
//! |---|---|
//! | `//v1/…`, `/v1//kv/app`, `catalog/node//web-1` | It is redirected. |
//! | `kv//?recurse`, `kv/config//app`, `health/service//web` | A read gives the records with that name, or else the clean ones. |
//! | `agent/service/deregister//dubbo/web` | An id is taken as it is. An unknown one is an error. |

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, Uri, header};
use quorate_frontend::plain_http::{HttpApi, HttpRequest, Responding, TEXT, text};

use crate::call::{Query, ReadOptions};
use crate::caller::Caller;
use crate::decode::PREFIX;
use crate::failure::ConsulError;
use crate::fairness::GatedRequest;
use crate::service::{BODY_BYTES_MAX, Service};

const DOUBLED_PREFIX: &str = "//v1/";
/// The paths that go on with a name or an id that may have slashes of its own.
const BEFORE_NAMES: [&str; 8] = [
    "/v1/kv/",
    "/v1/query/",
    "/v1/agent/service/",
    "/v1/agent/check/",
    "/v1/agent/health/service/",
    "/v1/catalog/service/",
    "/v1/health/service/",
    "/v1/health/checks/",
];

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
            Ok(request) => redirect_doubled_slash(&request.head.uri)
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
                Ok(response) if is_empty(query, &response) => empty.push(query),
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

/// The redirect that removes the first doubled slash, unless that may belong to a name. Unlike Consul's 301, it lets no client
/// turn a write into a read.
pub fn redirect_doubled_slash(uri: &Uri) -> Option<Response<Bytes>> {
    let (before, after) =
        uri.path_and_query()?.as_str().split_at_checked(uri.path().find("//")? + 1)?;
    let target = [before, after.strip_prefix('/')?].concat();
    if !target.starts_with(PREFIX) || BEFORE_NAMES.iter().any(|it| before.starts_with(it)) {
        return None;
    }
    let location = HeaderValue::from_str(&target).ok()?;
    let mut response = text(StatusCode::PERMANENT_REDIRECT, TEXT, "the path has a doubled slash\n");
    response.headers_mut().insert(header::LOCATION, location);
    Some(response)
}

/// Whether the response to a read has no record.
fn is_empty(query: &Query, response: &Response<Bytes>) -> bool {
    let is_empty_list = !matches!(query, Query::RawKey(_)) && response.body().starts_with(b"[]");
    is_empty_list || response.status() != StatusCode::OK
}

/// The same read with a clean key or service; none if it names neither, or the name is clean.
pub(crate) fn clean_query(query: &Query) -> Option<Query> {
    let clean = |key: &str| (key.starts_with('/') || key.contains("//")).then(|| clean_path(key));
    Some(match query {
        Query::Key(key) => Query::Key(clean(key)?),
        Query::RawKey(key) => Query::RawKey(clean(key)?),
        Query::Tree(prefix) => Query::Tree(clean(prefix)?),
        Query::Keys { prefix, separator } => {
            Query::Keys { prefix: clean(prefix)?, separator: separator.clone() }
        }
        Query::Catalog { service, tags } => {
            Query::Catalog { service: clean(service)?, tags: tags.clone() }
        }
        Query::Health { service, tags, is_passing } => {
            Query::Health { service: clean(service)?, tags: tags.clone(), is_passing: *is_passing }
        }
        Query::ServiceChecks(service) => Query::ServiceChecks(clean(service)?),
        Query::WithFilter(query, text) => {
            Query::WithFilter(Box::new(clean_query(query)?), text.clone())
        }
        Query::WithNodeMeta(query, meta) => {
            Query::WithNodeMeta(Box::new(clean_query(query)?), meta.clone())
        }
        Query::Near(query, node) => Query::Near(Box::new(clean_query(query)?), node.clone()),
        _ => return None,
    })
}

/// A path without a leading slash and without doubled ones.
pub fn clean_path(path: &str) -> String {
    path.split_inclusive('/').filter(|part| *part != "/").collect()
}
