//! The timelines of a store. Each is a whole archive, with one history of the cluster.
//!
//! | name | content |
//! |---|---|
//! | `owner`, `points/`, `data/` | the first timeline |
//! | `timelines/NUMBER/` | the same objects of each later one |
//! | `timelines/index/NUMBER` | one line with a random id and the timeline that was left; the writer of this object has the number |

use std::sync::Arc;

use bytes::Bytes;

use crate::format::{OWNER, owner_line};
use crate::{Archive, ArchiveError, ArchiveFuture, ObjectStore, Page, StoreError, StoreFuture};

const INDEX: &str = "timelines/index/";

/// The timelines that a store has.
pub struct Timelines {
    store: Arc<dyn ObjectStore>,
    /// Their numbers, in ascending order. The first is always 1.
    pub numbers: Vec<u64>,
}

/// The objects below a folder of another store.
struct SubStore {
    store: Arc<dyn ObjectStore>,
    folder: String,
}

impl Timelines {
    /// Lists the timelines.
    pub fn list(store: Arc<dyn ObjectStore>) -> ArchiveFuture<'static, Self> {
        Box::pin(async move {
            let listed = store.list_all(INDEX, None).await?;
            let later = listed.iter().filter_map(|it| it.name.strip_prefix(INDEX)?.parse().ok());
            let mut numbers = Vec::from_iter(later.filter(|it| *it > 1).chain([1]));
            numbers.sort_unstable();
            Ok(Timelines { store, numbers })
        })
    }

    /// The timeline that was begun last.
    pub fn newest(&self) -> u64 {
        self.numbers.last().copied().unwrap_or(1)
    }

    /// Opens one of the timelines.
    pub fn open(&self, timeline: u64) -> ArchiveFuture<'_, Archive> {
        Box::pin(async move {
            if !self.numbers.contains(&timeline) {
                let newest = self.newest();
                let why = format!("the archive has no timeline {timeline}; the newest is {newest}");
                return Err(ArchiveError::Refused(why));
            }
            Archive::open(store_of(self.store.clone(), timeline)).await
        })
    }

    /// Adds an empty timeline, and returns its number. Of two clusters that try at one time, the ids let only one succeed.
    pub(crate) async fn add(&self, owner: u64, id: u64, parent: u64) -> Result<u64, ArchiveError> {
        let number = self.newest().max(parent).saturating_add(1);
        store_of(self.store.clone(), number).put_if_absent(OWNER, owner_line(owner)).await?;
        let line = format!("quorate-timeline {id:016x} after {parent}\n");
        match self.store.put_if_absent(&format!("{INDEX}{number}"), line.into()).await {
            Err(StoreError::AlreadyExists(_)) => Err(ArchiveError::Refused(format!(
                "timeline {number} has just been begun by another request"
            ))),
            claimed => Ok(claimed.map(|()| number)?),
        }
    }
}

/// The part of a store that has one timeline.
pub(crate) fn store_of(store: Arc<dyn ObjectStore>, timeline: u64) -> Arc<dyn ObjectStore> {
    match timeline {
        1 => store,
        _ => Arc::new(SubStore { store, folder: format!("timelines/{timeline}/") }),
    }
}

impl SubStore {
    fn whole(&self, name: &str) -> String {
        format!("{}{name}", self.folder)
    }
}

impl ObjectStore for SubStore {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        Box::pin(async move { self.store.put(&self.whole(name), bytes).await })
    }

    fn put_if_absent<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        Box::pin(async move { self.store.put_if_absent(&self.whole(name), bytes).await })
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        Box::pin(async move { self.store.get(&self.whole(name)).await })
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> StoreFuture<'a, Page> {
        Box::pin(async move {
            let after = after.map(|it| self.whole(it));
            let mut page = self.store.list(&self.whole(folder), after.as_deref()).await?;
            for object in &mut page.objects {
                object.name = object.name.strip_prefix(&self.folder).unwrap_or(&object.name).into();
            }
            Ok(page)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move { self.store.delete(&self.whole(name)).await })
    }
}
