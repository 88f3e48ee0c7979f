//! The RDB format of Redis and Valkey: their files, and the payloads of `DUMP` and `RESTORE`.
//!
//! A file is a header, records and a checksum. A payload is one value, a version and a checksum. Redis has up to five encodings
//! for each type of value. Here every value is a sequence of [`Element`]s, so a value of any size is read in little memory.
//!
//! | module | what it does |
//! |---|---|
//! | [`read`] | reads files and payloads in the encodings of Redis 5 to 8 and Valkey 7 to 9 |
//! | [`write`](mod@write) | writes them in plain encodings |
//! | `format.rs` | the numbers that both use |
//!
//! ```
//! use quorate_rdb::{Element, Error, Kind, read::Payload, write};
//!
//! let members = [Element::Member("a".into()), Element::Member("b".into())];
//! let bytes = write::payload(Kind::Set, &members);
//! let mut found = Vec::new();
//! Payload::open(&bytes)?.elements(1 << 20, &mut |element| {
//!     found.push(element);
//!     Ok::<(), Error>(())
//! })?;
//! assert_eq!(found, members);
//! # Ok::<(), Error>(())
//! ```
//!
//! What must never live here: I/O other than through `Read`, a clock, and an allocation whose size the input names. Memory grows
//! only with bytes that have arrived.
//!
//! Open first: `element.rs`, `read/mod.rs`, `read/value.rs`.

mod checksum;
mod element;
mod format;
pub mod read;
pub mod write;

pub use element::{Element, Id, Kind};

/// Why a file or a payload can't be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bytes could not be read.
    #[error(transparent)]
    Io(std::io::Error),
    /// The bytes end too early.
    #[error("it is cut short")]
    Truncated,
    /// The bytes break a rule of the format.
    #[error("it is damaged: {0}")]
    Damaged(&'static str),
    /// The checksum is not that of the bytes.
    #[error("it is damaged: its checksum is wrong")]
    Checksum,
    /// The version of the format is not known.
    #[error("it has version {0} of the format, which is not known")]
    Version(u16),
    /// A type or a record is not known.
    #[error("it has a value or record of type {0}, which is not known")]
    UnknownType(u8),
    /// The type of a key in a file is not known, so the end of its value can't be found.
    #[error("it has a value of type {number}, which is not known and can't be skipped")]
    UnknownKey {
        /// The key.
        key: bytes::Bytes,
        /// The number of the type.
        number: u8,
    },
    /// A value belongs to the module with this name.
    #[error("it has a value of the module type {0}, and there are no modules here")]
    Module(String),
    /// It uses a feature that has no counterpart here.
    #[error("it has {0}, which can't be read")]
    Unsupported(&'static str),
    /// A string is longer than the caller's limit, in bytes.
    #[error("it has a string of more than {0} bytes")]
    TooLong(usize),
}
