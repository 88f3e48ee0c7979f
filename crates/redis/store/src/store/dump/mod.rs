//! Carries out commands on whole values, to export and import them.

mod export;
mod import;
mod restore;
mod spans;

use super::Store;
use super::elements::{Elements, Outcome};
use crate::command::UnixMillis;
use crate::dump::Dump;
use crate::reply::{Refusal, Reply};
pub(super) use export::{Page, PageLimit};

impl Store {
    pub(super) fn read_dump(&self, now: UnixMillis, command: &Dump) -> Outcome {
        match command {
            Dump::Whole { key } => self.export_whole(now, key),
            Dump::HasDeadlines { key } => {
                let hash =
                    self.live(now, key)?.map(|value| Elements::of(key, &value)).transpose()?;
                let hash = hash.flatten().map(|hash| Elements { seen_at: now, ..hash });
                Ok(Reply::Integer(hash.is_some_and(|hash| hash.has_field_deadlines()).into()))
            }
            Dump::Part { key, from } => self.export_part(now, key, from),
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_dump(&mut self, command: &Dump) -> Outcome {
        match command {
            Dump::Restore { key, payload, expiry, existing } => {
                self.restore(key, payload, *expiry, *existing)
            }
            Dump::Import { run, before, commands } => self.import_once(*run, *before, commands),
            _ => Err(Refusal::Unsupported.into()),
        }
    }
}
