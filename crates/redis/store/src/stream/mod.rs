//! Commands on streams: logs of entries with rising ids, which consumer groups read together.
//!
//! In a reply, an id is its text, and an entry is a list of its id and a list of its names and values. A command that finds no
//! group answers a list of [`StreamRefusal::NoGroup`], the key and the group's name, since the client's error names both.

mod contents;
mod events;
mod id;

use bytes::Bytes;
use thiserror::Error;

use crate::extended::{Extended, Family};
use crate::{Command, Refusal};
pub use contents::{Consumer, Contents, Delivery, Entry, Group};
pub(crate) use events::is_event_name;
pub use events::{
    APPENDED_EVENTS_MAX, ERASED_EVENTS_MAX, EVENT_DATA_BYTES_MAX, EVENT_METADATA_BYTES_MAX,
    EVENT_NAME_BYTES_MAX, Event, check_events,
};
pub use id::Id;

/// A command on streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Does something with one stream.
    Entries {
        /// Its key.
        key: Bytes,
        /// What is done.
        action: Action,
    },
    /// Does something with one consumer group.
    Group {
        /// The key of its stream.
        key: Bytes,
        /// Its name.
        group: Bytes,
        /// What is done.
        action: GroupAction,
    },
    /// Reads entries of several streams. The reply has two lists. The first has the key and the entries of each stream that has
    /// any. If none has, the second has the id that each start stood for. A long reply ends early.
    Read {
        /// Keys, and where to begin.
        streams: Vec<(Bytes, Start)>,
        /// How many entries of each stream at most.
        count: u64,
    },
    /// Delivers entries to a consumer. The reply is as that of [`Stream::Read`], and its second list is empty.
    ReadGroup {
        /// The name of the group in each stream.
        group: Bytes,
        /// The consumer, which is created if it is new.
        consumer: Bytes,
        /// Keys. With an id, the consumer's pending entries behind it are delivered again. Without, new entries are delivered.
        streams: Vec<(Bytes, Option<Id>)>,
        /// How many entries of each stream at most.
        count: u64,
        /// Whether new entries are pending until they are acknowledged.
        needs_ack: bool,
    },
    /// Answers whether a read is worth trying: `Missing` if not, and `Done` if it is for every client that asks. For a group
    /// with new entries it answers the key and about how many there are. The shard may delay `Missing`.
    Await {
        /// The group that reads, if one does.
        group: Option<Bytes>,
        /// Keys, and the ids behind which entries count. A group has its own id instead.
        streams: Vec<(Bytes, Id)>,
        /// Since when the client waits. The consumer that has waited longest is answered first.
        since: u64,
    },
}

