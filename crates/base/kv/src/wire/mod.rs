//! Commands as the bytes of a log entry, and back.
//!
//! The format is protobuf's, so that fields can be added by later versions; `messages.rs` is the schema. Decoding
//! shares the keys and values with the entry instead of copying them. It refuses unknown kinds of commands and unknown
//! fields: a replica that ignored them could differ from the others. So neither may be proposed before every member knows
//! it.
//!
//! Omitted: checks of the content. [`crate::validate`] has made them before the command was proposed, and the store
//! gives the same answer everywhere to a command that slipped through.

mod auth;
mod decoding;
mod encoding;
mod messages;

use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::WireType;
use thiserror::Error;

use crate::auth::Principal;
use crate::auth::rotation::Withhold;
use crate::request::{Command, Level, TXN_DEPTH_MAX};

/// Why the bytes of an entry are no command. The entry was damaged, or written by a later version.
#[derive(Clone, Debug, PartialEq, Error)]
pub enum WireError {
    /// The bytes are not of the format.
    #[error("log entry is not a command: {0}; compare it with the copies of the other replicas")]
    Malformed(#[from] prost::DecodeError),
    /// A field that every version writes is not there.
    #[error("log entry has no {0}; if a later version wrote it, upgrade this node")]
    Missing(&'static str),
    /// A field has a content that this version does not know.
    #[error("log entry has {value} as its {field}; if a later version wrote it, upgrade this node")]
    Unknown {
        /// The field.
        field: &'static str,
        /// Its content.
        value: u64,
    },
    /// There is more in it than this version knows.
    #[error("log entry has {0} bytes that this version does not know; upgrade this node")]
    UnknownFields(usize),
    /// The cluster has come to a feature level that this version doesn't know.
    #[error(
        "the cluster has come to feature level {}, and this version knows {}; upgrade this node",
        .level.0, .known.0
    )]
    NewerLevel {
        /// That of the cluster.
        level: Level,
        /// The highest that this node knows.
        known: Level,
    },
    /// Transactions lie in each other deeper than [`TXN_DEPTH_MAX`].
    #[error("log entry nests transactions more than {TXN_DEPTH_MAX} deep, which no node proposes")]
    TooDeep,
}

/// The bytes of a command. [`decode`] takes them back, provided that transactions nest no deeper than
/// [`TXN_DEPTH_MAX`], which [`crate::validate::validate`] has checked.
pub fn encode(command: &Command) -> Bytes {
    encoding::command(command).encode_to_vec().into()
}

/// As [`encode`], with the user that sends the command.
pub fn encode_for(principal: Option<&Principal>, command: &Command) -> Bytes {
    let mut message = encoding::command(command);
    message.principal = principal.map(auth::encode_principal);
    message.encode_to_vec().into()
}

/// Appends the bytes of a command to a buffer.
pub fn encode_into(command: &Command, buffer: &mut BytesMut) {
    let message = encoding::command(command);
    buffer.reserve(message.encoded_len());
    message.encode_raw(buffer);
}

/// Whether an entry only writes keys or renews a lease. It is not decoded.
pub fn is_plain_write(entry: &[u8]) -> bool {
    entry.first().is_some_and(|key| messages::PLAIN_WRITE_KEYS.contains(key))
}

/// The key of an entry that is a put. The rest is not decoded, or checked.
pub fn key_of_put(entry: &[u8]) -> Option<&[u8]> {
    // A put is the first field of a command, and its key is the first field of a put.
    fn first_field(message: &[u8]) -> Option<&[u8]> {
        let mut rest = message.strip_prefix(&[1 << 3 | WireType::LengthDelimited as u8])?;
        let length = prost::decode_length_delimiter(&mut rest).ok()?;
        rest.get(..length)
    }
    first_field(first_field(entry)?)
}

/// An entry with a stand-in for the key that signs tokens; none if the entry has no such key.
pub fn without_secrets(entry: &Bytes, withhold: Withhold<'_>) -> Option<Bytes> {
    // Decoding a large transaction would take long, and an entry begins with the tag of its kind.
    if entry.first() != Some(&messages::AUTH_KEY) {
        return None;
    }
    let mut message = messages::Command::decode(entry.clone()).ok()?;
    let secret = auth::secret_of(&mut message)?;
    *secret = withhold(secret);
    Some(message.encode_to_vec().into())
}

/// The command in the bytes of an entry. Its keys and values share these bytes, and keep them in memory.
///
/// # Errors
/// See [`WireError`]. No input makes it panic.
pub fn decode(entry: Bytes) -> Result<Command, WireError> {
    decode_with_principal(entry).map(|(_, command)| command)
}

/// As [`decode`], with the user that sends the command.
///
/// # Errors
/// As [`decode`].
pub fn decode_with_principal(entry: Bytes) -> Result<(Option<Principal>, Command), WireError> {
    let bytes = entry.len();
    let mut message = messages::Command::decode(entry)?;
    // Fields that are not known are skipped, and what is left is shorter than it was: every version encodes what it
    // knows in the same way. A whole kind that is not known has a better name.
    let unknown = bytes.saturating_sub(message.encoded_len());
    if unknown > 0 && message.request.is_some() {
        return Err(WireError::UnknownFields(unknown));
    }
    let principal = message.principal.take().map(auth::principal);
    Ok((principal, decoding::command(message)?))
}
