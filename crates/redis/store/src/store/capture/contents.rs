//! Adds whole values to an outbox: the keys that a feed begins with, and new values.
//!
//! A value that is too large for one step leaves a [`Job`]. That is an element of the key's slot under the id 0, so it follows
//! the key in a split. Its key has the family `J`, the feed's id, the id of the database, and the value's key. Changes of the
//! value go into the outbox between its pages. Each page shows the value as it is then, so the parts agree in the end.

use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;

use crate::capture::{Job, Origin, Outbox, Part, Splice, Write};
use crate::database::Database;
use crate::slot::{Position, Slot, SlotRange};
use crate::store::Store;
use crate::store::databases::DatabaseId;
use crate::store::layout::{self, Bounds, damaged};
use crate::store::names::Name;
use crate::store::value::Value;
use crate::wire::Stored;

const JOBS: u8 = b'J';
/// Contents are added only while an outbox has fewer bytes, so that they leave room for changes.
const FILLED_BYTES: u64 = 1 << 20;
/// How many keys one walk passes, and how many walks and pages one entry makes.
const WALKED_KEYS: u32 = 512;
const STEPS_MAX: usize = 16;

impl Store {
    /// Adds some of the contents that an outbox owes, if it has room.
    pub(super) fn add_contents(&mut self, place: usize) -> Result<(), EngineError> {
        for _ in 0..STEPS_MAX {
            let outbox = self.meta.captures.outboxes[place].clone();
            if !outbox.owes_contents() || is_filled(&outbox) {
                break;
            }
            match outbox.scan {
                Some(scan) if outbox.jobs.is_none() => self.scan_some(place, scan)?,
                _ => self.go_on_with_job(place, &outbox)?,
            }
        }
        Ok(())
    }

    /// Adds a value of the selected database: all of it, or else its first page.
    pub(super) fn append_value(
        &mut self,
        place: usize,
        origin: Origin,
        key: &Bytes,
        value: &Value,
        is_whole: bool,
    ) -> Result<(), EngineError> {
        let database_id = self.selected_id().0;
        let mut job = Job { origin, database_id, key: key.clone(), cursor: Bytes::new() };
        let mut is_partial = self.append_page(place, &mut job, value, true)?;
        while is_partial && is_whole {
            is_partial = self.append_page(place, &mut job, value, false)?;
        }
        if is_partial {
            self.save_job(place, &job);
        }
        Ok(())
    }

    /// The parts of a change that a feed needs, and whether its value is still incomplete. The feed has the beginning of such a
    /// list, and gets what happens behind that with the later pages.
    pub(super) fn fit_to_job(
        &mut self,
        place: usize,
        key: &[u8],
        mut parts: Vec<Part>,
    ) -> Result<(Vec<Part>, bool), EngineError> {
        let Some(mut job) = self.job_of(place, key)? else { return Ok((parts, false)) };
        if matches!(parts.first(), Some(Part::Splice(_))) {
            let mut known = job.cursor[..].try_into().map_or(0, u64::from_be_bytes);
            parts.retain_mut(|part| {
                let Part::Splice(Splice { index, removed, items }) = part else { return true };
                if *index >= known {
                    return false;
                }
                *removed = (*removed).min(known - *index);
                known = known - *removed + items.len() as u64;
                true
            });
            job.cursor = Bytes::copy_from_slice(&known.to_be_bytes());
            self.save_job(place, &job);
        }
        Ok((parts, true))
    }

    /// Ends the job of a value that is gone.
    pub(super) fn drop_job(&mut self, place: usize, key: &[u8]) -> Result<(), EngineError> {
        if let Some(job) = self.job_of(place, key)? {
            self.pending.set(job_key(self.meta.captures.outboxes[place].id, &job), None);
        }
        Ok(())
    }

    pub(super) fn drop_jobs(&mut self, outbox: &Outbox) -> Result<(), EngineError> {
        let keys: Result<Vec<_>, _> =
            self.jobs(outbox).map(|job| job.map(|job| job_key(outbox.id, &job))).collect();
        keys?.into_iter().for_each(|key| self.pending.set(key, None));
        Ok(())
    }

    /// Adds the page at a job's cursor, and moves that. Returns whether there are more.
    fn append_page(
        &mut self,
        place: usize,
        job: &mut Job,
        value: &Value,
        is_new: bool,
    ) -> Result<bool, EngineError> {
        let (parts, next) = self.page_of_parts(&job.key, value, &job.cursor)?;
        let is_partial = next.is_some();
        let write = Write { is_new, is_partial, ..self.describe_write(&job.key, value)? };
        self.append_parts(place, job.origin, write, parts);
        job.cursor = next.unwrap_or_default();
        Ok(is_partial)
    }

    fn go_on_with_job(&mut self, place: usize, outbox: &Outbox) -> Result<(), EngineError> {
        let first = self.jobs(outbox).next().transpose()?;
        let rest = |job: &Job| SlotRange::new(Slot::of(&job.key), outbox.jobs?.last);
        self.outbox_mut(place).jobs = first.as_ref().and_then(rest);
        let Some(mut job) = first else { return Ok(()) };
        self.change_in(DatabaseId(job.database_id), |store| {
            // A flush leaves the jobs of its keys behind.
            let value = store.load_value(&job.key)?.filter(|_| store.selected_database().is_some());
            match value {
                Some(value) if store.append_page(place, &mut job, &value, false)? => {
                    store.save_job(place, &job);
                }
                _ => store.pending.set(job_key(outbox.id, &job), None),
            }
            Ok(())
        })
    }

