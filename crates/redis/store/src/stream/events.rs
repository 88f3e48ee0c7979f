//! The events of an event log, and their limits.
//!
//! A *log* is a Redis stream whose entries are events. Each event belongs to a named *stream* of the log, such as one order, and
//! has a version in it. Versions begin at 1, and leave out only erased ones. The id of its entry is the event's *position*.

use bytes::Bytes;
use quorate_core::SortedSet;

use super::StreamRefusal;

/// The most bytes of an event's data.
pub const EVENT_DATA_BYTES_MAX: usize = 1 << 20;
/// The most bytes of an event's metadata.
pub const EVENT_METADATA_BYTES_MAX: usize = 64 << 10;
/// The most bytes of a stream's name, an event's id, and its type.
pub const EVENT_NAME_BYTES_MAX: usize = 1 << 10;
/// The most events of one append.
pub const APPENDED_EVENTS_MAX: usize = 4096;
/// The most events that one command removes.
pub const ERASED_EVENTS_MAX: u64 = 10_000;

/// An event, as a client appends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Unique in its stream. A repeated append is known by it.
    pub id: Bytes,
    /// Its type.
    pub kind: Bytes,
    /// Its data.
    pub data: Bytes,
}

/// Checks what an append can be refused for without a look at the log.
///
/// # Errors
/// A limit is passed, a name is empty, or two events have one id.
pub fn check_events(stream: &[u8], events: &[Event]) -> Result<(), StreamRefusal> {
    if !(1..=APPENDED_EVENTS_MAX).contains(&events.len()) {
        return Err(StreamRefusal::TooManyEvents);
    }
    let names = events.iter().flat_map(|event| [&event.id[..], &event.kind]);
    if !names.chain([stream]).all(is_event_name) {
        return Err(StreamRefusal::EventName);
    }
    if events.iter().any(|event| event.data.len() > EVENT_DATA_BYTES_MAX) {
        return Err(StreamRefusal::EventTooLong);
    }
    let mut ids = SortedSet::new();
    match events.iter().all(|event| ids.insert(&event.id)) {
        true => Ok(()),
        false => Err(StreamRefusal::IdRepeated),
    }
}

/// Whether a stream, an id or a type may have this name.
pub(crate) fn is_event_name(name: &[u8]) -> bool {
    (1..=EVENT_NAME_BYTES_MAX).contains(&name.len())
}
