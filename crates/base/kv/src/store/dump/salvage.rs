//! Dumps what is left of a damaged store.
//!
//! Such a dump has only the newest versions, as after a compaction. A history with holes would give wrong answers: an older
//! version would take the place of a lost one, and a key whose tombstone is lost would come back.

use std::cell::RefCell;

use bytes::Bytes;
use quorate_engine::{AnyView, EngineError, OnDamage};

use super::Dump;
use crate::request::{KeyRange, RangeEnd};
use crate::store::layout::{LIVE, is_live, key_of_live, versions_behind};
use crate::store::map::{Map, Pair};

/// The first and the last key of the map that a damaged part may have had.
pub(super) type Damaged = (Bytes, Bytes);

impl Dump {
    /// Reads all versions. If some are damaged, returns a dump of the newest sound ones, and the ranges in which it may lack
    /// keys. Call it before any other read.
    ///
    /// # Errors
    /// What the engine could not read for another reason.
    pub fn without_damage(&self) -> Result<Option<(Dump, Vec<KeyRange>)>, EngineError> {
        match Map::new(&self.view).scan(versions_behind(None)).find_map(Result::err) {
            None => return Ok(None),
            Some(error) if !error.is_damage() => return Err(error),
            Some(_) => {}
        }
        let damaged = RefCell::new(Vec::new());
        let note = |first: &[u8], last: &[u8]| {
            if meets_newest(first, last) {
                damaged
                    .borrow_mut()
                    .push((Bytes::copy_from_slice(first), Bytes::copy_from_slice(last)));
            }
        };
        newest(&self.view, None, &note).try_for_each(|it| it.map(drop))?;
        let damaged = damaged.into_inner();
        let lost = damaged.iter().map(keys_in).collect();
        let dump = Dump { compact_revision: self.revision, damaged: Some(damaged), ..self.clone() };
        Ok(Some((dump, lost)))
    }
}

/// The sound newest versions after a key of the map, or all of them.
pub(super) fn newest<'a>(
    view: &'a AnyView,
    behind: Option<&Bytes>,
    on_damage: OnDamage<'a>,
) -> impl Iterator<Item = Pair> + use<'a> {
    let from = behind.map_or_else(|| vec![LIVE], |raw| [&raw[..], &[0]].concat());
    let changes = view.salvage(from.into(), on_damage);
    let changes = changes.take_while(|it| it.as_ref().ok().is_none_or(|(raw, _)| is_live(raw)));
    changes.filter_map(|it| it.map(|(raw, record)| Some((raw, record?))).transpose())
}

/// Whether a damaged part may have had newest versions outside of the known parts.
pub(super) fn is_new(known: &[Damaged], first: &[u8], last: &[u8]) -> bool {
    meets_newest(first, last) && !known.iter().any(|it| it.0[..] <= *first && *last <= it.1[..])
}

fn meets_newest(first: &[u8], last: &[u8]) -> bool {
    first.first() <= Some(&LIVE) && last.first() >= Some(&LIVE)
}

fn keys_in((first, last): &Damaged) -> KeyRange {
    let key = |raw: &Bytes| is_live(raw).then(|| key_of_live(raw.clone()));
    let end = key(last).map(|it| RangeEnd::Before([&it[..], &[0]].concat().into()));
    KeyRange { start: key(first).unwrap_or_default(), end: end.unwrap_or(RangeEnd::Unbounded) }
}
