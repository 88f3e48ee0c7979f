//! Carries out commands on streams.
//!
//! Each entry, group, consumer and pending entry has a record of its own (`records.rs`). A stream without entries goes on
//! existing: it still has its last id and its groups. A refused command has written nothing, so each makes its checks first.
//!
//! | file | what it does |
//! |---|---|
//! | `entries.rs` | adds, reads, deletes and trims entries |
//! | `references.rs` | deletes and trims with regard to the groups that refer to an entry |
//! | `events.rs` | appends, reads and erases the events of an event log |
//! | `groups.rs` | keeps groups, consumers and pending entries |
//! | `delivery.rs` | gives entries to readers and consumers |
//! | `ordered.rs` | gives the events of each stream to an ordered group one after the other |
//! | `lag.rs` | counts how far a group has come |
//! | `info.rs` | describes streams and groups |
//! | `transfer.rs` | exports and imports whole streams |
//! | `notes.rs` | exports and imports what an event log knows beside its entries |
//! | `edits.rs` | describes changes for Redis replicas |

mod delivery;
mod edits;
mod entries;
mod events;
mod groups;
mod info;
mod lag;
mod notes;
mod ordered;
mod parts;
mod records;
mod references;
mod transfer;

use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::elements::{Elements, ExecuteError, Open, Outcome};
use super::layout::damaged;
use super::names::check_names;
use crate::command::{Kind, UnixMillis};
use crate::reply::{Refusal, Reply};
use crate::stream::{Action, GroupAction, Id, Stream, StreamRefusal};
pub(super) use events::{LOG_MARK_BYTES, is_mark_of_log};
pub(super) use notes::is_new_in_logs;
pub(super) use records::{ENTRIES, decode_entry, id_in};
use records::{Head, State};

/// Records whose keys end with ids, each with its id.
type ById<'a> = Box<dyn Iterator<Item = Result<(Id, Bytes), EngineError>> + 'a>;

/// How many more bytes a command may gather.
struct Budget {
    left: usize,
    /// What the command is refused with beyond that.
    refusal: Refusal,
}

impl Budget {
    /// What an item costs beside its strings: an id and some numbers.
    const ITEM_BYTES: usize = 64;

    fn of_reply(store: &Store) -> Self {
        Budget { left: store.answer_bytes_max(), refusal: Refusal::AnswerTooLong }
    }

    /// Takes an item with strings of so many bytes.
    fn spend(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.left = self.left.checked_sub(bytes + Budget::ITEM_BYTES).ok_or(self.refusal)?;
        Ok(())
    }

    /// Takes an entry, and returns its names and values. Empty ones take memory too.
    fn fields(&mut self, record: Bytes) -> Outcome<Vec<(Bytes, Bytes)>> {
        let bytes = record.len();
        let fields = decode_entry(record)?;
        self.spend(bytes + 16 * fields.len())?;
        Ok(fields)
    }

    /// Takes an entry, and returns it as a reply.
    fn entry(&mut self, id: Id, record: Bytes) -> Outcome {
        let strings = self.fields(record)?.into_iter().flat_map(|(name, value)| [name, value]);
        Ok(Reply::List(vec![id_reply(id), Reply::List(strings.map(Reply::Value).collect())]))
    }
}

impl From<StreamRefusal> for ExecuteError {
    fn from(refusal: StreamRefusal) -> Self {
        ExecuteError::Refused(refusal.into())
    }
}

impl Store {
    pub(super) fn read_stream(&self, now: UnixMillis, command: &Stream) -> Outcome {
        self.counted(self.answer_on_stream(now, command))
    }

    pub(super) fn change_stream(&mut self, command: &Stream) -> Outcome {
        let outcome = self.carry_out_on_stream(command);
        self.counted(outcome)
    }

