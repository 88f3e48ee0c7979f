//! `databases` and `rename-command`: the settings that decide how a request is read.
//!
//! They belong to the process, because the parsers also serve scripts, whose interpreters belong to threads. They only decide
//! which commands are accepted, so no entry of a log depends on them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_redis::database::{DATABASES, Database};

use crate::acl::command_set::is_foreign;
use crate::commands::table;

static DATABASE_COUNT: AtomicUsize = AtomicUsize::new(DATABASES);
static RENAMES: OnceLock<Renames> = OnceLock::new();

/// The names whose meaning has changed, in lower case. Each has the command that it now calls, if any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renames(SortedMap<Vec<u8>, Option<&'static str>>);

impl Renames {
    /// Gives a command a new name. An empty name disables the command.
    ///
    /// # Errors
    /// If no command has the old name, or one has the new name. The error has neither name, because they may be secret.
    pub fn add(&mut self, old: &[u8], new: &[u8]) -> Result<(), &'static str> {
        let (old, new) = (old.to_ascii_lowercase(), new.to_ascii_lowercase());
        let command = self.command(&old);
        if command.is_none() && !str::from_utf8(&old).is_ok_and(is_foreign) {
            return Err("no such command");
        }
        if new != old && self.command(&new).is_some() {
            return Err("another command has the new name");
        }
        self.0.insert(old, None);
        if !new.is_empty() {
            self.0.insert(new, command);
        }
        Ok(())
    }

    /// Makes the names hold for this process.
    pub(crate) fn install(&self) {
        if !self.0.is_empty() {
            RENAMES.get_or_init(|| self.clone());
        }
    }

    fn command(&self, name: &[u8]) -> Option<&'static str> {
        let changed = self.0.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        changed.map_or_else(|| table::find(name).map(|spec| spec.name), |(_, command)| *command)
    }
}

/// Sets how many databases the requests in this process may name.
pub fn set_database_count(count: usize) {
    DATABASE_COUNT.store(count, Ordering::Relaxed);
}

pub(crate) fn database_count() -> usize {
    DATABASE_COUNT.load(Ordering::Relaxed)
}

/// The database with a number, if clients may use it.
pub(crate) fn database(number: i64) -> Option<Database> {
    Database::new(number).filter(|it| usize::from(it.number()) < database_count())
}

pub(crate) fn has_renames() -> bool {
    RENAMES.get().is_some()
}

/// Whether a name of the command table no longer calls its command.
pub(crate) fn is_hidden(name: &str) -> bool {
    RENAMES.get().is_some_and(|renames| renames.command(name.as_bytes()) != Some(name))
}

/// Replaces a request's new name by the name in the command table. Returns the new name, if the request had one.
pub(crate) fn translate(request: &mut [Bytes]) -> Option<Bytes> {
    let (renames, word) = (RENAMES.get()?, request.first_mut()?);
    let name = renames.command(word).filter(|name| !word.eq_ignore_ascii_case(name.as_bytes()))?;
    Some(std::mem::replace(word, name.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_has_only_its_last_name() {
        let mut renames = Renames::default();
        for (old, new) in [("FLUSHALL", ""), ("config", "a"), ("A", "FlushAll")] {
            assert_eq!(renames.add(old.as_bytes(), new.as_bytes()), Ok(()));
        }
        let called =
            ["flushall", "CONFIG", "a", "", "GET"].map(|it| renames.command(it.as_bytes()));
        assert_eq!(called, [Some("config"), None, None, None, Some("get")]);
        assert!(renames.add(b"config", b"b").is_err() && renames.add(b"get", b"set").is_err());
    }
}
