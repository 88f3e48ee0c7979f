//! Strings that are stored in pages, so that a change of one bit writes one small record.
//!
//! A string is *whole*, with its bytes in the record of its value, or *paged*. A paged string has an id as a hash has
//! (`elements.rs`), and a record for each page that has more than zeros (`page_record.rs`).
//!
//! A string becomes paged when a command on bits leaves it longer than [`WHOLE_BYTES_MAX`], and stays so until it is replaced.
//! `APPEND` and `SETRANGE` do the same from feature level 7 on. A [large](crate::large) string is always paged.
//!
//! From level 9 on, commands on bits take a string beyond [`VALUE_BYTES_MAX`], and skip the pages that have no record. Below it
//! they read and are charged for every byte, since old replicas end a batch by that count.
//!
//! Code that needs the bytes of a string calls [`Store::string_bytes`], and never reads [`Value::data`].

use std::ops::{Bound, Range};

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::elements::{Elements, Outcome};
use super::layout::damaged;
use super::page_record::{self, PAGE_BYTES};
use super::value::Value;
use super::{Found, Store};
use crate::command::{
    BITMAP_BYTES_MAX, Kind, STRINGS_BYTES_MAX, UnixMillis, VALUE_BYTES_MAX, WRITTEN_BYTES_MAX,
};
use crate::level::StoreLevel;
use crate::reply::Refusal;
use crate::slot::Slot;

/// The family of the records of pages. Their keys end with the number of the page.
pub(super) const PAGES: u8 = b'p';
/// The longest string that a command on bits leaves whole.
pub(super) const WHOLE_BYTES_MAX: usize = 4 * PAGE_BYTES;
/// Work on so many bytes counts as much as a look at one element: see [`Store::passed`].
const BYTES_PER_ELEMENT: usize = 256;
/// How many pages one command changes at most. Each is in memory at its full length.
const CHANGED_PAGES_MAX: usize = (64 << 20) / PAGE_BYTES;

/// A string as it is stored.
pub(super) enum StoredString {
    Whole(Bytes),
    Paged(Elements),
}

/// A string that a command is changing. Nothing is written before [`Store::close_string`].
pub(super) struct OpenString {
    key: Bytes,
    stored: Option<Value>,
    deadline: Option<UnixMillis>,
    before: StoredString,
    length: usize,
    length_max: usize,
    /// The pages that have changed, by their numbers, each of full length.
    changed: SortedMap<usize, Vec<u8>>,
}

impl Default for StoredString {
    fn default() -> Self {
        StoredString::Whole(Bytes::new())
    }
}

impl StoredString {
    /// The string of a value under a key. A value of another type is refused.
    pub(super) fn of(key: &[u8], value: &Value) -> Outcome<Self> {
        if value.kind != Kind::String {
            return Err(Refusal::WrongType.into());
        }
        Ok(match Elements::of(key, value)? {
            Some(pages) => StoredString::Paged(pages),
            None => StoredString::Whole(value.data.clone()),
        })
    }

    /// How many bytes it has.
    pub(super) fn length(&self) -> usize {
        match self {
            StoredString::Whole(bytes) => bytes.len(),
            StoredString::Paged(pages) => pages.string_bytes as usize,
        }
    }
}

impl OpenString {
    /// How many bytes it has now.
    pub(super) fn length(&self) -> usize {
        self.length
    }

    /// Adds zeros until it has at least so many bytes.
    pub(super) fn grow(&mut self, length: usize) -> Result<(), Refusal> {
        if length > self.length_max {
            return Err(Refusal::ValueTooLong);
        }
        self.length = self.length.max(length);
        Ok(())
    }
}

impl Elements {
    pub(super) fn page_key(&self, page: usize) -> Bytes {
        self.key(PAGES, &[&(page as u32).to_be_bytes()])
    }
}

impl Store {
    /// The string under a key at a time; none if there is no value.
    pub(super) fn look_string(&self, now: UnixMillis, key: &[u8]) -> Outcome<Option<StoredString>> {
        self.live(now, key)?.map(|value| StoredString::of(key, &value)).transpose()
    }

