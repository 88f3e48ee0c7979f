//! Reads groups for the metrics. It takes no read index, so a scrape wakes no shard.

use std::ops::Bound::{Excluded, Unbounded};

use quorate_core::GroupId;

use crate::{Coordinators, Offset};

/// A page ends once it has so many groups and offsets, so that it does not hold up its event loop.
const PAGE_ITEMS: usize = 512;

/// How far a group has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupProgress {
    /// The group's id.
    pub id: String,
    /// The number of its members.
    pub members: usize,
    /// Its committed offsets, without their notes; none if they cannot be read.
    pub offsets: Vec<Offset>,
}

impl Coordinators {
    /// The number of groups in a shard, and a page of those after an id. A shard that is not led from here has none.
    pub fn progress(&self, shard: GroupId, after: Option<&str>) -> (usize, Vec<GroupProgress>) {
        let (mut page, mut items) = (Vec::new(), 0);
        let Some((_, store, _)) = self.led().find(|it| it.0 == shard) else { return (0, page) };
        let Some(after) = after else { return (store.groups.len(), page) };
        for (id, group) in store.groups.range::<str, _>((Excluded(after), Unbounded)) {
            let mut offsets = store.fetch_offsets(id, &[]).unwrap_or_default().offsets;
            offsets.iter_mut().for_each(|it| it.metadata = String::new());
            items += 1 + offsets.len();
            page.push(GroupProgress { id: id.clone(), members: group.members.len(), offsets });
            if items >= PAGE_ITEMS {
                break;
            }
        }
        (store.groups.len(), page)
    }
}
