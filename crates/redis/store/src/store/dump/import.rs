//! Carries out each command of an import once. See [`Dump::Import`](crate::dump::Dump::Import).
//!
//! A slot's count is a record beside its keys, so it moves with them and no command on keys can delete it. It is kept after the
//! import, since a request that was sent twice may still be on its way.

use bytes::{Buf, Bytes};
use quorate_engine::EngineError;

use crate::collection::ELEMENTS_MAX;
use crate::command::Command;
use crate::dump::may_be_imported;
use crate::reply::{Refusal, Reply};
use crate::slot::Slot;
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::store::layout::{damaged, import_key};

impl Store {
    pub(super) fn import_once(&mut self, run: u64, before: u64, commands: &[Command]) -> Outcome {
        let slot = commands.first().and_then(Command::slot).ok_or(Refusal::Unsupported)?;
        let mut is_fine = commands.iter().all(may_be_imported);
        commands.iter().for_each(|it| it.for_each_slot(&mut |other| is_fine &= other == slot));
        if !is_fine {
            return Err(Refusal::Unsupported.into());
        }
        let mut count = match self.imported(slot)? {
            (latest, _) if latest > run => return Err(Refusal::ImportOvertaken.into()),
            (latest, count) if latest == run => count,
            _ => 0,
        };
        let Some(skipped) = count.checked_sub(before) else {
            return Ok(Reply::Integer(count as i64));
        };
        let mut refusal = None;
        for command in commands.iter().skip(skipped as usize) {
            refusal = refusal_in(&self.carry_out(command)?);
            if refusal.is_some() {
                break;
            }
            count += 1;
            // Other clients wait. The count tells the importer to send the rest again.
            if self.passed.get() > 2 * ELEMENTS_MAX || self.pending.budget.is_step_spent() {
                break;
            }
        }
        let record = [run.to_le_bytes(), count.to_le_bytes()].concat();
        self.pending.set(import_key(slot), Some(Bytes::from(record)));
        self.counts.pin(slot);
        let count = Reply::Integer(count as i64);
        Ok(match refusal {
            Some(refusal) => Reply::List(vec![count, Reply::Refused(refusal)]),
            None => count,
        })
    }

    /// The latest import into a slot, and how many of its commands were carried out.
    fn imported(&self, slot: Slot) -> Result<(u64, u64), EngineError> {
        match self.get(&import_key(slot))? {
            None => Ok((0, 0)),
            Some(mut record) if record.len() == 16 => {
                Ok((record.get_u64_le(), record.get_u64_le()))
            }
            Some(_) => Err(damaged("the count of an import", "it has a wrong length")),
        }
    }
}

/// Why a command was refused, if it was. Some put that into a list with the names that it concerns.
fn refusal_in(reply: &Reply) -> Option<Refusal> {
    match reply {
        Reply::Refused(refusal) => Some(*refusal),
        Reply::List(replies) => replies.first().and_then(refusal_in),
        _ => None,
    }
}