    /// All bytes of the string in a value, whole or paged. A value of another type is refused.
    pub(super) fn string_bytes(&self, key: &[u8], value: &Value) -> Outcome<Bytes> {
        self.all_bytes(&StoredString::of(key, value)?)
    }

    pub(super) fn all_bytes(&self, string: &StoredString) -> Outcome<Bytes> {
        self.checked_bytes_in(string, 0..string.length())
    }

    /// As [`Store::bytes_in`], but refuses more bytes than a reply may have.
    pub(super) fn checked_bytes_in(
        &self,
        string: &StoredString,
        range: Range<usize>,
    ) -> Outcome<Bytes> {
        if range.len() > self.answer_bytes_max() {
            return Err(Refusal::AnswerTooLong.into());
        }
        Ok(self.bytes_in(string, range)?)
    }

    /// Whether the rules of level 9 hold: see the module.
    pub(super) fn has_long_bitmaps(&self) -> bool {
        self.rules() >= StoreLevel::CrossShard
    }

    /// Some bytes of a string. Zeros follow its end.
    pub(super) fn bytes_in(
        &self,
        string: &StoredString,
        range: Range<usize>,
    ) -> Result<Bytes, EngineError> {
        let pages = match string {
            _ if range.is_empty() => return Ok(Bytes::new()),
            StoredString::Whole(bytes) if range.end <= bytes.len() => return Ok(bytes.slice(range)),
            StoredString::Whole(bytes) => {
                let mut part = bytes.get(range.start..).unwrap_or_default().to_vec();
                part.resize(range.len(), 0);
                return Ok(part.into());
            }
            StoredString::Paged(pages) => pages,
        };
        self.count_bytes(range.len());
        // Pages of zeros have no record to charge.
        self.pending.budget.charge_work(range.len() as u64);
        let mut part = vec![0; range.len()];
        let (first, last) = (range.start / PAGE_BYTES, (range.end - 1) / PAGE_BYTES);
        if first == last {
            let page = page_record::decode(self.get(&pages.page_key(first))?.unwrap_or_default())?;
            copy_overlap(&page, first * PAGE_BYTES, &mut part, range.start);
            return Ok(part.into());
        }
        for stored in self.page_records(pages, &range) {
            let (offset, record) = stored?;
            copy_overlap(&page_record::decode(record)?, offset, &mut part, range.start);
        }
        Ok(part.into())
    }

