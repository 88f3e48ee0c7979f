//! What clients of eventual keys have written, and what they may read.
//!
//! Each write can be recognised in a read: values are unique, and each increment has its own digit of a number in base 4. So a
//! doubled increment shows as the digit 2.

use bytes::Bytes;
use quorate_core::SortedMap;

/// The digits of a counter that fit 63 bits.
pub(super) const DIGITS: u32 = 31;

/// What a write does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// Gives a member, a field or a string this value. A string has the empty name.
    Put(Bytes, Bytes),
    /// Adds 1 to this digit.
    Count(u32),
    /// Removes a member or a field, or else the whole key.
    Remove(Option<Bytes>),
}

/// What a read has found.
#[derive(Clone, Debug)]
pub(super) enum Found {
    Values(Vec<(Bytes, Bytes)>),
    Number(i64),
}

#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) effect: Effect,
    /// Its place among all requests and replies, and that of its reply.
    began: u64,
    ended: u64,
    /// How many disks were lost before it began.
    pub(super) losses_before: u32,
    outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Unknown,
    Refused,
    /// With whether the reply says that a value was there.
    Acknowledged(bool),
}

/// The writes of each key.
#[derive(Default)]
pub(super) struct History {
    pub(super) keys: SortedMap<Bytes, Vec<Write>>,
    events: u64,
}

impl Write {
    /// Whether it would remove what another write has added, if it saw that.
    fn covers(&self, other: &Write) -> bool {
        match (&self.effect, &other.effect) {
            _ if self.outcome == Outcome::Refused || other.outcome == Outcome::Refused => false,
            _ if self.began == other.began || self.ended < other.began => false,
            (Effect::Remove(None), Effect::Put(..) | Effect::Count(_)) => true,
            (Effect::Remove(Some(name)) | Effect::Put(name, _), Effect::Put(other, _)) => {
                name == other
            }
            _ => false,
        }
    }

    fn is_in(&self, found: &Found) -> bool {
        match (&self.effect, found) {
            (Effect::Put(name, value), Found::Values(all)) => {
                all.iter().any(|it| (&it.0, &it.1) == (name, value))
            }
            (Effect::Count(digit), Found::Number(number)) => (number >> (2 * digit)) & 3 != 0,
            _ => false,
        }
    }
}

impl History {
    /// Returns the write's place among those of its key.
    pub(super) fn begin(&mut self, key: Bytes, effect: Effect, losses_before: u32) -> usize {
        self.events += 1;
        let writes = self.keys.entry(key).or_default();
        let (began, ended) = (self.events, u64::MAX);
        writes.push(Write { effect, began, ended, losses_before, outcome: Outcome::Unknown });
        writes.len() - 1
    }

    pub(super) fn end(&mut self, key: &Bytes, place: usize, outcome: Outcome) {
        self.events += 1;
        if let Some(writes) = self.keys.get_mut(key) {
            (writes[place].ended, writes[place].outcome) = (self.events, outcome);
        }
    }

    pub(super) fn of(&self, key: &Bytes) -> &[Write] {
        self.keys.get(key).map_or(&[], Vec::as_slice)
    }

    /// Checks any read: it may be stale, but has only what was written, and that once.
    pub(super) fn check_read(&self, key: &Bytes, found: &Found) -> Result<(), String> {
        let possible = || self.of(key).iter().filter(|write| write.outcome != Outcome::Refused);
        match found {
            Found::Number(number) => {
                let digits = possible().map(|write| match write.effect {
                    Effect::Count(digit) => 1_i64 << (2 * digit),
                    _ => 0,
                });
                if number & !digits.sum::<i64>() != 0 {
                    return Err(format!(
                        "{key:?} is {number:#x}: an increment is doubled, or was refused"
                    ));
                }
            }
            Found::Values(all) => {
                for (name, value) in all {
                    if !possible()
                        .any(|write| write.effect == Effect::Put(name.clone(), value.clone()))
                    {
                        return Err(format!(
                            "{key:?} has {name:?} = {value:?}, which was never written"
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks what a key has in the end. A write is promised to survive fewer than `w` of the `losses` after its beginning.
    /// Returns how many writes had to be there, and how many had to be gone.
    pub(super) fn check_end(
        &self,
        key: &Bytes,
        found: &Found,
        w: u32,
        losses: u32,
    ) -> Result<[u64; 2], String> {
        self.check_read(key, found)?;
        let writes = self.of(key);
        let is_safe = |write: &&Write| {
            matches!(write.outcome, Outcome::Acknowledged(_)) && losses - write.losses_before < w
        };
        let mut counts = [0, 0];
        for write in writes.iter().filter(is_safe) {
            let is_removal = |it: &Write| matches!(it.effect, Effect::Remove(_));
            if !is_removal(write) && !writes.iter().any(|it| is_removal(it) && it.covers(write)) {
                // Another value for the same name may have won.
                let is_there = match (&write.effect, found) {
                    (Effect::Put(name, _), Found::Values(all)) => {
                        all.iter().any(|it| it.0 == *name)
                    }
                    _ => write.is_in(found),
                };
                if !is_there {
                    return Err(format!(
                        "{:?} of {key:?} was acknowledged, and is lost: {found:?}",
                        write.effect
                    ));
                }
                counts[0] += 1;
            }
            // A reply tells which write was seen only if there was just one.
            let covered = Vec::from_iter(writes.iter().filter(|it| write.covers(it)));
            if let ([only], Outcome::Acknowledged(true)) = (&covered[..], write.outcome) {
                let is_repeated = writes.iter().filter(|it| it.effect == only.effect).count() > 1;
                if only.is_in(found) && !is_repeated {
                    return Err(format!(
                        "{:?} of {key:?} was removed, and has returned",
                        only.effect
                    ));
                }
                counts[1] += u64::from(!is_repeated);
            }
        }
        Ok(counts)
    }
}
