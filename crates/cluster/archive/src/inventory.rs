//! Compares the objects of a point with listings of the store, one request at a time.
//!
//! A request covers all of the point's objects on one page, so the cost does not depend on the number of chains. A listing shows
//! a missing or a cut object, but no altered one.

use quorate_core::SortedMap;

use crate::format::point_name;
use crate::{Archive, RestorePoint, StoreError};

/// The objects of a point that are yet to be looked for, in descending order. A manifest's size is unknown.
#[derive(Default)]
pub(crate) struct Inventory(Vec<(String, Option<u64>)>);

impl Inventory {
    pub(crate) fn of(point: &RestorePoint) -> Self {
        let (head, mut data) = (&point.head, SortedMap::new());
        data.extend(point.pieces().map(|it| ((it.number, it.digest.as_slice()), it)));
        let mut objects =
            Vec::from_iter(data.values().map(|it| (it.object(), Some(it.object_bytes))));
        // A point without chains only stands in for one that cannot be continued.
        let manifests = (head.last_full..=head.number).take_while(|_| !point.chains.is_empty());
        objects.extend(manifests.map(|it| (point_name(it), None)));
        objects.sort_unstable_by(|a, b| b.0.cmp(&a.0));
        Inventory(objects)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.binary_search_by(|it| name.cmp(&it.0)).is_ok()
    }

    /// Looks for the next objects, and returns the names of those that are missing or cut.
    pub(crate) async fn next_lost(&mut self, archive: &Archive) -> Result<Vec<String>, StoreError> {
        let Some(first) = self.0.last().map(|it| it.0.clone()) else { return Ok(Vec::new()) };
        let folder = &first[..first.rfind('/').map_or(0, |it| it + 1)];
        // The page begins just before this object, so most objects of other points are never listed.
        let mut page = archive.store.list(folder, Some(&first[..first.len() - 1])).await?;
        while page.has_more
            && let Some(last) = page.objects.pop_if(|it| it.name < first)
        {
            page = archive.store.list(folder, Some(&last.name)).await?;
        }
        let end = page.objects.last().filter(|_| page.has_more).map(|it| &it.name);
        let is_listed =
            |name: &String| name.starts_with(folder) && end.is_none_or(|end| name <= end);
        let mut lost = Vec::new();
        while let Some((name, bytes)) = self.0.pop_if(|it| is_listed(&it.0)) {
            let found = page.objects.binary_search_by(|it| it.name.cmp(&name));
            if !found.is_ok_and(|place| bytes.is_none_or(|it| it == page.objects[place].bytes)) {
                lost.push(name);
            }
        }
        Ok(lost)
    }
}
