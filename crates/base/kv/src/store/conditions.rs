//! Whether the condition of a transaction holds. A condition over a range must hold for every key there.
//!
//! Most conditions need a pass over their range. Three kinds do not. [`super::judgement`] is built on the first two:
//!
//! - `mod_revision < r` can only fail for a key that was written at `r` or later. If `r` is recent, those are few.
//! - A version is never negative, so a comparison with a negative one comes out the same for all keys.
//! - `version > 0` holds for every key that is there, so the first key decides it.

use bytes::Bytes;
use quorate_core::SortedSet;

use super::answer::State;
use super::layout::{Place, index_bounds, place_of_index};
use super::read::Allowance;
use super::version::{Change, Version};
use crate::error::Error;
use crate::request::{Compare, CompareTarget, RangeEnd, Relation, Revision};

/// If more changes were made since a revision, they are no short cut.
const SHORT_CUT: Allowance = Allowance { keys: 1 << 16, bytes: 16 << 20 };

/// What was found about the keys of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The condition fails for this key, which was last written at this revision.
    Failing(Bytes, Revision),
    /// It fails for no key. One that is there is named, unless there is none or the condition also holds without any.
    NoneFails(Option<Bytes>),
}

impl Found {
    /// A range without keys is compared as one key that is not there.
    pub(super) fn holds(&self, compare: &Compare) -> bool {
        match self {
            Found::Failing(..) => false,
            Found::NoneFails(present) => present.is_some() || compare.holds_for(None),
        }
    }
}

impl State<'_> {
    /// Whether a condition holds. It is `AnswerTooLarge` if it takes more than is allowed to find out.
    pub(super) fn holds(self, compare: &Compare, allowance: &mut Allowance) -> Result<bool, Error> {
        if compare.range.end == RangeEnd::Single {
            let version = self.map.live(&compare.range.start)?;
            return Ok(version.map_or(compare.holds_for(None), |it| is_related(compare, it)));
        }
        Ok(self.look(compare, allowance)?.holds(compare))
    }

    /// Looks at the keys of a condition over a range, in order, until one fails.
    pub(super) fn look(self, compare: &Compare, allowance: &mut Allowance) -> Result<Found, Error> {
        let mut present = None;
        if matches!(compare.target, CompareTarget::Version(..0)) {
            return Ok(Found::NoneFails(present));
        }
        let mut held_at = held_by_its_form(compare);
        for (count, passed) in (0..).zip(self.map.pass_now(&compare.range)) {
            // After as many keys as there were revisions since, the changes are likely the shorter way.
            if let Some(since) = held_at.take_if(|since| count >= self.now.0 - since.0)
                && let Some(found) = self.look_at_changes(compare, since, allowance)?
            {
                return Ok(found);
            }
            spend(allowance, 0)?;
            let Some((key, record)) = passed? else { continue };
            let version = Version::decode(record)?;
            let written = version.place.revision;
            if !is_related(compare, version) {
                return Ok(Found::Failing(key, written));
            }
            present.get_or_insert(key);
            if asks_for_any_key(compare) {
                break;
            }
        }
        Ok(Found::NoneFails(present))
    }

    /// Judges a condition that no key failed at a revision by the changes since, if those are few.
    fn look_at_changes(
        self,
        compare: &Compare,
        since: Revision,
        allowance: &mut Allowance,
    ) -> Result<Option<Found>, Error> {
        let mut left = Allowance { keys: SHORT_CUT.keys.min(allowance.keys), ..SHORT_CUT };
        let before = left.keys;
        let written = self.written_after(since, &mut left);
        allowance.spend(before - left.keys, 0);
        match written {
            Ok(Some(written)) => {
                self.look_again(compare, &Found::NoneFails(None), &written, allowance)
            }
            Ok(None) | Err(Error::AnswerTooLarge) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Brings what was found earlier up to date, given the keys that were written since. None if that takes a new pass.
    pub(super) fn look_again(
        self,
        compare: &Compare,
        earlier: &Found,
        written: &SortedSet<Bytes>,
        allowance: &mut Allowance,
    ) -> Result<Option<Found>, Error> {
        let named = match earlier {
            Found::Failing(key, _) => Some(key),
            Found::NoneFails(present) => present.as_ref(),
        };
        let range = &compare.range;
        let written = written.range::<Bytes, _>(&range.start..).take_while(|key| range.holds(key));
        let mut present = None;
        for key in named.into_iter().chain(written) {
            spend(allowance, 0)?;
            let Some(version) = self.map.live(key)? else { continue };
            let written = version.place.revision;
            if !is_related(compare, version) {
                return Ok(Some(Found::Failing(key.clone(), written)));
            }
            present.get_or_insert(key);
        }
        let is_known = match earlier {
            // The pass ended at that key.
            Found::Failing(..) => false,
            Found::NoneFails(None) => true,
            Found::NoneFails(Some(_)) => present.is_some() || compare.holds_for(None),
        };
        Ok(is_known.then(|| Found::NoneFails(present.cloned())))
    }

    /// The keys that were written after a revision, whether they are still there or not; none if a compaction has been since.
    pub(super) fn written_after(
        self,
        since: Revision,
        allowance: &mut Allowance,
    ) -> Result<Option<SortedSet<Bytes>>, Error> {
        let first = since.next();
        if first < self.compacted {
            return Ok(None);
        }
        let mut keys = SortedSet::new();
        let bounds = index_bounds(Place::first(first), Place::last(Revision::LAST));
        for pair in self.map.scan(bounds).chain(self.map.noted().map(Ok)) {
            let (raw, record) = pair?;
            let place = place_of_index(&raw)?;
            if place.revision < first {
                continue;
            }
            let change = Change::decode(&record, place)?;
            spend(allowance, change.key.len())?;
            if !change.is_deletion {
                keys.insert(change.key);
            }
        }
        Ok(Some(keys))
    }
}

/// Takes one key, and so many bytes that are kept, from an allowance.
fn spend(allowance: &mut Allowance, bytes: usize) -> Result<(), Error> {
    allowance.spend(1, bytes).then_some(()).ok_or(Error::AnswerTooLarge)
}

/// Whether a condition holds for every key that is there, and so only asks whether there is one.
fn asks_for_any_key(compare: &Compare) -> bool {
    use CompareTarget::{CreateRevision, ModRevision};
    let is_zero = matches!(
        compare.target,
        CompareTarget::Version(0) | CreateRevision(Revision(0)) | ModRevision(Revision(0))
    );
    is_zero && matches!(compare.relation, Relation::Greater | Relation::NotEqual)
}

/// A revision at which a condition held for all keys and for an empty range, if its form tells that.
fn held_by_its_form(compare: &Compare) -> Option<Revision> {
    match &compare.target {
        CompareTarget::ModRevision(bound) | CompareTarget::CreateRevision(bound) => {
            (compare.relation == Relation::Less && bound.0 > 0).then(|| Revision(bound.0 - 1))
        }
        _ => None,
    }
}

fn is_related(compare: &Compare, version: Version) -> bool {
    compare.holds_for(Some(&version.into_key_value(Bytes::new(), false)))
}
