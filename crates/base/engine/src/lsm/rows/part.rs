//! One part of a table of rows: a hash table whose rows lie one after the other in one allocation.
//!
//! A row has no allocation of its own. Freeing single rows would leave holes all over the heap, and the process would not shrink.
//! So no row is ever removed from a part. The table builds a new part from the rows that stay.

use bytes::Bytes;

/// The longest value that lies in its row. The longest record of a packed Redis collection fits.
pub(super) const INLINE_BYTES_MAX: usize = 9 << 10;

/// A row is a head, a key, and room for a value. These are the offsets of the head's fields behind the stamp.
const KEY_LENGTH: usize = 8;
const ROOM: usize = 10;
const VALUE_LENGTH: usize = 12;
const KIND: usize = 14;
const IS_USED: usize = 15;
const HEAD_BYTES: usize = 16;

/// The kinds of a row.
const INLINE: u8 = 0;
const LONG: u8 = 1;
const TOO_LONG: u8 = 2;
const DELETED: u8 = 3;

/// So many dead bytes are never worth a new part.
const DEAD_BYTES_MIN: usize = 1 << 10;

/// What a row says about its key.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    /// The key has this value. A part copies it, since a slice would keep the whole block or request that it lies in.
    Borrowed(&'a [u8]),
    /// The key has this value, which is longer than [`INLINE_BYTES_MAX`], and is a part's own copy.
    Long(&'a Bytes),
    /// The key has a value that is too long to be cached.
    TooLong,
    Deleted,
}

/// A row that is read from a part, or is to be put into one.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub(super) hash: u32,
    pub(super) key: &'a [u8],
    pub(super) value: Value<'a>,
    /// The [stamp](crate::lsm::memtables) of the key's last change, or a later stamp.
    pub(super) stamp: u64,
    /// Whether it was read or written since eviction last came by.
    pub(super) is_used: bool,
}

/// Some rows. An empty part has no allocation.
#[derive(Default)]
pub(super) struct Part {
    /// Open addressing with linear probing. The length is a power of two, and a quarter or more of the slots are free.
    slots: Vec<Slot>,
    rows: usize,
    data: Vec<u8>,
    /// The bytes of `data` that a new part would need.
    live_bytes: usize,
    /// The long values, each with the offset of its row. A part has room for few of them.
    long: Vec<(usize, Bytes)>,
    long_bytes: usize,
}

#[derive(Clone, Copy)]
struct Slot {
    hash: u32,
    /// Where the row begins in `data`.
    offset: u32,
}

const FREE: Slot = Slot { hash: 0, offset: u32::MAX };

impl Row<'_> {
    /// The bytes of its value that lie in the row.
    fn inline(&self) -> &[u8] {
        match self.value {
            Value::Borrowed(value) if value.len() <= INLINE_BYTES_MAX => value,
            _ => &[],
        }
    }

    fn inline_bytes(&self) -> usize {
        HEAD_BYTES + self.key.len() + self.inline().len()
    }

    fn live_bytes(&self) -> usize {
        if self.is_deleted() { 0 } else { self.inline_bytes() }
    }

    /// About what it takes of memory.
    pub(super) fn bytes(&self) -> usize {
        self.inline_bytes() + if let Value::Long(value) = self.value { value.len() } else { 0 }
    }

    pub(super) fn is_deleted(&self) -> bool {
        matches!(self.value, Value::Deleted)
    }
}

impl Part {
    /// A part with these rows, whose keys differ, and with room for an eighth more.
    pub(super) fn of(rows: &[Row<'_>]) -> Self {
        let mut part = Part::default();
        let bytes: usize = rows.iter().map(Row::inline_bytes).sum();
        part.data.reserve_exact(bytes + bytes / 8);
        part.reserve_slots(rows.len());
        rows.iter().for_each(|row| part.put(None, row));
        part
    }

    /// What it takes of memory.
    pub(super) fn bytes(&self) -> usize {
        self.data.capacity() + self.slots.len() * size_of::<Slot>() + self.long_bytes
    }

    /// Whether a quarter of its data belongs to deleted keys and replaced values.
    pub(super) fn is_wasteful(&self) -> bool {
        self.data.len() - self.live_bytes > self.live_bytes / 3 + DEAD_BYTES_MIN
    }

    /// The slot of a key's row.
    pub(super) fn find(&self, hash: u32, key: &[u8]) -> Option<usize> {
        self.candidates(hash).find(|slot| self.key_at(self.slots[*slot].offset as usize) == key)
    }

    /// The data from the row on that probably is a key's. Only slots are read for it.
    pub(super) fn guess(&self, hash: u32) -> Option<&[u8]> {
        self.candidates(hash).next().map(|slot| &self.data[self.slots[slot].offset as usize..])
    }

    /// Loads the slot at which the search for a hash begins.
    pub(super) fn first_slot(&self, hash: u32) -> Option<u32> {
        self.slots.get(hash as usize & self.slots.len().wrapping_sub(1)).map(|slot| slot.hash)
    }

    /// The row in a slot that [`Part::find`] has returned.
    pub(super) fn row(&self, slot: usize) -> Row<'_> {
        let (hash, offset) = (self.slots[slot].hash, self.slots[slot].offset as usize);
        let (head, key) = (self.head(offset), self.key_at(offset));
        let value = match head[KIND] {
            INLINE => {
                let start = offset + HEAD_BYTES + key.len();
                Value::Borrowed(&self.data[start..start + length(head, VALUE_LENGTH)])
            }
            LONG => Value::Long(&self.long[self.place_of_long(offset)].1),
            TOO_LONG => Value::TooLong,
            _ => Value::Deleted,
        };
        let stamp = u64::from_le_bytes(*head.first_chunk().expect("a head has a stamp"));
        Row { hash, key, value, stamp, is_used: head[IS_USED] != 0 }
    }

