//! A store in a bucket of S3, or of a server with its API. `docs/operate/object-stores.md` lists what the server must do.

mod credentials;
mod profile;
mod proxy;
#[cfg(test)]
mod tests;
mod transport;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::HttpError;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig, RetryError};
use quorate_archive::{Page, StoreError, StoreFuture};
use quorate_core::lock;

use crate::store::{Backend, KeyPrefix, ListQuery, PutMode};
use crate::{invalid, unavailable};
use profile::Profile;
use proxy::Proxies;
use transport::Transport;

/// The quick retries within one attempt. [`Patience`](crate::Patience) waits for longer.
const RETRIES_MAX: usize = 3;
const RETRY_WITHIN: Duration = Duration::from_secs(10);
/// The object that tests conditional writes. It stays, so a writer needs no right to delete.
const PROBE: &str = ".probe-conditions";
/// Listings hide the names with this start. Earlier versions have left random ones.
const PROBE_START: &str = ".probe-";
/// So many listings can go on with a token at the same time.
const NEXT_PAGES_MAX: usize = 8;
/// The variables that `object_store` interprets by itself.
const PASSED_VARIABLES: &[&str] = &[
    "AWS_VIRTUAL_HOSTED_STYLE_REQUEST",
    "AWS_USE_DUALSTACK_ENDPOINT",
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_SSE_KMS_KEY_ID",
    "AWS_ROLE_SESSION_NAME",
    "AWS_ENDPOINT_URL_STS",
    "AWS_SESSION_TOKEN",
];

/// Names with their values, none of which is empty.
pub(crate) type Settings = BTreeMap<String, String>;

pub(crate) struct Bucket {
    /// A client whose writes carry a checksum, and one whose writes do not.
    clients: [AmazonS3; 2],
    omits_checksums: AtomicBool,
    /// Whether a connection to the server was ever made.
    is_reached: Arc<AtomicBool>,
    prefix: KeyPrefix,
    /// The start of the message for credentials that cannot be fetched.
    without_credentials: &'static str,
    obeys_conditions: AtomicBool,
    /// The last pages that had more: the folder, the last name, and the server's token for the next page.
    next_pages: Mutex<VecDeque<(String, String, String)>>,
}

/// The environment of this process.
pub(crate) fn variables() -> Settings {
    let mut variables = Settings::new();
    for (name, value) in std::env::vars_os().filter(|(_, value)| !value.is_empty()) {
        variables.insert(name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned());
    }
    variables
}

