//! The parsers that the command table names. Each turns the words of a request into an operation, and uses no state.

pub(crate) mod bitmap;
pub(crate) mod blocking;
pub(crate) mod cardinality;
pub(crate) mod databases;
pub(crate) mod dump;
mod expiry;
pub(crate) mod field_expiry;
pub(crate) mod geo;
pub(crate) mod hashes;
pub(crate) mod keys;
pub(crate) mod limits;
pub(crate) mod lists;
pub(crate) mod lock;
pub(crate) mod message;
pub(crate) mod object;
pub(crate) mod ranges;
pub(crate) mod rate_limit;
pub(crate) mod sets;
pub(crate) mod sort;
pub(crate) mod sorted_sets;
pub(crate) mod stateless;
pub(crate) mod stream;
pub(crate) mod strings;
pub(crate) mod task;
pub(crate) mod wait;
pub(crate) mod walks;
pub(crate) mod words;
