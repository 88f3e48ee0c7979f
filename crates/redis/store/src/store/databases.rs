//! Maps the number of a database to the *id* under which its keys are stored.
//!
//! A swap exchanges two ids, and a flush gives a database a new one. So neither touches a key. The keys of an id that no database
//! has are out of reach, and are removed in steps (`removal.rs`). Elements are stored by the id of their value alone.

use bytes::{Buf, BufMut, Bytes};

use super::Store;
use crate::database::{DATABASES, Database};
use crate::slot::Slot;

/// The name of a database in the engine's map. No id is used again after a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DatabaseId(pub(super) u64);

/// The keys of one database in one slot.
pub(super) type Partition = (DatabaseId, Slot);

/// The id of each database. At first that is its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Databases {
    ids: [DatabaseId; DATABASES],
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
            watches_dropped_upto: 0,
        }
    }
}

impl Databases {
    pub(super) fn id(&self, database: Database) -> DatabaseId {
        self.ids[usize::from(database.number())]
    }

    /// The database that has an id; none if it was flushed.
    pub(super) fn with_id(&self, id: DatabaseId) -> Option<Database> {
        Database::new(self.ids.iter().position(|it| *it == id)?)
    }

    /// Gives a database a new id. The highest id is always in use, so the next one has never been.
    pub(super) fn flush(&mut self, database: Database) {
        let highest = self.ids.iter().fold(0, |highest, id| id.0.max(highest));
        self.ids[usize::from(database.number())] = DatabaseId(highest.saturating_add(1));
    }

    pub(super) fn swap(&mut self, a: Database, b: Database) {
        self.ids.swap(a.number().into(), b.number().into());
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
        Some(Databases { ids, watches_dropped_upto: rest.try_get_u64_le().ok()? })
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