    /// All rows, in the order of their slots.
    pub(super) fn rows(&self) -> Vec<Row<'_>> {
        let taken = (0..self.slots.len()).filter(|slot| self.slots[*slot].offset != FREE.offset);
        let mut rows = Vec::with_capacity(self.rows);
        rows.extend(taken.map(|slot| self.row(slot)));
        rows
    }

    pub(super) fn note_use(&mut self, slot: usize) {
        let is_used = &mut self.data[self.slots[slot].offset as usize + IS_USED];
        // A store would make the processor write the cache line back after each read.
        if *is_used == 0 {
            *is_used = 1;
        }
    }

    /// Sets a row. `slot` is what [`Part::find`] has returned for its key.
    pub(super) fn put(&mut self, slot: Option<usize>, row: &Row<'_>) {
        let offset = match slot {
            Some(slot) => self.make_room(slot, row),
            None => {
                self.reserve_slots(self.rows + 1);
                self.rows += 1;
                let offset = self.append(row);
                self.take_free_slot(Slot { hash: row.hash, offset });
                offset as usize
            }
        };
        let (kind, long) = match row.value {
            Value::Borrowed(value) if value.len() <= INLINE_BYTES_MAX => (INLINE, None),
            Value::Borrowed(value) => (LONG, Some(Bytes::copy_from_slice(value))),
            Value::Long(value) => (LONG, Some(value.clone())),
            Value::TooLong => (TOO_LONG, None),
            Value::Deleted => (DELETED, None),
        };
        if let Some(long) = long {
            self.long_bytes += long.len();
            self.long.push((offset, long));
        }
        let (head, rest) = self.data[offset..].split_at_mut(HEAD_BYTES);
        let value = row.inline();
        head[..KEY_LENGTH].copy_from_slice(&row.stamp.to_le_bytes());
        set_length(head, VALUE_LENGTH, value.len());
        (head[KIND], head[IS_USED]) = (kind, row.is_used.into());
        rest[row.key.len()..][..value.len()].copy_from_slice(value);
        self.live_bytes += row.live_bytes();
    }

    /// Gives up the value in a slot, and returns the offset of a row that has room for the new one.
    fn make_room(&mut self, slot: usize, row: &Row<'_>) -> usize {
        let offset = self.slots[slot].offset as usize;
        self.live_bytes -= self.row(slot).live_bytes();
        if self.head(offset)[KIND] == LONG {
            self.long_bytes -= self.long.swap_remove(self.place_of_long(offset)).1.len();
        }
        if row.inline().len() > length(self.head(offset), ROOM) {
            self.slots[slot].offset = self.append(row);
        }
        self.slots[slot].offset as usize
    }

    /// Appends a row's key, with room for its head and its value. Returns its offset.
    fn append(&mut self, row: &Row<'_>) -> u32 {
        let (offset, bytes) = (self.data.len(), row.inline_bytes());
        if offset + bytes > self.data.capacity() {
            // Doubling would leave a quarter of all memory unused.
            self.data.reserve_exact(bytes + offset / 4);
        }
        let mut head = [0; HEAD_BYTES];
        set_length(&mut head, KEY_LENGTH, row.key.len());
        set_length(&mut head, ROOM, row.inline().len());
        self.data.extend_from_slice(&head);
        self.data.extend_from_slice(row.key);
        self.data.resize(offset + bytes, 0);
        u32::try_from(offset).expect("a part is split long before it has gigabytes")
    }

    /// Makes room for so many rows in all.
    fn reserve_slots(&mut self, rows: usize) {
        if 4 * rows > 3 * self.slots.len() {
            let more = vec![FREE; (4 * rows).div_ceil(3).next_power_of_two()];
            let old = std::mem::replace(&mut self.slots, more);
            let taken = old.into_iter().filter(|slot| slot.offset != FREE.offset);
            taken.for_each(|slot| self.take_free_slot(slot));
        }
    }

    fn take_free_slot(&mut self, new: Slot) {
        let free = self.probes(new.hash).find(|slot| self.slots[*slot].offset == FREE.offset);
        self.slots[free.expect("a quarter of the slots are free")] = new;
    }

    /// All slots, in the order in which a hash tries them.
    fn probes(&self, hash: u32) -> impl Iterator<Item = usize> + use<> {
        let slots = self.slots.len();
        (0..slots).map(move |step| (hash as usize).wrapping_add(step) & (slots - 1))
    }

    /// The slots whose rows have this hash.
    fn candidates(&self, hash: u32) -> impl Iterator<Item = usize> {
        let taken = self.probes(hash).take_while(|slot| self.slots[*slot].offset != FREE.offset);
        taken.filter(move |slot| self.slots[*slot].hash == hash)
    }

    fn head(&self, offset: usize) -> &[u8] {
        &self.data[offset..offset + HEAD_BYTES]
    }

    fn key_at(&self, offset: usize) -> &[u8] {
        &self.data[offset + HEAD_BYTES..][..length(self.head(offset), KEY_LENGTH)]
    }

    fn place_of_long(&self, offset: usize) -> usize {
        self.long.iter().position(|(of, _)| *of == offset).expect("a long row has its value")
    }
}

fn length(head: &[u8], field: usize) -> usize {
    u16::from_le_bytes([head[field], head[field + 1]]).into()
}

fn set_length(head: &mut [u8], field: usize, length: usize) {
    let length = u16::try_from(length).expect("keys and inline values are shorter than 64 KiB");
    head[field..field + 2].copy_from_slice(&length.to_le_bytes());
}