impl Bucket {
    /// `location` is the URL after `s3://`. No error quotes it, because it may hold a secret by mistake.
    pub(crate) fn open(location: &str, variables: &Settings) -> Result<Self, StoreError> {
        let (path, query) = location.split_once('?').unwrap_or((location, ""));
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        if !is_name(bucket) {
            return Err(invalid(
                "a bucket's URL is s3://BUCKET/PREFIX?endpoint=URL, and holds no credentials",
            ));
        }
        if bucket.ends_with("--x-s3") {
            return Err(invalid(
                "a directory bucket lists its objects in no order; use a general purpose bucket",
            ));
        }
        let profile = Profile::locate(variables);
        let in_profile = profile.read().map_err(invalid)?;
        let setting = |names: &[&str], key: &str| {
            names.iter().find_map(|name| variables.get(*name)).or(in_profile.get(key)).cloned()
        };
        let mut endpoint =
            setting(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"], "endpoint_url");
        let mut region = setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                "endpoint" => endpoint = Some(value.into_owned()),
                "region" => region = Some(value.into_owned()),
                _ => {
                    return Err(invalid(
                        "a bucket's URL takes only the parameters endpoint and region",
                    ));
                }
            }
        }
        let retry = RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: RETRY_WITHIN,
            ..RetryConfig::default()
        };
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_retry(retry)
            .with_allow_http(true)
            .with_disable_bulk_delete(true);
        if let Some(endpoint) = endpoint {
            if !is_endpoint(&endpoint) {
                return Err(invalid("the endpoint must be http://HOST:PORT or https://HOST:PORT"));
            }
            builder = builder.with_endpoint(endpoint);
        }
        if let Some(region) = region {
            if !is_name(&region) {
                return Err(invalid("the region must be a name such as eu-west-1"));
            }
            builder = builder.with_region(region);
        }
        let builder = pass(builder, variables, PASSED_VARIABLES);
        let (builder, without_credentials) =
            credentials::choose(builder, variables, profile, &in_profile)?;
        let ca_file = setting(&["AWS_CA_BUNDLE"], "ca_bundle");
        let (clients, is_reached) = build_clients(builder, variables, ca_file).map_err(invalid)?;
        Ok(Self {
            clients,
            omits_checksums: AtomicBool::new(false),
            is_reached,
            prefix: KeyPrefix::new(prefix)?,
            without_credentials,
            obeys_conditions: AtomicBool::new(false),
            next_pages: Mutex::default(),
        })
    }

    /// The client, once it has credentials. Within a request, a failure to fetch them would look like an outage of S3.
    async fn client(&self) -> Result<&AmazonS3, StoreError> {
        let found = self.clients[0].credentials().get_credential().await;
        let found = found.map_err(|error| {
            let message = format!("{}: {}", self.without_credentials, describe(&error));
            let is_busy = cause::<RetryError>(&error).is_some_and(|it| {
                it.status().is_none_or(|it| it.is_server_error() || it.as_u16() == 429)
            });
            // A source that has given credentials before is waited for.
            match is_busy && self.may_recover() {
                true => StoreError::Unavailable(message),
                false => StoreError::Denied(message),
            }
        })?;
        let in_headers =
            [found.key_id.as_str(), found.token.as_deref().unwrap_or_default()].concat();
        if !in_headers.bytes().all(|byte| byte.is_ascii_graphic())
            || found.secret_key.ends_with('\n')
        {
            return Err(StoreError::Denied(
                "the credentials hold a line break or another invalid character".into(),
            ));
        }
        Ok(&self.clients[0])
    }

    fn key(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(self.prefix.key(name)?).map_err(invalid)
    }

    /// A bucket with Object Lock refuses a write without a checksum, and some servers refuse the checksum's header.
    async fn write(&self, name: &str, bytes: Bytes, mode: PutMode) -> Result<(), StoreError> {
        let omits = self.omits_checksums.load(Ordering::Relaxed);
        let outcome = self.write_once(name, bytes.clone(), mode, omits).await;
        if !matches!(outcome, Err(StoreError::Invalid(_))) {
            return outcome;
        }
        match self.write_once(name, bytes, mode, !omits).await {
            Err(StoreError::Invalid(_)) => outcome,
            other => {
                self.omits_checksums.store(!omits, Ordering::Relaxed);
                other
            }
        }
    }

    async fn write_once(
        &self,
        name: &str,
        bytes: Bytes,
        mode: PutMode,
        omits_checksum: bool,
    ) -> Result<(), StoreError> {
        self.client().await?;
        let (key, client) = (self.key(name)?, &self.clients[usize::from(omits_checksum)]);
        let mode = match mode {
            PutMode::Overwrite => object_store::PutMode::Overwrite,
            PutMode::Create => object_store::PutMode::Create,
        };
        client
            .put_opts(&key, bytes.into(), mode.into())
            .await
            .map(drop)
            .map_err(|error| explain(&error, name))
    }

    /// Creates an object twice. Some servers ignore `If-None-Match`, and would let two writers replace each other's manifests.
    async fn check_conditions(&self) -> Result<(), StoreError> {
        for _ in 0..2 {
            match self.write(PROBE, Bytes::from_static(b"1"), PutMode::Create).await {
                Err(StoreError::AlreadyExists(_)) => return Ok(()),
                outcome => outcome?,
            }
        }
        Err(invalid(
            "the server ignores conditional writes (If-None-Match); use a version that has them",
        ))
    }

    /// S3 sorts whole keys, but SeaweedFS sorts each folder, and so lists `1/x` before `1.x`. A page therefore ends only if its
    /// greatest name is in no subfolder. All later keys are then greater in both orders.
    async fn list_page(&self, query: &ListQuery) -> Result<Page, StoreError> {
        let prefix = format!("{}{}", self.prefix.0, query.folder);
        let offset = safe_offset(query).map(|offset| format!("{prefix}{offset}"));
        // An offset ends before the first `-`, so it would list all objects of a large base again for each page.
        let page_token = self.take_token(query);
        let offset = offset.filter(|_| page_token.is_none());
        let mut options =
            PaginatedListOptions { offset, page_token, ..PaginatedListOptions::default() };
        let (mut page, mut greatest) = (Page::default(), String::new());
        loop {
            let (client, used_token) = (self.client().await?, options.page_token.clone());
            let answer = client.list_paginated(Some(prefix.as_str()), options).await;
            let answer = answer.map_err(|error| explain(&error, &query.folder))?;
            for listed in &answer.result.objects {
                if let Some(entry) = self
                    .prefix
                    .entry(query, listed.location.as_ref(), listed.size)
                    .filter(|it| !it.name.starts_with(PROBE_START))
                {
                    greatest = greatest.max(entry.name.clone());
                    page.objects.push(entry);
                }
            }
            // Only the token tells whether keys follow: an answer may be short, or even empty.
            let page_token = answer.page_token.filter(|token| !token.is_empty());
            page.has_more = page_token.is_some();
            let may_end = !greatest.is_empty() && !greatest[query.folder.len()..].contains('/');
            if may_end || !page.has_more {
                let mut next_pages = lock(&self.next_pages);
                next_pages.truncate(NEXT_PAGES_MAX - 1);
                if let Some(token) = page_token {
                    next_pages.push_front((query.folder.clone(), greatest, token));
                }
                return Ok(page);
            }
            if page_token == used_token {
                return Err(unavailable("the server repeats a page of its listing"));
            }
            options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
        }
    }

    /// A token is used only once, so the repetition of a failed listing does not depend on it.
    fn take_token(&self, query: &ListQuery) -> Option<String> {
        let mut next_pages = lock(&self.next_pages);
        let place = next_pages.iter().position(|it| it.0 == query.folder && it.1 == query.after)?;
        next_pages.remove(place).map(|it| it.2)
    }
}