    /// The records of the pages that have some bytes, each with the offset of its page.
    pub(super) fn page_records(
        &self,
        pages: &Elements,
        range: &Range<usize>,
    ) -> impl Iterator<Item = Result<(usize, Bytes), EngineError>> + use<'_> {
        let bound = |offset| Bound::Included(pages.page_key(offset / PAGE_BYTES));
        let records =
            (!range.is_empty()).then(|| self.records((bound(range.start), bound(range.end - 1))));
        records.into_iter().flatten().map(|record| {
            let (key, record) = record?;
            let number =
                key.last_chunk().ok_or_else(|| damaged("a page", "its key is cut short"))?;
            Ok((u32::from_be_bytes(*number) as usize * PAGE_BYTES, record))
        })
    }

    /// The page in a record that a scan has charged. A sparse record counts as the bytes that it decodes to.
    pub(super) fn decode_page(&self, record: Bytes) -> Result<Bytes, EngineError> {
        let (stored_bytes, page) = (record.len(), page_record::decode(record)?);
        self.count_bytes(page.len());
        if page.len() > stored_bytes {
            let added = (page.len() - stored_bytes) as u64;
            self.pending.budget.add_traffic(added);
            self.pending.budget.charge_work(added);
        }
        Ok(page)
    }

    /// Notes work on so many bytes, so that a batch of long commands ends early.
    pub(super) fn count_bytes(&self, bytes: usize) {
        self.passed.set(self.passed.get() + (bytes / BYTES_PER_ELEMENT) as u64);
    }

    /// The same for a command that reads many strings, and has read `total` bytes before. Refuses to read too many.
    pub(super) fn spend_bytes(&self, total: &mut usize, bytes: usize) -> Result<(), Refusal> {
        self.count_bytes(bytes);
        *total += bytes;
        if *total > STRINGS_BYTES_MAX { Err(Refusal::TooManyBytes) } else { Ok(()) }
    }

    /// Begins to change a string, which may be a new one.
    pub(super) fn open_string(&self, key: &Bytes) -> Outcome<OpenString> {
        let Found { stored, live } = self.find(key)?;
        let before = live.as_ref().map(|value| StoredString::of(key, value)).transpose()?;
        let (before, deadline) = (before.unwrap_or_default(), live.and_then(|it| it.deadline));
        let (key, length) = (key.clone(), before.length());
        let length_max = if self.has_long_bitmaps() { BITMAP_BYTES_MAX } else { VALUE_BYTES_MAX };
        Ok(OpenString {
            key,
            stored,
            deadline,
            before,
            length,
            length_max,
            changed: SortedMap::new(),
        })
    }

    /// Some bytes of a string as it is now.
    pub(super) fn open_bytes_in(
        &self,
        open: &OpenString,
        range: Range<usize>,
    ) -> Result<Vec<u8>, EngineError> {
        let mut part = Vec::from(self.bytes_in(&open.before, range.clone())?);
        for (number, page) in open.changed.range(pages_of(&range)) {
            copy_overlap(page, number * PAGE_BYTES, &mut part, range.start);
        }
        Ok(part)
    }

    /// Writes over a part of a string, which grows if it must.
    pub(super) fn overwrite(&self, open: &mut OpenString, at: usize, bytes: &[u8]) -> Outcome<()> {
        let end = at.saturating_add(bytes.len());
        open.grow(end)?;
        for number in pages_of(&(at..end)) {
            let start = number * PAGE_BYTES;
            let mut page = match open.changed.remove(&number) {
                Some(page) => page,
                None => self.bytes_in(&open.before, start..start + PAGE_BYTES)?.into(),
            };
            copy_overlap(bytes, at, &mut page, start);
            open.changed.insert(number, page);
        }
        // The pages of a large part take no more memory than its request.
        let (pages_max, refusal) = match self.visits_any_number() {
            true => (WRITTEN_BYTES_MAX as usize / PAGE_BYTES, Refusal::OverBudget),
            false => (CHANGED_PAGES_MAX, Refusal::TooManyElements),
        };
        if open.changed.len() > pages_max && bytes.len() <= VALUE_BYTES_MAX {
            return Err(refusal.into());
        }
        Ok(())
    }

    /// Writes a string, if it has changed. A long one becomes paged.
    pub(super) fn close_string(&mut self, open: OpenString) -> Result<(), EngineError> {
        if open.changed.is_empty() && open.length == open.before.length() {
            return Ok(());
        }
        let pages = match &open.before {
            StoredString::Whole(_) if open.length <= WHOLE_BYTES_MAX => {
                let bytes = self.open_bytes_in(&open, 0..open.length)?;
                let value = Value::string(bytes.into(), open.deadline);
                return self.write(&open.key, open.stored.as_ref(), Some(value));
            }
            StoredString::Whole(bytes) => self.new_pages(&open.key, bytes),
            StoredString::Paged(pages) => pages.clone(),
        };
        for (number, page) in &open.changed {
            self.pending.set(pages.page_key(*number), page_record::encode(page, self.rules()));
        }
        self.keep(&open.key, open.stored.as_ref(), open.deadline, with_length(pages, open.length))
    }

    /// Writes over a part of a string that was just opened, and returns its new length.
    pub(super) fn close_with_part(
        &mut self,
        mut open: OpenString,
        at: usize,
        part: &[u8],
    ) -> Outcome<usize> {
        // An ordinary string must stay short enough for `GET` and `SET`.
        open.length_max = match open.length {
            ..=VALUE_BYTES_MAX => self.rules().value_bytes_max(),
            _ => BITMAP_BYTES_MAX - size_of::<u64>(),
        };
        open.grow(at.saturating_add(part.len()))?;
        let length = open.length;
        let stays_whole = length <= WHOLE_BYTES_MAX || !self.is_bounded();
        if let StoredString::Whole(before) = &open.before
            && stays_whole
        {
            let mut bytes = vec![0; length];
            copy_overlap(before, 0, &mut bytes, 0);
            copy_overlap(part, at, &mut bytes, 0);
            let value = Value::string(bytes.into(), open.deadline);
            self.write(&open.key, open.stored.as_ref(), Some(value))?;
        } else {
            self.overwrite(&mut open, at, part)?;
            self.close_string(open)?;
        }
        Ok(length)
    }

    /// Writes a new string over a key, which then never expires. A long one is paged, and an empty one deletes the key.
    /// `records` are those of its pages, by their offsets.
    pub(super) fn keep_bits(
        &mut self,
        key: &Bytes,
        length: usize,
        records: SortedMap<usize, Bytes>,
    ) -> Result<(), EngineError> {
        let stored = self.load_value(key)?;
        if length <= WHOLE_BYTES_MAX {
            let mut bytes = vec![0; length];
            for (offset, record) in records {
                copy_overlap(&page_record::decode(record)?, offset, &mut bytes, 0);
            }
            let value = (length > 0).then(|| Value::string(bytes.into(), None));
            return self.write(key, stored.as_ref(), value);
        }
        let pages = self.new_elements(Kind::String, Slot::of(key));
        self.count_bytes(if self.has_long_bitmaps() {
            records.values().map(Bytes::len).sum()
        } else {
            length
        });
        for (offset, record) in records {
            self.pending.set(pages.page_key(offset / PAGE_BYTES), Some(record));
        }
        self.keep(key, stored.as_ref(), None, with_length(pages, length))
    }

    /// Writes a new string over a key, whose record held `stored`.
    pub(super) fn write_string(
        &mut self,
        key: &Bytes,
        stored: Option<&Value>,
        bytes: &Bytes,
        deadline: Option<UnixMillis>,
    ) -> Result<(), EngineError> {
        // A string that has expired already gets no record, so nothing would remove its pages.
        if bytes.len() <= VALUE_BYTES_MAX || deadline.is_some_and(|it| it <= self.meta.now) {
            return self.write(key, stored, Some(Value::string(bytes.clone(), deadline)));
        }
        let pages = self.new_pages(key, bytes);
        self.keep(key, stored, deadline, with_length(pages, bytes.len()))
    }

    /// Writes some bytes as the pages of a new string.
    fn new_pages(&mut self, key: &[u8], bytes: &[u8]) -> Elements {
        let pages = self.new_elements(Kind::String, Slot::of(key));
        for (number, page) in bytes.chunks(PAGE_BYTES).enumerate() {
            if let Some(record) = page_record::encode(page, self.rules()) {
                self.pending.set(pages.page_key(number), Some(record));
            }
        }
        self.count_bytes(bytes.len());
        pages
    }
}

/// The same pages as those of a string of so many bytes.
pub(super) fn with_length(pages: Elements, bytes: usize) -> Elements {
    Elements { length: bytes.div_ceil(PAGE_BYTES) as u64, string_bytes: bytes as u32, ..pages }
}

/// The numbers of the pages that have some bytes.
pub(super) fn pages_of(bytes: &Range<usize>) -> Range<usize> {
    bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES)
}

/// Copies the bytes that two parts of one string have in common. Each comes with the place of its first byte.
pub(super) fn copy_overlap(from: &[u8], from_at: usize, to: &mut [u8], to_at: usize) {
    let (start, end) = (from_at.max(to_at), (from_at + from.len()).min(to_at + to.len()));
    if start < end {
        to[start - to_at..end - to_at].copy_from_slice(&from[start - from_at..end - from_at]);
    }
}