/// What is done with one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Adds an entry, and answers its id.
    Add {
        /// Its id.
        id: NewId,
        /// Its names and values.
        fields: Vec<(Bytes, Bytes)>,
        /// What is removed afterwards.
        trim: Option<Trim>,
        /// Whether a missing stream is created. Else the reply is `Missing`.
        creates: bool,
    },
    /// Answers how many entries there are.
    Length,
    /// Answers the entries between two ids, which are included.
    Range {
        /// The lowest id.
        from: Id,
        /// The highest id.
        to: Id,
        /// How many at most. With 0, a stream that exists answers `Missing`.
        count: u64,
        /// Whether the highest comes first.
        reversed: bool,
    },
    /// Deletes entries, and answers how many existed.
    Delete {
        /// Their ids.
        ids: Vec<Id>,
    },
    /// Removes the oldest entries, and answers how many.
    Trim(Trim),
    /// Sets what the stream knows of its past: see [`Contents`].
    SetId {
        /// The last id.
        last_id: Id,
        /// How many entries were ever added, if that changes.
        entries_added: Option<u64>,
        /// The highest deleted id, if that changes.
        max_deleted_id: Option<Id>,
    },
    /// Answers the length, the last id, the highest deleted id, the number of added entries, the first id, the number of groups,
    /// and the first and the last entry.
    Info,
    /// Answers the first five of [`Action::Info`], the entries, and the groups with their consumers and pending entries.
    FullInfo {
        /// How many entries each list has at most.
        count: u64,
    },
    /// Answers for each group its name, the numbers of consumers and pending entries, its last id, the entries read, and its lag.
    Groups,
    /// Appends [`Event`]s to a log, all or none, and answers the version and the position of the last. If they are there already,
    /// it answers the same again. A wrong version gets a list of [`StreamRefusal::WrongVersion`] and the present one.
    Append {
        /// The name of their stream.
        stream: Bytes,
        /// The version that the stream must have, if any. A stream without events has 0.
        expected: Option<u64>,
        /// The events.
        events: Vec<Event>,
    },
    /// Answers the version, the position, the id, the type and the data of events in a log.
    Events {
        /// The name of their stream.
        stream: Bytes,
        /// The lowest version.
        from: u64,
        /// How many at most.
        count: u64,
    },
    /// As [`Action::Events`], the newest first.
    EventsBack {
        /// The name of their stream.
        stream: Bytes,
        /// The highest version.
        from: u64,
        /// How many at most.
        count: u64,
    },
    /// Answers the version of a stream in a log; 0 if it has no events.
    Version {
        /// The name of the stream.
        stream: Bytes,
    },
    /// Answers the name and the version of the streams in a log, in the order of their names.
    Streams {
        /// The name after which the list begins.
        after: Bytes,
        /// How many at most.
        count: u64,
    },
    /// Removes up to [`ERASED_EVENTS_MAX`] of a stream's newest events. Answers a list of how many, and how many are left.
    Erase {
        /// The name of the stream.
        stream: Bytes,
        /// How many at most. With `u64::MAX` it removes all and answers only their number, or is refused.
        count: u64,
    },
    /// As [`Action::Erase`], and no later event of the stream gets one of the erased versions.
    EraseForGood {
        /// The name of the stream.
        stream: Bytes,
        /// How many at most.
        count: u64,
    },
    /// As [`Action::Append`]. A repeat may have other metadata, and the first stays.
    AppendWithMetadata {
        /// The name of their stream.
        stream: Bytes,
        /// The version that the stream must have, if any.
        expected: Option<u64>,
        /// The events.
        events: Vec<Event>,
        /// That of each event.
        metadata: Vec<Bytes>,
    },
    /// As [`Action::Events`] or [`Action::EventsBack`], with the metadata behind the data. A client can wait for this read.
    EventsWithMetadata {
        /// The name of their stream.
        stream: Bytes,
        /// The first version.
        from: u64,
        /// How many at most.
        count: u64,
        /// Whether the newest comes first.
        is_reversed: bool,
    },
    /// The [question](crate::blocking::question) of that read. Answers `Done` if the stream has such an event, or `Missing`.
    AwaitEvent {
        /// The name of the stream.
        stream: Bytes,
        /// The lowest version.
        from: u64,
    },
    /// Deletes entries. Answers for each id 1 if it was deleted, 2 if a group still refers to it, and -1 if it was not found.
    Remove {
        /// Their ids.
        ids: Vec<Id>,
        /// What becomes of entries that groups refer to.
        references: References,
        /// A group that acknowledges them first. An id that is not pending there counts as not found.
        group: Option<Bytes>,
    },
    /// As [`Action::Trim`]. It passes over the entries that may not go.
    TrimReferenced {
        /// What is removed.
        trim: Trim,
        /// What becomes of entries that groups refer to.
        references: References,
    },
    /// As [`Action::Add`], with the trim of [`Action::TrimReferenced`].
    AddAndTrim {
        /// The id of the entry.
        id: NewId,
        /// Its names and values.
        fields: Vec<(Bytes, Bytes)>,
        /// What is removed afterwards.
        trim: Trim,
        /// What becomes of entries that groups refer to.
        references: References,
        /// Whether a missing stream is created.
        creates: bool,
    },
}

/// What a removal does with an entry that a consumer group refers to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum References {
    /// The entry goes, and its id stays pending.
    #[default]
    Keep,
    /// The entry goes, and is not pending any more.
    Delete,
    /// The entry stays until all groups have read and acknowledged it.
    Respect,
}