impl Backend for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            if matches!(mode, PutMode::Create) && !self.obeys_conditions.load(Ordering::Relaxed) {
                self.check_conditions().await?;
                self.obeys_conditions.store(true, Ordering::Relaxed);
            }
            self.write(name, bytes, mode).await
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            let (key, client) = (self.key(name)?, self.client().await?);
            let found = client.get(&key).await.map_err(|error| explain(&error, name))?;
            found.bytes().await.map_err(|error| explain(&error, name))
        })
    }

    fn list<'a>(&'a self, query: &'a ListQuery) -> StoreFuture<'a, Page> {
        Box::pin(self.list_page(query))
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let (key, client) = (self.key(name)?, self.client().await?);
            client.delete(&key).await.map_err(|error| explain(&error, name))
        })
    }

    /// A server that was never reached most likely has another address, so that error comes quickly.
    fn may_recover(&self) -> bool {
        self.is_reached.load(Ordering::Relaxed)
    }
}

/// The values of [`Bucket::clients`] and [`Bucket::is_reached`].
fn build_clients(
    builder: AmazonS3Builder,
    variables: &Settings,
    ca_file: Option<String>,
) -> object_store::Result<([AmazonS3; 2], Arc<AtomicBool>)> {
    // The credentials have a transport of their own, so no request for an instance's or a container's metadata meets a proxy.
    let proxies = Proxies::of(variables);
    let for_credentials =
        if credentials::may_ask_sts(variables) { proxies.clone() } else { Proxies::default() };
    let source = Transport::new(ca_file.clone(), for_credentials, Arc::default());
    let credentials = builder.clone().with_http_connector(source).build()?.credentials().clone();
    let is_reached = Arc::new(AtomicBool::new(false));
    let transport = Transport::new(ca_file, proxies, is_reached.clone());
    let builder = builder.with_credentials(credentials).with_http_connector(transport);
    let with_checksums = builder.clone().with_checksum_algorithm(Checksum::SHA256).build()?;
    Ok(([with_checksums, builder.build()?], is_reached))
}

