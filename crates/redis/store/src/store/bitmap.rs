//! Carries out commands on strings as arrays of bits. Each reads and writes only the pages that it concerns (`pages.rs`).

use std::ops::Range;

use bytes::Bytes;
use quorate_core::SortedMap;

use super::Store;
use super::elements::Outcome;
use super::page_record::{self, PAGE_BYTES};
use super::pages::StoredString;
use crate::bitmap::{Access, Action, BitRange, Bitmap, OFFSET_MAX, Operator};
use crate::command::{UnixMillis, WRITTEN_BYTES_MAX};
use crate::reply::{Refusal, Reply};

/// How many bytes a search or a count reads in one step.
const STEP_BYTES: usize = 64 << 10;

/// Pieces of a string in order, each with its offset. The bytes between them are zeros.
type Pieces<'a> = Box<dyn Iterator<Item = Outcome<(usize, Bytes)>> + 'a>;

impl Store {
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
            Bitmap::Combine { .. } | Bitmap::Write { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_bitmap(&mut self, command: &Bitmap) -> Outcome {
        match command {
            Bitmap::Fields { key, accesses } => self.change_bit_fields(key, accesses),
            Bitmap::Combine { operator, to, from } => self.combine_bits(*operator, to, from),
            Bitmap::Write { key, offset, value, length_max } => {
                self.write_part(key, *offset, value, *length_max as usize)
            }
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
        for piece in self.pieces(string, &bits) {
            let (offset, bytes) = piece?;
            count += count_ones(&masked(offset, bytes, &bits, true));
        }
        Ok(count)
    }

    fn find_bit(&self, string: &StoredString, bit: bool, range: BitRange) -> Outcome<i64> {
        let bits = range.bits(string.length());
        let mut next = bits.start;
        for piece in self.pieces(string, &bits) {
            let (offset, bytes) = piece?;
            if !bit && 8 * offset > next {
                break;
            }
            let bytes = masked(offset, bytes, &bits, bit);
            if let Some(at) = bytes.iter().position(|byte| *byte != 0) {
                return Ok(8 * (offset + at) as i64 + i64::from(bytes[at].leading_zeros()));
            }
            next = next.max(8 * (offset + bytes.len()));
        }
        let is_in_range = next < bits.end || (range.end.is_none() && !bits.is_empty());
        Ok(if !bit && is_in_range { next as i64 } else { -1 })
    }

    /// The bytes of a string that have some bits.
    fn pieces<'a>(&'a self, string: &'a StoredString, bits: &Range<usize>) -> Pieces<'a> {
        let (start, end) = (bits.start / 8, bits.end.div_ceil(8));
        match string {
            StoredString::Paged(pages) if self.has_long_bitmaps() => {
                Box::new(self.page_records(pages, &(start..end)).map(move |stored| {
                    let (offset, record) = stored?;
                    let page = self.decode_page(record)?;
                    let within = |at: usize| at.saturating_sub(offset).min(page.len());
                    Ok((offset.max(start), page.slice(within(start)..within(end))))
                }))
            }
            _ => Box::new((start..end).step_by(STEP_BYTES).map(move |offset| {
                let step = offset..end.min(offset + STEP_BYTES);
                self.count_bytes(step.len());
                Ok((offset, self.bytes_in(string, step)?))
            })),
        }
    }

    fn combine_bits(&mut self, operator: Operator, to: &Bytes, from: &[Bytes]) -> Outcome {
        let (mut strings, mut total) = (Vec::with_capacity(from.len()), 0);
        for key in from {
            let string = self.look_string(self.meta.now, key)?.unwrap_or_default();
            self.spend_on_source(&mut total, &string)?;
            strings.push(string);
        }
        let length = strings.iter().map(StoredString::length).max().unwrap_or(0);
        let result = match operator {
            Operator::And | Operator::Or | Operator::Xor | Operator::Not => {
                self.fold_bits(operator, &strings, length)?
            }
            _ => self.compare_bits(operator, &strings)?,
        };
        self.keep_bits(to, length, result)?;
        Ok(Reply::Integer(length as i64))
    }

    /// The page records of a combination in which each string changes the result so far.
    fn fold_bits(
        &self,
        operator: Operator,
        strings: &[StoredString],
        length: usize,
    ) -> Outcome<SortedMap<usize, Bytes>> {
        let mut result = if operator == Operator::Not { ones(length)? } else { SortedMap::new() };
        for (place, string) in strings.iter().enumerate() {
            // An intersection keeps only the pages that this string has too.
            let mut intersected =
                (operator == Operator::And && place > 0).then(|| std::mem::take(&mut result));
            for source in self.source_records(string)? {
                let (offset, record) = source?;
                let combined = match intersected.as_mut().unwrap_or(&mut result).remove(&offset) {
                    Some(before) => {
                        page_record::encode(&operator.combine(before, record)?, self.rules())
                    }
                    None => intersected.is_none().then(|| Bytes::copy_from_slice(&record)),
                };
                result.extend(combined.map(|record| (offset, record)));
            }
        }
        Ok(result)
    }

    /// The page records of a combination of two halves: the first string, and the union of the others. For `One`, the halves
    /// are the bits that any string has, and those that several have.
    fn compare_bits(
        &self,
        operator: Operator,
        strings: &[StoredString],
    ) -> Outcome<SortedMap<usize, Bytes>> {
        let combined = |operator: Operator, one: &Bytes, other: &Bytes| -> Outcome<Bytes> {
            let page = operator.combine(one.clone(), other.clone())?;
            Ok(page_record::encode(&page, self.rules()).unwrap_or_default())
        };
        let mut halves = SortedMap::<usize, (Bytes, Bytes)>::new();
        for (place, string) in strings.iter().enumerate() {
            for source in self.source_records(string)? {
                let (offset, record) = source?;
                let (first, second) = halves.entry(offset).or_default();
                if operator == Operator::One {
                    *second =
                        combined(Operator::Or, second, &combined(Operator::And, first, &record)?)?;
                }
                let half = if operator == Operator::One || place == 0 { first } else { second };
                *half = combined(Operator::Or, half, &record)?;
            }
        }
        let mut result = SortedMap::new();
        for (offset, (first, second)) in halves {
            let record = combined(operator, &first, &second)?;
            result.extend((!record.is_empty()).then_some((offset, record)));
        }
        Ok(result)
    }

    /// Refuses a combination of too many bytes before any is held in memory.
    fn spend_on_source(&self, total: &mut usize, string: &StoredString) -> Outcome<()> {
        match string {
            StoredString::Paged(pages) if self.has_long_bitmaps() => {
                for stored in self.page_records(pages, &(0..string.length())) {
                    stored?;
                    self.spend_bytes(total, PAGE_BYTES)?;
                }
            }
            _ => self.spend_bytes(total, string.length())?,
        }
        Ok(())
    }

    /// A string as the records of its pages, also if it is stored whole.
    fn source_records(&self, string: &StoredString) -> Outcome<Pieces<'_>> {
        if let StoredString::Paged(pages) = string
            && self.has_long_bitmaps()
        {
            return Ok(Box::new(self.page_records(pages, &(0..string.length())).map(|it| Ok(it?))));
        }
        let bytes = self.all_bytes(string)?;
        Ok(Box::new((0..bytes.len()).step_by(PAGE_BYTES).filter_map(move |offset| {
            let page = &bytes[offset..bytes.len().min(offset + PAGE_BYTES)];
            Some(Ok((offset, page_record::encode(page, self.rules())?)))
        })))
    }
}

impl Operator {
    /// The page that two records give. For `Not`, the first has only ones.
    fn combine(self, one: Bytes, other: Bytes) -> Outcome<Vec<u8>> {
        let mut page = page_record::decode_full(Some(one))?;
        let pairs = page.iter_mut().zip(page_record::decode_full(Some(other))?);
        match self {
            Operator::And | Operator::FirstAndAny => pairs.for_each(|(into, byte)| *into &= byte),
            Operator::Or => pairs.for_each(|(into, byte)| *into |= byte),
            Operator::Xor | Operator::Not => pairs.for_each(|(into, byte)| *into ^= byte),
            Operator::OnlyFirst | Operator::One => pairs.for_each(|(into, byte)| *into &= !byte),
            Operator::OnlyOthers => pairs.for_each(|(into, byte)| *into = !*into & byte),
        }
        Ok(page)
    }
}

impl Access {
    /// The bytes in which the integer is: at most nine.
    fn bytes(&self) -> Result<Range<usize>, Refusal> {
        if self.offset > OFFSET_MAX {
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

/// A piece of a string, in which exactly those bits are set that are among `bits` and have the value `bit`.
fn masked(offset: usize, bytes: Bytes, bits: &Range<usize>, bit: bool) -> Vec<u8> {
    let (end, mut bytes) = (offset + bytes.len(), Vec::from(bytes));
    if !bit {
        bytes.iter_mut().for_each(|byte| *byte = !*byte);
    }
    if let Some(first) = bytes.first_mut() {
        *first &= u8::MAX >> bits.start.saturating_sub(8 * offset);
    }
    if let Some(last) = bytes.last_mut() {
        *last &= u8::MAX << (8 * end).saturating_sub(bits.end);
    }
    bytes
}

fn count_ones(bytes: &[u8]) -> i64 {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones());
    words.chain(rest.iter().map(|byte| byte.count_ones())).sum::<u32>().into()
}

/// The page records of a string in which all bits are set, by their offsets.
fn ones(length: usize) -> Result<SortedMap<usize, Bytes>, Refusal> {
    if length as u64 > WRITTEN_BYTES_MAX {
        return Err(Refusal::OverBudget);
    }
    let page = Bytes::from_static(&[u8::MAX; PAGE_BYTES]);
    let record = |offset| (offset, page.slice(..PAGE_BYTES.min(length - offset)));
    Ok((0..length).step_by(PAGE_BYTES).map(record).collect())
}

fn big_endian(bytes: &[u8]) -> i128 {
    bytes.iter().fold(0, |number, byte| number << 8 | i128::from(*byte))
}