    /// Counts the work of a reply, so that a batch of long ones ends early. An entry may have many fields without any bytes, so
    /// each field counts as an element. A reply that became too long was gathered up to its limit.
    fn counted(&self, outcome: Outcome) -> Outcome {
        match &outcome {
            Ok(reply) => self.passed.set(self.passed.get() + leaves(reply) / 2),
            Err(ExecuteError::Refused(Refusal::AnswerTooLong)) => {
                self.count_bytes(self.answer_bytes_max())
            }
            Err(_) => {}
        }
        outcome
    }

    fn answer_on_stream(&self, now: UnixMillis, command: &Stream) -> Outcome {
        match command {
            Stream::Entries { key, action: Action::Events { stream, from, count } } => {
                self.read_events(now, key, stream, (*from, *count, false), false)
            }
            Stream::Entries { key, action: Action::EventsBack { stream, from, count } } => {
                self.read_events(now, key, stream, (*from, *count, true), false)
            }
            Stream::Entries {
                key,
                action: Action::EventsWithMetadata { stream, from, count, is_reversed },
            } => self.read_events(now, key, stream, (*from, *count, *is_reversed), true),
            Stream::Entries { key, action: Action::AwaitEvent { stream, from } } => {
                let has_event = self.stream_tip(now, key, stream)?.version >= (*from).max(1);
                Ok(if has_event { Reply::Done } else { Reply::Missing })
            }
            Stream::Entries { key, action: Action::Version { stream } } => {
                Ok(number_reply(self.stream_tip(now, key, stream)?.version))
            }
            Stream::Entries { key, action: Action::Streams { after, count } } => {
                self.list_event_streams(now, key, after, *count)
            }
            Stream::Entries { key, action } => match (self.look_stream(now, key)?, action) {
                (None, Action::Length) => Ok(Reply::Integer(0)),
                (None, Action::Range { .. }) => Ok(Reply::List(Vec::new())),
                (None, _) => Err(Refusal::NoSuchKey.into()),
                (Some(stream), Action::Length) => Ok(number_reply(stream.elements.length)),
                (Some(_), Action::Range { count: 0, .. }) => Ok(Reply::Missing),
                (Some(stream), Action::Range { from, to, count, reversed }) => {
                    let entries = self.entries_between(&stream, *from, *to, *reversed);
                    entries_reply(entries, *count, &mut Budget::of_reply(self))
                }
                (Some(stream), action) => self.stream_info(&stream, action),
            },
            Stream::Group { key, group: name, action } => {
                check_names(self.rules(), [name].into_iter().chain(action.consumer()))?;
                let stream = match self.look_stream(now, key)? {
                    Some(stream) => stream,
                    None if *action == GroupAction::Consumers => {
                        return Err(Refusal::NoSuchKey.into());
                    }
                    None => return Ok(no_group(key, name)),
                };
                match self.load_group(&stream, name)? {
                    Some(group) => self.group_info(now, &stream, &group, action),
                    None => Ok(no_group(key, name)),
                }
            }
            Stream::Read { streams, count } => self.read_streams(now, streams, *count),
            Stream::Await { group, streams, .. } => self.await_entry(now, group.as_ref(), streams),
            Stream::ReadGroup { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    fn carry_out_on_stream(&mut self, command: &Stream) -> Outcome {
        match command {
            Stream::Entries { key, action: Action::Append { stream, expected, events } } => {
                self.append_events(key, stream, *expected, events, &[])
            }
            Stream::Entries {
                key,
                action: Action::AppendWithMetadata { stream, expected, events, metadata },
            } => self.append_events(key, stream, *expected, events, metadata),
            Stream::Entries { key, action: Action::Erase { stream, count } } => {
                self.erase_events(key, stream, *count, false)
            }
            Stream::Entries { key, action: Action::EraseForGood { stream, count } } => {
                self.erase_events(key, stream, *count, true)
            }
            Stream::Entries { key, action } => self.change_entries(key, action),
            Stream::Group { key, group, action } => {
                check_names(self.rules(), [group].into_iter().chain(action.consumer()))?;
                self.change_group(key, group, action)
            }
            Stream::ReadGroup { group, consumer, streams, count, needs_ack } => {
                check_names(self.rules(), [group, consumer])?;
                let reader =
                    delivery::Reader { group, consumer, count: *count, needs_ack: *needs_ack };
                self.read_as_group(&reader, streams)
            }
            Stream::Read { .. } | Stream::Await { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    /// The stream under a key at a time; none if there is no value.
    fn look_stream(&self, now: UnixMillis, key: &[u8]) -> Outcome<Option<State>> {
        let elements = self.look(now, Kind::Stream, key)?;
        Ok(elements.map(|elements| self.load_stream(elements)).transpose()?)
    }

    /// The key of the record of a stream's oldest entry.
    pub(super) fn first_entry_key(&self, elements: &Elements) -> Result<Bytes, EngineError> {
        self.load_stream(elements.clone()).map(|stream| stream.entry_key(stream.head.first_id))
    }

    fn load_stream(&self, elements: Elements) -> Result<State, EngineError> {
        let record = self.get(&State::head_key(&elements))?;
        let head = Head::decode(record.ok_or_else(|| damaged("a stream", "it has no head"))?)?;
        Ok(State { elements, head })
    }

    /// Begins to change a stream. Returns none if there is none, unless it `creates` one.
    fn open_stream(&mut self, key: &Bytes, creates: bool) -> Outcome<Option<(Open, State)>> {
        let open = self.open_value(Kind::Stream, key)?;
        let head = match self.get(&State::head_key(&open.elements))? {
            Some(record) => Head::decode(record)?,
            None if creates => Head::default(),
            None => return Ok(None),
        };
        let stream = State { elements: open.elements.clone(), head };
        Ok(Some((open, stream)))
    }

    /// Writes the head and the record of a stream that has changed.
    fn close_stream(&mut self, mut open: Open, stream: State) -> Result<(), EngineError> {
        self.pending.set(State::head_key(&stream.elements), Some(stream.head.encode()));
        open.elements = stream.elements;
        self.close(open)
    }

    /// The records from one key to another, which both end with ids.
    fn records_by_id(&self, first: Bytes, last: Bytes, reversed: bool) -> ById<'_> {
        if first > last {
            return Box::new(std::iter::empty());
        }
        let with_id = |record: Result<(Bytes, Bytes), EngineError>| {
            record.and_then(|(key, record)| Ok((id_in(&key)?, record)))
        };
        let bounds = (Bound::Included(first), Bound::Included(last));
        match reversed {
            true => Box::new(self.records_back(bounds).map(with_id)),
            false => Box::new(self.records(bounds).map(with_id)),
        }
    }
}

/// The first so many of some entries.
fn entries_reply(entries: ById<'_>, count: u64, budget: &mut Budget) -> Outcome {
    let mut replies = Vec::new();
    for entry in entries.take(at_most(count)) {
        let (id, record) = entry?;
        replies.push(budget.entry(id, record)?);
    }
    Ok(Reply::List(replies))
}

/// How many strings and numbers a reply has.
fn leaves(reply: &Reply) -> u64 {
    if let Reply::List(replies) = reply { replies.iter().map(leaves).sum() } else { 1 }
}

fn first_id(mut records: ById<'_>) -> Result<Option<Id>, EngineError> {
    Ok(records.next().transpose()?.map(|(id, _)| id))
}

fn at_most(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

fn id_reply(id: Id) -> Reply {
    Reply::Value(id.to_string().into())
}

fn number_reply(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

fn no_group(key: &Bytes, group: &Bytes) -> Reply {
    let refused = Reply::Refused(StreamRefusal::NoGroup.into());
    Reply::List(vec![refused, Reply::Value(key.clone()), Reply::Value(group.clone())])
}
