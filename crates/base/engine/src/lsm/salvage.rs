//! Reads what is left of damaged tables.
//!
//! A damaged block may have a newer change to any key in its range, so the older tables alone cannot be trusted there. A lookup
//! decides: the table's filter shows for nearly all other keys that the block never had them.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use lsm_tree::Table;

use super::index;
use super::memtable::Change;
use super::scan::{Merge, Snapshot, Source};
use crate::{OnDamage, Result};

/// The highest key of the damaged blocks that were passed.
type Doubt = Rc<RefCell<Bytes>>;

impl Snapshot {
    /// See [`Engine::salvage`](crate::Engine::salvage).
    pub(super) fn salvage<'a>(
        &'a self,
        from: Bytes,
        on_damage: OnDamage<'a>,
    ) -> impl Iterator<Item = Result<Change>> + 'a {
        let range = (std::ops::Bound::Included(from.clone()), std::ops::Bound::Unbounded);
        let doubt = Doubt::default();
        let in_memory = self
            .memtables
            .all()
            .iter()
            .map(|memtable| -> Source<'_> { Box::new(memtable.ascending(&range).map(Ok)) });
        let in_files = self.tables.runs().map(|run| -> Source<'_> {
            let (from, doubt) = (from.clone(), doubt.clone());
            Box::new(run.iter().flat_map(move |table| {
                intact_changes(self, table, from.clone(), doubt.clone(), on_damage)
            }))
        });
        // A merge compares the next changes of all sources, so it has met a damaged block before it gives a key of its range.
        let is_kept =
            |change: &Result<Change>| !change.as_ref().is_ok_and(|it| self.dropped.contains(&it.0));
        Merge::new(in_memory.chain(in_files), true).filter(is_kept).map(move |change| {
            let (key, value) = change?;
            if value.is_none() || key > *doubt.borrow() {
                return Ok((key, value));
            }
            match self.get(&key) {
                Err(error) if error.is_damage() => Ok((key, None)),
                found => Ok((key, found?)),
            }
        })
    }
}

/// The changes of a table from a key on, without those of damaged blocks.
fn intact_changes<'a>(
    Snapshot { tables, dropped, .. }: &'a Snapshot,
    table: &'a Table,
    mut from: Bytes,
    doubt: Doubt,
    on_damage: OnDamage<'a>,
) -> impl Iterator<Item = Result<Change>> + 'a {
    let last_key = Bytes::copy_from_slice(table.metadata.key_range.max());
    let mut changes = None;
    std::iter::from_fn(move || {
        while from <= last_key {
            let next =
                changes.get_or_insert_with(|| tables.changes_from(table, from.clone())).next();
            match next? {
                Ok(change) => {
                    from = successor(&change.0);
                    return Some(Ok(change));
                }
                Err(error) if error.is_damage() => {}
                Err(error) => return Some(Err(error)),
            }
            let end = match tables.read(table, || index::end_of_block(table, &from)) {
                Ok(Some(end)) => end,
                Err(error) if !error.is_damage() => return Some(Err(error)),
                Ok(None) | Err(_) => last_key.clone(),
            };
            let first = from.as_ref().max(table.metadata.key_range.min().as_ref());
            if !dropped.covers(first, &end) {
                on_damage(first, &end);
            }
            (from, changes) = (successor(&end), None);
            doubt.replace_with(|known| end.max(known.clone()));
        }
        None
    })
}

fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
