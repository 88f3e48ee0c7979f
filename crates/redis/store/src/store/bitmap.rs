//! Carries out commands on strings as arrays of bits. Each reads and writes only the pages that it concerns (`pages.rs`).

use std::ops::Range;

use bytes::Bytes;
use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use super::pages::StoredString;
use crate::bitmap::{Access, Action, BitRange, Bitmap, Operator};
use crate::command::{UnixMillis, VALUE_BYTES_MAX};
use crate::reply::{Refusal, Reply};

/// How many bytes a search or a count reads in one step.
const STEP_BYTES: usize = 64 << 10;

impl<E: Engine> Store<E> {
    pub(super) fn read_bitmap(&self, now: UnixMillis, command: &Bitmap) -> Outcome {
        match command {
            Bitmap::Fields { key, accesses } => {
                let string = self.look_string(now, key)?.unwrap_or_default();
                let mut replies = Vec::with_capacity(accesses.len());
                for access in accesses {
                    if access.action != Action::Get {
                        return Err(Refusal::Unsupported.into());
                    }
                    let bytes = self.bytes_in(&string, access.bytes()?)?;
                    replies.push(Reply::Integer(access.read(&bytes)));
                }
                Ok(Reply::List(replies))
            }
            Bitmap::Count { key, range } => {
                let string = self.look_string(now, key)?.unwrap_or_default();
                self.count_bits(&string, *range).map(Reply::Integer)
            }
            Bitmap::Find { key, bit, range } => match self.look_string(now, key)? {
                Some(string) => self.find_bit(&string, *bit, *range).map(Reply::Integer),
                None => Ok(Reply::Integer(if *bit { -1 } else { 0 })),
            },
            Bitmap::Combine { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_bitmap(&mut self, command: &Bitmap) -> Outcome {
        match command {
            Bitmap::Fields { key, accesses } => self.change_bit_fields(key, accesses),
            Bitmap::Combine { operator, to, from } => self.combine_bits(*operator, to, from),
            Bitmap::Count { .. } | Bitmap::Find { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    fn change_bit_fields(&mut self, key: &Bytes, accesses: &[Access]) -> Outcome {
        let mut open = self.open_string(key)?;
        let mut replies = Vec::with_capacity(accesses.len());
        for access in accesses {
            let place = access.bytes()?;
            let mut bytes = self.open_bytes_in(&open, place.clone())?;
            let (integer, old) = (access.integer, access.read(&bytes));
            let (new, told) = match access.action {
                Action::Get => (None, Some(old)),
                Action::Set { value, overflow } => {
                    // Redis takes a negative number for a very large one if the type has no sign.
                    let value =
                        if integer.is_signed() { value.into() } else { (value as u64).into() };
                    let new = integer.fit(value, overflow);
                    (new, new.and(Some(old)))
                }
                Action::Add { by, overflow } => {
                    let new = integer.fit(i128::from(old) + i128::from(by), overflow);
                    (new, new)
                }
            };
            if access.action != Action::Get {
                open.grow(place.end)?;
            }
            if let Some(new) = new.filter(|new| *new != old) {
                access.write(&mut bytes, new);
                self.overwrite(&mut open, place.start, &bytes)?;
            }
            replies.push(told.map_or(Reply::Missing, Reply::Integer));
        }
        self.close_string(open)?;
        Ok(Reply::List(replies))
    }

    fn count_bits(&self, string: &StoredString, range: BitRange) -> Outcome<i64> {
        if range.end.is_some_and(|end| end < range.start && range.start < 0) {
            return Ok(0);
        }
        let (bits, mut count) = (range.bits(string.length()), 0);
        for step in steps(&bits) {
            let bytes = self.masked(string, step, &bits, true)?;
            count += bytes.iter().map(|byte| byte.count_ones()).sum::<u32>();
        }
        Ok(count.into())
    }

    fn find_bit(&self, string: &StoredString, bit: bool, range: BitRange) -> Outcome<i64> {
        let bits = range.bits(string.length());
        for step in steps(&bits) {
            let bytes = self.masked(string, step.clone(), &bits, bit)?;
            if let Some(at) = bytes.iter().position(|byte| *byte != 0) {
                return Ok(8 * (step.start + at) as i64 + i64::from(bytes[at].leading_zeros()));
            }
        }
        let is_behind_end = !bit && range.end.is_none() && !bits.is_empty();
        Ok(if is_behind_end { bits.end as i64 } else { -1 })
    }

    /// Some bytes of a string, in which exactly those bits are set that are among `bits` and have the value `bit`.
    fn masked(
        &self,
        string: &StoredString,
        step: Range<usize>,
        bits: &Range<usize>,
        bit: bool,
    ) -> Outcome<Vec<u8>> {
        self.count_bytes(step.len());
        let mut bytes = Vec::from(self.bytes_in(string, step.clone())?);
        if !bit {
            invert(&mut bytes);
        }
        if let Some(first) = bytes.first_mut() {
            *first &= u8::MAX >> bits.start.saturating_sub(8 * step.start);
        }
        if let Some(last) = bytes.last_mut() {
            *last &= u8::MAX << (8 * step.end).saturating_sub(bits.end);
        }
        Ok(bytes)
    }

    fn combine_bits(&mut self, operator: Operator, to: &Bytes, from: &[Bytes]) -> Outcome {
        let (mut strings, mut total) = (Vec::with_capacity(from.len()), 0);
        for key in from {
            let string = self.look_string(self.meta.now, key)?.unwrap_or_default();
            self.spend_bytes(&mut total, string.length())?;
            strings.push(string);
        }
        let mut result = Vec::new();
        // Behind the shortest string, an intersection has only zeros.
        let mut shortest = usize::MAX;
        for (place, string) in strings.into_iter().enumerate() {
            let bytes = self.all_bytes(&string)?;
            shortest = shortest.min(bytes.len());
            result.resize(result.len().max(bytes.len()), 0);
            let pairs = result.iter_mut().zip(&bytes[..]);
            match operator {
                Operator::And if place > 0 => pairs.for_each(|(into, byte)| *into &= byte),
                Operator::Xor => pairs.for_each(|(into, byte)| *into ^= byte),
                _ => pairs.for_each(|(into, byte)| *into |= byte),
            }
        }
        match operator {
            Operator::And => result.iter_mut().skip(shortest).for_each(|byte| *byte = 0),
            Operator::Not => invert(&mut result),
            Operator::Or | Operator::Xor => {}
        }
        let length = result.len();
        self.keep_bits(to, result.into())?;
        Ok(Reply::Integer(length as i64))
    }
}

impl Access {
    /// The bytes in which the integer is: at most nine.
    fn bytes(&self) -> Result<Range<usize>, Refusal> {
        if self.offset / 8 >= VALUE_BYTES_MAX as u64 {
            return Err(Refusal::ValueTooLong);
        }
        let offset = self.offset as usize;
        Ok(offset / 8..(offset + self.integer.bits() as usize).div_ceil(8))
    }

    /// How many bits follow the integer in its last byte.
    fn bits_behind(&self) -> u64 {
        (self.offset + u64::from(self.integer.bits())).wrapping_neg() % 8
    }

    /// The integer in its bytes.
    fn read(&self, bytes: &[u8]) -> i64 {
        self.integer.wrap(big_endian(bytes) >> self.bits_behind())
    }

    /// Replaces the integer in its bytes.
    fn write(&self, bytes: &mut [u8], number: i64) {
        let mask = ((1 << self.integer.bits()) - 1) << self.bits_behind();
        let all = big_endian(bytes) & !mask | (i128::from(number) << self.bits_behind()) & mask;
        let all = all.to_be_bytes();
        bytes.copy_from_slice(&all[all.len() - bytes.len()..]);
    }
}

impl BitRange {
    /// The places of its bits in a string of so many bytes.
    fn bits(self, bytes: usize) -> Range<usize> {
        let unit = if self.is_in_bits { 1 } else { 8 };
        let length = (8 * bytes / unit) as i64;
        let place = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
        let (start, end) = (place(self.start), place(self.end.unwrap_or(-1)).min(length - 1));
        if start > end { 0..0 } else { start as usize * unit..(end as usize + 1) * unit }
    }
}

/// The bytes that have some bits, in steps.
fn steps(bits: &Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let end = bits.end.div_ceil(8);
    (bits.start / 8..end).step_by(STEP_BYTES).map(move |start| start..end.min(start + STEP_BYTES))
}

fn big_endian(bytes: &[u8]) -> i128 {
    bytes.iter().fold(0, |number, byte| number << 8 | i128::from(*byte))
}

fn invert(bytes: &mut [u8]) {
    bytes.iter_mut().for_each(|byte| *byte = !*byte);
}
