//! Remembers where sorted sets have no records, so that a series of removals does not scan its own tombstones again and again.
//!
//! This is a cache: it changes no result. It keeps one hint for each family of records of a value.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::layout::ELEMENT_PREFIX_BYTES;

const HINTS_MAX: usize = 128;

/// Where a family has no records.
#[derive(Clone, Debug)]
pub(super) enum Gap {
    /// After the first key, up to and including the second.
    Between(Bytes, Bytes),
    /// Before the first key and after the second.
    Outside(Bytes, Bytes),
}

/// The hints by the key prefix of their family.
#[derive(Clone, Debug, Default)]
pub(super) struct Gaps(RefCell<BTreeMap<[u8; ELEMENT_PREFIX_BYTES], Gap>>);

impl Gaps {
    /// The hint for the family that a key is in.
    pub(super) fn around(&self, key: &[u8]) -> Option<Gap> {
        self.0.borrow().get(key.first_chunk::<ELEMENT_PREFIX_BYTES>()?).cloned()
    }

    pub(super) fn remember(&self, mut gap: Gap) {
        let (Gap::Between(low, high) | Gap::Outside(low, high)) = &mut gap;
        let Some(family) = low.first_chunk().copied() else { return };
        // A key from the engine may keep a whole block in memory.
        (*low, *high) = (Bytes::copy_from_slice(low), Bytes::copy_from_slice(high));
        let mut hints = self.0.borrow_mut();
        if hints.len() == HINTS_MAX {
            hints.clear();
        }
        hints.insert(family, gap);
    }

    /// Narrows the gap in which a record appears.
    pub(super) fn fill(&mut self, key: &Bytes) {
        let family = key.first_chunk::<ELEMENT_PREFIX_BYTES>();
        match family.and_then(|family| self.0.get_mut().get_mut(family)) {
            Some(Gap::Between(low, high)) if *low < *key && *key <= *high => *low = key.clone(),
            Some(Gap::Outside(low, _)) if *key < *low => *low = key.clone(),
            Some(Gap::Outside(_, high)) if *key > *high => *high = key.clone(),
            _ => {}
        }
    }
}
