//! Carries out commands on HyperLogLogs.

use bytes::Bytes;

use super::elements::Outcome;
use super::value::Value;
use super::{Found, Store};
use crate::cardinality::Cardinality;
use crate::cardinality::sketch::{REGISTERS, Sketch, add_to_string};
use crate::command::UnixMillis;
use crate::reply::{Refusal, Reply};

impl Store {
    pub(super) fn read_cardinality(&self, now: UnixMillis, command: &Cardinality) -> Outcome {
        let Cardinality::Count { keys } = command else { return Err(Refusal::Unsupported.into()) };
        Ok(Reply::Integer(self.merged_sketch(now, keys)?.estimate()))
    }

    pub(super) fn change_cardinality(&mut self, command: &Cardinality) -> Outcome {
        match command {
            Cardinality::Add { key, elements } => {
                let level = self.rules();
                let is_written = self.change_sketch(key, |string| match string {
                    Some(string) => add_to_string(string, elements, level),
                    None => {
                        let mut sketch = Sketch::default();
                        elements.iter().for_each(|element| _ = sketch.add(element));
                        Ok(Some(sketch.encode()))
                    }
                })?;
                Ok(Reply::Integer(is_written.into()))
            }
            Cardinality::Merge { to, from } => {
                // The target is one of the sources, and is the first whose damage is reported.
                let merged = self.merged_sketch(self.meta.now, [to].into_iter().chain(from))?;
                self.change_sketch(to, |_| Ok(Some(merged.encode())))?;
                Ok(Reply::Done)
            }
            Cardinality::Count { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    /// The union of the sketches under some keys.
    fn merged_sketch<'a>(
        &self,
        now: UnixMillis,
        keys: impl IntoIterator<Item = &'a Bytes>,
    ) -> Outcome<Sketch> {
        let (mut merged, mut total) = (Sketch::default(), 0);
        for key in keys {
            if let Some(string) = self.look_string(now, key)? {
                // A sparse string is short, but takes the work of all its registers.
                self.spend_bytes(&mut total, string.length().max(REGISTERS))?;
                merged.merge(&Sketch::decode(&self.all_bytes(&string)?)?);
            }
        }
        Ok(merged)
    }

    /// Writes the string that `change` makes of the present one, if it makes any. Returns whether it was written.
    fn change_sketch(
        &mut self,
        key: &Bytes,
        change: impl FnOnce(Option<&[u8]>) -> Result<Option<Bytes>, Refusal>,
    ) -> Outcome<bool> {
        let Found { stored, live } = self.find(key)?;
        let string = live.as_ref().map(|value| self.string_bytes(key, value)).transpose()?;
        let changed = change(string.as_deref())?;
        self.count_bytes(REGISTERS);
        let Some(changed) = changed else { return Ok(false) };
        let value = Value::string(changed, live.and_then(|value| value.deadline));
        self.write(key, stored.as_ref(), Some(value))?;
        Ok(true)
    }
}
