//! Opens a store: reads its record about itself, and the tables that it keeps in memory too.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::{AnyEngine, Batch, BatchNumber, EngineError, View};

use super::arena::Arena;
use super::auth::{self, AuthTable};
use super::changes::Followers;
use super::directory::{self, Directory};
use super::emptied::Emptied;
use super::layout::{META_KEY, all_keys, damaged};
use super::leases::Leases;
use super::map::Map;
use super::meta::Meta;
use super::pending::Pending;
use super::range_tombstones::{self, RangeTombstone};
use super::version::Version;
use super::{Ledger, Store};
use crate::error::Error;
use crate::request::Revision;

/// What an engine holds and memory too.
#[derive(Default)]
pub(super) struct Tables {
    pub(super) leases: Leases,
    pub(super) auth: Arc<AuthTable>,
    pub(super) directory: Directory,
    pub(super) ledger: Option<Ledger>,
    pub(super) range_tombstones: Vec<RangeTombstone>,
}

impl Tables {
    /// Whether a key of the map is of one of them.
    pub(super) fn hold(raw: &[u8]) -> bool {
        Leases::hold(raw)
            || auth::holds(raw)
            || directory::holds(raw)
            || Ledger::hold(raw)
            || range_tombstones::holds(raw)
    }

    pub(super) fn read(map: Map<'_>) -> Result<Self, EngineError> {
        Ok(Tables {
            leases: Leases::read(map)?,
            auth: auth::read(map)?,
            directory: directory::read(map)?,
            ledger: Ledger::read(map)?,
            range_tombstones: range_tombstones::read(map)?,
        })
    }
}

impl Store {
    /// The empty store, at revision 1, in memory.
    pub fn in_memory() -> Self {
        Store::of(AnyEngine::in_memory(), Meta::EMPTY, Tables::default(), &[], Mutants::NONE)
    }
}

impl Store {
    /// The store in an engine; the empty one, at revision 1, in an engine that holds nothing.
    ///
    /// # Errors
    /// What the engine could not read, or what is no store that this version knows.
    pub fn open(engine: AnyEngine, mutants: Mutants) -> Result<Self, Error> {
        match Store::open_anyway(engine, mutants) {
            (store, None) => Ok(store),
            (_, Some(error)) => Err(error.into()),
        }
    }

    /// As [`Store::open`]; but if the engine could not be read, says why, and gives a store that must not be used until
    /// another one was taken in.
    pub fn open_anyway(engine: AnyEngine, mutants: Mutants) -> (Self, Option<EngineError>) {
        let read = read_meta(&engine).and_then(|meta| Ok((meta, Tables::read(Map::new(&engine))?)));
        match read {
            Ok(((meta, applied), tables)) => {
                let mut store = Store::of(engine, meta, tables, &applied, mutants);
                let failed = store.mutate().err();
                (store, failed)
            }
            Err(error) => {
                let mut store = Store::of(engine, Meta::EMPTY, Tables::default(), &[], mutants);
                store.is_unread = !mutants.has("writes_over_what_it_could_not_read");
                (store, Some(error))
            }
        }
    }

    /// The deliberate bugs that show when a store is opened.
    fn mutate(&mut self) -> Result<(), EngineError> {
        if self.mutants.has("revision_goes_back_after_compaction_crash") {
            self.meta.revision = self.newest_live_revision()?;
        }
        Ok(())
    }

    fn of(engine: AnyEngine, meta: Meta, tables: Tables, applied: &[u8], mutants: Mutants) -> Self {
        let Tables { leases, auth, directory, ledger, range_tombstones } = tables;
        Store {
            engine,
            pending: Pending::default(),
            arena: Arena::default(),
            batch: Batch::default(),
            written: BatchNumber(0),
            meta,
            leases,
            auth,
            directory,
            ledger,
            followers: Followers::default(),
            reserved_tail: None,
            touched: None,
            range_tombstones,
            emptied: Emptied::default(),
            deleted_at_once: usize::MAX,
            deletions_left: usize::MAX,
            lease_keys_deleted: 0,
            applied: applied.to_vec(),
            is_meta_stale: false,
            is_unread: false,
            mutants,
        }
    }

    /// The revision of the newest version that is left: what a store that kept no record would take for its own.
    fn newest_live_revision(&self) -> Result<Revision, EngineError> {
        let mut newest = Meta::EMPTY.revision;
        for passed in self.map().pass_now(&all_keys()) {
            let Some((_, record)) = passed? else { continue };
            newest = newest.max(Version::place_in(&record)?.revision);
        }
        Ok(newest)
    }
}

/// What the state in an engine stands for, as [`Store::applied`] says it, if there is one that is not damaged.
///
/// # Errors
/// If the engine could not be read, which says nothing against the state.
pub fn applied_in(engine: &AnyEngine) -> Result<Option<Bytes>, EngineError> {
    match read_meta(engine) {
        Ok((_, applied)) => Ok(Some(applied).filter(|applied| !applied.is_empty())),
        Err(error) if error.is_damage() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The store's record about itself, and what its caller gave it to keep.
fn read_meta(engine: &AnyEngine) -> Result<(Meta, Bytes), EngineError> {
    match engine.get(META_KEY)? {
        Some(record) => Meta::decode(&record),
        None if engine.scan(..).next().transpose()?.is_none() => Ok((Meta::EMPTY, Bytes::new())),
        None => {
            let why = "it is not there, though other records are";
            Err(damaged("the store's record about itself", why))
        }
    }
}
