//! Maps the number of a database to the *id* under which its keys are stored.
//!
//! A swap exchanges two ids, and a flush gives a database a new one. So neither touches a key. The keys of an id that no database
//! has are out of reach, and are removed in steps (`removal.rs`). Elements are stored by the id of their value alone.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use quorate_core::SortedMap;

use super::Store;
use crate::database::{DATABASES, DATABASES_MAX, Database};
use crate::level::StoreLevel;
use crate::slot::Slot;

/// The ids of further databases begin here. Flushes count their ids up from 16, and never come so far.
const FURTHER_IDS: u64 = 1 << 48;

/// The name of a database in the engine's map. No id is used again after a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DatabaseId(pub(super) u64);

/// The keys of one database in one slot.
pub(super) type Partition = (DatabaseId, Slot);

/// The id of each database. Each of the first 16 begins with its number.
///
/// Every command copies this, and every batch stores it. So the ids of the *further* databases follow from a generation, and only
/// the exceptions are listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Databases {
    ids: [DatabaseId; DATABASES],
    /// How often all further databases were flushed together.
    generation: u64,
    /// The further databases that were flushed or swapped since.
    exceptions: Option<Arc<SortedMap<Database, DatabaseId>>>,
    /// A swap has dropped the watches that were last renewed at this number or before (`watches.rs`).
    pub(super) watches_dropped_upto: u64,
}

impl DatabaseId {
    /// The id that records do not spell out. It is the only one before level 9.
    pub(super) const IMPLICIT: DatabaseId = DatabaseId(0);
}

impl Default for Databases {
    fn default() -> Self {
        Databases {
            ids: std::array::from_fn(|number| DatabaseId(number as u64)),
            generation: 0,
            exceptions: None,
            watches_dropped_upto: 0,
        }
    }
}

impl Databases {
    pub(super) fn id(&self, database: Database) -> DatabaseId {
        let listed = self.ids.get(usize::from(database.number()));
        let listed = listed.or_else(|| self.exceptions.as_ref()?.get(&database));
        listed
            .copied()
            .unwrap_or_else(|| DatabaseId(self.generation_start() + u64::from(database.number())))
    }

    /// The database that has an id; none if it was flushed.
    pub(super) fn with_id(&self, id: DatabaseId) -> Option<Database> {
        if let Some(number) = self.ids.iter().position(|it| *it == id) {
            return Database::new(number);
        }
        let excepted = self.exceptions().find(|it| it.1 == id).map(|it| it.0);
        let found = excepted.or_else(|| Database::new(id.0.checked_sub(self.generation_start())?));
        found.filter(|database| self.id(*database) == id)
    }

    /// Gives a database a new id. The highest id below [`FURTHER_IDS`] is always in use, so the next one has never been.
    pub(super) fn flush(&mut self, database: Database) {
        let ids = self.ids.into_iter().chain(self.exceptions().map(|it| it.1));
        let highest = ids.map(|id| id.0).filter(|id| *id < FURTHER_IDS).max().unwrap_or(0);
        self.set(database, DatabaseId(highest + 1));
    }

    /// Flushes all databases that a level has.
    pub(super) fn flush_all(&mut self, level: StoreLevel) {
        // These come first, because an exception may have the highest id.
        Database::all().take(DATABASES).for_each(|database| self.flush(database));
        if level >= StoreLevel::Managed {
            (self.generation, self.exceptions) = (self.generation + 1, None);
        }
    }

    pub(super) fn swap(&mut self, a: Database, b: Database) {
        let (of_a, of_b) = (self.id(a), self.id(b));
        self.set(a, of_b);
        self.set(b, of_a);
    }

    fn set(&mut self, database: Database, id: DatabaseId) {
        if let Some(listed) = self.ids.get_mut(usize::from(database.number())) {
            *listed = id;
        } else {
            Arc::make_mut(self.exceptions.get_or_insert_default()).insert(database, id);
        }
    }

    fn generation_start(&self) -> u64 {
        FURTHER_IDS + self.generation * DATABASES_MAX as u64
    }

    fn exceptions(&self) -> impl Iterator<Item = (Database, DatabaseId)> {
        self.exceptions.iter().flat_map(|all| all.iter()).map(|(database, id)| (*database, *id))
    }

    pub(super) fn encode_further(&self, record: &mut Vec<u8>) {
        record.put_u64_le(self.generation);
        record.put_u8(self.exceptions().count() as u8);
        for (database, id) in self.exceptions() {
            record.put_u8(database.number());
            record.put_u64_le(id.0);
        }
    }

    /// Takes the ids of the further databases off the front of a record.
    pub(super) fn decode_further(&mut self, rest: &mut Bytes) -> Option<()> {
        self.generation = rest.try_get_u64_le().ok().filter(|it| *it < FURTHER_IDS)?;
        for _ in 0..rest.try_get_u8().ok()? {
            self.set(
                Database::new(rest.try_get_u8().ok()?)?,
                DatabaseId(rest.try_get_u64_le().ok()?),
            );
        }
        Some(())
    }

    pub(super) fn encode(&self, record: &mut Vec<u8>) {
        self.ids.iter().for_each(|id| record.put_u64_le(id.0));
        record.put_u64_le(self.watches_dropped_upto);
    }

    /// Takes it off the front of a record.
    pub(super) fn decode(rest: &mut Bytes) -> Option<Databases> {
        let mut ids = [DatabaseId::IMPLICIT; DATABASES];
        for id in &mut ids {
            *id = DatabaseId(rest.try_get_u64_le().ok()?);
        }
        Some(Databases {
            ids,
            watches_dropped_upto: rest.try_get_u64_le().ok()?,
            ..Databases::default()
        })
    }
}

impl Store {
    /// The id under which keys are read and written now.
    pub(super) fn selected_id(&self) -> DatabaseId {
        self.selected.get().unwrap_or(self.id_of(Database::FIRST))
    }

    /// The database with that id; none while flushed keys are being removed.
    pub(super) fn selected_database(&self) -> Option<Database> {
        self.meta.databases.with_id(self.selected_id())
    }

    pub(super) fn id_of(&self, database: Database) -> DatabaseId {
        self.meta.databases.id(database)
    }

    pub(super) fn is_flushed(&self, id: DatabaseId) -> bool {
        self.meta.databases.with_id(id).is_none()
    }

    /// The ids of the databases that have keys.
    pub(super) fn ids_in_use(&self) -> impl Iterator<Item = DatabaseId> {
        self.counts.ids().filter(|id| !self.is_flushed(*id))
    }

    /// Selects an id while `read` runs.
    pub(super) fn read_in<T>(&self, id: DatabaseId, read: impl FnOnce(&Self) -> T) -> T {
        let before = self.selected.replace(Some(id));
        let result = read(self);
        self.selected.set(before);
        result
    }

    /// Selects an id while `change` runs.
    pub(super) fn change_in<T>(
        &mut self,
        id: DatabaseId,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = self.selected.replace(Some(id));
        let result = change(self);
        self.selected.set(before);
        result
    }
}