    /// Adds the keys from a place on, in the order of the databases' ids and of their positions.
    fn scan_some(&mut self, place: usize, scan: (u64, u64)) -> Result<(), EngineError> {
        self.pending.lost.check(SlotRange::ALL)?;
        let ids = Database::all().map(|it| self.id_of(it)).filter(|id| id.0 >= scan.0);
        let slots = self.meta.slots.first().copied();
        let has_keys = |id: &DatabaseId| slots.is_some_and(|slots| self.counts.of(*id, slots) > 0);
        let Some((id, slots)) = ids.filter(has_keys).min().zip(slots) else {
            self.outbox_mut(place).scan = None;
            return Ok(());
        };
        let from = Position::from_number(scan.1).filter(|_| id.0 == scan.0).unwrap_or_default();
        let from = from.max(Position::before_slot(slots.first));
        let next = match from.slot() <= slots.last {
            true => self.change_in(id, |store| store.scan_selected(place, from, slots.last))?,
            false => None,
        };
        let next = next.map_or((id.0 + 1, 0), |position| (id.0, position.number()));
        self.outbox_mut(place).scan = Some(next);
        Ok(())
    }

    /// Returns where to go on in the selected database.
    fn scan_selected(
        &mut self,
        place: usize,
        from: Position,
        last: Slot,
    ) -> Result<Option<Position>, EngineError> {
        let (prefix, mut found) = (self.meta.captures.outboxes[place].prefix.clone(), Vec::new());
        let next = self.walk(from, last, WALKED_KEYS, |key, value| {
            // An expired key is added too, because its removal will be.
            if key.starts_with(&prefix) && value.lease().is_none() {
                found.push((key, value));
            }
            true
        })?;
        let mut previous = None;
        for (key, value) in found {
            let position = Some(Position::before_key(&key));
            // A position cannot tell the keys of one hash apart.
            if position != previous && is_filled(&self.meta.captures.outboxes[place]) {
                return Ok(position);
            }
            self.append_value(place, Origin::Contents, &key, &value, false)?;
            previous = position;
        }
        Ok(next)
    }

    /// The job for a key of the selected database.
    fn job_of(&self, place: usize, key: &[u8]) -> Result<Option<Job>, EngineError> {
        let outbox = &self.meta.captures.outboxes[place];
        if outbox.jobs.is_none_or(|slots| !slots.contains(Slot::of(key))) {
            return Ok(None);
        }
        self.get(&key_of(outbox.id, self.selected_id().0, key))?.map(decode).transpose()
    }

    /// All jobs of an outbox, in the order of their slots.
    fn jobs(&self, outbox: &Outbox) -> impl Iterator<Item = Result<Job, EngineError>> + use<'_> {
        let records = self.job_bounds(outbox).flat_map(move |bounds| self.records(bounds));
        records.map(|record| decode(record?.1))
    }

    /// Where those are stored.
    pub(in crate::store) fn job_bounds(
        &self,
        outbox: &Outbox,
    ) -> impl Iterator<Item = Bounds> + use<'_> {
        let feed = outbox.id;
        let slots = outbox.jobs.into_iter().flat_map(move |slots| {
            self.counts.slots_from(slots.first).take_while(move |slot| *slot <= slots.last)
        });
        let slots = slots.filter(move |slot| self.counts.is_pinned(*slot) && self.meta.owns(*slot));
        slots.map(move |slot| {
            let key = |feed: u64| layout::element_key(slot, 0, JOBS, &[&feed.to_be_bytes()]);
            (Bound::Included(key(feed)), Bound::Excluded(key(feed.saturating_add(1))))
        })
    }

    fn save_job(&mut self, place: usize, job: &Job) {
        let (slot, outbox) = (Slot::of(&job.key), self.outbox_mut(place));
        let SlotRange { first, last } =
            outbox.jobs.unwrap_or(SlotRange { first: slot, last: slot });
        outbox.jobs = Some(SlotRange { first: first.min(slot), last: last.max(slot) });
        let key = job_key(outbox.id, job);
        self.pending.set(key, Some(job.encode()));
        self.counts.pin(slot);
    }
}

fn is_filled(outbox: &Outbox) -> bool {
    outbox.bytes > FILLED_BYTES.min(outbox.bytes_max / 4)
}

fn job_key(feed: u64, job: &Job) -> Bytes {
    key_of(feed, job.database_id, &job.key)
}

fn key_of(feed: u64, database_id: u64, key: &[u8]) -> Bytes {
    let padded = Name::of(key).padded();
    let name: [&[u8]; 3] = [&feed.to_be_bytes(), &database_id.to_be_bytes(), &padded];
    layout::element_key(Slot::of(key), 0, JOBS, &name)
}

fn decode(record: Bytes) -> Result<Job, EngineError> {
    Job::decode(record).map_err(|error| damaged("a record of a feed", error.to_string()))
}
