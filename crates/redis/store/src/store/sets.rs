//! Commands that change a set.

use bytes::Bytes;

use super::Store;
use super::elements::{Elements, Outcome};
use super::names::check_names;
use super::random::Random;
use crate::command::Kind;
use crate::reply::{Refusal, Reply};

impl Store {
    pub(super) fn add_members(&mut self, key: &Bytes, members: &[Bytes]) -> Outcome {
        check_names(self.rules(), members)?;
        let mut open = self.open_value(Kind::Set, key)?;
        let before = open.elements.length;
        for member in members {
            self.add_member(&mut open.elements, member)?;
        }
        let added = open.elements.length - before;
        if added > 0 {
            self.close(open)?;
        }
        Ok(Reply::Integer(added as i64))
    }

    /// Adds a member, unless it is there.
    pub(super) fn add_member(&mut self, set: &mut Elements, member: &[u8]) -> Outcome<()> {
        if set.length == 0 || self.named_value(set, member)?.is_none() {
            self.put_named(set, member, &Bytes::new())?;
            set.length += 1;
        }
        Ok(())
    }

    pub(super) fn draw_members(&mut self, key: &Bytes, count: u64, seed: u64) -> Outcome {
        let mut open = self.open_value(Kind::Set, key)?;
        let count = i64::try_from(count.min(open.elements.length)).unwrap_or(i64::MAX);
        let drawn = self.sample(&open.elements, count, &mut Random::new(seed))?;
        if drawn.iter().map(|(name, _)| name.len()).sum::<usize>() > self.answer_bytes_max() {
            return Err(Refusal::AnswerTooLong.into());
        }
        if drawn.len() as u64 == open.elements.length {
            // They go with their value.
            open.elements.length = 0;
        } else {
            for (name, _) in &drawn {
                self.remove_name(&mut open.elements, name)?;
            }
        }
        if !drawn.is_empty() {
            self.close(open)?;
        }
        Ok(Reply::List(drawn.into_iter().map(|(name, _)| Reply::Value(name)).collect()))
    }

    pub(super) fn move_member(&mut self, from: &Bytes, to: &Bytes, member: &Bytes) -> Outcome {
        check_names(self.rules(), [member])?;
        let mut source = self.open_value(Kind::Set, from)?;
        if source.elements.length == 0 {
            return Ok(Reply::Integer(0));
        }
        let mut target = self.open_value(Kind::Set, to)?;
        if self.named_value(&source.elements, member)?.is_none() {
            return Ok(Reply::Integer(0));
        }
        if from != to {
            self.remove_name(&mut source.elements, member)?;
            self.close(source)?;
            self.add_member(&mut target.elements, member)?;
            self.close(target)?;
        }
        Ok(Reply::Integer(1))
    }
}