/// An offset within the folder that skips no wanted key, whether the server sorts whole keys or each folder.
fn safe_offset(query: &ListQuery) -> Option<&str> {
    let rest = query.after.strip_prefix(query.folder.as_str())?;
    let plain_bytes = rest.bytes().take_while(u8::is_ascii_alphanumeric).count();
    (plain_bytes > 1).then(|| &rest[..plain_bytes - 1])
}

/// Gives the builder those of the named variables that are set.
fn pass(mut builder: AmazonS3Builder, variables: &Settings, names: &[&str]) -> AmazonS3Builder {
    for name in names {
        let key = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>();
        if let (Ok(key), Some(value)) = (key, variables.get(*name)) {
            builder = builder.with_config(key, value.clone());
        }
    }
    builder
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn is_endpoint(text: &str) -> bool {
    let Ok(url) = text.parse::<http::Uri>() else { return false };
    let has_valid_port =
        url.port().is_some() || url.authority().map(|it| it.as_str()) == url.host();
    matches!(url.scheme_str(), Some("http" | "https"))
        && has_valid_port
        && !text.contains(['@', '?', '#'])
}

fn explain(error: &object_store::Error, name: &str) -> StoreError {
    if matches!(error, object_store::Error::AlreadyExists { .. }) {
        return StoreError::AlreadyExists(name.into());
    }
    let (failure, message) = (cause::<RetryError>(error), describe(error));
    let status = failure.and_then(RetryError::status).map_or(0, |status| status.as_u16());
    match (status, element(failure.and_then(RetryError::body), "Code")) {
        (404, "NoSuchKey") => StoreError::NotFound(name.into()),
        (401 | 403, _) | (400, "ExpiredToken" | "InvalidToken") => StoreError::Denied(format!(
            "{message}; check the AWS credentials and their permissions"
        )),
        (407, _) => StoreError::Denied(format!("{message}; check the login in HTTP_PROXY")),
        (400, "RequestTimeout" | "IncompleteBody") => StoreError::Unavailable(message),
        (300..=405 | 501, _) => {
            invalid(format!("{message}; check the bucket, the region and the endpoint"))
        }
        // A wrong region gets a redirect without a location, and `object_store` tells that only in its text.
        (0, _) if message.contains("redirect without LOCATION") => invalid(message),
        _ => StoreError::Unavailable(message),
    }
}

/// The cause of an error. The rest of a server's answer is left out, because it may repeat the session token.
fn describe(error: &object_store::Error) -> String {
    if let Some(failure) = cause::<RetryError>(error)
        && let Some(status) = failure.status()
    {
        let (code, message) = (element(failure.body(), "Code"), element(failure.body(), "Message"));
        let text = format!("the server answers {status}: {code}: {message}");
        return text
            .trim_end_matches([' ', ':', '.'])
            .chars()
            .filter(|it| !it.is_control())
            .take(400)
            .collect();
    }
    match (cause::<HttpError>(error), error) {
        (Some(failure), _) => failure.to_string(),
        (None, object_store::Error::Generic { source, .. }) => source.to_string(),
        (None, _) => error.to_string(),
    }
}

/// The text of an element in an XML error; empty if there is none.
fn element<'a>(body: Option<&'a str>, name: &str) -> &'a str {
    let rest = body.unwrap_or_default().split_once(format!("<{name}>").as_str());
    rest.and_then(|(_, rest)| rest.split_once('<')).map_or("", |(text, _)| text)
}

/// The first error of type `T` in a chain of causes.
fn cause<'a, T: std::error::Error + 'static>(
    mut error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a T> {
    while !error.is::<T>() {
        error = error.source()?;
    }
    error.downcast_ref()
}
