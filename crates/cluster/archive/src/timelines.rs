//! The timelines of a store. Each is a whole archive, with one history of the cluster.
//!
//! | name | content |
//! |---|---|
//! | `owner`, `points/`, `data/` | the first timeline |
//! | `timelines/NUMBER/` | the same objects of each later one |
//! | `timelines/index/NUMBER` | one line with a random id and the timeline that was left; the writer of this object has the number |

use std::sync::Arc;

use bytes::Bytes;

use crate::format::{OWNER, POINTS, number_in, owner_line};
use crate::{
    Archive, ArchiveError, ArchiveFuture, ObjectStore, Page, Promotion, StoreError, StoreFuture,
};

const INDEX: &str = "timelines/index/";
/// The search for timelines without an index ends so far behind the last one with points.
const EMPTY_TIMELINES_MAX: u64 = 16;

/// The timelines that a store has.
pub struct Timelines {
    store: Arc<dyn ObjectStore>,
    /// Their numbers, in ascending order. The first is always 1.
    pub numbers: Vec<u64>,
    /// The numbers that need no new index.
    indexed: Vec<u64>,
}

/// The objects below a folder of another store.
struct SubStore {
    store: Arc<dyn ObjectStore>,
    folder: String,
}

impl Timelines {
    /// Lists the timelines. One that has lost its index counts if it has points; without any, its start may have failed.
    pub fn list(store: Arc<dyn ObjectStore>) -> ArchiveFuture<'static, Self> {
        Box::pin(async move {
            let listed = store.list_all(INDEX, None).await?;
            let later = listed.iter().filter_map(|it| it.name.strip_prefix(INDEX)?.parse().ok());
            let mut numbers = Vec::from_iter(later.filter(|it| *it > 1).chain([1]));
            numbers.sort_unstable();
            let mut found = Timelines { store, indexed: numbers.clone(), numbers };
            let mut number = found.newest();
            while number < found.newest().saturating_add(EMPTY_TIMELINES_MAX) {
                number += 1;
                let part = store_of(found.store.clone(), number);
                match part.get(OWNER).await {
                    Ok(_) => {}
                    Err(StoreError::NotFound(_)) => break,
                    Err(error) => return Err(error.into()),
                }
                let page = part.list(POINTS, None).await?;
                if page.objects.iter().any(|it| number_in(&it.name).is_some()) {
                    found.numbers.push(number);
                }
            }
            Ok(found)
        })
    }

    /// The timeline that was begun last.
    pub fn newest(&self) -> u64 {
        self.numbers.last().copied().unwrap_or(1)
    }

    pub(crate) fn lacks_index(&self, timeline: u64) -> bool {
        !self.indexed.contains(&timeline)
    }

    /// Opens one of the timelines, even if it has lost its index.
    pub fn open(&self, timeline: u64) -> ArchiveFuture<'_, Archive> {
        Box::pin(async move {
            match Archive::open(store_of(self.store.clone(), timeline)).await {
                Err(ArchiveError::NoArchive) if !self.numbers.contains(&timeline) => {
                    let newest = self.newest();
                    let why =
                        format!("the archive has no timeline {timeline}; the newest is {newest}");
                    Err(ArchiveError::Refused(why))
                }
                opened => opened,
            }
        })
    }

    /// Adds an empty timeline, and returns its number. Of two clusters that try at one time, the ids let only one succeed.
    pub(crate) async fn add(&self, owner: u64, id: u64, parent: u64) -> Result<u64, ArchiveError> {
        let number = self.newest().max(parent).saturating_add(1);
        match claim(&self.store, (owner, id), number, parent).await {
            Err(StoreError::AlreadyExists(_)) => Err(ArchiveError::Refused(format!(
                "timeline {number} has just been begun by another request"
            ))),
            claimed => Ok(claimed.map(|()| number)?),
        }
    }

    /// The newest timeline that was begun by a cluster of the timeline `parent`.
    pub(crate) async fn successor_of(&self, parent: u64) -> Result<Option<u64>, StoreError> {
        for number in self.indexed.iter().rev().take_while(|it| **it > parent) {
            let line = self.store.get(&format!("{INDEX}{number}")).await?;
            if line.ends_with(format!(" after {parent}\n").as_bytes()) {
                return Ok(Some(*number));
            }
        }
        Ok(None)
    }
}

/// Adds the timeline that a promoted standby is to write, if it has one. Each of its members does that.
pub fn claim_timeline<'a>(
    store: &'a Arc<dyn ObjectStore>,
    owner: u64,
    promotion: &'a Promotion,
) -> ArchiveFuture<'a, ()> {
    Box::pin(async move {
        let Some(number) = promotion.next_timeline else { return Ok(()) };
        match claim(store, (owner, promotion.id), number, promotion.timeline).await {
            // The cluster must begin all the same. If the timeline has another writer, its archiver finds and reports that.
            Err(StoreError::AlreadyExists(_)) => Ok(()),
            claimed => Ok(claimed?),
        }
    })
}

async fn claim(
    store: &Arc<dyn ObjectStore>,
    (owner, id): (u64, u64),
    number: u64,
    parent: u64,
) -> Result<(), StoreError> {
    store_of(store.clone(), number).put_if_absent(OWNER, owner_line(owner)).await?;
    let line = format!("quorate-timeline {id:016x} after {parent}\n");
    store.put_if_absent(&format!("{INDEX}{number}"), line.into()).await
}

/// Writes the index of a timeline that the cluster has begun earlier, unless the store still has it.
pub(crate) async fn renew_index(
    store: Arc<dyn ObjectStore>,
    timeline: u64,
    id: u64,
) -> Result<(), StoreError> {
    let (name, line) =
        (format!("{INDEX}{timeline}"), format!("quorate-timeline {id:016x} again\n"));
    match store.put_if_absent(&name, line.into()).await {
        Err(StoreError::AlreadyExists(_)) => Ok(()),
        written => written,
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
