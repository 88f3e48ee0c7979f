//! A store in a bucket of S3, or of a server with its API. `docs/operate/object-stores.md` lists what the server must do.

mod credentials;
mod profile;
#[cfg(test)]
mod tests;
mod transport;

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::HttpError;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig, RetryError};
use quorate_archive::{Page, StoreError, StoreFuture};

use crate::store::{Backend, KeyPrefix, ListQuery, PutMode};
use crate::{invalid, unavailable};
use profile::Profile;
use transport::Transport;

/// The archiver retries by itself and reports each failure, so a request gives up early.
const RETRIES_MAX: usize = 3;
const RETRY_WITHIN: Duration = Duration::from_secs(10);
/// The start of the names of the objects that test conditional writes. Listings hide them.
const PROBE: &str = ".probe-";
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
    client: AmazonS3,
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
            .with_disable_bulk_delete(true)
            .with_http_connector(Transport::new(setting(&["AWS_CA_BUNDLE"], "ca_bundle")));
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
        Ok(Self {
            client: builder.build().map_err(invalid)?,
            prefix: KeyPrefix::new(prefix)?,
            without_credentials,
            obeys_conditions: AtomicBool::new(false),
            next_pages: Mutex::default(),
        })
    }

    /// The client, once it has credentials. Within a request, a failure to fetch them would look like an outage of S3.
    async fn client(&self) -> Result<&AmazonS3, StoreError> {
        let found = self.client.credentials().get_credential().await;
        let found = found.map_err(|error| {
            StoreError::Denied(format!("{}: {}", self.without_credentials, describe(&error)))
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
        Ok(&self.client)
    }

    fn key(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(self.prefix.key(name)?).map_err(invalid)
    }

    async fn write(&self, name: &str, bytes: Bytes, mode: PutMode) -> Result<(), StoreError> {
        let (key, client) = (self.key(name)?, self.client().await?);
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
        let name = format!("{PROBE}{:016x}", RandomState::new().hash_one(PROBE));
        match self.write(&name, Bytes::from_static(b"1"), PutMode::Create).await {
            Ok(()) | Err(StoreError::AlreadyExists(_)) => {}
            Err(error) => return Err(error),
        }
        let second = self.write(&name, Bytes::from_static(b"2"), PutMode::Create).await;
        // A probe that stays takes one byte.
        let _ = Backend::delete(self, &name).await;
        match second {
            Err(StoreError::AlreadyExists(_)) => Ok(()),
            Err(error) => Err(error),
            Ok(()) => Err(invalid(
                "the server ignores conditional writes (If-None-Match); use a version that has them",
            )),
        }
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
                    .filter(|it| !it.name.starts_with(PROBE))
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
                let mut next_pages = self.next_pages();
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
        let mut next_pages = self.next_pages();
        let place = next_pages.iter().position(|it| it.0 == query.folder && it.1 == query.after)?;
        next_pages.remove(place).map(|it| it.2)
    }

    fn next_pages(&self) -> MutexGuard<'_, VecDeque<(String, String, String)>> {
        self.next_pages.lock().unwrap_or_else(PoisonError::into_inner)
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
        (400, "RequestTimeout" | "IncompleteBody") => StoreError::Unavailable(message),
        (300..=405 | 501, _) => {
            invalid(format!("{message}; check the bucket, the region and the endpoint"))
        }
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