/// What is done with one consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupAction {
    /// Creates it.
    Create {
        /// Where it begins.
        position: GroupPosition,
        /// Whether a missing stream is created.
        creates_stream: bool,
    },
    /// Creates it in an event log. It delivers an event only when the one before it in its stream is acknowledged.
    CreateOrdered {
        /// Where it begins.
        position: GroupPosition,
        /// Whether a missing log is created.
        creates_stream: bool,
    },
    /// Moves it to another place in the stream.
    Move(GroupPosition),
    /// Deletes it. Answers 1 if it existed, and else 0.
    Destroy,
    /// Adds a consumer. Answers 1 if it is new, and else 0.
    AddConsumer(Bytes),
    /// Deletes a consumer with its pending entries, and answers how many these were.
    RemoveConsumer(Bytes),
    /// Acknowledges entries, and answers how many were pending.
    Acknowledge(Vec<Id>),
    /// Answers the number of pending entries, their lowest and highest id, and each consumer that has some with their number.
    PendingSummary,
    /// Answers the id, the consumer, the idle time and the number of deliveries of pending entries.
    Pending {
        /// The lowest id.
        from: Id,
        /// The highest id.
        to: Id,
        /// How many at most.
        count: u64,
        /// Only those that were not delivered for so many milliseconds.
        idle_ms_min: u64,
        /// Only those of this consumer.
        consumer: Option<Bytes>,
    },
    /// Gives pending entries to another consumer, and answers them.
    Claim {
        /// Who gets which.
        claim: Claim,
        /// Their ids.
        ids: Vec<Id>,
        /// What else is set.
        options: ClaimOptions,
    },
    /// The same for the pending entries from an id on. Answers the id at which to go on, the entries, and the ids that are not
    /// pending any more because their entries were deleted.
    AutoClaim {
        /// Who gets which.
        claim: Claim,
        /// The lowest id.
        from: Id,
        /// How many at most. Ten times as many are looked at.
        count: u64,
    },
    /// Answers for each consumer its name, its pending entries, and the milliseconds since it was seen and since it was active.
    Consumers,
    /// Lets any consumer claim pending entries immediately, and answers how many. Meanwhile a hidden consumer with the empty name
    /// has them, as if they were delivered at time 0.
    GiveBack {
        /// Their ids.
        ids: Vec<Id>,
        /// Their new number of deliveries, if it is given.
        deliveries: Option<u64>,
        /// Without such a number: whether their last delivery does not count.
        undoes_delivery: bool,
        /// Whether entries that are not pending become so.
        is_forced: bool,
    },
}

/// The id of a new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewId {
    /// The command's time, or the id behind the last one if that is higher.
    Next,
    /// The next id of this millisecond.
    NextIn(u64),
    /// This id.
    Exactly(Id),
}

/// Which of the oldest entries are removed. An entry goes only if all three fields allow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// So many entries stay.
    pub length: u64,
    /// Entries from this id on stay.
    pub min_id: Option<Id>,
    /// So many go at most.
    pub limit: u64,
}

/// Where a read begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Behind the last id, so that only later entries count.
    End,
    /// At the last id.
    Last,
    /// Behind this id.
    After(Id),
}

/// The place of a group in its stream: see [`Group`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupPosition {
    /// The last delivered id; none for the last id of the stream.
    pub id: Option<Id>,
    /// How many entries were added up to there, if that is known.
    pub entries_read: Option<u64>,
}

/// Who takes pending entries over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The consumer, which is created if it is new.
    pub consumer: Bytes,
    /// It gets only entries that were not delivered for so many milliseconds.
    pub idle_ms_min: u64,
    /// Whether only ids are answered. Then the claim does not count as a delivery.
    pub only_ids: bool,
}

/// What a claim of named entries sets beside their consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClaimOptions {
    /// The time of the delivery, unless that is in the future.
    pub delivered_at: Option<u64>,
    /// Without such a time: how many milliseconds ago the delivery was.
    pub idle_ms: u64,
    /// The number of deliveries.
    pub deliveries: Option<u64>,
    /// Whether entries that are not pending become so.
    pub is_forced: bool,
    /// The group's last delivered id rises to this.
    pub last_id: Id,
}

