//! The keys that the cluster can't take. Each key of the source is either copied exactly, or it is missing and listed here.

use std::fmt;

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_quoting as quoting;
use quorate_redis::command::KEY_BYTES_MAX;
use quorate_redis::database::Database;

use crate::error::MigrateError;
use crate::shown;

/// What the operator is told about a key that stops the work.
pub(crate) const ADVICE: &str = "--skip-unsupported-keys leaves such keys out, and lists them.";
/// The memory for the list, and what an entry counts beside its name and its reason.
const BYTES_MAX: usize = 1 << 30;
const ENTRY_BYTES: usize = 128;

/// The skipped keys by their databases in the cluster, each with its reason.
#[derive(Default)]
pub(crate) struct Skipped {
    keys: SortedMap<Database, SortedMap<Bytes, String>>,
    bytes: usize,
}

/// A line of the list.
pub(crate) struct Line<'a> {
    pub(crate) database: Database,
    pub(crate) key: &'a Bytes,
    pub(crate) why: &'a str,
}

impl Skipped {
    /// Adds a key, and returns whether it is new.
    pub(crate) fn add(&mut self, line: &Line) -> Result<bool, MigrateError> {
        if self.has(line.database, line.key) {
            return Ok(false);
        }
        if self.bytes > BYTES_MAX {
            return Err(MigrateError::NotDone(
                "the list of skipped keys has more than 1 GiB".into(),
            ));
        }
        self.bytes += entry_bytes(line.key, line.why);
        // A copy, so that the buffer of a command is not kept.
        let key = Bytes::copy_from_slice(line.key);
        self.keys.entry(line.database).or_default().insert(key, line.why.into());
        Ok(true)
    }

    pub(crate) fn has(&self, database: Database, key: &[u8]) -> bool {
        self.keys.get(&database).is_some_and(|keys| keys.contains_key(key))
    }

    pub(crate) fn has_prefix(&self, database: Database, prefix: &[u8]) -> bool {
        let next = self
            .keys
            .get(&database)
            .and_then(|keys| keys.range(Bytes::copy_from_slice(prefix)..).next());
        next.is_some_and(|(key, _)| key.starts_with(prefix))
    }

    /// Takes a key off the list, because the source has deleted or replaced it.
    pub(crate) fn forget(&mut self, database: Database, key: &[u8]) {
        if let Some(why) = self.keys.get_mut(&database).and_then(|keys| keys.remove(key)) {
            self.bytes -= entry_bytes(key, &why);
        }
    }

    pub(crate) fn forget_all(&mut self, database: Database) {
        let keys = self.keys.remove(&database).unwrap_or_default();
        self.bytes -= keys.iter().map(|(key, why)| entry_bytes(key, why)).sum::<usize>();
    }

    pub(crate) fn swap(&mut self, one: Database, other: Database) {
        let moved = [(other, self.keys.remove(&one)), (one, self.keys.remove(&other))];
        self.keys.extend(moved.into_iter().filter_map(|(database, keys)| Some((database, keys?))));
    }

    pub(crate) fn count(&self) -> usize {
        self.keys.values().map(SortedMap::len).sum()
    }

    pub(crate) fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        self.keys.iter().flat_map(|(database, keys)| {
            keys.iter().map(|(key, why)| Line { database: *database, key, why })
        })
    }
}

fn entry_bytes(key: &[u8], why: &str) -> usize {
    key.len() + why.len() + ENTRY_BYTES
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Line { database, key, why } = self;
        match key.len() <= KEY_BYTES_MAX {
            true => write!(f, "key `{}`", quoting::bytes(key))?,
            false => write!(f, "key `{}`", shown(key))?,
        }
        if *database != Database::FIRST {
            write!(f, " in database {database}")?;
        }
        write!(f, ": {}", quoting::printable(why))
    }
}
