//! The registry of scripts and functions. `round.rs` evaluates calls.
//!
//! The registry is no key, so `SCAN`, `FLUSHALL` and eviction pass it by. Its records are elements of the first slot, under an id
//! that no value has. So they move with that slot.
//!
//! | family | key | value |
//! |---|---|---|
//! | `b` | | how many bytes the scripts count for |
//! | `c` | | the catalog of functions |
//! | `n` | | how many scripts have been remembered |
//! | `o` | place in a ring | the digest of a remembered script |
//! | `r` | digest | the text of a remembered script |
//! | `s` | digest | the text of a script |
//! | `v` | | the version of the catalog |

mod round;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::elements::Outcome;
use super::layout::{self, damaged};
use crate::command::{KEY_BYTES_MAX, UnixMillis};
use crate::replication::Item;
use crate::reply::{Refusal, Reply};
use crate::script::{REMEMBERED_MAX, Script};
use crate::slot::Slot;
pub use round::Leader;

/// The ids of values begin at 1.
const ID: u64 = 0;
const BYTES: u8 = b'b';
const CATALOG: u8 = b'c';
const COUNT: u8 = b'n';
const RING: u8 = b'o';
const REMEMBERED: u8 = b'r';
const SOURCES: u8 = b's';
const VERSION: u8 = b'v';

/// How many bytes of scripts the registry keeps.
const KEPT_BYTES_MAX: u64 = 64 << 20;
/// For how many bytes a script counts at least. This limits the records that one command removes.
const KEPT_BYTES_MIN: u64 = 4 << 10;

fn key(family: u8, name: &[u8]) -> Bytes {
    layout::element_key(Slot::FIRST, ID, family, &[name])
}

impl Store {
    pub(super) fn read_script(&self, _: UnixMillis, command: &Script) -> Outcome {
        match command {
            Script::Fetch { digest } if digest.len() <= KEY_BYTES_MAX => {
                let source = match self.get(&key(SOURCES, digest))? {
                    None => self.get(&key(REMEMBERED, digest))?,
                    kept => kept,
                };
                Ok(source.map_or(Reply::Missing, Reply::Value))
            }
            Script::Catalog { known } => {
                let version = self.registry_number(VERSION)?;
                if version == *known {
                    return Ok(Reply::Missing);
                }
                let catalog = self.get(&key(CATALOG, &[]))?.unwrap_or_default();
                Ok(Reply::List(vec![Reply::Integer(version as i64), Reply::Value(catalog)]))
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_script(&mut self, command: &Script) -> Outcome {
        match command {
            Script::Keep { digest, source } if digest.len() <= KEY_BYTES_MAX => {
                if self.get(&key(SOURCES, digest))?.is_some() {
                    return Ok(Reply::Done);
                }
                let bytes = KEPT_BYTES_MIN.max(source.len() as u64);
                if self.registry_number(BYTES)?.saturating_add(bytes) > KEPT_BYTES_MAX {
                    self.flush_scripts()?;
                }
                self.set_registry_number(BYTES, self.registry_number(BYTES)? + bytes);
                self.pending.set(key(SOURCES, digest), Some(source.clone()));
            }
            Script::Remember { digest, source } if digest.len() <= KEY_BYTES_MAX => {
                self.remember_script(digest, source)?
            }
            Script::Flush => {
                self.flush_scripts()?;
                for place in 0..self.registry_number(COUNT)?.min(REMEMBERED_MAX) {
                    self.forget_script(place)?;
                }
            }
            Script::SetCatalog { replaces, catalog } => {
                if self.registry_number(VERSION)? != *replaces {
                    return Ok(Reply::Missing);
                }
                self.set_registry_number(VERSION, replaces.wrapping_add(1));
                self.changed += 1;
                self.pending.set(key(CATALOG, &[]), Some(catalog.clone()));
                self.tell_replicas(&|origin| Item::Functions { origin, catalog: catalog.clone() });
            }
            _ => return Err(Refusal::Unsupported.into()),
        }
        Ok(Reply::Done)
    }

    fn remember_script(&mut self, digest: &Bytes, source: &Bytes) -> Result<(), EngineError> {
        if self.get(&key(REMEMBERED, digest))?.is_some() {
            return Ok(());
        }
        let count = self.registry_number(COUNT)?;
        let place = count % REMEMBERED_MAX;
        self.forget_script(place)?;
        self.pending.set(key(RING, &place.to_be_bytes()), Some(digest.clone()));
        self.pending.set(key(REMEMBERED, digest), Some(source.clone()));
        self.set_registry_number(COUNT, count.wrapping_add(1));
        Ok(())
    }

    /// Empties a place of the ring.
    fn forget_script(&mut self, place: u64) -> Result<(), EngineError> {
        let place = key(RING, &place.to_be_bytes());
        if let Some(digest) = self.get(&place)? {
            self.pending.set(key(REMEMBERED, &digest), None);
            self.pending.set(place, None);
        }
        Ok(())
    }

    fn flush_scripts(&mut self) -> Result<(), EngineError> {
        let records = self.records(layout::family(Slot::FIRST, ID, SOURCES));
        let keys = records.map(|record| record.map(|(key, _)| key));
        for key in keys.collect::<Result<Vec<_>, _>>()? {
            self.pending.set(key, None);
        }
        self.set_registry_number(BYTES, 0);
        Ok(())
    }

    fn registry_number(&self, family: u8) -> Result<u64, EngineError> {
        let Some(record) = self.get(&key(family, &[]))? else { return Ok(0) };
        let number = record[..].try_into().map(u64::from_le_bytes);
        number.map_err(|_| damaged("a number in the registry of scripts", "it has a wrong length"))
    }

    fn set_registry_number(&mut self, family: u8, number: u64) {
        self.pending.set(key(family, &[]), Some(Bytes::copy_from_slice(&number.to_le_bytes())));
        self.counts.pin(Slot::FIRST);
    }
}
