//! Tells whether a value is still as it was, and what it is made of.

use bytes::Bytes;
use quorate_engine::EngineError;
use sha2::{Digest, Sha256};

use super::Store;
use super::elements::Elements;
use super::value::Value;
use crate::command::{Command, DESCRIBED_MAX, UnixMillis};
use crate::database::{Database, WATCH_VERSION_BYTES};
use crate::level::StoreLevel;
use crate::number::parse_integer;
use crate::reply::Reply;

impl Store {
    /// Some bytes that are others once the value has changed: a hash of its record. That of a value with elements has a number
    /// that is another after each change. A string that was changed and changed back counts as unchanged.
    pub(super) fn version(
        &self,
        now: UnixMillis,
        key: &Bytes,
    ) -> Result<Option<Bytes>, EngineError> {
        self.live(now, key)?.map_or(Ok(None), |value| self.version_of(now, key, &value))
    }

    /// The [version](Store::version) of a key whose value is loaded. It does not copy the value, which may be long.
    pub(super) fn version_of(
        &self,
        now: UnixMillis,
        key: &[u8],
        value: &Value,
    ) -> Result<Option<Bytes>, EngineError> {
        if !value.is_live(now) {
            return Ok(None);
        }
        let mut head = self.without_field_deadlines(now, key, value.clone())?;
        let data = std::mem::take(&mut head.data);
        let hash = Sha256::new().chain_update(head.encode()).chain_update(data).finalize();
        Ok(Some(Bytes::copy_from_slice(&hash)))
    }

    /// The reply to a command that is not carried out, because a value has another version than it names.
    pub(super) fn guard(
        &self,
        now: UnixMillis,
        command: &Command,
    ) -> Result<Option<Reply>, EngineError> {
        if matches!(command, Command::Transaction(_)) && command.level() >= StoreLevel::Extended {
            // A command without a key must not happen where those beside it have moved away.
            return Ok(self.refuse(command).filter(|reply| matches!(reply, Reply::Moved(_))));
        }
        let Command::Guarded { versions, .. } = command else { return Ok(None) };
        if let Some(refused) = self.refuse(command) {
            return Ok(Some(refused));
        }
        self.pending.budget.set_charging(self.is_bounded());
        self.pending.budget.finish(self.compare_versions(now, versions))
    }

    fn compare_versions(
        &self,
        now: UnixMillis,
        versions: &[(Bytes, Option<Bytes>)],
    ) -> Result<Option<Reply>, EngineError> {
        for (key, version) in versions {
            let database = Database::of_version(version.as_ref());
            let present = match version.as_ref().map(Bytes::len) {
                Some(length) if length == WATCH_VERSION_BYTES + database.suffix().len() => {
                    self.read_in(self.id_of(database), |store| store.watched_version(now, key))?
                }
                _ => self.version(now, key)?,
            };
            if present != *version {
                return Ok(Some(Reply::Missing));
            }
        }
        Ok(None)
    }

    pub(super) fn describe(&self, now: UnixMillis, key: &Bytes) -> Result<Reply, EngineError> {
        let Some(value) = self.live(now, key)? else { return Ok(Reply::Missing) };
        let describe = |length: u64, parts: Option<(usize, bool)>| {
            let mut told = vec![Reply::Kind(value.kind), Reply::Integer(length as i64)];
            if let Some((longest, are_integers)) = parts {
                told.extend([longest as i64, i64::from(are_integers)].map(Reply::Integer));
            }
            Reply::List(told)
        };
        let Some(elements) = Elements::of(key, &value)? else {
            let (bytes, is_integer) = (value.data.len(), parse_integer(&value.data).is_some());
            return Ok(describe(bytes as u64, Some((bytes, is_integer))));
        };
        if value.is_paged {
            let bytes = elements.string_bytes;
            return Ok(describe(bytes.into(), Some((bytes as usize, false))));
        }
        let elements = self.seen_at(now, elements)?;
        if elements.length > DESCRIBED_MAX || elements.has_field_deadlines() {
            return Ok(describe(elements.length, None));
        }
        let (mut longest, mut are_integers) = (0, true);
        let elements = self.with_survivors(elements, u64::MAX)?;
        for element in self.all_elements(&elements) {
            let (name, value) = element?;
            longest = longest.max(name.len()).max(value.len());
            are_integers &= parse_integer(&name).is_some();
        }
        Ok(describe(elements.length, Some((longest, are_integers))))
    }
}