/// Why a command on a stream was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum StreamRefusal {
    /// The id of a new entry is not above the last one.
    #[error("the id is not above the last one")]
    IdTooLow,
    /// The last id is the highest that there is.
    #[error("the stream has no id left")]
    NoIdLeft,
    /// An entry is longer than [a value may be](crate::large), or has too many fields.
    #[error("the entry is too long")]
    EntryTooLong,
    /// The new last id is below that of an entry.
    #[error("the id is below that of an entry")]
    BelowEntry,
    /// The new last id is below that of a deleted entry.
    #[error("the id is below that of a deleted entry")]
    BelowDeleted,
    /// Fewer entries would have been added than there are.
    #[error("the stream has more entries than that")]
    BelowLength,
    /// A group is changed whose stream does not exist.
    #[error("there is no such stream")]
    NoStream,
    /// The group does not exist.
    #[error("there is no such group")]
    NoGroup,
    /// The group exists already.
    #[error("the group exists already")]
    GroupExists,
    /// [`Contents`] break one of their rules.
    #[error("the contents are those of no stream")]
    Inconsistent,
    /// The command would alter the entries of an event log.
    #[error("the stream is an event log")]
    AppendOnly,
    /// The stream has had entries that are no events.
    #[error("the stream is no event log")]
    NotALog,
    /// The stream of events has another version than the expected one.
    #[error("the stream has another version")]
    WrongVersion,
    /// Some of the events are in the log already, but not all of them in this order.
    #[error("some of the events were appended before")]
    PartialRepeat,
    /// An event with this id has another type or other data.
    #[error("another event has the id")]
    IdReused,
    /// Two events of one append have the same id.
    #[error("two events have one id")]
    IdRepeated,
    /// The data of an event is longer than [`EVENT_DATA_BYTES_MAX`].
    #[error("the event is too long")]
    EventTooLong,
    /// An append has no event, or more than [`APPENDED_EVENTS_MAX`].
    #[error("there are too many events")]
    TooManyEvents,
    /// The name of a stream, an id or a type is empty, or longer than [`EVENT_NAME_BYTES_MAX`].
    #[error("a name is empty or too long")]
    EventName,
    /// The command would break the order of an ordered group.
    #[error("the group is ordered")]
    OrderedGroup,
    /// The metadata of an event is longer than [`EVENT_METADATA_BYTES_MAX`].
    #[error("the metadata is too long")]
    MetadataTooLong,
}

impl StreamRefusal {
    /// The refusals whose cause is a [limit](Refusal::is_limit).
    pub const LIMITS: [StreamRefusal; 5] = [
        StreamRefusal::MetadataTooLong,
        StreamRefusal::EntryTooLong,
        StreamRefusal::EventTooLong,
        StreamRefusal::TooManyEvents,
        StreamRefusal::EventName,
    ];
}

impl From<StreamRefusal> for Refusal {
    fn from(refusal: StreamRefusal) -> Self {
        Refusal::Stream(refusal)
    }
}

impl From<Stream> for Command {
    fn from(command: Stream) -> Self {
        Extended::Stream(command).into()
    }
}

impl Stream {
    /// The command on streams that a command is, if it is one.
    pub fn of(command: &Command) -> Option<&Stream> {
        match command {
            Command::Extended(extended) => match &**extended {
                Extended::Stream(stream) => Some(stream),
                _ => None,
            },
            _ => None,
        }
    }
}

impl GroupAction {
    /// The consumer that it names.
    pub fn consumer(&self) -> Option<&Bytes> {
        match self {
            GroupAction::AddConsumer(name) | GroupAction::RemoveConsumer(name) => Some(name),
            GroupAction::Pending { consumer, .. } => consumer.as_ref(),
            GroupAction::Claim { claim, .. } | GroupAction::AutoClaim { claim, .. } => {
                Some(&claim.consumer)
            }
            _ => None,
        }
    }
}

