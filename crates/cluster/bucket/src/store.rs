//! The part of [`ObjectStore`] that is the same for folders and buckets.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_archive::{ObjectInfo, ObjectStore, Page, StoreError, StoreFuture};
use quorate_core::lock;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;

use crate::{Patience, invalid, unavailable};

/// A folder's requests get one thread each, and Tokio lets idle threads take turns. So with a longer time, a standby's polls
/// would keep all threads of a burst, and each thread collects about a megabyte of the allocator's pages.
const IDLE_THREAD_ENDS_AFTER: Duration = Duration::from_millis(50);

/// A folder or a bucket.
pub(crate) trait Backend: Send + Sync {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()>;
    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes>;
    fn list<'a>(&'a self, query: &'a ListQuery) -> StoreFuture<'a, Page>;
    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()>;

    /// Whether it is worth waiting after [`StoreError::Unavailable`].
    fn may_recover(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PutMode {
    Overwrite,
    /// Any existing object is an error.
    Create,
}

pub(crate) struct ListQuery {
    /// It ends with `/`, or is empty.
    pub(crate) folder: String,
    /// It is empty for the first page.
    pub(crate) after: String,
}

/// The start of all keys of a store. It ends with `/`, or is empty.
pub(crate) struct KeyPrefix(pub(crate) String);

pub(crate) struct Store {
    backend: Arc<dyn Backend>,
    patience: Patience,
    runtime: Handle,
}

impl KeyPrefix {
    pub(crate) fn new(path: &str) -> Result<Self, StoreError> {
        Ok(Self(with_slash(checked(path)?)))
    }

    /// The key of an object or a folder. A name with the part `..` is refused, so no manifest leads out of its store.
    pub(crate) fn key(&self, name: &str) -> Result<String, StoreError> {
        checked(&format!("{}{name}", self.0)).map(String::from)
    }

    /// The entry for a listed key, if the query asks for that key.
    pub(crate) fn entry(&self, query: &ListQuery, key: &str, bytes: u64) -> Option<ObjectInfo> {
        let name = key.strip_prefix(self.0.as_str())?;
        let is_wanted = name.starts_with(query.folder.as_str()) && name > query.after.as_str();
        is_wanted.then(|| ObjectInfo { name: name.to_owned(), bytes })
    }
}

impl Store {
    pub(crate) fn new(backend: Arc<dyn Backend>, patience: Patience) -> Result<Self, StoreError> {
        Ok(Self { backend, patience, runtime: runtime().map_err(unavailable)? })
    }

    /// Runs the attempts of a request on the thread of the stores. Dropping the result cancels the request.
    fn run<A: Send + Sync + 'static, T: Send + 'static>(
        &self,
        arguments: A,
        attempt: for<'a> fn(&'a dyn Backend, &'a A) -> StoreFuture<'a, T>,
    ) -> StoreFuture<'_, T> {
        let (backend, patience) = (self.backend.clone(), self.patience);
        let request: StoreFuture<'static, T> = Box::pin(async move {
            let (backend, arguments) = (&*backend, &arguments);
            patience.repeat(backend, &|| attempt(backend, arguments)).await
        });
        Box::pin(async move {
            let mut task = JoinSet::new();
            task.spawn_on(request, &self.runtime);
            task.join_next().await.expect("the set has a task").map_err(unavailable)?
        })
    }
}

impl ObjectStore for Store {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        self.run((name.to_owned(), bytes), |backend, (name, bytes)| {
            backend.put(name, bytes.clone(), PutMode::Overwrite)
        })
    }

    fn put_if_absent<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        self.run((name.to_owned(), bytes), |backend, (name, bytes)| {
            Box::pin(create(backend, name, bytes))
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        self.run(name.to_owned(), |backend, name| backend.get(name))
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> StoreFuture<'a, Page> {
        let query =
            ListQuery { folder: with_slash(folder), after: after.unwrap_or_default().to_owned() };
        self.run(query, |backend, query| {
            Box::pin(async move {
                let mut page = backend.list(query).await?;
                page.objects.sort_unstable_by(|one, other| one.name.cmp(&other.name));
                Ok(page)
            })
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        self.run(name.to_owned(), |backend, name| {
            Box::pin(async move {
                match backend.delete(name).await {
                    Err(StoreError::NotFound(_)) => Ok(()),
                    outcome => outcome,
                }
            })
        })
    }
}

async fn create(backend: &dyn Backend, name: &str, bytes: &Bytes) -> Result<(), StoreError> {
    let outcome = backend.put(name, bytes.clone(), PutMode::Create).await;
    if !matches!(outcome, Err(StoreError::AlreadyExists(_))) {
        return outcome;
    }
    // The object may come from an earlier attempt of this write, whose answer was lost.
    match backend.get(name).await {
        Ok(stored) if stored == *bytes => Ok(()),
        Ok(_) => outcome,
        Err(StoreError::NotFound(_)) => {
            Err(unavailable(format!("another request is changing {name}")))
        }
        Err(error) => Err(error),
    }
}

/// All stores share one thread. Hashing an object or parsing a listing takes milliseconds, which would delay a node's clients.
fn runtime() -> std::io::Result<Handle> {
    static STARTED: Mutex<Option<Handle>> = Mutex::new(None);
    let mut started = lock(&STARTED);
    if let Some(handle) = started.as_ref() {
        return Ok(handle.clone());
    }
    let runtime = Builder::new_current_thread()
        .enable_all()
        .thread_keep_alive(IDLE_THREAD_ENDS_AFTER)
        .build()?;
    let handle = runtime.handle().clone();
    let serve = move || runtime.block_on(std::future::pending::<()>());
    std::thread::Builder::new().name("bucket".into()).spawn(serve)?;
    Ok(started.insert(handle).clone())
}

/// A path without one `/` at each end, if all its parts are valid.
fn checked(path: &str) -> Result<&str, StoreError> {
    let rest = path.strip_prefix('/').unwrap_or(path);
    let inner = rest.strip_suffix('/').unwrap_or(rest);
    if rest.is_empty() || inner.split('/').all(is_valid_part) {
        return Ok(inner);
    }
    Err(invalid(format!(
        "the path {path:?} has a part that is empty, is `.` or `..`, or holds a control character"
    )))
}

pub(crate) fn is_valid_part(part: &str) -> bool {
    !matches!(part, "" | "." | "..") && !part.bytes().any(|byte| byte.is_ascii_control())
}

fn with_slash(folder: &str) -> String {
    match folder.trim_end_matches('/') {
        "" => String::new(),
        folder => format!("{folder}/"),
    }
}
