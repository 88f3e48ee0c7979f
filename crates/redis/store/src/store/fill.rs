//! Writes all elements of a new collection, for `SUNIONSTORE`, `SORT` and the like.
//!
//! The records and the [charges](super::budget) are exactly those of adding the elements one by one, because replicas of all
//! versions must refuse the same commands. Only the work differs: nothing is looked up, and each record is written once.
//! Records are written from the highest key down, because the map of pending changes searches each node from its lowest key.

use std::cmp::Reverse;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::budget::cost;
use super::elements::{Elements, Outcome};
use super::names::WholeName;
use super::sorted_sets::Scored;
use crate::collection::{End, PACKED_ELEMENTS_MAX};

/// After so many elements no collection is packed. Only their order matters to a set.
pub(super) const HEAD: usize = PACKED_ELEMENTS_MAX + 1;

impl Store {
    /// The members must differ from each other.
    pub(super) fn fill_set(&mut self, set: &mut Elements, members: &[Scored]) -> Outcome<()> {
        let (head, rest) = members.split_at(HEAD.min(members.len()));
        for (member, _) in head {
            self.add_member(set, member)?;
        }
        for (member, _) in in_writing_order(rest) {
            let key = self.put_name(set, &WholeName::new(member));
            self.charge_lookup(&key, &[])?;
            self.pending.set(key, Some(Bytes::new()));
            set.length += 1;
        }
        Ok(())
    }

    /// The members must differ from each other.
    pub(super) fn fill_sorted_set(
        &mut self,
        set: &mut Elements,
        members: &[Scored],
    ) -> Outcome<()> {
        let (head, rest) = members.split_at(HEAD.min(members.len()));
        for (member, score) in head {
            self.set_score(set, member, None, *score)?;
        }
        self.draft_nodes = Some(Vec::new());
        let ranked: Result<(), EngineError> = rest.iter().try_for_each(|(member, score)| {
            self.insert_ranked(set, *score, &WholeName::new(member))?;
            set.length += 1;
            Ok(())
        });
        self.write_draft_nodes(set);
        ranked?;
        for (member, score) in in_writing_order(rest) {
            self.pending.budget.check()?;
            let record = Bytes::copy_from_slice(&score.to_be_bytes());
            let key = self.put_name(set, &WholeName::new(member));
            self.pending.set(key, Some(record));
        }
        Ok(())
    }

    pub(super) fn fill_list(&mut self, list: &mut Elements, items: &[Bytes]) -> Outcome<()> {
        for item in items.iter().take(HEAD) {
            self.push_item(list, End::Last, item)?;
        }
        for index in (HEAD..items.len()).rev() {
            self.pending.set_given(list.item_key(index as u64), &items[index]);
        }
        list.length = items.len() as u64;
        Ok(())
    }

    /// Counts and charges as [`Store::get`] would, for a record whose value is known.
    pub(super) fn charge_lookup(&self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        self.count_passed();
        self.pending.budget.check()?;
        self.pending.budget.charge_work(cost(key, value));
        Ok(())
    }
}

fn in_writing_order(members: &[Scored]) -> impl Iterator<Item = &Scored> {
    let mut hashed: Vec<_> = members.iter().map(|it| (crc32c::crc32c(&it.0), it)).collect();
    hashed.sort_unstable_by_key(|(hash, _)| Reverse(*hash));
    hashed.into_iter().map(|(_, member)| member)
}

#[cfg(test)]
mod tests {
    use std::ops::Bound::Unbounded;

    use super::*;
    use crate::command::Kind;
    use crate::score::Score;
    use crate::{Slot, StoreLevel};

    #[test]
    fn a_filled_collection_has_the_records_and_charges_of_single_additions() {
        let member = |it: u32| (it.to_string().into(), Score::new((it * 7 % 50).into()).unwrap());
        let members: Vec<Scored> = (0..1_000).map(member).collect();
        let items: Vec<_> = members.iter().map(|it| it.0.clone()).collect();
        let build = |level, kind, is_filled| {
            let mut store = Store::in_memory();
            store.meta.level = level;
            store.begin();
            store.pending.budget.set_charging(true);
            let mut new = store.new_elements(kind, Slot::FIRST);
            assert!(match (kind, is_filled) {
                (Kind::Set, true) => store.fill_set(&mut new, &members).is_ok(),
                (Kind::List, true) => store.fill_list(&mut new, &items).is_ok(),
                (_, true) => store.fill_sorted_set(&mut new, &members).is_ok(),
                _ => members.iter().all(|(name, score)| match kind {
                    Kind::Set => store.add_member(&mut new, name).is_ok(),
                    Kind::List => store.push_item(&mut new, End::Last, name).is_ok(),
                    _ => store.set_score(&mut new, name, None, *score).is_ok(),
                }),
            });
            let charges = (store.pending.budget.charges(), store.passed.get());
            let records: Vec<_> =
                store.records((Unbounded, Unbounded)).map(Result::unwrap).collect();
            (charges, new, records)
        };
        for level in [StoreLevel::CrossShard, StoreLevel::LATEST] {
            for kind in [Kind::Set, Kind::SortedSet, Kind::List] {
                assert!(
                    build(level, kind, true) == build(level, kind, false),
                    "{kind:?} {level:?}"
                );
            }
        }
    }
}