impl Family for Stream {
    fn is_read(&self) -> bool {
        match self {
            Stream::Entries { action, .. } => !matches!(
                action,
                Action::Add { .. }
                    | Action::Append { .. }
                    | Action::AppendWithMetadata { .. }
                    | Action::Erase { .. }
                    | Action::EraseForGood { .. }
                    | Action::Delete { .. }
                    | Action::Trim(_)
                    | Action::SetId { .. }
                    | Action::Remove { .. }
                    | Action::TrimReferenced { .. }
                    | Action::AddAndTrim { .. }
            ),
            Stream::Group { action, .. } => matches!(
                action,
                GroupAction::PendingSummary | GroupAction::Pending { .. } | GroupAction::Consumers
            ),
            Stream::Read { .. } | Stream::Await { .. } => true,
            Stream::ReadGroup { .. } => false,
        }
    }

    fn gives_values(&self) -> bool {
        match self {
            Stream::Entries { action: Action::Length, .. } => false,
            Stream::Group {
                action: GroupAction::Claim { .. } | GroupAction::AutoClaim { .. },
                ..
            }
            | Stream::ReadGroup { .. } => true,
            _ => self.is_read(),
        }
    }

    /// Consumers go on while the disk is full: they must work a stream off before it can be trimmed.
    fn takes_room(&self) -> bool {
        matches!(
            self,
            Stream::Entries {
                action: Action::Add { .. }
                    | Action::AddAndTrim { .. }
                    | Action::Append { .. }
                    | Action::AppendWithMetadata { .. },
                ..
            } | Stream::Group {
                action: GroupAction::Create { .. }
                    | GroupAction::CreateOrdered { .. }
                    | GroupAction::AddConsumer(_),
                ..
            }
        )
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Stream::Entries { key, .. } | Stream::Group { key, .. } => visit(key),
            Stream::Read { streams, .. } => streams.iter().for_each(|(key, _)| visit(key)),
            Stream::ReadGroup { streams, .. } => streams.iter().for_each(|(key, _)| visit(key)),
            Stream::Await { streams, .. } => streams.iter().for_each(|(key, _)| visit(key)),
        }
    }

    fn bytes(&self) -> usize {
        let of_ids = |count: usize| count * size_of::<Id>();
        let of_events = |events: &[Event]| {
            events.iter().map(|it| it.id.len() + it.kind.len() + it.data.len() + 3).sum::<usize>()
        };
        match self {
            Stream::Entries {
                action: Action::Add { fields, .. } | Action::AddAndTrim { fields, .. },
                ..
            } => fields.iter().map(|(name, value)| name.len() + value.len() + 2).sum(),
            Stream::Entries { action: Action::Delete { ids }, .. } => of_ids(ids.len()),
            Stream::Entries { action: Action::Remove { ids, group, .. }, .. } => {
                of_ids(ids.len()) + group.as_ref().map_or(0, Bytes::len)
            }
            Stream::Entries { action: Action::Append { stream, events, .. }, .. } => {
                stream.len() + of_events(events)
            }
            Stream::Entries {
                action: Action::AppendWithMetadata { stream, events, metadata, .. },
                ..
            } => {
                stream.len()
                    + of_events(events)
                    + metadata.iter().map(|it| it.len() + 1).sum::<usize>()
            }
            Stream::Entries {
                action:
                    Action::Events { stream, .. }
                    | Action::EventsBack { stream, .. }
                    | Action::EventsWithMetadata { stream, .. }
                    | Action::AwaitEvent { stream, .. }
                    | Action::Version { stream }
                    | Action::Streams { after: stream, .. }
                    | Action::EraseForGood { stream, .. }
                    | Action::Erase { stream, .. },
                ..
            } => stream.len(),
            Stream::Entries { .. } => 0,
            Stream::Group { group, action, .. } => {
                let ids = match action {
                    GroupAction::Acknowledge(ids)
                    | GroupAction::Claim { ids, .. }
                    | GroupAction::GiveBack { ids, .. } => ids.len(),
                    _ => 0,
                };
                group.len() + action.consumer().map_or(0, Bytes::len) + of_ids(ids)
            }
            Stream::Read { streams, .. } => of_ids(streams.len()),
            Stream::ReadGroup { group, consumer, streams, .. } => {
                group.len() + consumer.len() + of_ids(streams.len())
            }
            Stream::Await { group, streams, .. } => {
                group.as_ref().map_or(0, Bytes::len) + of_ids(streams.len())
            }
        }
    }
}
