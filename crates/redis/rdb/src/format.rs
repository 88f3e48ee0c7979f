//! The numbers of the format.

/// The version of Redis 7.0, which all later servers load.
pub(crate) const VERSION_PLAIN: u16 = 10;
/// The version of Valkey 9, which has fields that expire.
pub(crate) const VERSION_VALKEY: u16 = 80;
/// The versions that only Redis writes. From there on, Redis and Valkey give new types the same numbers with other meanings.
pub(crate) const VERSIONS_REDIS_ONLY: std::ops::RangeInclusive<u16> = 12..=15;

pub(crate) const STRING: u8 = 0;
pub(crate) const LIST: u8 = 1;
pub(crate) const SET: u8 = 2;
pub(crate) const SORTED_TEXT: u8 = 3;
pub(crate) const HASH: u8 = 4;
pub(crate) const SORTED: u8 = 5;
pub(crate) const MODULE_1: u8 = 6;
pub(crate) const MODULE_2: u8 = 7;
pub(crate) const LIST_ZIPLIST: u8 = 10;
pub(crate) const SET_INTSET: u8 = 11;
pub(crate) const SORTED_ZIPLIST: u8 = 12;
pub(crate) const HASH_ZIPLIST: u8 = 13;
pub(crate) const QUICKLIST_1: u8 = 14;
pub(crate) const STREAM_1: u8 = 15;
pub(crate) const HASH_LISTPACK: u8 = 16;
pub(crate) const SORTED_LISTPACK: u8 = 17;
pub(crate) const QUICKLIST_2: u8 = 18;
pub(crate) const STREAM_2: u8 = 19;
pub(crate) const SET_LISTPACK: u8 = 20;
pub(crate) const STREAM_3: u8 = 21;
pub(crate) const VALKEY_HASH_EXPIRING: u8 = 22;
pub(crate) const REDIS_HASH_EXPIRING: u8 = 24;
pub(crate) const REDIS_HASH_EXPIRING_LISTPACK: u8 = 25;
pub(crate) const REDIS_STREAM_4: u8 = 26;
pub(crate) const REDIS_STREAM_5: u8 = 27;
pub(crate) const REDIS_ARRAY: u8 = 28;
/// The types of values have lower numbers, and the other records of a file have higher ones.
pub(crate) const TYPES_END: u8 = 128;
/// Some spans of a string. Only Quorate knows this encoding, and only in payloads.
pub(crate) const STRING_SPANS: u8 = 200;

/// In Valkey: a slot that is being moved here. In Redis: what modules know of a key.
pub(crate) const SLOT_IMPORT_OR_KEY_META: u8 = 243;
pub(crate) const SLOT_SIZES: u8 = 244;
pub(crate) const FUNCTIONS: u8 = 245;
pub(crate) const MODULE_DATA: u8 = 247;
pub(crate) const IDLE_TIME: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const AUX: u8 = 250;
pub(crate) const DATABASE_SIZES: u8 = 251;
pub(crate) const DEADLINE_MS: u8 = 252;
pub(crate) const DEADLINE_S: u8 = 253;
pub(crate) const DATABASE: u8 = 254;
pub(crate) const END: u8 = 255;

/// Stands for a number that is not known, and for a time that never comes: -1.
pub(crate) const NONE: u64 = u64::MAX;

/// Flags of an entry in a node of a stream.
pub(crate) const ENTRY_DELETED: i64 = 1;
pub(crate) const ENTRY_SAME_FIELDS: i64 = 2;

/// The last byte of a listpack or a ziplist.
pub(crate) const PACK_END: u8 = 255;

/// How many bytes follow an entry of a listpack that has so many, to tell its length to a reader that goes backwards.
pub(crate) fn back_length_bytes(entry_bytes: usize) -> usize {
    (usize::BITS - entry_bytes.leading_zeros()).div_ceil(7) as usize
}
